//! Checks state transfer (invariants I1 to I3).
//!
//! A state request ends in time, and the state together with the later deliveries contains each
//! multicast exactly once.

use super::faults::{Faults, member_violation};
use super::{Exemption, Violation, tally};
use crate::cluster::StateEnded;
use crate::connections::Incarnation;
use crate::history::{EventKind, Fact, History, MessageId, Phase};
use rgroups_core::{Duration, OpId, Trace};
use std::collections::{BTreeMap, BTreeSet};

/// A state request.
struct Fetch<'a> {
    /// The requester.
    by: Incarnation,
    /// The position (index in `History::facts`) at which the request began.
    began: usize,
    /// The timeout of the request.
    within: Duration,
    /// The position at which the request ended, and its result.
    ended: Option<(usize, &'a StateEnded)>,
    /// The multicasts contained in the state that the application received.
    taken: Option<&'a [MessageId]>,
}

/// Checks that state requests end in time (I1), that states match their providers' deliveries (I2),
/// and that buffered state data fits its window (I3). `ordered` is whether the stack has total
/// order.
#[must_use]
pub fn check(h: &History, ordered: bool) -> Vec<Violation> {
    let fetches = fetches(h);
    let faults = Faults::of(h);
    let mut found: Vec<Violation> =
        h.all_incarnations().filter_map(|member| duplicate(h, member)).collect();
    for f in &fetches {
        found.extend(in_time(h, f, &faults));
        found.extend(succeeds_at_rest(h, f));
        found.extend(wrong_contents(h, f, &fetches));
    }
    let last: BTreeMap<Incarnation, &Fetch<'_>> =
        fetches.iter().filter(|f| f.taken.is_some()).map(|f| (f.by, f)).collect();
    found.extend(last.values().filter_map(|f| gap(h, f, &fetches, ordered)));
    found.extend(h.facts.iter().find_map(|f| beyond_window(h, f)));
    found.extend((0..h.facts.len()).find_map(|i| false_report(h, i, &fetches, ordered)));
    found
}

/// I2: if a member reports that `count` messages of a sender are missing from a transferred state,
/// the state lacks at least that many. The history does not record which RPCs a state contains, so
/// every RPC of the sender is assumed to be missing.
fn false_report(
    h: &History,
    position: usize,
    fetches: &[Fetch<'_>],
    ordered: bool,
) -> Option<Violation> {
    let fact = &h.facts[position];
    let EventKind::Trace(Trace::MissingFromState { from, count }) = fact.event else { return None };
    let (incarnation, sender) = (fact.incarnation?, h.incarnation_of(from)?);
    let own = fetches.iter().filter(|f| f.by == incarnation && f.began < position);
    let states: Vec<&[MessageId]> = own.filter_map(|f| f.taken).collect();
    let is_lacking = |(_, f): &(usize, &Fact)| match f.event {
        EventKind::Sent(m) => h.message(m).to.is_none() && states.iter().any(|s| !s.contains(&m)),
        EventKind::RpcStarted(_) => !states.is_empty(),
        _ => false,
    };
    let lacking = h.facts_of(sender).take_while(|(i, _)| *i < position).filter(is_lacking).count();
    let text = || {
        format!(
            "wrongly reported at {} that its state lacks messages of {}",
            fact.at,
            h.name(sender)
        )
    };
    let holds = lacking as u64 >= count;
    let latest =
        fetches.iter().rfind(|f| f.by == incarnation && f.began < position && f.taken.is_some());
    // With total order, a merge during the latest transfer can order a message a second time. The
    // member may then report it as missing although the state contains it.
    let merge_is_held = |(i, f): (usize, &Fact)| {
        let during = |f: &Fetch<'_>| f.began < i && f.ended.is_none_or(|e| i < e.0);
        matches!(&f.event, EventKind::Trace(Trace::ViewHeld(v)) if v.is_merge() && i < position)
            && latest.is_some_and(during)
    };
    let duplicate = !holds && ordered && h.facts_of(incarnation).any(merge_is_held);
    tally::violates("I2", holds, duplicate.then_some(Exemption::OrderedOnBothSides))
        .then(|| member_violation(h, "I2", incarnation, &text()))
}

/// I3: the unread bytes of a streamed state never exceed the window. The other oracles check that
/// views and other transfers make progress meanwhile.
fn beyond_window(h: &History, f: &Fact) -> Option<Violation> {
    let EventKind::StateUnread { bytes, window } = f.event else { return None };
    let incarnation = f.incarnation.filter(|_| tally::violates("I3", bytes <= window, None))?;
    Some(member_violation(
        h,
        "I3",
        incarnation,
        &format!("buffers {bytes} state bytes at {}, window {window}", f.at),
    ))
}

fn fetches(h: &History) -> Vec<Fetch<'_>> {
    let mut fetches: BTreeMap<(Incarnation, OpId), Fetch<'_>> = BTreeMap::new();
    let mut taken: BTreeMap<Incarnation, &[MessageId]> = BTreeMap::new();
    for (i, f) in h.facts.iter().enumerate() {
        let Some(incarnation) = f.incarnation else { continue };
        match &f.event {
            EventKind::FetchesState(op, within) => {
                let (began, within) = (i, *within);
                let fetch = Fetch { by: incarnation, began, within, ended: None, taken: None };
                fetches.insert((incarnation, *op), fetch);
            }
            EventKind::StateTaken(known) => {
                taken.insert(incarnation, known);
            }
            EventKind::StateFetched(op, end) => {
                if let Some(fetch) = fetches.get_mut(&(incarnation, *op)) {
                    fetch.ended = Some((i, end));
                    fetch.taken = taken.remove(&incarnation);
                }
            }
            _ => {}
        }
    }
    fetches.into_values().collect()
}

