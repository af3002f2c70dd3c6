//! Tests of end-to-end flow control: queues are bounded, and a slow receiver slows the senders
//! down. Member 0 starts as the sequencer.

use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::frag::{Frag2, Frag2Config};
use crate::protocols::reliable::{Nakack2Config, ReliableMulticast};
use crate::protocols::sequencer::{Sequencer, SequencerConfig};
use crate::testing::cluster::{Cluster, rgroups_uuid};
use crate::types::attributes::ByteSize;
use crate::wire::{Body, Message};
use crate::{Command, Event, MembershipEvent, Pool, Protocol, SendRefusal, Uuid, View};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const CREDIT: u64 = 100_000;

fn cluster() -> Cluster {
    let max_credits = ByteSize(CREDIT);
    let mfc = MfcConfig { max_credits, ..MfcConfig::default() };
    let ufc = UfcConfig { max_credits, ..UfcConfig::default() };
    Cluster::ordered(3, &mfc, &ufc, 10_000)
}

#[test]
fn consumption_returns_credit_to_the_sequencer() {
    let mut c = cluster();
    for fill in 0..250 {
        c.multicast_filled(1 + usize::from(fill % 2), 5_000, fill);
        c.run(Duration::from_millis(50));
    }
    c.run(SECOND);
    let first = c.delivered[0].clone();
    assert_eq!(first.len(), 250);
    assert!(c.delivered.iter().all(|d| *d == first));
    for peer in 0..3 {
        let (out, inc) = (c.account(0, Pool::Multicast, peer), c.account(peer, Pool::Multicast, 0));
        assert_eq!((inc.unconsumed, out.balance + inc.ungranted), (0, CREDIT), "{peer}");
    }
    let (out, inc) = (c.account(1, Pool::Unicast, 0), c.account(0, Pool::Unicast, 1));
    assert_eq!((inc.unconsumed, out.balance + inc.ungranted), (0, CREDIT));
}

#[test]
fn stalled_receiver_blocks_senders_with_bounded_queues() {
    let mut c = cluster();
    c.consuming[2] = false;
    let ops: Vec<_> = (0..4000u32).map(|i| c.multicast_filled(1, 1_000, i as u8)).collect();
    c.run(3 * SECOND);
    let sent = ops.iter().filter(|op| c.sent(1, **op)).count() as u64;
    // One `CREDIT` each at the slow member and at the sequencer, plus the blocked message.
    assert!((150..=210).contains(&sent), "{sent}");
    let here = c.gauge(1, "SEQUENCER", "waiting_bytes");
    assert!((250_000..=260_000).contains(&here), "{here}");
    assert!(c.gauge(1, "SEQUENCER", "forward_table_size") < 2_300);
    let queue = c.gauge(0, "SEQUENCER", "waiting_forwards") * 1_000;
    assert!(queue <= CREDIT, "{queue}");
    c.resume(2);
    c.run(30 * SECOND);
    assert_eq!(c.delivered[2].len(), 4000);
    assert!(c.delivered[0] == c.delivered[2] && c.delivered[1] == c.delivered[2]);
    assert!(ops.iter().all(|op| c.sent(1, *op)));
}

#[test]
fn forwards_of_all_members_share_one_limit() {
    let mfc = MfcConfig { max_credits: ByteSize(CREDIT), ..MfcConfig::default() };
    let mut c = Cluster::ordered(12, &mfc, &UfcConfig::default(), 10_000);
    c.consuming[2] = false;
    for i in 0..330 {
        c.multicast_filled(1 + i % 11, 4_000, i as u8);
    }
    c.run(SECOND);
    let queued_bytes = c.gauge(0, "SEQUENCER", "waiting_forwards") * 4_000;
    assert!((3 * CREDIT..=5 * CREDIT).contains(&queued_bytes), "{queued_bytes}");
    c.resume(2);
    c.run(SECOND);
    assert!(c.delivered.iter().all(|delivered| delivered.len() == 330));
}

#[test]
fn queue_at_the_sequencer_is_bounded_below_the_credit() {
    let mfc = MfcConfig { max_credits: ByteSize(10 * CREDIT), ..MfcConfig::default() };
    let ufc = UfcConfig { max_credits: ByteSize(4_000_000), ..UfcConfig::default() };
    let mut c = Cluster::ordered(3, &mfc, &ufc, 10_000);
    c.consuming[2] = false;
    let ops: Vec<_> = (0..3000u32).map(|i| c.multicast_filled(1, 1_000, i as u8)).collect();
    c.run(3 * SECOND);
    let queued = c.gauge(0, "SEQUENCER", "waiting_forwards");
    assert!((400..=600).contains(&queued), "{queued}");
    c.resume(2);
    c.run(30 * SECOND);
    assert!(c.delivered.iter().all(|delivered| delivered.len() == 3000));
    assert!(ops.iter().all(|op| c.sent(1, *op)));
}

