//! The TCP listeners and connections of one member. They execute the operations of the
//! [node](rgroups_core::node::Node) and report events to it.
//!
//! No connection blocks another: each has its own write queue, and reads are round-robin. An accept
//! error never stops a listener; when file descriptors run out, accepting pauses briefly.

use super::backlog_limit::POLL_INTERVAL;
use super::bind::LocalIp;
use super::faults::Faults;
use super::tcp_conn::{Conn, Layer, Phase, READ_CHUNK, Read, Unauthenticated};
use super::throttle::Throttle;
use super::{
    BindFailure, External, FIRST_STREAM, NetCounters, Protection, candidate_ports, sockopt,
};
use crate::process::{ForkGuard, Unshared};
use bytes::{Bytes, BytesMut};
use mio::event::Event;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use rgroups_core::Rejection;
use rgroups_core::node::{Closing, Port, RawEvent, RawOp, TrafficClass};
use rgroups_core::stack::net::ConnId;
use rgroups_core::wire::ProtId;
use rgroups_security::stream::Side;
use rgroups_security::{Rejected, Service};
use socket2::TcpKeepalive;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

const BACKLOG: i32 = 128;
/// How often [`listen`] tries a port on which another socket starts to listen at the same time.
const LISTEN_ATTEMPTS: u32 = 10;
/// Maximum number of open connections. Further incoming connections are closed immediately.
const MAX_CONNECTIONS: usize = 4096;
/// Maximum write queue of one connection, in bytes. The node applies backpressure well below this
/// limit; a connection that exceeds it is aborted.
const QUEUE_LIMIT: usize = 256_000_000;
/// Maximum connections accepted per listener and turn.
const ACCEPTS_PER_TURN: usize = 32;
/// Pause after an accept error, such as running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Interval at which the connections that the [`Throttle`] has postponed are tried again.
const THROTTLE_PAUSE: Duration = Duration::from_millis(20);
/// Time that a closing connection waits for the peer's EOF.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a connection blocked by fault injection stays silent before it is reset.
const MUTE_DURATION: Duration = Duration::from_millis(500);
/// A write of at least this many bytes makes the event loop run again immediately, so that the node
/// learns of the freed queue space. A smaller write is reported whenever the loop next runs.
const URGENT_PROGRESS: usize = 64 * 1024;

/// Listener parameters from the attributes of TCP.
#[derive(Clone, Debug)]
pub(crate) struct ListenPlan {
    pub(crate) local_ip: LocalIp,
    pub(crate) port: u16,
    pub(crate) port_range: u16,
    /// Requested buffer size of each connection in bytes, or 0 for the system default.
    pub(crate) recv_buf: usize,
    pub(crate) send_buf: usize,
    pub(crate) nodelay: bool,
    /// Overrides for the advertised address.
    pub(crate) external: External,
}

/// Socket options of a connection.
#[derive(Clone, Copy, Debug)]
struct Options {
    recv_buf: usize,
    send_buf: usize,
    nodelay: bool,
}

impl Options {
    /// Applies the options. Errors are ignored because the connection works without them.
    fn apply(self, socket: &SockRef<'_>) {
        let _ = socket.set_tcp_nodelay(self.nodelay);
        if self.recv_buf > 0 {
            let _ = socket.set_recv_buffer_size(self.recv_buf);
        }
        if self.send_buf > 0 {
            let _ = socket.set_send_buffer_size(self.send_buf);
        }
    }
}

#[derive(Debug)]
struct Listener {
    socket: Unshared<TcpListener>,
    port: Port,
    at: SocketAddr,
    readable: bool,
}

