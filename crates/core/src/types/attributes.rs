//! Configuration attributes. One declaration yields the typed field, its default, its
//! documentation, and access by its JGroups name.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

/// An attribute's static description.
#[derive(Clone, Copy, Debug)]
pub struct AttrInfo {
    /// The JGroups name.
    pub name: &'static str,
    /// The documentation, including unit and default.
    pub doc: &'static str,
    /// A description of the accepted values.
    pub kind: &'static str,
}

/// The error returned when an attribute cannot be set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttrError {
    /// The attribute does not exist.
    Unknown {
        /// The requested name.
        name: String,
        /// The most similar existing name, if any is close.
        nearest: Option<&'static str>,
    },
    /// The value cannot be parsed as the attribute's type.
    BadValue {
        /// The attribute.
        name: &'static str,
        /// The given value.
        value: String,
        /// A description of the accepted values.
        expected: &'static str,
    },
}

impl AttrError {
    /// Returns the error for an attribute `name` that is not among the `known` ones.
    pub fn unknown(name: &str, known: &[AttrInfo]) -> Self {
        Self::Unknown { name: name.into(), nearest: nearest(name, known.iter().map(|a| a.name)) }
    }
}

impl fmt::Display for AttrError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AttrError::Unknown { name, nearest: Some(n) } => {
                write!(f, "unknown attribute {name:?}; did you mean {n:?}?")
            }
            AttrError::Unknown { name, nearest: None } => write!(f, "unknown attribute {name:?}"),
            AttrError::BadValue { name, value, expected } => {
                write!(f, "{name}={value:?}: expected {expected}")
            }
        }
    }
}

impl core::error::Error for AttrError {}

/// Access to a configuration by attribute names.
pub trait Attributes {
    /// Returns the protocol's name.
    fn protocol(&self) -> &'static str;
    /// Returns a description of the protocol.
    fn purpose(&self) -> &'static str;
    /// Returns all attributes in declaration order.
    fn list(&self) -> &'static [AttrInfo];
    /// Returns the value of an attribute as text.
    fn show(&self, name: &str) -> Option<String>;
    /// Sets one attribute from text.
    fn set(&mut self, name: &str, value: &str) -> Result<(), AttrError>;
}

/// A type that an attribute can have.
pub trait AttrValue: Sized {
    /// A description of the accepted values, for error messages.
    const KIND: &'static str;
    /// Parses a value, accepting JGroups' units.
    fn parse(text: &str) -> Option<Self>;
    /// Formats the value.
    fn show(&self) -> String;
}

/// A number of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

impl AttrValue for ByteSize {
    const KIND: &'static str = "a size in bytes, such as 64000, 60K or 4M (thousands)";
    fn parse(text: &str) -> Option<Self> {
        let t = text.trim().to_ascii_lowercase();
        let (digits, factor) = [("kib", 1024), ("mib", 1 << 20), ("gib", 1 << 30)]
            .into_iter()
            .chain([("kb", 1000), ("mb", 1_000_000), ("gb", 1_000_000_000)])
            .chain([("k", 1000), ("m", 1_000_000), ("g", 1_000_000_000)])
            .find_map(|(suffix, f)| t.strip_suffix(suffix).map(|d| (d, f)))
            .unwrap_or((t.as_str(), 1));
        let n: f64 = digits.trim().parse().ok()?;
        (n >= 0.0).then_some(ByteSize((n * f64::from(factor)) as u64))
    }
    fn show(&self) -> String {
        self.0.to_string()
    }
}

impl AttrValue for Duration {
    const KIND: &'static str = "a time in milliseconds, or with a unit: 500ms, 1.5s, 2m";
    fn parse(text: &str) -> Option<Self> {
        let t = text.trim().to_ascii_lowercase();
        let (digits, ms) = [("ms", 1.0), ("s", 1000.0), ("m", 60_000.0), ("h", 3_600_000.0)]
            .into_iter()
            .find_map(|(suffix, f)| t.strip_suffix(suffix).map(|d| (d, f)))
            .unwrap_or((t.as_str(), 1.0));
        let n: f64 = digits.trim().parse().ok()?;
        (n >= 0.0 && n.is_finite()).then(|| Duration::from_nanos((n * ms * 1e6) as u64))
    }
    fn show(&self) -> String {
        alloc::format!("{}ms", self.as_millis())
    }
}

impl AttrValue for bool {
    const KIND: &'static str = "true or false";
    fn parse(text: &str) -> Option<Self> {
        text.trim().to_ascii_lowercase().parse().ok()
    }
    fn show(&self) -> String {
        self.to_string()
    }
}

impl AttrValue for String {
    const KIND: &'static str = "text";
    fn parse(text: &str) -> Option<Self> {
        Some(text.to_string())
    }
    fn show(&self) -> String {
        self.clone()
    }
}

/// Implements [`AttrValue`] through `FromStr` and `Display`.
macro_rules! plain_values {
    ($($t:ty => $kind:literal),* $(,)?) => {$(
        impl $crate::types::attributes::AttrValue for $t {
            const KIND: &'static str = $kind;
            fn parse(text: &str) -> Option<Self> {
                text.trim().parse().ok()
            }
            fn show(&self) -> alloc::string::String {
                alloc::string::ToString::to_string(self)
            }
        }
    )*};
}

