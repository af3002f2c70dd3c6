//! `chat`: join, crash detection and leave latency between processes.

use crate::RGROUPS;
use rgroups_test_support::{Net, Proc, TIMEOUT};
use serde_json::Value;
use std::time::{Duration, Instant};

const JOIN_WITHIN: Duration = Duration::from_secs(1);
const NOTICE_WITHIN: Duration = Duration::from_secs(2);
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// Runs `scenario` until it meets its time limits, at most three times. A busy machine delays some
/// runs, but a defect delays all of them. Any other failure panics immediately.
fn retry_until_in_time(net: fn() -> Net, scenario: fn(&Net, &mut MissedDeadlines)) {
    const RUNS: usize = 3;
    let mut runs = Vec::new();
    while runs.len() < RUNS {
        let mut late = MissedDeadlines::default();
        scenario(&net(), &mut late);
        if late.0.is_empty() {
            return;
        }
        runs.push(late.0);
    }
    panic!("late in each run: {runs:#?}");
}

/// The steps of a run that exceeded their time limit.
#[derive(Default)]
struct MissedDeadlines(Vec<String>);

impl MissedDeadlines {
    fn check(&mut self, step: &str, took: Duration, limit: Duration) {
        if took >= limit {
            self.0.push(format!("{step}: {took:?}, at most {limit:?}"));
        }
    }
}

/// Starts the members in order and waits for the common view. Checks the join time of all but the
/// first.
fn cluster(net: &Net, late: &mut MissedDeadlines, names: &[&str]) -> Vec<Proc> {
    let mut members: Vec<Proc> = Vec::new();
    for (i, name) in names.iter().enumerate() {
        let began = Instant::now();
        let mut p = net.start("chat", name, &[]);
        let (joined, _) = p.view(TIMEOUT, &names[..=i]);
        if i > 0 {
            late.check("join", joined - began, JOIN_WITHIN);
        }
        members.push(p);
    }
    for m in &mut members[..names.len() - 1] {
        m.view(TIMEOUT, names);
    }
    members
}

fn crashes_are_detected(net: &Net, late: &mut MissedDeadlines) {
    let mut m = cluster(net, late, &["A", "B", "C", "D"]);
    let killed = m[2].kill();
    for i in [0, 1, 3] {
        let (at, _) = m[i].view(TIMEOUT, &["A", "B", "D"]);
        late.check("view without the member", at - killed, NOTICE_WITHIN);
    }
    let killed = m[0].kill();
    for i in [1, 3] {
        let (at, v) = m[i].view(TIMEOUT, &["B", "D"]);
        assert_eq!(v["coordinator"], "B");
        late.check("view without the coordinator", at - killed, NOTICE_WITHIN);
    }
}

#[test]
fn udp_crashes_are_detected_within_two_seconds() {
    retry_until_in_time(|| Net::udp(RGROUPS), crashes_are_detected);
}

#[test]
fn tcp_crashes_are_detected_within_two_seconds() {
    retry_until_in_time(|| Net::tcp(RGROUPS), crashes_are_detected);
}

fn is_message(from: &'static str, text: &'static str) -> impl Fn(&Value) -> bool {
    move |v| v["type"] == "message" && v["from"] == from && v["text"] == text
}

/// The coordinator leaves first, and the next member takes over.
fn leaves_are_quick(net: &Net, late: &mut MissedDeadlines) {
    let mut m = cluster(net, late, &["A", "B", "C"]);
    m[0].write("hello");
    for p in &mut m {
        p.find(TIMEOUT, is_message("A", "hello"));
    }
    let mut a = m.remove(0);
    let began = Instant::now();
    a.close_input();
    for p in &mut m {
        let (at, v) = p.view(TIMEOUT, &["B", "C"]);
        late.check("view after a leave", at - began, LEAVE_WITHIN);
        assert_eq!(v["coordinator"], "B");
    }
    let ended = a.wait(TIMEOUT);
    late.check("leave", began.elapsed(), LEAVE_WITHIN);
    assert_eq!((ended.code, ended.warnings().as_str()), (Some(0), ""));
    m[1].write("still here");
    m[0].find(TIMEOUT, is_message("C", "still here"));

    let began = Instant::now();
    m[1].signal("TERM");
    let (at, _) = m[0].view(TIMEOUT, &["B"]);
    late.check("view after a leave", at - began, LEAVE_WITHIN);
    let ended = m.remove(1).wait(TIMEOUT);
    assert_eq!((ended.code, ended.warnings().as_str()), (Some(143), ""));
    m[0].signal("INT");
    assert_eq!(m.remove(0).wait(TIMEOUT).code, Some(130));
}

#[test]
fn udp_leave_on_eof_or_signal_is_clean_and_fast() {
    retry_until_in_time(|| Net::udp(RGROUPS), leaves_are_quick);
}

#[test]
fn tcp_leave_on_eof_or_signal_is_clean_and_fast() {
    retry_until_in_time(|| Net::tcp(RGROUPS), leaves_are_quick);
}

#[test]
fn evicted_chat_ends_with_the_reason() {
    let net = Net::udp(RGROUPS);
    let mut members = cluster(&net, &mut MissedDeadlines::default(), &["A", "B"]);
    let evict = net.start("evict", "admin", &["B", "--reason", "spam"]).wait(TIMEOUT);
    assert_eq!(evict.code, Some(0), "{evict:?}");
    let ended = members.remove(1).wait(TIMEOUT);
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let error = ended.stdout.last().expect("an error object");
    assert!(error.contains("RG0315") && error.contains("spam"), "{ended:?}");
}