/// All stream sockets of a member.
#[derive(Debug)]
pub(crate) struct Streams {
    pub(super) registry: Arc<Registry>,
    listeners: Vec<Listener>,
    conns: BTreeMap<ConnId, Conn>,
    by_token: BTreeMap<usize, ConnId>,
    next_token: usize,
    /// The id of the next accepted connection.
    next_accepted: u64,
    /// The connections that may have unread input.
    readable: ConnSet,
    /// The connections that the next `flush` writes to.
    dirty: ConnSet,
    /// The connections that have a deadline. No step of an idle turn visits the others.
    timed: ConnSet,
    throttle: Throttle,
    /// The connections that return to `readable` at `postponed_until`.
    postponed: ConnSet,
    postponed_until: Option<Instant>,
    /// The connections that [hold output back](Conn::is_held). They return to `dirty` at `held_until`.
    held: ConnSet,
    held_until: Option<Instant>,
    /// The buffer for iterating over `readable` or `dirty`.
    scratch: Vec<ConnId>,
    events: VecDeque<RawEvent>,
    /// Whether `events` contains an event that requires an immediate turn.
    urgent: bool,
    accept_paused_until: Option<Instant>,
    /// Whether a listener may be readable, or there may be a deadline.
    needs_upkeep: bool,
    /// The read buffer that all connections share.
    chunk: BytesMut,
    /// The buffer into which all connections decrypt.
    plaintext: BytesMut,
    copier: crate::copier::Copier,
    protection: Protection,
    /// The waker that the keyring wakes when it changes. It is subscribed for as long as it exists.
    key_waker: Option<Arc<Waker>>,
    /// The version of the keyring against which all connections were last checked.
    keys_version: u64,
    connect_timeout: Duration,
    /// See [`NetPlan::dead_timeouts`](super::NetPlan::dead_timeouts).
    dead_timeouts: (Duration, Duration),
    options: Options,
    /// The source address of outgoing connections.
    pub(crate) local_ip: Option<LocalIp>,
}

/// A small sorted set that keeps its allocation when it is drained.
#[derive(Debug, Default)]
struct ConnSet(Vec<ConnId>);

impl ConnSet {
    fn insert(&mut self, id: ConnId) {
        if let Err(index) = self.0.binary_search(&id) {
            self.0.insert(index, id);
        }
    }

    fn remove(&mut self, id: ConnId) {
        self.0.retain(|other| *other != id);
    }
}

impl Streams {
    pub(crate) fn new(
        registry: &Registry,
        connect_timeout: Duration,
        dead_timeouts: (Duration, Duration),
    ) -> io::Result<Self> {
        Ok(Self {
            registry: Arc::new(registry.try_clone()?),
            listeners: Vec::new(),
            conns: BTreeMap::new(),
            by_token: BTreeMap::new(),
            next_token: FIRST_STREAM,
            next_accepted: RawOp::ACCEPTED,
            readable: ConnSet::default(),
            dirty: ConnSet::default(),
            timed: ConnSet::default(),
            throttle: Throttle::default(),
            postponed: ConnSet::default(),
            postponed_until: None,
            held: ConnSet::default(),
            held_until: None,
            scratch: Vec::new(),
            events: VecDeque::new(),
            urgent: false,
            accept_paused_until: None,
            needs_upkeep: true,
            chunk: BytesMut::new(),
            plaintext: BytesMut::new(),
            copier: Default::default(),
            protection: Protection::None,
            key_waker: None,
            keys_version: 0,
            connect_timeout,
            dead_timeouts,
            options: Options { recv_buf: 0, send_buf: 0, nodelay: true },
            local_ip: None,
        })
    }

    pub(crate) fn protect(&mut self, protection: Protection, waker: &Waker) {
        if let Protection::ClusterKey(tls) = &protection {
            tls.subscribe(self.key_waker.insert(Arc::new(waker.clone())));
        }
        self.protection = protection;
    }

    /// Returns the encryption of a new connection.
    fn layer(&self, port: Port, side: Side) -> io::Result<Layer> {
        let Some(tls) = self.protection.tls(port) else { return Ok(Layer::PlainUnchecked) };
        let session = match port {
            Port::Transport => tls.session(side),
            Port::Layer(owner) => tls.for_service(Service::Layer(owner)).session(side),
        };
        Ok(Layer::Tls(Box::new(session.map_err(io::Error::other)?)))
    }

    /// Applies any change of the keyring, and closes the connections of peers that it excludes.
    #[inline(never)]
    fn check_keys(
        &mut self,
        out: &mut Vec<RawEvent>,
        rejected: &mut VecDeque<(SocketAddr, Rejected)>,
    ) {
        let mut excluded = Vec::new();
        for (id, conn) in &mut self.conns {
            match conn.check_keys() {
                Ok(()) if conn.has_tls_output() => self.dirty.insert(*id),
                Ok(()) => {}
                Err(why) => excluded.push((*id, conn.remote, why)),
            }
        }
        for (id, from, why) in excluded {
            rejected.push_back((from, why));
            if self.remove(id).is_some_and(|conn| !matches!(conn.phase, Phase::Draining { .. })) {
                out.push(RawEvent::Closed { conn: id, reset: true });
            }
        }
    }

