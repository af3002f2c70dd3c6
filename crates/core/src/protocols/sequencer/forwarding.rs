//! The sender's side: keeps this member's multicasts from submission until they come back in the
//! ordered stream, that is, until this member receives the sequencer's multicast of them.
//!
//! They form one list in seqno order: first those that were sent to the sequencer (or, at the
//! sequencer, to all members), then the unsent ones. With a new sequencer, sending restarts at the
//! front of the list. The application's operation completes when its message is first sent.

use super::fragments::is_partial;
use super::{Budget, MAX_WAITING, MAX_WAITING_BYTES, Origin, REPEAT, REPEAT_AFTER, Sequencer};
use crate::protocols::flow::fragment_of;
use crate::stack::queued::{Entry, Path};
use crate::stack::size;
use crate::types::capabilities;
use crate::wire::header::{Sequencer2Header, SequencerKind};
use crate::wire::{Body, Encode, Flags, Header, Hints, ProtId, Wrapped};
use crate::{Cx, Message, OpId, SendRefusal, SendToken, Uuid, Withdrawal, wire};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// This member's multicasts that are in flight or unsent.
#[derive(Debug, Default)]
pub(super) struct OwnMessages {
    /// The last seqno used. It survives a restart of the stack, because other members may remember
    /// it.
    last: i64,
    messages: VecDeque<OwnMessage>,
    /// The fragments of a large message that have already come back while its last fragment has
    /// not. They are kept so that the whole message can be resent to a new sequencer.
    head: Vec<OwnMessage>,
    /// The number of messages at the front of `messages` that have been sent.
    sent_count: usize,
    /// Payload bytes of the unsent messages.
    waiting_bytes: u64,
    pace: Pace,
    /// If set, the next forward carries this view number, to notify the sequencer that this member
    /// restarts its forwarding and that its earlier forwards are void.
    announced: Option<i64>,
}

/// A multicast of this member.
#[derive(Debug)]
struct OwnMessage {
    seqno: i64,
    /// See [`Message::serial`].
    serial: u64,
    message: wire::Message,
    /// The token to resolve when the message is first sent.
    token: Option<SendToken>,
    /// Whether the message has come back once, and is only resent for members that lack it.
    repeated: bool,
}

impl OwnMessage {
    /// Returns the wrapped form, if the message is a plain non-empty payload without flags, hints
    /// or headers.
    fn bare(&self) -> Option<Wrapped<'_>> {
        let m = &self.message;
        let (Body::Bytes(Some(payload)), Some(wire::Address::Uuid(sender))) = (&m.body, &m.src)
        else {
            return None;
        };
        let bare =
            m.flags.is_empty() && m.hints.is_empty() && m.headers.is_empty() && !payload.is_empty();
        bare.then_some(Wrapped { sender: *sender, seqno: self.seqno, payload })
    }
}

/// How messages are forwarded to the sequencer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pace {
    /// Without waiting for earlier messages to come back.
    #[default]
    Free,
    /// One at a time, each after the previous one has come back. Holds the number that have.
    OneByOne(u32),
}

impl Pace {
    /// Returns the initial pace. An rgroups sequencer holds forwards that arrive before its view; a
    /// JGroups sequencer drops them.
    pub(super) fn towards(sequencer: Uuid) -> Self {
        match capabilities::is_rgroups(sequencer) {
            true => Pace::Free,
            false => Pace::OneByOne(0),
        }
    }
}

/// The result of one of this member's messages coming back.
#[derive(Debug, Default)]
pub(super) struct Returned {
    /// Whether the message was awaited. If not, it has come back before, or this member has since
    /// multicast it itself.
    pub(super) awaited: bool,
    /// Whether the message was sent without loopback.
    pub(super) unwanted: bool,
    /// The number of earlier messages that will not come back.
    pub(super) passed_over: u64,
}

impl OwnMessages {
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Returns the messages that have not come back, in order.
    pub(super) fn queued(&self) -> impl Iterator<Item = Entry> {
        self.messages.iter().map(|s| Entry::new(s.serial, Path::Ordered, s.token.as_ref()))
    }

    pub(super) fn waiting(&self) -> usize {
        self.messages.len() - self.sent_count
    }

    pub(super) fn waiting_bytes(&self) -> u64 {
        self.waiting_bytes
    }

    /// Returns the remaining capacity in bytes and in messages.
    pub(super) fn free(&self) -> (u64, u64) {
        let messages = MAX_WAITING.saturating_sub(self.waiting()) as u64;
        (MAX_WAITING_BYTES.saturating_sub(self.waiting_bytes), messages)
    }

    pub(super) fn is_full(&self) -> bool {
        self.waiting() >= MAX_WAITING || self.waiting_bytes >= MAX_WAITING_BYTES
    }

