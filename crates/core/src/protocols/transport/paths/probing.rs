//! Sends [probes](super) and handles their responses and timeouts. Probes provide the feedback for
//! congestion control, find the path MTU, and detect members that IP multicast does not reach.
//!
//! A `dest` of `None` stands for the group.

use super::mtu::{MtuDiscovery, SizeProbe};
use super::path::MulticastRoute;
use super::probe::{Probe, Report, Segment};
use super::{PROBE_TIMER, Paths, TrafficKind, addresses_of};
use crate::protocols::transport::packet::Packet;
use crate::stack::app::NetworkNotice;
use crate::stack::net::Route;
use crate::types::capabilities::is_rgroups;
use crate::wire::header::Rtt;
use crate::wire::{self, Body};
use crate::{AppEvent, Cx, DropReason, Mark, Query, Uuid};
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// The interval at which IP multicast is tested while some member does not receive it.
const MULTICAST_RETEST_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum interval between multicast probes that other members trigger.
const MULTICAST_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between repeated multicast probes, per receiver. Every receiver answers a
/// repetition and can cause the next one, so without a limit they multiply under congestion.
const REPEAT_SPACING: Duration = Duration::from_millis(2);
/// How long after the reduction of a window the network counts as the bottleneck.
const CONGESTION_MEMORY: Duration = Duration::from_millis(500);
/// An upper bound of the bytes that a segment's packet adds to it, without the cluster name.
const SEGMENT_OVERHEAD: usize = 80;

impl Paths {
    /// Sends a probe for feedback on all packets sent to `dest` so far.
    #[cold]
    pub(super) fn probe(&mut self, dest: Option<Uuid>, cx: &mut Cx<'_>) {
        let kind = if dest.is_some() { TrafficKind::Unicast } else { TrafficKind::Multicast };
        self.probes += 1;
        let queue = self.queue(dest, cx);
        let checkpoint = queue.next_checkpoint(cx.now);
        let previous = core::mem::replace(&mut queue.last_probe, checkpoint);
        self.send_probe(Probe::Feedback(kind, checkpoint.seq), dest, Body::Empty, cx);
        // The probe counts even if the destination has no address.
        let sent = &mut self.queue(dest, cx).sent;
        sent.packets = sent.packets.max(checkpoint.sent.packets);
        self.multicast_queue.limits = None;
        for member in self.recipients(dest) {
            self.path(member, cx).on_probe(kind, previous, checkpoint);
            self.search_mtu(member, false, cx);
        }
    }

    fn recipients(&self, dest: Option<Uuid>) -> Vec<Uuid> {
        dest.map_or_else(|| self.receivers.clone(), |member| [member].into())
    }

    /// Builds a probe. If a JGroups member may receive it, it also has a header of a higher layer,
    /// because JGroups would otherwise deliver it to the application.
    fn request(&self, probe: Probe, dest: Option<Uuid>, body: Body, cx: &Cx<'_>) -> wire::Message {
        let request = probe.request(dest, body, cx);
        let needs_response = match dest {
            Some(member) if is_rgroups(member) => return request,
            Some(_) => true,
            None => !self.receivers.iter().all(|m| is_rgroups(*m)),
        };
        match cx.ask_above(|reply| Query::ProbeHeader { needs_response, reply }) {
            Some((id, header)) => request.with_header(id, header),
            None => request,
        }
    }

    fn send_probe(&mut self, probe: Probe, dest: Option<Uuid>, body: Body, cx: &mut Cx<'_>) {
        let request = self.request(probe, dest, body, cx);
        let route = match dest {
            Some(member) => cx.address_of(member).map(Route::Peer),
            None if self.ip_multicast => Some(Route::Multicast),
            None => Some(Route::Peers(addresses_of(&self.receivers, cx))),
        };
        if let Some(route) = route {
            self.emit(dest, Packet::single(route, request, cx), None, cx);
        }
    }

    /// Counts packets that arrived from the network.
    pub(in crate::protocols::transport) fn count_received(
        &mut self,
        from: SocketAddr,
        multicast: bool,
        packets: u32,
    ) {
        let kind = if multicast { TrafficKind::Multicast } else { TrafficKind::Unicast };
        self.receiver.count(from, kind, packets);
    }

