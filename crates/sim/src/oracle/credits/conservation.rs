//! Checks that no credit is duplicated, lost or used by protocol messages, by comparing both ends
//! of every credit account [at rest](crate::history::Phase::AtRest).
//!
//! At rest, the sender's balance and the bytes that the receiver has not granted back add up to the
//! maximum, with five exceptions. Four of them arise when an account begins, that is, when a join
//! or a merge opens it with full credit. Each end does so when it installs the view, so the two
//! ends begin at different times, and traffic in flight belongs to the old account at one end and
//! to the new account at the other. JGroups messages carry no view id, so the receiver cannot tell
//! to which account a message belongs.
//!
//! The sum can exceed the maximum because of:
//! - Messages that were sent before the account had begun at both ends and counted after it began
//!   at the receiver. This happens in a burst around a join, or between the exchange of digests in
//!   a merge and the merged view.
//! - Grants of the old account that arrive in the new one, while part of the new one is in use.
//!
//! The sum can fall below the maximum because of:
//! - Messages that were charged after the account began at the sender and before it began at the
//!   receiver, which may have skipped them or counted them in its old account.
//! - Grants that were lost, or that arrived before the account began at the sender.
//! - Multicasts that the receiver skipped at a merge, although the merged view lists both members
//!   in one subgroup, so that their account continues.
//!
//! Neither error accumulates. An excess disappears as soon as the sender's balance reaches the
//! maximum, and the first credit request repairs a deficit (docs/internals/flow-control.md).

use super::super::{Exemption, Invariant, Violation, tally};
use super::grants::{Grant, Grants};
use super::meter::{FlowControlTraffic, cost_between};
use super::send_costs::{SendCosts, account_start_time};
use crate::connections::Incarnation;
use crate::history::History;
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::{Pool, Time, View};
use std::collections::BTreeMap;

/// Both ends of an account.
pub(super) struct AccountEnds<'a> {
    pub(super) pool: Pool,
    pub(super) sender: Incarnation,
    pub(super) receiver: Incarnation,
    pub(super) at_sender: &'a CreditAccount,
    pub(super) at_receiver: &'a CreditAccount,
}

/// The times at which an account began at its two ends.
struct StartTimes {
    sender: Time,
    receiver: Time,
}

/// Returns the violations of one account at rest.
pub(super) fn check(
    h: &History,
    send_costs: &SendCosts<'_>,
    meter: &FlowControlTraffic<'_>,
    grants: &Grants,
    p: &AccountEnds<'_>,
    at_rest_index: usize,
) -> Vec<Violation> {
    let (sender, receiver) = (h.id(p.sender), h.id(p.receiver));
    let start_times = (
        account_start_time(h, p.sender, receiver, at_rest_index),
        account_start_time(h, p.receiver, sender, at_rest_index),
    );
    let (Some(s), Some(r)) = start_times else { return Vec::new() };
    let start_times = StartTimes { sender: s, receiver: r };
    let key = (p.pool, receiver, sender);
    let none = Vec::new();
    let grants = grants.get(&key).unwrap_or(&none);
    let (at_sender, at_receiver) = (p.at_sender, p.at_receiver);
    let sum = at_sender.balance + at_receiver.unconsumed + at_receiver.ungranted;
    let (s, r, pool) = (h.name(p.sender), h.name(p.receiver), p.pool);
    let parts = format!(
        "{s} to {r} ({pool:?}): balance {} + unconsumed {} + ungranted {}",
        at_sender.balance, at_receiver.unconsumed, at_receiver.ungranted
    );
    let mut found = Vec::new();
    let excess = in_flight(h, meter, p, &start_times) + late_grants(grants, &start_times);
    let violates = |invariant, exact: bool, explained: bool| {
        let drift = explained && !exact;
        tally::violates(invariant, exact, drift.then_some(Exemption::CreditDrift))
    };
    if violates(Invariant::NoExcessCredit, sum <= at_sender.max, sum <= at_sender.max + excess) {
        let text = format!("{parts} exceeds {} by more than the explained {excess}", at_sender.max);
        found.push(Violation::new(Invariant::NoExcessCredit, text));
    }
    let sent_before_receiver_start = cost_between(
        meter.sent(pool, p.sender, receiver),
        start_times.sender,
        start_times.receiver,
    );
    let deficit = sent_before_receiver_start
        + lost_grants(grants, &start_times)
        + skipped_at_merge(h, meter, p, &start_times);
    if violates(Invariant::NoLostCredit, sum >= at_sender.max, sum + deficit >= at_sender.max) {
        let text =
            format!("{parts} is below {} by more than the explained {deficit}", at_sender.max);
        found.push(Violation::new(Invariant::NoLostCredit, text));
    }
    // A message that the stack accepted may wait for credit and pass flow control in any later
    // view. The application's sends are therefore compared with the admitted bytes over the whole
    // run, not only since the account began.
    let unwrapped: u64 = meter.unwrapped(pool, p.sender, receiver).map(|p| p.cost).sum();
    let sent = send_costs.total(pool, p.sender, receiver);
    let admitted =
        cost_between(meter.sent(pool, p.sender, receiver), start_times.sender, Time(u64::MAX));
    let holds = unwrapped <= sent && at_sender.charged <= admitted;
    if tally::violates(Invariant::FreeControl, holds, None) {
        let text = format!(
            "{s} to {r} ({pool:?}): {} bytes charged for {admitted} admitted; in the whole run, \
             {unwrapped} bytes admitted for {sent} sent by the application",
            at_sender.charged
        );
        found.push(Violation::new(Invariant::FreeControl, text));
    }
    found
}

