//! The bottom layer, which converts between messages and packets (JGroups `TP`, its subclasses and
//! its bundler).
//!
//! For outgoing messages, it sets the source and cluster, loops back those addressed to this
//! member, and bundles the rest into frames. For incoming messages, it drops those that are not for
//! this member and groups the rest into batches.
//!
//! Consecutive multicasts that differ only in payload and sequence number travel as one
//! [`MessageRun`] ("run"), which avoids per-message work. A [`Batch`](crate::Batch) holds arbitrary
//! messages of one sender.
//!
//! It never retransmits and never blocks. Messages that cannot be sent are dropped and counted, and
//! the reliable protocols above retransmit them.

mod bundler;
mod config;
mod receive;
mod routing;
mod unresolved;

pub use config::{InProcessConfig, TcpConfig, TransportConfig, UdpConfig};

use crate::stack::net::{NetEvent, NetOp};
use crate::stack::size::{HEADROOM, MAX_PAYLOAD_LEN};
use crate::wire::header::{Rtt, TpHeader};
use crate::wire::{Header, ProtId};
use crate::{
    Cx, Dir, DiscoveryEvent, Event, Facility, Flow, Group, Interests, MembershipEvent, Message,
    MessageRun, Protocol, Query, Replied, RunFlow, SendRefusal, Spec, Time, TimerKey, Traffic,
    Uuid, View,
};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bundler::{Bundler, ClosedFrame, Target};
use core::time::Duration;
use unresolved::UnresolvedQueues;

/// Retries the resolution of unknown addresses.
const TICK: TimerKey = TimerKey(1);
/// Closes the connections to members that have left.
const RETAIN: TimerKey = TimerKey(2);

/// How long a member remains reachable after leaving the view, so that its leave response arrives.
const LEAVE_GRACE: Duration = Duration::from_secs(5);

/// The transport protocol.
#[derive(Debug)]
pub struct Transport {
    config: TransportConfig,
    started: bool,
    bundler: Bundler,
    /// Unicasts that wait for the physical address of their destination.
    unresolved: UnresolvedQueues,
    /// The last view that was passed down to this layer. It changes only when the view event
    /// arrives here, so multicasts bundled before that event still go to the members of the
    /// previous view.
    view: Option<Arc<View>>,
    /// Departed members and the time they left. Entries expire after [`LEAVE_GRACE`].
    departed: BTreeMap<Uuid, Time>,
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
        Self {
            bundler: Bundler::new(config.max_size()),
            config,
            started: false,
            unresolved: UnresolvedQueues::default(),
            view: None,
            departed: BTreeMap::new(),
            counters: Counters::default(),
        }
    }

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
        self.unresolved.retain_multicast_lookups(|m| view.contains(m));
        if cx.armed(RETAIN).is_none() {
            cx.arm(RETAIN, cx.now + LEAVE_GRACE);
        }
    }

    /// Drops the connections and queues of departed members whose grace period has ended.
    fn retain_peers(&mut self, cx: &mut Cx<'_>) {
        let view = self.view.clone().filter(|_| cx.group().view.is_some());
        let Some(view) = view else { return };
        let now = cx.now;
        let gone: alloc::vec::Vec<Uuid> = self
            .departed
            .iter()
            .filter(|(_, left)| now.since(**left) >= LEAVE_GRACE)
            .map(|(m, _)| *m)
            .collect();
        for m in gone {
            self.departed.remove(&m);
            let dropped = self.unresolved.forget(m);
            self.count_unreachable(dropped, m, cx);
        }
        let wanted = view.members.iter().chain(self.departed.keys());
        let peers = wanted.filter(|m| **m != cx.local()).filter_map(|m| self.address_of(*m, cx));
        let peers = peers.collect();
        cx.net(NetOp::RetainPeers(peers));
        if let Some(next) = self.departed.values().min() {
            cx.arm(RETAIN, *next + LEAVE_GRACE);
        }
    }

    fn flush(&mut self, cx: &mut Cx<'_>) {
        for frame in self.bundler.close_all() {
            self.transmit(frame, cx);
        }
    }

    /// Returns a refusal if `m` is too large for a packet. Messages with a sequence number must be
    /// checked before they get one ([`crate::stack::size`]), because refusing them here would leave
    /// a gap that can never be filled.
    fn too_large(&self, m: &Message, cx: &Cx<'_>) -> Option<SendRefusal> {
        // A single-message packet starts with the version and the packet flags.
        const PACKET_START: usize = 3;
        let limit = self.config.packet_limit()?;
        // Most payloads are far below the limit and need no exact measurement.
        if m.length() < limit / 2 && m.headers.len() < 16 {
            return None;
        }
        let mut complete = m.wire.clone();
        complete.headers.put(ProtId::TP, transport_header(cx));
        let mut size = crate::wire::Counter::default();
        crate::wire::Encode::encode(&complete, &mut size);
        let size = size.0 + PACKET_START;
        let refusal = SendRefusal::TooLarge { size: size as u64, limit: limit as u64 };
        (size > limit).then_some(refusal)
    }
}

