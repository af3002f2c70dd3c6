//! A register that transactions move between the keys of a map.
//!
//! The register's value is both the key and the value of the map's only entry, so a transaction that
//! is applied in part, or twice, leaves a wrong number of entries or a wrong history.

use super::{App, MOVING_OBJECT, OPERATION_TIMEOUT};
use crate::random_store::history::Call;
use rgroups::{Channel, CoordinationError, Map};

fn entries(channel: &Channel) -> Map<i64, i64> {
    channel.map("moving").with_timeout(OPERATION_TIMEOUT)
}

impl App {
    pub(super) async fn read_moving(&self, channel: &Channel) -> Result<i64, CoordinationError> {
        let entries = entries(channel).list().await?.entries;
        if entries.len() > 1 {
            self.problem(format!("a transaction was applied in part: {entries:?}"));
        }
        Ok(entries.first().map_or(0, |(_, entry)| entry.value))
    }

    /// Returns the last value that any member has seen, and sometimes the one before it.
    pub(super) fn guess_moving(&self) -> i64 {
        let skipped = usize::from(self.below(4) == 0);
        let shared = self.shared();
        let records = shared.history.records.iter().rev().flatten();
        let mut values = records.filter(|record| record.object == MOVING_OBJECT).filter_map(
            |record| match record.call {
                Call::Get(value) | Call::Swap { new: value, succeeded: Some(true), .. } => {
                    Some(value)
                }
                _ => None,
            },
        );
        values.nth(skipped).unwrap_or(0)
    }

    /// Replaces the value `expected` by `new`. Returns whether the comparison held.
    pub(super) async fn swap_moving(
        &self,
        channel: &Channel,
        expected: i64,
        new: i64,
    ) -> Result<bool, CoordinationError> {
        let entries = entries(channel);
        let transaction = channel.transaction().with_timeout(OPERATION_TIMEOUT);
        let transaction = if expected == 0 {
            // The initial value has no entry, so another map records that it was replaced.
            let started = channel.map::<u8, bool>("started");
            transaction.if_absent(&started, &0).put(&started, &0, &true)
        } else {
            transaction.if_value(&entries, &expected, &expected).remove(&entries, &expected)
        };
        let is_committed = transaction.put(&entries, &new, &new).commit().await?.is_committed();
        let situation = if is_committed { "committed transaction" } else { "failed comparison" };
        self.shared().history.count(situation);
        Ok(is_committed)
    }
}
