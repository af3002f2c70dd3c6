//! Checks the time bounds of membership changes: a failed member is excluded from all views, and a
//! joining member is admitted.
//!
//! A *cold start* is the simultaneous start of the first processes, without an existing group.

use super::faults::{
    FaultKind, FaultSpan, Faults, index_after, member_violation, run_lasted_until,
};
use super::roles::role_at;
use super::time_bounds::TimeBounds;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use crate::transcript;
use rgroups_core::{Duration, Time, Uuid, View};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Checks that failed members are excluded in time and that joins complete in time. Does nothing if
/// the run has no time bounds.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let Some(bounds) = &c.bounds else { return Vec::new() };
    let faults = Faults::of(h);
    let mut found = late_exclusions(h, &faults, bounds);
    found.extend(late_joins(h, &faults, c, bounds));
    found.extend(cold_start(h, &faults, bounds));
    found
}

/// The time that tail repair may add to a view change.
pub(super) const TAIL_REPAIR: Duration = Duration::from_secs(3);

/// [`Invariant::TimelyExclusion`]: a member that was killed, or paused beyond the deadline, is in
/// no surviving member's view.
///
/// Every other intervening fault restarts the period, so the bound scales with the number of
/// simultaneous crashes. The period includes the merge timeout, because a merge in progress may
/// have to be abandoned first.
fn late_exclusions(h: &History, faults: &Faults, bounds: &TimeBounds) -> Vec<Violation> {
    let mut found = Vec::new();
    let allowed =
        bounds.view_change() + bounds.merge_timeout + TAIL_REPAIR.max(bounds.max_multicast_hold);
    for span in faults.spans() {
        let Some(failed) = span.of.filter(|_| stops_process(span)) else { continue };
        let deadline = faults.deadline(span.from, Some(failed), allowed);
        let resumes_in_time = span.kind == FaultKind::Paused && span.to < deadline;
        if resumes_in_time || !run_lasted_until(h, deadline) {
            continue;
        }
        for incarnation in survivors(h, span.from, deadline, failed) {
            tally::checked(Invariant::TimelyExclusion, 1);
            let view = view_at(h, incarnation, deadline);
            if let Some(v) = view.filter(|v| v.contains(h.id(failed))) {
                let text = format!(
                    "is still in {} at {deadline}, although {} failed at {}",
                    transcript::view(&v, h),
                    h.name(failed),
                    span.from
                );
                found.push(member_violation(h, Invariant::TimelyExclusion, incarnation, &text));
            }
        }
    }
    found
}

/// Returns whether the fault stops a process (a crash or a pause).
fn stops_process(span: &FaultSpan) -> bool {
    match span.kind {
        FaultKind::Crash | FaultKind::Paused => true,
        FaultKind::Slow
        | FaultKind::Reset
        | FaultKind::ProxyDown
        | FaultKind::Partitioned
        | FaultKind::MulticastDown
        | FaultKind::SlowHandshakes => false,
    }
}

/// [`Invariant::TimelyJoin`]: a process installs its first view in time if a coordinator is alive
/// and reachable.
///
/// The bound is one join timeout in a run without loss, delays or paused processes. Otherwise it is
/// three, because the process may first discover a coordinator that has departed.
fn late_joins(h: &History, faults: &Faults, c: &Conditions, bounds: &TimeBounds) -> Vec<Violation> {
    let allowed = match c.lossless_and_timely {
        true => bounds.joining(),
        false => bounds.joining() * 3,
    };
    let mut found = Vec::new();
    for (incarnation, started) in starts(h) {
        let deadline = started + allowed;
        // An earlier fault takes effect within the time of a view change.
        let since = earlier(started, bounds.view_change());
        let joining = run_lasted_until(h, deadline) && !leaves_before(h, incarnation, deadline);
        let coordinators = coordinators(h, incarnation, started, deadline);
        if !joining || coordinators.is_empty() {
            continue;
        }
        let exemption = if !faults.none_in(since, deadline) {
            Some(Exemption::DeadlinesDuringFaults)
        } else if !coordinators.iter().any(|member| has_seed(h, c, *member, started, deadline)) {
            Some(Exemption::GroupWithoutSeed)
        } else {
            None
        };
        let holds = view_at(h, incarnation, deadline).is_some();
        if tally::violates(Invariant::TimelyJoin, holds, exemption) {
            let text = format!("started at {started} and has not installed a view by {deadline}");
            found.push(member_violation(h, Invariant::TimelyJoin, incarnation, &text));
        }
    }
    found
}

/// Returns the members other than `joiner` that are coordinator at both `from` and `to`.
fn coordinators(h: &History, joiner: Incarnation, from: Time, to: Time) -> Vec<Incarnation> {
    let history_index = index_after(h, from);
    let is_coordinator = |member: &Incarnation| {
        role_at(h, *member, history_index) == Some("coordinator")
            && !leaves_before(h, *member, to)
            && role_at(h, *member, index_after(h, to)) == Some("coordinator")
    };
    h.all_incarnations().filter(|member| *member != joiner).filter(is_coordinator).collect()
}

/// Returns whether the discovery source lists a member of the view of `member`, from `from` to `to`.
fn has_seed(h: &History, c: &Conditions, member: Incarnation, from: Time, to: Time) -> bool {
    let is_seed = |m: &Uuid| {
        h.incarnation_of(*m).is_some_and(|seed| {
            !c.unlisted_hosts.contains(&h.incarnations[seed.0].host) && !leaves_before(h, seed, to)
        })
    };
    c.unlisted_hosts.is_empty()
        || view_at(h, member, from).is_some_and(|view| view.members.iter().any(is_seed))
}

