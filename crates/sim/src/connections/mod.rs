//! Simulated TCP: connection setup and refusal, byte streams with finite buffers, orderly closes
//! and resets.
//!
//! The model includes the kernel. A paused process still accepts connections and fills its buffers.
//! The kernel closes the connections of a killed process. A powered-off host does not respond, so a
//! writer detects the failure only after a timeout. Packet loss delays data but never drops it.
//!
//! A segment that a partition or a powered-off host keeps from arriving is held, and is
//! retransmitted when the partition heals.

mod stream;

use crate::filter_stream::filter_frames;
use crate::marks::SimMark;
use crate::network::{Host, Network};
use bytes::Bytes;
use rgroups_core::node::{Port, RawEvent, RawOp, TrafficClass};
use rgroups_core::stack::net::ConnId;
use rgroups_core::{Duration, Rng, Time, VecMap, node};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use stream::{Closing, End, Segment, Stream};

/// Identifies a simulated process, and thus one [incarnation](rgroups_core::Uuid) of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub usize);

/// Properties of the simulated kernels.
#[derive(Clone, Copy, Debug)]
pub struct Kernel {
    /// Maximum bytes in flight or unread in one direction of a connection (the sum of both socket
    /// buffers).
    pub window: usize,
    /// The free bytes that the window needs before it takes a part of a write. With a low value, a
    /// saturated connection degrades to tiny segments (silly window syndrome, RFC 813).
    pub min_partial_write: usize,
    /// The kernel takes a write only while fewer bytes than this wait for a link
    /// (`TCP_NOTSENT_LOWAT`). As on Linux, that write may exceed the limit.
    pub unsent_limit: usize,
    /// Timeout of a connection attempt.
    pub connect_timeout: Duration,
    /// How long unacknowledged data is retransmitted before the connection is aborted.
    pub retransmit_timeout: Duration,
    /// The same for the connections of protocols other than the transport. It also applies to
    /// their keepalive probes.
    pub monitor_timeout: Duration,
    /// Minimum delay between a heal and the first successful retransmission.
    pub retransmit_delay: Duration,
    /// Whether writes are split into chunks of random size.
    pub chunking: bool,
    /// Maximum number of connections waiting for the process to accept them.
    pub backlog: usize,
    /// The time from the opening of a connection until its first write, as with a TLS handshake.
    pub handshake_time: Duration,
}

impl Kernel {
    /// Returns the time without an acknowledgement after which a connection is aborted.
    fn timeout(&self, port: Port) -> Duration {
        if port == Port::Transport { self.retransmit_timeout } else { self.monitor_timeout }
    }
}

impl Default for Kernel {
    fn default() -> Self {
        Self {
            window: 256 * 1024,
            min_partial_write: 1,
            unsent_limit: 32 * 1024,
            connect_timeout: Duration::from_secs(2),
            retransmit_timeout: Duration::from_secs(60),
            monitor_timeout: Duration::from_secs(60),
            retransmit_delay: Duration::from_millis(200),
            chunking: true,
            backlog: 50,
            handshake_time: Duration::ZERO,
        }
    }
}

/// How a process exits, as seen by its kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// A clean exit. Written data is still sent.
    Orderly,
    /// The process was killed. The kernel closes its connections.
    Killed,
    /// The host lost power. Peers are not notified.
    PowerOff,
}

/// A proxy that carries all connections of a host, like the sidecar of a service mesh. While it
/// runs, it accepts every connection, and closes it if the destination does not accept it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proxy {
    /// Incoming connections appear to come from the local host.
    Local,
    /// Incoming connections keep their source address.
    Transparent,
    /// The proxy is not running, so connections are refused in both directions.
    Down,
}

impl Proxy {
    /// All variants, with their names in saved scenarios.
    pub const ALL: [(Proxy, &str); 3] =
        [(Proxy::Local, "local"), (Proxy::Transparent, "transparent"), (Proxy::Down, "down")];
}

