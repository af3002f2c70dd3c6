//! Selects the seeds of a random test.

use std::ops::Range;

/// Returns `default_count` seeds from 0. `RGROUPS_SEEDS` overrides the count, and `RGROUPS_SEED` the
/// first seed.
pub(crate) fn seeds(default_count: u64) -> Range<u64> {
    let first = variable("RGROUPS_SEED").unwrap_or(0);
    first..first + variable("RGROUPS_SEEDS").unwrap_or(default_count)
}

/// Returns whether `RGROUPS_SEEDS` selects one seed, as when a failure is replayed.
pub(crate) fn is_single_seed() -> bool {
    variable("RGROUPS_SEEDS") == Some(1)
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|e| panic!("invalid {name}: {e}")))
}
