//! Checks distributed locks: mutual exclusion, fencing tokens, availability and timeouts
//! (invariants K1 to K4).
//!
//! The checks apply to stacks with the PRIMARY protocol, in which each primary view succeeds the
//! previous one, so that they form one chain. If a quorum of restarted processes begins a new
//! chain, mutual exclusion (K1) and increasing fencing tokens (K2) hold only within each chain.
//!
//! A member holds a lock from the grant until it releases the lock, is notified of its loss, or
//! ends. A member may treat its view as primary only for a limited, renewable time: its *lease*. A
//! process that was paused or slow loses the lock when that lease expires, although it learns of
//! the loss later.
//!
//! A *primary* view is the one that the PRIMARY protocol allows to make progress during a
//! partition, by default the majority. `Trace::Primary` with status `Yes` renews the lease for the
//! duration `lasts`. `Availability` requires success once the group has converged after the last
//! fault, unless no primary view can form. `within` is an attempt's timeout.
//!
//! The input is a `History`, the event log of a simulated run. An *incarnation* is one lifetime of
//! a member's process. `Faults` lists the periods of the injected faults.
//! `tally::violates(id, holds, exemption)` counts one check of invariant `id`, and returns true if
//! `holds` is false and no `Exemption` (documented exception) applies.

use super::faults::{FaultKind, FaultSpan, Faults, max_processing_delay};
use super::objects::{Availability, Timeouts};
use super::primary::Chains;
use super::{Exemption, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, ObjectOperation, ObjectRequest, ObjectResult};
use rgroups_core::services::lock::LockFailure;
use rgroups_core::{Duration, PrimaryStatus, Time, Trace};
use std::collections::BTreeMap;

/// An upper bound on the clock drift during one lease.
const DRIFT_TOLERANCE: Duration = Duration::from_millis(100);
const FOREVER: Time = Time(u64::MAX);

/// An attempt to acquire a lock.
struct LockAttempt<'a> {
    /// The member that made the attempt.
    by: Incarnation,
    call: &'a ObjectOperation,
    begun: Time,
    /// The time at which the attempt ended, and the fencing token or the failure.
    ended: Option<(Time, &'a Result<u64, LockFailure>)>,
    /// The time until which the lock was held, if it was acquired.
    held_until: Time,
    /// The time at which the holder's lease expired, if that happened while the lock was held.
    lease_end: Time,
    /// Whether the process was paused or slow when the lease expired.
    paused: bool,
}

/// A lock that was granted.
struct LockGrant<'a> {
    /// The time of the grant.
    from: Time,
    token: u64,
    /// The chain of primary views that the holder was in at the grant.
    chain: Option<usize>,
    attempt: &'a LockAttempt<'a>,
}

/// Checks mutual exclusion (K1), increasing fencing tokens (K2), availability once faults have
/// ended and the group has converged (K3), and timeouts (K4).
#[must_use]
pub fn check(h: &History, members: u64) -> Vec<Violation> {
    let attempts = attempts(h);
    if attempts.is_empty() {
        return Vec::new();
    }
    let mut found = timeout_violations(h, &attempts);
    let chains = Chains::of(h);
    let mut grants: BTreeMap<&str, Vec<LockGrant<'_>>> = BTreeMap::new();
    for attempt in &attempts {
        if let Some((from, Ok(token))) = attempt.ended {
            found.extend(outlives_lease(h, attempt));
            let hold =
                LockGrant { from, token: *token, chain: chains.at(attempt.by, from), attempt };
            grants.entry(&attempt.call.object).or_default().push(hold);
        }
    }
    for (lock, grants) in &mut grants {
        grants.sort_by_key(|hold| (hold.from, hold.token));
        for (i, next) in grants.iter().enumerate() {
            // The previous grant, and the previous one in the same chain.
            let earlier = || grants[..i].iter().rev();
            let other_chain = earlier().next().filter(|hold| hold.chain != next.chain);
            for before in
                earlier().find(|hold| hold.chain == next.chain).into_iter().chain(other_chain)
            {
                found.extend(overlap(h, lock, before, next));
                found.extend(token(h, lock, before, next));
            }
        }
    }
    found.extend(unavailable(h, members, &attempts));
    found
}