/// A scheduled connection event.
#[derive(Clone, Debug)]
pub enum ConnectionEvent {
    /// The connection request arrives.
    Request(u64),
    /// The opener learns that the connection is established.
    Established(u64),
    /// The opener learns that the connection attempt failed.
    Failed {
        /// The connection.
        stream: u64,
        /// Whether the peer refused the connection, as opposed to a timeout.
        refused: bool,
    },
    /// A segment arrives at the end opposite `from`.
    Arrive {
        /// The connection.
        stream: u64,
        /// The sending end.
        from: End,
        /// The segment.
        segment: Segment,
    },
    /// The unsent bytes have fallen below [`Kernel::unsent_limit`].
    Writable {
        /// The connection.
        stream: u64,
        /// The sending end.
        from: End,
    },
    /// Segments that a partition held back are retransmitted.
    Retry {
        /// The connection.
        stream: u64,
        /// The sending end.
        from: End,
    },
    /// The connection is aborted if it has been stalled since `stalled_since`.
    RetransmitTimeout {
        /// The connection.
        stream: u64,
        /// The sending end.
        from: End,
        /// The time at which the stall began.
        stalled_since: Time,
    },
    /// Both ends abort a connection whose packets a firewall drops, or that is half-open.
    KeepaliveTimeout(u64),
}

/// An action that the owner of [`Streams`] must perform.
#[derive(Debug)]
pub enum Effect {
    /// Call [`Streams::step`] at this time.
    Schedule(Time, ConnectionEvent),
    /// Deliver this event to the process.
    Notify(Incarnation, RawEvent),
}

/// The simulator state that connection operations use.
#[derive(Debug)]
pub struct Context<'a> {
    /// The current simulated time.
    pub now: Time,
    /// The network.
    pub net: &'a mut Network,
    /// The random number generator.
    pub rng: &'a mut Rng,
    /// Collects the resulting effects, in order.
    pub out: &'a mut Vec<Effect>,
}

/// All connections, listeners and kernels.
#[derive(Debug)]
pub struct Streams {
    /// The properties shared by all kernels.
    pub kernel: Kernel,
    streams: BTreeMap<u64, Stream>,
    /// Maps each process's connection id to the stream id and the end that the process holds.
    ends: BTreeMap<(Incarnation, ConnId), (u64, End)>,
    listeners: VecMap<SocketAddr, Listener>,
    hosts: VecMap<IpAddr, Host>,
    powered_off: BTreeSet<Host>,
    /// The hosts that have a proxy.
    pub(crate) proxies: VecMap<Host, Proxy>,
    /// The hosts whose paths silently drop segments above a size, in bytes.
    pub(crate) segment_limits: VecMap<Host, usize>,
    next_stream: u64,
    next_accepted: u64,
}

#[derive(Debug)]
struct Listener {
    incarnation: Incarnation,
    port: Port,
    /// Connections accepted by the kernel but not yet by the process.
    waiting: usize,
}

impl Streams {
    /// Creates a model without hosts or connections.
    #[must_use]
    pub fn new(kernel: Kernel) -> Self {
        Self {
            kernel,
            streams: BTreeMap::new(),
            ends: BTreeMap::new(),
            listeners: VecMap::new(),
            hosts: VecMap::new(),
            powered_off: BTreeSet::new(),
            proxies: VecMap::new(),
            segment_limits: VecMap::new(),
            next_stream: 0,
            next_accepted: 0,
        }
    }

    /// Registers the address of `host`.
    pub fn add_host(&mut self, ip: IpAddr, host: Host) {
        self.hosts.insert(ip, host);
    }

    /// Returns the host with this address.
    #[must_use]
    pub fn host_at(&self, ip: IpAddr) -> Option<Host> {
        self.hosts.get(&ip).copied()
    }

    /// Registers a listener of `incarnation` at address `at`.
    pub fn listen(&mut self, incarnation: Incarnation, port: Port, at: SocketAddr) {
        self.listeners.insert(at, Listener { incarnation, port, waiting: 0 });
    }

    /// Restores power to `host`.
    pub fn power_on(&mut self, host: Host, cx: &mut Context<'_>) {
        if self.powered_off.remove(&host) {
            self.healed(cx);
        }
    }

