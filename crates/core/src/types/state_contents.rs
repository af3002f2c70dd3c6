//! Tracks which multicasts an application state contains (docs/internals/state-transfer.md).
//!
//! A digest only records how far a member's receive windows have advanced. A window also advances
//! over messages that the application never receives: those sent before a join or during a
//! partition, and the member's own messages without loopback. [`Contents`] records the messages
//! that did reach the application.

use crate::wire::envelope::StateContents;
use crate::{Digest, Uuid, View};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The maximum number of senders that are remembered after they have left the view.
const MAX_FORMER: usize = 64;
/// The maximum number of gaps, not counting the first of each sender. The contents travel in a
/// header, which must fit in a packet.
const MAX_EXTRA_GAPS: usize = 32;

/// The multicasts that a state contains, by sender and sequence number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    streams: BTreeMap<Uuid, Stream>,
}

/// How a multicast relates to a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inclusion {
    /// The state contains it.
    Included,
    /// The state lacks it but contains a later message of its sender, so it cannot be delivered in
    /// order.
    Missing,
    /// It follows everything that the state contains of its sender.
    Later,
}

/// The multicasts of one sender that a state contains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Stream {
    /// The highest sequence number that the state contains.
    highest: i64,
    /// The ranges of sequence numbers that the state does not contain, sorted and disjoint. They
    /// may lie above `highest`.
    gaps: Vec<Gap>,
    /// The number of consecutive views without the sender.
    views_absent: u32,
}

/// The sequence numbers above `after`, up to and including `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Gap {
    after: i64,
    last: i64,
}

impl Gap {
    fn contains(self, seqno: i64) -> bool {
        self.after < seqno && seqno <= self.last
    }
}

impl Contents {
    /// Creates the contents of a state that has every multicast of each sender up to the given
    /// sequence number.
    pub fn up_to(highest: impl IntoIterator<Item = (Uuid, i64)>) -> Self {
        let stream = |highest| Stream { highest, ..Stream::default() };
        Self { streams: highest.into_iter().map(|(m, n)| (m, stream(n))).collect() }
    }

    /// Returns how the multicast `seqno` of `sender` relates to the state.
    #[must_use]
    pub fn inclusion(&self, sender: Uuid, seqno: i64) -> Inclusion {
        if seqno > self.highest(sender) {
            Inclusion::Later
        } else if self.is_skipped(sender, seqno) {
            Inclusion::Missing
        } else {
            Inclusion::Included
        }
    }

    /// Records that the state lacks the multicasts of `sender` above `after`, up to and including
    /// `last`. If there are too many gaps, the two oldest gaps of one sender are joined. A message
    /// between them then counts as missing although the state contains it. That may cause a false
    /// report of a loss, but never hides a real one.
    pub fn skip(&mut self, sender: Uuid, after: i64, last: i64) {
        if last <= after {
            return;
        }
        let gaps = &mut self.streams.entry(sender).or_default().gaps;
        let touched =
            gaps.partition_point(|g| g.last < after)..gaps.partition_point(|g| g.after <= last);
        let is_new = touched.is_empty();
        let join = |a: Gap, b: &Gap| Gap { after: a.after.min(b.after), last: a.last.max(b.last) };
        let gap = gaps[touched.clone()].iter().fold(Gap { after, last }, join);
        gaps.splice(touched, [gap]);
        if is_new {
            self.limit_gaps();
        }
    }

    #[cold]
    fn limit_gaps(&mut self) {
        let extra: usize = self.streams.values().map(|s| s.gaps.len().saturating_sub(1)).sum();
        if extra > MAX_EXTRA_GAPS
            && let Some(stream) = self.streams.values_mut().max_by_key(|s| s.gaps.len())
        {
            let oldest = stream.gaps.remove(0);
            stream.gaps[0].after = oldest.after;
        }
    }

    /// Records that the application received the multicast `seqno` of `sender`.
    pub(crate) fn add(&mut self, sender: Uuid, seqno: i64) {
        let stream = self.streams.entry(sender).or_default();
        stream.highest = stream.highest.max(seqno);
        // A reassembled out-of-band message can be delivered under a sequence number that was
        // already reported as skipped. Remove that sequence number from its gap.
        let at = stream.gaps.partition_point(|g| g.last < seqno);
        if let Some(gap) = stream.gaps.get(at).copied().filter(|g| g.contains(seqno)) {
            stream.gaps.remove(at);
            self.skip(sender, gap.after, seqno - 1);
            self.skip(sender, seqno, gap.last);
        }
    }

    pub(crate) fn highest(&self, sender: Uuid) -> i64 {
        self.streams.get(&sender).map_or(0, |s| s.highest)
    }

    /// Returns the highest sequence number of each sender that has a message in the state.
    pub(crate) fn senders(&self) -> impl Iterator<Item = (Uuid, i64)> {
        self.streams.iter().map(|(m, s)| (*m, s.highest)).filter(|(_, n)| *n > 0)
    }

