//! Tracks the age of each sender's oldest unstable multicast.
//!
//! Arrival times are not stored per message, but only for the first multicast after a STABLE result
//! and the first one after this member's last report. Later multicasts are assumed to be as old as
//! those. An age is therefore never too low, and too high by at most the time between two reports.

use crate::stack::query::Unstable;
use crate::{ReferenceDigest, Time, Uuid, VecMap, View};

/// The unstable multicasts of each sender.
#[derive(Debug, Default)]
pub(super) struct UnstableAges(VecMap<Uuid, UnstableAge>);

/// The unstable multicasts of one sender.
#[derive(Debug)]
struct UnstableAge {
    /// The lowest unstable sequence number.
    oldest: i64,
    /// The arrival time of `oldest`, or an earlier time.
    since: Time,
    /// The highest sequence number received.
    highest: i64,
    /// The sequence number and arrival time of the first multicast after the last report, if one
    /// has arrived.
    newer: Option<(i64, Time)>,
    /// Whether this member has sent a report since `since`.
    reported: bool,
}

impl UnstableAges {
    /// Records the arrival of multicasts `lowest..=highest` from `sender`.
    pub(super) fn record_arrivals(&mut self, sender: Uuid, lowest: i64, highest: i64, now: Time) {
        let fresh =
            || UnstableAge { oldest: lowest, since: now, highest, newer: None, reported: false };
        let age = self.0.entry(sender).or_insert_with(fresh);
        age.highest = age.highest.max(highest);
        age.oldest = age.oldest.min(lowest);
        if age.reported && age.newer.is_none() {
            age.newer = Some((lowest, now));
        }
    }

    /// Records that all multicasts so far have been reported.
    pub(super) fn reported(&mut self) {
        for age in self.0.values_mut() {
            age.reported = true;
        }
    }

    /// Records that the multicasts up to `digest` are stable.
    pub(super) fn stable(&mut self, view: &View, digest: &ReferenceDigest) {
        for (m, pair) in view.members.iter().zip(digest.pairs()) {
            let upto = pair.delivered;
            if self.0.get(m).is_some_and(|age| age.highest <= upto) {
                self.0.remove(m);
            }
            let Some(age) = self.0.get_mut(m).filter(|age| age.oldest <= upto) else { continue };
            age.oldest = upto.saturating_add(1);
            if let Some((_, since)) = age.newer.take_if(|(first, _)| *first <= upto + 1) {
                age.since = since;
                age.reported = false;
            }
        }
    }

    /// Forgets the senders that are not in `view`.
    pub(super) fn retain_members(&mut self, view: &View) {
        self.0.retain(|m, _| view.contains(*m));
    }

    /// Returns the oldest unstable multicast.
    pub(super) fn oldest(&self) -> Option<Unstable> {
        let (&sender, age) = self.0.iter().min_by_key(|(_, age)| age.since)?;
        Some(Unstable { sender, oldest: age.oldest, since: age.since })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{id, view};
    use crate::wire::SeqnoPair;
    use core::time::Duration;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    fn stable_up_to(ages: &mut UnstableAges, delivered: i64) {
        let v = view(1, &[1]);
        let pairs = [SeqnoPair { delivered, received: delivered }];
        let digest = ReferenceDigest::from_pairs(&v, pairs.to_vec()).expect("one member");
        ages.stable(&v, &digest);
    }

    #[test]
    fn stable_messages_have_no_age() {
        let mut ages = UnstableAges::default();
        ages.record_arrivals(id(1), 1, 3, at(1));
        stable_up_to(&mut ages, 3);
        assert_eq!(ages.oldest(), None);
    }

    #[test]
    fn remaining_messages_keep_the_first_arrival_time() {
        let mut ages = UnstableAges::default();
        ages.record_arrivals(id(1), 1, 3, at(1));
        ages.record_arrivals(id(1), 4, 5, at(9));
        stable_up_to(&mut ages, 2);
        assert_eq!(ages.oldest(), Some(Unstable { sender: id(1), oldest: 3, since: at(1) }));
    }

    #[test]
    fn messages_after_a_report_get_their_own_age() {
        let mut ages = UnstableAges::default();
        ages.record_arrivals(id(1), 1, 3, at(1));
        ages.reported();
        ages.record_arrivals(id(1), 4, 5, at(9));
        stable_up_to(&mut ages, 3);
        assert_eq!(ages.oldest(), Some(Unstable { sender: id(1), oldest: 4, since: at(9) }));
    }
}
