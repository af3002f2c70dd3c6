//! Reports the view changes for which no protocol makes the surviving members agree on a sender's
//! last multicasts (decision 089).
//!
//! The report depends only on the two views and the stack. It is conservative: the members do not
//! compare their deliveries, so it does not mean that a message was lost.

use super::synchrony::is_synchronous;
use crate::types::capabilities;
use crate::{AppEvent, Cx, Query, Trace, Uuid, View};
use alloc::vec::Vec;

/// Raises `FlushIncomplete` if the change from `previous` to `view` leaves a tail unrepaired.
pub(super) fn report_unrepaired_tails(previous: &View, view: &View, cx: &mut Cx<'_>) {
    let ordered = cx.ask_above(|reply| Query::Sequencer(reply)).is_some();
    let of = unrepaired_senders(previous, view, cx.local(), ordered);
    if !of.is_empty() {
        cx.trace(|| Trace::FlushIncomplete { of: of.clone() });
        cx.notify_app(AppEvent::FlushIncomplete { of });
    }
}

/// Returns the senders whose last multicasts may differ between `local` and another survivor.
fn unrepaired_senders(previous: &View, view: &View, local: Uuid, ordered: bool) -> Vec<Uuid> {
    let repairs = capabilities::repairs_tails(local);
    // Ordered messages travel in the sequencer's stream, so repairing the stream of their author
    // is not enough (decision 042).
    let agrees = if ordered { is_synchronous(view) } else { repairs };
    if agrees || !capabilities::is_rgroups(local) {
        return Vec::new();
    }
    let is_sole_survivor = !previous.members.iter().any(|m| *m != local && view.contains(*m));
    if is_sole_survivor {
        return Vec::new();
    }
    let mut senders = previous.without(view);
    if ordered && !repairs && merge_ends_ordered_stream(previous, view, local) {
        senders.push(previous.coordinator());
    }
    senders
}

/// Returns whether `view` is a merge after which this subgroup no longer delivers the stream of its
/// sequencer, because the sequencer is replaced or comes from another subgroup.
fn merge_ends_ordered_stream(previous: &View, view: &View, local: Uuid) -> bool {
    let sequencer = previous.coordinator();
    let in_same_partition = |m: Uuid| view.contains(m) && view.from_same_view(local, m);
    view.is_merge()
        && view.contains(sequencer)
        && (view.coordinator() != sequencer || !in_same_partition(sequencer))
        && capabilities::is_rgroups(sequencer)
        && previous.members.iter().any(|m| *m != local && in_same_partition(*m))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;
    use crate::types::capabilities::{TAIL_REPAIR, VIEW_SYNCHRONY};

    fn members(flags: u32) -> [Uuid; 3] {
        [1, 2, 3].map(|n| capabilities::tagged(n << 32, n, flags))
    }

    /// Returns the senders that the first member reports.
    fn reported(previous: &[Uuid], next: &[Uuid], ordered: bool) -> Vec<Uuid> {
        let local = previous[0];
        let previous = View::new(1, local, previous.to_vec());
        unrepaired_senders(&previous, &View::new(2, local, next.to_vec()), local, ordered)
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
