//! The background task that runs a job whenever its member leads an election.

use std::sync::Arc;
use std::time::Duration;

use super::{CoordinationErrorKind, Lock};
use crate::Diagnose;
use crate::coop::consume_budget;
use crate::driver::runtime::first;
use crate::log::log;
use crate::panic::contain_async;
use crate::types::diagnose::readable_debug;
use crate::watch::Watch;

/// The delay after a job's first failure. Each further failure doubles it.
const MIN_BACKOFF: Duration = Duration::from_millis(500);
/// The longest delay. A job that runs this long resets the delay.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// A background task started by [`Election::while_leader`](super::Election::while_leader). Dropping
/// the handle does not stop it.
#[derive(Debug)]
pub struct Campaign(Arc<Watch<State>>);

/// A panic of a leader's job. Returned by [`Campaign::failed`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("the leader's job panicked in term {term}: {message}")]
#[non_exhaustive]
pub struct JobFailure {
    /// The term in which the job ran.
    pub term: u64,
    /// The panic's message.
    pub message: String,
    /// The time from the failure until the member campaigns again.
    pub backoff: Duration,
}

readable_debug!(JobFailure);

impl Diagnose for JobFailure {
    fn code(&self) -> &'static str {
        "RG0916"
    }
}

#[derive(Debug)]
struct State {
    phase: Phase,
    /// The latest failure, until [`Campaign::failed`] returns it.
    failure: Option<JobFailure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    Resigning,
    Ended,
}

/// Marks the campaign as ended, also if its task is dropped.
struct EndOnDrop(Arc<Watch<State>>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.modify(|state| state.phase = Phase::Ended);
    }
}

impl Campaign {
    pub(super) fn start<F: Future<Output = ()> + Send + 'static>(
        lock: Lock,
        job: impl FnMut(u64) -> F + Send + 'static,
    ) -> Self {
        let state = Arc::new(Watch::new(State { phase: Phase::Running, failure: None }));
        let ends = EndOnDrop(Arc::clone(&state));
        let tasks = lock.channel.shared().tasks.clone();
        tasks.spawn(Box::pin(async move {
            let resigned = ends.0.wait_for(|state| (state.phase != Phase::Running).then_some(()));
            first(resigned, run(&lock, job, &ends.0)).await;
        }));
        Self(state)
    }

    /// Waits until the job panics, which does not end the campaign. Returns `None` once the campaign
    /// has ended. Of the failures since the previous call, only the latest is returned.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn failed(&mut self) -> Option<JobFailure> {
        consume_budget().await;
        let check = |state: &mut State| match state.failure.take() {
            None if state.phase != Phase::Ended => None,
            failure => Some(failure),
        };
        self.0.wait_for(check).await
    }

    /// Withdraws the candidacy, and waits until a running job has been cancelled.
    ///
    /// # Cancel safety
    /// Once the future has been polled, dropping it only cancels the wait.
    pub async fn resign(self) {
        self.0.modify(|state| {
            if state.phase == Phase::Running {
                state.phase = Phase::Resigning;
            }
        });
        consume_budget().await;
        self.0.wait_for(|state| (state.phase == Phase::Ended).then_some(())).await;
    }
}

/// Returns the output of `future`, or `None` if `cancelled` completes first.
async fn unless<F: Future>(cancelled: impl Future<Output = ()>, future: F) -> Option<F::Output> {
    let cancelled = async {
        cancelled.await;
        None
    };
    first(cancelled, async { Some(future.await) }).await
}

/// Campaigns until the job returns, the lock cannot be requested, or the member shuts down.
async fn run<F: Future<Output = ()>>(
    lock: &Lock,
    mut job: impl FnMut(u64) -> F,
    state: &Watch<State>,
) {
    let shared = lock.channel.shared();
    let mut backoff = MIN_BACKOFF;
    loop {
        let guard = match unless(shared.work.draining(), lock.lock()).await {
            Some(Ok(guard)) => guard,
            None => return,
            Some(Err(error)) if *error.kind() == CoordinationErrorKind::Closed => return,
            Some(Err(error)) => return log!(warn, shared; "{error}"),
        };
        let running = shared.work.begin();
        let term = guard.token();
        let began = shared.clock.now();
        log!(info, shared; "acquired {lock} in term {term}");
        let leading = contain_async(async { guard.while_held(job(term)).await });
        // Handlers may act as the leader, so a successor must wait for them.
        let result = unless(shared.work.requests_drained(), leading).await;
        drop(guard);
        drop(running);
        let Some(result) = result else { return };
        if shared.clock.now().since(began) >= MAX_BACKOFF {
            backoff = MIN_BACKOFF;
        }
        match result {
            Ok(Ok(())) => return,
            Ok(Err(loss)) => log!(warn, shared, code = "RG0915"; "lost {lock}: {loss}"),
            Err(message) => {
                let failure = JobFailure { term, message, backoff };
                log!(warn, shared, code = "RG0916";
                    "released {lock}: {failure}; campaigning again in {backoff:?}");
                state.modify(|state| state.failure = Some(failure));
                first(
                    shared.work.draining(),
                    shared.clock.sleep_until(shared.clock.now() + backoff),
                )
                .await;
                backoff = MAX_BACKOFF.min(backoff * 2);
            }
        }
    }
}
