//! Checks direct topics: a publish that starts after a subscribe has returned is delivered, in order, or
//! the subscription gets a gap.

use super::faults::Faults;
use super::{Conditions, Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, Phase, Publication, TopicEvent};
use rgroups_core::{Time, Uuid};
use std::collections::{BTreeMap, BTreeSet};

/// A subscription whose subscribe has returned. The numbers are history indices.
struct Subscription {
    member: Incarnation,
    topic: u8,
    returned: usize,
    ended: Option<usize>,
}

/// A message whose publish has succeeded.
struct Published {
    publisher: Incarnation,
    publication: Publication,
    started: usize,
}

#[derive(Default)]
struct Index {
    subscriptions: Vec<Subscription>,
    published: Vec<Published>,
    /// The history index of each delivery, by receiver, publisher, topic and number.
    delivered: BTreeMap<(Incarnation, Uuid, u8, u64), usize>,
    /// Each gap with its history index, member, publisher and topic.
    gaps: Vec<(usize, Incarnation, Uuid, Option<u8>)>,
    /// The gaps that an incomplete close has caused, likewise.
    abandoned: Vec<(usize, Incarnation, Uuid, Option<u8>)>,
    /// The publisher and the topic of each message whose publish has started, by its number.
    started: BTreeMap<u64, (Uuid, u8)>,
}

impl Index {
    /// Indexes the history, and checks [`Invariant::TopicOrder`] on the way.
    fn of(h: &History, found: &mut Vec<Violation>) -> Self {
        let mut index = Self::default();
        let mut subscribing = BTreeMap::new();
        let mut unaccepted = BTreeMap::<Incarnation, Vec<Published>>::new();
        for (at, entry) in h.entries.iter().enumerate() {
            let (Some(member), EventKind::Topic(event)) = (entry.incarnation, &entry.event) else {
                continue;
            };
            match *event {
                TopicEvent::SubscribeStarted { topic, op } => {
                    subscribing.insert(op, (member, topic));
                }
                TopicEvent::SubscribeEnded { op, is_success } => {
                    if let (Some((_, topic)), true) = (subscribing.remove(&op), is_success) {
                        let subscription =
                            Subscription { member, topic, returned: at, ended: None };
                        index.subscriptions.push(subscription);
                    }
                }
                TopicEvent::Unsubscribed { topic } => {
                    subscribing.retain(|_, pending| *pending != (member, topic));
                    let all = index.subscriptions.iter_mut();
                    for subscription in all.filter(|s| (s.member, s.topic) == (member, topic)) {
                        subscription.ended.get_or_insert(at);
                    }
                }
                TopicEvent::PublishStarted(publication) => {
                    index.started.insert(publication.number, (h.id(member), publication.topic));
                    let published = Published { publisher: member, publication, started: at };
                    unaccepted.entry(member).or_default().push(published);
                }
                TopicEvent::PublishEnded { number, is_success } => {
                    // The result also applies to the run that precedes the message.
                    let Some(&(_, topic)) = index.started.get(&number) else { continue };
                    let messages = unaccepted.entry(member).or_default().extract_if(.., |m| {
                        m.publication.topic == topic && m.publication.number <= number
                    });
                    index.published.extend(messages.filter(|_| is_success));
                }
                TopicEvent::Gap { from, topic } => index.gaps.push((at, member, from, topic)),
                TopicEvent::Abandoned { from, topic } => {
                    index.abandoned.push((at, member, from, topic));
                }
                TopicEvent::GracefulLeave(_)
                | TopicEvent::ServersListed { .. }
                | TopicEvent::Server { .. } => {}
                TopicEvent::Delivered { from, publication } => {
                    let sent = publication
                        .filter(|m| index.started.get(&m.number) == Some(&(from, m.topic)));
                    let error = match sent {
                        Some(publication) => index.deliver(member, from, publication, at),
                        None => Some("a message that was not published".to_owned()),
                    };
                    tally::checked(Invariant::TopicOrder, 1);
                    found.extend(error.map(|what| {
                        let text =
                            format!("{} got {what} from {}", h.name(member), h.name_of(from));
                        Violation::new(Invariant::TopicOrder, text)
                    }));
                }
            }
        }
        index
    }

