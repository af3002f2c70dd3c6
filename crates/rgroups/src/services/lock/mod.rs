//! Locks and semaphores that all members of a group share.

mod holds;

use crate::driver::command_queue::Request;
use crate::types::error::Diagnose;
use crate::{Address, Channel, SendError};
use holds::Holds;
use rgroups_core::services::lock::{
    Acquire, GetStatus, LockFailure, LockLoss as CoreLoss, LockName, LockStatus as CoreStatus,
    Release,
};
use rgroups_core::{OpId, SendRefusal, ServiceRequest};
use std::time::Duration;
use tokio::sync::watch;

/// A lock that one member of a group has at a time. It needs LOCK in the stack of every member that
/// uses it: `config.on_top("LOCK")`. Guarantees, and what a split does to them: docs/guide/locks.md.
///
/// ```
/// use rgroups::{Channel, Config};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let config = Config::in_process().on_top("LOCK")?;
/// let (ch, _events) = Channel::builder(config).connect("depot").await?;
/// let guard = ch.lock("printer").lock().await?;
/// println!("ours, with token {}", guard.token());
/// guard.unlock().await?;
/// # ch.close().await?;
/// # Ok(()) }) }
/// ```
#[derive(Clone, Debug)]
pub struct Lock {
    channel: Channel,
    name: LockName,
}

/// So many permits that all members of a group share: at most as many are had at a time. Otherwise as
/// [`Lock`]; the names of locks and semaphores have nothing to do with each other.
#[derive(Clone, Debug)]
pub struct Semaphore(Lock);

/// A lock, or a permit, that is had. Dropping it gives it back, without waiting for that.
#[derive(Debug)]
#[must_use = "what is dropped is given back"]
pub struct LockGuard {
    hold: Hold,
    token: u64,
    lost: watch::Receiver<Option<CoreLoss>>,
}

/// Who has a lock, or permits of a semaphore: what the member that keeps the locks knew when it
/// answered. It may be somebody else by now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockStatus {
    /// Those who have it, who had it first in front; of a lock one at most, of a semaphore the first
    /// 1,000.
    pub holders: Vec<LockHolder>,
    /// How many have it.
    pub held: usize,
    /// How many requests wait for it.
    pub waiting: usize,
}

/// Somebody who has a lock or a permit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LockHolder {
    /// Who.
    pub member: Address,
    /// The token with which it was granted.
    pub token: u64,
    /// For how long the member that keeps the locks has known.
    pub known_for: Duration,
    /// Another one granted it, which is gone: it has been had for longer than that.
    pub inherited: bool,
}

/// Why a lock is not had any more that was not given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockLoss {
    /// This member's view is not, or may not be, the primary one (PRIMARY).
    #[error("the view may not be the primary one any more")]
    NotPrimary,
    /// A merge brought this member's part of the group under a larger one.
    #[error("the group was split, and the other part keeps its locks")]
    Merged,
    /// Somebody else has it.
    #[error("somebody else has it")]
    Taken,
    /// The channel is closed.
    #[error("the channel is closed")]
    Closed,
}

/// Why a lock is not had, or was not given back.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// The stack has no LOCK.
    #[error("the stack has no LOCK")]
    NotInStack,
    /// The channel is closed.
    #[error("the channel is closed")]
    Closed,
    /// This member's view is not the primary one.
    #[error("the view is not the primary one")]
    NotPrimary,
    /// Somebody has it, and it was not to be waited for.
    #[error("somebody else has it")]
    Taken,
    /// It was not to be had in time.
    #[error("it could not be had in time")]
    Timeout,
    /// Nobody said in time who has it.
    #[error("the member that keeps the locks did not say in time who has it")]
    NoAnswer,
    /// Another member uses the semaphore with this number of permits.
    #[error("the semaphore has {permits} permits")]
    OtherPermits {
        /// So many.
        permits: u32,
    },
    /// This member holds and waits for as much as it may (`LOCK.max_requests`).
    #[error("this member holds and waits for {limit} locks, and may no more")]
    TooMany {
        /// The limit.
        limit: u64,
    },
    /// The name is too long.
    #[error("the name is longer than {limit} bytes")]
    NameTooLong {
        /// The limit.
        limit: u64,
    },
    /// It was lost before it was given back.
    #[error("it was lost before")]
    Lost,
}

impl Channel {
    /// A lock that all members share, which needs LOCK in the stack. Nothing is sent before it is used.
    #[must_use]
    pub fn lock(&self, name: &str) -> Lock {
        Lock::new(self.clone(), name)
    }

