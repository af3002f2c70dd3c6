//! Checks state transfer.
//!
//! A state request ends in time, and the state together with the later deliveries contains each
//! multicast exactly once.
//!
//! This can be checked because a simulated application's state lists the multicasts that it has.

use super::faults::{Faults, member_violation};
use super::{Exemption, Invariant, Violation, tally};
use crate::cluster::StateTransferResult;
use crate::connections::Incarnation;
use crate::history::{EventKind, History, HistoryEntry, MessageId, Phase};
use crate::marks::SimMark;
use rgroups_core::types::capabilities;
use rgroups_core::{Duration, OpId, Trace, VecMap};
use std::collections::{BTreeMap, BTreeSet};

/// A state request.
struct StateRequest<'a> {
    /// The requester.
    requester_id: Incarnation,
    /// The history index at which the request began.
    began: usize,
    /// The timeout of the request.
    timeout: Duration,
    /// The history index at which the request ended, and its result.
    ended: Option<(usize, &'a StateTransferResult)>,
    /// The multicasts contained in the state that the application received.
    received_state: Option<&'a [MessageId]>,
}

/// Checks that state requests end in time, that states match their providers' deliveries, and that
/// buffered state data fits its window. `ordered` is whether the stack has total order.
#[must_use]
pub fn check(h: &History, ordered: bool) -> Vec<Violation> {
    let state_requests = state_requests(h);
    let faults = Faults::of(h);
    let mut found: Vec<Violation> =
        h.all_incarnations().filter_map(|member| duplicate(h, member)).collect();
    for f in &state_requests {
        found.extend(in_time(h, f, &faults));
        found.extend(succeeds_at_rest(h, f));
        found.extend(wrong_contents(h, f));
        found.extend(gap(h, f, ordered));
    }
    found.extend(h.entries.iter().find_map(|f| beyond_window(h, f)));
    found.extend(
        (0..h.entries.len()).find_map(|i| false_missing_report(h, i, &state_requests, ordered)),
    );
    found
}

/// [`Invariant::ConsistentState`]: if a member reports that `count` messages of a sender are
/// missing from a transferred state, the state lacks at least that many. The history does not
/// record which RPCs a state contains, so every RPC of the sender is assumed to be missing.
fn false_missing_report(
    h: &History,
    history_index: usize,
    state_requests: &[StateRequest<'_>],
    ordered: bool,
) -> Option<Violation> {
    let entry = &h.entries[history_index];
    let EventKind::Trace(Trace::MissingFromState { from, count }) = entry.event else {
        return None;
    };
    let (incarnation, sender) = (entry.incarnation?, h.incarnation_of(from)?);
    let own =
        state_requests.iter().filter(|f| f.requester_id == incarnation && f.began < history_index);
    let states: Vec<&[MessageId]> = own.filter_map(|f| f.received_state).collect();
    let is_lacking = |(_, f): &(usize, &HistoryEntry)| match f.event {
        EventKind::Sent(m) => h.message(m).to.is_none() && states.iter().any(|s| !s.contains(&m)),
        EventKind::RpcStarted(_) => !states.is_empty(),
        _ => false,
    };
    let lacking =
        h.entries_of(sender).take_while(|(i, _)| *i < history_index).filter(is_lacking).count();
    let text = || {
        format!(
            "wrongly reported at {} that its state lacks messages of {}",
            entry.at,
            h.name(sender)
        )
    };
    let holds = lacking as u64 >= count;
    let latest = state_requests.iter().rfind(|f| {
        f.requester_id == incarnation && f.began < history_index && f.received_state.is_some()
    });
    // With total order, a merge during the latest transfer can order a message a second time. The
    // member may then report it as missing although the state contains it.
    let merge_during_transfer = |(i, f): (usize, &HistoryEntry)| {
        let during = |f: &StateRequest<'_>| f.began < i && f.ended.is_none_or(|e| i < e.0);
        matches!(&f.event, EventKind::Trace(Trace::ViewHeld(v)) if v.is_merge() && i < history_index)
            && latest.is_some_and(during)
    };
    let duplicate = !holds && ordered && h.entries_of(incarnation).any(merge_during_transfer);
    let exemption = duplicate.then_some(Exemption::OrderedTwiceAcrossMerge);
    tally::violates(Invariant::ConsistentState, holds, exemption)
        .then(|| member_violation(h, Invariant::ConsistentState, incarnation, &text()))
}

/// [`Invariant::StateWindow`]: the unread bytes of a streamed state never exceed the window. The
/// other oracles check that views and other transfers make progress meanwhile.
fn beyond_window(h: &History, f: &HistoryEntry) -> Option<Violation> {
    let EventKind::StateUnread { bytes, window } = f.event else { return None };
    let incarnation =
        f.incarnation.filter(|_| tally::violates(Invariant::StateWindow, bytes <= window, None))?;
    let text = format!("buffers {bytes} state bytes at {}, window {window}", f.at);
    Some(member_violation(h, Invariant::StateWindow, incarnation, &text))
}

fn state_requests(h: &History) -> Vec<StateRequest<'_>> {
    let mut state_requests: BTreeMap<(Incarnation, OpId), StateRequest<'_>> = BTreeMap::new();
    let mut received_state: VecMap<Incarnation, &[MessageId]> = VecMap::new();
    for (i, f) in h.entries.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::StateFetchStarted(op, timeout) => {
                let (began, timeout) = (i, *timeout);
                let request = StateRequest {
                    requester_id: incarnation,
                    began,
                    timeout,
                    ended: None,
                    received_state: None,
                };
                state_requests.insert((incarnation, *op), request);
            }
            EventKind::StateApplied(known_multicasts) => {
                received_state.insert(incarnation, known_multicasts);
            }
            EventKind::StateFetched(op, end) => {
                if let Some(request) = state_requests.get_mut(&(incarnation, *op)) {
                    request.ended = Some((i, end));
                    request.received_state = received_state.remove(&incarnation);
                }
            }
            _ => {}
        }
    }
    state_requests.into_values().collect()
}

