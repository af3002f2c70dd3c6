//! Packet I/O for UDP and the in-process transport, which sends each packet as one datagram.

use super::frames::{FrameBuffer, Packet};
use super::out::Out;
use super::padding::Padding;
use super::{DatagramDest, RawOp};
use crate::stack::net::{NetEvent, Route, without_scope};
use crate::types::foreign_traffic::is_version_probe;
use crate::wire::{Context, Frame, Message, RunStart, mping};
use crate::{DropReason, Time};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// The largest payload of a UDP datagram over IPv4, in bytes.
pub(super) const MAX_DATAGRAM: usize = 65_507;

/// The maximum number of messages up to which received runs are joined.
const MAX_JOINED_MESSAGES: usize = 256;

/// Converts between packets and datagrams.
#[derive(Debug)]
pub(super) struct Datagrams {
    /// The source address of this member's datagrams.
    local_addr: SocketAddr,
    /// The maximum datagram size, in bytes.
    max: usize,
    buffer: FrameBuffer,
    padding: Padding,
}

impl Datagrams {
    /// `local_addr` is the source address of this member's datagrams, and `max` the maximum datagram size
    /// in bytes.
    pub(super) fn new(local_addr: SocketAddr, max: usize, wire: Context) -> Self {
        Self { local_addr, max, buffer: FrameBuffer::new(wire), padding: Padding::default() }
    }

    /// Sends a packet. An oversized packet indicates a bug in the layers above; it is dropped,
    /// counted and traced.
    pub(super) fn send(&mut self, now: Time, packet: Packet<'_>, out: &mut Out) {
        let bytes = self.buffer.datagram(packet, &mut self.padding);
        if bytes.len() > self.max {
            out.counters.oversized += 1;
            return out.unsent(now, None, DropReason::OverLimit);
        }
        let (multicast, peers) = match packet.route() {
            Route::Multicast => (true, &[][..]),
            Route::Peer(to) => (false, core::slice::from_ref(to)),
            Route::Peers(all) => (false, &all[..]),
            Route::MulticastAndPeers(all) => (true, &all[..]),
            Route::PeerUnfragmented(to) => {
                let to = DatagramDest::To(*to);
                return out.raw.push_back(RawOp::Datagram { to, bytes, dont_fragment: true });
            }
        };
        for to in peers {
            out.raw.push_back(RawOp::datagram(DatagramDest::To(*to), bytes.clone()));
        }
        if multicast {
            out.raw.push_back(RawOp::datagram(DatagramDest::Group, bytes));
        }
    }

    /// Decodes a datagram. Returns `None` if this member sent it and the network looped it back, or
    /// if it only probes for members of another version.
    #[inline(always)] // Saves a copy of the frame.
    pub(super) fn receive(
        &self,
        cluster: &[u8],
        from: SocketAddr,
        bytes: Bytes,
    ) -> Option<NetEvent> {
        let wire = self.buffer.wire;
        (without_scope(from) != without_scope(self.local_addr) && !is_version_probe(wire, &bytes))
            .then(|| decode(wire, cluster, bytes, Some(from)))
    }
}

/// Moves the messages of `next` to the end of `run`, if both are runs and `next` continues `run`. Returns
/// whether it did.
pub(super) fn join_runs(run: &mut NetEvent, next: &mut NetEvent) -> bool {
    let NetEvent::Run { start, payloads, from, packets } = run else { return false };
    let NetEvent::Run { start: next_start, payloads: more, from: next_from, .. } = next else {
        return false;
    };
    let continues = from == next_from
        && next_start.first == start.first.wrapping_add(payloads.len() as i64)
        && (start.src, start.prot, start.dest)
            == (next_start.src, next_start.prot, next_start.dest)
        && (start.wrapped, &start.cluster) == (next_start.wrapped, &next_start.cluster)
        && next_start.fragment == start.fragment.map(|first| first.after(payloads.len()))
        && payloads.len() + more.len() <= MAX_JOINED_MESSAGES;
    if continues {
        payloads.append(more);
        *packets += 1;
    }
    continues
}

/// Encodes a request for the discovery address (JGroups `MPING`).
#[cold]
pub(super) fn encode_discovery(request: &Message) -> Bytes {
    let mut bytes = Vec::new();
    mping::encode(request, &mut bytes);
    bytes.into()
}

/// Decodes an MPING request, or returns [`NetEvent::Undecodable`].
#[cold]
pub(super) fn decode_discovery(bytes: Bytes) -> NetEvent {
    match mping::decode(bytes) {
        Ok(request) => NetEvent::Discovery(request),
        Err(error) => NetEvent::Undecodable { error, from: None },
    }
}

/// Decodes a packet for a member of `cluster`, or returns [`NetEvent::Undecodable`].
#[inline(always)] // Saves a copy of the frame.
pub(super) fn decode(
    wire: Context,
    cluster: &[u8],
    bytes: Bytes,
    from: Option<SocketAddr>,
) -> NetEvent {
    if let Some((start, payloads)) = RunStart::decode(wire, &bytes) {
        return NetEvent::Run { start, payloads, from, packets: 1 };
    }
    match Frame::decode_for(wire, cluster, bytes) {
        Ok(frame) => NetEvent::Frame { frame, from },
        Err((error, packet)) if error.is_foreign() => NetEvent::Foreign { packet, from },
        Err((error, _)) => NetEvent::Undecodable { error, from },
    }
}