impl Fetch<'_> {
    fn violation(&self, h: &History, invariant: &'static str, text: &str) -> Violation {
        member_violation(
            h,
            invariant,
            self.by,
            &format!("requested a state at {}: {text}", h.facts[self.began].at),
        )
    }

    /// Returns the provider of the state, if the request succeeded.
    fn provider(&self, h: &History) -> Option<Incarnation> {
        match self.ended? {
            (_, StateEnded::Received(provider, _)) => h.incarnation_of(*provider),
            _ => None,
        }
    }

    /// Returns the positions between `since` and the end of the request at which `provider`
    /// received a state request from this requester.
    fn requests(&self, h: &History, provider: Incarnation, since: usize) -> Vec<usize> {
        let end = self.ended.map_or(usize::MAX, |(i, _)| i);
        let requester = h.id(self.by);
        let requests = h.facts_of(provider).filter(|(i, f)| {
            (since..end).contains(i)
                && matches!(f.event, EventKind::StateRequested(by) if by == requester)
        });
        requests.map(|(i, _)| i).collect()
    }

    /// Returns the first position from `since` on at which the provider received a request and had
    /// exactly this state.
    fn snapshot_position(&self, h: &History, since: usize) -> Option<usize> {
        let (provider, taken) = (self.provider(h)?, self.taken?);
        self.requests(h, provider, since).into_iter().find(|i| known(h, provider, *i) == taken)
    }

    /// Returns the position at which the first of the requester's consecutive failed requests
    /// before this one began. Returns this request's own start if it does not follow a failed
    /// request.
    fn first_attempt(&self, fetches: &[Fetch<'_>]) -> usize {
        let earlier = fetches.iter().filter(|f| f.by == self.by && f.began < self.began);
        earlier.rev().take_while(|f| f.taken.is_none()).last().map_or(self.began, |f| f.began)
    }
}

/// I1: a state request ends by its timeout, unless the requester is paused.
fn in_time(h: &History, fetch: &Fetch<'_>, faults: &Faults) -> Option<Violation> {
    // The timeout starts no earlier than the first view.
    let first_view = h.facts_of(fetch.by).find(|(_, f)| matches!(f.event, EventKind::View(_)))?.0;
    let began = h.facts[fetch.began.max(first_view)].at;
    let ended = match (fetch.ended, h.departure_of(fetch.by)) {
        (Some((i, _)), _) | (None, Some(i)) => h.facts[i].at,
        (None, None) => h.facts.last()?.at,
    };
    let text = || format!("still pending at {ended}, timeout {:?}", fetch.within);
    let late = faults.is_late(h, "I1", fetch.by, began..ended, fetch.within);
    late.then(|| fetch.violation(h, "I1", &text()))
}

/// I1: without faults, a request yields a state. A sole member is notified that there is no
/// provider.
fn succeeds_at_rest(h: &History, fetch: &Fetch<'_>) -> Option<Violation> {
    if fetch.began < h.phase(Phase::FinalRound)? {
        return None;
    }
    let view = h.views_of(fetch.by).into_iter().rfind(|(i, _)| *i < fetch.began);
    let correct = match view.is_some_and(|(_, v)| v.members.len() == 1) {
        true => matches!(fetch.ended, Some((_, StateEnded::NoOtherMember))),
        false => fetch.provider(h).is_some(),
    };
    let outcome = fetch.ended.map_or_else(|| "nothing".to_owned(), |(_, e)| format!("{e:?}"));
    let text = format!("ended with {outcome} although no fault was active");
    tally::violates("I1", correct, None).then(|| fetch.violation(h, "I1", &text))
}

/// Returns the multicasts that a member's application had before position `until`: its last state
/// and the deliveries since.
fn known(h: &History, member: Incarnation, until: usize) -> Vec<MessageId> {
    let mut known = Vec::new();
    for (_, f) in h.facts_of(member).take_while(|(i, _)| *i < until) {
        match &f.event {
            EventKind::Delivered { message, multicast: true, .. } => known.push(*message),
            EventKind::StateTaken(state) => known = state.to_vec(),
            _ => {}
        }
    }
    known
}

