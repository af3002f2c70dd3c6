//! Builds the messages of [tail repair](super), and validates received ones.

use crate::protocols::reliable::window::MAX_AHEAD;
use crate::wire::envelope::ranges::is_after;
use crate::wire::envelope::repair::{Commit, DeliverySet, Report, SenderState, WindowSummary};
use crate::wire::{Extension, Message};
use crate::{Uuid, ViewId};

/// Builds a report to `to` for the pending view `view`.
pub(super) fn report(to: Uuid, view: ViewId, report: &Report) -> Message {
    Message::of_extension(to, Extension::RepairReport(view.into(), report.clone().into()))
}

/// Builds a message that carries a decision to `to`.
pub(super) fn commit(to: Uuid, view: ViewId, commit: &Commit) -> Message {
    Message::of_extension(to, Extension::RepairCommit(view.into(), commit.clone().into()))
}

/// Returns whether `extension` belongs to tail repair and its numbers are plausible. The bounds
/// limit the work that a peer can cause.
pub(super) fn is_valid(extension: &Extension) -> bool {
    let is_view_number = |id: u64| i64::try_from(id).is_ok();
    match extension {
        Extension::RepairReport(view, report) => {
            is_view_number(view.id)
                && report.windows.iter().all(is_valid_window)
                && report.own.as_ref().is_none_or(is_valid_sender)
        }
        Extension::RepairCommit(view, commit) => {
            is_view_number(view.id)
                && commit.delivery_sets.iter().all(|(_, set)| is_valid_delivery_set(set))
        }
        Extension::MergeBoundary { view, last, .. } => is_view_number(view.id) && *last >= 0,
        _ => false,
    }
}

fn is_valid_window(window: &WindowSummary) -> bool {
    let WindowSummary { low, delivered, received, .. } = *window;
    !is_after(low, delivered)
        && (0..=MAX_AHEAD).contains(&received.wrapping_sub(delivered))
        && window.missing.is_within(delivered, received)
        && window.ahead.is_within(delivered, received)
        && window.delivery_set.as_ref().is_none_or(is_valid_delivery_set)
}

fn is_valid_delivery_set(set: &DeliverySet) -> bool {
    set.ahead.is_within(set.upto, set.upto.wrapping_add(2 * MAX_AHEAD))
}

fn is_valid_sender(sender: &SenderState) -> bool {
    sender.survivor_ranks.is_within(-1, i64::from(u16::MAX))
}
