//! Adds STORE to a randomized simulation run: its deployment, the operations of the applications,
//! changes of the quorum, and the faults that cost voters their memory.

use super::{Action, FAULTS_FROM, FAULTS_UNTIL, ScheduleBuilder};
use crate::store::{CLEARED_KEYS, Condition, Lock, Role, StoreCall, StoreRequest, StoreSetup};
use crate::swarm::{Profile, RunSpec};
use rgroups_core::Duration;
use rgroups_core::services::store::CounterAction;

/// The number of counters. Each operation with an unknown outcome doubles the work of checking its
/// counter for linearizability, so there must be few such operations per counter.
pub(in crate::swarm) const STORE_COUNTERS: u32 = 6;

/// The number of keys that are written repeatedly. Each higher key is written once.
pub(in crate::swarm) const STORE_KEYS: u32 = CLEARED_KEYS + 2;

const SECOND: Duration = Duration::from_secs(1);

impl ScheduleBuilder {
    /// Draws the deployment, and schedules its operations and faults.
    pub(super) fn store(&mut self, run_spec: &RunSpec) -> StoreSetup {
        let setup = self.deployment(run_spec.split_brain);
        let with_role = |wanted: Role| -> Vec<String> {
            let hosts = self.names.iter().zip(&setup.hosts);
            hosts.filter(|(_, (role, _))| *role == wanted).map(|(name, _)| name.clone()).collect()
        };
        let (voters, spares) = (with_role(Role::Voter), with_role(Role::Spare));
        if !spares.is_empty() {
            self.resize(setup.quorum, &voters, &spares);
        }
        match run_spec.profile {
            Profile::Mixed if self.rng.chance(0.4) => self.stale_survivor(voters),
            Profile::Churn | Profile::Mixed | Profile::LongPartition if self.rng.chance(0.4) => {
                self.mass_restart(voters);
            }
            _ => {}
        }
        self.watches();
        self.store_calls();
        setup
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.below(choices.len() as u64) as usize]
    }

    fn deployment(&mut self, split_brain: bool) -> StoreSetup {
        let hosts = self.names.len();
        let grows = !split_brain && hosts >= 5 && self.rng.chance(0.4);
        let largest = hosts.div_ceil(2).max(2);
        let quorum = match self.rng.below(10) {
            _ if grows => 2,
            0 => 1,
            1..=5 => 2,
            _ => self.rng.between(2, largest as u64) as usize,
        };
        let voters = match self.rng.chance(0.15) && !grows {
            _ if split_brain => self.rng.between(1, 2 * hosts as u64) as usize,
            true => self.rng.between(quorum as u64, 2 * quorum as u64 - 1) as usize,
            false => 2 * quorum - 1,
        };
        let mut roles = vec![Role::Voter; voters];
        roles.extend([Role::Spare; 2].iter().filter(|_| grows));
        roles.resize_with(hosts, || self.one_of(&[Role::NonVoter, Role::NonVoter, Role::Absent]));
        self.rng.shuffle(&mut roles);
        let lease = SECOND * self.one_of(&[2, 3, 5, 5, 12]);
        // The rest of the lease covers what a fast monotonic clock gains during the faults.
        let skew = if self.rng.chance(0.7) { lease / 2 } else { Duration::ZERO };
        let with_lead = |role| (role, self.rng.duration(Duration::ZERO, skew));
        let hosts = roles.into_iter().map(with_lead).collect();
        let recovery_timeout = SECOND * self.one_of(&[1, 4, 10, 30]);
        let quorum = if split_brain { 0 } else { quorum as u32 };
        StoreSetup { quorum, lease, recovery_timeout, hosts }
    }

    /// Raises the quorum and restarts the spare hosts as voters. Usually reverses both later.
    fn resize(&mut self, quorum: u32, voters: &[String], spares: &[String]) {
        let set = |quorum, by: &String| {
            let request = StoreRequest::SetQuorum(quorum);
            Action::Store(by.clone(), StoreCall { request, within: SECOND * 3, cancels: false })
        };
        let raised = self.random_duration(FAULTS_FROM, SECOND * 14);
        let lowered = self.random_duration(SECOND * 21, SECOND * 28);
        let lowers = self.rng.chance(0.7);
        for (when, quorum) in [(raised, quorum + 1), (lowered, quorum)] {
            if when == lowered && !lowers {
                break;
            }
            let by = &voters[self.rng.below(voters.len() as u64) as usize];
            self.at(when, set(quorum, by));
            for spare in spares {
                let leaves = self.random_duration(when, when + SECOND * 2);
                self.at(leaves, Action::Leave(spare.clone()));
                self.at(leaves + SECOND * 2, Action::Start(spare.clone()));
            }
            // The quorum can be lowered only now that the spare hosts no longer vote.
            self.at(when + SECOND * 5, set(quorum, by));
        }
    }

    /// Kills some or all voters at once, and starts them again.
    fn mass_restart(&mut self, mut voters: Vec<String>) {
        let when = self.random_duration(SECOND * 12, FAULTS_UNTIL - SECOND * 8);
        self.rng.shuffle(&mut voters);
        if self.rng.chance(0.5) {
            voters.truncate(self.rng.between(1, voters.len() as u64) as usize);
        }
        let pause = self.one_of(&[Duration::from_millis(10), SECOND, SECOND * 7]);
        for name in voters {
            let back = self.random_duration(when, when + pause) + Duration::from_millis(1);
            self.at(when, Action::Crash(name.clone()));
            self.at(back, Action::Start(name));
        }
    }

    /// Isolates one voter so that it misses updates, then kills the others and reconnects it.
    fn stale_survivor(&mut self, mut voters: Vec<String>) {
        self.rng.shuffle(&mut voters);
        let Some(stale) = voters.pop() else { return };
        let rest = self.names.iter().filter(|name| **name != stale).cloned().collect();
        let cut = self.random_duration(FAULTS_FROM, SECOND * 12);
        self.at(cut, Action::Partition(vec![vec![stale], rest]));
        let killed = self.random_duration(cut + SECOND, cut + SECOND * 16);
        self.at(killed, Action::Heal);
        for (i, name) in voters.into_iter().enumerate() {
            self.at(killed, Action::Crash(name.clone()));
            if i % 2 == 0 || self.rng.chance(0.5) {
                let back = self.random_duration(killed + SECOND, FAULTS_UNTIL);
                self.at(back, Action::Start(name));
            }
        }
    }

    /// Makes most processes watch the maps and the election soon after they start.
    fn watches(&mut self) {
        let starts = self.schedule.iter().filter_map(|(when, action)| match action {
            Action::Start(name) | Action::Restart(name) => Some((*when, name.clone())),
            _ => None,
        });
        for (when, name) in starts.collect::<Vec<_>>() {
            if self.rng.chance(0.7) {
                let when = self.random_duration(when, when + SECOND * 4);
                self.at(when, Action::Watch(name));
            }
        }
    }

    fn store_calls(&mut self) {
        const MOMENTS: u32 = 170;
        // Five large values make a snapshot larger than the window of a transfer.
        let large_values = if self.rng.chance(0.1) { 5 } else { 0 };
        for moment in 0..MOMENTS {
            let (key, condition) = (STORE_KEYS + moment, Condition::Any);
            let unique = |size| StoreRequest::Write { key, condition, size: Some(size), ttl: None };
            let is_large = moment < large_values;
            let until = if is_large { SECOND * 15 } else { FAULTS_UNTIL + SECOND * 4 };
            let when = self.random_duration(SECOND * 2, until);
            let (request, callers) = match self.rng.below(20) {
                _ if is_large => (unique(self.rng.between(200_000, 300_000) as usize), 1),
                0..=5 => (self.acquisition(), self.rng.between(1, 2)),
                6..=9 => (self.counter_request(), self.rng.between(1, 2)),
                10..=16 => (self.map_request(), self.rng.between(1, 2)),
                17 | 18 => (unique(self.one_of(&[8, 8, 8, 100, 2_000, 20_000])), 1),
                _ => (StoreRequest::Inspect(self.one_of(&Lock::ALL)), 1),
            };
            for _ in 0..callers {
                let longest = self.one_of(&[5, 500, 5_000, 15_000, 15_000]);
                let within =
                    self.random_duration(Duration::from_millis(1), Duration::from_millis(longest));
                let call = StoreCall { request, within, cancels: self.rng.chance(0.15) };
                let name = self.random_node();
                self.at(when, Action::Store(name, call));
            }
        }
    }

    fn acquisition(&mut self) -> StoreRequest {
        let hold = match self.rng.below(20) {
            // Longer than failure detection takes, so that a holder can be excluded.
            0 | 1 => self.random_duration(SECOND * 8, SECOND * 30),
            2..=5 => self.random_duration(SECOND, SECOND * 8),
            _ => self.random_duration(Duration::ZERO, Duration::from_millis(800)),
        };
        StoreRequest::Acquire { lock: self.one_of(&Lock::ALL), wait: self.rng.chance(0.8), hold }
    }

    fn counter_request(&mut self) -> StoreRequest {
        let value = self.rng.between(1_000, 1_000_000) as i64;
        let action = match self.rng.below(12) {
            0..=2 => CounterAction::Get,
            3 | 4 => CounterAction::Set(value),
            5 => CounterAction::CompareAndSwap { expected: 0, update: value },
            6 => CounterAction::Delete,
            // Random deltas let the sum reveal which additions took effect.
            _ => CounterAction::AddAndGet(value),
        };
        StoreRequest::Count(self.rng.below(STORE_COUNTERS.into()) as u32, action)
    }

    fn map_request(&mut self) -> StoreRequest {
        use Condition::{Absent, Any, Present, Unchanged};
        let key = self.rng.below(STORE_KEYS.into()) as u32;
        match self.rng.below(40) {
            0 => StoreRequest::Clear,
            1 | 2 => StoreRequest::PutPair(key & !1),
            3..=15 => StoreRequest::Get(key),
            _ => StoreRequest::Write {
                key,
                condition: self.one_of(&[Any, Any, Absent, Present, Unchanged, Unchanged]),
                size: self.one_of(&[None, Some(8), Some(8), Some(8), Some(100), Some(3_000)]),
                ttl: self.rng.chance(0.2).then(|| self.random_duration(SECOND / 10, SECOND * 8)),
            },
        }
    }
}
