//! The invariants of SEQUENCER.

use super::Sequencer;
use crate::Checker;

pub(super) fn check(layer: &Sequencer, check: &mut Checker<'_>) {
    check.view(layer.view.as_deref());
    let own = &layer.own_messages;
    check.require(own.waiting() <= own.len(), "unsent messages are retained");
    check.require(
        own.waiting() > 0 || own.waiting_bytes() == 0,
        "only unsent messages count as waiting",
    );
    if let Some(view) = &layer.view {
        let is_coordinator = view.coordinator() == check.group().local;
        check.require(
            is_coordinator || !layer.ordering.is_sequencer(),
            "only the coordinator orders messages",
        );
    }
    if check.is_at_rest() {
        check.empty(layer.own_messages.len(), "unordered own messages");
        check.empty(layer.uniform.len(), "messages that await uniform delivery");
        check.empty(layer.ordering.waiting(), "forwards to order");
        check.empty(layer.ordering.held(), "forwards that await a view");
        check.empty(layer.delivering.buffered_before_view(), "ordered messages that await a view");
        check.require(layer.in_flow_control.is_none(), "no message waits for credit");
    }
}
