//! Address types: logical addresses ([`Uuid`]), physical addresses ([`IpAddress`]), and the other
//! classes that implement JGroups' `Address` interface.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;
use core::fmt;
use core::net::{IpAddr, SocketAddr};

/// The 128-bit identity of one *incarnation* of a member, which lasts from one connect until the
/// member leaves or crashes (JGroups `UUID`).
///
/// Both halves compare as signed integers, as in Java, so that rgroups and JGroups members reach
/// the same result in elections.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct Uuid {
    /// Most significant half.
    #[serde(with = "postcard::fixint::be")]
    pub msb: u64,
    /// Least significant half.
    #[serde(with = "postcard::fixint::be")]
    pub lsb: u64,
}

impl Uuid {
    /// Creates a UUID from its most and least significant halves.
    #[must_use]
    pub const fn new(msb: u64, lsb: u64) -> Self {
        Self { msb, lsb }
    }
}

impl Ord for Uuid {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        (self.msb as i64, self.lsb as i64).cmp(&(other.msb as i64, other.lsb as i64))
    }
}

impl PartialOrd for Uuid {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            self.msb >> 32,
            (self.msb >> 16) & 0xffff,
            self.msb & 0xffff,
            self.lsb >> 48,
            self.lsb & 0xffff_ffff_ffff
        )
    }
}

/// Formats the first eight hex digits. Logical names are stored by the channel, not in the address.
impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.msb >> 32)
    }
}

/// A physical address (JGroups `IpAddress`). The IPv6 scope is encoded but ignored by equality.
#[derive(Clone, Copy, Debug)]
pub struct IpAddress {
    /// The host, or `None` for JGroups' null address.
    pub ip: Option<IpAddr>,
    /// The IPv6 scope id; 0 for other hosts.
    pub scope: u32,
    /// The port.
    pub port: u16,
}

/// Any address that can be the source or destination of a message or a member of a view.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Address {
    /// The logical address of a member.
    Uuid(Uuid),
    /// A physical address.
    Ip(IpAddress),
    /// A member of a named site.
    Site(Box<SiteUuid>),
    /// The master of one site, or of all sites.
    SiteMaster(Box<SiteMaster>),
    /// A member with flags.
    Flags(Box<FlagsUuid>),
    /// A member with flags and key-value entries.
    Extended(Box<ExtendedUuid>),
    /// A timestamp in milliseconds used as an address (JGroups `MillisAddress`).
    Millis(i64),
}

/// A UUID with flags (JGroups `FlagsUUID`, magic 19). Equality compares only the UUID.
#[derive(Clone, Debug)]
pub struct FlagsUuid {
    /// The member's UUID.
    pub uuid: Uuid,
    /// The flags. The value 2 means that the member can become site master.
    pub flags: i32,
}

/// A UUID with flags and key-value entries (JGroups `ExtendedUUID`, magic 12). Equality compares
/// only the UUID.
#[derive(Clone, Debug)]
pub struct ExtendedUuid {
    /// The UUID and flags.
    pub base: FlagsUuid,
    /// The key-value entries. A value of `None` is Java's null.
    pub entries: Vec<(Bytes, Option<Bytes>)>,
}

/// A member of a site (JGroups `SiteUUID`, magic 13).
#[derive(Clone, Debug)]
pub struct SiteUuid {
    /// The UUID, flags and key-value entries.
    pub base: ExtendedUuid,
    /// The name of the site.
    pub site: Option<String>,
    /// The logical name.
    pub name: Option<String>,
}

/// The master of a site (JGroups `SiteMaster`, magic 14).
#[derive(Clone, Debug)]
pub struct SiteMaster {
    /// The UUID, flags and key-value entries. JGroups sends an all-zero UUID.
    pub base: ExtendedUuid,
    /// The name of the site, or `None` for all sites.
    pub site: Option<String>,
    /// The logical name. JGroups sends null.
    pub name: Option<String>,
}

impl Address {
    /// Returns the member's UUID, or `None` if this kind of address does not identify a member.
    #[must_use]
    #[inline]
    pub fn uuid(&self) -> Option<Uuid> {
        match self {
            Address::Uuid(u) => Some(*u),
            other => other.embedded_uuid(),
        }
    }

    #[cold]
    fn embedded_uuid(&self) -> Option<Uuid> {
        match self {
            Address::Uuid(u) => Some(*u),
            Address::Flags(f) => Some(f.uuid),
            Address::Extended(e) => Some(e.base.uuid),
            Address::Site(s) => Some(s.base.base.uuid),
            Address::Ip(_) | Address::SiteMaster(_) | Address::Millis(_) => None,
        }
    }

