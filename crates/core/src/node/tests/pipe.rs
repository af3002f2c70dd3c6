//! A small deterministic network for node tests. It has streams and datagrams with random delays,
//! crashes, restarts on the same address, half-open connections and paused members.
//!
//! [`Net`] acts as the driver of every node.

use crate::node::{
    Bound, Closing, DatagramDest, LinkConfig, Node, NodeEnv, Port, RawEvent, RawOp, TransportKind,
};
use crate::stack::net::{ConnId, NetEvent, NetOp, OutFrame, Route};
use crate::testing::test_stack::{Probe, id};
use crate::wire::{Body, FrameBody};
use crate::{
    AppEvent, Batch, Command, Cx, Dir, Event, FailureEvent, Flow, GroupChange, Interests,
    MembershipEvent, Message, MessageBatch, Protocol, Rng, Spec, Time, Trace, Traffic, Uuid, View,
    ViewChange, wire,
};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;
use std::sync::Mutex;

/// Returns the transport address of member `n`.
pub(crate) fn transport(n: usize) -> SocketAddr {
    ([127, 0, 0, 1], 7800 + n as u16).into()
}

/// Returns the FD_SOCK2 address of member `n`.
pub(crate) fn monitor(n: usize) -> SocketAddr {
    ([127, 0, 0, 1], 7900 + n as u16).into()
}

/// A stub TCP transport. It sends each message as one frame, to its destination if that address is
/// known, or else to all peers.
#[derive(Debug)]
pub(crate) struct StubTransport {
    pub(crate) peers: Vec<SocketAddr>,
}

impl Protocol for StubTransport {
    fn spec(&self) -> Spec {
        let interests = Interests { down: Traffic::Both, events: true, ..Interests::default() };
        let (provides, needs_below, needs_above) = (&[][..], &[][..], &[][..]);
        Spec { name: "STUB_TCP", id: None, interests, provides, needs_below, needs_above }
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let mut m = core::mem::take(msg);
        m.src.get_or_insert(cx.local().into());
        let to = m.dest.as_ref().and_then(wire::Address::uuid);
        let route = match to.and_then(|t| cx.group().addresses.physical(t)) {
            Some(at) => Route::Peer(at),
            None => Route::Peers(self.peers.clone()),
        };
        cx.net(NetOp::Frame(OutFrame {
            padding_limit: None,
            route,
            dest: m.dest.clone(),
            src: cx.local(),
            cluster: cx.group().cluster.clone(),
            messages: [m].into(),
        }));
        Flow::Stop
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (_, Event::Membership(MembershipEvent::Disconnect)) => cx.net(NetOp::Shutdown),
            (Dir::Down, Event::Membership(MembershipEvent::View(v))) => {
                let book = &cx.group().addresses;
                let keep = v.members.iter().filter_map(|m| book.physical(*m)).collect();
                cx.net(NetOp::RetainPeers(keep));
            }
            (Dir::Down | Dir::Up, _) => {}
        }
        Flow::Pass
    }

    fn on_net(&mut self, ev: NetEvent, cx: &mut Cx<'_>) {
        match ev {
            NetEvent::Frame { frame, .. } => {
                let messages = match frame.body {
                    FrameBody::Single(m) => [m].into(),
                    FrameBody::List { messages, .. } => messages,
                };
                for m in messages {
                    if let Some(src) = m.src.as_ref().and_then(wire::Address::uuid) {
                        cx.deliver_up(Batch::of(src, m.into()));
                    }
                }
            }
            NetEvent::Undecodable { .. } | NetEvent::Foreign { .. } => {
                cx.drop_from_peer(crate::DropReason::Undecodable, None);
            }
            // These tests send no message runs.
            NetEvent::Run { .. }
            | NetEvent::ConnectionRefused(_)
            | NetEvent::ConnectionLost(_)
            | NetEvent::ConnectionOpened(_)
            | NetEvent::Discovery(_)
            | NetEvent::Stream(..)
            | NetEvent::Lookup(..) => {}
        }
    }
}

/// The owner of one end of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndOwner {
    Member(usize),
    /// A non-member. Its events are recorded in [`Net::foreign_events`].
    Foreign,
}

/// One end of a simulated TCP connection.
#[derive(Debug)]
struct End {
    owner: EndOwner,
    /// The incarnation of the member that owns this end.
    incarnation: u32,
    conn: ConnId,
    open: bool,
    /// The earliest time of the next arrival at this end, which keeps the stream in order.
    next_arrival: Time,
}

