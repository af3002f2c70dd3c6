//! Named leader elections. Each is built on a lock, whose holder is the leader.

use std::sync::Arc;
use std::task::{Context, Poll};

use rgroups_store::{DEFAULT_TIMEOUT, LockKind, Update};

use super::service::WatchGuard;
use super::{Campaign, CoordinationError, Lock, LockGuard};
use crate::watch::{Listener, Watch, stream};
use crate::{Address, Availability, Channel};

/// A leader election. Created by [`Channel::election`].
///
/// Candidates become the leader in the order in which they campaign. The guarantees are those of a
/// [`Lock`]: there are never two leaders, and a leader keeps its role through joins
/// and unrelated crashes.
///
/// ```
/// use rgroups::{Channel, Config};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Channel::builder(Config::in_process()).voters(1);
/// let channel = builder.join("workers").await?;
/// channel.election("cron").while_leader(|term| async move {
///     loop {
///         println!("running the nightly job in term {term}");
///         tokio::time::sleep(std::time::Duration::from_secs(86_400)).await;
///     }
/// })?;
/// # channel.close().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Election(Lock);

/// The leader of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Leader {
    /// The leading member.
    pub member: Address,
    /// A number that increases with every change of the leader; see [`LockGuard::token`].
    pub term: u64,
}

impl Channel {
    /// Returns a handle to the election called `name`. Nothing is sent until the first operation,
    /// which requires the [store](crate::ChannelBuilder::voters).
    pub fn election(&self, name: &str) -> Election {
        Election(Lock::new(self, LockKind::Election, name, 1))
    }
}

impl Election {
    /// Returns the election's name.
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// Waits until this member is the leader. It leads until the guard is dropped or lost. See
    /// [`Lock::lock`] for errors and cancel safety.
    pub async fn campaign(&self) -> Result<LockGuard, CoordinationError> {
        self.0.lock().await
    }

    /// Campaigns in a background task, and runs `job` with the term whenever this member leads.
    ///
    /// If the leadership is lost, the job is cancelled and the member campaigns again. The campaign
    /// ends when the job returns, on [`Campaign::resign`], and when the channel shuts down; a
    /// leader's job then continues until the member's RPC handlers have finished. Until then it keeps the member in the group.
    ///
    /// If the job panics, the member releases the leadership, logs the warning RG0916, reports it to
    /// [`Campaign::failed`], and campaigns again after 0.5 s. The delay doubles with each failure up to
    /// 30 s, and is reset by a job that runs for 30 s.
    ///
    /// # Errors
    /// Fails if the channel does not use the store or is closed.
    pub fn while_leader<F: Future<Output = ()> + Send + 'static>(
        &self,
        job: impl FnMut(u64) -> F + Send + 'static,
    ) -> Result<Campaign, CoordinationError> {
        let lock = self.0.clone();
        lock.channel.store().map_err(|kind| lock.error("campaign for", kind))?;
        Ok(Campaign::start(lock, job))
    }

    /// Asks the voters for the current leader. The result may be stale when it arrives, so only a
    /// [`LockGuard`] entitles this member to act as the leader.
    ///
    /// # Errors
    /// Fails if the voters do not respond within 10 s, or if the channel does not use the store or is
    /// closed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn leader(&self) -> Result<Option<Leader>, CoordinationError> {
        let holder = self.0.status(DEFAULT_TIMEOUT).await?.holders.first().copied();
        Ok(holder.map(|holder| Leader { member: holder.member, term: holder.token }))
    }

    /// Subscribes to the leader, without campaigning.
    ///
    /// # Errors
    /// Fails if the channel does not use the store or is closed.
    pub fn leaders(&self) -> Result<Leaders, CoordinationError> {
        let store = self.0.channel.store().map_err(|kind| self.0.error("watch", kind))?;
        let reported = Arc::<Watch<Option<Option<Leader>>>>::default();
        let latest = Arc::clone(&reported);
        let id =
            store.store.watch(rgroups_store::Watch::Election(self.name().into()), move |update| {
                if let Update::Leader(leader) = update {
                    let leader =
                        leader.map(|(member, term)| Leader { member: Address(member), term });
                    latest.modify(|latest| *latest = Some(leader));
                }
            });
        let watch = Arc::new(WatchGuard(store, id));
        Ok(Leaders { watch, reported, seen: None, listeners: Default::default() })
    }
}

/// A [`Stream`](futures_core::Stream) of an election's leaders. Created by [`Election::leaders`].
///
/// It yields the current leader and then each change, and ends when the channel is closed. The item
/// is `None` while there is no leader or this member reaches no quorum. A slow reader sees only
/// the newest leader.
#[derive(Clone, Debug)]
pub struct Leaders {
    watch: Arc<WatchGuard>,
    /// `None` until the first report.
    reported: Arc<Watch<Option<Option<Leader>>>>,
    seen: Option<Option<Leader>>,
    listeners: [Listener; 2],
}

impl Leaders {
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Option<Leader>>> {
        let [store, election] = &mut self.listeners;
        // These polls never complete. They read the values, and arrange a wakeup for the next change.
        let (mut availability, mut reported) = (None, None);
        let _ = store.poll(&self.watch.0.host.state, cx, |state| {
            availability = (!state.is_closed()).then_some(state.status.availability);
            None::<()>
        });
        let _ = election.poll(&self.reported, cx, |leader| {
            reported = *leader;
            None::<()>
        });
        let leader = match (availability, reported) {
            (None, _) => return Poll::Ready(None),
            (Some(Availability::NoQuorum | Availability::Founding | Availability::Conflict), _) => {
                // The leader is reported again on the next connection.
                *self.reported.borrow() = None;
                None
            }
            (Some(_), Some(leader)) => leader,
            (Some(_), None) => return Poll::Pending,
        };
        match self.seen.replace(leader) == Some(leader) {
            true => Poll::Pending,
            false => Poll::Ready(Some(leader)),
        }
    }
}

stream!([] Leaders => Option<Leader>);
