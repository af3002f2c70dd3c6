//! Checks STORE's locks, counters and maps.
//!
//! The checks assume that at most 2N − 1 voters run at a time under a quorum of N, and that wall
//! clocks differ by less than one lease. They use only what applications were told, the faults that
//! the simulator injected, and which generation each voter has in its memory.

mod generations;
mod linearizable;
mod liveness;
mod locks;
#[cfg(test)]
mod tests;
mod timeline;

use super::Violation;
use crate::history::History;
use timeline::Timeline;

/// Checks all invariants of STORE. `lossless` tells whether only partitions dropped packets.
#[must_use]
pub fn check(h: &History, lossless: bool) -> Vec<Violation> {
    let Some(setup) = &h.store else { return Vec::new() };
    let t = &Timeline::of(h, setup);
    let mut found = liveness::check(t);
    found.extend(locks::check(t, lossless));
    found.extend(generations::unreported_discards(t));
    if setup.quorum > 0 {
        found.extend(linearizable::check(t));
        found.extend(generations::check(t));
    }
    found
}