#[test]
fn fragmented_message_is_withdrawn_atomically() {
    let mut c = cluster();
    c.consuming[2] = false;
    let before: Vec<_> = (0..300u32).map(|_| c.multicast_filled(1, 1_000, 1)).collect();
    let large = c.multicast_filled(1, 55_000, 2);
    c.multicast_filled(1, 10, 3);
    c.run(SECOND);
    assert!(!c.sent(1, *before.last().expect("one")));
    c.cancel(1, large);
    c.step();
    assert_eq!(c.refusal(1, large), Some(&SendRefusal::Withdrawn));
    c.resume(2);
    c.run(20 * SECOND);
    assert_eq!(c.delivered[2].len(), 301);
    assert!(c.delivered[2].iter().all(|(_, b)| b[0] != 2));
    assert_eq!(c.gauge(2, "FRAG2", "reassembly_bytes"), 0);
}

#[test]
fn message_blocked_in_flow_control_can_be_withdrawn() {
    for sender in [0, 1] {
        let mut c = cluster();
        c.consuming[2] = false;
        // Only large messages, so that the blocked one is a first fragment.
        let ops: Vec<_> = (0..20u8).map(|i| c.multicast_filled(sender, 35_000, i)).collect();
        c.run(SECOND);
        let open: Vec<_> = ops.iter().filter(|op| !c.sent(sender, **op)).copied().collect();
        c.cancel(sender, open[0]);
        c.step();
        assert_eq!(c.refusal(sender, open[0]), Some(&SendRefusal::Withdrawn));
        c.resume(2);
        c.run(20 * SECOND);
        assert_eq!(c.delivered[2].len(), 19, "sender {sender}");
        assert_eq!(c.gauge(2, "FRAG2", "reassembly_bytes"), 0);
        assert_eq!(c.members[sender].stack.tokens_outstanding(), 0);
    }
}

#[test]
fn close_refuses_the_message_that_is_blocked_in_flow_control() {
    for sender in [0, 1] {
        let mut c = cluster();
        c.consuming[2] = false;
        let ops: Vec<_> = (0..60).map(|i| c.multicast_filled(sender, 5_000, i)).collect();
        c.run(SECOND);
        let accepted = ops.iter().take_while(|op| c.sent(sender, **op)).count();
        c.command(sender, Command::Disconnect);
        c.step();
        assert_eq!(c.refusal(sender, ops[accepted]), Some(&SendRefusal::Closed), "{sender}");
        assert_eq!(c.gauge(sender, "SEQUENCER", "waiting_messages"), 0);
        c.resume(2);
        c.run(SECOND);
        assert_eq!(c.delivered[2].len(), accepted, "{sender}");
    }
}

#[test]
fn ordered_try_send_reports_blockers() {
    let mut c = cluster();
    c.consuming[2] = false;
    for i in 0..250u32 {
        c.multicast_filled(1, 1_000, i as u8);
    }
    c.run(SECOND);
    for sender in [0, 1] {
        let m = Message::multicast(Body::bytes([9].repeat(25_000)));
        let op = c.send_with(sender, m, |s| s.try_only = true);
        c.step();
        let Some(SendRefusal::WouldBlock { by }) = c.refusal(sender, op) else {
            panic!("{:?}", c.result(sender, op));
        };
        assert!(!by.is_empty());
    }
    c.resume(2);
    c.run(10 * SECOND);
    assert_eq!(c.delivered[2].len(), 250);
}

#[test]
fn a_deadline_ends_the_wait_for_the_sequencer() {
    let mut c = cluster();
    c.consuming[2] = false;
    for i in 0..400u32 {
        c.multicast_filled(1, 1_000, i as u8);
    }
    let now = c.members[1].now;
    let m = Message::multicast(Body::bytes("late"));
    let op = c.send_with(1, m, |s| s.deadline = Some(now + SECOND));
    c.run(2 * SECOND);
    assert!(matches!(c.refusal(1, op), Some(SendRefusal::NotSent { .. })));
    c.resume(2);
    c.run(10 * SECOND);
    assert_eq!(c.delivered[2].len(), 400);
}

#[test]
fn sending_before_consuming_does_not_deadlock() {
    // All members send, and none consumes until all messages are submitted.
    let mut c = cluster();
    c.consuming = [false].repeat(3);
    for i in 0..150u32 {
        for from in 0..3 {
            c.multicast_filled(from, 1_000, i as u8);
        }
    }
    c.run(SECOND);
    for i in 0..3 {
        c.resume(i);
    }
    c.run(20 * SECOND);
    assert_eq!(c.delivered[0].len(), 450);
    assert!(c.delivered[1] == c.delivered[0] && c.delivered[2] == c.delivered[0]);
}

