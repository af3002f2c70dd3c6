//! The schedules in which a fault hits the recovery from an earlier one.

use super::{Action, FAULTS_FROM, FAULTS_UNTIL, ScheduleBuilder};
use crate::cluster::Outgoing;
use crate::swarm::{RunSpec, Trigger};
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

    /// Adds two episodes. Each provokes a protocol event behind a backlog, and injects a random
    /// fault when the event occurs.
    pub(super) fn triggered_faults(&mut self, run_spec: &RunSpec) {
        let mut when = FAULTS_FROM;
        for _ in 0..2 {
            let node = self.random_node();
            let triggers: &[Trigger] = if run_spec.states && self.rng.chance(0.6) {
                self.backlog(when);
                // A replicated map fetches the state only when it starts.
                let fetch = match run_spec.maps {
                    true => Action::Restart(node),
                    false => Action::FetchState(node, None, TRIGGER_TIMEOUT),
                };
                self.at(when, fetch);
                &[Trigger::StateCut]
            } else if self.rng.chance(0.3) {
                let groups = self.groups();
                self.at(when, Action::Partition(groups));
                when += PARTITION_TIME;
                self.at(when, Action::Heal);
                self.at(when, Action::Await(Trigger::MergeStarted, TRIGGER_TIMEOUT));
                self.backlog(when);
                if self.rng.chance(0.3) { &[] } else { &[Trigger::Merged] }
            } else {
                self.backlog(when);
                self.replace(node, when, when + Duration::from_secs(3));
                &[Trigger::View, Trigger::Freeze]
            };
            if let Some(&trigger) = self.rng.pick(triggers) {
                self.at(when, Action::Await(trigger, Duration::from_secs(5)));
            }
            let longest = self.rng.pick(&[0, 5, 100]).copied().unwrap_or(0);
            when += self.random_duration(Duration::ZERO, Duration::from_millis(longest));
            let until = when + self.random_duration(Duration::from_secs(1), PARTITION_TIME);
            self.random_fault(when, until);
            when = until + Duration::from_secs(4);
        }
    }

    /// Replaces the first starts of the nodes. The founder admits the second node, whose response is lost,
    /// admits the others, and departs.
    pub(super) fn founder_fails_during_a_join(&mut self) {
        let names = self.names.clone();
        let [founder, second, later @ ..] = &names[..] else { return };
        self.schedule
            .retain(|(at, action)| *at >= FAULTS_FROM || !matches!(action, Action::Start(_)));
        self.at(Duration::ZERO, Action::Start(founder.clone()));

        let joins_at = Duration::from_millis(2_500);
        self.at(joins_at, Action::Start(second.clone()));
        self.at(joins_at, Action::Await(Trigger::JoinRequest, Duration::from_secs(5)));
        self.at(joins_at, Action::BlockLink(founder.clone(), second.clone()));
        for name in later {
            let when = self.random_duration(joins_at, Duration::from_secs(3));
            self.at(when, Action::Start(name.clone()));
        }

        let departs_at = self.random_duration(Duration::from_secs(4), FAULTS_FROM);
        let returns_at = departs_at + Duration::from_secs(8);
        self.replace(founder.clone(), departs_at, returns_at);
        self.at(departs_at + Duration::from_millis(100), Action::Heal);
    }

    /// Adds a fault of any kind that lasts from `when` to `until`.
    fn random_fault(&mut self, when: Duration, until: Duration) {
        let node = self.random_node();
        let (begin, end) = match self.rng.below(7) {
            0 => (Action::Partition(self.groups()), Action::Heal),
            1 => (Action::BlockLink(node, self.random_node()), Action::Heal),
            2 => (Action::Freeze(node.clone()), Action::Resume(node)),
            3 => (Action::PowerOff(node.clone()), Action::Start(node)),
            4 => {
                // The node is removed without learning of its eviction.
                self.at(when, Action::Freeze(node.clone()));
                (self.eviction(node.clone()), Action::Resume(node))
            }
            _ => return self.replace(node, when, until),
        };
        self.at(when, begin);
        self.at(until, end);
    }

    /// Replaces a node every few seconds, while one that stays multicasts half of
    /// `stable_max_bytes` per second (at most 80 kB).
    pub(super) fn continuous_restarts(&mut self, stable_max_bytes: u64) {
        const SEND_INTERVAL: Duration = Duration::from_millis(125);
        let sender = self.random_node();
        let size = (stable_max_bytes / 16).min(10_000) as usize;
        let mut when = FAULTS_FROM;
        while when < FAULTS_UNTIL {
            self.at(when, Action::Send(sender.clone(), Outgoing::new(None, size)));
            when += SEND_INTERVAL;
        }

        let interval = self.random_duration(Duration::from_millis(1_500), Duration::from_secs(4));
        let mut when = FAULTS_FROM;
        while when + interval < FAULTS_UNTIL {
            let node = self.other_node(&sender);
            let back = self.random_duration(when + interval / 8, when + interval);
            self.replace(node, when, back);
            when += interval;
        }
    }

    /// Makes `node` leave, crash, restart or be evicted at `when`, and start again by `back`.
    fn replace(&mut self, node: String, when: Duration, back: Duration) {
        let departure = match self.rng.below(4) {
            0 => Action::Leave(node.clone()),
            1 => Action::Crash(node.clone()),
            2 => Action::Restart(node.clone()),
            _ => self.eviction(node.clone()),
        };
        self.at(when, departure);
        self.at(back, Action::Start(node));
    }

    fn eviction(&mut self, node: String) -> Action {
        Action::Evict(self.other_node(&node), node)
    }

    /// Returns a random node other than `node`, or `node` if it is the only one.
    fn other_node(&mut self, node: &str) -> String {
        let others: Vec<&str> =
            self.names.iter().map(String::as_str).filter(|n| *n != node).collect();
        self.rng.pick(&others).copied().unwrap_or(node).to_owned()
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