/// Returns the header that the transport adds to every outgoing message.
fn transport_header(cx: &Cx<'_>) -> Header {
    Header::Tp(TpHeader { cluster: Some(cx.group().cluster.clone()), rtt: Rtt::None })
}

impl Protocol for Transport {
    fn spec(&self) -> Spec {
        Spec {
            name: self.config.name(),
            id: Some(ProtId::TP),
            interests: Interests {
                down: Traffic::Both,
                events: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Transport],
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn start(&mut self, _cx: &mut Cx<'_>) {
        self.started = true;
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        if !self.started {
            return;
        }
        self.flush(cx);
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
        if let Some(refusal) = self.too_large(msg, cx) {
            cx.trace(|| crate::Trace::Dropped { why: crate::DropReason::OverLimit, from: None });
            cx.discard(msg, refusal);
            return Flow::Stop;
        }
        if let Some(token) = msg.token.take() {
            cx.resolve(token, Ok(()));
        }
        if Self::loop_back(msg, cx) {
            msg.headers.put(ProtId::TP, transport_header(cx));
            self.route(core::mem::take(msg), cx);
        }
        Flow::Stop
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let fits = |limit| run.longest() < limit / 2;
        let numbered = run.numbers.is_some();
        if !self.started || !numbered || !self.config.packet_limit().is_none_or(fits) {
            return RunFlow::Split;
        }
        let none = MessageRun::sent(run.src, Vec::new());
        let run = core::mem::replace(run, none);
        cx.loopback_run(run.clone());
        self.route_run(run, cx);
        RunFlow::Pass
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => self.install_view(v, cx),
            (Dir::Down, Event::Discovery(DiscoveryEvent::AddressLearned(m))) => {
                if let Some(at) = self.address_of(*m, cx) {
                    self.send_resolved(*m, at, cx);
                }
            }
            _ => {}
        }
        Flow::Pass
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        match query {
            Query::PacketSize(reply) => reply.send(self.config.max_size() as u64),
            Query::MaxPayload(reply) => {
                let overhead = HEADROOM + group.cluster.len() as u64;
                reply.send(self.config.frame_limit()?.saturating_sub(overhead).min(MAX_PAYLOAD_LEN))
            }
            _ => None,
        }
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            TICK => self.retry_unresolved(cx),
            RETAIN => self.retain_peers(cx),
            _ => {}
        }
    }

    fn on_net(&mut self, ev: NetEvent, cx: &mut Cx<'_>) {
        if !self.started {
            return;
        }
        match ev {
            NetEvent::Frame { frame, from } => self.receive(frame, from, cx),
            NetEvent::Run { start, payloads, from } => self.receive_run(start, payloads, from, cx),
            NetEvent::Undecodable { error, from } => cx.drop_undecodable(error, from),
            NetEvent::ConnectionRefused(at) => {
                cx.raise(Dir::Up, DiscoveryEvent::ConnectionRefused(at))
            }
            // These events belong to protocols that are not in this stack.
            NetEvent::Discovery(_) | NetEvent::Stream(..) | NetEvent::Lookup(..) => {}
        }
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        self.flush(cx);
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_msgs_sent", self.counters.sent);
        out("num_msgs_received", self.counters.received);
        out("num_bytes_sent", self.counters.bytes);
        out("num_frames_sent", self.counters.frames);
        out("num_batches_sent", self.counters.lists);
        out("waiting_for_address", self.unresolved.len() as u64);
    }
}

#[cfg(test)]
mod tests;
