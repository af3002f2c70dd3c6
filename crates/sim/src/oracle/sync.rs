//! Checks synchronous sends: they end in time, and their outcome states accurately which members
//! have the message.
//!
//! The checks allow for tail repair and for state transfers, which delay or replace deliveries.

use super::faults::{Faults, run_lasted_until};
use super::time_bounds::TimeBounds;
use super::timeliness::TAIL_REPAIR;
use super::transfers::Transfers;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId, Phase};
use rgroups_core::stack::app::{SyncEnd, SyncOutcome};
use rgroups_core::{Duration, OpResult, SyncLevel, Time, Uuid, View};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A synchronous send, pending or ended.
struct SyncSend {
    message: MessageId,
    sender: Incarnation,
    level: SyncLevel,
    timeout: Option<Duration>,
    /// The history index at which the send began.
    from: usize,
    /// The history index at which the send ended.
    ended: Option<usize>,
}

/// A synchronous send that ended with an outcome.
struct EndedSend<'a> {
    message: MessageId,
    sender: Incarnation,
    level: SyncLevel,
    outcome: &'a SyncOutcome,
    /// The history index at which the send began.
    from: usize,
    /// The history index at which the send ended.
    to: usize,
}

impl EndedSend<'_> {
    fn key(&self) -> (MessageId, Incarnation) {
        (self.message, self.sender)
    }
}

/// Checks that synchronous sends end by their timeout, and that their outcomes are accurate and
/// list every addressee. If the run has time bounds, also checks that a send ends once it has no
/// member to wait for.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let faults = Faults::of(h);
    let consumed = progress(h);
    let arrived = first_deliveries(h);
    let mut found = Vec::new();
    for wait in sync_sends(h) {
        found.extend(in_time(h, &wait, &faults));
        let Some(bounds) = &c.bounds else { continue };
        let Some(lossless) = lossless_from(h, c) else { continue };
        let inputs = DeadlineInputs { faults: &faults, bounds, lossless };
        let until = arrived.get(&wait.message).copied();
        found.extend(pending_without_receivers(h, &wait, &consumed, until, &inputs));
    }
    for ended_send in ended_sends(h) {
        found.extend(acks_are_accurate(h, &ended_send, &consumed));
        tally::checked(Invariant::CompleteOutcome, 1);
        found.extend(lists_addressees(h, &ended_send, arrived.get(&ended_send.message).copied()));
    }
    found
}

fn sync_sends(h: &History) -> Vec<SyncSend> {
    let mut ends = BTreeMap::new();
    for (i, f) in h.entries.iter().enumerate() {
        if let EventKind::Resolved(m, _) = &f.event {
            ends.entry(*m).or_insert(i);
        }
    }
    let begun = h.entries.iter().enumerate().filter_map(|(from, f)| {
        let EventKind::Sent(message) = f.event else { return None };
        let sent = h.message(message);
        let (level, timeout) = sent.sync?;
        let ended = ends.get(&message).copied();
        Some(SyncSend { message, sender: sent.sender, level, timeout, from, ended })
    });
    begun.collect()
}

fn ended_sends(h: &History) -> Vec<EndedSend<'_>> {
    let mut began = BTreeMap::new();
    let mut ended_sends = Vec::new();
    for (i, f) in h.entries.iter().enumerate() {
        match &f.event {
            EventKind::Sent(m) => {
                began.insert(*m, i);
            }
            EventKind::Resolved(m, OpResult::Synced(outcome)) => {
                let sent = h.message(*m);
                let (Some(from), Some((level, _))) = (began.get(m), sent.sync) else {
                    continue;
                };
                let (message, sender, from) = (*m, sent.sender, *from);
                ended_sends.push(EndedSend { message, sender, level, outcome, from, to: i });
            }
            _ => {}
        }
    }
    ended_sends
}

