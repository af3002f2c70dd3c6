//! An rgroups member that grants no credit, in a group with a JGroups coordinator. With
//! `slow_member="exclude"`, the sender asks the coordinator to exclude the member, using messages
//! that JGroups understands. JGroups verifies the suspicion, so it excludes only a paused member.

use crate::member::{single_payload_summary, test_payload};
use crate::peer::Peer;
use crate::test_group::TestGroup;
use std::time::{Duration, Instant};

/// Speeds up merging only. Failure detection keeps the stock 40 s, so it does not cause the
/// exclusion. JGroups has already derived `check_interval` when these settings are applied.
const FAST_MERGE_SETTINGS: [&str; 3] =
    ["MERGE3.min_interval=1000", "MERGE3.max_interval=3000", "MERGE3.check_interval=4800"];
const EXCLUDE_POLICY_SETTINGS: [&str; 2] =
    ["MFC.slow_member=exclude", "MFC.slow_member_timeout=2s"];

/// More than the credit of 4 MB (UDP) or 2 MB (TCP).
const LOAD: &str = "mcastn 1000 8000";

/// Starts a Java coordinator J, a Rust sender R and a Rust receiver S.
fn start_three_members(world: &TestGroup) -> (Peer, Peer, Peer) {
    let j = world.stock_java("J", 0, &FAST_MERGE_SETTINGS);
    j.expect_line("^joined");
    let r =
        world.stock_rust("R", 1, &[&FAST_MERGE_SETTINGS[..], &EXCLUDE_POLICY_SETTINGS].concat());
    r.expect_line("^view 1 J,R");
    let s = world.stock_rust("S", 2, &FAST_MERGE_SETTINGS);
    r.expect_line("^view 2 J,R,S");
    s.expect_line("^view 2 J,R,S");
    (j, r, s)
}

fn exclusion_requests(r: &Peer) -> u64 {
    let reply = r.request("counter exclusions_asked");
    let count = reply.iter().find_map(|l| l.strip_prefix("counter "));
    count.expect("the counter exists").parse().expect("a number")
}

#[test]
#[ignore = "needs JGroups"]
fn java_coordinator_excludes_a_paused_rust_member() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let (j, r, s) = start_three_members(&world);
        s.signal("-STOP");
        let began = Instant::now();
        r.send_line(LOAD);
        j.expect_line("^view 3 J,R");
        r.expect_line("^view 3 J,R");
        r.expect_line(&format!("^done {LOAD}"));
        let took = began.elapsed();
        assert!(
            took < Duration::from_secs(30),
            "{transport}: {took:?}, as slow as failure detection"
        );
        assert!(exclusion_requests(&r) > 0);
        println!("{transport}: excluded, and everything sent, within {took:?}");
        s.signal("-CONT");
        r.expect_line("^merge ");
        s.expect_line("^merge ");
    }
}

#[test]
#[ignore = "needs JGroups"]
fn java_coordinator_keeps_a_non_consuming_rust_member() {
    for transport in ["udp", "tcp"] {
        let world = TestGroup::new(transport);
        let (_j, r, s) = start_three_members(&world);
        s.request("pause");
        r.send_line(LOAD);
        // R keeps asking the coordinator to exclude S. S is not excluded, because it is running and
        // responds each time the coordinator verifies the suspicion.
        assert!(!r.prints("^view 3", Duration::from_secs(12)), "S passes verification");
        s.send_line("resume");
        r.expect_line(&format!("^done {LOAD}"));
        assert!(exclusion_requests(&r) > 0, "{transport}: R must request the exclusion");
        assert!(!r.prints("^view 3", Duration::from_secs(3)));
    }
}

/// The paused member stops the sender in the middle of a message. Its first fragments are repeated
/// for K. A JGroups coordinator does not defer joins, so T does not restart that repetition, and
/// begins with the next message.
#[test]
#[ignore = "needs JGroups"]
fn nakack4_repeats_fragments_for_joiners_under_a_java_coordinator() {
    let world = TestGroup::new("tcp-new");
    let settings = ["NAKACK4.capacity=64"];
    let j = world.stock_java("J", 0, &[]);
    j.expect_line("^joined");
    let r = world.stock_rust("R", 1, &settings);
    r.expect_line("^view 1 J,R");
    let s = world.stock_rust("S", 2, &settings);
    r.expect_line("^view 2 J,R,S");
    s.expect_line("^view 2 J,R,S");
    s.signal("-STOP");
    r.send_line("mcastn 1 6000000");
    let k = world.stock_java("K", 3, &[]);
    k.expect_line("^joined");
    let t = world.stock_rust("T", 4, &settings);
    r.expect_line("^view 4 J,R,S,K,T");
    s.signal("-CONT");
    let summary = single_payload_summary(&test_payload(0, 6_000_000, "R", "all"));
    for receiver in [&j, &s, &k] {
        receiver.send_line("expect multicast R 1");
        receiver.expect_line(&format!("^got multicast R {summary}"));
    }
    r.send_line("mcast later");
    t.expect_line("^multicast R later");
}
