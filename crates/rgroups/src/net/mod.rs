//! Socket I/O. The system calls that need `unsafe` are in [`mmsg`], [`sockopt`], [`watch`] and [`bind`].
//!
//! A [`Net`] owns the network resources of one member: two datagram sockets or a port in an
//! in-process hub, plus listeners and stream connections. It converts readiness into [`RawEvent`]s
//! and executes [`RawOp`]s. Only [`Net::wait`] blocks. Socket errors are counted and never fatal.

mod backlog_limit;
pub(crate) mod bind;
pub(crate) mod faults;
pub(crate) mod hub;
pub(crate) mod mmsg;
pub(crate) mod mping;
mod protection;
pub(crate) mod sockopt;
pub(crate) mod tcp;
pub(crate) mod tcp_conn;
#[cfg(test)]
mod tests;
mod throttle;
pub(crate) mod udp;
mod unsent_limit;
mod watch;

use bind::LocalIp;
use faults::Faults;
use mio::{Events, Poll, Token, Waker};
use mping::{MpingPlan, MpingSocket};
use rgroups_core::SocketLimits;
use rgroups_core::Time;
use rgroups_core::node::{Bound, DatagramDest, RawEvent, RawOp};
use rgroups_core::stack::net::Listener;
use rgroups_core::wire::ProtId;
use rgroups_security::Rejected;
use rgroups_security::Service;
use rgroups_security::datagram::{self, Datagram, Output, Sealer, Via};
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tcp::Streams;

pub(crate) use protection::Protection;

const WAKER: Token = Token(0);
const UDP_UNICAST: Token = Token(1);
const UDP_MULTICAST: Token = Token(2);
const MPING: Token = Token(3);
/// The first poll token of TCP listeners and connections.
const FIRST_STREAM: usize = 8;
/// Number of ephemeral ports to try in search of one whose FD_SOCK2 port is also free.
const EPHEMERAL_TRIES: usize = 32;

/// Counters of a member's sockets.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NetCounters {
    pub(crate) datagrams_sent: u64,
    pub(crate) datagrams_received: u64,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    /// Outgoing datagrams that the kernel rejected or that did not fit in the queue.
    pub(crate) datagrams_dropped: u64,
    /// Incoming datagrams that the kernel dropped because a receive buffer was full (Linux only).
    pub(crate) datagrams_overflowed: u64,
    /// Number of poll, read and write system calls.
    pub(crate) system_calls: u64,
    /// Number of non-fatal socket errors.
    pub(crate) errors: u64,
    /// The latest error to log. A remote error never replaces a [local](SocketError::is_local) one.
    pub(crate) last_error: Option<SocketError>,
}

impl NetCounters {
    /// Counts an error of `operation`, such as "send a datagram to", and keeps it for the log.
    #[cold]
    pub(crate) fn record(
        &mut self,
        operation: &'static str,
        peer: Option<SocketAddr>,
        error: &io::Error,
    ) {
        self.errors += 1;
        let (kind, code) = (error.kind(), error.raw_os_error());
        let error = SocketError { operation, peer, kind, code };
        if error.is_local() || self.last_error.is_none() {
            self.last_error = Some(error);
        }
    }
}

/// A failed socket operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketError {
    pub(crate) operation: &'static str,
    peer: Option<SocketAddr>,
    kind: io::ErrorKind,
    code: Option<i32>,
}

impl SocketError {
    /// Returns whether the cause lies on this host. The other errors report the state of a peer or of
    /// the path to it, which is the subject of failure detection.
    pub(crate) fn is_local(&self) -> bool {
        use io::ErrorKind as Kind;
        // No peer responds to a multicast with an error.
        if self.peer.is_some_and(|peer| peer.ip().is_multicast()) {
            return true;
        }
        // BSD and macOS report a neighbour that does not respond to ARP in this way.
        #[cfg(unix)]
        if self.code == Some(libc::EHOSTDOWN) {
            return false;
        }
        !matches!(
            self.kind,
            Kind::TimedOut
                | Kind::HostUnreachable
                | Kind::ConnectionRefused
                | Kind::ConnectionReset
                | Kind::ConnectionAborted
                | Kind::BrokenPipe
        )
    }
}

impl std::fmt::Display for SocketError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "failed to {}", self.operation)?;
        if let Some(peer) = self.peer {
            write!(f, " {peer}")?;
        }
        write!(f, ": {}", self.code.map_or_else(|| self.kind.into(), io::Error::from_raw_os_error))
    }
}

