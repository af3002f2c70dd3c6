//! The decision rule of [tail repair](super): computes from the survivors' reports which messages
//! all of them deliver. For each sender, it turns one [`WindowSummary`] per survivor into a
//! [`DeliverySet`].

use super::super::Window;
use crate::Uuid;
use crate::wire::envelope::ranges::is_after;
use crate::wire::envelope::repair::{DeliverySet, Report, WindowSummary};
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
/// An earlier decision in any report takes precedence. Otherwise the delivery set contains all
/// messages before the first one that no member holds, plus any later out-of-band message that a
/// member has delivered.
pub(super) fn union_of_reports(
    summaries: &[&WindowSummary],
    reporters: Reporters,
) -> Option<DeliverySet> {
    let earlier = || summaries.iter().filter_map(|h| h.delivery_set.as_ref());
    if let Some(delivery_set) = earlier().find(|c| c.certain).or_else(|| earlier().next()) {
        return Some(delivery_set.clone());
    }
    let mut upto = summaries.iter().map(|h| h.delivered).reduce(min)?;
    while let Some(next) = summaries.iter().find_map(|h| h.can_supply_up_to(upto)) {
        upto = next;
    }
    let ahead: BTreeSet<i64> = summaries
        .iter()
        .flat_map(|h| h.ahead.iter().take(MAX_PER_STEP))
        .filter(|n| is_after(*n, upto))
        .map(|n| n.wrapping_sub(upto))
        .collect();
    let ahead = ahead.into_iter().map(|n| upto.wrapping_add(n)).collect();
    let certain = match reporters {
        Reporters::All => true,
        // A joining member's window starts at a sequence number that some member had delivered. If
        // that start is above the delivery set, a JGroups member, which does not report, may have
        // delivered more than the delivery set, so the delivery set is uncertain.
        Reporters::AllRgroups => !summaries.iter().any(|h| is_after(h.low, upto)),
        Reporters::Some => false,
    };
    Some(DeliverySet { upto, ahead, certain })
}

/// Returns the sequence numbers of `delivery_set` that `window` lacks, truncated if there are many.
pub(super) fn missing_from_window<'a>(
    window: &'a Window,
    delivery_set: &'a DeliverySet,
) -> impl Iterator<Item = i64> + 'a {
    lacking(window.delivered(), |n| window.has(n), delivery_set)
}

/// How much of a delivery set a window holds, up to the end of the set.
pub(super) struct Arrivals {
    /// The number of messages that it lacks.
    pub(super) missing: i64,
    /// The size of those that await delivery, as flow control counts it.
    pub(super) bytes: u64,
}

pub(super) fn count_arrivals(window: &Window, delivery_set: &DeliverySet) -> Arrivals {
    let delivered = window.delivered();
    let span = delivery_set.upto.wrapping_sub(delivered).max(0);
    let received = window.received().wrapping_sub(delivered).min(span);
    let mut arrivals = Arrivals { missing: span, bytes: 0 };
    for cost in (1..=received).filter_map(|i| window.cost_of(delivered.wrapping_add(i))) {
        arrivals.missing -= 1;
        arrivals.bytes += cost;
    }
    arrivals
}

fn lacking<'a>(
    delivered: i64,
    holds: impl Fn(i64) -> bool + Copy + 'a,
    delivery_set: &'a DeliverySet,
) -> impl Iterator<Item = i64> + 'a {
    let span = delivery_set.upto.wrapping_sub(delivered).max(0);
    let first = delivered.wrapping_add(1);
    let regular = (0..span).map(move |i| first.wrapping_add(i)).filter(move |n| !holds(*n));
    let ahead = delivery_set.ahead.iter().filter(move |n| is_after(*n, delivered) && !holds(*n));
    regular.take(MAX_PER_STEP).chain(ahead.take(MAX_PER_STEP))
}

