//! The list of keys that ASYM_ENCRYPT puts before the payload of a membership message.
//!
//! | bytes | field |
//! |---|---|
//! | 4 | number of entries |
//! | addr | member |
//! | 4 + n | its public key (X.509 `SubjectPublicKeyInfo`) |
//! | 4 + n | the group key, encrypted for it with RSA; may be empty |

use bytes::Bytes;
use rgroups_core::Uuid;
use rgroups_core::wire::address_codec::{decode_addr, encode_addr};
use rgroups_core::wire::{Reader, WriteExt as _, Writer as _};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyEntry {
    pub(super) member: Uuid,
    pub(super) public_key: Bytes,
    pub(super) encrypted_key: Bytes,
}

pub(super) fn encode(entries: &[KeyEntry], payload: &[u8]) -> Bytes {
    let mut out = Vec::new();
    out.i32(entries.len() as i32);
    for entry in entries {
        encode_addr(Some(&entry.member.into()), &mut out);
        out.counted(Some(&entry.public_key));
        out.counted(Some(&entry.encrypted_key));
    }
    out.put(payload);
    out.into()
}

/// Returns the entries and the payload after them, or `None` if the list is invalid.
pub(super) fn decode(bytes: Bytes) -> Option<(Vec<KeyEntry>, Bytes)> {
    let mut reader = Reader::new(bytes);
    let mut entries = Vec::new();
    for _ in 0..reader.u32("number of keys").ok()? {
        entries.push(KeyEntry {
            member: decode_addr(&mut reader).ok()??.uuid()?,
            public_key: reader.counted("public key").ok()??,
            encrypted_key: reader.counted("group key").ok()??,
        });
    }
    Some((entries, reader.rest()))
}