/// Returns the bytes that the receiver counted in the new account for messages sent before the
/// account had begun at both ends.
///
/// The history records only the cost of a counted message, not its identity, so this works on the
/// number of messages of each cost. Messages counted in the new account are first matched with
/// messages sent after both ends began. Any that remain unmatched must have been sent earlier. They
/// are included in the result, but only up to the number of earlier messages that were still in
/// flight, so that a message that was counted twice remains a violation.
fn in_flight(
    h: &History,
    meter: &FlowControlTraffic<'_>,
    p: &AccountEnds<'_>,
    start_times: &StartTimes,
) -> u64 {
    #[derive(Default)]
    struct Messages {
        /// Messages sent before both ends began, minus those counted in the old account.
        outstanding: i64,
        /// Messages counted in the new account, minus those sent after both ends began.
        surplus: i64,
    }
    let mut by_cost: BTreeMap<u64, Messages> = BTreeMap::new();
    for sent in meter.sent(p.pool, p.sender, h.id(p.receiver)) {
        let n = by_cost.entry(sent.cost).or_default();
        match sent.at <= start_times.sender.max(start_times.receiver) {
            true => n.outstanding += 1,
            false => n.surplus -= 1,
        }
    }
    for counted in meter.counted(p.pool, h.id(p.sender), p.receiver) {
        let n = by_cost.entry(counted.cost).or_default();
        match counted.at < start_times.receiver {
            true => n.outstanding -= 1,
            false => n.surplus += 1,
        }
    }
    by_cost.iter().map(|(cost, n)| cost * n.surplus.min(n.outstanding).max(0) as u64).sum()
}

/// Returns the bytes of multicasts that the sender had sent and the receiver had not yet counted
/// when the receiver installed a merged view after missing at least two views of its subgroup. The
/// receiver cannot rule out that one of the missed views excluded it, so it skips those multicasts
/// and never grants their credit back.
fn skipped_at_merge(
    h: &History,
    meter: &FlowControlTraffic<'_>,
    p: &AccountEnds<'_>,
    start_times: &StartTimes,
) -> u64 {
    let (sender, receiver) = (h.id(p.sender), h.id(p.receiver));
    let views = h.views_of(p.receiver);
    let merges = views.windows(2).filter_map(|pair| {
        let [(_, before), (i, view)] = pair else { return None };
        let missed = |s: &View| s.contains(receiver) && s.id.id > before.id.id + 1;
        view.subgroups.iter().any(missed).then_some(h.entries[*i].at)
    });
    let outstanding = |at| {
        let sent = cost_between(meter.sent(p.pool, p.sender, receiver), start_times.sender, at);
        let counted =
            cost_between(meter.counted(p.pool, sender, p.receiver), start_times.receiver, at);
        sent.saturating_sub(counted)
    };
    let merges = merges.filter(|at| p.pool == Pool::Multicast && *at > start_times.receiver);
    merges.map(outstanding).max().unwrap_or(0)
}

/// Returns the bytes that were granted in the old account and applied to the new one.
fn late_grants(grants: &[Grant], start_times: &StartTimes) -> u64 {
    let late = grants.iter().filter(|g| {
        g.at <= start_times.receiver && g.applied.is_some_and(|at| at >= start_times.sender)
    });
    late.map(|g| g.bytes).sum()
}

/// Returns the bytes that were granted in the new account and either never applied or applied to
/// the old one.
fn lost_grants(grants: &[Grant], start_times: &StartTimes) -> u64 {
    let lost = grants.iter().filter(|g| {
        g.at >= start_times.receiver && g.applied.is_none_or(|at| at <= start_times.sender)
    });
    lost.map(|g| g.bytes).sum()
}
