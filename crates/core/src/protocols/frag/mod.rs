//! FRAG2, FRAG3 and FRAG4: split messages that are too large for a packet, and reassemble them.
//!
//! A large message is split into slices of its own buffer, without copying. All fragments are sent
//! down consecutively, so no other message comes between them. The send completes when flow control
//! admits the first fragment, and from then on the whole message is sent. At the receiver, the
//! reassembled message takes the place of the fragment that completes it.
//!
//! Fragments stored for reassembly count as consumed; otherwise a message larger than the credit
//! could never arrive. However, while a complete large message is unconsumed, the credit for the
//! fragments behind it is withheld. A receiver therefore holds at most one large message plus
//! `max_credits` per sender and class (multicast or unicast, regular or out-of-band).
//!
//! The fragments of a control unicast travel as a [`MessageRun`], except for the first one at both
//! ends and the last one at the receiver. That is the path of all direct messages on Ethernet.
//!
//! If SEQUENCER is above this layer, its messages (envelopes) are fragmented. An envelope counts as
//! sent only with its last fragment, so a view change can still withdraw it before that. A
//! cancellation then makes the receivers discard its first fragments.

mod assemble;
mod config;
mod split;
#[cfg(test)]
mod tests;

pub use config::{Frag2Config, Frag3Config, Frag4Config, FragSettings};
pub(crate) use split::is_cancellation;