    /// Returns the number of messages that have come back, if they are forwarded one at a time.
    pub(super) fn acks(&self) -> Option<u32> {
        match self.pace {
            Pace::Free => None,
            Pace::OneByOne(n) => Some(n),
        }
    }

    /// Appends an application message.
    fn push(&mut self, mut msg: Message) {
        self.last += 1;
        self.waiting_bytes += msg.length() as u64;
        let token = msg.token.take();
        self.messages.push_back(OwnMessage {
            seqno: self.last,
            serial: msg.serial,
            message: msg.wire,
            token,
            repeated: false,
        });
    }

    /// Returns the first unsent message.
    fn next(&self) -> Option<&OwnMessage> {
        self.messages.get(self.sent_count)
    }

    /// Returns the leading unsent messages that can be sent together.
    pub(super) fn next_plain_messages(&self) -> impl Iterator<Item = Wrapped<'_>> {
        self.messages.range(self.sent_count..).map_while(OwnMessage::bare)
    }

    /// Returns the operation that waits for the first unsent message.
    pub(super) fn next_op(&self) -> Option<OpId> {
        self.next()?.token.as_ref().and_then(SendToken::op)
    }

    /// Marks the first unsent message as admitted by flow control.
    pub(super) fn admitted(&mut self, cx: &mut Cx<'_>) {
        let Some(entry) = self.messages.get_mut(self.sent_count) else { return };
        self.waiting_bytes -= entry.message.length() as u64;
        if let Some(token) = entry.token.take() {
            cx.resolve(token, Ok(()));
        }
        self.sent_count += 1;
        self.announced = None;
    }

    /// Refuses the first unsent message, with its remaining fragments.
    pub(super) fn give_up_next(&mut self, why: SendRefusal, cx: &mut Cx<'_>) {
        self.give_up(self.sent_count, &why, cx);
    }

    /// Refuses the message at index `at`, with its remaining fragments.
    fn give_up(&mut self, at: usize, why: &SendRefusal, cx: &mut Cx<'_>) {
        let of = |s: &OwnMessage| fragment_id(&s.message);
        let Some(first) = self.messages.get(at) else { return };
        let first_fragment_id = of(first);
        let rest = self.messages.iter().skip(at + 1);
        let more =
            rest.take_while(|s| first_fragment_id.is_some() && of(s) == first_fragment_id).count();
        for entry in self.messages.drain(at..=at + more) {
            self.waiting_bytes -= entry.message.length() as u64;
            if let Some(token) = entry.token {
                cx.resolve(token, Err(why.clone()));
            }
        }
    }

    /// Returns whether the message `seqno` is awaited and was sent without loopback.
    pub(super) fn is_unwanted(&self, seqno: i64) -> bool {
        let entry = self.messages.iter().find(|s| s.seqno >= seqno).filter(|s| s.seqno == seqno);
        entry.is_some_and(|s| s.message.hints.contains(Hints::DONT_LOOPBACK))
    }

    /// Records that the message `seqno` has come back from the sequencer.
    fn returned(&mut self, seqno: i64, acknowledged: bool, threshold: u32) -> Returned {
        let mut out = Returned::default();
        if let (Pace::OneByOne(n), true) = (&mut self.pace, acknowledged) {
            *n = n.saturating_add(1);
            if threshold > 0 && *n >= threshold {
                self.pace = Pace::Free;
            }
        }
        // A sequencer preserves the order of a member's forwards, so earlier messages that have not
        // come back by now never will. Remove them.
        while let Some(first) = self.messages.front()
            && first.seqno < seqno
            && (self.sent_count > 0 || first.repeated)
        {
            out.passed_over += u64::from(!first.repeated);
            self.retire_first();
        }
        // A message sent to the previous sequencer may come back while it is queued for the next
        // one.
        let Some(entry) = self.messages.front().filter(|s| s.seqno == seqno) else { return out };
        out.unwanted = entry.message.hints.contains(Hints::DONT_LOOPBACK);
        out
    }

    /// Removes the first message if it is `seqno`, which has come back. Returns whether it was.
    fn take(&mut self, seqno: i64, cx: &mut Cx<'_>) -> bool {
        if self.messages.front().is_none_or(|s| s.seqno != seqno) {
            return false;
        }
        if let Some(token) = self.retire_first() {
            cx.resolve(token, Ok(()));
        }
        true
    }

    /// Removes the first message, which has been ordered. Returns its token if it still had one.
    fn retire_first(&mut self) -> Option<SendToken> {
        let mut entry = self.messages.pop_front()?;
        match self.sent_count.checked_sub(1) {
            Some(sent_count) => self.sent_count = sent_count,
            None => self.waiting_bytes -= entry.message.length() as u64,
        }
        let token = entry.token.take();
        match is_partial(&entry.message) {
            true => self.head.push(OwnMessage { repeated: true, ..entry }),
            false => self.head.clear(),
        }
        token
    }

    /// Goes back to the first fragment of a message that has come back in part. Call
    /// [`OwnMessages::restart`] next.
    pub(super) fn rewind(&mut self) {
        let unfinished = self.messages.front().and_then(|s| fragment_id(&s.message));
        for entry in self.head.drain(..).rev().filter(|s| fragment_id(&s.message) == unfinished) {
            self.messages.push_front(entry);
        }
    }

    /// Restarts sending for a new sequencer. Messages that were already sent are resent if `kept`,
    /// and dropped otherwise.
    pub(super) fn restart(&mut self, kept: bool, pace: Pace, announced: Option<i64>) {
        if !kept {
            self.messages.drain(..self.sent_count);
        }
        self.sent_count = 0;
        self.waiting_bytes = self.messages.iter().map(|s| s.message.length() as u64).sum();
        self.pace = pace;
        self.announced = announced;
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        for entry in self.messages.drain(..) {
            if let Some(token) = entry.token {
                cx.resolve(token, Err(SendRefusal::Closed));
            }
        }
        self.head.clear();
        (self.sent_count, self.waiting_bytes) = (0, 0);
    }

    /// Returns the first unsent message as the sequencer multicasts it. It loops back even if the
    /// sender disabled loopback, because only that shows that it was ordered in this view.
    pub(super) fn broadcast_next(&self) -> Option<Message> {
        let entry = self.next()?;
        let header = Sequencer::header(SequencerKind::Bcast, entry.seqno, false);
        let mut m = entry.message.clone().with_header(ProtId::SEQUENCER, header);
        m.hints -= Hints::DONT_LOOPBACK;
        Some(m.into())
    }
}

