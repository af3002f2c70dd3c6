//! Encoding of messages.
//!
//! The container writes the type id before each message. MPING datagrams and FD_SOCK2 frames omit
//! it.
//!
//! | bytes | field |
//! |-------|-------|
//! | 1 | bit 0: destination present, bit 1: source present |
//! | 2 | flags |
//! | addr | destination, if present |
//! | addr | source, if present |
//! | 2 | number of headers; each i16 protocol id, i16 magic id, body |
//! | … | payload by type, see [`Body`] |
//!
//! Matches `BaseMessage.writeTo` and `writeToNoAddrs`, and `writePayload` of each message class.

use crate::address_codec::{decode_addr, encode_addr};
use crate::error::DecodeErrorKind;
use crate::foreign::Class;
use crate::header::{TpHeader, class};
use crate::primitive::WriteExt;
use crate::{
    Address, Body, Decode, Decoded, Encode, Flags, Header, Headers, Message, Object, ProtId,
    Reader, Writer,
};
use alloc::boxed::Box;
use alloc::vec::Vec;

pub(crate) const DEST: u8 = 1;
pub(crate) const SRC: u8 = 2;

/// Maximum number of headers per message. No stack has this many protocols, and the limit bounds
/// the decoding time for hostile input.
pub(crate) const MAX_HEADERS: i16 = 64;

/// Minimum size of a message in a list, in bytes: type id, leading byte, flags and header count.
pub(crate) const MIN_LISTED_LEN: usize = 7;

/// Typical minimum size of a message in a list, in bytes, including the headers of a reliability
/// protocol and the transport.
const TYPICAL_LISTED_LEN: usize = 48;

/// The lowest type id available for user-defined message types.
pub(crate) const FIRST_USER_TYPE: i16 = 32;

/// Selects the addresses that are encoded with a message.
#[derive(Clone, Copy)]
pub(crate) enum Addresses<'a> {
    /// Destination and source, if present.
    Own,
    /// For a list element: no destination, and the source only if it differs from the list's
    /// source.
    Listed { src: Option<&'a Address> },
}

/// The position of a message within its container.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Position {
    /// The message is last in the input, so a user-defined payload may consume the remaining bytes.
    Last,
    /// The message is a list element: other messages may follow, and it inherits the list's
    /// addresses.
    Listed,
}

/// The addresses and position that a container supplies to its messages.
#[derive(Clone, Copy)]
pub(crate) struct Container<'a> {
    pub(crate) dest: Option<&'a Address>,
    pub(crate) src: Option<&'a Address>,
    pub(crate) position: Position,
    /// The cluster whose ordinary transport header is omitted from the decoded messages.
    pub(crate) cluster: Option<&'a [u8]>,
}

impl Container<'_> {
    /// The container of a message that occupies all of its input.
    pub(crate) const ALONE: Self =
        Container { dest: None, src: None, position: Position::Last, cluster: None };

    /// Reads the destination, source and flags of a message.
    #[inline(always)] // Saves a copy of the addresses.
    pub(crate) fn decode_start(
        self,
        r: &mut Reader,
    ) -> Decoded<(Option<Address>, Option<Address>, Flags)> {
        let leading = r.u8("leading byte")?;
        let flags = Flags::from_bits_retain(r.u16("message flags")?);
        let own_dest = if leading & DEST != 0 { decode_addr(r)? } else { None };
        let own_src = if leading & SRC != 0 { decode_addr(r)? } else { None };
        // Encoders never write a destination inside a list. If one is present, the list's
        // destination takes precedence, so a message cannot claim a different destination than its
        // packet.
        let dest = match self.position {
            Position::Last => own_dest,
            Position::Listed => inherit(self.dest, r)?,
        };
        let src = match own_src {
            Some(src) => Some(src),
            None => inherit(self.src, r)?,
        };
        Ok((dest, src, flags))
    }
}

