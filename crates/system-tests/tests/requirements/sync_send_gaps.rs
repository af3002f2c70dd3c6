//! Losses before a synchronous message, synchronous unicasts, and subsets of receivers (requirement
//! group S1).
//!
//! An "announcement" is NAKACK2's HIGHEST_SEQNO message, which carries the sender's last seqno.

use crate::helpers::*;
use rgroups_core::plan::StackPlan;
use rgroups_core::types::send::AckOptions;
use rgroups_core::{Duration, SyncLevel, Trace};
use rgroups_sim::filter::{Action, Pattern, Rule};
use rgroups_sim::history::{EventKind, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing};

crate::tests![
    lost_view_is_retransmitted_promptly => "S1-2";
    coordinator_waits_for_missing_view_acks => "S1-2";
    a_lost_last_message_is_found_by_its_announcement => "S1-3", "S4-6";
    a_lost_last_message_is_found_by_stability => "S1-3", "S1-4", "S4-7";
    lost_last_sync_message_is_retransmitted => "S1-3", "S1-4", "S4-6", "S4-7";
    gap_before_a_sync_message_is_requested_promptly => "S1-11", "S4-10";
    contiguous_ack_waits_for_earlier_messages => "S1-12", "S4-10";
    contiguous_ack_of_oob_message_waits_for_earlier_ones => "S1-12", "S4-2", "S4-10";
    crash_after_a_contiguous_send_leaves_no_gap => "S1-13", "S4-10";
    a_unicast_waits_for_its_receiver => "S1-14";
    a_unicast_whose_receiver_dies_ends_with_left => "S1-14";
    lost_sync_unicast_times_out => "S1-14";
    subset_send_waits_only_for_the_subset => "S1-15";
];

fn plan(announcements: bool, gossip: Duration) -> StackPlan {
    let gossip = gossip.as_millis().to_string();
    StackPlan::udp().with("NAKACK2", "resend_last_seqno", &announcements.to_string()).with(
        "STABLE",
        "desired_avg_gossip",
        &gossip,
    )
}

fn lose_view(c: &mut Cluster, times: Option<u32>) {
    let pattern = Pattern {
        to: c.host("C"),
        protocol: Some("GMS".into()),
        kind: Some("VIEW".into()),
        ..Pattern::default()
    };
    c.add_rule(Rule::new(pattern, Action::Drop, times));
}

fn members(c: &Cluster, member: &str) -> usize {
    c.view(member).map_or(0, |v| v.members.len())
}

fn lost_view_is_retransmitted_promptly() {
    let mut c = group(3, 40);
    lose_view(&mut c, Some(1));
    c.start("D");
    assert!(c.run_until(SECOND * 10, |c| members(c, "A") == 4));
    assert_eq!(members(&c, "C"), 3, "the view was lost");
    assert!(c.run_until(SECOND * 2, |c| members(c, "C") == 4), "within a resend interval");
}

fn coordinator_waits_for_missing_view_acks() {
    let mut c = group(3, 41);
    lose_view(&mut c, None);
    c.start("D");
    assert!(c.run_until(SECOND * 10, |c| members(c, "B") == 4));
    c.run_for(MS * 500);
    assert_eq!(members(&c, "C"), 3);
    assert_eq!(gauge(&c, "A", "GMS", "missing_acks"), 1, "C's acknowledgement is missing");
    c.clear_rules();
    assert!(c.run_until(SECOND * 5, |c| members(c, "C") == 4));
    assert!(c.run_until(SECOND, |c| gauge(c, "A", "GMS", "missing_acks") == 0));
}

fn all_delivered(c: &Cluster, m: MessageId) -> bool {
    ["B", "C"].iter().all(|member| delivered_at(c, member, m).is_some())
}

/// Both receivers lose A's last message and its first announcement.
fn a_lost_last_message_is_found_by_its_announcement() {
    let mut c = group(3, 42);
    let last = last_seqno(&c) + 1;
    drop_multicast(&mut c, "B", last, Some(1));
    drop_multicast(&mut c, "C", last, Some(1));
    drop_nakack_packets(&mut c, Some("B"), "HIGHEST_SEQNO", None, Some(1));
    drop_nakack_packets(&mut c, Some("C"), "HIGHEST_SEQNO", None, Some(1));
    let m = multicast(&mut c, "A", 100);
    let limit = SECOND * 3 + ROUND_TRIP;
    assert!(c.run_until(limit, |c| all_delivered(c, m)), "three xmit_intervals");
}

