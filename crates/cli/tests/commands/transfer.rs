//! `send` and `recv`: every message arrives exactly once and in order, within the memory bound.

use crate::RGROUPS;
use rgroups_test_support::{Net, Proc, TIMEOUT, is_full_size, names};
use serde_json::Value;
use std::time::Duration;

const MB: u64 = 1_000_000;
const MEMBERS: u64 = 3;
/// Memory of the program itself, its threads and its buffers, in bytes.
const BASE_MEMORY: u64 = 24 * MB;
/// STABLE.max_bytes in both presets.
const STABLE_BYTES: u64 = 4 * MB;

/// Returns the memory bound of a process in bytes. Besides one message, each member accounts for
/// the credit granted in both directions (MFC and UFC), plus the messages retained until they are
/// stable.
fn memory_limit(net: &Net, message: u64) -> u64 {
    let max_credits = if net.transport == "udp" { 4 * MB } else { 2 * MB };
    BASE_MEMORY + message + MEMBERS * (2 * max_credits + STABLE_BYTES)
}

fn receivers(net: &Net, count: u64) -> Vec<Proc> {
    let count = count.to_string();
    let start = |name| net.start("recv", name, &["--summary", "--count", &count]);
    let mut b = start("B");
    b.view(TIMEOUT, &["B"]);
    vec![b, start("C")]
}

/// Runs one sender with the given `options` and two receivers, and compares their counts and
/// hashes.
fn transfer(net: &Net, messages: u64, bytes: u64, options: &[&str]) {
    let receivers = receivers(net, messages);
    let extra_args = [&["--members", "3"], options].concat();
    let sender = net.start("send", "A", &extra_args);
    let sent = sender.wait(TIMEOUT * 2);
    assert_eq!(sent.code, Some(0), "{}", sent.stderr);
    let sent = sent.object("summary");
    assert_eq!((&sent["messages"], &sent["bytes"]), (&messages.into(), &bytes.into()));
    let mut all = vec![sent.clone()];
    for r in receivers {
        let r = r.wait(TIMEOUT);
        assert_eq!(r.code, Some(0), "{}", r.stderr);
        let got = r.object("summary");
        for field in ["messages", "bytes", "sha256"] {
            assert_eq!(got[field], sent[field], "{field}");
        }
        assert_eq!(got["from"], "A");
        all.push(got);
    }
    let limit = memory_limit(net, bytes / messages);
    for peak in all.iter().filter_map(|s| s["peak_memory"].as_u64()) {
        assert!(peak <= limit, "peak memory {peak}, allowed {limit}");
    }
}

/// Returns the multiplier for the amount sent. `RGROUPS_FULL_SIZE=1`, meant for a release
/// build, sends a million small messages and 100 MB files.
fn factor() -> u64 {
    if is_full_size() { 20 } else { 1 }
}

fn small_messages(net: &Net) {
    let count = 50_000 * factor();
    let options = ["--count", &count.to_string(), "--size", "100"];
    transfer(net, count, 100 * count, &options);
}

#[test]
fn udp_many_small_messages_arrive_once_and_in_order() {
    small_messages(&Net::udp(RGROUPS));
}

#[test]
fn tcp_many_small_messages_arrive_once_and_in_order() {
    small_messages(&Net::tcp(RGROUPS));
}

fn large_message(net: &Net) {
    let name = format!("rgroups-transfer-{}-{}", net.transport, std::process::id());
    let path = std::env::temp_dir().join(name);
    let content: Vec<u8> = (0..5 * MB * factor()).map(|i| (i.wrapping_mul(i) >> 8) as u8).collect();
    std::fs::write(&path, &content).expect("written");
    let file = path.to_str().expect("a string");
    transfer(net, 1, content.len() as u64, &["--file", file]);
    let _ = std::fs::remove_file(&path);
}

#[test]
fn udp_one_large_message_arrives_whole() {
    large_message(&Net::udp(RGROUPS));
}

#[test]
fn tcp_one_large_message_arrives_whole() {
    large_message(&Net::tcp(RGROUPS));
}

#[test]
fn unicast_reaches_only_the_named_member() {
    let net = Net::udp(RGROUPS);
    let mut b = net.start("recv", "B", &[]);
    b.view(TIMEOUT, &["B"]);
    let mut c = net.start("recv", "C", &[]);
    c.find(TIMEOUT, |v| names(v).len() == 2);
    let sent = net.start("send", "A", &["--members", "3", "--to", "C", "--", "just", "you"]);
    assert_eq!(sent.wait(TIMEOUT).code, Some(0));
    let is_message = |v: &Value| v["type"] == "message";
    let (_, got) = c.find(TIMEOUT, is_message);
    assert_eq!((&got["from"], &got["text"]), (&"A".into(), &"just you".into()));
    let to_all = net.start("send", "A2", &["--members", "3", "--", "everybody"]);
    assert_eq!(to_all.wait(TIMEOUT).code, Some(0));
    assert_eq!(b.find(TIMEOUT, is_message).1["text"], "everybody");
}

#[test]
fn recv_exits_with_5_when_messages_are_missing() {
    let r = Net::udp(RGROUPS).start("recv", "B", &["--count", "1", "--for", "200ms"]);
    assert_eq!(r.wait(TIMEOUT).code, Some(5));
}

#[test]
fn send_times_out_waiting_for_members() {
    let s = Net::udp(RGROUPS).start(
        "send",
        "A",
        &["--members", "2", "--join-timeout", "2s", "--", "x"],
    );
    let ended = s.wait(Duration::from_secs(20));
    assert_eq!(ended.code, Some(4));
    assert!(ended.stderr.contains("1 of 2 members"), "{}", ended.stderr);
}

#[test]
fn send_reports_a_receiver_that_joins_while_the_confirmation_is_pending() {
    let net = Net::udp(RGROUPS);
    let patient = "-DFD_ALL3.timeout=60s";
    let mut b = net.start("recv", "B", &[patient]);
    b.view(TIMEOUT, &["B"]);
    let paused = net.start("recv", "P", &[patient]);
    let mut sender = net.start("send", "A", &[patient, "--members", "3"]);
    sender.write("first");
    b.find(TIMEOUT, |v| v["type"] == "message");
    paused.signal("STOP");
    sender.write("last");
    sender.close_input();
    b.find(TIMEOUT, |v| v.to_string().contains("last"));
    let mut late = net.start("recv", "C", &[patient]);
    late.find(TIMEOUT, |v| names(v).len() == 4);
    paused.signal("CONT");
    let summary = sender.wait(TIMEOUT).object("summary").to_string();
    assert!(summary.contains("joined_late"), "{summary}");
}
