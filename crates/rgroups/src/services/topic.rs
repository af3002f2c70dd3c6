//! Named, typed publish/subscribe topics.
//!
//! ```
//! use rgroups::{Channel, Config};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let channel = Channel::builder(Config::in_process()).join("shop").await?;
//! let topic = channel.topic::<String>("invalidate");
//! let mut keys = topic.subscribe();
//! topic.publish(&"apple".to_owned()).await?;
//! assert_eq!(keys.next().await.unwrap()?.value, "apple");
//! # Ok(()) }
//! ```
//!
//! # Semantics
//! - A topic message is a reliable multicast. Every subscription of every surviving member receives
//!   it once, and a publisher's messages arrive in order. Messages from before a subscription, or
//!   from another partition, are not replayed.
//! - Only subscribers apply backpressure. All multicasts of a publisher share its flow control
//!   credit, so a subscription that is not read eventually blocks all its topics. The subscriber's
//!   member then logs `RG0437`.
//! - JGroups members would mistake topic messages for their application's, so publishing fails while
//!   the view contains one. A JGroups member that joins while a message is queued can receive it.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use futures_sink::Sink;
use rgroups_core::node::{QueueId, send_cost};
use rgroups_core::types::message::TOPIC_STACK;
use rgroups_core::wire::{self, Body, Header, ProtId, header::ForkHeader};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{self, Cbor, Codec};
use crate::driver::subscriptions::{ECHO, NO_ECHO, Subscriber};
use crate::types::names::Named;
use crate::watch::stream;
use crate::{Address, Channel, Diagnose, SendError};

/// Maximum length of a topic name, in bytes.
const MAX_NAME: usize = 255;

type Publishing = Pin<Box<dyn Future<Output = Result<(), TopicError>> + Send>>;

/// A handle to a topic whose messages are of type `T`. Created by [`Channel::topic`].
///
/// It is also a [`Sink`], whose flush completes when flow control has accepted the messages.
pub struct Topic<T, C = Cbor> {
    channel: Channel,
    name: Arc<str>,
    echo: bool,
    /// The message that the sink is sending. The mutex only makes the handle `Sync`.
    sending: Mutex<Option<Publishing>>,
    types: PhantomData<fn(T) -> (T, C)>,
}

/// A message received from a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicMessage<T> {
    /// The publisher.
    pub source: Address,
    /// The decoded payload.
    pub value: T,
}

/// An error from publishing to a topic or receiving from it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TopicError {
    /// The channel refused the message.
    #[error(transparent)]
    Send(#[from] SendError),
    /// The view contains a JGroups member. Nothing was sent.
    #[error(
        "failed to publish to topic {topic:?}: {} is a JGroups member, which does not support topics",
        Named(*member)
    )]
    JGroupsMember {
        /// The topic.
        topic: String,
        /// The JGroups member.
        member: Address,
    },
    /// The value cannot be encoded, or the topic's name exceeds 255 bytes. Nothing was sent.
    #[error("failed to publish to topic {topic:?}: {why}")]
    Encode {
        /// The topic.
        topic: String,
        /// The cause.
        why: String,
    },
    /// A message does not have the subscription's type. The subscription continues after it.
    #[error("failed to decode a message of {} on topic {topic:?}: {why}", Named(*from))]
    Decode {
        /// The topic.
        topic: String,
        /// The publisher.
        from: Address,
        /// The decoding error.
        why: String,
    },
    /// Messages without flow control were dropped, because the subscription had more than
    /// [`inbound_limit`](crate::ChannelBuilder::inbound_limit) bytes unread.
    #[error("dropped {count} messages on topic {topic:?}: the subscription is read too slowly")]
    Dropped {
        /// The topic.
        topic: String,
        /// The number of messages.
        count: u64,
    },
}

impl Diagnose for TopicError {
    fn code(&self) -> &'static str {
        match self {
            Self::Send(error) => error.code(),
            Self::JGroupsMember { .. } => "RG0438",
            Self::Encode { .. } | Self::Decode { .. } => "RG0439",
            Self::Dropped { .. } => "RG0434",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            Self::Send(error) => error.hint(),
            _ => crate::codes::find(self.code()).map(|code| code.remedy.to_owned()),
        }
    }
}

impl Channel {
    /// Returns a handle to the topic called `name`. Nothing is sent. See the
    /// [module documentation](crate::topic).
    pub fn topic<T>(&self, name: &str) -> Topic<T> {
        Topic::new(self.clone(), name.into(), true)
    }
}

impl<T, C> Topic<T, C> {
    fn new(channel: Channel, name: Arc<str>, echo: bool) -> Self {
        Self { channel, name, echo, sending: Mutex::new(None), types: PhantomData }
    }

    /// Returns the topic's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Sets whether this member's own subscriptions receive what this handle publishes. Default:
    /// `true`.
    #[must_use]
    pub fn echo(self, echo: bool) -> Self {
        Self { echo, ..self }
    }

