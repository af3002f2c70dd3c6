//! A reliable, ordered stream of messages in one direction, over unreliable datagrams.
//!
//! The group's reliable unicasts end with the view, which Raft must not depend on. Loss detection
//! follows QUIC (RFC 9002): a chunk is lost once a later transmission has arrived, and a probe
//! reveals the loss of the last ones. Congestion control is left to the transport.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::Time;
use crate::message::{Ack, Chunk};

/// The maximum size of a chunk, in bytes. With all headers it fits a packet of 1,200 bytes, because IP
/// fragments multiply the loss rate, and incomplete ones exhaust the receiver's reassembly buffer.
/// The transport bundles chunks where the path allows it.
const CHUNK_BYTES: usize = 900;
/// The maximum number of chunks from the first unacknowledged one.
const WINDOW: u64 = 512;
/// The maximum size of a message, in bytes.
const MAX_MESSAGE: usize = 16_000_000;
/// The number of later transmissions that must have arrived for a chunk to count as lost.
const REORDERING: u64 = 3;
/// An acknowledgement waits this long for other traffic, unless this many chunks have arrived.
const ACK_DELAY: Duration = Duration::from_millis(10);
const ACK_EVERY: u32 = 64;
/// The delay of the first probe. It doubles up to the maximum.
const MIN_PROBE_DELAY: Duration = Duration::from_millis(40);
const MAX_PROBE_DELAY: Duration = Duration::from_millis(320);

/// A place in one of this member's streams.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    stream: u64,
    offset: u64,
}

#[derive(Debug)]
pub(super) struct Sender {
    stream: u64,
    unsent: BytesMut,
    /// The bytes that have been pushed, and those that are acknowledged.
    pushed: u64,
    acknowledged: u64,
    /// The chunks from `first` on.
    in_flight: VecDeque<(Bytes, ChunkState)>,
    first: u64,
    transmission: u64,
    /// When `first` last advanced, or the stream last became busy.
    progress_at: Time,
    probe_at: Time,
    probe_delay: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChunkState {
    Due,
    /// Has the number of its last transmission.
    Sent(u64),
    /// It has arrived behind a gap.
    Received,
}

impl Sender {
    pub(super) fn new(stream: u64) -> Self {
        Self {
            stream,
            unsent: BytesMut::new(),
            pushed: 0,
            acknowledged: 0,
            in_flight: VecDeque::new(),
            first: 0,
            transmission: 0,
            progress_at: Time::ZERO,
            probe_at: Time::ZERO,
            probe_delay: MIN_PROBE_DELAY,
        }
    }

    pub(super) fn push(&mut self, message: &[u8]) {
        self.unsent.put_u32(message.len() as u32);
        self.unsent.put_slice(message);
        self.pushed += 4 + message.len() as u64;
    }

    /// Returns the end of the last message.
    pub(super) fn end(&self) -> Position {
        Position { stream: self.stream, offset: self.pushed }
    }

    /// Returns whether this stream has yet to deliver bytes before `position`.
    pub(super) fn is_before(&self, position: Position) -> bool {
        self.stream == position.stream && self.acknowledged < position.offset
    }

    /// Returns the bytes that wait for the window.
    pub(super) fn backlog(&self) -> usize {
        self.unsent.len()
    }

    /// Returns for how long the receiver has acknowledged nothing although it should.
    pub(super) fn stalled_for(&self, now: Time) -> Duration {
        if self.in_flight.is_empty() {
            Duration::ZERO
        } else {
            now.saturating_sub(self.progress_at)
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.in_flight.is_empty()).then_some(self.probe_at)
    }

    fn note_progress(&mut self, now: Time) {
        self.progress_at = now;
        self.probe_delay = MIN_PROBE_DELAY;
        self.probe_at = now + MIN_PROBE_DELAY;
    }

    pub(super) fn acknowledge(&mut self, ack: &Ack, now: Time) {
        let count = ack.next.checked_sub(self.first).filter(|n| *n <= self.in_flight.len() as u64);
        let Some(count) = count.filter(|_| ack.stream == self.stream) else { return };
        if count > 0 {
            for (bytes, _) in self.in_flight.drain(..count as usize) {
                self.acknowledged += bytes.len() as u64;
            }
            self.first = ack.next;
            self.note_progress(now);
        }
        for (offset, (_, state)) in self.in_flight.iter_mut().enumerate() {
            let bits = ack.received.get(offset / 8).copied().unwrap_or(0);
            match *state {
                _ if bits & (1 << (offset % 8)) != 0 => *state = ChunkState::Received,
                ChunkState::Sent(number) if number + REORDERING <= ack.transmission => {
                    *state = ChunkState::Due;
                }
                _ => {}
            }
        }
    }

