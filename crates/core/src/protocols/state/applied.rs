//! How far the application has the ordered messages of each sender, by that sender's own numbers (decision 049).
//!
//! A sender that was cut off forwards again what has not come back to it. That has a new place in the
//! sequencer's stream, so the digest of a state does not say that the state contains it. These numbers do.

use crate::types::capabilities;
use crate::wire::SeqnoPair;
use crate::{Digest, Uuid, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// Senders that are remembered after they have left.
const MOST_FORMER: usize = 64;

/// The highest number of each sender of this toolkit; those of JGroups do not come in order.
#[derive(Debug, Default)]
pub(super) struct Applied {
    senders: BTreeMap<Uuid, Sender>,
}

#[derive(Debug, Default)]
struct Sender {
    highest: i64,
    /// In so many views it was missing.
    absent: u32,
}

impl Applied {
    /// The application has a new state, with these numbers.
    pub(super) fn of(numbers: &Digest) -> Self {
        let sender = |p: SeqnoPair| Sender { highest: p.delivered, absent: 0 };
        Self { senders: numbers.iter().map(|(m, p)| (m, sender(p))).collect() }
    }

    pub(super) fn numbers(&self) -> Digest {
        let pair = |s: &Sender| SeqnoPair { delivered: s.highest, received: s.highest };
        self.senders.iter().map(|(m, s)| (*m, pair(s))).collect()
    }

    /// Whether the application has this message of `sender`, or a later one.
    pub(super) fn has(&self, sender: Uuid, own: i64) -> bool {
        self.senders.get(&sender).is_some_and(|s| own <= s.highest)
    }

    /// The application gets the messages from `first` to `last`, unless it has the first: then `false`.
    pub(super) fn advance(&mut self, sender: Uuid, first: i64, last: i64) -> bool {
        if !capabilities::is_rgroups(sender) {
            return true;
        }
        let known = self.senders.entry(sender).or_default();
        let news = first > known.highest;
        if news {
            known.highest = last;
        }
        news
    }

    /// Of many that have left, those are forgotten that left first.
    pub(super) fn enter(&mut self, view: &View) {
        let mut former = Vec::new();
        for (m, sender) in &mut self.senders {
            sender.absent = if view.contains(*m) { 0 } else { sender.absent.saturating_add(1) };
            former.extend((sender.absent > 0).then_some((sender.absent, *m)));
        }
        former.sort_unstable();
        for (_, m) in former.iter().skip(MOST_FORMER) {
            self.senders.remove(m);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cluster::tagged;

    #[test]
    fn members_and_the_last_that_left_are_remembered() {
        let mut applied = Applied::default();
        for n in 1..=100 {
            assert!(applied.advance(tagged(n), 1, 5));
            applied.enter(&View::new(n, tagged(1), [tagged(1)]));
        }
        let mut heir = Applied::of(&applied.numbers());
        let news = [1, 36, 37, 100].map(|n| heir.advance(tagged(n), 5, 5));
        assert_eq!(news, [false, true, false, false]);
    }
}
