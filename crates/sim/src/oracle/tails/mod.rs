//! Checks tail repair: the survivors of a view change have delivered the same tail, or raise
//! `FlushIncomplete`.
//!
//! Before they install the view, the survivors report which multicasts of the departed member they
//! have, and repair the differences from the copies that they keep. Members that use NAKACK4 keep
//! no copies, so they must raise the event for every removal.
//!
//! False alarms are checked too, as [`Invariant::TailWarning`]: raising `FlushIncomplete` is a
//! violation unless deliveries differed or a documented exemption applied. The statistics count
//! every removal of a member as a case, with or without the event. The share of exempted cases
//! therefore shows how often a false alarm would go unnoticed.
//!
//! A member's wait for the repair lasts from the trace step "frozen" until it installs the view.

use super::faults::{FaultKind, Faults};
use super::transfers::Transfers;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::cluster::rpc_index;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry, MapHistoryEvent, MessageId};
use crate::network::Host;
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, OpResult, Time, Trace, Uuid, View, ViewId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// One member's transition from a view to the next.
struct Transition {
    incarnation: Incarnation,
    from: Arc<View>,
    to: Arc<View>,
    /// The history index at which the member installed `to`.
    at: usize,
    /// The time at which the wait for `to` began; see [`waited_since`].
    waited_since: Time,
    /// The `FlushIncomplete` that the member raised before `to`, if any.
    incomplete: Option<FlushIncompleteEvent>,
}

/// A `FlushIncomplete` event that was raised before a view.
struct FlushIncompleteEvent {
    at: Time,
    /// The earliest time at which any member began to wait for that view, or at which this member
    /// began to wait for an earlier pending view that it superseded.
    since: Time,
    /// The departed members whose tails the event names.
    of: Vec<Uuid>,
}

impl Transition {
    fn repairs_tails(&self, h: &History) -> bool {
        capabilities::repairs_tails(h.id(self.incarnation))
    }

    /// Returns the surviving members, including this one. Tail repair needs a report from each.
    fn survivors(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.to.members.iter().copied().filter(|m| self.from.contains(*m))
    }
}

/// The maximum time for which a pending view waits to be installed.
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// The minimum wait that counts as a timeout. The member that collects the survivors' reports waits
/// one second for each.
pub(super) const MIN_REPORT_WAIT: Duration = Duration::from_millis(750);

/// The maximum time to re-establish connections after a fault has ended.
const RECOVERY: Duration = Duration::from_secs(2);

/// Checks that survivors agree on tails, for a stack without total order.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let run = TailChecker::of(h, false);
    [run.disagreements(), run.false_alarms()].concat()
}

/// Checks that the survivors delivered the same tails.
pub(super) fn check_deliveries(h: &History, c: &Conditions) -> Vec<Violation> {
    TailChecker::of(h, c.ordered).disagreements()
}

/// Checks that no `FlushIncomplete` event was raised without cause. In `h`, each view must be at
/// the history index at which the stack installed it, not where the application saw it.
pub(super) fn check_events(h: &History, c: &Conditions) -> Vec<Violation> {
    TailChecker::of(h, c.ordered).false_alarms()
}

/// The data about a run that the checks need.
struct TailChecker<'a> {
    h: &'a History,
    transitions: Vec<Transition>,
    /// The history index at which each message was handed to the stack.
    sent: BTreeMap<MessageId, usize>,
    transfers: Transfers,
    faults: Faults,
    /// Whether the stack has total order, in which the coordinator's tail contains messages of all
    /// members.
    ordered: bool,
}

impl<'a> TailChecker<'a> {
    fn of(h: &'a History, ordered: bool) -> Self {
        let members =
            h.all_incarnations().filter(|process| capabilities::is_rgroups(h.id(*process)));
        let transitions = members.flat_map(|process| transitions(h, process)).collect();
        let (sent, transfers) = (sent(h), Transfers::of(h));
        Self { h, transitions, sent, transfers, faults: Faults::of(h), ordered }
    }

    /// Returns all transitions into the same view as `p`, including `p`.
    fn transitions_into_same_view(&self, p: &Transition) -> Vec<&Transition> {
        self.transitions.iter().filter(|q| q.to.id == p.to.id).collect()
    }

    fn disagreements(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for p in &self.transitions {
            for s in p.from.without(&p.to) {
                let others = self
                    .transitions_into_same_view(p)
                    .into_iter()
                    .filter(|q| q.incarnation < p.incarnation);
                found.extend(others.filter_map(|q| self.disagreement(p, q, s)));
            }
        }
        found
    }

