//! Checks how views affect credit accounts.
//!
//! Both ends of a new account start with the maximum credit, and a send stops waiting for a member
//! that has departed.

use super::super::{Invariant, Violation, tally};
use super::meter::{FlowControlTraffic, cost_between};
use super::send_costs::account_begins;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::{Duration, Pool, Uuid, View};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// The time after a view change within which a wait for a departed member must end.
const UNBLOCK_BOUND: Duration = Duration::from_millis(100);

pub(super) fn check(h: &History, meter: &FlowControlTraffic<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for incarnation in h.all_incarnations() {
        let views = h.views_of(incarnation);
        let mut before: Option<&Arc<View>> = None;
        for (n, (at, v)) in views.iter().enumerate() {
            let until = views.get(n + 1).map_or(h.entries.len(), |(next, _)| *next);
            let new: Vec<Uuid> = v
                .members
                .iter()
                .copied()
                .filter(|m| account_begins(before.map(|b| &**b), v, h.id(incarnation), *m))
                .collect();
            found.extend(new_accounts(h, meter, incarnation, *at..until, &new));
            for removed in before.into_iter().flat_map(|b| b.without(v)) {
                found.extend(sends_to_removed_member_end(h, incarnation, *at, removed));
            }
            before = Some(v);
        }
    }
    found
}

/// Checks that the first sample of each pool in a view shows the accounts with the `new` peers as
/// having full credit, except for the traffic since the view was installed. `view` is the range of
/// `History::entries` during which the view was current.
fn new_accounts(
    h: &History,
    meter: &FlowControlTraffic<'_>,
    incarnation: Incarnation,
    view: Range<usize>,
    new: &[Uuid],
) -> Vec<Violation> {
    let mut found = Vec::new();
    for pool in [Pool::Multicast, Pool::Unicast] {
        let samples = h.entries[view.clone()]
            .iter()
            .enumerate()
            .filter(|(_, f)| f.incarnation == Some(incarnation));
        let first = samples.into_iter().find_map(|(i, f)| match &f.event {
            EventKind::Credits(p, list) if *p == pool => Some((view.start + i, list)),
            _ => None,
        });
        let Some((sampled, list)) = first else { continue };
        for a in list.iter().filter(|a| new.contains(&a.peer)) {
            found.extend(new_account(h, meter, incarnation, pool, a, view.start..sampled));
        }
    }
    found
}

/// Checks one new account against the traffic between the view and the sample (`since`).
fn new_account(
    h: &History,
    meter: &FlowControlTraffic<'_>,
    incarnation: Incarnation,
    pool: Pool,
    a: &CreditAccount,
    since: Range<usize>,
) -> Option<Violation> {
    let (begun, sampled) = (h.entries[since.start].at, h.entries[since.end].at);
    let used = cost_between(meter.sent(pool, incarnation, a.peer), begun, sampled);
    let received = cost_between(meter.counted(pool, a.peer, incarnation), begun, sampled);
    tally::checked(Invariant::AccountLifecycle, 1);
    let counted = a.unconsumed + a.ungranted;
    let text = if a.balance + used < a.max {
        format!("balance {} of {}, but only {used} bytes were sent since", a.balance, a.max)
    } else if counted > received {
        format!("{counted} bytes counted, but only {received} arrived since")
    } else {
        return None;
    };
    let (name, with) = (h.name(incarnation), h.name_of(a.peer));
    let text = format!("account of {name} for {with} ({pool:?}), opened at {begun}: {text}");
    Some(Violation::new(Invariant::AccountLifecycle, text))
}

/// Checks that the view that removes a member also ends the pending unicasts to it.
fn sends_to_removed_member_end(
    h: &History,
    incarnation: Incarnation,
    at: usize,
    removed: Uuid,
) -> Vec<Violation> {
    let is_for = |m: MessageId| h.message(m).to.as_deref() == Some(&[removed]);
    let mut open = BTreeSet::new();
    let began = h.entries[at].at;
    for (i, f) in h.entries_of(incarnation) {
        match &f.event {
            EventKind::Sent(m) if i < at && is_for(*m) => {
                tally::checked(Invariant::AccountLifecycle, 1);
                open.insert(*m);
            }
            EventKind::Resolved(m, _) if f.at <= began + UNBLOCK_BOUND => {
                open.remove(m);
            }
            EventKind::Died { .. } | EventKind::Left { .. } | EventKind::Paused(true)
                if f.at <= began + UNBLOCK_BOUND =>
            {
                open.clear();
            }
            _ => {}
        }
    }
    let late = open.into_iter().map(|m| {
        let (name, removed) = (h.name(incarnation), h.name_of(removed));
        let text = format!("#{} of {name} still waits for {removed}, removed at {began}", m.0);
        Violation::new(Invariant::AccountLifecycle, text)
    });
    late.collect()
}
