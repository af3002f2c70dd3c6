//! The requester side of state transfer. Passes chunks from the driver or a socket to the
//! application.

use super::State;
use crate::coop;
use crate::driver::command_queue::{Caller, Request};
use crate::driver::delivery::Item;
use crate::driver::shared::Shared;
use crate::{Address, StateError};
use bytes::{Bytes, BytesMut};
use rgroups_core::stack::app::{
    FetchState, FetchedState, StateEnd, StateFailure, TakeState, Taken,
};
use rgroups_core::{Command, OpId, Uuid};
use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// The stack's result for a state request.
pub(crate) type Fetched = Result<Option<FetchedState>, StateFailure>;

/// The reader reports to the stack how much it has read, which lets the provider send more. It does
/// so after this many bytes, and whenever no chunk is available.
const REPORT_THRESHOLD: u64 = 64_000;

/// An item returned by [`StateReader::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatePart {
    /// The given provider starts to send its state. Discard all earlier bytes, because each
    /// provider's state covers a different set of messages.
    Begins(Address),
    /// The next chunk of the state.
    Bytes(Bytes),
}

#[derive(Debug)]
enum QueueItem {
    Begins { attempt: u64, provider: Uuid },
    Bytes(Bytes),
    Ends,
}

#[derive(Debug, Default)]
struct QueueState {
    items: VecDeque<QueueItem>,
    bytes: usize,
    /// The number of the most recent attempt. An attempt is one try at fetching the state from one
    /// provider.
    attempt: u64,
    outcome: Option<Fetched>,
    reader: Option<Waker>,
    /// Whether the reader was dropped.
    abandoned: bool,
}

impl QueueState {
    fn is_over(&self, attempt: u64) -> bool {
        self.attempt != attempt || self.outcome.is_some() || self.abandoned
    }
}

/// The queue of received but unread chunks. It has no limit of its own. With STATE, the stack
/// limits how many unread bytes the provider may send. With STATE_SOCK, the thread that reads the
/// socket blocks while too many bytes are queued.
#[derive(Debug)]
pub(crate) struct ChunkQueue {
    state: Mutex<QueueState>,
    /// Wakes the thread that reads the socket when the queue has capacity.
    not_full: Condvar,
    shared: Weak<Shared>,
}

/// Raises `StateDiscarded` if the transfer completed but the reader was dropped. The two can happen
/// in either order, so the check is made when the last owner drops the queue.
impl Drop for ChunkQueue {
    fn drop(&mut self) {
        let state = self.lock();
        if let (true, Some(Ok(Some(_)))) = (state.abandoned, &state.outcome)
            && let Some(shared) = self.shared.upgrade()
        {
            shared.latest_state_digest.last().inspect(|digest| digest.discard());
            shared.routes.events.push([Item::Event(crate::Event::StateDiscarded)]);
        }
    }
}

impl ChunkQueue {
    fn lock(&self) -> MutexGuard<'_, QueueState> {
        // No code that can panic leaves the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, update: impl FnOnce(&mut QueueState)) {
        let mut state = self.lock();
        update(&mut state);
        let reader = state.reader.take();
        drop(state);
        self.not_full.notify_all();
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Starts a new attempt and discards all queued chunks.
    pub(crate) fn begin_attempt(&self, attempt: u64, provider: Uuid) {
        self.update(|s| {
            s.items.clear();
            (s.bytes, s.attempt) = (0, attempt);
            s.items.push_back(QueueItem::Begins { attempt, provider });
        });
    }

    pub(crate) fn push_chunk(&self, bytes: Bytes) {
        self.update(|s| {
            s.bytes += bytes.len();
            s.items.push_back(QueueItem::Bytes(bytes));
        });
    }

    pub(crate) fn push_end(&self) {
        self.update(|s| s.items.push_back(QueueItem::Ends));
    }

    /// Records the result of the operation. A state that arrived in one message is queued as a
    /// single chunk.
    pub(crate) fn close(&self, outcome: Fetched) {
        self.update(|s| {
            if let Ok(Some(FetchedState { provider, state: Some(bytes), .. })) = &outcome {
                s.items.push_back(QueueItem::Begins { attempt: 0, provider: *provider });
                s.items.push_back(QueueItem::Bytes(bytes.clone()));
            }
            s.outcome.get_or_insert(outcome);
        });
    }

