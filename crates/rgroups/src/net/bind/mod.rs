//! Selection of the local address that a member binds to (JGroups' `bind_addr`).
//!
//! The attribute is a comma-separated list of rules, and the first rule that matches wins. A rule
//! is one of:
//!
//! - an IP address, an interface name or a host name;
//! - a scope: `GLOBAL`, `SITE_LOCAL`, `LINK_LOCAL`, `NON_LOOPBACK` or `LOOPBACK`;
//! - a regular expression after `match-interface:`, `match-host:` or `match-address:`, which must
//!   match the whole name.
//!
//! If the attribute is not set, the rules come from the environment variable `RGROUPS_BIND_ADDR`.
//! Without either, the first of these addresses is used:
//!
//! 1. loopback, if discovery contacts only loopback addresses;
//! 2. the local address that the discovery source lists, or that routes to the listed hosts;
//! 3. the source address of the IPv4 default route, or else of the IPv6 default route;
//! 4. the address of another interface, with container bridges last;
//! 5. loopback.

mod automatic;
mod interfaces;
mod rule;

pub(crate) use automatic::Peers;
pub(crate) use interfaces::interface_mtu;
pub use interfaces::{NetInterface, interfaces};

use rule::Rule;
use std::fmt;
use std::net::{IpAddr, SocketAddr, SocketAddrV6};

/// The environment variable that supplies the bind rules if a configuration has no `bind_addr`.
pub const BIND_VARIABLE: &str = "RGROUPS_BIND_ADDR";

/// An IP version. All members of a group must use the same one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IpVersion {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl IpVersion {
    /// Returns the version of `ip`.
    #[must_use]
    pub fn of(ip: IpAddr) -> Self {
        match ip {
            IpAddr::V4(_) => IpVersion::V4,
            IpAddr::V6(_) => IpVersion::V6,
        }
    }
}

/// The address that a member binds to, and the rule that selected it.
///
/// Displayed as `eth0 192.168.5.2 (rule 2 of 4: match-interface:eth.*)`, or as
/// `eth0 192.168.5.2 (default: route to 192.168.5.3)` if no rules are configured.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BindChoice {
    /// The selected address.
    pub ip: IpAddr,
    /// The scope id (interface index) of a link-local IPv6 address, otherwise 0.
    pub scope: u32,
    /// The name of the interface that has the address, if any.
    pub interface: Option<String>,
    /// The rule that matched, or the reason for a default choice.
    pub rule: String,
    /// The 1-based position of the rule, and the number of rules; `(1, 1)` for a default choice.
    pub position: (usize, usize),
    /// The source of the rules.
    pub origin: BindOrigin,
}

impl BindChoice {
    /// Returns the MTU of the interface in bytes, or `None` if no interface has the address or the
    /// system does not report it.
    #[must_use]
    #[cfg(feature = "unstable")]
    pub fn mtu(&self) -> Option<usize> {
        interface_mtu(self.ip)
    }

    /// Describes why a member at this address is not found through a discovery source that lists the
    /// addresses `listed`: the source has another address of this host, or only the other IP version.
    /// Returns `None` if neither applies.
    #[must_use]
    #[cfg(feature = "unstable")]
    pub fn conflict_with(&self, listed: &[SocketAddr]) -> Option<String> {
        discovery_conflict(self.ip, listed).map(|conflict| format!("discovery {conflict}"))
    }
}

/// The source of the bind rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindOrigin {
    /// The `bind_addr` attribute.
    Attribute,
    /// The environment variable [`BIND_VARIABLE`].
    Variable,
    /// Neither the attribute nor the variable is set, so the address follows the routing table.
    Default,
}

impl fmt::Display for BindChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(name) = &self.interface {
            write!(f, "{name} ")?;
        }
        write!(f, "{} (", self.ip)?;
        match self.origin {
            BindOrigin::Attribute => {}
            BindOrigin::Variable => write!(f, "{BIND_VARIABLE}, ")?,
            BindOrigin::Default => return write!(f, "default: {})", self.rule),
        }
        let (nth, of) = self.position;
        write!(f, "rule {nth} of {of}: {})", self.rule)
    }
}

/// The error returned when no local address matches the bind rules.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NoBindAddress {
    /// The comma-separated rules.
    pub asked: String,
    /// The reasons why individual rules failed. A rule that simply matched no address has no entry.
    pub reasons: Vec<String>,
    /// The addresses of this host, each formatted as `eth0 192.168.5.7`.
    pub found: Vec<String>,
}

/// Selects the address to bind to. `bind_addr` is the value of the attribute, if it is set.
///
/// With `version`, only addresses of that IP version match. Otherwise IPv4 is preferred, because
/// members that use different versions cannot communicate.
///
/// Without `bind_addr` and [`BIND_VARIABLE`], the result is the address of the default route, or
/// else that of another interface, with container bridges and loopback last.
///
/// # Errors
///
/// Returns [`NoBindAddress`] if no rule matches.
pub fn choose_bind_addr(
    bind_addr: Option<&str>,
    version: Option<IpVersion>,
) -> Result<BindChoice, NoBindAddress> {
    choose_for_peers(bind_addr, version, Peers::default())
}

