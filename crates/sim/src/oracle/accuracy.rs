//! Checks the accuracy of failure detection: a live, reachable member is not suspected, and neither
//! is a member that has left in an orderly way.
//!
//! In a run without loss, delays or paused processes, no live member may ever be suspected or
//! separated from another. In other runs, the former holds for every member that had time to respond, because a suspicion is passed
//! on only after verification, and a response withdraws it.

use super::faults::{FaultKind, FaultSpan, Faults};
use super::time_bounds::TimeBounds;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use rgroups_core::types::capabilities::is_rgroups;
use rgroups_core::{Duration, Time, Trace, Uuid, View};

/// The least time for which merges wait for a member, with the default `GMS.merge_timeout`.
const MERGE_WAIT: Duration = Duration::from_secs(10);

/// A suspicion that was passed to the membership protocol.
struct Suspicion {
    /// The member that raised the suspicion.
    by: Incarnation,
    /// The suspected member.
    of: Uuid,
    at: Time,
    /// The index of the suspicion in the history.
    history_index: usize,
}

/// Checks that no live, reachable member is suspected.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let faults = Faults::of(h);
    // Without loss, delays or pauses, only a member that crashes may be suspected. Otherwise,
    // suspecting a live member is exempt only if a fault could have kept it from responding.
    let unjustified = suspicions(h).filter(|s| {
        if c.lossless_and_timely {
            let exemption = unannounced_leave(h, s);
            return tally::violates(Invariant::SuspicionAccuracy, ever_died(h, s.of), exemption);
        }
        let Some(bounds) = &c.bounds else { return false };
        let is_present =
            |process: &Incarnation| h.departure_of(*process).is_none_or(|i| i > s.history_index);
        let alive = h.incarnation_of(s.of).filter(is_present);
        let delayed_by_fault =
            alive.is_some_and(|suspect| !could_respond(s, suspect, &faults, bounds));
        let exemption = delayed_by_fault.then_some(Exemption::UnresponsiveMember);
        tally::violates(Invariant::SuspicionAccuracy, alive.is_none(), exemption)
    });
    unjustified
        .map(|s| {
            let (by, of) = (h.name(s.by), h.name_of(s.of));
            let text = format!("{by} suspected the live member {of} at {}", s.at);
            Violation::new(Invariant::SuspicionAccuracy, text)
        })
        .chain(c.lossless_and_timely.then(|| separation_without_a_fault(h)).flatten())
        .chain(hasty_merge(h))
        .collect()
}

/// Finds a view that removes or reunites a live member of the previous view. A separation excuses lost
/// messages, and a timeout of a view change or of a merge can cause one without failure detection.
fn separation_without_a_fault(h: &History) -> Option<Violation> {
    for observer in h.all_incarnations() {
        for [(_, previous), (index, next)] in h.views_of(observer).array_windows() {
            for &member in previous.members.iter() {
                let departure =
                    h.incarnation_of(member).and_then(|process| h.departure_of(process));
                let is_alive = departure.is_none_or(|at| at > *index);
                let stays = next.contains(member) && next.from_same_view(h.id(observer), member);
                if is_alive && !stays {
                    let (by, of, at) = (h.name(observer), h.name_of(member), h.entries[*index].at);
                    let text = format!("{by} was separated from the live member {of} at {at}");
                    return Some(Violation::new(Invariant::SuspicionAccuracy, text));
                }
            }
        }
    }
    None
}

/// Finds a merged view that leaves out a live member of the same view, although nobody has suspected that member and
/// merges have not waited for it yet.
fn hasty_merge(h: &History) -> Option<Violation> {
    for observer in h.all_incarnations() {
        for [(_, previous), (index, next)] in h.views_of(observer).array_windows() {
            let is_contributed = next.subgroups.iter().any(|subgroup| subgroup.id == previous.id);
            if !is_contributed || !next.members.iter().all(|member| is_rgroups(*member)) {
                continue;
            }
            for member in previous.without(next) {
                if is_left_out_early(h, member, previous, *index) {
                    let (by, of, at) = (h.name(observer), h.name_of(member), h.entries[*index].at);
                    let text = format!("a merge separated {by} from the unsuspected {of} at {at}");
                    return Some(Violation::new(Invariant::SuspicionAccuracy, text));
                }
            }
        }
    }
    None
}

