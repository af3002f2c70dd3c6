//! Attribute values that must not be shown.

use super::attributes::AttrValue;
use alloc::string::String;
use core::fmt;

/// A string that is redacted when formatted.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Returns the secret text.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

impl AttrValue for Secret {
    const KIND: &'static str = "a secret text";
    fn parse(text: &str) -> Option<Self> {
        Some(Secret(text.into()))
    }
    fn show(&self) -> String {
        String::from("(secret)")
    }
}
