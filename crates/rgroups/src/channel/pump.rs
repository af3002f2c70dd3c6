//! A driver that runs on the caller's thread.

use crate::Channel;
use crate::channel::Owner;
use crate::driver::{Member, Step};
use std::sync::Arc;
use std::time::Duration;

/// Runs a member on the caller's thread. Created by
/// [`ChannelBuilder::connect_pumped`](crate::ChannelBuilder::connect_pumped).
///
/// Dropping the pump looks like a crash to the other members. To leave gracefully, close the
/// channel and keep pumping until [`Pump::pump`] returns `false`.
#[derive(Debug)]
pub struct Pump {
    pub(crate) member: Member,
    owner: Arc<Owner>,
}

impl Pump {
    pub(crate) fn new(member: Member, owner: Arc<Owner>) -> Self {
        Self { member, owner }
    }

    /// Returns the channel, or `None` if the member has not joined yet.
    #[must_use]
    pub fn channel(&self) -> Option<Channel> {
        let joined = self.owner.shared.view.borrow().view.is_some();
        joined.then(|| Channel::new(Arc::clone(&self.owner)))
    }

    /// Waits up to `timeout` for work, then runs one bounded iteration of the event loop. Returns
    /// `false` once the member has stopped.
    ///
    /// Call this frequently, because it also sends the heartbeats.
    pub fn pump(&mut self, timeout: Duration) -> bool {
        self.member.wait_and_turn(Some(timeout))
    }

    /// Runs one iteration of the member's event loop without blocking, for use in the caller's own
    /// loop. On Unix, wait for the pump's [descriptor](std::os::fd::AsRawFd) to become readable, or
    /// for the returned deadline.
    pub fn step(&mut self) -> Step {
        self.member.step()
    }
}

#[cfg(unix)]
impl std::os::fd::AsRawFd for Pump {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.member.as_raw_fd()
    }
}
