//! The task that acquires, loads, serves and hands over one shard while it is assigned to this member.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rgroups::{LockGuard, LockLoss};
use tokio::sync::Semaphore;

use super::slot::{Ownership, Phase, Slot};
use super::supervisor::HostedShards;
use super::wait::{Watched, until, within};
use super::{Shard, TransferError};

/// The delay after a failure. Each further one doubles it.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The time after the first attempt to save at which no further one starts.
const SAVE_RETRY_TIME: Duration = Duration::from_secs(3);

/// Why an ownership has ended early, or has not begun.
enum Setback {
    Lost(LockLoss),
    /// A description of the failure.
    Failed(String),
}

pub(super) struct Owner<S> {
    pub(super) hosted: Arc<HostedShards<S>>,
    pub(super) index: u32,
}

impl<S> Owner<S> {
    fn slot(&self) -> &Watched<Slot<S>> {
        &self.hosted.slots[self.index as usize]
    }

    fn enter(&self, phase: Phase<S>) {
        // The previous phase may own the application's state, whose destructor must not run under the lock.
        let previous = self.slot().modify(|slot| std::mem::replace(&mut slot.phase, phase));
        drop(previous);
    }

    async fn unassigned(&self) {
        self.slot().wait_until(|slot| !slot.is_assigned).await;
    }

    /// Owns the shard as often as necessary, until it is no longer assigned.
    pub(super) async fn run(self) {
        let mut backoff = MIN_BACKOFF;
        loop {
            let result = self.own().await;
            // This releases the lock.
            self.enter(Phase::Acquiring);
            match result {
                Ok(()) => backoff = MIN_BACKOFF,
                Err(Setback::Lost(loss)) => self.hosted.report_lost_lease(self.index, loss),
                Err(Setback::Failed(failure)) => {
                    self.hosted.warn("RG0982", self.index, &failure);
                    self.enter(Phase::Failed(failure));
                    within(&self.hosted.channel, backoff, self.unassigned()).await;
                    backoff = MAX_BACKOFF.min(backoff * 2);
                }
            }
            let is_assigned = self.slot().modify(|slot| {
                slot.phase = if slot.is_assigned { Phase::Acquiring } else { Phase::Idle };
                slot.is_assigned
            });
            if !is_assigned {
                return;
            }
        }
    }

    async fn own(&self) -> Result<(), Setback> {
        let HostedShards { channel, settings, .. } = &*self.hosted;
        let lock = channel.lock(&format!("{}/{}", settings.layout.store_name(), self.index));
        let Some(guard) = until(self.unassigned(), lock.lock()).await else { return Ok(()) };
        let guard = Arc::new(guard.map_err(|error| Setback::Failed(error.to_string()))?);
        let shard = Shard { index: self.index, token: guard.token(), channel: channel.clone() };

        self.enter(Phase::Loading);
        let loading = self.transfer(&guard, &self.hosted.loads, || (settings.load)(shard.clone()));
        let state = Arc::new(loading.await.map_err(Setback::during_load)?);

        let ownership =
            Arc::new(Ownership { guard: Arc::clone(&guard), state: Arc::clone(&state) });
        self.enter(Phase::Serving(Arc::clone(&ownership)));
        // The supervisor looks for lost leases, which spares each shard a timer.
        self.slot().wait_until(|slot| !slot.is_assigned || guard.is_lost().is_some()).await;

        self.enter(Phase::Releasing(ownership));
        // A loss of the lease cancels the handlers.
        self.slot().wait_until(|slot| slot.running == 0).await;
        let (retry_until, mut backoff) = (channel.uptime() + SAVE_RETRY_TIME, MIN_BACKOFF);
        loop {
            let save = || (settings.save)(shard.clone(), Arc::clone(&state));
            match self.transfer(&guard, &self.hosted.saves, save).await {
                Err(Setback::Failed(_)) if channel.uptime() < retry_until => {
                    channel.sleep(backoff.min(retry_until.saturating_sub(channel.uptime()))).await;
                    backoff *= 2;
                }
                Err(Setback::Failed(why)) => {
                    self.hosted.report_failed_save(self.index, &why);
                    return Ok(());
                }
                result => return result,
            }
        }
    }

    /// Runs the application's `load` or `save`, within the host's limits and while `guard` is held.
    async fn transfer<T, F: Future<Output = Result<T, TransferError>>>(
        &self,
        guard: &LockGuard,
        limit: &Semaphore,
        start: impl FnOnce() -> F,
    ) -> Result<T, Setback> {
        if let Some(loss) = guard.is_lost() {
            return Err(Setback::Lost(loss));
        }
        let _permit = limit.acquire().await;
        let timeout = self.hosted.settings.transfer_timeout;
        let limited = within(&self.hosted.channel, timeout, catch_panic(async { start().await }));
        match guard.while_held(limited).await.map_err(Setback::Lost)? {
            Some(Some(result)) => result.map_err(|error| Setback::Failed(error.to_string())),
            Some(None) => Err(Setback::Failed("the function panicked".to_owned())),
            None => Err(Setback::Failed(format!("it timed out after {timeout:?}"))),
        }
    }
}

impl Setback {
    fn during_load(self) -> Self {
        match self {
            Self::Failed(why) => Self::Failed(format!("failed to load the shard: {why}")),
            lost @ Self::Lost(_) => lost,
        }
    }
}

/// Returns the output of `future`, or `None` if it panics.
async fn catch_panic<F: Future>(future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(poll) => poll.map(Some),
        Err(_) => Poll::Ready(None),
    })
    .await
}
