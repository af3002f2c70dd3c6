//! Leader election based on the view.
//!
//! PRIMARY is the optional protocol that marks at most one view of a partitioned group as
//! *primary*, that is, allowed to keep working. The *lease* is the time for which a member may
//! trust that status without hearing from enough other members. A member's `claim` is that status
//! together with its expiry.

use crate::driver::shared::{LeaderState, Shared};
use crate::{Address, Channel};
use rgroups_core::PrimaryStatus;
use std::sync::{Arc, PoisonError};
use tokio::sync::watch;

/// A watcher of the group's leader. Created by [`Channel::leader`].
///
/// The leader is the coordinator, which is the first member of the view, so the election needs no
/// messages.
///
/// With PRIMARY in the stack, a view has a leader only while it is known to be primary. There is
/// then at most one leader at a time, even during a partition, and a new view has no leader until
/// its members have agreed on its status. Without PRIMARY, each partition has its own leader until
/// the partitions merge. See `docs/guide/partitions.md`.
///
/// ```
/// use rgroups::{Channel, Config, Leader};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let (ch, _events) = Channel::builder(Config::in_process()).connect("workers").await?;
/// let mut leaders = ch.leader();
/// while let Some(leader) = leaders.next().await {
///     match leader {
///         Leader::Me => println!("this member is the leader"),
///         Leader::Other(member) => println!("{member} is the leader"),
///         Leader::None => println!("there is no leader"),
///     }
/// #   break;
/// }
/// # ch.close().await?;
/// # Ok(()) }) }
/// ```
///
/// This handle does not keep the member in the group.
#[derive(Clone, Debug)]
pub struct Leaders {
    shared: Arc<Shared>,
    inner: watch::Receiver<LeaderState>,
    /// The value of `LeaderState::changes` when `next` last returned.
    seen: u64,
}

/// The leader of a group, as seen by this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Leader {
    /// This member is the leader.
    Me,
    /// Another member is the leader.
    Other(Address),
    /// There is no leader: the view is not known to be primary, or the channel is closed.
    None,
}

impl Channel {
    /// Returns a watcher of the group's leader.
    #[must_use]
    pub fn leader(&self) -> Leaders {
        Leaders::new(self.shared())
    }
}

impl Leader {
    /// Returns `true` if this member is the leader.
    #[must_use]
    pub fn is_me(self) -> bool {
        self == Leader::Me
    }
}

impl Leaders {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self { inner: shared.leader_state.subscribe(), shared: Arc::clone(shared), seen: 0 }
    }

    /// Returns the current leader, without marking it as seen.
    ///
    /// Call this immediately before an action that only the leader may take. It checks the PRIMARY
    /// lease against the current time, so a process that was paused stops reporting itself as the
    /// leader even before it receives any message.
    #[must_use]
    pub fn latest(&self) -> Leader {
        let leader_state = *self.inner.borrow();
        let claim = *self.shared.claim.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.shared.clock.now();
        if leader_state.closed || claim.is_some_and(|c| c.at(now) != PrimaryStatus::Yes) {
            return Leader::None;
        }
        self.to_leader(leader_state)
    }

    /// Returns the current leader on the first call, and waits for a change on later calls. Returns
    /// `None` once the channel is closed.
    ///
    /// A slow reader sees only the newest leader. The same leader is returned again if it lost and
    /// regained leadership in between.
    ///
    /// # Cancel safety
    /// This method is cancel safe. A change is marked as seen only when it is returned.
    pub async fn next(&mut self) -> Option<Leader> {
        let seen = self.seen;
        let leader_state = *self.inner.wait_for(|l| l.closed || l.changes > seen).await.ok()?;
        if leader_state.closed {
            return None;
        }
        self.seen = leader_state.changes;
        Some(self.to_leader(leader_state))
    }

    fn to_leader(&self, leader_state: LeaderState) -> Leader {
        match leader_state.leader {
            None => Leader::None,
            Some(member) if member == self.shared.local => Leader::Me,
            Some(member) => Leader::Other(member),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_requires_primary_view_and_changes_are_counted() {
        let [a, b] = [1, 2].map(Address::from_bits);
        let mut l = LeaderState::default();
        for (coordinator, primary_status, new, leader) in [
            (a, Some(PrimaryStatus::Unknown), true, None),
            (a, Some(PrimaryStatus::No), false, None),
            (a, Some(PrimaryStatus::Yes), true, Some(a)),
            (a, Some(PrimaryStatus::Yes), false, Some(a)),
            (b, Some(PrimaryStatus::Yes), true, Some(b)),
            (b, Some(PrimaryStatus::Unknown), true, None),
            (b, None, true, Some(b)),
        ] {
            assert_eq!(l.set(coordinator, primary_status), new, "{coordinator} {primary_status:?}");
            assert_eq!(l.leader, leader);
        }
        assert_eq!(l.changes, 5);
    }
}
