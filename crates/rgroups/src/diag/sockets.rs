//! The sockets and event loop of the diagnostics handler.

use super::request::{AUTHENTICATION_LEN, LIMIT};
use crate::process::{ForkGuard, Unshared};
use if_addrs::{IfAddr, Interface};
use mio::net::{TcpListener, UdpSocket};
use mio::{Events, Interest, Poll, Token, Waker};
use rgroups_core::plan::DiagConfig;
use rgroups_security::Service;
use rgroups_security::datagram::SealedSocket;
use rgroups_security::stream::{Side, Stream, TlsContext};
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, Scope, ScopedJoinHandle};
use std::time::{Duration, Instant};

const WAKER: Token = Token(0);
const UDP: Token = Token(1);
const TCP: Token = Token(2);

/// Maximum requests served per second across all clients, which bounds the cost of a flood.
const MAX_REQUESTS_PER_SECOND: u32 = 50;
/// Timeout for a TCP client to send its request, and again to read the response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of TCP connections that are served at once. Further ones are refused, which keeps
/// a flood cheap. STATE_SOCK evicts an older connection instead, because a refusal would fail a join.
const MAX_CONNECTIONS: usize = 32;
/// Maximum number of those connections from one IP address.
const MAX_CONNECTIONS_PER_SOURCE: usize = 8;
/// How long a failed connection still counts, which bounds the rate of failed TLS handshakes.
const FAILURE_PENALTY: Duration = Duration::from_millis(250);

/// The handler's bound sockets.
#[derive(Debug)]
pub(super) struct Sockets {
    poll: Poll,
    group: Option<MulticastSockets>,
    listener: Option<Unshared<TcpListener>>,
    allowed_clients: AllowedClients,
    /// The offset of the text in a request, in bytes.
    text_offset: usize,
    /// The TLS settings of the cluster key, if the member has one.
    tls: Option<TlsContext>,
    sealed: SealedSocket,
}

/// The UDP sockets: one receives multicast requests, the other sends responses. With a cluster
/// key, the latter also exchanges challenges.
#[derive(Debug)]
struct MulticastSockets {
    requests: UdpSocket,
    responses: UdpSocket,
}

/// The clients that may send requests.
#[derive(Debug)]
enum AllowedClients {
    /// Any client, because requests are authenticated by the passcode or the cluster key.
    Any,
    /// Clients on loopback or in the subnets of these interfaces.
    InSubnetsOf(Vec<Interface>),
    /// Clients on loopback or at the addresses of these interfaces.
    OnThisHost(Vec<Interface>),
}

/// The rate limiter: the number of requests still allowed in the current second.
#[derive(Debug)]
struct RateLimiter {
    since: Instant,
    left: u32,
}

impl Sockets {
    /// Binds the sockets that `plan` enables. `local_ip` is the transport's address.
    pub(super) fn open(
        plan: &DiagConfig,
        local_ip: IpAddr,
        tls: Option<TlsContext>,
        has_certificates: bool,
    ) -> io::Result<Sockets> {
        let _guard = ForkGuard::new();
        let poll = Poll::new()?;
        let interfaces = selected_interfaces(plan, local_ip)?;
        let group = match plan.enable_udp {
            true => Some(MulticastSockets::join(plan, local_ip, &interfaces)?),
            false => None,
        };
        let listener = match plan.enable_tcp {
            true => Some(Unshared::new(listen(plan, local_ip)?)),
            false => None,
        };
        let mut sockets = Sockets {
            poll,
            group,
            listener,
            allowed_clients: match plan.passcode.is_some() || tls.is_some() {
                true => AllowedClients::Any,
                false if has_certificates => AllowedClients::OnThisHost(interfaces),
                false => AllowedClients::InSubnetsOf(interfaces),
            },
            sealed: SealedSocket::new(
                tls.as_ref().and_then(TlsContext::keyring),
                Service::Diagnostics,
            )
            .map_err(io::Error::other)?,
            tls: tls.map(|tls| tls.for_service(Service::Diagnostics)),
            text_offset: if plan.passcode.is_some() { AUTHENTICATION_LEN } else { 0 },
        };
        let registry = sockets.poll.registry();
        if let Some(g) = &mut sockets.group {
            registry.register(&mut g.requests, UDP, Interest::READABLE)?;
            registry.register(&mut g.responses, UDP, Interest::READABLE)?;
        }
        if let Some(l) = sockets.listener.as_deref_mut() {
            registry.register(l, TCP, Interest::READABLE)?;
        }
        Ok(sockets)
    }

