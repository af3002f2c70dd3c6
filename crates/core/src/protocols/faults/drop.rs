//! DROP: drops the messages of selected protocols.
//!
//! In JGroups the filters are set programmatically. Here they are protocol names, so that a
//! configuration file can set them too.

use crate::types::attributes::AttrValue;
use crate::wire::ProtId;
use crate::{Batch, Cx, DropReason, Flow, Message, Protocol, Spec, attributes};
use alloc::string::String;
use alloc::vec::Vec;

/// A set of protocols, written as comma-separated names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtocolNames(Vec<ProtId>);

impl ProtocolNames {
    /// Returns whether `m` has a header of any of these protocols.
    fn any(&self, m: &Message) -> bool {
        m.headers.by_owner().any(|(id, _)| self.0.contains(&id))
    }
}

impl AttrValue for ProtocolNames {
    const KIND: &'static str = "names of protocols with a header, such as GMS,NAKACK2";
    fn parse(text: &str) -> Option<Self> {
        let names = text.split(',').map(str::trim).filter(|n| !n.is_empty());
        names.map(ProtId::named).collect::<Option<Vec<_>>>().map(Self)
    }
    fn show(&self) -> String {
        let names = self.0.iter().map(|id| id.name().unwrap_or_default());
        names.collect::<Vec<_>>().join(",")
    }
}

attributes! {
    /// Drops messages that have a header of selected protocols, for tests (JGroups `DROP`).
    pub struct DropConfig for "DROP" {
        /// Protocols whose header causes a received message to be dropped. Default none.
        up: ProtocolNames = ProtocolNames::default(),
        /// Protocols whose header causes a sent message to be dropped. Default none.
        down: ProtocolNames = ProtocolNames::default(),
        /// Total number of messages to drop. Default 0 (unlimited).
        times: u32 = 0,
    }
}

/// The DROP layer, which drops the messages of selected protocols for tests.
#[derive(Debug)]
pub struct Drop {
    config: DropConfig,
    dropped: u64,
}

impl Drop {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: DropConfig) -> Self {
        Self { config, dropped: 0 }
    }

    /// Returns whether to drop `m`, and counts it if so.
    fn should_drop(&mut self, up: bool, m: &Message) -> bool {
        let names = if up { &self.config.up } else { &self.config.down };
        let limit = u64::from(self.config.times);
        let hit = names.any(m) && (limit == 0 || self.dropped < limit);
        self.dropped += u64::from(hit);
        hit
    }
}

impl Protocol for Drop {
    fn spec(&self) -> Spec {
        super::spec("DROP")
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if !self.should_drop(false, msg) {
            return Flow::Pass;
        }
        // As with loss in the network, the send itself succeeds.
        cx.resolve_if_awaited(msg.token.take(), Ok(()));
        *msg = Message::default();
        Flow::Stop
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        if src == cx.local() {
            return;
        }
        batch.retain(|m| {
            let hit = self.should_drop(true, m);
            if hit {
                cx.drop_from_peer(DropReason::Injected, Some(src));
            }
            !hit
        });
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("dropped", self.dropped);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::TestStack;
    use crate::wire::header::{RsvpHeader, RsvpKind};
    use crate::wire::{Body, Header, Message as WireMessage};
    use alloc::boxed::Box;

    /// Returns a multicast with an RSVP header.
    fn marked() -> WireMessage {
        let header = RsvpHeader { kind: RsvpKind::Response, id: 1 };
        WireMessage::multicast(Body::bytes(&b"x"[..]))
            .with_header(ProtId::RSVP, Header::Rsvp(header))
    }

    fn plain() -> WireMessage {
        WireMessage::multicast(Body::bytes(&b"y"[..]))
    }

    #[test]
    fn drops_selected_protocols_up_to_the_limit() {
        let names = ProtocolNames::parse("rsvp, GMS").expect("known protocol names");
        assert_eq!(names.show(), "RSVP,GMS");
        let config = DropConfig { up: names.clone(), down: names, times: 3 };
        let mut s = TestStack::new(1, [Box::new(Drop::new(config)) as Box<dyn Protocol>].into());
        s.arrive_all(2, [marked(), plain(), marked()]);
        assert_eq!(s.delivered().len(), 1);
        s.send(marked(), Some(crate::OpId(1)));
        assert_eq!((s.sent().len(), s.stack.tokens_outstanding()), (0, 0));
        s.send(marked(), None);
        assert_eq!(s.sent().len(), 1, "three were dropped already");
    }

    #[test]
    fn unknown_protocol_name_is_refused() {
        assert_eq!(ProtocolNames::parse("GMS,NOBODY"), None);
    }
}
