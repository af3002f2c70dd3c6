//! TCP framing: the handshake, length-prefixed frames and their [slices](SliceHeader), the graceful
//! close marker, and the content of FD_SOCK2 frames.
//!
//! A [`StreamDecoder`] incrementally splits one direction of a connection into items. It never
//! allocates more than it has received, and returns a frame that lies within one chunk as a slice
//! of that chunk. Invalid input is reported at the first byte that reveals it, after which the
//! connection must be closed.

use crate::error::{DecodeError, DecodeErrorKind};
use crate::header::FdSock2Header;
use crate::{
    Address, Body, Context, Decode, Decoded, Encode, Header, IpAddress, Message, ProtId, Reader,
    Version, Writer,
};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};

/// The first bytes of a connection.
pub const COOKIE: &[u8; 4] = b"bela";

/// A frame length that signals that the peer is closing the connection deliberately.
pub const GRACEFUL_CLOSE: i32 = -5;

/// Length of the handshake prefix: cookie, version, address length, and the first address byte,
/// which gives the address family.
const HANDSHAKE_START: usize = 9;

/// The first message from the connecting side. The accepting side sends no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handshake {
    /// The version of the connecting side.
    pub version: Version,
    /// The physical address of the connecting side: the address of its server socket.
    pub peer: IpAddress,
}

/// Matches `TcpConnection.sendLocalAddress`.
///
/// | bytes | field |
/// |-------|-------|
/// | 4 | "bela" |
/// | 2 | version |
/// | 2 | length of the address: 7 for IPv4, 23 for IPv6 |
/// | 7, 23 | IpAddress body |
impl Encode for Handshake {
    fn encode(&self, w: &mut impl Writer) {
        w.put(COOKIE);
        self.version.encode(w);
        w.u16(self.peer.encoded_len() as u16);
        self.peer.encode(w);
    }
}

impl Decode for Handshake {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        const FIELD: &str = "handshake";
        let available = r.remaining().min(HANDSHAKE_START);
        let mut ahead = r.clone();
        check_handshake(r.context(), ahead.take(available, FIELD)?)?;
        r.take(COOKIE.len(), FIELD)?;
        let version = Version::decode(r)?;
        let length = usize::from(r.u16(FIELD)?);
        let mut address = r.child(length, FIELD)?;
        let peer = IpAddress::decode(&mut address)?;
        address.finish(FIELD)?;
        Ok(Handshake { version, peer })
    }
}

/// Validates the received prefix of a handshake. Returns the total handshake length once it is
/// known.
fn check_handshake(context: Context, start: &[u8]) -> Decoded<Option<usize>> {
    let fail = |kind, at| Err(DecodeError { what: "handshake", kind, at });
    if let Some(at) = start.iter().zip(COOKIE).position(|(a, b)| a != b) {
        return fail(DecodeErrorKind::BadTag(u32::from(start[at])), at);
    }
    if let Some(&[high, low]) = start.get(4..6) {
        let version = Version(u16::from_be_bytes([high, low]));
        if !context.accepts(version) {
            return fail(DecodeErrorKind::Version(version.0), 6);
        }
    }
    let length = start.get(6..8).map(|b| usize::from(b[0]) << 8 | usize::from(b[1]));
    if let Some(length) = length
        && length != 7
        && length != 23
    {
        return fail(DecodeErrorKind::TooLong(length as u64), 8);
    }
    match (start.get(8), length) {
        (Some(4), Some(7)) | (Some(16), Some(23)) => Ok(length.map(|n| HANDSHAKE_START - 1 + n)),
        (Some(&n), _) => fail(DecodeErrorKind::BadTag(u32::from(n)), 9),
        (None, _) => Ok(None),
    }
}

/// Appends the length that precedes a frame of `length` bytes.
pub fn encode_frame_length(length: usize, w: &mut impl Writer) {
    w.i32(length as i32);
}

/// Appends the graceful close marker.
pub fn encode_graceful_close(w: &mut impl Writer) {
    w.i32(GRACEFUL_CLOSE);
}

/// The header of a *slice*: a part of a frame's content, after which other frames may follow. It
/// takes the place of a frame length, and only rgroups members can read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SliceHeader {
    /// Below [`SliceHeader::LANES`]. The slices of one lane arrive frame by frame.
    pub lane: u8,
    /// Whether the slice completes its frame.
    pub is_last: bool,
    /// The number of bytes that follow, at least 1.
    pub length: u16,
}

impl SliceHeader {
    /// The number of frames that can be incomplete at a time.
    pub const LANES: u8 = 4;
    /// The first byte of the header in lane 0. It makes the frame length negative.
    const MARKER: u8 = 0x80;

