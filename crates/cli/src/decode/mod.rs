//! `decode`: decodes capture files and hex input, and prints each packet as a tree.

mod capture;
mod classify;
mod network;
mod report;
mod streams;
mod tree;
mod wireshark;

use crate::args::DecodeArgs;
use crate::failure::Failure;
use crate::output;
use bytes::Bytes;
use classify::Item;
use network::{Contents, PacketParser};
use report::{CaptureLocation, Report};
use rgroups_wire::tcp::{COOKIE, StreamDecoder, StreamItem};
use serde_json::{Value, json};
use std::io::Read;
use std::path::Path;
use streams::Streams;

/// Exit code when data that looks like JGroups traffic could not be decoded.
const EXIT_UNDECODABLE: u8 = 5;

/// Runs the command.
pub(crate) fn run(a: &DecodeArgs, json: bool) -> Result<u8, Failure> {
    if a.wireshark {
        output::line(wireshark::script().trim_end());
        return Ok(0);
    }
    let [input] = a.input.as_slice() else {
        return decode_hex(parse_hex(&a.input.concat())?, a.stream, json);
    };
    if input == "-" {
        let mut bytes = Vec::new();
        let read = std::io::stdin().read_to_end(&mut bytes);
        read.map_err(|e| Failure::run(format!("cannot read standard input: {e}")))?;
        if capture::is_capture(&bytes) {
            return decode_capture("standard input", bytes.as_slice(), json);
        }
        let text = String::from_utf8(bytes).map_err(|e| {
            let at = e.utf8_error().valid_up_to();
            Failure::usage(format!(
                "cannot decode standard input: it is neither a capture file nor hex text \
                 (invalid UTF-8 at byte {at})"
            ))
        })?;
        return decode_hex(parse_hex(&text)?, a.stream, json);
    }
    let path = Path::new(input);
    if path.exists() {
        let file = std::fs::File::open(path)
            .map_err(|e| Failure::run(format!("cannot open {}: {e}", output::escaped(input))))?;
        return decode_capture(input, file, json);
    }
    match parse_hex(input) {
        Ok(bytes) => decode_hex(bytes, a.stream, json),
        Err(e) if input.contains(['.', '/']) => {
            Err(Failure::run(format!("cannot decode: file {} not found", output::escaped(input)))
                .hint(format!("reading the argument as hex also failed: {}", e.message())))
        }
        Err(e) => Err(e.hint(format!(
            "the argument was read as hex because no file {} exists",
            output::escaped(input)
        ))),
    }
}

/// Decodes a capture file, printing each item when its last packet has been read.
fn decode_capture(name: &str, file: impl Read + Send, json: bool) -> Result<u8, Failure> {
    let (mut network, mut streams) = (PacketParser::default(), Streams::default());
    let mut report = Report::new(json);
    let mut last = (0, None);
    let read = capture::read(file, |c| {
        report.packet(c.time);
        last = (c.number, c.time);
        let location =
            |via, endpoints| CaptureLocation { number: c.number, time: c.time, via, endpoints };
        match network.packet(&c) {
            Contents::Datagram { endpoints, payload } => {
                match classify::datagram(Some(endpoints.to), &payload) {
                    Some(item) => {
                        report.item(location("udp", endpoints), Some(payload.len()), &item)
                    }
                    None => report.skipped(
                        format!("udp {endpoints}"),
                        "not JGroups".into(),
                        payload.len(),
                    ),
                }
            }
            Contents::Segment { endpoints, segment } => {
                report_items(
                    &mut report,
                    location("tcp", endpoints),
                    streams.segment(endpoints, segment),
                );
            }
            Contents::Incomplete => {}
            Contents::Skipped(why) => report.skipped(String::new(), why, c.data.len()),
        }
    });
    for (endpoints, left) in streams.finish() {
        report_items(
            &mut report,
            CaptureLocation { number: last.0, time: last.1, via: "tcp", endpoints },
            left,
        );
    }
    for (from, to, bytes) in network.incomplete() {
        report.skipped(format!("ip {from} > {to}"), "fragments are missing".into(), bytes);
    }
    let undecodable = report.finish();
    read.map_err(|e| {
        let after = if last.0 > 0 { format!(" (after packet #{})", last.0) } else { String::new() };
        Failure::run(format!(
            "cannot decode {}: byte {}: {}{after}",
            output::escaped(name),
            e.at,
            e.why
        ))
        .hint("decode accepts pcap, pcapng and hex; `-` reads them from standard input")
    })?;
    Ok(if undecodable { EXIT_UNDECODABLE } else { 0 })
}

