//! The receiving side of congestion control: counts the packets of each sender, answers probes and
//! reassembles segmented packets.
//!
//! A response tells the sender how many of its packets have arrived, its share of the socket's
//! receive buffer, the number of senders, and how long the probe may have waited in that buffer.

use super::TrafficKind;
use super::probe::{Report, Segment};
use crate::{Cx, Time, Uuid, VecMap};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// A sender counts as active for this long after its last probe.
const ACTIVE_FOR: Duration = Duration::from_secs(1);
/// The maximum number of packets in reassembly, each from a different sender.
const MAX_PARTIAL_PACKETS: usize = 64;
/// The maximum size of a reassembled packet, in bytes.
const MAX_PACKET: usize = 1 << 16;

/// The receive state for all senders.
#[derive(Debug, Default)]
pub(super) struct Receiver {
    /// The members that have sent a probe, by the source address of their datagrams. A message's
    /// own source is no use here, because any member may retransmit it.
    senders: VecMap<SocketAddr, Sender>,
    partial: VecMap<Uuid, PartialPacket>,
}

#[derive(Debug)]
struct Sender {
    member: Uuid,
    /// The packets received, indexed by [`TrafficKind`].
    packets: [u32; 2],
    last_probe: Time,
}

#[derive(Debug)]
struct PartialPacket {
    /// The number of the packet, and its number of segments.
    id: (u32, u8),
    segments: VecMap<u8, Bytes>,
    since: Time,
}

impl Receiver {
    pub(super) fn count(&mut self, from: SocketAddr, kind: TrafficKind, packets: u32) {
        if let Some(sender) = self.senders.get_mut(&from) {
            sender.packets[kind as usize] = sender.packets[kind as usize].wrapping_add(packets);
        }
    }

    /// Returns the report for a probe of `member`.
    pub(super) fn report(
        &mut self,
        member: Uuid,
        from: SocketAddr,
        kind: TrafficKind,
        cx: &Cx<'_>,
    ) -> Report {
        if self.senders.get(&from).is_none_or(|s| s.member != member) {
            self.senders.retain(|_, s| s.member != member);
            self.senders.insert(from, Sender { member, packets: [0; 2], last_probe: cx.now });
        }
        let packets = self.senders.get_mut(&from).map_or(0, |sender| {
            sender.last_probe = cx.now;
            sender.packets[kind as usize]
        });
        let is_active = |s: &&Sender| cx.now.since(s.last_probe) < ACTIVE_FOR;
        let senders = self.senders.values().filter(is_active).count() as u64;
        // This member's own multicasts arrive in the same socket, so they take a share too.
        let window = cx.group().socket.receive_buffer.unwrap_or(u64::MAX) / (senders + 1);
        let receive_window = u32::try_from(window).unwrap_or(u32::MAX);
        let senders = u8::try_from(senders).unwrap_or(u8::MAX);
        Report { packets, receive_window, senders, input_delay: cx.input_delay() }
    }

    /// Adds a segment of the packet `number`, and returns the packet if it is complete. A segment
    /// of another packet replaces the sender's incomplete one.
    pub(super) fn reassemble(
        &mut self,
        sender: Uuid,
        number: u32,
        segment: Segment,
        now: Time,
    ) -> Option<Bytes> {
        let id = (number, segment.count);
        let mut packet = match self.partial.remove(&sender) {
            Some(packet) if packet.id == id => packet,
            Some(_) | None => PartialPacket { id, segments: VecMap::new(), since: now },
        };
        packet.segments.insert(segment.index, segment.bytes);
        if packet.segments.values().map(Bytes::len).sum::<usize>() > MAX_PACKET {
            return None;
        }
        if packet.segments.len() == usize::from(segment.count) {
            return Some(packet.segments.into_values().collect::<Vec<_>>().concat().into());
        }
        if self.partial.len() >= MAX_PARTIAL_PACKETS {
            let oldest = self.partial.values().map(|p| p.since).min();
            self.partial.retain(|_, p| Some(p.since) != oldest);
        }
        self.partial.insert(sender, packet);
        None
    }

    pub(super) fn retain(&mut self, is_member: impl Fn(Uuid) -> bool) {
        self.senders.retain(|_, s| is_member(s.member));
        self.partial.retain(|m, _| is_member(*m));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(index: u8, count: u8, length: usize) -> Segment {
        Segment { index, count, bytes: alloc::vec![index; length].into() }
    }

    #[test]
    fn segments_are_reassembled_in_any_order() {
        let (mut receiver, sender) = (Receiver::default(), Uuid::new(1, 1));
        assert_eq!(receiver.reassemble(sender, 1, segment(0, 2, 9), Time::ZERO), None);
        assert_eq!(receiver.reassemble(sender, 2, segment(1, 2, 1), Time::ZERO), None);
        let packet = receiver.reassemble(sender, 2, segment(0, 2, 2), Time::ZERO);
        assert_eq!(packet.as_deref(), Some(&[0, 0, 1][..]));
    }

    #[test]
    fn reassembly_memory_is_bounded() {
        let mut receiver = Receiver::default();
        for n in 0..1_000 {
            for index in 0..5 {
                receiver.reassemble(Uuid::new(n, 1), 1, segment(index, 255, 30_000), Time(n));
            }
        }
        let segments = receiver.partial.values().flat_map(|p| p.segments.values());
        assert!(segments.map(Bytes::len).sum::<usize>() <= MAX_PARTIAL_PACKETS * MAX_PACKET);
    }
}