/// The history indices at which each member delivered and consumed each message.
#[derive(Default)]
struct DeliveryIndices {
    delivered: BTreeMap<(Uuid, MessageId), usize>,
    /// The history index at which the application consumed the message.
    consumed: BTreeMap<(Uuid, MessageId), usize>,
    transfers: Transfers,
}

fn progress(h: &History) -> DeliveryIndices {
    let mut p = DeliveryIndices { transfers: Transfers::of(h), ..DeliveryIndices::default() };
    for (i, f) in h.entries.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::Delivered { message, .. } => {
                p.delivered.entry((h.id(incarnation), *message)).or_insert(i);
            }
            EventKind::Consumed(message) => {
                p.consumed.entry((h.id(incarnation), *message)).or_insert(i);
            }
            EventKind::StateApplied(state) => {
                for message in state.iter() {
                    p.delivered.entry((h.id(incarnation), *message)).or_insert(i);
                    p.consumed.entry((h.id(incarnation), *message)).or_insert(i);
                }
            }
            _ => {}
        }
    }
    p
}

/// Returns the time of the first delivery of each message, which is an upper bound on the time of
/// its transmission.
fn first_deliveries(h: &History) -> BTreeMap<MessageId, Time> {
    let mut first = BTreeMap::new();
    for f in &h.entries {
        if let EventKind::Delivered { message, .. } = f.event {
            first.entry(message).or_insert(f.at);
        }
    }
    first
}

/// [`Invariant::SyncDeadline`]: a synchronous send ends by its timeout.
fn in_time(h: &History, wait: &SyncSend, faults: &Faults) -> Option<Violation> {
    let timeout = wait.timeout?;
    let began = h.entries[wait.from].at;
    let ended = match (wait.ended, h.end_of(wait.sender)) {
        (Some(i), _) | (None, Some(i)) => h.entries[i].at,
        (None, None) => h.entries.last()?.at,
    };
    let late = faults.is_late(h, Invariant::SyncDeadline, wait.sender, began..ended, timeout);
    late.then(|| {
        let text = "exceeded its timeout".into();
        violation(h, (wait.message, wait.sender), Invariant::SyncDeadline, text)
    })
}

/// The inputs to the deadline for a send that has no member left to wait for.
struct DeadlineInputs<'a> {
    faults: &'a Faults,
    bounds: &'a TimeBounds,
    /// The time from which the network drops no packets.
    lossless: Time,
}

/// Returns the time from which the network drops no packets, or `None` if the loss never ends.
fn lossless_from(h: &History, c: &Conditions) -> Option<Time> {
    match c.loss > 0.0 {
        true => h.phase(Phase::Healed).map(|i| h.entries[i].at),
        false => Some(Time::ZERO),
    }
}

/// [`Invariant::SyncCompletion`]: once every receiver has the message or has departed, or the
/// sender is leaving, the send ends within the time of a view change, extended by faults. No send
/// is pending after its sender has left.
fn pending_without_receivers(
    h: &History,
    wait: &SyncSend,
    p: &DeliveryIndices,
    arrived: Option<Time>,
    inputs: &DeadlineInputs<'_>,
) -> Option<Violation> {
    let incomplete = |text: String| {
        Some(violation(h, (wait.message, wait.sender), Invariant::SyncCompletion, text))
    };
    let left = h
        .entries
        .lifecycle_of(wait.sender)
        .find(|(_, f)| matches!(f.event, EventKind::Left { .. }));
    if left.is_some_and(|(i, _)| i > wait.from && wait.ended.is_none_or(|e| e > i)) {
        return incomplete("still pending when its sender left".into());
    }
    let leaves = h
        .entries
        .lifecycle_of(wait.sender)
        .find(|(_, f)| matches!(f.event, EventKind::LeaveRequested));
    let leaves = leaves.map(|(i, _)| i.max(wait.from));
    let since = nothing_awaited_since(h, wait, p, arrived).into_iter().chain(leaves).min()?;
    let since = h.entries[since].at;
    // Allow the time needed to exclude a failed member, because the send may end only with the view
    // that excludes it.
    let allowed = inputs.bounds.view_change() + inputs.bounds.merge_timeout + TAIL_REPAIR;
    let deadline = inputs.faults.deadline(since.max(inputs.lossless), None, allowed);
    let departed = h.end_of(wait.sender).is_some_and(|i| h.entries[i].at <= deadline);
    let ended = wait.ended.is_some_and(|i| h.entries[i].at <= deadline);
    // A pending send is not a violation if its sender or the run ended before the deadline.
    if !ended && (departed || !run_lasted_until(h, deadline))
        || !tally::violates(Invariant::SyncCompletion, ended, None)
    {
        return None;
    }
    incomplete(format!("still pending at {deadline}, with no member to wait for since {since}"))
}

