//! FIFO locks and semaphores with fencing tokens.

use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use rgroups_core::Time;
use rgroups_store::{self as store, Acquire, Execute, Hold, LockKind, LockName, Outcome};

use super::service::StoreService;
use super::{CoordinationError, CoordinationErrorKind};
use crate::Diagnose;
use crate::coop;
use crate::driver::runtime::first;
use crate::types::diagnose::readable_debug;
use crate::watch::Watch;
use crate::{Address, Channel};

/// A distributed lock. Created by [`Channel::lock`].
///
/// It never has two holders. A holder keeps it as long as it reaches the store within each
/// [lease](crate::ChannelBuilder::lease). A new store grants its first lock after one lease. See <https://github.com/rgroups/rgroups/blob/main/docs/guide/coordination.md>.
///
/// ```
/// use rgroups::{Channel, Config};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Channel::builder(Config::in_process()).voters(1);
/// # let builder = builder.lease(std::time::Duration::from_millis(500));
/// let channel = builder.join("depot").await?;
/// channel.lock("migrate").run(|token| async move { println!("fencing token {token}") }).await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    pub(super) channel: Channel,
    name: LockName,
    permits: u32,
}

/// A distributed semaphore: a [`Lock`] with a fixed number of permits. Created by
/// [`Channel::semaphore`]. Locks, semaphores and elections have separate namespaces.
#[derive(Clone, Debug)]
pub struct Semaphore(Lock);

/// A held lock, permit or leadership. Dropping the guard releases it without waiting for
/// confirmation.
#[must_use = "the lock is released when the guard is dropped"]
pub struct LockGuard {
    lock: Lock,
    store: Arc<StoreService>,
    hold: Hold,
    token: u64,
    loss: Arc<Watch<Option<store::LockLoss>>>,
}

/// The state of a lock or semaphore when the voters responded. It may have changed since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockStatus {
    /// The holders, oldest first. For a semaphore, the first 1,000 are listed.
    pub holders: Vec<LockHolder>,
    /// The number of holders.
    pub held: usize,
    /// The number of waiting requests.
    pub waiting: usize,
}

impl LockStatus {
    pub(super) fn from_store(status: store::LockStatus) -> Self {
        let holder = |store::LockHolder { member, token, held_for }| LockHolder {
            member: Address(member),
            token,
            held_for,
        };
        Self {
            holders: status.holders.into_iter().map(holder).collect(),
            held: status.held as usize,
            waiting: status.waiting as usize,
        }
    }
}

/// A holder of a lock or permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockHolder {
    /// The holding member. A failed member is listed until its lease has expired.
    pub member: Address,
    /// The fencing token of the grant.
    pub token: u64,
    /// The time since the grant.
    pub held_for: Duration,
}

/// The reason why a lock was lost before it was released.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockLoss {
    /// The lease was not renewed in time: this member was partitioned, paused or suspended.
    #[error("the lease expired because this member did not reach a quorum in time")]
    Expired,
    /// The voters revoked the grant: this member's session has ended, or the store was replaced.
    #[error("the voters revoked the grant")]
    Revoked,
    /// The channel is closed.
    #[error("the channel is closed")]
    Closed,
}

readable_debug!(LockLoss: Expired, Revoked, Closed);

impl Diagnose for LockLoss {
    fn code(&self) -> &'static str {
        "RG0915"
    }
}

impl LockLoss {
    pub(crate) fn from_store(loss: store::LockLoss) -> Self {
        match loss {
            store::LockLoss::Expired => Self::Expired,
            store::LockLoss::Revoked => Self::Revoked,
            store::LockLoss::Closed => Self::Closed,
        }
    }
}

impl Channel {
    /// Returns a handle to the lock called `name`. Nothing is sent until the first operation, which
    /// requires the [store](crate::ChannelBuilder::voters).
    pub fn lock(&self, name: &str) -> Lock {
        Lock::new(self, LockKind::Lock, name, 1)
    }

    /// Returns a handle to the semaphore called `name`, like [`Channel::lock`]. All members must pass
    /// the same number of permits. A value of 0 is treated as 1.
    pub fn semaphore(&self, name: &str, permits: u32) -> Semaphore {
        Semaphore(Lock::new(self, LockKind::Semaphore, name, permits.max(1)))
    }
}

/// Formats the kind and the name, as in `lock "deploy"`.
impl fmt::Display for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.name.kind {
            LockKind::Lock => "lock",
            LockKind::Semaphore => "semaphore",
            LockKind::Election => "the leadership of election",
        };
        write!(f, "{kind} {:?}", self.name.name)
    }
}