impl StateRequest<'_> {
    fn violation(&self, h: &History, invariant: Invariant, text: &str) -> Violation {
        member_violation(
            h,
            invariant,
            self.requester_id,
            &format!("requested a state at {}: {text}", h.entries[self.began].at),
        )
    }

    /// Returns the provider of the state, if the request succeeded.
    fn provider(&self, h: &History) -> Option<Incarnation> {
        match self.ended? {
            (_, StateTransferResult::Received(provider, _)) => h.incarnation_of(*provider),
            _ => None,
        }
    }

    /// Returns the history indices during the request at which `provider` received a state request
    /// from this requester.
    fn requests(&self, h: &History, provider: Incarnation) -> Vec<usize> {
        let end = self.ended.map_or(usize::MAX, |(i, _)| i);
        let requester = h.id(self.requester_id);
        let requests = h.entries_of(provider).filter(|(i, f)| {
            (self.began..end).contains(i)
                && matches!(f.event, EventKind::StateRequested(requester_id) if requester_id == requester)
        });
        requests.map(|(i, _)| i).collect()
    }

    /// Returns the first history index at which the provider received this request and had
    /// exactly this state.
    fn snapshot_index(&self, h: &History) -> Option<usize> {
        let (provider, received_state) = (self.provider(h)?, self.received_state?);
        self.requests(h, provider)
            .into_iter()
            .find(|i| known_multicasts(h, provider, *i) == received_state)
    }
}

/// [`Invariant::TimelyState`]: a state request ends by its timeout, unless the requester is paused.
fn in_time(h: &History, request: &StateRequest<'_>, faults: &Faults) -> Option<Violation> {
    // The timeout starts no earlier than the first view.
    let first_view =
        h.entries_of(request.requester_id).find(|(_, f)| matches!(f.event, EventKind::View(_)))?.0;
    let began = h.entries[request.began.max(first_view)].at;
    let ended = match (request.ended, h.departure_of(request.requester_id)) {
        (Some((i, _)), _) | (None, Some(i)) => h.entries[i].at,
        (None, None) => h.entries.last()?.at,
    };
    let text = || format!("still pending at {ended}, timeout {:?}", request.timeout);
    let late = faults.is_late(
        h,
        Invariant::TimelyState,
        request.requester_id,
        began..ended,
        request.timeout,
    );
    late.then(|| request.violation(h, Invariant::TimelyState, &text()))
}

