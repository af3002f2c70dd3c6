//! Discovery over TCP: finds out whether a member listens at an address, and identifies it.

use super::discovery::{ObservedTraffic, Requester};
use super::settings::Settings;
use bytes::Bytes;
use rgroups_wire::tcp::{
    Handshake, StreamDecoder, StreamItem, encode_frame_length, encode_graceful_close,
};
use rgroups_wire::{Context, Encode, IpAddress, ProtId};
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Connect timeout. A host that takes longer is too distant to be a useful member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum frame size in bytes; discovery frames are small.
const MAX_FRAME: usize = 1 << 20;

/// The result of probing an address.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The connection was refused.
    Refused,
    /// Connecting failed for another reason, usually a timeout: a firewall, or no such host.
    Unreachable,
    /// A member responded with this traffic.
    Member(ObservedTraffic),
    /// The peer accepted the connection and closed it after the handshake, as members of other
    /// versions do.
    Closed,
    /// The peer accepted the connection but sent nothing recognizable.
    Unresponsive,
}

/// Probes all addresses concurrently. A peer that rejects the handshake is probed again in the other
/// supported versions.
pub(crate) fn probe(
    settings: &Settings,
    addresses: &[SocketAddr],
    local_ip: IpAddr,
    cluster: &str,
    time: Duration,
) -> Vec<(SocketAddr, Outcome)> {
    std::thread::scope(|scope| {
        let probes: Vec<_> = addresses
            .iter()
            .map(|to| {
                let in_format = move |wire| probe_one(*to, local_ip, cluster, settings, wire, time);
                let formats = std::iter::once(settings.wire).chain(settings.other_wire_formats());
                let first_accepted = move || {
                    formats.map(in_format).find(|outcome| !matches!(outcome, Outcome::Closed))
                };
                (*to, scope.spawn(move || first_accepted().unwrap_or(Outcome::Closed)))
            })
            .collect();
        probes.into_iter().map(|(to, t)| (to, t.join().unwrap_or(Outcome::Unresponsive))).collect()
    })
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
    let mut stream = match TcpStream::connect_timeout(&to, CONNECT_TIMEOUT) {
        Ok(s) => s,
        Err(e) if e.kind() == ErrorKind::ConnectionRefused => return Outcome::Refused,
        Err(_) => return Outcome::Unreachable,
    };
    // A member sends its response over the connection that it associates with the address
    // advertised in the handshake. Advertising this connection's local port makes that address
    // unique, so the response arrives here.
    let Ok(local) = stream.local_addr() else { return Outcome::Unresponsive };
    let physical = SocketAddr::new(local_ip, local.port());
    let (protocol, own) = (settings.provider_id.unwrap_or(ProtId::TCPPING), settings.wire);
    let requester = Requester::new(physical, cluster, protocol, sent);
    let request = requester.request(Some(to));
    let handshake = Handshake { version: sent.version, peer: IpAddress::from(physical) };
    let mut bytes = handshake.to_bytes().to_vec();
    encode_frame_length(request.len(), &mut bytes);
    bytes.extend_from_slice(&request);
    if stream.write_all(&bytes).is_err() {
        return Outcome::Closed;
    }
    let observed = read_responses(&mut stream, to, &Requester { wire: own, ..requester }, time);
    if !sent.announces_close() {
        return observed;
    }
    let mut close = Vec::new();
    encode_graceful_close(&mut close);
    // The peer may already have closed the connection.
    let _ = stream.write_all(&close);
    observed
}

fn read_responses(
    stream: &mut TcpStream,
    to: SocketAddr,
    requester: &Requester,
    time: Duration,
) -> Outcome {
    let end = Instant::now() + time;
    let mut observed = ObservedTraffic::default();
    let mut decoder = StreamDecoder::connector(MAX_FRAME);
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
                Err(_) => return Outcome::Unresponsive,
            }
        }
        if !observed.peers.is_empty() || !observed.incompatible_versions.is_empty() {
            break;
        }
    }
    if responded { Outcome::Member(observed) } else { Outcome::Unresponsive }
}