impl Lock {
    pub(super) fn new(channel: &Channel, kind: LockKind, name: &str, permits: u32) -> Self {
        Self { channel: channel.clone(), name: LockName { kind, name: name.to_owned() }, permits }
    }

    pub(super) fn error(&self, verb: &str, kind: CoordinationErrorKind) -> CoordinationError {
        kind.during(format!("{verb} {self}"))
    }

    /// Returns the lock's name.
    pub fn name(&self) -> &str {
        &self.name.name
    }

    /// Waits until the lock is acquired, also while the store is unavailable. Requests are granted in
    /// FIFO order. The lock is not reentrant: a second request of its holder waits like any other.
    ///
    /// # Errors
    /// Fails if the channel does not use the store or is closed, or if a limit is exceeded.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Dropping the future withdraws the request, and releases the lock
    /// if it was granted in the meantime.
    pub async fn lock(&self) -> Result<LockGuard, CoordinationError> {
        self.acquire(None).await
    }

    /// Like [`Lock::lock`], but waits for at most `timeout`.
    ///
    /// With [`Duration::ZERO`], the lock is acquired only if it is free. Finding that out takes a
    /// round trip to the voters, or one lease in a new store, and times out after 10 s.
    ///
    /// # Errors
    /// Fails with [`Held`](CoordinationErrorKind::Held) if the lock was not granted in time, and with
    /// [`Unavailable`](CoordinationErrorKind::Unavailable) if the store is. The errors of [`Lock::lock`] also apply.
    ///
    /// # Cancel safety
    /// This method is cancel safe, like [`Lock::lock`].
    pub async fn try_lock(&self, timeout: Duration) -> Result<LockGuard, CoordinationError> {
        self.acquire(Some(timeout)).await
    }

    /// Acquires the lock, runs `job` with the fencing token, and releases the lock. If the lock is
    /// lost, the job is cancelled. [`Channel::shutdown`] waits for a running job.
    ///
    /// # Errors
    /// Fails with [`Lost`](CoordinationErrorKind::Lost) if the job was cancelled, and like
    /// [`Lock::lock`] otherwise.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the job and then releases the lock.
    pub async fn run<F: Future>(
        &self,
        job: impl FnOnce(u64) -> F,
    ) -> Result<F::Output, CoordinationError> {
        let guard = self.lock().await?;
        let _running = self.channel.shared().work.begin();
        let result = guard.while_held(job(guard.token)).await;
        // The job has ended under a valid lease, so the fate of the release does not affect it.
        drop(guard);
        result.map_err(|loss| self.error("finish the job under", CoordinationErrorKind::Lost(loss)))
    }

    /// Asks the voters for the holders, waiting for at most `timeout`.
    ///
    /// The result may be stale when it arrives. Use it for display and logging, never to decide on
    /// access to the protected resource.
    ///
    /// # Errors
    /// Fails if the voters do not respond in time, and like [`Lock::lock`] otherwise.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn status(&self, timeout: Duration) -> Result<LockStatus, CoordinationError> {
        match self.channel.execute(Execute::LockStatus(self.name.clone()), timeout).await {
            Ok(Outcome::Lock(status)) => Ok(LockStatus::from_store(status)),
            Ok(_) => Err(self.error("query", CoordinationErrorKind::unexpected())),
            Err(kind) => Err(self.error("query", kind)),
        }
    }

    async fn acquire(&self, timeout: Option<Duration>) -> Result<LockGuard, CoordinationError> {
        let store = coop::charge_error(self.channel.store()).await;
        let store = store.map_err(|kind| self.error("acquire", kind))?;
        let hold = store.store.new_hold();
        // The guard exists before the request, so that dropping this future releases a grant.
        let loss = store.add_guard(hold);
        let mut guard = LockGuard { lock: self.clone(), store, hold, token: 0, loss };
        let wait = timeout != Some(Duration::ZERO);
        let request = Acquire { name: self.name.clone(), permits: self.permits, wait };
        let _wait = self.channel.shared().wait_for_store();
        let result = guard.store.store.acquire(hold, request, timeout.filter(|_| wait)).await;
        guard.token = result
            .map_err(|failure| self.error("acquire", CoordinationErrorKind::from_store(failure)))?;
        Ok(guard)
    }
}

impl Semaphore {
    /// Returns the semaphore's name.
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Waits for a permit. See [`Lock::lock`] for errors and cancel safety.
    pub async fn acquire(&self) -> Result<LockGuard, CoordinationError> {
        self.0.lock().await
    }

