//! The network I/O of a member, which converts between the messages of a [`crate::Stack`] and
//! datagrams or byte streams.
//!
//! A *driver* is the event loop that connects a [`Node`] to sockets and a clock. It only moves
//! bytes: it reports socket activity as [`RawEvent`]s and carries out the node's [`RawOp`]s. The
//! codecs, the TCP handshake, the resolution of simultaneous connections and the graceful-close
//! marker are all implemented here, so the simulator covers them too.

mod bare_streams;
mod datagrams;
mod dialer;
mod frames;
mod from_plan;
mod link;
mod links;
mod mesh;
mod non_members;
mod out;
mod padding;
mod peer;
mod queued_retransmissions;
pub mod raw;
mod send_windows;
mod streams;
mod traffic_class;
mod write_queue;

pub use crate::stack::net::TransportKind;
pub use link::LinkConfig;
pub use non_members::eviction_candidate;
pub use raw::{Bound, Closing, DatagramDest, Port, RawEvent, RawOp};
pub use send_windows::{QueueId, SendWindows, WindowUpdate, send_cost};
pub use traffic_class::TrafficClass;
pub use write_queue::WriteQueue;

use crate::Rejection;
use crate::stack::net::{NetEvent, NetOp, StreamEvent, StreamOp};
use crate::types::send;
use crate::{AppEvent, Command, Env, Mark, MessageBatch, Protocol, Stack, Time, Trace, Uuid};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bare_streams::BareStreams;
use core::net::SocketAddr;
use datagrams::{Datagrams, MAX_DATAGRAM};
use frames::Packet;
use mesh::Mesh;
use non_members::MemberAddresses;
use out::Out;
use streams::Streams;

/// The environment in which a node runs.
#[derive(Clone, Debug)]
pub struct NodeEnv {
    /// The member's UUID, which must be new for every incarnation.
    pub local: Uuid,
    /// Its logical name.
    pub name: Arc<str>,
    /// The addresses to which the driver has bound its sockets.
    pub bound: Bound,
    /// The seed for all randomness of the node.
    pub seed: u64,
    /// Whether to collect trace events for [`Node::poll_trace`].
    pub tracing: bool,
}

/// One member's stack together with its codecs and TCP connection management. It performs no I/O.
///
/// A driver calls it in turns, like a [`Stack`]: any number of inputs, then
/// [`advance`](Node::advance), then [`end_turn`](Node::end_turn), then the `poll_*` methods until
/// they are drained.
#[derive(Debug)]
pub struct Node {
    stack: Stack,
    io: TransportIo,
    /// The TCP connections of each layer that has its own listener, such as FD_SOCK2.
    streams: Vec<Streams>,
    /// The connections of each layer with a bare listener, such as FD_SOCK.
    bare: Vec<BareStreams>,
    members: MemberAddresses,
    out: Out,
    /// Whether the stack has shut down its network I/O.
    finished: bool,
}

/// The codec and connections of the transport: datagrams (UDP or in-process), or TCP.
#[derive(Debug)]
enum TransportIo {
    Datagrams(Datagrams),
    Mesh(Mesh),
}

/// The maximum number of rounds in `Node::end_turn`. A layer's operation on its TCP connections can
/// produce an event immediately, such as a failed connect, and the layer may react with another
/// operation, which takes another round. Output that remains after the last round waits for the
/// next turn.
const MAX_ROUNDS_PER_TURN: usize = 16;

impl Node {
    /// Creates a node from these layers, bottom first.
    #[must_use]
    pub fn from_layers(
        layers: Vec<Box<dyn Protocol>>,
        kind: TransportKind,
        config: LinkConfig,
        env: NodeEnv,
    ) -> Node {
        let local_addr = env.bound.transport;
        let io = match kind {
            TransportKind::Udp => {
                TransportIo::Datagrams(Datagrams::new(local_addr, MAX_DATAGRAM, config.wire))
            }
            TransportKind::InProcess => {
                TransportIo::Datagrams(Datagrams::new(local_addr, usize::MAX, config.wire))
            }
            TransportKind::Tcp => TransportIo::Mesh(Mesh::new(local_addr, config)),
        };
        let listeners = env.bound.listeners.iter().enumerate();
        let streams = listeners.map(|(i, (id, at))| Streams::new(*id, i, *at, config)).collect();
        let out = Out { tracing: env.tracing, wire: config.wire, ..Out::default() };
        let NodeEnv { local, name, seed, tracing, .. } = env;
        let mut stack =
            Stack::new(layers, Env { local, name, physical: local_addr, seed, tracing });
        stack.inner.group.wire = config.wire;
        stack.inner.group.socket = env.bound.socket;
        stack.inner.group.listeners = env.bound.listeners;
        Node {
            stack,
            io,
            streams,
            bare: Vec::new(),
            members: MemberAddresses::default(),
            out,
            finished: false,
        }
    }

