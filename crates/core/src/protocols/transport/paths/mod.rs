//! Congestion control, pacing and path MTU discovery for UDP (docs/internals/transport.md).
//!
//! Data packets have no field for acknowledgements, so the sender inserts a *probe* 4 to 16
//! times per window. Its response shows that all earlier packets have left the network, how many of
//! them arrived, and the round-trip time. Each receiver has its own CUBIC window, and a multicast
//! is sent when all windows have capacity (Golestani and Sabnani, "Fundamental observations on
//! multicast congestion control in the Internet", 1999).
//!
//! Packets wait in one queue for the group and one per member. Retransmissions go first, but are
//! charged to the same window. Interactive and bulk packets take turns with that data. Control
//! traffic never waits.
//!
//! A packet that is too large for the path to its receiver is split into segments.

mod cubic;
mod delay;
mod feedback;
mod mtu;
mod path;
mod probe;
mod probing;
mod queue;
mod receiver;
mod reordering;
mod rtt;

use super::bundler::Target;
use super::packet::Packet;
use crate::SocketLimits;
use crate::stack::net::Route;
use crate::stack::query::{MessageId, Outstanding};
use crate::types::capabilities::is_rgroups;
use crate::types::message::is_membership_message;
use crate::{Cx, DropReason, Message, Priority, Time, TimerKey, Uuid, VecMap};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;
use mtu::{BASE_SIZE, MtuDiscovery};
use path::Path;
pub(super) use probing::Received;
use queue::{Limits, SendQueue};
use receiver::Receiver;

/// Fires at the next probe timeout.
pub(super) const PROBE_TIMER: TimerKey = TimerKey(3);
/// Starts a turn when the pacer allows more packets.
const PACING_TIMER: TimerKey = TimerKey(4);
pub(super) const EXPIRY_TIMER: TimerKey = TimerKey(5);

/// The time after which the path to a non-member is removed, unless it has queued packets.
const NON_MEMBER_EXPIRY: Duration = Duration::from_secs(20);

/// The two streams of packets that a peer receives from this member. They arrive on different
/// sockets, so each has its own probes and counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TrafficKind {
    Multicast,
    Unicast,
}

impl TrafficKind {
    const ALL: [Self; 2] = [TrafficKind::Multicast, TrafficKind::Unicast];

    fn other(self) -> Self {
        match self {
            TrafficKind::Multicast => TrafficKind::Unicast,
            TrafficKind::Unicast => TrafficKind::Multicast,
        }
    }
}

/// Returns the known physical addresses of `members`, each once. A restarted process has the address of its
/// predecessor, which may still be a member.
fn addresses_of(members: &[Uuid], cx: &Cx<'_>) -> Vec<SocketAddr> {
    let mut addresses = Vec::with_capacity(members.len());
    for at in members.iter().filter_map(|m| cx.address_of(*m)) {
        if addresses.contains(&at) {
            cx.mark(crate::Mark::UnicastCopyToSharedAddress);
        } else {
            addresses.push(at);
        }
    }
    addresses
}

/// Returns whether a joiner or another subgroup may need `packet`, although they are not in the view yet.
fn has_membership_message(packet: &Packet) -> bool {
    packet.frame.content.individual().iter().any(|m| is_membership_message(m))
}

/// The paths to all peers. A destination (`dest`) of `None` is the group.
#[derive(Debug, Default)]
pub(super) struct Paths {
    /// The largest datagram that the local interface sends unfragmented, in bytes; `None` if it
    /// carries any datagram.
    link_size: Option<usize>,
    /// [`BASE_SIZE`] without the bytes that the driver adds, which no size of this module includes.
    base_size: usize,
    /// The size of a full datagram, in bytes.
    segment: u64,
    /// Whether multicasts are sent by IP multicast.
    ip_multicast: bool,
    /// The other members of the view, without those that a pending view removes.
    receivers: Vec<Uuid>,
    /// A path is created when data is first sent on it.
    paths: VecMap<Uuid, Path>,
    multicast_queue: SendQueue,
    /// The members whose unicast queue is not empty.
    backlogged: BTreeSet<Uuid>,
    /// The largest datagram that reaches all receivers, in bytes.
    datagram_size: usize,
    /// The receivers that get multicasts as unicast copies.
    unicast_receivers: Vec<Uuid>,
    /// When IP multicast to `unicast_receivers` is tested next.
    multicast_retest: Option<Time>,
    /// The earliest time at which a timeout may repeat a multicast probe.
    next_probe_repeat: Time,
    /// The number of packets that were split into segments.
    segmented: u32,
    has_jgroups_receiver: bool,
    /// Until this time, the network counts as the bottleneck, so no datagram is padded.
    congested_until: Time,
    receiver: Receiver,
    congestion_events: u64,
    /// The number of feedback probes sent.
    probes: u64,
}

