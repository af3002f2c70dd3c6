//! Recognizes and decodes the formats that JGroups sends over the network.

use bytes::Bytes;
use rgroups_wire::error::DecodeErrorKind;
use rgroups_wire::tcp::{FdSock2Frame, Handshake};
use rgroups_wire::{Body, Decode, DecodeError, Frame, Header, Message, ProtId, Version, mping};
use std::net::SocketAddr;

/// A decoded unit of traffic.
#[derive(Debug)]
pub(crate) enum Item {
    /// A packet: a datagram, or a frame of a stream.
    Packet(Frame),
    /// The handshake that opens a TCP connection.
    Handshake(Handshake),
    /// The marker sent before a connection is closed deliberately.
    GracefulClose,
    /// An FD_SOCK2 frame, sent on a dedicated connection.
    FdSock2(FdSock2Frame),
    /// An MPING discovery message, sent to a dedicated multicast group.
    Mping(Message),
    /// A request to the diagnostics handlers.
    ProbeRequest { passcode: bool, text: String },
    /// A response from a diagnostics handler.
    ProbeResponse(String),
    /// Data that starts like JGroups traffic but fails to decode, with the error.
    Undecodable(String),
}

/// The port that diagnostics handlers listen on.
const PROBE_PORT: u16 = 7500;
/// Length of the prefix of a request with a passcode: an i64, an f64, an i32 and a SHA-1 digest.
const PASSCODE_PREFIX: usize = 8 + 8 + 4 + 20;

/// Decodes a packet, and infers the ends of the classes that a Java application defines.
fn packet(bytes: &Bytes) -> Result<Frame, DecodeError> {
    match Frame::decode(bytes.clone()) {
        Err(error) if error.is_foreign() => {
            match Frame::recover(bytes.clone(), &[], &mut Default::default()) {
                Ok(recovered) if recovered.truncated_by.is_none() => Ok(recovered.frame),
                _ => Err(error),
            }
        }
        result => result,
    }
}

/// Decodes a datagram. Returns `None` if it is not JGroups traffic.
pub(crate) fn datagram(to: Option<SocketAddr>, bytes: &Bytes) -> Option<Item> {
    match packet(bytes) {
        Ok(frame) => return Some(Item::Packet(frame)),
        Err(e) if matches!(e.kind, DecodeErrorKind::Version(_)) => {
            if let Some(frame) = other_version(bytes) {
                return Some(Item::Packet(frame));
            }
        }
        Err(e) if starts_a_packet(bytes) => return Some(Item::Undecodable(e.to_string())),
        Err(_) => {}
    }
    if let Ok(message) = mping::decode(bytes.clone())
        && matches!(message.headers.get(ProtId::MPING), Some(Header::Ping(_)))
    {
        return Some(Item::Mping(message));
    }
    if let Some(text) = probe_response(bytes) {
        return Some(Item::ProbeResponse(text));
    }
    to.filter(|to| to.port() == PROBE_PORT).and_then(|_| probe_request(bytes))
}

/// Decodes the contents of a stream frame.
pub(crate) fn frame(bytes: &Bytes) -> Item {
    // A packet starts with a version; an FD_SOCK2 message starts with a byte below 4.
    if bytes.first().is_some_and(|b| *b < 4)
        && let Ok(frame) = FdSock2Frame::from_bytes(bytes.clone())
    {
        return Item::FdSock2(frame);
    }
    match packet(bytes) {
        Ok(frame) => Item::Packet(frame),
        Err(e) => match other_version(bytes) {
            Some(frame) => Item::Packet(frame),
            None => Item::Undecodable(e.to_string()),
        },
    }
}

/// Decodes bytes of unknown origin as a packet or one of the other formats.
pub(crate) fn any_format(bytes: &Bytes) -> Result<Item, DecodeError> {
    let error = match packet(bytes) {
        Ok(frame) => return Ok(Item::Packet(frame)),
        Err(e) => e,
    };
    if let Ok(frame) = FdSock2Frame::from_bytes(bytes.clone()) {
        return Ok(Item::FdSock2(frame));
    }
    match datagram(None, bytes) {
        Some(Item::Undecodable(_)) | None => Err(error),
        Some(item) => Ok(item),
    }
}

