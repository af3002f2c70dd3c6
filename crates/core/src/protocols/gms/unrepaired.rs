//! Reports the view changes for which no protocol makes the surviving members agree on a sender's
//! last multicasts (docs/internals/reliability.md).
//!
//! The report depends only on the two views and the stack. It is conservative: the members do not
//! compare their deliveries, so it does not mean that a message was lost.

use super::synchrony::is_synchronous;
use crate::types::capabilities;
use crate::{AppEvent, Cx, Mark, Query, Trace, Uuid, ViewChange};
use alloc::vec::Vec;

/// Raises `FlushIncomplete` if the change to `view` leaves a tail unrepaired.
pub(super) fn report_unrepaired_tails(view: &ViewChange, cx: &mut Cx<'_>) {
    let ordered = cx.ask_above(|reply| Query::Sequencer(reply)).is_some();
    let of = unrepaired_senders(view, cx.local(), ordered);
    if !of.is_empty() {
        cx.mark_if(Mark::ReplacedSequencerReported, || of.iter().any(|m| view.keeps(*m)));
        cx.mark_if(Mark::ReunitedSequencerReported, || of.iter().any(|m| view.reunites(*m)));
        cx.trace(|| Trace::FlushIncomplete { of: of.clone() });
        cx.notify_app(AppEvent::FlushIncomplete { of });
    }
}

/// Returns the senders whose last multicasts may differ between `local` and another survivor.
fn unrepaired_senders(view: &ViewChange, local: Uuid, ordered: bool) -> Vec<Uuid> {
    let Some(previous) = &view.previous else { return Vec::new() };
    let repairs = capabilities::repairs_tails(local);
    // Ordered messages travel in the sequencer's stream, so repairing the stream of their author
    // is not enough.
    let agrees = if ordered { is_synchronous(view) } else { repairs };
    if agrees || !capabilities::is_rgroups(local) {
        return Vec::new();
    }
    let is_sole_survivor = !previous.members.iter().any(|m| *m != local && view.contains(*m));
    if is_sole_survivor {
        return Vec::new();
    }
    let mut senders = previous.without(view);
    // A merge also ends the stream of a sequencer that it replaces or brings from another subgroup.
    let sequencer = previous.coordinator();
    let ends_term = view.reunites(sequencer) || view.rank(sequencer).is_some_and(|rank| rank > 0);
    let has_peer = previous.members.iter().any(|m| *m != local && view.keeps(*m));
    if ordered && !repairs && ends_term && has_peer && capabilities::is_rgroups(sequencer) {
        senders.push(sequencer);
    }
    senders
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::View;
    use crate::testing::test_stack::id;
    use crate::types::capabilities::{TAIL_REPAIR, VIEW_SYNCHRONY};

    fn members(flags: u32) -> [Uuid; 3] {
        [1, 2, 3].map(|n| capabilities::tagged(n << 32, n, flags))
    }

    /// Returns the senders that the first member reports.
    fn reported(previous: &[Uuid], next: &[Uuid], ordered: bool) -> Vec<Uuid> {
        let local = previous[0];
        let previous = View::new(1, local, previous.to_vec());
        let next = View::new(2, local, next.to_vec());
        unrepaired_senders(
            &ViewChange::new(Some(previous.into()), next.into(), local),
            local,
            ordered,
        )
    }

    #[test]
    fn without_tail_repair_a_removal_is_reported_if_another_member_survives() {
        let [a, b, c] = members(0);
        assert_eq!(reported(&[a, b, c], &[a, b], false), [c]);
        assert_eq!(reported(&[a, b, c], &[a], false), []);
        assert_eq!(reported(&[a, b], &[a, b, c], false), []);
    }

    #[test]
    fn with_tail_repair_only_total_order_with_a_jgroups_survivor_is_reported() {
        let [a, b, c] = members(TAIL_REPAIR | VIEW_SYNCHRONY);
        let java = id(9);
        assert_eq!(reported(&[a, b, c], &[a, b], true), []);
        assert_eq!(reported(&[a, java, c], &[a, java], false), []);
        assert_eq!(reported(&[a, java, c], &[a, java], true), [c]);
    }
}
