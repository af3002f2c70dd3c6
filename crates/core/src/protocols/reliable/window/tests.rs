//! Model-based and memory tests for the window, including sequence numbers that wrap.

use super::*;
use crate::Rng;
use crate::wire::{Body, Message as Wire};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;

const FROM: Uuid = Uuid::new(3 << 32, 3);
/// Limits of a window that drops messages on delivery.
const NOTHING_KEPT: Limits =
    Limits { max_buffered_bytes: u64::MAX, sender_capacity: 0, max_retained_bytes: None };
/// Limits of a window that retains all delivered messages.
const KEPT: Limits =
    Limits { max_buffered_bytes: u64::MAX, sender_capacity: 0, max_retained_bytes: Some(u64::MAX) };

fn message(seqno: i64, oob: bool) -> Message {
    let body = Body::bytes(seqno.to_be_bytes().to_vec());
    let flags = if oob { Flags::OOB } else { Flags::default() };
    Wire::multicast(body).with_flags(flags).into()
}

fn seqno_of(m: &Wire) -> i64 {
    let bytes = m.body.as_bytes().expect("test messages have a byte payload");
    i64::from_be_bytes(bytes[..].try_into().expect("the payload is eight bytes"))
}

/// Offers a message to the window and returns the sequence numbers delivered as a result.
fn offer_message(w: &mut Window, seqno: i64, oob: bool) -> Vec<i64> {
    let mut m = message(seqno, oob);
    let mut out = Vec::new();
    if w.accept(seqno, &mut m, Time::ZERO, &mut PayloadArena::default()) == Acceptance::Deliver {
        out.push(seqno_of(&m.wire));
    }
    while let Some(m) = w.release() {
        out.push(seqno_of(&m));
    }
    out
}

/// Like [`offer_message`], for `n` messages starting at `first`. Uses a message run if the window
/// accepts one.
fn offer_run(w: &mut Window, first: i64, n: i64, oob: bool) -> Vec<i64> {
    let numbers = (0..n).map(|i| first.wrapping_add(i));
    if oob || !w.can_accept_run(first) {
        return numbers.flat_map(|n| offer_message(w, n, oob)).collect();
    }
    let payloads: Vec<Bytes> = numbers.clone().map(|n| n.to_be_bytes().to_vec().into()).collect();
    w.store_run(
        ProtId::NAKACK2,
        first,
        &MessageRun::sent(FROM, payloads[..].into()),
        &mut PayloadArena::default(),
    );
    for n in numbers.clone().filter(|_| w.limits.max_retained_bytes.is_some()) {
        let kept = w.get(n).expect("delivered messages are retained");
        assert_eq!((seqno_of(&kept), kept.src), (n, Some(FROM.into())));
    }
    numbers.collect()
}

/// A reference model of the window. It uses offsets from the window's start, so nothing wraps.
#[derive(Default)]
struct Model {
    delivered: i64,
    low: i64,
    received: i64,
    /// Whether each received message is out-of-band, by offset.
    stored: BTreeMap<i64, bool>,
}

impl Model {
    fn offer_message(&mut self, at: i64, oob: bool) -> Vec<i64> {
        if at <= self.delivered || self.stored.contains_key(&at) {
            return Vec::new();
        }
        self.stored.insert(at, oob);
        self.received = self.received.max(at);
        let mut out: Vec<i64> = oob.then_some(at).into_iter().collect();
        while let Some(was_oob) = self.stored.get(&(self.delivered + 1)) {
            self.delivered += 1;
            if !was_oob {
                out.push(self.delivered);
            }
        }
        out
    }

    fn missing(&self) -> BTreeSet<i64> {
        (self.delivered + 1..self.received).filter(|n| !self.stored.contains_key(n)).collect()
    }
}

fn missing(w: &Window) -> Vec<i64> {
    let mut out = Vec::new();
    let mut n = w.delivered();
    while n != w.received() {
        n = n.wrapping_add(1);
        if matches!(w.slots.get(n), None | Some(Slot::Empty)) {
            out.push(n);
        }
    }
    out
}