    /// Handles a message with a round-trip request or response. Returns a response to send, or a
    /// reassembled packet to process.
    pub(in crate::protocols::transport) fn receive(
        &mut self,
        src: Uuid,
        from: Option<SocketAddr>,
        rtt: Rtt,
        body: &Body,
        cx: &mut Cx<'_>,
    ) -> Received {
        let index = match rtt {
            Rtt::None => return Received::Nothing,
            Rtt::Request(index) => index,
            Rtt::Response(index) => {
                self.on_response(src, Probe::from_index(index), body, cx);
                return Received::Nothing;
            }
        };
        let body = match (Probe::from_index(index), from) {
            _ if !is_rgroups(src) => Body::Empty,
            (Probe::Feedback(kind, _), Some(from)) if cx.is_member(src) => {
                self.receiver.report(src, from, kind, cx).encode()
            }
            (Probe::Feedback(..) | Probe::Echo(_), _) => Body::Empty,
            (Probe::Segment(number), _) => {
                let Some(segment) = Segment::decode(body) else {
                    cx.drop_from_peer(DropReason::Malformed, Some(src));
                    return Received::Nothing;
                };
                let packet = self.receiver.reassemble(src, number, segment, cx.now);
                return packet.map_or(Received::Nothing, Received::Packet);
            }
        };
        Received::Respond(body)
    }

    fn on_response(&mut self, member: Uuid, probe: Probe, body: &Body, cx: &mut Cx<'_>) {
        let Some(path) = self.paths.get_mut(&member) else { return };
        self.multicast_queue.limits = None;
        match probe {
            Probe::Feedback(kind, seq) => {
                let (previous_rtt, previous_window) = (path.rtt.smoothed(), path.window());
                let report = Report::decode(body);
                let reduced = path.on_response(kind, seq, report, cx.input_delay(), cx.now);
                if path.window() < previous_window {
                    self.congested_until = cx.now + CONGESTION_MEMORY;
                }
                cx.mark_if(Mark::RoundTripEstimateRestarted, || {
                    path.rtt.smoothed() < previous_rtt.map(|rtt| rtt / 2)
                });
                self.congestion_events += u64::from(reduced);
            }
            Probe::MULTICAST_ECHO if path.multicast_route == MulticastRoute::Unicast => {
                path.multicast_route = MulticastRoute::WORKING;
                cx.notify_app(AppEvent::Network(NetworkNotice::MulticastRestored { member }));
                self.update_unicast_receivers();
            }
            Probe::Echo(seq) => {
                self.step_mtu(member, cx, |mtu, pto, now| mtu.on_response(seq, pto, now))
            }
            Probe::Segment(_) => {}
        }
        self.arm_for(member, cx);
    }

    /// Handles the response of a JGroups member, which a higher layer has received.
    pub(in crate::protocols::transport) fn on_jgroups_response(
        &mut self,
        member: Uuid,
        cx: &mut Cx<'_>,
    ) {
        let Some(path) = self.paths.get_mut(&member) else { return };
        path.on_unnumbered_response(cx.now);
        self.multicast_queue.limits = None;
        self.arm_for(member, cx);
    }

    /// Handles a retransmission request of a JGroups member.
    pub(in crate::protocols::transport) fn on_jgroups_loss(&mut self, member: Uuid, cx: &Cx<'_>) {
        let Some(path) = self.paths.get_mut(&member) else { return };
        self.congestion_events += u64::from(path.on_retransmission_request(cx.now));
        self.multicast_queue.limits = None;
    }

    /// Checks whether multicasts reach all members.
    pub(in crate::protocols::transport) fn check_multicast(&mut self, cx: &mut Cx<'_>) {
        let is_due = cx.now.since(self.multicast_queue.last_probe.at) >= MULTICAST_CHECK_INTERVAL;
        if self.ip_multicast && is_due && !self.receivers.is_empty() {
            self.probe(None, cx);
        }
    }