fn attempts(h: &History) -> Vec<LockAttempt<'_>> {
    let mut attempts: Vec<LockAttempt<'_>> = Vec::new();
    let mut index_by_op = BTreeMap::new();
    let mut lease_ends: BTreeMap<Incarnation, Time> = BTreeMap::new();
    for f in &h.entries {
        let Some(by) = f.incarnation else { continue };
        let open = |lock_attempt: &&mut LockAttempt<'_>| {
            lock_attempt.by == by && lock_attempt.held_until == FOREVER
        };
        // Apply a lease that has expired before processing the current history entry.
        if let Some(until) = lease_ends.get(&by).filter(|t| **t <= f.at) {
            let open = attempts.iter_mut().filter(open);
            open.for_each(|lock_attempt| {
                lock_attempt.lease_end = lock_attempt.lease_end.min(*until)
            });
        }
        match &f.event {
            EventKind::ObjectOpStarted(call)
                if matches!(call.request, ObjectRequest::Lock { .. }) =>
            {
                index_by_op.insert(call.op, attempts.len());
                let (held_until, lease_end) = (Time::ZERO, FOREVER);
                attempts.push(LockAttempt {
                    by,
                    call,
                    begun: f.at,
                    ended: None,
                    held_until,
                    lease_end,
                    paused: false,
                });
            }
            EventKind::ObjectOpEnded(op, ObjectResult::Locked(outcome)) => {
                if let Some(i) = index_by_op.get(op) {
                    attempts[*i].ended = Some((f.at, outcome));
                    attempts[*i].held_until = if outcome.is_ok() { FOREVER } else { Time::ZERO };
                }
            }
            EventKind::LockReleased(op) | EventKind::LockLost(op, _) => {
                if let Some(i) = index_by_op.get(op) {
                    attempts[*i].held_until = attempts[*i].held_until.min(f.at);
                }
            }
            EventKind::Died { .. } | EventKind::Left { .. } => {
                attempts
                    .iter_mut()
                    .filter(open)
                    .for_each(|lock_attempt| lock_attempt.held_until = f.at);
            }
            EventKind::Trace(Trace::Primary {
                primary_status: PrimaryStatus::Yes, lasts, ..
            }) => {
                let until = lease_ends.entry(by).or_default();
                *until = (*until).max(f.at + *lasts);
                // A renewal that is late by no more than the clock drift was in time according to
                // the member's own clock, so the lease does not count as expired.
                let in_time = |lock_attempt: &&mut LockAttempt<'_>| {
                    f.at.since(lock_attempt.lease_end) <= DRIFT_TOLERANCE
                };
                attempts
                    .iter_mut()
                    .filter(open)
                    .filter(in_time)
                    .for_each(|lock_attempt| lock_attempt.lease_end = FOREVER);
            }
            EventKind::Trace(Trace::Primary { primary_status: PrimaryStatus::No, .. }) => {
                lease_ends.insert(by, f.at);
            }
            _ => {}
        }
    }
    let faults = Faults::of(h);
    for lock_attempt in &mut attempts {
        // The loop above notices an expired lease only at the member's next history entry. Apply
        // the expiry here for a member that has no further history entries.
        let last = lease_ends.get(&lock_attempt.by).copied().unwrap_or(FOREVER);
        if lock_attempt.held_until > last && lock_attempt.ended.is_some() {
            lock_attempt.lease_end = lock_attempt.lease_end.min(last);
        }
        let late =
            |s: &FaultSpan| s.from <= lock_attempt.held_until && s.to >= lock_attempt.lease_end;
        let stopped = faults.spans().iter().any(|s| {
            s.of == Some(lock_attempt.by)
                && matches!(s.kind, FaultKind::Paused | FaultKind::Slow)
                && late(s)
        });
        lock_attempt.paused = stopped || !max_processing_delay(h, lock_attempt.by).is_zero();
    }
    attempts
}

