//! The direct messages that wait for room in a window.

use super::congestion::Congestion;
use super::cost_of;
use super::target::{Stream, Target};
use super::wait_list::WaitList;
use super::windows::Windows;
use crate::types::deadline::Deadline;
use crate::wire::envelope::AckRequest;
use crate::{Cx, OpId, SendRefusal, SendToken, SyncLevel, Time, Uuid};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// What a synchronous message asks for.
#[derive(Clone, Debug)]
pub(super) struct Confirmation {
    pub(super) request: AckRequest,
    /// The members to which it is restricted.
    pub(super) subset: Option<Vec<Uuid>>,
}

/// What consecutive messages have in common.
#[derive(Clone, Debug)]
pub(super) struct Envelope {
    pub(super) target: Target,
    pub(super) confirmation: Option<Confirmation>,
    /// See [`Message::serial`](crate::Message::serial).
    pub(super) serial: u64,
    /// The deadline of an awaited request.
    pub(super) deadline: Option<Deadline>,
}

impl Envelope {
    pub(super) fn level(&self) -> Option<SyncLevel> {
        self.confirmation.as_ref().map(|confirmation| confirmation.request.level)
    }

    /// Returns whether the message is a *barrier*, which must follow the earlier messages of all topics.
    pub(super) fn is_barrier(&self) -> bool {
        self.level() == Some(SyncLevel::OnContiguous)
    }

    pub(super) fn subset(&self) -> Option<&[Uuid]> {
        self.confirmation.as_ref()?.subset.as_deref()
    }
}

#[derive(Debug)]
pub(super) struct WaitingMessage {
    pub(super) envelope: Envelope,
    /// An [entry](crate::wire::session::Entry).
    pub(super) payload: Bytes,
    /// `None` if the message is *accepted*: its send has completed.
    pub(super) token: Option<SendToken>,
    /// When it began to wait, until that has been reported.
    pub(super) unreported_since: Option<Time>,
}

impl WaitingMessage {
    pub(super) fn cost(&self) -> u64 {
        cost_of(self.payload.len())
    }

    pub(super) fn op(&self) -> Option<OpId> {
        self.token.as_ref().and_then(SendToken::op)
    }
}

#[derive(Debug, Default)]
pub(super) struct WaitingMessages {
    /// The queues that are not empty.
    queues: BTreeMap<Stream, VecDeque<WaitingMessage>>,
    /// Has the keys of `queues` in which a request has waited.
    congestions: BTreeMap<Stream, Congestion>,
    /// The streams in which each operation has a message.
    operations: BTreeSet<(OpId, Stream)>,
    /// The cost of the accepted messages.
    accepted_bytes: u64,
    /// Has the keys of `queues`.
    pub(super) streams: WaitList,
}

impl WaitingMessages {
    pub(super) fn push(&mut self, message: WaitingMessage, now: Time) {
        let stream = message.envelope.target.stream();
        if message.envelope.deadline.is_some() {
            self.congestions.entry(stream).or_insert_with(|| Congestion::new(now));
        }
        self.operations.extend(message.op().map(|op| (op, stream)));
        if message.token.is_none() {
            self.accepted_bytes += message.cost();
        }
        let queue = self.queues.entry(stream).or_default();
        if queue.is_empty() {
            self.streams.insert(stream);
        }
        queue.push_back(message);
    }

    pub(super) fn remove(&mut self, stream: Stream, index: usize) -> Option<WaitingMessage> {
        let queue = self.queues.get_mut(&stream)?;
        let message = queue.remove(index)?;
        if index == 0 {
            self.streams.remove(stream);
            if queue.is_empty() {
                self.queues.remove(&stream);
                self.congestions.remove(&stream);
            } else {
                self.streams.insert(stream);
            }
        }
        if let Some(op) = message.op() {
            self.operations.remove(&(op, stream));
        }
        if message.token.is_none() {
            self.accepted_bytes -= message.cost();
        }
        Some(message)
    }

