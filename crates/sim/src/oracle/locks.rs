//! K1 to K4: locks, where the stack has PRIMARY, whose views form one chain. Where a quorum of processes
//! begins a new chain, K1 and K2 hold within each chain.
//!
//! A member has a lock from when it is told so until it gives it back, is told that it has lost it, or
//! ends. A process that stood still or was slow meanwhile has it until it can no longer trust the last
//! primary view that it knew: from then on only it does not know.

use super::faults::{Faults, Kind, Span, slowest};
use super::objects::{Availability, Timeouts};
use super::primary::Chains;
use super::{Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{Asked, EventKind, History, ObjectCall, UseEnd};
use rgroups_core::services::lock::LockFailure;
use rgroups_core::{Duration, PrimaryStatus, Time, Trace};
use std::collections::BTreeMap;

/// More than a clock is wrong by within one lease.
const AT_ONCE: Duration = Duration::from_millis(100);
const FOREVER: Time = Time(u64::MAX);

/// A call for a lock.
struct Wait<'a> {
    by: Incarnation,
    call: &'a ObjectCall,
    begun: Time,
    ended: Option<(Time, &'a Result<u64, LockFailure>)>,
    /// Until when it was had, if it was.
    had_until: Time,
    /// When its view could no longer be trusted, if that came first.
    trusted_until: Time,
    /// Its process was paused or slow when that trust ended.
    paused: bool,
}

/// A lock that was granted.
struct Hold<'a> {
    from: Time,
    token: u64,
    chain: Option<usize>,
    wait: &'a Wait<'a>,
}

/// Checks K1 to K4.
#[must_use]
pub fn check(h: &History, members: u64) -> Vec<Violation> {
    let waits = waits(h);
    if waits.is_empty() {
        return Vec::new();
    }
    let mut found = late(h, &waits);
    let chains = Chains::of(h);
    let mut holds: BTreeMap<&str, Vec<Hold<'_>>> = BTreeMap::new();
    for wait in &waits {
        if let Some((from, Ok(token))) = wait.ended {
            found.extend(outlives_trust(h, wait));
            let hold = Hold { from, token: *token, chain: chains.at(wait.by, from), wait };
            holds.entry(&wait.call.object).or_default().push(hold);
        }
    }
    for (lock, holds) in &mut holds {
        holds.sort_by_key(|hold| (hold.from, hold.token));
        for (i, next) in holds.iter().enumerate() {
            // The previous grant, and the previous one in the same chain.
            let earlier = || holds[..i].iter().rev();
            let foreign = earlier().next().filter(|hold| hold.chain != next.chain);
            for before in earlier().find(|hold| hold.chain == next.chain).into_iter().chain(foreign)
            {
                found.extend(overlap(h, lock, before, next));
                found.extend(token(h, lock, before, next));
            }
        }
    }
    found.extend(never_had(h, members, &waits));
    found
}

fn waits(h: &History) -> Vec<Wait<'_>> {
    let mut waits: Vec<Wait<'_>> = Vec::new();
    let mut places = BTreeMap::new();
    let mut trusted: BTreeMap<Incarnation, Time> = BTreeMap::new();
    for f in &h.facts {
        let Some(by) = f.life else { continue };
        let open = |w: &&mut Wait<'_>| w.by == by && w.had_until == FOREVER;
        // Looked at before anything that happens now: what it could trust until then.
        if let Some(until) = trusted.get(&by).filter(|t| **t <= f.at) {
            let open = waits.iter_mut().filter(open);
            open.for_each(|w| w.trusted_until = w.trusted_until.min(*until));
        }
        match &f.what {
            EventKind::Uses(call) if matches!(call.asked, Asked::Lock { .. }) => {
                places.insert(call.op, waits.len());
                let (had_until, trusted_until) = (Time::ZERO, FOREVER);
                waits.push(Wait {
                    by,
                    call,
                    begun: f.at,
                    ended: None,
                    had_until,
                    trusted_until,
                    paused: false,
                });
            }
            EventKind::Used(op, UseEnd::Locked(how)) => {
                if let Some(i) = places.get(op) {
                    waits[*i].ended = Some((f.at, how));
                    waits[*i].had_until = if how.is_ok() { FOREVER } else { Time::ZERO };
                }
            }
            EventKind::GivesBack(op) | EventKind::LockLost(op, _) => {
                if let Some(i) = places.get(op) {
                    waits[*i].had_until = waits[*i].had_until.min(f.at);
                }
            }
            EventKind::Died { .. } | EventKind::Left { .. } => {
                waits.iter_mut().filter(open).for_each(|w| w.had_until = f.at);
            }
            EventKind::Trace(Trace::Primary {
                primary_status: PrimaryStatus::Yes, lasts, ..
            }) => {
                let until = trusted.entry(by).or_default();
                *until = (*until).max(f.at + *lasts);
                // Renewed in the last moment, by its own clock.
                let in_time = |w: &&mut Wait<'_>| f.at.since(w.trusted_until) <= AT_ONCE;
                waits
                    .iter_mut()
                    .filter(open)
                    .filter(in_time)
                    .for_each(|w| w.trusted_until = FOREVER);
            }
            EventKind::Trace(Trace::Primary { primary_status: PrimaryStatus::No, .. }) => {
                trusted.insert(by, f.at);
            }
            _ => {}
        }
    }
    let faults = Faults::of(h);
    for w in &mut waits {
        // Of who says nothing any more.
        let last = trusted.get(&w.by).copied().unwrap_or(FOREVER);
        if w.had_until > last && w.ended.is_some() {
            w.trusted_until = w.trusted_until.min(last);
        }
        let late = |s: &Span| s.from <= w.had_until && s.to >= w.trusted_until;
        let stopped = faults
            .spans()
            .iter()
            .any(|s| s.of == Some(w.by) && matches!(s.kind, Kind::Frozen | Kind::Slow) && late(s));
        w.paused = stopped || !slowest(h, w.by).is_zero();
    }
    waits
}

