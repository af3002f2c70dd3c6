//! Discovery over TCP: finds out whether a member listens at an address, and identifies it.

use super::discovery::{ObservedTraffic, Requester};
use super::settings::Settings;
use bytes::Bytes;
use rgroups_wire::error::DecodeErrorKind;
use rgroups_wire::tcp::{
    Handshake, StreamDecoder, StreamItem, encode_frame_length, encode_graceful_close,
};
use rgroups_wire::{Context, Encode, IpAddress, ProtId};
use socket2::{Domain, Socket, Type};
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Connect timeout. A host that takes longer is too distant to be a useful member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum frame size in bytes; discovery frames are small.
const MAX_FRAME: usize = 1 << 20;
/// Maximum number of addresses that are probed at once. Each takes a thread and a socket.
pub(super) const MAX_PROBED: usize = 128;

/// The result of probing an address.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The connection was refused.
    Refused,
    /// Connecting failed for another reason, usually a timeout: a firewall, or no such host.
    Unreachable,
    /// The connection was accepted, but no process served it: the peer is a proxy, or is frozen.
    Unserved,
    /// A member responded with this traffic.
    Member(ObservedTraffic),
    /// The peer accepted the connection and closed it after the handshake, as members of other
    /// versions do.
    Closed,
    /// The peer accepted the connection but sent nothing recognizable.
    Unresponsive,
    /// The peer accepted the connection, but its host did not acknowledge large packets.
    Stalled,
}

/// Sends a discovery request to each address. A peer that rejects the handshake is probed again in
/// the other supported versions.
pub(crate) fn probe(
    settings: &Settings,
    addresses: &[SocketAddr],
    local_ip: IpAddr,
    cluster: &str,
    time: Duration,
) -> Vec<(SocketAddr, Outcome)> {
    concurrently(addresses, &|to| {
        let formats = std::iter::once(settings.wire).chain(settings.other_wire_formats());
        let mut outcomes =
            formats.map(|wire| probe_one(to, local_ip, cluster, settings, wire, time));
        let outcome = outcomes.find(|outcome| !matches!(outcome, Outcome::Closed));
        outcome.unwrap_or_else(|| absence(to, local_ip).unwrap_or(Outcome::Closed))
    })
}

/// Tests whether a process serves each address, without sending data that a member would log. Such
/// an address counts as [`Outcome::Unresponsive`].
pub(super) fn find_listeners(
    addresses: &[SocketAddr],
    local_ip: IpAddr,
) -> Vec<(SocketAddr, Outcome)> {
    concurrently(addresses, &|to| absence(to, local_ip).unwrap_or(Outcome::Unresponsive))
}

/// Returns the evidence that no process serves `to`, or `None` if one does.
fn absence(to: SocketAddr, local_ip: IpAddr) -> Option<Outcome> {
    match connect(to, local_ip).map(rgroups_discovery::listener::is_served) {
        Ok(true) => None,
        Ok(false) => Some(Outcome::Unserved),
        Err(e) => Some(failure(&e)),
    }
}

/// Tests the path to each address of an encrypted group. A reachable listener counts as
/// [`Outcome::Unresponsive`].
pub(super) fn reach(addresses: &[SocketAddr], local_ip: IpAddr) -> Vec<(SocketAddr, Outcome)> {
    concurrently(addresses, &|to| {
        absence(to, local_ip).unwrap_or_else(|| {
            connect(to, local_ip).map_or_else(|e| failure(&e), send_large_packets)
        })
    })
}

/// Sends the start of a long TLS record. The kernel reports if that is not acknowledged (Linux only).
fn send_large_packets(mut stream: TcpStream) -> Outcome {
    const RECORD_HEADER: [u8; 5] = [0x16, 3, 1, 0x40, 0];
    let mut exchange = || {
        #[cfg(target_os = "linux")]
        socket2::SockRef::from(&stream).set_tcp_user_timeout(Some(CONNECT_TIMEOUT / 2))?;
        stream.set_read_timeout(Some(CONNECT_TIMEOUT * 2))?;
        stream.write_all(&[&RECORD_HEADER[..], &[0; 9_216]].concat())?;
        // The peer closes the connection once all of it has arrived.
        stream.shutdown(std::net::Shutdown::Write)?;
        stream.read(&mut [0])
    };
    match exchange() {
        Err(e) if cfg!(target_os = "linux") && e.kind() == ErrorKind::TimedOut => Outcome::Stalled,
        _ => Outcome::Unresponsive,
    }
}

/// Runs `probe` for the first [`MAX_PROBED`] addresses.
fn concurrently(
    addresses: &[SocketAddr],
    probe: &(dyn Fn(SocketAddr) -> Outcome + Sync),
) -> Vec<(SocketAddr, Outcome)> {
    std::thread::scope(|scope| {
        let start = |&to: &SocketAddr| (to, scope.spawn(move || probe(to)));
        let probes: Vec<_> = addresses.iter().take(MAX_PROBED).map(start).collect();
        probes.into_iter().map(|(to, t)| (to, t.join().unwrap_or(Outcome::Unresponsive))).collect()
    })
}

