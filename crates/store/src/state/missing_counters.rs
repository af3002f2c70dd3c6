//! Whether a counter that the state lacks is new, or may have been lost with an earlier store.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The maximum size of the remembered deletions, in bytes. The quota does not count them, so that
/// a deletion always frees space.
const MAX_DELETED_BYTES: u64 = 1_000_000;
/// The memory that a remembered name takes besides its text, in bytes.
const NAME_OVERHEAD: u64 = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum MissingCounters {
    /// They start from their initial values.
    #[default]
    New,
    /// The state comes from a restore or a recovery. An earlier store may have had any counter.
    Suspect {
        /// The counters that have been deleted since, and so are meant to start again.
        deleted: BTreeSet<String>,
        /// The size of `deleted`.
        bytes: u64,
    },
}

impl MissingCounters {
    pub(super) fn all_suspect() -> Self {
        Self::Suspect { deleted: BTreeSet::new(), bytes: 0 }
    }

    pub(super) fn is_suspect(&self, name: &str) -> bool {
        match self {
            Self::New => false,
            Self::Suspect { deleted, .. } => !deleted.contains(name),
        }
    }

    /// Remembers a deletion. Beyond the limit, the counter stays suspect, which is the safe error.
    pub(super) fn note_deletion(&mut self, name: &str) {
        let Self::Suspect { deleted, bytes } = self else { return };
        let grown = bytes.saturating_add(name.len() as u64 + NAME_OVERHEAD);
        if grown <= MAX_DELETED_BYTES && deleted.insert(name.to_owned()) {
            *bytes = grown;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_beyond_the_limit_leaves_the_counter_suspect() {
        let mut missing = MissingCounters::all_suspect();
        let longest = "x".repeat((MAX_DELETED_BYTES - NAME_OVERHEAD) as usize);
        missing.note_deletion(&longest);
        missing.note_deletion("");
        assert!(!missing.is_suspect(&longest));
        assert!(missing.is_suspect(""));
    }
}
