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
use rgroups_core::wire::route::{MAX_NAME, Route};
use rgroups_core::wire::{Header, ProtId, header::ForkHeader};

use crate::driver::delivery::{Delivery, PendingRead, Reader, Routes};
use crate::topic::Gap;
use crate::types::cursor::Cursor;
use crate::watch::stream;
use crate::{Channel, ConfigError, Message, Receipt, SendError, coop};

/// A handle to a fork channel (JGroups `ForkChannel`). Created by [`Channel::fork`].
#[derive(Clone, Debug)]
pub struct ForkChannel {
    main: Channel,
    stack: Arc<str>,
    name: Arc<str>,
    route: Route,
    cursor: Cursor,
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
        let why = if !self.shared().has_fork {
            "the stack has no FORK; add it with Config::on_top(\"FORK\")".to_owned()
        } else if stack.len().max(name.len()) > MAX_NAME {
            format!("a name is longer than {MAX_NAME} bytes")
        } else if stack.starts_with(RESERVED_PREFIX) {
            format!("fork stacks that start with {RESERVED_PREFIX:?} are reserved")
        } else {
            let route = Route::fork(stack, name);
            return Ok(ForkChannel {
                main: self.clone(),
                stack: stack.into(),
                name: name.into(),
                cursor: self.shared().reported_incidents.cursor(&route),
                route,
            });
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
        let message = coop::charge_error(self.main.prepare(message)).await?;
        let (stack, channel) = (Some(self.stack.to_string()), Some(self.name.to_string()));
        let header = Header::Fork(Box::new(ForkHeader { stack, channel }));
        self.cursor.note_send();
        let message = message.with_header(ProtId::FORK, header);
        self.main.send_flagged(message, &self.route, &self.cursor).await
    }

    /// Subscribes to the messages that are delivered from now on, including this member's own
    /// multicasts.
    #[must_use]
    pub fn subscribe(&self) -> ForkMessages {
        let inbox = Routes::subscribe(self.main.shared(), self.route.clone());
        ForkMessages { reader: Reader::new(inbox), _main: self.main.clone() }
    }
}

/// A [`Stream`](futures_core::Stream) of the messages of a fork channel. Created by
/// [`ForkChannel::subscribe`].
///
/// Its messages are consumed, and it ends, as described for a
/// [`Subscription`](crate::topic::Subscription). The stream continues after a [`Gap`].
#[derive(Debug)]
pub struct ForkMessages {
    reader: Reader,
    _main: Channel,
}

impl ForkMessages {
    /// Consumes the last message, without waiting for the next poll.
    pub fn ack(&mut self) {
        self.reader.ack();
    }

    /// Reports that the application failed to process the last message.
    pub fn fail(&mut self) {
        self.reader.fail();
    }

    /// Keeps the last message unconsumed until the receipt is used.
    pub fn defer(&mut self) -> Receipt {
        self.reader.defer()
    }

    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Message, Gap>>> {
        self.reader.poll_next(cx, |reader| {
            loop {
                match reader.take()? {
                    Delivery::Message(message) => return Some(Ok(message)),
                    Delivery::Other(item) => {
                        if let Some(gap) = item.into_gap() {
                            return Some(Err(gap));
                        }
                    }
                }
            }
        })
    }
}

stream!([] ForkMessages => Result<Message, Gap>, reader: PendingRead);
