//! Checks that crashes and leaves are handled by the fast paths, not by the fallback timeouts.
//!
//! A crash is *witnessed* if a member sees its connection to the killed process close. A power-off
//! closes no connection, so only missed heartbeats reveal it.

use super::faults::{FaultKind, Faults, member_violation};
use super::time_bounds::TimeBounds;
use super::timeliness::view_at;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use crate::marks::SimMark;
use rgroups_core::{Duration, Evidence, Time, Trace};
use std::collections::BTreeSet;

/// How long FD_SOCK2, in which each member monitors the next one in a ring, may take to reconnect
/// the ring after a departure, including the verification of the suspicion.
const RING_REPAIR: Duration = Duration::from_secs(4);

/// Checks that a witnessed crash does not wait for the heartbeat timeout and that leaves are
/// confirmed. Does nothing if the run has no time bounds.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let Some(bounds) = &c.bounds else { return Vec::new() };
    let faults = Faults::of(h);
    let mut found = leaves_are_confirmed(h, &faults, bounds);
    found.extend(witnessed_crashes_are_detected_promptly(h, &faults, c, bounds));
    found
}

fn before(at: Time, by: Duration) -> Time {
    Time(at.0.saturating_sub(by.as_nanos() as u64))
}

/// [`Invariant::CleanLeave`]: neither packet loss nor concurrent leaves prevent the confirmation of
/// a leave.
fn leaves_are_confirmed(h: &History, faults: &Faults, bounds: &TimeBounds) -> Vec<Violation> {
    let mut found = Vec::new();
    for f in &h.entries {
        let (EventKind::Left { confirmed }, Some(incarnation)) = (&f.event, f.incarnation) else {
            continue;
        };
        let disturbed = !faults.none_in(before(f.at, bounds.merge()), f.at);
        let exemption = (disturbed || h.views_of(incarnation).is_empty())
            .then_some(Exemption::UnconfirmedLeave);
        if tally::violates(Invariant::ConfirmedLeave, *confirmed, exemption) {
            let text = format!("left at {} without confirmation", f.at);
            found.push(member_violation(h, Invariant::CleanLeave, incarnation, &text));
        }
    }
    found
}

/// Returns whether the coordinator of `observer`, or one that should have succeeded it, has crashed
/// behind a proxy by `at`. No member takes over before its heartbeats have timed out.
fn follows_hidden_crash(h: &History, c: &Conditions, observer: Incarnation, at: Time) -> bool {
    // The suspicion can lead to a view at the same instant.
    let Some(view) = view_at(h, observer, before(at, Duration::from_nanos(1))) else {
        return false;
    };
    for member in view.members.iter().filter_map(|m| h.incarnation_of(*m)) {
        let end = h.end_of(member).map(|i| &h.entries[i]);
        let Some(end) = end.filter(|end| end.at <= at) else { break };
        let is_proxied = c.proxied_hosts.contains(&h.incarnations[member.0].host);
        if is_proxied && matches!(end.event, EventKind::Died { .. }) {
            return true;
        }
    }
    false
}