    /// Repeats the probes that have timed out.
    pub(in crate::protocols::transport) fn on_probe_timer(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        let due = self.paths.iter().filter(|(_, p)| p.deadline().is_some_and(|at| at <= now));
        let mut repeat_multicast = false;
        for member in due.map(|(member, _)| *member).collect::<Vec<_>>() {
            let (numbered, ip_multicast) = (is_rgroups(member), self.ip_multicast);
            let path = self.path(member, cx);
            let mut repeat_unicast = path.on_timer(TrafficKind::Unicast, numbered, now);
            if path.on_timer(TrafficKind::Multicast, numbered, now) {
                repeat_multicast = true;
                // A unicast probe distinguishes a multicast failure from a failed peer.
                repeat_unicast |= numbered && ip_multicast;
                if numbered && ip_multicast && path.on_multicast_timeout(now) {
                    cx.notify_app(AppEvent::Network(NetworkNotice::MulticastFailed { member }));
                    self.multicast_retest.get_or_insert(now + MULTICAST_RETEST_INTERVAL);
                    self.update_unicast_receivers();
                }
            }
            if repeat_unicast {
                self.probe(Some(member), cx);
            }
            self.step_mtu(member, cx, MtuDiscovery::on_timer);
        }
        self.multicast_queue.limits = None;
        // A repetition that is skipped here is made up for at the receiver's next timeout.
        if repeat_multicast && now >= self.next_probe_repeat {
            self.next_probe_repeat = now + REPEAT_SPACING * self.receivers.len() as u32;
            self.probe(None, cx);
        }
        if self.multicast_retest.take_if(|at| *at <= now).is_some()
            && !self.unicast_receivers.is_empty()
        {
            let request = self.request(Probe::MULTICAST_ECHO, None, Body::Empty, cx);
            self.multicast_queue.sent.packets += 1;
            Packet::single(Route::Multicast, request, cx).emit(cx);
            self.multicast_retest = Some(now + MULTICAST_RETEST_INTERVAL);
        }
        let deadlines = self.paths.values().filter_map(super::Path::deadline);
        if let Some(at) = deadlines.chain(self.multicast_retest).min() {
            cx.arm(PROBE_TIMER, at);
        }
    }

    fn arm_for(&self, member: Uuid, cx: &mut Cx<'_>) {
        if let Some(at) = self.paths.get(&member).and_then(super::Path::deadline) {
            cx.arm_by(PROBE_TIMER, at);
        }
    }

    /// Recomputes the members that get unicast copies of multicasts. The responses of JGroups
    /// members do not show whether IP multicast reaches them, so they get copies whenever an
    /// rgroups member does.
    pub(super) fn update_unicast_receivers(&mut self) {
        let failed = |m: &Uuid| {
            self.paths.get(m).is_some_and(|p| p.multicast_route == MulticastRoute::Unicast)
        };
        let any_failed = self.receivers.iter().any(failed);
        let needs_copy = |m: &Uuid| any_failed && (failed(m) || !is_rgroups(*m));
        self.unicast_receivers = self.receivers.iter().copied().filter(needs_copy).collect();
    }

    /// Recomputes the datagram size. JGroups members cannot confirm a size, so the path to them is
    /// assumed to match the local interface.
    pub(super) fn update_datagram_size(&mut self) {
        let Some(link_size) = self.link_size else { return };
        self.has_jgroups_receiver = !self.receivers.iter().all(|m| is_rgroups(*m));
        let size_of = |m: &Uuid| match self.paths.get(m).and_then(|p| p.mtu.as_ref()) {
            Some(mtu) => mtu.size(),
            None if is_rgroups(*m) => self.base_size,
            None => link_size,
        };
        self.datagram_size =
            self.receivers.iter().map(size_of).min().unwrap_or(self.base_size).min(link_size);
    }

    fn search_mtu(&mut self, member: Uuid, after_loss: bool, cx: &mut Cx<'_>) {
        self.step_mtu(member, cx, |mtu, timeout, now| mtu.poll(after_loss, timeout, now));
        self.arm_for(member, cx);
    }