    /// Reports the `FlushIncomplete` events that had no cause.
    fn false_alarms(&self) -> Vec<Violation> {
        let cases = self.transitions.iter().filter_map(|p| {
            let removed = p.from.without(&p.to);
            let is_case =
                p.incomplete.is_some() || !removed.is_empty() && p.survivors().count() > 1;
            is_case.then_some((p, removed))
        });
        let discards = self.h.entries.iter().enumerate().filter_map(|(at, f)| {
            self.false_discard_alarm(
                f.incarnation?,
                at,
                self.h.incarnation_of(discarded_tail(&f.event)?)?,
            )
        });
        let events = cases.filter_map(|(p, removed)| {
            if p.repairs_tails(self.h) {
                self.false_alarm(p, removed, &self.transitions_into_same_view(p))
            } else {
                self.wrong_conservative_event(p, &removed)
            }
        });
        events.chain(discards).collect()
    }

    /// Compares the multicasts of `s` that two survivors delivered before the same view.
    fn disagreement(&self, p: &Transition, q: &Transition, s: Uuid) -> Option<Violation> {
        let h = self.h;
        // Members without tail repair promise only the event; see `wrong_conservative_event`.
        if !q.from.contains(s) || !p.repairs_tails(h) || !q.repairs_tails(h) {
            return None;
        }
        let sender = h.incarnation_of(s)?;
        let since = required_from_index(h, p, sender)
            .zip(required_from_index(h, q, sender))
            .map(|(a, b)| a.max(b));
        let difference = self.difference(p, q, sender, since.unwrap_or(0), true);
        let reported = |p: &Transition| {
            let mut of = p.incomplete.iter().flat_map(|flush_event| &flush_event.of);
            of.any(|m| *m == s || self.ordered && *m == p.from.coordinator())
        };
        let had_in_view = |p: &Transition, q: &Transition| {
            !p.to.is_merge() || p.from.contains(h.id(q.incarnation))
        };
        // A difference is exempt if one member reported the tail as incomplete, if they were separated,
        // or if the sequencer explains it.
        let exemption = if reported(p) || reported(q) {
            Some(Exemption::FlushIncompleteReported)
        } else if since.is_none() || !had_in_view(p, q) && !had_in_view(q, p) {
            Some(Exemption::SeparatedMembers)
        } else if difference.is_some_and(|(m, ..)| self.lost_with_sequencer(m, [p, q])) {
            Some(Exemption::LostSequencerTail)
        } else {
            None
        };
        let violated = tally::violates(Invariant::TailAgreement, difference.is_none(), exemption);
        let (m, deliverer, lacking_member) = difference.filter(|_| violated)?;
        let (deliverer, sender, lacking_member) =
            (h.name(deliverer), h.name(sender), h.name(lacking_member));
        let (view, m) = (p.to.id.id, m.0);
        let text = format!(
            "before view {view}, {deliverer} delivered #{m} of {sender}, but {lacking_member} did not"
        );
        Some(Violation::new(Invariant::TailAgreement, text))
    }