/// Returns the history index from which every member that the send may wait for has departed or has
/// the message, as the level requires.
fn nothing_awaited_since(
    h: &History,
    wait: &SyncSend,
    p: &DeliveryIndices,
    arrived: Option<Time>,
) -> Option<usize> {
    let until = arrived.unwrap_or(Time(u64::MAX));
    let views = views_from(h, wait.sender, wait.from, Time(u64::MAX));
    let (sender_id, sent) = (h.id(wait.sender), h.message(wait.message));
    let mut last = wait.from;
    let possible = views.iter().take_while(|(i, _)| *i < wait.from || h.entries[*i].at <= until);
    let awaited: BTreeSet<Uuid> =
        possible.flat_map(|(_, v)| addressees(h, wait.message, v)).collect();
    for m in awaited {
        let key = (m, wait.message);
        // The sender's own copy counts as soon as it is delivered. The send waits for the sender's
        // application to consume it only if the sender is an explicit destination.
        let consumes = wait.level == SyncLevel::OnDeliver && (m != sender_id || sent.to.is_some());
        let has_message = if consumes { p.consumed.get(&key) } else { p.delivered.get(&key) };
        let end = h.incarnation_of(m).and_then(|process| h.end_of(process));
        let member = views.iter().skip_while(|(_, v)| !v.contains(m)).skip(1);
        let mut removal = member.filter(|(_, v)| !v.contains(m) || !v.from_same_view(sender_id, m));
        let removal = removal.next().map(|(i, _)| *i);
        last = last.max([has_message.copied(), end, removal].into_iter().flatten().min()?);
    }
    Some(last)
}

/// Returns the view in which a send began at history index `began`, and the later views up to
/// `until`.
fn views_from(h: &History, of: Incarnation, began: usize, until: Time) -> Vec<(usize, Arc<View>)> {
    let mut views = h.views_of(of);
    let before = views.iter().filter(|(i, _)| *i < began).count();
    views.drain(..before.saturating_sub(1));
    views.retain(|(i, _)| *i < began || h.entries[*i].at <= until);
    views
}

/// Returns the members that the send waits for if its message is transmitted in `view`.
fn addressees(h: &History, message: MessageId, view: &View) -> BTreeSet<Uuid> {
    let sent = h.message(message);
    let sender_id = h.id(sent.sender);
    let members = view.members.iter().copied();
    match &sent.to {
        Some(to) => members.filter(|m| to.contains(m)).collect(),
        None => members.filter(|m| sent.loopback || *m != sender_id).collect(),
    }
}

