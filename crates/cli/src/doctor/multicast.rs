//! Tests multicast loopback and observes the traffic on a multicast group.

use super::RESPONSE_TIMEOUT;
use super::connect::{self, Outcome};
use super::discovery::{ObservedTraffic, Requester};
use super::finding::{Finding, Kind};
use super::host::LOCAL_NETWORK_REMEDY;
use super::settings::Settings;
use bytes::Bytes;
use rgroups::{BindChoice, ObservedView};
use rgroups_wire::ProtId;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::{Duration, Instant};

/// Number of probes in the loopback test.
const PROBES: usize = 20;
/// Maximum time to wait for the probes after the last one is sent.
const LOOPBACK_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between discovery requests.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between two checks for incoming connections.
const ACCEPT_INTERVAL: Duration = Duration::from_millis(20);
/// Prefix of a probe. Members never send it, and none listens on the probe port.
const PROBE_PREFIX: &[u8] = b"rgroups doctor ";

/// A member's two sockets: one sends and receives unicast responses, the other receives multicasts.
#[derive(Debug)]
struct SocketPair {
    sender: UdpSocket,
    receiver: UdpSocket,
}

/// Tests whether multicasts loop back to this host. The probes use the group's address with a
/// separate port, so they do not disturb running members.
pub(crate) fn check_loopback(
    settings: &Settings,
    choice: &BindChoice,
    group: SocketAddr,
) -> Finding {
    let interface = choice.interface.as_deref().unwrap_or("its interface");
    let ttl = settings.multicast_ttl();
    // Pick a currently unused port, so that the receiver does not share it.
    let probe_addr = match UdpSocket::bind((choice.ip, 0)).and_then(|s| s.local_addr()) {
        Ok(at) => SocketAddr::new(group.ip(), at.port()),
        Err(e) => return fail(format!("cannot open a socket on {}: {e}", choice.ip)),
    };
    let pair = match SocketPair::open(choice, probe_addr, ttl) {
        Ok(pair) => pair,
        Err(e) => {
            return fail(format!("multicast group {group} cannot be joined on {interface}: {e}"));
        }
    };
    let (mut sent, mut send_error) = (0, None);
    let mut seen = [false; PROBES];
    let mut buffer = [0; 64];
    for i in 0..PROBES {
        let probe = [PROBE_PREFIX, &[i as u8]].concat();
        match pair.sender.send_to(&probe, probe_addr) {
            Ok(_) => sent += 1,
            Err(e) => send_error = Some(e),
        }
    }
    let end = Instant::now() + LOOPBACK_TIMEOUT;
    while seen.iter().filter(|s| **s).count() < sent && Instant::now() < end {
        let Ok((n, _)) = receive(&pair.receiver, &mut buffer, end) else { break };
        if let Some([i]) = buffer[..n].strip_prefix(PROBE_PREFIX)
            && let Some(seen) = seen.get_mut(usize::from(*i))
        {
            *seen = true;
        }
    }
    let seen = seen.iter().filter(|s| **s).count();
    let text = format!(
        "sent {sent} probes to {} on {interface}, {seen} of {PROBES} looped back within this host",
        group.ip()
    );
    match (seen, send_error) {
        (PROBES, _) => Finding::new(Kind::Ok, "multicast", text),
        (_, Some(e)) => send_failed(&text, &e, std::env::consts::OS),
        (0, None) => fail(text),
        (_, None) => Finding::new(Kind::Warn, "multicast", text)
            .remedy("packets are lost within this host: enlarge the buffers or reduce the load"),
    }
}

/// Reports whether multicast is known to work between hosts, which [`check_loopback`] cannot show.
///
/// `observed` is the result of [`listen`] or [`query_mping`], and `views` are those that were found by multicast alone.
pub(crate) fn check_other_hosts(
    observed: Option<&ObservedTraffic>,
    views: &[ObservedView],
) -> Finding {
    let traffic = observed.iter().flat_map(|observed| observed.clusters.values());
    let senders: Vec<SocketAddr> = traffic.flat_map(|traffic| traffic.from.clone()).collect();
    let mut members = Vec::new();
    for view in views {
        members.extend(view.view().members().iter().map(|member| view.socket_addr_of(*member)));
    }
    let local: Vec<IpAddr> = rgroups::interfaces().iter().map(|interface| interface.ip).collect();
    match remote_witness(&senders, &members, &local) {
        Some(at) => Finding::new(Kind::Ok, "multicast", format!("multicast works between this host and {at}")),
        None => Finding::new(Kind::Skip, "multicast", "not tested: multicast between hosts")
            .remedy("run doctor --cluster NAME on a host without a member, while one runs on another host"),
    }
}