    /// Checks a `FlushIncomplete` that `incarnation` raised after a view because it discarded an
    /// ordered message of the removed member `sender`. The event is justified if another member
    /// delivered a message of `sender` that `incarnation` did not.
    fn false_discard_alarm(
        &self,
        incarnation: Incarnation,
        at: usize,
        sender: Incarnation,
    ) -> Option<Violation> {
        let h = self.h;
        let delivered_by = |incarnation: Incarnation| -> BTreeSet<MessageId> {
            let delivered = h.entries_of(incarnation).filter_map(|(i, f)| match f.event {
                EventKind::Delivered { message, .. } => Some(message).filter(|_| i < at),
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
            let text =
                format!("{name} raised FlushIncomplete for {sender}, but has all its messages");
            Violation::new(Invariant::TailAgreement, text)
        })
    }

    /// Returns whether one of `survivors` raised `FlushIncomplete` for a departed sequencer after
    /// `m` was sent, so that `m` may have been lost with that sequencer.
    fn lost_with_sequencer(&self, m: MessageId, survivors: [&Transition; 2]) -> bool {
        let since_sent = |q: &Transition| {
            self.sent.get(&m).is_some_and(|sent| *sent < q.at)
                && survivors.iter().any(|p| p.incarnation == q.incarnation && q.at <= p.at)
        };
        let names_sequencer = |q: &Transition| {
            q.incomplete
                .as_ref()
                .is_some_and(|flush_event| flush_event.of.contains(&q.from.coordinator()))
        };
        self.ordered && self.transitions.iter().any(|q| since_sent(q) && names_sequencer(q))
    }

    /// Returns a multicast that `sender` sent after `since` and that only one of the two members
    /// delivered, with the member that has it and the member that lacks it.
    fn difference(
        &self,
        p: &Transition,
        q: &Transition,
        sender: Incarnation,
        since: usize,
        addressed_to_both: bool,
    ) -> Option<(MessageId, Incarnation, Incarnation)> {
        let h = self.h;
        let views = h.views_of(sender);
        let for_both = |at: usize| {
            let current = views.iter().take_while(|(i, _)| *i < at).last();
            current.is_some_and(|(_, v)| [p, q].iter().all(|p| v.contains(h.id(p.incarnation))))
        };
        let (of_p, of_q) = (delivered(h, p, h.id(sender)), delivered(h, q, h.id(sender)));
        of_p.symmetric_difference(&of_q).find_map(|m| {
            let (deliverer, lacking_member) = if of_p.contains(m) {
                (p.incarnation, q.incarnation)
            } else {
                (q.incarnation, p.incarnation)
            };
            let message = h.message(*m);
            // Only a reliable multicast that was sent after `since` and addressed to the member
            // that lacks it counts as a difference.
            let required = message.reliable
                && (message.loopback || lacking_member != sender)
                && self
                    .sent
                    .get(m)
                    .is_some_and(|at| *at > since && (!addressed_to_both || for_both(*at)));
            (required && !self.transfers.replaces(lacking_member, *m)).then_some((
                *m,
                deliverer,
                lacking_member,
            ))
        })
    }

    /// Checks that the `FlushIncomplete` of `p` had a cause. If `p` has no such event, only records
    /// in the statistics whether an exemption would have excused one for the members in `removed`.
    fn false_alarm(
        &self,
        p: &Transition,
        removed: Vec<Uuid>,
        peers: &[&Transition],
    ) -> Option<Violation> {
        let h = self.h;
        let hypothetical =
            FlushIncompleteEvent { at: h.entries[p.at].at, since: p.waited_since, of: removed };
        let incomplete = p.incomplete.as_ref().unwrap_or(&hypothetical);
        let views = h.views_of(p.incarnation);
        let start = views.iter().find(|(_, v)| v.id == p.from.id).map_or(0, |(i, _)| *i);
        let holds = p.incomplete.is_none()
            || self.deliveries_differ(p, incomplete, peers)
            || peers.iter().any(|q| self.missed_rpc(p, incomplete, q.incarnation, start..q.at))
            || self.joiner_is_ahead(p, incomplete);
        tally::violates(Invariant::TailWarning, holds, self.exemption(p, incomplete)).then(|| {
            let (name, view) = (h.name(p.incarnation), p.to.id.id);
            let text = format!("{name} raised FlushIncomplete before view {view} without cause");
            Violation::new(Invariant::TailAgreement, text)
        })
    }

    /// Returns whether a joiner of the view that `p` installs has a multicast of a member that
    /// `incomplete` names, from a view that `p` skips. SEQUENCER reports that it discards those.
    fn joiner_is_ahead(&self, p: &Transition, incomplete: &FlushIncompleteEvent) -> bool {
        let h = self.h;
        if !self.ordered || p.to.is_merge() {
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
                || self.missed_rpc(p, incomplete, joiner, 0..p.at)
        })
    }

