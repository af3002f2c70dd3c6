//! Tests that a completed synchronous send or flush covers every earlier reliable message: each
//! acknowledging member has consumed those messages too. This must also hold if they travelled
//! differently, for example out of band, through the sequencer or in fragments.
//!
//! A member that dropped or failed to process a covered message must be listed as `failed`.

use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::sequencer::SequencerConfig;
use rgroups_core::stack::app::{SyncEnd, SyncOutcome};
use rgroups_core::types::send;
use rgroups_core::wire::{Body, Flags};
use rgroups_core::{Command, Duration, OpId, OpResult, SyncLevel, wire};
use rgroups_sim::cluster::{Consumption, transport_addresses};
use rgroups_sim::history::{EventKind, HistoryEntry, MessageId};
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Outgoing, Settings};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

fn presets() -> [StackPlan; 4] {
    let hosts = || transport_addresses(3);
    [StackPlan::udp(), StackPlan::udp_new(), StackPlan::tcp(hosts()), StackPlan::tcp_new(hosts())]
}

/// Like [`presets`], with NAKACK2 without tail repair in place of NAKACK4, which allows no SEQUENCER.
fn orderable_stacks() -> [StackPlan; 4] {
    let tcp = StackPlan::tcp(transport_addresses(3));
    [StackPlan::udp(), without_repair(StackPlan::udp()), tcp.clone(), without_repair(tcp)]
}

/// Disables tail repair, and with it view synchrony.
fn without_repair(plan: StackPlan) -> StackPlan {
    plan.with("NAKACK2", "discard_delivered_msgs", "true")
}

/// Adds total order (SEQUENCER) to `plan`.
fn ordered(plan: StackPlan, uniform: bool) -> StackPlan {
    plan.insert_below("FRAG2", SequencerConfig { uniform, ..SequencerConfig::default() })
}

/// Returns a group of A, B and C. A is the coordinator and, with total order, the sequencer.
fn group(seed: u64, plan: StackPlan) -> Cluster {
    let mut c = Cluster::new(Settings::new(seed, plan));
    for name in ["A", "B", "C"] {
        c.start(name);
        c.run_for(3 * SECOND);
    }
    c
}

fn multicast(oob: bool, size: usize) -> Outgoing {
    Outgoing { oob, ..Outgoing::new(None, size) }
}

fn synchronous(message: Outgoing) -> Outgoing {
    let sync = send::AckOptions { level: SyncLevel::OnDeliver, timeout: None, to: None };
    Outgoing { sync: Some(sync), ..message }
}

/// Starts a flush. Its result is recorded like that of a send, under the returned id.
fn flush(c: &mut Cluster, name: &str) -> MessageId {
    let id = MessageId(2_000_000);
    c.command(name, Command::Flush { op: OpId(u64::from(id.0)), timeout: None });
    id
}

/// Returns the history index and the latest result of `operation`.
fn latest_result(c: &Cluster, operation: MessageId) -> Option<(usize, &OpResult)> {
    c.history().entries.iter().enumerate().rev().find_map(|(at, entry)| match &entry.event {
        EventKind::Resolved(m, result) if *m == operation => Some((at, result)),
        _ => None,
    })
}

fn outcome(c: &Cluster, operation: MessageId) -> Option<(usize, &SyncOutcome)> {
    match latest_result(c, operation)? {
        (at, OpResult::Synced(outcome)) => Some((at, outcome)),
        (_, other) => panic!("{other:?}"),
    }
}

/// Returns the history index at which the application of `name` consumed `m`.
fn consumed_at(c: &Cluster, name: &str, m: MessageId) -> Option<usize> {
    let mut entries =
        c.history().entries_of(c.incarnation(name).expect("member should be running"));
    entries
        .find(|(_, f)| matches!(f.event, EventKind::Consumed(taken) if taken == m))
        .map(|(at, _)| at)
}

/// Runs until `operation` completes, and asserts that C had consumed all of `earlier` by then.
#[track_caller]
fn assert_consumed_before_completion(
    c: &mut Cluster,
    operation: MessageId,
    earlier: &[MessageId],
    case: &str,
) {
    assert!(c.run_until(60 * SECOND, |c| outcome(c, operation).is_some()), "{case}: no outcome");
    let (end, outcome) = outcome(c, operation).expect("the operation has ended");
    assert_eq!((outcome.end, outcome.acknowledged.len()), (SyncEnd::Complete, 3), "{case}");
    let late = earlier.iter().filter(|m| consumed_at(c, "C", **m).is_none_or(|at| at > end));
    assert_eq!(late.count(), 0, "{case}: messages that C had not consumed");
}