/// K1: a holder whose lease has expired is notified at once, whether or not another member acquires
/// the lock.
fn outlives_lease(h: &History, lock_attempt: &LockAttempt<'_>) -> Option<Violation> {
    let until = lock_attempt.held_until.min(h.entries.last()?.at);
    let notified = until.since(lock_attempt.lease_end) <= DRIFT_TOLERANCE;
    tally::violates(
        "K1",
        notified,
        (lock_attempt.paused && !notified).then_some(Exemption::PausedProcess),
    )
    .then(|| {
        let (name, lock) = (h.name(lock_attempt.by), &lock_attempt.call.object);
        let text = format!(
            "{name} held {lock} until {until}, but its lease ended at {}",
            lock_attempt.lease_end
        );
        Violation::new("K1", text)
    })
}

/// K1: holds of one lock do not overlap.
fn overlap(
    h: &History,
    lock: &str,
    before: &LockGrant<'_>,
    next: &LockGrant<'_>,
) -> Option<Violation> {
    let (a, b) = (before.attempt, next.attempt);
    let exclusive = a.held_until <= next.from;
    // A paused holder whose lease expired before the next grant could not notice the loss in time.
    let expired_while_paused = !exclusive && a.paused && a.lease_end <= next.from;
    let exemption = (before.chain != next.chain).then_some(Exemption::QuorumRestart);
    tally::violates(
        "K1",
        exclusive,
        exemption.or(expired_while_paused.then_some(Exemption::PausedProcess)),
    )
    .then(|| {
        let (first, second, from) = (h.name(a.by), h.name(b.by), next.from);
        let text = format!(
            "{second} acquired {lock} at {from}, but {first} held it until {}",
            a.held_until
        );
        Violation::new("K1", text)
    })
}

/// K2: each grant has a higher fencing token than the previous one.
fn token(
    h: &History,
    lock: &str,
    before: &LockGrant<'_>,
    next: &LockGrant<'_>,
) -> Option<Violation> {
    let exemption = (before.chain != next.chain).then_some(Exemption::FencingTokenReset);
    tally::violates("K2", next.token > before.token, exemption).then(|| {
        let (a, b) = (h.name(before.attempt.by), h.name(next.attempt.by));
        let (before, next) = (before.token, next.token);
        let text = format!("{b} acquired {lock} with token {next:#x} after {a} with {before:#x}");
        Violation::new("K2", text)
    })
}

/// K4: an attempt ends by its timeout, unless its process is paused. An attempt with a zero timeout
/// does not wait for the lock, but may wait up to ten seconds for the response to its request.
fn timeout_violations(h: &History, attempts: &[LockAttempt<'_>]) -> Vec<Violation> {
    const TRY_LOCK_TIMEOUT: rgroups_core::Duration = rgroups_core::Duration::from_secs(10);
    let timeouts = Timeouts::of(h);
    let within = |lock_attempt: &LockAttempt<'_>| {
        if lock_attempt.call.within.is_zero() { TRY_LOCK_TIMEOUT } else { lock_attempt.call.within }
    };
    let overdue = attempts.iter().filter(|lock_attempt| {
        timeouts.is_late(
            "K4",
            lock_attempt.by,
            (lock_attempt.begun, lock_attempt.ended.map(|(at, _)| at)),
            within(lock_attempt),
        )
    });
    overdue
        .map(|lock_attempt| {
            let (name, within) = (h.name(lock_attempt.by), within(lock_attempt));
            let text = format!(
                "{name} exceeded the timeout of {within:?} on lock {}",
                lock_attempt.call.object
            );
            Violation::new("K4", text)
        })
        .collect()
}

