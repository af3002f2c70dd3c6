//! Counts messages between hosts by protocol and kind, for example to measure the cost of an idle
//! group. Also captures the messages of selected protocols.

use crate::headers::kind_of;
use crate::network::Host;
use rgroups_core::wire::{Frame, Message, ProtId};
use std::collections::BTreeMap;

/// The number of messages of each kind sent between hosts. A multicast counts once for each
/// receiver other than its sender.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MessageCounter {
    counts: BTreeMap<String, u64>,
    /// The label prefixes of the protocols whose messages are captured.
    capturing: Vec<String>,
    captured: Vec<CapturedMessage>,
}

/// A captured message. A multicast is captured once per receiver.
#[derive(Clone, Debug, PartialEq)]
pub struct CapturedMessage {
    /// The sending host.
    pub from: Host,
    /// The receiving host.
    pub to: Host,
    /// The message as the receiver decodes it.
    pub message: Message,
}

impl MessageCounter {
    /// Creates a counter that also captures the messages whose label (see [`iter`](Self::iter))
    /// names one of `protocols`.
    pub(crate) fn capturing(protocols: &[&str]) -> Self {
        let capturing = protocols.iter().map(|p| format!("{p} ")).collect();
        Self { capturing, ..Self::default() }
    }

    /// Counts the messages of a packet. A malformed packet counts as `undecodable`.
    pub(crate) fn packet(&mut self, from: Host, to: Host, packet: &bytes::Bytes) {
        let Ok(frame) = Frame::decode(packet.clone()) else {
            return self.add("undecodable".into());
        };
        for m in frame.messages() {
            let label = label(m);
            if self.capturing.iter().any(|p| label.starts_with(p)) {
                self.captured.push(CapturedMessage { from, to, message: m.clone() });
            }
            self.add(label);
        }
    }

    /// Returns the captured messages in the order they were sent.
    #[must_use]
    pub fn captured(&self) -> &[CapturedMessage] {
        &self.captured
    }

    fn add(&mut self, label: String) {
        *self.counts.entry(label).or_default() += 1;
    }

    /// Returns each label, such as `GMS VIEW`, with its message count.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.counts.iter().map(|(label, n)| (label.as_str(), *n))
    }

    /// Returns the number of messages sent with this label.
    #[must_use]
    pub fn count(&self, label: &str) -> u64 {
        self.counts.get(label).copied().unwrap_or(0)
    }
}

/// Returns a message's label, such as `GMS VIEW`: the protocol that created it and the header type.
///
/// The transport, NAKACK2 and UNICAST3 also add headers to the messages of other protocols, so the
/// first header of any other protocol is preferred. If there is none, the NAKACK2 or UNICAST3
/// header is used.
pub(crate) fn label(m: &Message) -> String {
    const LOWER_LAYERS: [ProtId; 3] = [ProtId::TP, ProtId::NAKACK2, ProtId::UNICAST3];
    let headers = || m.headers.by_owner();
    let upper_header = headers().find(|(id, _)| !LOWER_LAYERS.contains(id));
    let origin_header = upper_header.or_else(|| headers().find(|(id, _)| *id != ProtId::TP));
    match origin_header {
        Some((id, header)) => format!("{} {}", id.name().unwrap_or("?"), kind_of(header).0),
        None => "no header".into(),
    }
}
