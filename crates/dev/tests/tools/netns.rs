//! `bench --link`, which creates its own namespaces, and `bench --host` with namespaces as hosts.

use crate::PROGRAM;
use rgroups_test_support::Topology;
use rgroups_test_support::{Proc, TIMEOUT, eventually};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use std::time::Duration;

/// Runs a benchmark with three members and returns its result.
fn bench(words: &str) -> Value {
    let mut args = vec!["bench", "--json"];
    args.extend(words.split(' '));
    args.push("--nodes=3");
    let ended = PROGRAM.run(&args);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    ended.objects().pop().expect("a result")
}

/// Sends 1,000 messages of 1,000 bytes from one member.
fn mcast(options: &str) -> Value {
    bench(&format!("mcast --senders=1 --count=1000 --rounds=1 --warm-up=0 {options}"))
}

/// 4 Mbit/s carry 500 messages per second, plus an initial burst of 64 kB.
#[test]
#[ignore = "needs network namespaces"]
fn bench_link_limits_the_rate() {
    for transport in ["udp", "tcp"] {
        let result = mcast(&format!("--link=4mbit --transport={transport}"));
        let link =
            json!({"bits_per_s": 4_000_000, "loss": 0.0, "mtu": 1500, "queue_bytes": 262_144});
        assert_eq!(result["link"], link);
        let rate = result["median"]["msgs_per_s"].as_f64().expect("a rate");
        assert!(rate < 550.0, "{transport}: {rate} messages per second exceed the link's rate");
    }
}

/// The sender reads its counters when its own round ends. It must therefore send more than its
/// credit, or it would finish before the first retransmission request.
#[test]
#[ignore = "needs network namespaces"]
fn bench_link_drops_packets() {
    let result = bench("mcast --senders=1 --count=10000 --rounds=1 --warm-up=0 --link=loss=2%");
    assert_eq!(result["link"]["loss"], 0.02, "{result}");
    assert!(result["median"]["retransmitted"].as_f64() > Some(0.0), "{result}");
}

#[test]
#[ignore = "needs network namespaces"]
fn bench_link_reuses_the_host_of_a_killed_member() {
    let result = bench("crash --oldest --rounds=2 --link=100mbit");
    assert_eq!(result["link"]["bits_per_s"], 100_000_000, "{result}");
    assert_eq!(result["rounds"].as_array().map(Vec::len), Some(2), "{result}");
}

/// A member that uses the network without authentication logs RG0500.
#[test]
#[ignore = "needs network namespaces"]
fn bench_members_have_a_key_unless_insecure_is_given() {
    let join = ["bench", "--json", "join", "--nodes=2", "--rounds=1", "--link=100mbit"];
    for (options, has_key) in [(&[][..], true), (&["--insecure"], false)] {
        let ended = PROGRAM.run(&[&join, options].concat());
        assert_eq!(ended.objects()[0]["cluster_key"], has_key, "{ended:?}");
        assert_eq!(ended.stderr.contains("RG0500"), !has_key, "{ended:?}");
    }
}

/// Returns the parent of a process, or `None` if the process has exited.
fn parent_of(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields.next().filter(|state| *state != "Z")?;
    fields.next()?.parse().ok()
}

fn children_of(parent: u32) -> Vec<u32> {
    let entries = fs::read_dir("/proc").expect("/proc is readable").flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    pids.filter(|pid| parent_of(*pid) == Some(parent)).collect()
}

/// Returns the number of bytes sent on `eth0` in the network namespace of a process.
fn bytes_sent(pid: u32) -> Option<u64> {
    let table = fs::read_to_string(format!("/proc/{pid}/net/dev")).ok()?;
    let row = table.lines().find_map(|line| line.trim_start().strip_prefix("eth0:"))?;
    row.split_whitespace().nth(8)?.parse().ok()
}

/// The namespaces have no names, so they exist only as long as a process is in them.
#[test]
#[ignore = "needs network namespaces"]
fn killed_bench_leaves_no_process_behind() {
    let words = "bench mcast --nodes=2 --warm-up=0 --time=10m --link=10mbit";
    let mut bench = PROGRAM.start(&words.split(' ').collect::<Vec<_>>());
    let namespace = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let is_sending =
        |pid: &u32| namespace(*pid) != namespace(bench.id()) && bytes_sent(*pid) > Some(500_000);
    let in_round = eventually(TIMEOUT, || children_of(bench.id()).iter().any(is_sending));
    assert!(in_round, "the round did not start: {}", bench.stderr());
    let mut children = children_of(bench.id());
    assert_eq!(children.len(), 5, "expected two members and three namespace holders");
    bench.kill();
    eventually(Duration::from_secs(10), || {
        children.retain(|pid| parent_of(*pid).is_some());
        children.is_empty()
    });
    assert!(children.is_empty(), "processes {children:?} outlived the benchmark");
}

#[test]
#[ignore = "needs network namespaces"]
fn bench_link_reports_missing_prerequisites() {
    let args = ["bench", "mcast", "--link=100mbit"];
    let ended = PROGRAM.start_with_env(&args, &[("PATH", "/nonexistent")]).wait(TIMEOUT);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("`unshare` is not in PATH"), "{ended:?}");

    let mut unprivileged = Command::new("setpriv");
    unprivileged.args(["--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]);
    unprivileged.arg(PROGRAM.path).args(args);
    let ended = Proc::start_command(unprivileged).wait(TIMEOUT);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("run as root"), "{ended:?}");
}

/// The benchmark's own namespace has no route to the hosts. Host 3 runs two members.
#[test]
#[ignore = "needs network namespaces"]
fn bench_runs_members_on_separate_hosts() {
    let world = Topology::create();
    // As with `ssh`, the member is not the process that `bench` starts.
    let hosts = [1, 2, 3, 3].map(|host| {
        let namespace = world.namespace(host);
        format!("--host=10.77.0.{host}=ip netns exec {namespace} unshare --fork {}", PROGRAM.path)
    });
    let bench = |words: &str| {
        let mut args = vec!["bench", "--json"];
        args.extend(words.split(' ').chain(hosts.iter().map(String::as_str)));
        let ended = PROGRAM.run(&args);
        assert_eq!(ended.code, Some(0), "{ended:?}");
        let result = ended.objects().pop().expect("a result");
        assert!(result["clock_error_us"].is_number(), "{result}");
        result
    };
    for transport in ["udp", "tcp"] {
        let before = world.bytes_sent(2);
        let result = bench(&format!(
            "mcast --count=200 --rounds=1 --warm-up=0 --load=50 --transport={transport}"
        ));
        assert_eq!(result["loads"][0]["rounds"][0]["delivered"], 4 * 4 * 200, "{result}");
        assert!(world.bytes_sent(2) - before > 2 * 200 * 1_000, "{transport} bypassed the link");
    }
    let result = bench("crash --oldest --rounds=2 --transport=tcp");
    assert!(result["median"]["first_ms"].as_f64() > Some(0.0), "{result}");
}
