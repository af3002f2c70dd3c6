//! Encodes outgoing packets into a reusable buffer.

use crate::stack::net::{OutFrame, OutRun, Route};
use crate::wire::tcp::encode_frame_length;
use crate::wire::{Address, Context, FrameWriter};
use bytes::{Bytes, BytesMut};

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

    /// Returns a generous estimate of the encoded size, in bytes.
    fn estimate(self) -> usize {
        let payloads: usize = match self {
            Packet::Frame(f) => f.messages.iter().map(|m| PER_MESSAGE + payload_of(m)).sum(),
            Packet::Run(r) => {
                let each = r.start.listed_len(i64::MAX, &[]) + size_of::<i64>();
                r.payloads.iter().map(|p| each + p.len()).sum()
            }
        };
        LENGTH + PER_MESSAGE + payloads
    }
}

fn payload_of(m: &crate::Message) -> usize {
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
const CHUNK: usize = 256 << 10;
/// A generous allowance for the addresses, flags and headers of a message, in bytes.
const PER_MESSAGE: usize = 256;
/// The size of the length prefix of a packet on a stream, in bytes.
const LENGTH: usize = 4;

impl FrameBuffer {
    pub(super) fn new(wire: Context) -> Self {
        Self { chunk: BytesMut::new(), wire }
    }

    /// Encodes a packet for a datagram.
    pub(super) fn datagram(&mut self, packet: Packet<'_>) -> Bytes {
        self.reserve_for(packet);
        self.encode(packet);
        self.chunk.split().freeze()
    }

    /// Encodes a packet for a stream, with a length prefix.
    pub(super) fn streamed(&mut self, packet: Packet<'_>) -> Bytes {
        self.reserve_for(packet);
        encode_frame_length(0, &mut self.chunk);
        self.encode(packet);
        let length = (self.chunk.len() - LENGTH) as u32;
        self.chunk[..LENGTH].copy_from_slice(&length.to_be_bytes());
        self.chunk.split().freeze()
    }

    fn reserve_for(&mut self, packet: Packet<'_>) {
        let estimate = packet.estimate();
        if self.chunk.capacity() < estimate {
            self.chunk.reserve(estimate.max(CHUNK));
        }
    }

    fn encode(&mut self, packet: Packet<'_>) {
        let frame = match packet {
            Packet::Frame(frame) => frame,
            Packet::Run(run) => return run.start.encode(self.wire, &run.payloads, &mut self.chunk),
        };
        let src = Address::Uuid(frame.src);
        let mut writer = FrameWriter::new(frame.dest.as_ref(), &src, &frame.cluster);
        writer.version = self.wire.version;
        match frame.messages.as_slice() {
            [one] => writer.encode_single(one, &mut self.chunk),
            many => writer.encode_list(many.iter().map(|m| &m.wire), &mut self.chunk),
        }
    }
}
