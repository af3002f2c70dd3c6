//! Reassembles TCP streams and splits each direction into decoded items.
//!
//! If the start of a stream or some of its segments were not captured, decoding resumes at the next
//! segment that begins with a frame. The skipped bytes are counted.
//!
//! Only the connecting side starts with a handshake, whose first bytes are `COOKIE`, so the two
//! directions need different decoders.

use super::classify;
use super::classify::Item;
use super::network::{Endpoints, Segment};
use bytes::{Bytes, BytesMut};
use rgroups_wire::tcp::{COOKIE, StreamDecoder, StreamItem};
use std::collections::HashMap;

/// Maximum frame size in bytes; a greater length indicates corruption.
pub(crate) const MAX_FRAME: usize = 1 << 30;
/// Maximum number of out-of-order bytes buffered per direction. The TCP windows of JGroups
/// connections are smaller, so once this many bytes follow a gap, the peer must have received the
/// missing segment and the capture missed it. The gap is then skipped.
const MAX_OUT_OF_ORDER_BYTES: usize = 16 << 20;
/// Maximum length of text on the diagnostics port, in bytes.
const MAX_TEXT: usize = 1 << 20;

/// All TCP connections in a capture.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    directions: HashMap<Endpoints, Direction>,
}

/// Stream bytes that were skipped, with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SkippedBytes {
    pub(crate) bytes: usize,
    pub(crate) why: &'static str,
}

/// The items and skipped ranges that one segment produced.
pub(crate) type Items = Vec<Result<Item, SkippedBytes>>;

/// The reassembly state of one direction of a connection.
#[derive(Debug)]
struct Direction {
    /// The TCP sequence number of the next expected byte.
    next: u32,
    /// The segments received after a gap.
    out_of_order: Vec<(u32, Bytes)>,
    reader: Reader,
}

