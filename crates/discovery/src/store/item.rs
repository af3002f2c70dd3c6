//! The content of a store, and the text forms of its fields as JGroups writes them.

use rgroups_core::{Endpoint, Uuid};
use std::net::SocketAddr;

/// Maximum length of a stored name, in bytes. It fits the SQL column and a file name.
const MAX_NAME: usize = 200;

/// The prefix of a UUID in a row.
const ROW_PREFIX: &str = "uuid://";

/// The description of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The member.
    pub member: Uuid,
    /// Its logical name.
    pub name: String,
    /// The address of its transport.
    pub address: Endpoint,
    /// Whether it was a coordinator when the entry was written.
    pub coordinator: bool,
}

/// A file, object or row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The file name or primary key.
    pub key: String,
    /// The well-formed entries.
    pub entries: Vec<Entry>,
}

/// The grouping of entries into items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The coordinator's item lists all members of its view (FILE_PING, S3_PING).
    Lists,
    /// Each member has an item with one entry (JDBC_PING2).
    Rows,
}

impl Entry {
    pub(super) fn new(member: Uuid, name: &str, at: SocketAddr, coordinator: bool) -> Self {
        let fits = |(at, c): &(usize, char)| at + c.len_utf8() <= MAX_NAME;
        let name = name.char_indices().take_while(fits).map(|(_, c)| c).collect();
        // The scope of an IPv6 address has no meaning on another host.
        Self { member, name, address: SocketAddr::new(at.ip(), at.port()).into(), coordinator }
    }

    /// Returns whether the entries are equal except for the name, which a store may alter.
    pub(super) fn matches(&self, other: &Entry) -> bool {
        (self.member, &self.address, self.coordinator)
            == (other.member, &other.address, other.coordinator)
    }

    /// Formats the address as `host:port`. An IPv6 address has no brackets.
    pub(crate) fn address_text(&self) -> String {
        match &self.address {
            Endpoint::Addr(at) => format!("{}:{}", at.ip(), at.port()),
            Endpoint::Name(host, port) => format!("{host}:{port}"),
        }
    }

    /// Parses `host:port`, and drops the scope of an IPv6 address.
    pub(crate) fn parse_address(text: &str) -> Option<Endpoint> {
        let (host, port) = text.trim().rsplit_once(':')?;
        let host = host.trim_start_matches('[').split(['%', ']']).next()?;
        format!("{host}[{port}]").parse().ok()
    }
}

impl Item {
    pub(super) fn matches(&self, other: &Item) -> bool {
        self.key == other.key
            && self.entries.len() == other.entries.len()
            && self.entries.iter().zip(&other.entries).all(|(a, b)| a.matches(b))
    }

    pub(super) fn has_coordinator(&self) -> bool {
        self.entries.iter().any(|entry| entry.coordinator)
    }
}

impl Layout {
    /// Returns the key of the item that `owner` owns.
    pub(super) fn key(self, owner: &Entry) -> String {
        match self {
            Layout::Lists => {
                let is_reserved = |c: char| c.is_control() || "<>:\"/\\|?*".contains(c);
                let name = owner.name.replace(is_reserved, "-");
                format!("{:?}.{name}{}", owner.member, super::list::SUFFIX)
            }
            Layout::Rows => format!("{ROW_PREFIX}{:?}", owner.member),
        }
    }

    /// Returns the owner that a key names.
    pub(crate) fn owner(self, key: &str) -> Option<Uuid> {
        match self {
            Layout::Lists => parse_uuid(key.split('.').next()?),
            Layout::Rows => parse_uuid(key.strip_prefix(ROW_PREFIX)?),
        }
    }
}

/// Parses five groups of hexadecimal digits, or a decimal number that is the lower half.
pub(super) fn parse_uuid(text: &str) -> Option<Uuid> {
    if let Ok(number) = text.parse::<i64>() {
        return Some(Uuid::new(0, number.cast_unsigned()));
    }
    let mut groups = text.split('-');
    let mut value = 0u128;
    for bits in [32, 16, 16, 16, 48] {
        let group = u64::from_str_radix(groups.next()?, 16).ok().filter(|g| g >> bits == 0)?;
        value = value << bits | u128::from(group);
    }
    groups.next().is_none().then(|| Uuid::new((value >> 64) as u64, value as u64))
}
