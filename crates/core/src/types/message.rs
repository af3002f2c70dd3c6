//! A message inside a stack: what travels, plus who waits for it.

use crate::types::send::SyncRequest;
use crate::types::token::{Receipt, SendToken};
use crate::wire::header::{CorrelatorKind, NakAckHeader};
use crate::wire::{Header, ProtId};
use crate::{Uuid, wire};
use alloc::boxed::Box;
use core::ops::{Deref, DerefMut};

/// A [`wire::Message`] with its token and synchronous request (down) and receipt (up). A clone owes
/// nobody: it carries none of them.
#[derive(Debug, Default)]
pub struct Message {
    /// What travels.
    pub wire: wire::Message,
    /// Down: who waits for it.
    pub token: Option<SendToken>,
    /// Up: what its consumption returns.
    pub receipt: Receipt,
    /// Down, from the entry layer to RSVP: somebody waits for acknowledgements.
    pub sync: Option<Box<SyncRequest>>,
    /// Down: the position among the application's sends, see [`crate::stack::queued`]. Fragments and
    /// clones share it; 0 for messages of protocols.
    pub serial: u64,
    /// Up: where it stands in total order.
    pub ordered: Option<Box<Ordered>>,
}

/// The two numbers of a message in total order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ordered {
    /// The sequencer.
    pub by: Uuid,
    /// The number of its multicast in which the message came.
    pub number: i64,
    /// The sender's own number, which stays the same if the message is ordered once more.
    pub own: i64,
}

impl Message {
    /// Whose multicast this is, of those that `src` has sent, and under which number; `None` if it has none.
    #[must_use]
    pub fn numbered(&self, src: Uuid) -> Option<(Uuid, i64)> {
        match &self.ordered {
            Some(ordered) => Some((ordered.by, ordered.number)),
            None => multicast_number(self).map(|n| (src, n)),
        }
    }
}

impl Clone for Message {
    fn clone(&self) -> Self {
        Self { serial: self.serial, ..self.wire.clone().into() }
    }
}

impl From<wire::Message> for Message {
    fn from(wire: wire::Message) -> Self {
        Self { wire, ..Self::default() }
    }
}

impl Deref for Message {
    type Target = wire::Message;
    fn deref(&self) -> &wire::Message {
        &self.wire
    }
}

impl DerefMut for Message {
    fn deref_mut(&mut self) -> &mut wire::Message {
        &mut self.wire
    }
}

/// The protocols that number multicasts.
pub(crate) const NUMBERING: [ProtId; 2] = [ProtId::NAKACK2, ProtId::NAKACK4];

/// The number that its sender gave a multicast; of one that was put together from fragments, that of
/// the fragment which completed it. None if it was sent without.
#[must_use]
pub fn multicast_number(m: &wire::Message) -> Option<i64> {
    NUMBERING.iter().find_map(|id| match m.headers.get(*id)? {
        Header::NakAck(NakAckHeader::Msg(n)) => Some(*n),
        _ => None,
    })
}

/// Whether it is the request of a call.
pub(crate) fn is_rpc_request(m: &Message) -> bool {
    matches!(
        m.headers.get(ProtId::REQUEST_CORRELATOR),
        Some(Header::Correlator(h))
            if h.kind == CorrelatorKind::Request && h.correlator == ProtId::REQUEST_CORRELATOR.0
    )
}
