//! Adds correlated faults ("cascades") to the schedule of a randomized simulation run: several
//! members depart in quick succession, or many links fail in one direction at once. Faults that are
//! chosen independently almost never coincide like this.

use super::{Action, FAULTS_FROM, FAULTS_UNTIL, ScheduleBuilder};
use crate::swarm::Profile;
use rgroups_core::Duration;

impl ScheduleBuilder {
    /// Adds several nearly simultaneous faults that suit `profile`: many one-way link failures for
    /// the one-way, star and partition profiles, graceful leaves for the profiles without process
    /// faults, and a mix of leaves and crashes for all others.
    pub(super) fn correlated_faults(&mut self, profile: Profile) {
        match profile {
            Profile::OneWay | Profile::Star | Profile::Partition => self.many_one_way_cuts(),
            Profile::Lan | Profile::Lossy | Profile::ColdStart => self.departures(0.0),
            _ => self.departures(0.4),
        }
    }

    /// Makes two or more members, possibly all, depart in quick succession. Each crashes with
    /// probability `crash_share`, and otherwise leaves. They restart later.
    fn departures(&mut self, crash_share: f64) {
        let mut when = self.random_duration(FAULTS_FROM, FAULTS_UNTIL - Duration::from_secs(14));
        let gap = Duration::from_millis(*self.rng.pick(&[1, 10, 500]).unwrap_or(&1));
        let mut names = self.names.clone();
        self.rng.shuffle(&mut names);
        names.truncate(self.rng.between(2, names.len().max(2) as u64) as usize);
        for name in names {
            when += self.random_duration(Duration::ZERO, gap);
            let departure = match self.rng.chance(crash_share) {
                true => Action::Crash(name.clone()),
                false => Action::Leave(name.clone()),
            };
            self.at(when, departure);
            let back = self.random_duration(when + Duration::from_secs(9), FAULTS_UNTIL);
            self.at(back, Action::Start(name));
        }
    }

    /// Drops all packets on about a third of the directed links, for longer than failure detection
    /// takes.
    fn many_one_way_cuts(&mut self) {
        let when = self.random_duration(FAULTS_FROM, FAULTS_UNTIL - Duration::from_secs(20));
        let names = self.names.clone();
        for (from, to) in names.iter().flat_map(|a| names.iter().map(move |b| (a, b))) {
            if from != to && self.rng.chance(0.3) {
                self.at(when, Action::BlockLink(from.clone(), to.clone()));
            }
        }
        let heal = self.random_duration(when + Duration::from_secs(12), FAULTS_UNTIL);
        self.at(heal, Action::Heal);
    }
}