    pub(super) fn waker(&mut self) -> io::Result<Waker> {
        Waker::new(self.poll.registry(), WAKER)
    }

    /// Serves requests until `stop` is set.
    pub(super) fn serve(
        &mut self,
        stop: &AtomicBool,
        respond: impl Fn(&[u8]) -> Option<String> + Sync,
    ) {
        let limiter =
            Mutex::new(RateLimiter { since: Instant::now(), left: MAX_REQUESTS_PER_SECOND });
        let respond = |request: &[u8]| {
            let is_allowed = limiter.lock().unwrap_or_else(PoisonError::into_inner).take();
            if is_allowed { respond(request) } else { None }
        };
        let mut events = Events::with_capacity(8);
        thread::scope(|scope| {
            let mut clients = Vec::new();
            while !stop.load(Ordering::Acquire) {
                if let Err(e) = self.poll.poll(&mut events, None)
                    && e.kind() != ErrorKind::Interrupted
                {
                    tracing::warn!(
                        code = "RG0203",
                        "diagnostics handler stopped: poll failed: {e}"
                    );
                    return;
                }
                self.datagrams(stop, &respond);
                self.connections(stop, &respond, scope, &mut clients);
            }
        });
    }

    fn datagrams(&mut self, stop: &AtomicBool, respond: &impl Fn(&[u8]) -> Option<String>) {
        let Some(group) = &self.group else { return };
        let mut buffer = vec![0; LIMIT + rgroups_security::datagram::OVERHEAD];
        // The client may be gone.
        let send_to = |bytes: &[u8], to| drop(group.responses.send_to(bytes, to));
        for socket in [&group.requests, &group.responses] {
            while !stop.load(Ordering::Acquire) {
                let (n, from) = match socket.recv_from(&mut buffer) {
                    Ok(received) => received,
                    Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                    Err(_) => break,
                };
                for (from, request) in self.sealed.open(from, &buffer[..n], send_to) {
                    if let Ok(request) = request
                        && self.allowed_clients.allow(from.ip())
                        && let Some(text) = respond(&request)
                    {
                        send_to(&self.sealed.seal(text.as_bytes()), from);
                    }
                }
            }
        }
    }

    /// Serves each new connection on its own thread, so that a silent client delays no other.
    fn connections<'scope>(
        &self,
        stop: &AtomicBool,
        respond: &'scope (impl Fn(&[u8]) -> Option<String> + Sync),
        scope: &'scope Scope<'scope, '_>,
        clients: &mut Vec<(IpAddr, ScopedJoinHandle<'scope, ()>)>,
    ) {
        let Some(listener) = &self.listener else { return };
        while !stop.load(Ordering::Acquire) {
            let (stream, from) = match listener.accept() {
                Ok(accepted) => accepted,
                Err(e) if e.kind() == ErrorKind::Interrupted => continue,
                Err(_) => return,
            };
            clients.retain(|(_, thread)| !thread.is_finished());
            let of_source = clients.iter().filter(|(ip, _)| *ip == from.ip()).count();
            if !self.allowed_clients.allow(from.ip())
                || of_source >= MAX_CONNECTIONS_PER_SOURCE
                || clients.len() >= MAX_CONNECTIONS
            {
                continue;
            }
            let (tls, text_offset) = (self.tls.clone(), self.text_offset);
            let serve = move || {
                if serve_connection(stream.into(), tls.as_ref(), text_offset, respond).is_err() {
                    thread::sleep(FAILURE_PENALTY);
                }
            };
            // Without a thread, the connection is closed like one that exceeds the limit.
            if let Ok(thread) = thread::Builder::new().spawn_scoped(scope, serve) {
                clients.push((from.ip(), thread));
            }
        }
    }
}

