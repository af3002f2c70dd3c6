//! The bottom layer, which converts between messages and packets (JGroups `TP`, its subclasses and
//! its bundler).
//!
//! For outgoing messages, it sets the source and cluster, loops back those addressed to this
//! member, and bundles the rest into [frames]. For incoming messages, it drops those that are not
//! for this member and groups the rest into batches.
//!
//! Where possible, multicasts travel as one [`MessageRun`], which avoids per-message work. Partly
//! filled frames are sent at the end of the turn.
//!
//! Over UDP, the `paths` module keeps packets within the path MTU and applies congestion control,
//! which may queue them according to their [priority]. Over TCP, the queue of each connection does that.
//!
//! The transport never retransmits and never blocks. Messages that cannot be sent are dropped and
//! counted, and the reliable protocols above retransmit them.
//!
//! [frames]: crate::protocols::transport::bundler
//! [priority]: crate::Priority

mod bundler;
mod config;
mod foreign;
mod lost_connections;
mod packet;
mod paths;
mod receive;
mod routing;
mod unresolved;

pub use config::{ClientAuth, InProcessConfig, TcpConfig, TransportConfig, UdpConfig};

use crate::stack::net::Route;
use crate::stack::net::{NetEvent, NetOp};
use crate::stack::size::{HEADROOM, MAX_PAYLOAD_LEN};
use crate::wire::{Address, FrameWriter, ProtId};
use crate::{
    Cx, Dir, DiscoveryEvent, Event, Facility, Flow, Group, Interests, Mark, MembershipEvent,
    Message, MessageRun, Protocol, Query, Replied, RunFlow, SendRefusal, Spec, Time, TimerKey,
    Traffic, Uuid, VecMap, View,
};
use crate::{FailureEvent, FlowEvent, FlushEvent, GroupChange, Priority};
use alloc::sync::Arc;

use bundler::{Bundler, ClosedFrame, Target};
use core::time::Duration;
use lost_connections::{LostConnections, member_at};
use packet::Packet;
use paths::{EXPIRY_TIMER, PROBE_TIMER, Paths};
use unresolved::UnresolvedQueues;

/// The timer that repeats the lookup of unknown physical addresses.
const TICK: TimerKey = TimerKey(1);
/// The timer that closes the connections to departed members once [`LEAVE_GRACE`] has passed.
const RETAIN: TimerKey = TimerKey(2);

/// How long a member remains reachable after leaving the view, so that its leave response arrives.
const LEAVE_GRACE: Duration = Duration::from_secs(5);

/// How long a connection that discovery has opened to a non-member stays open without a view change.
const SEED_GRACE: Duration = Duration::from_secs(30);

/// An upper bound on the non-payload bytes of a packet with one message: framing, addresses, and
/// the headers of the transport, the reliable layers and fragmentation. The cluster name is not
/// included, because its length varies.
const PACKET_OVERHEAD: usize = 104;

/// The transport protocol.
#[derive(Debug)]
pub struct Transport {
    config: TransportConfig,
    started: bool,
    bundler: Bundler,
    /// Congestion control and path MTU discovery; only for UDP.
    paths: Option<Paths>,
    /// Failure detection by broken connections; only for TCP with `enable_suspect_events`.
    lost_connections: Option<LostConnections>,
    /// Unicasts that wait for the physical address of their destination.
    unresolved: UnresolvedQueues,
    /// The last view that was passed down to this layer. It changes only when the view event
    /// arrives here, so multicasts bundled before that event still go to the members of the
    /// previous view.
    view: Option<Arc<View>>,
    /// Departed members and the time they left. Entries expire after [`LEAVE_GRACE`].
    departed: VecMap<Uuid, Time>,
    foreign: foreign::ForeignPackets,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    /// Messages sent.
    sent: u64,
    /// Messages received.
    received: u64,
    /// Bytes sent.
    bytes: u64,
    /// Frames sent.
    frames: u64,
    /// Frames sent that held more than one message.
    lists: u64,
}

impl Counters {
    fn count(&mut self, frame: &ClosedFrame) {
        let messages = frame.content.len() as u64;
        self.sent += messages;
        self.bytes += frame.size as u64;
        self.frames += 1;
        self.lists += u64::from(messages > 1);
    }
}

impl Transport {
    /// Creates the transport that `config` describes.
    #[must_use]
    pub fn new(config: impl Into<TransportConfig>) -> Self {
        let config = config.into();
        let suspects = matches!(&config, TransportConfig::Tcp(c) if c.enable_suspect_events);
        Self {
            lost_connections: suspects.then(LostConnections::default),
            bundler: Bundler::new(config.max_size()),
            config,
            started: false,
            paths: None,

            unresolved: UnresolvedQueues::default(),
            view: None,
            departed: VecMap::new(),
            foreign: foreign::ForeignPackets::default(),
            counters: Counters::default(),
        }
    }

