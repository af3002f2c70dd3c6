//! H5 to H7: what an acknowledgement or a flush says about *earlier* messages.

use super::validity::Promises;
use super::{Limit, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId, Phase};
use rgroups_core::stack::app::SyncOutcome;
use rgroups_core::{OpId, OpResult, SyncLevel, View};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A synchronous send or a flush that ended with an outcome.
struct Call<'a> {
    caller: Incarnation,
    kind: Kind,
    began: usize,
    ended: usize,
    /// The caller's view when the call began.
    view: Option<Arc<View>>,
    outcome: &'a SyncOutcome,
}

#[derive(Clone, Copy)]
enum Kind {
    Send(MessageId, SyncLevel),
    Flush(OpId),
}

/// Positions in the history.
#[derive(Default)]
struct Index<'a> {
    calls: Vec<Call<'a>>,
    /// Flushes without an end.
    open: BTreeMap<OpId, (Incarnation, usize)>,
    /// Where the call that sent each message returned.
    returned: BTreeMap<MessageId, usize>,
    consumed: BTreeMap<(Incarnation, MessageId), usize>,
    /// The reliable multicasts that each member passed to its application, in order.
    delivered: BTreeMap<Incarnation, Vec<(usize, MessageId)>>,
    /// Messages that an application failed to process.
    failures: Vec<(Incarnation, MessageId, usize)>,
}

impl<'a> Index<'a> {
    fn of(h: &'a History) -> Self {
        let mut index = Self::default();
        let (mut sent, mut failing) = (BTreeMap::new(), BTreeMap::new());
        for (at, fact) in h.facts.iter().enumerate() {
            let Some(life) = fact.life else { continue };
            let mut call = |kind, began, result: &'a OpResult| {
                if let (Some(began), OpResult::Synced(outcome)) = (began, result) {
                    let views = h.views_of(life).into_iter().take_while(|(i, _)| *i < began);
                    let view = views.last().map(|(_, view)| view);
                    index.calls.push(Call { caller: life, kind, began, ended: at, view, outcome });
                }
            };
            match &fact.what {
                EventKind::Sent(m) => drop(sent.insert(*m, at)),
                EventKind::Resolved(m, result) => {
                    if let Some((level, _)) = sent.get(m).and_then(|_| h.message(*m).sync) {
                        call(Kind::Send(*m, level), sent.get(m).copied(), result);
                    }
                    index.returned.insert(*m, at);
                }
                EventKind::Flushes(op, _) => drop(index.open.insert(*op, (life, at))),
                EventKind::Flushed(op, result) => {
                    call(Kind::Flush(*op), index.open.remove(op).map(|(_, at)| at), result);
                }
                EventKind::Delivered { message, multicast: true, .. }
                    if h.message(*message).reliable =>
                {
                    index.delivered.entry(life).or_default().push((at, *message));
                }
                EventKind::Failing(on) => drop(failing.insert(life, *on)),
                EventKind::Taken(m) => {
                    index.consumed.entry((life, *m)).or_insert(at);
                    if failing.get(&life) == Some(&true) && h.message(*m).reliable {
                        index.failures.push((life, *m, at));
                    }
                }
                _ => {}
            }
        }
        index
    }

    /// Whether the answer of `member` to `call` stands for `m` too.
    fn covers(&self, h: &History, call: &Call<'_>, m: MessageId, member: Incarnation) -> bool {
        let sent = h.message(m);
        match call.kind {
            Kind::Send(_, SyncLevel::OnReceive) => false,
            Kind::Send(own, _) => {
                let same_stream = sent.to.is_none() == h.message(own).to.is_none();
                sent.sender == call.caller && m < own && same_stream && member != call.caller
            }
            Kind::Flush(_) => {
                let of_member = call.view.as_ref().is_some_and(|v| v.contains(h.id(sent.sender)));
                let returned = self.returned.get(&m).is_some_and(|at| *at < call.began);
                sent.to.is_none() && of_member && returned
            }
        }
    }
}

impl Call<'_> {
    fn violation(&self, h: &History, invariant: &'static str, why: &str) -> Violation {
        let what = match self.kind {
            Kind::Send(m, _) => format!("#{}", m.0),
            Kind::Flush(op) => format!("flush {}", op.0 as u32),
        };
        Violation::new(invariant, format!("{what} of {}: {why}", h.name(self.caller)))
    }

    fn acknowledged(&self, h: &History) -> impl Iterator<Item = Incarnation> {
        self.outcome.acknowledged.iter().filter_map(|m| h.life_of(*m))
    }

    /// Whether an answer of `member` says that its application has consumed the messages.
    fn awaits_consumption(&self, member: Incarnation) -> bool {
        member != self.caller
            && !matches!(self.kind, Kind::Send(_, level) if level != SyncLevel::OnDeliver)
    }
}

