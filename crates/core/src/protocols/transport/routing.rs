//! Routes outgoing messages: to loopback, to the group, to a member's physical address, or into the
//! queue for unresolved addresses.

use super::bundler::{ClosedFrame, Target};
use super::packet::Packet;
use super::unresolved::UnresolvedQueues;
use super::{RETAIN, SEED_GRACE, TICK, Transport};
use crate::stack::net::Route;
use crate::wire::Address;
use crate::{Cx, Dir, DiscoveryEvent, DropReason, Mark, Message, Uuid, wire};
use alloc::vec::Vec;
use core::net::SocketAddr;

/// The classification of a message's destination.
enum Destination {
    Group,
    Local,
    Member(Uuid),
    Physical(SocketAddr),
    /// An address type that no transport can send to, such as JGroups' `SiteMaster` (used for
    /// relaying between sites) or its address type that only holds a timestamp.
    Unroutable,
}

impl Destination {
    fn of(dest: Option<&Address>, cx: &Cx<'_>) -> Destination {
        let Some(dest) = dest else { return Destination::Group };
        match (dest.uuid(), dest.socket_addr()) {
            (Some(m), _) if m == cx.local() => Destination::Local,
            (Some(m), _) => Destination::Member(m),
            (None, Some(at)) if at == cx.group().physical => Destination::Local,
            (None, Some(at)) => Destination::Physical(at),
            (None, None) => Destination::Unroutable,
        }
    }
}

impl Transport {
    /// Loops back a message that this member must receive itself. Returns whether the message must
    /// also be sent over the network.
    ///
    /// The looped-back message keeps the headers of all higher layers, by which reliable multicast
    /// recognizes its own messages.
    pub(super) fn loop_back(m: &mut Message, cx: &mut Cx<'_>) -> bool {
        match Destination::of(m.dest.as_ref(), cx) {
            Destination::Local => {
                cx.loopback(core::mem::take(m));
                false
            }
            Destination::Group => {
                if !m.hints.contains(wire::Hints::DONT_LOOPBACK) {
                    cx.loopback(m.clone());
                }
                true
            }
            Destination::Member(_) | Destination::Physical(_) | Destination::Unroutable => true,
        }
    }

    /// Adds a message, with all its headers, to the frame of its destination.
    pub(super) fn route(&mut self, m: Message, cx: &mut Cx<'_>) {
        match Destination::of(m.dest.as_ref(), cx) {
            Destination::Group => self.bundle(Target::Group, m, cx),
            Destination::Physical(at) => {
                if self.view.is_some() && cx.armed(RETAIN).is_none() {
                    cx.arm(RETAIN, cx.now + SEED_GRACE);
                }
                self.bundle(Target::Physical(at), m, cx);
            }
            Destination::Member(to) => match cx.address_of(to) {
                Some(at) => {
                    self.send_resolved(to, at, cx);
                    self.bundle(Target::Member(to, at), m, cx);
                }
                None => self.wait_for_address(to, m, cx),
            },
            Destination::Unroutable | Destination::Local => {
                cx.drop_from_peer(DropReason::NoAddress, None)
            }
        }
    }

    /// Adds a message to the open frame of `target`, and transmits any frame that this closes.
    fn bundle(&mut self, target: Target, m: Message, cx: &mut Cx<'_>) {
        let src = Address::from(cx.local());
        let alone = m.body.needs_own_packet();
        if alone && let Some(before) = self.bundler.close(target) {
            self.transmit(before, cx);
        }
        let (cluster, spare) = (&cx.inner.group.cluster, &mut cx.inner.spare_frames);
        if let Some(full) = self.bundler.add(target, m, &src, cluster, spare) {
            self.transmit(full, cx);
        }
        if alone && let Some(own) = self.bundler.close(target) {
            self.transmit(own, cx);
        }
    }