    /// Returns the number of connections that `incarnation` holds.
    #[must_use]
    pub fn open_at(&self, incarnation: Incarnation) -> usize {
        self.ends.range((incarnation, ConnId(0))..=(incarnation, ConnId(u64::MAX))).count()
    }

    /// Returns the peer of each established transport connection of `incarnation`.
    #[must_use]
    pub fn peers_of(&self, incarnation: Incarnation) -> Vec<Incarnation> {
        let ends = self.ends.range((incarnation, ConnId(0))..=(incarnation, ConnId(u64::MAX)));
        let peers = ends.filter_map(|(_, (id, end))| {
            let stream = self.streams.get(id).filter(|s| s.port == Port::Transport)?;
            stream.open_at(*end).and(stream.open_at(end.other()))
        });
        peers.map(|(peer, _)| peer).collect()
    }

    /// Returns whether `conn` is open at `incarnation`, although the peer has given it up because its
    /// data did not arrive.
    #[must_use]
    pub fn is_half_open(&self, incarnation: Incarnation, conn: ConnId) -> bool {
        let Some(&(id, end)) = self.ends.get(&(incarnation, conn)) else { return false };
        let Some(stream) = self.streams.get(&id) else { return false };
        stream.open_at(end).is_some() && stream.is_aborted_with_loss(end.other())
    }

    /// Performs a connection operation for `incarnation`. Other operations, such as datagrams and process
    /// exit, are ignored.
    pub fn op(&mut self, host: Host, incarnation: Incarnation, op: RawOp, cx: &mut Context<'_>) {
        match op {
            RawOp::Connect { conn, port, to } => {
                self.connect((host, incarnation), conn, port, to, cx)
            }
            RawOp::Write { conn, bytes, class, .. } => {
                self.write(incarnation, conn, bytes, class, cx)
            }
            RawOp::Close { conn, how } => {
                if let Some(&(id, end)) = self.ends.get(&(incarnation, conn)) {
                    let how = match how {
                        node::Closing::Orderly | node::Closing::AfterPeer => Closing::Orderly,
                        node::Closing::Abort => Closing::Abort,
                    };
                    self.close(id, end, how, cx);
                }
            }
            RawOp::Datagram { .. } | RawOp::Provider(..) | RawOp::Finished => {}
        }
    }

    fn connect(
        &mut self,
        (host, incarnation): (Host, Incarnation),
        conn: ConnId,
        port: Port,
        to: SocketAddr,
        cx: &mut Context<'_>,
    ) {
        let id = self.next_stream;
        self.next_stream += 1;
        let target = self.hosts.get(&to.ip()).copied();
        self.streams.insert(id, Stream::opening((host, incarnation), conn, port, to, target));
        self.ends.insert((incarnation, conn), (id, End::Opener));
        if self.proxies.get(&host) == Some(&Proxy::Down) {
            let refusal = ConnectionEvent::Failed { stream: id, refused: true };
            let at = cx.now + cx.segment_latency(host, host);
            return cx.out.push(Effect::Schedule(at, refusal));
        }
        let limit = cx.now + self.kernel.connect_timeout;
        cx.out
            .push(Effect::Schedule(limit, ConnectionEvent::Failed { stream: id, refused: false }));
        if let Some(target) = target {
            let at = cx.now + cx.segment_latency(host, target);
            cx.out.push(Effect::Schedule(at, ConnectionEvent::Request(id)));
        }
    }

    fn write(
        &mut self,
        incarnation: Incarnation,
        conn: ConnId,
        bytes: Bytes,
        class: TrafficClass,
        cx: &mut Context<'_>,
    ) {
        let Some(&(id, end)) = self.ends.get(&(incarnation, conn)) else { return };
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let bytes = match stream.host(end.other()) {
            Some(to) if stream.port == Port::Transport && cx.net.inspects_packets() => {
                filter_frames(stream.host_of(end), to, bytes, cx.net)
            }
            _ => bytes,
        };
        if stream.open_at(end).is_some()
            && stream.side(end).queued.has_waiting(TrafficClass::Ordered)
        {
            SimMark::UrgentFrameOvertakesData.reach_if(class == TrafficClass::Urgent);
            SimMark::UnicastCompetesWithMulticasts.reach_if(class == TrafficClass::Unicast);
        }
        stream.side(end).queued.push(bytes, class);
        stream.flush_queued(id, end, &self.kernel, cx);
    }

