//! Several maps in one replica.
//!
//! The entries of a named map are stored under keys that contain its name. All maps of a channel
//! therefore share one order, one state and one outcome of a merge, and a member also replicates
//! the maps that its application has not opened.
//!
//! A *replica* is one member's copy of all replicated entries. Changes to it are applied in one
//! order, and its *state* is the snapshot that a joining member fetches.

use super::{Change, Unusable};
use crate::wire::{Reader, Value};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Write;

/// Starts the stored key of every entry of a named map. The name, a colon and the hexadecimal
/// encoding of the key follow.
const PREFIX: &str = "\u{1}rgroups:";

/// Selects one of the maps in a replica. The default is the unnamed map, which JGroups shares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespace(Option<String>);

impl Namespace {
    /// Selects the map with this name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        Self(Some(name.into()))
    }

    /// Returns the map's name.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.0.as_deref()
    }

    /// Returns whether a stored key belongs to this map.
    #[must_use]
    pub fn contains(&self, stored: &Value) -> bool {
        split(stored).map(|(name, _)| name) == self.name()
    }

    /// Returns the stored form of one of this map's keys.
    ///
    /// # Errors
    ///
    /// Fails for a key of the unnamed map that has the form of a stored key.
    pub fn store(&self, key: Value) -> Result<Value, Unusable> {
        let Some(name) = self.name() else {
            return if self.contains(&key) { Ok(key) } else { Err(Unusable::Reserved) };
        };
        let mut bytes = Vec::new();
        key.encode_stream(&mut bytes);
        let mut stored = format!("{PREFIX}{name}:");
        // Writing to a string cannot fail.
        let _ = bytes.iter().try_for_each(|byte| write!(stored, "{byte:02x}"));
        Ok(Value::Str(stored))
    }

    /// Returns the key behind a stored key, if it belongs to this map.
    #[must_use]
    pub fn load(&self, stored: Value) -> Option<Value> {
        match (split(&stored), self.name()) {
            (None, None) => Some(stored),
            (Some((name, hex)), Some(own)) if name == own => {
                let byte = |i| u8::from_str_radix(hex.get(i..i + 2)?, 16).ok();
                let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect::<Option<_>>()?;
                Value::decode_stream(&mut Reader::new(bytes.into())).ok()
            }
            _ => None,
        }
    }

    /// Converts a change of this map into a change of the replica.
    ///
    /// # Errors
    ///
    /// Fails if a key or value cannot be in a map.
    pub fn scope(&self, mut change: Change) -> Result<Change, Unusable> {
        change.check()?;
        let store = |key: &mut Value| {
            *key = self.store(core::mem::replace(key, Value::Null))?;
            Ok(())
        };
        match &mut change {
            Change::Put { key, .. }
            | Change::PutIfAbsent { key, .. }
            | Change::Remove { key }
            | Change::RemoveIfEquals { key, .. }
            | Change::Replace { key, .. }
            | Change::ReplaceIfEquals { key, .. } => store(key)?,
            Change::PutAll(entries) => entries.iter_mut().try_for_each(|(key, _)| store(key))?,
            Change::Clear | Change::ClearNamed(_) => {
                return Ok(self.0.clone().map_or(Change::Clear, Change::ClearNamed));
            }
        }
        Ok(change)
    }
}

/// Splits the stored key of a named map into the name and the encoded key.
fn split(stored: &Value) -> Option<(&str, &str)> {
    let Value::Str(text) = stored else { return None };
    text.strip_prefix(PREFIX)?.rsplit_once(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_belong_to_exactly_one_map() {
        let maps = [Namespace::default(), Namespace::named("a"), Namespace::named("a:b")];
        for (i, owner) in maps.iter().enumerate() {
            let stored = owner.store(Value::Long(7)).expect("a valid key");
            for (j, other) in maps.iter().enumerate() {
                assert_eq!(other.load(stored.clone()), (i == j).then_some(Value::Long(7)));
            }
        }
    }

    #[test]
    fn unnamed_map_rejects_stored_keys() {
        let stored = Namespace::named("a").store(Value::Long(7)).expect("a valid key");
        assert_eq!(Namespace::default().store(stored), Err(Unusable::Reserved));
    }
}
