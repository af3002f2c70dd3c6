//! Capability flags encoded in member UUIDs.
//!
//! An rgroups member has a tagged UUID, so the view alone shows which extensions each member
//! supports. The UUID has version 8 and variant `0b10`, and ends in a fixed 16-bit tag and 24
//! capability bits. JGroups generates version 4 UUIDs, which never equal a tagged one.
//!
//! The capability bits 10 to 21 hold the stack [signature](super::signature).
//!
//! All other bits are random. Members are ordered by the most significant half first, so the tag
//! does not bias elections.

use crate::{Rng, Uuid};

/// The fixed tag, in bits 24 to 39 of the least significant half.
const TAG: u64 = 0x5247;
const TAG_SHIFT: u32 = 24;
const TAG_MASK: u64 = 0xffff << TAG_SHIFT;
const CAPABILITIES_MASK: u64 = 0xff_ffff;
const VERSION_MASK: u64 = 0xf000;
const VERSION: u64 = 0x8000;
const VARIANT_MASK: u64 = 0b11 << 62;
const VARIANT: u64 = 0b10 << 62;

/// Creates a random tagged UUID with these capability bits.
#[must_use]
pub fn make(rng: &mut Rng, capabilities: u32) -> Uuid {
    tagged(rng.next_u64(), rng.next_u64(), capabilities)
}

/// Creates a tagged UUID from 128 random bits, overwriting the version, variant, tag and capability
/// bits.
#[must_use]
pub fn tagged(msb: u64, lsb: u64, capabilities: u32) -> Uuid {
    let msb = (msb & !VERSION_MASK) | VERSION;
    let free = !(VARIANT_MASK | TAG_MASK | CAPABILITIES_MASK);
    Uuid::new(
        msb,
        (lsb & free) | VARIANT | TAG << TAG_SHIFT | u64::from(capabilities) & CAPABILITIES_MASK,
    )
}

/// Returns whether `m` is an rgroups member.
#[must_use]
pub fn is_rgroups(m: Uuid) -> bool {
    m.msb & VERSION_MASK == VERSION
        && m.lsb & VARIANT_MASK == VARIANT
        && (m.lsb & TAG_MASK) >> TAG_SHIFT == TAG
}

/// The member takes part in tail repair: it retains delivered messages until they are stable, and
/// agrees with other such members on the last messages of departed members.
pub const TAIL_REPAIR: u32 = 1;

/// Returns whether `m` takes part in tail repair.
#[must_use]
pub fn repairs_tails(m: Uuid) -> bool {
    capabilities(m) & TAIL_REPAIR != 0
}

/// The member supports reference digests: stability reports that list sequence numbers in view
/// order, without addresses.
pub const REFERENCE_DIGESTS: u32 = 2;

/// Returns whether `m` supports stability reports with reference digests.
#[must_use]
pub fn has_reference_digests(m: Uuid) -> bool {
    capabilities(m) & REFERENCE_DIGESTS != 0
}

/// The member responds to the requests of a flush.
pub const FLUSH: u32 = 4;

/// Returns whether `m` takes part in flushes.
#[must_use]
pub fn flushes(m: Uuid) -> bool {
    capabilities(m) & FLUSH != 0
}

/// The member has the layer [ROUTES](crate::protocols::routes), and keeps a session with each such peer.
pub const DIRECT_ROUTES: u32 = 8;

/// Returns whether `m` sends and receives direct routes.
#[must_use]
pub fn has_direct_routes(m: Uuid) -> bool {
    capabilities(m) & DIRECT_ROUTES != 0
}

/// The member probes suspects on behalf of other members.
pub const INDIRECT_PROBES: u32 = 16;

/// Returns whether `m` probes suspects on behalf of other members.
#[must_use]
pub fn probes_indirectly(m: Uuid) -> bool {
    capabilities(m) & INDIRECT_PROBES != 0
}

/// The member installs a view only after all members that enter it from the same view have
/// delivered the same messages.
pub const VIEW_SYNCHRONY: u32 = 32;

/// Returns whether `m` takes part in synchronous view changes.
#[must_use]
pub fn synchronizes(m: Uuid) -> bool {
    capabilities(m) & VIEW_SYNCHRONY != 0
}

/// The member is administrative: it runs all protocols, but is not part of the application.
pub const ADMINISTRATIVE: u32 = 64;

