//! Compares two runs of one seed for equal transcripts and equal deliveries.
//!
//! The same stack must produce the same run. Different bundling and fragmentation (smaller packets,
//! more fragments) produce a different run with the same deliveries.

use super::transfers::Transfers;
use super::{Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::OpResult;
use std::collections::{BTreeMap, BTreeSet};

/// Checks [`Invariant::Determinism`]: two runs of `seed` have the same transcript hash.
#[must_use]
pub fn check_same_transcript(seed: u64, first: u64, second: u64) -> Option<Violation> {
    tally::violates(Invariant::Determinism, first == second, None).then(|| {
        let text =
            format!("seed {seed} produced different transcripts, {first:016x} and {second:016x}");
        Violation::new(Invariant::Determinism, text)
    })
}

/// Checks [`Invariant::TransparentFraming`]: each pair of processes has the same sequence of
/// ordered deliveries in both runs.
///
/// Only messages that were sent after the last view change and accepted in both runs are compared,
/// because the order of joins and the available capacity depend on timing.
#[must_use]
pub fn check_same_deliveries(one: &History, other: &History) -> Vec<Violation> {
    let in_other = counterparts(one, other);
    let in_one: BTreeMap<MessageId, MessageId> = in_other.iter().map(|(a, b)| (*b, *a)).collect();
    let comparable_messages = [one, other].map(comparable_messages);
    // A state transfer takes its snapshot at different points in the two runs, so the states
    // contain different messages. Messages that a state replaced in either run are not compared.
    let transfers = [one, other].map(Transfers::of);
    let wanted = |to: Incarnation, m: MessageId| {
        let is_compared = |run: usize, m| {
            comparable_messages[run].contains(&m) && !transfers[run].replaces(to, m)
        };
        (is_compared(0, m) && is_compared(1, *in_other.get(&m)?)).then_some(m)
    };
    let (a, b) = (sequences(one, wanted), sequences(other, |to, m| wanted(to, *in_one.get(&m)?)));
    let pairs: BTreeSet<Pair> = a.keys().chain(b.keys()).copied().collect();
    tally::checked(Invariant::TransparentFraming, pairs.len());
    let nothing = Vec::new();
    let differ = pairs.into_iter().filter_map(|pair| {
        let (x, y) = (a.get(&pair).unwrap_or(&nothing), b.get(&pair).unwrap_or(&nothing));
        let at = (0..x.len().max(y.len())).find(|i| x.get(*i) != y.get(*i))?;
        let shown = |m: Option<&MessageId>| m.map_or("nothing".into(), |m| format!("#{}", m.0));
        let (receiver, sender, _) = pair;
        let text = format!(
            "delivery {at} at {} from {} is {} in one run and {} in the other",
            one.name(receiver),
            one.name(sender),
            shown(x.get(at)),
            shown(y.get(at))
        );
        Some(Violation::new(Invariant::TransparentFraming, text))
    });
    differ.collect()
}

/// A receiver, a sender, and whether the messages are multicasts.
type Pair = (Incarnation, Incarnation, bool);

/// Maps each message of `one` to its id in `other`. A process that has left skips its remaining
/// sends, which shifts all later ids, so messages are matched from the end of each sender's list.
fn counterparts(one: &History, other: &History) -> BTreeMap<MessageId, MessageId> {
    let latest_first = |h: &History, incarnation: Incarnation| -> Vec<MessageId> {
        let ids = (0..h.messages.len()).rev().map(|i| MessageId(i as _));
        ids.filter(|m| h.message(*m).sender == incarnation).collect()
    };
    let pairs = |incarnation| {
        latest_first(one, incarnation).into_iter().zip(latest_first(other, incarnation))
    };
    one.all_incarnations().flat_map(pairs).collect()
}

/// Returns the deliveries of each pair. `wanted` selects them and translates their ids.
fn sequences(
    h: &History,
    wanted: impl Fn(Incarnation, MessageId) -> Option<MessageId>,
) -> BTreeMap<Pair, Vec<MessageId>> {
    let mut found: BTreeMap<Pair, Vec<MessageId>> = BTreeMap::new();
    for f in &h.entries {
        if let (Some(to), EventKind::Delivered { message, multicast, .. }) =
            (f.incarnation, &f.event)
            && let Some(id) = wanted(to, *message)
        {
            let pair = (to, h.message(*message).sender, *multicast);
            found.entry(pair).or_default().push(id);
        }
    }
    found
}

/// Returns the ordered messages that were sent and accepted between the last view change and
/// [`Phase::End`](crate::history::Phase::End).
fn comparable_messages(h: &History) -> BTreeSet<MessageId> {
    let end = h.phase(crate::history::Phase::End).unwrap_or(h.entries.len());
    let views = h.entries[..end].iter().rposition(|f| matches!(f.event, EventKind::View(_)));
    let mut sent = BTreeSet::new();
    let mut accepted = BTreeSet::new();
    for f in h.entries[..end].iter().skip(views.unwrap_or_default()) {
        match &f.event {
            EventKind::Sent(m) if h.message(*m).ordered => {
                sent.insert(*m);
            }
            EventKind::Resolved(m, OpResult::Sent | OpResult::Synced(_)) if sent.contains(m) => {
                accepted.insert(*m);
            }
            _ => {}
        }
    }
    accepted
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn names_of(one: &History, other: &History) -> Vec<Invariant> {
        names(&check_same_deliveries(one, other))
    }

    fn run(order: [usize; 2]) -> History {
        let mut h = three_members_in_one_view();
        let sent = [send(&mut h, A, None), send(&mut h, A, None)];
        for i in order {
            deliver(&mut h, B, sent[i]);
        }
        h
    }

    #[test]
    fn runs_with_equal_deliveries_pass() {
        assert!(names_of(&run([0, 1]), &run([0, 1])).is_empty());
    }

    #[test]
    fn skipped_send_does_not_shift_the_comparison() {
        let mut longer = three_members_in_one_view();
        send(&mut longer, C, None);
        for m in [send(&mut longer, A, None), send(&mut longer, A, None)] {
            deliver(&mut longer, B, m);
        }
        assert!(names_of(&run([0, 1]), &longer).is_empty());
        assert_eq!(names_of(&run([1, 0]), &longer), [Invariant::TransparentFraming]);
    }

    #[test]
    fn different_deliveries_violate_transparent_framing() {
        assert_eq!(names_of(&run([0, 1]), &run([1, 0])), [Invariant::TransparentFraming]);
        assert_eq!(names_of(&run([0, 1]), &run([0, 0])), [Invariant::TransparentFraming]);
    }

    #[test]
    fn different_transcripts_violate_determinism() {
        assert_eq!(check_same_transcript(7, 1, 1), None);
        assert_eq!(
            check_same_transcript(7, 1, 2).map(|v| v.invariant),
            Some(Invariant::Determinism)
        );
    }
}