    #[cold]
    fn install_view(&mut self, view: &Arc<View>, cx: &mut Cx<'_>) {
        // Multicasts sent in the previous view go to the members of that view.
        if let Some(open) = self.bundler.close(Target::Group) {
            self.transmit(open, cx);
        }
        let old = self.view.replace(Arc::clone(view));
        for m in old.iter().flat_map(|v| v.without(view)) {
            self.departed.insert(m, cx.now);
        }
        self.departed.retain(|m, _| !view.contains(*m));
        if let Some(paths) = &mut self.paths {
            paths.install_view(cx);
        }
        self.unresolved.retain_multicast_lookups(|m| view.contains(m));
        cx.net(NetOp::ClearBackoffs);
        cx.arm_by(RETAIN, cx.now + LEAVE_GRACE);
    }

    /// Drops the connections and queues of departed members whose grace period has ended.
    fn retain_peers(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone().filter(|_| cx.group().view.is_some()) else { return };
        let now = cx.now;
        self.departed.retain(|m, left| {
            let is_gone = now.since(*left) >= LEAVE_GRACE;
            if is_gone {
                Self::count_unreachable(self.unresolved.forget(*m), *m, cx);
            }
            !is_gone
        });
        let wanted = view.members.iter().chain(self.departed.keys());
        let peers = wanted.filter(|m| **m != cx.local()).filter_map(|m| cx.address_of(*m));
        let peers = peers.collect();
        cx.net(NetOp::RetainPeers(peers));
        if let Some(next) = self.departed.values().min() {
            cx.arm(RETAIN, *next + LEAVE_GRACE);
        }
    }

    /// Reads the datagram size that path MTU discovery currently allows. If it has changed, limits
    /// the bundler's frames to it and publishes the resulting payload size, which the fragmentation
    /// layer uses to size its fragments.
    fn apply_datagram_size(&mut self, cx: &mut Cx<'_>) {
        let Some(size) = self.paths.as_ref().and_then(Paths::datagram_size) else { return };
        let payload = size.saturating_sub(PACKET_OVERHEAD + cx.group().cluster.len());
        if payload != cx.group().packet_payload {
            self.bundler.set_max_size(size.min(self.config.max_size()));
            cx.change(GroupChange::PacketPayload(payload));
        }
    }

    /// Routes an outgoing message, which already has its transport header, according to its
    /// priority.
    ///
    /// A [`Priority::AfterMulticasts`] unicast follows the multicasts that are bundled or queued.
    fn schedule(&mut self, mut msg: Message, cx: &mut Cx<'_>) {
        match msg.priority {
            Priority::AfterMulticasts => return self.send_after_multicasts(msg, cx),
            // Only application messages have a nonzero `serial`. One that still has the default
            // priority bypassed the reliable layers. It is treated as data, so that congestion
            // control applies to it.
            Priority::Control if msg.serial != 0 => msg.priority = Priority::Data,
            // Congestion control sends both at once, so they can share a packet.
            Priority::Urgent if self.paths.is_some() => msg.priority = Priority::Control,
            _ => {}
        }
        self.route(msg, cx);
    }

    /// Sends a control unicast once the multicasts that precede it have been sent.
    #[cold]
    fn send_after_multicasts(&mut self, msg: Message, cx: &mut Cx<'_>) {
        if let Some(open) = self.bundler.close(Target::Group) {
            cx.mark_if(Mark::FlushFollowsBundledMulticasts, || self.paths.is_none());
            self.transmit(open, cx);
        }
        let at = msg.dest.as_ref().and_then(|dest| cx.address_of(dest.uuid()?));
        match (self.paths.as_mut().filter(|p| p.is_backlogged(Target::Group)), at) {
            (Some(paths), Some(at)) => {
                cx.mark(Mark::FlushFollowsQueuedMulticasts);
                paths.queue_behind_multicasts(Packet::single(Route::Peer(at), msg.wire, cx), cx)
            }
            _ => self.route(Message { priority: Priority::Control, ..msg }, cx),
        }
    }

