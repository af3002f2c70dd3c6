//! Simulated applications that subscribe and publish to direct topics.

use super::Cluster;
use super::member::Unread;
use crate::connections::Incarnation;
use crate::history::{EventKind, Publication, TopicEvent};
use bytes::Bytes;
use rgroups_core::protocols::gms::Departing;
use rgroups_core::protocols::routes::{MessagesMissed, RoutesAbandoned, Servers, hash_of};
use rgroups_core::types::route::frame_of;
use rgroups_core::types::send::SendRequest;
use rgroups_core::wire::envelope::{ALL_PREFIXES, ALL_ROUTES};
use rgroups_core::wire::route::{Route, RouteFrame, RouteKind};
use rgroups_core::wire::{Body, Hints, Message};
use rgroups_core::{AppEvent, Command, MessageList, OpId, OpResult, Pool, RouteEvent};
use std::collections::BTreeSet;
use std::ops::Range;

/// The operation ids of subscribes and of publishes. The rest of an id is a number from
/// [`Cluster::next_topic_number`].
const SUBSCRIBE_OP_IDS: Range<u64> = 1 << 36..1 << 37;
const PUBLISH_OP_IDS: Range<u64> = 1 << 37..1 << 38;

/// The topics of one application that have a subscription.
pub(super) type Subscriptions = BTreeSet<u8>;

fn route(topic: u8) -> Route {
    if topic == TopicEvent::ALL_TOPICS {
        return Route::new(RouteKind::Prefix, "");
    }
    Route::new(RouteKind::Topic, &topic.to_string())
}

/// Returns the frame of a message. Its body has `size` bytes, which all depend on `number`.
fn frame(Publication { topic, number }: Publication, size: usize) -> Bytes {
    let pattern = (0u64..).flat_map(|index| number.wrapping_add(index).to_be_bytes());
    let body: Vec<u8> = pattern.take(size.max(size_of::<u64>())).collect();
    RouteFrame { route: route(topic).key(), echo: true, headers: &[], body: &body }.to_bytes()
}

fn topic_of(route: &Route) -> Option<u8> {
    if route.is(RouteKind::Prefix) {
        return Some(TopicEvent::ALL_TOPICS);
    }
    route.name().parse().ok()
}

impl Cluster {
    fn next_topic_number(&mut self) -> u64 {
        self.topic_operations += 1;
        self.topic_operations
    }

    fn subscriptions(&mut self, incarnation: Incarnation) -> Option<&mut Subscriptions> {
        Some(&mut self.member_of(incarnation)?.process.as_mut()?.subscriptions)
    }

    /// Subscribes the named member to `topic`, unless it is subscribed or not running.
    pub fn subscribe(&mut self, name: &str, topic: u8) {
        let Some(incarnation) = self.incarnation(name) else { return };
        if self.subscriptions(incarnation).is_some_and(|topics| topics.insert(topic)) {
            self.submit(incarnation, Command::Route(RouteEvent::Subscribe(route(topic))));
            self.await_interest(incarnation, topic);
        }
    }

    fn await_interest(&mut self, incarnation: Incarnation, topic: u8) {
        let op = OpId(SUBSCRIBE_OP_IDS.start + self.next_topic_number());
        self.record_topic_event(incarnation, TopicEvent::SubscribeStarted { topic, op });
        let route = Some(route(topic));
        self.submit(incarnation, Command::Route(RouteEvent::AwaitInterest { route, op }));
    }

    /// Ends the subscription of the named member to `topic`, if it has one.
    pub fn unsubscribe(&mut self, name: &str, topic: u8) {
        let Some(incarnation) = self.incarnation(name) else { return };
        if self.subscriptions(incarnation).is_some_and(|topics| topics.remove(&topic)) {
            self.record_topic_event(incarnation, TopicEvent::Unsubscribed { topic });
            self.command(name, Command::Route(RouteEvent::Unsubscribe(route(topic))));
        }
    }

    /// Makes the named member follow the members that want `topic`. ROUTES treats a method in the same way.
    pub fn watch(&mut self, name: &str, topic: u8) {
        let Some(incarnation) = self.incarnation(name) else { return };
        if self.subscriptions(incarnation).is_some() {
            self.record_topic_event(incarnation, TopicEvent::ServersListed { topic });
            self.command(name, Command::Route(RouteEvent::WatchServers(route(topic))));
        }
    }