    /// Processes a command of the application.
    pub fn submit(&mut self, now: Time, cmd: Command) {
        self.stack.submit(now, cmd);
    }

    /// Sends these messages in order ([`Stack::submit_sends`]).
    pub fn submit_sends(&mut self, now: Time, sends: impl IntoIterator<Item = send::SendRequest>) {
        self.stack.submit_sends(now, sends);
    }

    /// Sends messages that the driver has already admitted ([`Stack::submit_batch`]).
    pub fn submit_batch(&mut self, now: Time, batch: MessageBatch) {
        self.stack.submit_batch(now, batch);
    }

    /// Processes the events of one read of the driver's sockets, in order.
    ///
    /// Consecutive datagrams that continue one [message run](crate::MessageRun) pass the stack
    /// together. `delay` is the time for which the oldest datagram has waited in its socket, or zero if
    /// that is unknown.
    pub fn receive_all(
        &mut self,
        now: Time,
        events: impl IntoIterator<Item = RawEvent>,
        delay: crate::Duration,
    ) {
        self.stack.inner.input_delay = delay;
        let mut events = events.into_iter().peekable();
        let mut run: Option<NetEvent> = None;
        while let Some(event) = events.next() {
            let is_alone = run.is_none() && events.peek().is_none();
            match (event, &self.io) {
                (RawEvent::Datagram { from, bytes }, TransportIo::Datagrams(io))
                    if !is_alone && !self.finished =>
                {
                    let Some(mut next) = io.receive(&self.stack.group().cluster, from, bytes)
                    else {
                        continue;
                    };
                    if run.as_mut().is_some_and(|run| datagrams::join_runs(run, &mut next)) {
                        continue;
                    }
                    if let Some(complete) = run.take() {
                        self.stack.receive(now, complete);
                    }
                    match next {
                        NetEvent::Run { .. } => run = Some(next),
                        _ => self.stack.receive(now, next),
                    }
                }
                (event, _) => {
                    if let Some(complete) = run.take() {
                        self.stack.receive(now, complete);
                    }
                    self.receive(now, event);
                }
            }
        }
        if let Some(complete) = run {
            self.stack.receive(now, complete);
        }
    }

    /// Processes an event from the driver's sockets.
    pub fn receive(&mut self, now: Time, ev: RawEvent) {
        let Node { stack, io, streams, bare, out, finished, .. } = self;
        let (conn, port) = match ev {
            RawEvent::Datagram { .. } | RawEvent::Discovery { .. } if *finished => return,
            RawEvent::Datagram { from, bytes } => {
                if let TransportIo::Datagrams(io) = io
                    && let Some(ev) = io.receive(&stack.group().cluster, from, bytes)
                {
                    stack.receive(now, ev);
                }
                return;
            }
            RawEvent::Discovery { bytes } => {
                return stack.receive(now, datagrams::decode_discovery(bytes));
            }
            RawEvent::Lookup(owner, found) => {
                return stack.receive(now, NetEvent::Lookup(owner, found));
            }
            RawEvent::NoHubPeers => return stack.receive(now, NetEvent::ConnectionRefused(None)),
            RawEvent::Accepted { conn, port, .. } => (conn, Some(port)),
            RawEvent::Connected { conn }
            | RawEvent::ConnectFailed { conn, .. }
            | RawEvent::Received { conn, .. }
            | RawEvent::Written { conn, .. }
            | RawEvent::Closed { conn, .. } => (conn, None),
        };
        if let TransportIo::Mesh(mesh) = io
            && (port == Some(Port::Transport) || mesh.links.owns_conn(conn))
        {
            return mesh.receive(now, ev, out, stack);
        }
        if let Some(bare) =
            bare.iter_mut().find(|s| port == Some(Port::Layer(s.owner)) || s.owns_conn(conn))
        {
            if let Some(ev) = bare.receive(ev, out) {
                stack.receive(now, NetEvent::Stream(bare.owner, ev));
            }
            return;
        }
        let owns = |s: &&mut Streams| port == Some(Port::Layer(s.owner)) || s.links.owns_conn(conn);
        match streams.iter_mut().find(owns) {
            Some(m) => {
                m.receive(now, ev, out);
                while let Some(ev) = m.poll() {
                    stack.receive(now, ev);
                }
            }
            // No layer owns this listener.
            None if port.is_some() => out.abort(conn),
            // A late event for a connection that was already closed.
            None => {}
        }
    }

