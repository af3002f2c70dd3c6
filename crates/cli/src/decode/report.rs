//! Prints decoded items, followed by a summary of the traffic that was not decoded.

use super::capture::Timestamp;
use super::classify::{Item, fd_sock2_message};
use super::network::Endpoints;
use super::streams::SkippedBytes;
use super::tree;
use crate::output;
use rgroups_wire::show::show_message;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The position of an item in the capture.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CaptureLocation {
    /// The number of the packet that completed the item.
    pub(crate) number: u64,
    pub(crate) time: Option<Timestamp>,
    /// The transport protocol: `udp` or `tcp`.
    pub(crate) via: &'static str,
    pub(crate) endpoints: Endpoints,
}

/// Prints items as they are decoded and accumulates the summary.
#[derive(Debug)]
pub(crate) struct Report {
    json: bool,
    /// The time of the first packet.
    first: Option<Timestamp>,
    packets: u64,
    /// The number of decoded items, by kind.
    decoded: BTreeMap<&'static str, u64>,
    /// Occurrences and bytes of skipped traffic, by location and reason.
    skipped_bytes: BTreeMap<(String, String), (u64, usize)>,
    undecodable: Vec<String>,
}

impl Report {
    pub(crate) fn new(json: bool) -> Self {
        Self {
            json,
            first: None,
            packets: 0,
            decoded: BTreeMap::new(),
            skipped_bytes: BTreeMap::new(),
            undecodable: Vec::new(),
        }
    }

    /// Counts a captured packet.
    pub(crate) fn packet(&mut self, time: Option<Timestamp>) {
        self.packets += 1;
        self.first = self.first.or(time);
    }

    /// Prints and counts an item.
    pub(crate) fn item(&mut self, at: CaptureLocation, bytes: Option<usize>, item: &Item) {
        let (kind, tree) = tree::json(item);
        if let Item::Undecodable(why) = item {
            self.undecodable.push(format!("#{} {} {}: {why}", at.number, at.via, at.endpoints));
        } else {
            *self.decoded.entry(kind).or_default() += 1;
        }
        if self.json {
            let mut o = json!({
                "schema": 1, "ts": at.time.map(rfc3339), "type": kind, "packet": at.number,
                "via": at.via, "from": at.endpoints.from.to_string(),
                "to": at.endpoints.to.to_string(),
            });
            if let (Some(o), Value::Object(tree)) = (o.as_object_mut(), tree) {
                o.extend(tree);
            }
            output::line(&o.to_string());
            return;
        }
        let mut head = format!("#{}", at.number);
        if let (Some(first), Some(time)) = (self.first, at.time) {
            head += &format!(" +{:.6}", since(first, time));
        }
        head += &format!(" {} {}", at.via, at.endpoints);
        if let Some(n) = bytes {
            head += &format!(", {n} bytes");
        }
        output::line(&head);
        for line in text(item).lines() {
            output::line(&format!("  {line}"));
        }
    }

    /// Records stream bytes that were skipped.
    pub(crate) fn skipped_bytes(&mut self, at: CaptureLocation, skipped_bytes: &SkippedBytes) {
        let entry = self
            .skipped_bytes
            .entry((format!("{} {}", at.via, at.endpoints), skipped_bytes.why.into()));
        let (times, bytes) = entry.or_default();
        *times += 1;
        *bytes += skipped_bytes.bytes;
    }

    /// Records a packet that was skipped.
    pub(crate) fn skipped(&mut self, location: String, why: String, size: usize) {
        let (times, bytes) = self.skipped_bytes.entry((location, why)).or_default();
        *times += 1;
        *bytes += size;
    }

    /// Prints the summary. Returns whether any data looked like JGroups traffic but could not be
    /// decoded.
    pub(crate) fn finish(self) -> bool {
        if self.json {
            let skipped_bytes = self.skipped_bytes.iter().map(|((location, why), (times, bytes))| {
                json!({"where": location, "reason": why, "times": times, "bytes": bytes})
            });
            let end = json!({
                "schema": 1, "ts": output::timestamp(), "type": "summary",
                "packets": self.packets, "decoded": self.decoded,
                "undecodable": self.undecodable, "not_decoded": skipped_bytes.collect::<Vec<_>>(),
            });
            output::line(&end.to_string());
            return !self.undecodable.is_empty();
        }
        let decoded: Vec<String> =
            self.decoded.iter().map(|(kind, n)| format!("{n} {}", plural(kind))).collect();
        let decoded = if decoded.is_empty() { "nothing".to_owned() } else { decoded.join(", ") };
        output::line(&format!("{} packets captured; decoded: {decoded}", self.packets));
        if !self.undecodable.is_empty() {
            output::line("looks like JGroups but could not be decoded:");
            self.undecodable.iter().for_each(|u| output::line(&format!("  {u}")));
        }
        if !self.skipped_bytes.is_empty() {
            output::line("skipped:");
            for ((location, why), (times, bytes)) in &self.skipped_bytes {
                let location =
                    if location.is_empty() { String::new() } else { format!("{location}: ") };
                output::line(&format!("  {location}{why} ({times} times, {bytes} bytes)"));
            }
        }
        !self.undecodable.is_empty()
    }
}

/// Formats an item as a text tree.
pub(crate) fn text(item: &Item) -> String {
    match item {
        Item::Packet(frame) => {
            let mut tree = rgroups_wire::show_frame(frame);
            if !frame.version.compatible() {
                tree.push_str("! JGroups 5.5 members drop packets of this version\n");
            }
            tree
        }
        Item::Handshake(h) => format!("handshake: version {}, from {}", h.version, h.peer),
        Item::GracefulClose => "graceful close".into(),
        Item::FdSock2(f) => format!("FD_SOCK2\n{}", show_message(&fd_sock2_message(f))),
        Item::Mping(m) => format!("MPING\n{}", show_message(m)),
        Item::ProbeRequest { passcode, text } => {
            let with = if *passcode { " with a passcode" } else { "" };
            format!("probe request{with}: {}", output::escaped(text))
        }
        Item::ProbeResponse(text) => {
            let lines: Vec<String> =
                text.lines().map(|l| format!("  {}", output::escaped(l))).collect();
            format!("probe response:\n{}", lines.join("\n"))
        }
        Item::Undecodable(why) => format!("! cannot be decoded: {why}"),
    }
}

fn plural(kind: &str) -> String {
    match kind {
        "packet" => "JGroups packets".into(),
        "handshake" => "handshakes".into(),
        "graceful_close" => "graceful closes".into(),
        "fd_sock2" => "FD_SOCK2 frames".into(),
        "mping" => "MPING datagrams".into(),
        other => format!("{}s", other.replace('_', " ")),
    }
}

fn since(first: Timestamp, time: Timestamp) -> f64 {
    let seconds = time.secs as f64 - first.secs as f64;
    seconds + (f64::from(time.nanos) - f64::from(first.nanos)) / 1e9
}

fn rfc3339(t: Timestamp) -> String {
    output::rfc3339(t.secs, t.nanos / 1_000_000)
}
