//! Tests of how synchronous sends complete.

use super::*;
use crate::protocols::flow::{MfcConfig, UfcConfig};
use crate::protocols::reliable::{
    Nakack2Config, ReliableMulticast, ReliableUnicast, Unicast3Config,
};
use crate::protocols::sequencer::{Sequencer, SequencerConfig};
use crate::stack::app::SyncEnd;
use crate::testing::cluster::{Cluster, rgroups_uuid};
use crate::testing::test_stack::{TestStack, id, view};
use crate::types::message::receipt_request_header;
use crate::types::send;
use crate::wire::envelope::{AckEntry, AckList, AckResult, Extension};
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::route::{Route, RouteFrame, RouteKind};
use crate::wire::{Address, Body, Flags, Header};
use crate::{AckEvent, MembershipEvent, MessageBatch, OpId, StabilityEvent, SyncLevel, View, wire};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

const SECOND: Duration = Duration::from_secs(1);

fn cluster(n: u64) -> Cluster {
    Cluster::new(n, &MfcConfig::default(), &UfcConfig::default(), 60_000)
}

/// Creates a cluster whose members also run NAKACK2.
fn reliable_cluster(ids: &[Uuid]) -> Cluster {
    let below = || -> Vec<Box<dyn Protocol>> {
        [Box::new(ReliableMulticast::new(Nakack2Config::default())) as _].into()
    };
    let mut c =
        Cluster::over(&below, ids.into(), &MfcConfig::default(), &UfcConfig::default(), 60_000);
    for m in &mut c.members {
        m.event_down(Event::Membership(MembershipEvent::BecomeServer));
    }
    c
}

fn sync(level: SyncLevel) -> send::AckOptions {
    send::AckOptions { level, timeout: Some(10 * SECOND), to: None }
}

fn send(c: &mut Cluster, m: wire::Message, s: send::AckOptions) -> OpId {
    c.send_with(0, m, |send| send.sync = Some(s))
}

/// Returns a small multicast.
fn small_multicast() -> wire::Message {
    wire::Message::multicast(Body::bytes(&b"hello"[..]))
}

#[test]
fn send_completes_when_all_members_acknowledge() {
    let mut c = cluster(3);
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnContiguous));
    assert_eq!(c.result(0, op), None);
    c.step();
    let o = c.outcome(0, op).expect("the send has completed");
    assert_eq!((o.end, o.acknowledged.len()), (SyncEnd::Complete, 3));
}

#[test]
fn on_deliver_waits_for_consumption_by_all_receivers() {
    let mut c = cluster(3);
    c.consuming[2] = false;
    let early = send(&mut c, small_multicast(), sync(SyncLevel::OnContiguous));
    let late = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.run(SECOND);
    assert!(c.outcome(0, early).is_some());
    assert_eq!(c.result(0, late), None);
    c.resume(2);
    c.step();
    assert_eq!(c.outcome(0, late).map(|o| o.end), Some(SyncEnd::Complete));
}

#[test]
fn sender_acknowledges_when_loopback_is_queued() {
    let mut c = cluster(2);
    c.consuming[0] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.end), Some(SyncEnd::Complete));
}

#[test]
fn sender_in_subset_waits_for_its_own_consumption() {
    let mut c = cluster(2);
    c.consuming[0] = false;
    let me = c.id(0);
    let s = send::AckOptions { to: Some([me].into()), ..sync(SyncLevel::OnDeliver) };
    let op = send(&mut c, small_multicast(), s);
    c.step();
    assert_eq!(c.result(0, op), None);
    c.resume(0);
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.end), Some(SyncEnd::Complete));
}

#[test]
fn timeout_lists_missing_members() {
    let mut c = cluster(3);
    c.consuming[2] = false;
    let short = send::AckOptions { timeout: Some(SECOND / 5), ..sync(SyncLevel::OnDeliver) };
    let short = send(&mut c, small_multicast(), short);
    let long = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.run(SECOND);
    let o = c.outcome(0, short).expect("the send has completed");
    assert_eq!((o.end, &o.missing[..]), (SyncEnd::TimedOut, &[c.id(2)][..]));
    assert_eq!(c.result(0, long), None, "another send is not affected");
}

