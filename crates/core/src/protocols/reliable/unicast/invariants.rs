//! The invariants of UNICAST3 and UNICAST4.

use super::{ConnectionState, REAP, ReliableUnicast};
use crate::Checker;
use crate::protocols::reliable::retransmit::TICK;

pub(super) fn check(layer: &ReliableUnicast, check: &mut Checker<'_>) {
    check.view(layer.view.as_deref());
    layer.schedule.check_invariants(check);
    layer.early_messages.check_invariants(check);
    check.timer(layer.reaping, REAP, "closing connections");
    if let Some(backpressure) = &layer.backpressure {
        backpressure.backlog.check_invariants(check);
    }
    for connection in layer.sends.values() {
        connection.window.check_invariants(check);
        connection.partly_sent.check_invariants(check);
        check.timer(
            connection.window.messages() > 0 && matches!(connection.state, ConnectionState::Open),
            TICK,
            "unacknowledged unicasts",
        );
    }
    for connection in layer.receives.values() {
        connection.window.check_invariants(check);
        connection.ack_tracker.check_invariants(check);
    }
    if check.is_at_rest() {
        let group = check.group();
        let has_non_member =
            layer.sends.keys().chain(layer.receives.keys()).any(|peer| !group.is_member(*peer));
        check.timer(has_non_member, REAP, "connections of non-members");
    }
}
