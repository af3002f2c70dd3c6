//! Checks that every packet captured from JGroups members decodes and re-encodes to the same bytes.
#![allow(clippy::unwrap_used, reason = "the captures are part of the test")]

use crate::net;

use bytes::Bytes;
use net::{Capture, Datagram, Stream};
use rgroups_wire::tcp::{FdSock2Frame, Handshake, StreamDecoder, StreamItem};
use rgroups_wire::{Decode, DecodeErrorKind, Encode, Frame};

/// The results for one capture.
#[derive(Default, Debug, PartialEq)]
struct CaptureStats {
    datagrams: usize,
    packets_in_streams: usize,
    fd_sock2_frames: usize,
    handshakes: usize,
    graceful_closes: usize,
    /// The number of packets that re-encoded to the captured bytes.
    reencoded: usize,
    /// The skipped packets, each with the reason.
    skipped: Vec<String>,
    failures: Vec<String>,
}

/// The captures by name. GossipRouter streams have no handshake and use different framing, so they
/// are counted as skipped.
const CAPTURES: &[(&str, &[u8])] = &[
    ("tcp3-join-leave", include_bytes!("../../testdata/captures/tcp3-join-leave.pcap")),
    ("tcp3-crash", include_bytes!("../../testdata/captures/tcp3-crash.pcap")),
    ("udp3-join-leave", include_bytes!("../../testdata/captures/udp3-join-leave.pcap")),
    ("udp2-merge", include_bytes!("../../testdata/captures/udp2-merge.pcap")),
    (
        "udp2-loss-flowcontrol-stable",
        include_bytes!("../../testdata/captures/udp2-loss-flowcontrol-stable.pcap"),
    ),
    (
        "udp3-rsvp-frag-coordleave",
        include_bytes!("../../testdata/captures/udp3-rsvp-frag-coordleave.pcap"),
    ),
    ("tcp2-rpc", include_bytes!("../../testdata/captures/tcp2-rpc.pcap")),
    (
        "tcpnew3-nakack4-unicast4",
        include_bytes!("../../testdata/captures/tcpnew3-nakack4-unicast4.pcap"),
    ),
    ("tunnel2-gossiprouter", include_bytes!("../../testdata/captures/tunnel2-gossiprouter.pcap")),
    ("udp2-asymencrypt-auth", include_bytes!("../../testdata/captures/udp2-asymencrypt-auth.pcap")),
    (
        "udp2-replicatedhashmap",
        include_bytes!("../../testdata/captures/udp2-replicatedhashmap.pcap"),
    ),
    ("udp3-relay3", include_bytes!("../../testdata/captures/udp3-relay3.pcap")),
    ("udp3-sequencer-state", include_bytes!("../../testdata/captures/udp3-sequencer-state.pcap")),
];

const MAX_FRAME: usize = 1 << 20;

#[test]
fn captured_packets_round_trip() {
    let mut total = CaptureStats::default();
    for (name, pcap) in CAPTURES {
        let stats = read(&Capture::parse(pcap));
        println!("{name}: {stats:?}");
        total.datagrams += stats.datagrams;
        total.packets_in_streams += stats.packets_in_streams;
        total.fd_sock2_frames += stats.fd_sock2_frames;
        total.handshakes += stats.handshakes;
        total.graceful_closes += stats.graceful_closes;
        total.reencoded += stats.reencoded;
        total.skipped.extend(stats.skipped);
        total.failures.extend(stats.failures.into_iter().map(|f| format!("{name}: {f}")));
    }
    println!("total: {total:?}");
    assert!(total.failures.is_empty(), "\n{}", total.failures.join("\n"));
    assert_eq!(
        total.reencoded,
        total.datagrams + total.packets_in_streams + total.fd_sock2_frames + total.handshakes
    );
    assert!(total.datagrams > 400 && total.packets_in_streams > 100, "{total:?}");
}

fn read(capture: &Capture) -> CaptureStats {
    let mut stats = CaptureStats::default();
    for datagram in &capture.datagrams {
        read_datagram(datagram, &mut stats);
    }
    for connection in &capture.connections {
        read_connection(connection, &mut stats);
    }
    stats
}

