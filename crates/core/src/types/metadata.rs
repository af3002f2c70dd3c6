//! The key-value pairs that an application attaches to its member, and their limits.
//!
//! They are sent as the entries of the member's [extension](super::extension).

use super::extension::entry_size;
use alloc::collections::BTreeMap;
use alloc::string::String;

/// The prefix of the keys that rgroups uses itself.
pub const RESERVED_PREFIX: &str = "rgroups.";

/// The metadata of a member, within the limits of the wire format.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata(BTreeMap<String, String>);

impl Metadata {
    /// The maximum length of a key or a value, in bytes. The wire format has one length byte.
    pub const MAX_FIELD_BYTES: usize = 255;
    /// The maximum number of entries. A JGroups member addresses its unicasts with all entries of
    /// the destination, and the decoder limits how much it copies for each message of a packet.
    pub const MAX_ENTRIES: usize = 16;
    /// The maximum size of one member's entries in bytes, counting two more for each entry.
    pub const MAX_BYTES: usize = 1024;
    /// The size of all members' entries, in bytes, beyond which a coordinator rejects a joiner that
    /// has entries. Views are not fragmented, so they must fit in a datagram.
    pub const MAX_VIEW_BYTES: usize = 32_000;

    /// Sets the value of `key`, replacing any earlier one.
    ///
    /// # Errors
    ///
    /// Returns an error, and changes nothing, if the key is empty or reserved, or if a limit would
    /// be exceeded.
    pub fn insert(&mut self, key: &str, value: &str) -> Result<(), MetadataError> {
        let others = || self.iter().filter(|(k, _)| *k != key);
        let sizes = others().chain([(key, value)]).map(|(k, v)| entry_size(k.as_ref(), v.as_ref()));
        let bytes = sizes.sum();
        if key.starts_with(RESERVED_PREFIX) {
            Err(MetadataError::ReservedKey)
        } else if key.is_empty() || key.len() > Self::MAX_FIELD_BYTES {
            Err(MetadataError::KeyLength(key.len()))
        } else if value.len() > Self::MAX_FIELD_BYTES {
            Err(MetadataError::ValueLength(value.len()))
        } else if others().count() >= Self::MAX_ENTRIES {
            Err(MetadataError::TooManyEntries)
        } else if bytes > Self::MAX_BYTES {
            Err(MetadataError::TooLarge(bytes))
        } else {
            self.0.insert(key.into(), value.into());
            Ok(())
        }
    }

    /// Returns the entries, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

/// The reason why a metadata entry is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[non_exhaustive]
pub enum MetadataError {
    /// The key starts with `rgroups.`.
    #[display("keys that start with {RESERVED_PREFIX:?} are reserved")]
    ReservedKey,
    /// The key is empty or longer than 255 bytes. Contains its length in bytes.
    #[display("the key has {_0} bytes, expected 1 to {}", Metadata::MAX_FIELD_BYTES)]
    KeyLength(usize),
    /// The value is longer than 255 bytes. Contains its length in bytes.
    #[display("the value has {_0} bytes, expected at most {}", Metadata::MAX_FIELD_BYTES)]
    ValueLength(usize),
    /// The member already has 16 other entries.
    #[display("a member can have at most {} entries", Metadata::MAX_ENTRIES)]
    TooManyEntries,
    /// The member's entries would exceed 1,024 bytes. Contains their size in bytes.
    #[display("the entries total {_0} bytes, expected at most {}", Metadata::MAX_BYTES)]
    TooLarge(usize),
}

impl core::error::Error for MetadataError {}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn limits_are_inclusive_and_a_replaced_entry_does_not_count() {
        let text = |n| "x".repeat(n);
        let mut m = Metadata::default();
        assert_eq!(m.insert("", "v"), Err(MetadataError::KeyLength(0)));
        assert_eq!(m.insert(&text(256), ""), Err(MetadataError::KeyLength(256)));
        assert_eq!(m.insert("k", &text(256)), Err(MetadataError::ValueLength(256)));
        assert_eq!(m.insert("rgroups.k", "v"), Err(MetadataError::ReservedKey));
        m.insert(&text(255), &text(255)).unwrap();
        m.insert(&"y".repeat(255), &text(255)).unwrap();
        m.insert(&text(255), &text(255)).unwrap();
        assert_eq!(m.insert("k", ""), Err(MetadataError::TooLarge(1027)));

        let mut m = Metadata::default();
        (0..16).for_each(|n| m.insert(&format!("{n}"), "").unwrap());
        m.insert("0", "new").unwrap();
        assert_eq!(m.insert("16", ""), Err(MetadataError::TooManyEntries));
    }
}
