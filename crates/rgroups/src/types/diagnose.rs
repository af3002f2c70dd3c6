//! The code and the hint of an error.

use crate::types::codes;
use rgroups_security::{KEY_ERROR_CODE, KEY_ERROR_HINT, KeyError};
use std::fmt;

/// The code and the hint of an error of this crate.
///
/// The `Display` form of an error is its message. The `Debug` form adds the code, the variant to
/// match and the hint, because Rust prints that form when `main` returns an error or `unwrap` fails:
///
/// ```text
/// Error: UDP has no attribute "bind_prot" (did you mean "bind_port"?) [RG0101]
///   variant: ConfigError::UnknownAttribute
///   hint: run `rgroups config explain UDP` to list its attributes
/// ```
pub trait Diagnose: std::error::Error {
    /// Returns the [code](https://github.com/rgroups/rgroups/blob/main/docs/reference/errors.md), such
    /// as `RG0301`. The meaning of a code never changes.
    fn code(&self) -> &'static str;

    /// Returns a suggested fix, if there is one.
    fn hint(&self) -> Option<String> {
        codes::remedy(self.code())
    }

    /// Returns the equivalent JGroups message code, if there is one.
    fn jgrp(&self) -> Option<&'static str> {
        codes::find(self.code()).and_then(|code| code.jgrp)
    }
}

/// Writes the message, the code, the variant and the hint of `error`.
pub(crate) fn write(
    error: &dyn Diagnose,
    variant: Option<&str>,
    f: &mut fmt::Formatter<'_>,
) -> fmt::Result {
    write!(f, "{} [{}]", error.to_string().trim_end(), error.code())?;
    if let Some(variant) = variant {
        write!(f, "\n  variant: {variant}")?;
    }
    match error.hint() {
        Some(hint) => write!(f, "\n  hint: {hint}"),
        None => Ok(()),
    }
}

/// Implements `Debug` as [`Diagnose`] describes it. An enum lists its variants.
macro_rules! readable_debug {
    ($error:ident: $($variant:ident),+) => {
        impl std::fmt::Debug for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let variant = match self {
                    $(Self::$variant { .. } => concat!(stringify!($error), "::", stringify!($variant)),)+
                };
                $crate::types::diagnose::write(self, Some(variant), f)
            }
        }
    };
    ($error:ty) => {
        impl std::fmt::Debug for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                $crate::types::diagnose::write(self, None, f)
            }
        }
    };
}
pub(crate) use readable_debug;

impl Diagnose for KeyError {
    fn code(&self) -> &'static str {
        KEY_ERROR_CODE
    }

    fn hint(&self) -> Option<String> {
        Some(KEY_ERROR_HINT.to_owned())
    }
}
