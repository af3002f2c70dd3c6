//! Rules that drop or delay selected messages in transit, such as "the next two GMS VIEW messages
//! from A to B".
//!
//! Dropping a message does not affect the other messages in its packet.

use crate::headers::kind_of;
use crate::network::Host;
use bytes::Bytes;
use rgroups_core::Duration;
use rgroups_core::wire::{Encode, Frame, FrameBody, Message};

/// Selects the messages that a rule applies to. A `None` field matches every message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pattern {
    /// The sending host, which need not be the message's original sender.
    pub from: Option<Host>,
    /// The receiving host.
    pub to: Option<Host>,
    /// The JGroups name of a protocol whose header the message carries, such as "GMS".
    pub protocol: Option<String>,
    /// The JGroups name of that header's type, such as "VIEW".
    pub kind: Option<String>,
    /// The sequence number in that header.
    pub seqno: Option<i64>,
}

impl Pattern {
    /// Returns a pattern for one message kind of one protocol, between any hosts.
    #[must_use]
    pub fn of_kind(protocol: &str, kind: &str) -> Self {
        let (protocol, kind) = (Some(protocol.into()), Some(kind.into()));
        Self { protocol, kind, ..Self::default() }
    }
}

/// The action applied to a matching message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Drops the message.
    Drop,
    /// Delays the message's whole packet by this duration.
    Delay(Duration),
}

/// An action applied to messages that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pattern: Pattern,
    action: Action,
    /// Remaining applications; `None` means unlimited.
    remaining: Option<u32>,
}

/// The result of applying a rule to a packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The packet is unchanged.
    Pass,
    /// The packet is dropped.
    Drop,
    /// The packet is replaced by these bytes.
    Replace(Bytes),
    /// The packet is delayed by this duration.
    Delay(Duration),
}

impl Rule {
    /// Creates a rule that applies `action` to the next `times` matching messages, or to all of
    /// them if `times` is `None`.
    #[must_use]
    pub fn new(pattern: Pattern, action: Action, times: Option<u32>) -> Self {
        Self { pattern, action, remaining: times }
    }

    /// Returns whether the rule has no applications left.
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.remaining == Some(0)
    }

    /// Applies the rule to a packet.
    pub fn apply(&mut self, from: Host, to: Host, packet: &Bytes) -> Verdict {
        let host_matches = |wanted: Option<Host>, is| wanted.is_none_or(|w| w == is);
        if !host_matches(self.pattern.from, from) || !host_matches(self.pattern.to, to) {
            return Verdict::Pass;
        }
        let Ok(frame) = Frame::decode(packet.clone()) else { return Verdict::Pass };
        match self.action {
            Action::Delay(d) => {
                if frame.messages().iter().any(|m| self.try_apply(m)) {
                    Verdict::Delay(d)
                } else {
                    Verdict::Pass
                }
            }
            Action::Drop => self.without_matches(frame),
        }
    }

    /// Removes the matching messages from a packet.
    fn without_matches(&mut self, frame: Frame) -> Verdict {
        let Frame { version, multicast, body } = frame;
        match body {
            FrameBody::Single(m) if self.try_apply(&m) => Verdict::Drop,
            FrameBody::Single(_) => Verdict::Pass,
            FrameBody::List { dest, src, cluster, mut messages } => {
                let before = messages.len();
                messages.retain(|m| !self.try_apply(m));
                if messages.len() == before {
                    return Verdict::Pass;
                }
                if messages.is_empty() {
                    return Verdict::Drop;
                }
                let body = FrameBody::List { dest, src, cluster, messages };
                Verdict::Replace(Frame { version, multicast, body }.to_bytes())
            }
        }
    }

    /// Returns whether the rule applies to `m`, and if so uses up one application.
    fn try_apply(&mut self, m: &Message) -> bool {
        if self.is_exhausted() || !self.pattern.matches(m) {
            return false;
        }
        if let Some(remaining) = &mut self.remaining {
            *remaining -= 1;
        }
        true
    }
}

impl Pattern {
    fn matches(&self, m: &Message) -> bool {
        let Some(protocol) = &self.protocol else { return true };
        m.headers.by_owner().any(|(id, header)| {
            let (kind, seqno) = kind_of(header);
            id.name() == Some(protocol.as_str())
                && self.kind.as_ref().is_none_or(|k| k == kind)
                && self.seqno.is_none_or(|n| seqno == Some(n))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::wire::header::{Header, NakAckHeader};
    use rgroups_core::wire::{Body, ProtId, Version};

    fn with_seqno(n: i64) -> Message {
        Message::multicast(Body::bytes("x"))
            .with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(n)))
    }

    fn list(numbers: &[i64]) -> Bytes {
        let body = FrameBody::List {
            dest: None,
            src: None,
            cluster: Some(Bytes::from_static(b"c")),
            messages: numbers.iter().map(|n| with_seqno(*n)).collect(),
        };
        Frame { version: Version::CURRENT, multicast: true, body }.to_bytes()
    }

    fn drop_msg(seqno: Option<i64>, times: Option<u32>) -> Rule {
        let pattern = Pattern {
            protocol: Some("NAKACK2".into()),
            kind: Some("MSG".into()),
            seqno,
            ..Pattern::default()
        };
        Rule::new(pattern, Action::Drop, times)
    }

    #[test]
    fn drop_removes_only_the_matching_message() {
        let verdict = drop_msg(Some(2), None).apply(Host(0), Host(1), &list(&[1, 2, 3]));
        assert_eq!(verdict, Verdict::Replace(list(&[1, 3])));
    }

    #[test]
    fn emptied_packet_is_dropped() {
        let verdict = drop_msg(None, None).apply(Host(0), Host(1), &list(&[1, 2]));
        assert_eq!(verdict, Verdict::Drop);
    }

    #[test]
    fn rule_expires_after_its_count() {
        let mut rule = drop_msg(None, Some(1));
        assert_eq!(rule.apply(Host(0), Host(1), &list(&[1, 2])), Verdict::Replace(list(&[2])));
        assert!(rule.is_exhausted());
        assert_eq!(rule.apply(Host(0), Host(1), &list(&[3])), Verdict::Pass);
    }

    #[test]
    fn rule_applies_to_one_direction_only() {
        let pattern = Pattern { from: Some(Host(0)), to: Some(Host(1)), ..Pattern::default() };
        let mut rule = Rule::new(pattern, Action::Drop, None);
        assert_eq!(rule.apply(Host(1), Host(0), &list(&[1])), Verdict::Pass);
        assert_eq!(rule.apply(Host(0), Host(1), &list(&[1])), Verdict::Drop);
    }
}
