//! The settings of the diagnostics handler, which responds to JGroups' Probe and `rgroups probe`.
//! They are attributes of the transport, with the prefix `diag.`.

use crate::attributes;
use crate::types::bind_addr::BindAddr;
use crate::types::secret::Secret;
use alloc::string::String;
use core::net::IpAddr;

/// The prefix of these attribute names.
pub const PREFIX: &str = "diag.";

attributes! {
    /// Responds to diagnostics requests about this member (JGroups `DiagnosticsHandler`).
    pub struct DiagConfig for "diag" {
        /// Whether to respond to requests. Default false. Unless a passcode is set, any host that
        /// can reach the port can read everything that the protocols report.
        enabled: bool = false,
        /// Whether to respond to datagrams sent to the multicast group. Default true.
        enable_udp: bool = true,
        /// Whether to respond over TCP. Default false.
        enable_tcp: bool = false,
        /// The multicast group. Default 224.0.75.75, or ff0e::0:75:75 for members with an IPv6
        /// address.
        mcast_addr: Option<IpAddr> = None,
        /// The port of the multicast group, and the first port tried for TCP. Default 7500.
        port: u16 = 7500,
        /// The number of further ports to try for TCP. Default 50.
        port_range: u16 = 50,
        /// The local address for TCP, or a rule that selects it. Default none: the address that the
        /// transport is bound to.
        bind_addr: Option<BindAddr> = None,
        /// The comma-separated names of the interfaces on which to join the multicast group.
        /// Default none: only the interface that the transport is bound to, whereas JGroups uses
        /// all interfaces.
        bind_interfaces: String = String::new(),
        /// A shared secret that requests must prove knowledge of. Default none.
        passcode: Option<Secret> = None,
    }
}

impl DiagConfig {
    /// Returns whether `bind_interfaces` lists the interface `name`.
    #[must_use]
    pub fn names_interface(&self, name: &str) -> bool {
        self.bind_interfaces.split(',').any(|listed| listed.trim() == name)
    }
}
