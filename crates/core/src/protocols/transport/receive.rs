//! The receive path: validates each message's destination, cluster and sender, and groups the
//! messages into batches.
//!
//! The delivery order matches JGroups' `TP.handleSingleMessage` and `TP.handleMessageBatch`: OOB
//! messages are delivered before regular ones, and OOB messages with the DONT_BUNDLE flag are
//! delivered individually. Traffic of other clusters does not affect protocol state.

use super::Transport;
use super::packet::Packet;
use super::paths::Received;
use crate::stack::net::Route;
use crate::stack::net::without_scope;
use crate::wire::header::{Rtt, TpHeader};
use crate::wire::{Address, Flags, Frame, FrameBody, Header, Payloads, ProtId, RunStart};
use crate::{Batch, Cx, DropReason, MessageRun, Uuid, wire};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;

/// The batches of one frame, in delivery order.
#[derive(Debug, Default)]
struct FrameBatches {
    oob: Vec<Batch>,
    regular: Vec<Batch>,
    /// The number of the frame's messages that have not been added yet.
    remaining: usize,
}

impl FrameBatches {
    /// Appends a message to the OOB batches or the regular batches, according to its flags. It
    /// joins the last batch if that has the same sender and the same kind of destination (multicast
    /// or unicast), and otherwise starts a new batch. This preserves order and takes linear time
    /// for any frame.
    fn add(&mut self, src: Uuid, m: wire::Message) {
        let oob = m.has(Flags::OOB);
        let batches = if oob { &mut self.oob } else { &mut self.regular };
        // Most frames yield a single batch, so the first batch reserves space for all remaining
        // messages.
        let capacity = if !batches.is_empty() || needs_own_batch(&m) { 1 } else { self.remaining };
        match batches.last_mut() {
            Some(b)
                if b.src == src
                    && b.multicast == m.is_multicast()
                    && !needs_own_batch(&m)
                    && !b.messages().last().is_some_and(|before| needs_own_batch(before)) =>
            {
                b.push(m.into());
            }
            Some(_) | None => {
                batches.push(Batch::with_first(src, m.into(), Vec::with_capacity(capacity)))
            }
        }
    }
}

/// Returns whether a message is dispatched in its own batch.
fn needs_own_batch(m: &wire::Message) -> bool {
    m.flags.contains(Flags::OOB | Flags::DONT_BUNDLE)
}

impl Transport {
    /// Handles a decoded frame.
    #[inline(always)] // Saves a copy of the frame.
    pub(super) fn receive(&mut self, frame: Frame, from: Option<SocketAddr>, cx: &mut Cx<'_>) {
        if from.map(without_scope) == Some(without_scope(cx.group().physical)) {
            // A socket receives its own multicasts, which were already delivered by loopback.
            return cx.drop_from_peer(DropReason::OwnMulticast, None);
        }
        self.count_packets(from, frame.multicast, 1);
        self.receive_messages(frame, from, true, cx);
    }

    /// Handles a packet that contains a foreign class.
    #[inline(never)]
    pub(super) fn receive_foreign(
        &mut self,
        packet: Bytes,
        from: Option<SocketAddr>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(mut frame) = self.foreign.decode(packet, from, cx) {
            cx.inner.wire_ids.apply_to_frame(&mut frame);
            self.receive(frame, from, cx);
        }
    }

    fn count_packets(&mut self, from: Option<SocketAddr>, multicast: bool, packets: u32) {
        if let (Some(paths), Some(from)) = (&mut self.paths, from) {
            paths.count_received(from, multicast, packets);
        }
    }

    /// Delivers the messages of a frame.
    ///
    /// A packet that exceeds the path MTU is sent as several segments, each carried by a message
    /// with a round-trip header. `is_datagram` is false for a frame that was reassembled from such
    /// segments. Messages with a round-trip header are ignored in that frame, so segments cannot be
    /// nested.
    #[inline(always)] // Saves a copy of the frame.
    fn receive_messages(
        &mut self,
        frame: Frame,
        from: Option<SocketAddr>,
        is_datagram: bool,
        cx: &mut Cx<'_>,
    ) {
        if frame.version != cx.group().wire.version {
            let now = cx.now;
            cx.foreign_traffic().version(frame.version, now, from);
        }
        match frame.body {
            FrameBody::Single(mut m) => {
                if let Some(src) = self.validate(&mut m, None, from, is_datagram, cx) {
                    self.counters.received += 1;
                    let storage = cx.inner.spare_lists.take(1);
                    cx.deliver_up(Batch::with_first(src, m.into(), storage));
                }
            }
            FrameBody::List { cluster, messages, .. } => {
                self.receive_list(cluster, messages, from, is_datagram, cx)
            }
        }
    }

