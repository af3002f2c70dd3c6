//! The sender's side: keeps this member's multicasts from submission until they come back in the
//! ordered stream.
//!
//! They form one list in seqno order: first those that were sent to the sequencer (or, at the
//! sequencer, to all members), then the unsent ones. With a new sequencer, sending restarts at the
//! front of the list. The application's operation completes when its message is first sent.

use super::{
    CreditBudget, MAX_WAITING, MAX_WAITING_BYTES, Origin, REPEAT, REPEAT_AFTER, Sequencer,
    is_non_final_fragment,
};
use crate::protocols::flow::{fragment_of, message_range};
use crate::stack::queued::{Entry, Path};
use crate::stack::size;
use crate::types::capabilities;
use crate::wire::envelope::LastOrdered;
use crate::wire::header::SequencerKind;
use crate::wire::{Body, Encode, Extension, Flags, Hints, ProtId, Wrapped};
use crate::{Cx, Message, Mutant, OpId, SendRefusal, SendToken, Uuid, Withdrawal, wire};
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
    ordered_fragments: Vec<OwnMessage>,
    /// The number of messages at the front of `messages` that have been sent.
    sent_count: usize,
    /// The payload bytes of those messages.
    sent_bytes: u64,
    /// The `sent_bytes` at which forwarding to an rgroups sequencer pauses.
    pub(super) window: u64,
    /// Payload bytes of the unsent messages.
    waiting_bytes: u64,
    mode: ForwardingMode,
    /// If set, the next forward carries this view number, to notify the sequencer that this member
    /// restarts its forwarding and that its earlier forwards are obsolete.
    pending_restart_view: Option<i64>,
    pub(super) last_ordered: Option<LastOrdered>,
    /// The value of `last_ordered` while it stems from an earlier sequencer. Every message carries it,
    /// because any of them may be withdrawn.
    follows: Option<LastOrdered>,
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
    /// The number of the view in which the message was last sent.
    sent_in: Option<u64>,
}

impl OwnMessage {
    /// Returns the wrapped form, if the message is a plain non-empty payload without flags, hints
    /// or headers.
    fn as_plain(&self) -> Option<Wrapped<'_>> {
        let m = &self.message;
        let (Body::Bytes(Some(payload)), Some(wire::Address::Uuid(sender))) = (&m.body, &m.src)
        else {
            return None;
        };
        let is_plain =
            m.flags.is_empty() && m.hints.is_empty() && m.headers.is_empty() && !payload.is_empty();
        is_plain.then_some(Wrapped { sender: *sender, seqno: self.seqno, payload })
    }
}

/// How messages are forwarded to the sequencer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ForwardingMode {
    /// Without waiting for earlier messages to come back.
    #[default]
    Pipelined,
    /// One at a time, each after the previous one has come back. Holds the number that have.
    StopAndWait(u32),
}

impl ForwardingMode {
    /// Returns the initial pace. An rgroups sequencer holds forwards that arrive before its view; a
    /// JGroups sequencer drops them.
    pub(super) fn for_sequencer(sequencer: Uuid) -> Self {
        match capabilities::is_rgroups(sequencer) {
            true => ForwardingMode::Pipelined,
            false => ForwardingMode::StopAndWait(0),
        }
    }
}

/// The result of one of this member's messages coming back.
#[derive(Debug, Default)]
pub(super) struct OwnMessageOutcome {
    /// Whether the message was awaited. If not, it has come back before, or this member has since
    /// multicast it itself.
    pub(super) awaited: bool,
    /// Whether the message was sent without loopback.
    pub(super) loopback_disabled: bool,
    /// The number of the view in which the message was last sent.
    pub(super) sent_in: Option<u64>,
    /// The number of earlier messages that will not come back.
    pub(super) skipped_by_sequencer: u64,
}