/// [`Invariant::TruthfulAck`]: every member listed as having acknowledged has the message, as the
/// level requires. A send is complete if and only if no member is missing.
fn acks_are_accurate(
    h: &History,
    ended_send: &EndedSend<'_>,
    p: &DeliveryIndices,
) -> Option<Violation> {
    let complete = ended_send.outcome.end == SyncEnd::Complete;
    if complete != ended_send.outcome.missing.is_empty() {
        let end = ended_send.outcome.end;
        let text =
            format!("ended as {end:?} with {} members missing", ended_send.outcome.missing.len());
        return Some(violation(h, ended_send.key(), Invariant::TruthfulAck, text));
    }
    let has_message = |m: &&Uuid| match ended_send.level {
        // This level only requires the message to be in a receive window. The history does not show
        // that, so the acknowledgement cannot be checked.
        SyncLevel::OnReceive => true,
        // The sender acknowledges its loopback copy on receipt, whether or not it was delivered.
        SyncLevel::OnContiguous => {
            **m == h.id(ended_send.sender)
                || p.delivered.get(&(**m, ended_send.message)).is_some_and(|i| *i < ended_send.to)
        }
        SyncLevel::OnDeliver => {
            **m == h.id(ended_send.sender)
                || p.consumed.get(&(**m, ended_send.message)).is_some_and(|i| *i < ended_send.to)
        }
    };
    let exemption = |m: Uuid| {
        let incarnation =
            h.incarnation_of(m).filter(|_| ended_send.level == SyncLevel::OnContiguous)?;
        let held = p.transfers.is_fetching(incarnation, ended_send.from..ended_send.to);
        held.then_some(Exemption::DelayedByStateTransfer).or(p.transfers.exemption(
            incarnation,
            ended_send.message,
            ended_send.to,
        ))
    };
    let false_ack = ended_send
        .outcome
        .acknowledged
        .iter()
        .find(|m| tally::violates(Invariant::TruthfulAck, has_message(m), exemption(**m)))?;
    let text = format!("{} acknowledged without having the message", h.name_of(*false_ack));
    Some(violation(h, ended_send.key(), Invariant::TruthfulAck, text))
}

/// [`Invariant::CompleteOutcome`]: the outcome lists exactly the addressees in the view in which
/// the message was transmitted.
///
/// That is the view in which the send began or, if the message was queued, a later view no later
/// than the first delivery. Members listed as having left did leave, and members listed as missing
/// did not.
fn lists_addressees(
    h: &History,
    ended_send: &EndedSend<'_>,
    arrived: Option<Time>,
) -> Option<Violation> {
    // The application receives the outcome just before the view that ended the send, so views are
    // selected by time, not by history index, in order to include that view.
    let ended = h.entries[ended_send.to].at;
    let views = views_from(h, ended_send.sender, ended_send.from, ended);
    let sent_by = arrived.map_or(ended, |at| at.min(ended));
    let mut wrong = None;
    for (k, (i, _)) in views.iter().enumerate() {
        if *i > ended_send.from && h.entries[*i].at > sent_by {
            break;
        }
        let why = listing_error(h, ended_send, &views[k..])?;
        wrong = wrong.or(Some(why));
    }
    let text = wrong.unwrap_or_else(|| "ended without a view".into());
    Some(violation(h, ended_send.key(), Invariant::CompleteOutcome, text))
}

/// Describes the error in the outcome's member lists, assuming that the message was transmitted in
/// the first of `views`.
fn listing_error(
    h: &History,
    ended_send: &EndedSend<'_>,
    views: &[(usize, Arc<View>)],
) -> Option<String> {
    let ((_, first), later) = views.split_first()?;
    let (o, sender_id) = (ended_send.outcome, h.id(ended_send.sender));
    let lists = [&o.acknowledged, &o.failed, &o.not_subscribed, &o.left, &o.missing];
    let listed: BTreeSet<Uuid> = lists.into_iter().flatten().copied().collect();
    if listed.len() < lists.into_iter().map(Vec::len).sum() {
        return Some("the outcome lists a member twice".into());
    }
    // An explicit destination is listed whether or not it is still a member.
    let receivers = h.message(ended_send.message).to.as_deref().unwrap_or_default();
    let is_receiver = |m: &Uuid| receivers.contains(m);
    let mut addressees = addressees(h, ended_send.message, first);
    addressees.extend(receivers);
    let concerns_earlier = |m: &&Uuid| {
        let is_reported = o.left.contains(m) || o.failed.contains(m);
        is_reported && !addressees.contains(m) && may_lack_earlier_messages(h, ended_send, **m)
    };
    if let Some(m) = listed.symmetric_difference(&addressees).find(|m| !concerns_earlier(m)) {
        let problem =
            if listed.contains(m) { "is listed but not addressed" } else { "is not listed" };
        return Some(format!("{} {problem}", h.name_of(*m)));
    }
    // A member that returns through a merge counts as having left.
    let stayed = |m: &Uuid, before: usize| {
        let mut known = later.iter().filter(|(i, _)| *i < before);
        first.contains(*m) && known.all(|(_, v)| v.contains(*m) && v.from_same_view(sender_id, *m))
    };
    if let Some(m) = o.left.iter().find(|m| stayed(m, usize::MAX)) {
        return Some(format!("{} is listed as having left, but did not leave", h.name_of(*m)));
    }
    let never_member = |m: &Uuid| is_receiver(m) && !first.contains(*m);
    let departed = o.missing.iter().find(|m| !stayed(m, ended_send.to) && !never_member(m))?;
    Some(format!("{} is listed as missing, but has left", h.name_of(*departed)))
}

