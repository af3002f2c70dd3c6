//! The command queue, which carries requests from the application to the driver.
//!
//! The same lock protects the [`SendWindows`]. Checking that a message fits its window and queueing
//! it are therefore one atomic step.

mod direct_windows;
mod gate;
mod replies;
mod request;
mod route_windows;
pub(crate) mod size_limits;

pub(crate) use self::direct_windows::DirectWindows;
pub(crate) use self::gate::{Gate, Path};
pub(crate) use self::replies::{Replies, Reply};
pub(crate) use self::request::{Charge, Request, Verdict, Waiter};
pub(crate) use self::route_windows::{Dest, RouteWindows};

use self::gate::Parked;
use super::app_tasks::send_counts::SendCounts;
use super::app_tasks::task_id::TaskId;
use super::runners::lender::Lender;
use crate::Address;
#[cfg(test)]
use crate::driver::mutant::Mutant;
use crate::sync::{AtomicBool, Mutex, MutexGuard};
use bytes::Bytes;
use rgroups_core::Consumed;
use rgroups_core::node::{QueueId, SendWindows, WindowUpdate, send_cost};
#[cfg(feature = "testing")]
use rgroups_core::stack::invariants::Scope;
use rgroups_core::types::message_batch::plain_payload;
use rgroups_core::wire::route::{Route, RouteFrame};
use rgroups_core::{
    Command, MessageBatch, MessageRun, OpId, OpResult, SendRefusal, Time, Uuid, wire,
};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};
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
    gate: Gate,
    direct_windows: DirectWindows,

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
    /// Whether operations wait at the gate.
    has_parked: AtomicBool,
    /// Whether the driver is waiting and must be woken for a new request.
    asleep: AtomicBool,
    waker: Waker,
    pub(crate) replies: Replies,
    /// Written under the lock of `state`.
    pub(super) send_counts: Arc<SendCounts>,
}

/// The outcome of [`CommandQueue::attempt`].
#[derive(Debug)]
pub(crate) enum Attempt {
    /// The message was queued.
    Admitted,
    /// The message must be submitted as an operation. It waits for this member, if that is known.
    Blocked(wire::Message, Option<Address>),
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
        let Self(queue, Some(op)) = *self else { return };
        if queue.has_parked() && queue.with_gate(|gate| gate.remove(op)).is_some() {
            queue.push(Request::GateChanged);
        } else {
            queue.push(Request::Command(Command::Cancel(op)));
        }
    }
}

/// How hard [`CommandQueue::attempt`] tries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effort {
    /// The caller waits if the attempt fails. A reader in a cycle uses the reply reserve.
    Send,
    /// The caller cannot wait, so a message that might never fit the window is admitted
    /// too (see [`SendWindows::admit`]).
    Try,
    /// The driver has granted the reply reserve.
    Reserve,
}