    /// Records a delivery. Describes it if it is a duplicate or out of order.
    fn deliver(
        &mut self,
        member: Incarnation,
        from: Uuid,
        Publication { topic, number }: Publication,
        at: usize,
    ) -> Option<String> {
        let key = |number| (member, from, topic, number);
        let later = self.delivered.range(key(number)..=key(u64::MAX)).next();
        let error = later.map(|((.., later), _)| format!("message {number} after {later}"));
        self.delivered.insert(key(number), at);
        error
    }
}

/// Checks the order and the completeness of deliveries, and that every gap has a cause.
#[must_use]
pub fn check(h: &History, c: &Conditions) -> Vec<Violation> {
    let mut found = Vec::new();
    let index = Index::of(h, &mut found);
    for subscription in &index.subscriptions {
        let messages = index.published.iter().filter(|message| {
            [message.publication.topic, TopicEvent::ALL_TOPICS].contains(&subscription.topic)
                && message.started > subscription.returned
        });
        found.extend(messages.filter_map(|m| is_delivered(h, &index, subscription, m)));
    }
    if !index.gaps.is_empty() {
        found.extend(gaps_follow_faults(h, c, &index));
    }
    found.extend(abandoned_topics_are_incomplete(h, &index));
    found.extend(watchers_know_the_servers(h));
    found
}

/// [`Invariant::TopicDelivery`], for one message.
fn is_delivered(
    h: &History,
    index: &Index,
    subscription: &Subscription,
    message: &Published,
) -> Option<Violation> {
    let (member, from) = (subscription.member, h.id(message.publisher));
    let Publication { topic, number } = message.publication;
    let key = |number| (member, from, topic, number);
    let next = index.delivered.range(key(number)..=key(u64::MAX)).next();
    // The message is due if the subscription lasts until the group is at rest, or gets a later one.
    let end = subscription.ended.into_iter().chain(h.departure_of(member)).min();
    let at_rest = h.phase(Phase::AtRest)?;
    let lasts_beyond = |at: usize| end.is_none_or(|end| end > at);
    if !lasts_beyond(at_rest) && !next.is_some_and(|(_, at)| lasts_beyond(*at)) {
        return None;
    }
    let has_message = next.is_some_and(|((.., first), _)| *first == number);
    let has_gap = index.gaps.iter().chain(&index.abandoned).any(|(at, to, publisher, of)| {
        *at > message.started
            && (*to, *publisher) == (member, from)
            && of.is_none_or(|t| t == subscription.topic)
    });
    let exemption = if has_message || has_gap { None } else { exemption(h, member, message) };
    tally::violates(Invariant::TopicDelivery, has_message || has_gap, exemption).then(|| {
        let (to, of) = (h.name(member), h.name(message.publisher));
        let text = format!("{to} lacks message {number} of {of} on topic {topic}, without a gap");
        Violation::new(Invariant::TopicDelivery, text)
    })
}

/// Returns why `member` may lack a message without a gap from ROUTES. In these cases it never meets the
/// publisher again, and the driver derives the gap from the view.
fn exemption(h: &History, member: Incarnation, message: &Published) -> Option<Exemption> {
    let publisher = message.publisher;
    let end = h.end_of(publisher).filter(|end| Some(*end) < h.phase(Phase::AtRest));
    let Some(end) = end else {
        // A subscriber that leaves may do so before the session that would report the loss.
        let leaves = h.departure_of(member).is_some_and(|at| Some(at) < h.phase(Phase::AtRest));
        return (leaves && was_separated(h, member, message))
            .then_some(Exemption::SeparatedMembers);
    };
    // A subscriber that has not learned what an incomplete close gave up on takes it for a crash.
    let is_incomplete =
        h.entries_of(publisher).any(|(_, entry)| matches!(entry.event, EventKind::Undelivered(_)));
    let seems_graceful = h.entries_of(member).any(|(_, entry)| {
        matches!(entry.event, EventKind::Topic(TopicEvent::GracefulLeave(of)) if of == h.id(publisher))
    });
    if matches!(h.entries[end].event, EventKind::Died { .. }) {
        Some(Exemption::CrashedSender)
    } else if is_incomplete && !seems_graceful {
        Some(Exemption::IncompleteClose)
    } else {
        was_separated(h, member, message).then_some(Exemption::SeparatedMembers)
    }
}