    /// Binds the transport's listener and those of the `layers`, at the first port of the range for
    /// which all of them can be bound.
    ///
    /// The layers' ports of neighbouring transport ports overlap. When members on one host come and
    /// go, they can therefore hold all the layers' ports that belong to a free transport port.
    pub(crate) fn listen_all(
        &mut self,
        plan: &ListenPlan,
        layers: &[(ProtId, rgroups_core::stack::net::Listener)],
    ) -> Result<SocketAddr, BindFailure> {
        let ListenPlan { local_ip, recv_buf, send_buf, nodelay, .. } = *plan;
        self.options = Options { recv_buf, send_buf, nodelay };
        let mut candidates =
            candidate_ports(plan.port, plan.port_range).into_iter().map(|p| local_ip.at(p));
        let mut first_layer_failure = None;
        loop {
            let at = match self.listen(Port::Transport, &mut candidates) {
                Ok(at) => at,
                Err(error) => {
                    let description = format!("tcp {}", local_ip.at(plan.port));
                    let transport_failure = BindFailure::new(description, error);
                    return Err(first_layer_failure.unwrap_or(transport_failure));
                }
            };
            match self.listen_layers(local_ip, at.port(), layers) {
                Ok(()) => return Ok(at),
                Err(failure) => {
                    self.truncate_listeners(0);
                    first_layer_failure.get_or_insert(failure);
                }
            }
        }
    }

    /// Binds the protocols' listeners at their offsets from the transport's `port`. On error, none
    /// of them stays bound.
    pub(crate) fn listen_layers(
        &mut self,
        local_ip: LocalIp,
        port: u16,
        layers: &[(ProtId, rgroups_core::stack::net::Listener)],
    ) -> Result<(), BindFailure> {
        let listeners = self.listeners.len();
        for (owner, plan) in layers {
            let first = plan.port(port, 0);
            let candidates = plan.ports(port).map(|p| local_ip.at(p));
            if let Err(e) = self.listen(Port::Layer(*owner), candidates) {
                self.truncate_listeners(listeners);
                let name = owner.name().unwrap_or("custom protocol");
                return Err(BindFailure::new(format!("tcp {} ({name})", local_ip.at(first)), e));
            }
        }
        Ok(())
    }

    /// Closes all but the first `kept` listeners, and releases their tokens. No connection may exist yet.
    fn truncate_listeners(&mut self, kept: usize) {
        self.listeners.truncate(kept);
        self.next_token = FIRST_STREAM + kept;
    }

    fn listen(
        &mut self,
        port: Port,
        candidates: impl Iterator<Item = SocketAddr>,
    ) -> io::Result<SocketAddr> {
        let mut last_error = io::Error::from(ErrorKind::AddrInUse);
        for at in candidates {
            match open_listener(at) {
                Ok((mut socket, at)) => {
                    let token = self.new_token();
                    self.registry.register(&mut socket, Token(token), Interest::READABLE)?;
                    // A listener's token is `FIRST_STREAM` plus its index in this list.
                    let socket = Unshared::new(socket);
                    self.listeners.push(Listener { socket, port, at, readable: true });
                    self.needs_upkeep = true;
                    return Ok(at);
                }
                Err(e) => last_error = e,
            }
        }
        Err(last_error)
    }

    pub(crate) fn layer_addresses(&self) -> Vec<(ProtId, SocketAddr)> {
        let of_layer = |l: &Listener| match l.port {
            Port::Layer(owner) => Some((owner, l.at)),
            Port::Transport => None,
        };
        self.listeners.iter().filter_map(of_layer).collect()
    }

