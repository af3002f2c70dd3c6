//! Sets of seqnos, stored as ascending ranges.

use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A set of sequence numbers. Its ranges neither touch nor overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranges(Vec<(i64, i64)>);

impl Ranges {
    /// Maximum number of ranges per set on the wire. The rest follow in the next report.
    pub const MAX_RANGES: usize = 1000;

    /// Adds `n`, which must be above all numbers in the set.
    pub fn push(&mut self, n: i64) {
        match self.0.last_mut() {
            Some((_, last)) if *last == n.wrapping_sub(1) => *last = n,
            _ => self.0.push((n, n)),
        }
    }

    /// Returns whether `n` is in the set.
    pub fn contains(&self, n: i64) -> bool {
        let at = self.0.partition_point(|(_, last)| is_after(n, *last));
        self.0.get(at).is_some_and(|(first, _)| !is_after(*first, n))
    }

    /// Iterates over the numbers in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = i64> + '_ {
        self.0.iter().flat_map(|(first, last)| {
            let count = last.wrapping_sub(*first).wrapping_add(1);
            (0..count).map(move |i| first.wrapping_add(i))
        })
    }

    /// Returns the number of ranges.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a received set is well-formed, and all its numbers satisfy `low < n <= high`.
    pub fn is_within(&self, low: i64, high: i64) -> bool {
        // Offsets from `low` are totally ordered, unlike wrapping seqnos.
        let offset = |n: i64| n.wrapping_sub(low);
        let mut below = 0;
        for &(first, last) in &self.0 {
            if offset(first) <= below || offset(first) > offset(last) || offset(last) > offset(high)
            {
                return false;
            }
            below = offset(last);
        }
        self.0.len() <= Self::MAX_RANGES
    }
}

impl FromIterator<i64> for Ranges {
    /// Collects numbers, which must be ascending.
    fn from_iter<T: IntoIterator<Item = i64>>(numbers: T) -> Self {
        let mut set = Self::default();
        numbers.into_iter().for_each(|n| set.push(n));
        set
    }
}

/// Returns whether `a` comes after `b`, comparing by wrapping difference as windows do.
pub fn is_after(a: i64, b: i64) -> bool {
    a.wrapping_sub(b) > 0
}