/// [`Invariant::TimelyJoin`]: processes that start simultaneously form one view in time, provided
/// that no other process starts meanwhile.
fn cold_start(h: &History, faults: &Faults, bounds: &TimeBounds) -> Vec<Violation> {
    const START_WINDOW: Duration = Duration::from_secs(1);
    let all = starts(h);
    let Some((_, first)) = all.iter().min_by_key(|(_, at)| *at) else { return Vec::new() };
    let initial_members: Vec<(Incarnation, Time)> =
        all.iter().copied().filter(|(_, at)| at.since(*first) <= START_WINDOW).collect();
    let last = initial_members.iter().map(|(_, at)| *at).max().unwrap_or(*first);
    let deadline = last + bounds.merge();
    // The check does not apply if another process starts, or any process departs, before the
    // deadline.
    let others = all.iter().any(|(_, at)| at.since(*first) > START_WINDOW && *at <= deadline);
    let left = h.all_incarnations().any(|member| leaves_before(h, member, deadline));
    let exemption =
        (!faults.none_in(Time::ZERO, deadline)).then_some(Exemption::DeadlinesDuringFaults);
    if initial_members.len() < 2 || others || left || !run_lasted_until(h, deadline) {
        return Vec::new();
    }
    let expected: BTreeSet<Uuid> =
        initial_members.iter().map(|(member, _)| h.id(*member)).collect();
    let unjoined = initial_members.iter().filter(|(member, _)| {
        let view = view_at(h, *member, deadline);
        let formed = view.is_some_and(|v| expected == v.members.iter().copied().collect());
        tally::violates(Invariant::TimelyJoin, formed, exemption)
    });
    let text = format!("shares no view at {deadline} with all members that started with it");
    unjoined.map(|(member, _)| member_violation(h, Invariant::TimelyJoin, *member, &text)).collect()
}

fn earlier(at: Time, by: Duration) -> Time {
    Time(at.0.saturating_sub(by.as_nanos() as u64))
}

fn starts(h: &History) -> Vec<(Incarnation, Time)> {
    let started = h.entries.iter().filter(|f| matches!(f.event, EventKind::Started));
    started.filter_map(|f| Some((f.incarnation?, f.at))).collect()
}

fn leaves_before(h: &History, incarnation: Incarnation, at: Time) -> bool {
    h.departure_of(incarnation).is_some_and(|i| h.entries[i].at <= at)
}

/// Returns the incarnations other than `except` that started before `from` and have not departed by
/// `to`.
fn survivors(h: &History, from: Time, to: Time, except: Incarnation) -> Vec<Incarnation> {
    let all = starts(h).into_iter().filter(|(member, at)| *member != except && *at < from);
    all.map(|(member, _)| member).filter(|member| !leaves_before(h, *member, to)).collect()
}

pub(super) fn view_at(h: &History, incarnation: Incarnation, at: Time) -> Option<Arc<View>> {
    let views = h.views_of(incarnation);
    views.into_iter().rev().find(|(i, _)| h.entries[*i].at <= at).map(|(_, v)| v)
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use rgroups_core::Trace;

    fn found(h: &History) -> Vec<Invariant> {
        names(&check(h, &conditions()))
    }

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000_000)
    }

    /// Extends the run to `seconds` without a relevant event.
    fn extend_run_to(h: &mut History, seconds: u64) {
        push_at(h, at(seconds), None, EventKind::Network("on".into()));
    }

    #[test]
    fn dead_member_left_in_view_violates_timely_exclusion() {
        let mut h = three_members_in_one_view();
        push_at(&mut h, at(1), Some(C), EventKind::Died { power_off: true });
        install(&mut h, A, 4, A, &[A, B]);
        extend_run_to(&mut h, 90);
        let violations = check(&h, &conditions());
        assert_eq!(names(&violations), [Invariant::TimelyExclusion]);
        assert!(violations[0].text.starts_with("B "));
    }

    #[test]
    fn long_paused_member_left_in_view_violates_timely_exclusion() {
        let mut h = three_members_in_one_view();
        push_at(&mut h, at(1), Some(C), EventKind::Paused(true));
        extend_run_to(&mut h, 90);
        assert_eq!(found(&h), [Invariant::TimelyExclusion]);
        let mut h = three_members_in_one_view();
        push_at(&mut h, at(1), Some(C), EventKind::Paused(true));
        push_at(&mut h, at(5), Some(C), EventKind::Paused(false));
        extend_run_to(&mut h, 90);
        assert!(found(&h).is_empty());
    }

    fn led_by_a() -> History {
        let mut h = History::default();
        add(&mut h, A, "A");
        install(&mut h, A, 1, A, &[A]);
        push(&mut h, A, EventKind::Trace(Trace::Membership { state: "coordinator" }));
        push_at(&mut h, at(40), None, EventKind::Network("on".into()));
        h
    }

    #[test]
    fn unfinished_join_violates_timely_join() {
        let mut h = led_by_a();
        add(&mut h, B, "B");
        extend_run_to(&mut h, 90);
        assert_eq!(found(&h), [Invariant::TimelyJoin]);
    }

    #[test]
    fn completed_join_passes() {
        let mut h = led_by_a();
        add(&mut h, B, "B");
        install(&mut h, B, 2, A, &[A, B]);
        extend_run_to(&mut h, 90);
        assert!(found(&h).is_empty());
    }

    #[test]
    fn cold_start_into_two_groups_violates_timely_join() {
        let mut h = three_started_nodes();
        install(&mut h, A, 1, A, &[A, B]);
        install(&mut h, B, 1, A, &[A, B]);
        install(&mut h, C, 0, C, &[C]);
        extend_run_to(&mut h, 90);
        assert_eq!(found(&h), [Invariant::TimelyJoin]);
    }
}
