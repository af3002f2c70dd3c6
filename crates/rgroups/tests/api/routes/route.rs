//! One interface for sending and reading numbered messages on every kind of route.

use crate::simulated::{broadcasts, join, secs, with_carrier};
use rgroups::rpc::{CallOptions, Caller, Method, RpcError, Targets, Wait};
use rgroups::topic::TopicError;
use rgroups::{Address, Channel, ChannelBuilder, Config, Event, Events, Message, SendError};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Raw,
    Topic(&'static str),
    Fork(&'static str),
    Rpc(&'static str),
}

pub(super) const TOPIC: Route = Route::Topic("news");
pub(super) const FORK: Route = Route::Fork("side");
pub(super) const RPC: Route = Route::Rpc("work");

pub(super) const ALL: &[Route] = &[Route::Raw, TOPIC, FORK, RPC];
pub(super) const NAMED: &[Route] = &[TOPIC, FORK, RPC];
/// The routes that are read from a stream.
pub(super) const STREAMS: &[Route] = &[Route::Raw, TOPIC, FORK];
/// The routes that have asynchronous unicasts.
pub(super) const UNICAST: &[Route] = &[Route::Raw, FORK, RPC];
/// The routes on which a sender can await the consumption of a message.
pub(super) const SYNCHRONOUS: &[Route] = &[Route::Raw, TOPIC, RPC];
/// The routes that have all acknowledgement levels.
pub(super) const WITH_LEVELS: &[Route] = &[Route::Raw, TOPIC];

/// A timeout that no test reaches.
pub(super) const LONG_TIMEOUT: Duration = secs(3_600);
const FORK_STACK: &str = "stack";
const DIGITS: usize = 8;

/// Returns a payload of `len` bytes that starts with `number`.
pub(super) fn payload(number: usize, len: usize) -> String {
    format!("{number:0DIGITS$}") + &"x".repeat(len - DIGITS)
}

/// Returns a method that handles one request at a time, as a receive loop does.
pub(super) fn method(name: &'static str) -> Method<String, ()> {
    Method::new(name).limit(1)
}

impl Route {
    pub(super) fn is_direct_topic(self) -> bool {
        matches!(self, Route::Topic(_)) && !broadcasts()
    }

    /// Adds the protocols that this route needs.
    pub(super) fn configure(self, config: Config) -> Config {
        match self {
            Route::Fork(_) => config.on_top("FORK").expect("valid"),
            _ => config,
        }
    }

    /// Sends to `to` or to all members, and waits only for flow control. A topic ignores `to`.
    pub(super) async fn send(
        self,
        channel: &Channel,
        to: Option<Address>,
        payload: String,
    ) -> Result<(), SendError> {
        let message = |payload: String| match to {
            Some(to) => Message::unicast(to, payload),
            None => Message::multicast(payload),
        };
        match self {
            Route::Raw => channel.send(message(payload)).await,
            Route::Fork(name) => {
                let fork = channel.fork(FORK_STACK, name).expect("the stack has FORK");
                fork.send(message(payload)).await
            }
            Route::Topic(name) => match channel.topic::<String>(name).publish(&payload).await {
                Ok(()) => Ok(()),
                Err(TopicError::Send(error)) => Err(error),
                Err(error) => panic!("{error}"),
            },
            Route::Rpc(name) => {
                let targets = to.map_or(Targets::All, Targets::from);
                let options =
                    CallOptions::default().with_wait(Wait::None).with_timeout(LONG_TIMEOUT);
                match channel.call_many(targets, method(name), &payload, options).await {
                    Ok(_) => Ok(()),
                    Err(RpcError::Send(error)) => Err(error),
                    Err(error) => panic!("{error}"),
                }
            }
        }
    }
}

/// A message that a [`Handler`] receives.
pub(super) struct Delivery {
    /// The receiver's channel.
    pub(super) channel: Channel,
    pub(super) route: Route,
    pub(super) source: Address,
    pub(super) number: usize,
}

impl Delivery {
    fn new(channel: &Channel, route: Route, source: Address, payload: &str) -> Self {
        let number = payload[..DIGITS].parse().expect("a number");
        Self { channel: channel.clone(), route, source, number }
    }

    fn from_message(channel: &Channel, route: Route, message: &Message) -> Self {
        let source = message.source().expect("a source");
        Self::new(channel, route, source, message.text().expect("text"))
    }
}

/// The body of a receive loop or an RPC handler. An error fails the message.
pub(super) trait Handler: Clone + Send + Sync + 'static {
    fn handle(self, delivery: Delivery) -> impl Future<Output = Result<(), String>> + Send;

    /// Returns whether a receive loop ends instead of handling this message.
    fn returns_at(&self, _number: usize) -> bool {
        false
    }
}

/// Joins, and passes the messages of each route to `handler`, one at a time per route.
pub(super) async fn join_and_read(
    mut builder: ChannelBuilder,
    routes: &[Route],
    handler: impl Handler,
) -> Channel {
    for &route in routes {
        if let Route::Rpc(name) = route {
            let handler = handler.clone();
            builder = builder.serve(method(name), move |caller: Caller, payload: String| {
                let delivery = Delivery::new(caller.channel(), route, caller.source, &payload);
                handler.clone().handle(delivery)
            });
        }
    }
    let channel = if routes.contains(&Route::Raw) {
        let (channel, events) = with_carrier(builder).connect("test").await.expect("joins");
        spawn_event_reader(channel.clone(), events, handler.clone());
        channel
    } else {
        join(builder).await
    };
    for &route in routes {
        match route {
            Route::Topic(name) => spawn_topic_reader(channel.clone(), name, handler.clone()).await,
            Route::Fork(name) => spawn_fork_reader(channel.clone(), name, handler.clone()),
            Route::Raw | Route::Rpc(_) => {}
        }
    }
    channel
}

fn spawn_event_reader(channel: Channel, mut events: Events, handler: impl Handler) {
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            let Event::Message(message) = event else { continue };
            let delivery = Delivery::from_message(&channel, Route::Raw, &message);
            if handler.returns_at(delivery.number) {
                return;
            }
            if handler.clone().handle(delivery).await.is_err() {
                events.fail();
            }
        }
    });
}

async fn spawn_topic_reader(channel: Channel, name: &'static str, handler: impl Handler) {
    let mut subscription = channel.topic::<String>(name).subscribe().await;
    tokio::spawn(async move {
        while let Some(item) = subscription.next().await {
            let Some(message) = item.into_message() else { continue };
            let delivery =
                Delivery::new(&channel, Route::Topic(name), message.source, &message.value);
            if handler.returns_at(delivery.number) {
                return;
            }
            if handler.clone().handle(delivery).await.is_err() {
                subscription.fail();
            }
        }
    });
}

fn spawn_fork_reader(channel: Channel, name: &'static str, handler: impl Handler) {
    let mut messages = channel.fork(FORK_STACK, name).expect("the stack has FORK").subscribe();
    tokio::spawn(async move {
        while let Some(item) = messages.next().await {
            let Ok(message) = item else { continue };
            let delivery = Delivery::from_message(&channel, Route::Fork(name), &message);
            if handler.returns_at(delivery.number) {
                return;
            }
            if handler.clone().handle(delivery).await.is_err() {
                messages.fail();
            }
        }
    });
}