    /// Fails the transfer because the driver is stopping.
    pub(crate) fn shut(&self) {
        self.close(Err(StateFailure { end: StateEnd::Closed, tried: Vec::new() }));
    }

    /// Returns `true` if further data from this attempt is no longer needed.
    pub(super) fn is_over(&self, attempt: u64) -> bool {
        self.lock().is_over(attempt)
    }

    /// Queues a chunk from a socket, or the end of the state for `None`. Blocks until fewer than
    /// `limit` bytes are queued. Returns `false` if the attempt is over.
    pub(super) fn push_blocking(&self, attempt: u64, bytes: Option<Bytes>, limit: usize) -> bool {
        let waits = |s: &mut QueueState| !s.is_over(attempt) && s.bytes >= limit;
        let state = self.not_full.wait_while(self.lock(), waits);
        let state = state.unwrap_or_else(PoisonError::into_inner);
        if state.is_over(attempt) {
            return false;
        }
        drop(state);
        match bytes {
            Some(bytes) => self.push_chunk(bytes),
            None => self.push_end(),
        }
        true
    }
}

/// Reads another member's state as a stream of chunks.
///
/// The state is complete, and consistent with the next item of [`Events`](crate::Events), when
/// [`StateReader::next`] returns `None`. Until then, the transfer may restart with another
/// provider, and `Events` yields nothing new.
///
/// The provider sends only as fast as the reader reads, so a state of any size needs little memory.
/// Dropping the reader cancels the transfer. If the transfer had already completed,
/// [`Event::StateDiscarded`](crate::Event::StateDiscarded) is raised.
#[derive(Debug)]
pub struct StateReader {
    shared: Arc<Shared>,
    chunk_queue: Arc<ChunkQueue>,
    op: OpId,
    attempt: u64,
    provider: Option<Address>,
    /// Bytes returned to the application in the current attempt. The last chunk counts as read only
    /// at the next call to `next`, because the application may still be processing it.
    returned: u64,
    /// The value of `returned` that was last reported to the stack.
    reported: u64,
    /// Bytes returned in all attempts.
    total: u64,
    /// Accumulates the state for [`StateReader::read_to_end`].
    assembled: Option<Collected>,
    finished: bool,
}

/// A state that is being assembled from chunks.
#[derive(Debug)]
enum Collected {
    Partial(BytesMut),
    All(Bytes),
}

impl StateReader {
    /// Submits a state request.
    pub(crate) fn request(
        shared: &Arc<Shared>,
        from: Option<Address>,
        timeout: Duration,
    ) -> Result<Self, StateError> {
        let (state, not_full) = Default::default();
        let chunk_queue = Arc::new(ChunkQueue { state, not_full, shared: Arc::downgrade(shared) });
        let from = from.map(|a| a.0);
        let deadline = shared.clock.now() + timeout;
        let op = shared.commands.next_op();
        let call = FetchState { op, from, timeout };
        let request = Request::FetchState { call, deadline, chunk_queue: Arc::clone(&chunk_queue) };
        if !shared.commands.submit(request, Caller::OnlyQueues) {
            return Err(StateError::Closed);
        }
        Ok(Self {
            shared: Arc::clone(shared),
            chunk_queue,
            op,
            attempt: 0,
            provider: None,
            returned: 0,
            reported: 0,
            total: 0,
            assembled: None,
            finished: false,
        })
    }

    /// Waits for the next part of the state.
    ///
    /// Returns `None` when the state is complete. It also returns `None` if there is no state,
    /// because this is the first member or the provider's state is absent;
    /// [`StateReader::provider`] is then `None` too. A chunk counts as read when this method is
    /// called again.
    ///
    /// # Errors
    /// Returns a [`StateError`] if the transfer fails.
    ///
    /// # Cancel safety
    /// This method is cancel safe. A part is removed from the queue only when it is returned.
    pub async fn next(&mut self) -> Result<Option<StatePart>, StateError> {
        std::future::poll_fn(|cx| coop::poll_budgeted(cx, |cx| self.poll_part(cx))).await
    }