/// Returns an address of another host that has sent a multicast, or has responded to one.
fn remote_witness(
    senders: &[SocketAddr],
    members: &[Option<SocketAddr>],
    local: &[IpAddr],
) -> Option<IpAddr> {
    let is_remote = |at: &SocketAddr| !at.ip().is_loopback() && !local.contains(&at.ip());
    if let Some(sender) = senders.iter().find(|at| is_remote(at)) {
        return Some(sender.ip());
    }
    // A member on this host receives the looped-back request, and its view names the others.
    if members.iter().all(|at| at.as_ref().is_some_and(is_remote)) {
        return members.iter().flatten().next().map(SocketAddr::ip);
    }
    None
}

fn send_failed(text: &str, error: &io::Error, os: &str) -> Finding {
    let text = format!("{text}: {error}");
    if os == "macos" && error.kind() == io::ErrorKind::HostUnreachable {
        return Finding::new(Kind::Fail, "multicast", text).remedy(LOCAL_NETWORK_REMEDY);
    }
    fail(text)
}

fn fail(text: String) -> Finding {
    Finding::new(Kind::Fail, "multicast", text).remedy(
        "multicast does not work: choose another interface (bind_addr), or find the members \
         with --hosts or --discovery, which use TCP only",
    )
}

/// Listens to the group for `time`, and sends discovery requests for `cluster` if it is given.
pub(crate) fn listen(
    settings: &Settings,
    choice: &BindChoice,
    group: SocketAddr,
    cluster: Option<&str>,
    time: Duration,
) -> io::Result<ObservedTraffic> {
    let pair = SocketPair::open(choice, group, settings.multicast_ttl())?;
    let requester = Requester::new(
        pair.sender.local_addr()?,
        cluster.unwrap_or_default(),
        settings.provider_id.unwrap_or(ProtId::PING),
        settings.wire,
    );
    let end = Instant::now() + time;
    let mut observed = ObservedTraffic::default();
    let mut next_request = Instant::now();
    let mut is_first_request = true;
    let mut buffer = vec![0; 70_000];
    while Instant::now() < end {
        if cluster.is_some() && Instant::now() >= next_request {
            // Ignore a send error: no member will respond, and the caller reports that.
            let _ = pair.sender.send_to(&requester.request(None), group);
            // Members of another version ignore that request. Asking in their version makes all other
            // members log a warning, so it is done only if none has responded.
            if !std::mem::take(&mut is_first_request)
                && observed.peers.is_empty()
                && observed.incompatible_versions.is_empty()
            {
                for wire in settings.other_wire_formats() {
                    let request = Requester { wire, ..requester.clone() }.request(None);
                    let _ = pair.sender.send_to(&request, group);
                }
            }
            next_request += DISCOVERY_INTERVAL;
        }
        for socket in [&pair.receiver, &pair.sender] {
            let until = (Instant::now() + Duration::from_millis(20)).min(end);
            while let Ok((n, from)) = receive(socket, &mut buffer, until) {
                let bytes = Bytes::copy_from_slice(&buffer[..n]);
                observed.packet(from, bytes, &requester);
            }
        }
    }
    Ok(observed)
}

