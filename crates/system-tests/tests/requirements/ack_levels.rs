//! Synchronous sends: how a wait ends, and what each acknowledgement level guarantees (requirement
//! group S4).

use crate::helpers::*;
use rgroups_core::SyncLevel;
use rgroups_core::stack::app::SyncEnd;
use rgroups_core::types::send::AckOptions;
use rgroups_sim::Outgoing;
use rgroups_sim::history::MessageId;
use rgroups_sim::network::Link;

crate::tests![
    a_wait_ends_with_all_acknowledged => "S4-1";
    sync_send_times_out_and_lists_missing_members => "S4-1";
    a_wait_ends_when_the_channel_is_closed => "S4-1";
    a_wait_ends_when_the_last_missing_member_leaves => "S4-1";
    sync_send_covers_all_earlier_messages => "S4-2";
    each_message_waits_for_its_own_level => "S4-3";
    on_receive_does_not_wait_for_a_busy_application => "S4-4";
    on_receive_does_not_wait_for_a_gap => "S4-4";
    messages_in_a_batch_are_acknowledged_individually => "S4-5";
    delivered_means_consumed_not_queued => "S4-5";
    failed_callback_is_reported_to_the_sender => "S4-5";
    a_wait_without_timeout_outlasts_an_hour => "S4-9";
];

fn a_wait_ends_with_all_acknowledged() {
    let mut c = group(3, 1);
    let m = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnDeliver)));
    assert!(run_until_acked(&mut c, m, SECOND) <= ROUND_TRIP);
    assert_eq!(outcome(&c, m).expect("the wait has ended").acknowledged.len(), 3);
}

fn sync_send_times_out_and_lists_missing_members() {
    let mut c = group(3, 2);
    c.freeze("C");
    let m = send(
        &mut c,
        "A",
        &sync_multicast(AckOptions { timeout: Some(SECOND), ..ack_options(SyncLevel::OnReceive) }),
    );
    let took = run_until_completed(&mut c, m, SECOND * 2);
    assert!(took >= SECOND && took <= SECOND + MS * 5, "{took:?}");
    let o = outcome(&c, m).expect("the wait has ended");
    assert_eq!((o.end, o.acknowledged.len(), o.missing.len()), (SyncEnd::TimedOut, 2, 1));
    assert_eq!(c.history().name_of(o.missing[0]), "C");
}

fn a_wait_ends_when_the_channel_is_closed() {
    let mut c = group(3, 3);
    c.freeze("C");
    let m = send(
        &mut c,
        "A",
        &sync_multicast(AckOptions { timeout: None, ..ack_options(SyncLevel::OnReceive) }),
    );
    c.run_for(SECOND);
    c.leave("A");
    run_until_completed(&mut c, m, SECOND * 20);
    let o = outcome(&c, m).expect("the wait has ended");
    assert_eq!((o.end, o.missing.len()), (SyncEnd::Closed, 1));
}

fn a_wait_ends_when_the_last_missing_member_leaves() {
    let mut c = group(3, 4);
    c.power_off("C");
    let m = send(
        &mut c,
        "A",
        &sync_multicast(AckOptions { timeout: None, ..ack_options(SyncLevel::OnReceive) }),
    );
    run_until_acked(&mut c, m, SECOND * 120);
    let o = outcome(&c, m).expect("the wait has ended");
    assert_eq!((o.acknowledged.len(), o.left.len()), (2, 1));
}

/// Sends three messages and then a synchronous one. The check uses the history at the end of the
/// wait, so later deliveries and consumption do not count. JGroups returned immediately with only
/// the last, out-of-band message delivered (experiment X4 in `catalogue`).
fn sync_send_covers_all_earlier_messages() {
    for seed in 0..crate::workload_size(50, 1_000, "seeds") {
        let mut c = group(4, seed);
        c.set_links(Link { loss: 0.2, ..Link::lan() });
        let level = match seed % 3 {
            0 => SyncLevel::OnContiguous,
            _ => SyncLevel::OnDeliver,
        };
        let unicast = if seed % 5 == 4 { Some("C") } else { None };
        let before: Vec<MessageId> =
            (0..3).map(|_| send(&mut c, "A", &Outgoing::new(unicast, 3000))).collect();
        let oob = seed % 2 == 0;
        // Some seeds use a message that FRAG2 fragments.
        let size = if seed % 7 == 0 { 150_000 } else { 100 };
        let s = AckOptions { timeout: None, ..ack_options(level) };
        let outgoing = Outgoing { oob, sync: Some(s), ..Outgoing::new(unicast, size) };
        let last = send(&mut c, "A", &outgoing);
        run_until_acked(&mut c, last, SECOND * 60);
        let end = completion(&c, last).expect("the wait has ended").0;
        for m in before.into_iter().chain([last]) {
            let receivers: &[&str] = if unicast.is_some() { &["C"] } else { &["B", "C", "D"] };
            for member in receivers {
                let at = match level {
                    SyncLevel::OnDeliver => consumed_at(&c, member, m),
                    _ => delivered_at(&c, member, m),
                };
                assert!(at.is_some_and(|at| at < end), "seed {seed}: {member} lacks {m:?}");
            }
        }
    }
}