/// Returns whether the send covers earlier messages, and its sender has removed `member` from a view
/// before that member had confirmed them.
fn may_lack_earlier_messages(h: &History, ended_send: &EndedSend<'_>, member: Uuid) -> bool {
    let ended = h.entries[ended_send.to].at;
    let mut views = h.views_of(ended_send.sender);
    views.retain(|(index, _)| h.entries[*index].at <= ended);
    let removals = views.windows(2).filter(|v| v[0].1.contains(member) && !v[1].1.contains(member));
    let mut times = removals.map(|pair| h.entries[pair[1].0].at);
    ended_send.level != SyncLevel::OnReceive
        && times.any(|time| has_unconfirmed_message(h, ended_send, member, time))
}

/// Returns whether `member` has not confirmed, at `time`, the last message of the send's stream.
fn has_unconfirmed_message(h: &History, send: &EndedSend<'_>, member: Uuid, time: Time) -> bool {
    let is_in_stream = |message: MessageId| {
        let sent = h.message(message);
        let is_addressed = match &h.message(send.message).to {
            Some(_) => sent.to.as_ref().is_some_and(|to| to.contains(&member)),
            None => sent.to.is_none(),
        };
        sent.sender == send.sender && is_addressed
    };
    let mut unconfirmed = None;
    for entry in h.entries.iter().take_while(|entry| entry.at <= time) {
        match &entry.event {
            EventKind::Sent(message) if is_in_stream(*message) => unconfirmed = Some(*message),
            EventKind::Resolved(message, OpResult::Synced(outcome))
                if unconfirmed == Some(*message)
                    && matches!(h.message(*message).sync, Some((SyncLevel::OnDeliver, _)))
                    && outcome.end == SyncEnd::Complete
                    && outcome.acknowledged.contains(&member) =>
            {
                unconfirmed = None;
            }
            _ => {}
        }
    }
    unconfirmed.is_some()
}