/// Returns whether a merge of `view` that ends at the history index `end` still had to wait for `member`.
fn is_left_out_early(h: &History, member: Uuid, view: &View, end: usize) -> bool {
    let Some(process) = h.incarnation_of(member) else { return false };
    let views = h.views_of(process);
    let Some((installed, own)) = views.iter().rfind(|(at, _)| *at < end) else { return false };
    let has_pending_view = h.entries_of(process).any(|(at, entry)| {
        (*installed..end).contains(&at)
            && matches!(entry.event, EventKind::Trace(Trace::TailRepair { step: "frozen", .. }))
    });
    let has_departed = h.departure_of(process).is_some_and(|at| at < end);
    if own.id != view.id || has_pending_view || has_departed {
        return false;
    }
    let ended_at = h.entries[end].at;
    let is_suspected = h.entries[..end].iter().any(|entry| {
        let suspect = match entry.event {
            EventKind::Trace(Trace::UnverifiedSuspicion { member, .. })
            | EventKind::SuspectNotified(member) => member,
            _ => return false,
        };
        // A detector keeps its suspicions across views.
        let still_holds = |by| may_still_suspect(h, by, member, entry.at, ended_at);
        suspect == member && entry.incarnation.is_some_and(still_holds)
    });
    let has_waited = h.entries[*installed..end].iter().any(|entry| {
        matches!(entry.event, EventKind::Trace(Trace::Merge { .. }))
            && ended_at.since(entry.at) >= MERGE_WAIT
    });
    !is_suspected && !has_waited
}

/// Returns whether no view that `observer` installed between `from` and `to` has returned `member` to it.
fn may_still_suspect(
    h: &History,
    observer: Incarnation,
    member: Uuid,
    from: Time,
    to: Time,
) -> bool {
    let views = h.views_of(observer);
    let mut between = views.iter().filter(|(at, _)| (from..to).contains(&h.entries[*at].at));
    !between.any(|(_, view)| view.is_merge() && view.contains(member))
}

fn suspicions(h: &History) -> impl Iterator<Item = Suspicion> {
    h.entries.iter().enumerate().filter_map(|(history_index, f)| match (&f.event, f.incarnation) {
        (EventKind::Trace(Trace::Suspected { member, .. }), Some(by)) => {
            Some(Suspicion { by, of: *member, at: f.at, history_index })
        }
        _ => None,
    })
}

fn ever_died(h: &History, member: Uuid) -> bool {
    h.incarnation_of(member).is_some_and(|process| {
        h.entries_of(process).any(|(_, f)| matches!(f.event, EventKind::Died { .. }))
    })
}

/// Returns the exemption that applies if the suspect has left and a fault hid the leave from the
/// group.
fn unannounced_leave(h: &History, s: &Suspicion) -> Option<Exemption> {
    let suspect = h.incarnation_of(s.of)?;
    let ended = |process: Incarnation| h.end_of(process).filter(|i| *i < s.history_index);
    let EventKind::Left { confirmed } = h.entries[ended(suspect)?].event else { return None };
    if !confirmed {
        return Some(Exemption::UnconfirmedLeave);
    }
    let began = h.leave_of(suspect)?;
    let (_, view) = h.views_of(suspect).pop()?;
    // Find the departed members that may have coordinated the leave: a member can have done so only
    // if all members ahead of it in the view have departed too. If one of them crashed after the
    // leave began, the others may never have learned of the leave.
    let departed =
        |process: &Incarnation| h.departure_of(*process).is_some_and(|i| i < s.history_index);
    let mut coordinators =
        view.members.iter().filter_map(|m| h.incarnation_of(*m)).take_while(departed);
    let crashed = |i: usize| i > began && matches!(h.entries[i].event, EventKind::Died { .. });
    coordinators
        .any(|process| ended(process).is_some_and(crashed))
        .then_some(Exemption::CrashDuringLeave)
}

