//! The hash by which replicas compare their states.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::snapshot::VERSION;
use super::{Encoder, Snapshot, State};
use crate::StoreId;
use crate::message::Identity;

/// The pause after each chunk, in which the store's other tasks run.
const PAUSE: Duration = Duration::from_millis(1);

/// The CRC-32 of a state's snapshot encoding, which covers every replicated field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StateHash {
    /// The last log entry that was applied to the state.
    pub(crate) index: u64,
    /// The version of the encoding.
    pub(crate) version: u8,
    pub(crate) value: u32,
}

impl StateHash {
    pub(crate) async fn compute(index: u64, state: State) -> Self {
        // The identity is not a result of the log.
        let identity = Identity::new(StoreId { created: 0, nonce: 0 }, &[]);
        let mut hasher = crc32fast::Hasher::new();
        for chunk in Encoder::new(Snapshot { identity, state }) {
            hasher.update(&chunk);
            tokio::time::sleep(PAUSE).await;
        }
        Self { index, version: VERSION, value: hasher.finalize() }
    }

    /// Returns whether the two values must be equal.
    pub(crate) fn is_comparable(&self, other: &Self) -> bool {
        self.index == other.index && self.version == other.version
    }
}