impl Sequencer {
    /// Handles a multicast of the application.
    pub(super) fn send(&mut self, msg: &mut Message, cx: &mut Cx<'_>) {
        if self.refused.discard_if_refused(msg, cx) {
            return;
        }
        // Refuse here a message that is larger than the sequencer's maximum credit. The sequencer
        // could never multicast it, and has no way to report that to the sender.
        let limit = self.max_cost.saturating_sub(size::WRAPPING);
        let size =
            size::bulk(msg) + if msg.headers.is_empty() { 0 } else { msg.headers.encoded_len() };
        if size as u64 > limit {
            return self.refused.refuse(
                msg,
                SendRefusal::TooLarge { size: size as u64, limit },
                cx,
            );
        }
        if msg.hints.contains(Hints::DONT_BLOCK) && self.would_block(msg.length(), cx) {
            let by = self.limited_by(msg.length(), cx);
            return self.refused.refuse(msg, SendRefusal::WouldBlock { by }, cx);
        }
        self.queue(core::mem::take(msg), cx);
        self.pump(cx);
    }

    /// Queues a multicast of this member.
    pub(super) fn queue(&mut self, mut msg: Message, cx: &Cx<'_>) {
        msg.hints -= Hints::DONT_BLOCK;
        msg.src.get_or_insert(cx.local().into());
        self.own.push(msg);
        let orders = self.orders(cx.local());
        #[cfg(feature = "mutants")]
        let orders = orders || cx.mutant(crate::stack::mutants::Mutant::EverybodyOrders);
        if orders {
            self.ordering.queue_own();
        }
    }

    /// Returns the destination whose credit a multicast uses: the sequencer, or `None` (all
    /// members) at the sequencer.
    fn next_hop(&self, local: Uuid) -> Option<Uuid> {
        self.sequencer().filter(|s| *s != local)
    }

    fn would_block(&self, bytes: usize, cx: &Cx<'_>) -> bool {
        let dest = self.next_hop(cx.local());
        let waits =
            self.own.waiting() > 0 || self.ordering.waiting() > 0 || self.in_flow_control.is_some();
        let paced = self.own.acks().is_some() && self.own.len() > 0;
        waits || paced || !Budget::of(dest).admits(bytes, cx)
    }

    fn limited_by(&self, bytes: usize, cx: &Cx<'_>) -> Vec<Uuid> {
        let limits =
            super::capacity_below(self.next_hop(cx.local()), bytes, cx).map(|r| r.limited_by);
        limits.filter(|l| !l.is_empty()).unwrap_or_else(|| self.sequencer().into_iter().collect())
    }