/// Checks H5 to H7.
pub(super) fn check(h: &History, promises: &Promises<'_>) -> Vec<Violation> {
    let index = Index::of(h);
    let mut found = Vec::new();
    for call in &index.calls {
        found.extend(has_earlier_messages(h, &index, promises, call));
        found.extend(has_drained_queue(h, &index, promises, call));
        found.extend(reports_failures(h, &index, call));
    }
    if let Some(rest) = h.phase(Phase::AtRest) {
        for (op, (life, _)) in index.open.iter().filter(|(_, (_, began))| *began < rest) {
            if h.departure_of(*life).is_none_or(|at| at > rest) {
                let text = format!("flush {} of {} never ended", op.0 as u32, h.name(*life));
                found.push(Violation::new("H7", text));
            }
        }
        let flushes = index.calls.iter().filter(|c| matches!(c.kind, Kind::Flush(_)));
        tally::checked("H7", flushes.count() + index.open.len());
    }
    found
}

/// H5: a member that acknowledged has every earlier message that was addressed to it.
fn has_earlier_messages(
    h: &History,
    index: &Index<'_>,
    promises: &Promises<'_>,
    call: &Call<'_>,
) -> Vec<Violation> {
    let mut found = Vec::new();
    for member in call.acknowledged(h) {
        for (m, accepted) in promises.accepted {
            let addressed = || promises.addressees(*m, *accepted).any(|to| to == member);
            if *accepted > call.ended || !index.covers(h, call, *m, member) || !addressed() {
                continue;
            }
            let consumed = index.consumed.get(&(member, *m)).is_some_and(|at| *at < call.ended);
            let consumes = call.awaits_consumption(member);
            let has = match consumes {
                true => consumed || promises.transfers.covers(member, *m, call.ended),
                false => promises.has(member, *m, call.ended),
            };
            let held = !consumes && promises.transfers.is_fetching(member, *accepted..call.ended);
            // A flush does not wait for the messages of a member that has left the caller's view.
            let limit = promises
                .limit(*m, member, *accepted, call.ended)
                .or_else(|| promises.limit(*m, call.caller, *accepted, call.ended))
                .or(held.then_some(Limit::HeldBackByState));
            if tally::violates("H5", has, limit) {
                let why = format!("{} acknowledged without the earlier #{}", h.name(member), m.0);
                found.push(call.violation(h, "H5", &why));
            }
        }
    }
    found
}

/// H5: a member that acknowledged a flush has consumed the multicasts that were queued for its
/// application when the flush began, even if their sender has left.
fn has_drained_queue(
    h: &History,
    index: &Index<'_>,
    promises: &Promises<'_>,
    call: &Call<'_>,
) -> Option<Violation> {
    let Kind::Flush(_) = call.kind else { return None };
    call.acknowledged(h).filter(|member| call.awaits_consumption(*member)).find_map(|member| {
        let queued = index.delivered.get(&member)?.iter().take_while(|(at, _)| *at < call.began);
        let (_, m) = queued.into_iter().find(|(_, m)| {
            let consumed = index.consumed.get(&(member, *m)).is_some_and(|at| *at < call.ended);
            let has = consumed || promises.transfers.covers(member, *m, call.ended);
            tally::violates("H5", has, None)
        })?;
        let why = format!("{} acknowledged with #{} in its queue", h.name(member), m.0);
        Some(call.violation(h, "H5", &why))
    })
}

