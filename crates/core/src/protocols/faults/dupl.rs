//! DUPL: duplicates messages, like a network that delivers packets more than once.
//!
//! Only the original carries the send token.

use crate::{Batch, Cx, Flow, Message, Protocol, Spec, attributes};

attributes! {
    /// Duplicates messages, for tests (JGroups `DUPL`).
    pub struct DuplConfig for "DUPL" {
        /// Number of extra copies of each received message, at most 100. Default 1.
        incoming_copies: u32 = 1,
        /// Number of extra copies of each sent message, at most 100. Default 1.
        outgoing_copies: u32 = 1,
        /// Whether unicasts are duplicated. Default true.
        copy_unicast_msgs: bool = true,
        /// Whether multicasts are duplicated. Default true.
        copy_multicast_msgs: bool = true,
    }
}

/// Maximum number of extra copies per message.
const MAX_COPIES: u32 = 100;

/// The DUPL layer, which duplicates messages for tests.
#[derive(Debug)]
pub struct Dupl {
    config: DuplConfig,
    copies: u64,
}

impl Dupl {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: DuplConfig) -> Self {
        Self { config, copies: 0 }
    }

    fn copies(&self, multicast: bool, configured: u32) -> u32 {
        let wanted = match multicast {
            true => self.config.copy_multicast_msgs,
            false => self.config.copy_unicast_msgs,
        };
        if wanted { configured.min(MAX_COPIES) } else { 0 }
    }
}

impl Protocol for Dupl {
    fn spec(&self) -> Spec {
        super::spec("DUPL")
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        for _ in 0..self.copies(msg.is_multicast(), self.config.outgoing_copies) {
            self.copies += 1;
            cx.send_down(msg.clone());
        }
        Flow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        for _ in 0..self.copies(batch.multicast, self.config.incoming_copies) {
            self.copies += batch.len() as u64;
            cx.deliver_up(batch.clone());
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("copies", self.copies);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{TestStack, id};
    use crate::wire::{Body, Message as WireMessage};
    use alloc::boxed::Box;

    #[test]
    fn makes_the_configured_number_of_copies() {
        let config = DuplConfig {
            incoming_copies: 2,
            outgoing_copies: 3,
            copy_unicast_msgs: false,
            ..DuplConfig::default()
        };
        let mut s = TestStack::new(1, [Box::new(Dupl::new(config)) as Box<dyn Protocol>].into());
        s.arrive(2, WireMessage::multicast(Body::bytes(&b"x"[..])));
        assert_eq!(s.delivered().len(), 3);
        s.arrive(2, WireMessage::unicast(id(1), Body::bytes(&b"x"[..])));
        assert_eq!(s.delivered().len(), 1);
        s.send(WireMessage::multicast(Body::bytes(&b"y"[..])), Some(crate::OpId(1)));
        assert_eq!(s.sent().len(), 4);
        assert_eq!(s.stack.tokens_outstanding(), 0, "only the original has a token");
    }
}