/// The decoding state of one direction.
#[derive(Debug)]
enum Reader {
    /// The connecting side, before its first byte.
    Connecting,
    /// The accepting side, before its first byte.
    Accepting,
    /// Out of sync; waits for the start of a frame.
    OutOfSync { why: &'static str },
    /// Handshake and frames.
    Frames(StreamDecoder),
    /// Text on the diagnostics port, buffered until the stream ends.
    Text(BytesMut),
    /// Unrelated data, skipped for the given reason.
    Ignored(&'static str),
}

impl Streams {
    /// Processes a segment.
    pub(crate) fn segment(&mut self, endpoints: Endpoints, s: Segment) -> Items {
        let mut decoded = Items::new();
        let first = s.seq.wrapping_add(u32::from(s.syn));
        if s.syn {
            let known = self.directions.get(&endpoints).is_some_and(|d| d.starts_at(first));
            if !known {
                for old in
                    [Some(endpoints), (!s.ack).then(|| endpoints.reversed())].into_iter().flatten()
                {
                    if let Some(mut d) = self.directions.remove(&old) {
                        d.finish(&mut decoded);
                    }
                }
                let reader = if s.ack { Reader::Accepting } else { Reader::Connecting };
                self.directions
                    .insert(endpoints, Direction { next: first, out_of_order: vec![], reader });
            }
        }
        let other = self.directions.get(&endpoints.reversed());
        let peer_sends_frames = other.is_some_and(|d| matches!(d.reader, Reader::Frames(_)));
        let d = self.directions.entry(endpoints).or_insert_with(|| {
            let reader = Reader::OutOfSync { why: "start of the stream not captured" };
            Direction { next: first, out_of_order: Vec::new(), reader }
        });
        if matches!(d.reader, Reader::Accepting) && peer_sends_frames {
            d.reader = Reader::Frames(StreamDecoder::connector(MAX_FRAME));
        }
        d.push_segment(first, s.payload, &mut decoded);
        if s.truncated_bytes > 0 {
            decoded.push(Err(SkippedBytes { bytes: s.truncated_bytes, why: "not captured" }));
        }
        if s.fin {
            d.end_of_text(&mut decoded);
        }
        decoded
    }

    /// Flushes every direction at the end of the capture.
    pub(crate) fn finish(self) -> Vec<(Endpoints, Items)> {
        let mut left: Vec<(Endpoints, Items)> = Vec::new();
        for (endpoints, mut d) in self.directions {
            let mut decoded = Items::new();
            d.finish(&mut decoded);
            left.push((endpoints, decoded));
        }
        left.sort_by_key(|(endpoints, _)| *endpoints);
        left
    }
}

impl Direction {
    /// Returns whether a SYN is a retransmission of the one that opened this direction.
    fn starts_at(&self, first: u32) -> bool {
        let fresh = matches!(self.reader, Reader::Connecting | Reader::Accepting);
        fresh && self.next == first
    }

    /// Buffers a segment and decodes the bytes that are now contiguous.
    fn push_segment(&mut self, seq: u32, bytes: Bytes, decoded: &mut Items) {
        if bytes.is_empty() {
            return;
        }
        self.out_of_order.push((seq, bytes));
        self.drain(decoded);
        if self.out_of_order.iter().map(|(_, b)| b.len()).sum::<usize>() > MAX_OUT_OF_ORDER_BYTES {
            self.skip_gap(decoded);
        }
    }

    /// Decodes the buffered segments up to the first gap.
    fn drain(&mut self, decoded: &mut Items) {
        let next = self.next;
        // Sequence numbers wrap, so sort by the signed distance from `next`.
        self.out_of_order.sort_by_key(|(seq, _)| seq.wrapping_sub(next) as i32);
        let mut later = Vec::new();
        for (seq, bytes) in std::mem::take(&mut self.out_of_order) {
            let ahead = seq.wrapping_sub(self.next) as i32;
            if ahead > 0 {
                later.push((seq, bytes));
                continue;
            }
            // A retransmitted segment may overlap; use only the new bytes.
            let seen = ahead.unsigned_abs() as usize;
            if seen < bytes.len() {
                let new = bytes.slice(seen..);
                self.next = self.next.wrapping_add(new.len() as u32);
                self.reader.read(new, decoded);
            }
        }
        self.out_of_order = later;
    }

    /// Skips the first gap, assuming that its segments were not captured.
    fn skip_gap(&mut self, decoded: &mut Items) {
        let Some((seq, _)) = self.out_of_order.first() else { return };
        let gap = seq.wrapping_sub(self.next) as usize;
        self.next = *seq;
        self.reader.skip_missing_bytes(gap, decoded);
        self.drain(decoded);
    }

    fn end_of_text(&mut self, decoded: &mut Items) {
        if self.out_of_order.is_empty() {
            self.reader.end_of_text(decoded);
        }
    }

    fn finish(&mut self, decoded: &mut Items) {
        while !self.out_of_order.is_empty() {
            self.skip_gap(decoded);
        }
        self.reader.end_of_text(decoded);
        if let Reader::Frames(d) = &self.reader
            && d.buffered() > 0
        {
            decoded.push(Err(SkippedBytes {
                bytes: d.buffered(),
                why: "incomplete frame at the end of the stream",
            }));
        }
    }
}

impl Reader {
    fn read(&mut self, bytes: Bytes, decoded: &mut Items) {
        match self {
            Reader::Connecting | Reader::Accepting => {
                let opened = matches!(self, Reader::Connecting);
                *self = Self::begin(opened, &bytes);
                self.read(bytes, decoded);
            }
            Reader::OutOfSync { why } => {
                if bytes.starts_with(COOKIE) || classify::starts_a_frame(&bytes) {
                    *self = Self::begin(true, &bytes);
                    self.read(bytes, decoded);
                } else {
                    decoded.push(Err(SkippedBytes { bytes: bytes.len(), why }));
                }
            }
            Reader::Frames(decoder) => {
                decoder.push(bytes);
                if let Some(lost) = items(decoder, decoded) {
                    *self = lost;
                }
            }
            Reader::Text(text) if text.len() + bytes.len() <= MAX_TEXT => {
                text.extend_from_slice(&bytes);
                // A request ends at the first newline.
                if let Some(end) = text.iter().position(|b| *b == b'\n')
                    && !text[..end].windows(4).any(|w| w == b"[ip=" || w == b"(ip=")
                    && let Some(item) = classify::probe_request(&text[..end])
                {
                    decoded.push(Ok(item));
                    *self = Reader::Ignored("after a request to the diagnostics port");
                }
            }
            Reader::Text(text) => {
                decoded.push(Err(SkippedBytes {
                    bytes: text.len() + bytes.len(),
                    why: "text that is not diagnostics traffic",
                }));
                *self = Reader::Ignored("text that is not diagnostics traffic");
            }
            Reader::Ignored(why) => decoded.push(Err(SkippedBytes { bytes: bytes.len(), why })),
        }
    }

    /// Chooses a reader from the first bytes. `opened` is set if they may come from the connecting
    /// side, which sends the handshake.
    fn begin(opened: bool, first: &[u8]) -> Reader {
        let printable = |b: &u8| (b' '..=b'~').contains(b) || matches!(b, b'\r' | b'\n' | b'\t');
        let cookie = COOKIE.iter().zip(first).all(|(a, b)| a == b);
        if opened && cookie {
            Reader::Frames(StreamDecoder::acceptor(MAX_FRAME))
        } else if classify::starts_a_frame(first) {
            Reader::Frames(StreamDecoder::connector(MAX_FRAME))
        } else if first.iter().all(printable) {
            Reader::Text(BytesMut::new())
        } else {
            Reader::Ignored("no JGroups handshake")
        }
    }

    fn skip_missing_bytes(&mut self, gap: usize, decoded: &mut Items) {
        let why = "missing in the capture";
        decoded.push(Err(SkippedBytes { bytes: gap, why }));
        match self {
            Reader::Frames(d) => {
                if d.buffered() > 0 {
                    let why = "the start of a frame whose rest is missing";
                    decoded.push(Err(SkippedBytes { bytes: d.buffered(), why }));
                }
                *self = Reader::OutOfSync { why: "after missing bytes" };
            }
            Reader::Connecting | Reader::Accepting => {
                *self = Reader::OutOfSync { why: "after missing bytes" };
            }
            Reader::OutOfSync { .. } | Reader::Text(_) | Reader::Ignored(_) => {}
        }
    }

    /// Decodes buffered text as a diagnostics response, once the stream has ended.
    fn end_of_text(&mut self, decoded: &mut Items) {
        let Reader::Text(text) = self else { return };
        match classify::probe_response(text) {
            Some(t) => decoded.push(Ok(Item::ProbeResponse(t))),
            None => decoded.push(Err(SkippedBytes {
                bytes: text.len(),
                why: "text that is not diagnostics traffic",
            })),
        }
        *self = Reader::Ignored("after the end of the stream");
    }
}

/// Decodes all complete items. Returns a replacement reader if this decoder cannot continue.
fn items(decoder: &mut StreamDecoder, decoded: &mut Items) -> Option<Reader> {
    loop {
        match decoder.next_item() {
            Ok(Some(StreamItem::Handshake(h))) => decoded.push(Ok(Item::Handshake(h))),
            Ok(Some(StreamItem::Frame(b))) => decoded.push(Ok(classify::frame(&b))),
            Ok(Some(StreamItem::GracefulClose)) => {
                decoded.push(Ok(Item::GracefulClose));
                return Some(Reader::Ignored("after the graceful close"));
            }
            Ok(None) => return None,
            Err(e) => {
                decoded.push(Ok(Item::Undecodable(e.to_string())));
                return Some(Reader::OutOfSync { why: "after undecodable bytes" });
            }
        }
    }
}