impl Paths {
    /// `max_size` is the configured limit of a bundle, in bytes.
    pub(super) fn new(socket: SocketLimits, max_size: usize, ip_multicast: bool) -> Self {
        let link_size = socket.datagram_size.map(|size| size.saturating_sub(socket.overhead));
        let base_size = BASE_SIZE - socket.overhead;
        Self {
            link_size,
            base_size,
            segment: link_size.map_or(max_size, |size| size.min(max_size)).max(base_size) as u64,
            ip_multicast,
            datagram_size: link_size.map_or(usize::MAX, |size| size.min(base_size)),
            ..Self::default()
        }
    }

    /// Returns the size of the largest datagram that reaches all members, in bytes, or `None` if
    /// any datagram does.
    pub(super) fn datagram_size(&self) -> Option<usize> {
        self.link_size.map(|_| self.datagram_size)
    }

    pub(super) fn round_trip_time(&self, member: Uuid) -> Option<Duration> {
        self.paths.get(&member)?.rtt.smoothed()
    }

    pub(super) fn install_view(&mut self, cx: &mut Cx<'_>) {
        let others = cx.group().members().iter().copied().filter(|m| *m != cx.local());
        self.receivers = others.collect();
        self.receiver.retain(|m| cx.is_member(m));
        self.retain_receivers(|m| cx.is_member(m));
        self.expire_non_members(cx);
    }

    pub(super) fn expire_non_members(&mut self, cx: &mut Cx<'_>) {
        self.paths.retain(|m, path| cx.is_member(*m) || !path.unicast_queue.is_empty());
        if self.paths.keys().any(|m| !cx.is_member(*m)) {
            cx.arm(EXPIRY_TIMER, cx.now + NON_MEMBER_EXPIRY);
        }
    }

    /// Stops limiting multicasts by the members that `remains` rejects.
    pub(super) fn retain_receivers(&mut self, remains: impl Fn(Uuid) -> bool) {
        self.receivers.retain(|m| remains(*m));
        self.paths.iter_mut().filter(|(m, _)| !remains(**m)).for_each(|(_, p)| p.leave_multicast());
        self.multicast_queue.limits = None;
        if self.receivers.is_empty() {
            self.multicast_queue
                .retain(|p| p.frame.target != Target::Group || has_membership_message(p));
        }
        self.update_datagram_size();
        self.update_unicast_receivers();
    }

    /// Returns whether packets to `target` are waiting.
    pub(super) fn is_backlogged(&self, target: Target) -> bool {
        match target {
            Target::Group => !self.multicast_queue.is_empty(),
            Target::Member(member, _) => self.backlogged.contains(&member),
            Target::Physical(_) => false,
        }
    }

    /// Returns the queued bytes and the members that they wait for, if there are any.
    pub(super) fn unsent(&self) -> Option<Outstanding> {
        let unicast = self.backlogged.iter().filter_map(|m| self.paths.get(m));
        let queues = unicast.map(|p| &p.unicast_queue).chain([&self.multicast_queue]);
        let count = queues.map(|q| q.queued_bytes() as u64).sum();
        let acked =
            |m: &Uuid| Some(self.paths.get(m)?.feedback(TrafficKind::Multicast)?.acked_bytes());
        let slowest = self
            .receivers
            .iter()
            .filter(|_| !self.multicast_queue.is_empty())
            .min_by_key(|m| acked(m));
        (count > 0).then(|| Outstanding {
            count,
            by: self.backlogged.iter().chain(slowest).copied().collect(),
        })
    }

    /// Returns whether a copy of message `id` is still queued for `dest`.
    pub(super) fn is_queued(&self, id: MessageId, dest: Option<Uuid>) -> bool {
        let path = dest.and_then(|dest| self.paths.get(&dest));
        self.multicast_queue.holds(id) || path.is_some_and(|p| p.unicast_queue.holds(id))
    }

    /// Returns the bytes of the queued unicasts to `member`.
    pub(super) fn queued_for(&self, member: Uuid) -> u64 {
        self.paths.get(&member).map_or(0, |path| path.unicast_queue.queued_bytes() as u64)
    }