/// Connects from the bind address, as a member does. The peer may have no route back to it.
fn connect(to: SocketAddr, local_ip: IpAddr) -> std::io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
    if local_ip.is_ipv4() == to.is_ipv4() {
        socket.bind(&SocketAddr::new(local_ip, 0).into())?;
    }
    rgroups::report_refusal_immediately(&socket, to.ip());
    socket.connect_timeout(&to.into(), CONNECT_TIMEOUT)?;
    Ok(socket.into())
}

fn failure(error: &std::io::Error) -> Outcome {
    match error.kind() {
        ErrorKind::ConnectionRefused => Outcome::Refused,
        _ => Outcome::Unreachable,
    }
}

/// Sends a request in the format `sent`, and reads the responses as a member with `settings`.
fn probe_one(
    to: SocketAddr,
    local_ip: IpAddr,
    cluster: &str,
    settings: &Settings,
    sent: Context,
    time: Duration,
) -> Outcome {
    let mut stream = match connect(to, local_ip) {
        Ok(stream) => stream,
        Err(e) => return failure(&e),
    };
    // A member sends its response over the connection that it associates with the address
    // advertised in the handshake. Advertising this connection's local port makes that address
    // unique, so the response arrives here.
    let Ok(local) = stream.local_addr() else { return Outcome::Unresponsive };
    let physical = SocketAddr::new(local_ip, local.port());
    let (protocol, own) = (settings.provider_id.unwrap_or(ProtId::TCPPING), settings.wire);
    let requester = Requester::new(physical, cluster, protocol, sent);
    let handshake = Handshake { version: sent.version, peer: IpAddress::from(physical) };
    let mut bytes = handshake.to_bytes().to_vec();
    // A member that advertises another address than `to` responds only to the second request.
    for request in [requester.request(Some(to)), requester.request(None)] {
        encode_frame_length(request.len(), &mut bytes);
        bytes.extend_from_slice(&request);
    }
    if stream.write_all(&bytes).is_err() {
        return Outcome::Closed;
    }
    let requester = Requester { wire: own, ..requester };
    let decoder = StreamDecoder::connector(MAX_FRAME);
    let outcome = read_responses(&mut stream, decoder, to, &requester, time);
    close(stream, sent);
    outcome
}

/// Reads the discovery response from a connection that a member has opened.
pub(super) fn read_incoming(
    stream: &mut TcpStream,
    from: SocketAddr,
    requester: &Requester,
    time: Duration,
) -> Outcome {
    let decoder = StreamDecoder::acceptor(MAX_FRAME).with_context(requester.wire);
    read_responses(stream, decoder, from, requester, time)
}

/// Closes a connection the way a member with the format `wire` does.
pub(super) fn close(mut stream: TcpStream, wire: Context) {
    if wire.announces_close() {
        let mut close = Vec::new();
        encode_graceful_close(&mut close);
        // The peer may already have closed the connection.
        let _ = stream.write_all(&close);
    }
}

fn read_responses(
    stream: &mut TcpStream,
    mut decoder: StreamDecoder,
    to: SocketAddr,
    requester: &Requester,
    time: Duration,
) -> Outcome {
    let end = Instant::now() + time;
    let mut observed = ObservedTraffic::default();
    let mut buffer = vec![0; 65_536];
    let mut responded = false;
    loop {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() || stream.set_read_timeout(Some(left)).is_err() {
            break;
        }
        match stream.read(&mut buffer) {
            Ok(0) if !responded => return Outcome::Closed,
            Ok(0) => break,
            Ok(n) => match rgroups_security::stream::require_plain_text(&buffer[..n]) {
                Err(rejected) if !responded => {
                    observed.encrypted = Some((to, rejected));
                    return Outcome::Member(observed);
                }
                _ => decoder.push(Bytes::copy_from_slice(&buffer[..n])),
            },
            Err(e) if e.kind() == ErrorKind::ConnectionReset && !responded => {
                return Outcome::Closed;
            }
            Err(_) => break,
        }
        loop {
            match decoder.next_item() {
                Ok(Some(StreamItem::Frame(frame))) => {
                    responded = true;
                    observed.packet(to, frame, requester);
                }
                Ok(Some(StreamItem::Handshake(_) | StreamItem::GracefulClose)) => responded = true,
                Ok(None) => break,
                Err(e) => {
                    let DecodeErrorKind::Version(version) = e.kind else {
                        return Outcome::Unresponsive;
                    };
                    observed.incompatible_versions.entry(version).or_default().record(to);
                    return Outcome::Member(observed);
                }
            }
        }
        if !observed.peers.is_empty() || !observed.incompatible_versions.is_empty() {
            break;
        }
    }
    if responded { Outcome::Member(observed) } else { Outcome::Unresponsive }
}