/// K1: who can no longer trust its view is told so at once, whether or not another one takes the lock.
fn outlives_trust(h: &History, w: &Wait<'_>) -> Option<Violation> {
    let until = w.had_until.min(h.facts.last()?.at);
    let told = until.since(w.trusted_until) <= AT_ONCE;
    tally::violates("K1", told, (w.paused && !told).then_some(Limit::PausedProcess)).then(|| {
        let (who, lock) = (h.name(w.by), &w.call.object);
        let text = format!("{who} has {lock} until {until}, trusted until {}", w.trusted_until);
        Violation::new("K1", text)
    })
}

/// K1: holds of one lock do not overlap.
fn overlap(h: &History, lock: &str, before: &Hold<'_>, next: &Hold<'_>) -> Option<Violation> {
    let (a, b) = (before.wait, next.wait);
    let exclusive = a.had_until <= next.from;
    let unaware = !exclusive && a.paused && a.trusted_until <= next.from;
    let limit = (before.chain != next.chain).then_some(Limit::QuorumRestart);
    tally::violates("K1", exclusive, limit.or(unaware.then_some(Limit::PausedProcess))).then(|| {
        let (first, second, from) = (h.name(a.by), h.name(b.by), next.from);
        let text = format!("{second} has {lock} from {from} on, and {first} until {}", a.had_until);
        Violation::new("K1", text)
    })
}

/// K2: each grant has a higher token than the one before it.
fn token(h: &History, lock: &str, before: &Hold<'_>, next: &Hold<'_>) -> Option<Violation> {
    let limit = (before.chain != next.chain).then_some(Limit::FencingTokenReset);
    tally::violates("K2", next.token > before.token, limit).then(|| {
        let (a, b) = (h.name(before.wait.by), h.name(next.wait.by));
        let (before, next) = (before.token, next.token);
        let text = format!("{b} has {lock} with token {next:#x}, after {a} with {before:#x}");
        Violation::new("K2", text)
    })
}