/// K3: after convergence, a member of the primary view acquires every lock that it waits for.
fn unavailable(h: &History, members: u64, attempts: &[LockAttempt<'_>]) -> Vec<Violation> {
    let availability = Availability::of(h, members);
    let refused = attempts.iter().filter_map(|lock_attempt| {
        let (_, result) = lock_attempt.ended?;
        availability
            .violates("K3", lock_attempt.begun, result.is_ok())
            .then_some((lock_attempt, result))
    });
    refused
        .map(|(lock_attempt, why)| {
            let text = format!(
                "{} failed to acquire lock {}: {why:?}",
                h.name(lock_attempt.by),
                lock_attempt.call.object
            );
            Violation::new("K3", text)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::Phase;
    use rgroups_core::services::lock::LockLoss;
    use rgroups_core::{Duration, OpId, ViewId};

    fn begin(h: &mut History, by: Incarnation, n: u64) {
        let request = ObjectRequest::Lock { hold: Duration::from_secs(1) };
        let within = Duration::from_secs(1);
        push(
            h,
            by,
            EventKind::ObjectOpStarted(ObjectOperation {
                op: OpId(n),
                object: "l".into(),
                request,
                within,
            }),
        );
    }

    fn end(h: &mut History, by: Incarnation, n: u64, outcome: Result<u64, LockFailure>) {
        push(h, by, EventKind::ObjectOpEnded(OpId(n), ObjectResult::Locked(outcome)));
    }

    fn grant_lease(h: &mut History, by: Incarnation, lasts: u64) {
        let (view, lasts) = (ViewId { id: 3, creator: id(A) }, Duration::from_millis(lasts));
        push(
            h,
            by,
            EventKind::Trace(Trace::Primary { view, primary_status: PrimaryStatus::Yes, lasts }),
        );
    }

    fn acquire(h: &mut History, by: Incarnation, n: u64, token: u64) {
        begin(h, by, n);
        end(h, by, n, Ok(token));
    }

    #[test]
    fn two_lock_holders_violate_k1() {
        let mut h = three_members_in_one_view();
        acquire(&mut h, A, 1, 1);
        acquire(&mut h, B, 2, 2);
        assert_eq!(names(&check(&h, 3)), ["K1"]);
    }

    #[test]
    fn release_loss_crash_and_lease_expiry_end_a_hold() {
        let ends: [fn(&mut History); 4] = [
            |h| push(h, A, EventKind::LockReleased(OpId(1))),
            |h| push(h, A, EventKind::LockLost(OpId(1), LockLoss::NotPrimary)),
            |h| push(h, A, EventKind::Died { power_off: false }),
            |h| {
                push(h, A, EventKind::Paused(true));
                (0..9).for_each(|_| push(h, B, EventKind::Livelock));
            },
        ];
        for end in ends {
            let mut h = three_members_in_one_view();
            grant_lease(&mut h, A, 8);
            acquire(&mut h, A, 1, 1);
            end(&mut h);
            acquire(&mut h, B, 2, 2);
            assert_eq!(check(&h, 3), []);
        }
    }

    #[test]
    fn unreported_lease_expiry_violates_k1() {
        let mut h = three_members_in_one_view();
        grant_lease(&mut h, A, 8);
        acquire(&mut h, A, 1, 1);
        (0..9).for_each(|_| push(&mut h, B, EventKind::Livelock));
        acquire(&mut h, B, 2, 2);
        assert_eq!(names(&check(&h, 3)), ["K1"]);
    }

    #[test]
    fn repeated_fencing_token_violates_k2() {
        let mut h = three_members_in_one_view();
        acquire(&mut h, A, 1, 7);
        push(&mut h, A, EventKind::LockReleased(OpId(1)));
        acquire(&mut h, B, 2, 7);
        assert_eq!(names(&check(&h, 3)), ["K2"]);
    }

    #[test]
    fn unavailable_lock_at_rest_violates_k3() {
        for has_majority in [true, false] {
            let mut h = three_members_in_one_view();
            for incarnation in [A, C].into_iter().filter(|_| !has_majority) {
                push(&mut h, incarnation, EventKind::Died { power_off: false });
            }
            phase(&mut h, Phase::Converged);
            begin(&mut h, B, 1);
            end(&mut h, B, 1, Err(LockFailure::TimedOut));
            phase(&mut h, Phase::AtRest);
            assert_eq!(names(&check(&h, 3)), if has_majority { vec!["K3"] } else { vec![] });
        }
    }

    #[test]
    fn late_lock_timeout_violates_k4() {
        let mut h = three_members_in_one_view();
        begin(&mut h, A, 1);
        let late = now(&h) + Duration::from_secs(2);
        let end =
            EventKind::ObjectOpEnded(OpId(1), ObjectResult::Locked(Err(LockFailure::TimedOut)));
        push_at(&mut h, late, Some(A), end);
        assert_eq!(names(&check(&h, 3)), ["K4"]);
    }
}