impl OwnMessages {
    /// Returns whether messages wait for a new sequencer, which has been sent none yet.
    pub(super) fn awaits_restart(&self) -> bool {
        self.pending_restart_view.is_some() && self.waiting() > 0
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    /// Returns the messages that have not come back, in order.
    pub(super) fn queued(&self) -> impl Iterator<Item = Entry> {
        self.messages.iter().map(|s| Entry::new(s.serial, Path::Ordered, s.token.as_ref()))
    }

    /// Returns the seqno of the last message that has not come back.
    pub(super) fn last_seqno(&self) -> Option<i64> {
        self.messages.back().map(|entry| entry.seqno)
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
    pub(super) fn stop_and_wait_acks(&self) -> Option<u32> {
        match self.mode {
            ForwardingMode::Pipelined => None,
            ForwardingMode::StopAndWait(n) => Some(n),
        }
    }

    pub(super) fn set_last_ordered(&mut self, last: LastOrdered) {
        self.last_ordered = Some(last);
        self.follows = None;
    }

    /// Appends an application message.
    fn push(&mut self, mut msg: Message) {
        if let Some(last) = self.follows {
            msg.headers.put_extension(Extension::Follows(last));
        }
        self.last += 1;
        self.waiting_bytes += msg.length() as u64;
        let token = msg.token.take();
        self.messages.push_back(OwnMessage {
            seqno: self.last,
            serial: msg.serial,
            message: msg.wire,
            token,
            repeated: false,
            sent_in: None,
        });
    }

    /// Returns whether messages must come back from `sequencer` before more are forwarded. A
    /// JGroups sequencer may drop forwards, which only a later one reveals, so it has no limit.
    fn is_window_full(&self, sequencer: Uuid) -> bool {
        self.sent_bytes >= self.window && capabilities::is_rgroups(sequencer)
    }

    /// Returns the first unsent message.
    fn next(&self) -> Option<&OwnMessage> {
        self.messages.get(self.sent_count)
    }

    /// Returns the leading unsent messages that can be sent together.
    pub(super) fn next_plain_messages(&self) -> impl Iterator<Item = Wrapped<'_>> {
        self.messages.range(self.sent_count..).map_while(OwnMessage::as_plain)
    }

    /// Returns the operation that waits for the first unsent message.
    pub(super) fn next_op(&self) -> Option<OpId> {
        self.next()?.token.as_ref().and_then(SendToken::op)
    }

    /// Marks the first unsent message as admitted by flow control.
    pub(super) fn admitted(&mut self, cx: &mut Cx<'_>) {
        let Some(entry) = self.messages.get_mut(self.sent_count) else { return };
        self.waiting_bytes -= entry.message.length() as u64;
        self.sent_bytes += entry.message.length() as u64;
        entry.sent_in = cx.group().view.as_ref().map(|view| view.id.id);
        cx.resolve_if_awaited(entry.token.take(), Ok(()));
        self.sent_count += 1;
        self.pending_restart_view = None;
    }

    /// Refuses the first unsent message, with its remaining fragments.
    pub(super) fn refuse_next(&mut self, why: SendRefusal, cx: &mut Cx<'_>) {
        self.refuse_at(self.sent_count, &why, cx);
    }

    /// Refuses the message at index `at`, with its remaining fragments.
    fn refuse_at(&mut self, at: usize, why: &SendRefusal, cx: &mut Cx<'_>) {
        let end = message_range(at, |i| Some(&self.messages.get(i)?.message)).end;
        for entry in self.messages.drain(at..end) {
            self.waiting_bytes -= entry.message.length() as u64;
            cx.resolve_if_awaited(entry.token, Err(why.clone()));
        }
    }

    /// Returns whether the message `seqno` is awaited and was sent without loopback.
    pub(super) fn is_loopback_disabled(&self, seqno: i64) -> bool {
        let entry = self.messages.iter().find(|s| s.seqno >= seqno).filter(|s| s.seqno == seqno);
        entry.is_some_and(|s| s.message.hints.contains(Hints::DONT_LOOPBACK))
    }

    /// Records that the message `seqno` has come back from the sequencer.
    fn returned(&mut self, seqno: i64, acknowledged: bool, threshold: u32) -> OwnMessageOutcome {
        let mut out = OwnMessageOutcome::default();
        if let (ForwardingMode::StopAndWait(n), true) = (&mut self.mode, acknowledged) {
            *n = n.saturating_add(1);
            if threshold > 0 && *n >= threshold {
                self.mode = ForwardingMode::Pipelined;
            }
        }
        // A sequencer preserves the order of a member's forwards, so earlier messages that have not
        // come back by now never will. Remove them.
        while let Some(first) = self.messages.front()
            && first.seqno < seqno
            && (self.sent_count > 0 || first.repeated)
        {
            out.skipped_by_sequencer += u64::from(!first.repeated);
            self.retire_first();
        }
        out.sent_in = self.ordered_fragments.last().and_then(|fragment| fragment.sent_in);
        // A message sent to the previous sequencer may come back while it is queued for the next
        // one.
        let Some(entry) = self.messages.front().filter(|s| s.seqno == seqno) else { return out };
        out.sent_in = entry.sent_in;
        out.loopback_disabled = entry.message.hints.contains(Hints::DONT_LOOPBACK);
        out
    }

    /// Removes the first message if it is `seqno`, which has come back. Returns whether it was.
    fn take(&mut self, seqno: i64, cx: &mut Cx<'_>) -> bool {
        if self.messages.front().is_none_or(|s| s.seqno != seqno) {
            return false;
        }
        cx.resolve_if_awaited(self.retire_first(), Ok(()));
        true
    }

    /// Removes the first message, which has been ordered. Returns its token if it still had one.
    fn retire_first(&mut self) -> Option<SendToken> {
        let mut entry = self.messages.pop_front()?;
        match self.sent_count.checked_sub(1) {
            Some(sent_count) => {
                self.sent_count = sent_count;
                self.sent_bytes -= entry.message.length() as u64;
            }
            None => self.waiting_bytes -= entry.message.length() as u64,
        }
        let token = entry.token.take();
        match is_non_final_fragment(&entry.message) {
            true => self.ordered_fragments.push(OwnMessage { repeated: true, ..entry }),
            false => self.ordered_fragments.clear(),
        }
        token
    }

    /// Returns whether `seqno` is the first fragment of a message that this member is reassembling.
    /// The sequencer repeats that fragment for new members, and a state provider must see it.
    fn is_reassembling(&self, seqno: i64) -> bool {
        self.ordered_fragments.first().is_some_and(|first| {
            first.seqno == seqno && !first.message.hints.contains(Hints::DONT_LOOPBACK)
        })
    }

    /// Goes back to the first fragment of a message that has come back in part. Call
    /// [`OwnMessages::restart`] next.
    pub(super) fn rewind(&mut self) {
        let unfinished = self.messages.front().and_then(|s| fragment_id(&s.message));
        let fragments = self.ordered_fragments.drain(..).rev();
        for entry in fragments.filter(|s| fragment_id(&s.message) == unfinished) {
            self.messages.push_front(entry);
        }
    }

    /// Restarts sending for a new sequencer. Messages that were already sent are resent if `kept`,
    /// and dropped otherwise.
    pub(super) fn restart(
        &mut self,
        kept: bool,
        mode: ForwardingMode,
        pending_restart_view: Option<i64>,
    ) {
        if !kept {
            self.messages.drain(..self.sent_count);
        }
        (self.sent_count, self.sent_bytes) = (0, 0);
        self.waiting_bytes = self.messages.iter().map(|s| s.message.length() as u64).sum();
        self.follows = self.last_ordered;
        if let Some(last) = self.follows {
            for entry in &mut self.messages {
                entry.message.headers.put_extension(Extension::Follows(last));
            }
        }
        self.mode = mode;
        self.pending_restart_view = pending_restart_view;
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        for entry in self.messages.drain(..) {
            cx.resolve_if_awaited(entry.token, Err(SendRefusal::Closed));
        }
        self.ordered_fragments.clear();
        (self.sent_count, self.sent_bytes, self.waiting_bytes) = (0, 0, 0);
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
        let limit = self.max_cost.saturating_sub(size::TOTAL_ORDER_OVERHEAD);
        let size = size::framed_payload_len(msg)
            + if msg.headers.is_empty() { 0 } else { msg.headers.encoded_len() };
        if size as u64 > limit {
            let refusal = SendRefusal::TooLarge { size: size as u64, limit };
            return self.refused.refuse(msg, refusal, cx);
        }
        if msg.hints.contains(Hints::DONT_BLOCK) && self.would_block(msg.length(), cx) {
            let by = self.limited_by(msg.length(), cx);
            return self.refused.refuse(msg, SendRefusal::WouldBlock { by }, cx);
        }
        self.queue(core::mem::take(msg), cx);
        self.send_queued(cx);
    }

    /// Queues a multicast of this member.
    pub(super) fn queue(&mut self, mut msg: Message, cx: &Cx<'_>) {
        msg.hints -= Hints::DONT_BLOCK;
        msg.src.get_or_insert(cx.local().into());
        self.own_messages.push(msg);
        if self.ordering.is_sequencer() || cx.mutant(Mutant::EverybodyOrders) {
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
        let waits = self.own_messages.waiting() > 0
            || self.ordering.waiting() > 0
            || self.in_flow_control.is_some()
            || !self.may_send(cx.group());
        let awaits_previous =
            self.own_messages.stop_and_wait_acks().is_some() && self.own_messages.len() > 0;
        let is_full = dest.is_some_and(|to| self.own_messages.is_window_full(to));
        waits || awaits_previous || is_full || !CreditBudget::of(dest).admits(bytes, cx)
    }

    fn limited_by(&self, bytes: usize, cx: &Cx<'_>) -> Vec<Uuid> {
        let limits =
            super::capacity_below(self.next_hop(cx.local()), bytes, cx).map(|r| r.limited_by);
        limits.filter(|l| !l.is_empty()).unwrap_or_else(|| self.sequencer().into_iter().collect())
    }

    /// Forwards the queued messages.
    pub(super) fn forward_waiting(&mut self, cx: &mut Cx<'_>) {
        let Some(to) = self.sequencer() else { return };
        let mut budget = CreditBudget::of(Some(to));
        while !self.own_messages.is_window_full(to) {
            let stop_and_wait = self.own_messages.stop_and_wait_acks().is_some();
            if !stop_and_wait
                && self.own_messages.pending_restart_view.is_none()
                && self.forward_batched(to, &mut budget, cx)
            {
                continue;
            }
            let Some(entry) = self.own_messages.next() else { return };
            if stop_and_wait && self.own_messages.sent_count > 0 {
                return;
            }
            let m = forward(to, entry, stop_and_wait, self.own_messages.pending_restart_view);
            self.counters.forwarded += 1;
            if stop_and_wait {
                cx.arm(REPEAT, cx.now + REPEAT_AFTER);
            }
            if !budget.admits(m.length(), cx) {
                return self.send_blocked(m, Origin::OwnMessages, cx);
            }
            cx.send_down(m);
            self.own_messages.admitted(cx);
        }
    }

    /// Repeats the single outstanding forward, because the sequencer may have dropped it.
    pub(super) fn repeat(&mut self, cx: &mut Cx<'_>) {
        if self.own_messages.stop_and_wait_acks().is_none() || !self.may_send(cx.group()) {
            return;
        }
        if let Some(to) = self.next_hop(cx.local())
            && let Some(first) = self.own_messages.messages.front()
            && self.own_messages.sent_count > 0
        {
            self.counters.repeated += 1;
            cx.send_down(forward(to, first, true, None));
        }
        if self.own_messages.len() > 0 {
            cx.arm(REPEAT, cx.now + REPEAT_AFTER);
        }
    }

    /// Handles a message of this member that has come back in the ordered stream.
    pub(super) fn on_own_message_ordered(
        &mut self,
        seqno: i64,
        acknowledged: bool,
        cx: &mut Cx<'_>,
    ) -> OwnMessageOutcome {
        let next = self.own_messages.next().map(|s| s.seqno);
        let returned = self.own_messages.returned(seqno, acknowledged, self.config.threshold);
        self.counters.skipped_by_sequencer += returned.skipped_by_sequencer;
        let awaited = self.own_messages.take(seqno, cx) || self.own_messages.is_reassembling(seqno);
        if let Some(blocked) =
            self.in_flow_control.as_mut().filter(|l| matches!(l.origin, Origin::OwnMessages))
            && self.own_messages.next().map(|s| s.seqno) != next
        {
            blocked.origin = Origin::AlreadyOrdered;
        }
        OwnMessageOutcome { awaited, ..returned }
    }

    /// Withdraws the message of `op` if it is still queued in this layer.
    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) {
        let waits = |s: &OwnMessage| s.token.as_ref().and_then(SendToken::op) == Some(op);
        let Some(at) = self.own_messages.messages.iter().position(waits) else { return };
        // If the message is the one that is queued in flow control, that layer withdraws it.
        let in_flow_control =
            self.in_flow_control.as_ref().is_some_and(|l| matches!(l.origin, Origin::OwnMessages));
        if in_flow_control && at == self.own_messages.sent_count {
            return;
        }
        let why = cause.refusal(|| self.sequencer().into_iter().collect());
        self.own_messages.refuse_at(at, &why, cx);
        self.notify_writable(cx);
    }
}

/// Returns the id that all fragments of one message share, or `None` if `m` is not a fragment.
fn fragment_id(m: &wire::Message) -> Option<i64> {
    fragment_of(m).map(|(id, _)| id)
}

/// Returns the view number if `m` announces that its sender restarts its forwarding.
pub(super) fn restart_view(m: &wire::Message) -> Option<i64> {
    match m.headers.extension_of(ProtId::SEQUENCER) {
        Some(Extension::FirstForward { view }) => Some(*view),
        _ => None,
    }
}

/// Wraps the message in a unicast to the sequencer.
fn forward(
    to: Uuid,
    entry: &OwnMessage,
    stop_and_wait: bool,
    pending_restart_view: Option<i64>,
) -> Message {
    let inner = entry.message.clone().with_header(
        ProtId::SEQUENCER,
        Sequencer::header(SequencerKind::WrappedBcast, entry.seqno, false),
    );
    let mut bytes = Vec::with_capacity(inner.encoded_len());
    inner.encode(&mut bytes);
    let kind = if stop_and_wait { SequencerKind::Flush } else { SequencerKind::Forward };
    let mut m = wire::Message::unicast(to, Body::bytes(Bytes::from(bytes)))
        .with_header(ProtId::SEQUENCER, Sequencer::header(kind, entry.seqno, false));
    if stop_and_wait {
        m.flags |= Flags::DONT_BUNDLE;
    }
    if let Some(view) = pending_restart_view {
        m.headers.put_extension(Extension::FirstForward { view });
    }
    m.into()
}
