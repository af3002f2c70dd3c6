//! The monitoring topology of Rapid (Suresh et al., "Stable and Consistent Membership at Scale with
//! Rapid", USENIX ATC 2018, section 4.1).
//!
//! The members are arranged in pseudo-random rings. Every ring crosses every partition, and a join or
//! a departure changes only the edges next to that member. Unlike in Rapid, an edge is monitored from
//! both ends: a member's *monitors* are its two neighbours in each ring.

use crate::types::capabilities::probes_indirectly;
use crate::{Rng, Uuid};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Returns about `count` monitors of `local`, or `None` if all members monitor it. Members that cannot
/// take part in the rings, such as JGroups members, are additional monitors.
pub(super) fn monitors(local: Uuid, members: &[Uuid], count: u16) -> Option<BTreeSet<Uuid>> {
    let others = members.iter().filter(|m| **m != local);
    let (inside, outside): (Vec<Uuid>, Vec<Uuid>) = others.partition(|m| probes_indirectly(**m));
    if count == 0 || !probes_indirectly(local) || inside.len() < 2 * usize::from(count) {
        return None;
    }
    let mut monitors: BTreeSet<Uuid> = outside.into_iter().collect();
    for ring in 0..count.div_ceil(2) {
        let origin = position(local, ring);
        let distance = |m: &&Uuid| position(**m, ring).wrapping_sub(origin);
        monitors.extend(inside.iter().min_by_key(distance));
        monitors.extend(inside.iter().max_by_key(distance));
    }
    Some(monitors)
}

/// Returns the position of `member` in a ring. All members must compute the same value.
fn position(member: Uuid, ring: u16) -> u64 {
    Rng::new((member.msb ^ member.lsb).wrapping_add(ring.into())).next_u64()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::capabilities::{INDIRECT_PROBES, make};

    #[test]
    fn positions_are_those_of_splitmix64() {
        assert_eq!(position(Uuid::new(5, 5), 0), 0xe220_a839_7b1d_cdaf);
        assert_eq!(position(Uuid::new(5, 5), 1), 0x910a_2dec_8902_5cc1);
    }

    #[test]
    fn monitoring_is_mutual() {
        let mut rng = Rng::new(1);
        let members: Vec<Uuid> = (0..50).map(|_| make(&mut rng, INDIRECT_PROBES)).collect();
        let monitors_of = |m| monitors(m, &members, 4).unwrap();
        for member in &members {
            let own = monitors_of(*member);
            assert!((2..=4).contains(&own.len()));
            assert!(own.iter().all(|m| monitors_of(*m).contains(member)));
        }
        assert_eq!(monitors(members[0], &members[..8], 4), None);
    }
}