/// Reads a one-line request, writes the response and closes the connection. The bytes before
/// `text_offset` are binary, and do not end the line.
fn serve_connection(
    socket: TcpStream,
    tls: Option<&TlsContext>,
    text_offset: usize,
    respond: &impl Fn(&[u8]) -> Option<String>,
) -> io::Result<()> {
    socket.set_nonblocking(false)?;
    let mut stream = Stream::new(socket, tls, Side::Server, CLIENT_TIMEOUT)?;
    stream.socket().set_write_timeout(Some(CLIENT_TIMEOUT))?;
    let end = Instant::now() + CLIENT_TIMEOUT;
    let mut request = Vec::new();
    let mut part = [0; 1024];
    loop {
        let left = end.saturating_duration_since(Instant::now());
        stream.socket().set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
        let n = stream.read(&mut part)?;
        let text_start = text_offset.saturating_sub(request.len());
        let line_ends = (text_start..n).find(|i| part[*i] == b'\n');
        request.extend_from_slice(&part[..line_ends.unwrap_or(n)]);
        if n == 0 || line_ends.is_some() || request.len() > LIMIT {
            break;
        }
        if left.is_zero() {
            return Err(ErrorKind::TimedOut.into());
        }
    }
    stream.write_all(respond(&request).unwrap_or_default().as_bytes())?;
    stream.finish()
}

impl MulticastSockets {
    fn join(
        plan: &DiagConfig,
        local_ip: IpAddr,
        interfaces: &[Interface],
    ) -> io::Result<MulticastSockets> {
        let group = SocketAddr::new(plan.mcast_addr.unwrap_or(default_group(local_ip)), plan.port);
        let s = Socket::new(Domain::for_address(group), Type::DGRAM, Some(Protocol::UDP))?;
        s.set_nonblocking(true)?;
        s.set_reuse_address(true)?;
        // Binding to the group address filters out other traffic. Windows does not allow it.
        let at = match (cfg!(windows), group.ip()) {
            (true, IpAddr::V4(_)) => SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), group.port()),
            (true, IpAddr::V6(_)) => SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), group.port()),
            (false, _) => group,
        };
        s.bind(&at.into())?;
        crate::net::sockopt::receive_joined_groups_only(&s, group.ip());
        let mut joined = 0;
        for i in interfaces {
            joined += match (group.ip(), i.ip()) {
                (IpAddr::V4(g), IpAddr::V4(ip)) => {
                    usize::from(s.join_multicast_v4(&g, &ip).is_ok())
                }
                (IpAddr::V6(g), IpAddr::V6(_)) => {
                    usize::from(s.join_multicast_v6(&g, i.index.unwrap_or(0)).is_ok())
                }
                (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => 0,
            };
        }
        if joined == 0 {
            let why = format!("failed to join multicast group {group} on any interface");
            return Err(io::Error::other(why));
        }
        let any: IpAddr = match group.ip() {
            // This socket accepts requests too.
            _ if local_ip.is_loopback() && interfaces.iter().all(Interface::is_loopback) => {
                local_ip
            }
            IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let responses = std::net::UdpSocket::bind((any, 0))?;
        // If the send buffer is full, the response is dropped.
        responses.set_nonblocking(true)?;
        Ok(MulticastSockets {
            requests: UdpSocket::from_std(s.into()),
            responses: UdpSocket::from_std(responses),
        })
    }
}

fn default_group(local_ip: IpAddr) -> IpAddr {
    match local_ip {
        IpAddr::V4(_) => Ipv4Addr::new(224, 0, 75, 75).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0xff0e, 0, 0, 0, 0, 0, 0x75, 0x75).into(),
    }
}

/// Returns the interfaces named in `bind_interfaces`, or else the one that has `local_ip`.
fn selected_interfaces(plan: &DiagConfig, local_ip: IpAddr) -> io::Result<Vec<Interface>> {
    let wanted = |i: &Interface| match plan.bind_interfaces.is_empty() {
        true => i.ip() == local_ip,
        false => plan.names_interface(&i.name),
    };
    Ok(if_addrs::get_if_addrs()?.into_iter().filter(wanted).collect())
}

fn listen(plan: &DiagConfig, local_ip: IpAddr) -> io::Result<TcpListener> {
    let ip = crate::Config::resolve_address("diag.bind_addr", plan.bind_addr.as_ref(), local_ip);
    let ip = ip.map_err(io::Error::other)?.unwrap_or(local_ip);
    let mut last_error = io::Error::from(ErrorKind::AddrInUse);
    for port in plan.port..=plan.port.saturating_add(plan.port_range) {
        match crate::net::tcp::open_listener(SocketAddr::new(ip, port)) {
            Ok((listener, _)) => return Ok(listener),
            Err(e) => last_error = e,
        }
    }
    Err(last_error)
}

