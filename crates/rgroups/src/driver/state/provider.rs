//! The provider side of state transfer.
//!
//! In every transfer mode, the steps of a response reach the stack through the command queue.

use super::socket::SocketWriter;
use super::{TransferMode, socket};
use crate::coop;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::types::error::SendError;
use crate::{Address, StateError};
use bytes::{Bytes, BytesMut};
use rgroups_core::stack::app::{AnswerState, StateAnswer};
use rgroups_core::{Command, OpResult, Uuid};
use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

/// The number of buffered bytes at which a state writer or socket reader waits.
pub(super) const MAX_BUFFERED: u64 = 512_000;

/// Another member's request for this member's state.
///
/// The state must reflect all events before this one and none after it, so serialise it or take a
/// snapshot before reading the next event. It can be sent later, from any task.
///
/// Dropping the last clone without responding refuses the request, and the requester tries another
/// member.
#[derive(Clone)]
pub struct StateResponder {
    inner: Arc<PendingRequest>,
}

#[derive(Clone)]
pub(super) struct RequestHandle {
    pub(super) shared: Arc<Shared>,
    pub(super) request: u64,
    /// The requester.
    pub(super) by: Address,
}

struct PendingRequest {
    handle: RequestHandle,
    responded: AtomicBool,
}

impl StateResponder {
    pub(crate) fn new(shared: Arc<Shared>, request: u64, by: Uuid) -> Self {
        let handle = RequestHandle { shared, request, by: Address(by) };
        Self { inner: Arc::new(PendingRequest { handle, responded: AtomicBool::new(false) }) }
    }

    /// Returns the member that requests the state.
    #[must_use]
    pub fn requester(&self) -> Address {
        self.inner.handle.by
    }

    /// Sends the whole state.
    ///
    /// As with [`Channel::send`](crate::Channel::send), `Ok` means that flow control has accepted
    /// the state. With STATE or STATE_SOCK it means that all of it has been sent.
    ///
    /// # Errors
    /// Returns [`SendError::NotMember`] if the requester has left or has already received a
    /// response.
    ///
    /// With STATE_TRANSFER, a state is limited to about 2 GB (64 kB over UDP without
    /// fragmentation). A larger one is refused, and the requester receives the reason.
    ///
    /// # Cancel safety
    /// Dropping the future before flow control has accepted the state refuses the request.
    pub async fn send(self, state: impl Into<Bytes>) -> Result<(), SendError> {
        let state = state.into();
        if let TransferMode::Socket(_) = self.inner.handle.shared.transfer_mode {
            let by = self.requester();
            let not_sent = |e| match e {
                StateError::Closed => SendError::Closed,
                _ => SendError::NotMember(by),
            };
            let mut writer = self.stream();
            writer.write(state).await.map_err(not_sent)?;
            return writer.finish().await.map_err(not_sent);
        }
        self.inner.responded.store(true, Ordering::Relaxed);
        match self.inner.handle.respond_and_wait(StateAnswer::Whole(Some(state))).await {
            Some(OpResult::Refused(r)) => Err(crate::types::error::refusal(r)),
            Some(_) => Ok(()),
            None => Err(SendError::Closed),
        }
    }

    /// Returns a writer that sends the state in chunks.
    ///
    /// With STATE or STATE_SOCK, each chunk is sent as soon as the requester has capacity for it,
    /// so the state may be larger than memory. With STATE_TRANSFER, the chunks are buffered and
    /// sent as one message.
    pub fn stream(self) -> StateWriter {
        self.inner.responded.store(true, Ordering::Relaxed);
        let handle = self.inner.handle.clone();
        let sink = match &handle.shared.transfer_mode {
            TransferMode::Whole => Sink::Whole,
            TransferMode::Parts { size } => {
                let progress = Arc::new(SendProgress::default());
                let begins = StateAnswer::Begins { socket: None };
                let (answer, for_driver) = (handle.answer(begins), Arc::clone(&progress));
                handle.shared.commands.push(Request::ProvideState { answer, progress: for_driver });
                Sink::Parts { progress, size: *size }
            }
            TransferMode::Socket(settings) => {
                let progress = Arc::new(SendProgress::default());
                let conn = socket::offer(&handle, settings, Arc::clone(&progress));
                Sink::Socket { progress, conn }
            }
        };
        let buffer = BytesMut::new();
        StateWriter { handle, sink, buffer, accepted: 0, finished: false }
    }

