//! Checks flow control: credit stays within its bounds, and so does the data queued at a receiver.
//!
//! The checks compare samples of the accounts with the traffic that passed flow control, and allow
//! for the traffic that bypassed it with the `NO_FC` flag.

mod conservation;
mod grants;
mod meter;
mod send_costs;
#[cfg(test)]
mod tests;
mod view_changes;

use super::{Conditions, Invariant, Violation, exclusions, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry, Phase};
use conservation::AccountEnds;
use grants::Grants;
use meter::FlowControlTraffic;
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::{Pool, Time, Uuid, View};
use send_costs::SendCosts;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Checks that:
/// - Balances and unread bytes are bounded, and new accounts are full.
/// - Only application messages use credit, and each grant is applied at most once.
/// - At rest, no credit is duplicated or lost, and only members have accounts.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = Vec::new();
    for f in &h.entries {
        if let (Some(incarnation), EventKind::Credits(pool, accounts)) = (f.incarnation, &f.event) {
            found.extend(within_bounds(h, c, incarnation, *pool, accounts, f.at));
        }
    }
    found.extend(receiver_memory(h, c));
    let meter = FlowControlTraffic::new(h);
    found.extend(meter.protocol_traffic());
    let (grants, unpaired) = grants::match_grants(h);
    found.extend(unpaired);
    found.extend(grants::from_non_members(h));
    found.extend(view_changes::check(h, &meter));
    if let Some(at_rest_index) = h.phase(Phase::AtRest) {
        found.extend(at_rest(h, &SendCosts::new(h, c), &meter, &grants, at_rest_index));
    }
    found
}

/// [`Invariant::CreditBounds`]: the balance of each account stays within its bounds.
fn within_bounds(
    h: &History,
    c: &Conditions,
    incarnation: Incarnation,
    pool: Pool,
    accounts: &[CreditAccount],
    at: Time,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for a in accounts {
        // `shown` is the balance minus the cost of the first message in each blocked queue. There
        // are two queues (regular and out-of-band), so it can be negative by two messages.
        let lowest = -2 * i64::try_from(c.largest_message.max(a.max)).unwrap_or(i64::MAX / 2);
        let too_much = a.balance > a.max || a.shown > a.balance as i64;
        if tally::violates(Invariant::CreditBounds, !too_much && a.shown >= lowest, None) {
            let (name, peer) = (h.name(incarnation), h.name_of(a.peer));
            let text = format!(
                "account of {name} for {peer} ({pool:?}) is out of bounds at {at}: \
                 balance {}, shown {}, max {}",
                a.balance, a.shown, a.max
            );
            found.push(Violation::new(Invariant::CreditBounds, text));
        }
    }
    found
}

/// [`Invariant::ReceiverMemory`]: the bytes from one sender that the application has not read are
/// bounded by the credit of both pools plus one message in each.
///
/// The bound is doubled because a sender can exceed its credit in two cases:
/// - In the first view that contains both members, the sender may already have sent data before the
///   joining member installed that view.
/// - An application cannot read while it waits for one of its own operations, such as a blocked
///   send. To avoid a deadlock, its stack then grants credit for messages that are still unread.
fn receiver_memory(h: &History, c: &Conditions) -> Vec<Violation> {
    const POOLS: u64 = 2;
    let limit = |from| POOLS * 2 * (c.max_credits + c.largest_message) + h.no_fc_bytes(from);
    let samples = exclusions::unread(h).into_iter();
    let over = samples.filter(|(.., from, bytes, exempt)| {
        tally::violates(Invariant::ReceiverMemory, *bytes <= limit(*from), *exempt)
    });
    over.map(|(i, incarnation, from, bytes, _)| {
        let limit = limit(from);
        let (name, from, at) = (h.name(incarnation), h.name_of(from), h.entries[i].at);
        let text = format!("{name} at {at}: {bytes} unread bytes from {from}, limit {limit}");
        Violation::new(Invariant::ReceiverMemory, text)
    })
    .collect()
}

/// Checks the first sample that each member takes at rest for duplicated credit, wrong accounts,
/// lost credit and credit used by protocol messages.
fn at_rest(
    h: &History,
    send_costs: &SendCosts<'_>,
    meter: &FlowControlTraffic<'_>,
    grants: &Grants,
    at_rest_index: usize,
) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut accounts: BTreeMap<(Pool, Incarnation, Incarnation), CreditAccount> = BTreeMap::new();
    let mut sampled: BTreeSet<(Pool, Incarnation)> = BTreeSet::new();
    for HistoryEntry { incarnation, event, .. } in &h.entries[at_rest_index..] {
        let (Some(incarnation), EventKind::Credits(pool, list)) = (incarnation, event) else {
            continue;
        };
        if !sampled.insert((*pool, *incarnation)) {
            continue;
        }
        let view = h
            .views_of(*incarnation)
            .into_iter()
            .rev()
            .find(|(i, _)| *i < at_rest_index)
            .map(|(_, v)| v);
        found.extend(accounts_match_view(h, *incarnation, *pool, list, view));
        for a in list {
            if let Some(peer) = h.incarnation_of(a.peer) {
                accounts.insert((*pool, *incarnation, peer), *a);
            }
        }
    }
    for ((pool, sender, receiver), at_sender) in &accounts {
        let (pool, sender, receiver) = (*pool, *sender, *receiver);
        let Some(at_receiver) = accounts.get(&(pool, receiver, sender)) else { continue };
        let pair = AccountEnds { pool, sender, receiver, at_sender, at_receiver };
        found.extend(conservation::check(h, send_costs, meter, grants, &pair, at_rest_index));
    }
    found
}

/// [`Invariant::MemberAccounts`]: a member has accounts for exactly the members of its view.
fn accounts_match_view(
    h: &History,
    incarnation: Incarnation,
    pool: Pool,
    list: &[CreditAccount],
    view: Option<Arc<View>>,
) -> Option<Violation> {
    let view = view?;
    let actual: BTreeSet<Uuid> = list.iter().map(|a| a.peer).collect();
    let expected: BTreeSet<Uuid> = view.members.iter().copied().collect();
    tally::violates(Invariant::MemberAccounts, actual == expected, None).then(|| {
        let text = format!(
            "{} keeps {pool:?} accounts for {}, but the members are {}",
            h.name(incarnation),
            crate::transcript::names(&Vec::from_iter(actual), h),
            crate::transcript::names(&view.members, h)
        );
        Violation::new(Invariant::MemberAccounts, text)
    })
}
