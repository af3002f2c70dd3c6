//! Packet I/O for TCP, which sends a packet as one frame on the connection to each recipient.

use super::datagrams::decode;
use super::dialer::{Dialer, IsMember};
use super::frames::{FrameBuffer, Packet};
use super::link::{Down, LinkConfig, LinkEvent};
use super::links::Links;
use super::out::Out;
use super::{Port, RawEvent, TrafficClass};
use crate::stack::net::{NetEvent, OutFrame, Route};
use crate::{Priority, Stack, Time};
use alloc::vec::Vec;
use core::net::SocketAddr;

/// Converts between packets and frames on TCP connections.
#[derive(Debug)]
pub(super) struct Mesh {
    /// The connections, one per peer.
    pub(super) links: Links,
    pub(super) dialer: Dialer,
    buffer: FrameBuffer,
}

impl Mesh {
    /// `local_addr` is the listening address of this member's transport.
    pub(super) fn new(local_addr: SocketAddr, config: LinkConfig) -> Self {
        let links = Links::new(Port::Transport, local_addr, config);
        Self { links, dialer: Dialer::default(), buffer: FrameBuffer::new(config.wire) }
    }

    /// Sends a bundle of messages, in several frames if some of them should overtake others. The
    /// messages of the last frame remain in `bundle`.
    pub(super) fn send_messages(
        &mut self,
        now: Time,
        bundle: &mut OutFrame,
        is_member: IsMember<'_>,
        out: &mut Out,
    ) {
        if let Route::Peer(to) = bundle.route
            && bundle.messages.iter().any(|message| message.priority == Priority::Retransmission)
        {
            self.links.remove_queued_retransmissions(to, &mut bundle.messages);
            if bundle.messages.is_empty() {
                return;
            }
        }
        if !self.should_split(bundle) {
            return self.send(now, Packet::Frame(bundle), is_member, out);
        }
        // Reliable unicasts stay together, because their seqnos must arrive in order.
        let part_of = |message: &crate::Message| match TrafficClass::of(message) {
            TrafficClass::OrderedUnicast => TrafficClass::Unicast,
            class => class,
        };
        let mut rest = core::mem::take(&mut bundle.messages);
        while let Some(part) = rest.iter().map(part_of).min() {
            bundle.messages = rest.extract_if(.., |message| part_of(message) == part).collect();
            self.send(now, Packet::Frame(bundle), is_member, out);
        }
    }

    /// Returns whether `bundle` mixes traffic classes that need their own frames. Without a backlog,
    /// one frame is cheaper.
    fn should_split(&self, bundle: &OutFrame) -> bool {
        let [first, others @ ..] = &bundle.messages[..] else { return false };
        if others.is_empty() {
            return false;
        }
        let class = TrafficClass::of(first);
        if others.iter().all(|message| TrafficClass::of(message) == class) {
            return false;
        }
        // In another queue, such a message could be overtaken by its successors, and appear lost.
        let needs_own_queue =
            |class| matches!(class, TrafficClass::Interactive | TrafficClass::Bulk);
        if bundle.messages.iter().map(TrafficClass::of).any(needs_own_queue) {
            return true;
        }
        match &bundle.route {
            Route::Peer(to) | Route::PeerUnfragmented(to) => self.links.is_backlogged(*to),
            Route::Peers(all) => all.iter().any(|to| self.links.is_backlogged(*to)),
            Route::Multicast | Route::MulticastAndPeers(_) => true,
        }
    }

    /// Sends a packet, encoding it once for all recipients. The TCP transport lists the recipients
    /// explicitly; [`Route::Multicast`] sends to every connected peer.
    pub(super) fn send(
        &mut self,
        now: Time,
        packet: Packet<'_>,
        is_member: IsMember<'_>,
        out: &mut Out,
    ) {
        let frame = self.buffer.length_prefixed(packet);
        let mut send = |to: SocketAddr, frame| {
            if let Some(frame) = self.links.send_without_connecting(now, to, frame, out) {
                self.dialer.send(now, (to, frame), &mut self.links, is_member, out);
            }
        };
        match packet.route() {
            Route::Peer(to) | Route::PeerUnfragmented(to) => send(*to, frame),
            Route::Peers(all) => {
                for to in all {
                    send(*to, frame.clone());
                }
            }
            Route::Multicast | Route::MulticastAndPeers(_) => {
                for to in self.links.connected_peers().collect::<Vec<_>>() {
                    self.links.send(now, to, frame.clone(), out);
                }
            }
        }
    }

    /// Processes a socket event, and passes decoded frames to `stack`, which is also notified of
    /// connections that are opened, lost or refused. An undecodable frame does not affect later ones,
    /// because its length is known.
    pub(super) fn receive(&mut self, now: Time, ev: RawEvent, out: &mut Out, stack: &mut Stack) {
        self.links.on_event(now, ev, out, &mut |ev| deliver(now, self.buffer.wire, ev, stack));
    }

    /// Fires due timers. If one of them makes an incoming connection replace the outgoing one, the
    /// frames buffered on the incoming connection are passed to `stack`.
    pub(super) fn advance(&mut self, now: Time, out: &mut Out, stack: &mut Stack) {
        self.links.advance(now, out, &mut |ev| deliver(now, self.buffer.wire, ev, stack));
    }
}

fn deliver(now: Time, wire: crate::wire::Context, ev: LinkEvent, stack: &mut Stack) {
    let event = match ev {
        LinkEvent::Frame { peer, bytes } => decode(wire, &stack.group().cluster, bytes, Some(peer)),
        LinkEvent::InvalidData { from, error } => NetEvent::Undecodable { error, from },
        LinkEvent::Down { peer, why: Down::Refused } => NetEvent::ConnectionRefused(Some(peer)),
        LinkEvent::Down { peer, why: Down::Lost } => NetEvent::ConnectionLost(peer),
        LinkEvent::Up { peer, .. } => NetEvent::ConnectionOpened(peer),
        LinkEvent::Down { .. } | LinkEvent::Proxied => return,
    };
    stack.receive(now, event);
}