fn send_all(c: &mut Cluster, name: &str, count: usize, message: &Outgoing) -> Vec<MessageId> {
    (0..count).map(|_| c.send(name, message).expect("member should be running")).collect()
}

#[test]
fn oob_acknowledgement_covers_ordered_messages() {
    for (i, plan) in orderable_stacks().into_iter().enumerate() {
        let mut c = group(1, ordered(plan, false));
        c.block_link("A", "C");
        let earlier = send_all(&mut c, "B", 5, &multicast(false, 100));
        let operation =
            c.send("B", &synchronous(multicast(true, 100))).expect("member should be running");
        c.run_for(SECOND);
        c.heal();
        assert_consumed_before_completion(&mut c, operation, &earlier, &format!("preset {i}"));
    }
}

#[test]
fn ordered_acknowledgement_covers_oob_messages() {
    for (i, plan) in orderable_stacks().into_iter().enumerate() {
        let mut c = group(2, ordered(plan, false));
        c.block_link("B", "C");
        let earlier = send_all(&mut c, "B", 5, &multicast(true, 100));
        let operation =
            c.send("B", &synchronous(multicast(false, 100))).expect("member should be running");
        c.run_for(SECOND);
        c.heal();
        assert_consumed_before_completion(&mut c, operation, &earlier, &format!("preset {i}"));
    }
}

#[test]
fn acknowledgement_covers_fragments_awaiting_credit() {
    for oob_first in [false, true] {
        let mut c = group(3, StackPlan::udp());
        c.consumption("C", Consumption::Rate(2_000_000));
        let earlier = send_all(&mut c, "B", 1, &multicast(oob_first, 12_000_000));
        let operation = c
            .send("B", &synchronous(multicast(!oob_first, 100)))
            .expect("member should be running");
        assert_consumed_before_completion(
            &mut c,
            operation,
            &earlier,
            &format!("oob first: {oob_first}"),
        );
    }
}

#[test]
fn flush_covers_unconsumed_ordered_messages() {
    for (i, plan) in orderable_stacks().into_iter().enumerate() {
        for (uniform, caller) in [(false, "B"), (false, "A"), (true, "B")] {
            let mut c = group(4, ordered(plan.clone(), uniform));
            c.consumption("C", Consumption::Rate(100_000));
            let earlier = send_all(&mut c, "B", 50, &multicast(false, 1_000));
            let operation = flush(&mut c, caller);
            assert_consumed_before_completion(
                &mut c,
                operation,
                &earlier,
                &format!("preset {i}, {uniform}, {caller}"),
            );
        }
    }
}

#[test]
fn flush_covers_remaining_fragments() {
    let mut c = group(5, StackPlan::udp());
    let earlier = send_all(&mut c, "B", 1, &multicast(false, 12_000_000));
    let operation = flush(&mut c, "B");
    assert_consumed_before_completion(&mut c, operation, &earlier, "fragments");
}

#[test]
fn acknowledgements_cover_mixed_traffic_under_loss() {
    for seed in 0..15 {
        let plan = orderable_stacks().into_iter().nth(seed as usize % 2).expect("a UDP preset");
        let mut c = group(seed, ordered(plan, seed % 3 == 0));
        c.set_links(Link { loss: 0.15, ..Link::lan() });
        c.consumption("C", Consumption::Rate(300_000));
        let sender = if seed % 5 == 0 { "A" } else { "B" };
        let (mut sent, mut operations) = (Vec::new(), Vec::new());
        for n in 0..30 {
            let message =
                multicast((seed * 7 + n * n) % 3 == 0, [100, 900, 70_000][n as usize % 3]);
            let is_synchronous = (seed + n) % 4 == 0;
            let id = c.send(sender, &if is_synchronous { synchronous(message) } else { message });
            sent.extend(id);
            operations.extend(id.filter(|_| is_synchronous).map(|id| (id, sent.len())));
            c.run_for(MS / 4);
        }
        for (operation, count) in operations {
            assert_consumed_before_completion(
                &mut c,
                operation,
                &sent[..count],
                &format!("seed {seed}"),
            );
        }
    }
}

#[test]
fn last_multicast_arrives_within_two_seconds_after_outage() {
    let plans = [StackPlan::udp(), StackPlan::udp_new(), ordered(StackPlan::udp(), false)];
    for (i, plan) in plans.into_iter().enumerate() {
        for outage in [2, 5, 7, 20] {
            // The outages are shorter than the failure detection timeout.
            let mut c = group(6, plan.clone().with("FD_ALL3", "timeout", "40s"));
            c.block_link("A", "C");
            c.block_link("B", "C");
            let last = c.send("B", &multicast(false, 100)).expect("member should be running");
            c.run_for(outage * SECOND);
            c.heal();
            let delivered = c.run_until(2 * SECOND, |c| consumed_at(c, "C", last).is_some());
            assert!(delivered, "stack {i}, outage of {outage} s");
        }
    }
}

