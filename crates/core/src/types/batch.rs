//! Batches of received messages. The messages of a batch have the same sender and the same class:
//! multicast or unicast, and regular or out of band.
//!
//! A layer is called for a batch that contains its header. A layer that drops a message must
//! consume its [receipt](crate::Receipt), or the sender loses credit.

use crate::wire::envelope::Role;
use crate::wire::{Extension, Header, ProtId};
use crate::{Message, Uuid};
use alloc::vec::Vec;

/// A bit set of protocol ids, recording which layers have a header in a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProtIdSet(u128);

impl ProtIdSet {
    /// Returns the set of one protocol. Ids outside `0..=126` share one bit.
    #[must_use]
    pub fn of(id: ProtId) -> ProtIdSet {
        let bit = u32::try_from(id.0).unwrap_or(127).min(127);
        ProtIdSet(1 << bit)
    }

    /// Adds the protocols that must see `m`.
    #[inline]
    fn add_headers_of(&mut self, m: &Message) {
        for (id, header) in m.headers.iter() {
            match header {
                Header::Envelope(extension) => self.add_owner_of(extension),
                // Every discovery layer registers the id of PING.
                Header::Ping(_) => self.0 |= Self::of(id).0 | Self::of(ProtId::PING).0,
                _ => self.add(Self::of(id)),
            }
        }
    }

    fn add_owner_of(&mut self, extension: &Extension) {
        let kind = extension.kind();
        self.add(Self::of(kind.owner));
        if kind.role == Role::Control {
            // No layer has this id, so the stack drops the message if its owner passes it on.
            self.add(Self::of(ProtId::ENVELOPE));
        }
    }

    /// Returns a set that contains every id that is not in `ids`. It has the shared bit in any case.
    pub(crate) fn all_except(ids: &[ProtId]) -> ProtIdSet {
        let excluded = ids.iter().fold(0, |all, id| all | Self::of(*id).0);
        ProtIdSet(!excluded | 1 << 127)
    }

    /// Adds the ids of `other`.
    pub fn add(&mut self, other: ProtIdSet) {
        self.0 |= other.0;
    }

    /// Returns whether the two sets intersect.
    #[must_use]
    pub fn intersects(self, other: ProtIdSet) -> bool {
        self.0 & other.0 != 0
    }
}

/// Messages travelling up the stack.
///
/// Adding a message always updates the set of header ids. Removing one may leave a stale id in the
/// set, which only causes an unnecessary call of that layer.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The sender of all messages.
    pub src: Uuid,
    /// Whether the messages are multicasts.
    pub multicast: bool,
    /// Whether the messages are out of band.
    pub oob: bool,
    messages: Vec<Message>,
    header_ids: ProtIdSet,
}

impl Batch {
    /// Creates an empty batch.
    #[must_use]
    pub fn new(src: Uuid, multicast: bool, oob: bool) -> Self {
        Self { src, multicast, oob, messages: Vec::new(), header_ids: ProtIdSet::default() }
    }

    /// Creates a batch of one message, whose destination and flags determine the class.
    #[must_use]
    pub fn of(src: Uuid, m: Message) -> Self {
        // Allocate exactly one slot. A push would reserve four, and many such batches can be
        // queued.
        Self::with_first(src, m, Vec::with_capacity(1))
    }

    /// Like [`Batch::of`], but stores the messages in the empty list `storage`.
    #[must_use]
    #[inline]
    pub(crate) fn with_first(src: Uuid, m: Message, storage: Vec<Message>) -> Self {
        let mut b = Self::new(src, m.is_multicast(), m.has(crate::wire::Flags::OOB));
        b.messages = storage;
        b.push(m);
        b
    }

    /// Creates an empty batch with the same sender and class.
    #[must_use]
    pub fn like(&self) -> Self {
        Self::new(self.src, self.multicast, self.oob)
    }

    /// Returns whether this batch holds regular multicasts and `m` is one too. The caller ensures
    /// that the sender is the same.
    pub(crate) fn continues(&self, m: &Message) -> bool {
        self.multicast && !self.oob && m.is_multicast() && !m.has(crate::wire::Flags::OOB)
    }

    /// Appends a message.
    #[inline]
    pub fn push(&mut self, m: Message) {
        self.header_ids.add_headers_of(&m);
        self.messages.push(m);
    }

    /// Returns the messages.
    #[must_use]
    pub fn messages(&self) -> &[Message] {
        &self.messages
    }

    /// Returns the messages for modification. Call [`Batch::recompute_header_ids`] after adding headers.
    pub fn messages_mut(&mut self) -> &mut [Message] {
        &mut self.messages
    }

    /// Recomputes the set of header ids.
    pub fn recompute_header_ids(&mut self) {
        self.header_ids = ProtIdSet::default();
        for m in &self.messages {
            self.header_ids.add_headers_of(m);
        }
    }

    /// Returns the protocols that have a header in this batch.
    #[must_use]
    pub fn header_ids(&self) -> ProtIdSet {
        self.header_ids
    }

    /// Returns whether a message may have a header or an extension of the protocol `id`.
    #[inline]
    pub(crate) fn may_have(&self, id: ProtId) -> bool {
        self.header_ids.intersects(ProtIdSet::of(id))
    }

    /// Keeps only the messages for which `keep` returns `true`. Upper layers never see the others,
    /// so the caller must return their credit, as [`Cx::retain`](crate::Cx::retain) does.
    pub(crate) fn retain(&mut self, keep: impl FnMut(&mut Message) -> bool) {
        self.messages.retain_mut(keep);
    }

    /// Takes all messages, leaving the batch empty.
    pub fn take_all(&mut self) -> Vec<Message> {
        self.header_ids = ProtIdSet::default();
        core::mem::take(&mut self.messages)
    }

    /// Replaces the messages and recomputes the set of header ids.
    pub fn replace(&mut self, messages: Vec<Message>) {
        self.messages = messages;
        self.recompute_header_ids();
    }

    /// Returns the number of messages.
    #[must_use]
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    /// Returns whether the batch has no messages.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }
}