    #[inline(never)]
    fn receive_list(
        &mut self,
        cluster: Option<Bytes>,
        messages: Vec<wire::Message>,
        from: Option<SocketAddr>,
        is_datagram: bool,
        cx: &mut Cx<'_>,
    ) {
        let mut batches = FrameBatches::default();
        let cluster = cluster.unwrap_or_default();
        let foreign = (cluster != cx.group().cluster).then_some(cluster);
        batches.remaining = messages.len();
        for mut m in messages {
            if let Some(src) = self.validate(&mut m, foreign.as_ref(), from, is_datagram, cx) {
                batches.add(src, m);
            }
            batches.remaining -= 1;
        }
        for batch in batches.oob.into_iter().chain(batches.regular) {
            self.counters.received += batch.len() as u64;
            cx.deliver_up(batch);
        }
    }

    /// Handles a message run that has arrived in this number of `packets`.
    ///
    /// A run from another member of this cluster is passed up as a whole. Any other run (this
    /// member's own, or one from another cluster) is split into messages and takes the normal
    /// receive path, which rejects and counts them.
    #[inline(never)]
    pub(super) fn receive_run(
        &mut self,
        start: RunStart,
        payloads: Payloads,
        from: Option<SocketAddr>,
        packets: u32,
        cx: &mut Cx<'_>,
    ) {
        let is_own_packet = from.map(without_scope) == Some(without_scope(cx.group().physical));
        let from_peer = start.cluster == cx.group().cluster && start.src != cx.local();
        let run = MessageRun::of_packet(&start, payloads);
        // The general path learns the address of an unknown sender from its unicasts.
        let is_routine =
            run.to().is_none_or(|to| to == cx.local() && cx.address_of(run.src).is_some());
        let multicast = run.is_multicast();
        if from_peer && is_routine && !is_own_packet {
            self.count_packets(from, multicast, packets);
            self.counters.received += run.len() as u64;
            return cx.run_up(run);
        }
        // The general path counts one packet.
        self.count_packets(from, multicast, packets - 1);
        let messages = run.into_batch().take_all().into_iter().map(|m| m.wire).collect();
        let src = Some(Address::Uuid(start.src));
        let dest = start.dest.map(|dest| dest.member.into());
        let body = FrameBody::List { dest, src, cluster: Some(start.cluster), messages };
        self.receive(Frame { version: cx.group().wire.version, multicast, body }, from, cx);
    }

    /// Validates a message and returns its sender if it is to be delivered. Rejected messages are
    /// counted.
    ///
    /// `foreign` is `Some(name)` if the enclosing frame names a cluster other than the local one.
    /// The messages of such a frame are rejected, except for those flagged both OOB and
    /// DONT_BUNDLE. As in JGroups, those are handled as if they had arrived alone, so only the
    /// cluster name in their own transport header is checked.
    fn validate(
        &mut self,
        m: &mut wire::Message,
        foreign: Option<&Bytes>,
        from: Option<SocketAddr>,
        is_datagram: bool,
        cx: &mut Cx<'_>,
    ) -> Option<Uuid> {
        let src = m.src.as_ref().and_then(Address::uuid);
        let sender = match src {
            _ if !is_local_destination(m.dest.as_ref(), cx) => Err(DropReason::NotForUs),
            _ if foreign.is_some() && !needs_own_batch(m) => Err(DropReason::WrongCluster),
            _ if names_other_cluster(m, cx) => Err(DropReason::WrongCluster),
            None => Err(DropReason::BadSender),
            Some(s) if s == cx.local() && m.is_multicast() => Err(DropReason::OwnMulticast),
            // A unicast that this member sends to itself never uses the network. This one must
            // therefore come from another process that uses this member's UUID, and is rejected.
            Some(s) if s == cx.local() => Err(DropReason::BadSender),
            Some(s) => Ok(s),
        };
        let src = match sender {
            Ok(src) => src,
            Err(why) => {
                if why == DropReason::WrongCluster {
                    let name = cluster_of(m).or(foreign).cloned().unwrap_or_default();
                    let now = cx.now;
                    cx.foreign_traffic().cluster(&name, now, from);
                }
                cx.drop_from_peer(why, src);
                return None;
            }
        };
        self.learn_address(src, m, from, cx);
        // No higher layer reads the transport's header, and it would keep the packet's buffer
        // alive.
        match m.headers.remove(ProtId::TP) {
            Some(Header::Tp(TpHeader { rtt, .. })) if rtt != Rtt::None => {
                if is_datagram {
                    self.receive_probe(src, m, rtt, from, cx);
                }
                None
            }
            _ => Some(src),
        }
    }

