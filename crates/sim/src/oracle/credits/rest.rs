//! E2, E4 and E6: the two halves of every account at rest.
//!
//! Nothing is on its way then, so what the sender has and what the receiver has not granted add up
//! to the maximum, with five exceptions. Four come from the moment at which an account begins: the
//! two ends see it at different times, and what is on its way then is seen by one of them as part of
//! the old account and by the other as part of the new one. JGroups' messages do not say to which
//! view they belong, so no receiver can tell.
//!
//! More than the maximum (E2):
//! - *Messages that were sent before the account had begun at both ends and counted after it began at
//!   the receiver*: of a burst around a join, or between a merge's digests and its view.
//! - *Grants of the old account that arrive in the new one*, while some of the new one is used.
//!
//! Less than the maximum (E4):
//! - *Messages that were charged after the account began at the sender and before it began at the
//!   receiver*, which may have skipped them or counted them in its old account.
//! - *Grants that were lost, or arrived before the account began at the sender.*
//! - *Multicasts that the receiver skipped at a merge*, although the view lists the pair in one subgroup.
//!
//! Too much is gone as soon as the sender has the maximum; too little is healed by the first credit
//! request (DECISIONS of flow control: `docs/internals/decisions/008`), so neither grows.

use super::super::{Limit, Violation, tally};
use super::grants::{Grant, Grants};
use super::ledger::{Ledger, beginning};
use super::meter::{Meter, cost_between};
use crate::connections::Incarnation;
use crate::history::History;
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::{Pool, Time, View};
use std::collections::BTreeMap;

/// Both ends of an account.
pub(super) struct Pair<'a> {
    pub(super) pool: Pool,
    pub(super) sender: Incarnation,
    pub(super) receiver: Incarnation,
    pub(super) mine: &'a CreditAccount,
    pub(super) theirs: &'a CreditAccount,
}

/// When the account began at its two ends.
struct Begun {
    sender: Time,
    receiver: Time,
}

/// What is wrong with a pair at rest.
pub(super) fn check(
    h: &History,
    ledger: &Ledger<'_>,
    meter: &Meter<'_>,
    grants: &Grants,
    p: &Pair<'_>,
    rest: usize,
) -> Vec<Violation> {
    let (sender, receiver) = (h.id(p.sender), h.id(p.receiver));
    let begun = (beginning(h, p.sender, receiver, rest), beginning(h, p.receiver, sender, rest));
    let (Some(s), Some(r)) = begun else { return Vec::new() };
    let begun = Begun { sender: s, receiver: r };
    let key = (p.pool, receiver, sender);
    let none = Vec::new();
    let grants = grants.get(&key).unwrap_or(&none);
    let (mine, theirs) = (p.mine, p.theirs);
    let sum = mine.balance + theirs.unconsumed + theirs.ungranted;
    let (s, r, pool) = (h.name(p.sender), h.name(p.receiver), p.pool);
    let parts = format!(
        "{s} to {r} ({pool:?}): balance {} + unconsumed {} + ungranted {}",
        mine.balance, theirs.unconsumed, theirs.ungranted
    );
    let mut found = Vec::new();
    let more = in_flight(h, meter, p, &begun) + late_grants(grants, &begun);
    let violates = |invariant, exact: bool, explained: bool| {
        let drift = explained && !exact;
        tally::violates(invariant, exact, drift.then_some(Limit::CreditDrift))
    };
    if violates("E2", sum <= mine.max, sum <= mine.max + more) {
        let text = format!("{parts} is above {}, and only {more} can be explained", mine.max);
        found.push(Violation::new("E2", text));
    }
    let early = cost_between(meter.sent(pool, p.sender, receiver), begun.sender, begun.receiver);
    let less = early + lost_grants(grants, &begun) + skipped_at_merge(h, meter, p, &begun);
    if violates("E4", sum >= mine.max, sum + less >= mine.max) {
        let text = format!("{parts} is below {}, and only {less} can be explained", mine.max);
        found.push(Violation::new("E4", text));
    }
    // An accepted message may be admitted in any later view, so sends are compared over the whole run.
    let plain: u64 = meter.plain(pool, p.sender, receiver).map(|p| p.cost).sum();
    let sent = ledger.total(pool, p.sender, receiver);
    let admitted = cost_between(meter.sent(pool, p.sender, receiver), begun.sender, Time(u64::MAX));
    if tally::violates("E6", plain <= sent && mine.charged <= admitted, None) {
        let text = format!(
            "{s} to {r} ({pool:?}): {} were charged for {admitted} admitted, and in the whole run \
             {plain} were admitted for {sent} that the application sent",
            mine.charged
        );
        found.push(Violation::new("E6", text));
    }
    found
}