/// [`Invariant::TimelyExclusion`]: once a member has seen the connection to a killed process close,
/// the group does not wait for that process to miss its heartbeats.
fn witnessed_crashes_are_detected_promptly(
    h: &History,
    faults: &Faults,
    c: &Conditions,
    bounds: &TimeBounds,
) -> Vec<Violation> {
    let (mut killed, mut witnessed) = (BTreeSet::new(), BTreeSet::new());
    let (mut last_departure, mut last_power_off) = (Time::ZERO, None);
    let mut found = Vec::new();
    for f in &h.entries {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::Died { power_off: true } => last_power_off = Some(f.at),
            EventKind::Died { power_off: false } => {
                killed.insert(h.id(incarnation));
                last_departure = f.at;
            }
            EventKind::LeaveRequested | EventKind::Left { .. } => last_departure = f.at,
            EventKind::Trace(Trace::UnverifiedSuspicion {
                member,
                why: Evidence::ConnectionClosed,
                ..
            }) if killed.remove(member) => {
                witnessed.insert(*member);
            }
            EventKind::Trace(Trace::Suspected { member, why, .. })
                if witnessed.contains(member) =>
            {
                // Every verified suspicion of the crashed member is checked, not only the first,
                // because the member that verified an earlier one may have left before acting on
                // it.
                let prompt = !matches!(why, Evidence::Silence(_));
                let since = before(f.at, bounds.merge());
                let is_hidden = !prompt && follows_hidden_crash(h, c, incarnation, f.at);
                // The fast path may fail after a recent fault other than a kill, after a recent
                // power-off, or while the ring is still reconnecting after a departure.
                let mut spans = faults.spans().iter();
                let disturbed = spans
                    .any(|s| s.kind != FaultKind::Crash && s.from <= f.at && s.to >= since)
                    || last_power_off.is_some_and(|at| at >= since)
                    || SimMark::ExclusionFollowsHiddenCrash.reach_if(is_hidden)
                    || !prompt && f.at.since(last_departure) < RING_REPAIR;
                let exemption = match (c.loss > 0.0, disturbed) {
                    (true, _) => Some(Exemption::LostSuspicion),
                    (false, true) => Some(Exemption::DeadlinesDuringFaults),
                    (false, false) => None,
                };
                if tally::violates(Invariant::PromptExclusion, prompt, exemption) {
                    let name = h.name_of(*member);
                    let text =
                        format!("needed the heartbeat timeout for the witnessed crash of {name}");
                    found.push(member_violation(h, Invariant::TimelyExclusion, incarnation, &text));
                }
            }
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000_000)
    }

    #[test]
    fn unconfirmed_leave_without_a_crash_violates_clean_leave() {
        for (crash, expected) in [(false, &[Invariant::CleanLeave][..]), (true, &[])] {
            let mut h = three_members_in_one_view();
            if crash {
                push_at(&mut h, at(1), Some(A), EventKind::Died { power_off: true });
            }
            push_at(&mut h, at(2), Some(C), EventKind::Left { confirmed: false });
            assert_eq!(names(&check(&h, &conditions())), expected);
        }
    }

    #[test]
    fn only_the_crash_of_a_proxied_coordinator_is_hidden() {
        let crash = || EventKind::Died { power_off: false };
        for (proxied, departed, event, expected) in [
            (A, A, crash(), true),
            (B, A, crash(), false),
            (B, B, crash(), false),
            (A, A, EventKind::Left { confirmed: true }, false),
        ] {
            let mut h = three_members_in_one_view();
            let proxied_hosts = vec![h.incarnations[proxied.0].host];
            push_at(&mut h, at(1), Some(departed), event);
            let c = Conditions { proxied_hosts, ..conditions() };
            assert_eq!(follows_hidden_crash(&h, &c, C, at(10)), expected);
        }
    }

    #[test]
    fn crash_of_a_proxied_successor_is_hidden_once_the_coordinator_has_departed() {
        let mut h = three_members_in_one_view();
        let c = Conditions { proxied_hosts: vec![h.incarnations[B.0].host], ..conditions() };
        push_at(&mut h, at(1), Some(B), EventKind::Died { power_off: false });
        assert!(!follows_hidden_crash(&h, &c, C, at(10)));
        push_at(&mut h, at(2), Some(A), EventKind::Died { power_off: false });
        assert!(follows_hidden_crash(&h, &c, C, at(10)));
    }

    #[test]
    fn suspicion_lost_with_its_accuser_violates_timely_exclusion() {
        let silence = Evidence::Silence(Duration::from_secs(8));
        for (why, expected) in
            [(silence, &[Invariant::TimelyExclusion][..]), (Evidence::ReportedByPeer, &[])]
        {
            let mut h = three_members_in_one_view();
            let member = id(B);
            push_at(&mut h, at(1), Some(B), EventKind::Died { power_off: false });
            let accused =
                Trace::UnverifiedSuspicion { member, by: id(A), why: Evidence::ConnectionClosed };
            push_at(&mut h, at(1), Some(A), EventKind::Trace(accused));
            push_at(&mut h, at(1), Some(A), EventKind::Died { power_off: false });
            push_at(
                &mut h,
                at(10),
                Some(C),
                EventKind::Trace(Trace::Suspected { member, by: id(C), why }),
            );
            assert_eq!(names(&check(&h, &conditions())), expected);
        }
    }
}