    pub(crate) fn is_skipped(&self, sender: Uuid, seqno: i64) -> bool {
        self.streams.get(&sender).is_some_and(|s| s.gaps.iter().any(|g| g.contains(seqno)))
    }

    /// Replaces the contents with those of a fetched state. Messages that this member has already
    /// received or skipped beyond that state will not be delivered again, so they become gaps.
    pub(crate) fn replace(&mut self, state: Contents) {
        for (m, old) in core::mem::replace(self, state).streams {
            let highest = self.highest(m);
            self.skip(m, highest, old.highest);
            for gap in old.gaps {
                self.skip(m, gap.after.max(highest), gap.last);
            }
        }
    }

    /// Returns a copy in which the highest sequence number of each of `members` is at most the one
    /// that `digest` lists as delivered. Former members are not capped: all their missing messages
    /// are already recorded as gaps, so their out-of-band messages beyond the digest can remain
    /// listed as contained.
    pub(crate) fn capped(&self, digest: &Digest, members: &[Uuid]) -> Self {
        let mut capped = self.clone();
        for (m, pair) in digest.iter().filter(|(m, _)| members.contains(m)) {
            if let Some(stream) = capped.streams.get_mut(&m) {
                stream.highest = stream.highest.min(pair.delivered);
            }
        }
        capped
    }

    /// Applies a new view. If too many senders have left, forgets those that left first.
    pub(crate) fn enter(&mut self, view: &View) {
        let mut former = Vec::new();
        for (m, stream) in &mut self.streams {
            stream.views_absent =
                if view.contains(*m) { 0 } else { stream.views_absent.saturating_add(1) };
            former.extend((stream.views_absent > 0).then_some((stream.views_absent, *m)));
        }
        former.sort_unstable();
        for (_, m) in former.iter().skip(MAX_FORMER) {
            self.streams.remove(m);
        }
    }

    pub(crate) fn to_wire(&self) -> StateContents {
        let mut gaps = Vec::new();
        for (sender, stream) in &self.streams {
            gaps.extend(stream.gaps.iter().map(|gap| (*sender, gap.after, gap.last)));
        }
        StateContents { highest: self.senders().collect(), gaps }
    }

    /// Converts from the wire type. Returns `None` if a seqno is negative or a gap is empty.
    pub(crate) fn from_wire(wire: &StateContents) -> Option<Self> {
        if wire.highest.iter().any(|(_, seqno)| *seqno < 0) {
            return None;
        }
        let mut contents = Self::up_to(wire.highest.iter().copied());
        for &(sender, after, last) in &wire.gaps {
            if !(0..last).contains(&after) {
                return None;
            }
            contents.skip(sender, after, last);
        }
        Some(contents)
    }
}

#[cfg(test)]
mod tests {
    use super::Inclusion::{Included, Later, Missing};
    use super::*;

    const A: Uuid = Uuid::new(1, 2);

    fn inclusions<const N: usize>(contents: &Contents, seqnos: [i64; N]) -> [Inclusion; N] {
        seqnos.map(|n| contents.inclusion(A, n))
    }

    #[test]
    fn skipped_message_is_missing_only_below_a_delivered_one() {
        let mut contents = Contents::up_to([(A, 2)]);
        contents.skip(A, 2, 4);
        assert_eq!(inclusions(&contents, [2, 3, 4]), [Included, Later, Later]);
        contents.add(A, 5);
        assert_eq!(inclusions(&contents, [2, 3, 4, 5]), [Included, Missing, Missing, Included]);
        contents.add(A, 3);
        assert_eq!(inclusions(&contents, [3, 4]), [Included, Missing]);
    }

    #[test]
    fn gaps_beyond_the_limit_are_coalesced() {
        let mut contents = Contents::up_to([(A, 1000)]);
        (0..100).for_each(|i| contents.skip(A, 2 * i, 2 * i + 1));
        assert_eq!(contents.streams[&A].gaps.len(), MAX_EXTRA_GAPS + 1);
        assert!((0..100).all(|i| contents.inclusion(A, 2 * i + 1) == Missing));
        assert_eq!(inclusions(&contents, [2, 198]), [Missing, Included]);
    }

    #[test]
    fn fetched_state_fills_gaps_and_drops_local_extras() {
        let mut contents = Contents::up_to([(A, 6)]);
        contents.skip(A, 0, 3);
        contents.replace(Contents::up_to([(A, 5)]));
        contents.add(A, 7);
        assert_eq!(inclusions(&contents, [1, 5, 6, 7]), [Included, Included, Missing, Included]);
    }

    #[test]
    fn contents_convert_to_and_from_the_wire_type() {
        let mut contents = Contents::up_to([(A, 9)]);
        contents.skip(A, 0, 4);
        let mut wire = contents.to_wire();
        assert_eq!(wire, StateContents { highest: [(A, 9)].into(), gaps: [(A, 0, 4)].into() });
        assert_eq!(Contents::from_wire(&wire), Some(contents));
        wire.gaps.push((A, 6, 6));
        assert_eq!(Contents::from_wire(&wire), None);
    }
}
