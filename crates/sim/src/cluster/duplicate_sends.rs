//! Checks that a message with `NO_RELIABILITY` is sent at most once per destination.
//!
//! Every simulated payload embeds its `MessageId`, so the check finds messages by scanning the
//! bytes of a packet.

use crate::history::MessageId;
use crate::payload;
use rgroups_core::stack::net::ConnId;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The route on which a packet is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Route {
    /// A datagram to this address, or a multicast datagram.
    Datagram(Option<SocketAddr>),
    /// A connection of the sender.
    Connection(ConnId),
}

/// The unreliable messages, and the routes on which each has been sent.
#[derive(Debug, Default)]
pub(super) struct DuplicateSendDetector {
    expected: BTreeSet<MessageId>,
    sent: BTreeSet<(MessageId, Route)>,
}

impl DuplicateSendDetector {
    /// Registers a message as unreliable.
    pub(super) fn expect(&mut self, m: MessageId) {
        self.expected.insert(m);
    }

    /// Records a sent packet. Returns its unreliable messages that were already sent on this route.
    pub(super) fn record_sent(&mut self, route: Route, packet: &[u8]) -> Vec<MessageId> {
        if self.expected.is_empty() {
            return Vec::new();
        }
        let unreliable = payload::find_message_ids(packet).filter(|m| self.expected.contains(m));
        unreliable.filter(|m| !self.sent.insert((*m, route))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_repeat_on_the_same_route_is_reported() {
        let mut copies = DuplicateSendDetector::default();
        copies.expect(MessageId(1));
        let mut packet = b"headers".to_vec();
        packet.extend(payload::make(MessageId(0), 20));
        packet.extend(payload::make(MessageId(1), 20));
        let (one, other) = (Route::Datagram(None), Route::Connection(ConnId(1)));
        assert!(copies.record_sent(one, &packet).is_empty());
        assert!(copies.record_sent(other, &packet).is_empty());
        assert_eq!(copies.record_sent(one, &packet), [MessageId(1)]);
    }
}
