//! The three fragmentation protocols, which differ only in their wire format.

use crate::types::attributes::ByteSize;
use crate::wire::ProtId;

/// A fragmentation protocol of JGroups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Variant {
    #[default]
    Frag2,
    /// The header also has the length of the message and the offset of the fragment.
    Frag3,
    /// The fragments of a message without a byte payload have a message type of their own.
    Frag4,
}

impl Variant {
    pub(super) fn id(self) -> ProtId {
        match self {
            Variant::Frag2 => ProtId::FRAG2,
            Variant::Frag3 => ProtId::FRAG3,
            Variant::Frag4 => ProtId::FRAG4,
        }
    }

    /// Returns the message id that follows `id`. The ids of FRAG3 have 32 bits and wrap around.
    pub(super) fn id_after(self, id: i64) -> i64 {
        match self {
            Variant::Frag3 => (id as i32).wrapping_add(1).into(),
            Variant::Frag2 | Variant::Frag4 => id + 1,
        }
    }
}

/// The configuration of any of the three protocols.
#[derive(Clone, Copy, Debug)]
pub struct FragSettings {
    pub(super) variant: Variant,
    pub(super) frag_size: ByteSize,
}

macro_rules! variants {
    ($(#[doc = $doc:literal] $config:ident for $name:literal => $variant:ident,)*) => {$(
        crate::attributes! {
            #[doc = $doc]
            pub struct $config for $name {
                /// Maximum payload bytes per fragment; larger messages are split. Over UDP,
                /// fragments are smaller if the path MTU requires it. Must leave space for headers
                /// in a transport packet, and be below `max_credits` of flow control. Default
                /// 60,000.
                frag_size: ByteSize = ByteSize(60_000),
            }
        }

        impl From<$config> for FragSettings {
            fn from(config: $config) -> Self {
                Self { variant: Variant::$variant, frag_size: config.frag_size }
            }
        }
    )*};
}

variants! {
    /// Fragmentation (`FRAG2`).
    Frag2Config for "FRAG2" => Frag2,
    /// Fragmentation in the wire format of JGroups `FRAG3`.
    Frag3Config for "FRAG3" => Frag3,
    /// Fragmentation in the wire format of JGroups `FRAG4`.
    Frag4Config for "FRAG4" => Frag4,
}