    /// Returns the socket address if this is a physical address with a host.
    #[must_use]
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        match self {
            Address::Ip(a) => a.socket_addr(),
            _ => None,
        }
    }
}

impl From<Uuid> for Address {
    fn from(u: Uuid) -> Self {
        Address::Uuid(u)
    }
}

impl From<SocketAddr> for Address {
    fn from(a: SocketAddr) -> Self {
        Address::Ip(a.into())
    }
}

impl From<SocketAddr> for IpAddress {
    fn from(a: SocketAddr) -> Self {
        let scope = match a {
            SocketAddr::V4(_) => 0,
            SocketAddr::V6(v6) => v6.scope_id(),
        };
        IpAddress { ip: Some(a.ip()), scope, port: a.port() }
    }
}

impl IpAddress {
    /// Converts to a socket address. Returns `None` if the host is null.
    #[must_use]
    pub fn socket_addr(&self) -> Option<SocketAddr> {
        let mut a = SocketAddr::new(self.ip?, self.port);
        if let SocketAddr::V6(v6) = &mut a {
            v6.set_scope_id(self.scope);
        }
        Some(a)
    }

    /// Returns Java's hash code of the host, which determines the order of physical addresses.
    #[must_use]
    pub fn java_hash(&self) -> i32 {
        match self.ip {
            None => 0,
            Some(IpAddr::V4(v4)) => i32::from_be_bytes(v4.octets()),
            Some(IpAddr::V6(v6)) => v6.octets().chunks(4).fold(0i32, |sum, group| {
                let g = group
                    .iter()
                    .fold(0i32, |g, b| g.wrapping_mul(256).wrapping_add(i32::from(*b as i8)));
                sum.wrapping_add(g)
            }),
        }
    }
}

impl PartialEq for IpAddress {
    fn eq(&self, other: &Self) -> bool {
        self.ip == other.ip && self.port == other.port
    }
}

impl Eq for IpAddress {}

impl core::hash::Hash for IpAddress {
    fn hash<H: core::hash::Hasher>(&self, h: &mut H) {
        self.ip.hash(h);
        self.port.hash(h);
    }
}

impl PartialOrd for IpAddress {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Orders as JGroups does: by the signed hash code of the host, then by port. Distinct hosts with
/// the same hash code and port are ordered by host.
impl Ord for IpAddress {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.java_hash(), self.port, self.ip).cmp(&(other.java_hash(), other.port, other.ip))
    }
}

impl fmt::Display for IpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip {
            None => write!(f, "<none>:{}", self.port),
            Some(IpAddr::V4(v4)) => write!(f, "{v4}:{}", self.port),
            Some(IpAddr::V6(v6)) => write!(f, "[{v6}]:{}", self.port),
        }
    }
}

macro_rules! identity_equality {
    ($($t:ty => $id:expr),* $(,)?) => {$(
        impl PartialEq for $t {
            fn eq(&self, other: &Self) -> bool {
                let id: fn(&$t) -> _ = $id;
                id(self) == id(other)
            }
        }
        impl Eq for $t {}
        impl core::hash::Hash for $t {
            fn hash<H: core::hash::Hasher>(&self, h: &mut H) {
                let id: fn(&$t) -> _ = $id;
                id(self).hash(h);
            }
        }
    )*};
}

identity_equality! {
    FlagsUuid => |a| a.uuid,
    ExtendedUuid => |a| a.base.uuid,
    SiteUuid => |a| (a.site.clone(), a.base.base.uuid),
    SiteMaster => |a| (a.site.clone(), a.base.base.uuid),
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Address::Uuid(u) => u.fmt(f),
            Address::Ip(a) => a.fmt(f),
            Address::Flags(a) => a.uuid.fmt(f),
            Address::Extended(a) => a.base.uuid.fmt(f),
            Address::Site(s) => match (&s.name, &s.site) {
                (Some(n), Some(site)) => write!(f, "{}:{}", n.escape_debug(), site.escape_debug()),
                (None, Some(site)) => write!(f, "{}:{}", s.base.base.uuid, site.escape_debug()),
                (_, None) => s.base.base.uuid.fmt(f),
            },
            Address::SiteMaster(s) => match &s.site {
                Some(site) => write!(f, "SiteMaster({})", site.escape_debug()),
                None => write!(f, "SiteMaster(<all sites>)"),
            },
            Address::Millis(ms) => write!(f, "{ms} ms"),
        }
    }
}