/// Writes the type id and the message. This form is used in single-message packets and inside
/// fragmented, compressed and forwarded messages.
impl Encode for Message {
    fn encode(&self, w: &mut impl Writer) {
        w.i16(self.body.type_id());
        self.encode_untyped(w);
    }
}

/// Reads a type id and a message. User-defined types (32 and higher) consume the rest of `r`.
impl Decode for Message {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let type_id = r.i16("message type")?;
        Message::decode_untyped(type_id, r)
    }
}

impl Message {
    /// Writes the message without its type id.
    pub fn encode_untyped(&self, w: &mut impl Writer) {
        self.encode_with(Addresses::Own, None, w);
    }

    /// Reads a message of type `type_id`. User-defined types consume the rest of `r`.
    pub fn decode_untyped(type_id: i16, r: &mut Reader) -> Decoded<Self> {
        Self::decode_last(type_id, None, r)
    }

    /// Reads the last message of the input, and omits an ordinary transport header for `cluster`.
    #[inline]
    pub(crate) fn decode_last(
        type_id: i16,
        cluster: Option<&[u8]>,
        r: &mut Reader,
    ) -> Decoded<Self> {
        let container = Container { cluster, ..Container::ALONE };
        Self::decode_in(type_id, container, r)
    }

    /// Writes the message as an element of a list from `src`, with its type id.
    pub fn encode_listed(&self, src: Option<&Address>, w: &mut impl Writer) {
        self.encode_typed(Addresses::Listed { src }, None, w);
    }

    /// Writes the type id and the message, with a transport header for `cluster` if it has none.
    #[inline]
    pub(crate) fn encode_typed(
        &self,
        addresses: Addresses<'_>,
        cluster: Option<&[u8]>,
        w: &mut impl Writer,
    ) {
        w.i16(self.body.type_id());
        self.encode_with(addresses, cluster, w);
    }

    /// Returns the number of bytes that [`encode_listed`](Self::encode_listed) writes. A bundler
    /// sums these sizes to stay below its `max_size`.
    #[must_use]
    pub fn listed_len(&self, src: Option<&Address>) -> usize {
        let mut n = crate::Counter::default();
        self.encode_listed(src, &mut n);
        n.0
    }

    /// Returns the payload length used by flow control and fragmentation (`Message.getLength`).
    ///
    /// This is the byte count for byte payloads, 0 for an empty message, the computed size for
    /// objects, and the sum over all nested messages for composite and batch messages.
    #[must_use]
    #[inline]
    pub fn length(&self) -> usize {
        self.body.length()
    }

    fn encode_with(&self, addresses: Addresses<'_>, cluster: Option<&[u8]>, w: &mut impl Writer) {
        let (dest, src) = match addresses {
            Addresses::Own => (self.dest.as_ref(), self.src.as_ref()),
            Addresses::Listed { src } => (None, self.src.as_ref().filter(|s| Some(*s) != src)),
        };
        let flag = |present, flag| if present { flag } else { 0 };
        w.u8(flag(dest.is_some(), DEST) | flag(src.is_some(), SRC));
        w.u16(self.flags.bits());
        for a in [dest, src].into_iter().flatten() {
            a.encode(w);
        }
        self.headers.encode_for(cluster, w);
        match &self.body {
            Body::Empty => {}
            Body::Bytes(bytes) => w.counted(bytes.as_ref()),
            other => other.encode_payload(self.src.as_ref(), w),
        }
    }

    fn decode_in(type_id: i16, container: Container<'_>, r: &mut Reader) -> Decoded<Self> {
        let (dest, src, flags) = container.decode_start(r)?;
        let headers = Headers::decode_for(container.cluster, r)?;
        let own = Container { dest: dest.as_ref(), src: src.as_ref(), ..container };
        let body = match type_id {
            0 => Body::Bytes(r.counted("payload")?),
            2 => Body::Empty,
            _ => Body::decode_payload(type_id, own, r)?,
        };
        Ok(Message { dest, src, flags, headers, body, ..Message::default() })
    }
}

