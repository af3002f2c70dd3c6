//! Maps keys to shards, and shards to hosts. All members must compute the same results.

use rgroups::Address;

/// The finalizer of SplitMix64 (Steele, Lea and Flood, OOPSLA 2014).
pub(super) fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

pub(super) const fn fnv1a(mut bytes: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    while let [byte, rest @ ..] = bytes {
        hash = (hash ^ *byte as u64).wrapping_mul(0x0100_0000_01b3);
        bytes = rest;
    }
    hash
}

/// Returns the shard of an encoded key.
pub(super) fn shard_of(key: &[u8], count: u32) -> u32 {
    (mix(fnv1a(key)) % u64::from(count)) as u32
}

/// The hosts of a set of shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Hosts(Vec<(Address, u64)>);

impl Hosts {
    pub(super) fn new(hosts: impl IntoIterator<Item = Address>) -> Self {
        let with_hash = |host: Address| (host, fnv1a(&host.to_bits().to_be_bytes()));
        Self(hosts.into_iter().map(with_hash).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = Address> {
        self.0.iter().map(|(host, _)| *host)
    }

    pub(super) fn has_other_than(&self, member: Address) -> bool {
        self.0.iter().any(|(host, _)| *host != member)
    }

    /// Returns the host that should own `shard`, by rendezvous hashing (Thaler and Ravishankar, 1998).
    pub(super) fn assignee(&self, shard: u32) -> Option<Address> {
        let shard = mix(u64::from(shard) + 1);
        let best = self.0.iter().max_by_key(|(host, hash)| (mix(hash ^ shard), host.to_bits()));
        best.map(|(host, _)| *host)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hosts(count: u128) -> Hosts {
        Hosts::new((1..=count).map(Address::from_bits))
    }

    /// The values come from an independent implementation of the specification.
    #[test]
    fn hashes_match_their_vectors() {
        let keys: [&[u8]; 3] = [b"", b"\x63ada", b"\x18\x2a"];
        assert_eq!(keys.map(|key| shard_of(key, 4_096)), [2203, 3457, 3920]);
        let assignees =
            [0, 1, 2, 3, 4, 4_095].map(|shard| hosts(5).assignee(shard).unwrap().to_bits());
        assert_eq!(assignees, [5, 2, 4, 3, 1, 3]);
    }

    #[test]
    fn joiner_gets_its_share_and_no_other_shard_moves() {
        let (before, after) = (hosts(7), hosts(8));
        let moved: Vec<u32> =
            (0..4_096).filter(|shard| before.assignee(*shard) != after.assignee(*shard)).collect();
        assert!(moved.iter().all(|shard| after.assignee(*shard) == Some(Address::from_bits(8))));
        assert!((440..590).contains(&moved.len()), "{}", moved.len());
    }
}