#[test]
fn without_timeout_the_wait_outlasts_a_frozen_member() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let s = send::AckOptions { timeout: None, ..sync(SyncLevel::OnDeliver) };
    let op = send(&mut c, small_multicast(), s);
    c.run(100 * SECOND);
    assert_eq!(c.result(0, op), None);
    c.resume(1);
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.end), Some(SyncEnd::Complete));
}

/// Returns the targets of retransmissions during ten seconds in which the third member consumes
/// nothing.
fn retransmission_targets(lost: bool) -> Vec<Uuid> {
    let mut c = cluster(3);
    c.consuming[2] = false;
    c.lose = Box::new(move |_, to, m| lost && to == rgroups_uuid(3) && m.has(Flags::RSVP));
    let s = send::AckOptions { timeout: None, ..sync(SyncLevel::OnDeliver) };
    let op = send(&mut c, small_multicast(), s);
    c.run(10 * SECOND);
    assert_eq!(c.result(0, op), None);
    let events = c.members[0].below.lock().expect("the event log mutex is not poisoned");
    let to = events.iter().filter_map(|(_, ev)| match ev {
        Event::Ack(AckEvent::RepeatSync { to, .. }) => Some(to.clone()),
        _ => None,
    });
    to.flatten().collect()
}

#[test]
fn retransmits_lost_but_not_unconsumed_messages() {
    assert_eq!(retransmission_targets(false), []);
    assert_eq!(retransmission_targets(true), [rgroups_uuid(3); 5]);
}

#[test]
fn a_member_that_leaves_is_no_longer_awaited() {
    let mut c = cluster(3);
    c.consuming[2] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    c.install(&[0, 1]);
    c.step();
    let o = c.outcome(0, op).expect("the send has completed");
    assert_eq!((o.end, &o.left[..]), (SyncEnd::Complete, &[c.id(2)][..]));
}

#[test]
fn a_member_that_a_merge_brings_back_is_no_longer_awaited() {
    let mut c = cluster(3);
    c.consuming[2] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    let ids = [c.id(0), c.id(1), c.id(2)];
    let ours = View::new(1, ids[0], [ids[0], ids[1]]);
    let theirs = View::new(2, ids[2], [ids[2]]);
    let merged = View { subgroups: [ours, theirs].into(), ..View::new(9, ids[0], ids) };
    c.members[0].install(Arc::new(merged));
    c.step();
    let o = c.outcome(0, op).expect("the send has completed");
    assert_eq!((o.end, &o.left[..]), (SyncEnd::Complete, &[ids[2]][..]));
}

#[test]
fn leave_ends_the_wait_and_lists_missing_members() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    c.members[0].event_down(Event::Membership(MembershipEvent::Disconnect));
    c.step();
    let o = c.outcome(0, op).expect("the send has completed");
    assert_eq!((o.end, &o.missing[..]), (SyncEnd::Closed, &[c.id(1)][..]));
}

#[test]
fn a_unicast_waits_for_its_receiver_and_a_subset_for_its_members() {
    let mut c = cluster(4);
    c.consuming[2] = false;
    let (b, d) = (c.id(1), c.id(3));
    let m = wire::Message::unicast(b, Body::bytes(&b"one"[..]));
    let one = send(&mut c, m, sync(SyncLevel::OnDeliver));
    let s = send::AckOptions { to: Some([b, d].into()), ..sync(SyncLevel::OnDeliver) };
    let two = send(&mut c, small_multicast(), s);
    c.step();
    assert_eq!(c.outcome(0, one).map(|o| o.acknowledged.clone()), Some([b].into()));
    let mut acknowledged = c.outcome(0, two).expect("the send has completed").acknowledged.clone();
    acknowledged.sort_unstable();
    assert_eq!(acknowledged, [b, d]);
    assert!(c.delivered[2].is_empty(), "others do not get it");
}

#[test]
fn a_send_that_was_never_admitted_is_reported_as_not_sent() {
    let config =
        UfcConfig { max_credits: crate::types::attributes::ByteSize(1000), ..<_>::default() };
    let mut c = Cluster::new(2, &MfcConfig::default(), &config, 60_000);
    c.consuming[1] = false;
    c.unicast(0, 1, 1000, 1);
    let b = c.id(1);
    let s = send::AckOptions { timeout: Some(SECOND), ..sync(SyncLevel::OnDeliver) };
    let op = send(&mut c, wire::Message::unicast(b, Body::bytes(&b"x"[..])), s);
    c.run(2 * SECOND);
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::NotSent { by: [b].into() }));
    assert_eq!(c.gauge(0, "RSVP", "pending_rsvp_requests"), 0);
}