#[test]
fn window_matches_model_from_any_start() {
    let starts = [0, (1 << 31) - 10, (1 << 32) - 3, i64::MAX - 100, -50, i64::MIN];
    for (round, start) in starts.iter().cycle().take(120).enumerate() {
        let mut rng = Rng::new(round as u64);
        let kept = rng.chance(0.5);
        let mut w = Window::new(*start, if kept { KEPT } else { NOTHING_KEPT });
        let mut model = Model::default();
        for _ in 0..400 {
            let at = model.delivered + rng.below(40) as i64 - 5;
            let oob = rng.chance(0.2);
            let n = if oob { 1 } else { 1 + rng.below(4) as i64 };
            let real: Vec<i64> = offer_run(&mut w, start.wrapping_add(at), n, oob)
                .iter()
                .map(|n| n.wrapping_sub(*start))
                .collect();
            let expected: Vec<i64> =
                (at..at + n).flat_map(|at| model.offer_message(at, oob)).collect();
            assert_eq!(real, expected, "round {round}, {n} numbers from {at}");
            if rng.chance(0.1) {
                let upto = model.low + rng.below(30) as i64;
                model.low = model.low.max(upto.min(model.delivered));
                w.purge(start.wrapping_add(upto));
            }
            let rel = |n: i64| n.wrapping_sub(*start);
            assert_eq!(rel(w.delivered()), model.delivered);
            assert_eq!(rel(w.received()), model.received);
            assert_eq!(rel(w.low()), if kept { model.low } else { model.delivered });
            let gone: BTreeSet<i64> = missing(&w).into_iter().map(rel).collect();
            assert_eq!(gone, model.missing());
            assert_eq!(w.gaps.count(), gone.len() as u64);
            let lows = if kept { model.low } else { model.delivered };
            let kept_now = model.stored.iter().filter(|(n, oob)| **n > lows && (kept || !**oob));
            assert_eq!(w.messages(), kept_now.count() as u64);
        }
    }
}

#[test]
fn sent_run_is_delivered_once_and_in_order() {
    let mut w = Window::for_sending();
    w.append(&mut message(1, false).wire, |_, _| {});
    let payloads: Vec<Bytes> = [2i64, 3, 4].map(|n| n.to_be_bytes().to_vec().into()).to_vec();
    assert_eq!(
        w.append_run(ProtId::NAKACK2, &MessageRun::sent(Uuid::new(0, 1), payloads[..].into())),
        2
    );
    assert_eq!((w.received(), w.delivered(), w.messages()), (4, 0, 4));
    assert!((2..=4).all(|n| seqno_of(&w.get(n).expect("the message is stored")) == n));
    assert!(!w.mark_run_delivered(2, 4), "message 1 must be delivered first");
    assert!(w.mark_delivered(1));
    assert!(!w.mark_run_delivered(2, 5), "message 5 was never sent");
    assert!(w.mark_run_delivered(2, 4));
    assert!(!w.mark_run_delivered(2, 4), "already delivered");
    assert_eq!((w.delivered(), w.purge(9)), (4, Some(4)));
    assert_eq!((w.messages(), w.bytes()), (0, 0));
}

#[test]
fn a_drained_window_holds_no_bytes() {
    let mut w = Window::new(0, KEPT);
    for n in [2, 3, 1, 5] {
        offer_message(&mut w, n, false);
    }
    assert_eq!((w.messages(), w.bytes()), (4, 32));
    offer_message(&mut w, 4, true);
    assert_eq!(w.purge(99), Some(5), "capped at the delivered mark");
    assert_eq!((w.messages(), w.bytes()), (0, 0));
    assert!(w.slots.is_empty());
}

#[test]
fn seqno_beyond_max_ahead_is_refused() {
    let mut w = Window::new(10, NOTHING_KEPT);
    let mut arena = PayloadArena::default();
    let beyond = 10 + MAX_AHEAD + 1;
    let refused = w.accept(beyond, &mut message(beyond, false), Time::ZERO, &mut arena);
    assert_eq!(refused, Acceptance::Refused(DropReason::OverLimit));
    let at = 10 + MAX_AHEAD;
    assert_eq!(w.accept(at, &mut message(at, false), Time::ZERO, &mut arena), Acceptance::Held);
    assert_eq!(w.gaps.count(), MAX_AHEAD as u64 - 1);
}

#[test]
fn full_window_accepts_only_the_next_message() {
    let mut w = Window::new(
        0,
        Limits { max_buffered_bytes: 256, sender_capacity: 0, max_retained_bytes: None },
    );
    let mut arena = PayloadArena::default();
    let mut offer = |w: &mut Window, n| w.accept(n, &mut message(n, false), Time::ZERO, &mut arena);
    assert_eq!(offer(&mut w, 3), Acceptance::Held);
    assert_eq!(offer(&mut w, 4), Acceptance::Held);
    assert_eq!(offer(&mut w, 5), Acceptance::Refused(DropReason::OverLimit));
    assert_eq!(offer(&mut w, 1), Acceptance::Deliver);
}

