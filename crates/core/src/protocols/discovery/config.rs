//! Configuration of the discovery protocols, with JGroups' attribute names.

use super::lookups::StaticHosts;
use crate::stack::provider::DiscoveryProvider;
use crate::types::bind_addr::BindAddr;
use crate::wire::{PingData, ProtId};
use crate::{Endpoint, attributes};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use core::time::Duration;

/// A discovery protocol and its configuration.
#[derive(Clone, Debug, PartialEq, derive_more::From)]
pub enum DiscoveryKind {
    /// Multicast over the transport (`PING`).
    Ping(PingConfig),
    /// Multicast on a separate multicast group, alongside a stream transport (`MPING`).
    Mping(MpingConfig),
    /// Unicasts to a list of addresses (`TCPPING`).
    TcpPing(TcpPingConfig),
    /// Multicast on the hub, the in-process network (`SHARED_LOOPBACK_PING`).
    InProcess(LocalPingConfig),
}

impl Default for DiscoveryKind {
    fn default() -> Self {
        PingConfig::default().into()
    }
}

impl DiscoveryKind {
    /// Returns the protocol id of its header.
    #[must_use]
    pub fn id(&self) -> ProtId {
        match self {
            DiscoveryKind::Ping(_) => ProtId::PING,
            DiscoveryKind::Mping(_) => ProtId::MPING,
            DiscoveryKind::TcpPing(_) => ProtId::TCPPING,
            DiscoveryKind::InProcess(_) => ProtId::SHARED_LOOPBACK_PING,
        }
    }

    /// Describes where members are searched for, for use in diagnostics.
    pub(super) fn describe_method(&self) -> String {
        const MAX_SHOWN: usize = 6;
        match self {
            DiscoveryKind::Ping(_) | DiscoveryKind::Mping(_) => String::from("by multicast"),
            DiscoveryKind::InProcess(_) => String::from("in this process"),
            DiscoveryKind::TcpPing(c) if c.initial_hosts.is_empty() => {
                String::from("nowhere (TCPPING.initial_hosts is empty)")
            }
            DiscoveryKind::TcpPing(c) => {
                let hosts = c.initial_hosts.iter().take(MAX_SHOWN).map(|host| match c.port_range {
                    0 => format!("{host}"),
                    more => format!("{host}-{}", host.port().saturating_add(more)),
                });
                let mut list: Vec<String> = hosts.collect();
                if c.initial_hosts.len() > MAX_SHOWN {
                    list.push(format!("{} more", c.initial_hosts.len() - MAX_SHOWN));
                }
                format!("at {}", list.join(", "))
            }
        }
    }

    /// Returns the settings common to all discovery protocols.
    pub(super) fn common(&self) -> PingConfig {
        match self {
            DiscoveryKind::Ping(c) => c.clone(),
            DiscoveryKind::Mping(c) => PingConfig {
                join_wait: c.join_wait,
                break_on_coord_rsp: c.break_on_coord_rsp,
                return_entire_cache: c.return_entire_cache,
                max_rank_to_reply: c.max_rank_to_reply,
                max_members_in_discovery_request: c.max_members_in_discovery_request,
            },
            DiscoveryKind::TcpPing(c) => PingConfig {
                join_wait: c.join_wait,
                break_on_coord_rsp: c.break_on_coord_rsp,
                return_entire_cache: c.return_entire_cache,
                max_rank_to_reply: c.max_rank_to_reply,
                max_members_in_discovery_request: c.max_members_in_discovery_request,
            },
            DiscoveryKind::InProcess(c) => {
                PingConfig { join_wait: c.join_wait, ..PingConfig::default() }
            }
        }
    }
}

impl PingConfig {
    /// Returns the maximum number of members listed in one message: the setting, clamped to
    /// between one and the number that receivers accept. With zero, no address could ever be
    /// requested, and the lookup timer would fire continuously.
    pub(super) fn max_listed(&self) -> usize {
        (self.max_members_in_discovery_request as usize).clamp(1, PingData::MAX_LISTED)
    }
}

attributes! {
    /// Discovery by multicast (JGroups `PING`).
    pub struct PingConfig for "PING" {
        /// How long a joining member collects responses, unless a coordinator responds earlier.
        /// JGroups uses `GMS.join_timeout` for this; the presets set both to the same value. In
        /// milliseconds, default 1 s.
        join_wait: Duration = Duration::from_secs(1),
        /// Whether the first response from a coordinator ends the wait. Default true.
        break_on_coord_rsp: bool = true,
        /// Whether responses list all members with a known address instead of only the responder.
        /// Default false.
        return_entire_cache: bool = false,
        /// If not 0, only the first N members of the view respond to joining members. Default 0,
        /// with which 16 members respond to an rgroups joiner, and all to a JGroups one.
        max_rank_to_reply: u32 = 0,
        /// Maximum number of members listed in one request or response. Default 500.
        max_members_in_discovery_request: u32 = 500,
    }
}