    /// Returns the chunks to transmit.
    pub(super) fn poll(&mut self, now: Time) -> Vec<Chunk> {
        match self.in_flight.front_mut() {
            None => self.note_progress(now),
            Some((_, state)) if now >= self.probe_at => {
                *state = ChunkState::Due;
                // The acknowledgement of the probe then shows which earlier chunks are lost.
                self.transmission += REORDERING;
                self.probe_delay = MAX_PROBE_DELAY.min(self.probe_delay * 2);
                self.probe_at = now + self.probe_delay;
            }
            Some(_) => {}
        }
        while !self.unsent.is_empty() && (self.in_flight.len() as u64) < WINDOW {
            let bytes = self.unsent.split_to(self.unsent.len().min(CHUNK_BYTES)).freeze();
            self.in_flight.push_back((bytes, ChunkState::Due));
        }
        if self.unsent.is_empty() {
            // An idle stream must not keep the buffer of a large message.
            self.unsent = BytesMut::new();
        }
        let mut chunks = Vec::new();
        for (seq, (bytes, state)) in (self.first..).zip(&mut self.in_flight) {
            if *state == ChunkState::Due {
                self.transmission += 1;
                *state = ChunkState::Sent(self.transmission);
                let (stream, transmission) = (self.stream, self.transmission);
                chunks.push(Chunk { stream, seq, transmission, bytes: bytes.clone() });
            }
        }
        chunks
    }
}

#[derive(Debug, Default)]
pub(super) struct Receiver {
    stream: u64,
    next: u64,
    /// The chunks behind a gap.
    ahead: BTreeMap<u64, Bytes>,
    /// The start of the next message.
    partial: BytesMut,
    transmission: u64,
    unacknowledged: u32,
    ack_at: Option<Time>,
}

impl Receiver {
    /// Returns the messages that `chunk` completes.
    pub(super) fn receive(&mut self, chunk: Chunk, now: Time) -> Vec<Bytes> {
        if chunk.stream > self.stream {
            *self = Self { stream: chunk.stream, ..Self::default() };
        }
        if chunk.stream < self.stream || chunk.bytes.len() > CHUNK_BYTES {
            return Vec::new();
        }
        self.transmission = self.transmission.max(chunk.transmission);
        self.unacknowledged += 1;
        let is_routine =
            chunk.seq == self.next && self.ahead.is_empty() && self.unacknowledged < ACK_EVERY;
        self.ack_at = Some(if is_routine { self.ack_at.unwrap_or(now + ACK_DELAY) } else { now });
        if (self.next..self.next + WINDOW).contains(&chunk.seq) {
            self.ahead.insert(chunk.seq, chunk.bytes);
        }
        // A stream with an oversized message stalls, so that its sender resets it.
        while self.partial.len() <= MAX_MESSAGE
            && let Some(bytes) = self.ahead.remove(&self.next)
        {
            self.partial.put_slice(&bytes);
            self.next += 1;
        }
        let mut messages = Vec::new();
        while let Some(len) = self.partial.get(..4).map(|mut header| header.get_u32() as usize)
            && self.partial.len() - 4 >= len
        {
            self.partial.advance(4);
            messages.push(self.partial.split_to(len).freeze());
        }
        if self.partial.is_empty() {
            self.partial = BytesMut::new();
        }
        messages
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.ack_at
    }

    /// Returns an acknowledgement if one is due by `until`.
    pub(super) fn poll(&mut self, until: Time) -> Option<Ack> {
        self.ack_at.take_if(|at| *at <= until)?;
        self.unacknowledged = 0;
        let Self { stream, next, transmission, .. } = *self;
        let mut received = Vec::new();
        for seq in self.ahead.keys() {
            let offset = (seq - next) as usize;
            received.resize(offset / 8 + 1, 0);
            received[offset / 8] |= 1 << (offset % 8);
        }
        Some(Ack { stream, next, received, transmission })
    }
}
