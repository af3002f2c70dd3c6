//! Checks that each `FlushIncomplete` had a cause: deliveries differed, or the
//! [repair could fail](super::failed_repair).
//!
//! The statistics count every removal of a member as a case of [`Invariant::TailWarning`], with or
//! without the event. The share of exempted cases therefore shows how often a false alarm would go
//! unnoticed.

use super::failed_repair::exemption;
use super::run::{Run, required_from_index};
use super::transition::{FlushIncompleteEvent, Transition};
use crate::cluster::rpc_index;
use crate::connections::Incarnation;
use crate::history::{EventKind, MapHistoryEvent, MessageId};
use crate::marks::SimMark;
use crate::oracle::{Exemption, Invariant, Violation, tally};
use rgroups_core::{Trace, Uuid};
use std::collections::BTreeSet;

/// Reports the `FlushIncomplete` events that had no cause.
pub(super) fn check(run: &Run<'_>) -> Vec<Violation> {
    let mut found = Vec::new();
    for p in &run.transitions {
        let removed = p.from.without(&p.to);
        let needs_repair = !removed.is_empty() && p.survivors().count() > 1;
        if !p.repairs_tails(run.h) {
            found.extend(names_other_member(run, p, &removed));
        } else if needs_repair || p.incomplete.is_some() {
            found.extend(false_alarm(run, p, removed, &run.transitions_into_same_view(p)));
        }
    }
    for (at, entry) in run.h.entries.iter().enumerate() {
        if let EventKind::Trace(Trace::OrderedTailDiscarded { of }) = entry.event
            && let Some(member) = entry.incarnation
            && let Some(sender) = run.h.incarnation_of(of)
        {
            found.extend(false_discard_alarm(run, member, at, sender));
        }
    }
    found
}

/// Checks that a member without tail repair raised `FlushIncomplete` only for `removed` members,
/// and for a sequencer whose stream a merge ended.
fn names_other_member(run: &Run<'_>, p: &Transition, removed: &[Uuid]) -> Option<Violation> {
    let named = &p.incomplete.as_ref()?.of;
    let other =
        named.iter().find(|m| !removed.contains(m) && !merge_replaced_sequencer(run, p, **m))?;
    let text = format!(
        "{} raised FlushIncomplete for {}, which view {} does not remove",
        run.h.name(p.incarnation),
        run.h.name_of(*other),
        p.to.id.id
    );
    Some(Violation::new(Invariant::TailAgreement, text))
}

/// Returns whether `m` was the sequencer, and a merge has replaced it or brought it back from
/// another subgroup.
fn merge_replaced_sequencer(run: &Run<'_>, p: &Transition, m: Uuid) -> bool {
    run.ordered
        && m == p.from.coordinator()
        && p.to.is_merge()
        && (p.to.coordinator() != m || !p.to.from_same_view(run.h.id(p.incarnation), m))
}

/// Checks that the `FlushIncomplete` of `p` had a cause. If `p` has no such event, only records
/// in the statistics whether an exemption would have excused one for the members in `removed`.
fn false_alarm(
    run: &Run<'_>,
    p: &Transition,
    removed: Vec<Uuid>,
    peers: &[&Transition],
) -> Option<Violation> {
    let h = run.h;
    let hypothetical =
        FlushIncompleteEvent { at: h.entries[p.at].at, since: p.waited_since, of: removed };
    let incomplete = p.incomplete.as_ref().unwrap_or(&hypothetical);
    let views = h.views_of(p.incarnation);
    let start = views.iter().find(|(_, v)| v.id == p.from.id).map_or(0, |(i, _)| *i);
    let holds = p.incomplete.is_none()
        || deliveries_differ(run, p, incomplete, peers)
        || peers.iter().any(|q| missed_rpc(run, p, incomplete, q.incarnation, start..q.at))
        || SimMark::JoinerHasDiscardedTail.reach_if(joiner_is_ahead(run, p, incomplete));
    tally::violates(Invariant::TailWarning, holds, exemption(run, p, incomplete)).then(|| {
        let (name, view) = (h.name(p.incarnation), p.to.id.id);
        let text = format!("{name} raised FlushIncomplete before view {view} without cause");
        Violation::new(Invariant::TailAgreement, text)
    })
}

/// Returns whether a joiner of the view that `p` installs has a multicast of a member that
/// `incomplete` names, from a view that `p` skips. SEQUENCER reports that it discards those.
fn joiner_is_ahead(run: &Run<'_>, p: &Transition, incomplete: &FlushIncompleteEvent) -> bool {
    let h = run.h;
    if !run.ordered || p.to.is_merge() {
        return false;
    }
    let multicasts = |member| {
        h.entries_of(member).filter_map(|(i, entry)| match entry.event {
            EventKind::Delivered { message, from, .. }
                if incomplete.of.contains(&from) && h.message(message).to.is_none() =>
            {
                Some((i, message))
            }
            _ => None,
        })
    };
    let is_missed = |message| multicasts(p.incarnation).all(|(_, own)| own != message);
    let mut joiners = p.to.without(&p.from).into_iter().filter_map(|m| h.incarnation_of(m));
    joiners.any(|joiner| {
        multicasts(joiner).any(|(i, message)| i < p.at && is_missed(message))
            || missed_rpc(run, p, incomplete, joiner, 0..p.at)
    })
}