/// [`Invariant::TimelyState`]: without faults, a request yields a state. A sole member is notified
/// that there is no provider.
fn succeeds_at_rest(h: &History, request: &StateRequest<'_>) -> Option<Violation> {
    if request.began < h.phase(Phase::FinalRound)? {
        return None;
    }
    let view = h.views_of(request.requester_id).into_iter().rfind(|(i, _)| *i < request.began);
    let correct = match view.is_some_and(|(_, v)| v.members.len() == 1) {
        true => SimMark::SoleMemberGetsNoState
            .reach_if(matches!(request.ended, Some((_, StateTransferResult::NoOtherMember)))),
        false => request.provider(h).is_some(),
    };
    let outcome = request.ended.map_or_else(|| "nothing".to_owned(), |(_, e)| format!("{e:?}"));
    let text = format!("ended with {outcome} although no fault was active");
    tally::violates(Invariant::TimelyState, correct, None)
        .then(|| request.violation(h, Invariant::TimelyState, &text))
}

/// Returns the multicasts that a member's application had before history index `until`: its last
/// state and the deliveries since.
fn known_multicasts(h: &History, member: Incarnation, until: usize) -> Vec<MessageId> {
    let mut known_multicasts = Vec::new();
    for (_, f) in h.entries_of(member).take_while(|(i, _)| *i < until) {
        match &f.event {
            EventKind::Delivered { message, multicast: true, .. } => {
                known_multicasts.push(*message)
            }
            EventKind::StateApplied(state) => known_multicasts = state.to_vec(),
            _ => {}
        }
    }
    known_multicasts
}

/// [`Invariant::ConsistentState`]: the state equals the provider's multicasts at the time it
/// received the request.
fn wrong_contents(h: &History, request: &StateRequest<'_>) -> Option<Violation> {
    let provider = request.provider(h).filter(|_| request.received_state.is_some())?;
    let holds = request.snapshot_index(h).is_some();
    if !tally::violates(Invariant::ConsistentState, holds, None) {
        return None;
    }
    let text = format!("the state does not match the deliveries of provider {}", h.name(provider));
    Some(request.violation(h, Invariant::ConsistentState, &text))
}

/// [`Invariant::ConsistentState`]: no message is both in a state and delivered after it.
fn duplicate(h: &History, member: Incarnation) -> Option<Violation> {
    let mut known_multicasts: BTreeSet<MessageId> = BTreeSet::new();
    for (_, f) in h.entries_of(member) {
        match &f.event {
            EventKind::StateApplied(state) => known_multicasts = state.iter().copied().collect(),
            EventKind::Delivered { message, multicast: true, .. }
                if h.message(*message).reliable && !known_multicasts.insert(*message) =>
            {
                let text = format!("received #{} twice, at {}", message.0, f.at);
                return Some(member_violation(h, Invariant::ConsistentState, member, &text));
            }
            _ => {}
        }
    }
    None
}