impl CommandQueue {
    /// `waker` interrupts the driver's wait.
    pub(crate) fn new(
        local: Uuid,
        waker: Waker,
        windows: SendWindows,
        route_windows: RouteWindows,
        direct_windows: DirectWindows,
    ) -> Self {
        let state = State {
            requests: VecDeque::new(),
            bytes: 0,
            phase: Phase::Open,
            windows,
            gate: Gate { windows: route_windows, ..Gate::default() },
            direct_windows,
            borrower: None,
            unannounced_bytes: 0,
        };
        Self {
            local,
            state: Mutex::new(state),
            next_op: AtomicU64::new(1),
            has_parked: AtomicBool::new(false),
            asleep: AtomicBool::new(false),
            waker,
            replies: Replies::default(),
            send_counts: Arc::default(),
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
    pub(crate) fn push_consumed(
        &self,
        consumed: impl IntoIterator<Item = Consumed>,
        threshold: u64,
        caller: Caller,
    ) {
        let mut state = self.lock();
        if state.phase == Phase::Closed {
            return;
        }
        let mut is_awaited = false;
        for one in consumed {
            is_awaited |= one.rsvp || one.reassembled.is_some();
            state.unannounced_bytes += one.bytes;
            let is_merged = match state.requests.back_mut() {
                Some(Request::Consumed(last)) => last.absorb(&one),
                _ => false,
            };
            if !is_merged {
                state.requests.push_back(Request::Consumed(one));
            }
        }
        if is_awaited || state.borrower.is_none() || state.unannounced_bytes >= threshold {
            self.notify(state, caller);
        }
    }

    /// Queues a message if it fits its send window and its route. `QueueId::Free` is the queue of
    /// messages without flow control.
    pub(crate) fn attempt(
        &self,
        (queue, cost): Charge,
        mut message: wire::Message,
        route: &Route,
        effort: Effort,
    ) -> Attempt {
        let dest = message.dest.as_ref().and_then(wire::Address::uuid);
        if message.hints.contains(wire::Hints::DIRECT)
            && let wire::Body::Bytes(Some(payload)) = &mut message.body
        {
            return match self.attempt_direct(route, dest, payload, effort) {
                Ok(()) => Attempt::Admitted,
                Err(_) if !self.is_open() => Attempt::Closed,
                Err(by) => Attempt::Blocked(message, by.map(Address)),
            };
        }
        let mut state = self.lock();
        self.send_counts.record();
        if state.phase != Phase::Open {
            return Attempt::Closed;
        }
        let is_free = queue == QueueId::Free;
        let fits = if state.bytes > LIMIT || is_free && state.windows.is_held(dest) {
            Err(Some(self.local))
        } else if !is_free && !state.gate.is_open(route, dest, cost) {
            Err(state.gate.blockers(route, dest, cost).first().copied())
        } else {
            state.windows.admit(queue, cost, effort == Effort::Try)
        };
        if let Err(by) = fits {
            if !state.gate.take_from_reserve(dest, cost, effort) {
                if state.queue_probes() {
                    self.notify(state, Caller::OnlyQueues);
                }
                return Attempt::Blocked(message, by.map(Address));
            }
            state.windows.exceed(queue, cost);
        }
        if !is_free {
            state.gate.spend(route, dest, cost);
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
        state.queue_probes();
        self.notify(
            state,
            if effort == Effort::Try { Caller::OnlyQueues } else { Caller::MayRunTurn },
        );
        Attempt::Admitted
    }

    /// Like [`CommandQueue::attempt`] for a plain multicast. Takes `payload` if it is admitted.
    pub(crate) fn attempt_plain(&self, route: &Route, payload: &mut Bytes) -> bool {
        let cost = send_cost(payload.len());
        let mut state = self.lock();
        self.send_counts.record();
        let open = state.phase == Phase::Open
            && state.bytes <= LIMIT
            && state.gate.is_open(route, None, cost);
        if !open || state.windows.admit(QueueId::Multicast, cost, false).is_err() {
            return false;
        }
        state.bytes += cost;
        state.push_plain(self.local, None, std::mem::take(payload), (QueueId::Multicast, cost));
        state.gate.spend(route, None, cost);
        state.queue_probes();
        self.notify(state, Caller::MayRunTurn);
        true
    }

    /// Like [`CommandQueue::attempt`] for a direct message, which is a route frame. Takes `payload` if it is
    /// admitted. The error has the member that blocks it, if that is known.
    #[inline]
    pub(crate) fn attempt_direct(
        &self,
        route: &Route,
        dest: Dest,
        payload: &mut Bytes,
        effort: Effort,
    ) -> Result<(), Option<Uuid>> {
        let cost = send_cost(payload.len());
        let mut state = self.lock();
        self.send_counts.record();
        // The stack must refuse a message to a non-member.
        if state.phase != Phase::Open
            || dest.is_some_and(|to| !state.gate.windows.members.contains(&to))
        {
            return Err(None);
        }
        let fits = if state.bytes > LIMIT {
            Err(Some(self.local))
        } else if state.gate.holds_direct(route, dest) {
            Err(state.gate.blockers(route, dest, cost).first().copied())
        } else {
            state.direct_windows.admit(route, dest, cost, effort != Effort::Try)
        };
        if fits.is_err() {
            if !state.gate.take_from_reserve(dest, cost, effort) {
                return fits;
            }
            state.direct_windows.exceed(route, dest, cost);
        }
        state.bytes += cost;
        state.push_direct(self.local, route, dest, std::mem::take(payload), cost);
        let caller = if effort == Effort::Try { Caller::OnlyQueues } else { Caller::MayRunTurn };
        self.notify(state, caller);
        Ok(())
    }

    pub(super) fn with_direct_windows<R>(&self, change: impl FnOnce(&mut DirectWindows) -> R) -> R {
        change(&mut self.lock().direct_windows)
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
        path: Option<Path>,
    ) -> OpResult {
        let (reply, result) = oneshot::channel();
        // A task is about to yield its thread to the member's task. Running the turn for a send here
        // could wake the caller's own task with its loopback, which makes tokio wake another worker.
        let may_wake_itself =
            matches!(command, Command::Send(_)) && tokio::task::try_id().is_some();
        let caller = if may_wake_itself { Caller::OnlyQueues } else { Caller::MayRunTurn };
        let task = TaskId::current();
        let waiter = Waiter {
            task,
            dest: path.as_ref().map(|path| path.dest),
            is_one_way: path.as_ref().is_some_and(|path| path.is_one_way),
            direct_route: path
                .as_ref()
                .filter(|path| path.is_direct)
                .map(|path| path.route.clone()),
        };
        let request = Request::Operation { op, command, deadline, charge, waiter, reply };
        match path {
            Some(path) => self.pass_gate(
                op,
                Parked { request, path, task, deadline, since: None, is_reported: false },
                caller,
            ),
            None => {
                self.submit(request, caller);
            }
        }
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
        state.push_operation(request);
        self.notify(state, caller);
        true
    }

    /// Like [`CommandQueue::submit`], but parks the operation while its route is blocked.
    fn pass_gate(&self, op: OpId, operation: Parked, caller: Caller) {
        let mut state = self.lock();
        if state.phase != Phase::Open {
            return;
        }
        let Parked { path, task, .. } = &operation;
        let gate = &mut state.gate;
        if path.skips_gate || gate.is_open_for(path) || gate.reserve.serves(*task) {
            gate.spend_for(path);
            state.push_operation(operation.request);
        } else {
            gate.park(op, operation);
            self.has_parked.store(true, Ordering::Relaxed);
            state.requests.push_back(Request::GateChanged);
        }
        state.queue_probes();
        self.notify(state, caller);
    }

    pub(crate) fn has_parked(&self) -> bool {
        self.has_parked.load(Ordering::Relaxed)
    }

    /// Changes the gate, and queues the operations that may pass afterwards. Does not wake the driver.
    pub(super) fn with_gate<R>(&self, change: impl FnOnce(&mut Gate) -> R) -> R {
        let mut state = self.lock();
        let result = change(&mut state.gate);
        for request in state.gate.release() {
            state.push_operation(request);
        }
        state.queue_probes();
        self.has_parked.store(!state.gate.parked.is_empty(), Ordering::Relaxed);
        result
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
            state.gate.parked.clear();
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
        #[cfg(test)]
        if Mutant::SleepAnnouncedLate.is_active() {
            let idle = self.lock().requests.is_empty();
            self.asleep.store(idle, Ordering::SeqCst);
            return idle;
        }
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
                if let Request::Messages(MessageBatch::Run(run), _) = &request
                    && let Some(key) = direct_route(run)
                {
                    state.direct_windows.submitted(key, run.to(), cost);
                }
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
        self.with_gate(|gate| gate.windows.install(view));
    }

    /// Panics if the queue or its gate is inconsistent.
    #[cfg(feature = "testing")]
    pub(super) fn check_invariants(&self, scope: Scope) {
        let state = self.lock();
        let mut bytes = 0;
        for request in &state.requests {
            if let Request::Messages(_, (_, cost))
            | Request::Operation { charge: Some((_, cost)), .. } = request
            {
                bytes += cost;
            }
        }
        assert_eq!(state.bytes, bytes, "the bytes in the command queue are miscounted");
        if !state.gate.parked.is_empty() {
            assert!(self.has_parked(), "the driver is unaware of operations at the gate");
        }
        state.gate.check_invariants(scope);
    }

    /// Drops the queued requests, which completes their operations as closed.
    pub(super) fn shut(&self) {
        let mut state = self.lock();
        state.phase = Phase::Closed;
        state.bytes = 0;
        let gate = std::mem::take(&mut state.gate);
        let requests = std::mem::take(&mut state.requests);
        drop(state);
        drop((requests, gate));
    }
}

impl State {
    fn push_operation(&mut self, request: Request) {
        if let Request::Operation { charge: Some((queue, cost)), ref waiter, .. } = request {
            if waiter.is_one_way {
                self.windows.enqueue_waiting(queue, cost);
            } else {
                // Its result also waits for the receivers, which must not keep the window closed. The
                // stack keeps later messages behind it, and reports no capacity while it is blocked.
                self.windows.exceed(queue, cost);
            }
            self.bytes += cost;
        }
        self.requests.push_back(request);
    }

    /// Queues the probes that are due. Returns whether there were any.
    #[inline]
    fn queue_probes(&mut self) -> bool {
        let probes = &mut self.gate.windows.probes;
        if probes.is_empty() {
            return false;
        }
        self.requests.extend(probes.drain(..).map(|(dest, probe)| Request::Probe(dest, probe)));
        true
    }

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
            && !run.is_direct
        {
            run.payloads.push(payload);
            *total += cost;
            return;
        }
        let run = MessageBatch::Run(MessageRun::sent_to(local, dest, [payload].into()));
        self.requests.push_back(Request::Messages(run, (queue, cost)));
    }

    /// Like [`State::push_plain`], for a direct message. Such a run has one route.
    fn push_direct(&mut self, local: Uuid, route: &Route, dest: Dest, payload: Bytes, cost: u64) {
        if let Some(Request::Messages(MessageBatch::Run(run), (_, total))) =
            self.requests.back_mut()
            && *total < MAX_RUN_COST
            && direct_route(run) == Some(route.key())
            && run.to() == dest
        {
            run.payloads.push(payload);
            *total += cost;
            return;
        }
        let run =
            MessageRun { is_direct: true, ..MessageRun::sent_to(local, dest, [payload].into()) };
        self.requests.push_back(Request::Messages(MessageBatch::Run(run), (QueueId::Free, cost)));
    }
}

/// Returns the key of the route of a direct run.
#[inline]
fn direct_route(run: &MessageRun) -> Option<&[u8]> {
    let first = run.payloads.first().filter(|_| run.is_direct)?;
    Some(RouteFrame::read(first)?.route)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll};

    fn flush(queue: &CommandQueue) -> impl Future<Output = OpResult> {
        let op = queue.next_op();
        queue.call(op, Command::Flush { op, timeout: None }, None, None, None)
    }

    #[test]
    fn shutting_the_queue_completes_waiting_operations() {
        let queue = CommandQueue::new(
            Uuid::new(1, 1),
            Waker::noop().clone(),
            SendWindows::default(),
            RouteWindows::default(),
            DirectWindows::default(),
        );
        let (mut call, cx) = (pin!(flush(&queue)), &mut Context::from_waker(Waker::noop()));
        assert!(call.as_mut().poll(cx).is_pending());
        queue.shut();
        assert_eq!(call.poll(cx), Poll::Ready(OpResult::Refused(SendRefusal::Closed)));
        let attempt = queue.attempt(
            (QueueId::Free, 1),
            wire::Message::default(),
            &wire::route::RAW,
            Effort::Send,
        );
        assert!(matches!(attempt, Attempt::Closed));
    }

    #[test]
    fn dropping_a_waiting_operation_cancels_it() {
        let queue = CommandQueue::new(
            Uuid::new(1, 1),
            Waker::noop().clone(),
            SendWindows::default(),
            RouteWindows::default(),
            DirectWindows::default(),
        );
        assert!(pin!(flush(&queue)).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        let mut requests = Vec::new();
        queue.take(u64::MAX, usize::MAX, &mut requests);
        assert!(matches!(requests[..], [_, Request::Command(Command::Cancel(OpId(1)))]));
    }
}