/// Returns whether `bytes` could start a stream frame: a length followed by plausible contents.
pub(crate) fn starts_a_frame(bytes: &[u8]) -> bool {
    let Some((length, content)) = bytes.split_at_checked(4) else { return false };
    let length = i32::from_be_bytes([length[0], length[1], length[2], length[3]]);
    match length {
        rgroups_wire::tcp::GRACEFUL_CLOSE => content.is_empty(),
        1.. => {
            starts_a_packet(content)
                || content.len() == length as usize
                    && FdSock2Frame::from_bytes(Bytes::copy_from_slice(content)).is_ok()
        }
        _ => false,
    }
}

/// Returns whether `bytes` start with a compatible version and valid flags.
fn starts_a_packet(bytes: &[u8]) -> bool {
    match bytes {
        [a, b, flags, ..] => Version(u16::from_be_bytes([*a, *b])).compatible() && *flags < 4,
        _ => false,
    }
}

/// Decodes a packet of another version as if it had the current one, since most JGroups versions
/// differ little. The packet is accepted only if it decodes to the last byte.
fn other_version(bytes: &Bytes) -> Option<Frame> {
    let version = Version(u16::from_be_bytes([*bytes.first()?, *bytes.get(1)?]));
    let mut patched = Vec::with_capacity(bytes.len());
    patched.extend_from_slice(&Version::CURRENT.0.to_be_bytes());
    patched.extend_from_slice(&bytes[2..]);
    let mut frame = Frame::decode(patched.into()).ok()?;
    // The version was overwritten, so unrelated data may have decoded by chance. Accept the packet
    // only if it has messages and each of them has a source and at least one header.
    let real = |m: &Message| m.src.is_some() && !m.headers.is_empty();
    let real = !frame.messages().is_empty() && frame.messages().iter().all(real);
    frame.version = version;
    real.then_some(frame)
}

/// Decodes a diagnostics request: a line of text, optionally preceded by a passcode digest.
pub(crate) fn probe_request(bytes: &[u8]) -> Option<Item> {
    if let Some(text) = printable_text(bytes) {
        return Some(Item::ProbeRequest { passcode: false, text });
    }
    let (prefix, rest) = bytes.split_at_checked(PASSCODE_PREFIX)?;
    let text = printable_text(rest)?;
    (prefix[16..20] == [0, 0, 0, 20]).then_some(Item::ProbeRequest { passcode: true, text })
}

/// Decodes a diagnostics response, recognized by a member address in its first line and a `view=`
/// or `cluster=` entry.
pub(crate) fn probe_response(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok()?;
    let first = text.lines().next()?;
    let named = first.contains("(ip=") || first.contains("[ip=");
    let has_entry = text.contains("view=") || text.contains("cluster=");
    (named && has_entry).then(|| text.to_owned())
}

fn printable_text(bytes: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(bytes).ok()?.trim();
    let printable = !text.is_empty() && text.chars().all(|c| !c.is_control() || c == '\n');
    printable.then(|| text.to_owned())
}

/// Converts an FD_SOCK2 frame to the equivalent message.
pub(crate) fn fd_sock2_message(frame: &FdSock2Frame) -> Message {
    let message = Message { src: frame.src.clone(), body: Body::Empty, ..Message::default() };
    message.with_header(ProtId::FD_SOCK2, Header::FdSock2(Box::new(frame.header.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_request_with_passcode_is_decoded() {
        let mut bytes = vec![0; 16];
        bytes.extend([0, 0, 0, 20]);
        bytes.extend([0xff; 20]);
        bytes.extend(b"jmx=UDP keys");
        match probe_request(&bytes) {
            Some(Item::ProbeRequest { passcode: true, text }) => assert_eq!(text, "jmx=UDP keys"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn dns_query_is_not_mistaken_for_a_packet() {
        let dns = b"\x28\x80\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00\x03www\x07example\x03com\x00\
                    \x00\x01\x00\x01";
        assert!(datagram(None, &Bytes::from_static(dns)).is_none());
    }
}