/// Traffic in flight.
#[derive(Debug)]
enum Arrival {
    /// An event for a stream, at the given end.
    Stream(usize, usize, RawEvent),
    Syn {
        stream: usize,
        to: SocketAddr,
        port: Port,
    },
    Datagram(usize, SocketAddr, Bytes),
}

/// The members, and the traffic in flight between them.
pub(crate) struct Net {
    pub(crate) now: Time,
    pub(crate) nodes: Vec<Option<Node>>,
    /// Whether each member is paused. The kernel still serves the sockets of a paused member.
    pub(crate) frozen: Vec<bool>,
    /// The addresses to which SYN packets are dropped.
    pub(crate) filtered: Vec<SocketAddr>,
    /// The events that non-members received, with their streams.
    pub(crate) foreign_events: Vec<(ConnId, RawEvent)>,
    /// Trace events, with the member that emitted each.
    pub(crate) traces: Vec<(usize, Time, Trace)>,
    /// Deliveries as (receiver, sender, payload).
    pub(crate) delivered: Vec<(usize, Uuid, Bytes)>,
    /// Events that reached the layers above those under test.
    above: Vec<Seen>,
    /// The minimum and maximum network delay.
    pub(crate) delay: (Duration, Duration),
    incarnations: Vec<u32>,
    /// The connections, each as [connecting end, accepting end].
    streams: Vec<[End; 2]>,
    /// The listener to which each connection belongs.
    ports: Vec<Port>,
    /// The traffic in flight, by arrival time and then by order of sending.
    arrivals: BTreeMap<(Time, u64), Arrival>,
    /// The socket events that wait for each paused member.
    held: Vec<Vec<RawEvent>>,
    /// The tie-breaker for the next key of `arrivals`.
    next: u64,
    rng: Rng,
    /// Creates the layers under test.
    layers: fn() -> Vec<Box<dyn Protocol>>,
}

/// The events that a [`Probe`] has recorded.
type Seen = Arc<Mutex<Vec<(Dir, Event)>>>;

impl Net {
    /// Starts `n` members, each with `layers` between a transport and a probe.
    pub(crate) fn new(n: usize, seed: u64, layers: fn() -> Vec<Box<dyn Protocol>>) -> Self {
        let mut net = Net {
            now: Time::ZERO,
            nodes: Vec::new(),
            frozen: std::vec![false; n],
            filtered: Vec::new(),
            foreign_events: Vec::new(),
            traces: Vec::new(),
            delivered: Vec::new(),
            above: (0..n).map(|_| Arc::default()).collect(),
            delay: (Duration::from_micros(50), Duration::from_millis(3)),
            incarnations: std::vec![0; n],
            streams: Vec::new(),
            ports: Vec::new(),
            arrivals: BTreeMap::new(),
            held: (0..n).map(|_| Vec::new()).collect(),
            next: 0,
            rng: Rng::new(seed),
            layers,
        };
        net.nodes = (0..n).map(|_| None).collect();
        for i in 0..n {
            net.start(i);
        }
        net
    }

    /// Starts a new incarnation of member `i` on the same addresses.
    pub(crate) fn start(&mut self, i: usize) {
        self.incarnations[i] += 1;
        let n = self.nodes.len();
        let peers = (0..n).filter(|p| *p != i).map(transport).collect();
        let mut layers: Vec<Box<dyn Protocol>> = [Box::new(StubTransport { peers }) as _].into();
        layers.extend((self.layers)());
        layers.push(Box::new(Probe(Arc::clone(&self.above[i]))));
        let env = NodeEnv {
            local: self.member(i),
            name: std::format!("M{i}").into(),
            bound: Bound {
                socket: Default::default(),
                transport: transport(i),
                listeners: [(crate::wire::ProtId::FD_SOCK2, monitor(i))].into(),
            },
            seed: i as u64,
            tracing: true,
        };
        let mut node = Node::from_layers(layers, TransportKind::Tcp, LinkConfig::default(), env);
        node.submit(self.now, Command::Connect { cluster: Bytes::from_static(b"test") });
        self.nodes[i] = Some(node);
        self.finish_turn(i);
    }

    /// Returns the UUID of the current incarnation of member `i`.
    pub(crate) fn member(&self, i: usize) -> Uuid {
        id(100 * u64::from(self.incarnations[i].saturating_sub(1)) + i as u64 + 1)
    }

    /// Installs a view of the current incarnations of `members` at those that are running.
    pub(crate) fn install(&mut self, n: u64, members: &[usize]) {
        for i in members {
            self.install_at(*i, n, members);
        }
    }