/// [`Invariant::ConsistentState`]: the requester also has every multicast that the provider
/// delivered after taking the snapshot, if both stayed in one group. If another state replaces this
/// one, that applies to the multicasts that precede one which the requester delivered in between.
fn gap(h: &History, request: &StateRequest<'_>, ordered: bool) -> Option<Violation> {
    let at_rest_index = h.phase(Phase::AtRest)?;
    let provider = request.provider(h)?;
    let snapshot_index = request.snapshot_index(h)?;
    let both = [request.requester_id, provider];
    if both.iter().any(|member| h.departure_of(*member).is_some_and(|i| i < at_rest_index)) {
        return None;
    }
    let divergence = |sender| {
        both.iter().find_map(|member| {
            divergence_exemption(h, *member, snapshot_index..at_rest_index, sender, ordered)
        })
    };
    let exemptions: VecMap<Incarnation, Option<Exemption>> =
        h.all_incarnations().map(|sender| (sender, divergence(sender))).collect();
    let applied_at = request.ended?.0;
    let replaced_at = h
        .entries_of(request.requester_id)
        .find(|(i, f)| *i > applied_at && matches!(f.event, EventKind::StateApplied(_)))
        .map(|(i, _)| i);
    let until = replaced_at.map_or(at_rest_index, |i| i.min(at_rest_index));
    let requester_messages: BTreeSet<MessageId> =
        known_multicasts(h, request.requester_id, until).into_iter().collect();
    let later = h
        .entries_of(provider)
        .skip_while(|(i, _)| *i < snapshot_index)
        .take_while(|(i, _)| *i < at_rest_index);
    let mut expected: Vec<MessageId> = later
        .filter_map(|(_, f)| match &f.event {
            EventKind::Delivered { message, multicast: true, .. } => Some(*message),
            _ => None,
        })
        .collect();
    if until < at_rest_index {
        expected = preceding(h, &expected, &requester_messages);
    }
    // The requester need not receive its own multicasts, so they are not checked.
    let is_required =
        |m: &MessageId| h.message(*m).reliable && h.message(*m).sender != request.requester_id;
    // Exempts a message that was ordered on both sides of a merge. The requester delivered it
    // before the transfer, which then replaced its state. When the message was ordered again, the
    // requester did not deliver it a second time, and reported it as missing instead.
    let reordering_exemption = |m: &MessageId| {
        let own = || h.entries_of(request.requester_id).take_while(|(i, _)| *i < at_rest_index);
        let delivered = own().any(|(i, f)| {
            i < request.began
                && matches!(f.event, EventKind::Delivered { message, .. } if message == *m)
        });
        let sender = h.id(h.message(*m).sender);
        let reported = own().any(|(i, f)| {
            i > snapshot_index
                && matches!(f.event, EventKind::Trace(Trace::MissingFromState { from, .. }) if from == sender)
        });
        (ordered && delivered && reported).then_some(Exemption::OrderedTwiceAcrossMerge)
    };
    let is_lost = |m: &MessageId| {
        let exemption = exemptions[&h.message(*m).sender];
        let exemption = if requester_messages.contains(m) {
            exemption
        } else {
            exemption.or_else(|| reordering_exemption(m))
        };
        tally::violates(Invariant::ConsistentState, requester_messages.contains(m), exemption)
    };
    let m = expected.into_iter().find(|m| is_required(m) && is_lost(m))?;
    let text = format!("#{} is neither in the state nor delivered after it", m.0);
    Some(request.violation(h, Invariant::ConsistentState, &text))
}

/// Returns those of `deliveries` that FIFO order puts at or before a message in `known`.
fn preceding(h: &History, deliveries: &[MessageId], known: &BTreeSet<MessageId>) -> Vec<MessageId> {
    let mut senders = BTreeSet::new();
    let mut found = Vec::new();
    for m in deliveries.iter().rev() {
        let message = h.message(*m);
        if message.ordered && known.contains(m) {
            senders.insert(message.sender);
        }
        if message.ordered && senders.contains(&message.sender) {
            found.push(*m);
        }
    }
    found
}

