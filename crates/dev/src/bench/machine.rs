//! OS statistics: CPU time, memory and dropped datagrams.

use rgroups_cli::failure::Failure;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

/// `/proc` counts CPU time in hundredths of a second.
const TICK_US: u64 = 10_000;

/// Returns the path of this program.
pub(super) fn executable() -> Result<PathBuf, Failure> {
    std::env::current_exe()
        .map_err(|e| Failure::run(format!("cannot locate the rgroups executable: {e}")))
}

/// Returns the cumulative busy CPU time of the whole machine, in microseconds.
pub(super) fn busy_us() -> Option<u64> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    let fields: Vec<u64> = numbers(text.lines().next()?.strip_prefix("cpu")?);
    // user nice system idle iowait irq softirq steal
    let busy = [0, 1, 2, 5, 6].iter().filter_map(|i| fields.get(*i)).sum::<u64>();
    Some(busy * TICK_US)
}

/// Waits up to five seconds for the machine to become idle. A JVM keeps compiling and collecting
/// garbage after its round, which would distort the next measurement.
pub(super) async fn wait_until_idle() {
    const SAMPLE: Duration = Duration::from_millis(100);
    for _ in 0..50 {
        let before = busy_us();
        tokio::time::sleep(SAMPLE).await;
        if busy_us().zip(before).is_none_or(|(now, then)| now - then <= TICK_US) {
            return;
        }
    }
}

/// Returns the cumulative CPU time of this process, in microseconds.
pub(super) fn process_cpu_micros() -> u64 {
    let text = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name of the program is in parentheses and may contain anything.
    let Some((_, rest)) = text.rsplit_once(')') else { return 0 };
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let ticks = |i: usize| fields.get(i).and_then(|f| f.parse::<u64>().ok()).unwrap_or(0);
    (ticks(11) + ticks(12)) * TICK_US
}

/// Returns the peak resident memory of this process, in kB.
pub(super) fn peak_kb() -> u64 {
    let text = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = text.lines().find_map(|l| l.strip_prefix("VmHWM:"));
    line.and_then(|l| numbers(l).first().copied()).unwrap_or(0)
}

/// Returns the cumulative count of datagrams dropped because a receive buffer was full, in the
/// network namespace of this process.
pub(super) fn dropped_by_sockets() -> u64 {
    let text = fs::read_to_string("/proc/self/net/snmp").unwrap_or_default();
    let mut udp = text.lines().filter_map(|l| l.strip_prefix("Udp:"));
    let (Some(names), Some(values)) = (udp.next(), udp.next()) else { return 0 };
    let place = names.split_whitespace().position(|n| n == "RcvbufErrors");
    place.and_then(|i| numbers(values).get(i).copied()).unwrap_or(0)
}

fn numbers(text: &str) -> Vec<u64> {
    text.split_whitespace().filter_map(|n| n.parse().ok()).collect()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn linux_reports_cpu_and_memory() {
        assert!(busy_us().expect("/proc/stat") > 0);
        assert!(peak_kb() > 100, "{}", peak_kb());
        let before = process_cpu_micros();
        let began = std::time::Instant::now();
        while process_cpu_micros() == before {
            assert!(began.elapsed().as_secs() < 30, "processor time does not pass");
        }
    }
}