    /// Installs a view at one member.
    pub(crate) fn install_at(&mut self, i: usize, n: u64, members: &[usize]) {
        let ids: Vec<Uuid> = members.iter().map(|m| self.member(*m)).collect();
        let view = Arc::new(View::new(n, ids[0], ids.clone()));
        let Some(node) = &mut self.nodes[i] else { return };
        let stack = node.stack_mut();
        for (m, index) in ids.iter().zip(members) {
            let physical = Some(transport(*index));
            stack.inject_change(GroupChange::Learn { member: *m, name: None, physical });
        }
        let top = stack.layer_names().count();
        let view = ViewChange::new(stack.group().view.clone(), view, stack.group().local);
        stack.inject_change(GroupChange::View(Some(Arc::clone(&view))));
        stack.inject_event(
            self.now,
            top,
            Dir::Down,
            Event::Membership(MembershipEvent::View(view.clone())),
        );
        stack.inject_event(self.now, 0, Dir::Up, Event::Membership(MembershipEvent::View(view)));
        self.finish_turn(i);
    }

    /// Injects an event at the top of member `i`.
    pub(crate) fn event_down(&mut self, i: usize, ev: Event) {
        let now = self.now;
        let Some(node) = &mut self.nodes[i] else { return };
        let top = node.stack().layer_names().count();
        node.stack_mut().inject_event(now, top, Dir::Down, ev);
        self.finish_turn(i);
    }

    /// Multicasts `payload` from member `i`.
    pub(crate) fn multicast(&mut self, i: usize, payload: &'static [u8]) {
        let message = wire::Message::multicast(Body::bytes(payload));
        let send = crate::types::send::SendRequest {
            op: None,
            message,
            try_only: false,
            deadline: None,
            sync: None,
        };
        let now = self.now;
        let node = self.nodes[i].as_mut().expect("the member is running");
        node.submit(now, Command::Send(send));
        self.finish_turn(i);
    }

    /// Makes member `i` leave.
    pub(crate) fn leave(&mut self, i: usize) {
        self.event_down(i, Event::Membership(MembershipEvent::Disconnect));
    }

    /// Crashes member `i`. Its kernel resets its streams, unless `silently` crashes the host too.
    pub(crate) fn kill(&mut self, i: usize, silently: bool) {
        self.nodes[i] = None;
        self.held[i].clear();
        for s in 0..self.streams.len() {
            for e in 0..2 {
                if self.streams[s][e].owner == EndOwner::Member(i) && self.streams[s][e].open {
                    self.streams[s][e].open = false;
                    if !silently {
                        self.schedule_at_end(s, 1 - e, |conn| RawEvent::Closed {
                            conn,
                            reset: true,
                        });
                    }
                }
            }
        }
    }

    /// Resumes the paused member `i`.
    pub(crate) fn thaw(&mut self, i: usize) {
        self.frozen[i] = false;
        for ev in core::mem::take(&mut self.held[i]) {
            self.pass_to_member(i, ev);
        }
    }

    /// Connects a non-member to `to`, and returns the index of the stream.
    pub(crate) fn foreign_connect(&mut self, to: SocketAddr, port: Port) -> usize {
        self.open(EndOwner::Foreign, ConnId(0), to, port)
    }

    /// Writes to a stream as the non-member that opened it.
    pub(crate) fn foreign_write(&mut self, stream: usize, bytes: &'static [u8]) {
        let bytes = Bytes::from_static(bytes);
        self.schedule_at_end(stream, 1, |conn| RawEvent::Received { conn, bytes });
    }

    fn open(&mut self, owner: EndOwner, conn: ConnId, to: SocketAddr, port: Port) -> usize {
        let stream = self.streams.len();
        let incarnation = match owner {
            EndOwner::Member(i) => self.incarnations[i],
            EndOwner::Foreign => 0,
        };
        let near = End { owner, incarnation, conn, open: true, next_arrival: self.now };
        let far = End {
            owner: EndOwner::Foreign,
            incarnation: 0,
            conn: ConnId(RawOp::ACCEPTED + stream as u64),
            open: false,
            next_arrival: self.now,
        };
        self.streams.push([near, far]);
        self.ports.push(port);
        if !self.filtered.contains(&to) {
            let at = self.random_arrival_time();
            self.streams[stream][1].next_arrival = at;
            self.schedule(at, Arrival::Syn { stream, to, port });
        }
        stream
    }

    fn random_arrival_time(&mut self) -> Time {
        self.now + self.rng.duration(self.delay.0, self.delay.1)
    }

    fn schedule(&mut self, at: Time, arrival: Arrival) {
        self.arrivals.insert((at, self.next), arrival);
        self.next += 1;
    }