    /// Counts traffic from `from` that the driver has rejected. Any text of the peer in `detail` must
    /// be escaped.
    pub fn reject(&mut self, now: Time, why: Rejection, from: SocketAddr, detail: String) {
        self.stack.inner.foreign_traffic.reject(why, detail, now, Some(from));
    }

    /// Allows incoming connections at least `timeout` to identify themselves, because the driver
    /// performs a TLS handshake first.
    pub fn extend_handshake_timeout(&mut self, timeout: crate::Duration) {
        if let TransportIo::Mesh(mesh) = &mut self.io {
            mesh.links.extend_handshake_timeout(timeout);
        }
        self.streams.iter_mut().for_each(|s| s.links.extend_handshake_timeout(timeout));
    }

    /// Declares that the driver authenticates only the transport; see
    /// [`Group::has_untrusted_sockets`](crate::Group::has_untrusted_sockets).
    pub fn trust_only_transport(&mut self) {
        self.stack.inner.group.has_untrusted_sockets = true;
        for streams in &mut self.streams {
            streams.links.verifies_source = true;
        }
    }

    /// Fires the timers that are due. Set `input_left` if received input is still queued. This
    /// defers the timers of failure detection and of connections, because the queued input may show
    /// that a peer is alive.
    pub fn advance(&mut self, now: Time, input_left: bool) {
        self.limit_non_members(now, !input_left);
        if !input_left {
            if let TransportIo::Mesh(mesh) = &mut self.io {
                mesh.advance(now, &mut self.out, &mut self.stack);
                let is_member = &mut |at| self.members.contains(self.stack.group(), at);
                mesh.dialer.advance(now, &mut mesh.links, is_member, &mut self.out);
            }
            for m in &mut self.streams {
                m.advance(now, &mut self.out);
                while let Some(ev) = m.poll() {
                    self.stack.receive(now, ev);
                }
            }
        }
        if let TransportIo::Mesh(mesh) = &self.io {
            let handshakes = &mut self.stack.inner.handshakes;
            handshakes.clear();
            handshakes.extend(mesh.links.handshakes());
        }
        if !self.stack.inner.unwritten.is_empty() {
            self.measure_unwritten();
        }
        self.stack.advance(now, input_left);
    }

    #[inline(never)]
    fn measure_unwritten(&mut self) {
        let inner = &mut self.stack.inner;
        for (member, bytes) in &mut inner.unwritten {
            *bytes = match (&self.io, inner.group.addresses.physical(*member)) {
                (TransportIo::Mesh(mesh), Some(address)) => mesh.links.unwritten(address) as u64,
                _ => 0,
            };
        }
    }

    /// Ends the turn, and converts the stack's network output into [`RawOp`]s.
    pub fn end_turn(&mut self, now: Time) {
        for _ in 0..MAX_ROUNDS_PER_TURN {
            self.stack.end_turn(now);
            while let Some(op) = self.stack.poll_net() {
                self.perform(now, op);
            }
            let mut had_events = false;
            while let Some(ev) = self.streams.iter_mut().find_map(Streams::poll) {
                had_events = true;
                self.stack.receive(now, ev);
            }
            if !had_events {
                return;
            }
        }
    }