    /// Runs a scheduled step.
    pub fn step(&mut self, step: ConnectionEvent, cx: &mut Context<'_>) {
        match step {
            ConnectionEvent::Request(id) => self.request_arrives(id, cx),
            ConnectionEvent::Established(id) => {
                let Some(stream) = self.streams.get_mut(&id) else { return };
                if let Some((incarnation, conn)) = stream.establish() {
                    cx.out.push(Effect::Notify(incarnation, RawEvent::Connected { conn }));
                }
                if !self.kernel.handshake_time.is_zero() {
                    let end = cx.now + self.kernel.handshake_time;
                    stream.side(End::Opener).handshake_until = end;
                    let step = ConnectionEvent::Writable { stream: id, from: End::Opener };
                    cx.out.push(Effect::Schedule(end, step));
                }
                stream.flush_queued(id, End::Opener, &self.kernel, cx);
            }
            ConnectionEvent::Failed { stream: id, refused } => {
                let Some(stream) = self.streams.get_mut(&id) else { return };
                if let Some((incarnation, conn)) = stream.fail() {
                    self.ends.remove(&(incarnation, conn));
                    let has_proxy =
                        |end| self.proxies.get(&stream.host_of(end)).map(|p| *p != Proxy::Down);
                    let is_accepted = has_proxy(End::Opener)
                        .unwrap_or(refused && has_proxy(End::Acceptor) == Some(true));
                    let mut notify = |event| cx.out.push(Effect::Notify(incarnation, event));
                    if is_accepted {
                        notify(RawEvent::Connected { conn });
                        notify(RawEvent::Closed { conn, reset: false });
                    } else {
                        notify(RawEvent::ConnectFailed { conn, refused });
                    }
                }
                self.remove_if_closed(id);
            }
            ConnectionEvent::Arrive { stream: id, from, segment } => {
                let Some(stream) = self.streams.get_mut(&id) else { return };
                let blocked = stream.is_blocked(from, &self.powered_off, cx.net);
                let exceeds_limit = |end| {
                    let limit = self.segment_limits.get(&stream.host_of(end));
                    matches!((&segment, limit), (Segment::Data(bytes), Some(limit)) if bytes.len() > *limit)
                };
                let is_too_large = exceeds_limit(End::Opener) || exceeds_limit(End::Acceptor);
                if blocked || is_too_large || stream.has_held(from) {
                    let since = stream.hold(from, segment, cx.now);
                    let at = since + self.kernel.timeout(stream.port);
                    let step = ConnectionEvent::RetransmitTimeout {
                        stream: id,
                        from,
                        stalled_since: since,
                    };
                    cx.out.push(Effect::Schedule(at, step));
                } else {
                    self.arrive(id, from, segment, cx);
                }
            }
            ConnectionEvent::Writable { stream: id, from } => {
                if let Some(stream) = self.streams.get_mut(&id) {
                    stream.flush_queued(id, from, &self.kernel, cx);
                }
            }
            ConnectionEvent::Retry { stream: id, from } => self.retry(id, from, cx),
            ConnectionEvent::KeepaliveTimeout(id) => {
                SimMark::HalfOpenConnectionExpired.reach_if(self.streams.contains_key(&id));
                self.arrive(id, End::Opener, Segment::Reset, cx)
            }
            ConnectionEvent::RetransmitTimeout { stream: id, from, stalled_since } => {
                let Some(stream) = self.streams.get_mut(&id) else { return };
                if stream.stalled_since(from) == Some(stalled_since) {
                    let to_notify = stream.tear_down(from);
                    self.notify_closed(to_notify, true, cx);
                    self.remove_if_closed(id);
                }
            }
        }
    }

