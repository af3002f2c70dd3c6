//! Puts every host of a randomized simulation run behind a proxy, and restarts some of the proxies.

use super::{Action, FAULTS_FROM, FAULTS_UNTIL, ScheduleBuilder};
use crate::connections::Proxy;
use crate::swarm::{Profile, RunSpec};
use rgroups_core::Duration;

/// The longest outage. It exceeds the verification timeout.
const MAX_OUTAGE: Duration = Duration::from_millis(1_800);

impl ScheduleBuilder {
    pub(super) fn proxies(&mut self, run_spec: &RunSpec) {
        let proxy = if self.rng.chance(0.5) { Proxy::Local } else { Proxy::Transparent };
        for name in self.names.clone() {
            self.at(Duration::ZERO, Action::Proxy(name, proxy));
        }
        // These profiles allow no false suspicion. A member with a single peer cannot distinguish
        // that peer's crash from the outage of a proxy that it has not detected.
        let is_strict = matches!(run_spec.profile, Profile::Lan | Profile::Foreign);
        if is_strict && (run_spec.members == 2 || run_spec.cascades) {
            return;
        }
        let mut when = FAULTS_FROM + self.random_duration(Duration::ZERO, Duration::from_secs(15));
        while when < FAULTS_UNTIL - MAX_OUTAGE {
            let name = self.random_node();
            let outage = self.random_duration(Duration::ZERO, MAX_OUTAGE * 2).min(MAX_OUTAGE);
            self.at(when, Action::Proxy(name.clone(), Proxy::Down));
            self.at(when + outage, Action::Proxy(name, proxy));
            when += self.random_duration(Duration::from_secs(8), Duration::from_secs(20));
        }
    }
}
