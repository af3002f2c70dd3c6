//! The decision rule: computes from the survivors' reports which messages all of them deliver. The
//! result for one sender is its *cut*.
//!
//! The rule is part of tail repair (agreement on the last multicasts of departed members). A
//! [`Holding`] is one survivor's summary of its window for one sender.

use super::super::Window;
use super::payload::{Cut, Holding, Report};
use super::ranges::after;
use crate::Uuid;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Maximum number of sequence numbers that one call examines. Any further ones are handled when the
/// request or report is repeated.
const MAX_PER_STEP: usize = 8192;

/// Which surviving members reported before a decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reporters {
    /// All surviving members reported.
    All,
    /// All rgroups members reported; surviving JGroups members never report.
    AllRgroups,
    /// At least one report is missing.
    Some,
}

/// Decides which messages of one sender all survivors deliver.
///
/// An earlier decision in any report takes precedence. Otherwise the cut contains all messages
/// before the first one that no member holds, plus any later out-of-band message that a member has
/// delivered.
pub(super) fn cut(holdings: &[&Holding], reporters: Reporters) -> Option<Cut> {
    let earlier = || holdings.iter().filter_map(|h| h.cut.as_ref());
    if let Some(cut) = earlier().find(|c| c.certain).or_else(|| earlier().next()) {
        return Some(cut.clone());
    }
    let mut upto = holdings.iter().map(|h| h.delivered).reduce(min)?;
    while let Some(next) = holdings.iter().find_map(|h| h.beyond(upto)) {
        upto = next;
    }
    let ahead: BTreeSet<i64> = holdings
        .iter()
        .flat_map(|h| h.ahead.iter().take(MAX_PER_STEP))
        .filter(|n| after(*n, upto))
        .map(|n| n.wrapping_sub(upto))
        .collect();
    let ahead = ahead.into_iter().map(|n| upto.wrapping_add(n)).collect();
    let certain = match reporters {
        Reporters::All => true,
        // A joining member's window starts at a sequence number that some member had delivered. If
        // that start is above the cut, a JGroups member, which does not report, may have delivered
        // more than the cut, so the cut is uncertain.
        Reporters::AllRgroups => !holdings.iter().any(|h| after(h.low, upto)),
        Reporters::Some => false,
    };
    Some(Cut { upto, ahead, certain })
}

/// Decides for members that retain no delivered messages (NAKACK4), and so can only compare their
/// deliveries. Returns an earlier decision, or else the messages delivered according to the first
/// entry of `holdings`. The cut is certain if all members delivered the same messages.
pub(super) fn comparison(holdings: &[&Holding], reporters: Reporters) -> Option<Cut> {
    let first = holdings.first()?;
    let own = Cut {
        upto: first.delivered,
        ahead: first.ahead.clone(),
        certain: reporters != Reporters::Some,
    };
    let cut = holdings.iter().find_map(|h| h.cut.clone()).unwrap_or(own);
    let same = holdings.iter().all(|h| h.cut.is_some() || h.has_delivered(&cut));
    Some(Cut { certain: cut.certain && same, ..cut })
}

impl Holding {
    /// Returns whether exactly the messages of `cut` were delivered.
    pub(super) fn has_delivered(&self, cut: &Cut) -> bool {
        self.delivered == cut.upto && self.ahead == cut.ahead
    }

    /// Returns the sequence number up to which this member can supply the messages after `n`.
    ///
    /// Returns `None` if the member lacks message `n + 1`. That includes a member whose window
    /// starts beyond `n` because it joined later. Purging stable messages also moves the start of a
    /// window, but never beyond `n`, because all members have delivered the purged messages.
    fn beyond(&self, n: i64) -> Option<i64> {
        let next = n.wrapping_add(1);
        let delivered = after(self.delivered, n) && !after(self.low, n);
        match delivered {
            true => Some(self.delivered),
            false => self.holds(next).then_some(next),
        }
    }

    /// Returns the sequence numbers of `cut` that this member lacks, truncated if there are many.
    pub(super) fn lacking<'a>(&'a self, cut: &'a Cut) -> impl Iterator<Item = i64> + 'a {
        lacking(self.delivered, |n| self.holds(n), cut)
    }

