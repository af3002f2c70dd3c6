//! The schedule of [`Profile::Flapping`](crate::swarm::Profile::Flapping).

use super::{Action, FAULTS_FROM, ScheduleBuilder};
use crate::cluster::Outgoing;
use crate::swarm::Trigger;
use rgroups_core::Duration;

/// The duration of a partition, which outlasts failure detection.
const PARTITION_TIME: Duration = Duration::from_secs(14);
const TRIGGER_TIMEOUT: Duration = Duration::from_secs(20);

impl ScheduleBuilder {
    /// Adds a restart under load, and a partition that heals and returns during or just after the merge.
    pub(super) fn flapping(&mut self) {
        let mut when = FAULTS_FROM;
        self.backlog(when);
        let restarted = self.random_node();
        self.at(when, Action::Restart(restarted));

        when += Duration::from_secs(4);
        let groups = self.groups();
        self.at(when, Action::Partition(groups.clone()));
        when += PARTITION_TIME;
        self.at(when, Action::Heal);
        self.at(when, Action::Await(Trigger::MergeStarted, TRIGGER_TIMEOUT));
        self.backlog(when);
        let triggers = [Trigger::Merged, Trigger::Merged, Trigger::View, Trigger::Freeze];
        let trigger = self.rng.pick(&triggers).copied().unwrap_or(Trigger::Merged);
        self.at(when, Action::Await(trigger, TRIGGER_TIMEOUT));
        let longest = self.rng.pick(&[5, 100, 500]).copied().unwrap_or(0);
        when += self.random_duration(Duration::ZERO, Duration::from_millis(longest));
        self.at(when, Action::Partition(groups));
        self.at(when + PARTITION_TIME, Action::Heal);
    }

    /// Makes every node multicast more than its link carries at once.
    fn backlog(&mut self, when: Duration) {
        for name in self.names.clone() {
            for _ in 0..self.rng.between(5, 25) {
                let size = self.rng.between(1_000, 12_000) as usize;
                self.at(when, Action::Send(name.clone(), Outgoing::new(None, size)));
            }
        }
    }
}