#[test]
fn retained_message_releases_its_receive_buffer() {
    let buffer = bytes::Bytes::from(alloc::vec![1u8; 60_000]);
    let mut w = Window::new(0, KEPT);
    for n in [1, 3] {
        let mut m = Message::from(Wire::multicast(Body::bytes(buffer.slice(0..100))));
        w.accept(n, &mut m, Time::ZERO, &mut PayloadArena::default());
    }
    assert!(buffer.is_unique(), "retained messages must be copies");
}

#[test]
fn only_large_runs_share_their_receive_buffer() {
    let buffer = Bytes::from(alloc::vec![1u8; 60_000]);
    let run = |n: usize| [buffer.slice(0..n), buffer.slice(n..2 * n)];
    let mut w = Window::new(0, KEPT);
    let mut arena = PayloadArena::default();
    w.store_run(ProtId::NAKACK2, 1, &MessageRun::sent(FROM, run(100)[..].into()), &mut arena);
    assert!(buffer.is_unique(), "copies are kept");
    w.store_run(ProtId::NAKACK2, 3, &MessageRun::sent(FROM, run(5_000)[..].into()), &mut arena);
    let kept = w.get(4).and_then(|m| m.body.as_bytes().cloned()).expect("the message is retained");
    assert_eq!(kept.as_ptr(), buffer[5_000..].as_ptr());
    let long: Vec<Bytes> = (0..20).map(|i| buffer.slice(i * 1_000..(i + 1) * 1_000)).collect();
    w.store_run(ProtId::NAKACK2, 5, &MessageRun::sent(FROM, long[..].into()), &mut arena);
    let kept = w.get(6).and_then(|m| m.body.as_bytes().cloned()).expect("the message is retained");
    assert_eq!(kept.as_ptr(), buffer[1_000..].as_ptr());
}

#[test]
fn oldest_delivered_messages_are_evicted_at_the_limit() {
    let mut w = Window::new(
        0,
        Limits {
            max_buffered_bytes: u64::MAX,
            sender_capacity: 0,
            max_retained_bytes: Some(10 * MIN_MESSAGE_COST),
        },
    );
    for n in 1..=25 {
        offer_message(&mut w, n, false);
    }
    assert_eq!((w.messages(), w.evicted(), w.low()), (10, 15, 15));
    assert!(w.get(15).is_none() && w.get(16).is_some());
}

#[test]
fn announcement_opens_a_gap_up_to_its_seqno() {
    let mut w = Window::new(4, NOTHING_KEPT);
    w.note_highest(6, Time::ZERO);
    w.note_highest(5, Time::ZERO);
    assert_eq!((w.gaps.count(), w.received(), w.known()), (2, 4, 6));
    offer_message(&mut w, 6, false);
    offer_message(&mut w, 5, false);
    assert!(w.gaps.is_empty());
    w.note_highest(i64::MAX, Time::ZERO);
    assert_eq!(w.known(), 6 + MAX_AHEAD, "a bogus announcement is capped");
}

#[test]
fn ack_purges_only_sent_messages() {
    let mut w = Window::for_sending();
    for _ in 0..40 {
        w.append(&mut message(0, false).wire, |_, _| {});
    }
    assert!(w.acknowledge(17));
    assert!(!w.acknowledge(17) && !w.acknowledge(3) && !w.acknowledge(41));
    assert_eq!((w.messages(), w.low(), w.received()), (23, 17, 40));
    assert!(w.get(17).is_none() && w.get(18).is_some());
}

#[test]
fn replacement_window_keeps_out_of_order_deliveries() {
    let limits = Limits {
        max_buffered_bytes: u64::MAX,
        sender_capacity: 0,
        max_retained_bytes: Some(u64::MAX),
    };
    let mut old = Window::new(0, limits);
    offer_message(&mut old, 5, true);
    offer_message(&mut old, 6, false);
    let mut new = Window::new(4, limits);
    new.inherit_deliveries(old, Time::ZERO);
    assert_eq!((new.delivered(), new.known()), (5, 6));
    assert!(offer_message(&mut new, 5, true).is_empty());
    assert_eq!(offer_message(&mut new, 6, false), [6]);
}
