//! Removes another member from the group.

use super::Channel;
use crate::coop;
use crate::{Address, EvictError, Evicted, Eviction};
use rgroups_core::protocols::gms::{Evict, EvictOutcome, MAX_REASON};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(15);

impl Channel {
    /// Removes `member` from the group, and resolves once a view without it is installed. This works
    /// while that member blocks all sends. The timeout is 15 s.
    ///
    /// Every rgroups member logs `reason`, which has at most 256 bytes. The evicted member receives
    /// [`Event::Evicted`](crate::Event::Evicted) and closes its channel. The others treat this as a
    /// crash: its last messages may be lost, and its locks are free once their lease has expired.
    ///
    /// A member that does not acknowledge within 2 s is removed nevertheless; see
    /// [`Eviction::acknowledged`]. A JGroups coordinator removes only a member that no longer responds.
    ///
    /// Two members that evict each other at the same time may both stop.
    ///
    /// # Errors
    /// Returns an [`EvictError`] if `member` is not another member of the view, the reason is too
    /// long, the timeout expires or the channel is closed.
    ///
    /// # Cancel safety
    /// Dropping the future stops the retransmissions. The member may still be evicted.
    pub async fn evict(&self, member: Address, reason: &str) -> Result<Eviction, EvictError> {
        if reason.len() > MAX_REASON {
            coop::consume_budget().await;
            return Err(EvictError::ReasonTooLong(reason.len()));
        }
        let request = Evict { member: member.0, reason: reason.to_owned() };
        match self.request(request, Some(TIMEOUT)).await.map_err(EvictError::Refused)? {
            EvictOutcome::Removed { acknowledged } => Ok(Eviction { acknowledged }),
            EvictOutcome::NotMember => Err(EvictError::NotMember(member)),
            EvictOutcome::TimedOut => Err(EvictError::Timeout { member, timeout: TIMEOUT }),
        }
    }

    /// Returns the notification if another member has evicted this one.
    #[must_use]
    pub fn evicted(&self) -> Option<&Evicted> {
        self.shared().eviction.get()
    }
}
