//! Distributed locks and semaphores. One member, the lock server, grants all requests.
//!
//! A *fencing token* is a number that increases with every grant, so that a resource can reject a
//! holder whose lock has been revoked. PRIMARY is the optional protocol that marks at most one view
//! of a partitioned group as *primary*, that is, allowed to keep working.

mod loss_notifier;

use crate::driver::command_queue::Request;
use crate::types::error::Diagnose;
use crate::{Address, Channel, SendError};
use loss_notifier::LossNotifier;
use rgroups_core::services::lock::{
    Acquire, GetStatus, LockFailure, LockLoss as CoreLoss, LockName, LockStatus as CoreStatus,
    Release,
};
use rgroups_core::{OpId, SendRefusal, ServiceRequest};
use std::time::Duration;
use tokio::sync::watch;

/// A distributed lock that at most one member holds at a time. Created by [`Channel::lock`].
///
/// Every member that uses it needs LOCK in its stack: `config.on_top("LOCK")`. See
/// `docs/guide/locks.md` for the guarantees and the behaviour during a partition.
///
/// ```
/// use rgroups::{Channel, Config};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let config = Config::in_process().on_top("LOCK")?;
/// let (ch, _events) = Channel::builder(config).connect("depot").await?;
/// let guard = ch.lock("printer").lock().await?;
/// println!("acquired with fencing token {}", guard.token());
/// guard.unlock().await?;
/// # ch.close().await?;
/// # Ok(()) }) }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    channel: Channel,
    name: LockName,
}

/// A distributed semaphore with a fixed number of permits. Created by [`Channel::semaphore`].
///
/// It behaves like a [`Lock`] that has up to that many holders. Locks and semaphores have separate
/// namespaces.
#[derive(Clone, Debug)]
pub struct Semaphore(Lock);

/// A held lock or semaphore permit. Dropping the guard releases it without waiting for
/// confirmation.
#[derive(Debug)]
#[must_use = "the lock is released when the guard is dropped"]
pub struct LockGuard {
    hold: ReleaseOnDrop,
    token: u64,
    /// Receives the reason if the lock is lost.
    lost: watch::Receiver<Option<CoreLoss>>,
}

/// The state of a lock or semaphore when the lock server responded. It may have changed since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockStatus {
    /// The holders, oldest first. A lock has at most one. For a semaphore, the first 1,000 are
    /// listed.
    pub holders: Vec<LockHolder>,
    /// The number of holders.
    pub held: usize,
    /// The number of waiting requests.
    pub waiting: usize,
}

/// A holder of a lock or permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockHolder {
    /// The holding member.
    pub member: Address,
    /// The fencing token of the grant.
    pub token: u64,
    /// How long the current lock server has known about the grant.
    pub known_for: Duration,
    /// Whether a previous lock server made the grant. If so, it is older than `known_for`.
    pub inherited: bool,
}

/// The reason why a lock was lost before it was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockLoss {
    /// This member's view is not primary, or is no longer known to be (PRIMARY).
    #[error(
        "the lock was revoked: this member may be cut off from the primary partition (the \
         members allowed to keep working after a network split)"
    )]
    NotPrimary,
    /// This member's partition merged into a larger one, whose locks take precedence.
    #[error(
        "the lock was revoked: the cluster reunited after a network split, and only the locks \
         granted on the other side of the split remain valid"
    )]
    Merged,
    /// The lock was granted to another holder.
    #[error(
        "the lock was revoked: the member that manages the locks granted it to another \
         requester"
    )]
    Taken,
    /// The channel is closed.
    #[error("the lock was revoked: the connection to the cluster is closed")]
    Closed,
}

/// An error from acquiring, releasing or querying a lock or semaphore.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The LOCK protocol is not in the channel's stack. Add it with `config.on_top("LOCK")`.
    #[error("lock operation failed: the LOCK protocol is not in the channel's stack")]
    NotInStack,
    /// The channel is closed.
    #[error("lock operation failed: the connection to the cluster is closed")]
    Closed,
    /// This member's view is not primary.
    #[error(
        "lock request was refused: this member is not in the primary partition (the members \
         allowed to keep working after a network split)"
    )]
    NotPrimary,
    /// The lock is held, and the request had a timeout of zero.
    #[error("failed to acquire the lock: it is already held")]
    Taken,
    /// The lock was not acquired before the timeout.
    #[error("timed out acquiring the lock")]
    Timeout,
    /// The lock server did not respond to a status request in time.
    #[error(
        "failed to query who holds the lock: the member that manages the locks did not respond \
         before the timeout"
    )]
    StatusTimeout,
    /// Another member uses the semaphore with a different number of permits.
    #[error(
        "failed to acquire the semaphore: it is in use with {permits} permits, but this request \
         specifies a different number"
    )]
    PermitMismatch {
        /// The number of permits that the semaphore has.
        permits: u32,
    },
    /// This member has reached its limit of held and pending requests (`LOCK.max_requests`).
    #[error(
        "failed to acquire the lock: this member already holds or awaits the maximum of \
         {limit} locks (LOCK.max_requests)"
    )]
    TooMany {
        /// The maximum number of requests.
        limit: u64,
    },
    /// The lock name is too long.
    #[error("lock operation failed: the lock name is longer than {limit} bytes")]
    NameTooLong {
        /// The maximum length in bytes.
        limit: u64,
    },
    /// The lock was lost before it was released.
    #[error(
        "failed to release the lock: it had already been revoked (for example, after a network \
         split), so another member may have held it at the same time"
    )]
    Lost,
}