/// Returns the exemption under which a member may deliver other multicasts of `sender` than the
/// other members `during` these history indices.
fn divergence_exemption(
    h: &History,
    member: Incarnation,
    during: std::ops::Range<usize>,
    sender: Incarnation,
    ordered: bool,
) -> Option<Exemption> {
    h.entries_of(member).filter(|(i, _)| during.contains(i)).find_map(|(i, f)| match &f.event {
        EventKind::View(v) if v.is_merge() => Some(Exemption::SeparatedMembers),
        EventKind::Rejoining(_) => Some(Exemption::SeparatedMembers),
        EventKind::Trace(Trace::FlushIncomplete { of }) => {
            // With total order, a sequencer's tail contains the multicasts of all members. A member
            // without tail repair raises the event for every removal, so it must name a sequencer.
            let may_name_sequencer = || {
                let views = h.views_of(member);
                let current = views.partition_point(|(at, _)| *at < i).saturating_sub(1);
                capabilities::repairs_tails(h.id(member))
                    || views[current..].iter().any(|(_, view)| of.contains(&view.coordinator()))
            };
            let is_explained = of.contains(&h.id(sender)) || ordered && may_name_sequencer();
            is_explained.then_some(Exemption::FlushIncompleteReported)
        }
        EventKind::Trace(Trace::OrderedTailDiscarded { .. }) => {
            Some(Exemption::OrderedInSkippedView)
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{
        A, B, C, deliver, id, names, phase, push, push_at, send, three_members_in_one_view,
    };
    use super::*;
    use rgroups_core::Time;

    #[test]
    fn state_bytes_beyond_the_window_violate_state_window() {
        let mut h = three_members_in_one_view();
        push(&mut h, B, EventKind::StateUnread { bytes: 100, window: 100 });
        assert_eq!(check(&h, false), []);
        push(&mut h, B, EventKind::StateUnread { bytes: 101, window: 100 });
        assert_eq!(names(&check(&h, false)), [Invariant::StateWindow]);
    }

    #[test]
    fn report_without_repair_explains_only_losses_of_the_named_sender_or_sequencer() {
        let explains = |named, sender, ordered| {
            let mut h = three_members_in_one_view();
            h.incarnations[C.0].id = capabilities::tagged(3 << 32, 7, 0);
            push(&mut h, C, EventKind::Trace(Trace::FlushIncomplete { of: vec![id(named)] }));
            divergence_exemption(&h, C, 0..h.entries.len(), sender, ordered).is_some()
        };
        assert!(explains(B, B, false));
        assert!(explains(A, B, true));
        assert!(!explains(A, B, false));
        assert!(!explains(B, A, true));
    }

    /// B requests the state of A, which has delivered one message, and receives `state`. Then
    /// `happens` runs, and the run comes to rest.
    fn after_state_transfer(
        state: impl Fn(MessageId) -> Vec<MessageId>,
        happens: impl FnOnce(&mut History, MessageId),
    ) -> Vec<Violation> {
        let mut h = three_members_in_one_view();
        let m = send(&mut h, A, None);
        deliver(&mut h, A, m);
        push(&mut h, B, EventKind::StateFetchStarted(OpId(1), Duration::from_secs(1)));
        push(&mut h, A, EventKind::StateRequested(id(B)));
        push(&mut h, B, EventKind::StateApplied(state(m).into()));
        push(&mut h, B, EventKind::StateFetched(OpId(1), StateTransferResult::Received(id(A), 1)));
        happens(&mut h, m);
        phase(&mut h, Phase::AtRest);
        check(&h, false)
    }

    #[test]
    fn state_followed_by_later_messages_passes() {
        let found = after_state_transfer(
            |m| vec![m],
            |h, _| {
                let later = send(h, A, None);
                deliver(h, A, later);
                deliver(h, B, later);
            },
        );
        assert!(found.is_empty(), "{found:?}");
    }

    #[test]
    fn state_differing_from_provider_violates_consistent_state() {
        assert_eq!(
            names(&after_state_transfer(|_| Vec::new(), |_, _| {})),
            [Invariant::ConsistentState]
        );
    }

    #[test]
    fn redelivery_of_state_contents_violates_consistent_state() {
        assert_eq!(
            names(&after_state_transfer(|m| vec![m], |h, m| deliver(h, B, m))),
            [Invariant::ConsistentState]
        );
    }

    #[test]
    fn false_missing_report_violates_consistent_state() {
        let report = EventKind::Trace(Trace::MissingFromState { from: id(A), count: 1 });
        assert_eq!(
            names(&after_state_transfer(|m| vec![m], |h, _| push(h, B, report))),
            [Invariant::ConsistentState]
        );
    }

    /// A delivers one more message than B receives.
    fn lacks_one(between: impl FnOnce(&mut History)) -> Vec<Violation> {
        after_state_transfer(
            |m| vec![m],
            |h, _| {
                let later = send(h, A, None);
                deliver(h, A, later);
                between(h);
            },
        )
    }

    #[test]
    fn gap_after_state_violates_consistent_state_unless_exempt() {
        assert_eq!(names(&lacks_one(|_| {})), [Invariant::ConsistentState]);
        let unknown = EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] });
        assert!(lacks_one(|h| push(h, B, unknown)).is_empty());
        assert!(lacks_one(|h| push(h, B, EventKind::Died { power_off: false })).is_empty());
    }

    #[test]
    fn message_undone_by_a_state_must_be_reported() {
        for (reported, expected) in [(false, &[Invariant::ConsistentState][..]), (true, &[])] {
            let mut h = three_members_in_one_view();
            let m = send(&mut h, A, None);
            deliver(&mut h, B, m);
            push(&mut h, B, EventKind::StateFetchStarted(OpId(1), Duration::from_secs(1)));
            push(&mut h, A, EventKind::StateRequested(id(B)));
            push(&mut h, B, EventKind::StateApplied([].into()));
            let result = StateTransferResult::Received(id(A), 0);
            push(&mut h, B, EventKind::StateFetched(OpId(1), result));
            deliver(&mut h, A, m);
            if reported {
                let report = Trace::MissingFromState { from: id(A), count: 1 };
                push(&mut h, B, EventKind::Trace(report));
            }
            phase(&mut h, Phase::AtRest);
            assert_eq!(names(&check(&h, true)), expected);
        }
    }

    #[test]
    fn later_state_does_not_hide_a_gap() {
        for (overtaken, expected) in [(true, &[Invariant::ConsistentState][..]), (false, &[])] {
            let found = lacks_one(|h| {
                let next = send(h, A, None);
                deliver(h, A, next);
                if overtaken {
                    deliver(h, B, next);
                }
                push(h, B, EventKind::StateFetchStarted(OpId(2), Duration::from_secs(1)));
                push(h, A, EventKind::StateRequested(id(B)));
                let state = known_multicasts(h, A, usize::MAX);
                push(h, B, EventKind::StateApplied(state.into()));
                let result = StateTransferResult::Received(id(A), 3);
                push(h, B, EventKind::StateFetched(OpId(2), result));
            });
            assert_eq!(names(&found), expected);
        }
    }

    /// B requests a state with a timeout of one second. The request ends after `millis`, or never.
    fn ends_after(millis: Option<u64>, frozen: bool) -> Vec<Violation> {
        let mut h = three_members_in_one_view();
        push(&mut h, B, EventKind::StateFetchStarted(OpId(1), Duration::from_secs(1)));
        if frozen {
            push(&mut h, B, EventKind::Paused(true));
        }
        let began = h.entries.last().map_or(Time::ZERO, |f| f.at);
        if let Some(ms) = millis {
            let at = began + Duration::from_millis(ms);
            if frozen {
                push_at(&mut h, at, Some(B), EventKind::Paused(false));
            }
            push_at(
                &mut h,
                at,
                Some(B),
                EventKind::StateFetched(OpId(1), StateTransferResult::NoOtherMember),
            );
        }
        push_at(&mut h, began + Duration::from_secs(60), Some(A), EventKind::ConsumptionRate(None));
        check(&h, false)
    }

    #[test]
    fn late_state_request_violates_timely_state() {
        assert!(ends_after(Some(1_020), false).is_empty());
        assert_eq!(names(&ends_after(Some(1_100), false)), [Invariant::TimelyState]);
        assert_eq!(names(&ends_after(None, false)), [Invariant::TimelyState]);
        assert!(ends_after(Some(1_100), true).is_empty(), "the process was paused");
    }

    #[test]
    fn failed_state_request_without_faults_violates_timely_state() {
        let mut h = three_members_in_one_view();
        phase(&mut h, Phase::FinalRound);
        push(&mut h, B, EventKind::StateFetchStarted(OpId(1), Duration::from_secs(1)));
        push(&mut h, B, EventKind::StateFetched(OpId(1), StateTransferResult::NoOtherMember));
        assert_eq!(names(&check(&h, false)), [Invariant::TimelyState]);
    }
}