/// I2: the state equals the provider's multicasts at the time it received the request.
fn wrong_contents(h: &History, fetch: &Fetch<'_>, fetches: &[Fetch<'_>]) -> Option<Violation> {
    let provider = fetch.provider(h).filter(|_| fetch.taken.is_some())?;
    let holds = fetch.snapshot_position(h, fetch.began).is_some();
    let late = !holds && fetch.snapshot_position(h, fetch.first_attempt(fetches)).is_some();
    if !tally::violates("I2", holds, late.then_some(Exemption::LateStateResponse)) {
        return None;
    }
    let text = format!("the state does not match the deliveries of provider {}", h.name(provider));
    Some(fetch.violation(h, "I2", &text))
}

/// I2: no message is both in a state and delivered after it.
fn duplicate(h: &History, member: Incarnation) -> Option<Violation> {
    let mut known: BTreeSet<MessageId> = BTreeSet::new();
    for (_, f) in h.facts_of(member) {
        match &f.event {
            EventKind::StateTaken(state) => known = state.iter().copied().collect(),
            EventKind::Delivered { message, multicast: true, .. }
                if h.message(*message).reliable && !known.insert(*message) =>
            {
                return Some(member_violation(
                    h,
                    "I2",
                    member,
                    &format!("received #{} twice, at {}", message.0, f.at),
                ));
            }
            _ => {}
        }
    }
    None
}

/// I2: the requester also has every multicast that the provider delivered after taking the
/// snapshot, if both stayed in one group.
fn gap(h: &History, fetch: &Fetch<'_>, fetches: &[Fetch<'_>], ordered: bool) -> Option<Violation> {
    let rest = h.phase(Phase::AtRest)?;
    let provider = fetch.provider(h)?;
    let snapshot_position = fetch
        .snapshot_position(h, fetch.began)
        .or_else(|| fetch.snapshot_position(h, fetch.first_attempt(fetches)))?;
    let both = [fetch.by, provider];
    if both.iter().any(|member| h.departure_of(*member).is_some_and(|i| i < rest)) {
        return None;
    }
    let exemption = both.iter().find_map(|member| disturbance(h, *member, snapshot_position..rest));
    let requester_messages: BTreeSet<MessageId> = known(h, fetch.by, rest).into_iter().collect();
    let later = h
        .facts_of(provider)
        .skip_while(|(i, _)| *i < snapshot_position)
        .take_while(|(i, _)| *i < rest);
    let lacking = later.filter_map(|(_, f)| match &f.event {
        EventKind::Delivered { message, multicast: true, .. } => Some(*message),
        _ => None,
    });
    // The requester need not receive its own multicasts, so they are not checked.
    let is_required = |m: &MessageId| h.message(*m).reliable && h.message(*m).sender != fetch.by;
    // Exempts a message that was ordered on both sides of a merge. The requester delivered it
    // before the transfer, which then replaced its state. When the message was ordered again, the
    // requester did not deliver it a second time, and reported it as missing instead.
    let reordering_exemption = |m: &MessageId| {
        let own = || h.facts_of(fetch.by).take_while(|(i, _)| *i < rest);
        let delivered = own().any(|(i, f)| {
            i < fetch.began
                && matches!(f.event, EventKind::Delivered { message, .. } if message == *m)
        });
        let sender = h.id(h.message(*m).sender);
        let reported = own().any(|(i, f)| {
            i > snapshot_position
                && matches!(f.event, EventKind::Trace(Trace::MissingFromState { from, .. }) if from == sender)
        });
        (ordered && delivered && reported).then_some(Exemption::OrderedOnBothSides)
    };
    let is_lost = |m: &MessageId| {
        let exemption = if requester_messages.contains(m) {
            exemption
        } else {
            exemption.or_else(|| reordering_exemption(m))
        };
        tally::violates("I2", requester_messages.contains(m), exemption)
    };
    let m = { lacking }.find(|m| is_required(m) && is_lost(m))?;
    let text = format!("#{} is neither in the state nor delivered after it", m.0);
    Some(fetch.violation(h, "I2", &text))
}

