//! A cluster of simulated nodes that share one clock and one seed.
//!
//! Virtual time jumps from one event to the next. All randomness derives from the seed, so equal
//! seeds produce equal runs.
//!
//! ```text
//! let mut cluster = Cluster::new(Settings::new(7, StackPlan::udp()));
//! cluster.start("A");
//! cluster.start("B");
//! cluster.run_for(Duration::from_secs(5));
//! cluster.partition(&[&["A"], &["B"]]);
//! ```
//!
//! The cluster records every event in a [history](crate::history), for the [oracles](crate::oracle)
//! to check afterwards.

mod admission;
mod calls;
mod counting;
mod duplicate_sends;
mod evictions;
mod faults;
mod flushes;
mod foreign;
mod maps;
mod member;
mod objects;
mod payloads;
mod providers;
mod sampling;
mod sealing;
mod state;
mod topics;
mod turn;

use crate::addresses;
use crate::connections::{ConnectionEvent, Context, Effect, Incarnation, Kernel, Streams};
use crate::coverage::Coverage;
use crate::event_queue::EventQueue;
use crate::filter::Rule;
use crate::history::{EventKind, History, HistoryEntry, MessageId, ResponseKind, SentMessage};
use crate::marks::SimMark;
use crate::network::{Host, Link, Network};
use crate::payload::Kind;
use crate::traffic::Traffic;
use crate::transcript::Transcript;
use bytes::Bytes;
pub(crate) use calls::has_taken_effect;
pub use calls::{OutgoingRpc, RpcBehaviour, RpcHandlerMode, rpc_index, rpc_op, value};
use duplicate_sends::DuplicateSendDetector;
pub(crate) use faults::MAX_HANDSHAKE_TIME;
pub use member::Consumption;
use member::{Member, Process};
pub use objects::object_op_index;
use payloads::Payloads;
use rgroups_core::node::{Node, RawEvent};
use rgroups_core::plan::StackPlan;
use rgroups_core::protocols::rsvp::RsvpConfig;
use rgroups_core::types::send;
use rgroups_core::wire::{Flags, Hints};
use rgroups_core::{Command, Duration, OpId, Rng, SyncLevel, Time, Trace, View, ViewId, wire};
pub use state::{StatePolicy, StateTransferResult};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// The settings of a simulation.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed of all random choices.
    pub seed: u64,
    /// The stack that every node runs.
    pub plan: StackPlan,
    /// Whether every application holds a replica of a shared map, and fetches its state on start.
    pub map: bool,
    /// Whether multicasts that have credit are admitted immediately and enter the stack as message
    /// runs, as in a channel. Otherwise the stack completes each send individually.
    pub bursts: bool,
    /// Whether each process draws up to three metadata entries from the seed.
    pub metadata: bool,
    /// Whether datagrams are sealed with a cluster key, which is rotated every two seconds.
    pub cluster_key: bool,
    /// The default link between hosts.
    pub link: Link,
    /// The properties of the simulated kernels.
    pub kernel: Kernel,
    /// Delay between the arrival of an input and the turn that processes it.
    pub turn_delay: Duration,
    /// How long a discovery provider takes to look up members.
    pub lookup_delay: Duration,
    /// Interval at which gauges are sampled; `None` disables sampling.
    pub sampling: Option<Duration>,
    /// Whether lost, duplicated, reordered and late messages are counted; see
    /// [`Cluster::coverage`].
    pub coverage: bool,
    /// Whether the history is recorded for the oracles (invariant checkers). Very large groups
    /// disable it to save memory.
    pub history: bool,
    /// Whether the transcript is written. Otherwise it stays empty.
    pub transcript: bool,
    /// Whether the transcript keeps its lines as well as their hash.
    pub keep_lines: bool,
    /// A deliberate protocol bug to enable.
    #[cfg(feature = "mutants")]
    pub mutant: Option<rgroups_core::stack::mutants::Mutant>,
}