impl Channel {
    /// Returns a handle to the lock called `name`, which requires LOCK in the stack. Nothing is
    /// sent until the first operation.
    #[must_use]
    pub fn lock(&self, name: &str) -> Lock {
        Lock::new(self.clone(), name)
    }

    /// Returns a handle to the semaphore called `name`, like [`Channel::lock`].
    ///
    /// All members must pass the same number of permits. A value of 0 is treated as 1.
    #[must_use]
    pub fn semaphore(&self, name: &str, permits: u32) -> Semaphore {
        Semaphore::new(self.clone(), name, permits)
    }
}

impl Diagnose for LockError {
    fn code(&self) -> &'static str {
        match self {
            LockError::NotInStack => "RG0911",
            LockError::Closed => SendError::Closed.code(),
            LockError::NotPrimary => SendError::NotPrimary.code(),
            LockError::Taken | LockError::Timeout => "RG0912",
            LockError::PermitMismatch { .. } => "RG0913",
            LockError::TooMany { .. } | LockError::NameTooLong { .. } => "RG0914",
            LockError::Lost => "RG0915",
            LockError::StatusTimeout => "RG0916",
        }
    }

    fn hint(&self) -> Option<String> {
        crate::types::codes::find(self.code()).map(|c| c.remedy.to_owned())
    }
}

impl Lock {
    pub(crate) fn new(channel: Channel, name: &str) -> Self {
        Self { channel, name: LockName { name: name.to_owned(), permits: None } }
    }

    /// Returns the lock's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name.name
    }

    /// Waits until the lock is acquired. Requests are granted in FIFO order.
    ///
    /// The lock is not reentrant: if a member requests a lock that it holds, the request waits for
    /// that member to release it.
    ///
    /// # Errors
    /// Returns a [`LockError`] if the stack has no LOCK, the view is not primary, a limit is
    /// exceeded, or the channel is closed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. Dropping the future withdraws the request and releases the lock
    /// if it was granted in the meantime.
    pub async fn lock(&self) -> Result<LockGuard, LockError> {
        self.acquire(None).await
    }

    /// Like [`Lock::lock`], but waits for at most `timeout`.
    ///
    /// With [`Duration::ZERO`], the lock is acquired only if it has no holder and no waiting
    /// request. This still takes a round trip to the lock server.
    ///
    /// # Errors
    /// Returns [`LockError::Timeout`] if the timeout expires, or [`LockError::Taken`] if the
    /// timeout is zero and the lock is unavailable. The errors of [`Lock::lock`] also apply.
    ///
    /// # Cancel safety
    /// This method is cancel safe, like [`Lock::lock`].
    pub async fn try_lock(&self, timeout: Duration) -> Result<LockGuard, LockError> {
        self.acquire(Some(timeout)).await
    }

    /// Queries the lock server for the current holder, waiting for at most `timeout`.
    ///
    /// The result may be stale when it arrives. Use it for display and logging, never to decide on
    /// access to the protected resource.
    ///
    /// # Errors
    /// Returns [`LockError::StatusTimeout`] if the lock server does not respond in time.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn status(&self, timeout: Duration) -> Result<LockStatus, LockError> {
        let op = self.channel.shared().commands.next_op();
        let request = GetStatus { name: self.name.clone() };
        flatten(self.channel.perform(op, request, Some(timeout)).await).map(LockStatus::from)
    }

    async fn acquire(&self, timeout: Option<Duration>) -> Result<LockGuard, LockError> {
        let shared = self.channel.shared();
        let op = shared.commands.next_op();
        let lost = shared.services.get_or_default::<LossNotifier>().watch(op);
        // Create the `ReleaseOnDrop` before sending the request. If this future is dropped, it
        // withdraws the request, or releases the lock if it was already granted.
        let hold = ReleaseOnDrop { channel: self.channel.clone(), op, released: false };
        let request = Acquire { name: self.name.clone(), wait: timeout != Some(Duration::ZERO) };
        let token = flatten(self.channel.perform(op, request, timeout).await)?;
        Ok(LockGuard { hold, token, lost })
    }
}