fn read_datagram(datagram: &Datagram, stats: &mut CaptureStats) {
    if check_round_trip::<DecodableFrame>(&datagram.payload, &datagram.name, stats) {
        stats.datagrams += 1;
    }
}

/// Checks both directions of a connection. The connecting side starts with a handshake. The first
/// byte of a frame distinguishes packets from FD_SOCK2 frames.
fn read_connection([outbound, inbound]: &[Stream; 2], stats: &mut CaptureStats) {
    if outbound.bytes.is_empty() && inbound.bytes.is_empty() {
        return;
    }
    if !outbound.bytes.starts_with(b"bela") {
        let reason = match (outbound.gaps, outbound.bytes.is_empty()) {
            (true, _) => "bytes are missing in the capture",
            (false, true) => "only the inbound direction was captured",
            (false, false) => "no handshake: GossipRouter",
        };
        stats.skipped.push(format!("{} ({} bytes): {reason}", outbound.name, outbound.bytes.len()));
        return;
    }
    read_stream(outbound, StreamDecoder::acceptor(MAX_FRAME), stats);
    read_stream(inbound, StreamDecoder::connector(MAX_FRAME), stats);
}

fn read_stream(stream: &Stream, mut decoder: StreamDecoder, stats: &mut CaptureStats) {
    for segment in stream.bytes.chunks(1000) {
        decoder.push(Bytes::copy_from_slice(segment));
    }
    loop {
        match decoder.next_item() {
            Ok(Some(StreamItem::Handshake(h))) => {
                stats.handshakes += 1;
                let bytes = stream.bytes.slice(..h.encoded_len());
                check_round_trip::<Handshake>(&bytes, &stream.name, stats);
            }
            Ok(Some(StreamItem::Frame(frame))) => {
                // A packet starts with a version, and a bare message with a leading byte below 4.
                if frame[0] < 4 {
                    stats.fd_sock2_frames += 1;
                    check_round_trip::<FdSock2Frame>(&frame, &stream.name, stats);
                } else {
                    stats.packets_in_streams += 1;
                    check_round_trip::<DecodableFrame>(&frame, &stream.name, stats);
                }
            }
            Ok(Some(StreamItem::GracefulClose)) => stats.graceful_closes += 1,
            Ok(None) => break,
            Err(e) => {
                stats.failures.push(format!("{}: {e}", stream.name));
                break;
            }
        }
    }
    if decoder.buffered() > 0 {
        let rest = format!("{}: {} bytes of an unfinished frame", stream.name, decoder.buffered());
        if stream.gaps { stats.skipped.push(rest) } else { stats.failures.push(rest) }
    }
}

/// Adapts `Frame` to the `Decode` trait.
struct DecodableFrame(Frame);

impl Decode for DecodableFrame {
    fn decode(r: &mut rgroups_wire::Reader) -> rgroups_wire::Decoded<Self> {
        Frame::decode(r.rest()).map(DecodableFrame)
    }
}

impl Encode for DecodableFrame {
    fn encode(&self, w: &mut impl rgroups_wire::Writer) {
        self.0.encode(w);
        assert!(!rgroups_wire::show_frame(&self.0).is_empty());
    }
}

/// Decodes and re-encodes `bytes`. Returns `false` if they contain an unknown header.
fn check_round_trip<T: Decode + Encode>(
    bytes: &Bytes,
    name: &str,
    stats: &mut CaptureStats,
) -> bool {
    match T::from_bytes(bytes.clone()) {
        Ok(value) if value.to_bytes() == bytes => stats.reencoded += 1,
        Ok(_) => stats.failures.push(format!("{name}: {} bytes changed", bytes.len())),
        Err(e) if matches!(e.kind, DecodeErrorKind::UnknownHeader(_)) => {
            stats.skipped.push(format!("{name}: {e}"));
            return false;
        }
        Err(e) => stats.failures.push(format!("{name}: {e}")),
    }
    true
}
