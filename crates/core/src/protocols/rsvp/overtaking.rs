//! Tells apart the failures of messages that arrive out of order.
//!
//! [`consumption`](super::consumption) only counts most messages. One that may overtake a synchronous message,
//! or that was overtaken by one, is *listed* instead: its receipt has an id of its own, which leads to its
//! position among its sender's messages.

use crate::protocols::reliable::{connection_id, sequence_number};
use crate::wire::{Extension, Flags};
use crate::{Message, SyncLevel};
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;

/// The most unconsumed messages that are listed. Further ones are only counted.
const MAX_LISTED: usize = 131_072;

/// The place of a message among those of its sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Position {
    /// Its seqno in the sender's own stream.
    seqno: Option<i64>,
    /// For a unicast, the connection that `seqno` counts in.
    connection: Option<i16>,
    /// The sender's number of a totally ordered multicast.
    ordered: Option<i64>,
    /// The last seqno of the sender's own stream before that multicast.
    last_unordered: Option<i64>,
}

fn last_unordered(m: &Message) -> Option<i64> {
    m.headers.extensions().find_map(|extension| match extension {
        Extension::CoversUnordered { seqno } => Some(*seqno),
        _ => None,
    })
}

/// Returns whether `m` can arrive before a synchronous message that was sent earlier.
#[inline]
pub(super) fn may_overtake(m: &Message) -> bool {
    if m.has(Flags::OOB | Flags::NO_TOTAL_ORDER) {
        return !m.has(Flags::NO_RELIABILITY);
    }
    m.ordered.is_some() && last_unordered(m).is_some()
}

impl Position {
    pub(super) fn of(m: &Message) -> Self {
        let mut position = Self {
            seqno: sequence_number(m),
            connection: if m.is_multicast() { None } else { connection_id(m) },
            ..Self::default()
        };
        if let Some(ordered) = &m.ordered {
            position.ordered = Some(ordered.sender_seqno);
            position.last_unordered = last_unordered(m);
            // Such a message has the extension, unless its sender has never used its own stream.
            if m.headers.ack_request().is_some_and(|r| r.level == SyncLevel::OnDeliver) {
                position.last_unordered.get_or_insert(0);
            }
        }
        position
    }

    /// Returns whether this message was certainly sent after `other`, whose acknowledgement then does not
    /// cover it.
    pub(super) fn follows(&self, other: &Self) -> bool {
        if let (Some(own), Some(others)) = (self.ordered, other.ordered) {
            return own > others;
        }
        match (self.seqno, other.seqno) {
            (Some(own), Some(others)) => self.connection == other.connection && own > others,
            (Some(own), None) => other.last_unordered.is_some_and(|last| own > last),
            (None, Some(others)) => self.last_unordered.is_some_and(|last| last >= others),
            (None, None) => false,
        }
    }
}

/// A message that is listed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Listed {
    /// The segment that counts it.
    pub(super) segment_id: u32,
    pub(super) position: Position,
    /// The id of its send, if that waits for its consumption.
    pub(super) ack_id: Option<u64>,
}

/// The listed messages that are not consumed, by the id in their receipt. These ids are odd, and those of
/// segments are even.
#[derive(Debug, Default)]
pub(super) struct ListedMessages {
    messages: BTreeMap<u32, Listed>,
    last_id: u32,
}

impl ListedMessages {
    /// Lists `m`, whose receipt has the id of its segment, unless there is no room.
    pub(super) fn insert(&mut self, m: &mut Message) -> bool {
        if self.messages.len() >= MAX_LISTED {
            return false;
        }
        self.last_id = self.last_id.wrapping_add(2) | 1;
        let Entry::Vacant(entry) = self.messages.entry(self.last_id) else { return false };
        let segment_id = core::mem::replace(&mut m.receipt.segment_id, self.last_id);
        entry.insert(Listed { segment_id, position: Position::of(m), ack_id: None });
        true
    }

    pub(super) fn get_mut(&mut self, id: u32) -> Option<&mut Listed> {
        self.messages.get_mut(&id)
    }

    #[inline]
    pub(super) fn remove(&mut self, id: u32) -> Option<Listed> {
        if id.is_multiple_of(2) { None } else { self.messages.remove(&id) }
    }
}
