//! The unit in which messages pass between the application and a stack, in both directions.

use crate::wire::Body;
use crate::{Consumed, Message, MessageRun, Uuid, wire};
use alloc::vec::Vec;
use bytes::Bytes;

/// Consecutive messages of one sender.
///
/// The variants are equivalent representations. A [`MessageRun`] is the compact form of plain
/// messages (see [`plain_payload`]), and [`MessageBatch::into_list`] expands it.
#[derive(Debug)]
pub enum MessageBatch {
    /// Individual messages.
    List(MessageList),
    /// Messages that differ only in their payloads.
    Run(MessageRun),
}

/// Individual messages of one sender.
#[derive(Debug)]
pub struct MessageList {
    /// The sender.
    pub from: Uuid,
    /// Whether the messages are multicasts, rather than unicasts.
    pub multicast: bool,
    /// The messages, with their receipts if they were received.
    pub messages: Vec<Message>,
}

impl MessageList {
    /// Returns the report to submit once all messages are consumed.
    #[must_use]
    pub fn consumed(&self) -> Vec<Consumed> {
        let mut out: Vec<Consumed> = Vec::new();
        for m in &self.messages {
            Consumed::one(self.from, m.receipt).add_to(&mut out);
        }
        out
    }
}

impl MessageBatch {
    /// Creates an outgoing batch of one message, as a run if the message is plain.
    #[must_use]
    pub fn outgoing(from: Uuid, mut message: wire::Message) -> Self {
        if let Some((dest, payload)) = plain_payload(&mut message) {
            let payloads = [core::mem::take(payload)].into();
            return Self::Run(MessageRun::sent_to(from, dest, payloads));
        }
        let multicast = message.is_multicast();
        Self::List(MessageList { from, multicast, messages: Vec::from([message.into()]) })
    }

    /// Returns the sender.
    #[must_use]
    pub fn sender(&self) -> Uuid {
        match self {
            Self::List(list) => list.from,
            Self::Run(run) => run.src,
        }
    }

    /// Returns whether the messages are multicasts.
    #[must_use]
    pub fn is_multicast(&self) -> bool {
        match self {
            Self::List(list) => list.multicast,
            Self::Run(run) => run.is_multicast(),
        }
    }

    /// Returns the number of messages.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::List(list) => list.messages.len(),
            Self::Run(run) => run.len(),
        }
    }

    /// Returns whether the batch has no messages.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the total length of all byte payloads.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        match self {
            Self::List(list) => {
                list.messages.iter().filter_map(|m| m.body.as_bytes()).map(|b| b.len() as u64).sum()
            }
            Self::Run(run) => run.cost(0),
        }
    }

    /// Returns the report to submit once all messages are consumed.
    #[must_use]
    pub fn consumed(&self) -> Vec<Consumed> {
        match self {
            Self::List(list) => list.consumed(),
            Self::Run(run) => run.consumed().into_iter().collect(),
        }
    }

    /// Converts a received batch into individual messages.
    #[must_use]
    pub fn into_list(self) -> MessageList {
        match self {
            Self::List(list) => list,
            Self::Run(run) => MessageList {
                from: run.src,
                multicast: run.is_multicast(),
                messages: run.into_batch().take_all(),
            },
        }
    }
}

/// Returns the destination and the payload of a message that can be part of a run: at least one
/// byte to one or all members, without source, flags, hints or headers.
pub fn plain_payload(m: &mut wire::Message) -> Option<(Option<Uuid>, &mut Bytes)> {
    let dest = match m.dest {
        None => None,
        Some(wire::Address::Uuid(member)) => Some(member),
        Some(_) => return None,
    };
    let plain = m.src.is_none() && m.flags.is_empty() && m.hints.is_empty() && m.headers.is_empty();
    match &mut m.body {
        Body::Bytes(Some(payload)) if plain && !payload.is_empty() => Some((dest, payload)),
        _ => None,
    }
}