    #[cold]
    fn wait_for_address(&mut self, to: Uuid, m: Message, cx: &mut Cx<'_>) {
        let len = m.listed_len(None);
        let now = cx.now;
        cx.foreign_traffic().unresolved(to, now);
        let dropped = self.unresolved.queue(to, m, len, cx.now);
        Self::count_unreachable(dropped, to, cx);
        if self.unresolved.start_lookup_if_due(to, cx.now) {
            cx.raise(Dir::Up, DiscoveryEvent::AddressNeeded(to));
        }
        cx.arm_if_idle(TICK, cx.now + UnresolvedQueues::LOOKUP_INTERVAL);
    }

    /// Sends the messages that waited for the address of `m`.
    pub(super) fn send_resolved(&mut self, m: Uuid, at: SocketAddr, cx: &mut Cx<'_>) {
        if self.unresolved.is_empty() {
            return;
        }
        for message in self.unresolved.release(m) {
            self.bundle(Target::Member(m, at), message, cx);
        }
    }

    /// Processes the unicasts that wait for a physical address: drops the queues that have expired,
    /// sends those whose address is now known, and repeats the lookup for the others.
    pub(super) fn retry_unresolved(&mut self, cx: &mut Cx<'_>) {
        let expired = self.unresolved.expire(cx.now);
        for _ in 0..expired {
            cx.drop_from_peer(DropReason::NoAddress, None);
        }
        for m in self.unresolved.members() {
            if let Some(at) = cx.address_of(m) {
                self.send_resolved(m, at, cx);
            } else if self.unresolved.start_lookup_if_due(m, cx.now) {
                cx.raise(Dir::Up, DiscoveryEvent::AddressNeeded(m));
            }
        }
        if !self.unresolved.is_empty() {
            cx.arm(TICK, cx.now + UnresolvedQueues::LOOKUP_INTERVAL);
        }
    }

    pub(super) fn count_unreachable(messages: usize, m: Uuid, cx: &mut Cx<'_>) {
        for _ in 0..messages {
            cx.drop_from_peer(DropReason::NoAddress, Some(m));
        }
    }

    /// Hands a complete frame to the network.
    pub(super) fn transmit(&mut self, frame: ClosedFrame, cx: &mut Cx<'_>) {
        let route = match frame.target {
            Target::Member(_, at) | Target::Physical(at) => Route::Peer(at),
            Target::Group if self.config.multicasts() => Route::Multicast,
            Target::Group => Route::Peers(self.peers(cx)),
        };
        if matches!(&route, Route::Peers(list) if list.is_empty()) {
            return;
        }
        self.counters.count(&frame);
        self.send(Packet { route, frame }, cx);
    }

    /// Passes a packet to the network, through congestion control if the transport has it.
    pub(super) fn send(&mut self, packet: Packet, cx: &mut Cx<'_>) {
        match &mut self.paths {
            Some(paths) => paths.send(packet, cx),
            None => packet.emit(cx),
        }
    }

    /// Returns the recipients of a multicast on a transport without IP multicast: the members of
    /// the view in which it was sent or, without a view, all known addresses.
    fn peers(&mut self, cx: &mut Cx<'_>) -> Vec<SocketAddr> {
        let view = self.view.clone().filter(|_| cx.group().view.is_some());
        let Some(view) = view else {
            let local = cx.local();
            let known = cx.group().addresses.known();
            return known.filter(|(m, _)| *m != local).map(|(_, at)| at).collect();
        };
        let local = cx.local();
        let mut peers = Vec::with_capacity(view.members.len());
        for m in view.members.iter().filter(|m| **m != local) {
            match cx.address_of(*m) {
                // A restarted process has the same address as its previous incarnation, which may
                // still be in the view. Send only one copy to that address.
                Some(at) if peers.contains(&at) => cx.mark(Mark::MulticastToSharedAddress),
                Some(at) => peers.push(at),
                None => {
                    let now = cx.now;
                    cx.foreign_traffic().unresolved(*m, now);
                    if self.unresolved.start_multicast_lookup_if_due(*m, cx.now) {
                        cx.raise(Dir::Up, DiscoveryEvent::AddressNeeded(*m));
                    }
                }
            }
        }
        peers
    }
}
