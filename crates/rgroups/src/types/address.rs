//! Member identities.

use rgroups_core::Uuid;
use std::fmt;

/// The identity of a member: a 128-bit value that is generated on every connect (JGroups `UUID`).
///
/// Addresses sort in the same order as in JGroups, so both implementations elect the same member.
///
/// `Display` prints a short form. Use [`Channel::name_of`](crate::Channel::name_of) to get a
/// member's logical name.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Address(pub(crate) Uuid);

impl Address {
    /// Returns the 128 bits of the identity, as sent on the wire.
    #[must_use]
    pub fn to_bits(self) -> u128 {
        u128::from(self.0.msb) << 64 | u128::from(self.0.lsb)
    }

    /// Creates an address from the result of [`Address::to_bits`].
    #[must_use]
    pub fn from_bits(bits: u128) -> Self {
        Self(Uuid::new((bits >> 64) as u64, bits as u64))
    }

    /// Returns `true` for an rgroups member and `false` for a JGroups member. This is encoded in
    /// the address.
    #[must_use]
    pub fn is_rgroups(self) -> bool {
        rgroups_core::types::capabilities::is_rgroups(self.0)
    }

    /// Returns `true` for an [administrative](crate::ChannelBuilder::administrative) member. This is
    /// encoded in the address.
    #[must_use]
    pub fn is_administrative(self) -> bool {
        rgroups_core::types::capabilities::is_administrative(self.0)
    }
}

#[cfg(feature = "unstable")]
impl From<Uuid> for Address {
    fn from(u: Uuid) -> Self {
        Self(u)
    }
}

#[cfg(feature = "unstable")]
impl From<Address> for Uuid {
    fn from(a: Address) -> Self {
        a.0
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_round_trips_and_sorts_by_signed_halves() {
        let a = Address::from_bits(1 << 127 | 5);
        let b = Address::from_bits(5);
        assert_eq!(a.to_bits(), 1 << 127 | 5);
        assert!(a < b, "the sign bit sorts first, as in Java");
    }
}
