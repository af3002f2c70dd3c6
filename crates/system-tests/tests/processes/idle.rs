//! CPU usage of three idle members.

use crate::RGROUPS;
use rgroups_test_support::{Net, Proc, TIMEOUT, duration_or};
use std::time::{Duration, Instant};

/// Maximum fraction of one core for each member.
const MAX_CPU_SHARE: f64 = 0.002;

/// Returns the CPU time of a process in clock ticks of 10 ms, or `None` if /proc is unavailable.
fn ticks(p: &Proc) -> Option<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", p.id())).ok()?;
    // The parenthesised name may contain any character, so parsing starts after it.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
}

/// Measures for 20 s by default, in which `MAX_CPU_SHARE` allows a member four clock ticks (40 ms)
/// of CPU time. `RGROUPS_DURATION` sets the duration.
fn idle_members_sleep(net: &Net) {
    let duration = duration_or(Duration::from_secs(20));
    let mut members: Vec<Proc> =
        ["A", "B", "C"].iter().map(|name| net.start("chat", name, &[])).collect();
    for m in &mut members {
        m.find(TIMEOUT, |v| v["members"].as_array().is_some_and(|m| m.len() == 3));
    }
    let before: Vec<_> = members.iter().map(ticks).collect();
    let began = Instant::now();
    std::thread::sleep(duration);
    let took = began.elapsed().as_secs_f64();
    for (m, before) in members.iter().zip(before) {
        let before = before.expect("/proc is readable");
        let after = ticks(m).expect("/proc is readable");
        let used = (after - before) as f64 / 100.0;
        println!("{}: {used:.2} s of {took:.1} s", net.transport);
        assert!(
            used <= took * MAX_CPU_SHARE,
            "{used} s of {took} s is more than a share of {MAX_CPU_SHARE}"
        );
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn udp_idle_members_use_almost_no_cpu() {
    idle_members_sleep(&Net::udp(RGROUPS));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
fn tcp_idle_members_use_almost_no_cpu() {
    idle_members_sleep(&Net::tcp(RGROUPS));
}
