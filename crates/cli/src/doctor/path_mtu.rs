//! Measures the path MTU to each rgroups member with padded round-trip probes, as in RFC 8899.
//!
//! Sizes are those of IP packets, in bytes. Responses are not padded, so only the direction from
//! this host to the member is measured.

use super::discovery::{Peer, Requester};
use super::finding::{Finding, Kind};
use crate::output::escaped;
use bytes::Bytes;
use rgroups::BindChoice;
use rgroups_wire::Context;
use rgroups_wire::header::{Rtt, TpHeader};
use rgroups_wire::{
    Address, Body, Encode, Flags, Frame, FrameBody, Header, Message, ProtId, Uuid, Version,
};
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

/// Number of unanswered probes after which a size is considered too large.
const MAX_PROBES: usize = 4;
/// Time to wait for a response while the round-trip time is unknown.
const INITIAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Minimum time to wait for a response.
const MIN_TIMEOUT: Duration = Duration::from_millis(100);
/// Maximum size of an IP packet. The MTU of a loopback interface may be larger.
const MAX_PACKET: usize = 65_535;
/// The two low bits of a probe index, which distinguish these probes from those of members.
const INDEX_TAG: i32 = 0b10;

/// Checks the paths to all rgroups members among `peers` concurrently. JGroups members are skipped.
pub(crate) fn check<'a>(
    choice: &BindChoice,
    cluster: &str,
    peers: impl Iterator<Item = &'a Peer>,
) -> Vec<Finding> {
    let Some(mtu) = choice.mtu() else { return Vec::new() };
    std::thread::scope(|scope| {
        let checks: Vec<_> = peers
            .filter(|peer| peer.rgroups)
            .filter_map(|peer| Some((peer, peer.physical?)))
            .map(|(peer, at)| scope.spawn(move || check_one(choice.ip, mtu, cluster, peer, at)))
            .collect();
        checks.into_iter().filter_map(|check| check.join().ok()).collect()
    })
}

fn check_one(local: IpAddr, mtu: usize, cluster: &str, peer: &Peer, at: SocketAddr) -> Finding {
    let member = format!("{} ({at})", escaped(&peer.name));
    let finding = |kind, text: String| Finding::new(kind, "path-mtu", format!("{member}: {text}"));
    let max = mtu.min(MAX_PACKET);
    match Prober::open(local, cluster, (peer.uuid, peer.version), at)
        .map(|mut prober| prober.measure(max))
    {
        Ok(Some(size)) if size >= max => {
            finding(Kind::Ok, format!("packets of {size} bytes arrive"))
        }
        Ok(Some(size)) => finding(
            Kind::Warn,
            format!("packets larger than {size} bytes are dropped; the interface MTU is {mtu}"),
        )
        .remedy(format!(
            "correct the MTU of the switches and tunnels on the path, or lower the interface MTU \
             to {size}"
        )),
        Ok(None) => finding(Kind::Warn, "no response to unicast probes".to_owned())
            .remedy("the member has stopped, or a firewall drops UDP packets to its port"),
        Err(e) => finding(Kind::Skip, format!("cannot open a socket for probes on {local}: {e}")),
    }
}

/// Sends probes to one member.
struct Prober {
    socket: UdpSocket,
    /// The sender of the probes. It is unique to the socket, because a member keeps the first
    /// physical address that it learns for a UUID.
    requester: Requester,
    member: Uuid,
    at: SocketAddr,
    timeout: Duration,
}

impl Prober {
    fn open(
        local: IpAddr,
        cluster: &str,
        (member, version): (Uuid, Version),
        at: SocketAddr,
    ) -> io::Result<Self> {
        let socket = UdpSocket::bind((local, 0))?;
        rgroups::set_dont_fragment(&socket2::SockRef::from(&socket), local, true)?;
        let requester =
            Requester::new(socket.local_addr()?, cluster, ProtId::TP, Context { version });
        Ok(Self { socket, requester, member, at, timeout: INITIAL_TIMEOUT })
    }

    /// Returns the largest size up to `max` that arrives, or `None` if the member does not respond.
    fn measure(&mut self, max: usize) -> Option<usize> {
        let mut passing = self.unpadded_size();
        self.timeout = (4 * self.probe(passing)?).max(MIN_TIMEOUT);
        if self.probe(max).is_some() {
            return Some(max);
        }
        let mut failing = max;
        while passing + 1 < failing {
            let size = passing.midpoint(failing);
            match self.probe(size) {
                Some(_) => passing = size,
                None => failing = size,
            }
        }
        // A member that stopped or paused during the search must not be mistaken for a small MTU.
        if self.probe(max).is_some() {
            return Some(max);
        }
        self.probe(passing).map(|_| passing)
    }