/// Returns whether a view of the publisher has lacked `member` since the publish started.
fn was_separated(h: &History, member: Incarnation, message: &Published) -> bool {
    let views = h.views_of(message.publisher);
    let current = views.iter().rposition(|(at, _)| *at < message.started).unwrap_or(0);
    views[current..].iter().any(|(_, view)| !view.contains(h.id(member)))
}

/// [`Invariant::TopicGap`]
fn gaps_follow_faults(h: &History, c: &Conditions, index: &Index) -> Vec<Violation> {
    let faults = Faults::of(h);
    let mut found = Vec::new();
    for &(at, member, from, _) in &index.gaps {
        let has_merged = |(index, view): &(usize, std::sync::Arc<rgroups_core::View>)| {
            *index < at && view.is_merge()
        };
        let has_cause = c.loss > 0.0
            || !faults.none_in(Time::ZERO, h.entries[at].at)
            || h.all_incarnations().any(|other| h.views_of(other).iter().any(has_merged));
        if tally::violates(Invariant::TopicGap, has_cause, None) {
            let text =
                format!("{} got a gap for {} without a fault", h.name(member), h.name_of(from));
            found.push(Violation::new(Invariant::TopicGap, text));
        }
    }
    found
}

/// [`Invariant::TopicGap`]: an incomplete close causes a gap only on the topics that lack a message.
fn abandoned_topics_are_incomplete(h: &History, index: &Index) -> Vec<Violation> {
    let mut found = Vec::new();
    for &(at, member, from, topic) in &index.abandoned {
        // The two ends of a session that a merge has replaced cannot compare their frames.
        let has_merged = h.all_incarnations().any(|other| {
            h.views_of(other).iter().any(|(index, view)| *index < at && view.is_merge())
        });
        let lacks_message = index.started.iter().any(|(&number, &(publisher, of))| {
            publisher == from
                && topic.is_none_or(|topic| [of, TopicEvent::ALL_TOPICS].contains(&topic))
                && !index.delivered.contains_key(&(member, from, of, number))
        });
        if tally::violates(Invariant::TopicGap, lacks_message || has_merged, None) {
            let (to, of) = (h.name(member), h.name_of(from));
            let text = format!("{to} got a gap on {topic:?}, but has all messages of {of}");
            found.push(Violation::new(Invariant::TopicGap, text));
        }
    }
    found
}

