//! A block of ports on the loopback interface.

use super::HOSTS;
use anyhow::{Context, Result};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

/// Below the ephemeral ports, and below those that the other tests of this workspace use.
const FIRST_PORT: u16 = 10_000;
const BLOCK_SIZE: u16 = 200;
const BLOCKS: u16 = 50;

/// FD_SOCK2 listens this far above the transport's port.
const MONITOR_OFFSET: u16 = 100;

pub(crate) struct Loopback {
    pub(super) loss_percent: u8,
    base: u16,
    /// Keeps concurrent runs out of this block.
    _reservation: TcpListener,
}

impl Loopback {
    pub(super) fn reserve(loss_percent: u8) -> Result<Self> {
        let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok();
        let mut blocks = (0..BLOCKS).map(|block| FIRST_PORT + block * BLOCK_SIZE);
        let reserve = |base| {
            let loopback = Self { loss_percent, base, _reservation: bind(base)? };
            let mut ports = (0..HOSTS).map(|host| loopback.address(host).port());
            let free = ports.all(|port| bind(port).and(bind(port + MONITOR_OFFSET)).is_some());
            free.then_some(loopback)
        };
        blocks
            .find_map(reserve)
            .context("cannot reserve loopback ports: all port blocks are in use")
    }

    pub(super) fn address(&self, host: usize) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base + 10 * (host as u16 + 1)).into()
    }

    pub(super) fn multicast_port(&self) -> u16 {
        self.base
    }
}
