//! DISCARD: drops a random fraction of the messages in one or both directions.
//!
//! It is usually placed directly above the transport, where the reliable protocols repair the loss.
//! Loopback messages pass unless `excludes_self` is false.

use crate::{Batch, Cx, DropReason, Flow, Message, Protocol, Spec, attributes};

attributes! {
    /// Drops messages at random, for tests (JGroups `DISCARD`).
    pub struct DiscardConfig for "DISCARD" {
        /// Fraction of received messages to drop, from 0 to 1. Default 0.
        up: f64 = 0.0,
        /// Fraction of sent messages to drop, from 0 to 1. Default 0.
        down: f64 = 0.0,
        /// Whether to drop all messages in both directions. Default false.
        discard_all: bool = false,
        /// Whether received loopback messages are exempt from dropping. Default true.
        excludes_self: bool = true,
    }
}

/// The DISCARD layer, which drops messages at random for tests.
#[derive(Debug)]
pub struct Discard {
    config: DiscardConfig,
    dropped_up: u64,
    dropped_down: u64,
}

impl Discard {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: DiscardConfig) -> Self {
        Self { config, dropped_up: 0, dropped_down: 0 }
    }
}

impl Protocol for Discard {
    fn spec(&self) -> Spec {
        super::spec("DISCARD")
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let fraction = if self.config.discard_all { 1.0 } else { self.config.down };
        if fraction <= 0.0 || !cx.rng().chance(fraction) {
            return Flow::Pass;
        }
        self.dropped_down += 1;
        // As with loss in the network, the send itself succeeds.
        cx.resolve_if_awaited(msg.token.take(), Ok(()));
        *msg = Message::default();
        Flow::Stop
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let fraction = if self.config.discard_all { 1.0 } else { self.config.up };
        let own = batch.src == cx.local();
        if fraction <= 0.0 || (own && self.config.excludes_self) {
            return;
        }
        let (src, before) = (batch.src, batch.len());
        batch.retain(|_| !cx.rng().chance(fraction));
        for _ in batch.len()..before {
            self.dropped_up += 1;
            cx.drop_from_peer(DropReason::Injected, Some(src));
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("num_up_discarded", self.dropped_up);
        out("num_down_discarded", self.dropped_down);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::TestStack;
    use crate::wire::{Body, Message as WireMessage};
    use alloc::boxed::Box;

    fn member(config: DiscardConfig) -> TestStack {
        TestStack::new(1, [Box::new(Discard::new(config)) as Box<dyn Protocol>].into())
    }

    #[test]
    fn drops_about_the_configured_fraction() {
        let mut s = member(DiscardConfig { up: 0.3, ..DiscardConfig::default() });
        for _ in 0..1000 {
            s.arrive(2, WireMessage::multicast(Body::bytes(&b"x"[..])));
        }
        let n = s.delivered().len();
        assert!((620..780).contains(&n), "{n} of 1000 arrived");
    }

    #[test]
    fn loopback_messages_are_not_dropped() {
        let config = DiscardConfig { up: 1.0, ..DiscardConfig::default() };
        let mut s = member(config);
        s.send(WireMessage::multicast(Body::bytes(&b"x"[..])), None);
        s.arrive(2, WireMessage::multicast(Body::bytes(&b"y"[..])));
        assert_eq!(s.delivered().len(), 1);
    }

    #[test]
    fn dropped_message_resolves_its_token() {
        let mut s = member(DiscardConfig { discard_all: true, ..DiscardConfig::default() });
        s.send(WireMessage::multicast(Body::Empty), Some(crate::OpId(1)));
        assert_eq!(s.stack.tokens_outstanding(), 0);
        assert!(s.sent().is_empty());
    }
}
