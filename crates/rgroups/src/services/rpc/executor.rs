//! Runs the [`Scheduler`] of a member, and carries out its decisions.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use rgroups_core::Time;

use super::request::Accepted;
use super::scheduler::{Decision, Scheduler};
use super::workers::Workers;
use crate::channel::Owner;
use crate::driver::shared::Shared;

/// Where and in which order the handlers of a member run.
#[derive(Debug)]
pub(super) struct Executor {
    pub(super) shared: Arc<Shared>,
    pub(super) owner: Weak<Owner>,
    /// Whether handlers start on the driver's thread.
    pub(super) inline: bool,
    /// Whether each caller's requests run one at a time.
    pub(super) in_order: bool,
    pub(super) workers: Workers,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    scheduler: Scheduler<Accepted>,
    /// Whether a thread is in [`Executor::execute`], and so will see any new decision. This also keeps
    /// requests that end at once from starting their successors recursively.
    is_executing: bool,
}

impl Executor {
    pub(super) fn new(owner: &Arc<Owner>, inline: bool, in_order: bool) -> Self {
        Self {
            shared: Arc::clone(&owner.shared),
            owner: Arc::downgrade(owner),
            inline,
            in_order,
            workers: Workers::default(),
            state: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the scheduler. The resulting decisions wait for [`Executor::execute`].
    pub(super) fn schedule<R>(
        &self,
        change: impl FnOnce(&mut Scheduler<Accepted>, Time) -> R,
    ) -> R {
        change(&mut self.lock().scheduler, self.shared.clock.now())
    }

    /// Starts or refuses the requests that have been decided. With `inline`, their handlers start on
    /// this thread.
    pub(super) fn execute(&self, inline: bool) {
        let mut state = self.lock();
        if std::mem::replace(&mut state.is_executing, true) {
            return;
        }
        while let Some((request, decision)) = state.scheduler.poll() {
            drop(state);
            match decision {
                Decision::Start(slots) => request.start(slots, inline),
                Decision::Refuse(refusal) => request.refuse(refusal),
            }
            state = self.lock();
        }
        state.is_executing = false;
    }

    /// Refuses the request with this id if it is still waiting at `at`.
    pub(super) fn refuse_as_busy_at(self: &Arc<Self>, id: u64, at: Time) {
        let executor = Arc::clone(self);
        self.shared.tasks.spawn(Box::pin(async move {
            executor.shared.clock.sleep_until(at).await;
            executor.update(|scheduler, now| scheduler.refuse_as_busy(id, now));
        }));
    }

    /// Changes the scheduler, and carries out the resulting decisions.
    pub(super) fn update(&self, change: impl FnOnce(&mut Scheduler<Accepted>, Time)) {
        self.schedule(change);
        self.execute(false);
    }
}