use crate::protocols::reliable::sequence_number;
use crate::stack::query::StreamPosition;
use crate::stack::size;
use crate::types::capabilities;
use crate::wire::Hints;
use crate::{
    Batch, Consumed, Cx, Dir, DropReason, Event, Facility, Flow, Group, Interests, Mark,
    MembershipEvent, Message, MessageRun, Protocol, Query, Replied, RunFlow, SendRefusal,
    SendToken, Spec, StateEvent, TimerKey, Traffic, Uuid, wire,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
pub(crate) use assemble::LARGE_REPETITION;
use assemble::{Assembler, LastFragment, Route};
use config::Variant;
use core::time::Duration;

const EXPIRY: TimerKey = TimerKey(0);
/// An unreliable message is discarded if it gets no fragment during one such interval, as IP does.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// The path MTU never reduces fragments below this many bytes. Headers that leave less space than
/// this rely on IP fragmentation.
const MIN_PATH_FRAGMENT: usize = 512;

/// The fragmentation layer: fragments large outgoing messages and reassembles incoming ones.
#[derive(Debug, Default)]
pub struct Frag2 {
    variant: Variant,
    frag_size: usize,
    /// The bytes that the layers below add by wrapping a message.
    wrapping_overhead: usize,
    next_id: i64,
    /// The large messages whose send has not completed, by message id.
    sending: BTreeMap<i64, PendingSend>,
    /// The originals of large messages that loop back to this member, by message id. When their
    /// fragments come back, reassembly only tracks their arrival and takes the payload from the
    /// original, which avoids a copy.
    loopback_originals: BTreeMap<i64, wire::Message>,
    assembler: Assembler,
    fragments_sent: u64,
    fragments_received: u64,
}

/// A large message whose send has not completed.
#[derive(Debug)]
struct PendingSend {
    token: Option<SendToken>,
    awaited: Awaited,
}

/// The admission that completes a send.
#[derive(Debug)]
enum Awaited {
    /// That of the first fragment.
    First,
    /// Those of the first and the last fragment of an envelope. The message cancels the envelope.
    Both(wire::Message),
    /// That of the last fragment of an envelope. The message cancels the envelope.
    Last(wire::Message),
}

impl Frag2 {
    /// Creates the layer from the configuration of one of the three protocols.
    #[must_use]
    pub fn new(config: impl Into<FragSettings>) -> Self {
        let config = config.into();
        Self {
            variant: config.variant,
            frag_size: usize::try_from(config.frag_size.0).unwrap_or(usize::MAX).max(1),
            next_id: 1,
            ..Self::default()
        }
    }

    /// Returns the payload bytes per fragment of a message with these headers: `frag_size`, or less
    /// if that would exceed the path MTU.
    fn fragment_size(&self, headers: &wire::Headers, group: &Group) -> usize {
        if group.packet_payload == usize::MAX {
            return self.frag_size;
        }
        let headers = if headers.is_empty() { 0 } else { wire::Encode::encoded_len(headers) };
        let fitting = group.packet_payload.saturating_sub(self.wrapping_overhead + headers);
        self.frag_size.min(fitting.max(MIN_PATH_FRAGMENT))
    }

    fn schedule_expiry(&self, cx: &mut Cx<'_>) {
        if self.assembler.has_unreliable {
            cx.arm_if_idle(EXPIRY, cx.now + EXPIRY_INTERVAL);
        }
    }

    /// Sends the fragments of `whole` with the message id `id` as a run, if it allows that. Returns
    /// whether it did.
    fn send_as_run(&mut self, whole: &Message, id: i64, size: usize, cx: &mut Cx<'_>) -> bool {
        // The encoder of runs knows only the default protocol ids.
        let has_run_format = self.variant == Variant::Frag2 && cx.inner.wire_ids.0.is_empty();
        if !has_run_format || whole.token.is_some() {
            return false;
        }
        let Some((first, run)) = split::as_run(whole, id, size, cx.local()) else { return false };
        self.fragments_sent += 1 + run.len() as u64;
        cx.send_down(Message { serial: whole.serial, ..first.into() });
        cx.run_down(MessageRun { serial: whole.serial, ..run });
        true
    }

    /// Returns the credit that reassembly has freed.
    fn return_credit(&mut self, cx: &mut Cx<'_>) {
        self.assembler.freed.drain(..).for_each(|credit| cx.mark_consumed(credit));
    }

    /// Removes the fragments from `batch`, and inserts the messages that they complete.
    fn reassemble(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (src, class) = (batch.src, (batch.multicast, batch.oob));
        let own = src == cx.local();
        self.assembler.merge_imminent =
            cx.ask_below(|reply| Query::MergeImminent(cx.now, reply)).unwrap_or(false);
        let mut out = Vec::with_capacity(batch.len());
        for mut m in batch.take_all() {
            let Some(header) = m.headers.remove(self.variant.id()) else {
                out.push(m);
                continue;
            };
            let credit = Consumed::one(src, m.receipt);
            let Some(f) = header.fragment() else {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                credit.add_to(&mut self.assembler.freed);
                continue;
            };
            self.fragments_received += 1;
            if class == (false, true) && precedes_refused_unicast(src, &m, cx) {
                cx.mark(Mark::FragmentBehindRefusedUnicasts);
                cx.drop_from_peer(DropReason::Stale, Some(src));
                credit.add_to(&mut self.assembler.freed);
                continue;
            }
            if f.frag.checked_add(1) == Some(f.total)
                && !capabilities::is_rgroups(src)
                && !m.has(wire::Flags::OOB)
                && self.assembler.lacks_first_fragment(src, f)
                && let Some(last) = m.numbered(src)
            {
                cx.raise(Dir::Up, StateEvent::MissedFragments { author: src, last });
            }
            let original = if own { self.loopback_originals.get(&f.id) } else { None };
            // A reassembled message has the sequence number of its last fragment. If that fragment
            // does not complete a message, its sequence number is reported to the layers above as
            // skipped.
            let last = m.numbered(src).filter(|_| f.frag.checked_add(1) == Some(f.total));
            let outcome =
                self.assembler.add((src, class), f, m, original, cx.now, |type_id, bytes| {
                    let decoded = wire::Message::decode_nested(type_id, bytes, cx.group().decoders);
                    decoded.map_err(|unreadable| cx.report_unreadable(unreadable)).ok()
                });
            if let Some((of, seqno)) = last.filter(|_| !matches!(outcome, Ok(Some(_)))) {
                cx.raise(Dir::Up, Event::skipped(of, seqno));
            }
            match outcome {
                Ok(None) => {}
                Err(why) => {
                    cx.drop_from_peer(why, Some(src));
                    credit.add_to(&mut self.assembler.freed);
                }
                Ok(Some(whole)) => {
                    if own {
                        self.loopback_originals.remove(&f.id);
                    }
                    out.push(whole);
                }
            }
        }
        batch.replace(out);
        self.return_credit(cx);
    }
}

/// Returns whether the unicast `fragment` was sent before one that GMS dropped while `src` was excluded.
/// The dropped ones may include the rest of its message, so that nothing would end the reassembly.
fn precedes_refused_unicast(src: Uuid, fragment: &Message, cx: &Cx<'_>) -> bool {
    let Some(refused) = cx.ask_below(|reply| Query::RefusedUpTo(src, reply)) else { return false };
    sequence_number(fragment).is_some_and(|seqno| refused.wrapping_sub(seqno) >= 0)
}

impl Protocol for Frag2 {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Both,
                fragment_runs: true,
                events: true,
                consumed: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Fragmentation],
            needs_below: &[Facility::ReliableMulticast, Facility::ReliableUnicast],
            ..Spec::jgroups(self.variant.id())
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.wrapping_overhead =
            cx.ask_all_below(|reply| Query::WrappingOverhead(reply)).iter().sum();
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        for token in core::mem::take(&mut self.sending).into_values().filter_map(|s| s.token) {
            cx.resolve(token, Err(SendRefusal::Closed));
        }
        self.loopback_originals.clear();
        self.assembler.retain(|_| false);
        self.return_credit(cx);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        // The first fragment also carries the message's headers, which can be large: a digest grows
        // with the group. Use smaller fragments if `frag_size` plus the headers would exceed the
        // size limit.
        let size_limit = size::exceeded(msg, cx).map_or(usize::MAX, |limit| limit.max(1) as usize);
        let frag_size = self.fragment_size(&msg.headers, cx.group()).min(size_limit);
        if size::framed_payload_len(msg) <= frag_size {
            return Flow::Pass;
        }
        let mut whole = core::mem::take(msg);
        let id = self.next_id;
        self.next_id = self.variant.id_after(id);
        whole.src.get_or_insert(cx.local().into());
        if self.send_as_run(&whole, id, frag_size, cx) {
            return Flow::Stop;
        }
        let to_self = whole.dest.as_ref().and_then(wire::Address::uuid) == Some(cx.local());
        let to_all = whole.is_multicast() && !whole.hints.contains(Hints::DONT_LOOPBACK);
        let token = whole.token.take();
        let op = token.as_ref().and_then(SendToken::op);
        if to_self || to_all {
            self.loopback_originals.insert(id, whole.wire.clone());
        }
        let (serial, is_envelope) =
            (whole.serial, whole.headers.get(wire::ProtId::SEQUENCER).is_some());
        let fragments = split::fragments(self.variant, whole.wire, id, frag_size);
        let last = fragments.len().saturating_sub(1);
        let awaited = match fragments.first().filter(|_| is_envelope && last > 0) {
            Some(first) => Awaited::Both(split::cancellation(first)),
            None => Awaited::First,
        };
        for (i, fragment) in fragments.into_iter().enumerate() {
            self.fragments_sent += 1;
            let mut fragment = Message { serial, ..fragment.into() };
            if i == 0 || is_envelope && i == last {
                fragment.token = Some(cx.own_token_for(id as u64, op));
            }
            cx.send_down(fragment);
        }
        self.sending.insert(id, PendingSend { token, awaited });
        Flow::Stop
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if run.longest() <= self.fragment_size(&wire::Headers::default(), cx.group()) {
            RunFlow::Pass
        } else {
            RunFlow::Split
        }
    }

    fn on_sent(&mut self, key: u64, result: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        let id = key as i64;
        if result.is_err() {
            self.loopback_originals.remove(&id);
        }
        let Some(PendingSend { token, awaited }) = self.sending.remove(&id) else { return };
        match (awaited, &result) {
            (Awaited::Both(cancellation), Ok(())) => {
                let awaited = Awaited::Last(cancellation);
                self.sending.insert(id, PendingSend { token, awaited });
                return;
            }
            (_, Err(SendRefusal::NotMember(_) | SendRefusal::Closed)) => {}
            (Awaited::Last(cancellation), Err(_)) => cx.send_down(cancellation),
            _ => {}
        }
        cx.resolve_if_awaited(token, result);
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if batch.may_have(self.variant.id()) {
            self.reassemble(batch, cx);
        }
    }

    /// Stores the fragments that continue a message, and leaves the others to [`Frag2::up`].
    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.assembler.merge_imminent =
            cx.ask_below(|reply| Query::MergeImminent(cx.now, reply)).unwrap_or(false);
        let stored = self.assembler.add_run(run);
        self.fragments_received += stored as u64;
        run.payloads.drain(..stored);
        run.skip_numbers(stored);
        if run.is_empty() { RunFlow::Pass } else { RunFlow::Split }
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        if let (Dir::Up, Event::Membership(MembershipEvent::View(view))) = (dir, ev) {
            // Flow control has refused its part of the envelopes by now. The others wait in the
            // reliable layers and count as sent.
            for send in self.sending.values_mut() {
                if matches!(send.awaited, Awaited::Last(_)) {
                    cx.resolve_if_awaited(send.token.take(), Ok(()));
                }
            }
            let local = cx.local();
            self.assembler.retain(|m| view.contains(m));
            self.assembler.merge(view, |route| match route.position {
                StreamPosition::Multicast { of, seqno } if route.sequencer.is_some() => {
                    let boundary = cx.ask_below(|reply| Query::MergeBoundary(of, reply));
                    let is_outdated = !view.reunites(of) || Some(seqno) <= boundary;
                    cx.mark_if(Mark::OwnSubgroupFragmentsDiscarded, || !view.reunites(of));
                    cx.mark_if(Mark::FragmentsBeforeBoundaryDiscarded, || {
                        view.reunites(of) && is_outdated
                    });
                    cx.mark_if(Mark::FragmentsOfMergedViewKept, || !is_outdated);
                    is_outdated
                }
                StreamPosition::Multicast { .. } | StreamPosition::Unicast { .. } => false,
            });
            self.return_credit(cx);
            if !view.contains(local) {
                self.loopback_originals.clear();
            }
        }
        Flow::Pass
    }

    /// Discards the incomplete messages that can no longer be completed. This runs at the end of a
    /// turn, because only then has every fragment that the reliable layers report as delivered
    /// reached this layer.
    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        if self.assembler.is_idle() {
            return;
        }
        self.assembler.retain_ordered(|of, last| {
            let passed_up =
                cx.ask_above(|reply| Query::DeliveredUpTo { of, multicast: true, reply });
            passed_up.is_some_and(|seqno| seqno < last)
                || cx.ask_above(|reply| Query::HeldForView(of, reply)).unwrap_or(false)
        });
        let arrived = |of, LastFragment { multicast, seqno }| {
            let delivered = cx.ask_below(|reply| Query::DeliveredUpTo { of, multicast, reply });
            delivered.is_none_or(|delivered| delivered.wrapping_sub(seqno) >= 0)
        };
        let interrupted = |Route { position, sequencer }| {
            let is_interrupted = sequencer
                .is_some_and(|s| cx.group().members().first() != Some(&s))
                || cx.ask_below(|reply| Query::InterruptedAfter(position, reply)).unwrap_or(false);
            cx.mark_if(Mark::InterruptedMessageDiscarded, || is_interrupted);
            is_interrupted
        };
        self.assembler.discard_uncompletable(arrived);
        self.assembler.discard_interrupted(interrupted);
        self.return_credit(cx);
        self.schedule_expiry(cx);
    }

    fn on_timer(&mut self, _: TimerKey, cx: &mut Cx<'_>) {
        self.assembler.expire_unreliable();
        self.return_credit(cx);
        self.schedule_expiry(cx);
    }

    fn on_consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        if let Some(serial) = consumed.reassembled {
            self.assembler.release(consumed.from, serial);
            self.return_credit(cx);
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::FragmentSize(reply) => reply.send(self.frag_size as u64),
            Query::MaxPayload(reply) => reply.send(size::MAX_PAYLOAD_LEN),
            Query::FragmentRepeatedAt(reply) => reply.send(self.assembler.repeated_at()?),
            Query::Reassembling(m, reply) => reply.send(self.assembler.bytes_of(*m)),
            Query::PartlyReceived { ordered_up_to, reply } => {
                reply.send(self.assembler.partly_received(*ordered_up_to))
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_frags_sent", self.fragments_sent);
        out("num_frags_received", self.fragments_received);
        out("reassembly_bytes", self.assembler.bytes());
        out("reassembly_messages", self.assembler.messages());
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        for id in self.sending.keys().chain(self.loopback_originals.keys()) {
            check.require(*id < self.next_id, "the next message id is unused");
        }
        if check.is_at_rest() {
            check.empty(self.sending.len(), "pending sends");
            check.empty(self.loopback_originals.len(), "originals that await loopback");
            check.empty(self.assembler.messages() as usize, "incomplete messages");
        }
    }
}