impl Semaphore {
    pub(crate) fn new(channel: Channel, name: &str, permits: u32) -> Self {
        let name = LockName { name: name.to_owned(), permits: Some(permits.max(1)) };
        Self(Lock { channel, name })
    }

    /// Returns the semaphore's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Waits for a permit. See [`Lock::lock`] for errors and cancel safety.
    pub async fn acquire(&self) -> Result<LockGuard, LockError> {
        self.0.lock().await
    }

    /// Waits for a permit for at most `timeout`. See [`Lock::try_lock`] for errors and cancel
    /// safety.
    pub async fn try_acquire(&self, timeout: Duration) -> Result<LockGuard, LockError> {
        self.0.try_lock(timeout).await
    }

    /// Queries the lock server for the permit holders. See [`Lock::status`].
    pub async fn status(&self, timeout: Duration) -> Result<LockStatus, LockError> {
        self.0.status(timeout).await
    }
}

impl LockGuard {
    /// Returns the fencing token, which increases with every grant of this lock.
    ///
    /// Pass the token to the protected resource, and make the resource reject any token lower than
    /// the highest that it has seen. This stops a paused member that has lost the lock without
    /// noticing.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the reason if the lock has been lost.
    #[must_use]
    pub fn is_lost(&self) -> Option<LockLoss> {
        let why = *self.lost.borrow();
        why.map(LockLoss::from)
    }

    /// Waits until the lock is lost. From then on, another member may hold it.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn lost(&self) -> LockLoss {
        let mut lost = self.lost.clone();
        let why = lost.wait_for(Option::is_some).await.ok().and_then(|why| *why);
        why.map_or(LockLoss::Closed, LockLoss::from)
    }

    /// Releases the lock and waits for the lock server to confirm.
    ///
    /// # Errors
    /// Returns [`LockError::Lost`] if the lock had already been lost, and [`LockError::Closed`] if
    /// the channel is closed.
    ///
    /// # Cancel safety
    /// Dropping the future still releases the lock.
    pub async fn unlock(mut self) -> Result<(), LockError> {
        if self.is_lost().is_some() {
            return Err(LockError::Lost);
        }
        self.hold.released = true;
        let channel = &self.hold.channel;
        let op = channel.shared().commands.next_op();
        flatten(channel.perform(op, Release { hold: self.hold.op }, None).await)
    }
}

/// A requested or granted lock. Dropping it withdraws the request or releases the lock.
#[derive(Debug)]
struct ReleaseOnDrop {
    channel: Channel,
    op: OpId,
    released: bool,
}

impl Drop for ReleaseOnDrop {
    fn drop(&mut self) {
        if !self.released {
            let release = Release { hold: self.op }.detached();
            self.channel.shared().commands.push(Request::Command(release));
        }
    }
}

impl From<CoreStatus> for LockStatus {
    fn from(s: CoreStatus) -> Self {
        let holders = s.holders.into_iter().map(|h| LockHolder {
            member: Address(h.member),
            token: h.token,
            known_for: h.known_for,
            inherited: h.inherited,
        });
        Self { holders: holders.collect(), held: s.held as usize, waiting: s.waiting as usize }
    }
}

impl From<CoreLoss> for LockLoss {
    fn from(why: CoreLoss) -> Self {
        match why {
            CoreLoss::NotPrimary => LockLoss::NotPrimary,
            CoreLoss::Merged => LockLoss::Merged,
            CoreLoss::Taken => LockLoss::Taken,
            _ => LockLoss::Closed,
        }
    }
}

fn flatten<T>(result: Result<Result<T, LockFailure>, SendRefusal>) -> Result<T, LockError> {
    result.unwrap_or_else(|refusal| Err(refusal.into())).map_err(to_lock_error)
}

fn to_lock_error(f: LockFailure) -> LockError {
    match f {
        LockFailure::NotInStack => LockError::NotInStack,
        LockFailure::NotPrimary => LockError::NotPrimary,
        LockFailure::Taken => LockError::Taken,
        LockFailure::TimedOut => LockError::Timeout,
        LockFailure::NoAnswer => LockError::StatusTimeout,
        LockFailure::PermitMismatch { permits } => LockError::PermitMismatch { permits },
        LockFailure::TooMany { limit } => LockError::TooMany { limit },
        LockFailure::NameTooLong { limit } => LockError::NameTooLong { limit },
        LockFailure::NotHeld => LockError::Lost,
        // The remaining failures mean that the channel closed or that the operation was cancelled.
        // A cancelled operation has no caller left to see the error.
        _ => LockError::Closed,
    }
}
