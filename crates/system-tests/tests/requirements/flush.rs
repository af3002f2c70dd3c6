//! The guarantee and cost of a flush (S1-1).

use crate::helpers::*;
use rgroups_core::stack::app::{SyncEnd, SyncOutcome};
use rgroups_core::{Command, Duration, OpId, OpResult, SyncLevel};
use rgroups_sim::Cluster;
use rgroups_sim::history::MessageId;
use rgroups_sim::network::Link;

crate::tests![
    flush_returns_after_all_earlier_messages_are_consumed => "S1-1";
    flush_waits_for_and_reports_a_non_consuming_member => "S1-1";
    flush_does_not_wait_for_departed_members => "S1-1";
    a_flush_costs_four_messages_for_each_other_member => "S1-1";
];

fn flush(c: &mut Cluster, member: &str, number: u32, timeout: Option<Duration>) -> MessageId {
    let id = MessageId(2_000_000 + number);
    c.command(member, Command::Flush { op: OpId(u64::from(id.0)), timeout });
    id
}

fn flush_outcome(c: &Cluster, op_id: MessageId) -> Option<(usize, SyncOutcome)> {
    match completion(c, op_id)? {
        (at, _, OpResult::Synced(o)) => Some((at, o.clone())),
        (_, _, other) => panic!("{other:?}"),
    }
}

/// All members send regular and out-of-band messages with 20 % loss, and one of them flushes
/// meanwhile.
fn flush_returns_after_all_earlier_messages_are_consumed() {
    let names = ["A", "B", "C", "D"];
    for seed in 0..crate::workload_size(15, 1_000, "seeds") {
        let mut c = group(4, 6000 + seed);
        c.set_links(Link { loss: 0.2, ..Link::lan() });
        let mut sent = Vec::new();
        for _ in 0..5 {
            for member in names {
                sent.push(multicast(&mut c, member, 500));
                let outgoing =
                    rgroups_sim::Outgoing { oob: true, ..rgroups_sim::Outgoing::new(None, 500) };
                sent.push(send(&mut c, member, &outgoing));
            }
            c.run_for(MS);
        }
        let caller = names[(seed % 4) as usize];
        let op_id = flush(&mut c, caller, 0, None);
        // The flush does not wait for messages sent after this point.
        multicast(&mut c, "B", 500);
        assert!(c.run_until(SECOND * 60, |c| flush_outcome(c, op_id).is_some()), "seed {seed}");
        let (end, o) = flush_outcome(&c, op_id).expect("the wait has ended");
        assert_eq!((o.end, o.acknowledged.len()), (SyncEnd::Complete, 4));
        for m in sent {
            for member in names {
                let at = if member == caller {
                    delivered_at(&c, member, m)
                } else {
                    consumed_at(&c, member, m)
                };
                assert!(at.is_some_and(|at| at < end), "seed {seed}: {member} lacks {m:?}");
            }
        }
    }
}

fn flush_waits_for_and_reports_a_non_consuming_member() {
    let mut c = group(3, 61);
    set_consumer_stopped(&mut c, "C", true);
    multicast(&mut c, "B", 100);
    c.run_for(SECOND);
    let short = flush(&mut c, "A", 0, Some(SECOND));
    let long = flush(&mut c, "A", 1, None);
    c.run_for(SECOND * 2);
    let (_, o) = flush_outcome(&c, short).expect("the flush has timed out");
    assert_eq!((o.end, o.missing.len()), (SyncEnd::TimedOut, 1));
    assert_eq!(c.history().name_of(o.missing[0]), "C");
    assert!(flush_outcome(&c, long).is_none());
    set_consumer_stopped(&mut c, "C", false);
    c.run_for(MS * 50);
    assert_eq!(flush_outcome(&c, long).expect("C has consumed").1.end, SyncEnd::Complete);
}

fn flush_does_not_wait_for_departed_members() {
    let mut c = group(3, 62);
    c.power_off("C");
    let op_id = flush(&mut c, "A", 0, None);
    assert!(c.run_until(SECOND * 120, |c| flush_outcome(c, op_id).is_some()));
    let (_, o) = flush_outcome(&c, op_id).expect("the wait has ended");
    assert_eq!((o.end, o.acknowledged.len(), o.left.len()), (SyncEnd::Complete, 2, 1));
}

/// Counts the messages that a quiet group exchanges for one flush, and for one synchronous send at
/// level `OnDeliver`, which is the per-sender flush.
fn a_flush_costs_four_messages_for_each_other_member() {
    let largest = crate::workload_size(16, 64, "members");
    for n in [4, 16, 64].into_iter().filter(|n| *n as u64 <= largest) {
        let mut c = group_of(n, 63, without_failure_detection().without("MERGE3"));
        for i in 0..n {
            multicast(&mut c, &name(i), 100);
        }
        c.run_for(SECOND * 10);
        let others = n as u64 - 1;
        c.start_counting_messages();
        let m = send(&mut c, "A", &sync_multicast(ack_options(SyncLevel::OnDeliver)));
        run_until_acked(&mut c, m, SECOND);
        let (before, per_sender) = (rsvp_message_count(&c), total_message_count(&c));
        assert_eq!(before, 2 * others, "one message and one acknowledgement per other member");
        c.run_for(SECOND * 10);
        let (rsvp_before, total_before) = (rsvp_message_count(&c), total_message_count(&c));
        let op_id = flush(&mut c, "A", 0, None);
        assert!(c.run_until(SECOND, |c| flush_outcome(c, op_id).is_some()));
        let (flush, all) =
            (rsvp_message_count(&c) - rsvp_before, total_message_count(&c) - total_before);
        assert_eq!((flush, all), (4 * others, 4 * others), "N = {n}, and nothing else");
        eprintln!("N = {n}: synchronous send {per_sender} messages, flush {all}");
    }
}

fn rsvp_message_count(c: &Cluster) -> u64 {
    let message_counter = c.network().message_counter().expect("started earlier");
    message_counter.iter().filter(|(label, _)| label.starts_with("RSVP")).map(|(_, n)| n).sum()
}

fn total_message_count(c: &Cluster) -> u64 {
    c.network().message_counter().expect("started earlier").iter().map(|(_, n)| n).sum()
}