    /// Makes the kernel abort a connection whose peer has stopped acknowledging data or keepalive
    /// probes, as after a firewall has dropped its state. The default takes about 15 minutes.
    fn enable_keepalive(&self, stream: &TcpStream, port: Port) {
        let timeout =
            if port == Port::Transport { self.dead_timeouts.0 } else { self.dead_timeouts.1 };
        let interval = (timeout / 4).max(Duration::from_secs(1));
        let idle = match port {
            Port::Transport => rgroups_core::node::LinkConfig::KEEPALIVE_IDLE_TIME,
            Port::Layer(_) => interval,
        };
        let (socket, keepalive) = (SockRef::from(stream), TcpKeepalive::new().with_time(idle));
        #[cfg(any(target_os = "linux", target_os = "macos", target_os = "freebsd", windows))]
        let keepalive = keepalive.with_interval(interval).with_retries(3);
        // The connection works without these options.
        let _ = socket.set_tcp_keepalive(&keepalive);
        let _ = sockopt::set_user_timeout(&socket, timeout);
    }

    fn new_token(&mut self) -> usize {
        self.next_token += 1;
        self.next_token - 1
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        if !self.needs_upkeep {
            return None;
        }
        self.deadlines()
            .map(|(_, at)| at)
            .chain(self.accept_paused_until)
            .chain(self.postponed_until)
            .chain(self.held_until)
            .min()
    }

    fn deadlines(&self) -> impl Iterator<Item = (ConnId, Instant)> {
        self.timed.0.iter().filter_map(|id| Some((*id, self.conns.get(id)?.deadline()?)))
    }

    pub(crate) fn ready(&mut self, token: Token, ev: &Event) {
        // Listeners were registered before any connection, so a listener's token is `FIRST_STREAM`
        // plus its index.
        if let Some(l) = token.0.checked_sub(FIRST_STREAM).and_then(|i| self.listeners.get_mut(i)) {
            (l.readable, self.needs_upkeep) = (true, true);
            return;
        }
        let Some(&id) = self.by_token.get(&token.0) else { return };
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if ev.is_read_closed() || ev.is_error() {
            conn.set_closed_by_peer();
        }
        if ev.is_writable() || ev.is_error() {
            conn.set_writable();
            if conn.may_write() || !matches!(conn.phase, Phase::Open) {
                self.dirty.insert(id);
            }
            if matches!(conn.phase, Phase::Connecting { .. }) {
                self.finish_connect(id);
            }
        }
        if ev.is_readable() || ev.is_read_closed() || ev.is_error() {
            self.readable.insert(id);
        }
    }

