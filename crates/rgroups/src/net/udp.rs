//! The UDP sockets of one member: a unicast socket that does all sending, and a receive-only
//! multicast socket.
//!
//! When the kernel's send buffer is full, datagrams wait in a bounded queue. Datagrams that exceed
//! the bound are dropped and counted; the reliability protocols retransmit them. No error stops
//! reading or writing.

use super::bind::LocalIp;
use super::faults::Faults;
use super::mmsg::{MAX_SLOTS, Received, Slots};
use super::watch::Watch;
use super::{
    BindFailure, External, NetCounters, UDP_MULTICAST, UDP_UNICAST, candidate_ports, mmsg, sockopt,
};
use crate::log::log;
use crate::process::Unshared;
use bytes::Bytes;
use mio::net::UdpSocket;
use mio::{Interest, Registry};
use rgroups_core::SocketLimits;
use rgroups_core::node::{DatagramDest, RawEvent};
use rgroups_core::stack::net::without_scope;
use socket2::SockRef;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// Maximum receive calls per socket and turn, which bounds the input of a turn.
const RECEIVES_PER_TURN: usize = 4;
/// The number of datagrams that a receive call is prepared for under light traffic. Preparing all
/// slots takes longer than receiving one datagram.
const FEW_SLOTS: usize = 4;
/// Maximum size of the send queue, in bytes.
const QUEUE_LIMIT: usize = 16_000_000;
/// The queued bytes from which a turn sends without waiting for its end. They are then still in the
/// CPU's cache, and the receivers can work while the rest is encrypted.
const EARLY_FLUSH: usize = 256_000;
/// Highest usable transport port. FD_SOCK2 and similar protocols need ports above it.
const HIGHEST_PORT: u16 = u16::MAX - 200;

/// The MTU that is assumed if the interface's is unknown, in bytes.
pub(crate) const ETHERNET_MTU: usize = 1_500;
/// An interface that carries datagrams of this many bytes needs no path MTU discovery.
const UNLIMITED_DATAGRAM: usize = 65_000;

/// Returns the largest UDP payload that the interface of `ip` sends unfragmented, in bytes.
fn max_datagram(ip: IpAddr) -> usize {
    let headers = if ip.is_ipv4() { 20 + 8 } else { 40 + 8 };
    let fallback = if ip.is_loopback() { usize::MAX } else { ETHERNET_MTU };
    super::bind::interface_mtu(ip).unwrap_or(fallback).saturating_sub(headers)
}

/// Socket parameters from the attributes of UDP.
#[derive(Clone, Debug)]
pub(crate) struct UdpPlan {
    pub(crate) local_ip: LocalIp,
    /// The first port to try, or 0 for an ephemeral port.
    pub(crate) port: u16,
    pub(crate) port_range: u16,
    /// The multicast address, if multicast is used.
    pub(crate) group: Option<SocketAddr>,
    pub(crate) ttl: u32,
    pub(crate) ucast_recv_buf: usize,
    pub(crate) ucast_send_buf: usize,
    pub(crate) mcast_recv_buf: usize,
    /// Overrides for the advertised address.
    pub(crate) external: External,
}

/// The unicast and multicast sockets.
#[derive(Debug)]
pub(crate) struct Udp {
    unicast: SocketState,
    multicast: Option<SocketState>,
    local_ip: LocalIp,
    local: SocketAddr,
    group: Option<SocketAddr>,
    /// The largest datagram that the interface sends unfragmented, in bytes.
    max_datagram: usize,
    queue: Vec<(SocketAddr, Bytes)>,
    /// The total size of `queue`, in bytes.
    queued: usize,
    send_buffer: SendBufferState,
    /// The receive buffers that both sockets share.
    slots: Slots,
    /// Multicasts of other members that [`Udp::flush_turn`] has read.
    read_ahead: Vec<RawEvent>,
}

