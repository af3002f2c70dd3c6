//! Checks locks, semaphores and elections.

use super::timeline::{Event, NEVER, Operation, Timeline};
use crate::oracle::faults::FaultKind;
use crate::oracle::{Invariant, Violation, tally};
use crate::store::{Lock, StoreEvent, StoreReply, StoreRequest};
use rgroups_core::services::store::LockLoss;
use rgroups_core::{Duration, Time};

/// The time that members with a common view need to reconcile their locks after a split brain.
const RECONCILIATION: Duration = Duration::from_secs(3);

/// The time after a fault in which retransmissions and view changes may still delay messages.
const AFTERMATH: Duration = Duration::from_secs(15);

/// A *hold* lasts from a grant until its release, the notice of its loss, the end of its process or
/// the end of the last lease that the application was told, whichever is first.
struct Hold<'a> {
    op: &'a Operation<'a>,
    lock: Lock,
    token: u64,
    granted: Event<'a>,
    /// When the application released the lock or learned of its loss, or its process ended.
    given_up: Time,
    /// When its lease first ran out.
    expired: Time,
    lost: Option<(Event<'a>, LockLoss)>,
}

impl Hold<'_> {
    fn end(&self) -> Time {
        self.given_up.min(self.expired)
    }

    fn covers(&self, at: Time) -> bool {
        (self.granted.at..self.end()).contains(&at)
    }
}

pub(super) fn check(t: &Timeline<'_>, lossless: bool) -> Vec<Violation> {
    let mut holds: Vec<Hold<'_>> = t.operations.values().filter_map(|op| hold(t, op)).collect();
    holds.sort_by_key(|hold| hold.granted.index);
    let mut found = Vec::new();
    for (i, hold) in holds.iter().enumerate() {
        found.extend(outlived_lease(t, hold));
        if t.setup.quorum > 0 {
            let earlier: Vec<_> = holds[..i].iter().filter(|h| h.lock == hold.lock).collect();
            found.extend(excess_holder(t, hold, &earlier));
            found.extend(stale_token(t, hold, &earlier));
            found.extend(lossless.then(|| needless_loss(t, hold)).flatten());
        } else if lossless {
            let rivals: Vec<_> = holds.iter().filter(|h| h.lock == hold.lock).collect();
            found.extend(unreconciled(t, hold, &rivals));
            found.extend(lower_token_won(t, hold, &rivals));
        }
    }
    found
}

fn hold<'a>(t: &'a Timeline<'a>, op: &'a Operation<'a>) -> Option<Hold<'a>> {
    let StoreRequest::Acquire { lock, .. } = op.call.request else { return None };
    let (granted, StoreReply::Token(token)) = op.success()? else { return None };
    let (given_up, expired) = (t.end(granted.by), Time::ZERO);
    let mut hold = Hold { op, lock, token, granted, given_up, expired, lost: None };
    for event in t.events_of(granted.by) {
        match *event.kind {
            StoreEvent::Lease(until) if event.index < granted.index || event.at < hold.expired => {
                hold.expired = until;
            }
            StoreEvent::Released(id) if id == op.id => {
                return Some(Hold { given_up: event.at, ..hold });
            }
            StoreEvent::LockLost(id, why) if id == op.id => {
                return Some(Hold { given_up: event.at, lost: Some((*event, why)), ..hold });
            }
            _ => {}
        }
    }
    Some(hold)
}

/// [`Invariant::MutualExclusion`]: a lock is granted only under a lease, and its holder is told
/// when the lease runs out.
fn outlived_lease(t: &Timeline<'_>, hold: &Hold<'_>) -> Option<Violation> {
    let run_end = t.h.entries.last().map_or(NEVER, |f| f.at);
    let latest = t.faults.latest_allowed_end(t.h, hold.granted.by, hold.expired, Duration::ZERO);
    let holds = hold.granted.at < hold.expired && hold.given_up.min(run_end) <= latest;
    tally::violates(Invariant::MutualExclusion, holds, None).then(|| {
        let text = format!("kept {} after its lease ended at {}", hold.lock.name, hold.expired);
        t.violation(Invariant::MutualExclusion, hold.granted, &text)
    })
}