    #[cold]
    fn finish_connect(&mut self, id: ConnId) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        match conn.connect_result() {
            None => {}
            Some(Ok(())) => {
                conn.phase = Phase::Open;
                self.timed.remove(id);
                self.emit(RawEvent::Connected { conn: id });
            }
            // The peer accepted and then reset the connection, as a terminating process does.
            // Report it as connected and closed, because a retry may succeed.
            Some(Err(e)) if e.kind() == ErrorKind::ConnectionReset => {
                self.remove(id);
                self.emit(RawEvent::Connected { conn: id });
                self.emit(RawEvent::Closed { conn: id, reset: true });
            }
            Some(Err(e)) => {
                let refused = e.kind() == ErrorKind::ConnectionRefused;
                self.remove(id);
                self.emit(RawEvent::ConnectFailed { conn: id, refused });
            }
        }
    }

    fn emit(&mut self, ev: RawEvent) {
        self.events.push_back(ev);
        self.urgent = true;
    }

    pub(crate) fn has_input(&self) -> bool {
        let paused = self.accept_paused_until.is_some();
        self.urgent
            || !self.readable.0.is_empty()
            || (self.needs_upkeep && !paused && self.listeners.iter().any(|l| l.readable))
    }

    pub(crate) fn receive(
        &mut self,
        faults: &Faults,
        counters: &mut NetCounters,
        out: &mut Vec<RawEvent>,
        rejected: &mut VecDeque<(SocketAddr, Rejected)>,
    ) {
        if self.needs_upkeep {
            self.upkeep(counters);
        }
        while let Some(event) = self.events.pop_front() {
            out.push(event);
        }
        self.urgent = false;
        if !self.readable.0.is_empty() {
            self.read(faults, counters, out, rejected);
        }
        // This follows the reads, which may have brought proofs of the new keys.
        if let Protection::ClusterKey(tls) = &self.protection
            && tls.keys_version() != self.keys_version
        {
            self.keys_version = tls.keys_version();
            self.check_keys(out, rejected);
        }
    }

    /// Accepts connections, resumes postponed and held ones, and ends those whose deadline has passed.
    #[cold]
    fn upkeep(&mut self, counters: &mut NetCounters) {
        self.accept(counters);
        self.expire();
        if self.postponed_until.take_if(|at| *at <= Instant::now()).is_some() {
            self.postponed.0.drain(..).for_each(|id| self.readable.insert(id));
        }
        if self.held_until.take_if(|at| *at <= Instant::now()).is_some() {
            self.held.0.drain(..).for_each(|id| self.dirty.insert(id));
        }
        self.needs_upkeep =
            self.listeners.iter().any(|l| l.readable) || self.next_deadline().is_some();
    }

    #[inline(never)]
    fn read(
        &mut self,
        faults: &Faults,
        counters: &mut NetCounters,
        out: &mut Vec<RawEvent>,
        rejected: &mut VecDeque<(SocketAddr, Rejected)>,
    ) {
        let mut ids = std::mem::take(&mut self.scratch);
        ids.append(&mut self.readable.0);
        for id in ids.drain(..) {
            let Some(conn) = self.conns.get_mut(&id) else { continue };
            let muted = matches!(conn.phase, Phase::Muted { .. } | Phase::Draining { .. })
                || conn.peer.is_some_and(|p| faults.blocks_stream(p));
            let started = conn.unauthenticated.is_some().then(Instant::now);
            if let Some(now) = started
                && !self.throttle.allows(now, conn.port, conn.remote.ip())
            {
                rejected.extend(self.postpone(now, id));
                continue;
            }
            counters.system_calls += 1;
            let read = conn.read(&mut self.chunk, &mut self.plaintext, &mut self.copier);
            if let Some(started) = started {
                conn.account(&mut self.throttle, started, &read);
            }
            match read {
                Read::Bytes(bytes) => {
                    counters.bytes_received += bytes.len() as u64;
                    if !muted && !bytes.is_empty() {
                        out.push(RawEvent::Received { conn: id, bytes });
                    }
                    // Readiness is edge-triggered, so keep reading until the socket is drained.
                    if conn.may_have_input() {
                        self.readable.insert(id);
                    }
                    // A TLS handshake may have produced output, or may have released the queue.
                    if conn.may_write() {
                        self.dirty.insert(id);
                    }
                }
                Read::Nothing => {}
                end @ (Read::End | Read::Broken(_) | Read::Rejected(_)) => {
                    if let Read::Rejected(why) = &end {
                        rejected.push_back((conn.remote, why.clone()));
                    }
                    if let Read::Broken(e) = &end
                        && e.kind() == ErrorKind::TimedOut
                    {
                        counters.record("keep a connection alive", None, e);
                    }
                    let notify = !matches!(conn.phase, Phase::Draining { .. });
                    self.remove(id);
                    if notify {
                        let reset = !matches!(end, Read::End);
                        out.push(RawEvent::Closed { conn: id, reset });
                    }
                }
            }
        }
        self.scratch = ids;
    }

    /// Postpones the next read of a connection. Returns a report the first time.
    #[cold]
    fn postpone(&mut self, now: Instant, id: ConnId) -> Option<(SocketAddr, Rejected)> {
        self.postponed.insert(id);
        self.postponed_until.get_or_insert(now + THROTTLE_PAUSE);
        self.needs_upkeep = true;
        let conn = self.conns.get_mut(&id)?;
        if std::mem::replace(&mut conn.unauthenticated.as_mut()?.was_postponed, true) {
            return None;
        }
        let detail = "unauthenticated connections have used up their share of the time".into();
        Some((conn.remote, Rejected { why: Rejection::Throttled, detail }))
    }

    fn accept(&mut self, counters: &mut NetCounters) {
        if self.accept_paused_until.is_some_and(|t| Instant::now() < t) {
            return;
        }
        self.accept_paused_until = None;
        for i in 0..self.listeners.len() {
            for _ in 0..ACCEPTS_PER_TURN {
                let l = &mut self.listeners[i];
                if !l.readable {
                    break;
                }
                let _guard = ForkGuard::new();
                match l.socket.accept() {
                    Ok((stream, from)) => {
                        let port = l.port;
                        self.register_accepted(stream, from, port, counters);
                    }
                    Err(e) if e.kind() == ErrorKind::WouldBlock => l.readable = false,
                    Err(e) if e.kind() == ErrorKind::Interrupted => {}
                    Err(e) if e.kind() == ErrorKind::ConnectionAborted => counters.errors += 1,
                    Err(e) => {
                        counters.record("accept a connection", None, &e);
                        self.accept_paused_until = Some(Instant::now() + ACCEPT_PAUSE);
                        break;
                    }
                }
            }
        }
    }

    /// Registers an accepted connection, or closes it if there are too many.
    #[cold]
    fn register_accepted(
        &mut self,
        mut stream: TcpStream,
        from: SocketAddr,
        port: Port,
        counters: &mut NetCounters,
    ) {
        let token = self.new_token();
        let ready = Interest::READABLE | Interest::WRITABLE;
        let registered = self.registry.register(&mut stream, Token(token), ready);
        let layer = match registered.and_then(|()| self.layer(port, Side::Server)) {
            Ok(layer) => layer,
            Err(e) => return counters.record("accept a connection from", Some(from), &e),
        };
        if self.conns.len() >= MAX_CONNECTIONS {
            let error = ErrorKind::QuotaExceeded.into();
            return counters.record(
                "accept a connection, at the connection limit, from",
                Some(from),
                &error,
            );
        }
        self.options.apply(&SockRef::from(&stream));
        self.enable_keepalive(&stream, port);
        let id = ConnId(self.next_accepted);
        self.next_accepted += 1;
        self.by_token.insert(token, id);
        let mut conn =
            Conn::new(Some(stream), token, Phase::Open, port, (from, Side::Server), layer);
        if !matches!(self.protection, Protection::None) {
            conn.unauthenticated = Some(Unauthenticated::default());
        }
        self.conns.insert(id, conn);
        self.readable.insert(id);
        self.emit(RawEvent::Accepted { conn: id, port, from });
    }

    /// Removes the connections whose deadline has passed.
    fn expire(&mut self) {
        let now = Instant::now();
        let due: Vec<ConnId> =
            self.deadlines().filter(|(_, at)| *at <= now).map(|(id, _)| id).collect();
        for id in due {
            let Some(conn) = self.remove(id) else { continue };
            match conn.phase {
                Phase::Connecting { .. } | Phase::Blackholed { .. } => {
                    self.emit(RawEvent::ConnectFailed { conn: id, refused: false });
                }
                Phase::Muted { .. } => self.emit(RawEvent::Closed { conn: id, reset: true }),
                Phase::Draining { .. } | Phase::Open => {}
            }
        }
    }

    /// Starts connecting to a peer and reports the result as an event. With `blackhole`, no socket
    /// is opened and the attempt times out.
    #[cold]
    pub(crate) fn connect(
        &mut self,
        id: ConnId,
        port: Port,
        to: SocketAddr,
        blackhole: bool,
        counters: &mut NetCounters,
    ) {
        self.needs_upkeep = true;
        let until = Instant::now() + self.connect_timeout;
        if blackhole {
            let conn = Conn::new(
                None,
                0,
                Phase::Blackholed { until },
                port,
                (to, Side::Client),
                Layer::Plain,
            );
            self.conns.insert(id, conn);
            self.timed.insert(id);
            return;
        }
        let layer = self.layer(port, Side::Client);
        let _guard = ForkGuard::new();
        match layer.and_then(|layer| Ok((open_connection(to, self.local_ip, self.options)?, layer)))
        {
            Ok((mut stream, layer)) => {
                self.enable_keepalive(&stream, port);
                let token = self.new_token();
                let ready = Interest::READABLE | Interest::WRITABLE;
                if let Err(e) = self.registry.register(&mut stream, Token(token), ready) {
                    return self.connect_failed(id, to, &e, counters);
                }
                self.by_token.insert(token, id);
                self.timed.insert(id);
                let phase = Phase::Connecting { until };
                self.conns.insert(
                    id,
                    Conn::new(Some(stream), token, phase, port, (to, Side::Client), layer),
                );
            }
            Err(e) => self.connect_failed(id, to, &e, counters),
        }
    }

    fn connect_failed(
        &mut self,
        conn: ConnId,
        to: SocketAddr,
        e: &io::Error,
        counters: &mut NetCounters,
    ) {
        let refused = e.kind() == ErrorKind::ConnectionRefused;
        if !refused {
            counters.record("connect to", Some(to), e);
        }
        self.emit(RawEvent::ConnectFailed { conn, refused });
    }

    pub(crate) fn write(
        &mut self,
        id: ConnId,
        bytes: Bytes,
        class: TrafficClass,
        may_slice: bool,
        counters: &mut NetCounters,
    ) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        conn.push(bytes, class, may_slice);
        if conn.queued() > QUEUE_LIMIT {
            counters.errors += 1;
            self.remove(id);
            self.emit(RawEvent::Closed { conn: id, reset: true });
        } else {
            self.dirty.insert(id);
        }
    }

    #[cold]
    pub(crate) fn close(&mut self, id: ConnId, how: Closing) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        self.needs_upkeep = true;
        self.timed.insert(id);
        let until = Instant::now() + DRAIN_TIMEOUT;
        match (conn.phase, how) {
            (Phase::Open, Closing::Orderly) => {
                conn.phase = Phase::Draining { until, write_closed: false };
                conn.lift_limits();
                self.dirty.insert(id);
            }
            (Phase::Open, Closing::AfterPeer) => {
                conn.drop_queue();
                conn.phase = Phase::Draining { until, write_closed: true };
            }
            (Phase::Draining { .. }, Closing::Orderly | Closing::AfterPeer) => {}
            (Phase::Open | Phase::Draining { .. }, Closing::Abort)
            | (Phase::Connecting { .. } | Phase::Blackholed { .. } | Phase::Muted { .. }, _) => {
                self.remove(id);
            }
        }
    }

    /// Closes the listeners, and flushes and closes every connection. Called when the node has
    /// finished.
    #[cold]
    pub(crate) fn finish(&mut self) {
        for mut l in self.listeners.drain(..) {
            let _ = self.registry.deregister(&mut *l.socket);
        }
        let ids: Vec<ConnId> = self.conns.keys().copied().collect();
        for id in ids {
            self.close(id, Closing::Orderly);
        }
    }

    pub(crate) fn flush(&mut self, counters: &mut NetCounters) {
        if self.dirty.0.is_empty() {
            return;
        }
        let mut ids = std::mem::take(&mut self.scratch);
        ids.append(&mut self.dirty.0);
        for id in ids.drain(..) {
            let Some(conn) = self.conns.get_mut(&id) else { continue };
            match conn.flush(&mut counters.system_calls) {
                Ok(n) => {
                    counters.bytes_sent += n as u64;
                    if conn.may_write() {
                        // The kernel was out of memory (ENOBUFS). No event signals recovery, so
                        // retry in a later turn.
                        self.dirty.insert(id);
                    }
                    if conn.is_held() {
                        self.held.insert(id);
                        self.held_until.get_or_insert_with(|| Instant::now() + POLL_INTERVAL);
                        self.needs_upkeep = true;
                    }
                    let notify = !matches!(conn.phase, Phase::Draining { .. });
                    if notify && n > 0 {
                        self.events.push_back(RawEvent::Written { conn: id, bytes: n });
                        self.urgent |= n >= URGENT_PROGRESS;
                    }
                }
                // The peer may have sent an alert with its reason before it closed the connection.
                Err(_) if conn.stop_writing_tls() => self.readable.insert(id),
                Err(_) => {
                    let notify = !matches!(conn.phase, Phase::Draining { .. });
                    self.remove(id);
                    if notify {
                        self.emit(RawEvent::Closed { conn: id, reset: true });
                    }
                }
            }
        }
        self.scratch = ids;
    }

    /// Returns whether every connection has been flushed and closed by both ends.
    pub(crate) fn is_flushed(&self) -> bool {
        self.conns.is_empty()
    }

    /// Closes every socket.
    pub(crate) fn clear(&mut self) {
        self.listeners.clear();
        self.conns.clear();
        self.by_token.clear();
        self.readable.0.clear();
        self.dirty.0.clear();
        self.timed.0.clear();
        self.events.clear();
        self.urgent = false;
    }

    /// Applies fault injection to existing connections. Connections to blocked peers are muted: all
    /// their data is discarded. Muted connections to peers that are no longer blocked are reset,
    /// because the discarded data left gaps in their streams.
    pub(crate) fn apply_faults(&mut self, faults: &Faults) {
        let now = Instant::now();
        self.needs_upkeep = true;
        let mut broken = Vec::new();
        for (id, conn) in &mut self.conns {
            let blocked = conn.peer.is_some_and(|p| faults.blocks_stream(p));
            match conn.phase {
                Phase::Open | Phase::Draining { .. } if blocked => {
                    conn.phase = Phase::Muted { until: now + MUTE_DURATION };
                    self.timed.insert(*id);
                }
                Phase::Connecting { until } if blocked => {
                    conn.stream = None;
                    conn.phase = Phase::Blackholed { until };
                }
                Phase::Muted { .. } if !blocked => broken.push(*id),
                Phase::Open
                | Phase::Draining { .. }
                | Phase::Connecting { .. }
                | Phase::Blackholed { .. }
                | Phase::Muted { .. } => {}
            }
        }
        for id in broken {
            self.remove(id);
            self.emit(RawEvent::Closed { conn: id, reset: true });
        }
    }

    fn remove(&mut self, id: ConnId) -> Option<Conn> {
        let mut conn = self.conns.remove(&id)?;
        self.by_token.remove(&conn.token);
        self.readable.remove(id);
        self.dirty.remove(id);
        self.timed.remove(id);
        if let Some(stream) = conn.stream.as_deref_mut() {
            let _ = self.registry.deregister(stream);
        }
        Some(conn)
    }
}