/// A member's sockets on the simulated network of `rgroups::testing`.
#[cfg_attr(not(feature = "testing"), expect(dead_code))]
pub(crate) trait SimulatedPort: std::fmt::Debug + Send + Sync {
    fn bound(&self) -> &Bound;
    /// Returns a waker that signals [`SimulatedPort::wakeup`].
    fn waker(&self) -> std::task::Waker;
    /// Signals that the member has a new command or new input.
    fn wakeup(&self) -> &tokio::sync::Notify;
    fn next_arrival(&self) -> Option<rgroups_core::Time>;
    /// Appends the datagrams and connection events that have arrived.
    fn receive(&self, out: &mut Vec<RawEvent>);
    fn send(&self, to: DatagramDest, bytes: &bytes::Bytes);
    /// Opens, writes to or closes a TCP connection.
    fn apply_to_connection(&self, op: RawOp);
}

/// The datagram backend.
#[derive(Debug)]
enum Datagrams {
    Udp(udp::Udp),
    Hub(hub::Port),
    Simulated(Arc<dyn SimulatedPort>),
    None,
}

/// The sockets of one member.
#[derive(Debug)]
pub(crate) struct Net {
    poll: Poll,
    events: Events,
    /// Whether the last poll filled `events`, so that there may be more.
    is_poll_incomplete: bool,
    datagrams: Datagrams,
    mping: Option<MpingSocket>,
    /// The TCP listeners and connections.
    streams: Streams,
    faults: Faults,
    bound: Bound,
    /// The address that the transport is bound to, which differs from the advertised one behind NAT.
    local: SocketAddr,
    counters: NetCounters,
    /// Seals and opens all datagrams, if the member has a cluster key.
    sealer: Option<Box<Sealer>>,
    no_key_notices: datagram::NoKeyNotices,
    /// The datagrams that arrived in this turn, before they are checked.
    arrived: Vec<Datagram>,
    /// The traffic that was rejected in this turn, with its source.
    rejected: VecDeque<(SocketAddr, Rejected)>,
}

/// The transport endpoint to bind.
#[derive(Clone, Debug)]
pub(crate) enum TransportPlan {
    /// UDP sockets.
    Udp(udp::UdpPlan),
    /// A TCP listener.
    Tcp(tcp::ListenPlan),
    /// A port in the in-process hub with this name.
    Hub(String),
    /// A port on a simulated network.
    Simulated(Arc<dyn SimulatedPort>),
}

/// Overrides for the address that is advertised to other members.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct External {
    pub(crate) addr: Option<IpAddr>,
    /// The advertised port, or 0 for the bound port.
    pub(crate) port: u16,
}

impl External {
    /// Returns the advertised address of a socket that is bound to `at`.
    pub(crate) fn announced(self, at: SocketAddr) -> SocketAddr {
        let mut advertised = at;
        if let Some(ip) = self.addr {
            advertised = SocketAddr::new(ip, at.port());
        }
        if self.port != 0 {
            advertised.set_port(self.port);
        }
        advertised
    }
}

/// All sockets to bind for one member.
#[derive(Clone, Debug)]
pub(crate) struct NetPlan {
    pub(crate) endpoint: TransportPlan,
    /// The listeners of protocols that have their own connections.
    pub(crate) listeners: Vec<(ProtId, Listener)>,
    /// The multicast sockets of MPING, if the stack has it.
    pub(crate) mping: Option<MpingPlan>,
    /// Timeout for connecting to a peer.
    pub(crate) connect_timeout: Duration,
    /// The time without an acknowledgement after which a connection of the transport is closed, and
    /// the same for a connection of another protocol.
    pub(crate) dead_timeouts: (Duration, Duration),
}

impl NetPlan {
    pub(crate) fn simulated(port: Arc<dyn SimulatedPort>) -> Self {
        Self {
            endpoint: TransportPlan::Simulated(port),
            listeners: Vec::new(),
            mping: None,
            connect_timeout: Duration::ZERO,
            dead_timeouts: (Duration::ZERO, Duration::ZERO),
        }
    }
}

/// A failure to bind a socket, or to set up another network resource such as the poller.
#[derive(Debug)]
pub(crate) struct BindFailure {
    /// A description of the socket, for the error message.
    /// `None` if the failed operation was not a bind; `source` then names the operation.
    pub(crate) socket: Option<String>,
    pub(crate) source: io::Error,
}

