//! Follows multicasts until flow control admits them.
//!
//! A send completes at its admission, and its multicast is addressed to the view of that moment. The
//! [ledger](super::ledger) must therefore learn of a multicast that has waited through a view change.

use super::Rsvp;
use crate::{Cx, Message, SendRefusal, SendToken};

/// The route of a multicast, and the number of the view in which it has passed this layer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Origin {
    route: u64,
    view: u64,
}

impl Origin {
    pub(super) fn new(route: u64, cx: &Cx<'_>) -> Self {
        Self { route, view: view_number(cx) }
    }
}

/// A multicast that requests no acknowledgement, and whose sender waits for its admission.
#[derive(Debug)]
pub(super) struct UnadmittedMulticast {
    origin: Origin,
    caller: SendToken,
}

fn view_number(cx: &Cx<'_>) -> u64 {
    cx.group().view.as_ref().map_or(0, |view| view.id.id)
}

impl Rsvp {
    /// Replaces the token of `msg` with one of this layer. Without a token, its send has completed.
    pub(super) fn follow_multicast(&mut self, msg: &mut Message, route: u64, cx: &mut Cx<'_>) {
        let Some(caller) = msg.token.take() else { return };
        let key = self.new_key();
        msg.token = Some(cx.own_token_for(key, caller.op()));
        self.unadmitted.insert(key, UnadmittedMulticast { origin: Origin::new(route, cx), caller });
    }

    /// Handles the admission or refusal of the multicast whose token has `key`.
    pub(super) fn end_admission(
        &mut self,
        key: u64,
        result: Result<(), SendRefusal>,
        cx: &mut Cx<'_>,
    ) {
        let Some(multicast) = self.unadmitted.remove(&key) else { return };
        if result.is_ok() {
            self.record_admission(multicast.origin, cx);
        }
        cx.resolve(multicast.caller, result);
    }

    pub(super) fn record_admission(&mut self, origin: Origin, cx: &Cx<'_>) {
        let view = view_number(cx);
        if view > origin.view {
            self.ledger.record_late_admission(origin.route, view);
        }
    }

    pub(super) fn refuse_unadmitted(&mut self, cx: &mut Cx<'_>) {
        for multicast in core::mem::take(&mut self.unadmitted).into_values() {
            cx.resolve(multicast.caller, Err(SendRefusal::Closed));
        }
    }
}