/// What the receiver counted in the new account of the messages that were sent before both ends had it.
///
/// Messages of equal cost are not told apart. Those that were sent later explain a count first, and
/// the rest counts only as far as earlier messages of that cost had not arrived yet.
fn in_flight(h: &History, meter: &Meter<'_>, p: &Pair<'_>, begun: &Begun) -> u64 {
    #[derive(Default)]
    struct Messages {
        outstanding: i64,
        surplus: i64,
    }
    let mut by_cost: BTreeMap<u64, Messages> = BTreeMap::new();
    for sent in meter.sent(p.pool, p.sender, h.id(p.receiver)) {
        let n = by_cost.entry(sent.cost).or_default();
        match sent.at <= begun.sender.max(begun.receiver) {
            true => n.outstanding += 1,
            false => n.surplus -= 1,
        }
    }
    for counted in meter.counted(p.pool, h.id(p.sender), p.receiver) {
        let n = by_cost.entry(counted.cost).or_default();
        match counted.at < begun.receiver {
            true => n.outstanding -= 1,
            false => n.surplus += 1,
        }
    }
    by_cost.iter().map(|(cost, n)| cost * n.surplus.min(n.outstanding).max(0) as u64).sum()
}

/// The multicasts that were outstanding when the receiver entered a merged view after missing at least
/// two views of its subgroup. It cannot rule out that it was excluded meanwhile, so it skips them.
fn skipped_at_merge(h: &History, meter: &Meter<'_>, p: &Pair<'_>, begun: &Begun) -> u64 {
    let (sender, receiver) = (h.id(p.sender), h.id(p.receiver));
    let views = h.views_of(p.receiver);
    let merges = views.windows(2).filter_map(|pair| {
        let [(_, before), (i, view)] = pair else { return None };
        let missed = |s: &View| s.contains(receiver) && s.id.id > before.id.id + 1;
        view.subgroups.iter().any(missed).then_some(h.facts[*i].at)
    });
    let outstanding = |at| {
        let sent = cost_between(meter.sent(p.pool, p.sender, receiver), begun.sender, at);
        let counted = cost_between(meter.counted(p.pool, sender, p.receiver), begun.receiver, at);
        sent.saturating_sub(counted)
    };
    let merges = merges.filter(|at| p.pool == Pool::Multicast && *at > begun.receiver);
    merges.map(outstanding).max().unwrap_or(0)
}

/// Granted in the old account, taken in the new one.
fn late_grants(grants: &[Grant], begun: &Begun) -> u64 {
    let late = grants
        .iter()
        .filter(|g| g.at <= begun.receiver && g.taken.is_some_and(|at| at >= begun.sender));
    late.map(|g| g.bytes).sum()
}

/// Granted in the new account, not taken or taken in the old one.
fn lost_grants(grants: &[Grant], begun: &Begun) -> u64 {
    let lost = grants
        .iter()
        .filter(|g| g.at >= begun.receiver && g.taken.is_none_or(|at| at <= begun.sender));
    lost.map(|g| g.bytes).sum()
}
