//! State transfer for simulated applications.
//!
//! An application's state is the list of multicasts it has delivered, in order, followed by its map
//! replica or by optional padding.
//!
//! State requests and chunks share the `unread` queue with messages. A chunked transfer restarts
//! with a new `attempt` number if its provider fails.

use super::member::Unread;
use super::{Cluster, Member};
use crate::connections::Incarnation;
use crate::history::{EventKind, MessageId};
use bytes::Bytes;
use rgroups_core::stack::app::{
    AnswerState, FetchState, FetchedState, StateAnswer, StateFailure, TakeState, Taken,
};
use rgroups_core::{AppEvent, Command, Duration, OpId, Uuid};

/// How an application responds to a state request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StatePolicy {
    /// Provides its state after consuming the messages that precede the request.
    #[default]
    Provides,
    /// Refuses the request.
    Refuses,
    /// Never responds.
    Silent,
}

/// The result of a state transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateTransferResult {
    /// This member provided a state that contains this many messages.
    Received(Uuid, usize),
    /// No other member existed to provide a state.
    NoOtherMember,
    /// The transfer failed.
    Failed(StateFailure),
}

/// A state request, queued in order with the application's messages.
#[derive(Debug)]
pub(super) struct StateRequest {
    request: u64,
    /// The requester.
    by: Uuid,
    /// The snapshot to respond with. It was taken when the request arrived, so it includes exactly
    /// the multicasts delivered before the request.
    state: Bytes,
}

/// An event of a chunked state transfer, as the application sees it.
#[derive(Debug)]
pub(super) enum StateChunk {
    Begins(PartialState),
    Bytes(Bytes),
    Ends,
}

/// The part of a chunked state that the application has read.
#[derive(Debug)]
pub(super) struct PartialState {
    op: OpId,
    attempt: u64,
    bytes: Vec<u8>,
}

/// The base operation id of state transfers. Each kind of operation has its own id range.
const STATE_OP_BASE: u64 = 1 << 40;

impl Cluster {
    /// Starts a node that fetches another member's state before any message is delivered to it.
    pub fn start_with_state(&mut self, name: &str, within: Duration) {
        self.start(name);
        self.fetch_state(name, None, within);
    }

    /// Starts a state transfer to `name`, from `from` or from any provider.
    pub fn fetch_state(&mut self, name: &str, from: Option<&str>, within: Duration) {
        let from = from.and_then(|f| Some(self.history.id(self.incarnation(f)?)));
        if let Some(incarnation) = self.incarnation(name) {
            self.request_state(incarnation, from, within);
        }
    }