    /// Returns the header that a frame length stands for, if it is one.
    fn from_frame_length(length: i32) -> Option<Self> {
        let [first, flags, high, low] = length.to_be_bytes();
        let lane = first.checked_sub(Self::MARKER)?;
        let length = u16::from_be_bytes([high, low]);
        let is_valid = lane < Self::LANES && flags <= 1 && length > 0;
        is_valid.then_some(Self { lane, is_last: flags == 1, length })
    }
}

/// | bytes | field |
/// |-------|-------|
/// | 1 | 0x80 plus the lane |
/// | 1 | 1 in the last slice of a frame, otherwise 0 |
/// | 2 | length |
impl Encode for SliceHeader {
    fn encode(&self, w: &mut impl Writer) {
        w.put(&[Self::MARKER + self.lane, u8::from(self.is_last)]);
        w.u16(self.length);
    }
}

/// One item decoded from a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamItem {
    /// The handshake of the connecting peer; the first item on the accepting side.
    Handshake(Handshake),
    /// The content of a frame.
    Frame(Bytes),
    /// The peer is closing the connection deliberately. No items follow.
    GracefulClose,
}

/// An incremental decoder for one direction of a connection.
#[derive(Debug)]
pub struct StreamDecoder {
    /// Received chunks that are not yet fully consumed.
    chunks: VecDeque<Bytes>,
    /// The received prefix of an item that spans chunks.
    partial: BytesMut,
    /// The joined slices of the incomplete frame in each lane. Empty until a slice arrives.
    lanes: Vec<BytesMut>,
    state: State,
    max_frame: usize,
    /// The number of bytes consumed so far, used as the offset in errors.
    position: usize,
    context: Context,
}

/// The next element expected in the stream.
#[derive(Clone, Copy, Debug)]
enum State {
    Handshake,
    Length,
    Frame {
        length: usize,
    },
    Slice(SliceHeader),
    /// A graceful close was received. Further input is discarded.
    Closed,
    Failed(DecodeError),
}

impl StreamDecoder {
    /// Creates a decoder for an accepted connection, which starts with a handshake. Frames longer
    /// than `max_frame` bytes are an error.
    #[must_use]
    pub fn acceptor(max_frame: usize) -> Self {
        Self::starting(State::Handshake, max_frame)
    }

    /// Creates a decoder for the inbound direction of an outgoing connection, which has no
    /// handshake. Frames longer than `max_frame` bytes are an error.
    #[must_use]
    pub fn connector(max_frame: usize) -> Self {
        Self::starting(State::Length, max_frame)
    }

    fn starting(state: State, max_frame: usize) -> Self {
        Self {
            chunks: VecDeque::new(),
            partial: BytesMut::new(),
            lanes: Vec::new(),
            state,
            max_frame,
            position: 0,
            context: Context::default(),
        }
    }

    /// Accepts the handshakes of the wire format that `context` selects.
    #[must_use]
    pub fn with_context(self, context: Context) -> Self {
        Self { context, ..self }
    }

    /// Adds received bytes. Call [`next_item`](Self::next_item) until it returns `Ok(None)` before
    /// pushing more, or the input accumulates in the decoder.
    pub fn push(&mut self, chunk: Bytes) {
        match self.state {
            State::Closed | State::Failed(_) => {}
            State::Handshake | State::Length | State::Frame { .. } | State::Slice(_) => {
                if !chunk.is_empty() {
                    self.chunks.push_back(chunk);
                }
            }
        }
    }

    /// Returns whether a part of an item has been received, but not all of it.
    pub fn is_within_item(&self) -> bool {
        matches!(self.state, State::Frame { .. } | State::Slice(_)) || self.buffered() > 0
    }

    /// Returns the number of bytes received but not yet decoded.
    #[must_use]
    pub fn buffered(&self) -> usize {
        let sliced: usize = self.lanes.iter().map(BytesMut::len).sum();
        sliced + self.partial.len() + self.chunks.iter().map(Bytes::len).sum::<usize>()
    }

    /// Returns the next item, or `None` if it is incomplete. After an error, every further call
    /// returns the same error.
    pub fn next_item(&mut self) -> Decoded<Option<StreamItem>> {
        let item = self.step();
        if let Err(e) = item {
            self.state = State::Failed(e);
            self.chunks.clear();
            self.partial = BytesMut::new();
            self.lanes.clear();
        }
        item
    }

    fn step(&mut self) -> Decoded<Option<StreamItem>> {
        loop {
            match self.state {
                State::Handshake => return self.handshake(),
                State::Length => {
                    let Some(length) = self.take(4) else { return Ok(None) };
                    let length = Reader::new(length).i32("frame length")?;
                    if length == GRACEFUL_CLOSE {
                        self.state = State::Closed;
                        self.chunks.clear();
                        return Ok(Some(StreamItem::GracefulClose));
                    }
                    self.state = match SliceHeader::from_frame_length(length) {
                        Some(header) => State::Slice(header),
                        None => State::Frame { length: self.checked_length(length)? },
                    };
                }
                State::Frame { length } => {
                    let Some(frame) = self.take(length) else { return Ok(None) };
                    self.state = State::Length;
                    return Ok(Some(StreamItem::Frame(frame)));
                }
                State::Slice(header) => {
                    let Some(slice) = self.take(header.length.into()) else { return Ok(None) };
                    self.state = State::Length;
                    if let Some(frame) = self.join(header, &slice)? {
                        return Ok(Some(StreamItem::Frame(frame)));
                    }
                }
                State::Failed(e) => return Err(e),
                State::Closed => return Ok(None),
            }
        }
    }

