//! The network settings that `doctor` reads from a configuration.

use rgroups::{Config, Setting};
use rgroups_core::protocols::failure::FdSock2Config;
use rgroups_core::stack::net::Listener;
use rgroups_wire::{Context, ProtId, Version};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

/// The effective attribute values of a stack.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    all: Vec<Setting>,
    /// The wire format of the stack.
    pub(crate) wire: Context,
    /// The protocol id of the discovery layer, if that has a provider.
    pub(crate) provider_id: Option<ProtId>,
    /// The ports of FD_SOCK2, if the stack has it.
    pub(crate) monitor_ports: Option<Listener>,
}

/// A network transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

impl Transport {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Transport::Udp => "UDP",
            Transport::Tcp => "TCP",
        }
    }
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Self {
        Self {
            all: config.explain(),
            wire: config.plan().wire(),
            provider_id: (config.plan().protocols.iter().find(|p| p.provider().is_some()))
                .and_then(|p| p.id().or(p.build().spec().id)),
            monitor_ports: config.plan().config().map(FdSock2Config::monitor_ports),
        }
    }

    /// Returns the wire formats of the other supported minor versions.
    pub(crate) fn other_wire_formats(&self) -> impl Iterator<Item = Context> {
        let others = Version::SUPPORTED.into_iter().filter(|version| !self.wire.accepts(*version));
        others.map(|version| Context { version })
    }

    /// Returns the network transport, or `None` for an in-process stack.
    pub(crate) fn transport(&self) -> Option<Transport> {
        let has = |name: &str| self.all.iter().any(|s| s.protocol == name);
        match (has("UDP"), has("TCP")) {
            (true, _) => Some(Transport::Udp),
            (_, true) => Some(Transport::Tcp),
            (false, false) => None,
        }
    }

    /// Returns the names of the protocols that have attributes, bottom first.
    pub(crate) fn protocols(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.all.iter().map(|s| s.protocol.as_str()).collect();
        names.dedup();
        names
    }

    /// Returns an attribute's value, or `None` if it is missing or empty.
    pub(crate) fn text(&self, protocol: &str, attribute: &str) -> Option<&str> {
        let found = self.all.iter().find(|s| s.protocol == protocol && s.attribute == attribute)?;
        Some(found.value.as_str()).filter(|v| !v.is_empty())
    }

    /// Returns an attribute's parsed value, or `None` if it is missing or invalid.
    pub(crate) fn value<T: FromStr>(&self, protocol: &str, attribute: &str) -> Option<T> {
        self.text(protocol, attribute)?.parse().ok()
    }

    /// Returns the multicast group for a member bound to `local_ip`, or `None` if IP multicast is
    /// not used.
    pub(crate) fn group(&self, local_ip: IpAddr) -> Option<SocketAddr> {
        let default = match local_ip {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::new(239, 8, 8, 8)),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::new(0xff0e, 0, 0, 0, 0, 8, 8, 8)),
        };
        if self.value("UDP", "ip_mcast") == Some(false) {
            return None;
        }
        let port = self.value("UDP", "mcast_port")?;
        Some(SocketAddr::new(self.value("UDP", "mcast_addr").unwrap_or(default), port))
    }

    /// Returns the multicast group that MPING uses for discovery alongside a TCP transport.
    pub(crate) fn mping_group(&self, local_ip: IpAddr) -> Option<SocketAddr> {
        let default = match local_ip {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::new(232, 5, 6, 7)),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::new(0xff0e, 0, 0, 0, 0, 5, 6, 7)),
        };
        let port = self.value("MPING", "mcast_port")?;
        Some(SocketAddr::new(self.value("MPING", "mcast_addr").unwrap_or(default), port))
    }

    /// Returns the time to live of multicasts, in hops.
    pub(crate) fn multicast_ttl(&self) -> u32 {
        self.value("UDP", "ip_ttl").or(self.value("MPING", "ip_ttl")).unwrap_or(8)
    }

    /// Returns all settings, one per line, for a bug report.
    pub(crate) fn lines(&self) -> String {
        let line = |s: &Setting| format!("{}.{}={}\n", s.protocol, s.attribute, s.value);
        self.all.iter().map(line).collect()
    }
}
