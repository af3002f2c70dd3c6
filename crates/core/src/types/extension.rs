//! The flags and key-value entries that accompany a member's UUID in views (JGroups `FlagsUUID` and
//! `ExtendedUUID`).
//!
//! This data is the member's *extension*. It is fixed for the lifetime of the UUID, and travels in
//! the join request and in every view. The source and destination of a message are plain UUIDs.

use crate::Uuid;
use crate::wire::Address;
use crate::wire::address::{ExtendedUuid, FlagsUuid};
use alloc::boxed::Box;
use alloc::sync::Arc;
use bytes::Bytes;

/// A key and its value. `None` is Java's null, which is how an empty value is encoded.
type Entry = (Bytes, Option<Bytes>);

/// The extension of one member's address. Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extension {
    flags: i32,
    /// `None` for a `FlagsUUID`, which has no list of entries.
    entries: Option<Arc<[Entry]>>,
}

impl Extension {
    /// Creates an extension of these entries. Returns `None` if there are none, so that the address
    /// stays a plain UUID.
    pub fn of<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        let entry = |(key, value): (&str, &str)| copy(key.as_bytes(), value.as_bytes());
        let entries: Arc<[Entry]> = entries.into_iter().map(entry).collect();
        (!entries.is_empty()).then_some(Self { flags: 0, entries: Some(entries) })
    }

    /// Returns the extension of `address`, if it has one.
    #[must_use]
    pub fn from_wire(address: &Address) -> Option<Self> {
        match address {
            Address::Flags(a) => Some(Self { flags: a.flags, entries: None }),
            Address::Extended(a) => {
                // Copy the entries, so that a view does not keep the packet's buffer alive.
                let entry = |(key, value): &Entry| copy(key, value.as_deref().unwrap_or_default());
                let entries = Some(a.entries.iter().map(entry).collect());
                Some(Self { flags: a.base.flags, entries })
            }
            Address::Uuid(_)
            | Address::Ip(_)
            | Address::Site(_)
            | Address::SiteMaster(_)
            | Address::Millis(_) => None,
        }
    }

    /// Returns the address of the member `uuid` that has `extension`.
    #[must_use]
    pub fn address(uuid: Uuid, extension: Option<&Self>) -> Address {
        let Some(Self { flags, entries }) = extension else { return uuid.into() };
        let base = FlagsUuid { uuid, flags: *flags };
        match entries {
            Some(list) => {
                Address::Extended(Box::new(ExtendedUuid { base, entries: list.to_vec() }))
            }
            None => Address::Flags(Box::new(base)),
        }
    }

    /// Returns the entries whose key and value are valid UTF-8. A JGroups member may have others.
    pub fn text_entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.entries().filter_map(|(key, value)| {
            Some((core::str::from_utf8(key).ok()?, core::str::from_utf8(value).ok()?))
        })
    }

    /// Returns the encoded size of the entries, in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.entries().map(|(key, value)| entry_size(key, value)).sum()
    }

    fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let list = self.entries.as_deref().unwrap_or_default();
        list.iter().map(|(key, value)| (&key[..], value.as_deref().unwrap_or_default()))
    }
}

/// Returns the encoded size of an entry in bytes, including its two length bytes.
pub(crate) fn entry_size(key: &[u8], value: &[u8]) -> usize {
    2 + key.len() + value.len()
}

fn copy(key: &[u8], value: &[u8]) -> Entry {
    (Bytes::copy_from_slice(key), (!value.is_empty()).then(|| Bytes::copy_from_slice(value)))
}
