//! The invariants of the fragmentation protocols.

use super::Frag2;
use crate::Checker;

pub(super) fn check(layer: &Frag2, check: &mut Checker<'_>) {
    for id in layer.sending.keys().chain(layer.loopback_originals.keys()) {
        check.require(*id < layer.next_id, "the next message id is unused");
    }
    if check.is_at_rest() {
        check.empty(layer.sending.len(), "pending sends");
        check.empty(layer.loopback_originals.len(), "originals that await loopback");
        check.empty(layer.assembler.messages() as usize, "incomplete messages");
    }
}