    /// Refuses the request with a reason. The requester then tries another member.
    pub fn refuse(self, reason: impl AsRef<str>) {
        self.inner.refuse(reason.as_ref());
    }
}

impl RequestHandle {
    pub(super) fn answer(&self, answer: StateAnswer) -> AnswerState {
        AnswerState { op: None, request: self.request, to: self.by.0, answer }
    }

    pub(super) fn respond(&self, answer: StateAnswer) {
        let answer = self.answer(answer);
        self.shared.commands.push(Request::Command(Command::AnswerState(answer)));
    }

    /// Submits a response and waits for its result. Returns `None` if the channel is closed.
    async fn respond_and_wait(&self, answer: StateAnswer) -> Option<OpResult> {
        let op = self.shared.commands.next_op();
        let command = Command::AnswerState(AnswerState { op: Some(op), ..self.answer(answer) });
        let result = self.shared.commands.call(op, command, None, None, None).await;
        (result != OpResult::Refused(rgroups_core::SendRefusal::Closed)).then_some(result)
    }
}

impl PendingRequest {
    fn refuse(&self, reason: &str) {
        if !self.responded.swap(true, Ordering::Relaxed) {
            self.handle.respond(StateAnswer::Refused(reason.into()));
        }
    }
}

impl Drop for PendingRequest {
    fn drop(&mut self) {
        self.refuse("its application did not respond to Event::StateRequested");
    }
}

impl fmt::Debug for StateResponder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = self.requester();
        f.debug_struct("StateResponder").field("requester", &by).finish_non_exhaustive()
    }
}

impl PartialEq for StateResponder {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }
}

/// Reports to a [`StateWriter`] how many bytes have been sent, or that the transfer was aborted.
#[derive(Debug, Default)]
pub(crate) struct SendProgress {
    state: Mutex<ProgressState>,
}

#[derive(Debug, Default)]
struct ProgressState {
    sent: u64,
    /// The reason for which the transfer was aborted, if it was.
    abort: Option<Arc<str>>,
    writer: Option<Waker>,
}

impl SendProgress {
    fn lock(&self) -> MutexGuard<'_, ProgressState> {
        // No code that can panic leaves the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, update: impl FnOnce(&mut ProgressState)) {
        let mut state = self.lock();
        update(&mut state);
        let writer = state.writer.take();
        drop(state);
        if let Some(writer) = writer {
            writer.wake();
        }
    }

    /// Records the total number of bytes sent.
    pub(crate) fn record_sent(&self, bytes: u64) {
        self.update(|s| s.sent = s.sent.max(bytes));
    }

    /// Aborts the transfer. The first reason is kept.
    pub(crate) fn abort(&self, reason: Arc<str>) {
        self.update(|s| {
            s.abort.get_or_insert(reason);
        });
    }

    pub(super) fn abort_reason(&self) -> Option<Arc<str>> {
        self.lock().abort.clone()
    }
}

/// The destination of a writer's chunks.
enum Sink {
    Whole,
    Parts { progress: Arc<SendProgress>, size: usize },
    Socket { progress: Arc<SendProgress>, conn: SocketWriter },
}

/// Streams the state to a requester. Created by [`StateResponder::stream`].
///
/// If the writer is dropped without [`StateWriter::finish`], the transfer is aborted and the
/// requester tries another member.
#[must_use = "the state is complete only after finish()"]
pub struct StateWriter {
    handle: RequestHandle,
    sink: Sink,
    /// Coalesces small writes.
    buffer: BytesMut,
    /// Bytes passed to the sink so far.
    accepted: u64,
    finished: bool,
}

impl StateWriter {
    /// Returns the member that requests the state.
    #[must_use]
    pub fn requester(&self) -> Address {
        self.handle.by
    }