    pub(super) fn request_state(
        &mut self,
        incarnation: Incarnation,
        from: Option<Uuid>,
        within: Duration,
    ) {
        self.fetches += 1;
        let op = OpId(STATE_OP_BASE + self.fetches);
        let call = FetchState { op, from, timeout: within };
        if let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            p.fetches.insert(op);
            p.commands.push_back(Command::FetchState(call));
            self.wake(incarnation, Duration::ZERO);
        }
    }

    /// Returns whether a running member has a state transfer that has not ended.
    #[must_use]
    pub fn fetches_are_pending(&self) -> bool {
        self.members.iter().filter_map(|m| m.process.as_ref()).any(|p| !p.fetches.is_empty())
    }

    /// Sets how the application of `name` responds to state requests.
    pub fn provide_state(&mut self, name: &str, how: StatePolicy) {
        if let Some(m) = self.member_mut(name) {
            m.state_policy = how;
        }
    }

    /// Adds `bytes` bytes of padding to every state from now on.
    pub fn pad_states(&mut self, bytes: usize) {
        self.padding = bytes;
    }

    /// Returns the number of bytes of a chunked state that the application of `name` has read.
    #[must_use]
    pub fn state_bytes_read(&self, name: &str) -> usize {
        let partial_state = self.process(name).and_then(|p| p.partial_state.as_ref());
        partial_state.map_or(0, |r| r.bytes.len())
    }

    /// Returns the multicasts that the application of `name` has received, by delivery or state
    /// transfer.
    #[must_use]
    pub fn contents(&self, name: &str) -> Option<&[MessageId]> {
        Some(&self.process(name)?.contents)
    }

    /// Takes a snapshot of the application's state, and queues the request of member `by`.
    pub(super) fn state_requested(&mut self, incarnation: Incarnation, request: u64, by: Uuid) {
        self.record(Some(incarnation), EventKind::StateRequested(by));
        let padding = self.padding;
        let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else { return };
        let mut state = (p.contents.len() as u32).to_be_bytes().to_vec();
        state.extend(p.contents.iter().flat_map(|m| m.0.to_be_bytes()));
        match p.map.as_ref().map(|m| m.replicator.replica().snapshot()) {
            Some(Ok(replica_bytes)) => state.extend_from_slice(&replica_bytes),
            _ => state.resize(state.len() + padding, 0),
        }
        let state_request = Some(StateRequest { request, by, state: state.into() });
        p.unread.push_back(Unread { state_request, ..Unread::empty(by) });
        self.consume(incarnation);
    }

    /// Queues an event of a chunked state transfer for the application.
    pub(super) fn state_chunk(&mut self, incarnation: Incarnation, event: AppEvent) {
        let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else { return };
        let (bytes, chunk) = match event {
            AppEvent::StateBegins { op, attempt, .. } => {
                // Unread chunks of an earlier attempt are obsolete.
                p.unread.retain(|u| u.chunk.is_none());
                (0, StateChunk::Begins(PartialState { op, attempt, bytes: Vec::new() }))
            }
            AppEvent::StatePart { bytes, .. } => (bytes.len() as u64, StateChunk::Bytes(bytes)),
            _ => (0, StateChunk::Ends),
        };
        let from = p.node.stack().local();
        p.unread.push_back(Unread { bytes, chunk: Some(chunk), ..Unread::empty(from) });
        self.consume(incarnation);
    }

    /// Records the result of a state transfer, and installs the state if one was received.
    pub(super) fn state_fetched(
        &mut self,
        incarnation: Incarnation,
        op: OpId,
        result: Result<Option<FetchedState>, StateFailure>,
    ) {
        let mut map = result.as_ref().map(|_| None).map_err(|f| f.end.clone());
        let ended = match result {
            Err(failure) => StateTransferResult::Failed(failure),
            Ok(None) => StateTransferResult::NoOtherMember,
            Ok(Some(f)) => {
                let mut n = 0;
                if let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
                    let read = p.partial_state.take().map(|r| r.bytes.into());
                    let state = f.state.or(read).unwrap_or_default();
                    p.contents = contents(&state);
                    n = p.contents.len();
                    map = Ok(Some(state.slice(state.len().min(4 + 4 * n)..)));
                    let taken = EventKind::StateApplied(p.contents.as_slice().into());
                    self.record(Some(incarnation), taken);
                }
                StateTransferResult::Received(f.provider, n)
            }
        };
        if let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            p.fetches.remove(&op);
        }
        self.record(Some(incarnation), EventKind::StateFetched(op, ended));
        self.on_map_state_fetched(incarnation, map);
    }
}

impl Member {
    /// Consumes one item.
    pub(super) fn take(&mut self, u: Unread) {
        let failing = self.failing;
        if let Some(p) = self.process.as_mut() {
            p.consumed.extend(u.receipt.into_iter().map(|mut c| {
                if failing {
                    c.disposition = rgroups_core::Disposition::Failed;
                }
                c
            }));
        }
        if let Some(q) = u.state_request {
            self.answer(q);
        }
        if let Some(chunk) = u.chunk {
            self.read(chunk);
        }
    }

    /// Consumes a state chunk.
    fn read(&mut self, chunk: StateChunk) {
        let Some(p) = self.process.as_mut() else { return };
        let taken = match (chunk, &mut p.partial_state) {
            (StateChunk::Begins(partial_state), old) => {
                *old = Some(partial_state);
                return;
            }
            (_, None) => return,
            (StateChunk::Bytes(b), Some(r)) => {
                r.bytes.extend_from_slice(&b);
                Taken::Bytes(r.bytes.len() as u64)
            }
            (StateChunk::Ends, Some(_)) => Taken::All,
        };
        if let Some(r) = &p.partial_state {
            let (op, attempt) = (r.op, r.attempt);
            p.commands.push_back(Command::TakeState(TakeState { op, attempt, taken }));
        }
    }

    /// Responds to a state request.
    fn answer(&mut self, q: StateRequest) {
        let answer = match self.state_policy {
            StatePolicy::Silent => return,
            StatePolicy::Provides => StateAnswer::Whole(Some(q.state)),
            StatePolicy::Refuses => StateAnswer::Refused("refused by the application".into()),
        };
        if let Some(p) = self.process.as_mut() {
            let answer = AnswerState { op: None, request: q.request, to: q.by, answer };
            p.commands.push_back(Command::AnswerState(answer));
        }
    }
}

/// Decodes the messages of a state: a count followed by that many ids.
fn contents(state: &[u8]) -> Vec<MessageId> {
    let ([count, ids @ ..], _) = state.as_chunks() else { return Vec::new() };
    let count = u32::from_be_bytes(*count) as usize;
    ids.iter().take(count).map(|id| MessageId(u32::from_be_bytes(*id))).collect()
}
