//! Fork channels, which exchange messages with a JGroups `ForkChannel`.
//!
//! A fork channel shares the membership, the ordering and the flow control of its main channel, but
//! its messages reach only the fork channels with the same two names. Among rgroups members,
//! [topics](crate::topic) serve the same purpose and need no protocol in the stack.
//!
//! ```
//! use rgroups::{Channel, Config, Message};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let channel = Channel::builder(Config::in_process().on_top("FORK")?).join("shop").await?;
//! let fork = channel.fork("cache", "invalidations")?;
//! let mut messages = fork.subscribe();
//! fork.send(Message::multicast("apple")).await?;
//! assert_eq!(messages.next().await.unwrap()?.text(), Some("apple"));
//! # Ok(()) }
//! ```
//!
//! A message that arrives while its fork channel has no subscription is discarded. Fork channels
//! have no RPCs, no state and no protocols of their own.

use std::sync::Arc;
use std::task::{Context, Poll};

use rgroups_core::types::metadata::RESERVED_PREFIX;
use rgroups_core::wire::{Header, ProtId, header::ForkHeader};

use crate::driver::subscriptions::Subscriber;
use crate::watch::stream;
use crate::{Channel, ConfigError, Diagnose, Message, SendError};

/// Maximum length of the name of a fork stack or fork channel, in bytes.
const MAX_NAME: usize = 255;

/// A handle to a fork channel (JGroups `ForkChannel`). Created by [`Channel::fork`].
#[derive(Clone, Debug)]
pub struct ForkChannel {
    main: Channel,
    stack: Arc<str>,
    name: Arc<str>,
}

impl Channel {
    /// Returns a handle to the fork channel `name` of the fork stack `stack`. These are JGroups'
    /// `fork_channel_id` and `fork_stack_id`. Nothing is sent.
    ///
    /// Every Java member needs FORK, or its main channel receives the messages.
    ///
    /// # Errors
    ///
    /// Fails if this member's stack has no FORK, if a name exceeds 255 bytes, or if `stack` starts
    /// with the reserved prefix `rgroups.`.
    pub fn fork(&self, stack: &str, name: &str) -> Result<ForkChannel, ConfigError> {
        let why = if !self.shared().subscriptions.has_fork {
            "the stack has no FORK; add it with Config::on_top(\"FORK\")".to_owned()
        } else if stack.len().max(name.len()) > MAX_NAME {
            format!("a name is longer than {MAX_NAME} bytes")
        } else if stack.starts_with(RESERVED_PREFIX) {
            format!("fork stacks that start with {RESERVED_PREFIX:?} are reserved")
        } else {
            return Ok(ForkChannel { main: self.clone(), stack: stack.into(), name: name.into() });
        };
        Err(ConfigError::Stack(vec![format!(
            "cannot create fork channel {name:?} of stack {stack:?}: {why}"
        )]))
    }
}

impl ForkChannel {
    /// Sends a multicast or unicast on this fork channel, waiting until flow control admits it.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Channel::send`].
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the message is either not sent or sent in full.
    pub async fn send(&self, message: Message) -> Result<(), SendError> {
        let (message, charge) = self.main.prepare(message)?;
        let (stack, channel) = (Some(self.stack.to_string()), Some(self.name.to_string()));
        let header = Header::Fork(Box::new(ForkHeader { stack, channel }));
        self.main.send_wire(message.with_header(ProtId::FORK, header), charge).await
    }

    /// Subscribes to the messages that are delivered from now on, including this member's own
    /// multicasts.
    #[must_use]
    pub fn subscribe(&self) -> ForkMessages {
        let (stack, name) = (Arc::clone(&self.stack), Arc::clone(&self.name));
        ForkMessages(Subscriber::new(self.main.shared(), stack, name))
    }
}

/// A [`Stream`](futures_core::Stream) of the messages of a fork channel. Created by
/// [`ForkChannel::subscribe`].
///
/// A message returns its flow control credit when it is yielded, so a stream that is not read
/// eventually blocks the senders of all channels. The stream ends when the main channel is closed
/// and all messages have been read. It does not keep the member in the group.
#[derive(Debug)]
pub struct ForkMessages(Subscriber);

/// Messages without flow control were dropped, because the subscription had more than
/// [`inbound_limit`](crate::ChannelBuilder::inbound_limit) bytes unread. The stream continues.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "dropped {count} messages on fork channel {channel:?}: the subscription is read too slowly"
)]
#[non_exhaustive]
pub struct Dropped {
    /// The name of the fork channel.
    pub channel: String,
    /// The number of messages.
    pub count: u64,
}

impl Diagnose for Dropped {
    fn code(&self) -> &'static str {
        "RG0434"
    }

    fn hint(&self) -> Option<String> {
        crate::codes::find(self.code()).map(|code| code.remedy.to_owned())
    }
}

impl ForkMessages {
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Message, Dropped>>> {
        self.0.poll(cx).map(|next| match next? {
            Ok(published) => Some(Ok(published.message.clone())),
            Err(count) => Some(Err(Dropped { channel: self.0.channel.to_string(), count })),
        })
    }
}

stream!([] ForkMessages => Result<Message, Dropped>);
