//! Tracks which totally ordered messages the application has applied, by the seqno that the
//! original sender gave each message (docs/internals/state-transfer.md).
//!
//! A sender that lost contact with the [sequencer] forwards its undelivered messages again, and the
//! sequencer multicasts them under new seqnos. The digest of a fetched state lists only the
//! sequencer's seqnos, so it cannot show that the state already contains such a message. The
//! original sender's seqno does not change, so it identifies the duplicate.
//!
//! [sequencer]: crate::protocols::sequencer

use crate::types::capabilities;
use crate::{Uuid, VecMap, View};
use alloc::vec::Vec;

/// Maximum number of former members whose seqnos are retained.
const MAX_FORMER: usize = 64;

/// The highest applied seqno of each rgroups sender. JGroups senders are not tracked, because their
/// seqnos do not arrive in order.
#[derive(Debug, Default)]
pub(super) struct AppliedOrderedSeqnos {
    senders: VecMap<Uuid, Sender>,
}

#[derive(Debug, Default)]
struct Sender {
    highest: i64,
    /// The number of consecutive views that lacked this sender.
    absent: u32,
}

impl AppliedOrderedSeqnos {
    /// Creates the table from the seqnos of a fetched state.
    pub(super) fn of(entries: &[(Uuid, i64)]) -> Self {
        let senders = entries.iter().map(|&(m, highest)| (m, Sender { highest, absent: 0 }));
        Self { senders: senders.collect() }
    }

    /// Returns the highest applied seqno of each sender.
    pub(super) fn entries(&self) -> Vec<(Uuid, i64)> {
        self.senders.iter().map(|(m, sender)| (*m, sender.highest)).collect()
    }

    /// Returns whether the application has applied the message to which `sender` gave the seqno
    /// `sender_seqno`, or a later one.
    pub(super) fn has(&self, sender: Uuid, sender_seqno: i64) -> bool {
        self.senders.get(&sender).is_some_and(|s| sender_seqno <= s.highest)
    }

    /// Records the messages `first..=last` as applied. Returns `false`, and records nothing, if
    /// `first` was already applied.
    pub(super) fn advance(&mut self, sender: Uuid, first: i64, last: i64) -> bool {
        if !capabilities::is_rgroups(sender) {
            return true;
        }
        let known = self.senders.entry(sender).or_default();
        let is_new = first > known.highest;
        if is_new {
            known.highest = last;
        }
        is_new
    }

    /// Installs a view. Beyond [`MAX_FORMER`] former members, evicts those that left first.
    pub(super) fn enter(&mut self, view: &View) {
        let mut former = Vec::new();
        for (m, sender) in &mut self.senders {
            sender.absent = if view.contains(*m) { 0 } else { sender.absent.saturating_add(1) };
            former.extend((sender.absent > 0).then_some((sender.absent, *m)));
        }
        former.sort_unstable();
        for (_, m) in former.iter().skip(MAX_FORMER) {
            self.senders.remove(m);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster::rgroups_uuid;

    #[test]
    fn members_and_recent_former_members_are_retained() {
        let mut applied = AppliedOrderedSeqnos::default();
        for n in 1..=100 {
            assert!(applied.advance(rgroups_uuid(n), 1, 5));
            applied.enter(&View::new(n, rgroups_uuid(1), [rgroups_uuid(1)]));
        }
        let mut restored = AppliedOrderedSeqnos::of(&applied.entries());
        let is_new = [1, 36, 37, 100].map(|n| restored.advance(rgroups_uuid(n), 5, 5));
        assert_eq!(is_new, [false, true, false, false]);
    }
}