/// Tries to send 500 bytes to members 1 and 2, of which only member 2 has credit left.
fn try_send_to_subset() -> (Cluster, OpId) {
    let config =
        UfcConfig { max_credits: crate::types::attributes::ByteSize(1000), ..<_>::default() };
    let mut c = Cluster::new(3, &MfcConfig::default(), &config, 60_000);
    c.consuming[1] = false;
    c.unicast(0, 1, 1000, 1);
    let to = Some([c.id(1), c.id(2)].into());
    let op = c.send_with(0, wire::Message::multicast(Body::bytes([7].repeat(500))), |send| {
        send.try_only = true;
        send.sync = Some(send::AckOptions { timeout: None, to, ..sync(SyncLevel::OnDeliver) });
    });
    c.step();
    (c, op)
}

#[test]
fn try_send_to_subset_fails_if_any_member_lacks_credit() {
    let (c, op) = try_send_to_subset();
    assert_eq!(c.refusal(0, op), Some(&SendRefusal::WouldBlock { by: [c.id(1)].into() }));
    assert!(c.delivered[2].is_empty(), "no copy is sent");
    assert_eq!(c.gauge(0, "RSVP", "pending_rsvp_requests"), 0);
}

#[test]
fn cancel_after_admission_ends_only_the_wait() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    c.cancel(0, op);
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.end), Some(SyncEnd::Abandoned));
    assert_eq!(c.delivered[1].len(), 1);
}

#[test]
fn a_large_synchronous_message_is_acknowledged_as_a_whole() {
    let mut c = cluster(2);
    let m = wire::Message::multicast(Body::bytes([1].repeat(500_000)));
    let op = send(&mut c, m, sync(SyncLevel::OnDeliver));
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.end), Some(SyncEnd::Complete));
    assert_eq!(c.delivered[1].len(), 1);
}

#[test]
fn foreign_request_id_is_echoed_unchanged() {
    let mut s = TestStack::new(1, [Box::new(Rsvp::new(RsvpConfig::default())) as Box<_>].into());
    s.install(view(1, &[1, 2]));
    let header = RsvpHeader { kind: RsvpKind::Request, id: -1 };
    let m = wire::Message::multicast(Body::bytes(&b"x"[..]))
        .with_flags(Flags::RSVP)
        .with_header(ProtId::RSVP, Header::Rsvp(header));
    s.arrive(2, m);
    assert!(s.sent().is_empty(), "JGroups acknowledges on delivery by default");
    for ev in s.app_events() {
        if let crate::AppEvent::Deliver(MessageBatch::List(d)) = ev {
            s.stack.submit(s.now, crate::Command::Consumed(d.consumed()));
        }
    }
    let responses = s.sent();
    assert_eq!(responses.len(), 1);
    let expected = RsvpHeader { kind: RsvpKind::Response, id: -1 };
    assert_eq!(responses[0].headers.get(ProtId::RSVP), Some(&Header::Rsvp(expected)));
    assert_eq!(responses[0].dest.as_ref().and_then(Address::uuid), Some(id(2)));
}

#[test]
fn ack_with_wrong_id_or_from_non_member_is_ignored() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    let right = 1;
    let ack = |from: Uuid, id: u64| {
        let mut m = wire::Message::unicast(rgroups_uuid(1), Body::Empty)
            .with_flags(Flags::OOB | Flags::NO_FC)
            .with_extension(Extension::Ack { id, result: AckResult::Acknowledged });
        m.src = Some(from.into());
        m
    };
    for m in [
        ack(rgroups_uuid(2), right + (1 << 32)),
        ack(rgroups_uuid(2), 77),
        ack(rgroups_uuid(9), right),
    ] {
        c.members[0].arrive(1, m);
    }
    c.step();
    assert_eq!(c.result(0, op), None);
    c.members[0].arrive(1, ack(rgroups_uuid(2), right));
    c.step();
    assert!(c.outcome(0, op).is_some());
}

