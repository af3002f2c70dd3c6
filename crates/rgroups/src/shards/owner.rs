//! The task that acquires, loads, serves and hands over one shard at this member.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rgroups::codec::{Cbor, Codec};
use rgroups::rpc::CallOptions;
use rgroups::{LockGuard, LockLoss};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::hosted::HostedShards;
use super::pause::{self, Pauses};
use super::protocol::claim_method;
use super::slot::{Assignment, Ownership, Phase, Slot};
use super::wait::{Watched, until, within};
use super::{Shard, TransferError};

/// The delay after a failure. Each further one doubles it.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The time after the first attempt to save at which no further one starts.
const SAVE_RETRY_TIME: Duration = Duration::from_secs(3);
/// The delay before a claim is repeated. An owner ignores one that arrives before the change of the directory.
/// The delay doubles each time.
const MIN_CLAIM_DELAY: Duration = Duration::from_millis(20);
const MAX_CLAIM_DELAY: Duration = Duration::from_secs(1);
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1);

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
        self.slot().wait_until(|slot| !slot.is_assigned()).await;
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
                slot.phase = if slot.is_assigned() { Phase::Acquiring } else { Phase::Idle };
                slot.is_assigned()
            });
            if !is_assigned {
                return;
            }
        }
    }

    async fn own(&self) -> Result<(), Setback> {
        let HostedShards { channel, settings, .. } = &*self.hosted;
        let lock = channel.lock(&settings.layout.lock_name(self.index));
        // A lock that is free is granted without a claim.
        let mut incoming_permit = None;
        let claiming = async {
            incoming_permit = self.hosted.incoming.acquire().await.ok();
            self.claim_repeatedly().await;
        };
        let granted = until(until(self.unassigned(), claiming), lock.lock()).await;
        let Some(guard) = granted else { return Ok(()) };
        let guard = Arc::new(guard.map_err(|error| Setback::Failed(error.to_string()))?);
        let shard = Shard { index: self.index, token: guard.token(), channel: channel.clone() };

        self.enter(Phase::Loading);
        let loading = self.transfer(&guard, &self.hosted.loads, || (settings.load)(shard.clone()));
        let state = Arc::new(loading.await.map_err(Setback::during_load)?);
        drop(incoming_permit);

        let ownership =
            Arc::new(Ownership { guard: Arc::clone(&guard), state: Arc::clone(&state) });
        let _outgoing_permit = loop {
            // Requests that were held during an earlier handover no longer wait.
            self.slot().lock().held_until = None;
            self.enter(Phase::Serving(Arc::clone(&ownership)));
            let permit = self.wait_for_handover(&guard).await;
            if self.wait_for_handlers(&ownership).await {
                break permit;
            }
        };
        drop(ownership);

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

    /// Asks the holder of the lock to hand the shard over, until the future is dropped.
    async fn claim_repeatedly(&self) {
        let HostedShards { channel, settings, holders, .. } = &*self.hosted;
        let method = claim_method(settings.layout);
        let mut delay = MIN_CLAIM_DELAY;
        loop {
            if let Some(holder) = holders.get(self.index).await
                && holder != channel.address()
                && let Ok(args) = Cbor::encode(&self.index)
            {
                let options = CallOptions::default().with_timeout(CLAIM_TIMEOUT);
                // Only the grant of the lock shows that the claim has succeeded.
                let _ = channel.call_bytes(holder, &method, args, options).await;
            }
            channel.sleep(delay).await;
            delay = MAX_CLAIM_DELAY.min(delay * 2);
        }
    }

    /// Waits until the shard must no longer be served. Returns the permit of its handover, unless that could
    /// not wait for one.
    async fn wait_for_handover(&self, guard: &LockGuard) -> Option<SemaphorePermit<'_>> {
        // The supervisor looks for lost leases, which spares each shard a timer.
        let is_urgent =
            |slot: &Slot<S>| slot.assignment >= Assignment::Revoked || guard.loss().is_some();
        let is_claimed = |slot: &Slot<S>| slot.assignment == Assignment::Claimed;
        loop {
            self.slot().wait_until(|slot| is_urgent(slot) || is_claimed(slot)).await;
            let changed = self.slot().wait_until(|slot| is_urgent(slot) || !is_claimed(slot));
            if let Some(permit) = until(changed, self.hosted.outgoing.acquire()).await {
                return permit.ok();
            }
            if is_urgent(&self.slot().lock()) {
                return None;
            }
        }
    }

    /// Waits until no handler runs, and no further one can start. Returns false instead if a pause has ended
    /// without that, and the shard need no longer move. A loss of the lease cancels the handlers.
    async fn wait_for_handlers(&self, ownership: &Arc<Ownership<S>>) -> bool {
        let channel = &self.hosted.channel;
        let mut pauses = Pauses::new(self.index.into());
        let mut was_paused = false;
        loop {
            let now = channel.uptime();
            let (activity, held_until, is_assigned) = {
                let mut slot = self.slot().lock();
                (slot.activity(now), slot.held_until.take(), slot.is_assigned())
            };
            let is_paused = match activity {
                None if was_paused => return true,
                None => true,
                Some(activity) => pauses.update(activity, held_until, now),
            };
            if !is_paused && is_assigned && ownership.guard.loss().is_none() {
                return false;
            }
            if is_paused != was_paused {
                let phase = if is_paused { Phase::Releasing } else { Phase::Resumed };
                self.enter(phase(Arc::clone(ownership)));
                was_paused = is_paused;
            }
            let idle = self.slot().wait_until(|slot| slot.running.is_empty());
            within(channel, pause::CHECK_INTERVAL, idle).await;
        }
    }

    /// Runs the application's `load` or `save`, within the host's limits and while `guard` is held.
    async fn transfer<T, F: Future<Output = Result<T, TransferError>>>(
        &self,
        guard: &LockGuard,
        limit: &Semaphore,
        start: impl FnOnce() -> F,
    ) -> Result<T, Setback> {
        if let Some(loss) = guard.loss() {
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
