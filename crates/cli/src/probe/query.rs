//! Sends diagnostics requests, by multicast on all interfaces or over TCP to a range of ports.

use super::response::Response;
use crate::failure::Failure;
use rgroups_security::Rejected;
use rgroups_security::Service;
use rgroups_security::datagram::SealedSocket;
use rgroups_security::stream::{self, Side, Stream, TlsContext};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};

/// Maximum size of a response in bytes; longer ones are truncated.
const MAX_RESPONSE: usize = 4 << 20;
/// Maximum number of hosts to query when following the addresses that members report.
const MAX_HOSTS: usize = 256;
/// TTL or hop limit of multicast requests.
const HOP_LIMIT: u32 = 32;

/// A diagnostics request and its limits.
#[derive(Clone, Debug)]
pub(crate) struct Query {
    pub(crate) request: Vec<u8>,
    /// The `member-addrs` request, which is sent first over TCP.
    pub(crate) members: Vec<u8>,
    pub(crate) timeout: Duration,
    pub(crate) port_range: u16,
    /// The TLS settings of the cluster key, if there is one.
    pub(crate) tls: Option<TlsContext>,
}

impl Query {
    /// Multicasts the request on every interface, or only on `bind`, and collects responses until
    /// the timeout.
    pub(crate) fn over_udp(
        &self,
        groups: &[SocketAddr],
        bind: Option<IpAddr>,
    ) -> Result<Vec<Response>, Failure> {
        let interfaces = rgroups::interfaces();
        let sources: BTreeSet<IpAddr> = match bind {
            Some(ip) => [ip].into(),
            None => interfaces.iter().map(|i| i.ip).collect(),
        };
        let (tx, rx) = channel();
        let mut last_error = Failure::run(
            "cannot send the probe: no local address has the IP version of the destination",
        );
        let mut sent = 0;
        let pairs = sources.iter().flat_map(|ip| groups.iter().map(move |group| (ip, group)));
        for (ip, group) in pairs.filter(|(ip, group)| ip.is_ipv4() == group.is_ipv4()) {
            let index = interfaces.iter().find(|i| i.ip == *ip).map_or(0, |i| i.index);
            match self.send(*ip, index, *group) {
                Ok((socket, mut sealed)) => {
                    sent += 1;
                    let (tx, timeout) = (tx.clone(), self.timeout);
                    std::thread::spawn(move || {
                        collect(&socket, &mut sealed, timeout, |response| {
                            tx.send(response).is_ok()
                        });
                    });
                }
                Err(e) => {
                    last_error =
                        Failure::run(format!("cannot send the probe to {group} from {ip}: {e}"))
                }
            }
        }
        drop(tx);
        match sent {
            0 => Err(last_error),
            _ => Ok(distinct(rx.iter())),
        }
    }

    /// Sends the request from the address `from` of the interface with this `index`.
    fn send(
        &self,
        from: IpAddr,
        index: u32,
        to: SocketAddr,
    ) -> std::io::Result<(UdpSocket, SealedSocket)> {
        let socket = UdpSocket::bind((from, 0))?;
        if to.ip().is_multicast() {
            let s = socket2::SockRef::from(&socket);
            match from {
                IpAddr::V4(from) => {
                    s.set_multicast_if_v4(&from)?;
                    s.set_multicast_ttl_v4(HOP_LIMIT)?;
                }
                IpAddr::V6(_) => {
                    s.set_multicast_if_v6(index)?;
                    s.set_multicast_hops_v6(HOP_LIMIT)?;
                }
            }
        }
        let keyring = self.tls.as_ref().and_then(TlsContext::keyring);
        let mut sealed =
            SealedSocket::new(keyring, Service::Diagnostics).map_err(std::io::Error::other)?;
        socket.send_to(&sealed.seal(&self.request), to)?;
        Ok((socket, sealed))
    }

