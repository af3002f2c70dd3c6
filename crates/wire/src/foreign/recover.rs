//! Decodes packets and nested messages that contain foreign classes.
//!
//! Every message of a list has a transport header with the cluster's name, which serves as its
//! *anchor*. Anchors are used only if there are exactly as many as messages, so the content of an
//! object cannot pose as another message.

use super::headers::{Resemblance, infer, resemblance};
use super::{Class, Decoders, OpaquePayload};
use crate::address_codec::decode_addr;
use crate::frame::{LIST, MULTICAST};
use crate::header::{TpHeader, class};
use crate::message_codec::{
    Container, FIRST_USER_TYPE, MAX_HEADERS, MIN_LISTED_LEN, Position, SRC,
};
use crate::{
    Address, Body, Decode, DecodeError, DecodeErrorKind, Decoded, Frame, FrameBody, Header,
    Headers, Message, ProtId, Reader, Uuid, Version, Writer,
};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;

/// The result of [`Frame::recover`].
#[derive(Clone, Debug, PartialEq)]
pub struct Recovered {
    /// The packet.
    pub frame: Frame,
    /// Set if the list ends early, because the end of an instance of this class is ambiguous. The
    /// last message is skipped, and the missing ones must be retransmitted.
    pub truncated_by: Option<Class>,
}

/// Input that can be neither decoded nor skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// Where decoding stopped.
    pub error: DecodeError,
    /// The sender and the class, if a foreign class is the cause. A retransmission would fail too.
    pub cause: Option<(Uuid, Class)>,
}

impl From<DecodeError> for Unreadable {
    fn from(error: DecodeError) -> Self {
        Self { error, cause: None }
    }
}

/// The protocol ids and classes of recent headers without a decoder, which help to find the starts of
/// later messages.
#[derive(Debug, Default)]
pub struct SeenHeaders(VecDeque<(ProtId, i16)>);

impl SeenHeaders {
    const CAPACITY: usize = 32;

    fn insert(&mut self, header: (ProtId, i16)) {
        if !self.0.contains(&header) {
            self.0.push_front(header);
            self.0.truncate(Self::CAPACITY);
        }
    }
}

impl Frame {
    /// Decodes a packet for which [`Frame::decode`] has returned a
    /// [foreign](DecodeError::is_foreign) error. The messages that must be skipped have an
    /// [unknown class](Message::unknown_class).
    pub fn recover(
        packet: Bytes,
        decoders: Decoders,
        seen: &mut SeenHeaders,
    ) -> Result<Recovered, Unreadable> {
        let mut recovery = Recovery::new(packet, decoders, seen);
        recovery.frame().map_err(|error| recovery.unreadable(error))
    }
}

impl Message {
    /// Decodes a message that was fragmented, compressed, encrypted or wrapped, and handles foreign
    /// classes as [`Frame::recover`] does. Without `type_id`, `bytes` start with the type.
    pub fn decode_nested(
        type_id: Option<i16>,
        bytes: Bytes,
        decoders: Decoders,
    ) -> Result<Self, Unreadable> {
        let mut r = Reader::new(bytes);
        let type_id = match type_id {
            Some(type_id) => type_id,
            None => r.i16("message type")?,
        };
        let start = r.position();
        match Message::decode_untyped(type_id, &mut r) {
            Ok(message) => {
                r.finish("message")?;
                Ok(message)
            }
            Err(error) if error.is_foreign() => {
                let mut seen = SeenHeaders::default();
                let mut recovery = Recovery::new(r.input().slice(start..), decoders, &mut seen);
                recovery.single(type_id).map_err(|error| recovery.unreadable(error))
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// The evidence that a message starts at some position, weakest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// It has a header that may be foreign. Many sequences of numbers pass for that.
    UnknownHeader,
    /// All its headers decode, and the anchor is one of them.
    KnownHeaders,
    /// It has one of the [`SeenHeaders`].
    SeenHeader,
}

/// The forms of a message in a list, rarest first. They decide between equal [`Evidence`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Form {
    /// A user-defined type, or a source other than that of the list.
    Rare,
    Ordinary,
}

struct Recovery<'a> {
    seen: &'a mut SeenHeaders,
    r: Reader,
    /// The sender of the current message.
    src: Option<Uuid>,
    /// The number of messages after the current one.
    following: usize,
    /// The transport header of the list's messages, up to the end of the cluster name.
    anchor: Vec<u8>,
    /// The offsets of all occurrences of `anchor`. They are searched at the first use.
    anchors: Option<Vec<usize>>,
    truncated_by: Option<Class>,
}

impl<'a> Recovery<'a> {
    fn new(input: Bytes, decoders: Decoders, seen: &'a mut SeenHeaders) -> Self {
        let r = Reader::new(input).with_decoders(decoders);
        Self {
            seen,
            r,
            src: None,
            following: 0,
            anchor: Vec::new(),
            anchors: None,
            truncated_by: None,
        }
    }