    /// Adds a slice to the frame of its lane, and returns that frame if it is complete.
    #[cold]
    fn join(&mut self, header: SliceHeader, slice: &[u8]) -> Decoded<Option<Bytes>> {
        self.lanes.resize(SliceHeader::LANES.into(), BytesMut::new());
        let frame = &mut self.lanes[usize::from(header.lane)];
        let length = frame.len() + slice.len();
        if length > self.max_frame {
            let kind = DecodeErrorKind::TooLong(length as u64);
            return Err(DecodeError { what: "sliced frame", kind, at: self.position });
        }
        frame.extend_from_slice(slice);
        Ok(header.is_last.then(|| core::mem::take(frame).freeze()))
    }

    fn checked_length(&self, length: i32) -> Decoded<usize> {
        let fail = |kind| Err(DecodeError { what: "frame length", kind, at: self.position });
        match usize::try_from(length) {
            Err(_) | Ok(0) => fail(DecodeErrorKind::BadValue),
            Ok(n) if n > self.max_frame => fail(DecodeErrorKind::TooLong(n as u64)),
            Ok(n) => Ok(n),
        }
    }

    /// Reads the handshake prefix byte by byte, so that an invalid handshake is rejected at the
    /// first wrong byte.
    fn handshake(&mut self) -> Decoded<Option<StreamItem>> {
        let length = loop {
            if let Some(length) = check_handshake(self.context, &self.partial)? {
                break length;
            }
            let seen = self.partial.len();
            if !self.fill(seen + 1) {
                return Ok(None);
            }
        };
        let Some(bytes) = self.take(length) else { return Ok(None) };
        self.state = State::Length;
        let handshake = Handshake::decode(&mut Reader::new(bytes).with_context(self.context))?;
        Ok(Some(StreamItem::Handshake(handshake)))
    }

    /// Consumes the next `n` bytes if they are available, without copying if they lie within one
    /// chunk.
    fn take(&mut self, n: usize) -> Option<Bytes> {
        let bytes = match self.chunks.front_mut() {
            Some(chunk) if self.partial.is_empty() && chunk.len() >= n => chunk.split_to(n),
            _ => {
                if !self.fill(n) {
                    return None;
                }
                core::mem::take(&mut self.partial).freeze()
            }
        };
        if self.chunks.front().is_some_and(Bytes::is_empty) {
            self.chunks.pop_front();
        }
        self.position += n;
        Some(bytes)
    }

    /// Moves input into `partial` until it holds `n` bytes, and returns whether it does. Memory is
    /// allocated only for received bytes, never for a length announced by the peer.
    fn fill(&mut self, n: usize) -> bool {
        while self.partial.len() < n {
            let Some(mut chunk) = self.chunks.pop_front() else { return false };
            let rest = chunk.split_off(chunk.len().min(n - self.partial.len()));
            self.partial.extend_from_slice(&chunk);
            if !rest.is_empty() {
                self.chunks.push_front(rest);
            }
        }
        true
    }
}

/// The content of a frame on an FD_SOCK2 connection: an `EmptyMessage` with a source and one
/// header, encoded without version and type id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FdSock2Frame {
    /// The sender.
    pub src: Option<Address>,
    /// The FD_SOCK2 header.
    pub header: FdSock2Header,
}

/// The implicit type id of every FD_SOCK2 frame.
const EMPTY_MESSAGE: i16 = 2;

/// | bytes | field |
/// |-------|-------|
/// | message | without type id: source, FD_SOCK2 header, no payload |
impl Encode for FdSock2Frame {
    fn encode(&self, w: &mut impl Writer) {
        let message = Message { src: self.src.clone(), body: Body::Empty, ..Message::default() };
        message
            .with_header(ProtId::FD_SOCK2, Header::FdSock2(Box::new(self.header.clone())))
            .encode_untyped(w);
    }
}

impl Decode for FdSock2Frame {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let mut message = Message::decode_untyped(EMPTY_MESSAGE, r)?;
        match message.headers.remove(ProtId::FD_SOCK2) {
            Some(Header::FdSock2(header)) => Ok(Self { src: message.src, header: *header }),
            _ => Err(r.error("FD_SOCK2 frame", DecodeErrorKind::BadValue)),
        }
    }
}