    /// Queries every port of the range on `hosts`, and on the hosts that their members report.
    pub(crate) fn over_tcp(&self, hosts: Vec<SocketAddr>) -> Vec<Response> {
        let mut known: BTreeSet<SocketAddr> = hosts.iter().copied().collect();
        let mut round = hosts;
        let mut responses = Vec::new();
        while !round.is_empty() {
            let found = self.query_all(&round);
            let mut next = BTreeSet::new();
            for (port, members, response) in found {
                for m in members {
                    next.insert(SocketAddr::new(m.ip(), port));
                }
                responses.extend(response);
            }
            round =
                next.into_iter().filter(|h| known.len() < MAX_HOSTS && known.insert(*h)).collect();
        }
        distinct(responses.into_iter())
    }

    /// Returns, for each listening member, the first port of its host's range, the member addresses
    /// it reports, and its response.
    fn query_all(&self, hosts: &[SocketAddr]) -> Vec<(u16, Vec<SocketAddr>, Option<Response>)> {
        let (tx, rx) = channel();
        for host in hosts {
            for port in host.port()..=host.port().saturating_add(self.port_range) {
                let (to, first) = (SocketAddr::new(host.ip(), port), host.port());
                let (tx, query) = (tx.clone(), self.clone());
                std::thread::spawn(move || {
                    let Some(named) = query.query_one(to, &query.members) else { return };
                    let response = query.query_one(to, &query.request);
                    // The receiver is dropped early only if the program is exiting.
                    let _ = tx.send((first, named.member_addresses(), response));
                });
            }
        }
        drop(tx);
        rx.iter().collect()
    }

    fn query_one(&self, to: SocketAddr, request: &[u8]) -> Option<Response> {
        let socket = TcpStream::connect_timeout(&to, self.timeout).ok()?;
        let tls = self.tls.as_ref().map(|tls| tls.for_service(Service::Diagnostics));
        let stream = Stream::new(socket, tls.as_ref(), Side::Client, self.timeout);
        let mut stream = stream.inspect_err(|e| tracing::warn!("cannot query {to}: {e}")).ok()?;
        stream.socket().set_read_timeout(Some(self.timeout)).ok()?;
        stream.socket().set_write_timeout(Some(self.timeout)).ok()?;
        let mut line = request.to_vec();
        line.push(b'\n');
        stream.write_all(&line).ok()?;
        let mut bytes = Vec::new();
        // Keep whatever arrived before a timeout.
        let _ = (&mut stream).take(MAX_RESPONSE as u64).read_to_end(&mut bytes);
        stream::require_plain_text(&bytes).inspect_err(|e| warn_rejected(to, e)).ok()?;
        let text = String::from_utf8_lossy(&bytes).into_owned();
        (!text.is_empty()).then_some(Response { from: to, text })
    }
}

fn warn_rejected(from: SocketAddr, rejected: &Rejected) {
    // Requests go out on several interfaces, so duplicates are normal.
    if rejected.why != rgroups::security::Rejection::Replayed {
        tracing::warn!("cannot query {from}: {rejected}");
    }
}

fn collect(
    socket: &UdpSocket,
    sealed: &mut SealedSocket,
    timeout: Duration,
    mut each: impl FnMut(Response) -> bool,
) {
    let end = Instant::now() + timeout;
    let mut buffer = vec![0; 70_000];
    loop {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() || socket.set_read_timeout(Some(left)).is_err() {
            return;
        }
        let Ok((n, from)) = socket.recv_from(&mut buffer) else { continue };
        for (from, opened) in
            sealed.open(from, &buffer[..n], |bytes, to| drop(socket.send_to(bytes, to)))
        {
            let Ok(bytes) = opened.inspect_err(|e| warn_rejected(from, e)) else { continue };
            if !each(Response { from, text: String::from_utf8_lossy(&bytes).into_owned() }) {
                return;
            }
        }
    }
}

/// Keeps one response per member, sorted by name and address.
fn distinct(responses: impl Iterator<Item = Response>) -> Vec<Response> {
    let mut all: Vec<Response> = Vec::new();
    for a in responses {
        if !all.iter().any(|b| a.identity() == b.identity()) {
            all.push(a);
        }
    }
    all.sort_by(|a, b| a.identity().cmp(&b.identity()));
    all
}
