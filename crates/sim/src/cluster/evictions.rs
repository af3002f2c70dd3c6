//! Evictions. As in a driver, a member stops without leaving when it learns of its own eviction.

use super::Cluster;
use rgroups_core::protocols::gms::Evict;
use rgroups_core::{Duration, OpId, ServiceRequest};
use std::ops::Range;

const EVICTION_OP_IDS: Range<u64> = 1 << 38..1 << 39;
const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn is_eviction(op: OpId) -> bool {
    EVICTION_OP_IDS.contains(&op.0)
}

impl Cluster {
    /// Makes the node `name` evict the node `member`. Does nothing unless both are running.
    pub fn evict(&mut self, name: &str, member: &str) {
        let Some(evicted) = self.incarnation(member) else { return };
        let op = OpId(EVICTION_OP_IDS.start + self.evictions);
        self.evictions += 1;
        let request = Evict { member: self.history.id(evicted), reason: "simulated".into() };
        self.command(name, request.command(op, Some(TIMEOUT)));
    }
}
