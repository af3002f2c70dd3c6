//! Encodes outgoing packets into a reusable buffer.

use super::TrafficClass;
use super::padding::Padding;
use crate::stack::net::{OutFrame, OutRun, Route};
use crate::wire::tcp::encode_frame_length;
use crate::wire::{Address, Context, FrameWriter};
use bytes::{Bytes, BytesMut};

/// A length-prefixed frame for a TCP connection.
#[derive(Clone, Debug)]
pub(super) struct StreamFrame {
    pub(super) bytes: Bytes,
    pub(super) class: TrafficClass,
}

impl StreamFrame {
    /// Creates a frame of the class [`TrafficClass::Ordered`].
    pub(super) fn ordered(bytes: Bytes) -> Self {
        Self { bytes, class: TrafficClass::Ordered }
    }
}

/// The contents of an outgoing packet.
#[derive(Clone, Copy, Debug)]
pub(super) enum Packet<'a> {
    /// Individual messages.
    Frame(&'a OutFrame),
    /// Consecutive multicasts that differ only in payload and sequence number.
    Run(&'a OutRun),
}

impl<'a> Packet<'a> {
    pub(super) fn route(self) -> &'a Route {
        match self {
            Packet::Frame(f) => &f.route,
            Packet::Run(r) => &r.route,
        }
    }

    fn padding_limit(self) -> Option<usize> {
        match self {
            Packet::Frame(f) => f.padding_limit,
            Packet::Run(r) => r.padding_limit,
        }
    }

    fn class(self) -> TrafficClass {
        let class = match self {
            Packet::Frame(f) => {
                f.messages.iter().map(TrafficClass::of).reduce(TrafficClass::combine)
            }
            Packet::Run(r) => r.start.dest.map(|dest| TrafficClass::of_unicasts_to(dest.member)),
        };
        class.unwrap_or(TrafficClass::Ordered)
    }

    /// Returns a generous estimate of the encoded size, in bytes.
    fn estimate(self) -> usize {
        let payloads: usize = match self {
            Packet::Frame(f) => f.messages.iter().map(|m| MESSAGE_OVERHEAD + payload_len(m)).sum(),
            Packet::Run(r) => {
                let each = r.start.listed_len(i64::MAX, &[]) + size_of::<i64>();
                r.payloads.iter().map(|p| each + p.len()).sum()
            }
        };
        LENGTH_PREFIX + MESSAGE_OVERHEAD + payloads
    }
}

fn payload_len(m: &crate::Message) -> usize {
    m.body.as_bytes().map_or(0, Bytes::len)
}

/// Encodes packets as slices of a large chunk. A chunk is reused without allocation once all its
/// packets have been dropped.
#[derive(Debug, Default)]
pub(super) struct FrameBuffer {
    chunk: BytesMut,
    pub(super) wire: Context,
}

/// The size of a chunk, in bytes.
const CHUNK_SIZE: usize = 256 << 10;
/// A generous allowance for the addresses, flags and headers of a message, in bytes.
const MESSAGE_OVERHEAD: usize = 256;
/// The size of the length prefix of a packet on a stream, in bytes.
const LENGTH_PREFIX: usize = 4;

impl FrameBuffer {
    pub(super) fn new(wire: Context) -> Self {
        Self { chunk: BytesMut::new(), wire }
    }

    /// Encodes a packet for a datagram.
    pub(super) fn datagram(&mut self, packet: Packet<'_>, padding: &mut Padding) -> Bytes {
        self.reserve_for(packet);
        self.encode(packet);
        if let Some(limit) = packet.padding_limit() {
            self.chunk.resize(padding.padded_length(self.chunk.len(), limit), 0);
        }
        self.chunk.split().freeze()
    }

    /// Encodes a packet for a stream, with a length prefix.
    pub(super) fn length_prefixed(&mut self, packet: Packet<'_>) -> StreamFrame {
        self.reserve_for(packet);
        encode_frame_length(0, &mut self.chunk);
        self.encode(packet);
        let length = (self.chunk.len() - LENGTH_PREFIX) as u32;
        self.chunk[..LENGTH_PREFIX].copy_from_slice(&length.to_be_bytes());
        StreamFrame { bytes: self.chunk.split().freeze(), class: packet.class() }
    }

    fn reserve_for(&mut self, packet: Packet<'_>) {
        let estimate = packet.estimate().max(packet.padding_limit().unwrap_or(0));
        if self.chunk.capacity() < estimate {
            self.chunk.reserve(estimate.max(CHUNK_SIZE));
        }
    }

    fn encode(&mut self, packet: Packet<'_>) {
        let frame = match packet {
            Packet::Frame(frame) => frame,
            Packet::Run(run) => return run.start.encode(self.wire, &run.payloads, &mut self.chunk),
        };
        let src = Address::Uuid(frame.src);
        let mut writer =
            FrameWriter::new(frame.dest.as_ref(), &src, &frame.cluster).with_transport_headers();
        writer.version = self.wire.version;
        match frame.messages.as_slice() {
            [one] => writer.encode_single(one, &mut self.chunk),
            many => writer.encode_list(many.iter().map(|m| &m.wire), &mut self.chunk),
        }
    }
}