    /// Records the packet's source address as the physical address of `src`, if none is known yet.
    /// The source address is suitable for replies: datagrams are sent from the sender's unicast
    /// socket, and a TCP peer announces its listening address in the handshake.
    ///
    /// Nothing is learned from a message with a reliable multicast header, because another member
    /// may have retransmitted it on behalf of its original sender. An address that is already known
    /// is never overwritten.
    fn learn_address(
        &mut self,
        src: Uuid,
        m: &wire::Message,
        from: Option<SocketAddr>,
        cx: &mut Cx<'_>,
    ) {
        let Some(from) = from else { return };
        let may_be_relayed = m.headers.iter().any(|(_, h)| matches!(h, Header::NakAck(_)));
        if !may_be_relayed && cx.address_of(src).is_none() {
            cx.learn(src, None, Some(from));
            self.send_resolved(src, from, cx);
        }
    }

    /// Handles a message whose transport header marks it as a round-trip request or response.
    /// JGroups uses such messages to measure round-trip times. Over UDP, rgroups also uses them for
    /// the probes of congestion control and path MTU discovery, and to carry the segments of a
    /// packet that exceeds the path MTU. They are never passed to higher layers.
    #[cold]
    fn receive_probe(
        &mut self,
        src: Uuid,
        m: &wire::Message,
        rtt: Rtt,
        from: Option<SocketAddr>,
        cx: &mut Cx<'_>,
    ) {
        let received = match &mut self.paths {
            Some(paths) => paths.receive(src, from, rtt, &m.body, cx),
            None => Received::Respond(wire::Body::Empty),
        };
        match (received, rtt, cx.address_of(src)) {
            (Received::Packet(bytes), ..) => {
                match Frame::decode_for(cx.group().wire, &cx.group().cluster, bytes) {
                    Ok(frame) => self.receive_messages(frame, from, false, cx),
                    Err((error, packet)) if error.is_foreign() => {
                        if let Some(frame) = self.foreign.decode(packet, from, cx) {
                            self.receive_messages(frame, from, false, cx);
                        }
                    }
                    Err((error, _)) => cx.drop_undecodable(error, from),
                }
            }
            (Received::Respond(body), Rtt::Request(index), Some(at)) => {
                let (cluster, rtt) = (Some(cx.group().cluster.clone()), Rtt::Response(index));
                let response = wire::Message {
                    dest: Some(src.into()),
                    src: Some(cx.local().into()),
                    flags: m.flags & Flags::OOB,
                    body,
                    ..wire::Message::default()
                };
                // The response is identified by its transport header, which the encoding of a
                // bundled frame omits. It therefore bypasses the bundler and is sent in its own
                // packet.
                let response =
                    response.with_header(ProtId::TP, Header::Tp(TpHeader { cluster, rtt }));
                self.send(Packet::single(Route::Peer(at), response, cx), cx);
            }
            (Received::Respond(_) | Received::Nothing, ..) => {}
        }
    }
}

/// Returns whether `dest` is the group, this member, or its physical address.
fn is_local_destination(dest: Option<&Address>, cx: &Cx<'_>) -> bool {
    match dest {
        None => true,
        Some(Address::Ip(at)) => {
            at.socket_addr().map(without_scope) == Some(without_scope(cx.group().physical))
        }
        Some(other) => other.uuid() == Some(cx.local()),
    }
}

/// Returns whether the message's own header names another cluster. A missing name is accepted.
fn names_other_cluster(m: &wire::Message, cx: &Cx<'_>) -> bool {
    cluster_of(m).is_some_and(|c| *c != cx.group().cluster)
}

fn cluster_of(m: &wire::Message) -> Option<&Bytes> {
    match m.headers.get(ProtId::TP) {
        Some(Header::Tp(TpHeader { cluster, .. })) => cluster.as_ref(),
        _ => None,
    }
}