    /// Publishes `count` messages of `size` bytes. Only the last is an operation, so the others form a run.
    pub fn publish(&mut self, name: &str, topic: u8, size: usize, count: usize) {
        let Some(incarnation) = self.incarnation(name) else { return };
        for remaining in (0..count).rev() {
            let number = self.next_topic_number();
            let publication = Publication { topic, number };
            self.record_topic_event(incarnation, TopicEvent::PublishStarted(publication));
            let mut message = Message::multicast(Body::bytes(frame(publication, size)));
            message.hints |= Hints::DIRECT;
            let op = (remaining == 0).then_some(OpId(PUBLISH_OP_IDS.start + number));
            self.command(name, Command::Send(SendRequest { op, ..message.into() }));
        }
    }

    fn record_topic_event(&mut self, incarnation: Incarnation, event: TopicEvent) {
        self.record(Some(incarnation), EventKind::Topic(event));
    }

    /// Records the gaps that the driver derives from an incomplete close.
    fn record_abandoned(&mut self, incarnation: Incarnation, abandoned: &RoutesAbandoned) {
        let RoutesAbandoned { from, ref routes } = *abandoned;
        if self.topic_operations == 0 {
            return;
        }
        if routes.contains(&ALL_ROUTES) {
            self.record_topic_event(incarnation, TopicEvent::Abandoned { from, topic: None });
        }
        for topic in self.subscriptions(incarnation).cloned().unwrap_or_default() {
            if routes.contains(&hash_of(route(topic).key()))
                || topic == TopicEvent::ALL_TOPICS && routes.contains(&ALL_PREFIXES)
            {
                let topic = Some(topic);
                self.record_topic_event(incarnation, TopicEvent::Abandoned { from, topic });
            }
        }
        self.record_topic_event(incarnation, TopicEvent::GracefulLeave(from));
    }

    /// Records `event` and returns true if it concerns only topics.
    pub(super) fn dispatch_to_topics(
        &mut self,
        incarnation: Incarnation,
        event: &AppEvent,
    ) -> bool {
        let recorded = match event {
            AppEvent::Resolved { op, result } if SUBSCRIBE_OP_IDS.contains(&op.0) => {
                TopicEvent::SubscribeEnded { op: *op, is_success: *result == OpResult::Sent }
            }
            AppEvent::Resolved { op, result } if PUBLISH_OP_IDS.contains(&op.0) => {
                let number = op.0 - PUBLISH_OP_IDS.start;
                TopicEvent::PublishEnded { number, is_success: *result == OpResult::Sent }
            }
            // A join waits for the subscriptions that precede it.
            AppEvent::View(_) if self.history.views_of(incarnation).is_empty() => {
                for topic in self.subscriptions(incarnation).cloned().unwrap_or_default() {
                    self.await_interest(incarnation, topic);
                }
                return false;
            }
            AppEvent::Blocked { op: Some(op), .. } => return PUBLISH_OP_IDS.contains(&op.0),
            AppEvent::Notice(notice) => {
                if let Some(departing @ &Departing { member, .. }) = notice.body.get()
                    && departing.is_graceful()
                    && self.topic_operations > 0
                {
                    self.record_topic_event(incarnation, TopicEvent::GracefulLeave(member));
                }
                if let Some(Servers { method, members }) = notice.body.get()
                    && let Some(topic) = topic_of(method)
                {
                    self.record_topic_event(incarnation, TopicEvent::ServersListed { topic });
                    for &member in members {
                        self.record_topic_event(incarnation, TopicEvent::Server { topic, member });
                    }
                    return true;
                }
                if let Some(abandoned) = notice.body.get() {
                    self.record_abandoned(incarnation, abandoned);
                    return true;
                }
                let Some(MessagesMissed { from, route, .. }) = notice.body.get() else {
                    return false;
                };
                TopicEvent::Gap { from: *from, topic: route.as_ref().and_then(topic_of) }
            }
            _ => return false,
        };
        self.record_topic_event(incarnation, recorded);
        true
    }

    /// Queues a direct message for the application. Returns any other message.
    pub(super) fn deliver_direct(
        &mut self,
        incarnation: Incarnation,
        single: MessageList,
    ) -> Option<MessageList> {
        let (from, message) = (single.from, &single.messages[0]);
        if message.receipt.pool != Pool::Direct {
            return Some(single);
        }
        let publication = frame_of(from, message).and_then(|received| {
            let topic = topic_of(&Route::from(received.route.to_vec()))?;
            let publication =
                Publication { topic, number: u64::from_be_bytes(*received.body.first_chunk()?) };
            let is_intact =
                message.body.as_bytes() == Some(&frame(publication, received.body.len()));
            is_intact.then_some(publication)
        });
        let size = message.length() as u64;
        self.record_topic_event(incarnation, TopicEvent::Delivered { from, publication });
        let unread = Unread {
            bytes: size,
            is_direct: true,
            receipt: single.consumed(),
            ..Unread::empty(from)
        };
        self.member_of(incarnation)?.process.as_mut()?.unread.push_back(unread);
        None
    }
}
