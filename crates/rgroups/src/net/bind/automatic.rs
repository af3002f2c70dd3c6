//! Selection of the bind address when no bind rules are configured.

use super::interfaces::{NetInterface, Scope};
use super::{BindChoice, BindOrigin, IpVersion};
use rgroups_core::Endpoint;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, ToSocketAddrs, UdpSocket};
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// Documentation addresses (RFC 5737, RFC 3849), which normally match only the default route.
const OFF_LINK: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(203, 0, 113, 254)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0xffff, 0, 0, 0, 1)),
];
/// Maximum time for which name resolution may delay the selection.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of names that are resolved, each on its own thread.
const MAX_RESOLVED: usize = 64;

/// The hosts that discovery contacts by unicast.
#[derive(Clone, Copy, Default)]
pub(crate) struct Peers<'a> {
    pub(crate) hosts: &'a [Endpoint],
    /// Returns the further hosts that a discovery source lists. It may block.
    pub(crate) lookup: Option<&'a dyn Fn() -> Vec<Endpoint>>,
    /// Whether `hosts` is the stack's only way to discover members.
    pub(crate) is_exhaustive: bool,
}

/// The network configuration of a host.
pub(super) struct Host<'a> {
    pub(super) interfaces: &'a [NetInterface],
    /// Returns the source address of the route to a destination.
    pub(super) route: &'a dyn Fn(IpAddr) -> Option<IpAddr>,
    /// Returns the addresses of the endpoints that are given by name.
    pub(super) resolve: &'a dyn Fn(&[Endpoint]) -> Vec<IpAddr>,
}

impl Host<'_> {
    /// Selects an address in the order that the [parent module](super) describes.
    pub(super) fn choose(&self, peers: Peers, version: Option<IpVersion>) -> Option<BindChoice> {
        let wanted = |ip: &IpAddr| version.is_none_or(|v| v == IpVersion::of(*ip));
        let candidates = || self.interfaces.iter().filter(|i| wanted(&i.ip));
        let interface = |ip: IpAddr| self.interfaces.iter().find(|i| i.ip == ip);
        let on_bridge = |ip: IpAddr| interface(ip).is_some_and(NetInterface::is_container_bridge);
        let source = |to: IpAddr| {
            (self.route)(to).filter(|ip| !ip.is_loopback() && !Scope::LinkLocal.covers(*ip))
        };
        let choice = |ip: IpAddr, reason: &str| BindChoice {
            ip,
            scope: if ip.is_ipv6() && Scope::LinkLocal.covers(ip) {
                interface(ip).map_or(0, |i| i.index)
            } else {
                0
            },
            interface: interface(ip).map(|i| i.name.clone()),
            rule: reason.to_owned(),
            position: (1, 1),
            origin: BindOrigin::Default,
        };
        let loopback = candidates().map(|i| i.ip).find(IpAddr::is_loopback);

        // A name never counts as loopback: many systems map their own host name to 127.0.1.1.
        let is_loopback = |host: &Endpoint| host.addr().is_some_and(|at| at.ip().is_loopback());
        if peers.is_exhaustive
            && !peers.hosts.is_empty()
            && peers.hosts.iter().all(is_loopback)
            && let Some(ip) = loopback
        {
            return Some(choice(ip, "all initial hosts are on loopback"));
        }

        let (mut endpoints, mut hosts) = (peers.hosts.to_vec(), Vec::new());
        // With a single candidate, the result of a lookup cannot change the choice. Nearly every
        // interface has a link-local IPv6 address, which no source lists.
        let is_listable =
            |ip: IpAddr| !ip.is_loopback() && (ip.is_ipv4() || !Scope::LinkLocal.covers(ip));
        let has_choice = candidates().filter(|i| is_listable(i.ip)).count() > 1;
        if has_choice && let Some(lookup) = peers.lookup {
            endpoints.extend(lookup());
        }
        hosts.extend(endpoints.iter().filter_map(Endpoint::addr).map(|at| at.ip()));
        if has_choice {
            hosts.extend((self.resolve)(&endpoints));
        }
        hosts.dedup();
        hosts.retain(|ip| wanted(ip) && !ip.is_loopback());
        // Other members contact this host at its listed address, so that address comes first.
        hosts.sort_by_key(|ip| (ip.is_ipv6(), on_bridge(*ip), interface(*ip).is_none()));
        for host in hosts {
            if interface(host).is_some() {
                return Some(choice(host, "listed by the discovery source"));
            }
            if let Some(ip) = source(host) {
                return Some(choice(ip, &format!("route to {host}")));
            }
        }

        let mut routed = OFF_LINK.into_iter().filter(wanted).filter_map(source);
        if let Some(ip) = routed.find(|ip| !on_bridge(*ip)) {
            return Some(choice(ip, "interface of the default route"));
        }

        let best = candidates().filter(|i| !i.ip.is_loopback()).min_by_key(|i| {
            let (link_local, private) =
                (Scope::LinkLocal.covers(i.ip), Scope::SiteLocal.covers(i.ip));
            (i.is_container_bridge(), link_local, i.ip.is_ipv6(), !private)
        });
        match best {
            Some(i) => Some(choice(i.ip, "first usable interface")),
            None => loopback.map(|ip| choice(ip, "no other interface is up")),
        }
    }
}