    /// Converts one network operation of the stack into driver operations.
    fn perform(&mut self, now: Time, op: NetOp) {
        let out = &mut self.out;
        let is_member = &mut |at| self.members.contains(self.stack.group(), at);
        match (op, &mut self.io, &mut self.streams) {
            (NetOp::Frame(_) | NetOp::Run(_) | NetOp::Discovery(_), _, _) if self.finished => {}
            (NetOp::Frame(f), TransportIo::Datagrams(io), _) => {
                io.send(now, Packet::Frame(&f), out);
                self.stack.inner.spare_frames.recycle(f.messages);
            }
            (NetOp::Frame(mut f), TransportIo::Mesh(io), _) => {
                io.send_messages(now, &mut f, is_member, out);
                self.stack.inner.spare_frames.recycle(f.messages);
            }
            (NetOp::Run(r), TransportIo::Datagrams(io), _) => io.send(now, Packet::Run(&r), out),
            (NetOp::Run(r), TransportIo::Mesh(io), _) => {
                io.send(now, Packet::Run(&r), is_member, out)
            }
            (NetOp::Stream(owner, op), _, streams) => {
                if let Some(bare) = self.bare.iter_mut().find(|s| s.owner == owner) {
                    return bare.perform(op, out);
                }
                match (streams.iter_mut().find(|s| s.owner == owner), op) {
                    (Some(streams), op) => streams.perform(now, op, out),
                    // The driver has bound no listener for this layer.
                    (None, StreamOp::Connect { conn, .. }) => {
                        let failed = StreamEvent::Failed { conn, refused: false };
                        self.stack.receive(now, NetEvent::Stream(owner, failed));
                    }
                    (None, _) => {}
                }
            }
            (NetOp::Provider(owner, request), _, _) => {
                out.raw.push_back(RawOp::Provider(owner, request));
            }
            (NetOp::Discovery(request), _, _) => {
                let bytes = datagrams::encode_discovery(&request);
                out.raw.push_back(RawOp::datagram(DatagramDest::Discovery, bytes));
            }
            (NetOp::RetainPeers(keep), TransportIo::Mesh(mesh), _) => {
                mesh.links.retain(now, &keep, out)
            }
            (NetOp::ClearBackoffs, TransportIo::Mesh(mesh), _) => {
                let group = self.stack.group();
                let newest = group.members().last().and_then(|m| group.addresses.physical(*m));
                if newest.is_some_and(|peer| mesh.links.is_backing_off(now, peer)) {
                    out.trace(now, || Trace::Mark(Mark::ViewEndsBackoff));
                }
                mesh.links.clear_backoffs();
            }
            (NetOp::RetainPeers(_) | NetOp::ClearBackoffs, TransportIo::Datagrams(_), _) => {}
            (NetOp::Shutdown, io, streams) => {
                if let TransportIo::Mesh(mesh) = io {
                    mesh.links.shutdown(now, out);
                }
                for m in streams {
                    m.links.shutdown(now, out);
                }
                self.bare.iter_mut().for_each(|bare| bare.shutdown(out));
                if !self.finished {
                    self.finished = true;
                    out.raw.push_back(RawOp::Finished);
                }
            }
        }
    }

    /// Returns the next operation for the driver.
    pub fn poll_raw(&mut self) -> Option<RawOp> {
        self.out.raw.pop_front()
    }

    /// Returns the next event for the application.
    pub fn poll_app(&mut self) -> Option<AppEvent> {
        self.stack.poll_app()
    }

    /// Returns the next trace event, if tracing is enabled. Connection and packet events follow
    /// those of the stack.
    pub fn poll_trace(&mut self) -> Option<(Time, Trace)> {
        self.stack.poll_trace().or_else(|| self.out.traces.pop_front())
    }

    /// Returns the time at which [`Node::advance`] must be called next.
    #[must_use]
    pub fn poll_deadline(&self) -> Option<Time> {
        let mesh = match &self.io {
            TransportIo::Mesh(mesh) => {
                mesh.links.deadline().into_iter().chain(mesh.dialer.deadline()).min()
            }
            TransportIo::Datagrams(_) => None,
        };
        let streams = self.streams.iter().filter_map(|s| s.links.deadline());
        self.stack.poll_deadline().into_iter().chain(mesh).chain(streams).min()
    }

    /// Returns whether the member has left and all connections are closed or closing. A finished
    /// node cannot be restarted.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.finished
    }

    /// Returns the stack.
    #[must_use]
    pub fn stack(&self) -> &Stack {
        &self.stack
    }

    /// Returns the stack for direct modification.
    pub fn stack_mut(&mut self) -> &mut Stack {
        &mut self.stack
    }

    /// Writes, as text, all state that determines the node's future behaviour; see
    /// [`Stack::write_state`].
    ///
    /// # Errors
    ///
    /// Returns any error of `out`.
    pub fn write_state(&self, out: &mut dyn core::fmt::Write) -> core::fmt::Result {
        self.stack.write_state(out)?;
        if let TransportIo::Mesh(mesh) = &self.io {
            writeln!(out, "{mesh:?}")?;
        }
        writeln!(out, "{:?} {:?} {:?} {}", self.streams, self.bare, self.out.raw, self.finished)
    }

    /// Reports every counter and gauge as (layer, name, value). Connection and packet counters use
    /// the layer name "EDGE".
    pub fn inspect(&self, out: &mut dyn FnMut(&'static str, &str, u64)) {
        self.stack.inspect(out);
        self.out.inspect(out);
        let mesh = match &self.io {
            TransportIo::Mesh(mesh) => mesh.links.connected_peers().count(),
            TransportIo::Datagrams(_) => 0,
        };
        let streams: usize = self.streams.iter().map(|s| s.links.connected_peers().count()).sum();
        let bare: usize = self.bare.iter().map(BareStreams::open_count).sum();
        out("EDGE", "connections_open", (mesh + streams + bare) as u64);
    }
}

#[cfg(test)]
pub(crate) mod tests;
