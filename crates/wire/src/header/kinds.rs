//! A macro that maps header kinds to their wire values.

/// Defines the wire values, the JGroups names and a `Decode` implementation for an enum of header
/// kinds.
macro_rules! wire_kinds {
    ($kind:ident: $int:ident, $field:literal, { $($name:ident = $n:literal $text:literal),* $(,)? }) => {
        impl $kind {
            /// The wire value and JGroups name of every kind.
            pub const ALL: &'static [(i64, &'static str)] = &[$(($n, $text)),*];

            /// Returns the wire value.
            #[must_use]
            pub const fn to_wire(self) -> $int {
                match self { $($kind::$name => $n,)* }
            }

            /// Returns the JGroups name of the kind.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $($kind::$name => $text,)* }
            }
        }

        impl $crate::Decode for $kind {
            fn decode(r: &mut $crate::Reader) -> $crate::Decoded<Self> {
                match r.$int($field)? {
                    $($n => Ok($kind::$name),)*
                    n => Err(r.error($field, $crate::DecodeErrorKind::BadTag(n as u32))),
                }
            }
        }
    };
}

pub(crate) use wire_kinds;