/// See [`super::discovery_conflict`].
pub(super) fn conflict(
    interfaces: &[NetInterface],
    bound: IpAddr,
    listed: &[IpAddr],
) -> Option<String> {
    let listed: Vec<IpAddr> = listed.iter().copied().filter(|ip| !ip.is_loopback()).collect();
    // An address that no interface has is an `external_addr`, which the user has chosen.
    if listed.is_empty() || listed.contains(&bound) || interfaces.iter().all(|i| i.ip != bound) {
        return None;
    }
    if let Some(own) = interfaces.iter().find(|i| listed.contains(&i.ip)) {
        let NetInterface { name, ip, .. } = own;
        return Some(format!(
            "lists this host as {ip} ({name}), but the bind address is {bound}; set bind_addr to {ip}"
        ));
    }
    let other = if bound.is_ipv4() { "IPv6" } else { "IPv4" };
    listed.iter().all(|ip| ip.is_ipv4() != bound.is_ipv4()).then(|| {
        format!("lists only {other} addresses, but the bind address is {bound}; set bind_addr to an {other} address")
    })
}

/// Returns the source address that the routing table selects for `to`. Sends no packet.
pub(super) fn route(to: IpAddr) -> Option<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let any: IpAddr = match to {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((to, DISCARD_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|ip| !ip.is_unspecified())
}

/// Resolves the names among `hosts` concurrently, and returns their addresses in the order of
/// `hosts`. Names that do not resolve within [`RESOLVE_TIMEOUT`] are skipped.
pub(super) fn resolve(hosts: &[Endpoint]) -> Vec<IpAddr> {
    let start = |host: &Endpoint| {
        let Endpoint::Name(name, port) = host.clone() else { return None };
        let (tx, rx) = mpsc::channel();
        let lookup = move || {
            // The receiver is gone after the timeout.
            let _ = tx.send((name, port).to_socket_addrs());
        };
        std::thread::Builder::new().name("rgroups-resolve".into()).spawn(lookup).ok()?;
        Some(rx)
    };
    let lookups: Vec<_> = hosts.iter().filter_map(start).take(MAX_RESOLVED).collect();
    let end = Instant::now() + RESOLVE_TIMEOUT;
    lookups
        .iter()
        .filter_map(|rx| rx.recv_timeout(end.saturating_duration_since(Instant::now())).ok()?.ok())
        .flatten()
        .map(|at| at.ip())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V4_DEFAULT: &str = "203.";
    const V6_DEFAULT: &str = "2001:db8:ffff:";

    fn ip(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    /// Returns the choice on a host with loopback and `addresses`. Each route is a textual prefix
    /// of the destination and a source address. The name `node2` resolves to 10.2.0.2.
    fn chosen(
        addresses: &[(&str, &str)],
        routes: &[(&str, &str)],
        peers: Peers,
        version: Option<IpVersion>,
    ) -> String {
        let interfaces: Vec<NetInterface> = [("lo", "127.0.0.1"), ("lo", "::1")]
            .iter()
            .chain(addresses)
            .map(|(name, at)| NetInterface { name: (*name).into(), ip: ip(at), index: 1 })
            .collect();
        let route = |to: IpAddr| {
            routes.iter().find(|(prefix, _)| to.to_string().starts_with(prefix)).map(|r| ip(r.1))
        };
        let resolve = |hosts: &[Endpoint]| {
            let known = hosts.iter().filter(|h| matches!(h, Endpoint::Name(n, _) if n == "node2"));
            known.map(|_| ip("10.2.0.2")).collect()
        };
        let host = Host { interfaces: &interfaces, route: &route, resolve: &resolve };
        host.choose(peers, version).expect("an address").ip.to_string()
    }

    #[test]
    fn default_route_is_preferred_to_private_addresses() {
        let all = [("eth1", "10.0.0.1"), ("eth0", "100.64.0.1"), ("eth0", "fd00::1")];
        let both = [(V4_DEFAULT, "100.64.0.1"), (V6_DEFAULT, "fd00::1")];
        assert_eq!(chosen(&all, &both, Peers::default(), None), "100.64.0.1");
        assert_eq!(chosen(&all, &both[1..], Peers::default(), None), "fd00::1");
        assert_eq!(chosen(&all, &both, Peers::default(), Some(IpVersion::V6)), "fd00::1");
        let link_local = [(V6_DEFAULT, "fe80::1")];
        assert_eq!(chosen(&all, &link_local, Peers::default(), None), "10.0.0.1");
    }

    #[test]
    fn container_bridge_is_the_last_resort_before_loopback() {
        let choose = |all: &[(&str, &str)]| chosen(all, &[], Peers::default(), None);
        for bridge in ["docker0", "br-0123456789ab", "virbr0", "cni0"] {
            for address in ["10.9.0.1", "100.64.0.1", "fd00::1", "2001:db8::1"] {
                assert_eq!(choose(&[(bridge, "172.17.0.1"), ("eth0", address)]), address);
            }
        }
        assert_eq!(choose(&[("br-lan", "10.1.0.1"), ("eth0", "10.9.0.1")]), "10.1.0.1");
        assert_eq!(choose(&[("docker0", "172.17.0.1")]), "172.17.0.1");
        assert_eq!(choose(&[]), "127.0.0.1");
    }

    #[test]
    fn initial_hosts_select_the_address_that_reaches_them() {
        let all = [("eth0", "10.1.0.1"), ("eth1", "10.2.0.1"), ("eth1", "10.2.0.50")];
        let routes = [(V4_DEFAULT, "10.1.0.1"), ("10.2.", "10.2.0.1")];
        let choose = |list: &str, is_exhaustive| {
            let hosts = Endpoint::parse_list(list).expect("valid");
            chosen(&all, &routes, Peers { hosts: &hosts, lookup: None, is_exhaustive }, None)
        };
        assert_eq!(choose("10.2.0.2:7800", true), "10.2.0.1");
        assert_eq!(choose("localhost:7800,node2:7800", true), "10.2.0.1");
        assert_eq!(choose("10.2.0.2:7800,10.2.0.50:7800", true), "10.2.0.50");
        assert_eq!(choose("unknown:7800", true), "10.1.0.1");
        assert_eq!(choose("localhost:7800,127.0.0.1:7801", true), "127.0.0.1");
        assert_eq!(choose("localhost:7800", false), "10.1.0.1");
    }

    #[test]
    fn discovery_source_selects_the_interface_and_the_ip_version() {
        let all = [("eth0", "172.18.0.2"), ("eth1", "10.2.0.1"), ("eth1", "fd00::1")];
        let routes = [(V4_DEFAULT, "172.18.0.2"), ("10.2.", "10.2.0.1"), ("fd00:", "fd00::1")];
        for (list, expected) in [
            ("10.2.0.1:7800", "10.2.0.1"),
            ("node2:7800", "10.2.0.1"),
            ("[fd00::2]:7800", "fd00::1"),
            ("[fd00::2]:7800,10.2.0.2:7800", "10.2.0.1"),
            ("127.0.0.1:7800", "172.18.0.2"),
        ] {
            let lookup = || Endpoint::parse_list(list).expect("valid");
            let peers = Peers { lookup: Some(&lookup), ..Peers::default() };
            assert_eq!(chosen(&all, &routes, peers, None), expected, "{list}");
        }
    }

    #[test]
    fn host_with_one_address_needs_no_lookup() {
        let peers = Peers { lookup: Some(&|| panic!("a lookup")), ..Peers::default() };
        assert_eq!(
            chosen(&[("eth0", "10.1.0.1"), ("eth0", "fe80::1")], &[], peers, None),
            "10.1.0.1"
        );
    }

    #[test]
    fn system_routes_and_names_are_used() {
        assert_eq!(route(ip("127.0.0.1")), Some(ip("127.0.0.1")));
        let hosts = [Endpoint::Name("localhost".into(), 7800)];
        assert!(resolve(&hosts).iter().any(IpAddr::is_loopback));
    }
}
