//! Packets: the content of one datagram or one TCP frame.

use crate::address_codec::{decode_addr, encode_addr};
use crate::error::{DecodeError, DecodeErrorKind};
use crate::message_codec::{Addresses, decode_messages};
use crate::primitive::WriteExt;
use crate::{Address, Context, Counter, Decode, Decoded, Encode, Message, Reader, Version, Writer};
use alloc::vec::Vec;
use bytes::Bytes;

/// A packet: one message, or a list of messages from one sender to one destination.
#[derive(Clone, Debug, PartialEq)]
pub struct Frame {
    /// The sender's version.
    pub version: Version,
    /// Whether the packet is addressed to the whole group.
    pub multicast: bool,
    /// The message or messages in the packet.
    pub body: FrameBody,
}

/// The content of a [`Frame`].
#[derive(Clone, Debug, PartialEq)]
pub enum FrameBody {
    /// A single message.
    Single(Message),
    /// A list of messages (a JGroups message batch).
    List {
        /// The destination of all messages, or `None` for the group.
        dest: Option<Address>,
        /// The source of every message that does not specify its own.
        src: Option<Address>,
        /// Cluster name.
        cluster: Option<Bytes>,
        /// The messages, with `dest` and `src` filled in.
        messages: Vec<Message>,
    },
}

pub(crate) const LIST: u8 = 1;
pub(crate) const MULTICAST: u8 = 2;

impl Frame {
    /// Decodes a packet that occupies all of `bytes`.
    ///
    /// The version is checked first, and an incompatible packet is not parsed further. Payloads are
    /// slices of `bytes`.
    pub fn decode(bytes: Bytes) -> Decoded<Frame> {
        Self::decode_in(Context::default(), bytes)
    }

    /// Like [`Frame::decode`], for the wire format that `context` selects.
    pub fn decode_in(context: Context, bytes: Bytes) -> Decoded<Frame> {
        Self::decode_omitting(None, &mut Reader::new(bytes).with_context(context))
    }

    /// Like [`Frame::decode_in`], for a member of the cluster whose
    /// [encoded](crate::header::TpHeader::cluster_bytes) name is `cluster`.
    ///
    /// If the last header of a message is a transport header that names this cluster and is not a
    /// probe, it is omitted. It tells the member nothing, and storing it may need an allocation.
    ///
    /// An error comes with `bytes`, for [`Frame::recover`].
    #[inline]
    pub fn decode_for(
        context: Context,
        cluster: &[u8],
        bytes: Bytes,
    ) -> Result<Frame, (DecodeError, Bytes)> {
        let mut r = Reader::new(bytes).with_context(context);
        Self::decode_omitting(Some(cluster), &mut r).map_err(|error| (error, r.input().clone()))
    }

    #[inline(always)] // Saves a copy of the frame.
    fn decode_omitting(omitted: Option<&[u8]>, r: &mut Reader) -> Decoded<Frame> {
        let context = r.context();
        let version = Version::decode(r)?;
        if !context.accepts(version) {
            return Err(r.error("packet", DecodeErrorKind::Version(version.0)));
        }
        let flags = r.u8("packet flags")?;
        let body = if flags & LIST == 0 {
            let type_id = r.i16("message type")?;
            FrameBody::Single(Message::decode_last(type_id, omitted, r)?)
        } else {
            let dest = decode_addr(r)?;
            let src = decode_addr(r)?;
            let cluster = r.astr("cluster name")?;
            let n = r.i32("message list")?;
            let messages = decode_messages(n, dest.as_ref(), src.as_ref(), omitted, r)?;
            FrameBody::List { dest, src, cluster, messages }
        };
        if !is_padding(&r.input()[r.input().len() - r.remaining()..]) {
            r.finish("packet")?;
        }
        Ok(Frame { version, multicast: flags & MULTICAST != 0, body })
    }

    /// Returns the messages in the packet.
    #[must_use]
    pub fn messages(&self) -> &[Message] {
        match &self.body {
            FrameBody::Single(message) => core::slice::from_ref(message),
            FrameBody::List { messages, .. } => messages,
        }
    }
}