    /// Returns the number of bytes written so far.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.accepted + self.buffer.len() as u64
    }

    /// Appends bytes to the state. Waits if the requester reads more slowly than this member
    /// writes.
    ///
    /// # Errors
    /// Returns [`StateError::Aborted`] if the requester has left or cancelled the transfer, and
    /// [`StateError::Closed`] if the channel is closed. Stop writing in either case.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. If the future is dropped, the bytes may or may not be part
    /// of the state, so drop the writer too.
    pub async fn write(&mut self, bytes: impl Into<Bytes>) -> Result<(), StateError> {
        let bytes = bytes.into();
        coop::consume_budget().await;
        let min_chunk = match &self.sink {
            Sink::Whole => usize::MAX,
            Sink::Parts { size, .. } => *size,
            Sink::Socket { conn, .. } => conn.buffer,
        };
        if self.buffer.len() + bytes.len() < min_chunk {
            self.buffer.extend_from_slice(&bytes);
            return Ok(());
        }
        self.flush().await?;
        self.send_chunk(bytes).await
    }

    /// Completes the state and waits until all of it has been sent.
    ///
    /// The requester may not have read it yet, and may still switch to another provider if it loses
    /// contact first.
    ///
    /// # Errors
    /// Returns the same errors as [`StateWriter::write`].
    pub async fn finish(mut self) -> Result<(), StateError> {
        if let Sink::Whole = self.sink {
            self.finished = true;
            let whole = std::mem::take(&mut self.buffer).freeze();
            return self
                .to_result(self.handle.respond_and_wait(StateAnswer::Whole(Some(whole))).await);
        }
        self.flush().await?;
        if let Sink::Socket { conn, .. } = &mut self.sink {
            conn.finish().await;
        }
        if let Some(reason) = self.progress().and_then(SendProgress::abort_reason) {
            return Err(self.abort_error(&reason));
        }
        let result = self.handle.respond_and_wait(StateAnswer::Ends).await;
        self.finished = true;
        self.to_result(result)
    }

    /// Aborts the transfer with a reason. The requester then tries another member.
    pub fn refuse(mut self, reason: impl AsRef<str>) {
        self.finished = true;
        self.handle.respond(StateAnswer::Refused(reason.as_ref().into()));
    }

    async fn flush(&mut self) -> Result<(), StateError> {
        let rest = self.buffer.split().freeze();
        if rest.is_empty() { Ok(()) } else { self.send_chunk(rest).await }
    }

    async fn send_chunk(&mut self, bytes: Bytes) -> Result<(), StateError> {
        self.wait_for_capacity().await?;
        self.accepted += bytes.len() as u64;
        match &self.sink {
            Sink::Whole => {}
            Sink::Parts { .. } => self.handle.respond(StateAnswer::Part(bytes)),
            Sink::Socket { conn, .. } => conn.write(bytes),
        }
        Ok(())
    }

    fn progress(&self) -> Option<&SendProgress> {
        match &self.sink {
            Sink::Whole => None,
            Sink::Parts { progress, .. } | Sink::Socket { progress, .. } => Some(progress),
        }
    }

    /// Waits until fewer than [`MAX_BUFFERED`] bytes are unsent.
    async fn wait_for_capacity(&self) -> Result<(), StateError> {
        let Some(progress) = self.progress() else { return Ok(()) };
        let abort = poll_fn(|cx| {
            let mut state = progress.lock();
            if let Some(reason) = &state.abort {
                return Poll::Ready(Some(Arc::clone(reason)));
            }
            if self.accepted - state.sent.min(self.accepted) < MAX_BUFFERED {
                return Poll::Ready(None);
            }
            state.writer = Some(cx.waker().clone());
            Poll::Pending
        });
        match abort.await {
            None => Ok(()),
            Some(reason) => Err(self.abort_error(&reason)),
        }
    }

    fn abort_error(&self, reason: &str) -> StateError {
        if !self.handle.shared.commands.is_open() {
            return StateError::Closed;
        }
        let by = self.handle.shared.label(self.handle.by);
        StateError::Aborted { by, reason: reason.to_owned() }
    }

    fn to_result(&self, result: Option<OpResult>) -> Result<(), StateError> {
        match result {
            None => Err(StateError::Closed),
            Some(OpResult::Refused(reason)) => {
                let abort_reason = self.progress().and_then(SendProgress::abort_reason);
                let reason = crate::types::error::refusal(reason).to_string();
                Err(self.abort_error(abort_reason.as_deref().unwrap_or(&reason)))
            }
            Some(_) => Ok(()),
        }
    }
}

impl Drop for StateWriter {
    fn drop(&mut self) {
        if !self.finished {
            self.handle
                .respond(StateAnswer::Refused("its application aborted the transfer".into()));
        }
    }
}

impl fmt::Debug for StateWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by = self.requester();
        f.debug_struct("StateWriter").field("requester", &by).finish_non_exhaustive()
    }
}