impl BindFailure {
    pub(crate) fn new(socket: impl Into<String>, source: io::Error) -> Self {
        Self { socket: Some(socket.into()), source }
    }

    /// Creates the failure of an `operation` that does not depend on the bind address.
    pub(crate) fn system(operation: &str, source: io::Error) -> Self {
        Self { socket: None, source: failed_to(operation, &source) }
    }
}

/// Returns the ports that a transport tries, in order. Port 0 asks for an ephemeral port.
fn candidate_ports(first: u16, range: u16) -> Vec<u16> {
    match first {
        0 => vec![0; EPHEMERAL_TRIES],
        _ => (first..=first.saturating_add(range)).collect(),
    }
}

/// Returns an error of the same kind as `source` whose message names the failed `operation`.
pub(crate) fn failed_to(operation: &str, source: &io::Error) -> io::Error {
    io::Error::new(source.kind(), format!("failed to {operation}: {source}"))
}

impl Net {
    /// Binds all sockets of `plan`. On error, no socket stays open.
    pub(crate) fn bind(plan: &NetPlan) -> Result<Net, BindFailure> {
        let NetPlan { endpoint, listeners, mping, connect_timeout, dead_timeouts } = plan;
        let _guard = crate::process::ForkGuard::new();
        let poll = Poll::new().map_err(|e| BindFailure::system("create the I/O poller", e))?;
        let registry = poll.registry();
        let mut streams = Streams::new(registry, *connect_timeout, *dead_timeouts)
            .map_err(|e| BindFailure::system("duplicate the I/O poller's handle", e))?;
        let mut socket = SocketLimits::default();
        let (datagrams, local, external, local_ip) = match endpoint {
            TransportPlan::Udp(plan) => {
                let (udp, at) = udp::Udp::bind(plan, registry, |at| {
                    let port = at.port();
                    streams.listen_layers(plan.local_ip, port, listeners).is_ok()
                })?;
                socket = udp.limits();
                (Datagrams::Udp(udp), at, plan.external, plan.local_ip)
            }
            TransportPlan::Tcp(plan) => {
                let at = streams.listen_all(plan, listeners)?;
                (Datagrams::None, at, plan.external, plan.local_ip)
            }
            TransportPlan::Simulated(port) => {
                let at = port.bound().transport;
                (
                    Datagrams::Simulated(Arc::clone(port)),
                    at,
                    External::default(),
                    LocalIp::from(at.ip()),
                )
            }
            TransportPlan::Hub(name) => {
                let waker = Waker::new(registry, WAKER)
                    .map_err(|e| BindFailure::system("create the I/O poller's waker", e))?;
                let port = hub::Port::open(name, Arc::new(waker)).map_err(|e| {
                    BindFailure::system(&format!("attach to the in-process network {name:?}"), e)
                })?;
                let at = port.address();
                (Datagrams::Hub(port), at, External::default(), LocalIp::from(at.ip()))
            }
        };
        streams.local_ip = Some(local_ip);
        let mping = mping.as_ref().map(|b| MpingSocket::bind(b, registry)).transpose()?;
        // Peers derive a protocol's port from the advertised port of the transport, and identify a
        // connection by the address in its handshake, so that must be the advertised one too.
        let transport = external.announced(local);
        let advertise = |(owner, at): (ProtId, SocketAddr)| {
            let mut advertised = transport;
            let is_bare = listeners.iter().any(|(id, l)| *id == owner && l.bare_port.is_some());
            let shift = if is_bare { 0 } else { transport.port().wrapping_sub(local.port()) };
            advertised.set_port(at.port().wrapping_add(shift));
            (owner, advertised)
        };
        let listeners = streams.layer_addresses().into_iter().map(advertise).collect();
        let bound = match &datagrams {
            Datagrams::Simulated(port) => port.bound().clone(),
            Datagrams::Udp(_) | Datagrams::Hub(_) | Datagrams::None => {
                Bound { transport, listeners, socket }
            }
        };
        Ok(Net {
            events: Events::with_capacity(256),
            is_poll_incomplete: false,
            poll,
            datagrams,
            mping,
            streams,
            faults: Faults::default(),
            bound,
            local,
            counters: NetCounters::default(),
            sealer: None,
            no_key_notices: datagram::NoKeyNotices::default(),
            arrived: Vec::new(),
            rejected: VecDeque::new(),
        })
    }