    /// Sends a packet, or queues its data until the window and the pacer allow it.
    pub(super) fn send(&mut self, packet: Packet, cx: &mut Cx<'_>) {
        let dest = match packet.frame.target {
            // No window would limit the data, and it would keep the messages of a merge off the link.
            Target::Group if self.receivers.is_empty() => {
                for (priority, part) in packet.split_by_priority(cx) {
                    if priority == Priority::Control || has_membership_message(&part) {
                        part.emit(cx);
                    }
                }
                return;
            }
            Target::Group => None,
            Target::Member(member, _) => Some(member),
            Target::Physical(_) => return packet.emit(cx),
        };
        if packet.frame.content.only_has(Priority::Control) {
            return self.emit(dest, packet, None, cx);
        }
        if self.queue(dest, cx).is_empty()
            && let Some(limits) = self.capacity(dest, cx)
        {
            return self.emit_data(dest, packet, &limits, cx);
        }
        for (priority, part) in packet.split_by_priority(cx) {
            if priority == Priority::Control {
                self.emit(dest, part, None, cx);
            } else if self.queue(dest, cx).push(part, priority) {
                self.backlogged.extend(dest);
            } else {
                cx.drop_from_peer(DropReason::OverLimit, dest);
            }
        }
    }

    /// Appends a control unicast to the queue of multicasts.
    pub(super) fn queue_behind_multicasts(&mut self, packet: Packet, cx: &mut Cx<'_>) {
        if !self.multicast_queue.push(packet, Priority::Data) {
            cx.drop_from_peer(DropReason::OverLimit, None);
        }
    }

    /// Sends the queued packets that the windows and the pacer allow.
    pub(super) fn send_queued(&mut self, cx: &mut Cx<'_>) {
        if self.backlogged.is_empty() && self.multicast_queue.is_empty() {
            return;
        }
        for dest in core::mem::take(&mut self.backlogged).into_iter().map(Some).chain([None]) {
            while !self.queue(dest, cx).is_empty()
                && let Some(limits) = self.capacity(dest, cx)
                && let Some(packet) = self.queue(dest, cx).pop()
            {
                match (dest, packet.frame.target) {
                    (None, Target::Member(member, _)) => self.emit(Some(member), packet, None, cx),
                    _ => self.emit_data(dest, packet, &limits, cx),
                }
            }
            if !self.queue(dest, cx).is_empty() {
                self.backlogged.extend(dest);
            }
        }
    }

    /// Sends all queued packets regardless of the windows, because the transport is stopping.
    pub(super) fn drain(&mut self, cx: &mut Cx<'_>) {
        for dest in core::mem::take(&mut self.backlogged).into_iter().map(Some).chain([None]) {
            while let Some(packet) = self.queue(dest, cx).pop() {
                packet.emit(cx);
            }
        }
    }

    /// Returns the path to `member`, and creates it if necessary. A path to a non-member expires.
    fn path(&mut self, member: Uuid, cx: &mut Cx<'_>) -> &mut Path {
        self.paths.entry(member).or_insert_with(|| {
            if !cx.is_member(member) {
                cx.arm_by(EXPIRY_TIMER, cx.now + NON_MEMBER_EXPIRY);
            }
            let mtu = self
                .link_size
                .filter(|_| is_rgroups(member))
                .map(|size| MtuDiscovery::new(self.base_size, size));
            Path::new(self.segment, mtu)
        })
    }

    fn queue(&mut self, dest: Option<Uuid>, cx: &mut Cx<'_>) -> &mut SendQueue {
        match dest {
            Some(member) => &mut self.path(member, cx).unicast_queue,
            None => &mut self.multicast_queue,
        }
    }

    /// Returns the limits of `dest` if they allow another packet now. Otherwise makes sure that a
    /// response or a timer will unblock the queue.
    fn capacity(&mut self, dest: Option<Uuid>, cx: &mut Cx<'_>) -> Option<Limits> {
        let limits = self.queue(dest, cx).limits.unwrap_or_else(|| self.compute_limits(dest));
        let queue = self.queue(dest, cx);
        queue.limits = Some(limits);
        if queue.sent.bytes >= limits.send_upto {
            if queue.unprobed_bytes() >= limits.probe_interval {
                self.probe(dest, cx);
            }
            return None;
        }
        if let Some(at) = queue.paced_until(cx.now) {
            cx.arm_by(PACING_TIMER, at);
            return None;
        }
        Some(limits)
    }