    /// Forwards the queued messages.
    pub(super) fn forward_waiting(&mut self, cx: &mut Cx<'_>) {
        let Some(to) = self.sequencer() else { return };
        let mut budget = Budget::of(Some(to));
        loop {
            let one_by_one = self.own.acks().is_some();
            if !one_by_one
                && self.own.announced.is_none()
                && self.forward_together(to, &mut budget, cx)
            {
                continue;
            }
            let Some(entry) = self.own.next() else { return };
            if one_by_one && self.own.sent_count > 0 {
                return;
            }
            let m = forward(to, entry, one_by_one, self.own.announced);
            self.counters.forwarded += 1;
            if one_by_one {
                cx.arm(REPEAT, cx.now + REPEAT_AFTER);
            }
            if !budget.admits(m.length(), cx) {
                return self.send_blocked(m, Origin::OwnMessages, cx);
            }
            cx.send_down(m);
            self.own.admitted(cx);
        }
    }

    /// Repeats the single outstanding forward, because the sequencer may have dropped it.
    pub(super) fn repeat(&mut self, cx: &mut Cx<'_>) {
        if self.own.acks().is_none() || !self.is_settled(cx) {
            return;
        }
        if let (Some(to), Some(first), true) =
            (self.next_hop(cx.local()), self.own.messages.front(), self.own.sent_count > 0)
        {
            self.counters.repeated += 1;
            cx.send_down(forward(to, first, true, None));
        }
        if self.own.len() > 0 {
            cx.arm(REPEAT, cx.now + REPEAT_AFTER);
        }
    }

    /// Handles a message of this member that has come back in the ordered stream.
    pub(super) fn take_returned(
        &mut self,
        seqno: i64,
        acknowledged: bool,
        cx: &mut Cx<'_>,
    ) -> Returned {
        let next = self.own.next().map(|s| s.seqno);
        let returned = self.own.returned(seqno, acknowledged, self.config.threshold);
        self.counters.passed_over += returned.passed_over;
        let awaited = self.own.take(seqno, cx);
        if let Some(blocked) =
            self.in_flow_control.as_mut().filter(|l| matches!(l.origin, Origin::OwnMessages))
            && self.own.next().map(|s| s.seqno) != next
        {
            blocked.origin = Origin::Nothing;
        }
        Returned { awaited, ..returned }
    }

    /// Withdraws the message of `op` if it is still queued in this layer.
    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        let waits = |s: &OwnMessage| s.token.as_ref().and_then(SendToken::op) == Some(op);
        let Some(at) = self.own.messages.iter().position(waits) else { return };
        // If the message is the one that is queued in flow control, that layer withdraws it.
        let in_flow_control =
            self.in_flow_control.as_ref().is_some_and(|l| matches!(l.origin, Origin::OwnMessages));
        if in_flow_control && at == self.own.sent_count {
            return;
        }
        let why = cause.refusal(|| self.sequencer().into_iter().collect());
        self.own.give_up(at, &why, cx);
        self.notify_writable(cx);
    }
}

/// Returns the id that all fragments of one message share, or `None` if `m` is not a fragment.
fn fragment_id(m: &wire::Message) -> Option<i64> {
    fragment_of(m).map(|(id, _)| id)
}

/// The SEQUENCER2 header type (its request) with which a forward between rgroups members announces
/// a restart: the sender's earlier forwards are void. The header's seqno is the view number.
const RESTART: u8 = 1;

/// Returns the view number if `m` announces that its sender restarts its forwarding.
pub(super) fn restart_view(m: &wire::Message) -> Option<i64> {
    match m.headers.get(ProtId::SEQUENCER2) {
        Some(Header::Sequencer2(h)) if h.kind == RESTART => Some(h.seqno),
        _ => None,
    }
}

/// Wraps the message in a unicast to the sequencer.
fn forward(to: Uuid, entry: &OwnMessage, one_by_one: bool, announced: Option<i64>) -> Message {
    let inner = entry.message.clone().with_header(
        ProtId::SEQUENCER,
        Sequencer::header(SequencerKind::WrappedBcast, entry.seqno, false),
    );
    let mut counted = wire::Counter::default();
    inner.encode(&mut counted);
    let mut bytes = Vec::with_capacity(counted.0);
    inner.encode(&mut bytes);
    let kind = if one_by_one { SequencerKind::Flush } else { SequencerKind::Forward };
    let mut m = wire::Message::unicast(to, Body::bytes(Bytes::from(bytes)))
        .with_header(ProtId::SEQUENCER, Sequencer::header(kind, entry.seqno, false));
    if one_by_one {
        m.flags |= Flags::DONT_BUNDLE;
    }
    if let Some(view) = announced {
        let restart_view =
            Header::Sequencer2(Sequencer2Header { kind: RESTART, seqno: view, count: 0 });
        m = m.with_header(ProtId::SEQUENCER2, restart_view);
    }
    m.into()
}