/// Clones an address inherited from the container and charges the copy to the reader's budget.
#[inline(always)] // Saves a copy of the address.
fn inherit(address: Option<&Address>, r: &mut Reader) -> Decoded<Option<Address>> {
    if let Some(address) = address {
        r.charge(address.clone_cost(), "address")?;
    }
    Ok(address.cloned())
}

/// | bytes | field |
/// |-------|-------|
/// | 2 | number of headers |
/// | each | i16 protocol id, i16 magic id, body |
impl Encode for Headers {
    fn encode(&self, w: &mut impl Writer) {
        self.encode_for(None, w);
    }
}

impl Decode for Headers {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Self::decode_for(None, r)
    }
}

impl Headers {
    /// Writes the headers, followed by a transport header for `cluster` if there is none.
    #[inline]
    fn encode_for(&self, cluster: Option<&[u8]>, w: &mut impl Writer) {
        let added = cluster.filter(|_| self.get(ProtId::TP).is_none());
        w.i16(self.len() as i16 + i16::from(added.is_some()));
        for (prot, header) in self.iter() {
            w.i16(prot.0);
            header.encode(prot, w);
        }
        if let Some(cluster) = added {
            w.i16(ProtId::TP.0);
            w.i16(class::TP);
            TpHeader::encode_ordinary(cluster, w);
        }
    }

    /// Reads the headers, and omits the last if it is an ordinary transport header for `cluster`.
    #[inline]
    pub(crate) fn decode_for(cluster: Option<&[u8]>, r: &mut Reader) -> Decoded<Self> {
        const FIELD: &str = "number of headers";
        let n = r.i16(FIELD)?;
        if !(0..=MAX_HEADERS).contains(&n) {
            return Err(r.error(FIELD, DecodeErrorKind::TooLong(n as u64)));
        }
        // The count is untrusted, so the list grows on demand.
        let mut headers = Headers::default();
        for index in 1..n + 1 {
            let prot = ProtId(r.i16("protocol id")?);
            let magic = r.i16("header class")?;
            if (index, prot, magic) == (n, ProtId::TP, class::TP)
                && cluster.is_some_and(|cluster| TpHeader::skip_ordinary(cluster, r))
            {
                break;
            }
            let header = Header::decode(prot, magic, r)?;
            // Drop duplicates: JGroups keeps both headers, but its lookup only ever finds the
            // first.
            headers.put_if_absent(prot, header);
        }
        Ok(headers)
    }
}

impl Body {
    /// Returns the payload length used by flow control; see [`Message::length`].
    #[must_use]
    #[inline]
    pub fn length(&self) -> usize {
        match self {
            Body::Bytes(Some(bytes)) => bytes.len(),
            Body::Empty => 0,
            other => other.computed_length(),
        }
    }

    #[inline(never)]
    fn computed_length(&self) -> usize {
        match self {
            Body::Empty => 0,
            Body::Bytes(b) | Body::Nio { bytes: b, .. } => b.as_ref().map_or(0, |b| b.len()),
            Body::Object(o) => Object::java_size(o.as_deref()),
            Body::Long(v) => {
                let mut n = crate::Counter::default();
                n.clong(*v);
                n.0
            }
            Body::Composite(messages) | Body::Batch { messages, .. } => {
                messages.iter().map(Message::length).sum()
            }
            Body::Fragment(b) | Body::User(_, b) => b.len(),
            Body::Opaque(payload) => payload.bytes.len(),
        }
    }