impl AllowedClients {
    fn allow(&self, from: IpAddr) -> bool {
        match self {
            AllowedClients::Any => true,
            AllowedClients::OnThisHost(interfaces) => {
                from.is_loopback() || interfaces.iter().any(|i| i.ip() == from)
            }
            AllowedClients::InSubnetsOf(interfaces) => {
                from.is_loopback() || interfaces.iter().any(|i| in_subnet(i, from))
            }
        }
    }
}

/// Returns whether `from` is in the subnet of an interface.
fn in_subnet(i: &Interface, from: IpAddr) -> bool {
    match (&i.addr, from) {
        (IfAddr::V4(a), IpAddr::V4(from)) => {
            let mask = u32::from(a.netmask);
            u32::from(a.ip) & mask == u32::from(from) & mask
        }
        (IfAddr::V6(a), IpAddr::V6(from)) => {
            let mask = u128::from(a.netmask);
            u128::from(a.ip) & mask == u128::from(from) & mask
        }
        (IfAddr::V4(_), IpAddr::V6(_)) | (IfAddr::V6(_), IpAddr::V4(_)) => false,
    }
}

impl RateLimiter {
    fn take(&mut self) -> bool {
        if self.since.elapsed() >= Duration::from_secs(1) {
            *self = RateLimiter { since: Instant::now(), left: MAX_REQUESTS_PER_SECOND };
        }
        let allowed = self.left > 0;
        self.left = self.left.saturating_sub(1);
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_with_certificates_serves_other_hosts_only_with_a_passcode() {
        let local = IpAddr::from(Ipv4Addr::LOCALHOST);
        let clients = |passcode| {
            let plan =
                DiagConfig { enable_udp: false, enable_tcp: false, passcode, ..Default::default() };
            Sockets::open(&plan, local, None, true).unwrap().allowed_clients
        };
        let other = IpAddr::from([192, 0, 2, 1]);
        assert!(matches!(clients(None), AllowedClients::OnThisHost(_)));
        assert!(clients(None).allow(local) && !clients(None).allow(other));
        assert!(clients(Some("passcode".into())).allow(other));
    }

    /// Only Linux routes all of 127.0.0.0/8 by default.
    #[cfg(target_os = "linux")]
    #[test]
    fn silent_connections_of_one_host_do_not_delay_another() {
        let plan =
            DiagConfig { enable_udp: false, enable_tcp: true, port: 0, ..Default::default() };
        let mut sockets = Sockets::open(&plan, Ipv4Addr::LOCALHOST.into(), None, false).unwrap();
        let server = sockets.listener.as_ref().unwrap().local_addr().unwrap();
        let mut silent = Vec::new();
        for _ in 0..100 {
            let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.bind(&SocketAddr::from(([127, 0, 0, 2], 0)).into()).unwrap();
            socket.connect(&server.into()).unwrap();
            silent.push(socket);
        }
        let mut client = TcpStream::connect(server).unwrap();
        client.write_all(b"keys\n").unwrap();
        client.set_read_timeout(Some(Duration::from_secs(20))).unwrap();

        let (stop, waker) = (AtomicBool::new(false), sockets.waker().unwrap());
        let response = thread::scope(|scope| {
            scope.spawn(|| sockets.serve(&stop, |_| Some("response".to_owned())));
            let response = io::read_to_string(client);
            stop.store(true, Ordering::Release);
            waker.wake().unwrap();
            response
        });
        assert_eq!(response.unwrap(), "response");
    }

    #[test]
    fn newline_in_the_passcode_digest_does_not_end_a_tcp_request() {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let request = "\n".repeat(AUTHENTICATION_LEN) + "keys";
        client.write_all(format!("{request}\n").as_bytes()).unwrap();
        client.shutdown(std::net::Shutdown::Write).unwrap();

        let echo = |request: &[u8]| String::from_utf8(request.to_vec()).ok();
        serve_connection(listener.accept().unwrap().0, None, AUTHENTICATION_LEN, &echo).unwrap();
        assert_eq!(io::read_to_string(client).unwrap(), request);
    }
}
