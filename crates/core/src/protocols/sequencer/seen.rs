//! Duplicate detection: records the delivered messages by their author's seqnos. Duplicates arise
//! when an author forwards a message again after a change of sequencer.
//!
//! An rgroups member forwards in seqno order, so its highest seqno is enough. In JGroups, the
//! threads of a sender can overtake each other between assigning a seqno and forwarding, so its
//! latest seqnos are recorded individually.

use crate::types::capabilities;
use crate::{Uuid, VecMap, View};
use alloc::collections::VecDeque;

/// Maximum number of departed members remembered. They may return and forward delivered messages
/// again.
const MAX_FORMER: usize = 256;

/// The delivered seqnos of all senders.
#[derive(Debug, Default)]
pub(super) struct DeliveredSeqnos {
    /// The number of seqnos recorded individually per JGroups sender.
    window: usize,
    senders: VecMap<Uuid, Seqnos>,
    /// The senders that are not in the view, in order of departure.
    former: VecDeque<Uuid>,
}

/// The delivered seqnos of one sender.
#[derive(Debug)]
struct Seqnos {
    highest: i64,
    /// Element `i` records whether `highest - i` was delivered. Empty for a sender that forwards in
    /// order.
    last: VecDeque<bool>,
    /// The latest range of seqnos that count as delivered but were discarded, as its exclusive
    /// start and inclusive end.
    discarded: Option<(i64, i64)>,
}

impl DeliveredSeqnos {
    pub(super) fn new(window: u32) -> Self {
        let window = usize::try_from(window).unwrap_or(usize::MAX).max(1);
        Self { window, senders: VecMap::new(), former: VecDeque::new() }
    }

    /// Returns whether `seqno` was delivered, or is so old that it must have been.
    pub(super) fn has(&self, sender: Uuid, seqno: i64) -> bool {
        let Some(seqnos) = self.senders.get(&sender) else { return false };
        if seqno > seqnos.highest {
            return false;
        }
        let back = usize::try_from(seqnos.highest.wrapping_sub(seqno)).unwrap_or(usize::MAX);
        match seqnos.last.get(back) {
            Some(&was_delivered) => was_delivered,
            None => seqnos.last.is_empty() || seqnos.last.len() >= self.window,
        }
    }

    /// Records the delivery of `seqno`. Returns false if it is a duplicate.
    pub(super) fn record(&mut self, sender: Uuid, seqno: i64) -> bool {
        let in_order = capabilities::is_rgroups(sender);
        if in_order && let Some(seqnos) = self.senders.get_mut(&sender) {
            let before = seqnos.highest;
            seqnos.highest = before.max(seqno);
            return seqno > before;
        }
        if self.has(sender, seqno) {
            return false;
        }
        let fresh = Seqnos { highest: seqno, last: VecDeque::new(), discarded: None };
        let seqnos = self.senders.entry(sender).or_insert(fresh);
        if in_order {
            return true;
        }
        let ahead = if seqnos.last.is_empty() { 1 } else { seqno.saturating_sub(seqnos.highest) };
        if ahead > 0 {
            let steps = usize::try_from(ahead).unwrap_or(usize::MAX).min(self.window);
            (1..steps).for_each(|_| seqnos.last.push_front(false));
            seqnos.last.push_front(true);
            seqnos.last.truncate(self.window);
            seqnos.highest = seqno;
        } else if let Ok(back) = usize::try_from(ahead.unsigned_abs()) {
            // The seqno may be older than any recorded for this sender.
            if back >= seqnos.last.len() {
                seqnos.last.resize(back + 1, false);
            }
            seqnos.last[back] = true;
        }
        true
    }