/// Sends discovery requests for `cluster` to the group of MPING for `time`. Members respond by
/// connecting to the requester, and their handshakes reveal their versions.
pub(crate) fn query_mping(
    settings: &Settings,
    choice: &BindChoice,
    group: SocketAddr,
    cluster: &str,
    time: Duration,
) -> io::Result<ObservedTraffic> {
    let pair = SocketPair::open(choice, group, settings.multicast_ttl())?;
    let listener = TcpListener::bind((choice.ip, 0))?;
    listener.set_nonblocking(true)?;
    let requester = &Requester::new(listener.local_addr()?, cluster, ProtId::MPING, settings.wire);
    let end = Instant::now() + time;
    std::thread::scope(|scope| {
        let mut readers = Vec::new();
        let mut next_request = Instant::now();
        while Instant::now() < end && readers.len() < connect::MAX_PROBED {
            if Instant::now() >= next_request {
                // Ignore a send error: no member will respond, and the caller reports that.
                let _ = pair.sender.send_to(&requester.mping_request(), group);
                next_request += DISCOVERY_INTERVAL;
            }
            let Ok((mut stream, from)) = listener.accept() else {
                std::thread::sleep(ACCEPT_INTERVAL);
                continue;
            };
            // On some systems, the connection inherits the mode of the listener.
            stream.set_nonblocking(false)?;
            // The connection stays open until the end, so that the member does not reconnect.
            readers.push(scope.spawn(move || {
                let outcome =
                    connect::read_incoming(&mut stream, from, requester, RESPONSE_TIMEOUT);
                (stream, outcome)
            }));
        }
        let mut observed = ObservedTraffic::default();
        for reader in readers {
            let Ok((stream, Outcome::Member(traffic))) = reader.join() else { continue };
            if traffic.incompatible_versions.is_empty() {
                connect::close(stream, settings.wire);
            }
            observed.join(traffic);
        }
        Ok(observed)
    })
}

fn receive(s: &UdpSocket, buffer: &mut [u8], until: Instant) -> io::Result<(usize, SocketAddr)> {
    let left = until.saturating_duration_since(Instant::now());
    s.set_read_timeout(Some(left.max(Duration::from_millis(1))))?;
    s.recv_from(buffer)
}

impl SocketPair {
    /// Opens the sockets the way a member does.
    fn open(choice: &BindChoice, group: SocketAddr, ttl: u32) -> io::Result<SocketPair> {
        let domain = Domain::for_address(group);
        let sender = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
        let receiver = Socket::new(domain, Type::DGRAM, Some(Protocol::UDP))?;
        receiver.set_reuse_address(true)?;
        // Binding to the group address filters out other groups' packets. Windows does not allow
        // it.
        let at = match group {
            SocketAddr::V4(g) if cfg!(windows) => (Ipv4Addr::UNSPECIFIED, g.port()).into(),
            SocketAddr::V6(g) if cfg!(windows) => (Ipv6Addr::UNSPECIFIED, g.port()).into(),
            SocketAddr::V4(_) | SocketAddr::V6(_) => group,
        };
        receiver.bind(&at.into())?;
        match (group.ip(), choice.ip) {
            (IpAddr::V4(g), IpAddr::V4(ip)) => {
                sender.set_multicast_if_v4(&ip)?;
                sender.set_multicast_ttl_v4(ttl)?;
                sender.set_multicast_loop_v4(true)?;
                receiver.join_multicast_v4(&g, &ip)?;
            }
            (IpAddr::V6(g), IpAddr::V6(ip)) => {
                let all = rgroups::interfaces();
                let index = all.iter().find(|i| i.ip == IpAddr::V6(ip)).map_or(0, |i| i.index);
                sender.set_multicast_if_v6(index)?;
                sender.set_multicast_hops_v6(ttl)?;
                sender.set_multicast_loop_v6(true)?;
                receiver.join_multicast_v6(&g, index)?;
            }
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {
                let text = "bind_addr and mcast_addr are of different IP versions";
                return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
            }
        }
        sender.bind(&SocketAddr::new(choice.ip, 0).into())?;
        Ok(SocketPair { sender: sender.into(), receiver: receiver.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_host_shows_that_multicast_leaves_this_one() {
        let [here, there] = [1, 2].map(|n| SocketAddr::from(([10, 0, 0, n], 7800)));
        let witness = |senders: &[_], members: &[_]| remote_witness(senders, members, &[here.ip()]);
        assert_eq!(witness(&[here, there], &[]), Some(there.ip()));
        assert_eq!(witness(&[], &[Some(there)]), Some(there.ip()));
        assert_eq!(witness(&[], &[]), None);
        assert_eq!(witness(&[here], &[Some(there), Some(here)]), None);
        assert_eq!(witness(&[], &[Some(there), None]), None);
    }

    #[test]
    fn no_route_to_host_names_the_macos_permission() {
        let names_permission = |kind: io::ErrorKind, os| {
            format!("{:?}", send_failed("sent 0 probes", &kind.into(), os))
                .contains("Local Network")
        };
        assert!(names_permission(io::ErrorKind::HostUnreachable, "macos"));
        assert!(!names_permission(io::ErrorKind::HostUnreachable, "linux"));
        assert!(!names_permission(io::ErrorKind::NetworkDown, "macos"));
    }
}