/// Matches `TP.writeMessage` and `Util.writeMessageList`.
///
/// | bytes | field |
/// |-------|-------|
/// | 2 | version |
/// | 1 | flags: 1 list, 2 multicast |
/// | single | i16 type id, message |
/// | list | addr dest, addr src, astr cluster, i32 count; each i16 type id, message |
///
/// A decoder also accepts any number of trailing zero bytes, as padding.
impl Encode for Frame {
    fn encode(&self, w: &mut impl Writer) {
        match &self.body {
            FrameBody::Single(message) => {
                encode_start(self.version, self.multicast, false, w);
                message.encode(w);
            }
            FrameBody::List { dest, src, cluster, messages } => {
                let list = FrameWriter {
                    version: self.version,
                    multicast: self.multicast,
                    dest: dest.as_ref(),
                    src: src.as_ref(),
                    cluster: cluster.as_deref(),
                    header_cluster: None,
                };
                list.encode_list(messages, w);
            }
        }
    }
}

/// Returns whether the bytes that follow the last message of a packet are padding.
pub(crate) fn is_padding(rest: &[u8]) -> bool {
    // Unlike `all`, this has no branch per byte, so the compiler vectorizes it.
    rest.iter().fold(0, |bits, byte| bits | byte) == 0
}

fn encode_start(version: Version, multicast: bool, list: bool, w: &mut impl Writer) {
    version.encode(w);
    w.u8(if list { LIST } else { 0 } | if multicast { MULTICAST } else { 0 });
}

/// An encoder that writes packets from borrowed messages without building a [`Frame`]. Used on the
/// transport's send path.
#[derive(Clone, Copy, Debug)]
pub struct FrameWriter<'a> {
    /// The version to advertise.
    pub version: Version,
    /// Whether the packet is addressed to the whole group.
    pub multicast: bool,
    /// The destination of all messages, or `None` for the group.
    pub dest: Option<&'a Address>,
    /// The sender of the messages.
    pub src: Option<&'a Address>,
    /// Cluster name.
    pub cluster: Option<&'a [u8]>,
    /// The cluster name of the transport header that is added to each message without one.
    header_cluster: Option<&'a [u8]>,
}

impl<'a> FrameWriter<'a> {
    /// Creates a writer for packets from `src` to `dest` (`None` for the group) in `cluster`, with
    /// version [`Version::CURRENT`].
    #[must_use]
    pub fn new(dest: Option<&'a Address>, src: &'a Address, cluster: &'a [u8]) -> Self {
        Self {
            version: Version::CURRENT,
            multicast: dest.is_none(),
            dest,
            src: Some(src),
            cluster: Some(cluster),
            header_cluster: None,
        }
    }

    /// Adds a transport header with the cluster name to each message that has none, as JGroups'
    /// `TP.down` does. The sizes that the writer returns include these headers.
    #[must_use]
    pub fn with_transport_headers(self) -> Self {
        Self { header_cluster: self.cluster, ..self }
    }

    /// Appends a packet with one message, which carries its own addresses.
    pub fn encode_single(&self, message: &Message, w: &mut impl Writer) {
        encode_start(self.version, self.multicast, false, w);
        message.encode_typed(Addresses::Own, self.header_cluster, w);
    }

    /// Appends a packet with a list of messages.
    pub fn encode_list<'m, I>(&self, messages: I, w: &mut impl Writer)
    where
        I: IntoIterator<Item = &'m Message>,
        I::IntoIter: ExactSizeIterator,
    {
        let messages = messages.into_iter();
        self.encode_list_start(messages.len(), w);
        for m in messages {
            self.encode_listed(m, w);
        }
    }

    /// Returns the number of bytes that precede the first message in a list packet.
    #[must_use]
    pub fn list_start_len(&self) -> usize {
        let mut n = Counter::default();
        self.encode_list_start(0, &mut n);
        n.0
    }

    /// Returns the number of bytes that `message` adds to a list packet.
    #[must_use]
    pub fn listed_len(&self, message: &Message) -> usize {
        let mut n = Counter::default();
        self.encode_listed(message, &mut n);
        n.0
    }

    /// Returns the size in bytes of a packet that contains only `message`.
    #[must_use]
    pub fn single_len(&self, message: &Message) -> usize {
        let mut n = Counter::default();
        self.encode_single(message, &mut n);
        n.0
    }

    #[inline]
    fn encode_listed(&self, message: &Message, w: &mut impl Writer) {
        message.encode_typed(Addresses::Listed { src: self.src }, self.header_cluster, w);
    }

    fn encode_list_start(&self, count: usize, w: &mut impl Writer) {
        encode_start(self.version, self.multicast, true, w);
        encode_addr(self.dest, w);
        encode_addr(self.src, w);
        w.astr(self.cluster);
        w.i32(count as i32);
    }
}
