//! Fault injection for demonstrations and tests.

use super::Channel;
use crate::driver::command_queue::Request;
use std::net::SocketAddr;

/// Partitions this member from others, below all protocols.
#[derive(Clone, Debug)]
pub struct Admin {
    channel: Channel,
}

impl Admin {
    /// Blocks all traffic to and from the given transport addresses.
    ///
    /// Datagrams are dropped, established connections stall and then break, and connection attempts
    /// get no response. The set replaces any earlier one, so an empty set heals the partition. For
    /// a full partition, both sides must block each other.
    pub fn block(&self, peers: impl IntoIterator<Item = SocketAddr>) {
        let peers = peers.into_iter().collect();
        self.channel.shared().commands.push(Request::Faults(peers));
    }

    /// Unblocks all addresses.
    pub fn heal(&self) {
        self.block([]);
    }
}

impl Channel {
    /// Stops the member without leaving, to simulate a crash in tests and demonstrations.
    pub fn kill(&self) {
        self.shared().commands.push(Request::Abort);
    }

    /// Returns a handle for fault injection.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin { channel: self.clone() }
    }
}
