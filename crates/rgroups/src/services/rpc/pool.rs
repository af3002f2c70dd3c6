//! The workers of one method, and this member's calls that wait for one (docs/internals/sharing-work.md).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rgroups_core::services::rpc::{MAX_CALLS, Queueing};
use rgroups_core::{Time, Uuid, VecMap};
use tokio::sync::oneshot;

use super::adaptive_lifo::AdaptiveLifo;
use super::queue::{Deadline, Ticket};
use super::worker_window::{Room, WorkerWindow};
use crate::Address;
use crate::driver::runtime::{Clock, Spawner};

/// How often the windows are examined while calls wait. They also open as time passes.
const TICK: Duration = Duration::from_millis(25);

#[derive(Debug)]
pub(super) struct Pool {
    clock: Clock,
    tasks: Spawner,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The members that serve the method, are not draining, and are not administrative.
    workers: VecMap<Uuid, WorkerWindow>,
    /// The limit of the method in the latest call.
    limit: usize,
    /// The index of the worker that wins the next tie.
    rotation: usize,
    /// The waiting calls.
    backlog: AdaptiveLifo<oneshot::Sender<Assignment>>,
    last_ticket: Ticket,
    has_ticker: bool,
    is_closed: bool,
}

/// A worker whose window counts a request.
#[derive(Clone, Copy, Debug)]
struct Assignment {
    worker: Uuid,
    room: Room,
    at: Time,
}

/// A call's place in the order of the backlog, which it keeps across its attempts.
#[derive(Debug)]
pub(super) struct Claim {
    deadline: Deadline,
    limit: usize,
    ticket: Option<Ticket>,
}

impl Claim {
    pub(super) fn new(deadline: Deadline, limit: usize) -> Self {
        Self { deadline, limit, ticket: None }
    }
}

/// Why a call has got no worker.
#[derive(Clone, Copy, Debug)]
pub(super) enum NoWorker {
    TimedOut { workers: usize },
    BacklogFull,
    Closed,
}

/// The right to send one request to a worker. Dropping it frees the place in the worker's window.
#[derive(Debug)]
pub(super) struct Permit<'a> {
    pool: &'a Pool,
    assignment: Assignment,
    deadline: Deadline,
    end: RequestEnd,
}

#[derive(Clone, Copy, Debug)]
enum RequestEnd {
    Cancelled,
    Refused,
    Finished,
}

impl Permit<'_> {
    pub(super) fn worker(&self) -> Address {
        Address(self.assignment.worker)
    }

    pub(super) fn queueing(&self) -> Queueing {
        self.assignment.room.queueing()
    }

    /// Records that the worker has not taken the request.
    pub(super) fn refused(mut self) {
        self.end = RequestEnd::Refused;
    }

    /// Records that the request has a final result.
    pub(super) fn finished(mut self) {
        self.end = RequestEnd::Finished;
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.lock();
        let Assignment { worker, room, at } = self.assignment;
        let now = self.pool.clock.now();
        if let Some(window) = state.workers.get_mut(&worker) {
            window.finish();
            if let RequestEnd::Refused = self.end {
                window.shrink(room, at, now);
            }
        }
        if let RequestEnd::Cancelled = self.end {
            state.backlog.note_later_cancellation(self.deadline, now);
        }
        state.assign_backlog(now);
    }
}

/// A call in the backlog. Dropping it withdraws the call.
struct Waiter<'a> {
    pool: &'a Pool,
    ticket: Ticket,
    deadline: Deadline,
    assigned: oneshot::Receiver<Assignment>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut state = self.pool.lock();
        state.backlog.note_cancellation(self.ticket, self.pool.clock.now());
        state.backlog.remove(self.ticket);
        drop(state);
        if let Ok(assignment) = self.assigned.try_recv() {
            drop(self.pool.permit(assignment, self.deadline));
        }
    }
}

