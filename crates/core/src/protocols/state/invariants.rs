//! The invariants of state transfer.

use super::fetch::Fetch;
use super::serve::RequestPhase;
use super::{FETCH, REQUEST_WAIT, STREAMS, StateTransfer};
use crate::Checker;

pub(super) fn check(layer: &StateTransfer, check: &mut Checker<'_>) {
    check.timer(matches!(layer.fetch, Fetch::Fetching(_)), FETCH, "the state request");
    // While a transfer is running, other requests may wait for its end instead of a timer.
    let open = &layer.serving.open;
    let all_wait = open.values().all(|phase| matches!(phase, RequestPhase::Waiting { .. }));
    check.timer(all_wait && !open.is_empty(), REQUEST_WAIT, "a delayed snapshot");
    for phase in open.values() {
        check.timer(matches!(phase, RequestPhase::Streaming(_)), STREAMS, "an outgoing stream");
    }
    if check.is_at_rest() {
        check.require(matches!(layer.fetch, Fetch::Idle), "no state is being fetched");
        check.only_members(layer.serving.open.keys(), "the requesters");
        check.only_members(layer.serving.attempts.keys(), "the past requesters");
        check.only_members(&layer.aborted_providers, "the aborted providers");
    }
}