    /// Forwards to congestion control the events that it uses: upcoming views, probes of the
    /// failure detector, and retransmission requests from JGroups members, which indicate packet
    /// loss.
    fn update_paths(&mut self, ev: &Event, cx: &mut Cx<'_>) {
        let Some(paths) = &mut self.paths else { return };
        match ev {
            Event::Membership(MembershipEvent::PendingView(view))
            | Event::Flush(FlushEvent::Freeze { view, .. }) => {
                paths.retain_receivers(|m| view.contains(m));
            }
            Event::Failure(FailureEvent::CheckMulticast) => paths.check_multicast(cx),
            Event::Failure(FailureEvent::ProbeAnswered(m)) => paths.on_jgroups_response(*m, cx),
            Event::Flow(FlowEvent::LossReported(member)) => paths.on_jgroups_loss(*member, cx),
            _ => {}
        }
        self.apply_datagram_size(cx);
    }

    /// Returns the error with which to refuse `m` if it is too large for a packet.
    ///
    /// Reliable messages must pass an earlier size check ([`crate::stack::size`]) before they are
    /// assigned a sequence number. Refusing one here would leave a gap in the sequence that no
    /// retransmission could fill.
    fn too_large(&self, m: &Message, cx: &Cx<'_>) -> Option<SendRefusal> {
        let limit = self.config.packet_limit()? - cx.group().socket.overhead;
        // Most payloads are far below the limit and need no exact measurement.
        if m.length() < limit / 2 && m.headers.len() < 16 {
            return None;
        }
        let src = cx.local().into();
        let size = frame_writer(m.dest.as_ref(), &src, &cx.group().cluster).single_len(m);
        let refusal = SendRefusal::TooLarge { size: size as u64, limit: limit as u64 };
        (size > limit).then_some(refusal)
    }
}

/// Returns the encoder for outgoing packets, which adds the transport header to every message.
fn frame_writer<'a>(
    dest: Option<&'a Address>,
    src: &'a Address,
    cluster: &'a [u8],
) -> FrameWriter<'a> {
    FrameWriter::new(dest, src, cluster).with_transport_headers()
}