#[test]
#[ignore = "needs time"]
fn accepted_no_fc_messages_are_bounded_with_paused_member() {
    const SIZE: usize = 50_000;
    for (i, plan) in presets().into_iter().enumerate() {
        for unicast in [false, true] {
            let mut c = group(7, plan.clone());
            let to = c.history().id(c.incarnation("C").expect("member should be running"));
            c.freeze("C");
            let payload = Body::bytes(vec![0; SIZE]);
            for n in 0..1_000 {
                let mut message = wire::Message::multicast(payload.clone());
                message.dest = unicast.then(|| to.into());
                let message = message.with_flags(Flags::NO_FC);
                let op = Some(OpId(2_000_000 + n));
                let send =
                    send::SendRequest { op, message, try_only: false, deadline: None, sync: None };
                c.command("B", Command::Send(send));
            }
            c.run_for(2 * SECOND);
            let entries = c.history().entries.iter();
            let accepted =
                entries.filter(|f| matches!(f.event, EventKind::Resolved(..))).count() * SIZE;
            assert!(accepted <= 25_000_000, "preset {i}, unicast: {unicast}: {accepted} bytes");
        }
    }
}

#[test]
fn flush_covers_unconsumed_messages_of_departed_member() {
    for (i, plan) in presets().into_iter().enumerate() {
        let mut c = group(20, plan);
        c.consumption("C", Consumption::Stopped);
        let earlier = send_all(&mut c, "B", 5, &multicast(false, 100));
        c.run_for(SECOND);
        c.leave("B");
        c.run_for(5 * SECOND);
        let operation = flush(&mut c, "A");
        c.run_for(2 * SECOND);
        assert!(outcome(&c, operation).is_none(), "preset {i}: C has consumed nothing");
        c.consumption("C", Consumption::Unlimited);
        assert!(c.run_until(5 * SECOND, |c| outcome(c, operation).is_some()), "preset {i}");
        assert!(earlier.iter().all(|m| consumed_at(&c, "C", *m).is_some()));
    }
}

#[test]
fn flush_fails_at_member_missing_tail_of_crashed_sender() {
    // With NAKACK2, C recovers the last multicasts of the crashed B from A, which retained them, so
    // the flush succeeds. With NAKACK4, A retains no messages of other senders, so the flush
    // reports C as failed.
    for (plan, failed) in [(StackPlan::udp(), 0), (StackPlan::udp_new(), 1)] {
        let mut c = group(21, plan);
        c.block_link("B", "C");
        let earlier = send_all(&mut c, "B", 3, &multicast(false, 100));
        let operation = flush(&mut c, "A");
        c.run_for(500 * MS);
        c.crash("B");
        assert!(c.run_until(60 * SECOND, |c| outcome(c, operation).is_some()));
        assert_eq!(
            outcome(&c, operation).expect("operation should have ended").1.failed.len(),
            failed
        );
        assert_eq!(consumed_at(&c, "C", earlier[2]).is_none(), failed == 1);
    }
}

#[test]
fn close_waits_for_ordered_messages_to_arrive() {
    for (i, plan) in orderable_stacks().into_iter().enumerate() {
        let mut c = group(22, ordered(plan, false));
        let b = c.incarnation("B").expect("member should be running");
        c.block_link("A", "C");
        let last = send_all(&mut c, "B", 3, &multicast(false, 100))[2];
        c.leave("B");
        assert!(c.run_until(15 * SECOND, |c| c.history().end_of(b).is_some()), "preset {i}");
        let reported =
            |(_, f): (usize, &HistoryEntry)| matches!(f.event, EventKind::Undelivered(_));
        let reported = c.history().entries_of(b).any(reported);
        assert_eq!(reported, consumed_at(&c, "C", last).is_none(), "preset {i}");
    }
}

/// Runs for three seconds, and returns the number of members that `operation` reports as failed.
fn failures(c: &mut Cluster, operation: MessageId) -> usize {
    c.run_for(3 * SECOND);
    outcome(c, operation).expect("operation should have ended").1.failed.len()
}