    /// So many permits (at least 1) that all members share; otherwise as [`Channel::lock`]. All members
    /// say the same number.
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
            LockError::OtherPermits { .. } => "RG0913",
            LockError::TooMany { .. } | LockError::NameTooLong { .. } => "RG0914",
            LockError::Lost => "RG0915",
            LockError::NoAnswer => "RG0916",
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

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name.name
    }

    /// Waits until it is had; who asked first has it first. Every call is a request of its own: a
    /// member that has it and asks again waits for itself.
    ///
    /// # Cancel safety
    /// Dropping the future gives up the request; what was granted meanwhile is given back.
    pub async fn lock(&self) -> Result<LockGuard, LockError> {
        self.acquire(None).await
    }

    /// The same, for so long at most. With [`Duration::ZERO`] it is had if nobody has it and nobody
    /// waits for it, and the error is [`LockError::Taken`] otherwise; asking takes a round trip.
    ///
    /// # Cancel safety
    /// As [`Lock::lock`].
    pub async fn try_lock(&self, within: Duration) -> Result<LockGuard, LockError> {
        self.acquire(Some(within)).await
    }

    /// Asks the member that keeps the locks who has it, and waits for the answer for so long. The
    /// answer is for people and logs: it is old when it comes, so decide nothing by it that the lock
    /// protects.
    ///
    /// # Cancel safety
    /// Safe: nothing changes.
    pub async fn status(&self, within: Duration) -> Result<LockStatus, LockError> {
        let op = self.channel.shared().commands.next_op();
        let request = GetStatus { name: self.name.clone() };
        flatten(self.channel.perform(op, request, Some(within)).await).map(LockStatus::from)
    }

    async fn acquire(&self, timeout: Option<Duration>) -> Result<LockGuard, LockError> {
        let shared = self.channel.shared();
        let op = shared.commands.next_op();
        let lost = shared.services.get_or_default::<Holds>().watch(op);
        // From here on a grant is released, even if this future is dropped.
        let hold = Hold { channel: self.channel.clone(), op, given_back: false };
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

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Waits for a permit, as [`Lock::lock`].
    pub async fn acquire(&self) -> Result<LockGuard, LockError> {
        self.0.lock().await
    }

    /// The same, for so long at most, as [`Lock::try_lock`].
    pub async fn try_acquire(&self, within: Duration) -> Result<LockGuard, LockError> {
        self.0.try_lock(within).await
    }

    /// Who has permits, as [`Lock::status`].
    pub async fn status(&self, within: Duration) -> Result<LockStatus, LockError> {
        self.0.status(within).await
    }
}

impl LockGuard {
    /// Grows with every grant of this lock. Hand it to whatever the lock protects, and let that refuse
    /// lower ones than it has seen: then a member that stood still and does not know yet that it has
    /// lost the lock does no harm.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Whether it is lost, and why.
    #[must_use]
    pub fn is_lost(&self) -> Option<LockLoss> {
        let why = *self.lost.borrow();
        why.map(LockLoss::from)
    }

    /// Waits until it is lost: what was done under it from then on may not be alone.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn lost(&self) -> LockLoss {
        let mut lost = self.lost.clone();
        let why = lost.wait_for(Option::is_some).await.ok().and_then(|why| *why);
        why.map_or(LockLoss::Closed, LockLoss::from)
    }

    /// Gives it back, and waits until the member that keeps the locks knows.
    ///
    /// # Cancel safety
    /// Dropping the future gives it back all the same.
    pub async fn unlock(mut self) -> Result<(), LockError> {
        if self.is_lost().is_some() {
            return Err(LockError::Lost);
        }
        self.hold.given_back = true;
        let channel = &self.hold.channel;
        let op = channel.shared().commands.next_op();
        flatten(channel.perform(op, Release { hold: self.hold.op }, None).await)
    }
}

/// What is asked for, and given back when nobody wants it any more.
#[derive(Debug)]
struct Hold {
    channel: Channel,
    op: OpId,
    given_back: bool,
}

impl Drop for Hold {
    fn drop(&mut self) {
        if !self.given_back {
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
    result.unwrap_or_else(|refusal| Err(refusal.into())).map_err(failure)
}

fn failure(f: LockFailure) -> LockError {
    match f {
        LockFailure::NotInStack => LockError::NotInStack,
        LockFailure::NotPrimary => LockError::NotPrimary,
        LockFailure::Taken => LockError::Taken,
        LockFailure::TimedOut => LockError::Timeout,
        LockFailure::NoAnswer => LockError::NoAnswer,
        LockFailure::OtherPermits { permits } => LockError::OtherPermits { permits },
        LockFailure::TooMany { limit } => LockError::TooMany { limit },
        LockFailure::NameTooLong { limit } => LockError::NameTooLong { limit },
        LockFailure::NotHeld => LockError::Lost,
        // Calls are withdrawn only where nobody waits any more.
        _ => LockError::Closed,
    }
}