impl Protocol for Transport {
    fn spec(&self) -> Spec {
        Spec {
            id: Some(ProtId::TP),
            interests: Interests {
                down: Traffic::Both,
                fragment_runs: true,
                events: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Transport],
            ..Spec::new(self.config.name())
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.started = true;
        if let TransportConfig::Udp(udp) = &self.config {
            let socket = cx.group().socket;
            let max_size = self.config.max_size().min(UdpConfig::MAX_DATAGRAM - socket.overhead);
            self.bundler.set_max_size(max_size);
            self.paths = Some(Paths::new(socket, max_size, udp.ip_mcast));
            self.apply_datagram_size(cx);
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        if !self.started {
            return;
        }
        if let Some(mut paths) = self.paths.take() {
            paths.drain(cx);
        }
        self.end_turn(cx);
        self.started = false;
        self.unresolved = UnresolvedQueues::default();
        self.departed.clear();
        self.view = None;
        cx.net(NetOp::Shutdown);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if !self.started {
            cx.discard(msg, SendRefusal::Closed);
            return Flow::Stop;
        }
        if msg.src.is_none() {
            msg.src = Some(cx.local().into());
        }
        // The encoder adds the transport header, unless the message has one.
        msg.headers.remove(ProtId::TP);
        if let Some(refusal) = self.too_large(msg, cx) {
            cx.trace(|| crate::Trace::Dropped { why: crate::DropReason::OverLimit, from: None });
            cx.discard(msg, refusal);
            return Flow::Stop;
        }
        cx.resolve_if_awaited(msg.token.take(), Ok(()));
        if Self::loop_back(msg, cx) {
            self.schedule(core::mem::take(msg), cx);
        }
        Flow::Stop
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let fits = |limit| run.longest() < limit / 2;
        let numbered = run.numbers.is_some();
        if !self.started || !numbered || !self.config.packet_limit().is_none_or(fits) {
            return RunFlow::Split;
        }
        let target = match run.to().map(|to| (to, cx.address_of(to))) {
            None => Target::Group,
            Some((to, Some(at))) if to != cx.local() => {
                self.send_resolved(to, at, cx);
                Target::Member(to, at)
            }
            Some(_) => return RunFlow::Split,
        };
        let none = MessageRun::sent(run.src, crate::wire::Payloads::new());
        let run = core::mem::replace(run, none);
        if run.is_multicast() {
            cx.loopback_run(run.clone());
        }
        cx.mark_if(Mark::RunSplitOnCongestedPath, || {
            self.bundler.has_individual_messages(target)
                && self.paths.as_ref().is_some_and(|paths| paths.is_backlogged(target))
        });
        for full in self.bundler.add_run(target, run, &cx.group().cluster) {
            self.transmit(full, cx);
        }
        RunFlow::Pass
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => self.install_view(v, cx),
            (Dir::Down, Event::Discovery(DiscoveryEvent::AddressLearned(m))) => {
                if let Some(at) = cx.address_of(*m) {
                    self.send_resolved(*m, at, cx);
                }
            }
            _ => {}
        }
        if let (Dir::Down, Some(lost)) = (dir, &mut self.lost_connections) {
            lost.on_event(ev, cx);
        }
        self.update_paths(ev, cx);
        Flow::Pass
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        match query {
            Query::PacketSize(reply) => reply.send(self.bundler.max_size() as u64),
            Query::HasConnections(reply) => {
                reply.send(matches!(self.config, TransportConfig::Tcp(_)))
            }
            Query::HasMulticast(reply) => reply.send(self.config.multicasts()),
            Query::Suspects(reply) => reply.send(self.lost_connections.as_ref()?.suspicions()),
            Query::Unsent(reply) => reply.send(self.paths.as_ref()?.unsent()?),
            Query::IsQueued(id, to, reply) => reply.send(self.paths.as_ref()?.is_queued(*id, *to)),
            Query::QueuedFor(member, reply) => reply.send(self.paths.as_ref()?.queued_for(*member)),
            Query::RoundTripTime(member, reply) => {
                reply.send(self.paths.as_ref()?.round_trip_time(*member)?)
            }
            Query::MaxPayload(reply) => {
                let overhead = HEADROOM + group.cluster.len() as u64;
                reply.send(self.config.frame_limit()?.saturating_sub(overhead).min(MAX_PAYLOAD_LEN))
            }
            _ => None,
        }
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match (key, &mut self.paths) {
            (TICK, _) => self.retry_unresolved(cx),
            (RETAIN, _) => self.retain_peers(cx),
            (PROBE_TIMER, Some(paths)) => paths.on_probe_timer(cx),
            (EXPIRY_TIMER, Some(paths)) => paths.expire_non_members(cx),
            _ => {}
        }
    }

    fn on_net(&mut self, ev: NetEvent, cx: &mut Cx<'_>) {
        if !self.started {
            return;
        }
        match ev {
            NetEvent::Frame { frame, from } => self.receive(frame, from, cx),
            NetEvent::Run { start, payloads, from, packets } => {
                self.receive_run(start, payloads, from, packets, cx)
            }
            NetEvent::Foreign { packet, from } => self.receive_foreign(packet, from, cx),
            NetEvent::Undecodable { error, from } => cx.drop_undecodable(error, from),
            NetEvent::ConnectionRefused(at) => {
                cx.raise(Dir::Up, DiscoveryEvent::ConnectionRefused(at))
            }
            NetEvent::ConnectionLost(at) => {
                if let Some(member) = member_at(at, cx) {
                    cx.raise(Dir::Up, FailureEvent::ConnectionLost(member));
                }
                if let Some(lost) = &mut self.lost_connections {
                    lost.on_lost(at, cx);
                }
            }
            NetEvent::ConnectionOpened(at) => {
                if let Some(lost) = &mut self.lost_connections {
                    lost.on_opened(at, cx);
                }
            }
            // Other protocols handle these events. They reach the transport only if the stack has
            // no such protocol, and are then ignored.
            NetEvent::Discovery(_) | NetEvent::Stream(..) | NetEvent::Lookup(..) => {}
        }
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        if let Some(paths) = &mut self.paths {
            paths.send_queued(cx);
        }
        while let Some(frame) =
            self.bundler.close_next(|to| self.paths.as_ref().is_some_and(|p| p.is_backlogged(to)))
        {
            self.transmit(frame, cx);
        }
        self.apply_datagram_size(cx);
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_msgs_sent", self.counters.sent);
        out("num_msgs_received", self.counters.received);
        out("num_bytes_sent", self.counters.bytes);
        out("num_frames_sent", self.counters.frames);
        out("num_batches_sent", self.counters.lists);
        out("waiting_for_address", self.unresolved.len() as u64);
        if let Some(paths) = &self.paths {
            out("datagram_size", self.bundler.max_size() as u64);
            paths.inspect(out);
        }
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.view(self.view.as_deref());
        check.timer(!self.departed.is_empty(), RETAIN, "departed members");
        self.bundler.check_invariants(self.paths.as_ref(), check);
        self.unresolved.check_invariants(check);
        if let Some(paths) = &self.paths {
            paths.check_invariants(check);
        }
        if let Some(lost_connections) = &self.lost_connections {
            lost_connections.check_invariants(check);
        }
        if check.is_at_rest() {
            check.empty(self.departed.len(), "departed members");
        }
    }
}

#[cfg(test)]
mod tests;