/// Returns whether `peer` executed, within the history indices `span`, a multicast RPC or map
/// change of a member that `incomplete` names, and `p` never did.
fn missed_rpc(
    run: &Run<'_>,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
    peer: Incarnation,
    span: std::ops::Range<usize>,
) -> bool {
    let h = run.h;
    let executed = |member| {
        h.entries_of(member).filter_map(|(i, entry)| match entry.event {
            EventKind::RpcExecuted(op, caller) if incomplete.of.contains(&caller) => Some((i, op)),
            _ => None,
        })
    };
    let changes = |member| {
        h.entries_of(member).filter_map(|(i, entry)| match &entry.event {
            EventKind::Map(MapHistoryEvent::ChangeReceived(author, change))
                if i >= span.start && incomplete.of.contains(author) =>
            {
                Some((i, (author, change)))
            }
            _ => None,
        })
    };
    let is_missed = |change| changes(p.incarnation).all(|(_, own)| own != change);
    SimMark::TailDiffersInMapChange
        .reach_if(changes(peer).any(|(i, change)| i < span.end && is_missed(change)))
        || executed(peer).any(|(i, op)| {
            span.contains(&i)
                && h.calls[rpc_index(op) as usize].to.is_none()
                && SimMark::TailDiffersInRpc
                    .reach_if(executed(p.incarnation).all(|(_, own)| own != op))
        })
}

/// Returns the members whose multicasts are in the tails that `incomplete` names.
fn original_senders(
    run: &Run<'_>,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
) -> Vec<Incarnation> {
    let sequencer = run.ordered && incomplete.of.contains(&p.from.coordinator());
    let original_senders = if sequencer { &p.from.members[..] } else { &incomplete.of[..] };
    original_senders.iter().filter_map(|m| run.h.incarnation_of(*m)).collect()
}

pub(super) fn deliveries_differ(
    run: &Run<'_>,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
    peers: &[&Transition],
) -> bool {
    let h = run.h;
    let pairs = peers.iter().flat_map(|a| peers.iter().map(move |b| (*a, *b)));
    let mut pairs = pairs.filter(|(a, b)| a.incarnation < b.incarnation);
    let original_senders = original_senders(run, p, incomplete);
    pairs.any(|(a, b)| {
        original_senders.iter().any(|s| {
            let since = required_from_index(h, a, *s).max(required_from_index(h, b, *s));
            !run.differences(a, b, *s, since.unwrap_or(0)).is_empty()
        })
    })
}

/// Checks a `FlushIncomplete` that `incarnation` raised after a view because it discarded an
/// ordered message of the removed member `sender`. The event is justified if another member
/// delivered a message of `sender` that `incarnation` did not.
fn false_discard_alarm(
    run: &Run<'_>,
    incarnation: Incarnation,
    at: usize,
    sender: Incarnation,
) -> Option<Violation> {
    let h = run.h;
    let delivered_by = |incarnation: Incarnation| -> BTreeSet<MessageId> {
        let delivered = h.entries_of(incarnation).filter_map(|(i, f)| match f.event {
            EventKind::Delivered { message, .. } if i < at => Some(message),
            _ => None,
        });
        delivered.collect()
    };
    let delivered_here = delivered_by(incarnation);
    let missed = |m: &MessageId| {
        let message = h.message(*m);
        message.sender == sender
            && message.to.is_none()
            && message.ordered
            && !delivered_here.contains(m)
    };
    let holds = h.all_incarnations().any(|other| delivered_by(other).iter().any(missed));
    // The discarded multicast may be one whose delivery the history does not record, such as an
    // RPC or a map change. The event cannot be refuted if the sender may have sent one.
    let may_be_hidden = h.entries_of(sender).any(|(_, f)| match &f.event {
        EventKind::Sent(m) => missed(m) || h.message(*m).sync.is_some(),
        EventKind::RpcStarted(_)
        | EventKind::Map(_)
        | EventKind::FlushStarted(..)
        | EventKind::ObjectOpStarted(_) => true,
        _ => false,
    });
    let exemption = may_be_hidden.then_some(Exemption::OrderedInSkippedView);
    tally::violates(Invariant::TailWarning, holds, exemption).then(|| {
        let (name, sender) = (h.name(incarnation), h.name(sender));
        let text = format!("{name} raised FlushIncomplete for {sender}, but has all its messages");
        Violation::new(Invariant::TailAgreement, text)
    })
}