/// Returns a member that holds message `n` of `of`. Successive attempts rotate through the holders.
pub(super) fn pick_retransmitter(
    reports: &[(Uuid, &Report)],
    of: Uuid,
    n: i64,
    attempt: usize,
) -> Option<Uuid> {
    let has = |r: &Report| r.of(of).is_some_and(|h| h.holds(n));
    let holders: Vec<Uuid> = reports.iter().filter(|(_, r)| has(r)).map(|(m, _)| *m).collect();
    holders.get(attempt % holders.len().max(1)).copied()
}

/// Removes from `delivery_set` the messages that could not be fetched. The result ends before the
/// first message that `window` lacks, and is not certain.
pub(super) fn shortened(window: &Window, delivery_set: &DeliverySet) -> DeliverySet {
    let upto = match missing_from_window(window, delivery_set)
        .find(|n| !is_after(*n, delivery_set.upto))
    {
        Some(first) => first.wrapping_sub(1),
        None => delivery_set.upto,
    };
    let ahead = delivery_set.ahead.iter().filter(|n| window.has(*n)).collect();
    DeliverySet { upto, ahead, certain: false }
}

fn min(a: i64, b: i64) -> i64 {
    if is_after(a, b) { b } else { a }
}

/// Like [`lacking`], for the member that reported `window`.
pub(super) fn lacking_in<'a>(
    window: &'a WindowSummary,
    delivery_set: &'a DeliverySet,
) -> impl Iterator<Item = i64> + 'a {
    lacking(window.delivered, |n| window.holds(n), delivery_set)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::reliable::window::Limits;
    use crate::wire::envelope::ranges::Ranges;
    use crate::{Message, Time};

    /// The departed sender.
    const S: Uuid = Uuid::new(9, 9);

    /// Returns a window summary that is delivered up to `delivered` and also holds `here`.
    fn summary(delivered: i64, here: &[i64]) -> WindowSummary {
        let received = here.iter().copied().fold(delivered, i64::max);
        let missing = (delivered + 1..=received).filter(|n| !here.contains(n)).collect();
        let ahead = Ranges::default();
        WindowSummary { of: S, low: 0, delivered, received, missing, ahead, delivery_set: None }
    }

    fn decided(summaries: &[WindowSummary]) -> (i64, Vec<i64>) {
        let delivery_set = union_of_reports(&summaries.iter().collect::<Vec<_>>(), Reporters::All)
            .expect("there is a report");
        (delivery_set.upto, delivery_set.ahead.iter().collect())
    }

    #[test]
    fn delivery_set_includes_messages_held_by_one_survivor() {
        assert_eq!(decided(&[summary(9, &[]), summary(10, &[])]), (10, Vec::new()));
    }

    #[test]
    fn delivery_set_spans_gaps_that_other_survivors_fill() {
        assert_eq!(decided(&[summary(5, &[7]), summary(4, &[6, 8])]), (8, Vec::new()));
    }

    #[test]
    fn delivery_set_ends_before_a_message_that_all_lack() {
        assert_eq!(decided(&[summary(5, &[7]), summary(4, &[8])]), (5, Vec::new()));
    }

    #[test]
    fn delivery_set_includes_delivered_oob_messages() {
        let mut a = summary(5, &[8]);
        a.ahead.push(8);
        assert_eq!(decided(&[a, summary(5, &[])]), (5, [8].into()));
    }

    /// Returns the report of a member that joined at `low` and has delivered up to `delivered`.
    fn joined(low: i64, delivered: i64) -> WindowSummary {
        WindowSummary { low, ..summary(delivered, &[]) }
    }

    #[test]
    fn joining_member_does_not_cover_earlier_messages() {
        assert_eq!(decided(&[summary(5, &[6]), joined(9, 9)]), (6, Vec::new()));
        assert_eq!(decided(&[summary(5, &[6, 7, 8, 9]), joined(9, 12)]), (12, Vec::new()));
        let delivery_set = DeliverySet { upto: 6, ahead: Ranges::default(), certain: true };
        assert!(!joined(9, 9).exceeds(&delivery_set) && joined(9, 10).exceeds(&delivery_set));
    }

    /// Adds an earlier decision to `h`.
    fn carrying(h: WindowSummary, upto: i64, certain: bool) -> WindowSummary {
        WindowSummary {
            delivery_set: Some(DeliverySet { upto, ahead: Ranges::default(), certain }),
            ..h
        }
    }

    #[test]
    fn earlier_decision_wins_and_certain_one_is_preferred() {
        let (unsure, sure) =
            (carrying(summary(4, &[]), 4, false), carrying(summary(5, &[]), 5, true));
        assert_eq!(decided(&[summary(7, &[]), unsure.clone()]), (4, Vec::new()));
        assert_eq!(decided(&[summary(7, &[]), unsure, sure]), (5, Vec::new()));
    }

    #[test]
    fn decision_with_a_missing_report_is_uncertain() {
        let own = summary(3, &[]);
        let certain = |of: &[&WindowSummary], reporters| {
            union_of_reports(of, reporters).expect("one report should yield a decision").certain
        };
        assert!(certain(&[&own], Reporters::All) && !certain(&[&own], Reporters::Some));
        assert!(certain(&[&own], Reporters::AllRgroups));
    }

    #[test]
    fn gap_before_a_join_is_uncertain_with_jgroups_members() {
        let (own, joiner) = (summary(3, &[]), joined(5, 5));
        let certain = |reporters| {
            union_of_reports(&[&own, &joiner], reporters)
                .expect("two reports should yield a decision")
                .certain
        };
        assert!(certain(Reporters::All) && !certain(Reporters::AllRgroups));
    }

    #[test]
    fn lacking_lists_the_missing_seqnos_of_a_delivery_set() {
        let delivery_set =
            DeliverySet { upto: 8, ahead: [10].into_iter().collect(), certain: true };
        assert_eq!(lacking_in(&summary(5, &[7]), &delivery_set).collect::<Vec<_>>(), [6, 8, 10]);
    }

    #[test]
    fn delivery_beyond_a_delivery_set_exceeds_it() {
        let delivery_set =
            DeliverySet { upto: 8, ahead: [10].into_iter().collect(), certain: true };
        let with_ahead = |n| WindowSummary { ahead: [n].into_iter().collect(), ..summary(5, &[]) };
        assert!(!summary(8, &[]).exceeds(&delivery_set) && !with_ahead(10).exceeds(&delivery_set));
        assert!(summary(9, &[]).exceeds(&delivery_set) && with_ahead(11).exceeds(&delivery_set));
    }

    #[test]
    fn shortened_delivery_set_omits_missing_messages_and_is_uncertain() {
        let mut window = Window::new(
            5,
            Limits {
                max_buffered_bytes: u64::MAX,
                sender_capacity: 0,
                max_retained_bytes: Some(u64::MAX),
            },
        );
        for n in [6, 7, 9, 11] {
            let mut m = Message::from(crate::wire::Message::default());
            window.hold_arrival(n, &mut m, Time::ZERO, &mut Default::default());
        }
        let delivery_set =
            DeliverySet { upto: 9, ahead: [11, 13].into_iter().collect(), certain: true };
        let left = DeliverySet { upto: 7, ahead: [11].into_iter().collect(), certain: false };
        assert_eq!(shortened(&window, &delivery_set), left);
    }

    #[test]
    fn fetch_attempts_rotate_through_members_with_the_message() {
        let r = |h| Report { windows: [h].into(), own: None };
        let (one, other) = (r(summary(5, &[])), r(summary(4, &[])));
        let reports = [(Uuid::new(1, 1), &one), (Uuid::new(2, 2), &other)];
        let ask = |n, attempt| pick_retransmitter(&reports, S, n, attempt);
        assert_eq!(ask(5, 0), Some(Uuid::new(1, 1)));
        assert_eq!(ask(4, 1), Some(Uuid::new(2, 2)));
        assert_eq!(ask(6, 0), None);
    }
}
