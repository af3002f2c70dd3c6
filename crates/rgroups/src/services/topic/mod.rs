//! Named, typed publish/subscribe topics.
//!
//! ```
//! use rgroups::topic::Item;
//! use rgroups::{Channel, Config};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let mut builder = Channel::builder(Config::in_process());
//! let mut keys = builder.subscribe::<String>("invalidate");
//! tokio::spawn(async move {
//!     while let Some(item) = keys.next().await {
//!         match item {
//!             Item::Message(key) => println!("evict {}", key.value),
//!             Item::Gap(gap) => println!("evict everything: {gap}"),
//!             Item::StateRequest(_) => {}
//!         }
//!     }
//! });
//! let channel = builder.join("shop").await?;
//! let topic = channel.topic::<String>("invalidate");
//! let outcome = topic.publish_and_wait(&"apple".to_owned()).await?.require_all()?;
//! assert_eq!(outcome.acknowledged, [channel.address()]);
//! # Ok(()) }
//! ```
//!
//! # Semantics
//! - Every subscription of every surviving member receives a message once, and a publisher's messages on one
//!   topic arrive in order. Messages from before a subscription, or from another partition, are not replayed;
//!   a [`Gap`] marks where messages may be missing.
//! - Only subscribers apply backpressure, and only to their topic. A member logs `RG0437` if it does not read
//!   a subscription. [`Overflow`] offers other policies.
//!
//! # Direct and broadcast topics
//! A *direct* topic, which is the default, goes only to the members that subscribe. Other members neither
//! receive nor delay it. Topics take turns on each link, so they have no common order. JGroups members
//! receive none.
//!
//! A *broadcast* topic, which its publisher [declares](crate::ChannelBuilder::broadcast), is a stream of
//! reliable multicasts. It uses IP multicast, total order and view synchrony if the stack has them, and the
//! survivors agree on the last messages of a crashed publisher. It is the default in stacks with total order
//! or view synchrony. Its slowest member sets the pace, and publishing fails while the view contains a
//! JGroups member.

mod builder;
mod extents;
mod frame_buffer;
mod sink_slot;
mod state;
mod subscription;

pub use crate::types::gap::{Gap, Overflow};
pub use state::StateRequest;
pub use subscription::{Item, Subscription, TopicMessage};

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_sink::Sink;
use rgroups_core::wire::route::{MAX_NAME, Route, RouteFrame, RouteKind};
use rgroups_core::wire::{self, Body, Hints};
use tokio::sync::oneshot;

use self::sink_slot::SinkSlot;
use crate::codec::{Cbor, Encoder};
use crate::driver::command_queue::Request;
use crate::types::carriers::Carrier;
use crate::types::cursor::Cursor;
use crate::types::diagnose::readable_debug;
use crate::types::names::Named;
use crate::{AckOptions, Address, Channel, Diagnose, Headers, SendError, SyncOutcome, coop};

/// A handle to a topic whose messages are of type `T`. Created by [`Channel::topic`].
///
/// Each handle [reports the failures](SyncOutcome#earlier-messages) of earlier messages once, so
/// concurrent batches each need their own.
///
/// It is also a [`Sink`], whose flush completes when flow control has accepted the messages.
pub struct Topic<T, C = Cbor> {
    channel: Channel,
    name: Arc<str>,
    route: Route,
    echo: bool,
    carrier: Carrier,
    headers: Headers,
    cursor: Cursor,
    sink: SinkSlot,
    types: PhantomData<fn(T) -> (T, C)>,
}