/// K4: no wait lasts longer than its time, unless its process does not run. An attempt that is not to
/// wait may take ten seconds to ask.
fn late(h: &History, waits: &[Wait<'_>]) -> Vec<Violation> {
    const ASKING: rgroups_core::Duration = rgroups_core::Duration::from_secs(10);
    let timeouts = Timeouts::of(h);
    let within = |w: &Wait<'_>| if w.call.within.is_zero() { ASKING } else { w.call.within };
    let late = waits
        .iter()
        .filter(|w| timeouts.is_late("K4", w.by, (w.begun, w.ended.map(|(at, _)| at)), within(w)));
    late.map(|w| {
        let (who, within) = (h.name(w.by), within(w));
        let text = format!("{who} waits for {} for longer than {within:?}", w.call.object);
        Violation::new("K4", text)
    })
    .collect()
}

/// K3: when all is well again, a member of the primary view gets what it waits for.
fn never_had(h: &History, members: u64, waits: &[Wait<'_>]) -> Vec<Violation> {
    let availability = Availability::of(h, members);
    let refused = waits.iter().filter_map(|w| {
        let (_, result) = w.ended?;
        availability.violates("K3", w.begun, result.is_ok()).then_some((w, result))
    });
    refused
        .map(|(w, why)| {
            let text = format!("{} could not have {}: {why:?}", h.name(w.by), w.call.object);
            Violation::new("K3", text)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;
    use crate::history::Phase;
    use rgroups_core::services::lock::LockLoss;
    use rgroups_core::{Duration, OpId, ViewId};

    fn begin(h: &mut History, by: Incarnation, n: u64) {
        let asked = Asked::Lock { hold: Duration::from_secs(1) };
        let within = Duration::from_secs(1);
        push(h, by, EventKind::Uses(ObjectCall { op: OpId(n), object: "l".into(), asked, within }));
    }

    fn end(h: &mut History, by: Incarnation, n: u64, how: Result<u64, LockFailure>) {
        push(h, by, EventKind::Used(OpId(n), UseEnd::Locked(how)));
    }

    fn trusts(h: &mut History, by: Incarnation, lasts: u64) {
        let (view, lasts) = (ViewId { id: 3, creator: id(A) }, Duration::from_millis(lasts));
        push(
            h,
            by,
            EventKind::Trace(Trace::Primary { view, primary_status: PrimaryStatus::Yes, lasts }),
        );
    }

    fn had(h: &mut History, by: Incarnation, n: u64, token: u64) {
        begin(h, by, n);
        end(h, by, n, Ok(token));
    }

    #[test]
    fn a_lock_that_two_have_at_a_time_breaks_k1() {
        let mut h = together();
        had(&mut h, A, 1, 1);
        had(&mut h, B, 2, 2);
        assert_eq!(names(&check(&h, 3)), ["K1"]);
    }

    #[test]
    fn who_gave_it_back_or_lost_it_or_died_or_can_trust_nothing_does_not_have_it() {
        let ends: [fn(&mut History); 4] = [
            |h| push(h, A, EventKind::GivesBack(OpId(1))),
            |h| push(h, A, EventKind::LockLost(OpId(1), LockLoss::NotPrimary)),
            |h| push(h, A, EventKind::Died { power_off: false }),
            |h| {
                push(h, A, EventKind::Frozen(true));
                (0..9).for_each(|_| push(h, B, EventKind::Livelock));
            },
        ];
        for end in ends {
            let mut h = together();
            trusts(&mut h, A, 8);
            had(&mut h, A, 1, 1);
            end(&mut h);
            had(&mut h, B, 2, 2);
            assert_eq!(check(&h, 3), []);
        }
    }

    #[test]
    fn who_runs_and_is_not_told_that_its_lease_is_over_breaks_k1() {
        let mut h = together();
        trusts(&mut h, A, 8);
        had(&mut h, A, 1, 1);
        (0..9).for_each(|_| push(&mut h, B, EventKind::Livelock));
        had(&mut h, B, 2, 2);
        assert_eq!(names(&check(&h, 3)), ["K1"]);
    }

    #[test]
    fn a_token_that_does_not_grow_breaks_k2() {
        let mut h = together();
        had(&mut h, A, 1, 7);
        push(&mut h, A, EventKind::GivesBack(OpId(1)));
        had(&mut h, B, 2, 7);
        assert_eq!(names(&check(&h, 3)), ["K2"]);
    }

    #[test]
    fn a_lock_that_nobody_gets_at_rest_breaks_k3() {
        for has_majority in [true, false] {
            let mut h = together();
            for life in [A, C].into_iter().filter(|_| !has_majority) {
                push(&mut h, life, EventKind::Died { power_off: false });
            }
            phase(&mut h, Phase::Converged);
            begin(&mut h, B, 1);
            end(&mut h, B, 1, Err(LockFailure::TimedOut));
            phase(&mut h, Phase::AtRest);
            assert_eq!(names(&check(&h, 3)), if has_majority { vec!["K3"] } else { vec![] });
        }
    }

    #[test]
    fn a_wait_that_outlives_its_time_breaks_k4() {
        let mut h = together();
        begin(&mut h, A, 1);
        let late = now(&h) + Duration::from_secs(2);
        let end = EventKind::Used(OpId(1), UseEnd::Locked(Err(LockFailure::TimedOut)));
        push_at(&mut h, late, Some(A), end);
        assert_eq!(names(&check(&h, 3)), ["K4"]);
    }
}