    fn unreadable(&self, error: DecodeError) -> Unreadable {
        Unreadable { error, cause: self.src.zip(self.r.last_class()) }
    }

    fn frame(&mut self) -> Decoded<Recovered> {
        let version = Version::decode(&mut self.r)?;
        let flags = self.r.u8("packet flags")?;
        let body = if flags & LIST == 0 {
            let type_id = self.r.i16("message type")?;
            FrameBody::Single(self.single(type_id)?)
        } else {
            self.list()?
        };
        let frame = Frame { version, multicast: flags & MULTICAST != 0, body };
        Ok(Recovered { frame, truncated_by: self.truncated_by.take() })
    }

    fn single(&mut self, type_id: i16) -> Decoded<Message> {
        let message = self.message(type_id, Container::ALONE)?;
        self.r.finish("message")?;
        Ok(message)
    }

    fn list(&mut self) -> Decoded<FrameBody> {
        const FIELD: &str = "message list";
        let dest = decode_addr(&mut self.r)?;
        let src = decode_addr(&mut self.r)?;
        let cluster = self.r.astr("cluster name")?;
        let count = self.r.i32(FIELD)?;
        self.following = self.r.count(count.into(), MIN_LISTED_LEN, FIELD)?;
        self.r.claim_messages(self.following, FIELD)?;
        self.anchor.i16(ProtId::TP.0);
        self.anchor.i16(class::TP);
        TpHeader::encode_ordinary(cluster.as_deref().unwrap_or_default(), &mut self.anchor);
        // The last byte is different in a round-trip probe.
        self.anchor.pop();

        let container = Container {
            dest: dest.as_ref(),
            src: src.as_ref(),
            position: Position::Listed,
            cluster: cluster.as_deref(),
        };
        let mut messages: Vec<Message> = Vec::new();
        while self.following > 0 && self.truncated_by.is_none() {
            self.following -= 1;
            let type_id = self.r.i16("message type")?;
            match (self.message(type_id, container), messages.last().map(|m| &m.body)) {
                (Ok(message), _) => messages.push(message),
                // The start of this message was inferred, and may be wrong.
                (Err(_), Some(Body::Opaque(previous))) => {
                    self.truncated_by = Some(previous.class.clone());
                    self.r.rest();
                }
                (Err(error), _) => return Err(error),
            }
        }
        self.r.finish("packet")?;
        Ok(FrameBody::List { dest, src, cluster, messages })
    }

    fn message(&mut self, type_id: i16, container: Container<'_>) -> Decoded<Message> {
        let (dest, src, flags) = container.decode_start(&mut self.r)?;
        self.src = src.as_ref().and_then(Address::uuid).or(self.src);
        let own = Container { dest: dest.as_ref(), src: src.as_ref(), ..container };
        let headers = self.headers(type_id, own)?;
        let body = self.payload(type_id, own)?;
        Ok(Message { dest, src, flags, headers, body, ..Message::default() })
    }

    fn headers(&mut self, type_id: i16, message: Container<'_>) -> Decoded<Headers> {
        let start = self.r.position();
        let error = match Headers::decode_for(message.cluster, &mut self.r) {
            Err(error) if error.is_foreign() => error,
            result => return result,
        };
        let class = self.r.last_class();
        self.r.seek(start);
        let count = self.r.i16("number of headers")?;
        let inferred = if message.position == Position::Listed {
            let anchor = self.next_anchor(self.following + 1).ok_or(error)?;
            infer(count, anchor, &|r| r.position() > anchor, &mut self.r)
        } else {
            let limit = self.r.input().len();
            infer(count, limit, &|r| is_last_payload(type_id, r), &mut self.r)
        };
        self.r.set_last_class(class);
        let mut headers = Headers::default();
        for (prot, header) in inferred.ok_or(error)? {
            // Only the first of these headers has a certain start.
            if error.kind == DecodeErrorKind::UnknownHeader(header.magic(prot)) {
                self.seen.insert((prot, header.magic(prot)));
            }
            headers.put_if_absent(prot, header);
        }
        Ok(headers)
    }