    fn schedule_at_end(&mut self, stream: usize, end: usize, ev: impl FnOnce(ConnId) -> RawEvent) {
        let at = self.random_arrival_time().max(self.streams[stream][end].next_arrival);
        self.streams[stream][end].next_arrival = at;
        let ev = ev(self.streams[stream][end].conn);
        self.schedule(at, Arrival::Stream(stream, end, ev));
    }

    /// Ends the turn of member `i`, performs its network operations, and collects its other output.
    fn finish_turn(&mut self, i: usize) {
        let now = self.now;
        let Some(node) = &mut self.nodes[i] else { return };
        node.end_turn(now);
        while let Some((at, trace)) = node.poll_trace() {
            self.traces.push((i, at, trace));
        }
        while let Some(ev) = node.poll_app() {
            if let AppEvent::Deliver(batch) = ev {
                let d = MessageBatch::into_list(batch);
                for m in d.messages {
                    let bytes = m.body.as_bytes().cloned().unwrap_or_default();
                    self.delivered.push((i, d.from, bytes));
                }
            }
        }
        let ops: Vec<RawOp> = core::iter::from_fn(|| node.poll_raw()).collect();
        for op in ops {
            self.perform(i, op);
        }
    }

    fn perform(&mut self, i: usize, op: RawOp) {
        match op {
            RawOp::Provider(..) => unreachable!("these stacks have no provider"),
            RawOp::Connect { conn, port, to } => {
                self.open(EndOwner::Member(i), conn, to, port);
            }
            RawOp::Write { conn, bytes, .. } => {
                let Some((s, e)) = self.end(i, conn) else { return };
                let len = bytes.len();
                self.schedule_at_end(s, e, |conn| RawEvent::Written { conn, bytes: len });
                self.schedule_at_end(s, 1 - e, |conn| RawEvent::Received { conn, bytes });
            }
            RawOp::Close { conn, how } => {
                let Some((s, e)) = self.end(i, conn) else { return };
                self.streams[s][e].open = false;
                self.schedule_at_end(s, 1 - e, |conn| RawEvent::Closed {
                    conn,
                    reset: how == Closing::Abort,
                });
            }
            RawOp::Datagram { to: DatagramDest::To(to), bytes, .. } => {
                let at = self.random_arrival_time();
                if let Some(n) = (0..self.nodes.len()).find(|n| transport(*n) == to) {
                    self.schedule(at, Arrival::Datagram(n, transport(i), bytes));
                }
            }
            RawOp::Datagram { to: DatagramDest::Group | DatagramDest::Discovery, .. }
            | RawOp::Finished => {}
        }
    }

    /// Returns the (stream, end) indices of the open connection `conn` of member `i`.
    fn end(&self, i: usize, conn: ConnId) -> Option<(usize, usize)> {
        let incarnation = self.incarnations[i];
        let mine = |e: &End| e.open && e.conn == conn && e.owner == EndOwner::Member(i);
        self.streams.iter().enumerate().rev().find_map(|(s, ends)| {
            (0..2).find(|e| mine(&ends[*e]) && ends[*e].incarnation == incarnation).map(|e| (s, e))
        })
    }

    /// Passes a socket event to member `i`, or queues it if the member is paused.
    fn pass_to_member(&mut self, i: usize, ev: RawEvent) {
        if self.frozen[i] {
            return self.held[i].push(ev);
        }
        if let Some(node) = &mut self.nodes[i] {
            node.receive(self.now, ev);
            self.finish_turn(i);
        }
    }

    fn deliver(&mut self, arrival: Arrival) {
        match arrival {
            Arrival::Datagram(i, from, bytes) => {
                self.pass_to_member(i, RawEvent::Datagram { from, bytes });
            }
            Arrival::Syn { stream, to, port } => {
                let listener = (0..self.nodes.len())
                    .find(|n| transport(*n) == to || monitor(*n) == to)
                    .filter(|n| self.nodes[*n].as_ref().is_some_and(|x| !x.is_finished()));
                let Some(i) = listener else {
                    let refused = true;
                    self.schedule_at_end(stream, 0, |conn| RawEvent::ConnectFailed {
                        conn,
                        refused,
                    });
                    return;
                };
                let far = &mut self.streams[stream][1];
                (far.owner, far.incarnation, far.open) =
                    (EndOwner::Member(i), self.incarnations[i], true);
                let (conn, from) = (far.conn, ([127, 0, 0, 1], 40_000 + stream as u16).into());
                self.schedule_at_end(stream, 0, |conn| RawEvent::Connected { conn });
                self.pass_to_member(i, RawEvent::Accepted { conn, port, from });
            }
            Arrival::Stream(stream, end, ev) => {
                let e = &self.streams[stream][end];
                if let RawEvent::Closed { .. } | RawEvent::ConnectFailed { .. } = ev {
                    if !e.open {
                        return;
                    }
                    self.streams[stream][end].open = false;
                } else if !e.open {
                    return self.reset(stream, end, &ev);
                }
                let e = &self.streams[stream][end];
                match e.owner {
                    EndOwner::Foreign => self.foreign_events.push((ConnId(stream as u64), ev)),
                    EndOwner::Member(i) if self.incarnations[i] == e.incarnation => {
                        self.pass_to_member(i, ev)
                    }
                    EndOwner::Member(_) => {}
                }
            }
        }
    }