#[test]
fn unacknowledged_sends_do_not_block_further_sends() {
    const SENDS: usize = 20_000;
    let mut c = cluster(3);
    c.consuming[1] = false;
    for _ in 0..SENDS {
        let m = wire::Message::unicast(c.id(1), Body::Empty);
        send(&mut c, m, sync(SyncLevel::OnDeliver));
        c.step();
    }
    assert_eq!(c.gauge(0, "RSVP", "pending_rsvp_requests"), SENDS as u64);
    let m = wire::Message::unicast(c.id(2), Body::Empty);
    let op = send(&mut c, m, sync(SyncLevel::OnDeliver));
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.end), Some(SyncEnd::Complete));
    c.run(11 * SECOND);
    assert_eq!(c.gauge(0, "RSVP", "pending_rsvp_requests"), 0, "timed-out sends keep no state");
}

#[test]
fn copies_that_wait_for_credit_are_bounded() {
    let (mut c, _) = try_send_to_subset();
    let to = Some([c.id(1)].into());
    let options = send::AckOptions { to, ..sync(SyncLevel::OnReceive) };
    for _ in 0..MAX_QUEUED_COPIES {
        send(&mut c, small_multicast(), options.clone());
    }
    let beyond = send(&mut c, small_multicast(), options);
    c.step();
    assert_eq!(c.gauge(0, "ADMISSION", "waiting_messages"), 1);
    c.resume(1);
    c.run(SECOND);
    assert_eq!(c.outcome(0, beyond).map(|o| o.end), Some(SyncEnd::Complete));
}

#[test]
fn rgroups_members_exchange_no_jgroups_header() {
    let mut c = cluster(2);
    c.lose = Box::new(|_, _, m| m.headers.get(ProtId::RSVP).is_some());
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.acknowledged.len()), Some(2));
}

#[test]
fn late_ack_does_not_complete_a_later_send() {
    for cancel in [false, true] {
        let mut c = cluster(2);
        c.consuming[1] = false;
        let short = send::AckOptions { timeout: Some(SECOND / 5), ..sync(SyncLevel::OnDeliver) };
        let first = send(&mut c, small_multicast(), short);
        c.step();
        if cancel {
            c.cancel(0, first);
        }
        c.run(SECOND);
        let second = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
        c.step();
        consume_as(&mut c, 1, crate::Disposition::Handled);
        assert_eq!(c.result(0, second), None, "only the first message was consumed");
        c.resume(1);
        c.step();
        assert_eq!(c.outcome(0, second).map(|o| o.acknowledged.len()), Some(2));
        assert_eq!(c.gauge(0, "RSVP", "pending_rsvp_requests"), 0);
    }
}

/// Makes member `i` consume its oldest unread delivery with this disposition.
fn consume_as(c: &mut Cluster, i: usize, disposition: crate::Disposition) {
    let consumed = c.unread[i].remove(0).consumed();
    let consumed = consumed.into_iter().map(|one| Consumed { disposition, ..one }).collect();
    c.command(i, crate::Command::Consumed(consumed));
    c.step();
}

#[test]
fn a_member_that_does_not_receive_is_listed_as_such() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    consume_as(&mut c, 1, crate::Disposition::NotSubscribed);
    let o = c.outcome(0, op).expect("the send has completed");
    assert_eq!((&o.acknowledged[..], &o.not_subscribed[..]), (&[c.id(0)][..], &[c.id(1)][..]));
}

#[test]
fn failure_after_timeout_is_reported_by_next_send() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    send(
        &mut c,
        small_multicast(),
        send::AckOptions { timeout: Some(SECOND / 5), ..sync(SyncLevel::OnDeliver) },
    );
    c.run(SECOND);
    consume_as(&mut c, 1, crate::Disposition::Failed);
    c.resume(1);
    for failed in [1, 0] {
        let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
        c.step();
        assert_eq!(c.outcome(0, op).map(|o| o.failed.len()), Some(failed));
    }
}

#[test]
fn a_jgroups_sender_gets_no_acknowledgement_for_a_failed_message() {
    let ids = [id(1), rgroups_uuid(2)].into();
    let mut c = Cluster::of(ids, &MfcConfig::default(), &UfcConfig::default(), 60_000);
    c.consuming[1] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    consume_as(&mut c, 1, crate::Disposition::Failed);
    c.run(11 * SECOND);
    assert_eq!(c.outcome(0, op).map(|o| &o.missing[..]), Some(&[c.id(1)][..]));
}