    /// Returns whether this member delivered a message that `cut` does not contain.
    pub(super) fn exceeds(&self, cut: &Cut) -> bool {
        let delivered = after(self.delivered, self.low) && after(self.delivered, cut.upto);
        delivered || self.ahead.iter().any(|n| !cut.contains(n))
    }
}

/// Returns the sequence numbers of `cut` that `window` lacks, truncated if there are many.
pub(super) fn missing_from_window<'a>(
    window: &'a Window,
    cut: &'a Cut,
) -> impl Iterator<Item = i64> + 'a {
    lacking(window.delivered(), |n| window.has(n), cut)
}

fn lacking<'a>(
    delivered: i64,
    holds: impl Fn(i64) -> bool + Copy + 'a,
    cut: &'a Cut,
) -> impl Iterator<Item = i64> + 'a {
    let span = cut.upto.wrapping_sub(delivered).max(0);
    let first = delivered.wrapping_add(1);
    let regular = (0..span).map(move |i| first.wrapping_add(i)).filter(move |n| !holds(*n));
    let ahead = cut.ahead.iter().filter(move |n| after(*n, delivered) && !holds(*n));
    regular.take(MAX_PER_STEP).chain(ahead.take(MAX_PER_STEP))
}

/// Returns a member that holds message `n` of `of`. Successive attempts rotate through the holders.
pub(super) fn holder(
    reports: &[(Uuid, &Report)],
    of: Uuid,
    n: i64,
    attempt: usize,
) -> Option<Uuid> {
    let has = |r: &Report| r.of(of).is_some_and(|h| h.holds(n));
    let holders: Vec<Uuid> = reports.iter().filter(|(_, r)| has(r)).map(|(m, _)| *m).collect();
    holders.get(attempt % holders.len().max(1)).copied()
}

/// Removes from `cut` the messages that could not be fetched. The result ends before the first
/// message that `window` lacks, and is not certain.
pub(super) fn shortened(window: &Window, cut: &Cut) -> Cut {
    let upto = match missing_from_window(window, cut).find(|n| !after(*n, cut.upto)) {
        Some(first) => first.wrapping_sub(1),
        None => cut.upto,
    };
    let ahead = cut.ahead.iter().filter(|n| window.has(*n)).collect();
    Cut { upto, ahead, certain: false }
}

fn min(a: i64, b: i64) -> i64 {
    if after(a, b) { b } else { a }
}

#[cfg(test)]
mod tests {
    use super::super::ranges::Ranges;
    use super::*;
    use crate::protocols::reliable::window::Limits;
    use crate::{Message, Time};

    /// The departed sender.
    const S: Uuid = Uuid::new(9, 9);

    /// Returns a window summary that is delivered up to `delivered` and also holds `here`.
    fn holding(delivered: i64, here: &[i64]) -> Holding {
        let received = here.iter().copied().fold(delivered, i64::max);
        let missing = (delivered + 1..=received).filter(|n| !here.contains(n)).collect();
        let ahead = Ranges::default();
        Holding { of: S, low: 0, delivered, received, missing, ahead, cut: None }
    }

    fn decided(holdings: &[Holding]) -> (i64, Vec<i64>) {
        let cut =
            cut(&holdings.iter().collect::<Vec<_>>(), Reporters::All).expect("there is a report");
        (cut.upto, cut.ahead.iter().collect())
    }

    #[test]
    fn cut_includes_messages_held_by_one_survivor() {
        assert_eq!(decided(&[holding(9, &[]), holding(10, &[])]), (10, Vec::new()));
    }

    #[test]
    fn cut_spans_gaps_that_other_survivors_fill() {
        assert_eq!(decided(&[holding(5, &[7]), holding(4, &[6, 8])]), (8, Vec::new()));
    }

    #[test]
    fn cut_ends_before_a_message_that_all_lack() {
        assert_eq!(decided(&[holding(5, &[7]), holding(4, &[8])]), (5, Vec::new()));
    }

    #[test]
    fn cut_includes_delivered_oob_messages() {
        let mut a = holding(5, &[8]);
        a.ahead.push(8);
        assert_eq!(decided(&[a, holding(5, &[])]), (5, [8].into()));
    }