#[test]
fn failure_of_overtaking_message_reaches_covering_send() {
    let mut c = group(24, StackPlan::udp());
    c.block_link("B", "C");
    c.send("B", &synchronous(multicast(false, 100)));
    c.run_for(MS);
    c.heal();
    c.failing("C", true);
    let overtaking = c.send("B", &multicast(true, 100)).expect("member should be running");
    assert!(c.run_until(SECOND, |c| consumed_at(c, "C", overtaking).is_some()));
    c.failing("C", false);
    c.run_for(3 * SECOND);
    for expected in [1, 0] {
        let next =
            c.send("B", &synchronous(multicast(false, 100))).expect("member should be running");
        assert_eq!(failures(&mut c, next), expected);
    }
}

#[test]
fn member_missing_message_of_crashed_sequencer_is_failed() {
    let mut c = group(20, ordered(without_repair(StackPlan::udp()), false));
    c.block_link("A", "C");
    let operation =
        c.send("B", &synchronous(multicast(false, 100))).expect("member should be running");
    c.run_for(100 * MS);
    c.crash("A");
    assert!(c.run_until(120 * SECOND, |c| outcome(c, operation).is_some()), "no outcome");
    let (_, outcome) = outcome(&c, operation).expect("the operation has ended");
    assert_eq!(
        outcome.failed,
        [c.history().id(c.incarnation("C").expect("member should be running"))]
    );
}

#[test]
fn slow_member_is_awaited_across_sequencer_change() {
    // Only these presets have tail repair, which retransmits the last multicasts of a departed
    // member. It ensures that C has received the message when it installs the view without A.
    for (i, plan) in
        [StackPlan::udp(), StackPlan::tcp(transport_addresses(3))].into_iter().enumerate()
    {
        let mut c = group(21, ordered(plan, false));
        c.consumption("C", Consumption::Stopped);
        // Delay the message to C, so that B asks C again for an acknowledgement before C has
        // reported receiving the message.
        c.block_link("A", "C");
        let operation =
            c.send("B", &synchronous(multicast(false, 100))).expect("member should be running");
        c.run_for(1500 * MS);
        c.heal();
        c.leave("A");
        c.run_for(20 * SECOND);
        assert_eq!(outcome(&c, operation), None, "preset {i}");
        c.consumption("C", Consumption::Unlimited);
        assert_consumed_before_completion(&mut c, operation, &[operation], &format!("preset {i}"));
    }
}

/// Under loss, and while further JGroups members join, a flush ends without STABLE's timer, and only
/// once the JGroups members have the multicasts of all senders.
#[test]
fn flush_collects_receipts_of_jgroups_members() {
    for seed in 0..12 {
        let plans = if seed % 3 == 0 {
            orderable_stacks().map(|plan| ordered(plan, false))
        } else {
            presets()
        };
        let mut c = group(seed, plans[seed as usize % 4].clone());
        for java in ["J", "K"] {
            c.start_java(java);
            let joined = |c: &Cluster| c.views().all(|view| view.cloned() == c.view("A"));
            assert!(c.run_until(10 * SECOND, joined), "seed {seed}");
            for sender in ["A", "C"] {
                c.set_link(sender, java, Link { loss: 0.2, ..Link::lan() });
            }
            let sent = ["A", "C", "C"].map(|name| c.send(name, &multicast(false, 100)).unwrap());
            let began = c.history().entries.len();
            let operation = flush(&mut c, "B");
            let ended = |c: &Cluster| outcome(c, operation).is_some_and(|(at, _)| at >= began);
            assert!(c.run_until(10 * SECOND, ended), "seed {seed}");
            let (at, outcome) = outcome(&c, operation).unwrap();
            assert_eq!(outcome.acknowledged.len(), c.names().count(), "seed {seed}");
            for m in sent {
                assert!(
                    consumed_at(&c, java, m).is_some_and(|consumed| consumed < at),
                    "seed {seed}"
                );
            }
        }
    }
}

/// Only STABLE shows that one JGroups member has the multicasts of another.
#[test]
fn flush_under_a_jgroups_sequencer_needs_stability() {
    for (plan, limit, failed) in
        [(StackPlan::udp(), 300 * SECOND, 0), (StackPlan::udp().without("STABLE"), SECOND, 1)]
    {
        let mut c = Cluster::new(Settings::new(1, ordered(plan, false)));
        for name in ["J", "K"] {
            c.start_java(name);
            c.run_for(3 * SECOND);
        }
        c.start("A");
        c.run_for(3 * SECOND);
        c.send("A", &multicast(false, 100));
        let operation = flush(&mut c, "A");
        c.run_for(limit);
        let (_, outcome) = outcome(&c, operation).unwrap();
        assert_eq!((outcome.acknowledged.len(), outcome.failed.len()), (3 - failed, failed));
    }
}