    /// Returns a handle that encodes and decodes with another codec.
    #[must_use]
    pub fn with_codec<D: Codec>(self) -> Topic<T, D> {
        Topic::new(self.channel, self.name, self.echo)
    }

    /// Subscribes to the messages that are delivered from now on.
    pub fn subscribe(&self) -> Subscription<T, C> {
        let subscriber =
            Subscriber::new(self.channel.shared(), TOPIC_STACK.into(), Arc::clone(&self.name));
        Subscription { subscriber, types: PhantomData }
    }

    fn poll_sent(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        let sending = self.sending.get_mut().unwrap_or_else(PoisonError::into_inner);
        let result = sending.as_mut().map_or(Poll::Ready(Ok(())), |send| send.as_mut().poll(cx));
        let result = ready!(result);
        *sending = None;
        Poll::Ready(result)
    }
}

impl<T: Serialize, C: Codec> Topic<T, C> {
    /// Publishes a message, waiting until flow control accepts it, like [`Channel::send`].
    ///
    /// # Errors
    /// Returns a [`TopicError`] if the message was not sent.
    ///
    /// # Cancel safety
    /// If the future is dropped, the message is either not sent or sent in full.
    pub fn publish(
        &self,
        value: &T,
    ) -> impl Future<Output = Result<(), TopicError>> + Send + use<T, C> {
        let (channel, message) = (self.channel.clone(), self.message(value));
        async move {
            let message = message?;
            let charge = (QueueId::Multicast, send_cost(message.length()));
            Ok(channel.send_wire(message, charge).await?)
        }
    }

    fn message(&self, value: &T) -> Result<wire::Message, TopicError> {
        let topic = || self.name.to_string();
        if let Some(&member) = self.channel.view().members().iter().find(|m| !m.is_rgroups()) {
            return Err(TopicError::JGroupsMember { topic: topic(), member });
        }
        let encoded = match self.name.len() {
            ..=MAX_NAME => codec::encode::<C, T>(value),
            _ => Err(format!("the name is longer than {MAX_NAME} bytes")),
        };
        let encoded = encoded.map_err(|why| TopicError::Encode { topic: topic(), why })?;
        let payload = [&[if self.echo { ECHO } else { NO_ECHO }], &encoded[..]].concat();
        let fork = ForkHeader { stack: Some(TOPIC_STACK.into()), channel: Some(topic()) };
        let header = Header::Fork(Box::new(fork));
        Ok(wire::Message::multicast(Body::bytes(payload)).with_header(ProtId::FORK, header))
    }
}

impl<T: Serialize + 'static, C: Codec> Sink<T> for Topic<T, C> {
    type Error = TopicError;

    fn poll_ready(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        self.get_mut().poll_sent(cx)
    }

    fn start_send(self: Pin<&mut Self>, value: T) -> Result<(), TopicError> {
        let this = self.get_mut();
        this.sending = Mutex::new(Some(Box::pin(this.publish(&value))));
        Ok(())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        self.get_mut().poll_sent(cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), TopicError>> {
        self.get_mut().poll_sent(cx)
    }
}

impl<T, C> Clone for Topic<T, C> {
    fn clone(&self) -> Self {
        Self::new(self.channel.clone(), Arc::clone(&self.name), self.echo)
    }
}

impl<T, C> fmt::Debug for Topic<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A [`Stream`](futures_core::Stream) of a topic's messages. Created by [`Topic::subscribe`].
///
/// A message returns its flow control credit when it is yielded, or when the subscription is
/// dropped. The stream ends when the channel is closed and all messages have been read. It does not
/// keep the member in the group.
pub struct Subscription<T, C = Cbor> {
    subscriber: Subscriber,
    types: PhantomData<fn() -> (T, C)>,
}

impl<T: DeserializeOwned, C: Codec> Subscription<T, C> {
    fn poll_item(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<TopicMessage<T>, TopicError>>> {
        let next = ready!(self.subscriber.poll(cx));
        let topic = || self.subscriber.channel.to_string();
        Poll::Ready(next.map(|next| {
            let message = next.map_err(|count| TopicError::Dropped { topic: topic(), count })?;
            let source = message.source;
            // The first byte is `ECHO` or `NO_ECHO`.
            let payload = message.message.bytes().and_then(|bytes| bytes.get(1..));
            match codec::decode::<C, T>(payload.unwrap_or_default()) {
                Ok(value) => Ok(TopicMessage { source, value }),
                Err(why) => Err(TopicError::Decode { topic: topic(), from: source, why }),
            }
        }))
    }
}

stream!([T: DeserializeOwned, C: Codec] Subscription<T, C> => Result<TopicMessage<T>, TopicError>);

impl<T, C> fmt::Debug for Subscription<T, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription")
            .field("topic", &self.subscriber.channel)
            .finish_non_exhaustive()
    }
}