    /// Sends probes of `size` bytes until one is answered, and returns the round-trip time.
    fn probe(&self, size: usize) -> Option<Duration> {
        // The index identifies the size, so a late response is never credited to another size.
        let index = (i32::try_from(size).ok()? << 2) | INDEX_TAG;
        let request = self.request(index, size.saturating_sub(self.unpadded_size()));
        (0..MAX_PROBES).find_map(|_| {
            let sent = Instant::now();
            self.socket.send_to(&request, self.at).ok()?;
            self.await_response(index, sent + self.timeout).map(|()| sent.elapsed())
        })
    }

    fn await_response(&self, index: i32, until: Instant) -> Option<()> {
        let is_response = |m: &Message| {
            let header = m.headers.get(ProtId::TP);
            matches!(header, Some(Header::Tp(h)) if h.rtt == Rtt::Response(index))
        };
        let mut buffer = vec![0; MAX_PACKET];
        loop {
            // A timeout of zero is an error, which ends the wait.
            let left = until.saturating_duration_since(Instant::now());
            self.socket.set_read_timeout(Some(left)).ok()?;
            let n = self.socket.recv(&mut buffer).ok()?;
            let frame = Frame::decode_in(self.requester.wire, Bytes::copy_from_slice(&buffer[..n]));
            if frame.is_ok_and(|frame| frame.messages().iter().any(is_response)) {
                return Some(());
            }
        }
    }

    /// Returns the size of a probe without padding, including the IP and UDP headers.
    fn unpadded_size(&self) -> usize {
        let headers = if self.at.is_ipv4() { 20 + 8 } else { 40 + 8 };
        headers + self.request(INDEX_TAG, 0).len()
    }

    fn request(&self, index: i32, padding: usize) -> Bytes {
        let cluster = Some(TpHeader::cluster_bytes(&self.requester.cluster));
        let message = Message {
            dest: Some(Address::Uuid(self.member)),
            src: Some(Address::Uuid(self.requester.identity)),
            flags: Flags::OOB | Flags::NO_RELIABILITY,
            body: Body::bytes(vec![0u8; padding]),
            ..Message::default()
        };
        let header = Header::Tp(TpHeader { cluster, rtt: Rtt::Request(index) });
        let body = FrameBody::Single(message.with_header(ProtId::TP, header));
        Frame { version: self.requester.wire.version, multicast: false, body }.to_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a path with an interface MTU of 1,500 bytes that drops packets above `limit` bytes.
    fn check_path(limit: usize) -> Finding {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("bound");
        socket.set_read_timeout(Some(Duration::from_secs(10))).expect("set");
        let at = socket.local_addr().expect("bound");
        std::thread::spawn(move || {
            let mut buffer = [0; 2_000];
            while let Ok((n, from)) = socket.recv_from(&mut buffer) {
                let frame = Frame::decode(Bytes::copy_from_slice(&buffer[..n])).expect("a frame");
                let Some(Header::Tp(TpHeader { rtt: Rtt::Request(index), .. })) =
                    frame.messages()[0].headers.get(ProtId::TP)
                else {
                    panic!("not a probe: {frame:?}")
                };
                assert_eq!(index & 0b11, 0b10);
                if n + 28 <= limit {
                    let header = Header::Tp(TpHeader { cluster: None, rtt: Rtt::Response(*index) });
                    let body =
                        FrameBody::Single(Message::default().with_header(ProtId::TP, header));
                    let response = Frame { version: Version::CURRENT, multicast: false, body };
                    socket.send_to(&response.to_bytes(), from).expect("sent");
                }
            }
        });
        let peer = Peer {
            uuid: Uuid::new(1, 2),
            name: "A".into(),
            physical: Some(at),
            coordinator: true,
            version: Version::CURRENT,
            rgroups: true,
        };
        check_one(at.ip(), 1_500, "demo", &peer, at)
    }

    #[test]
    fn path_that_carries_the_interface_mtu_passes() {
        let finding = check_path(1_500);
        assert_eq!(finding.kind, Kind::Ok, "{finding:?}");
    }

    #[test]
    fn black_hole_is_reported_with_member_and_size() {
        let Finding { kind, text, .. } = check_path(1_300);
        assert_eq!(kind, Kind::Warn);
        assert!(text.starts_with("A (") && text.contains("larger than 1300 bytes"), "{text}");
    }

    #[test]
    fn silent_member_is_not_reported_as_a_small_mtu() {
        let finding = check_path(0);
        assert!(finding.text.ends_with("no response to unicast probes"), "{finding:?}");
    }
}
