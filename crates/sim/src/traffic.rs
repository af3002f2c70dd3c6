//! Counts the messages and bytes that nodes send, by kind.
//!
//! A multicast datagram counts once regardless of the number of receivers, which reflects the cost
//! to its sender.

use crate::message_counter::label;
use bytes::Bytes;
use rgroups_core::wire::Frame;
use std::collections::BTreeMap;

/// A message count and a byte count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficCount {
    /// Number of messages.
    pub messages: u64,
    /// Packet bytes. A packet's size is divided equally among its messages.
    pub bytes: u64,
}

impl TrafficCount {
    fn add(&mut self, other: TrafficCount) {
        self.messages += other.messages;
        self.bytes += other.bytes;
    }
}

/// Sent traffic by message kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    kinds: BTreeMap<String, TrafficCount>,
}

impl Traffic {
    /// Counts a sent packet.
    pub(crate) fn packet(&mut self, packet: &Bytes) {
        let length = packet.len() as u64;
        let Ok(frame) = Frame::decode(packet.clone()) else { return };
        let messages = frame.messages();
        let part = length / (messages.len() as u64).max(1);
        for m in messages {
            self.kinds.entry(label(m)).or_default().add(TrafficCount { messages: 1, bytes: part });
        }
    }

    /// Returns the amount for each label, such as `GMS VIEW`.
    pub fn kinds(&self) -> impl Iterator<Item = (&str, TrafficCount)> {
        self.kinds.iter().map(|(kind, a)| (kind.as_str(), *a))
    }

    /// Returns the sum over all kinds.
    #[must_use]
    pub fn total(&self) -> TrafficCount {
        let mut total = TrafficCount::default();
        self.kinds.values().for_each(|a| total.add(*a));
        total
    }
}