fn report_items(report: &mut Report, location: CaptureLocation, decoded: streams::Items) {
    for h in decoded {
        match h {
            Ok(item) => report.item(location, None, &item),
            Err(skipped_bytes) => report.skipped_bytes(location, &skipped_bytes),
        }
    }
}

/// Decodes bytes that were given as hex.
fn decode_hex(bytes: Bytes, is_stream: bool, json: bool) -> Result<u8, Failure> {
    let n = bytes.len();
    let all = if is_stream || bytes.starts_with(COOKIE) {
        stream(bytes)?
    } else {
        let item = classify::any_format(&bytes).map_err(|e| {
            Failure::run(format!(
                "cannot decode the hex input: not a JGroups packet ({n} bytes): {e}"
            ))
            .hint("use --stream to decode the bytes of a TCP connection")
        })?;
        vec![item]
    };
    if json {
        let one = |item: &Item| {
            let (kind, mut parts) = tree::json(item);
            parts["type"] = kind.into();
            parts
        };
        let tree: Vec<Value> = all.iter().map(one).collect();
        output::line(&json!({"schema": 1, "tree": tree}).to_string());
    } else {
        for item in &all {
            output::line(report::text(item).trim_end());
        }
    }
    let undecodable = all.iter().any(|s| matches!(s, Item::Undecodable(_)));
    Ok(if undecodable { EXIT_UNDECODABLE } else { 0 })
}

/// Decodes a TCP stream that begins with the connecting side's handshake or with a frame.
fn stream(bytes: Bytes) -> Result<Vec<Item>, Failure> {
    let mut decoder = if bytes.starts_with(COOKIE) {
        StreamDecoder::acceptor(streams::MAX_FRAME)
    } else {
        StreamDecoder::connector(streams::MAX_FRAME)
    };
    decoder.push(bytes);
    let mut all = Vec::new();
    loop {
        match decoder.next_item() {
            Ok(Some(StreamItem::Handshake(h))) => all.push(Item::Handshake(h)),
            Ok(Some(StreamItem::Frame(b))) => all.push(classify::frame(&b)),
            Ok(Some(StreamItem::GracefulClose)) => all.push(Item::GracefulClose),
            Ok(None) if decoder.buffered() > 0 => {
                let rest = format!(
                    "the stream ends with {} bytes of an incomplete frame",
                    decoder.buffered()
                );
                all.push(Item::Undecodable(rest));
                return Ok(all);
            }
            Ok(None) => return Ok(all),
            Err(e) => {
                return Err(Failure::run(format!(
                    "cannot decode the hex input: not a JGroups TCP stream: {e}"
                )));
            }
        }
    }
}

fn parse_hex(text: &str) -> Result<Bytes, Failure> {
    let digits: Vec<char> = text.chars().filter(|c| !c.is_whitespace() && *c != ':').collect();
    if digits.is_empty() {
        return Err(Failure::usage("cannot decode the input: it contains no hex digits"));
    }
    if let Some(at) = digits.iter().position(|d| !d.is_ascii_hexdigit()) {
        return Err(Failure::usage(format!(
            "cannot decode the input: {:?} at position {at} is not a hex digit",
            digits[at]
        )));
    }
    if digits.len() % 2 == 1 {
        return Err(Failure::usage(format!(
            "cannot decode the input: odd number of hex digits ({})",
            digits.len()
        )));
    }
    let value = |d: char| d.to_digit(16).unwrap_or_default() as u8;
    Ok(digits.chunks(2).map(|d| value(d[0]) << 4 | value(d[1])).collect::<Vec<u8>>().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hex_may_have_spaces_and_colons() {
        assert_eq!(parse_hex("29:46 00").ok(), Some(Bytes::from_static(&[0x29, 0x46, 0])));
    }

    #[test]
    fn invalid_hex_is_rejected() {
        assert!(parse_hex("294").is_err());
        assert!(parse_hex("29zz").is_err());
        assert!(parse_hex("").is_err());
    }
}