    fn payload(&mut self, type_id: i16, message: Container<'_>) -> Decoded<Body> {
        let start = self.r.position();
        let error = match Body::decode_payload(type_id, message, &mut self.r) {
            Err(error) if error.is_foreign() => error,
            result => return result,
        };
        let class = self.r.last_class().ok_or(error)?;
        let input_end = self.r.input().len();
        let end = match self.following {
            0 => Some(input_end),
            _ => self.find_next_message(),
        };
        self.r.set_last_class(Some(class.clone()));
        // An ambiguous payload takes the rest, so that its sender gets back no less credit than it paid.
        self.r.seek(end.unwrap_or(input_end));
        let bytes = self.r.read_since(start);
        if end.is_none() {
            self.truncated_by = Some(class.clone());
        } else if type_id >= FIRST_USER_TYPE {
            return Ok(Body::User(type_id, bytes));
        }
        Ok(Body::Opaque(Box::new(OpaquePayload { type_id, class, bytes })))
    }

    /// Returns the offset of the next anchor, if exactly `expected` are unread.
    fn next_anchor(&mut self, expected: usize) -> Option<usize> {
        let anchors = self.anchors.get_or_insert_with(|| {
            memchr::memmem::find_iter(self.r.input(), &self.anchor).collect()
        });
        let unread = &anchors[anchors.partition_point(|at| *at < self.r.position())..];
        unread.first().copied().filter(|_| unread.len() == expected)
    }

    /// Returns the start of the next message, unless it is ambiguous.
    fn find_next_message(&mut self) -> Option<usize> {
        let anchor = self.next_anchor(self.following)?;
        let mut best = None;
        let mut is_ambiguous = false;
        for start in self.r.position()..anchor {
            let Some(form) = message_form(&self.r.input()[start..]) else { continue };
            self.r.seek(start);
            let evidence = evidence(anchor, self.seen, &mut self.r);
            self.r.charge(self.r.position() - start, "message").ok()?;
            let Some(evidence) = evidence else { continue };
            // Weak evidence counts only if there is no other candidate at all.
            let rank = (evidence, (evidence > Evidence::UnknownHeader).then_some(form));
            let best_rank = best.map(|(rank, _)| rank);
            if Some(rank) >= best_rank {
                is_ambiguous = best_rank == Some(rank);
                best = Some((rank, start));
            }
        }
        best.filter(|_| !is_ambiguous).map(|(_, start)| start)
    }
}

/// Returns the form of the message that `bytes` may start with.
fn message_form(bytes: &[u8]) -> Option<Form> {
    let &[t0, t1, leading, _, _, n0, n1] = bytes.first_chunk()?;
    let has_headers = (1..=MAX_HEADERS).contains(&i16::from_be_bytes([n0, n1]));
    match (i16::from_be_bytes([t0, t1]), leading) {
        (0..=7, 0) if has_headers => Some(Form::Ordinary),
        (0..=7, SRC) => Some(Form::Rare),
        (FIRST_USER_TYPE.., 0) if has_headers => Some(Form::Rare),
        _ => None,
    }
}

/// Returns the evidence that the message with `anchor` starts at the position of `r`.
fn evidence(anchor: usize, seen: &SeenHeaders, r: &mut Reader) -> Option<Evidence> {
    r.i16("message type").ok()?;
    let has_source = r.unread().first() == Some(&SRC);
    let (_, src, _) = Container::ALONE.decode_start(r).ok()?;
    // JGroups never writes a null source. A number that ends in 2 often resembles one.
    if has_source && src.is_none() {
        return None;
    }
    let count = r.i16("number of headers").ok().filter(|count| *count <= MAX_HEADERS)?;
    for remaining in (0..count).rev() {
        if r.position() >= anchor {
            return (r.position() == anchor).then_some(Evidence::KnownHeaders);
        }
        let may_be_foreign = resemblance(r) == Resemblance::Foreign;
        let prot = ProtId(r.i16("protocol id").ok()?);
        let magic = r.i16("header class").ok()?;
        let Err(error) = Header::decode(prot, magic, r) else { continue };
        if error.kind != DecodeErrorKind::UnknownHeader(magic) || remaining == 0 {
            return None;
        }
        if seen.0.contains(&(prot, magic)) {
            return Some(Evidence::SeenHeader);
        }
        return may_be_foreign.then_some(Evidence::UnknownHeader);
    }
    None
}

/// Returns whether the rest of `r` can be a payload of type `type_id`.
fn is_last_payload(type_id: i16, r: &mut Reader) -> bool {
    // A failed attempt must not use up the reader's limits, other than by its work.
    let mut attempt = r.clone().with_decoders(&[]);
    let result = Body::decode_payload(type_id, Container::ALONE, &mut attempt);
    let is_payload = match result {
        Ok(_) => attempt.remaining() == 0,
        // The payload starts with the presence byte of an object, or with a count.
        Err(error) => error.is_foreign() && matches!(r.unread(), [0 | 1, ..]),
    };
    r.charge(attempt.position() - r.position(), "payload").is_ok() && is_payload
}