attributes! {
    /// Discovery by multicast alongside a stream transport (JGroups `MPING`). Requests go to a
    /// separate multicast group, and responses arrive through the transport.
    pub struct MpingConfig for "MPING" {
        /// The multicast address for discovery. Default 232.5.6.7, or ff0e::5:6:7 if the member
        /// binds to an IPv6 address.
        mcast_addr: Option<IpAddr> = None,
        /// The multicast port for discovery. Default 7555.
        mcast_port: u16 = 7555,
        /// The local address of the interface that sends and receives requests. Defaults to the
        /// transport's bind address.
        bind_addr: Option<BindAddr> = None,
        /// The IP time to live of requests, in hops. Default 8.
        ip_ttl: u32 = 8,
        /// How long a joining member collects responses, unless a coordinator responds earlier.
        /// JGroups uses `GMS.join_timeout` for this; set both to the same value. In milliseconds,
        /// default 2 s.
        join_wait: Duration = Duration::from_secs(2),
        /// Whether the first response from a coordinator ends the wait. Default true.
        break_on_coord_rsp: bool = true,
        /// Whether responses list all members with a known address instead of only the responder.
        /// Default false.
        return_entire_cache: bool = false,
        /// If not 0, only the first N members of the view respond to joining members. Default 0,
        /// with which 16 members respond to an rgroups joiner, and all to a JGroups one.
        max_rank_to_reply: u32 = 0,
        /// Maximum number of members listed in one request or response. Default 500.
        max_members_in_discovery_request: u32 = 500,
    }
}

impl MpingConfig {
    /// Returns the multicast group for requests. The IP version of `bind` selects the default
    /// address.
    #[must_use]
    pub fn group(&self, bind: IpAddr) -> SocketAddr {
        let default = match bind {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::new(232, 5, 6, 7)),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::new(0xff0e, 0, 0, 0, 0, 5, 6, 7)),
        };
        SocketAddr::new(self.mcast_addr.unwrap_or(default), self.mcast_port)
    }
}

attributes! {
    /// Discovery through a static list of hosts (JGroups `TCPPING`).
    pub struct TcpPingConfig for "TCPPING" {
        /// The addresses or host names to probe for members. Each entry covers its port and the
        /// next `port_range` ports. Default empty: only members that contact this one are found.
        initial_hosts: Vec<Endpoint> = Vec::new(),
        /// Number of additional ports probed above each entry of `initial_hosts`. Default 2, as in
        /// JGroups' tcp.xml.
        port_range: u16 = 2,
        /// How long a joining member collects responses, unless a coordinator responds earlier or
        /// every probed address refuses the connection. JGroups uses `GMS.join_timeout` for this;
        /// the presets set both to the same value. In milliseconds, default 2 s.
        join_wait: Duration = Duration::from_secs(2),
        /// Whether the first response from a coordinator ends the wait. Default true.
        break_on_coord_rsp: bool = true,
        /// Whether responses list all members with a known address instead of only the responder.
        /// Default false.
        return_entire_cache: bool = false,
        /// If not 0, only the first N members of the view respond to joining members. Default 0.
        max_rank_to_reply: u32 = 0,
        /// Maximum number of members listed in one request or response. Default 500.
        max_members_in_discovery_request: u32 = 500,
        /// Whether the coordinator sends the members of a new view each other's addresses. Default
        /// true. A merge or a tail repair sends the addresses that it needs regardless.
        send_cache_on_join: bool = true,
    }
}

impl TcpPingConfig {
    /// Returns the provider that resolves the host names in `initial_hosts`, if there are any.
    pub(crate) fn resolver(&self) -> Option<Box<dyn DiscoveryProvider>> {
        let names: Vec<_> =
            self.initial_hosts.iter().filter(|h| h.addr().is_none()).cloned().collect();
        (!names.is_empty()).then(|| Box::new(StaticHosts(names)) as _)
    }
}

attributes! {
    /// Discovery within one process, by multicast on the in-process network (JGroups
    /// `SHARED_LOOPBACK_PING`).
    pub struct LocalPingConfig for "SHARED_LOOPBACK_PING" {
        /// How long a joining member collects responses, unless a coordinator responds earlier. In
        /// milliseconds, default 1 s.
        join_wait: Duration = Duration::from_secs(1),
    }
}