/// [`Invariant::WatchedServers`]
fn watchers_know_the_servers(h: &History) -> Vec<Violation> {
    let Some(at_rest) = h.phase(Phase::AtRest) else { return Vec::new() };
    let mut wanted = BTreeSet::new();
    // No prefix covers a method, so ROUTES does not follow prefixes. Their subscribers are not compared.
    let mut with_prefix = BTreeSet::new();
    let mut known = BTreeMap::<(Incarnation, u8), BTreeSet<Uuid>>::new();
    for entry in &h.entries[..at_rest] {
        let (Some(of), EventKind::Topic(event)) = (entry.incarnation, &entry.event) else {
            continue;
        };
        match *event {
            TopicEvent::SubscribeStarted { topic: TopicEvent::ALL_TOPICS, .. } => {
                with_prefix.insert(h.id(of));
            }
            TopicEvent::SubscribeStarted { topic, .. } => drop(wanted.insert((h.id(of), topic))),
            TopicEvent::Unsubscribed { topic } => drop(wanted.remove(&(h.id(of), topic))),
            TopicEvent::ServersListed { topic } => known.entry((of, topic)).or_default().clear(),
            TopicEvent::Server { topic, member } => {
                known.entry((of, topic)).or_default().insert(member);
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    for ((watcher, topic), mut servers) in known {
        let views = h.views_of(watcher);
        let Some((_, view)) = views.iter().rfind(|(at, _)| *at < at_rest) else { continue };
        if h.departure_of(watcher).is_some_and(|at| at < at_rest) {
            continue;
        }
        servers.retain(|m| !with_prefix.contains(m));
        let wants = |m: &Uuid| wanted.contains(&(*m, topic)) && !with_prefix.contains(m);
        let expected: BTreeSet<Uuid> = view.members.iter().copied().filter(wants).collect();
        if tally::violates(Invariant::WatchedServers, servers == expected, None) {
            let name = h.name(watcher);
            let text = format!("{name} lists {servers:?} for topic {topic}, not {expected:?}");
            found.push(Violation::new(Invariant::WatchedServers, text));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use rgroups_core::OpId;

    const TOPIC: u8 = 3;

    fn message(number: u64) -> Publication {
        Publication { topic: TOPIC, number }
    }

    fn delivery(number: u64) -> TopicEvent {
        TopicEvent::Delivered { from: id(A), publication: Some(message(number)) }
    }

    /// B subscribes, A publishes the messages 1 and 2, and B has `events`.
    fn violated(has_fault: bool, events: &[TopicEvent]) -> Vec<Invariant> {
        let mut h = three_members_in_one_view();
        for (member, event) in [
            (B, TopicEvent::SubscribeStarted { topic: TOPIC, op: OpId(1) }),
            (B, TopicEvent::SubscribeEnded { op: OpId(1), is_success: true }),
            (A, TopicEvent::PublishStarted(message(1))),
            (A, TopicEvent::PublishStarted(message(2))),
            (A, TopicEvent::PublishEnded { number: 2, is_success: true }),
        ] {
            push(&mut h, member, EventKind::Topic(event));
        }
        events.iter().for_each(|event| push(&mut h, B, EventKind::Topic(*event)));
        phase(&mut h, Phase::AtRest);
        let loss = if has_fault { 0.1 } else { 0.0 };
        names(&check(&h, &Conditions { loss, ..conditions() }))
    }

    #[test]
    fn missing_message_needs_a_gap_of_its_publisher_and_topic() {
        let gap = |from, topic| TopicEvent::Gap { from: id(from), topic: Some(topic) };
        assert_eq!(violated(false, &[delivery(1), delivery(2)]), []);
        assert_eq!(violated(true, &[delivery(2), gap(A, TOPIC)]), []);
        for events in [&[delivery(1)][..], &[delivery(2), gap(C, TOPIC)], &[gap(A, TOPIC + 1)]] {
            assert_eq!(violated(true, events), [Invariant::TopicDelivery], "{events:?}");
        }
        assert_eq!(violated(false, &[gap(A, TOPIC)]), [Invariant::TopicGap]);
    }

    #[test]
    fn gap_of_an_incomplete_close_needs_a_missing_message() {
        let gap = |topic| TopicEvent::Abandoned { from: id(A), topic: Some(topic) };
        assert_eq!(violated(true, &[delivery(1), gap(TOPIC)]), []);
        assert_eq!(violated(true, &[delivery(1), delivery(2), gap(TOPIC)]), [Invariant::TopicGap]);
        assert_eq!(violated(true, &[gap(TOPIC), gap(TOPIC + 1)]), [Invariant::TopicGap]);
    }

    #[test]
    fn watcher_must_list_exactly_the_subscribers() {
        let listed = |members: &[Incarnation]| {
            let mut events =
                vec![delivery(1), delivery(2), TopicEvent::ServersListed { topic: TOPIC }];
            events.extend(
                members.iter().map(|m| TopicEvent::Server { topic: TOPIC, member: id(*m) }),
            );
            violated(false, &events)
        };
        assert_eq!(listed(&[B]), []);
        assert_eq!(listed(&[]), [Invariant::WatchedServers]);
        assert_eq!(listed(&[B, C]), [Invariant::WatchedServers]);
    }

    #[test]
    fn reordered_repeated_or_unknown_message_violates_topic_order() {
        for numbers in [&[2, 1][..], &[1, 2, 2], &[1, 2, 3]] {
            let events: Vec<_> = numbers.iter().copied().map(delivery).collect();
            assert_eq!(violated(true, &events), [Invariant::TopicOrder], "{numbers:?}");
        }
    }
}