/// An error from publishing to a topic or fetching its state.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The channel refused the message.
    #[error(transparent)]
    Send(#[from] SendError),
    /// The topic is [broadcast](self#direct-and-broadcast-topics), and the view contains a JGroups member.
    /// Nothing was sent.
    #[error(
        "failed to broadcast to topic {topic:?}: {} is a JGroups member, which does not support topics",
        Named(*member)
    )]
    JGroupsMember {
        /// The topic.
        topic: String,
        /// The JGroups member.
        member: Address,
    },
    /// The value cannot be encoded, or the topic's name exceeds 255 bytes. Nothing was sent.
    #[error("failed to publish to topic {topic:?}: {reason}")]
    Encode {
        /// The topic.
        topic: String,
        /// The cause.
        reason: String,
    },
    /// [`Topic::try_publish`] would have to wait. Nothing was sent.
    #[error(
        "failed to publish to topic {topic:?}: flow control is waiting for {}",
        .blocked_on.map_or("a receiver".to_owned(), |member| Named(member).to_string())
    )]
    Full {
        /// The topic.
        topic: String,
        /// A member that has not consumed earlier messages, if one is known.
        blocked_on: Option<Address>,
    },
    /// [`Subscription::fetch_state`] failed.
    #[error("failed to fetch the state of topic {topic:?}: {reason}")]
    State {
        /// The topic.
        topic: String,
        /// The cause.
        reason: String,
    },
}

readable_debug!(TopicError: Send, JGroupsMember, Encode, Full, State);

impl TopicError {
    /// Returns whether the message may be delivered despite the error. If not, it is safe to repeat.
    #[must_use]
    pub fn may_have_applied(&self) -> bool {
        matches!(self, Self::Send(error) if error.may_have_applied())
    }
}

impl Diagnose for TopicError {
    fn code(&self) -> &'static str {
        match self {
            Self::Send(error) => error.code(),
            Self::JGroupsMember { .. } => "RG0438",
            Self::Encode { .. } => "RG0439",
            Self::Full { .. } => "RG0410",
            Self::State { .. } => "RG0449",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            Self::Send(error) => error.hint(),
            _ => crate::codes::remedy(self.code()),
        }
    }
}

impl Channel {
    /// Returns a handle to the topic called `name`. Nothing is sent. See the
    /// [module documentation](crate::topic).
    pub fn topic<T>(&self, name: &str) -> Topic<T> {
        let route = Route::new(RouteKind::Topic, name);
        Topic {
            channel: self.clone_without_cursor(),
            name: name.into(),
            cursor: self.shared().reported_incidents.cursor(&route),
            route,
            echo: true,
            carrier: self.shared().carriers.of(name),
            headers: Headers::new(),
            sink: SinkSlot::default(),
            types: PhantomData,
        }
    }

    /// Subscribes to all topics whose names start with `prefix`, such as `"room/"`. It waits as
    /// [`Topic::subscribe`] does.
    ///
    /// Each message has its [topic](TopicMessage::topic). The messages of different topics have no common
    /// order, so the subscription cannot [fetch a state](Subscription::fetch_state). If it is not read, it
    /// blocks all these topics.
    ///
    /// `prefix` must be empty, which matches all topics, or end with `/`, and have at most 255 bytes.
    /// Otherwise the member logs a warning, and the stream ends at once.
    ///
    /// # Cancel safety
    /// Dropping the future drops the subscription.
    pub fn subscribe_prefix<T>(
        &self,
        prefix: &str,
    ) -> impl Future<Output = Subscription<T>> + Send + use<T> {
        Subscription::open(self.clone(), Route::new(RouteKind::Prefix, prefix))
    }
}

impl<T, C> Topic<T, C> {
    fn duplicate(&self, cursor: Cursor) -> Self {
        Topic {
            channel: self.channel.clone_without_cursor(),
            cursor,
            name: Arc::clone(&self.name),
            route: self.route.clone(),
            echo: self.echo,
            carrier: self.carrier,
            headers: self.headers.clone(),
            sink: SinkSlot::default(),
            types: PhantomData,
        }
    }

    /// Returns the topic's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sets whether this member's own subscriptions receive what this handle publishes. Default:
    /// `true`.
    #[must_use]
    pub fn with_echo(self, echo: bool) -> Self {
        Self { echo, ..self }
    }

    /// Returns a handle that encodes and decodes with another codec.
    #[must_use]
    pub fn with_codec<D>(self) -> Topic<T, D> {
        let Self { channel, name, route, echo, carrier, headers, cursor, sink, types: _ } = self;
        Topic { channel, name, route, echo, carrier, headers, cursor, sink, types: PhantomData }
    }

