//! The invariants of NAKACK2 and NAKACK4.

use super::ReliableMulticast;
use crate::Checker;
use crate::protocols::reliable::retransmit::TICK;

pub(super) fn check(layer: &ReliableMulticast, check: &mut Checker<'_>) {
    layer.send_state.check_invariants(check);
    layer.schedule.check_invariants(check);
    layer.receipts.check_invariants(check);
    layer.repair.check_invariants(check);
    if let Some(acks) = &layer.acks {
        acks.check_invariants(check);
    }
    for sender in layer.senders.values() {
        sender.window.check_invariants(check);
        sender.ack_tracker.check_invariants(check);
        check.timer(!sender.window.gaps.is_empty(), TICK, "missing multicasts");
    }
    if check.is_at_rest() {
        check.only_members(layer.senders.keys(), "the senders");
        check.only_members(layer.stable_received.keys(), "the stability results");
        check.only_members(layer.merged_at.keys(), "the merge positions");
        layer.partly_sent.check_invariants(check);
        check.total(layer.senders.len() + 1, check.group().members().len(), "windows");
    }
}