#[test]
fn missing_rsvp_is_suspected_only_of_a_jgroups_member() {
    for (receiver, expected) in [(id(2), &[id(2)][..]), (rgroups_uuid(2), &[])] {
        let ids = [rgroups_uuid(1), receiver].into();
        let mut c = Cluster::of(ids, &MfcConfig::default(), &UfcConfig::default(), 60_000);
        // The receiver acknowledges neither send.
        for _ in 0..2 {
            send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
        }
        c.members[0].run(SECOND);
        let is_suspicion = |e: &crate::AppEvent| matches!(e, crate::AppEvent::MayHaveNoRsvp { .. });
        assert!(!c.members[0].app_events().iter().any(is_suspicion), "the response is not overdue");
        c.members[0].run(SECOND * 2);
        let mut suspected = Vec::new();
        for event in c.members[0].app_events() {
            if let crate::AppEvent::MayHaveNoRsvp { member } = event {
                suspected.push(member);
            }
        }
        assert_eq!(suspected, expected);
    }
}

/// Sends to the JGroups member `to` until the next 16-bit id equals the latest one.
fn wrap_short_ids(c: &mut Cluster, to: Uuid) {
    for _ in 1..u16::MAX {
        send(c, wire::Message::unicast(to, Body::Empty), sync(SyncLevel::OnReceive));
        c.step();
    }
}

#[test]
fn late_jgroups_ack_does_not_complete_reused_id() {
    let ids = [rgroups_uuid(1), id(2), id(3)].into();
    let mut c = Cluster::of(ids, &MfcConfig::default(), &UfcConfig::default(), 60_000);
    c.consuming[1] = false;
    send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.run(11 * SECOND);
    assert_eq!(c.gauge(0, "RSVP", "pending_rsvp_requests"), 0);
    wrap_short_ids(&mut c, id(3));
    let second = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    consume_as(&mut c, 1, crate::Disposition::Handled);
    assert_eq!(c.result(0, second), None, "only the first message was consumed");
    c.resume(1);
    c.step();
    assert_eq!(c.outcome(0, second).map(|o| o.acknowledged.len()), Some(3));
}

#[test]
fn late_ack_of_a_jgroups_joiner_does_not_complete_reused_id() {
    let ids = [rgroups_uuid(1), rgroups_uuid(2), id(3), id(4)].into();
    let sequencer =
        || Vec::from([Box::new(Sequencer::new(SequencerConfig::default())) as Box<dyn Protocol>]);
    let mut c = Cluster::with_layers(
        &Vec::new,
        &sequencer,
        ids,
        &MfcConfig::default(),
        &UfcConfig::default(),
        60_000,
    );
    c.install(&[1, 0, 2]);
    c.step();
    c.consuming[3] = false;
    // The message is admitted before the join, and ordered after it.
    let first = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.install(&[1, 0, 2, 3]);
    c.step();
    assert_eq!(c.outcome(0, first).map(|o| o.acknowledged.len()), Some(3));
    assert_eq!(c.delivered[3].len(), 1);
    wrap_short_ids(&mut c, id(3));
    let second = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    consume_as(&mut c, 3, crate::Disposition::Handled);
    assert_eq!(c.result(0, second), None, "only the first message was consumed");
    c.resume(3);
    c.step();
    // The joiner was in the first view of this cluster, so the outcome also reports its separation.
    let o = c.outcome(0, second).expect("the send has completed");
    assert_eq!((o.end, o.acknowledged.len(), &o.failed[..]), (SyncEnd::Complete, 3, &[id(4)][..]));
}

#[test]
fn jgroups_member_that_joins_while_a_request_is_queued_is_not_awaited() {
    let mfc = MfcConfig { max_credits: crate::types::attributes::ByteSize(1000), ..<_>::default() };
    let ids = [rgroups_uuid(1), rgroups_uuid(2), id(3)].into();
    let mut c = Cluster::of(ids, &mfc, &UfcConfig::default(), 60_000);
    c.install(&[0, 1]);
    c.consuming[1] = false;
    c.send(0, wire::Message::multicast(Body::bytes([0].repeat(1000))));
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    assert_eq!(c.delivered[1].len(), 1, "the request waits for credit");
    c.install(&[0, 1, 2]);
    c.resume(1);
    c.run(SECOND);
    assert_eq!(c.outcome(0, op).map(|o| &o.acknowledged[..]), Some(&[c.id(0), c.id(1)][..]));
    assert_eq!(c.delivered[2].last().map(|(_, payload)| &payload[..]), Some(&b"hello"[..]));
}

