//! Who leads a group: the first member of its view, and nobody where that may not be the only one.

use crate::driver::shared::{Leading, Shared};
use crate::{Address, Channel};
use rgroups_core::PrimaryStatus;
use std::sync::{Arc, PoisonError};
use tokio::sync::watch;

/// Who leads a group, and every change of that. The leader is the coordinator: the first member of the
/// view. No message is sent for it.
///
/// With PRIMARY in the stack nobody leads in a view that is not, or not yet, known to be the primary
/// one, so there is at most one leader at a time, also in a group that is split; a new view has no
/// leader until its members have agreed. Without PRIMARY each part of a split group has its own, and
/// after a merge there is one again (docs/guide/partitions.md).
///
/// ```
/// use rgroups::{Channel, Config, Leader};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let (ch, _events) = Channel::builder(Config::in_process()).connect("workers").await?;
/// let mut leaders = ch.leader();
/// while let Some(leader) = leaders.next().await {
///     match leader {
///         Leader::Me => println!("we do the work from now on"),
///         Leader::Other(who) => println!("{who} does the work"),
///         Leader::Nobody => println!("nobody may do it"),
///     }
/// #   break;
/// }
/// # ch.close().await?;
/// # Ok(()) }) }
/// ```
///
/// It does not keep the member in the group.
#[derive(Clone, Debug)]
pub struct Leaders {
    shared: Arc<Shared>,
    inner: watch::Receiver<Leading>,
    seen: u64,
}

/// Who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Leader {
    /// This member.
    Me,
    /// Another member.
    Other(Address),
    /// Nobody: the view is not, or not yet, known to be the primary one, or the channel is closed.
    Nobody,
}

impl Channel {
    /// Who leads the group, and every change of that.
    #[must_use]
    pub fn leader(&self) -> Leaders {
        Leaders::new(self.shared())
    }
}

impl Leader {
    /// Whether it is this member.
    #[must_use]
    pub fn is_me(self) -> bool {
        self == Leader::Me
    }
}

impl Leaders {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self { inner: shared.leading.subscribe(), shared: Arc::clone(shared), seen: 0 }
    }

    /// Who leads *now*; nothing is marked as seen. Ask it right before what only the leader may do: a
    /// process that stood still does not believe that it leads once its lease is over (PRIMARY),
    /// although it has not heard of anything yet.
    #[must_use]
    pub fn latest(&self) -> Leader {
        let leading = *self.inner.borrow();
        let claim = *self.shared.claim.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.shared.clock.now();
        if leading.closed || claim.is_some_and(|c| c.at(now) != PrimaryStatus::Yes) {
            return Leader::Nobody;
        }
        self.told(leading)
    }

    /// At first who leads, then every change of that; `None` when the channel is closed. Who reads
    /// slowly sees only the newest. The same leader comes again if it did not lead in between.
    ///
    /// # Cancel safety
    /// Safe: the change stays unseen.
    pub async fn next(&mut self) -> Option<Leader> {
        let seen = self.seen;
        let leading = *self.inner.wait_for(|l| l.closed || l.changes > seen).await.ok()?;
        if leading.closed {
            return None;
        }
        self.seen = leading.changes;
        Some(self.told(leading))
    }

    fn told(&self, leading: Leading) -> Leader {
        match leading.leader {
            None => Leader::Nobody,
            Some(who) if who == self.shared.local => Leader::Me,
            Some(who) => Leader::Other(who),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_leads_outside_the_primary_view_and_each_change_counts() {
        let [a, b] = [1, 2].map(Address::from_bits);
        let mut l = Leading::default();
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