fn each_message_waits_for_its_own_level() {
    let mut c = group(2, 5);
    set_consumer_stopped(&mut c, "B", true);
    let early = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnReceive)));
    let late = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnDeliver)));
    assert!(run_until_acked(&mut c, early, SECOND) <= ROUND_TRIP);
    c.run_for(SECOND * 2);
    assert!(outcome(&c, late).is_none(), "nothing was consumed");
    set_consumer_stopped(&mut c, "B", false);
    assert!(run_until_acked(&mut c, late, SECOND) >= SECOND * 2);
}

/// If the callback of an earlier message takes 5 s, JGroups acknowledges the next message only
/// after that callback.
fn on_receive_does_not_wait_for_a_busy_application() {
    let mut c = group(2, 6);
    set_consumer_stopped(&mut c, "B", true);
    multicast(&mut c, "A", 100);
    c.run_for(SECOND);
    let m = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnReceive)));
    assert!(run_until_acked(&mut c, m, SECOND) <= ROUND_TRIP);
}

fn on_receive_does_not_wait_for_a_gap() {
    for size in [100, 200_000] {
        let mut c = group(2, 7);
        let missing = last_seqno(&c) + 1;
        drop_multicast(&mut c, "B", missing, None);
        drop_nakack_packets(&mut c, Some("B"), "XMIT_RSP", Some(missing), None);
        let first = multicast(&mut c, "A", 100);
        let outgoing =
            |level| Outgoing { sync: Some(ack_options(level)), ..Outgoing::new(None, size) };
        let received = send(&mut c, "A", &outgoing(SyncLevel::OnReceive));
        let contiguous = send(&mut c, "A", &outgoing(SyncLevel::OnContiguous));
        assert!(run_until_acked(&mut c, received, SECOND) <= ROUND_TRIP, "{size} bytes");
        assert_eq!(delivered_at(&c, "B", received), None, "the gap delays delivery");
        c.run_for(SECOND * 3);
        assert!(outcome(&c, contiguous).is_none());
        c.clear_rules();
        run_until_acked(&mut c, contiguous, SECOND * 3);
        assert!(delivered_at(&c, "B", first).is_some());
    }
}

/// A batch has 100 messages, of which the first is synchronous, and the consumer needs 10 ms for
/// each. JGroups acknowledges only after the whole batch.
fn messages_in_a_batch_are_acknowledged_individually() {
    let mut c = group(2, 8);
    c.consumption("B", rgroups_sim::cluster::Consumption::Rate(10_000));
    let m = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnDeliver)));
    let rest: Vec<MessageId> = (0..99).map(|_| multicast(&mut c, "A", 100)).collect();
    let took = run_until_acked(&mut c, m, SECOND);
    assert!(took <= MS * 10 + ROUND_TRIP, "{took:?}");
    let end = completion(&c, m).expect("the wait has ended").0;
    assert!(consumed_at(&c, "B", m).is_some_and(|at| at < end));
    c.run_for(SECOND * 3);
    assert!(consumed_at(&c, "B", rest[0]).is_some_and(|at| at > end));
}

fn delivered_means_consumed_not_queued() {
    let mut c = group(2, 9);
    set_consumer_stopped(&mut c, "B", true);
    let m = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnDeliver)));
    c.run_for(SECOND * 3);
    assert!(delivered_at(&c, "B", m).is_some(), "the message is in the event queue");
    assert!(outcome(&c, m).is_none());
    set_consumer_stopped(&mut c, "B", false);
    run_until_acked(&mut c, m, SECOND);
}

/// JGroups acknowledges a message normally even if its callback threw an exception.
fn failed_callback_is_reported_to_the_sender() {
    let mut c = group(3, 11);
    c.failing("C", true);
    for level in [SyncLevel::OnDeliver, SyncLevel::OnContiguous] {
        let m = send(&mut c, "A", &sync_multicast(ack_options(level)));
        run_until_acked(&mut c, m, SECOND);
        let o = outcome(&c, m).expect("the wait has ended");
        let failed: Vec<String> = o.failed.iter().map(|m| c.history().name_of(*m)).collect();
        match level {
            SyncLevel::OnDeliver => {
                assert_eq!((failed, o.acknowledged.len()), (vec!["C".into()], 2))
            }
            _ => assert_eq!((failed, o.acknowledged.len()), (vec![], 3), "not OnDeliver"),
        }
    }
    c.failing("C", false);
    // C also failed to process the `OnContiguous` message above, which that level does not report.
    // The next `OnDeliver` send covers all earlier messages and reports that failure; the one after
    // it succeeds at all members.
    for (failed, acknowledged) in [(1, 2), (0, 3)] {
        let m = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnDeliver)));
        run_until_acked(&mut c, m, SECOND);
        let o = outcome(&c, m).expect("the wait has ended");
        assert_eq!((o.failed.len(), o.acknowledged.len()), (failed, acknowledged));
    }
}

/// Without a timeout and with all traffic dropped, JGroups returned normally after 1.85 s
/// (experiment X1 in `catalogue`).
fn a_wait_without_timeout_outlasts_an_hour() {
    let mut c = group_of(2, 10, without_failure_detection());
    c.freeze("B");
    let m = send(
        &mut c,
        "A",
        &sync_multicast(AckOptions { timeout: None, ..ack_options(SyncLevel::OnDeliver) }),
    );
    c.run_for(SECOND * 3600);
    assert!(completion(&c, m).is_none());
    c.resume("B");
    let took = run_until_acked(&mut c, m, SECOND * 30);
    assert!(took >= SECOND * 3600);
}
