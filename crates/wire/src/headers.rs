//! The headers of one message, kept in insertion order as in JGroups.

use crate::envelope::AckRequest;
use crate::{Extension, Header, ProtId};
use core::mem::discriminant;
use smallvec::SmallVec;

/// The headers of a message: at most one per protocol, and one per kind of [`Extension`].
///
/// Two headers are stored inline, which suffices for a reliability protocol and one more, such as
/// that of an RPC or a synchronous send. Members do not store the transport header: it is added
/// when a packet is [encoded](crate::FrameWriter::with_transport_headers) and omitted when it is
/// [decoded](crate::Frame::decode_for).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Headers {
    list: SmallVec<(ProtId, Header), 2>,
}

impl Headers {
    /// Returns the header of protocol `id`.
    #[must_use]
    #[inline]
    pub fn get(&self, id: ProtId) -> Option<&Header> {
        self.list.iter().find(|(i, _)| *i == id).map(|(_, h)| h)
    }

    /// Returns a mutable reference to the header of protocol `id`.
    #[inline]
    pub fn get_mut(&mut self, id: ProtId) -> Option<&mut Header> {
        self.list.iter_mut().find(|(i, _)| *i == id).map(|(_, h)| h)
    }

    /// Adds a header. An existing header of the same protocol, or an envelope of the same kind, is
    /// replaced in place.
    #[inline]
    pub fn put(&mut self, id: ProtId, header: Header) {
        match self.position_of(id, &header) {
            Some(at) => self.list[at].1 = header,
            None => self.list.push((id, header)),
        }
    }

    /// Adds a header unless [`put`](Self::put) would replace one.
    #[inline(always)] // Saves a copy of the header.
    pub fn put_if_absent(&mut self, id: ProtId, header: Header) {
        if self.position_of(id, &header).is_none() {
            self.list.push((id, header));
        }
    }

    #[inline]
    fn position_of(&self, id: ProtId, header: &Header) -> Option<usize> {
        let is_same_kind = |other: &Header| match (header, other) {
            (Header::Envelope(a), Header::Envelope(b)) => discriminant(a) == discriminant(b),
            _ => true,
        };
        self.list.iter().position(|(i, other)| *i == id && is_same_kind(other))
    }

    /// Adds an envelope with `extension`, replacing one of the same kind.
    #[inline]
    pub fn put_extension(&mut self, extension: Extension) {
        self.put(ProtId::ENVELOPE, Header::Envelope(extension));
    }

    /// Returns the extensions in insertion order.
    #[inline]
    pub fn extensions(&self) -> impl Iterator<Item = &Extension> {
        self.list.iter().filter_map(|(_, header)| match header {
            Header::Envelope(extension) => Some(extension),
            _ => None,
        })
    }

    /// Returns the first extension whose [owner](crate::envelope::Kind::owner) is `owner`.
    #[must_use]
    #[inline]
    pub fn extension_of(&self, owner: ProtId) -> Option<&Extension> {
        self.extensions().find(|extension| extension.kind().owner == owner)
    }

    /// Returns the request of a synchronous message from an rgroups member.
    #[must_use]
    #[inline]
    pub fn ack_request(&self) -> Option<AckRequest> {
        self.extensions().find_map(|extension| match extension {
            Extension::AckRequest(request) => Some(*request),
            _ => None,
        })
    }

    /// Like [`iter`](Self::iter), but lists an envelope under the protocol that owns its extension.
    pub fn by_owner(&self) -> impl Iterator<Item = (ProtId, &Header)> {
        self.iter().map(|(id, header)| match header {
            Header::Envelope(extension) => (extension.kind().owner, header),
            _ => (id, header),
        })
    }

    /// Removes the header of protocol `id`.
    #[inline]
    pub fn remove(&mut self, id: ProtId) -> Option<Header> {
        let at = self.list.iter().position(|(i, _)| *i == id)?;
        Some(self.list.remove(at).1)
    }

    /// Moves the header of protocol `a` to `b`, and that of `b` to `a`.
    pub fn exchange_ids(&mut self, a: ProtId, b: ProtId) {
        for (id, _) in self.list.iter_mut().filter(|(id, _)| *id == a || *id == b) {
            *id = if *id == a { b } else { a };
        }
    }

    /// Returns the headers in insertion order.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = (ProtId, &Header)> {
        self.list.iter().map(|(i, h)| (*i, h))
    }

    /// Returns the number of headers.
    #[must_use]
    #[inline]
    pub fn len(&self) -> usize {
        self.list.len()
    }

    /// Returns whether there are no headers.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Removes all headers.
    pub fn clear(&mut self) {
        self.list.clear();
    }
}
