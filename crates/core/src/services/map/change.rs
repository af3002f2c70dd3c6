//! Map changes and their encoding as RPCs.
//!
//! A `Value` is a value in JGroups' encoding. `Value::Java` holds a Java serialization stream, and
//! `java_map` reads and writes a serialized Java map.

use crate::wire::{Method, MethodCall, Value, java_map};
use alloc::vec;
use alloc::vec::Vec;

/// An update of a map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets the value of a key.
    Put {
        /// The key.
        key: Value,
        /// The new value.
        value: Value,
    },
    /// Sets the value of a key if the key is absent.
    PutIfAbsent {
        /// The key.
        key: Value,
        /// The new value.
        value: Value,
    },
    /// Sets the values of several keys.
    PutAll(Vec<(Value, Value)>),
    /// Removes a key.
    Remove {
        /// The key.
        key: Value,
    },
    /// Removes a key if it has the given value.
    RemoveIfEquals {
        /// The key.
        key: Value,
        /// The value that the key must have.
        value: Value,
    },
    /// Sets the value of a key if the key is present.
    Replace {
        /// The key.
        key: Value,
        /// The new value.
        value: Value,
    },
    /// Sets the value of a key if it has the expected value.
    ReplaceIfEquals {
        /// The key.
        key: Value,
        /// The value that the key must have.
        expected: Value,
        /// The new value.
        value: Value,
    },
    /// Removes all entries.
    Clear,
}

/// The reason why a key, a value or an RPC is invalid for a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum Unusable {
    /// The key or value is null, which JGroups' map does not allow.
    #[display("a map key or value cannot be null")]
    Null,
    /// The key or value is a `Streamable` or a `Class` in JGroups' encoding, which a state cannot hold.
    #[display("a map key or value cannot be a Streamable or a Class")]
    Object,
    /// The key or value is a serialized Java object that is malformed or exceeds a decoder limit.
    #[display("a serialized Java object is malformed or too complex")]
    Malformed,
    /// A non-ASCII string exceeds the capacity of its encoding (65,534 bytes).
    #[display("a string over 65,534 bytes must be ASCII")]
    TooLong,
    /// The method is unknown, or its arguments are invalid.
    #[display("unknown map method or invalid arguments")]
    Call,
    /// The argument of `putAll` is not a readable `java.util` map.
    #[display("the argument of putAll is not a readable java.util map")]
    NoMap,
}

/// The method numbers of JGroups `ReplicatedHashMap`.
const PUT: i16 = 1;
const PUT_IF_ABSENT: i16 = 2;
pub(super) const PUT_ALL: i16 = 3;
const REMOVE: i16 = 4;
const REMOVE_IF_EQUALS: i16 = 5;
const REPLACE: i16 = 6;
const REPLACE_IF_EQUALS: i16 = 7;
const CLEAR: i16 = 8;

impl Change {
    /// Returns the range of method numbers that carry changes.
    #[must_use]
    pub fn methods() -> core::ops::RangeInclusive<i16> {
        PUT..=CLEAR
    }

    /// Decodes a change from an RPC's method number and arguments.
    ///
    /// # Errors
    ///
    /// Fails if the RPC is not a change, or if a key or value cannot be in a map.
    pub fn of_call(method: i16, args: Vec<Value>) -> Result<Self, Unusable> {
        let count = args.len();
        let mut args = args.into_iter();
        let mut next = || args.next().ok_or(Unusable::Call);
        let change = match (method, count) {
            (PUT, 2) => Change::Put { key: next()?, value: next()? },
            (PUT_IF_ABSENT, 2) => Change::PutIfAbsent { key: next()?, value: next()? },
            (PUT_ALL, 1) => {
                let Value::Java(stream) = next()? else { return Err(Unusable::Call) };
                Change::PutAll(java_map::read(&stream).map_err(|_| Unusable::NoMap)?)
            }
            (REMOVE, 1) => Change::Remove { key: next()? },
            (REMOVE_IF_EQUALS, 2) => Change::RemoveIfEquals { key: next()?, value: next()? },
            (REPLACE, 2) => Change::Replace { key: next()?, value: next()? },
            (REPLACE_IF_EQUALS, 3) => {
                Change::ReplaceIfEquals { key: next()?, expected: next()?, value: next()? }
            }
            (CLEAR, 0) => Change::Clear,
            _ => return Err(Unusable::Call),
        };
        change.check()?;
        Ok(change)
    }