/// The state of the kernel's send buffer.
///
/// The socket is registered for write readiness only while the buffer is full. If it were always
/// registered, a writable event would wake the member after every datagram that it sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendBufferState {
    Free,
    /// The buffer is full, and the socket waits for a writable event.
    Congested,
    /// The writable event has arrived.
    BecameWritable,
}

#[derive(Debug)]
struct SocketState {
    /// Declared before `socket`, so that it is dropped first.
    watch: Option<Watch>,
    socket: Unshared<UdpSocket>,
    readable: bool,
    /// Whether the last receive call returned at least [`FEW_SLOTS`] datagrams.
    is_busy: bool,
    /// Whether generic segmentation offload (GSO) is used for sending.
    gso: bool,
    /// The kernel's last reported count of receive buffer drops.
    overflowed: u32,
    /// See [`Udp::take_input_delay`].
    input_delay: Duration,
}

impl Udp {
    /// Binds both sockets. `accept` returns whether the member's other sockets can be bound
    /// relative to a candidate address.
    pub(crate) fn bind(
        plan: &UdpPlan,
        registry: &Registry,
        mut accept: impl FnMut(SocketAddr) -> bool,
    ) -> Result<(Udp, SocketAddr), BindFailure> {
        let (socket, local) = bind_unicast(plan, &mut accept)?;
        let buffer = plan.mcast_recv_buf;
        let multicast = plan.group.map(|g| bind_multicast(plan.local_ip, g, buffer)).transpose()?;
        let max_datagram = max_datagram(plan.local_ip.ip);
        let register = |socket: Socket, token| {
            let mut socket = UdpSocket::from_std(socket.into());
            // On loopback, congestion control ignores delay.
            if max_datagram < UNLIMITED_DATAGRAM {
                mmsg::enable_timestamps(&socket);
            }
            registry
                .register(&mut socket, token, Interest::READABLE)
                .map_err(|e| BindFailure::system("register a UDP socket for polling", e))?;
            Ok(SocketState {
                watch: None,
                gso: mmsg::offload(&socket),
                socket: Unshared::new(socket),
                readable: true,
                is_busy: false,
                overflowed: 0,
                input_delay: Duration::ZERO,
            })
        };
        let unicast = register(socket, UDP_UNICAST)?;
        let multicast = multicast.map(|s| register(s, UDP_MULTICAST)).transpose()?;
        let udp = Udp {
            unicast,
            multicast,
            local_ip: plan.local_ip,
            local,
            group: plan.group.map(|g| with_interface_scope(plan.local_ip, g)),
            max_datagram,
            queue: Vec::new(),
            queued: 0,
            send_buffer: SendBufferState::Free,
            slots: Slots::new(),
            read_ahead: Vec::new(),
        };
        Ok((udp, local))
    }

    /// Returns the datagram size and the receive buffer capacity.
    pub(crate) fn limits(&self) -> SocketLimits {
        // The kernel charges its own overhead to the buffer: a 1,400-byte datagram takes about 2,300
        // bytes. Only half of the buffer therefore counts as payload.
        let capacity = |s: &SocketState| SockRef::from(&*s.socket).recv_buffer_size().ok();
        let sockets = self.multicast.iter().chain([&self.unicast]);
        SocketLimits {
            datagram_size: Some(self.max_datagram).filter(|size| *size < UNLIMITED_DATAGRAM),
            receive_buffer: sockets.filter_map(capacity).min().map(|bytes| bytes as u64 / 2),
            overhead: 0,
        }
    }

    /// Sends a path MTU probe immediately. A failure is not reported, because it only means that the
    /// probe was too large or is lost.
    pub(crate) fn send_unfragmented(
        &self,
        to: SocketAddr,
        bytes: &[u8],
        counters: &mut NetCounters,
    ) {
        let to = self.local_ip.with_local_scope(to);
        let socket = &*self.unicast.socket;
        // Without the option, a probe still detects paths that drop fragments.
        let _ = sockopt::set_dont_fragment(&SockRef::from(socket), to.ip(), true);
        let sent = socket.send_to(bytes, to);
        let _ = sockopt::set_dont_fragment(&SockRef::from(socket), to.ip(), false);
        if sent.is_ok() {
            counters.datagrams_sent += 1;
            counters.bytes_sent += bytes.len() as u64;
        }
    }