/// The peer misses a message whose send has timed out or was cancelled. Returns the number of
/// members that acknowledge the next send.
fn acknowledgements_after_a_missed_message(cancel: bool) -> Option<usize> {
    let ids = [1, 2]
        .map(|n| crate::types::capabilities::tagged(n << 32, n, crate::types::capabilities::FLUSH));
    let mut c = Cluster::of(ids.into(), &MfcConfig::default(), &UfcConfig::default(), 60_000);
    c.lose = Box::new(move |_, to, m| to == ids[1] && m.has(Flags::RSVP));
    let first = send(
        &mut c,
        small_multicast(),
        send::AckOptions { timeout: Some(SECOND / 5), ..sync(SyncLevel::OnDeliver) },
    );
    c.step();
    if cancel {
        c.command(0, crate::Command::Cancel(first));
    }
    c.run(SECOND);
    c.lose = Box::new(|_, _, _| false);
    let missed = Extension::Ack { id: 1, result: AckResult::Missed };
    c.send(1, wire::Message::unicast(c.id(0), Body::Empty).into_control().with_extension(missed));
    c.step();
    assert_eq!(c.gauge(0, "RSVP", "pending_rsvp_requests"), 0);
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    c.outcome(0, op).map(|o| o.acknowledged.len())
}

#[test]
fn message_reported_missing_does_not_fail_later_send() {
    assert_eq!(acknowledgements_after_a_missed_message(false), Some(2));
}

#[test]
fn missed_message_of_a_cancelled_send_fails_the_next_send() {
    assert_eq!(acknowledgements_after_a_missed_message(true), Some(1));
}

#[test]
fn member_that_skips_a_multicast_at_a_merge_fails_the_send() {
    use crate::types::capabilities::{FLUSH, tagged};
    let ids = [1, 2, 3].map(|n| tagged(n << 32, n, FLUSH));
    let mut c = reliable_cluster(&ids);
    c.lose = Box::new(move |_, to, _| to == ids[1]);
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();

    // Member 1 skips the multicast at a merge that the sender never installs.
    let digest = [(ids[0], wire::SeqnoPair { delivered: 1, received: 1 })].into_iter().collect();
    c.members[1].event_down(Event::Stability(StabilityEvent::MergeDigest(digest)));
    // The next merge lists both in one subgroup, so the sender keeps waiting.
    let mut merged = View::new(3, ids[0], ids);
    merged.subgroups = [View::new(2, ids[0], &ids[..2]), View::new(2, ids[2], &ids[2..])].into();
    c.install_view(&[0, 1, 2], merged);
    c.lose = Box::new(|_, _, _| false);
    c.run(5 * SECOND);
    assert_eq!(c.outcome(0, op).expect("the send has completed").failed, [ids[1]]);
}

#[test]
fn only_on_receive_is_acknowledged_behind_a_gap() {
    let mut c = reliable_cluster(&[rgroups_uuid(1), rgroups_uuid(2)]);
    c.lose = Box::new(|_, _, m| m.body.as_bytes().is_some_and(|bytes| bytes == "lost"));
    c.send(0, wire::Message::multicast(Body::bytes(&b"lost"[..])));
    let received = send(&mut c, small_multicast(), sync(SyncLevel::OnReceive));
    let contiguous = send(&mut c, small_multicast(), sync(SyncLevel::OnContiguous));
    c.step();
    assert!(c.delivered[1].is_empty());
    let o = c.outcome(0, received).expect("the send has completed");
    assert_eq!(o.acknowledged, [c.id(0), c.id(1)]);
    assert_eq!(c.result(0, contiguous), None);
}

fn topic_message(topic: &str) -> wire::Message {
    let route = Route::new(RouteKind::Topic, topic);
    let frame = RouteFrame { route: route.key(), echo: true, headers: &[], body: b"hello" };
    wire::Message::multicast(Body::bytes(frame.to_bytes()))
}