    /// Returns the report of a member that joined at `low` and has delivered up to `delivered`.
    fn joined(low: i64, delivered: i64) -> Holding {
        Holding { low, ..holding(delivered, &[]) }
    }

    #[test]
    fn joining_member_does_not_cover_earlier_messages() {
        assert_eq!(decided(&[holding(5, &[6]), joined(9, 9)]), (6, Vec::new()));
        assert_eq!(decided(&[holding(5, &[6, 7, 8, 9]), joined(9, 12)]), (12, Vec::new()));
        let cut = Cut { upto: 6, ahead: Ranges::default(), certain: true };
        assert!(!joined(9, 9).exceeds(&cut) && joined(9, 10).exceeds(&cut));
    }

    /// Adds an earlier decision to `h`.
    fn carrying(h: Holding, upto: i64, certain: bool) -> Holding {
        Holding { cut: Some(Cut { upto, ahead: Ranges::default(), certain }), ..h }
    }

    #[test]
    fn earlier_decision_wins_and_certain_one_is_preferred() {
        let (unsure, sure) =
            (carrying(holding(4, &[]), 4, false), carrying(holding(5, &[]), 5, true));
        assert_eq!(decided(&[holding(7, &[]), unsure.clone()]), (4, Vec::new()));
        assert_eq!(decided(&[holding(7, &[]), unsure, sure]), (5, Vec::new()));
    }

    #[test]
    fn decision_with_a_missing_report_is_uncertain() {
        let own = holding(3, &[]);
        let certain = |of: &[&Holding], reporters| cut(of, reporters).expect("one reports").certain;
        assert!(certain(&[&own], Reporters::All) && !certain(&[&own], Reporters::Some));
        assert!(certain(&[&own], Reporters::AllRgroups));
    }

    #[test]
    fn gap_before_a_join_is_uncertain_with_jgroups_members() {
        let (own, joiner) = (holding(3, &[]), joined(5, 5));
        let certain = |reporters| cut(&[&own, &joiner], reporters).expect("two report").certain;
        assert!(certain(Reporters::All) && !certain(Reporters::AllRgroups));
    }

    #[test]
    fn lacking_lists_the_missing_seqnos_of_a_cut() {
        let cut = Cut { upto: 8, ahead: [10].into_iter().collect(), certain: true };
        assert_eq!(holding(5, &[7]).lacking(&cut).collect::<Vec<_>>(), [6, 8, 10]);
    }

    #[test]
    fn delivery_beyond_a_cut_exceeds_it() {
        let cut = Cut { upto: 8, ahead: [10].into_iter().collect(), certain: true };
        let with_ahead = |n| Holding { ahead: [n].into_iter().collect(), ..holding(5, &[]) };
        assert!(!holding(8, &[]).exceeds(&cut) && !with_ahead(10).exceeds(&cut));
        assert!(holding(9, &[]).exceeds(&cut) && with_ahead(11).exceeds(&cut));
    }

    #[test]
    fn shortened_cut_omits_missing_messages_and_is_uncertain() {
        let mut window = Window::new(5, Limits { held: u64::MAX, kept: Some(u64::MAX) });
        for n in [6, 7, 9, 11] {
            let mut m = Message::from(crate::wire::Message::default());
            window.hold_arrival(n, &mut m, Time::ZERO, &mut Default::default());
        }
        let cut = Cut { upto: 9, ahead: [11, 13].into_iter().collect(), certain: true };
        let left = Cut { upto: 7, ahead: [11].into_iter().collect(), certain: false };
        assert_eq!(shortened(&window, &cut), left);
    }

    #[test]
    fn fetch_attempts_rotate_through_members_with_the_message() {
        let r = |h| Report { windows: [h].into(), own: None };
        let (one, other) = (r(holding(5, &[])), r(holding(4, &[])));
        let reports = [(Uuid::new(1, 1), &one), (Uuid::new(2, 2), &other)];
        let ask = |n, attempt| holder(&reports, S, n, attempt);
        assert_eq!(ask(5, 0), Some(Uuid::new(1, 1)));
        assert_eq!(ask(4, 1), Some(Uuid::new(2, 2)));
        assert_eq!(ask(6, 0), None);
    }
}