    pub(crate) fn ready(&mut self, multicast: bool, readable: bool, writable: bool) {
        if writable && !multicast && self.send_buffer == SendBufferState::Congested {
            self.send_buffer = SendBufferState::BecameWritable;
        }
        let state = if multicast { self.multicast.as_mut() } else { Some(&mut self.unicast) };
        if let (true, Some(state)) = (readable, state) {
            state.readable = true;
        }
    }

    pub(crate) fn has_input(&self) -> bool {
        self.unicast.readable
            || self.multicast.as_ref().is_some_and(|m| m.readable)
            || !self.read_ahead.is_empty()
    }

    pub(crate) fn receive(
        &mut self,
        faults: &Faults,
        counters: &mut NetCounters,
        out: &mut Vec<RawEvent>,
    ) {
        self.unicast.receive(&mut self.slots, counters, faults, None, out);
        if !self.read_ahead.is_empty() {
            out.append(&mut self.read_ahead);
        }
        self.receive_multicasts(faults, counters, out);
    }

    /// Returns the longest time for which a datagram has waited in a socket, of those read since the
    /// previous call.
    pub(crate) fn take_input_delay(&mut self) -> Duration {
        self.sockets().map(|state| std::mem::take(&mut state.input_delay)).max().unwrap_or_default()
    }

    fn receive_multicasts(
        &mut self,
        faults: &Faults,
        counters: &mut NetCounters,
        out: &mut Vec<RawEvent>,
    ) {
        let Udp { multicast, local, slots, .. } = self;
        if let Some(m) = multicast {
            // Multicast loopback is enabled for other processes on this host, so filter out this
            // member's own datagrams.
            m.receive(slots, counters, faults, Some(without_scope(*local)), out);
        }
    }

    pub(crate) fn queue(&mut self, to: DatagramDest, bytes: Bytes, counters: &mut NetCounters) {
        let to = match to {
            DatagramDest::To(a) => Some(self.local_ip.with_local_scope(a)),
            DatagramDest::Group => self.group,
            DatagramDest::Discovery => None,
        };
        match to {
            Some(to) if self.queued + bytes.len() <= QUEUE_LIMIT => {
                self.queued += bytes.len();
                self.queue.push((to, bytes));
            }
            Some(_) | None => counters.datagrams_dropped += 1,
        }
    }

    /// Like [`Udp::flush`], if much is queued and the kernel has room for it.
    pub(crate) fn flush_early(&mut self, registry: &Registry, counters: &mut NetCounters) {
        if self.queued >= EARLY_FLUSH && self.send_buffer != SendBufferState::Congested {
            self.flush(registry, counters);
        }
    }

    /// Like [`Udp::flush`], at the end of a turn. The kernel loops a multicast back during the send
    /// call. Reading a lone one now saves the wakeup and the turn that would only discard it.
    pub(crate) fn flush_turn(
        &mut self,
        registry: &Registry,
        faults: &Faults,
        counters: &mut NetCounters,
    ) {
        if self.queue.is_empty() && self.send_buffer == SendBufferState::Free {
            return;
        }
        let is_lone_multicast = matches!(self.queue[..], [(to, _)] if Some(to) == self.group);
        self.flush(registry, counters);
        if is_lone_multicast && self.is_flushed() && !self.has_input() {
            self.ready(true, true, false);
            let mut read_ahead = std::mem::take(&mut self.read_ahead);
            self.receive_multicasts(faults, counters, &mut read_ahead);
            self.read_ahead = read_ahead;
        }
    }

