//! Extracts UDP datagrams and TCP segments from captured packets: parses link-layer, IPv4 and IPv6
//! headers and reassembles IP fragments. Other packets are skipped with a reason.

use super::capture::CapturedPacket;
use bytes::{Bytes, BytesMut};
use etherparse::{EtherType, IpNumber, Ipv6ExtensionSlice, LaxNetSlice, LaxSlicedPacket, TcpSlice};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

/// The source and destination of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Endpoints {
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
}

impl Endpoints {
    /// Returns the reverse direction.
    pub(crate) fn reversed(self) -> Endpoints {
        Endpoints { from: self.to, to: self.from }
    }
}

impl fmt::Display for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} > {}", self.from, self.to)
    }
}

/// The contents of a captured packet.
#[derive(Debug)]
pub(crate) enum Contents {
    Datagram {
        endpoints: Endpoints,
        payload: Bytes,
    },
    Segment {
        endpoints: Endpoints,
        segment: Segment,
    },
    /// A fragment of a datagram that is still incomplete.
    Incomplete,
    /// A packet that is skipped, with the reason.
    Skipped(String),
}

/// A TCP segment.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) seq: u32,
    pub(crate) syn: bool,
    pub(crate) ack: bool,
    pub(crate) fin: bool,
    pub(crate) payload: Bytes,
    /// The number of payload bytes that the capture truncated.
    pub(crate) truncated_bytes: usize,
}

/// Identifies a fragmented datagram: source, destination, protocol and IP identification.
type FragmentKey = (IpAddr, IpAddr, u8, u32);

#[derive(Debug, Default)]
struct Reassembly {
    /// The fragments, by byte offset.
    parts: BTreeMap<usize, Bytes>,
    /// The total length, known once the last fragment has arrived.
    total: Option<usize>,
}

/// Reassembles IP fragments.
#[derive(Debug, Default)]
pub(crate) struct PacketParser {
    fragments: BTreeMap<FragmentKey, Reassembly>,
}

/// Maximum number of incomplete datagrams kept for reassembly. Reaching it indicates that the
/// capture lost fragments; one incomplete datagram is then evicted for each new one.
const MAX_INCOMPLETE_DATAGRAMS: usize = 4096;

impl PacketParser {
    /// Parses one captured packet.
    pub(crate) fn packet(&mut self, c: &CapturedPacket<'_>) -> Contents {
        let truncated_bytes = c.original.saturating_sub(c.data.len());
        let sliced = match link(c.link, c.data) {
            Ok(s) => s,
            Err(why) => return Contents::Skipped(why),
        };
        let (src, dst, fragment, payload) = match &sliced.net {
            Some(LaxNetSlice::Ipv4(ip)) => {
                let h = ip.header();
                let offset = usize::from(h.fragments_offset().value()) * 8;
                let id = u32::from(h.identification());
                let fragment =
                    ip.is_payload_fragmented().then_some((id, offset, h.more_fragments()));
                let (src, dst) = (h.source_addr().into(), h.destination_addr().into());
                (src, dst, fragment, ip.payload())
            }
            Some(LaxNetSlice::Ipv6(ip)) => {
                let h = ip.header();
                let fragment = ip.extensions().clone().into_iter().find_map(|e| match e {
                    Ipv6ExtensionSlice::Fragment(f) if f.is_fragmenting_payload() => {
                        let offset = usize::from(f.fragment_offset().value()) * 8;
                        Some((f.identification(), offset, f.more_fragments()))
                    }
                    _ => None,
                });
                let (src, dst) = (h.source_addr().into(), h.destination_addr().into());
                (src, dst, fragment, ip.payload())
            }
            Some(LaxNetSlice::Arp(_)) => return Contents::Skipped("ARP".into()),
            None => return Contents::Skipped("not IP".into()),
        };
        let ip_number = payload.ip_number;
        let bytes = Bytes::copy_from_slice(payload.payload);
        let datagram = match fragment {
            None => bytes,
            Some(_) if truncated_bytes > 0 => {
                return Contents::Skipped(format!(
                    "a fragment of which {truncated_bytes} bytes were not captured"
                ));
            }
            Some((id, offset, more)) => {
                match self.add_fragment((src, dst, ip_number.0, id), offset, more, bytes) {
                    Some(datagram) => datagram,
                    None => return Contents::Incomplete,
                }
            }
        };
        transport(src, dst, ip_number, datagram, truncated_bytes)
    }