#[test]
fn sequencer_crash_with_full_queues_loses_nothing() {
    let mut c = cluster();
    c.consuming[2] = false;
    let ops: Vec<_> = (0..500u32).map(|i| c.multicast_filled(1, 1_000, i as u8)).collect();
    c.run(SECOND);
    // The first member crashes.
    let dead = c.id(0);
    c.lose = alloc::boxed::Box::new(move |from, to, _| from == dead || to == dead);
    c.install(&[1, 2]);
    c.resume(2);
    c.run(20 * SECOND);
    assert!(ops.iter().all(|op| c.sent(1, *op)));
    assert_eq!(c.delivered[2].len(), 500);
    assert_eq!(c.delivered[1], c.delivered[2]);
}

#[test]
fn blocked_forward_does_not_overtake_the_restart() {
    // 1 is partitioned from 0, which excludes it. A merge brings it back with new credit.
    let mut c = cluster();
    let (zero, one) = (c.id(0), c.id(1));
    let cut = move |from: Uuid, to: Uuid| [(zero, one), (one, zero)].contains(&(from, to));
    c.lose = alloc::boxed::Box::new(move |from, to, _| cut(from, to));
    let ops: Vec<_> = (0..150u32).map(|i| c.multicast_filled(1, 1_000, i as u8)).collect();
    c.run(SECOND);
    assert!(c.sent(1, ops[0]) && !c.sent(1, ops[149]), "some sends are blocked");
    let all = [0, 1, 2].map(|i| c.id(i));
    let before = View::new(1, zero, all);
    c.install(&[0, 2]);
    let subgroups = [View::new(2, zero, [all[0], all[2]]), before];
    c.lose = alloc::boxed::Box::new(|_, _, _| false);
    c.install_view(&[0, 1, 2], View { subgroups: subgroups.into(), ..View::new(3, zero, all) });
    c.run(20 * SECOND);
    assert_eq!(c.delivered[2].len(), 150);
    assert!(c.delivered[0] == c.delivered[2] && c.delivered[1] == c.delivered[2]);
}

#[test]
fn term_that_ends_with_a_full_send_window_leaves_nothing_in_flow_control() {
    // Without STABLE, the window never empties.
    let nakack = Nakack2Config { own_limit: ByteSize(CREDIT + 10_000), ..Nakack2Config::default() };
    let below =
        || Vec::from([Box::new(ReliableMulticast::new(nakack.clone())) as Box<dyn Protocol>]);
    let middle =
        || Vec::from([Box::new(Sequencer::new(SequencerConfig::default())) as Box<dyn Protocol>]);
    let mfc = MfcConfig { max_credits: ByteSize(CREDIT), ..MfcConfig::default() };
    let ids = (1..=3).map(rgroups_uuid).collect();
    let mut c = Cluster::with_layers(&below, &middle, ids, &mfc, &UfcConfig::default(), 1_000);
    for member in &mut c.members {
        member.event_down(Event::Membership(MembershipEvent::BecomeServer));
    }
    c.consuming[2] = false;
    for fill in 0..40 {
        c.multicast_filled(1, 5_000, fill);
    }
    c.run(SECOND);
    // The grant covers more fragments than the window does.
    c.resume(2);
    c.run(SECOND);
    assert_ne!(c.gauge(0, "MFC", "waiting_messages"), 0);
    c.install(&[1, 0, 2]);
    assert_eq!(c.gauge(0, "MFC", "waiting_messages"), 0);
}

#[test]
fn budget_covers_short_fragments_below_the_sequencer() {
    let middle = || -> Vec<Box<dyn Protocol>> {
        let frag = Frag2::new(Frag2Config { frag_size: ByteSize(1_000) });
        alloc::vec![Box::new(frag), Box::new(Sequencer::new(SequencerConfig::default()))]
    };
    let mfc = MfcConfig { max_credits: ByteSize(CREDIT), ..MfcConfig::default() };
    let ids = (1..=3).map(rgroups_uuid).collect();
    let mut c = Cluster::with_layers(&Vec::new, &middle, ids, &mfc, &UfcConfig::default(), 10_000);
    c.consuming[2] = false;
    for fill in 0..250 {
        c.multicast_filled(1, 1_000, fill);
    }
    c.run(SECOND);
    // The grant releases a batch, which exhausts the credit again.
    c.resume(2);
    c.consuming[2] = false;
    c.run(SECOND);
    let waiting = c.gauge(0, "MFC", "waiting_messages");
    assert!((1..=2).contains(&waiting), "{waiting} fragments wait");
}
