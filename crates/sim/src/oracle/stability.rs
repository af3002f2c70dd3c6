//! Checks stability and digests: no message is purged while a member may still need it.
//!
//! The simulator detects a premature purge during the run, and records it as `PurgedTooEarly`.

use super::faults::{FaultKind, Faults};
use super::{Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use crate::transcript;
use rgroups_core::stack::query::WindowKind;
use rgroups_core::{Trace, Uuid};
use std::collections::BTreeMap;

/// Checks that only messages that all members have are purged, that the seqnos of each window are
/// consistent, and that stability never regresses.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut purged: BTreeMap<(Incarnation, Uuid), i64> = BTreeMap::new();
    let mut delivered: BTreeMap<(Incarnation, Uuid), i64> = BTreeMap::new();
    for f in &h.entries {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::PurgedTooEarly { .. } => {
                let text = format!("{} {}", h.name(incarnation), transcript::describe(&f.event, h));
                found.push(Violation::new(Invariant::SafePurge, text));
            }
            EventKind::Trace(Trace::Purged { of, upto }) => {
                let before = purged.insert((incarnation, *of), *upto).unwrap_or(i64::MIN);
                tally::checked(Invariant::SafePurge, 1);
                if tally::violates(Invariant::MonotonicStability, before <= *upto, None) {
                    let (name, of) = (h.name(incarnation), h.name_of(*of));
                    let text = format!(
                        "{name} purged the messages of {of} up to {before}, then up to {upto}"
                    );
                    found.push(Violation::new(Invariant::MonotonicStability, text));
                }
            }
            // The window of a member restarts if that member leaves the view and returns.
            EventKind::View(v) => {
                purged.retain(|(member, m), _| *member != incarnation || v.contains(*m));
                delivered.retain(|(member, m), _| *member != incarnation || v.contains(*m));
            }
            EventKind::Windows(list) => {
                for g in list.iter().filter(|g| g.kind == WindowKind::Multicast) {
                    let before = delivered.insert((incarnation, g.peer), g.delivered);
                    tally::checked(Invariant::ConsistentDigests, 1);
                    // The delivered seqno never decreases, and lies between the low and the
                    // received seqno.
                    let shrank = before.is_some_and(|b| b > g.delivered);
                    if shrank || !(g.low <= g.delivered && g.delivered <= g.received) {
                        let text = format!(
                            "{} has an inconsistent window for {} at {}: \
                             low {}, delivered {} (was {before:?}), received {}",
                            h.name(incarnation),
                            h.name_of(g.peer),
                            f.at,
                            g.low,
                            g.delivered,
                            g.received
                        );
                        found.push(Violation::new(Invariant::ConsistentDigests, text));
                    }
                }
            }
            _ => {}
        }
    }
    found
}

/// Checks that a member that retains twice `STABLE.max_bytes` soon purges messages. It applies to
/// runs whose only faults are departures and blocked links. The time restarts when all links work again.
///
/// A round needs the report of every member, so only the time counts in which all members of the
/// view are running.
#[must_use]
pub fn check_progress(h: &History, max_bytes: u64) -> Vec<Violation> {
    /// The limit in samples, which are one second apart.
    const MAX_SAMPLES: u32 = 12;
    let faults = Faults::of(h);
    let is_link_blocked = |at| {
        let mut spans = faults.spans().iter();
        spans.any(|span| span.kind == FaultKind::Partitioned && (span.from..span.to).contains(&at))
    };
    let mut found = Vec::new();
    for incarnation in h.all_incarnations() {
        let mut samples = 0;
        let mut was_blocked = false;
        for (index, entry) in h.entries_of(incarnation) {
            if let EventKind::Trace(Trace::Stability { .. }) = entry.event {
                samples = 0;
            }
            let EventKind::Windows(windows) = &entry.event else { continue };
            let is_blocked = is_link_blocked(entry.at);
            if was_blocked && !is_blocked {
                samples = 0;
            }
            was_blocked = is_blocked;
            let windows = windows.iter().filter(|window| window.kind == WindowKind::Multicast);
            let retained: u64 = windows.clone().map(|window| window.bytes).sum();
            let mut ends = windows.filter_map(|window| h.end_of(h.incarnation_of(window.peer)?));
            if retained >= 2 * max_bytes && ends.all(|end| end > index) {
                samples += 1;
            }
            let exemption = is_blocked.then_some(Exemption::DeadlinesDuringFaults);
            if tally::violates(Invariant::TimelyStability, samples <= MAX_SAMPLES, exemption) {
                let name = h.name(incarnation);
                let text = format!(
                    "{name} retains {retained} bytes at {}, after {samples} s without stability",
                    entry.at
                );
                found.push(Violation::new(Invariant::TimelyStability, text));
                break;
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::network::Host;
    use rgroups_core::stack::query::WindowGauge;

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h))
    }

    fn window(low: i64, delivered: i64, received: i64) -> EventKind {
        let kind = WindowKind::Multicast;
        let g = WindowGauge {
            peer: id(B),
            kind,
            low,
            delivered,
            received,
            known: received,
            bytes: 0,
            messages: 0,
        };
        EventKind::Windows(vec![g])
    }

    #[test]
    fn premature_purge_violates_safe_purge() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::PurgedTooEarly { of: id(B), upto: 5, behind: vec![(id(C), 4)] });
        assert_eq!(found(&h), [Invariant::SafePurge]);
    }

    #[test]
    fn delivered_above_received_seqno_violates_consistent_digests() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, window(1, 3, 3));
        assert!(found(&h).is_empty());
        push(&mut h, A, window(1, 4, 3));
        assert_eq!(found(&h), [Invariant::ConsistentDigests]);
    }

    #[test]
    fn decreasing_delivered_seqno_violates_consistent_digests() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, window(1, 3, 3));
        push(&mut h, A, window(1, 2, 3));
        assert_eq!(found(&h), [Invariant::ConsistentDigests]);
    }

    #[test]
    fn regressing_stability_violates_monotonic_stability() {
        let mut h = three_members_in_one_view();
        for upto in [5, 4] {
            push(&mut h, A, EventKind::Trace(Trace::Purged { of: id(B), upto }));
        }
        assert_eq!(found(&h), [Invariant::MonotonicStability]);
    }

    #[test]
    fn retention_without_stability_violates_timely_stability() {
        let window = rgroups_core::stack::query::WindowGauge {
            peer: id(B),
            kind: WindowKind::Multicast,
            low: 0,
            delivered: 2,
            received: 2,
            known: 2,
            bytes: 2_000,
            messages: 2,
        };
        let mut h = three_members_in_one_view();
        for _ in 0..13 {
            assert_eq!(check_progress(&h, 1_000), []);
            push(&mut h, A, EventKind::Windows(vec![window]));
        }
        assert_eq!(names(&check_progress(&h, 1_000)), [Invariant::TimelyStability]);
        assert_eq!(check_progress(&h, 1_001), []);

        let mut h = three_members_in_one_view();
        for blocked in [vec![(Host(0), Host(1))], Vec::new()] {
            let at = now(&h);
            push_at(&mut h, at, None, EventKind::Partitioned(blocked.into()));
            for _ in 0..13 {
                assert_eq!(check_progress(&h, 1_000), []);
                push(&mut h, A, EventKind::Windows(vec![window]));
            }
        }
        assert_eq!(names(&check_progress(&h, 1_000)), [Invariant::TimelyStability]);
    }
}