    /// Combines the limits of all receivers of `dest`.
    fn compute_limits(&self, dest: Option<Uuid>) -> Limits {
        let strictest = |a: Limits, b: Limits| Limits {
            send_upto: a.send_upto.min(b.send_upto),
            probe_interval: a.probe_interval.min(b.probe_interval),
            rate: a.rate.into_iter().chain(b.rate).reduce(f64::min),
        };
        let multicast = |unresponsive: bool| {
            let kind = TrafficKind::Multicast;
            let selected =
                |p: &&Path| p.feedback(kind).is_some_and(|f| f.is_unresponsive() == unresponsive);
            self.paths
                .values()
                .filter(selected)
                .filter_map(|p| p.limits(kind, || true))
                .reduce(strictest)
        };
        let limits = match dest {
            Some(member) => {
                let is_member = || self.receivers.contains(&member);
                self.paths.get(&member).and_then(|p| p.limits(TrafficKind::Unicast, is_member))
            }
            // Unresponsive receivers set the pace only if there are no others.
            None => multicast(false).or_else(|| multicast(true)),
        };
        // The first multicast probe creates the paths to the receivers.
        let probe_interval = (cubic::INITIAL_WINDOW / 4).max(self.segment);
        limits.unwrap_or(Limits { send_upto: u64::MAX, probe_interval, rate: None })
    }

    /// Sends a packet that congestion control applies to, followed by a probe if one is due.
    fn emit_data(&mut self, dest: Option<Uuid>, packet: Packet, limits: &Limits, cx: &mut Cx<'_>) {
        let size = packet.frame.size;
        let padding_limit = self.padding_limit(dest, &packet, cx);
        self.emit(dest, packet, padding_limit, cx);
        let queue = self.queue(dest, cx);
        queue.charge(size, limits, cx.now);
        if queue.unprobed_bytes() >= limits.probe_interval {
            self.probe(dest, cx);
        }
    }

    /// Returns the length up to which a data packet may be padded. Padding spends capacity of the network
    /// to save CPU time, so it applies only to long bursts on paths without congestion.
    fn padding_limit(
        &mut self,
        dest: Option<Uuid>,
        packet: &Packet,
        cx: &mut Cx<'_>,
    ) -> Option<usize> {
        let limit = self.datagram_size()?;
        let now = cx.now;
        let is_padded = self.queue(dest, cx).bursts.record(now)
            && now >= self.congested_until
            && !self.has_jgroups_receiver
            && dest.is_none_or(|member| cx.is_member(member))
            && packet.can_be_padded();
        is_padded.then_some(limit)
    }

    /// Passes a packet to the network and counts it.
    fn emit(
        &mut self,
        dest: Option<Uuid>,
        mut packet: Packet,
        padding_limit: Option<usize>,
        cx: &mut Cx<'_>,
    ) {
        if self.link_size.is_some() && packet.frame.size > self.base_size {
            let is_retransmission = |m: &Message| m.priority == Priority::Retransmission;
            let after_loss = packet.frame.content.individual().iter().any(is_retransmission);
            if (after_loss || packet.frame.size > self.datagram_size)
                && self.check_size(dest, &mut packet, after_loss, cx)
            {
                return;
            }
        }
        match dest {
            Some(member) => {
                if let Some(path) = self.paths.get_mut(&member) {
                    path.unicast_queue.sent.packets += 1;
                }
            }
            None => self.multicast_queue.sent.packets += 1,
        }
        if packet.route == Route::Multicast && !self.unicast_receivers.is_empty() {
            // A member that gets a copy may receive the IP multicast too.
            packet.route = match packet.has_unreliable_data() {
                true => Route::Peers(addresses_of(&self.receivers, cx)),
                false => Route::MulticastAndPeers(addresses_of(&self.unicast_receivers, cx)),
            };
        }
        packet.emit_padded(padding_limit, cx);
    }

    /// Reports the counters and gauges.
    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let queues = self.paths.values().map(|p| &p.unicast_queue).chain([&self.multicast_queue]);
        let rtts = self.paths.values().filter_map(|p| p.rtt.smoothed());
        out("congestion_queue_bytes", queues.map(|q| q.queued_bytes() as u64).sum());
        out("congestion_events", self.congestion_events);
        out("num_probes_sent", self.probes);
        out("min_congestion_window", self.paths.values().map(Path::window).min().unwrap_or(0));
        out("max_rtt_us", rtts.max().map_or(0, |rtt| rtt.as_micros() as u64));
        out("members_without_multicast", self.unicast_receivers.len() as u64);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.multicast_queue.check_invariants(check);
        check.only_members(&self.unicast_receivers, "the receivers of unicast copies");
        for (peer, path) in &self.paths {
            path.loss_detector.check_invariants(check);
            if !path.unicast_queue.is_empty() {
                path.unicast_queue.check_invariants(check);
                check.require(
                    self.backlogged.contains(peer),
                    "a path with queued packets is backlogged",
                );
            }
        }
        if check.is_at_rest() {
            check.only_members(self.paths.keys(), "the paths");
            check.empty(self.backlogged.len(), "backlogged paths");
            check.total(
                self.receivers.len() + 1,
                check.group().members().len(),
                "multicast receivers",
            );
        }
    }
}