#[test]
fn receiver_counts_the_failures_that_it_reports() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    consume_as(&mut c, 1, crate::Disposition::Failed);
    c.step();
    assert_eq!(c.outcome(0, op).map(|o| o.failed.len()), Some(1));
    assert_eq!([0, 1].map(|i| c.gauge(i, "RSVP", "callbacks_failed")), [0, 1]);
}

#[test]
fn failure_on_an_idle_topic_is_reported_after_traffic_on_many_others() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    c.send(0, topic_message("failed"));
    c.step();
    consume_as(&mut c, 1, crate::Disposition::Failed);
    c.resume(1);
    // So many topics make the receiver remove its idle lanes.
    for n in 0..200 {
        c.send(0, topic_message(&alloc::format!("topic {n}")));
        c.step();
    }
    for (topic, failures) in [("topic 0", 0), ("failed", 1), ("failed", 0)] {
        let op = send(&mut c, topic_message(topic), sync(SyncLevel::OnDeliver));
        c.step();
        assert_eq!(c.outcome(0, op).map(|o| o.failed.len()), Some(failures), "{topic}");
    }
}

/// Passes an event of the reliable layers to RSVP at member 0.
fn report(c: &mut Cluster, event: AckEvent) {
    c.members[0].event_up(Event::Ack(event));
    c.step();
}

#[test]
fn receipt_acknowledges_a_send_only_for_the_member_that_sent_it() {
    let ids = [rgroups_uuid(1), id(2), id(3)].into();
    let mut c = Cluster::of(ids, &MfcConfig::default(), &UfcConfig::default(), 60_000);
    let request = small_multicast().with_header(ProtId::GMS, receipt_request_header());
    let op = send(&mut c, request, sync(SyncLevel::OnDeliver));
    c.step();
    report(&mut c, AckEvent::ReceiptConfirmed { id: 1, by: id(2) });
    c.run(11 * SECOND);
    let o = c.outcome(0, op).expect("the send has timed out");
    assert_eq!(o.by_stability, [id(2)]);
    assert_eq!(o.missing, [id(3)]);
}

#[test]
fn flush_waits_until_the_receipts_of_jgroups_members_reach_the_target() {
    let sender = rgroups_uuid(1);
    let mut c = reliable_cluster(&[sender, id(2), id(3)]);
    c.send(0, small_multicast());
    c.send(0, small_multicast());
    let op = c.next_op();
    c.command(0, crate::Command::Flush { op, timeout: None });
    c.run(SECOND);
    report(&mut c, AckEvent::Receipts { sender, consumed: [(id(2), 2), (id(3), 1)].into() });
    assert_eq!(c.result(0, op), None, "one member has not consumed the second multicast");
    report(&mut c, AckEvent::Receipts { sender, consumed: [(id(2), 2), (id(3), 2)].into() });
    let o = c.outcome(0, op).expect("the flush has completed");
    assert_eq!(o.acknowledged, [sender, id(2), id(3)]);
    assert_eq!(o.by_stability, [id(2), id(3)]);
}

#[test]
fn reordered_unicast_does_not_release_the_ack_of_a_later_one() {
    let below = || -> Vec<Box<dyn Protocol>> {
        [Box::new(ReliableUnicast::new(Unicast3Config::default())) as _].into()
    };
    let ids = [rgroups_uuid(1), rgroups_uuid(2)].into();
    let mut c = Cluster::over(&below, ids, &MfcConfig::default(), &UfcConfig::default(), 60_000);
    // The first message opens the connection.
    c.unicast(0, 1, 1, 0);
    c.step();
    let oob = wire::Message::unicast(c.id(1), Body::bytes(&b"x"[..])).with_flags(Flags::OOB);
    send(&mut c, oob.clone(), sync(SyncLevel::OnDeliver));
    c.send(0, oob.clone());
    let last = send(&mut c, oob, sync(SyncLevel::OnDeliver));
    let [first, second, third] = c.members[0].sent().try_into().expect("three messages were sent");

    // Prevent the retransmission of the delayed messages.
    c.lose = Box::new(|from, _, _| from == rgroups_uuid(1));
    for message in [third, first, second] {
        assert_eq!(c.result(0, last), None, "the second message has not arrived");
        c.members[1].arrive(1, message);
        c.step();
    }
    assert_eq!(c.outcome(0, last).map(|o| &o.acknowledged[..]), Some(&[c.id(1)][..]));
}

