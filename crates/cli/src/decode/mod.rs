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
use network::{Contents, Network};
use report::{Position, Report};
use rgroups_wire::tcp::{COOKIE, StreamDecoder, StreamItem};
use serde_json::{Value, json};
use std::io::Read;
use std::path::Path;
use streams::Streams;

/// Exit code when data that looks like JGroups traffic could not be decoded.
const PARTIAL: u8 = 5;

/// Runs the command.
pub(crate) fn run(a: &DecodeArgs, json: bool) -> Result<u8, Failure> {
    if a.wireshark {
        output::line(wireshark::script().trim_end());
        return Ok(0);
    }
    let [input] = a.input.as_slice() else {
        return decode_hex(unhex(&a.input.concat())?, a.stream, json);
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
                "cannot decode standard input: byte {at}: neither a capture file nor hex"
            ))
        })?;
        return decode_hex(unhex(&text)?, a.stream, json);
    }
    let path = Path::new(input);
    if path.exists() {
        let file = std::fs::File::open(path)
            .map_err(|e| Failure::run(format!("cannot open {}: {e}", output::escaped(input))))?;
        return decode_capture(input, file, json);
    }
    match unhex(input) {
        Ok(bytes) => decode_hex(bytes, a.stream, json),
        Err(e) if input.contains(['.', '/']) => {
            Err(Failure::run(format!("file {} not found", output::escaped(input)))
                .hint(format!("the argument is not valid hex either: {}", e.message())))
        }
        Err(e) => Err(e.hint(format!("no file {} exists either", output::escaped(input)))),
    }
}

/// Decodes a capture file, printing each item when its last packet has been read.
fn decode_capture(name: &str, file: impl Read + Send, json: bool) -> Result<u8, Failure> {
    let (mut network, mut streams) = (Network::default(), Streams::default());
    let mut report = Report::new(json);
    let mut last = (0, None);
    let read = capture::read(file, |c| {
        report.packet(c.time);
        last = (c.number, c.time);
        let place = |via, ends| Position { number: c.number, time: c.time, via, ends };
        match network.packet(&c) {
            Contents::Datagram { ends, payload } => {
                match classify::datagram(Some(ends.to), &payload) {
                    Some(item) => report.item(place("udp", ends), Some(payload.len()), &item),
                    None => {
                        report.skipped(format!("udp {ends}"), "not JGroups".into(), payload.len())
                    }
                }
            }
            Contents::Segment { ends, segment } => {
                report_items(&mut report, place("tcp", ends), streams.segment(ends, segment));
            }
            Contents::Incomplete => {}
            Contents::Skipped(why) => report.skipped(String::new(), why, c.data.len()),
        }
    });
    for (ends, left) in streams.finish() {
        report_items(
            &mut report,
            Position { number: last.0, time: last.1, via: "tcp", ends },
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
    Ok(if undecodable { PARTIAL } else { 0 })
}

fn report_items(report: &mut Report, place: Position, decoded: streams::Items) {
    for h in decoded {
        match h {
            Ok(item) => report.item(place, None, &item),
            Err(unread) => report.unread(place, &unread),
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
            Failure::run(format!("not a JGroups packet ({n} bytes): {e}"))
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
    Ok(if undecodable { PARTIAL } else { 0 })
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
                let rest = format!("{} bytes of an incomplete frame", decoder.buffered());
                all.push(Item::Undecodable(rest));
                return Ok(all);
            }
            Ok(None) => return Ok(all),
            Err(e) => return Err(Failure::run(format!("not a JGroups TCP stream: {e}"))),
        }
    }
}

fn unhex(text: &str) -> Result<Bytes, Failure> {
    let digits: Vec<char> = text.chars().filter(|c| !c.is_whitespace() && *c != ':').collect();
    if digits.is_empty() {
        return Err(Failure::usage("no input to decode"));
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
        assert_eq!(unhex("29:46 00").ok(), Some(Bytes::from_static(&[0x29, 0x46, 0])));
    }

    #[test]
    fn invalid_hex_is_rejected() {
        assert!(unhex("294").is_err());
        assert!(unhex("29zz").is_err());
        assert!(unhex("").is_err());
    }
}