    /// Protects all sockets. Call it before any I/O. `waker` is woken when the keys change.
    pub(crate) fn protect(
        &mut self,
        protection: &Protection,
        now: Time,
        waker: &std::task::Waker,
    ) -> io::Result<()> {
        if let Some(keyring) = protection.keyring() {
            self.sealer = Some(Box::new(
                Sealer::new(keyring, Service::Transport, now).map_err(io::Error::other)?,
            ));
            self.bound.socket.overhead = datagram::OVERHEAD;
        }
        self.streams.protect(protection.clone(), waker);
        Ok(())
    }

    /// Returns the time on the member's clock at which [`Net::receive`] must repeat a challenge.
    pub(crate) fn challenge_deadline(&self) -> Option<Time> {
        self.sealer.as_ref()?.deadline()
    }

    /// Removes and returns the oldest rejection of traffic, with its source.
    pub(crate) fn take_rejected(&mut self) -> Option<(SocketAddr, Rejected)> {
        self.rejected.pop_front()
    }

    /// Returns the addresses at which the member is reachable.
    pub(crate) fn bound(&self) -> &Bound {
        &self.bound
    }

    /// Returns a waker with which other threads interrupt [`Net::wait`].
    pub(crate) fn waker(&self) -> io::Result<std::task::Waker> {
        let waker = match &self.datagrams {
            Datagrams::Hub(port) => port.waker(),
            Datagrams::Simulated(port) => return Ok(port.waker()),
            Datagrams::Udp(_) | Datagrams::None => {
                Arc::new(Waker::new(self.poll.registry(), WAKER)?)
            }
        };
        Ok(Arc::new(PollWaker(waker)).into())
    }

    /// Returns a handle whose descriptor is readable whenever [`Net::wait`] would not block.
    #[cfg(unix)]
    pub(crate) fn registry(&self) -> Arc<mio::Registry> {
        Arc::clone(&self.streams.registry)
    }

    /// Lets the current tokio runtime watch the UDP sockets instead of the poller, which saves a system
    /// call per datagram. [`Net::wait`] must not block until [`Net::unwatch_datagrams`] is called.
    #[cfg(unix)]
    pub(crate) fn watch_datagrams(&mut self) {
        if let Datagrams::Udp(udp) = &mut self.datagrams {
            udp.watch(self.poll.registry(), &mut self.counters);
        }
    }

    /// Returns the UDP sockets to the poller.
    pub(crate) fn unwatch_datagrams(&mut self) {
        if let Datagrams::Udp(udp) = &mut self.datagrams {
            udp.unwatch(self.poll.registry(), &mut self.counters);
        }
    }

    /// Returns whether the runtime has seen input on a watched socket, and otherwise arranges a wakeup.
    #[cfg(unix)]
    pub(crate) fn poll_datagrams(&mut self, cx: &mut std::task::Context<'_>) -> bool {
        match &mut self.datagrams {
            Datagrams::Udp(udp) => udp.poll_watched(cx),
            _ => false,
        }
    }