/// Returns the exemption under which a member may deliver different multicasts than the others
/// `during` these positions.
fn disturbance(
    h: &History,
    member: Incarnation,
    during: std::ops::Range<usize>,
) -> Option<Exemption> {
    h.facts_of(member).filter(|(i, _)| during.contains(i)).find_map(|(_, f)| match &f.event {
        EventKind::View(v) if v.is_merge() => Some(Exemption::SeparatedMembers),
        EventKind::Rejoining(_) => Some(Exemption::SeparatedMembers),
        EventKind::Trace(Trace::FlushIncomplete { .. }) => Some(Exemption::UnknownTail),
        EventKind::Trace(Trace::OrderedTailDiscarded { .. }) => {
            Some(super::tails::discard_exemption(h, member))
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{A, B, deliver, id, names, phase, push, push_at, send, together};
    use super::*;
    use rgroups_core::Time;

    #[test]
    fn state_bytes_beyond_the_window_violate_i3() {
        let mut h = together();
        push(&mut h, B, EventKind::StateUnread { bytes: 100, window: 100 });
        assert_eq!(check(&h, false), []);
        push(&mut h, B, EventKind::StateUnread { bytes: 101, window: 100 });
        assert_eq!(names(&check(&h, false)), ["I3"]);
    }

    /// B requests the state of A, which has delivered one message, and receives `state`. Then
    /// `happens` runs, and the run comes to rest.
    fn given(
        state: impl Fn(MessageId) -> Vec<MessageId>,
        happens: impl FnOnce(&mut History, MessageId),
    ) -> Vec<Violation> {
        let mut h = together();
        let m = send(&mut h, A, None);
        deliver(&mut h, A, m);
        push(&mut h, B, EventKind::FetchesState(OpId(1), Duration::from_secs(1)));
        push(&mut h, A, EventKind::StateRequested(id(B)));
        push(&mut h, B, EventKind::StateTaken(state(m).into()));
        push(&mut h, B, EventKind::StateFetched(OpId(1), StateEnded::Received(id(A), 1)));
        happens(&mut h, m);
        phase(&mut h, Phase::AtRest);
        check(&h, false)
    }

    #[test]
    fn state_followed_by_later_messages_passes() {
        let found = given(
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
    fn state_differing_from_provider_violates_i2() {
        assert_eq!(names(&given(|_| Vec::new(), |_, _| {})), ["I2"]);
    }

    #[test]
    fn redelivery_of_state_contents_violates_i2() {
        assert_eq!(names(&given(|m| vec![m], |h, m| deliver(h, B, m))), ["I2"]);
    }

    #[test]
    fn false_missing_report_violates_i2() {
        let report = EventKind::Trace(Trace::MissingFromState { from: id(A), count: 1 });
        assert_eq!(names(&given(|m| vec![m], |h, _| push(h, B, report))), ["I2"]);
    }

    /// A delivers one more message than B receives.
    fn lacks_one(between: impl FnOnce(&mut History)) -> Vec<Violation> {
        given(
            |m| vec![m],
            |h, _| {
                let later = send(h, A, None);
                deliver(h, A, later);
                between(h);
            },
        )
    }

    #[test]
    fn gap_after_state_violates_i2_unless_exempt() {
        assert_eq!(names(&lacks_one(|_| {})), ["I2"]);
        let unknown = EventKind::Trace(Trace::FlushIncomplete { of: vec![id(A)] });
        assert!(lacks_one(|h| push(h, B, unknown)).is_empty());
        assert!(lacks_one(|h| push(h, B, EventKind::Died { power_off: false })).is_empty());
    }

    /// B requests a state with a timeout of one second. The request ends after `millis`, or never.
    fn ends_after(millis: Option<u64>, frozen: bool) -> Vec<Violation> {
        let mut h = together();
        push(&mut h, B, EventKind::FetchesState(OpId(1), Duration::from_secs(1)));
        if frozen {
            push(&mut h, B, EventKind::Frozen(true));
        }
        let began = h.facts.last().map_or(Time::ZERO, |f| f.at);
        if let Some(ms) = millis {
            let at = began + Duration::from_millis(ms);
            if frozen {
                push_at(&mut h, at, Some(B), EventKind::Frozen(false));
            }
            push_at(
                &mut h,
                at,
                Some(B),
                EventKind::StateFetched(OpId(1), StateEnded::NoOtherMember),
            );
        }
        push_at(&mut h, began + Duration::from_secs(60), Some(A), EventKind::Consumes(None));
        check(&h, false)
    }

    #[test]
    fn late_state_request_violates_i1() {
        assert!(ends_after(Some(1_020), false).is_empty());
        assert_eq!(names(&ends_after(Some(1_100), false)), ["I1"]);
        assert_eq!(names(&ends_after(None, false)), ["I1"]);
        assert!(ends_after(Some(1_100), true).is_empty(), "the process was paused");
    }

    #[test]
    fn failed_state_request_without_faults_violates_i1() {
        let mut h = together();
        phase(&mut h, Phase::FinalRound);
        push(&mut h, B, EventKind::FetchesState(OpId(1), Duration::from_secs(1)));
        push(&mut h, B, EventKind::StateFetched(OpId(1), StateEnded::NoOtherMember));
        assert_eq!(names(&check(&h, false)), ["I1"]);
    }
}