    fn request_arrives(&mut self, id: u64, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let Some(target) = stream.host(End::Acceptor) else { return };
        let opener = stream.host_of(End::Opener);
        let silent = self.powered_off.contains(&target)
            || !cx.net.reaches(opener, target)
            || !cx.net.reaches(target, opener);
        if silent {
            return;
        }
        let reply_at = cx.now + cx.segment_latency(target, opener);
        let proxy = self.proxies.get(&target).copied();
        match self.listeners.get_mut(&stream.to).filter(|_| proxy != Some(Proxy::Down)) {
            Some(l) if l.waiting >= self.kernel.backlog => {}
            Some(l) => {
                l.waiting += 1;
                let conn = ConnId(RawOp::ACCEPTED + self.next_accepted);
                self.next_accepted += 1;
                let mut from = stream.accept(l.incarnation, conn, reply_at);
                if proxy == Some(Proxy::Local) {
                    from.set_ip(stream.to.ip());
                }
                self.ends.insert((l.incarnation, conn), (id, End::Acceptor));
                let event = RawEvent::Accepted { conn, port: l.port, from };
                cx.out.push(Effect::Notify(l.incarnation, event));
                cx.out.push(Effect::Schedule(reply_at, ConnectionEvent::Established(id)));
            }
            None => {
                let step = ConnectionEvent::Failed { stream: id, refused: true };
                cx.out.push(Effect::Schedule(reply_at, step));
            }
        }
    }

    fn arrive(&mut self, id: u64, from: End, segment: Segment, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let at = from.other();
        // The receiver's duplicate acknowledgement would draw a reset.
        let segment = if stream.side(from).has_gap { Segment::Reset } else { segment };
        match (segment, stream.open_at(at)) {
            (Segment::Data(bytes), Some((incarnation, conn))) => {
                cx.out.push(Effect::Notify(incarnation, RawEvent::Received { conn, bytes }));
            }
            // The receiving end is closed.
            (Segment::Data(_), None) => stream.send_reset(id, at, cx),
            (Segment::Fin, _) => {
                let to_notify = stream.tear_down(at);
                self.notify_closed(to_notify, false, cx);
            }
            (Segment::Reset, _) => {
                let to_notify = [stream.tear_down(at), stream.tear_down(from)];
                self.notify_closed(to_notify[0], true, cx);
                self.notify_closed(to_notify[1], true, cx);
            }
        }
        self.remove_if_closed(id);
    }

    fn retry(&mut self, id: u64, from: End, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if stream.is_blocked(from, &self.powered_off, cx.net) {
            return;
        }
        for segment in stream.release(from) {
            self.arrive(id, from, segment, cx);
        }
    }

    /// Frees kernel buffer or backlog capacity after a process has read `event`.
    pub fn on_read(&mut self, incarnation: Incarnation, event: &RawEvent, cx: &mut Context<'_>) {
        match event {
            RawEvent::Received { conn, bytes } => {
                let Some(&(id, end)) = self.ends.get(&(incarnation, *conn)) else { return };
                let Some(stream) = self.streams.get_mut(&id) else { return };
                stream.acknowledge(end.other(), bytes.len());
                stream.flush_queued(id, end.other(), &self.kernel, cx);
            }
            RawEvent::Accepted { port, .. } => {
                let taken = self
                    .listeners
                    .values_mut()
                    .find(|l| l.incarnation == incarnation && l.port == *port);
                if let Some(l) = taken {
                    l.waiting = l.waiting.saturating_sub(1);
                }
            }
            RawEvent::Datagram { .. }
            | RawEvent::Discovery { .. }
            | RawEvent::NoHubPeers
            | RawEvent::Lookup(..)
            | RawEvent::Connected { .. }
            | RawEvent::ConnectFailed { .. }
            | RawEvent::Written { .. }
            | RawEvent::Closed { .. } => {}
        }
    }

    /// Closes the listeners and connections of a process that exited.
    pub fn exit(&mut self, host: Host, incarnation: Incarnation, how: Exit, cx: &mut Context<'_>) {
        self.listeners.retain(|_, l| l.incarnation != incarnation);
        if how == Exit::PowerOff {
            self.powered_off.insert(host);
        }
        let owned: Vec<(u64, End)> = self
            .ends
            .range((incarnation, ConnId(0))..=(incarnation, ConnId(u64::MAX)))
            .map(|(_, at)| *at)
            .collect();
        for (id, end) in owned {
            let closing = match how {
                Exit::Orderly => Closing::Orderly,
                Exit::Killed if cx.rng.chance(0.5) => Closing::Abort,
                Exit::Killed => Closing::DiscardThenFin,
                Exit::PowerOff => Closing::Silent,
            };
            self.close(id, end, closing, cx);
        }
    }