    /// Runs one step of path MTU discovery with the probe timeout and the time, and sends the
    /// resulting probe.
    fn step_mtu(
        &mut self,
        member: Uuid,
        cx: &mut Cx<'_>,
        step: impl FnOnce(&mut MtuDiscovery, Duration, crate::Time) -> Option<SizeProbe>,
    ) {
        let path = self.path(member, cx);
        let Some(mtu) = &mut path.mtu else { return };
        let before = mtu.size();
        let next = step(mtu, path.rtt.probe_timeout(), cx.now);
        let failure = mtu.take_failure();
        if mtu.size() != before {
            self.update_datagram_size();
        }
        if let Some(dropped) = failure {
            cx.notify_app(AppEvent::Network(NetworkNotice::PathMtuReduced { member, dropped }));
        }
        let Some(SizeProbe { size, seq }) = next else { return };
        let Some(at) = cx.address_of(member) else { return };
        let padded = |length| {
            let body = Body::bytes(alloc::vec![0; length]);
            let request = Probe::Echo(seq).request(Some(member), body, cx);
            Packet::single(Route::PeerUnfragmented(at), request, cx)
        };
        let overhead = padded(0).encode(cx).len();
        padded(size.saturating_sub(overhead)).emit(cx);
        self.send_probe(Probe::Echo(seq + 1), Some(member), Body::Empty, cx);
        self.path(member, cx).unicast_queue.sent.packets += 1;
    }

    /// Handles a packet that exceeds the confirmed datagram size, or that retransmits messages and
    /// exceeds the base size. Starts path MTU discovery, and sends the packet in segments to the
    /// members whose path may drop it. Returns whether that leaves no other recipient.
    #[inline(never)]
    pub(super) fn check_size(
        &mut self,
        dest: Option<Uuid>,
        packet: &mut Packet,
        after_loss: bool,
        cx: &mut Cx<'_>,
    ) -> bool {
        let mut unserved = Vec::new();
        for member in self.recipients(dest) {
            cx.mark_if(Mark::SizeCheckCreatesNonMemberPath, || {
                !cx.is_member(member) && !self.paths.contains_key(&member)
            });
            self.search_mtu(member, after_loss, cx);
            let mtu = self.path(member, cx).mtu.as_ref().filter(|m| packet.frame.size > m.size());
            // Segments turn a multicast into a copy per member, so they need a known failure. A unicast
            // gets them unless the path is known to carry full-sized IP fragments.
            let may_be_dropped =
                mtu.is_some_and(|m| m.is_black_hole() || dest.is_some() && !m.fills_link());
            cx.mark_if(Mark::SegmentsOnUnconfirmedPath, || {
                may_be_dropped && mtu.is_some_and(|m| !m.is_black_hole())
            });
            if !(may_be_dropped && self.send_segments(member, packet.encode(cx), cx)) {
                unserved.push(member);
            }
        }
        // The whole packet may also reach a member that got the segments.
        if dest.is_none() && unserved.len() < self.receivers.len() && packet.has_unreliable_data() {
            cx.mark_if(Mark::UnreliableMulticastInSegments, || !unserved.is_empty());
            packet.route = Route::Peers(addresses_of(&unserved, cx));
        }
        unserved.is_empty()
    }

    /// Sends an encoded packet in segments of the base size. Returns `false` if the cluster name
    /// leaves too little space for that.
    fn send_segments(&mut self, member: Uuid, packet: Bytes, cx: &mut Cx<'_>) -> bool {
        let size =
            self.base_size.saturating_sub(SEGMENT_OVERHEAD + cx.group().cluster.len()).max(1);
        let Ok(count) = u8::try_from(packet.len().div_ceil(size)) else { return false };
        self.segmented = (self.segmented + 1) % Probe::SEQ_LIMIT;
        for (index, part) in (0..count).zip(packet.chunks(size)) {
            let body = Segment { index, count, bytes: packet.slice_ref(part) }.encode();
            self.send_probe(Probe::Segment(self.segmented), Some(member), body, cx);
        }
        true
    }
}

/// The result of [`Paths::receive`].
#[derive(Debug)]
pub(in crate::protocols::transport) enum Received {
    Nothing,
    /// The request must be answered with this payload.
    Respond(Body),
    /// The message completed this segmented packet.
    Packet(Bytes),
}