    /// Returns a handle whose messages carry `headers`. Default: none.
    #[must_use]
    pub fn with_headers(&self, headers: Headers) -> Self {
        Self { headers, ..self.duplicate(self.cursor.variant()) }
    }

    /// Subscribes, and waits until the members of the view know the subscription. It then receives every
    /// message whose publish starts later, or a [`Gap`]. See also
    /// [`ChannelBuilder::subscribe`](crate::ChannelBuilder::subscribe).
    ///
    /// This takes one round trip, or none if this member already has a subscription or an
    /// [interest](crate::ChannelBuilder::interest) that covers the topic. A silent member delays it by at most
    /// 1 s, and not again while it stays silent. The subscription gets a gap when that member responds or is
    /// removed.
    ///
    /// The subscription begins with the call, and the future only waits. To subscribe to many topics in one
    /// round trip, create all futures before awaiting them.
    ///
    /// If the channel is closed, the stream ends at once. So it does if the topic's name exceeds 255 bytes,
    /// and the member then logs a warning.
    ///
    /// # Cancel safety
    /// Dropping the future drops the subscription.
    pub fn subscribe(&self) -> impl Future<Output = Subscription<T, C>> + Send + use<T, C> {
        Subscription::open(self.channel.clone(), self.route.clone())
    }

    /// Returns the members that subscribe to this topic, in view order. That includes this member, and those
    /// with a matching prefix. The result is empty if the channel is closed.
    ///
    /// A member is listed once its `subscribe` has returned, and until about a second after it has dropped
    /// its last subscription.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub fn subscribers(&self) -> impl Future<Output = Vec<Address>> + Send + use<T, C> {
        let (channel, route) = (self.channel.clone_without_cursor(), self.route.clone());
        async move {
            let (reply, response) = oneshot::channel();
            channel.shared().commands.push(Request::Subscribers(route, reply));
            coop::consume_budget().await;
            let subscribers = response.await.unwrap_or_default();
            let mut members = channel.view().members().to_vec();
            members.retain(|member| subscribers.contains(&member.0));
            members
        }
    }
}

