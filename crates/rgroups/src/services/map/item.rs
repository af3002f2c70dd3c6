//! The encoding of keys and values.

use crate::ObjectValue;

/// A type that can be a key or value of a [`Map`](super::Map).
///
/// It is implemented for [`ObjectValue`], which JGroups members can read too. With the `rpc`
/// feature it is also implemented for all serde types, whose encoding only rgroups members can
/// read.
pub trait Item: Sized {
    /// Encodes the item.
    ///
    /// # Errors
    /// Returns a human-readable message if the item cannot be encoded.
    fn to_value(&self) -> Result<ObjectValue, String>;

    /// Decodes an item.
    ///
    /// # Errors
    /// Returns a human-readable message if the value has a different type.
    fn from_value(value: ObjectValue) -> Result<Self, String>;
}

impl Item for ObjectValue {
    fn to_value(&self) -> Result<ObjectValue, String> {
        match self {
            ObjectValue::JGroups(_) => {
                Err("internal JGroups objects cannot be stored in a map".to_owned())
            }
            value => Ok(value.clone()),
        }
    }

    fn from_value(value: ObjectValue) -> Result<Self, String> {
        Ok(value)
    }
}

#[cfg(feature = "rpc")]
impl<T: serde::Serialize + serde::de::DeserializeOwned> Item for T {
    fn to_value(&self) -> Result<ObjectValue, String> {
        crate::services::rpc::typed::write(self).map(ObjectValue::ByteArray)
    }

    fn from_value(value: ObjectValue) -> Result<Self, String> {
        match value {
            ObjectValue::ByteArray(bytes) => crate::services::rpc::typed::read(&bytes),
            other => Err(format!("expected a typed value, found the JGroups value {other:?}")),
        }
    }
}