    /// Handles data for a closed end. The kernel responds with a reset, but only once a process
    /// runs at that address again.
    fn reset(&mut self, stream: usize, end: usize, ev: &RawEvent) {
        let alive = match self.streams[stream][end].owner {
            EndOwner::Member(i) => self.nodes[i].is_some(),
            // The connection has not been accepted yet.
            EndOwner::Foreign if end == 1 => false,
            EndOwner::Foreign => true,
        };
        if let (RawEvent::Received { .. }, true, true) =
            (ev, alive, self.streams[stream][1 - end].open)
        {
            self.schedule_at_end(stream, 1 - end, |conn| RawEvent::Closed { conn, reset: true });
        }
    }

    /// Advances time by `d`.
    pub(crate) fn run(&mut self, d: Duration) {
        let end = self.now + d;
        loop {
            let timer = (0..self.nodes.len())
                .filter(|i| !self.frozen[*i])
                .filter_map(|i| Some((self.nodes[i].as_ref()?.poll_deadline()?, i)))
                .min();
            let arrival = self.arrivals.keys().next().map(|(at, _)| *at);
            match (arrival, timer) {
                (Some(at), t) if at <= end && t.is_none_or(|(t, _)| at <= t) => {
                    self.now = self.now.max(at);
                    let (_, arrival) = self.arrivals.pop_first().expect("there is a first arrival");
                    self.deliver(arrival);
                }
                (_, Some((at, i))) if at <= end => {
                    self.now = self.now.max(at);
                    let node = self.nodes[i].as_mut().expect("a running member has timers");
                    node.advance(self.now, false);
                    self.finish_turn(i);
                }
                _ => break,
            }
        }
        self.now = end;
    }

    /// Returns the number of streams of one listener between two members that are open at both
    /// ends.
    pub(crate) fn streams_between(&self, port: Port, a: usize, b: usize) -> usize {
        let held = |e: &End, i: usize| {
            e.open && e.owner == EndOwner::Member(i) && e.incarnation == self.incarnations[i]
        };
        let pair = |s: &&[End; 2]| {
            (held(&s[0], a) && held(&s[1], b)) || (held(&s[0], b) && held(&s[1], a))
        };
        let of_kind = self.streams.iter().zip(&self.ports).filter(|(_, p)| **p == port);
        of_kind.filter(|(s, _)| pair(s)).count()
    }

    /// Returns the number of stream ends that member `i` has open, regardless of the other end.
    pub(crate) fn open_socket_count(&self, i: usize) -> usize {
        let held = |e: &&End| {
            e.open && e.owner == EndOwner::Member(i) && e.incarnation == self.incarnations[i]
        };
        self.streams.iter().flatten().filter(held).count()
    }

    /// Returns the payloads delivered to member `i`.
    pub(crate) fn payloads(&self, i: usize) -> Vec<&[u8]> {
        self.delivered.iter().filter(|d| d.0 == i).map(|d| &d.2[..]).collect()
    }

    /// Returns the suspects of all suspicions that reached the top of member `i`, in order.
    pub(crate) fn suspected(&self, i: usize) -> Vec<Uuid> {
        let seen = self.above[i].lock().expect("the lock is not poisoned");
        let suspects = seen.iter().filter_map(|(dir, ev)| match (dir, ev) {
            (Dir::Up, Event::Failure(FailureEvent::Suspect(list))) => {
                Some(list.iter().map(|s| s.member).collect::<Vec<_>>())
            }
            _ => None,
        });
        suspects.flatten().collect()
    }

    /// Returns the value of a gauge of member `i`.
    pub(crate) fn gauge(&self, i: usize, name: &str) -> u64 {
        let mut found = 0;
        if let Some(node) = &self.nodes[i] {
            node.inspect(&mut |_, n, v| {
                if n == name {
                    found = v;
                }
            });
        }
        found
    }
}
