//! A layer that drops some topic messages after their reliable delivery.

use rgroups::protocol::{Batch, Cx, Interests, Protocol, ProtocolConfig, Spec, Traffic};
use rgroups_core::types::route::named_route;
use rgroups_core::wire::route::RouteKind;

const NAME: &str = "FILTER";
/// One of this many topic messages is dropped.
const PERIOD: u64 = 23;

#[derive(Debug, Default)]
pub(super) struct Filter {
    received: u64,
}

impl Filter {
    pub(super) fn config() -> ProtocolConfig {
        ProtocolConfig::custom(NAME, Self::default)
    }
}

impl Protocol for Filter {
    fn spec(&self) -> Spec {
        let interests = Interests { up: Traffic::Multicast, ..Interests::default() };
        Spec { interests, ..Spec::new(NAME) }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        cx.retain(batch, |message, _| {
            let kind = named_route(from, message).and_then(|key| RouteKind::of(&key));
            if kind != Some(RouteKind::Topic) {
                return true;
            }
            self.received += 1;
            !self.received.is_multiple_of(PERIOD)
        });
    }
}