/// [`Invariant::MutualExclusion`]: a lock never has more holders than permits.
fn excess_holder(t: &Timeline<'_>, hold: &Hold<'_>, earlier: &[&Hold<'_>]) -> Option<Violation> {
    let others = earlier.iter().filter(|other| other.covers(hold.granted.at));
    let others: Vec<&str> = others.map(|other| t.h.name(other.granted.by)).collect();
    tally::violates(Invariant::MutualExclusion, others.len() < hold.lock.permits as usize, None)
        .then(|| {
            let text = format!("acquired {} while {others:?} held it", hold.lock.name);
            t.violation(Invariant::MutualExclusion, hold.granted, &text)
        })
}

/// [`Invariant::FencingOrder`]: tokens increase. Concurrent grants of a semaphore may reach their
/// applications in any order.
fn stale_token(t: &Timeline<'_>, hold: &Hold<'_>, earlier: &[&Hold<'_>]) -> Option<Violation> {
    let precedes = |h: &Hold<'_>| hold.lock.permits == 1 || h.granted.at < hold.op.started.at;
    let other =
        earlier.iter().find(|h| h.token == hold.token || h.token > hold.token && precedes(h));
    tally::checked(Invariant::FencingOrder, 1);
    other.map(|other| {
        let text = format!("got token {} of {} after {}", hold.token, hold.lock.name, other.token);
        t.violation(Invariant::FencingOrder, hold.granted, &text)
    })
}

/// Returns whether no fault other than a crash was active from `from` to `to`, or shortly before.
fn is_connected(t: &Timeline<'_>, from: Time, to: Time) -> bool {
    let mut spans = t.faults.spans().iter().filter(|span| span.kind != FaultKind::Crash);
    spans.all(|span| span.to + AFTERMATH < from || span.from > to)
}

/// [`Invariant::LockRetention`]: a holder keeps its lock while it shares its views with a quorum of
/// voters that have the state.
fn needless_loss(t: &Timeline<'_>, hold: &Hold<'_>) -> Option<Violation> {
    let (by, to) = (hold.granted.by, hold.given_up);
    // Only the last lease period can have caused an expiry.
    let from = Time(to.0.saturating_sub(t.setup.lease.as_nanos() as u64 * 11 / 10));
    let from = from.min(hold.granted.at);
    let is_present = |member| {
        let views = t.views_in(member, from..=to);
        let has_holder = views.iter().all(|view| view.contains(t.h.id(by)));
        let id = t.h.id(member);
        has_holder && t.views_in(by, from..=to).iter().all(|view| view.contains(id))
    };
    let is_steady = |voter| {
        let stores = t.events_of(voter).filter(|e| matches!(e.kind, StoreEvent::Stores(_)));
        let last = stores.take_while(|e| e.at <= to).last();
        let generation = hold.op.generation();
        last.is_some_and(|e| e.at < from && t.stored_by(voter, e.index + 1) == generation)
            && t.h.departure_of(voter).is_none_or(|i| t.h.entries[i].at > to)
    };
    let steady = t.voters.keys().filter(|voter| is_present(**voter) && is_steady(**voter)).count();
    if steady < t.quorum(from..=to).1 || !is_connected(t, from, to) {
        return None;
    }
    tally::checked(Invariant::LockRetention, 1);
    let (event, why) = hold.lost.filter(|(_, why)| *why != LockLoss::Closed)?;
    let text = format!("lost {} ({why:?}) although {steady} voters had the state", hold.lock.name);
    Some(t.violation(Invariant::LockRetention, event, &text))
}

/// Returns whether both holders had the same single view with a voter from `from` to `to`, and no
/// fault was active.
fn are_together(t: &Timeline<'_>, holds: [&Hold<'_>; 2], from: Time, to: Time) -> bool {
    let [ours, theirs] = holds.map(|hold| t.views_in(hold.granted.by, from..=to));
    let ([ours], [theirs]) = (&ours[..], &theirs[..]) else { return false };
    let voters = t.voters_of(ours);
    let agrees = |voter: &_| {
        t.end(*voter) > to && t.views_in(*voter, from..=to).iter().all(|view| view.id == ours.id)
    };
    ours.id == theirs.id
        && !voters.is_empty()
        && voters.iter().all(agrees)
        && t.faults.none_in(from, to)
}

/// [`Invariant::LockReconciliation`]: once the holders of a split brain share a view, no more than
/// the permits remain.
fn unreconciled(t: &Timeline<'_>, hold: &Hold<'_>, rivals: &[&Hold<'_>]) -> Option<Violation> {
    let installed = t.views.get(&hold.granted.by)?.iter().map(|(at, _)| *at);
    let starts = installed.filter(|at| hold.covers(*at)).chain([hold.granted.at]);
    starts.into_iter().find_map(|from| {
        let to = from + RECONCILIATION;
        let remains = |rival: &&&Hold<'_>| {
            rival.covers(from) && rival.covers(to) && are_together(t, [hold, rival], from, to)
        };
        let holders = rivals.iter().filter(remains).count();
        let holds = !hold.covers(to) || holders <= hold.lock.permits as usize;
        tally::violates(Invariant::LockReconciliation, holds, None).then(|| {
            let text = format!("is one of {holders} holders of {} at {to}", hold.lock.name);
            t.violation(Invariant::LockReconciliation, hold.granted, &text)
        })
    })
}

/// [`Invariant::LockReconciliation`]: a holder is not revoked in favour of one with a lower token.
fn lower_token_won(t: &Timeline<'_>, hold: &Hold<'_>, rivals: &[&Hold<'_>]) -> Option<Violation> {
    let (lost, _) = hold.lost.filter(|(_, why)| *why == LockLoss::Revoked)?;
    let (from, to) = (lost.at, lost.at + RECONCILIATION);
    let won = |rival: &&&Hold<'_>| {
        rival.token < hold.token
            && rival.covers(from)
            && rival.covers(to)
            && are_together(t, [hold, rival], from, to)
    };
    tally::checked(Invariant::LockReconciliation, 1);
    rivals.iter().find(won).map(|winner| {
        let (name, theirs) = (hold.lock.name, winner.token);
        let text = format!("lost {name} with token {} to {theirs}", hold.token);
        t.violation(Invariant::LockReconciliation, lost, &text)
    })
}