/// Without announcements, only stability reports reveal the loss. That takes two rounds: as in
/// JGroups, a member requests the messages that another member had received one round earlier.
fn a_lost_last_message_is_found_by_stability() {
    let mut c = group_of(3, 43, plan(false, SECOND * 5));
    let last = last_seqno(&c) + 1;
    drop_multicast(&mut c, "B", last, Some(1));
    drop_multicast(&mut c, "C", last, Some(1));
    let m = multicast(&mut c, "A", 100);
    c.run_for(MS * 500);
    assert!(!all_delivered(&c, m));
    assert!(c.run_until(SECOND * 40, |c| all_delivered(c, m)));
}

/// Announcements and stability are off, so only RSVP's retransmission repairs the loss.
fn lost_last_sync_message_is_retransmitted() {
    for size in [100, 200_000] {
        let mut c = group_of(3, 44, plan(false, SECOND * 1000));
        let number = last_seqno(&c) + 1;
        // Drops all fragments of the large message.
        for n in number..number + if size > 1000 { 4 } else { 1 } {
            drop_multicast(&mut c, "B", n, Some(1));
            drop_multicast(&mut c, "C", n, Some(1));
        }
        let outgoing =
            Outgoing { sync: Some(ack_options(SyncLevel::OnDeliver)), ..Outgoing::new(None, size) };
        let m = send(&mut c, "A", &outgoing);
        let took = run_until_acked(&mut c, m, SECOND * 10);
        assert!(took <= SECOND * 2 + ROUND_TRIP * 2, "one resend_interval of RSVP: {took:?}");
    }
}

fn gap_before_a_sync_message_is_requested_promptly() {
    let mut c = group(3, 45);
    let next = last_seqno(&c) + 1;
    drop_multicast(&mut c, "C", next + 1, Some(1));
    drop_multicast(&mut c, "C", next + 2, Some(1));
    for _ in 0..3 {
        multicast(&mut c, "A", 100);
    }
    let m = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnDeliver)));
    let took = run_until_acked(&mut c, m, SECOND);
    // The longest round trip on this network is 0.6 ms, and each end needs one event-loop
    // iteration. A message that was only reordered gets one millisecond to arrive.
    assert!(took <= MS * 4, "{took:?}");
    let sent = first_event_time(&c, |w| matches!(w, EventKind::Sent(id) if *id == m))
        .expect("the message was sent");
    let requested = first_event_time(
        &c,
        |w| matches!(w, EventKind::Trace(Trace::XmitRequested { range, .. }) if range.0 == next + 1),
    );
    assert!(
        requested.expect("C requests the gap").since(sent) <= MS * 2,
        "a millisecond, and a round trip"
    );
}

/// Drops a message for 3 s while later synchronous sends, regular or out of band, wait. Returns the
/// durations at `OnReceive` and `OnContiguous`.
fn lost_for_three_seconds(oob: bool) -> (Duration, Duration) {
    let mut c = group(2, 46);
    let missing = last_seqno(&c) + 1;
    drop_multicast(&mut c, "B", missing, None);
    drop_nakack_packets(&mut c, Some("B"), "XMIT_RSP", Some(missing), None);
    multicast(&mut c, "A", 100);
    let outgoing = |level| Outgoing { oob, ..sync_multicast(ack_options(level)) };
    let received = send(&mut c, "A", &outgoing(SyncLevel::OnReceive));
    let contiguous = send(&mut c, "A", &outgoing(SyncLevel::OnContiguous));
    let delivered = send(&mut c, "A", &outgoing(SyncLevel::OnDeliver));
    c.run_for(SECOND * 3);
    assert_eq!(delivered_at(&c, "B", delivered).is_some(), oob, "out of band overtakes");
    c.clear_rules();
    let late = run_until_acked(&mut c, contiguous, SECOND * 5);
    run_until_acked(&mut c, delivered, SECOND);
    (run_until_acked(&mut c, received, SECOND), late)
}

fn contiguous_ack_waits_for_earlier_messages() {
    let (received, contiguous) = lost_for_three_seconds(false);
    assert!(received <= ROUND_TRIP && contiguous >= SECOND * 3, "{received:?} {contiguous:?}");
}

