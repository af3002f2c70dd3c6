//! The command queue, which carries requests from the application to the driver.
//!
//! The same lock protects the [`SendWindows`]. Checking that a message fits its window and queueing
//! it are therefore one atomic step.

mod replies;
mod request;

pub(crate) use self::replies::{Replies, Reply};
pub(crate) use self::request::{Charge, Request};

use super::lender::Lender;
use crate::Address;
use bytes::Bytes;
use rgroups_core::Consumed;
use rgroups_core::node::{QueueId, SendWindows, WindowUpdate, send_cost};
use rgroups_core::types::message_batch::plain_payload;
use rgroups_core::{
    Command, MessageBatch, MessageRun, OpId, OpResult, SendRefusal, Time, Uuid, wire,
};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use tokio::sync::oneshot;

/// Size of the command queue, in bytes, above which a send no longer returns as soon as it is
/// queued, but waits until the stack has accepted it. Credit already limits the bytes queued per
/// destination, so only traffic without flow control or to many destinations reaches this size.
const LIMIT: u64 = 8_000_000;
/// Maximum cost of a run, in bytes. Once a run reaches it, the next message starts a new one.
const MAX_RUN_COST: u64 = 256_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Open,
    /// Sends and operations are refused; the driver still takes other requests.
    Closing,
    /// The driver has ended.
    Closed,
}

#[derive(Debug)]
struct State {
    requests: VecDeque<Request>,
    bytes: u64,
    phase: Phase,
    windows: SendWindows,
    /// While the member is lent to a runtime: its lender, and the waker of its task.
    borrower: Option<(Arc<Lender>, Waker)>,
    /// The consumed bytes that are queued without the driver having been woken.
    unannounced_bytes: u64,
}

/// The requests that the driver has not taken yet.
#[derive(Debug)]
pub(crate) struct CommandQueue {
    local: Uuid,
    state: Mutex<State>,
    next_op: AtomicU64,
    /// Whether the driver is waiting and must be woken for a new request.
    asleep: AtomicBool,
    waker: Waker,
    pub(crate) replies: Replies,
}

/// The outcome of [`CommandQueue::attempt`].
#[derive(Debug)]
pub(crate) enum Attempt {
    /// The message was queued.
    Admitted,
    /// The message has to wait for credit, from this member if it is known.
    NoCredit(wire::Message, Option<Address>),
    /// The message must be submitted as an operation that waits for the stack's result. Either the
    /// queue exceeds [`LIMIT`], or the message bypasses flow control but the stack is currently
    /// holding back all sends to its destination.
    Congested(wire::Message),
    Closed,
}

/// Whether the caller may run the turn for its own request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// An `async` method, which holds no lock that a turn could need.
    MayRunTurn,
    OnlyQueues,
}

/// Cancels an operation unless it has completed.
struct CancelOnDrop<'a>(&'a CommandQueue, Option<OpId>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(op) = self.1 {
            self.0.push(Request::Command(Command::Cancel(op)));
        }
    }
}

