//! Fault injection at the socket level: drops all traffic to and from selected peers.
//!
//! `rgroups up-ctl partition` uses it to simulate a partition. With no peer blocked, the overhead
//! is one comparison.

use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The blocked peers, by the physical address of their transport.
#[derive(Clone, Debug, Default)]
pub(crate) struct Faults {
    peers: BTreeSet<SocketAddr>,
}

/// Offsets from the transport's port at which FD_SOCK2 listens by default.
const MONITOR_OFFSETS: std::ops::RangeInclusive<u16> = 100..=103;

impl Faults {
    #[cold]
    pub(crate) fn new(peers: impl IntoIterator<Item = SocketAddr>) -> Self {
        Self { peers: peers.into_iter().collect() }
    }

    /// Returns whether datagrams to and from `peer` are dropped.
    pub(crate) fn blocks(&self, peer: SocketAddr) -> bool {
        !self.peers.is_empty() && self.peers.contains(&peer)
    }

    /// Returns whether `to` is the transport or FD_SOCK2 listener of a blocked peer.
    pub(crate) fn blocks_stream(&self, to: SocketAddr) -> bool {
        if self.peers.is_empty() {
            return false;
        }
        let transport = |offset: u16| {
            let port = to.port().checked_sub(offset)?;
            Some(SocketAddr::new(to.ip(), port))
        };
        self.blocks(to) || MONITOR_OFFSETS.filter_map(transport).any(|at| self.blocks(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_a_peer_covers_its_monitor_ports() {
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let f = Faults::new([at(7800)]);
        assert!(f.blocks(at(7800)) && !f.blocks(at(7900)));
        assert!(f.blocks_stream(at(7800)) && f.blocks_stream(at(7900)));
        assert!(f.blocks_stream(at(7903)) && !f.blocks_stream(at(7904)));
        assert!(!Faults::default().blocks_stream(at(7800)));
    }
}