    /// Returns the time at which a connection times out next.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.streams.next_deadline()
    }

    /// Blocks until a socket is ready, the waker is called, or `timeout` elapses.
    pub(crate) fn wait(&mut self, timeout: Option<Duration>) {
        #[cfg(all(test, unix))]
        if let Datagrams::Simulated(port) = &self.datagrams
            && crate::sync::explorer::is_active()
        {
            return crate::sync::explorer::wait(port.wakeup().notified(), timeout);
        }
        if let Datagrams::Udp(udp) = &mut self.datagrams {
            udp.assume_watched_readable();
        }
        self.counters.system_calls += 1;
        // After EINTR or a similar error, the driver runs its event loop once without input and
        // waits again.
        if self.poll.poll(&mut self.events, timeout).is_err() {
            self.counters.errors += 1;
            return;
        }
        self.is_poll_incomplete = self.events.iter().count() == self.events.capacity();
        for ev in &self.events {
            match ev.token() {
                WAKER => {}
                UDP_UNICAST | UDP_MULTICAST => {
                    if let Datagrams::Udp(udp) = &mut self.datagrams {
                        udp.ready(ev.token() == UDP_MULTICAST, ev.is_readable(), ev.is_writable());
                    }
                }
                MPING => {
                    if let Some(mping) = &mut self.mping {
                        mping.ready();
                    }
                }
                token => self.streams.ready(token, ev),
            }
        }
    }

    /// Returns whether [`Net::receive`] is likely to yield events.
    pub(crate) fn has_input(&self) -> bool {
        let datagrams = match &self.datagrams {
            Datagrams::Udp(udp) => udp.has_input(),
            Datagrams::Hub(port) => port.has_input(),
            Datagrams::Simulated(_) | Datagrams::None => false,
        };

        datagrams
            || self.is_poll_incomplete
            || self.mping.as_ref().is_some_and(MpingSocket::has_input)
            || self.streams.has_input()
    }

    /// Appends a bounded amount of input to `out`. Returns whether more may be available.
    pub(crate) fn receive(&mut self, now: Time, out: &mut Vec<RawEvent>) -> bool {
        let first = out.len();
        match &mut self.datagrams {
            Datagrams::Udp(udp) => udp.receive(&self.faults, &mut self.counters, out),
            Datagrams::Simulated(port) => port.receive(out),
            Datagrams::Hub(port) => port.receive(&self.faults, &mut self.counters, out),
            Datagrams::None => {}
        }
        if let Some(mping) = &mut self.mping {
            mping.receive(&mut self.counters, &mut self.arrived);
        }
        if self.sealer.is_some()
            || !self.arrived.is_empty()
            || out[first..].iter().any(looks_sealed)
        {
            self.check_datagrams(now, first, out);
        }
        self.streams.receive(&self.faults, &mut self.counters, out, &mut self.rejected);
        self.has_input()
    }

    /// See [`udp::Udp::take_input_delay`]. Returns zero for other transports.
    pub(crate) fn take_input_delay(&mut self) -> Duration {
        match &mut self.datagrams {
            Datagrams::Udp(udp) => udp.take_input_delay(),
            _ => Duration::ZERO,
        }
    }

    /// Replaces the datagrams in `out` from index `first` on, and those in `arrived`, by the
    /// plaintext of the acceptable ones.
    #[inline(never)]
    fn check_datagrams(&mut self, now: Time, first: usize, out: &mut Vec<RawEvent>) {
        let is_sealed = self.sealer.is_some();
        let needs_check = |event: &mut RawEvent| {
            is_sealed && matches!(event, RawEvent::Datagram { .. }) || looks_sealed(event)
        };
        for event in out.extract_if(first.., needs_check) {
            if let RawEvent::Datagram { from, bytes } = event {
                self.arrived.push(Datagram { via: Via::Transport, peer: from, bytes });
            }
        }
        let deliver = |Datagram { via, peer, bytes }| match via {
            Via::Transport => RawEvent::Datagram { from: peer, bytes },
            Via::Discovery => RawEvent::Discovery { bytes },
        };
        let Some(mut sealer) = self.sealer.take() else {
            let mut notice = None;
            for arrived in self.arrived.drain(..) {
                match datagram::require_plain_text(&arrived.bytes) {
                    Ok(()) => out.push(deliver(arrived)),
                    Err(rejected) => {
                        notice = notice.or(self.no_key_notices.respond(now, &arrived));
                        self.rejected.push_back((arrived.peer, rejected));
                    }
                }
            }
            return notice.into_iter().for_each(|notice| self.transmit(notice));
        };
        self.arrived.drain(..).for_each(|arrived| sealer.open(now, arrived));
        sealer.advance(now);
        while let Some(output) = sealer.poll() {
            match output {
                Output::Deliver(plaintext) => out.push(deliver(plaintext)),
                Output::Transmit(control) => self.transmit(control),
                Output::Reject(from, rejected) => self.rejected.push_back((from, rejected)),
            }
        }
        self.sealer = Some(sealer);
    }

    /// Sends a datagram as it is.
    #[cold]
    fn transmit(&mut self, Datagram { via, peer, bytes }: Datagram) {
        match (via, &self.mping) {
            (Via::Discovery, Some(mping)) => mping.send(Some(peer), &bytes, &mut self.counters),
            _ => self.send(DatagramDest::To(peer), bytes),
        }
    }

    /// Executes one operation. Datagrams may be queued until [`Net::flush`].
    pub(crate) fn apply(&mut self, now: Time, mut op: RawOp) {
        if let (Some(sealer), RawOp::Datagram { to, bytes, .. }) = (&mut self.sealer, &mut op) {
            *bytes = sealer.seal(now, !matches!(to, DatagramDest::To(_)), std::mem::take(bytes));
        }
        if let Datagrams::Simulated(port) = &self.datagrams
            && matches!(op, RawOp::Connect { .. } | RawOp::Write { .. } | RawOp::Close { .. })
        {
            return port.apply_to_connection(op);
        }
        match op {
            RawOp::Datagram { to: DatagramDest::To(peer), bytes, dont_fragment: true }
                if matches!(self.datagrams, Datagrams::Udp(_)) =>
            {
                if let (Datagrams::Udp(udp), false) =
                    (&mut self.datagrams, self.faults.blocks(peer))
                {
                    udp.flush(self.poll.registry(), &mut self.counters);
                    udp.send_unfragmented(peer, &bytes, &mut self.counters);
                }
            }
            RawOp::Datagram { to, bytes, .. } => self.send(to, bytes),
            // Requests to discovery providers need no socket. The member's event loop passes them
            // to the provider threads before they get here.
            RawOp::Provider(..) => {}
            RawOp::Connect { conn, port, to } => {
                let blackhole = self.faults.blocks_stream(to);
                self.streams.connect(conn, port, to, blackhole, &mut self.counters);
            }
            RawOp::Write { conn, bytes, class, may_slice } => {
                self.streams.write(conn, bytes, class, may_slice, &mut self.counters)
            }
            RawOp::Close { conn, how } => self.streams.close(conn, how),
            RawOp::Finished => self.streams.finish(),
        }
    }

    fn send(&mut self, to: DatagramDest, bytes: bytes::Bytes) {
        match (to, &mut self.datagrams, &self.mping) {
            (DatagramDest::To(peer), _, _) if self.faults.blocks(peer) => {}
            (DatagramDest::Discovery, _, Some(mping)) => {
                mping.send(None, &bytes, &mut self.counters)
            }
            (DatagramDest::Discovery, _, None) | (_, Datagrams::None, _) => {
                self.counters.datagrams_dropped += 1
            }
            (_, Datagrams::Udp(udp), _) => {
                udp.queue(to, bytes, &mut self.counters);
                udp.flush_early(self.poll.registry(), &mut self.counters);
            }
            (_, Datagrams::Simulated(port), _) => port.send(to, &bytes),
            (_, Datagrams::Hub(port), _) => port.send(to, &bytes, &mut self.counters),
        }
    }

    /// Sends as much queued output as the kernel accepts.
    pub(crate) fn flush(&mut self) {
        match &mut self.datagrams {
            Datagrams::Udp(udp) => {
                udp.flush_turn(self.poll.registry(), &self.faults, &mut self.counters)
            }
            Datagrams::Hub(port) => port.flush(),
            Datagrams::Simulated(_) | Datagrams::None => {}
        }
        self.streams.flush(&mut self.counters);
    }

    /// Returns whether all queued output has been sent and all connections are closed.
    pub(crate) fn is_flushed(&self) -> bool {
        let datagrams = match &self.datagrams {
            Datagrams::Udp(udp) => udp.is_flushed(),
            Datagrams::Hub(_) | Datagrams::Simulated(_) | Datagrams::None => true,
        };
        datagrams && self.streams.is_flushed()
    }

    /// Closes every socket.
    pub(crate) fn close(&mut self) {
        self.datagrams = Datagrams::None;
        self.mping = None;
        self.streams.clear();
    }

    /// Replaces the set of peers that fault injection blocks.
    pub(crate) fn set_faults(&mut self, faults: Faults) {
        self.streams.apply_faults(&faults);
        self.faults = faults;
    }

    /// Returns the address that the transport is bound to.
    pub(crate) fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Returns the latest socket error since the previous call.
    pub(crate) fn take_error(&mut self) -> Option<SocketError> {
        self.counters.last_error.take()
    }

    /// Returns the cumulative counters.
    pub(crate) fn counters(&self) -> NetCounters {
        self.counters
    }
}

/// Returns whether the event is a datagram that a member without a key must reject.
fn looks_sealed(event: &RawEvent) -> bool {
    matches!(event, RawEvent::Datagram { bytes, .. } if datagram::require_plain_text(bytes).is_err())
}

#[cfg(unix)]
impl std::os::fd::AsRawFd for Net {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.poll.as_raw_fd()
    }
}

/// Interrupts [`Net::wait`].
struct PollWaker(Arc<Waker>);

impl std::task::Wake for PollWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        // This fails only if the poll was dropped, in which case no driver is waiting.
        let _ = self.0.wake();
    }
}