    /// Writes the payload of a message from `src`.
    ///
    /// | type | payload |
    /// |------|---------|
    /// | 0 Bytes | i32 length (−1 is null), bytes |
    /// | 1 Nio | 1 byte direct, then as 0 |
    /// | 2 Empty | nothing |
    /// | 3 Object | gen |
    /// | 4 Long | clong |
    /// | 5 Composite | i32 count; each i16 type id, message without the inherited addresses |
    /// | 6 Fragment | i32 length, bytes |
    /// | 7 Batch | i32 count, addr sender; messages as in type 5, inheriting that sender |
    /// | ≥ 32 | user-defined |
    #[inline(never)]
    fn encode_payload(&self, src: Option<&Address>, w: &mut impl Writer) {
        match self {
            Body::Empty => {}
            Body::Bytes(b) => w.counted(b.as_ref()),
            Body::Nio { direct, bytes } => {
                w.bool(*direct);
                w.counted(bytes.as_ref());
            }
            Body::Object(o) => Object::encode_gen(o.as_deref(), w),
            Body::Long(v) => w.clong(*v),
            Body::Composite(messages) => {
                w.i32(messages.len() as i32);
                for m in messages {
                    m.encode_listed(src, w);
                }
            }
            Body::Fragment(b) => w.counted(Some(b)),
            Body::Batch { sender, messages } => {
                w.i32(messages.len() as i32);
                encode_addr(sender.as_ref(), w);
                for m in messages {
                    m.encode_listed(sender.as_ref(), w);
                }
            }
            Body::User(_, b) => w.put_shared(b),
            Body::Opaque(payload) => w.put_shared(&payload.bytes),
        }
    }

    /// Reads a payload. `message` holds the addresses and position of the enclosing message.
    #[inline(never)]
    pub(crate) fn decode_payload(
        type_id: i16,
        message: Container<'_>,
        r: &mut Reader,
    ) -> Decoded<Self> {
        const FIELD: &str = "payload";
        Ok(match type_id {
            0 => Body::Bytes(r.counted(FIELD)?),
            1 => Body::Nio { direct: r.bool(FIELD)?, bytes: r.counted(FIELD)? },
            2 => Body::Empty,
            3 => Body::Object(Object::decode_gen(r)?.map(Box::new)),
            4 => Body::Long(r.clong(FIELD)?),
            5 => {
                let n = r.i32(FIELD)?;
                Body::Composite(decode_messages(n, message.dest, message.src, None, r)?)
            }
            6 => match r.counted(FIELD)? {
                Some(b) => Body::Fragment(b),
                None => return Err(r.error(FIELD, DecodeErrorKind::BadValue)),
            },
            7 => {
                let n = r.i32(FIELD)?;
                let sender = decode_addr(r)?;
                let messages = decode_messages(n, message.dest, sender.as_ref(), None, r)?;
                Body::Batch { sender, messages }
            }
            FIRST_USER_TYPE.. if message.position == Position::Last => {
                Body::User(type_id, r.rest())
            }
            FIRST_USER_TYPE.. => {
                let unknown = DecodeErrorKind::UnknownMessageType(type_id);
                Body::User(type_id, r.foreign_body(Class::MessageType(type_id), FIELD, unknown)?)
            }
            n => {
                return Err(r.error("message type", DecodeErrorKind::BadTag(u32::from(n as u16))));
            }
        })
    }
}

/// Reads `n` messages of a list, a composite message or a batch message, and omits ordinary
/// transport headers for `cluster`.
#[inline(never)]
pub(crate) fn decode_messages(
    n: i32,
    dest: Option<&Address>,
    src: Option<&Address>,
    cluster: Option<&[u8]>,
    r: &mut Reader,
) -> Decoded<Vec<Message>> {
    r.nested("message list", |r| {
        let n = r.count(i64::from(n), MIN_LISTED_LEN, "message list")?;
        r.claim_messages(n, "message list")?;
        // The count is untrusted. Preallocate for the number of typically sized messages that fit
        // in the remaining input, not for the theoretical maximum.
        let mut messages = Vec::with_capacity(n.min(8 + r.remaining() / TYPICAL_LISTED_LEN));
        let container = Container { dest, src, position: Position::Listed, cluster };
        for _ in 0..n {
            let type_id = r.i16("message type")?;
            messages.push(Message::decode_in(type_id, container, r)?);
        }
        Ok(messages)
    })
}