/// Like [`choose_bind_addr`], but the default is the address that reaches `peers`.
pub(crate) fn choose_for_peers(
    bind_addr: Option<&str>,
    version: Option<IpVersion>,
    peers: Peers,
) -> Result<BindChoice, NoBindAddress> {
    let from_env = std::env::var(BIND_VARIABLE).ok().filter(|v| !v.trim().is_empty());
    // The list of interfaces may be incomplete, so a literal address that is the only rule is
    // accepted even if no listed interface has it.
    let all = interfaces();
    match (bind_addr, from_env) {
        (Some(rules), _) => choose_among(rules, BindOrigin::Attribute, version, &all),
        (None, Some(rules)) => choose_among(&rules, BindOrigin::Variable, version, &all),
        (None, None) => {
            let (route, resolve) = (&automatic::route, &automatic::resolve);
            let host = automatic::Host { interfaces: &all, route, resolve };
            host.choose(peers, version).ok_or_else(|| NoBindAddress {
                asked: "NON_LOOPBACK,LOOPBACK".to_owned(),
                reasons: Vec::new(),
                found: describe(&all),
            })
        }
    }
}

/// Like [`BindChoice::conflict_with`], but without the subject of the sentence.
pub(crate) fn discovery_conflict(bound: IpAddr, listed: &[SocketAddr]) -> Option<String> {
    let listed: Vec<IpAddr> = listed.iter().map(SocketAddr::ip).collect();
    automatic::conflict(&interfaces(), bound, &listed)
}

fn describe(all: &[NetInterface]) -> Vec<String> {
    all.iter().map(|i| format!("{} {}", i.name, i.ip)).collect()
}

fn choose_among(
    rules: &str,
    origin: BindOrigin,
    version: Option<IpVersion>,
    all: &[NetInterface],
) -> Result<BindChoice, NoBindAddress> {
    let list: Vec<&str> = rules.split(',').map(str::trim).filter(|r| !r.is_empty()).collect();
    let alone = list.len() == 1;
    let mut reasons = Vec::new();
    for (i, text) in list.iter().enumerate() {
        match Rule::parse(text).and_then(|rule| rule.find(all, version, alone)) {
            Ok(local_ip) => {
                let has = |n: &&NetInterface| n.ip == local_ip.ip;
                return Ok(BindChoice {
                    ip: local_ip.ip,
                    scope: local_ip.scope,
                    interface: all.iter().find(has).map(|n| n.name.clone()),
                    rule: (*text).to_owned(),
                    position: (i + 1, list.len()),
                    origin,
                });
            }
            Err(Some(why)) => reasons.push(format!("{text}: {why}")),
            Err(None) => {}
        }
    }
    Err(NoBindAddress { asked: rules.to_owned(), reasons, found: describe(all) })
}

/// A local IP address with its IPv6 scope id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LocalIp {
    pub(crate) ip: IpAddr,
    /// The interface index if the address is link-local IPv6, otherwise 0.
    pub(crate) scope: u32,
}

impl From<IpAddr> for LocalIp {
    fn from(ip: IpAddr) -> Self {
        LocalIp { ip, scope: 0 }
    }
}

impl From<&BindChoice> for LocalIp {
    fn from(c: &BindChoice) -> Self {
        LocalIp { ip: c.ip, scope: c.scope }
    }
}

impl LocalIp {
    /// Returns the socket address with `port`.
    pub(crate) fn at(self, port: u16) -> SocketAddr {
        match self.ip {
            IpAddr::V4(_) => SocketAddr::new(self.ip, port),
            IpAddr::V6(ip) => SocketAddrV6::new(ip, port, 0, self.scope).into(),
        }
    }

    /// Returns the destination address for a datagram or connection to `peer`.
    ///
    /// A peer advertises a link-local address with the scope id of its own host, which must be
    /// replaced by the local one.
    pub(crate) fn with_local_scope(self, peer: SocketAddr) -> SocketAddr {
        match peer {
            SocketAddr::V6(p) if needs_scope(p.ip()) && self.scope != 0 => {
                SocketAddrV6::new(*p.ip(), p.port(), p.flowinfo(), self.scope).into()
            }
            SocketAddr::V4(_) | SocketAddr::V6(_) => peer,
        }
    }

    /// Returns the index of the interface that has this address, or 0 if there is none.
    pub(crate) fn interface(self) -> u32 {
        if self.scope != 0 {
            return self.scope;
        }
        interfaces().iter().find(|i| i.ip == self.ip).map_or(0, |i| i.index)
    }
}

/// Returns whether `ip` is in fe80::/10 or is a link-local multicast address.
fn needs_scope(ip: &std::net::Ipv6Addr) -> bool {
    let first = ip.segments()[0];
    first & 0xffc0 == 0xfe80 || first & 0xff0f == 0xff02
}

#[cfg(test)]
mod tests;