#[test]
fn responses_of_one_turn_share_a_message() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let ops: Vec<_> =
        (0..100).map(|_| send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver))).collect();
    c.step();
    c.resume(1);
    c.step();
    assert!(ops.iter().all(|op| c.outcome(0, *op).is_some_and(|o| o.acknowledged.len() == 2)));
    assert_eq!(c.gauge(1, "RSVP", "acks_sent"), 100);
    assert_eq!(c.gauge(1, "RSVP", "ack_messages_sent"), 1);
}

/// Passes a response of member 1 to member 0.
fn respond(c: &mut Cluster, list: AckList) {
    let response = wire::Message::unicast(c.id(0), Body::Empty).into_control();
    c.send(1, response.with_extension(Extension::Acks(Box::new(list))));
    c.step();
}

/// Returns the members of the incidents that a confirmation on `topic` gets.
fn confirm(c: &mut Cluster, topic: &str) -> Vec<Uuid> {
    let op = send(c, topic_message(topic), sync(SyncLevel::OnDeliver));
    c.step();
    let outcome = c.outcome(0, op).expect("the send has completed");
    outcome.incidents.iter().map(|incident| incident.member).collect()
}

#[test]
fn range_of_all_ids_costs_only_the_pending_sends() {
    let mut c = cluster(2);
    c.consuming[1] = false;
    let op = send(&mut c, small_multicast(), sync(SyncLevel::OnDeliver));
    c.step();
    let all = AckEntry::Results { first: 0, last: u64::MAX, result: AckResult::Acknowledged };
    respond(&mut c, AckList { reunited_in: 0, entries: [all].into() });
    assert_eq!(c.outcome(0, op).map(|o| o.acknowledged.len()), Some(2));
}

#[test]
fn loss_and_unnoticed_separation_concern_the_routes_with_unconfirmed_messages() {
    let loss = AckList { reunited_in: 0, entries: [AckEntry::Loss { multicast: true }].into() };
    for list in [loss, AckList { reunited_in: 99, entries: Vec::new() }] {
        let mut c = cluster(2);
        assert_eq!(confirm(&mut c, "confirmed"), []);
        c.send(0, topic_message("open"));
        c.step();
        respond(&mut c, list);
        assert_eq!(confirm(&mut c, "confirmed"), []);
        assert_eq!(confirm(&mut c, "new"), []);
        assert_eq!(confirm(&mut c, "open"), [c.id(1)]);
    }
}

#[test]
fn forgotten_routes_err_towards_failure_and_new_ones_do_not() {
    let mut c = cluster(2);
    for n in 0..1000 {
        c.send(0, topic_message(&alloc::format!("topic {n}")));
        c.step();
    }
    assert!(c.gauge(0, "RSVP", "tracked_streams") <= 256);
    respond(&mut c, AckList { reunited_in: 99, entries: Vec::new() });
    for n in [0, 500, 999] {
        assert_eq!(confirm(&mut c, &alloc::format!("topic {n}")), [c.id(1)]);
    }
    assert_eq!(confirm(&mut c, "new"), []);
}

#[test]
fn routes_with_a_failure_count_twice_in_a_full_ledger() {
    for failing_share in [1, 5] {
        let mut ledger = ledger::Ledger::default();
        let mut peak = 0;
        for route in 0..5_000 {
            let stream = ledger::Stream { route, dest: None };
            ledger.tick();
            ledger.record_sent(stream, true);
            if route % failing_share == 0 {
                ledger.record_failure(stream, id(2));
            }
            if route > 2_500 {
                peak = peak.max(ledger.stream_count());
            }
        }
        // Nearly all of them have a failure by now.
        assert!((128..=160).contains(&peak), "{peak} records");
    }
}

#[test]
fn late_subscriber_may_have_missed_any_message_once_audiences_are_unknown() {
    let mut ledger = ledger::Ledger::default();
    let stream = ledger::Stream { route: 7, dest: None };
    ledger.tick();
    ledger.forget_audiences();
    ledger.record_sent(stream, true);
    assert!(ledger.record_late_topic(id(2), 7));
    assert_eq!(ledger.record_late_prefixes(id(2), &[3].into()), [3].into());
}