/// Returns whether no fault hindered the suspect while it was being verified.
///
/// Verification sends several probes and one response suffices, so a fault in the first tenth of
/// the period does not count.
fn could_respond(
    s: &Suspicion,
    suspect: Incarnation,
    faults: &Faults,
    bounds: &TimeBounds,
) -> bool {
    let period = bounds.verification - bounds.verification / 10;
    let from = Time(s.at.0.saturating_sub(period.as_nanos() as u64));
    let affects_pair = |f: &FaultSpan| f.of == Some(suspect) || f.of == Some(s.by);
    let hinders = |f: &FaultSpan| match f.kind {
        FaultKind::Partitioned => f.to + bounds.reconnection >= from,
        FaultKind::Reset | FaultKind::ProxyDown => {
            affects_pair(f) && f.to + bounds.reconnection >= from
        }
        FaultKind::Paused | FaultKind::Slow => affects_pair(f) && f.to >= from,
        FaultKind::SlowHandshakes => f.to + crate::cluster::MAX_HANDSHAKE_TIME >= from,
        // Probes and their responses are unicasts.
        FaultKind::Crash | FaultKind::MulticastDown => false,
    };
    !faults.spans().iter().any(|f| f.from <= s.at && hinders(f))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::History;
    use crate::network::Host;

    const SECOND: u64 = 1_000_000_000;

    fn found(h: &History, lossless_and_timely: bool) -> Vec<Invariant> {
        names(&check(h, &Conditions { lossless_and_timely, ..conditions() }))
    }

    fn suspected() -> Trace {
        let why = rgroups_core::Evidence::NotListening;
        Trace::Suspected { member: id(B), by: id(A), why }
    }

    fn suspect(h: &mut History, at: u64) {
        let event = EventKind::Trace(suspected());
        push_at(h, Time(at), Some(A), event);
    }

    #[test]
    fn suspected_live_member_violates_suspicion_accuracy() {
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::Trace(suspected()));
        assert_eq!(found(&h, true), [Invariant::SuspicionAccuracy]);
    }

    #[test]
    fn removal_of_a_live_member_without_a_fault_violates_suspicion_accuracy() {
        let mut h = three_members_in_one_view();
        install(&mut h, A, 4, A, &[A, C]);
        assert_eq!(found(&h, true), [Invariant::SuspicionAccuracy]);
        assert!(found(&h, false).is_empty());
    }

    #[test]
    fn suspicion_after_a_visible_leave_violates_suspicion_accuracy() {
        let after_leave = |confirmed, crashed: Option<Incarnation>| {
            let mut h = three_members_in_one_view();
            push(&mut h, B, EventKind::LeaveRequested);
            push(&mut h, B, EventKind::Left { confirmed });
            if let Some(incarnation) = crashed {
                push(&mut h, incarnation, EventKind::Died { power_off: false });
            }
            let survivor = if crashed == Some(A) { C } else { A };
            push(&mut h, survivor, EventKind::Trace(suspected()));
            found(&h, true)
        };
        assert_eq!(after_leave(true, None), [Invariant::SuspicionAccuracy]);
        assert_eq!(after_leave(true, Some(C)), [Invariant::SuspicionAccuracy]);
        assert!(after_leave(true, Some(A)).is_empty());
        assert!(after_leave(false, None).is_empty());
    }

    #[test]
    fn suspected_responsive_member_violates_suspicion_accuracy() {
        let mut h = three_members_in_one_view();
        push_at(&mut h, Time(10 * SECOND), Some(B), EventKind::Paused(true));
        push_at(&mut h, Time(20 * SECOND), Some(B), EventKind::Paused(false));
        suspect(&mut h, 22 * SECOND);
        assert_eq!(found(&h, false), [Invariant::SuspicionAccuracy]);
    }

    #[test]
    fn merge_may_leave_out_a_live_member_only_after_a_suspicion_or_a_wait() {
        let is_hasty = |before: &dyn Fn(&mut History)| {
            let mut h = three_started_nodes();
            let [a, b, c] = [A, B, C].map(|member| h.id(member));
            let own = View::new(3, a, [a, b]);
            for member in [A, B] {
                push(&mut h, member, EventKind::View(own.clone().into()));
            }
            trace(&mut h, A, Trace::Merge { step: "started" });
            before(&mut h);
            let subgroups = [View::new(3, a, [a]), View::new(3, c, [c])].into();
            push(&mut h, A, EventKind::View(View { subgroups, ..View::new(4, a, [a, c]) }.into()));
            hasty_merge(&h).is_some()
        };
        assert!(is_hasty(&|h| wait(h, MERGE_WAIT / 2)));
        assert!(!is_hasty(&|h| wait(h, MERGE_WAIT)));
        assert!(!is_hasty(&|h| push(h, A, EventKind::SuspectNotified(h.id(B)))));
        assert!(!is_hasty(&|h| push(h, B, EventKind::Died { power_off: true })));
    }

    #[test]
    fn dead_paused_or_unreachable_member_may_be_suspected() {
        for fault in [
            (Some(B), EventKind::Died { power_off: true }),
            (Some(B), EventKind::Paused(true)),
            (None, EventKind::Partitioned([(Host(0), Host(1))].into())),
        ] {
            let mut h = three_members_in_one_view();
            push_at(&mut h, Time(10 * SECOND), fault.0, fault.1);
            suspect(&mut h, 20 * SECOND);
            assert!(found(&h, false).is_empty());
        }
    }
}