    /// Returns the current provider.
    #[must_use]
    pub fn provider(&self) -> Option<Address> {
        self.provider
    }

    /// Returns the number of bytes read from the current provider.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.returned
    }

    /// Returns the total number of bytes read, including those of failed attempts.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.total
    }

    /// Reads the whole state, as returned by [`Channel::fetch_state`](crate::Channel::fetch_state).
    pub(crate) async fn read_to_end(mut self) -> Result<Option<State>, StateError> {
        self.assembled = Some(Collected::Partial(BytesMut::new()));
        let mut last_chunk: Option<Bytes> = None;
        while let Some(part) = self.next().await? {
            last_chunk = match part {
                StatePart::Begins(_) => None,
                StatePart::Bytes(bytes) => Some(bytes),
            };
        }
        let Some(provider) = self.provider else { return Ok(None) };
        let bytes = match self.assembled.take() {
            Some(Collected::All(all)) => all,
            // The state arrived in one message.
            Some(Collected::Partial(_)) | None => last_chunk.unwrap_or_default(),
        };
        Ok(Some(State { provider, bytes }))
    }

    fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<StatePart>, StateError>> {
        if self.finished {
            return Poll::Ready(Ok(None));
        }
        loop {
            let mut state = self.chunk_queue.lock();
            let Some(item) = state.items.pop_front() else {
                if let Some(outcome) = state.outcome.clone() {
                    drop(state);
                    self.finished = true;
                    let shared = &self.shared;
                    return Poll::Ready(match outcome {
                        Ok(_) => Ok(None),
                        Err(failure) => Err(StateError::from_core(failure, shared)),
                    });
                }
                state.reader = Some(cx.waker().clone());
                drop(state);
                self.report();
                return Poll::Pending;
            };
            if let QueueItem::Bytes(b) = &item {
                state.bytes = state.bytes.saturating_sub(b.len());
            }
            drop(state);
            self.chunk_queue.not_full.notify_all();
            if self.returned - self.reported >= REPORT_THRESHOLD {
                self.report();
            }
            match item {
                QueueItem::Begins { attempt, provider } => {
                    (self.attempt, self.returned, self.reported) = (attempt, 0, 0);
                    self.provider = Some(Address(provider));
                    if let Some(collected) = &mut self.assembled {
                        *collected = Collected::Partial(BytesMut::new());
                    }
                    return Poll::Ready(Ok(Some(StatePart::Begins(Address(provider)))));
                }
                QueueItem::Bytes(b) => {
                    self.returned += b.len() as u64;
                    self.total += b.len() as u64;
                    // Attempt 0 denotes a state that arrived in one message. It is a single chunk,
                    // so it need not be copied into the assembly buffer.
                    if let (Some(Collected::Partial(partial)), 1..) =
                        (&mut self.assembled, self.attempt)
                    {
                        partial.extend_from_slice(&b);
                    }
                    return Poll::Ready(Ok(Some(StatePart::Bytes(b))));
                }
                QueueItem::Ends => {
                    let assembled = match self.assembled.take() {
                        Some(Collected::Partial(partial)) => Some(partial.freeze()),
                        Some(Collected::All(all)) => Some(all),
                        None => None,
                    };
                    self.assembled = assembled.clone().map(Collected::All);
                    let take = self.taken(Taken::All);
                    self.shared.commands.push(Request::TakeState { take, assembled });
                }
            }
        }
    }

    /// Builds the command that reports the reader's progress in the current attempt.
    fn taken(&self, taken: Taken) -> TakeState {
        TakeState { op: self.op, attempt: self.attempt, taken }
    }

    /// Reports all previously returned bytes as read.
    fn report(&mut self) {
        if self.returned > self.reported {
            self.reported = self.returned;
            let take = self.taken(Taken::Bytes(self.returned));
            self.shared.commands.push(Request::Command(Command::TakeState(take)));
        }
    }
}

impl Drop for StateReader {
    fn drop(&mut self) {
        if !self.finished {
            self.chunk_queue.update(|s| s.abandoned = true);
            self.shared.commands.push(Request::Command(Command::Cancel(self.op)));
        }
    }
}
