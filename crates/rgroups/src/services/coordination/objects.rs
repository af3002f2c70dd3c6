//! Lists the maps, counters, locks, semaphores and elections of the store.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use rgroups_store::{self as store, DEFAULT_TIMEOUT, Execute, LockKind, Outcome};

use super::page::page_request;
use super::{CoordinationError, CoordinationErrorKind as Kind, LockStatus, Page, PageCursor};
use crate::{Channel, coop};

/// The store's objects of one kind. Created by [`Channel::store_objects`].
///
/// ```
/// use rgroups::{Channel, Config, StoreObjectKind};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let channel = Channel::builder(Config::in_process()).voters(1).join("objects").await?;
/// channel.counter("orders").increment().await?;
///
/// let page = channel.store_objects(StoreObjectKind::Counter).list_page(100, None).await?;
/// assert_eq!(page.items[0].name, "orders");
/// assert_eq!(page.next, None);
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct StoreObjects {
    channel: Channel,
    kind: StoreObjectKind,
    prefix: Bytes,
    timeout: Duration,
}

/// A kind of object in the store. Each kind has its own namespace, and is displayed in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StoreObjectKind {
    /// A [`Map`](super::Map). It exists while it has entries.
    Map,
    /// A [`Counter`](super::Counter). It exists from its first use until it is deleted.
    Counter,
    /// A [`Lock`](super::Lock). It exists while it has a holder or a waiter.
    Lock,
    /// A [`Semaphore`](super::Semaphore). It exists while it has a holder or a waiter.
    Semaphore,
    /// An [`Election`](super::Election). It exists while it has a leader or a candidate.
    Election,
}

/// An object in the store or in a [backup](super::StoreBackup).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreObject {
    /// The name that the application chose.
    pub name: String,
    /// A summary of its content.
    pub state: StoreObjectState,
}

/// A summary of the content of a [`StoreObject`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreObjectState {
    /// A map.
    #[non_exhaustive]
    Map {
        /// The number of entries.
        entries: usize,
    },
    /// A counter.
    #[non_exhaustive]
    Counter {
        /// The value.
        value: i64,
        /// Whether it [may be too low](super::Counter#state-loss), and must be set before it counts
        /// again.
        is_suspect: bool,
    },
    /// A lock, a semaphore, or an election, whose holder is the leader.
    #[non_exhaustive]
    Lock {
        /// The maximum number of holders, which is 1 except for a semaphore.
        permits: u32,
        /// The holders and waiters.
        status: LockStatus,
    },
}

impl Channel {
    /// Returns a handle that lists the objects of one kind. Nothing is sent until the first
    /// operation, which requires the [store](crate::ChannelBuilder::voters).
    pub fn store_objects(&self, kind: StoreObjectKind) -> StoreObjects {
        StoreObjects { channel: self.clone(), kind, prefix: Bytes::new(), timeout: DEFAULT_TIMEOUT }
    }
}

impl StoreObjects {
    /// Restricts the listing to the names that start with `prefix`. Default: all names.
    #[must_use]
    pub fn with_prefix(self, prefix: &str) -> Self {
        Self { prefix: Bytes::copy_from_slice(prefix.as_bytes()), ..self }
    }

    /// Sets the timeout for each page. Default: 10 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns at most `limit` objects, ordered by name. Pass `None` as `after` for the first page,
    /// and then [`Page::next`]. See [`Page`] for the consistency of several pages.
    ///
    /// # Errors
    /// Fails with [`InvalidArgument`](Kind::InvalidArgument) if `limit` is 0. Also fails if the voters
    /// do not respond in time, or if the channel does not use the store or is closed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn list_page(
        &self,
        limit: usize,
        after: Option<&PageCursor>,
    ) -> Result<Page<StoreObject>, CoordinationError> {
        let error = |kind: Kind| kind.during(format!("list the {}s", self.kind));
        let request = page_request(&self.prefix, limit, after);
        let request = coop::charge_error(request).await.map_err(error)?;
        let list = Execute::ListObjects(self.kind.to_store(), request);
        let outcome = self.channel.execute(list, self.timeout).await.map_err(error)?;
        let Outcome::Objects(page) = outcome else { return Err(error(Kind::unexpected())) };
        let next = PageCursor::after(&page);
        let items = page.items.into_iter().map(StoreObject::from_store).collect();
        Ok(Page { revision: page.revision, items, next })
    }
}

impl StoreObjectKind {
    pub(super) fn to_store(self) -> store::ObjectKind {
        match self {
            Self::Map => store::ObjectKind::Map,
            Self::Counter => store::ObjectKind::Counter,
            Self::Lock => store::ObjectKind::Lock(LockKind::Lock),
            Self::Semaphore => store::ObjectKind::Lock(LockKind::Semaphore),
            Self::Election => store::ObjectKind::Lock(LockKind::Election),
        }
    }
}

impl fmt::Display for StoreObjectKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Map => "map",
            Self::Counter => "counter",
            Self::Lock => "lock",
            Self::Semaphore => "semaphore",
            Self::Election => "election",
        })
    }
}

impl StoreObject {
    pub(super) fn from_store((name, object): (String, store::Object)) -> Self {
        let state = match object {
            store::Object::Map { entries } => StoreObjectState::Map { entries: entries as usize },
            store::Object::Counter { value, is_suspect } => {
                StoreObjectState::Counter { value, is_suspect }
            }
            store::Object::Lock { permits, status } => {
                StoreObjectState::Lock { permits, status: LockStatus::from_store(status) }
            }
        };
        Self { name, state }
    }
}
