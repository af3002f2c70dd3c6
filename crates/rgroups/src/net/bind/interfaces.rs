//! Enumeration of the host's network interfaces, their MTUs, and address scopes.

use if_addrs::IfOperStatus;
use std::net::IpAddr;

/// One address of a network interface that is up.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NetInterface {
    /// The interface name, such as `eth0`.
    pub name: String,
    /// The IP address.
    pub ip: IpAddr,
    /// The interface index, or 0 if it is unknown.
    pub index: u32,
}

/// Name prefixes of the interfaces that container runtimes and hypervisors create.
const CONTAINER_PREFIXES: [&str; 14] = [
    "docker", "podman", "cni", "virbr", "lxcbr", "lxdbr", "incusbr", "veth", "flannel", "cali",
    "cilium_", "kube-", "vboxnet", "vmnet",
];

impl NetInterface {
    /// Returns whether the name is that of a bridge or link to local containers or virtual
    /// machines, such as `docker0`. Other hosts usually cannot reach its address.
    #[must_use]
    pub fn is_container_bridge(&self) -> bool {
        // Docker names the bridge of a user-defined network after the network's ID.
        let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|b| b.is_ascii_hexdigit());
        CONTAINER_PREFIXES.iter().any(|prefix| self.name.starts_with(prefix))
            || self.name.strip_prefix("br-").is_some_and(is_network_id)
    }
}

/// Returns the MTU in bytes of the interface that has `ip`. All of 127.0.0.0/8 belongs to the
/// loopback interface.
///
/// Returns `None` if no interface has the address, or the system does not report it.
pub(crate) fn interface_mtu(ip: IpAddr) -> Option<usize> {
    let has_ip = |i: &if_addrs::Interface| i.ip() == ip || (ip.is_loopback() && i.is_loopback());
    if_addrs::get_if_addrs().ok()?.into_iter().filter(has_ip).find_map(|i| query_mtu(&i))
}

/// Queries the MTU through a socket, because /sys may show another network namespace.
#[cfg(any(target_os = "linux", target_os = "macos"))]
#[expect(unsafe_code, reason = "std and socket2 do not wrap SIOCGIFMTU")]
fn query_mtu(interface: &if_addrs::Interface) -> Option<usize> {
    use socket2::{Domain, Socket, Type};
    use std::os::fd::AsRawFd;

    let domain = Domain::for_address((interface.ip(), 0).into());
    let socket = Socket::new(domain, Type::DGRAM, None).ok()?;
    // SAFETY: `ifreq` consists of integers and raw pointers, for which all zeros is valid.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    // The last byte remains zero and terminates the name.
    for (to, from) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(interface.name.bytes())
    {
        *to = from as libc::c_char;
    }
    // SAFETY: the descriptor is open, and SIOCGIFMTU accesses only the `ifreq` that is passed.
    if unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCGIFMTU as _, &raw mut request) } != 0 {
        return None;
    }
    // SAFETY: a successful SIOCGIFMTU has written this field of the union.
    usize::try_from(unsafe { request.ifr_ifru.ifru_mtu }).ok()
}

#[cfg(windows)]
#[expect(unsafe_code, reason = "if-addrs does not report the MTU")]
fn query_mtu(interface: &if_addrs::Interface) -> Option<usize> {
    use windows_sys::Win32::NetworkManagement::IpHelper::{GetIfEntry2, MIB_IF_ROW2};

    let mut row = MIB_IF_ROW2 { InterfaceIndex: interface.index?, ..Default::default() };
    // SAFETY: the call accesses only `row`.
    let status = unsafe { GetIfEntry2(&raw mut row) };
    (status == 0 && row.Mtu > 0).then_some(row.Mtu as usize)
}

#[cfg(not(any(target_os = "linux", target_os = "macos", windows)))]
fn query_mtu(_: &if_addrs::Interface) -> Option<usize> {
    None
}

/// Returns the addresses of all interfaces that are up, in the order in which bind rules consider
/// them: IPv4 before IPv6, and link-local addresses last within each version.
#[must_use]
pub fn interfaces() -> Vec<NetInterface> {
    // If enumeration fails, a literal bind address still works.
    let listed = if_addrs::get_if_addrs().unwrap_or_default();
    let down = |s: &IfOperStatus| match s {
        IfOperStatus::Down | IfOperStatus::NotPresent | IfOperStatus::LowerLayerDown => true,
        IfOperStatus::Up
        | IfOperStatus::Testing
        | IfOperStatus::Unknown
        | IfOperStatus::Dormant => false,
    };
    let mut all: Vec<NetInterface> = listed
        .into_iter()
        .filter(|i| !down(&i.oper_status))
        .map(|i| NetInterface { ip: i.ip(), index: i.index.unwrap_or(0), name: i.name })
        .collect();
    all.sort_by_key(|i| (i.ip.is_ipv6(), Scope::LinkLocal.covers(i.ip)));
    all
}

/// The scope of an address, with JGroups' names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    Global,
    SiteLocal,
    LinkLocal,
    NonLoopback,
    Loopback,
}

impl Scope {
    /// Parses a scope name, ignoring case.
    pub(super) fn named(name: &str) -> Option<Scope> {
        let all = [
            ("GLOBAL", Scope::Global),
            ("SITE_LOCAL", Scope::SiteLocal),
            ("LINK_LOCAL", Scope::LinkLocal),
            ("NON_LOOPBACK", Scope::NonLoopback),
            ("LOOPBACK", Scope::Loopback),
            ("USE_LOCALHOST", Scope::Loopback),
            ("USE-LOCALHOST", Scope::Loopback),
            ("LOCALHOST", Scope::Loopback),
        ];
        all.into_iter().find(|(n, _)| n.eq_ignore_ascii_case(name)).map(|(_, s)| s)
    }

    /// Returns whether `ip` belongs to this scope.
    pub(super) fn covers(self, ip: IpAddr) -> bool {
        match self {
            Scope::Global => {
                ![Scope::Loopback, Scope::LinkLocal, Scope::SiteLocal].iter().any(|s| s.covers(ip))
            }
            Scope::SiteLocal => match ip {
                IpAddr::V4(ip) => ip.is_private(),
                // fec0::/10, which Java considers site-local, and its successor fc00::/7.
                IpAddr::V6(ip) => {
                    let first = ip.segments()[0];
                    first & 0xffc0 == 0xfec0 || first & 0xfe00 == 0xfc00
                }
            },
            Scope::LinkLocal => match ip {
                IpAddr::V4(ip) => ip.is_link_local(),
                IpAddr::V6(ip) => ip.segments()[0] & 0xffc0 == 0xfe80,
            },
            Scope::NonLoopback => !ip.is_loopback(),
            Scope::Loopback => ip.is_loopback(),
        }
    }
}