    /// Waits for a permit for at most `timeout`. See [`Lock::try_lock`] for errors and cancel safety.
    pub async fn try_acquire(&self, timeout: Duration) -> Result<LockGuard, CoordinationError> {
        self.0.try_lock(timeout).await
    }

    /// Runs `job` under a permit. See [`Lock::run`] for errors and cancel safety.
    pub async fn run<F: Future>(
        &self,
        job: impl FnOnce(u64) -> F,
    ) -> Result<F::Output, CoordinationError> {
        self.0.run(job).await
    }

    /// Asks the voters for the holders. See [`Lock::status`].
    pub async fn status(&self, timeout: Duration) -> Result<LockStatus, CoordinationError> {
        self.0.status(timeout).await
    }
}

impl LockGuard {
    /// Returns the *fencing token*, a number that increases with every grant of the lock.
    ///
    /// Pass it to the protected resource, and make the resource reject any token below the highest
    /// that it has seen. This stops a paused holder that has not noticed its loss yet.
    ///
    /// Each grant has a higher token than all earlier ones. Tokens start from the wall clock in
    /// microseconds, so this also holds across a new founding, a recovery and a restore, provided that
    /// the replicas' clocks differ by less than the lease and are not set back.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns how long the lock is certain to remain held even if its lease is not renewed again.
    /// It is zero once the lock is lost.
    pub fn valid_for(&self) -> Duration {
        match self.loss() {
            Some(_) => Duration::ZERO,
            None => self.store.lease().since(self.lock.channel.shared().clock.now()),
        }
    }

    /// Returns whether the lock has been lost; see [`Self::loss`].
    pub fn is_lost(&self) -> bool {
        self.loss().is_some()
    }

    /// Returns the reason if the lock has been lost. A lost lock stays lost.
    ///
    /// This checks the lease against the clock, so it is correct even if the channel is frozen or
    /// the process has just resumed from a pause or a suspend of its host.
    pub fn loss(&self) -> Option<LockLoss> {
        let now = self.lock.channel.shared().clock.now();
        let mut loss = self.loss.borrow();
        if loss.is_none() && self.store.lease() <= now {
            *loss = Some(store::LockLoss::Expired);
        }
        loss.map(LockLoss::from_store)
    }

    /// Waits until the lock is lost. From then on, another member may hold it.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn lost(&self) -> LockLoss {
        loop {
            if let Some(loss) = self.loss() {
                return loss;
            }
            self.expiring(Duration::ZERO).await;
        }
    }

    /// Waits until at most `margin` of the lease remains, or the lock is lost. Use it for work that
    /// needs time to stop. A healthy holder has at least 80 % of its lease left.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn expiring(&self, margin: Duration) {
        let clock = self.lock.channel.shared().clock;
        while self.valid_for() > margin {
            let at = Time::ZERO + self.store.lease().since(Time::ZERO + margin);
            clock.timeout_at(at, self.loss.wait_for(|loss| *loss)).await;
        }
    }

    /// Runs `job` until it completes or the lock is lost. The lease is checked before each poll, so the job
    /// does not resume after a pause that has outlasted it.
    ///
    /// # Errors
    /// Returns the reason if the lock was lost, and the job was cancelled or never started.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the job.
    pub async fn while_held<F: Future>(&self, job: F) -> Result<F::Output, LockLoss> {
        let mut job = pin!(job);
        let checked = poll_fn(|cx| match self.loss() {
            Some(loss) => Poll::Ready(Err(loss)),
            None => coop::yield_within(self.valid_for(), || job.as_mut().poll(cx)).map(Ok),
        });
        first(checked, async { Err(self.lost().await) }).await
    }

    /// Releases the lock, and waits up to 10 s until the voters have committed the release.
    ///
    /// # Errors
    /// Fails with [`Lost`](CoordinationErrorKind::Lost) if the lock had been lost. After a timeout
    /// the release is still repeated until it succeeds.
    ///
    /// # Cancel safety
    /// Dropping the future still releases the lock.
    pub async fn unlock(self) -> Result<(), CoordinationError> {
        let lock = &self.lock;
        if let Some(loss) = self.loss() {
            coop::consume_budget().await;
            return Err(lock.error("release", CoordinationErrorKind::Lost(loss)));
        }
        let _wait = lock.channel.shared().wait_for_store();
        self.store
            .store
            .unlock(self.hold)
            .await
            .map_err(|why| lock.error("release", CoordinationErrorKind::from_store(why)))
    }
}

impl fmt::Debug for LockGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("LockGuard");
        fields.field("name", &self.lock.name()).field("token", &self.token).finish_non_exhaustive()
    }
}

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.store.release(self.hold);
    }
}