pub(crate) use plain_values;

plain_values! {
    u16 => "a number from 0 to 65535",
    i32 => "a number, which may be negative", u32 => "a number",
    u64 => "a number",
    f64 => "a fraction, such as 0.4",
    SocketAddr => "an address with port, such as 127.0.0.1:7800",
    core::net::IpAddr => "an IP address or a resolvable host name",
}

impl<T: AttrValue> AttrValue for Option<T> {
    const KIND: &'static str = T::KIND;
    fn parse(text: &str) -> Option<Self> {
        T::parse(text).map(Some)
    }
    fn show(&self) -> String {
        self.as_ref().map_or_else(String::new, T::show)
    }
}

/// Returns the entry of `names` that is closest to `name`, if the difference is small enough to be
/// a typo.
#[must_use]
pub fn nearest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    names
        .map(|n| (edit_distance(name, n), n))
        .min_by_key(|(d, _)| *d)
        .filter(|(d, n)| *d <= 1 + n.len() / 4)
        .map(|(_, n)| n)
}

fn edit_distance(a: &str, b: &str) -> usize {
    let b: Vec<char> = b.chars().collect();
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, ca) in a.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, cb) in b.iter().enumerate() {
            let cost = diagonal + usize::from(ca != *cb);
            diagonal = row[j + 1];
            row[j + 1] = cost.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}

/// Declares a protocol's configuration: fields with documentation, type and default, and their
/// [`Attributes`].
///
/// An attribute has the name of its field, unless the field is followed by `as "other.name"`.
///
/// ```
/// rgroups_core::attributes! {
///     /// An example.
///     pub struct ExampleConfig for "EXAMPLE" {
///         /// The timeout. Default 1 s.
///         timeout: core::time::Duration = core::time::Duration::from_secs(1),
///     }
/// }
/// use rgroups_core::types::attributes::Attributes;
/// let mut c = ExampleConfig::default();
/// c.set("timeout", "500").unwrap();
/// assert_eq!(c.timeout.as_millis(), 500);
/// ```
#[macro_export]
macro_rules! attributes {
    (@name $field:ident) => { stringify!($field) };
    (@name $field:ident $alias:literal) => { $alias };
    (
        $(#[doc = $doc:literal])*
        pub struct $name:ident for $protocol:literal {
            $(
                $(#[doc = $fdoc:literal])+
                $field:ident $(as $alias:literal)? : $ty:ty = $default:expr
            ),* $(,)?
        }
    ) => {
        $(#[doc = $doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name {
            $($(#[doc = $fdoc])+ pub $field: $ty,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl $crate::types::attributes::Attributes for $name {
            fn protocol(&self) -> &'static str {
                $protocol
            }
            fn purpose(&self) -> &'static str {
                concat!($($doc),*)
            }
            fn list(&self) -> &'static [$crate::types::attributes::AttrInfo] {
                &[$($crate::types::attributes::AttrInfo {
                    name: $crate::attributes!(@name $field $($alias)?),
                    doc: concat!($($fdoc),+),
                    kind: <$ty as $crate::types::attributes::AttrValue>::KIND,
                },)*]
            }
            fn show(&self, name: &str) -> Option<$crate::types::attributes::Text> {
                match name {
                    $($crate::attributes!(@name $field $($alias)?) => {
                        Some($crate::types::attributes::AttrValue::show(&self.$field))
                    })*
                    _ => None,
                }
            }
            fn set(
                &mut self,
                name: &str,
                value: &str,
            ) -> Result<(), $crate::types::attributes::AttrError> {
                match name {
                    $($crate::attributes!(@name $field $($alias)?) => {
                        self.$field = <$ty as $crate::types::attributes::AttrValue>::parse(value)
                            .ok_or_else(|| $crate::types::attributes::AttrError::BadValue {
                                name: $crate::attributes!(@name $field $($alias)?),
                                value: value.into(),
                                expected: <$ty as $crate::types::attributes::AttrValue>::KIND,
                            })?;
                        Ok(())
                    })*
                    _ => Err($crate::types::attributes::AttrError::unknown(name, self.list())),
                }
            }
        }
    };
}

/// Owned text, named here so that [`attributes!`] works in crates without `alloc` in scope.
pub type Text = String;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_match_jgroups() {
        assert_eq!(ByteSize::parse("4M"), Some(ByteSize(4_000_000)));
        assert_eq!(ByteSize::parse("60k"), Some(ByteSize(60_000)));
        assert_eq!(Duration::parse("1.5s"), Some(Duration::from_millis(1500)));
        assert_eq!(Duration::parse("500"), Some(Duration::from_millis(500)));
        assert_eq!(Duration::parse("-1"), None);
    }

    #[test]
    fn typo_suggests_the_nearest_name() {
        let names = ["recv_buf_size", "send_buf_size"];
        assert_eq!(nearest("recv_buf_sise", names.into_iter()), Some("recv_buf_size"));
        assert_eq!(nearest("colour", names.into_iter()), None);
    }
}