/// H6: a member that failed to process a covered message is not acknowledged, unless another call
/// of the same kind has reported a failure of it since, or may still do so.
fn reports_failures(h: &History, index: &Index<'_>, call: &Call<'_>) -> Vec<Violation> {
    let is_flush = |c: &Call<'_>| matches!(c.kind, Kind::Flush(_));
    let mut found = Vec::new();
    for (member, m, at) in index.failures.iter().filter(|(_, _, at)| *at < call.ended) {
        let own = matches!(call.kind, Kind::Send(own, _) if own == *m);
        let covered = own || index.covers(h, call, *m, *member);
        let named = call.acknowledged(h).any(|l| l == *member)
            || call.outcome.failed.contains(&h.id(*member));
        if !covered || !named || !call.awaits_consumption(*member) {
            continue;
        }
        let reports = |c: &&Call<'_>| c.ended > *at && c.outcome.failed.contains(&h.id(*member));
        let mut others = index.calls.iter().filter(|c| c.caller == call.caller).filter(reports);
        let reported = others.any(|c| is_flush(c) == is_flush(call) && c.began <= call.ended);
        // Views that separate the two reset what either remembers of the other.
        let (caller, failed) = (h.id(call.caller), h.id(*member));
        let separated = |of: Incarnation, other| {
            let views = h.views_of(of);
            let first = views.partition_point(|(i, _)| i < at).saturating_sub(1);
            let mut during = views[first..].iter().take_while(|(i, _)| *i < call.ended);
            during.any(|(_, v)| !v.contains(other) || v.reunites(caller, failed))
        };
        // An earlier send holds the report, and its caller crashed before it returned.
        let held = |own: MessageId| {
            let is_open = |k: &MessageId| !index.returned.contains_key(k);
            (m.0..own.0).map(MessageId).filter(is_open).map(|k| h.message(k)).any(|k| {
                k.sender == call.caller && matches!(k.sync, Some((SyncLevel::OnDeliver, _)))
            })
        };
        let crashed = h
            .end_of(call.caller)
            .is_some_and(|end| matches!(h.facts[end].what, EventKind::Died { .. }));
        let lost = crashed && matches!(call.kind, Kind::Send(own, _) if held(own));
        let limit = (separated(call.caller, failed) || separated(*member, caller))
            .then_some(Limit::SeparatedMembers)
            .or(lost.then_some(Limit::CrashedSender));
        if tally::violates("H6", reported, limit) {
            let why = format!("{} acknowledged although it failed #{}", h.name(*member), m.0);
            found.push(call.violation(h, "H6", &why));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::made::*;
    use super::*;
    use rgroups_core::stack::app::SyncEnd;

    const FLUSH: OpId = OpId(1 << 39);

    fn found(h: &History) -> Vec<&'static str> {
        let mut names = names(&super::super::delivery::check(h, &conditions()));
        names.retain(|name| name.starts_with('H'));
        names
    }

    fn acknowledged_by_b() -> OpResult {
        OpResult::Synced(SyncOutcome {
            acknowledged: vec![id(B)],
            left: Vec::new(),
            failed: Vec::new(),
            not_receiving: Vec::new(),
            by_stability: Vec::new(),
            missing: Vec::new(),
            end: SyncEnd::Complete,
        })
    }

    /// A multicasts, B does `consume` with it, and then B acknowledges a flush or a later message.
    fn after(flush: bool, consume: impl Fn(&mut History, MessageId)) -> Vec<&'static str> {
        let mut h = together();
        let earlier = send(&mut h, A, None);
        deliver(&mut h, B, earlier);
        consume(&mut h, earlier);
        if flush {
            push(&mut h, A, EventKind::Flushes(FLUSH, None));
            push(&mut h, A, EventKind::Flushed(FLUSH, acknowledged_by_b()));
        } else {
            let m = send(&mut h, A, None);
            h.messages[m.0 as usize].sync = Some((SyncLevel::OnDeliver, None));
            push(&mut h, A, EventKind::Resolved(m, acknowledged_by_b()));
        }
        found(&h)
    }

    #[test]
    fn an_acknowledgement_without_an_earlier_message_breaks_h5() {
        for flush in [false, true] {
            assert_eq!(after(flush, |h, m| push(h, B, EventKind::Taken(m))), [""; 0]);
            assert_eq!(after(flush, |_, _| {}), ["H5"]);
        }
    }

    #[test]
    fn an_acknowledgement_over_an_unreported_failure_breaks_h6() {
        let fail = |h: &mut History, m| {
            push(h, B, EventKind::Failing(true));
            push(h, B, EventKind::Taken(m));
        };
        assert_eq!((after(false, fail), after(true, fail)), (vec!["H6"], vec!["H6"]));
    }

    #[test]
    fn a_flush_that_never_ends_breaks_h7() {
        let mut h = together();
        push(&mut h, A, EventKind::Flushes(FLUSH, None));
        phase(&mut h, Phase::AtRest);
        assert_eq!(found(&h), ["H7"]);
    }
}