impl Settings {
    /// Returns settings that run `plan` on a lossless LAN.
    #[must_use]
    pub fn new(seed: u64, plan: StackPlan) -> Self {
        let kernel = Kernel {
            retransmit_timeout: plan.dead_connection_timeout(true),
            monitor_timeout: plan.dead_connection_timeout(false),
            ..Kernel::default()
        };
        Self {
            seed,
            plan,
            map: false,
            bursts: false,
            metadata: false,
            cluster_key: false,
            link: Link::lan(),
            kernel,
            turn_delay: Duration::from_micros(20),
            lookup_delay: Duration::from_millis(2),
            sampling: Some(Duration::from_secs(1)),
            coverage: false,
            history: true,
            transcript: true,
            keep_lines: true,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }
}

/// A message for [`Cluster::send`].
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The name of the destination, or `None` for a multicast.
    pub to: Option<String>,
    /// Payload size in bytes.
    pub size: usize,
    /// The type of the body.
    pub kind: Kind,
    /// Flags in addition to those that `oob` and `unreliable` set.
    pub flags: Flags,
    /// Whether the message is out of band.
    pub oob: bool,
    /// Whether the message has no seqno and is never retransmitted. It also bypasses flow control,
    /// because losing it would leak credit. It must be smaller than the fragment size.
    pub unreliable: bool,
    /// Whether the sender receives its own multicast.
    pub loopback: bool,
    /// Whether the send fails instead of blocking.
    pub try_only: bool,
    /// Timeout for the admission of the message.
    pub within: Option<Duration>,
    /// The acknowledgements to wait for.
    pub sync: Option<send::AckOptions>,
    /// Restricts a synchronous send to those of the named nodes that are running.
    pub among: Option<Vec<String>>,
}

impl Outgoing {
    /// Creates an ordered message of `size` bytes: a unicast to `to`, or a multicast.
    #[must_use]
    pub fn new(to: Option<&str>, size: usize) -> Self {
        Self {
            to: to.map(str::to_owned),
            size,
            kind: Kind::Bytes,
            flags: Flags::empty(),
            oob: false,
            unreliable: false,
            loopback: true,
            try_only: false,
            within: None,
            sync: None,
            among: None,
        }
    }
}

/// A scheduled simulator event.
#[derive(Debug)]
enum SimEvent {
    /// The node has input or a timer is due.
    Turn(Incarnation),
    /// A datagram arrives.
    Datagram { to: Host, event: RawEvent, plaintext: Bytes, in_flight: Option<InFlight> },
    /// A connection step is due.
    Stream(ConnectionEvent),
    /// The application consumes its next item.
    Consume(Incarnation),
    /// The application responds to an RPC.
    Respond(Incarnation, calls::IncomingRpc),
    /// A discovery provider returns its result.
    Lookup(Incarnation, RawEvent),
    /// Gauges are sampled.
    Sample,
}

/// The coverage data of a datagram in flight.
#[derive(Clone, Debug)]
struct InFlight {
    packet: Bytes,
    sender: Incarnation,
    /// The receiver's view at the time of sending.
    view: Option<ViewId>,
}

/// A simulated cluster.
#[derive(Debug)]
pub struct Cluster {
    settings: Settings,
    now: Time,
    rng: Rng,
    /// The scheduled events.
    event_queue: EventQueue<SimEvent>,
    members: Vec<Member>,
    network: Network,
    /// The simulated TCP connections.
    streams: Streams,
    history: History,
    transcript: Transcript,
    payloads: Payloads,
    /// Messages whose send has not completed.
    pending_sends: BTreeSet<MessageId>,
    unreliable: DuplicateSendDetector,
    traffic: Option<Traffic>,
    coverage: Coverage,
    /// The latest scheduled datagram arrival for each (from, to) pair.
    newest_arrival: BTreeMap<(Host, Host), Time>,
    /// The transport's maximum packet size, in bytes.
    packet_limit: usize,
    /// Events processed since simulated time last advanced.
    events_this_instant: u32,
    /// Whether a panic or a livelock has stopped the simulation.
    halted: bool,
    /// The incarnations in which a layer has violated an invariant.
    inconsistent: BTreeSet<Incarnation>,
    turn_count: u64,
    /// The bytes of all datagrams sent. A multicast counts once.
    wire_bytes: u64,
    /// The number of messages that the path MTU or a full queue has dropped. The socket
    /// buffer of a running process counts as a queue. After convergence, half-open connections count too.
    dropped_by_path: u64,
    /// Padding added to every state, in bytes.
    padding: usize,
    /// Number of state transfers started.
    fetches: u64,
    /// Number of flushes started.
    flushes: u64,
    /// Number of subscribes started and of messages published.
    topic_operations: u64,
    /// Number of evictions started.
    evictions: u64,
    /// Number of COUNTER operations started.
    object_ops: u64,
    /// The cluster keys, in the order of their use.
    keys: Vec<rgroups_security::ClusterKey>,
}