    /// Resets all connections of `incarnation`, as a network failure would. Both ends see the reset.
    pub fn reset_all(&mut self, incarnation: Incarnation, cx: &mut Context<'_>) {
        let owned: Vec<u64> = self
            .ends
            .range((incarnation, ConnId(0))..=(incarnation, ConnId(u64::MAX)))
            .map(|(_, (id, _))| *id)
            .collect();
        for id in owned {
            self.arrive(id, End::Opener, Segment::Reset, cx);
        }
    }

    /// Silently drops all further packets of the connections of `incarnation`, as a firewall does
    /// after losing its state. New connections work.
    pub fn black_hole_all(&mut self, incarnation: Incarnation, cx: &mut Context<'_>) {
        let ends = self.ends.range((incarnation, ConnId(0))..=(incarnation, ConnId(u64::MAX)));
        for (_, (id, _)) in ends {
            let Some(stream) = self.streams.get_mut(id) else { continue };
            stream.black_holed = true;
            let at = match stream.port {
                Port::Transport => cx.now + node::LinkConfig::KEEPALIVE_IDLE_TIME,
                Port::Layer(_) => cx.now + self.kernel.monitor_timeout,
            };
            cx.out.push(Effect::Schedule(at, ConnectionEvent::KeepaliveTimeout(*id)));
        }
    }

    /// Schedules the retransmission of held segments after a partition has ended.
    ///
    /// Keepalive also ends the monitor connections that a fault has left half-open. The model uses the
    /// latest possible time: a full timeout after the heal, as on a host that was suspended until then.
    pub fn healed(&mut self, cx: &mut Context<'_>) {
        for (&id, stream) in &self.streams {
            if stream.port != Port::Transport && stream.is_released(End::Opener) {
                let at = cx.now + self.kernel.monitor_timeout;
                cx.out.push(Effect::Schedule(at, ConnectionEvent::KeepaliveTimeout(id)));
            }
            for from in [End::Opener, End::Acceptor] {
                if stream.has_held(from) {
                    let jitter = cx.rng.duration(Duration::ZERO, self.kernel.retransmit_delay);
                    let at = cx.now + self.kernel.retransmit_delay + jitter;
                    cx.out.push(Effect::Schedule(at, ConnectionEvent::Retry { stream: id, from }));
                }
            }
        }
    }

    fn close(&mut self, id: u64, end: End, how: Closing, cx: &mut Context<'_>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        if let Some((incarnation, conn)) = stream.close(id, end, how, &self.kernel, cx) {
            self.ends.remove(&(incarnation, conn));
        }
        self.remove_if_closed(id);
    }

    fn notify_closed(
        &mut self,
        to_notify: Option<(Incarnation, ConnId)>,
        reset: bool,
        cx: &mut Context<'_>,
    ) {
        if let Some((incarnation, conn)) = to_notify {
            self.ends.remove(&(incarnation, conn));
            cx.out.push(Effect::Notify(incarnation, RawEvent::Closed { conn, reset }));
        }
    }

    fn remove_if_closed(&mut self, id: u64) {
        if self.streams.get(&id).is_some_and(Stream::is_closed) {
            self.remove(id);
        }
    }

    fn remove(&mut self, id: u64) {
        self.streams.remove(&id);
        self.ends.retain(|_, (stream, _)| *stream != id);
    }
}

impl Context<'_> {
    /// Returns a segment's latency, including a retransmission delay if it is lost.
    fn segment_latency(&mut self, from: Host, to: Host) -> Duration {
        if from == to {
            return Duration::from_micros(20);
        }
        let link = self.net.link(from, to);
        let retransmission_delay =
            if self.rng.chance(link.loss) { Duration::from_millis(200) } else { Duration::ZERO };
        link.delay + self.rng.duration(Duration::ZERO, link.jitter) + retransmission_delay
    }
}

#[cfg(test)]
mod tests;