    pub(crate) fn flush(&mut self, registry: &Registry, counters: &mut NetCounters) {
        let mut done = 0;
        let mut retried = false;
        // The datagrams up to this index are sent without GSO, to find out why it failed.
        let mut without_gso = 0;
        while done < self.queue.len() && self.send_buffer != SendBufferState::Congested {
            counters.system_calls += 1;
            let max_segment =
                if self.unicast.gso && done >= without_gso { self.max_datagram } else { 0 };
            match mmsg::send(&self.unicast.socket, &self.queue[done..], max_segment) {
                Ok(n) => {
                    let sent: usize = self.queue[done..done + n].iter().map(|(_, b)| b.len()).sum();
                    counters.datagrams_sent += n as u64;
                    counters.bytes_sent += sent as u64;
                    done += n;
                    retried = false;
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => {
                    self.send_buffer = SendBufferState::Congested;
                    self.update_interests(registry, counters);
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                // The error refers to an earlier datagram that was sent to a closed port, not to
                // this one. The kernel reports it only once, so retry the send.
                Err(e) if e.kind() == ErrorKind::ConnectionRefused && !retried => retried = true,
                // The device may not support GSO (EIO), or the path MTU is below the segment size.
                // An error that has nothing to do with GSO recurs without it.
                Err(e) if mmsg::gso_batch_len(&self.queue[done..], max_segment) > 1 => {
                    log!(debug, _; "failed to send with UDP GSO: {e}");
                    self.unicast.gso = !mmsg::is_gso_unsupported(&e);
                    without_gso = self.queue.len();
                }
                Err(e) => {
                    counters.record("send a datagram to", Some(self.queue[done].0), &e);
                    counters.datagrams_dropped += 1;
                    done += 1;
                    retried = false;
                }
            }
        }
        if self.send_buffer == SendBufferState::BecameWritable {
            self.send_buffer = SendBufferState::Free;
            self.update_interests(registry, counters);
        }
        self.queue.drain(..done);
        self.queued = self.queue.iter().map(|(_, b)| b.len()).sum();
    }

    fn sockets(&mut self) -> impl Iterator<Item = &mut SocketState> {
        std::iter::once(&mut self.unicast).chain(&mut self.multicast)
    }

    /// See [`Net::watch_datagrams`](super::Net::watch_datagrams).
    #[cfg(unix)]
    pub(crate) fn watch(&mut self, registry: &Registry, counters: &mut NetCounters) {
        for state in self.sockets().filter(|state| state.watch.is_none()) {
            state.watch = Watch::new(&state.socket);
        }
        // The runtime reports earlier input only after its next poll.
        self.assume_watched_readable();
        self.update_interests(registry, counters);
    }

    pub(crate) fn unwatch(&mut self, registry: &Registry, counters: &mut NetCounters) {
        self.sockets().for_each(|state| state.watch = None);
        self.update_interests(registry, counters);
    }

    #[cfg(unix)]
    pub(crate) fn poll_watched(&mut self, cx: &mut std::task::Context<'_>) -> bool {
        let mut has_input = false;
        for state in self.sockets() {
            if state.watch.as_ref().is_some_and(|watch| watch.take_readable(cx)) {
                (state.readable, has_input) = (true, true);
            }
        }
        has_input
    }

    /// Makes the next turn read the sockets that the poller does not report on.
    pub(crate) fn assume_watched_readable(&mut self) {
        self.sockets().for_each(|state| state.readable |= state.watch.is_some());
    }

    /// Registers the sockets for the readiness events that they currently need.
    #[cold]
    fn update_interests(&mut self, registry: &Registry, counters: &mut NetCounters) {
        let input = |state: &SocketState| {
            if state.watch.is_some() { Watch::MUTED } else { Interest::READABLE }
        };
        if let Some(state) = &mut self.multicast {
            let interest = input(state);
            counters.errors += u64::from(
                registry.reregister(&mut *state.socket, UDP_MULTICAST, interest).is_err(),
            );
        }
        let interest = match self.send_buffer {
            SendBufferState::Congested => input(&self.unicast) | Interest::WRITABLE,
            SendBufferState::Free | SendBufferState::BecameWritable => input(&self.unicast),
        };
        if registry.reregister(&mut *self.unicast.socket, UDP_UNICAST, interest).is_err() {
            // No writable event may arrive now, so mark the buffer as free to make the next flush
            // try again.
            self.send_buffer = SendBufferState::Free;
            counters.errors += 1;
        }
    }

    pub(crate) fn is_flushed(&self) -> bool {
        self.queue.is_empty()
    }
}

impl SocketState {
    /// Records the kernel's new cumulative count of receive buffer drops.
    fn record_overflow(&mut self, overflowed: u32, counters: &mut NetCounters) {
        counters.datagrams_overflowed += u64::from(overflowed.wrapping_sub(self.overflowed));
        self.overflowed = overflowed;
    }

    /// Appends the datagrams to `out`, except for those from `ignored`.
    #[inline]
    fn receive(
        &mut self,
        slots: &mut Slots,
        counters: &mut NetCounters,
        faults: &Faults,
        ignored: Option<SocketAddr>,
        out: &mut Vec<RawEvent>,
    ) {
        if self.readable {
            self.read(slots, counters, faults, ignored, out);
        }
    }

    #[inline(never)]
    fn read(
        &mut self,
        slots: &mut Slots,
        counters: &mut NetCounters,
        faults: &Faults,
        ignored: Option<SocketAddr>,
        out: &mut Vec<RawEvent>,
    ) {
        for _ in 0..RECEIVES_PER_TURN {
            if !self.readable {
                return;
            }
            counters.system_calls += 1;
            let sink = |from, bytes: Bytes| {
                counters.datagrams_received += 1;
                counters.bytes_received += bytes.len() as u64;
                if Some(without_scope(from)) != ignored && !faults.blocks(from) {
                    out.push(RawEvent::Datagram { from, bytes });
                }
            };
            let (capacity, received) = match self.is_busy {
                true => (MAX_SLOTS, mmsg::receive::<MAX_SLOTS>(&self.socket, slots, sink)),
                false => (FEW_SLOTS, mmsg::receive::<FEW_SLOTS>(&self.socket, slots, sink)),
            };
            match received {
                Ok(Received { slots, overflowed, arrived_at }) => {
                    if let Some(waited) = arrived_at.and_then(|at| at.elapsed().ok()) {
                        self.input_delay = self.input_delay.max(waited);
                    }
                    // A short batch means the socket is drained; the next datagram raises an event.
                    (self.readable, self.is_busy) = (slots == capacity, slots >= FEW_SLOTS);
                    if let Some(now) = overflowed.filter(|n| *n != self.overflowed) {
                        self.record_overflow(now, counters);
                    }
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => self.readable = false,
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => {
                    counters.record("receive a datagram", None, &e);
                }
            }
        }
    }
}

fn bind_unicast(
    plan: &UdpPlan,
    accept: &mut impl FnMut(SocketAddr) -> bool,
) -> Result<(Socket, SocketAddr), BindFailure> {
    let description = format!("udp {}", plan.local_ip.at(plan.port));
    let mut last_error = io::Error::from(ErrorKind::AddrInUse);
    for port in candidate_ports(plan.port, plan.port_range) {
        match open_unicast(plan, port) {
            Ok((socket, at)) if at.port() <= HIGHEST_PORT && accept(at) => return Ok((socket, at)),
            Ok(_) => {}
            Err(e) => last_error = e,
        }
    }
    Err(BindFailure::new(description, last_error))
}

fn open_unicast(plan: &UdpPlan, port: u16) -> io::Result<(Socket, SocketAddr)> {
    let (s, at) = open_sender(plan.local_ip, port, plan.ttl)?;
    // The kernel may grant smaller buffers; `rgroups doctor` reports that.
    let _ = s.set_recv_buffer_size(plan.ucast_recv_buf);
    let _ = s.set_send_buffer_size(plan.ucast_send_buf);
    Ok((s, at))
}

/// Opens a socket on `port` that sends multicasts through the interface of `local_ip`.
pub(super) fn open_sender(
    local_ip: LocalIp,
    port: u16,
    ttl: u32,
) -> io::Result<(Socket, SocketAddr)> {
    let at = local_ip.at(port);
    let s = Socket::new(Domain::for_address(at), Type::DGRAM, Some(Protocol::UDP))?;
    s.set_nonblocking(true)?;
    match local_ip.ip {
        IpAddr::V4(ip) => {
            s.set_multicast_if_v4(&ip)?;
            s.set_multicast_ttl_v4(ttl)?;
            s.set_multicast_loop_v4(true)?;
        }
        IpAddr::V6(_) => {
            s.set_only_v6(true)?;
            s.set_multicast_if_v6(local_ip.interface())?;
            s.set_multicast_hops_v6(ttl)?;
            s.set_multicast_loop_v6(true)?;
        }
    }
    s.bind(&at.into())?;
    let at = s.local_addr()?.as_socket().ok_or(ErrorKind::AddrNotAvailable)?;
    Ok((s, at))
}

/// Opens a socket that receives multicasts to `group` on the interface of `local_ip`.
pub(super) fn bind_multicast(
    local_ip: LocalIp,
    group: SocketAddr,
    recv_buf: usize,
) -> Result<Socket, BindFailure> {
    let fail = |e| {
        let description = format!("multicast {group} on the interface of {}", local_ip.ip);
        BindFailure::new(description, e)
    };
    check_route(local_ip, group).map_err(fail)?;
    open_multicast(local_ip, group, recv_buf).map_err(fail)
}

/// Checks that `group` is routable, without sending anything.
///
/// Without a route (as on the IPv6 loopback interface of most systems), the member would never find
/// its peers, so it is better to fail at startup.
fn check_route(local_ip: LocalIp, group: SocketAddr) -> io::Result<()> {
    if local_ip.ip.is_ipv4() != group.is_ipv4() {
        let description = "bind_addr and mcast_addr have different IP versions";
        return Err(io::Error::new(ErrorKind::InvalidInput, description));
    }
    let (probe, _) = open_sender(local_ip, 0, 0)?;
    probe.connect(&with_interface_scope(local_ip, group).into())
}

fn open_multicast(local_ip: LocalIp, group: SocketAddr, recv_buf: usize) -> io::Result<Socket> {
    let s = Socket::new(Domain::for_address(group), Type::DGRAM, Some(Protocol::UDP))?;
    s.set_nonblocking(true)?;
    s.set_reuse_address(true)?;
    let _ = s.set_recv_buffer_size(recv_buf);
    // Binding to the group address filters out other groups. Windows does not allow it.
    let at = match group {
        SocketAddr::V4(g) if cfg!(windows) => (Ipv4Addr::UNSPECIFIED, g.port()).into(),
        SocketAddr::V6(g) if cfg!(windows) => (Ipv6Addr::UNSPECIFIED, g.port()).into(),
        // A link-local group needs a scope id.
        SocketAddr::V4(_) | SocketAddr::V6(_) => with_interface_scope(local_ip, group),
    };
    s.bind(&at.into())?;
    sockopt::receive_joined_groups_only(&s, group.ip());
    match (group.ip(), local_ip.ip) {
        (IpAddr::V4(g), IpAddr::V4(ip)) => s.join_multicast_v4(&g, &ip)?,
        (IpAddr::V6(g), IpAddr::V6(_)) => s.join_multicast_v6(&g, local_ip.interface())?,
        // Already rejected by `check_route`.
        (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {}
    }
    Ok(s)
}

/// Adds the interface's scope id to a link-local group address.
pub(super) fn with_interface_scope(local_ip: LocalIp, group: SocketAddr) -> SocketAddr {
    match group.ip() {
        IpAddr::V4(_) => group,
        IpAddr::V6(_) => {
            LocalIp { scope: local_ip.interface(), ..local_ip }.with_local_scope(group)
        }
    }
}