    /// Encodes the change as an RPC.
    ///
    /// # Errors
    ///
    /// Fails if a key or value cannot be in a map.
    pub fn to_call(&self) -> Result<MethodCall, Unusable> {
        self.check()?;
        let (method, args) = match self {
            Change::Put { key, value } => (PUT, vec![key.clone(), value.clone()]),
            Change::PutIfAbsent { key, value } => (PUT_IF_ABSENT, vec![key.clone(), value.clone()]),
            Change::PutAll(entries) => {
                let written = java_map::write(entries.iter().map(|(k, v)| (k, v)));
                (PUT_ALL, vec![Value::Java(written.map_err(|_| Unusable::Object)?)])
            }
            Change::Remove { key } => (REMOVE, vec![key.clone()]),
            Change::RemoveIfEquals { key, value } => {
                (REMOVE_IF_EQUALS, vec![key.clone(), value.clone()])
            }
            Change::Replace { key, value } => (REPLACE, vec![key.clone(), value.clone()]),
            Change::ReplaceIfEquals { key, expected, value } => {
                (REPLACE_IF_EQUALS, vec![key.clone(), expected.clone(), value.clone()])
            }
            Change::Clear => (CLEAR, vec![]),
        };
        args.iter().try_for_each(Value::check).map_err(|_| Unusable::TooLong)?;
        Ok(MethodCall { method: Method::Numbered(method), args })
    }

    /// Checks that all keys and values can be in a map.
    pub(super) fn check(&self) -> Result<(), Unusable> {
        match self {
            Change::Put { key, value }
            | Change::PutIfAbsent { key, value }
            | Change::Replace { key, value } => check_key(key).and(check_value(value)),
            Change::PutAll(entries) => {
                entries.iter().try_for_each(|(key, value)| check_key(key).and(check_value(value)))
            }
            Change::Remove { key } => check_key(key),
            // An expected value is compared, so it has the same requirements as a key.
            Change::RemoveIfEquals { key, value } => check_key(key).and(check_key(value)),
            Change::ReplaceIfEquals { key, expected, value } => {
                check_key(key).and(check_key(expected)).and(check_value(value))
            }
            Change::Clear => Ok(()),
        }
    }

    /// Returns whether applying the change compares a byte array, which Java does by identity.
    pub(super) fn compares_byte_array(&self) -> bool {
        let is_array = |value: &Value| matches!(value, Value::Bytes(_));
        match self {
            Change::Put { key, .. }
            | Change::PutIfAbsent { key, .. }
            | Change::Remove { key }
            | Change::Replace { key, .. } => is_array(key),
            Change::RemoveIfEquals { key, value: expected }
            | Change::ReplaceIfEquals { key, expected, .. } => is_array(key) || is_array(expected),
            Change::PutAll(entries) => entries.iter().any(|(key, _)| is_array(key)),
            Change::Clear => false,
        }
    }

    /// Returns a short name of the change, for messages.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Change::Put { .. } => "put",
            Change::PutIfAbsent { .. } => "put if absent",
            Change::PutAll(_) => "put all",
            Change::Remove { .. } => "remove",
            Change::RemoveIfEquals { .. } => "remove if equal",
            Change::Replace { .. } => "replace",
            Change::ReplaceIfEquals { .. } => "replace if equal",
            Change::Clear => "clear",
        }
    }
}

fn check_key(key: &Value) -> Result<(), Unusable> {
    match key {
        Value::Java(_) if java_map::canonical_form(key).is_none() => Err(Unusable::Malformed),
        other => check_value(other),
    }
}

/// Accepts only what a state can hold, so that a replica can always be provided to a new member.
fn check_value(value: &Value) -> Result<(), Unusable> {
    match value {
        Value::Null => Err(Unusable::Null),
        _ if java_map::is_writable(value) => Ok(()),
        Value::Java(_) => Err(Unusable::Malformed),
        _ => Err(Unusable::Object),
    }
}