fn violation(
    h: &History,
    (message, sender): (MessageId, Incarnation),
    invariant: Invariant,
    why: String,
) -> Violation {
    Violation::new(invariant, format!("#{} of {}: {why}", message.0, h.name(sender)))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::history::SentMessage;

    fn found(h: &History) -> Vec<Violation> {
        check(h, &conditions())
    }

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000_000)
    }

    /// Starts a multicast by A that waits at most `timeout` for all members to consume it. A and B
    /// do so.
    fn begin(h: &mut History, timeout: Option<Duration>) -> MessageId {
        let m = MessageId(h.messages.len() as u32);
        h.messages.push(SentMessage {
            sender: A,
            to: None,
            ordered: true,
            reliable: true,
            no_fc: false,
            loopback: true,
            size: 100,
            sync: Some((SyncLevel::OnDeliver, timeout)),
        });
        push(h, A, EventKind::Sent(m));
        for process in [A, B] {
            deliver(h, process, m);
            push(h, process, EventKind::Consumed(m));
        }
        m
    }

    fn end(h: &mut History, m: MessageId, [acknowledged, left, missing]: [&[Incarnation]; 3]) {
        let ids = |incarnations: &[Incarnation]| {
            incarnations.iter().map(|process| id(*process)).collect::<Vec<_>>()
        };
        let end = if missing.is_empty() { SyncEnd::Complete } else { SyncEnd::TimedOut };
        let (acknowledged, left, missing) = (ids(acknowledged), ids(left), ids(missing));
        let outcome = SyncOutcome { acknowledged, left, missing, end, ..SyncOutcome::default() };
        push(h, A, EventKind::Resolved(m, OpResult::Synced(outcome)));
    }

    fn ended(timeout: Option<Duration>, lists: [&[Incarnation]; 3]) -> Vec<Violation> {
        let mut h = three_members_in_one_view();
        let m = begin(&mut h, timeout);
        end(&mut h, m, lists);
        found(&h)
    }

    #[test]
    fn accurate_sync_outcome_passes() {
        let c_gone = |h: &mut History| install(h, A, 4, A, &[A, B]);
        let mut h = three_members_in_one_view();
        let m = begin(&mut h, None);
        c_gone(&mut h);
        end(&mut h, m, [&[A, B], &[C], &[]]);
        assert_eq!(found(&h), []);
        assert_eq!(ended(None, [&[A, B], &[], &[C]]), []);
    }

    #[test]
    fn late_sync_send_violates_sync_deadline() {
        let early = ended(Some(Duration::from_nanos(1)), [&[A, B], &[], &[C]]);
        assert!(early.is_empty(), "within the clock tolerance");
        let mut h = three_members_in_one_view();
        let m = begin(&mut h, Some(Duration::from_millis(1)));
        for _ in 0..20 {
            push(&mut h, B, EventKind::Slowed(Duration::ZERO));
        }
        end(&mut h, m, [&[A, B], &[], &[C]]);
        assert_eq!(names(&found(&h)), [Invariant::SyncDeadline]);
    }

    #[test]
    fn ack_before_consumption_violates_truthful_ack() {
        assert_eq!(names(&ended(None, [&[A, B, C], &[], &[]])), [Invariant::TruthfulAck]);
    }

    #[test]
    fn member_wrongly_listed_as_left_violates_complete_outcome() {
        assert_eq!(names(&ended(None, [&[A, B], &[C], &[]])), [Invariant::CompleteOutcome]);
    }

    #[test]
    fn unlisted_member_violates_complete_outcome() {
        assert_eq!(names(&ended(None, [&[A, B], &[], &[]])), [Invariant::CompleteOutcome]);
    }

    #[test]
    fn listing_a_later_joiner_violates_complete_outcome() {
        const D: Incarnation = Incarnation(3);
        for (joins_first, expected) in
            [(false, [Invariant::CompleteOutcome].as_slice()), (true, &[])]
        {
            let mut h = three_members_in_one_view();
            add(&mut h, D, "D");
            let mut m = MessageId(0);
            if !joins_first {
                m = begin(&mut h, None);
            }
            install(&mut h, A, 4, A, &[A, B, C, D]);
            if joins_first {
                m = begin(&mut h, None);
            }
            end(&mut h, m, [&[A, B], &[], &[C, D]]);
            assert_eq!(names(&found(&h)), expected);
        }
    }

    #[test]
    fn departed_member_listed_as_missing_violates_complete_outcome() {
        let mut h = three_members_in_one_view();
        let m = begin(&mut h, None);
        install(&mut h, A, 4, A, &[A, B]);
        end(&mut h, m, [&[A, B], &[], &[C]]);
        assert_eq!(names(&found(&h)), [Invariant::CompleteOutcome]);
    }

    #[test]
    fn former_member_may_be_listed_only_if_it_had_an_unconfirmed_message() {
        for (has_confirmed, expected) in [(true, &[Invariant::CompleteOutcome][..]), (false, &[])] {
            let mut h = three_members_in_one_view();
            let first = begin(&mut h, None);
            deliver(&mut h, C, first);
            push(&mut h, C, EventKind::Consumed(first));
            end(&mut h, first, [&[A, B, C], &[], &[]]);
            if !has_confirmed {
                send(&mut h, A, None);
            }
            install(&mut h, A, 4, A, &[A, B]);
            let second = begin(&mut h, None);
            end(&mut h, second, [&[A, B], &[C], &[]]);
            assert_eq!(names(&found(&h)), expected);
        }
    }

    #[test]
    fn member_listed_twice_violates_complete_outcome() {
        assert_eq!(names(&ended(None, [&[A, B, B], &[], &[C]])), [Invariant::CompleteOutcome]);
    }

    /// A waits for C without a timeout, and C crashes after one second.
    fn c_dies(h: &mut History) -> MessageId {
        let m = begin(h, None);
        push_at(h, at(1), Some(C), EventKind::Died { power_off: false });
        m
    }

    fn a_minute_later(h: &mut History) -> Vec<Invariant> {
        push_at(h, at(60), None, EventKind::Network("on".into()));
        names(&found(h))
    }

    #[test]
    fn waiting_only_for_a_dead_member_violates_sync_completion() {
        let mut h = three_members_in_one_view();
        c_dies(&mut h);
        assert_eq!(a_minute_later(&mut h), [Invariant::SyncCompletion]);
    }

    #[test]
    fn sync_send_ended_by_exclusion_passes() {
        let mut h = three_members_in_one_view();
        let m = c_dies(&mut h);
        push_at(&mut h, at(12), Some(B), EventKind::ConsumptionRate(None));
        install(&mut h, A, 4, A, &[A, B]);
        end(&mut h, m, [&[A, B], &[C], &[]]);
        assert!(a_minute_later(&mut h).is_empty());
    }

    #[test]
    fn sync_send_may_wait_for_a_live_member() {
        let mut h = three_members_in_one_view();
        begin(&mut h, None);
        assert!(a_minute_later(&mut h).is_empty());
    }

    #[test]
    fn sync_send_deadline_starts_after_faults_and_loss() {
        use crate::network::Host;
        let mut h = three_members_in_one_view();
        push(&mut h, A, EventKind::Partitioned([(Host(0), Host(2))].into()));
        h.entries.last_mut().unwrap().incarnation = None;
        c_dies(&mut h);
        assert!(a_minute_later(&mut h).is_empty());
        let mut h = three_members_in_one_view();
        c_dies(&mut h);
        push_at(&mut h, at(60), None, EventKind::Phase(Phase::Healed));
        let lossy = Conditions { loss: 0.1, ..conditions() };
        assert!(check(&h, &lossy).is_empty());
        push_at(&mut h, at(90), None, EventKind::Network("on".into()));
        assert_eq!(names(&check(&h, &lossy)), [Invariant::SyncCompletion]);
    }

    #[test]
    fn sync_send_pending_after_leave_violates_sync_completion() {
        let mut h = three_members_in_one_view();
        begin(&mut h, None);
        push(&mut h, A, EventKind::Left { confirmed: true });
        assert_eq!(names(&found(&h)), [Invariant::SyncCompletion]);
        let mut h = three_members_in_one_view();
        begin(&mut h, None);
        push(&mut h, A, EventKind::LeaveRequested);
        assert_eq!(a_minute_later(&mut h), [Invariant::SyncCompletion]);
    }

    #[test]
    fn pending_sync_send_with_timeout_violates_sync_deadline() {
        let mut h = three_members_in_one_view();
        begin(&mut h, Some(Duration::from_secs(5)));
        assert_eq!(a_minute_later(&mut h), [Invariant::SyncDeadline]);
    }
}