    /// Returns whether `peer` executed, within the history indices `span`, a multicast RPC or map
    /// change of a member that `incomplete` names, and `p` never did.
    fn missed_rpc(
        &self,
        p: &Transition,
        incomplete: &FlushIncompleteEvent,
        peer: Incarnation,
        span: std::ops::Range<usize>,
    ) -> bool {
        let h = self.h;
        let executed = |member| {
            h.entries_of(member).filter_map(|(i, entry)| match entry.event {
                EventKind::RpcExecuted(op, caller) if incomplete.of.contains(&caller) => {
                    Some((i, op))
                }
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
        changes(peer).any(|(i, change)| i < span.end && is_missed(change))
            || executed(peer).any(|(i, op)| {
                span.contains(&i)
                    && h.calls[rpc_index(op) as usize].to.is_none()
                    && executed(p.incarnation).all(|(_, own)| own != op)
            })
    }

    /// Returns the members whose multicasts are in the tails that `incomplete` names.
    fn original_senders(
        &self,
        p: &Transition,
        incomplete: &FlushIncompleteEvent,
    ) -> Vec<Incarnation> {
        let sequencer = self.ordered && incomplete.of.contains(&p.from.coordinator());
        let original_senders = if sequencer { &p.from.members[..] } else { &incomplete.of[..] };
        original_senders.iter().filter_map(|m| self.h.incarnation_of(*m)).collect()
    }

    fn deliveries_differ(
        &self,
        p: &Transition,
        incomplete: &FlushIncompleteEvent,
        peers: &[&Transition],
    ) -> bool {
        let h = self.h;
        let pairs = peers.iter().flat_map(|a| peers.iter().map(move |b| (*a, *b)));
        let mut pairs = pairs.filter(|(a, b)| a.incarnation < b.incarnation);
        let original_senders = self.original_senders(p, incomplete);
        pairs.any(|(a, b)| {
            original_senders.iter().any(|s| {
                let since = required_from_index(h, a, *s).max(required_from_index(h, b, *s));
                self.difference(a, b, *s, since.unwrap_or(0), false).is_some()
            })
        })
    }

    /// Returns the exemption under which `p` may raise `incomplete` although the survivors
    /// delivered the same messages.
    fn exemption(&self, p: &Transition, incomplete: &FlushIncompleteEvent) -> Option<Exemption> {
        let (h, local) = (self.h, self.h.id(p.incarnation));
        let incarnations: Vec<Incarnation> =
            p.survivors().filter_map(|m| h.incarnation_of(m)).collect();
        let timed_out = incomplete.at >= incomplete.since + MIN_REPORT_WAIT;
        // A JGroups joiner also prevents the view synchrony that total order needs.
        let is_java = |m: Uuid| !capabilities::is_rgroups(m);
        if p.survivors().any(is_java) || self.ordered && p.to.members.iter().copied().any(is_java) {
            Some(Exemption::JavaMembers)
        } else if p.survivors().any(|m| !p.to.from_same_view(local, m)) {
            Some(Exemption::TailInMerge)
        } else if timed_out
            && was_unreachable(h, &self.faults, &incarnations, incomplete.since, incomplete.at)
            || self.was_reported_before(p, incomplete, &incarnations)
        {
            Some(Exemption::FlushIncompleteReported)
        } else if timed_out && self.followed_another_view(p, incomplete, &incarnations) {
            Some(Exemption::ConcurrentViews)
        } else if self.lacks_common_start(p, incomplete, &incarnations) {
            Some(Exemption::TailWithoutCommonStart)
        } else {
            None
        }
    }

    /// Returns whether a survivor raised `FlushIncomplete` for the same departed member before an
    /// earlier view. A tail that was declared incomplete stays incomplete, so `p` may repeat the
    /// event.
    fn was_reported_before(
        &self,
        p: &Transition,
        incomplete: &FlushIncompleteEvent,
        incarnations: &[Incarnation],
    ) -> bool {
        let earlier =
            |q: &&Transition| incarnations.contains(&q.incarnation) && q.to.id.id < p.to.id.id;
        // Only skipped views count. If `p` installed a later view that contains the member, the
        // member has returned since.
        let skipped = |q: &&Transition| q.to.id.id > p.from.id.id;
        let events = self.transitions.iter().filter(earlier).filter(skipped);
        events
            .flat_map(|q| &q.incomplete)
            .any(|flush_event| flush_event.of.iter().any(|m| incomplete.of.contains(m)))
    }

    /// Returns whether a survivor could not report because it was in, or waited for, another view.
    fn followed_another_view(
        &self,
        p: &Transition,
        incomplete: &FlushIncompleteEvent,
        incarnations: &[Incarnation],
    ) -> bool {
        // A pending merged view is never superseded by a later view. A survivor that
        // was still waiting to install it therefore could not report for the next view in time.
        let still_merging = |q: &Transition| {
            incarnations.contains(&q.incarnation)
                && q.to.id == p.from.id
                && q.to.is_merge()
                && self.h.entries[q.at].at >= incomplete.since + MIN_REPORT_WAIT
        };
        // A merge that a partition interrupts may proceed without another coordinator.
        let start = merge_start(self.h, &p.to, incomplete.since).unwrap_or(incomplete.since);
        self.transitions.iter().any(still_merging)
            || (incarnations.iter().copied().chain(self.joined_by_skipped_merge(p)))
                .any(|q| was_in_competing_view(self.h, &self.faults, q, p, incomplete, start))
    }

    /// Returns the members that are both in the view that `p` installs and in a merged view that
    /// `p` waited for but never installed. `p` expects tail reports from these members too.
    fn joined_by_skipped_merge(&self, p: &Transition) -> Vec<Incarnation> {
        let waited_for = |id: ViewId| {
            self.h.entries_of(p.incarnation).take_while(|(i, _)| *i < p.at).any(|(_, f)| {
                matches!(f.event, EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) if view == id)
            })
        };
        let is_skipped = |v: &View| v.id.id > p.from.id.id && v.id != p.to.id && waited_for(v.id);
        let merges =
            self.transitions.iter().map(|q| &q.to).filter(|v| v.is_merge() && is_skipped(v));
        let members = merges.flat_map(|v| v.members.iter()).filter(|m| p.to.contains(**m));
        members.filter_map(|m| self.h.incarnation_of(*m)).collect()
    }

    /// Returns whether the survivors may have begun to receive a removed member's multicasts at
    /// different seqnos, in which case repair can fail although they delivered the same messages.
    fn lacks_common_start(
        &self,
        p: &Transition,
        incomplete: &FlushIncompleteEvent,
        incarnations: &[Incarnation],
    ) -> bool {
        let h = self.h;
        // Find when the member began to wait for this particular view. `incomplete.since` may be
        // earlier, because it includes the wait for a superseded view.
        let announced = h.entries_of(p.incarnation).find_map(|(_, f)| match f.event {
            EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) if view == p.to.id => {
                Some(f.at)
            }
            _ => None,
        });
        let had_excluded = |sender: &Uuid| {
            let views = h.incarnation_of(*sender).map(|s| h.views_of(s)).unwrap_or_default();
            let last = views.into_iter().rfind(|(i, _)| Some(h.entries[*i].at) <= announced);
            last.is_some_and(|(_, v)| !v.contains(h.id(p.incarnation)))
        };
        // Windows start at different points only if a survivor joined or merged while messages were
        // being lost. Otherwise a repair fails only by a timeout.
        let started_late = |q: &Incarnation| {
            let views =
                h.views_of(*q).into_iter().take_while(|(i, _)| h.entries[*i].at <= incomplete.at);
            let start = views.enumerate().filter(|(n, (_, v))| *n == 0 || v.is_merge()).last();
            start.is_some_and(|(_, (i, _))| {
                self.faults
                    .link_outages(h)
                    .iter()
                    .any(|c| c.0 <= h.entries[i].at && c.1 + RECOVERY >= h.entries[i].at)
            })
        };
        let may_fail = incomplete.at >= incomplete.since + MIN_REPORT_WAIT
            || incarnations.iter().any(started_late);
        let lost_in_partition = |s: &Uuid| {
            was_lost_in_partition(h, self.faults.link_outages(h), *s, incarnations, incomplete.at)
        };
        let all_had_excluded =
            || !incomplete.of.is_empty() && incomplete.of.iter().all(had_excluded);
        incarnations.iter().any(|q| {
            missed_a_merge(h, *q, p, incomplete) || skipped_previous_view(h, *q, p, incomplete)
        }) || may_fail && (all_had_excluded() || incomplete.of.iter().any(lost_in_partition))
    }

    /// Checks that a member without tail repair raised `FlushIncomplete` for all `removed` members,
    /// and for no other member except a sequencer whose stream a merge ended.
    fn wrong_conservative_event(&self, p: &Transition, removed: &[Uuid]) -> Option<Violation> {
        let named = p.incomplete.as_ref().map_or(&[][..], |event| &event.of);
        let holds = removed.iter().all(|m| named.contains(m))
            && named.iter().all(|m| removed.contains(m) || self.merge_replaced_sequencer(p, *m));
        tally::violates(Invariant::TailWarning, holds, None).then(|| {
            let name = self.h.name(p.incarnation);
            let view = p.to.id.id;
            let text =
                format!("{name} did not report exactly the members that view {view} removes");
            Violation::new(Invariant::TailAgreement, text)
        })
    }

    /// Returns whether `m` was the sequencer, and a merge has replaced it or brought it back from
    /// another subgroup.
    fn merge_replaced_sequencer(&self, p: &Transition, m: Uuid) -> bool {
        self.ordered
            && m == p.from.coordinator()
            && p.to.is_merge()
            && (p.to.coordinator() != m || !p.to.from_same_view(self.h.id(p.incarnation), m))
    }
}

/// Returns whether the `FlushIncomplete` at history index `at` can explain the loss of a multicast
/// of `sender`.
///
/// A member without tail repair raises the event for every removal, so it counts only if it names
/// `sender` or, if the multicast is `ordered`, the sequencer.
pub(super) fn explains_loss(h: &History, at: usize, sender: Incarnation, ordered: bool) -> bool {
    let entry = &h.entries[at];
    let EventKind::Trace(Trace::FlushIncomplete { of }) = &entry.event else { return false };
    let Some(member) = entry.incarnation else { return false };
    if capabilities::repairs_tails(h.id(member)) || of.contains(&h.id(sender)) {
        return true;
    }
    // A state transfer delays views but not the trace, so the view that the event ends may come later
    // in the history.
    let views = h.views_of(member);
    let current = views.partition_point(|(i, _)| *i < at).saturating_sub(1);
    ordered && views[current..].iter().any(|(_, view)| of.contains(&view.coordinator()))
}

/// Returns the removed member whose ordered message was discarded, if the event reports that.
fn discarded_tail(event: &EventKind) -> Option<Uuid> {
    match event {
        EventKind::Trace(Trace::OrderedTailDiscarded { of }) => Some(*of),
        _ => None,
    }
}

/// Returns whether one of `members` had departed, or was paused, slow or cut off from another one,
/// while a view was pending from `since` to `until`.
pub(super) fn was_unreachable(
    h: &History,
    faults: &Faults,
    members: &[Incarnation],
    since: Time,
    until: Time,
) -> bool {
    let departed =
        |process: &Incarnation| h.departure_of(*process).is_some_and(|i| h.entries[i].at <= until);
    let overlaps = |from: Time, to: Time| from <= until && to + RECOVERY >= since;
    let stopped = faults.spans().iter().any(|s| {
        matches!(s.kind, FaultKind::Paused | FaultKind::Slow | FaultKind::ProxyDown)
            && s.of.is_some_and(|process| members.contains(&process))
            && overlaps(s.from, s.to)
    });
    let hosts: BTreeSet<Host> =
        members.iter().map(|process| h.incarnations[process.0].host).collect();
    let is_between =
        |(from, to, a, b)| hosts.contains(&a) && hosts.contains(&b) && overlaps(from, to);
    stopped
        || members.iter().any(departed)
        || faults.link_outages(h).iter().copied().any(is_between)
}

/// Returns the earliest time at which any member began to wait for `view`, or at which
/// `incarnation` began to wait for an earlier pending view that `view` superseded. The trace step
/// "frozen" marks the start of a wait.
///
/// Only history entries before `end` are considered. `previous_view_index` is the history index at
/// which `incarnation` installed its previous view.
pub(super) fn waited_since(
    h: &History,
    incarnation: Incarnation,
    view: ViewId,
    previous_view_index: usize,
    end: usize,
) -> Time {
    let began = |(n, f): &(usize, &HistoryEntry)| match &f.event {
        EventKind::Trace(Trace::TailRepair { view: pending, step: "frozen" }) => {
            *pending == view || f.incarnation == Some(incarnation) && *n > previous_view_index
        }
        _ => false,
    };
    let mut earlier = h.entries.repairs().take_while(|(i, _)| *i < end);
    earlier.find(began).map_or(h.entries[end].at, |(_, f)| f.at)
}

/// Returns whether any member raised `FlushIncomplete`.
#[must_use]
pub(crate) fn any_flush_incomplete(h: &History) -> bool {
    h.entries.iter().any(|f| matches!(f.event, EventKind::Trace(Trace::FlushIncomplete { .. })))
}

/// Returns whether the survivor `q` was following a competing view while the member of `p` waited
/// for its report. That is the case if:
/// - `q` was in a view that does not contain that member, or
/// - during a partition, `q` installed or waited for a view of another coordinator.
fn was_in_competing_view(
    h: &History,
    faults: &Faults,
    q: Incarnation,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
    change_start: Time,
) -> bool {
    let local = h.id(p.incarnation);
    let member = |host: Host| {
        p.from
            .members
            .iter()
            .chain(p.to.members.iter().filter(|_| p.to.is_merge()))
            .filter_map(|m| h.incarnation_of(*m))
            .any(|process| h.incarnations[process.0].host == host)
    };
    // The partition must overlap the view change, or the arrival of the other coordinator's view.
    let is_partitioned = |competing_view_time: Time| {
        faults.link_outages(h).iter().copied().any(|(from, to, a, b)| {
            from <= incomplete.at
                && to >= change_start.min(competing_view_time)
                && member(a)
                && member(b)
        })
    };
    let views = h.views_of(q);
    let end_of = |i: usize| views.get(i + 1).map_or(Time(u64::MAX), |(at, _)| h.entries[*at].at);
    // The awaited view may have been announced again with a higher number, so a competing view is
    // recognized by its creator, not by its number.
    let is_competing = |v: ViewId| v.id > p.from.id.id && v.creator != p.to.id.creator;
    let waits_for_competing_view = h.entries_of(q).any(|(_, f)| {
        let EventKind::Trace(Trace::TailRepair { view, step: "frozen" }) = f.event else {
            return false;
        };
        q != p.incarnation
            && f.at <= incomplete.at
            && view.id >= p.to.id.id
            && is_competing(view)
            && is_partitioned(f.at)
    });
    waits_for_competing_view
        || views.iter().enumerate().any(|(i, (at, v))| {
            let installed_at = h.entries[*at].at;
            let current =
                installed_at <= incomplete.at + LONGEST_WAIT && end_of(i) >= incomplete.since;
            current && (!v.contains(local) || is_competing(v.id) && is_partitioned(installed_at))
        })
}

/// If `view` is a merged view, returns when the merge that created it started: the last one that a
/// member of it started before any member waited for the view, at `first_wait`. If several
/// leaders were merging, the result can be too late, which only narrows the exemption.
fn merge_start(h: &History, view: &View, first_wait: Time) -> Option<Time> {
    if !view.is_merge() {
        return None;
    }
    let starts = h.entries.iter().take_while(|entry| entry.at <= first_wait).filter(|entry| {
        matches!(entry.event, EventKind::Trace(Trace::Merge { step: "started" }))
            && entry.incarnation.is_some_and(|leader| view.contains(h.id(leader)))
    });
    starts.last().map(|entry| entry.at)
}

/// Returns whether the survivor `q` was still in a view from before a merge that united it with
/// `p`'s member. Its report on the departed member then has a different starting point.
fn missed_a_merge(
    h: &History,
    q: Incarnation,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
) -> bool {
    let current =
        h.views_of(q).into_iter().take_while(|(i, _)| h.entries[*i].at <= incomplete.at).last();
    let Some((_, current)) = current else { return false };
    let merges = h.views_of(p.incarnation).into_iter().filter(|(i, v)| *i < p.at && v.is_merge());
    let missed = |v: &View| v.contains(h.id(q)) && v.id.id > current.id.id;
    merges.into_iter().any(|(_, v)| missed(&v))
}

/// Returns whether the survivor `q` never installed the view that `p` comes from. It then cannot
/// report on members that joined with that view, or on messages sent in it.
fn skipped_previous_view(
    h: &History,
    q: Incarnation,
    p: &Transition,
    incomplete: &FlushIncompleteEvent,
) -> bool {
    let mut before =
        h.views_of(q).into_iter().take_while(|(i, _)| h.entries[*i].at <= incomplete.at);
    incomplete.of.iter().any(|s| p.from.contains(*s)) && before.all(|(_, v)| v.id != p.from.id)
}

/// Returns whether a survivor missed a multicast of `s` because it was cut off from `s`, and no
/// other survivor has the multicast either: only `s` or other departed members had it.
fn was_lost_in_partition(
    h: &History,
    link_outages: &[super::faults::LinkOutage],
    s: Uuid,
    survivors: &[Incarnation],
    until: Time,
) -> bool {
    let Some(sender) = h.incarnation_of(s) else { return false };
    let host = |process: Incarnation| h.incarnations[process.0].host;
    let unreached = |at: Time| {
        let hosts = || survivors.iter().map(|q| host(*q));
        // An outage in either direction stalls the connection and prevents retransmission requests.
        let is_link =
            |c: &(Time, Time, Host, Host), q| [(c.2, c.3), (c.3, c.2)].contains(&(host(sender), q));
        link_outages.iter().any(|c| c.0 <= at && at <= c.1 && hosts().any(|q| is_link(c, q)))
    };
    let before = || h.entries.iter().take_while(|f| f.at <= until);
    let mut unreached_sends: BTreeSet<MessageId> = before()
        .filter(|f| f.incarnation == Some(sender) && unreached(f.at))
        .filter_map(|f| match f.event {
            EventKind::Sent(m) => Some(m),
            _ => None,
        })
        .collect();
    let mut multicasts = BTreeSet::new();
    for f in before() {
        // A multicast that the sender accepted counts even if no member delivered it, because a
        // large message may have been transmitted only in part.
        if let EventKind::Resolved(m, OpResult::Sent) = f.event
            && h.message(m).to.is_none()
            && h.message(m).reliable
        {
            multicasts.insert(m);
        }
        if let EventKind::Delivered { message, from, multicast: true } = f.event
            && from == s
            && h.message(message).reliable
        {
            multicasts.insert(message);
            if f.incarnation.is_some_and(|process| survivors.contains(&process)) {
                unreached_sends.remove(&message);
            }
        }
    }
    unreached_sends.intersection(&multicasts).next().is_some()
}

fn transitions(h: &History, incarnation: Incarnation) -> Vec<Transition> {
    let views = h.views_of(incarnation);
    let raised = h.entries_of(incarnation).filter_map(|(i, f)| match &f.event {
        EventKind::Trace(Trace::FlushIncomplete { of }) => Some((i, f.at, of)),
        _ => None,
    });
    let raised: Vec<(usize, Time, &Vec<Uuid>)> = raised.collect();
    // The history lists a turn's traces before its views, so only the traces show to which of
    // several views of one turn an event belongs.
    // A view that state transfer holds has passed all layers that raise the event.
    let (mut reached_top, mut held) = (BTreeMap::new(), Vec::new());
    for (i, entry) in h.entries_of(incarnation) {
        match entry.event {
            EventKind::Trace(Trace::ViewReachedLayer { view, .. }) if !held.contains(&view) => {
                reached_top.insert(view, i);
            }
            EventKind::Trace(Trace::ViewHeld(ref view)) => held.push(view.id),
            _ => {}
        }
    }
    let end_of =
        |(at, view): &(usize, Arc<View>)| reached_top.get(&view.id).map_or(*at, |i| *i.min(at));
    let transition = |w: &[(usize, Arc<View>)]| {
        let between = end_of(&w[0])..end_of(&w[1]);
        let to = Arc::clone(&w[1].1);
        let since = waited_since(h, incarnation, to.id, w[0].0, w[1].0);
        let mut events = raised.iter().filter(|(i, _, _)| between.contains(i)).peekable();
        let at = events.peek().map(|(_, at, _)| *at);
        let of = events.flat_map(|(_, _, of)| of.iter().copied()).collect();
        let incomplete = at.map(|at| FlushIncompleteEvent { at, since: since.min(at), of });
        let from = Arc::clone(&w[0].1);
        Transition { incarnation, from, to, at: w[1].0, waited_since: since, incomplete }
    };
    views.windows(2).map(transition).collect()
}

/// Returns the history index at which each message was handed to the stack.
fn sent(h: &History) -> BTreeMap<MessageId, usize> {
    let sent = h.entries.iter().enumerate().filter_map(|(i, f)| match f.event {
        EventKind::Sent(m) => Some((m, i)),
        _ => None,
    });
    sent.collect()
}

/// Returns the history index from which `p` must have the multicasts of `s`: the first view of `s`
/// that contains both, or their last merge if that is later.
///
/// Returns `None` if `s` never installed such a view, or if their last merges differ.
fn required_from_index(h: &History, p: &Transition, s: Incarnation) -> Option<usize> {
    let own_id = h.id(p.incarnation);
    let of_s = h.views_of(s);
    let first = of_s.iter().find(|(i, v)| v.contains(own_id) && *i < p.at).map(|(i, _)| *i)?;
    // A joiner that is admitted and removed before it installs any view is a member only after that
    // removal.
    let first_installed = h.views_of(p.incarnation).first().map(|(_, v)| v.id.id)?;
    let removed =
        of_s.iter().rfind(|(i, v)| *i > first && !v.contains(own_id) && v.id.id < first_installed);
    let joined = removed.map_or(first, |(i, _)| *i);
    let merges = |views: Vec<(usize, Arc<View>)>| {
        let merged = views.into_iter().filter(|(i, v)| v.is_merge() && *i < p.at);
        merged.last().map(|(i, v)| (i, v.id))
    };
    let (of_p, of_q) = (merges(h.views_of(p.incarnation)), merges(of_s.clone()));
    match (of_p, of_q) {
        (None, None) => Some(joined),
        (Some((_, a)), Some((i, b))) if a == b => Some(joined.max(i)),
        _ => None,
    }
}

/// Returns the reliable multicasts of `s` that the member had delivered when it installed the view.
fn delivered(h: &History, p: &Transition, s: Uuid) -> BTreeSet<MessageId> {
    h.entries_of(p.incarnation)
        .take_while(|(i, _)| *i < p.at)
        .filter_map(|(_, f)| match f.event {
            EventKind::Delivered { message, from, multicast: true } if from == s => {
                Some(message).filter(|m| h.message(*m).reliable)
            }
            _ => None,
        })
        .collect()
}

#[cfg(test)]
mod tests;
