//! The invariants of RSVP.

use super::{REMIND, Rsvp};
use crate::Checker;
use crate::TimerKey;

pub(super) fn check(layer: &Rsvp, check: &mut Checker<'_>) {
    check.timer(!layer.syncs.is_empty(), REMIND, "reminders");
    for (id, sync) in layer.syncs.iter() {
        check.require(*id <= layer.last_id, "the next send id is unused");
        check.timer(
            sync.token.is_some() && sync.until.is_some(),
            TimerKey(*id),
            "the deadline of a send",
        );
    }
    for id in &layer.with_short_id {
        check.require(layer.syncs.contains_key(id), "a 16-bit id belongs to a pending send");
    }
    layer.flushes.check_invariants(check);
    layer.acks.check_invariants(check);
    if check.is_at_rest() {
        check.empty(layer.syncs.len(), "synchronous sends");
        check.empty(layer.queued.len(), "queued copies");
        check.empty(layer.probes.len(), "probes");
        check.only_members(&layer.unreported_failures, "the unreported failures");
        layer.losses.check_invariants(check);
    }
}