    /// Adds the fragment at byte offset `at`, and returns the datagram if it is now complete.
    fn add_fragment(
        &mut self,
        key: FragmentKey,
        at: usize,
        more: bool,
        bytes: Bytes,
    ) -> Option<Bytes> {
        if self.fragments.len() >= MAX_INCOMPLETE_DATAGRAMS && !self.fragments.contains_key(&key) {
            self.fragments.pop_first();
        }
        let waiting = self.fragments.entry(key).or_default();
        if !more {
            waiting.total = Some(at + bytes.len());
        }
        waiting.parts.insert(at, bytes);
        let mut datagram = BytesMut::new();
        for (offset, part) in &waiting.parts {
            // Duplicate fragments may overlap; a gap means that a fragment is still missing.
            let seen = datagram.len().checked_sub(*offset)?;
            datagram.extend_from_slice(part.get(seen..).unwrap_or_default());
        }
        if waiting.total != Some(datagram.len()) {
            return None;
        }
        self.fragments.remove(&key);
        Some(datagram.freeze())
    }

    /// Returns the source, destination and received byte count of each incomplete datagram.
    pub(crate) fn incomplete(&self) -> impl Iterator<Item = (IpAddr, IpAddr, usize)> {
        let size = |p: &Reassembly| p.parts.values().map(Bytes::len).sum();
        self.fragments.iter().map(move |((src, dst, ..), p)| (*src, *dst, size(p)))
    }
}

/// Parses a packet that starts with a link-layer header of type `link`.
fn link(link: i32, data: &[u8]) -> Result<LaxSlicedPacket<'_>, String> {
    const NULL: i32 = 0;
    const ETHERNET: i32 = 1;
    const RAW: [i32; 5] = [12, 14, 101, 228, 229];
    const LOOP: i32 = 108;
    const COOKED: i32 = 113;
    const COOKED2: i32 = 276;
    let ether_type = |at: usize, header: usize| {
        let number = data.get(at..at + 2).ok_or("packet is shorter than its link header")?;
        let number = u16::from_be_bytes([number[0], number[1]]);
        Ok(LaxSlicedPacket::from_ether_type(EtherType(number), data.get(header..).unwrap_or(&[])))
    };
    let ip = |at: usize| {
        let data = data.get(at..).ok_or("packet is shorter than its link header")?;
        LaxSlicedPacket::from_ip(data).map_err(|e| format!("invalid IP packet: {e}"))
    };
    match link {
        ETHERNET => {
            LaxSlicedPacket::from_ethernet(data).map_err(|e| format!("invalid Ethernet frame: {e}"))
        }
        NULL | LOOP => ip(4),
        COOKED => ether_type(14, 16),
        COOKED2 => ether_type(0, 20),
        n if RAW.contains(&n) => ip(0),
        n => Err(format!("unsupported link type {n}")),
    }
}

/// Parses the UDP or TCP header. `truncated_bytes` is the number of bytes that the capture truncated.
fn transport(
    src: IpAddr,
    dst: IpAddr,
    number: IpNumber,
    data: Bytes,
    truncated_bytes: usize,
) -> Contents {
    let endpoints = |from: u16, to: u16| Endpoints {
        from: SocketAddr::new(src, from),
        to: SocketAddr::new(dst, to),
    };
    match number {
        IpNumber::UDP => {
            const HEADER: usize = 8;
            if data.len() < HEADER {
                return Contents::Skipped("UDP datagram is shorter than its header".into());
            }
            let word = |at| u16::from_be_bytes([data[at], data[at + 1]]);
            let endpoints = endpoints(word(0), word(2));
            if truncated_bytes > 0 {
                return Contents::Skipped(format!(
                    "udp {endpoints}: {truncated_bytes} bytes of the datagram were not captured"
                ));
            }
            // A length of zero means that the datagram is too large for the length field.
            let length = match usize::from(word(4)) {
                n if n >= HEADER => n.min(data.len()),
                _ => data.len(),
            };
            Contents::Datagram { endpoints, payload: data.slice(HEADER..length) }
        }
        IpNumber::TCP => match TcpSlice::from_slice(&data) {
            Ok(tcp) => {
                let endpoints = endpoints(tcp.source_port(), tcp.destination_port());
                let payload = data.slice(tcp.header_slice().len()..);
                let (seq, syn, ack, fin) = (tcp.sequence_number(), tcp.syn(), tcp.ack(), tcp.fin());
                Contents::Segment {
                    endpoints,
                    segment: Segment { seq, syn, ack, fin, payload, truncated_bytes },
                }
            }
            Err(e) => Contents::Skipped(format!("invalid TCP segment: {e}")),
        },
        other => Contents::Skipped(match other.keyword_str() {
            Some(name) => format!("{name} over IP"),
            None => format!("protocol {} over IP", other.0),
        }),
    }
}