/// Maximum number of events at one instant. Exceeding it counts as a livelock.
const MAX_EVENTS_PER_INSTANT: u32 = 100_000;

impl Cluster {
    /// Creates a cluster without nodes.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let mut event_queue = EventQueue::default();
        if settings.sampling.is_some() {
            event_queue.schedule(Time::ZERO, SimEvent::Sample);
        }
        Self {
            now: Time::ZERO,
            rng: Rng::new(settings.seed),
            event_queue,
            members: Vec::new(),
            network: Network::new(settings.link),
            streams: Streams::new(settings.kernel),
            history: History::default(),
            transcript: Transcript::new(settings.keep_lines),
            payloads: Payloads::default(),
            pending_sends: BTreeSet::new(),
            unreliable: DuplicateSendDetector::default(),
            traffic: None,
            coverage: Coverage::default(),
            newest_arrival: BTreeMap::new(),
            packet_limit: settings.plan.transport().map_or(usize::MAX, |t| t.max_size()),
            events_this_instant: 0,
            halted: false,
            inconsistent: BTreeSet::new(),
            turn_count: 0,
            wire_bytes: 0,
            dropped_by_path: 0,
            padding: 0,
            fetches: 0,
            flushes: 0,
            topic_operations: 0,
            evictions: 0,
            object_ops: 0,
            keys: Vec::new(),
            settings,
        }
    }

    /// Returns the current simulated time.
    #[must_use]
    pub fn now(&self) -> Time {
        self.now
    }

    /// Returns the history so far.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Returns the transcript so far.
    #[must_use]
    pub fn transcript(&self) -> &Transcript {
        &self.transcript
    }

    /// Returns the network.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the names of all nodes that were ever started, in the order of their first start.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.members.iter().map(|m| m.name.as_str())
    }

    /// Returns the number of turns run so far.
    #[must_use]
    pub fn turns(&self) -> u64 {
        self.turn_count
    }

    /// Returns the number of messages that the path MTU or a full queue has dropped. The socket
    /// buffer of a running process counts as a queue. After convergence, half-open connections count too.
    #[must_use]
    pub fn dropped_by_path(&self) -> u64 {
        self.dropped_by_path
    }

    /// Returns the bytes of all datagrams sent so far. A multicast counts once.
    #[must_use]
    pub fn wire_bytes(&self) -> u64 {
        self.wire_bytes
    }

    /// Returns the host of the named node, if it has been assigned one.
    #[must_use]
    pub fn host(&self, name: &str) -> Option<Host> {
        self.members.iter().position(|m| m.name == name).map(Host)
    }

    /// Returns the coverage of the run. Lost, duplicated, reordered and late messages are counted
    /// only for datagrams, and only with [`Settings::coverage`].
    #[must_use]
    pub fn coverage(&self) -> Coverage {
        let mut coverage = self.coverage.clone();
        coverage.history(&self.history);
        coverage
    }

    /// Returns the named node, if it is running.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Node> {
        Some(&self.process(name)?.node)
    }

    /// Returns the running incarnation of the named node.
    #[must_use]
    pub fn incarnation(&self, name: &str) -> Option<Incarnation> {
        Some(self.process(name)?.incarnation)
    }

    /// Returns the current view of the named node.
    #[must_use]
    pub fn view(&self, name: &str) -> Option<Arc<View>> {
        self.node(name)?.stack().group().view.clone()
    }

    fn process(&self, name: &str) -> Option<&Process> {
        self.members.iter().find(|m| m.name == name)?.process.as_ref()
    }

    fn member_mut(&mut self, name: &str) -> Option<&mut Member> {
        self.members.iter_mut().find(|m| m.name == name)
    }

    /// Adds a filter rule.
    pub fn add_rule(&mut self, rule: Rule) {
        self.network.add_rule(rule);
    }

    /// Removes all filter rules.
    pub fn clear_rules(&mut self) {
        self.network.clear_rules();
    }

    /// Starts counting the messages between hosts; see [`Network::message_counter`].
    pub fn start_counting_messages(&mut self) {
        self.network.start_counting_messages(&[]);
    }

    /// Starts or restarts counting sent traffic. Returns the traffic since the previous call.
    pub fn count_traffic(&mut self) -> Traffic {
        self.traffic.replace(Traffic::default()).unwrap_or_default()
    }

    /// Returns the current view of each running process.
    pub fn views(&self) -> impl Iterator<Item = Option<&Arc<View>>> {
        let running = self.members.iter().filter_map(|m| m.process.as_ref());
        running.map(|p| p.node.stack().group().view.as_ref())
    }

    /// Like [`Cluster::start_counting_messages`], and also captures the messages of `protocols`, given by
    /// their JGroups names.
    pub fn start_capturing_messages(&mut self, protocols: &[&str]) {
        self.network.start_counting_messages(protocols);
    }

    /// Sends a message from the application of `from`. Returns `None` if the sender or the
    /// destination is not running.
    pub fn send(&mut self, from: &str, m: &Outgoing) -> Option<MessageId> {
        let sender = self.incarnation(from)?;
        let to = match &m.to {
            Some(name) => Some(self.history.id(self.incarnation(name)?)),
            None => None,
        };
        let mut sync = m.sync.clone();
        if let (Some(sync), Some(names)) = (&mut sync, &m.among) {
            let incarnations = names.iter().filter_map(|n| self.incarnation(n));
            sync.to = Some(incarnations.map(|l| self.history.id(l)).collect());
        }
        let subset = sync.as_ref().and_then(|s| s.to.clone());
        let id = MessageId(self.history.messages.len() as u32);
        let multicast = to.is_none() && subset.is_none();
        let body = self.payloads.make(id, self.history.id(sender), multicast, m.kind, m.size);
        let mut message = match to {
            Some(to) => wire::Message::unicast(to, body),
            None => wire::Message::multicast(body),
        };
        payloads::add_java_header(id, &mut message);
        message.flags = m.flags;
        message.flags.set(Flags::SERIALIZED, m.kind == Kind::Object);
        if m.oob {
            message.flags |= Flags::OOB;
        }
        if m.unreliable {
            message.flags |= Flags::NO_RELIABILITY | Flags::NO_FC;
            self.unreliable.expect(id);
        }
        if !m.loopback {
            message.hints |= Hints::DONT_LOOPBACK;
        }
        let plan = &self.settings.plan;
        // Decide whether the oracles may expect this message to be delivered in order. With total
        // order, a multicast opts out with NO_TOTAL_ORDER. Otherwise a NO_FC message is exempt if
        // an earlier send of the same sender is still pending, because it does not wait for credit
        // and may overtake that send.
        let overlaps = |earlier: &MessageId| {
            let earlier = self.history.message(*earlier);
            earlier.sender == sender && earlier.to.is_none() == multicast
        };
        let bypasses_order = match multicast && plan.find("SEQUENCER").is_some() {
            true => message.has(Flags::NO_TOTAL_ORDER),
            false => SimMark::NoFcOverlapsPendingSend
                .reach_if(message.has(Flags::NO_FC) && self.pending_sends.iter().any(overlaps)),
        };
        self.pending_sends.insert(id);
        // The RSVP flag alone makes a send synchronous, using the RSVP protocol's settings.
        let flagged = match plan.config::<RsvpConfig>() {
            Some(rsvp) if message.has(Flags::RSVP) && !message.has(Flags::RSVP_NB) => {
                let level = match rsvp.ack_on_delivery {
                    true => SyncLevel::OnDeliver,
                    false => SyncLevel::OnContiguous,
                };
                Some((level, Some(rsvp.timeout)))
            }
            _ => None,
        };
        self.history.messages.push(SentMessage {
            sender,
            to: to.map(|to| vec![to]).or(subset),
            ordered: !m.oob && !m.unreliable && !bypasses_order,
            reliable: !m.unreliable,
            no_fc: message.has(Flags::NO_FC),
            loopback: m.loopback,
            size: payloads::size(&message),
            sync: sync.as_ref().map(|s| (s.level, s.timeout)).or(flagged),
        });
        self.record(Some(sender), EventKind::Sent(id));
        let now = self.now;
        let member = self.member_mut(from)?;
        let deadline = m.within.map(|d| member.drift.local(now) + d);
        let process = member.process.as_mut()?;
        process.commands.push_back(Command::Send(send::SendRequest {
            op: Some(OpId(u64::from(id.0))),
            message,
            try_only: m.try_only,
            deadline,
            sync,
        }));
        self.wake(sender, Duration::ZERO);
        Some(id)
    }

    /// Submits a command to the named node in its next turn, as its driver would.
    pub fn command(&mut self, name: &str, command: Command) {
        let Some(incarnation) = self.incarnation(name) else { return };
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.commands.push_back(command);
        }
        self.wake(incarnation, Duration::ZERO);
    }

    /// Records an event that concerns the run as a whole.
    pub fn note(&mut self, event: EventKind) {
        self.record(None, event);
    }

    /// Advances simulated time by `how_long`.
    pub fn run_for(&mut self, how_long: Duration) {
        let end = self.now + how_long;
        while self.step(end) {}
        self.now = self.now.max(end);
    }

    /// Advances simulated time until `done` holds, by at most `limit`. Returns whether it holds.
    /// `done` is polled every 20 ms.
    pub fn run_until(&mut self, limit: Duration, mut done: impl FnMut(&Cluster) -> bool) -> bool {
        const PAUSE: Duration = Duration::from_millis(20);
        let end = self.now + limit;
        loop {
            if done(self) {
                return true;
            }
            if self.now >= end {
                return false;
            }
            self.run_for(PAUSE.min(end.since(self.now)));
        }
    }

    /// Processes the next event if it is due by `end`. Returns whether it did.
    fn step(&mut self, end: Time) -> bool {
        if self.halted {
            return false;
        }
        let Some((at, due)) = self.event_queue.pop_due(end) else { return false };
        if at > self.now {
            self.now = at;
            self.events_this_instant = 0;
        }
        self.events_this_instant += 1;
        if self.events_this_instant > MAX_EVENTS_PER_INSTANT {
            self.halted = true;
            self.record(None, EventKind::Livelock);
            return false;
        }
        match due {
            SimEvent::Turn(incarnation) => self.turn(incarnation),
            SimEvent::Datagram { to, event, plaintext, in_flight } => {
                if let Some(in_flight) = in_flight {
                    self.count_arrival(to, &in_flight);
                }
                self.datagram_arrives(to, event, plaintext);
            }
            SimEvent::Stream(step) => self.with_streams(|s, cx| s.step(step, cx)),
            SimEvent::Consume(incarnation) => self.consume_one(incarnation),
            SimEvent::Respond(incarnation, rpc) => {
                self.respond_to_rpc(incarnation, rpc, ResponseKind::Value)
            }
            SimEvent::Lookup(incarnation, result) => self.finish_lookup(incarnation, result),
            SimEvent::Sample => self.sample_and_reschedule(),
        }
        true
    }

    /// Appends an event to the history.
    fn record(&mut self, incarnation: Option<Incarnation>, event: EventKind) {
        if let EventKind::Resolved(message, _) = &event {
            self.pending_sends.remove(message);
        }
        if !self.settings.history {
            return;
        }
        let entry = HistoryEntry { at: self.now, incarnation, event };
        if matches!(entry.event, EventKind::Trace(Trace::Admitted(_) | Trace::Counted { .. })) {
            return self.history.flow_control_entries.push(entry);
        }
        if self.settings.transcript && !entry.event.is_sample() {
            self.transcript.add(&entry, &self.history);
        }
        self.history.entries.push(entry);
    }

    /// `plaintext` is the packet before it was sealed, or empty if it has no messages of a member.
    fn datagram_arrives(&mut self, to: Host, event: RawEvent, plaintext: Bytes) {
        let Some(process) = self.members[to.0].process.as_mut() else { return };
        let incarnation = process.incarnation;
        if process.queue(event) {
            process.waiting_since.get_or_insert(self.now);
            self.wake(incarnation, self.settings.turn_delay);
        } else if !process.frozen {
            self.count_path_drop(plaintext);
        }
    }

    fn count_path_drop(&mut self, packet: Bytes) {
        let frame = rgroups_core::wire::Frame::decode(packet);
        self.dropped_by_path += frame.map_or(0, |f| f.messages().len() as u64);
    }

    /// Runs `f` on the connections and performs the resulting effects.
    fn with_streams(&mut self, f: impl FnOnce(&mut Streams, &mut Context<'_>)) {
        let mut out = Vec::new();
        let (net, rng) = (&mut self.network, &mut self.rng);
        f(&mut self.streams, &mut Context { now: self.now, net, rng, out: &mut out });
        for effect in out {
            match effect {
                Effect::Schedule(at, step) => self.event_queue.schedule(at, SimEvent::Stream(step)),
                Effect::Notify(incarnation, event) => {
                    let host = self.history.incarnations[incarnation.0].host;
                    let process = self.members[host.0].process.as_mut();
                    if let Some(process) = process.filter(|p| p.incarnation == incarnation) {
                        process.queue(event);
                        self.wake(incarnation, self.settings.turn_delay);
                    }
                }
            }
        }
    }

    /// Schedules a turn of `incarnation` after `delay`, unless an earlier turn is already scheduled.
    fn wake(&mut self, incarnation: Incarnation, delay: Duration) {
        let host = self.history.incarnations[incarnation.0].host;
        let member = &mut self.members[host.0];
        let at = self.now + delay.max(member.processing_delay);
        let Some(process) = member.process.as_mut().filter(|p| p.incarnation == incarnation) else {
            return;
        };
        if process.turn_at.is_none_or(|t| t > at) {
            process.turn_at = Some(at);
            self.event_queue.schedule(at, SimEvent::Turn(incarnation));
        }
    }

    fn member_of(&mut self, incarnation: Incarnation) -> Option<&mut Member> {
        let host = self.history.incarnations[incarnation.0].host;
        let member = &mut self.members[host.0];
        member.process.as_ref().is_some_and(|p| p.incarnation == incarnation).then_some(member)
    }
}

impl EventKind {
    /// Returns whether this event is only for the oracles and is omitted from transcripts.
    pub(crate) fn is_sample(&self) -> bool {
        matches!(
            self,
            EventKind::Credits(..)
                | EventKind::Windows(_)
                | EventKind::UnreadBytes(_)
                | EventKind::Partitioned(_)
                | EventKind::Consumed(_)
                | EventKind::SeqnosNotFound(_)
                | EventKind::ReassemblyBytes(_)
                | EventKind::Handles { .. }
                | EventKind::RequestsPending(_)
                | EventKind::SuspectNotified(_)
                | EventKind::StateUnread { .. }
                | EventKind::ConnectedTo(_)
                | EventKind::KnownPeers(_)
                | EventKind::Trace(Trace::Control { .. })
        )
    }
}

/// Returns the transport addresses of the first `nodes` hosts, for stacks that list initial hosts.
#[must_use]
pub fn transport_addresses(nodes: usize) -> Vec<SocketAddr> {
    (0..nodes).map(|i| addresses::transport(Host(i))).collect()
}

#[cfg(test)]
mod tests;