impl<T, C: Encoder<T>> Topic<T, C> {
    /// Publishes a message, waiting until flow control accepts it, like [`Channel::send`].
    ///
    /// # Errors
    /// Returns a [`TopicError`] if the message was not sent.
    ///
    /// # Cancel safety
    /// If the future is dropped, the message is either not sent or sent in full.
    pub fn publish<'a>(
        &'a self,
        value: &T,
    ) -> impl Future<Output = Result<(), TopicError>> + Send + use<'a, T, C> {
        let frame = self.frame(value);
        async move {
            self.sink.wait().await;
            send(&self.channel, &self.route, self.carrier, frame).await
        }
    }

    /// Publishes a message if that is possible without waiting, like [`Channel::try_send`].
    ///
    /// An idle direct topic takes a burst of one window, which is three quarters of `max_credits`.
    ///
    /// # Errors
    /// Returns [`TopicError::Full`] if flow control would make it wait, and otherwise the errors of
    /// [`Topic::publish`].
    pub fn try_publish(&self, value: &T) -> Result<(), TopicError> {
        let full = |blocked_on| TopicError::Full { topic: self.name.to_string(), blocked_on };
        if !self.sink.try_finish() {
            return Err(full(None));
        }
        self.channel.try_send_wire(message(self.frame(value)?, self.carrier), &self.route, full)
    }

    /// Publishes a message, and waits up to 10 s until every subscription has consumed it and this
    /// member's earlier messages on the topic.
    ///
    /// This includes this member's own subscriptions, so another task must read them, or the handle
    /// must have no [echo](Topic::with_echo). A member without a subscription is listed in
    /// [`SyncOutcome::not_subscribed`]. The outcome also lists the members that have failed or missed
    /// [earlier messages](SyncOutcome#earlier-messages), unless this handle has reported that before.
    ///
    /// # Errors
    /// Returns the errors of [`Topic::publish`]. Missing acknowledgements are not an error; use
    /// [`SyncOutcome::require_all`] to make them one.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the message if flow control has not accepted it. After that, it
    /// only cancels the wait.
    pub fn publish_and_wait<'a>(
        &'a self,
        value: &T,
    ) -> impl Future<Output = Result<SyncOutcome, TopicError>> + Send + use<'a, T, C> {
        self.publish_and_wait_with(value, AckOptions::default())
    }

    /// Like [`Topic::publish_and_wait`], with the given level, timeout and receivers. The levels below
    /// [`SyncLevel::OnDeliver`](crate::SyncLevel) confirm arrival at a member. A direct topic arrives only at
    /// its subscribers, and there `OnContiguous` also covers this member's earlier messages on all other direct
    /// topics.
    pub fn publish_and_wait_with<'a>(
        &'a self,
        value: &T,
        options: AckOptions,
    ) -> impl Future<Output = Result<SyncOutcome, TopicError>> + Send + use<'a, T, C> {
        let Self { channel, route, cursor, sink, .. } = self;
        let frame = self.frame(value).map(|frame| message(frame, self.carrier));
        async move {
            let message = coop::charge_error(frame).await?;
            sink.wait().await;
            let result = channel.send_synchronously(message, route, options).await?;
            Ok(channel.outcome(result, route, cursor)?)
        }
    }

    fn frame(&self, value: &T) -> Result<Bytes, TopicError> {
        let topic = || self.name.to_string();
        if self.carrier == Carrier::Broadcast
            && let Some(member) = self.channel.shared().jgroups_member()
        {
            return Err(TopicError::JGroupsMember { topic: topic(), member });
        }
        if self.name.len() > MAX_NAME {
            let reason = format!("the name is longer than {MAX_NAME} bytes");
            return Err(TopicError::Encode { topic: topic(), reason });
        }
        self.cursor.note_send();
        let headers = self.headers.with_trace_context().encode();
        let start =
            RouteFrame { route: self.route.key(), echo: self.echo, headers: &headers, body: &[] };
        let frame = frame_buffer::build(|frame| {
            start.write(frame);
            C::encode_value(value, frame)
        });
        frame.map_err(|reason| TopicError::Encode { topic: topic(), reason: reason.to_string() })
    }
}

fn message(frame: Bytes, carrier: Carrier) -> wire::Message {
    let mut message = wire::Message::multicast(Body::bytes(frame));
    message.hints.set(Hints::DIRECT, carrier == Carrier::Direct);
    message
}

async fn send(
    channel: &Channel,
    route: &Route,
    carrier: Carrier,
    frame: Result<Bytes, TopicError>,
) -> Result<(), TopicError> {
    let mut frame = match frame {
        Ok(frame) => frame,
        Err(reason) => return coop::charge_error(Err(reason)).await,
    };
    let is_sent = match carrier {
        Carrier::Direct => channel.send_direct(route, &mut frame),
        Carrier::Broadcast => channel.send_plain(route, &mut frame),
    };
    if !is_sent {
        // Boxed, so that the future is small in the common case.
        let sent = Box::pin(channel.send_wire(message(frame, carrier), route, None)).await;
        coop::charge_error(sent).await?;
    }
    coop::consume_budget().await;
    Ok(())
}

impl<T, C: Encoder<T>> Sink<T> for Topic<T, C> {
    type Error = TopicError;

    fn poll_ready(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        self.get_mut().sink.poll_result(cx)
    }

    fn start_send(self: Pin<&mut Self>, value: T) -> Result<(), TopicError> {
        let this = self.get_mut();
        let frame = this.frame(&value);
        let channel = this.channel.clone_without_cursor();
        let (route, carrier) = (this.route.clone(), this.carrier);
        this.sink.set(async move { send(&channel, &route, carrier, frame).await });
        Ok(())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        self.get_mut().sink.poll_result(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        self.get_mut().sink.poll_result(cx)
    }
}

impl<T, C> Clone for Topic<T, C> {
    fn clone(&self) -> Self {
        self.duplicate(self.cursor.clone())
    }
}

impl<T, C> fmt::Debug for Topic<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic").field("name", &self.name).finish_non_exhaustive()
    }
}
