//! Addresses of simulated hosts.
//!
//! Each host has an address in 10.0.0.0/8. As in the default stacks, its transport uses port 7800
//! and its failure detector port 7900.
//!
//! Protocols with a listener of their own give its port as an offset from the transport's.

use crate::network::Host;
use rgroups_core::node::Bound;
use rgroups_core::plan::StackPlan;
use rgroups_core::stack::net::ConnId;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const TRANSPORT_PORT: u16 = 7800;
const MONITOR_PORT: u16 = 7900;
const FIRST_EPHEMERAL: u16 = 32_768;

/// Returns the IP address of a host.
#[must_use]
pub fn ip(host: Host) -> IpAddr {
    let n = host.0 as u32 + 1;
    IpAddr::V4(Ipv4Addr::from(0x0a00_0000 | (n & 0x00ff_ffff)))
}

/// Returns the transport address of the node on `host`.
#[must_use]
pub fn transport(host: Host) -> SocketAddr {
    SocketAddr::new(ip(host), TRANSPORT_PORT)
}

/// Returns the address on which the failure detector of the node on `host` listens.
#[must_use]
pub fn monitor(host: Host) -> SocketAddr {
    SocketAddr::new(ip(host), MONITOR_PORT)
}

/// Returns the source address of a connection that `host` opened.
#[must_use]
pub fn ephemeral(host: Host, conn: ConnId) -> SocketAddr {
    SocketAddr::new(ip(host), FIRST_EPHEMERAL + (conn.0 % 28_000) as u16)
}

/// Returns the sockets of a node whose transport is at `transport`. Every port is free.
/// `restarts` counts the earlier processes on that host, each of which had another ephemeral port.
#[must_use]
pub fn bound(transport: SocketAddr, plan: &StackPlan, restarts: u16) -> Bound {
    // Port 0 asks for an ephemeral port.
    let ephemeral = MONITOR_PORT + restarts % 1000;
    let at = |port| SocketAddr::new(transport.ip(), if port == 0 { ephemeral } else { port });
    let listeners = plan.listeners().map(|(id, l)| (id, at(l.port(transport.port(), 0)))).collect();
    Bound { transport, listeners, socket: rgroups_core::SocketLimits::default() }
}