/// Returns whether `m` is an administrative member.
#[must_use]
pub fn is_administrative(m: Uuid) -> bool {
    capabilities(m) & ADMINISTRATIVE != 0
}

/// Returns whether the application of `viewer` counts `m` as a member. Administrative members are
/// visible only to each other.
#[must_use]
pub fn is_visible_to(m: Uuid, viewer: Uuid) -> bool {
    !is_administrative(m) || is_administrative(viewer)
}

/// The member uses the replicated store, and accepts its [datagrams](crate::protocols::datagram).
pub const STORE: u32 = 128;

/// Returns whether `m` uses the replicated store.
#[must_use]
pub fn has_store(m: Uuid) -> bool {
    capabilities(m) & STORE != 0
}

/// Returns the capability bits of `m`, or 0 for a JGroups member.
#[must_use]
pub fn capabilities(m: Uuid) -> u32 {
    if is_rgroups(m) { (m.lsb & CAPABILITIES_MASK) as u32 } else { 0 }
}

/// The member can hold a copy of the replicated store, as a voter or as a standby.
pub const STORE_REPLICA: u32 = 256;

/// Returns whether `m` can hold a copy of the replicated store.
#[must_use]
pub fn is_store_replica(m: Uuid) -> bool {
    capabilities(m) & STORE_REPLICA != 0
}

/// The member has receivers excluded that grant it no credit (`slow_member="exclude"`).
pub const EXCLUDES_SLOW_MEMBERS: u32 = 512;

/// Returns whether `m` has receivers excluded that grant it no credit.
#[must_use]
pub fn excludes_slow_members(m: Uuid) -> bool {
    capabilities(m) & EXCLUDES_SLOW_MEMBERS != 0
}

/// The member runs the requests of each caller in order, whatever their methods.
pub const SERVES_IN_ORDER: u32 = 1 << 22;

/// Returns whether `m` needs all requests of a caller in the order in which they were sent.
#[must_use]
pub fn serves_in_order(m: Uuid) -> bool {
    capabilities(m) & SERVES_IN_ORDER != 0
}

/// The process is an observer: it queries the group and never joins it.
pub const OBSERVER: u32 = 1 << 23;

/// Creates the UUID of an observer from 64 random bits. It sorts after the UUIDs of members, because
/// a joining JGroups member takes every sender of a discovery request for another joiner, and waits
/// for the one with the lowest UUID to become the coordinator.
pub fn observer(random: u64) -> Uuid {
    tagged(i64::MAX as u64, random, OBSERVER)
}

/// Returns whether `m` is an observer.
pub fn is_observer(m: Uuid) -> bool {
    capabilities(m) & OBSERVER != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tagged_uuid_carries_its_capabilities() {
        let mut rng = Rng::new(1);
        for bits in [0, 1, 0x80, 0x80_0000, 0xff_ffff] {
            let m = make(&mut rng, bits);
            assert!(is_rgroups(m));
            assert_eq!(capabilities(m), bits);
        }
    }

    #[test]
    fn uuids_match_their_vectors() {
        let vector = |bits: u64| Uuid::new(0x8001, 0x8000_0052_4700_0000 | bits);
        assert_eq!(tagged(1, 0, 0x12_3456), vector(0x12_3456));
        assert!(repairs_tails(vector(1)));
        assert!(has_reference_digests(vector(2)));
        assert!(flushes(vector(4)));
        assert!(has_direct_routes(vector(8)));
        assert!(probes_indirectly(vector(16)));
        assert!(synchronizes(vector(32)));
        assert!(is_administrative(vector(64)));
        assert!(has_store(vector(128)));
        assert!(is_store_replica(vector(256)));
        assert!(excludes_slow_members(vector(512)));
        assert!(serves_in_order(vector(1 << 22)));
        assert_eq!(observer(0), Uuid::new(0x7fff_ffff_ffff_8fff, 0x8000_0052_4780_0000));
    }

    #[test]
    fn jgroups_uuid_has_no_capabilities() {
        let version_4 = Uuid::new(0x1122_3344_5566_4778, VARIANT | TAG << TAG_SHIFT | 0xff);
        assert!(!is_rgroups(version_4));
        assert_eq!(capabilities(version_4), 0);
    }
}