impl State {
    /// Chooses the worker with the best room, and among those one with the fewest pending calls.
    fn choose(&mut self, now: Time) -> Option<(Uuid, Room)> {
        let count = self.workers.len();
        let has_backlog = !self.backlog.is_empty();
        let mut best = None;
        for (index, (worker, window)) in self.workers.iter_mut().enumerate() {
            window.grow(self.limit, has_backlog, now);
            let Some(room) = window.room(now) else { continue };
            let turn = (index + count - self.rotation % count) % count;
            let candidate = (room, window.pending(), turn, *worker);
            if best.is_none_or(|best| candidate < best) {
                best = Some(candidate);
            }
        }
        let (room, _, turn, worker) = best?;
        self.rotation = (self.rotation % count + turn + 1) % count;
        Some((worker, room))
    }

    fn assign(&mut self, (worker, room): (Uuid, Room), now: Time) -> Assignment {
        if let Some(window) = self.workers.get_mut(&worker) {
            window.start(room);
        }
        Assignment { worker, room, at: now }
    }

    fn assign_backlog(&mut self, now: Time) {
        while !self.backlog.is_empty()
            && let Some(choice) = self.choose(now)
            && let Some((_, waiter)) = self.backlog.pop(now)
        {
            // A waiter leaves the backlog before it drops its receiver.
            let _ = waiter.send(self.assign(choice, now));
        }
    }
}

impl Pool {
    /// Creates a pool without workers. Callers with different `seed`s break ties differently.
    pub(super) fn new(clock: Clock, tasks: Spawner, seed: usize) -> Self {
        Self { clock, tasks, state: Mutex::new(State { rotation: seed, ..State::default() }) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn permit(&self, assignment: Assignment, deadline: Deadline) -> Permit<'_> {
        Permit { pool: self, assignment, deadline, end: RequestEnd::Cancelled }
    }

    pub(super) fn worker_count(&self) -> usize {
        self.lock().workers.len()
    }

    pub(super) fn set_workers(&self, workers: &[Uuid]) {
        let mut state = self.lock();
        state.workers.retain(|worker, _| workers.contains(worker));
        for worker in workers {
            state.workers.entry(*worker).or_insert_with(WorkerWindow::new);
        }
        state.assign_backlog(self.clock.now());
    }

    /// Fails all waiting and later calls.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        state.is_closed = true;
        state.backlog = AdaptiveLifo::default();
    }

    /// Waits until a worker has room, or until the deadline of `claim`.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        claim: &mut Claim,
    ) -> Result<Permit<'_>, NoWorker> {
        let (mut waiter, needs_ticker) = {
            let now = self.clock.now();
            let mut state = self.lock();
            if state.is_closed {
                return Err(NoWorker::Closed);
            }
            if now >= claim.deadline.at {
                return Err(NoWorker::TimedOut { workers: state.workers.len() });
            }
            state.limit = claim.limit;
            state.last_ticket += 1;
            let is_retry = claim.ticket.is_some();
            let ticket = *claim.ticket.get_or_insert(state.last_ticket);
            if state.backlog.is_empty()
                && let Some(choice) = state.choose(now)
            {
                let assignment = state.assign(choice, now);
                return Ok(self.permit(assignment, claim.deadline));
            }
            if state.backlog.len() >= MAX_CALLS && !is_retry {
                return Err(NoWorker::BacklogFull);
            }
            let (sender, assigned) = oneshot::channel();
            state.backlog.push(ticket, Some(claim.deadline), sender);
            state.assign_backlog(now);
            (
                Waiter { pool: self, ticket, deadline: claim.deadline, assigned },
                !std::mem::replace(&mut state.has_ticker, true),
            )
        };
        if needs_ticker {
            self.tasks.spawn(Box::pin(Arc::clone(self).tick_while_calls_wait()));
        }
        match self.clock.timeout_at(claim.deadline.at, &mut waiter.assigned).await {
            Some(Ok(assignment)) => Ok(self.permit(assignment, claim.deadline)),
            Some(Err(_)) => Err(NoWorker::Closed),
            None => Err(NoWorker::TimedOut { workers: self.worker_count() }),
        }
    }

    async fn tick_while_calls_wait(self: Arc<Self>) {
        loop {
            self.clock.sleep_until(self.clock.now() + TICK).await;
            let mut state = self.lock();
            state.assign_backlog(self.clock.now());
            if state.backlog.is_empty() {
                state.has_ticker = false;
                return;
            }
        }
    }
}
