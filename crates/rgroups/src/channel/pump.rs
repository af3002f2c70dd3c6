//! The caller drives.

use crate::Channel;
use crate::channel::Owner;
use crate::driver::{Member, Step};
use std::sync::Arc;
use std::time::Duration;

/// Runs a member on the caller's thread. Dropping it is a crash as far as the others are concerned;
/// to leave, close the channel and pump until [`Pump::pump`] returns false.
#[derive(Debug)]
pub struct Pump {
    member: Member,
    owner: Arc<Owner>,
}

impl Pump {
    pub(crate) fn new(member: Member, owner: Arc<Owner>) -> Self {
        Self { member, owner }
    }

    /// The channel, once it has joined.
    #[must_use]
    pub fn channel(&self) -> Option<Channel> {
        let joined = self.owner.shared.view.borrow().view.is_some();
        joined.then(|| Channel::new(Arc::clone(&self.owner)))
    }

    /// Does one turn: waits at most `timeout` for something to do, then does a bounded amount of
    /// it. Must be called often: heartbeats are sent from here. False when the member has ended.
    pub fn pump(&mut self, timeout: Duration) -> bool {
        self.member.wait_and_turn(Some(timeout))
    }

    /// Does one turn without blocking, for use in the caller's own event loop. On Unix, wait for
    /// the pump's [descriptor](std::os::fd::AsRawFd) to become readable, or for the returned
    /// deadline.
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
