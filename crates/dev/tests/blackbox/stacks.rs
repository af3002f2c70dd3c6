//! The short form of the black-box test: one run per stack, on the loopback interface.
//!
//! The report of a run lists how often each rule was applied, as `Rule=count`.

use std::process::{Command, Stdio};

/// The stack, the ordering, and a rule that only this ordering exercises.
const RUNS: [(&str, &str, &str); 4] = [
    ("udp", "total", "TotalOrder"),
    ("tcp", "view-synchrony", "ViewSynchrony"),
    ("udp-new", "fifo", "Fifo"),
    ("tcp-new", "fifo", "Fifo"),
];

/// Rules that every run must have applied at least once.
const RULES: [&str; 16] = [
    "Integrity",
    "NoGap",
    "NoLoss",
    "Acknowledged",
    "Coverage",
    "Flush",
    "RouteOrder",
    "RouteAcknowledged",
    "RouteFlush",
    "TopicLoss",
    "MutualExclusion",
    "FencingToken",
    "Counter",
    "Map",
    "MapVersion",
    "StateLoss",
];

#[test]
#[ignore = "needs time"]
fn the_guarantees_hold_under_faults_on_every_stack() {
    // The runs mostly sleep, so they overlap regardless of the number of test threads.
    let mut children = Vec::new();
    for (seed, (stack, ordering, _)) in (1u8..).zip(RUNS) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rgroups-dev"));
        command.args([
            "blackbox",
            "run",
            "--stack",
            stack,
            "--ordering",
            ordering,
            "--seed",
            &seed.to_string(),
        ]);
        command.args(["--network", "loopback", "--dir", env!("CARGO_TARGET_TMPDIR")]);
        children.push(command.stdout(Stdio::piped()).spawn().expect("the test binary starts"));
    }
    let outputs: Vec<_> = children.into_iter().map(|c| c.wait_with_output().unwrap()).collect();
    let reports: Vec<_> = outputs.iter().map(|o| String::from_utf8_lossy(&o.stdout)).collect();
    assert!(outputs.iter().all(|output| output.status.success()), "{}", reports.concat());
    for (report, (_, _, own_rule)) in reports.iter().zip(RUNS) {
        for rule in RULES.iter().chain([&own_rule]) {
            assert!(report.contains(&format!(" {rule}=")), "{rule} was never applied: {report}");
        }
    }
}