    /// Records that the messages of the rgroups member `sender` up to `seqno` were discarded here
    /// although other members may have delivered them. Further copies count as duplicates.
    pub(super) fn record_discarded(&mut self, sender: Uuid, seqno: i64) {
        let before = self.senders.get(&sender).map_or(i64::MIN, |seqnos| seqnos.highest);
        if self.record(sender, seqno)
            && let Some(seqnos) = self.senders.get_mut(&sender)
        {
            let adjacent = seqnos.discarded.filter(|(_, last)| *last == before);
            seqnos.discarded = Some((adjacent.map_or(before, |(after, _)| after), seqno));
        }
    }

    /// Returns whether `seqno` is among the last discarded messages of `sender`.
    pub(super) fn was_discarded(&self, sender: Uuid, seqno: i64) -> bool {
        let discarded = self.senders.get(&sender).and_then(|seqnos| seqnos.discarded);
        discarded.is_some_and(|(after, last)| after < seqno && seqno <= last)
    }

    /// Updates the departed members for a new view, and forgets the oldest beyond the limit.
    pub(super) fn on_view(&mut self, view: &View) {
        self.former.retain(|m| !view.contains(*m));
        for m in self.senders.keys() {
            if !view.contains(*m) && !self.former.contains(m) {
                self.former.push_back(*m);
            }
        }
        for m in self.former.drain(..self.former.len().saturating_sub(MAX_FORMER)) {
            self.senders.remove(&m);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster::rgroups_uuid;
    use crate::testing::test_stack::id;

    #[test]
    fn lower_seqnos_of_rgroups_sender_count_as_delivered() {
        let mut seen = DeliveredSeqnos::new(10);
        assert!(seen.record(rgroups_uuid(1), 5) && seen.record(rgroups_uuid(1), 7));
        assert!([5, 6, 7, i64::MIN].iter().all(|n| seen.has(rgroups_uuid(1), *n)));
        assert!(!seen.record(rgroups_uuid(1), 6) && seen.record(rgroups_uuid(1), 8));
    }

    #[test]
    fn discarded_seqnos_are_duplicates_and_stay_marked() {
        let (mut seen, sender) = (DeliveredSeqnos::new(10), rgroups_uuid(1));
        assert!(seen.record(sender, 5));
        seen.record_discarded(sender, 7);
        seen.record_discarded(sender, 8);
        assert!(!seen.record(sender, 8) && seen.record(sender, 9));
        let discarded = [5, 6, 7, 8, 9].map(|n| seen.was_discarded(sender, n));
        assert_eq!(discarded, [false, true, true, true, false]);
    }

    #[test]
    fn jgroups_seqnos_may_arrive_out_of_order() {
        let mut seen = DeliveredSeqnos::new(10);
        for n in [5, 7, 3, 6, 4] {
            assert!(seen.record(id(1), n), "{n}");
            assert!(!seen.record(id(1), n), "{n}");
        }
        assert!(!seen.has(id(1), 2) && !seen.has(id(1), 8));
    }

    #[test]
    fn seqnos_older_than_the_table_count_as_delivered() {
        let mut seen = DeliveredSeqnos::new(4);
        assert!((1..=10).all(|n| seen.record(id(1), n)));
        assert!(seen.record(id(1), i64::MAX), "a jump evicts earlier seqnos");
        assert!(!seen.record(id(1), 11));
        assert!(seen.record(id(1), i64::MAX - 3) && !seen.record(id(1), i64::MAX - 4));
    }

    #[test]
    fn departed_members_are_remembered_up_to_a_limit() {
        let mut seen = DeliveredSeqnos::new(4);
        seen.record(rgroups_uuid(1), 5);
        seen.on_view(&View::new(1, rgroups_uuid(9), [rgroups_uuid(9)]));
        assert!(!seen.record(rgroups_uuid(1), 5));
        for n in 100..100 + MAX_FORMER as u64 {
            seen.record(rgroups_uuid(n), 1);
        }
        seen.on_view(&View::new(2, rgroups_uuid(9), [rgroups_uuid(9)]));
        assert_eq!(seen.senders.len(), MAX_FORMER);
        assert!(!seen.has(rgroups_uuid(1), 5));
    }
}