/// In the same scenario, JGroups returned after 8 ms, when only the out-of-band message had been
/// received (experiment X4 in `catalogue`).
fn contiguous_ack_of_oob_message_waits_for_earlier_ones() {
    let (received, contiguous) = lost_for_three_seconds(true);
    assert!(received <= ROUND_TRIP && contiguous >= SECOND * 3, "{received:?} {contiguous:?}");
}

fn crash_after_a_contiguous_send_leaves_no_gap() {
    for seed in 0..crate::workload_size(10, 1_000, "seeds") {
        let mut c = group(4, 4700 + seed);
        c.set_links(Link { loss: 0.2, ..Link::lan() });
        let next = last_seqno(&c) + 1;
        drop_multicast(&mut c, "D", next + 1, Some(1));
        let mut all: Vec<MessageId> = (0..3).map(|_| multicast(&mut c, "A", 100)).collect();
        let s = AckOptions { timeout: None, ..ack_options(SyncLevel::OnContiguous) };
        all.push(send(&mut c, "A", &sync_multicast(s)));
        let last = all[3];
        while completion(&c, last).is_none() {
            c.run_for(MS / 10);
        }
        c.power_off("A");
        c.run_for(SECOND * 5);
        for m in all {
            assert!(["B", "C", "D"].iter().all(|w| delivered_at(&c, w, m).is_some()), "{seed}");
        }
    }
}

fn unicast(to: &str, level: SyncLevel, timeout: Option<Duration>) -> Outgoing {
    let s = AckOptions { timeout, ..ack_options(level) };
    Outgoing { sync: Some(s), ..Outgoing::new(Some(to), 100) }
}

/// Returns the stacks with UNICAST3 and UNICAST4.
fn unicast_stacks() -> [StackPlan; 2] {
    [StackPlan::udp(), StackPlan::udp_new()]
}

fn a_unicast_waits_for_its_receiver() {
    for plan in unicast_stacks() {
        let mut c = group_of(3, 48, plan);
        set_consumer_stopped(&mut c, "B", true);
        let received = send(&mut c, "A", &unicast("B", SyncLevel::OnReceive, None));
        let m = send(&mut c, "A", &unicast("B", SyncLevel::OnDeliver, None));
        assert!(run_until_acked(&mut c, received, SECOND) <= ROUND_TRIP);
        c.run_for(SECOND * 3);
        assert!(completion(&c, m).is_none());
        set_consumer_stopped(&mut c, "B", false);
        run_until_acked(&mut c, m, SECOND);
        let o = outcome(&c, m).expect("the wait has ended");
        assert_eq!(o.acknowledged.len(), 1);
    }
}

fn a_unicast_whose_receiver_dies_ends_with_left() {
    for plan in unicast_stacks() {
        let mut c = group_of(3, 49, plan);
        let m = send(&mut c, "A", &unicast("B", SyncLevel::OnReceive, None));
        c.power_off("B");
        run_until_acked(&mut c, m, SECOND * 120);
        let o = outcome(&c, m).expect("the wait has ended");
        assert_eq!((o.acknowledged.len(), o.left.len()), (0, 1));
    }
}

/// With UNICAST3 in the stack and all traffic dropped, JGroups' `send` returned normally after 0 ms
/// (experiment X2 in `catalogue`).
fn lost_sync_unicast_times_out() {
    for plan in unicast_stacks() {
        let mut c = group_of(2, 50, plan);
        c.partition(&[&["A"], &["B"]]);
        let m = send(&mut c, "A", &unicast("B", SyncLevel::OnReceive, Some(SECOND * 5)));
        assert!(run_until_completed(&mut c, m, SECOND * 10) >= SECOND * 5);
        assert_eq!(outcome(&c, m).expect("the wait has ended").missing.len(), 1);
    }
}

fn subset_send_waits_only_for_the_subset() {
    let mut c = group(4, 51);
    c.freeze("C");
    let id = |c: &Cluster, member: &str| {
        c.history().id(c.incarnation(member).expect("the member is running"))
    };
    let to = Some(vec![id(&c, "B"), id(&c, "D")]);
    let m =
        send(&mut c, "A", &sync_multicast(AckOptions { to, ..ack_options(SyncLevel::OnDeliver) }));
    assert!(run_until_acked(&mut c, m, SECOND) <= ROUND_TRIP);
    c.resume("C");
    c.run_for(SECOND * 5);
    assert_eq!(delivered_at(&c, "C", m), None, "C is not in the subset");
}
