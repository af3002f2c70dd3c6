//! Adds bursts of small multicasts to the schedule of a randomized simulation run.
//!
//! Most bursts start within milliseconds of another scheduled event, such as a crash or a join, so
//! that messages are in flight during that event or during the view change that it causes.

use super::{Action, FAULTS_FROM, FAULTS_UNTIL, ScheduleBuilder};
use crate::cluster::Outgoing;
use rgroups_core::Duration;

/// Number of bursts in a run.
const BURSTS: usize = 40;

impl ScheduleBuilder {
    /// Adds bursts of multicasts, most of them close in time to another scheduled event.
    pub(super) fn bursts(&mut self) {
        let events = self.schedule.iter().filter(|(_, a)| !matches!(a, Action::Send(..)));
        let event_times: Vec<Duration> = events.map(|(at, _)| *at).collect();
        for _ in 0..BURSTS {
            // Most bursts start between 3 ms before an event and 1 or 40 ms after it. They are thus
            // in flight during the event, or are sent during the view change that it causes.
            let when = match self.rng.pick(&event_times).copied() {
                Some(at) if self.rng.chance(0.7) => {
                    let after = if self.rng.chance(0.5) { 1 } else { 40 };
                    let from = at.saturating_sub(Duration::from_millis(3));
                    self.random_duration(from, at + Duration::from_millis(after))
                }
                _ => self.random_duration(FAULTS_FROM, FAULTS_UNTIL),
            };
            let from = self.random_node();
            for _ in 0..self.rng.between(2, 20) {
                let size = self.rng.between(8, 900) as usize;
                self.at(when, Action::Send(from.clone(), Outgoing::new(None, size)));
            }
        }
    }
}