impl CommandQueue {
    /// `waker` interrupts the driver's wait.
    pub(crate) fn new(local: Uuid, waker: Waker) -> Self {
        let windows = SendWindows::default();
        let state = State {
            requests: VecDeque::new(),
            bytes: 0,
            phase: Phase::Open,
            windows,
            borrower: None,
            unannounced_bytes: 0,
        };
        Self {
            local,
            state: Mutex::new(state),
            next_op: AtomicU64::new(1),
            asleep: AtomicBool::new(false),
            waker,
            replies: Replies::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Releases the lock, and wakes the driver if it sleeps.
    fn notify(&self, state: MutexGuard<'_, State>, caller: Caller) {
        // Check with a plain load first, which avoids the more expensive atomic swap in the common
        // case that the driver is already awake.
        if !self.is_asleep() || !self.asleep.swap(false, Ordering::AcqRel) {
            return;
        }
        let borrower = state.borrower.clone();
        drop(state);
        match borrower {
            Some((lender, _)) if caller == Caller::MayRunTurn && lender.sender_turn() => {}
            Some((_, task)) => task.wake(),
            None => self.waker.wake_by_ref(),
        }
    }

    /// Directs the wakeups to the task that has borrowed the member, or back to its thread.
    pub(super) fn set_borrower(&self, borrower: Option<(Arc<Lender>, Waker)>) {
        self.lock().borrower = borrower;
    }

    /// Returns whether the driver sleeps and has not been woken.
    pub(super) fn is_asleep(&self) -> bool {
        self.asleep.load(Ordering::Acquire)
    }

    /// Reports consumed messages. A lent member has a turn every few milliseconds anyway, so it is
    /// woken only if a sender waits for the report or `threshold` bytes have accumulated.
    pub(crate) fn push_consumed(&self, consumed: &[Consumed], threshold: u64, caller: Caller) {
        let mut state = self.lock();
        if state.phase == Phase::Closed {
            return;
        }
        let is_awaited = consumed.iter().any(|c| c.rsvp || c.reassembled.is_some());
        state.unannounced_bytes += consumed.iter().map(|c| c.bytes).sum::<u64>();
        for one in consumed {
            let is_merged = match state.requests.back_mut() {
                Some(Request::Consumed(last)) => last.absorb(one),
                _ => false,
            };
            if !is_merged {
                state.requests.push_back(Request::Consumed(*one));
            }
        }
        if is_awaited || state.borrower.is_none() || state.unannounced_bytes >= threshold {
            self.notify(state, caller);
        }
    }

    /// Queues a message if it fits its send window. With `oversize`, which only the synchronous `try_send` uses, a message that is larger than
    /// the window can ever be is admitted too (see [`SendWindows::admit`]). `QueueId::Free` is the
    /// queue of messages without flow control.
    pub(crate) fn attempt(
        &self,
        (queue, cost): Charge,
        mut message: wire::Message,
        oversize: bool,
    ) -> Attempt {
        let mut state = self.lock();
        if state.phase != Phase::Open {
            return Attempt::Closed;
        }
        let dest = || message.dest.as_ref().and_then(wire::Address::uuid);
        if state.bytes > LIMIT || queue == QueueId::Free && state.windows.is_held(dest()) {
            return Attempt::Congested(message);
        }
        if let Err(by) = state.windows.admit(queue, cost, oversize) {
            return Attempt::NoCredit(message, by.map(Address));
        }
        state.bytes += cost;
        match plain_payload(&mut message) {
            Some((dest, payload)) => {
                state.push_plain(self.local, dest, std::mem::take(payload), (queue, cost))
            }
            None => {
                let batch = MessageBatch::outgoing(self.local, message);
                state.requests.push_back(Request::Messages(batch, (queue, cost)));
            }
        }
        self.notify(state, if oversize { Caller::OnlyQueues } else { Caller::MayRunTurn });
        Attempt::Admitted
    }

    /// Like [`CommandQueue::attempt`] for a plain multicast. Takes `payload` if it is admitted.
    pub(crate) fn attempt_plain(&self, payload: &mut Bytes) -> bool {
        let cost = send_cost(payload.len());
        let mut state = self.lock();
        let open = state.phase == Phase::Open && state.bytes <= LIMIT;
        if !open || state.windows.admit(QueueId::Multicast, cost, false).is_err() {
            return false;
        }
        state.bytes += cost;
        state.push_plain(self.local, None, std::mem::take(payload), (QueueId::Multicast, cost));
        self.notify(state, Caller::MayRunTurn);
        true
    }

    /// Returns a new operation id.
    pub(crate) fn next_op(&self) -> OpId {
        OpId(self.next_op.fetch_add(1, Ordering::Relaxed))
    }

    /// Queues `command`, which must carry the id `op`, and waits for its result. Dropping the
    /// future cancels the operation.
    pub(crate) async fn call(
        &self,
        op: OpId,
        command: Command,
        deadline: Option<Time>,
        charge: Option<Charge>,
    ) -> OpResult {
        let (reply, result) = oneshot::channel();
        // A task is about to yield its thread to the member's task. Running the turn for a send here
        // could wake the caller's own task with its loopback, which makes tokio wake another worker.
        let may_wake_itself =
            matches!(command, Command::Send(_)) && tokio::task::try_id().is_some();
        let caller = if may_wake_itself { Caller::OnlyQueues } else { Caller::MayRunTurn };
        self.submit(Request::Operation { op, command, deadline, charge, reply }, caller);
        let mut cancel = CancelOnDrop(self, Some(op));
        let result = result.await;
        cancel.1 = None;
        self.replies.deliver_all();
        result.unwrap_or(OpResult::Refused(SendRefusal::Closed))
    }

    /// Queues a request that starts an operation. Returns false if the channel is closing.
    pub(crate) fn submit(&self, request: Request, caller: Caller) -> bool {
        let mut state = self.lock();
        if state.phase != Phase::Open {
            return false;
        }
        if let Request::Operation { charge: Some((queue, cost)), .. } = request {
            state.windows.enqueue_waiting(queue, cost);
            state.bytes += cost;
        }
        state.requests.push_back(request);
        self.notify(state, caller);
        true
    }

    /// Queues a request, even while the channel is closing. Returns false if the driver has ended.
    #[inline]
    pub(crate) fn push(&self, request: Request) -> bool {
        self.push_as(request, Caller::OnlyQueues)
    }

    /// Like [`CommandQueue::push`], for a caller that may be able to run the turn.
    pub(crate) fn push_as(&self, request: Request, caller: Caller) -> bool {
        let mut state = self.lock();
        if state.phase == Phase::Closed {
            return false;
        }
        state.requests.push_back(request);
        self.notify(state, caller);
        true
    }

    /// Refuses further sends and asks the driver to leave. Idempotent.
    pub(crate) fn close(&self) {
        let mut state = self.lock();
        if state.phase == Phase::Open {
            state.phase = Phase::Closing;
            state.requests.push_back(Request::Command(Command::Disconnect));
            self.notify(state, Caller::OnlyQueues);
        }
    }

    /// Returns the bytes that a queue admits now, and the member that limits it.
    pub(crate) fn window(&self, queue: QueueId) -> (u64, Option<Address>) {
        let (bytes, limited_by) = self.lock().windows.available(queue);
        (bytes, limited_by.map(Address))
    }

    pub(crate) fn is_open(&self) -> bool {
        self.lock().phase == Phase::Open
    }

    /// Returns the cost of the queued messages, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.lock().bytes
    }

    /// Announces that the driver is about to sleep. Returns false if requests are queued.
    pub(super) fn may_sleep(&self) -> bool {
        self.asleep.store(true, Ordering::SeqCst);
        // No wakeup is lost: a request pushed before this lock is taken is seen here, and a push
        // after it sees `asleep` and wakes the driver.
        let idle = self.lock().requests.is_empty();
        if !idle {
            self.asleep.store(false, Ordering::Release);
        }
        idle
    }

    /// Announces that the driver is running and needs no wakeup.
    pub(super) fn awake(&self) {
        self.asleep.store(false, Ordering::Release);
    }

    /// Moves up to `limit` requests to `taken`, and stops once they cost `limit_bytes`. Returns the
    /// number of requests left.
    pub(crate) fn take(&self, limit_bytes: u64, limit: usize, taken: &mut Vec<Request>) -> usize {
        let mut bytes = 0;
        let mut state = self.lock();
        state.unannounced_bytes = 0;
        while taken.len() < limit && bytes < limit_bytes {
            let Some(request) = state.requests.pop_front() else { break };
            if let Request::Messages(_, (queue, cost))
            | Request::Operation { charge: Some((queue, cost)), .. } = request
            {
                bytes += cost;
                state.windows.submitted(queue, cost);
            }
            taken.push(request);
        }
        state.bytes = state.bytes.saturating_sub(bytes);
        state.requests.len()
    }

    /// Stores the stack's current send capacity in the send windows, where senders see it. The
    /// driver calls this at the end of each turn.
    pub(super) fn publish(&self, updates: impl IntoIterator<Item = WindowUpdate>) {
        let mut state = self.lock();
        updates.into_iter().for_each(|update| state.windows.update(update));
    }

    /// Drops the send windows of departed members.
    pub(super) fn install(&self, view: &rgroups_core::View) {
        self.lock().windows.install(view);
    }

    /// Drops the queued requests, which completes their operations as closed.
    pub(super) fn shut(&self) {
        let mut state = self.lock();
        state.phase = Phase::Closed;
        state.bytes = 0;
        let requests = std::mem::take(&mut state.requests);
        drop(state);
        drop(requests);
    }
}

impl State {
    /// Appends a plain message to the run at the end of the queue, or starts a run.
    fn push_plain(
        &mut self,
        local: Uuid,
        dest: Option<Uuid>,
        payload: Bytes,
        (queue, cost): Charge,
    ) {
        if let Some(Request::Messages(MessageBatch::Run(run), (_, total))) =
            self.requests.back_mut()
            && *total < MAX_RUN_COST
            && run.to() == dest
        {
            run.payloads.push(payload);
            *total += cost;
            return;
        }
        let run = MessageBatch::Run(MessageRun::sent_to(local, dest, [payload].into()));
        self.requests.push_back(Request::Messages(run, (queue, cost)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll};

    fn flush(queue: &CommandQueue) -> impl Future<Output = OpResult> {
        let op = queue.next_op();
        queue.call(op, Command::Flush { op, timeout: None }, None, None)
    }

    #[test]
    fn shutting_the_queue_completes_waiting_operations() {
        let queue = CommandQueue::new(Uuid::new(1, 1), Waker::noop().clone());
        let (mut call, cx) = (pin!(flush(&queue)), &mut Context::from_waker(Waker::noop()));
        assert!(call.as_mut().poll(cx).is_pending());
        queue.shut();
        assert_eq!(call.poll(cx), Poll::Ready(OpResult::Refused(SendRefusal::Closed)));
        let attempt = queue.attempt((QueueId::Free, 1), wire::Message::default(), false);
        assert!(matches!(attempt, Attempt::Closed));
    }

    #[test]
    fn dropping_a_waiting_operation_cancels_it() {
        let queue = CommandQueue::new(Uuid::new(1, 1), Waker::noop().clone());
        assert!(pin!(flush(&queue)).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let mut requests = Vec::new();
        queue.take(u64::MAX, usize::MAX, &mut requests);
        assert!(matches!(requests[..], [_, Request::Command(Command::Cancel(OpId(1)))]));
    }
}
