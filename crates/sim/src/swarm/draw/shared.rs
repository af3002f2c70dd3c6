//! Adds operations on data that the members share to the schedule of a randomized simulation run:
//! counter operations, changes to the replicated map and state transfers.

use super::{Action, COUNTERS, FAULTS_FROM, FAULTS_UNTIL, KEYS, ScheduleBuilder};
use crate::cluster::StatePolicy;
use rgroups_core::Duration;
use rgroups_core::services::counter::CounterAction;
use rgroups_core::services::map::Change;
use rgroups_core::wire::Value;

impl ScheduleBuilder {
    /// Adds counter operations of all kinds by random members.
    pub(super) fn counter_ops(&mut self) {
        const OPERATIONS: u64 = 150;
        for _ in 0..OPERATIONS {
            let when =
                self.random_duration(Duration::from_secs(2), FAULTS_UNTIL + Duration::from_secs(4));
            let name = self.random_node();
            let counter = *self.rng.pick(&COUNTERS).unwrap_or(&COUNTERS[0]);
            let action = match self.rng.below(10) {
                0..=2 => CounterAction::Get,
                3 => CounterAction::Set(self.rng.between(1_000, 1_000_000) as i64),
                4 => {
                    let update = self.rng.between(1_000, 1_000_000) as i64;
                    let expected = self.rng.below(3) as i64;
                    CounterAction::CompareAndSwap { expected, update }
                }
                // Random deltas let the sum reveal which additions took effect.
                _ => CounterAction::AddAndGet(self.rng.between(1, 1_000) as i64),
            };
            let timeout = self.random_duration(Duration::from_millis(50), Duration::from_secs(20));
            self.at(when, Action::CounterOp(name, counter, action, timeout));
        }
    }

    /// Adds changes to a few keys by random members, often two at the same instant. Every value is
    /// unique.
    pub(super) fn map_changes(&mut self) {
        const MOMENTS: i32 = 100;
        for moment in 0..MOMENTS {
            let when =
                self.random_duration(Duration::from_secs(2), FAULTS_UNTIL + Duration::from_secs(4));
            let key = self.rng.below(KEYS as u64) as i32;
            for writer in 0..=self.rng.below(2) as i32 {
                let (key, value) = (Value::Int(key), Value::Int(moment * 2 + writer));
                let change = match self.rng.below(4) {
                    0 => Change::Remove { key },
                    1 => Change::PutIfAbsent { key, value },
                    _ => Change::Put { key, value },
                };
                let name = self.random_node();
                let timeout =
                    self.random_duration(Duration::from_millis(50), Duration::from_secs(20));
                self.at(when, Action::UpdateMap(name, change, timeout));
            }
        }
    }

    /// Adds a state transfer to most node starts, some later transfers, and possibly a period in
    /// which an application provides no state. Returns the number of bytes by which to enlarge
    /// every state.
    pub(super) fn states(&mut self) -> usize {
        const FETCHES: usize = 6;
        let (shortest, longest) = (Duration::from_millis(100), Duration::from_secs(20));
        let schedule = core::mem::take(&mut self.schedule);
        for (when, action) in schedule {
            let begins = match &action {
                Action::Start(name) | Action::Restart(name) => Some(name.clone()),
                _ => None,
            };
            self.at(when, action);
            if let Some(name) = begins.filter(|_| self.rng.chance(0.7)) {
                // Triggered faults can start a node after the usual window.
                let remaining = FAULTS_UNTIL.checked_sub(when).unwrap_or(Duration::from_secs(4));
                let timeout = self.random_duration(shortest, longest).min(remaining);
                self.at(when, Action::FetchState(name, None, timeout));
            }
        }
        for _ in 0..FETCHES {
            let when = self.random_duration(Duration::from_secs(2), FAULTS_UNTIL);
            // A member delivers no views while its state transfer is pending. The timeout is
            // therefore capped at the end of the fault phase, so that the group can converge
            // afterwards.
            let timeout = self.random_duration(shortest, longest).min(FAULTS_UNTIL - when);
            let name = self.random_node();
            let from = self.rng.chance(0.3).then(|| self.random_node());
            self.at(when, Action::FetchState(name, from, timeout));
        }
        if self.rng.chance(0.3) {
            let (name, from) =
                (self.random_node(), self.random_duration(FAULTS_FROM, FAULTS_UNTIL));
            let refuses = self.rng.chance(0.5);
            let how = if refuses { StatePolicy::Refuses } else { StatePolicy::Silent };
            self.at(from, Action::SetStatePolicy(name.clone(), how));
            self.at(FAULTS_UNTIL, Action::SetStatePolicy(name, StatePolicy::Provides));
        }
        match self.rng.below(3) {
            0 => 0,
            1 => self.rng.between(1, 20_000) as usize,
            _ => self.rng.between(20_000, 500_000) as usize,
        }
    }
}