    /// Returns the congestion of `stream` and the deadline of its first message, if that is a request.
    pub(super) fn first_request(&mut self, stream: Stream) -> Option<(&mut Congestion, Deadline)> {
        let deadline = self.head(stream)?.envelope.deadline?;
        Some((self.congestions.get_mut(&stream)?, deadline))
    }

    /// Returns the stream and the index of a message of `op`.
    pub(super) fn find(&self, op: OpId) -> Option<(Stream, usize)> {
        let &(_, stream) = self.operations.range((op, (0, None))..).next().filter(|e| e.0 == op)?;
        let index = self.queues.get(&stream)?.iter().position(|m| m.op() == Some(op))?;
        Some((stream, index))
    }

    pub(super) fn accepted_bytes(&self) -> u64 {
        self.accepted_bytes
    }

    pub(super) fn stream_count(&self) -> usize {
        self.queues.len()
    }

    pub(super) fn head(&self, stream: Stream) -> Option<&WaitingMessage> {
        self.queues.get(&stream)?.front()
    }

    /// Returns the first message of each queue.
    pub(super) fn heads(&self) -> impl Iterator<Item = &WaitingMessage> {
        self.queues.values().filter_map(VecDeque::front)
    }

    /// Wakes the streams that have waited for the `windows` of `peer`, and fit now.
    pub(super) fn wake_peer(&mut self, peer: Uuid, windows: &Windows) {
        self.streams.wake_peer(peer, |window, stream| {
            let head = self.queues.get(&stream).and_then(VecDeque::front);
            head.is_some_and(|head| windows.fits(window, head.cost()))
        });
    }

    /// Returns the first message of each topic that has an accepted one with a serial number below `serial`.
    pub(super) fn topics_accepted_before(
        &self,
        serial: u64,
    ) -> impl Iterator<Item = &WaitingMessage> {
        let count = if self.accepted_bytes == 0 { 0 } else { self.queues.len() };
        let topics = self.queues.iter().take(count).filter(|((_, dest), _)| dest.is_none());
        topics.filter_map(move |(_, queue)| {
            let mut earlier = queue.iter().take_while(|message| message.envelope.serial < serial);
            queue.front().filter(|_| earlier.any(|message| message.token.is_none()))
        })
    }

    /// Returns the streams whose first message has waited since `until` or earlier and is not reported yet,
    /// each with that time and its first operation.
    pub(super) fn unreported(&self, until: Time) -> Vec<(Stream, Time, Option<OpId>)> {
        let mut unreported = Vec::new();
        for (stream, queue) in &self.queues {
            let since = queue.front().and_then(|head| head.unreported_since);
            if let Some(since) = since.filter(|at| *at <= until) {
                unreported.push((*stream, since, queue.iter().find_map(WaitingMessage::op)));
            }
        }
        unreported
    }

    /// Records that the wait of the first message of `stream` has been reported.
    pub(super) fn mark_reported(&mut self, stream: Stream) {
        if let Some(head) = self.queues.get_mut(&stream).and_then(|queue| queue.front_mut()) {
            head.unreported_since = None;
        }
    }

    pub(super) fn refuse_all(&mut self, cx: &mut Cx<'_>) {
        for message in core::mem::take(self).queues.into_values().flatten() {
            cx.resolve_if_awaited(message.token, Err(SendRefusal::Closed));
        }
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.streams.check_invariants(self.queues.len(), check);
        let messages = self.queues.values().flatten();
        let accepted = messages.clone().filter(|message| message.token.is_none());
        check.total(
            self.accepted_bytes,
            accepted.map(WaitingMessage::cost).sum(),
            "accepted bytes",
        );
        let operations = messages.filter_map(WaitingMessage::op).count();
        check.total(self.operations.len(), operations, "waiting operations");
        if check.is_at_rest() {
            check.empty(self.queues.len(), "blocked routes");
            check.empty(self.congestions.len(), "congested routes");
        }
    }
}
