//! Draws the use of direct topics.

use super::{Action, FAULTS_UNTIL, ScheduleBuilder};
use crate::history::TopicEvent;
use rgroups_core::Duration;

const TOPICS: u64 = 5;

impl ScheduleBuilder {
    /// Adds subscriptions that come and go, and publishes. Half of them lie close to another event, such
    /// as a join or a fault. Some messages exceed the credit of `max_credits` bytes.
    pub(super) fn topics(&mut self, max_credits: u64) {
        let events = self.schedule.iter().filter(|(_, action)| !matches!(action, Action::Send(..)));
        let events: Vec<Duration> = events.map(|(at, _)| *at).collect();
        for _ in 0..120 {
            let mut when = self.random_duration(Duration::from_secs(1), FAULTS_UNTIL);
            if let (Some(event), true) = (self.rng.pick(&events), self.rng.chance(0.5)) {
                when = *event + self.random_duration(Duration::ZERO, Duration::from_millis(30));
            }
            let when = when.min(FAULTS_UNTIL);
            let (name, topic) = (self.random_node(), self.rng.below(TOPICS) as u8);
            match self.rng.below(10) {
                0 => self.at(when, Action::Unsubscribe(name, topic)),
                1..=3 => {
                    self.at(when, Action::Subscribe(name, topic));
                    // This publish often starts just after the subscribe has returned.
                    let delay = self.random_duration(Duration::ZERO, Duration::from_millis(10));
                    let publisher = self.random_node();
                    self.at(when + delay, Action::Publish(publisher, topic, 20, 1));
                }
                4 => {
                    let size = self.rng.between(8, max_credits.min(60_000) * 3 / 2) as usize;
                    self.at(when, Action::Publish(name, topic, size, 1));
                }
                _ => {
                    let (size, count) = (self.rng.between(8, 1_200), self.rng.between(1, 20));
                    self.at(when, Action::Publish(name, topic, size as usize, count as usize));
                }
            }
        }
        for _ in 0..3 {
            self.prefix_subscription();
        }
        for _ in 0..6 {
            let when = self.random_duration(Duration::from_secs(1), FAULTS_UNTIL);
            let (name, topic) = (self.random_node(), self.rng.below(TOPICS) as u8);
            self.at(when, Action::Watch(name, topic));
        }
        self.hurried_leaves(max_credits);
    }

    /// Lets half of the leaves follow a burst, and gives them little time to deliver it.
    fn hurried_leaves(&mut self, max_credits: u64) {
        for (at, action) in self.schedule.clone() {
            let Action::Leave(name) = action else { continue };
            if self.rng.chance(0.5) {
                let when = at.saturating_sub(Duration::from_millis(1));
                let topic = self.rng.below(TOPICS) as u8;
                let size = self.rng.between(8, max_credits.min(60_000) / 4) as usize;
                let time = self.random_duration(Duration::ZERO, Duration::from_millis(60));
                self.at(when, Action::Publish(name.clone(), topic, size, 10));
                self.at(when, Action::Linger(name, time));
            }
        }
    }

    /// Adds a subscription to all topics. A subscribe to one of them follows as its entry expires.
    fn prefix_subscription(&mut self) {
        let second = Duration::from_secs(1);
        let end = self.random_duration(2 * second, FAULTS_UNTIL - 2 * second);
        let start = self.random_duration(second, end);
        let subscriber = self.random_node();
        let publisher = self.random_node();
        let topic = self.rng.below(TOPICS) as u8;
        self.at(start, Action::Subscribe(subscriber.clone(), TopicEvent::ALL_TOPICS));
        self.at(end, Action::Unsubscribe(subscriber.clone(), TopicEvent::ALL_TOPICS));
        self.at(end + second, Action::Subscribe(subscriber, topic));
        let delay = self.random_duration(Duration::ZERO, Duration::from_millis(10));
        self.at(end + second + delay, Action::Publish(publisher, topic, 20, 1));
    }
}
