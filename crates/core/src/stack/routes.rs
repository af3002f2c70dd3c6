//! Precomputed paths through the stack, so that a layer costs nothing for the inputs that its
//! [interests](crate::Interests) exclude.

use crate::Interests;
use alloc::boxed::Box;

/// One layer on a route.
#[derive(Clone, Copy)]
pub(super) struct Hop {
    pub(super) layer: usize,
    /// Whether the layer sees only the payload of a message.
    pub(super) payload_only: bool,
}

/// The layers that are interested in one hook, from top to bottom.
pub(super) struct Route {
    hops: Box<[Hop]>,
    /// For each stack position, the index of the first hop below it.
    starts: Box<[usize]>,
}

impl Route {
    fn new(
        layers: &[Interests],
        wants_message: impl Fn(&Interests) -> bool,
        payload: impl Fn(&Interests) -> bool,
    ) -> Route {
        let interested =
            layers.iter().enumerate().rev().filter(|(_, i)| wants_message(i) || payload(i));
        let hops: Box<[Hop]> =
            interested.map(|(layer, i)| Hop { layer, payload_only: !wants_message(i) }).collect();
        let starts = (0..=layers.len()).map(|from| hops.partition_point(|h| h.layer >= from));
        Route { starts: starts.collect(), hops }
    }

    /// Returns the interested layers below `from`.
    #[inline]
    pub(super) fn below(&self, from: usize) -> &[Hop] {
        &self.hops[self.starts[from]..]
    }
}

/// The routes of the hooks that run from top to bottom.
pub(super) struct Routes {
    pub(super) unicast: Route,
    pub(super) multicast: Route,
    pub(super) consumed: Route,
    pub(super) end_turn: Route,
}

impl Routes {
    /// Computes the routes for `layers`, given bottom first.
    pub(super) fn new(layers: &[Interests]) -> Routes {
        let down = |multicast| {
            Route::new(layers, |i| i.down.wants(multicast), |i| i.payloads.wants(multicast))
        };
        Routes {
            unicast: down(false),
            multicast: down(true),
            consumed: Route::new(layers, |i| i.consumed, |_| false),
            end_turn: Route::new(layers, |i| i.end_turn, |_| false),
        }
    }

    /// Returns the route of outgoing messages.
    #[inline]
    pub(super) fn down(&self, multicast: bool) -> &Route {
        if multicast { &self.multicast } else { &self.unicast }
    }
}
