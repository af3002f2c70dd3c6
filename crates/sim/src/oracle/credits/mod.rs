//! E: flow control. Credits stay within their bounds, and so does what waits at a receiver.

mod epochs;
mod grants;
mod ledger;
mod meter;
mod rest;
#[cfg(test)]
mod tests;

use super::{Conditions, Violation, exclusions, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History, Phase};
use grants::Grants;
use ledger::Ledger;
use meter::Meter;
use rest::Pair;
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::{Pool, Time, Uuid, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Checks E1, E5, E7 and E9, and at rest E2 (no more credit than there is), E3, E4 (and no less) and
/// E6 (only messages of applications cost any).
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = Vec::new();
    for f in &h.facts {
        if let (Some(life), EventKind::Credits(pool, accounts)) = (f.life, &f.what) {
            found.extend(within_bounds(h, c, life, *pool, accounts, f.at));
        }
    }
    found.extend(receiver_memory(h, c));
    let meter = Meter::new(h);
    found.extend(meter.protocol_traffic());
    let (grants, unpaired) = grants::pair_up(h);
    found.extend(unpaired);
    found.extend(grants::of_strangers(h));
    found.extend(epochs::check(h, &meter));
    if let Some(rest) = h.phase(Phase::AtRest) {
        found.extend(at_rest(h, &Ledger::new(h, c), &meter, &grants, rest));
    }
    found
}

/// E1.
fn within_bounds(
    h: &History,
    c: &Conditions,
    life: Incarnation,
    pool: Pool,
    accounts: &[CreditAccount],
    at: Time,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for a in accounts {
        // A regular and an out-of-band message may wait at the head of their lines.
        let lowest = -2 * i64::try_from(c.largest_message.max(a.max)).unwrap_or(i64::MAX / 2);
        let too_much = a.balance > a.max || a.shown > a.balance as i64;
        if tally::violates("E1", !too_much && a.shown >= lowest, None) {
            let (who, peer) = (h.name(life), h.name_of(a.peer));
            let text = format!(
                "{who} for {peer} at {at} ({pool:?}): balance {}, shown {}, max {}",
                a.balance, a.shown, a.max
            );
            found.push(Violation::new("E1", text));
        }
    }
    found
}

/// E7: undelivered bytes of one sender: both pools and one message in each, and as much again in
/// the first view of a pair or while the receiver's own calls wait.
fn receiver_memory(h: &History, c: &Conditions) -> Vec<Violation> {
    const POOLS: u64 = 2;
    let limit = |from| POOLS * 2 * (c.max_credits + c.largest_message) + h.no_fc_bytes(from);
    let samples = exclusions::unread(h).into_iter();
    let over = samples
        .filter(|(.., from, bytes, exempt)| tally::violates("E7", *bytes <= limit(*from), *exempt));
    over.map(|(i, life, from, bytes, _)| {
        let limit = limit(from);
        let (who, from, at) = (h.name(life), h.name_of(from), h.facts[i].at);
        let text = format!("{who} at {at}: {bytes} unread bytes of {from}, limit {limit}");
        Violation::new("E7", text)
    })
    .collect()
}

/// E2, E3, E4 and E6, with the first sample of everybody after the start of rest.
fn at_rest(
    h: &History,
    ledger: &Ledger<'_>,
    meter: &Meter<'_>,
    grants: &Grants,
    rest: usize,
) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut accounts: BTreeMap<(Pool, Incarnation, Incarnation), CreditAccount> = BTreeMap::new();
    let mut sampled: BTreeSet<(Pool, Incarnation)> = BTreeSet::new();
    for Fact { life, what, .. } in &h.facts[rest..] {
        let (Some(life), EventKind::Credits(pool, list)) = (life, what) else { continue };
        if !sampled.insert((*pool, *life)) {
            continue;
        }
        let view = h.views_of(*life).into_iter().rev().find(|(i, _)| *i < rest).map(|(_, v)| v);
        found.extend(right_peers(h, *life, *pool, list, view));
        for a in list {
            if let Some(peer) = h.life_of(a.peer) {
                accounts.insert((*pool, *life, peer), *a);
            }
        }
    }
    for ((pool, sender, receiver), mine) in &accounts {
        let (pool, sender, receiver) = (*pool, *sender, *receiver);
        let Some(theirs) = accounts.get(&(pool, receiver, sender)) else { continue };
        let pair = Pair { pool, sender, receiver, mine, theirs };
        found.extend(rest::check(h, ledger, meter, grants, &pair, rest));
    }
    found
}

/// E3.
fn right_peers(
    h: &History,
    life: Incarnation,
    pool: Pool,
    list: &[CreditAccount],
    view: Option<Arc<View>>,
) -> Option<Violation> {
    let view = view?;
    let has: BTreeSet<Uuid> = list.iter().map(|a| a.peer).collect();
    let should: BTreeSet<Uuid> = view.members.iter().copied().collect();
    tally::violates("E3", has == should, None).then(|| {
        let text = format!(
            "{} keeps {pool:?} accounts of {}, members are {}",
            h.name(life),
            crate::transcript::names(&Vec::from_iter(has), h),
            crate::transcript::names(&view.members, h)
        );
        Violation::new("E3", text)
    })
}