/// Listens at `at` without blocking, and returns the listener and its address.
pub(crate) fn open_listener(at: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let socket = listen(at, |socket| socket.set_nonblocking(true))?;
    let at = socket.local_addr()?.as_socket().ok_or(ErrorKind::AddrNotAvailable)?;
    Ok((TcpListener::from_std(socket.into()), at))
}

/// Returns a socket that listens at `at`, with the options that `configure` sets. Of the members that try this at
/// once, one succeeds.
///
/// `SO_REUSEADDR` lets all of them bind. If two then call `listen` at the same time, Linux can refuse both.
pub(crate) fn listen(
    at: SocketAddr,
    configure: impl Fn(&Socket) -> io::Result<()>,
) -> io::Result<Socket> {
    let mut attempts = 1;
    loop {
        let socket = Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP))?;
        configure(&socket)?;
        // On Windows, `SO_REUSEADDR` would let two processes listen on one port.
        #[cfg(unix)]
        socket.set_reuse_address(true)?;
        socket.bind(&at.into())?;
        match socket.listen(BACKLOG) {
            // If another socket has won, the next `bind` fails.
            Err(e) if e.kind() == ErrorKind::AddrInUse && attempts < LISTEN_ATTEMPTS => {
                attempts += 1
            }
            Err(e) => return Err(e),
            Ok(()) => return Ok(socket),
        }
    }
}

fn open_connection(
    to: SocketAddr,
    from: Option<LocalIp>,
    options: Options,
) -> io::Result<TcpStream> {
    let to = from.map_or(to, |local_ip| local_ip.with_local_scope(to));
    let s = Socket::new(Domain::for_address(to), Type::STREAM, Some(Protocol::TCP))?;
    s.set_nonblocking(true)?;
    options.apply(&SockRef::from(&s));
    let from = from.filter(|p| p.ip.is_ipv4() == to.is_ipv4() && !p.ip.is_unspecified());
    if let Some(local_ip) = from {
        s.bind(&local_ip.at(0).into())?;
    }
    sockopt::report_refusal_immediately(&s, to.ip());
    match s.connect(&to.into()) {
        Ok(()) => {}
        Err(e) if e.kind() == ErrorKind::WouldBlock => {}
        Err(e) if e.kind() == ErrorKind::Interrupted => {}
        #[cfg(unix)]
        Err(e) if e.raw_os_error() == Some(libc::EINPROGRESS) => {}
        Err(e) => return Err(e),
    }
    Ok(TcpStream::from_std(s.into()))
}

const _: () = assert!(READ_CHUNK >= super::mmsg::SLOT);
