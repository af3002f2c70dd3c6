//! The confirmation request with which `send` asks members to acknowledge its earlier messages.
//!
//! A request (`Channel::confirm_delivery`) is an empty message that is sent synchronously. `send`
//! never sends data synchronously, so receivers can tell a request from an empty line by its `RSVP`
//! flag.

use bytes::Bytes;
use rgroups::{Address, Flags, Message};

/// Returns a request that only asks whether `member` receives messages. It bypasses flow control.
pub(crate) fn probe(member: Address) -> Message {
    Message::unicast(member, Bytes::new()).with_flags(Flags::NO_FC)
}

/// Returns whether a received message is a request or a probe rather than data.
pub(crate) fn is_request(message: &Message) -> bool {
    message.flags().contains(Flags::RSVP) && message.bytes().is_some_and(Bytes::is_empty)
}

/// Returns whether a received message is a probe.
pub(crate) fn is_probe(message: &Message) -> bool {
    is_request(message) && message.flags().contains(Flags::NO_FC)
}
