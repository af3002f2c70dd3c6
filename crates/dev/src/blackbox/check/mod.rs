//! Checks a [history](crate::blackbox::history) against `docs/reference/guarantees.md`.
//!
//! That document lists named limits: situations in which a guarantee does not apply. Each exemption
//! in the checker has a comment that describes the situation.

mod acknowledgements;
mod agreement;
pub(crate) mod confirmation;
mod coordination;
mod delivery;
mod report;
mod routes;
mod separation;
#[cfg(test)]
mod tests;
mod views;

use crate::blackbox::history::History;
use crate::blackbox::record::Send;
use crate::blackbox::scenario::Ordering;
pub(crate) use report::{Report, Rule};
use rgroups::Flags;

/// Applies every rule except [`Rule::Recovery`] to `history`.
pub(crate) fn check(history: &History) -> Report {
    let mut report = Report::default();
    views::check(history, &mut report);
    delivery::check(history, &mut report);
    acknowledgements::check(history, &mut report);
    agreement::check(history, &mut report);
    routes::check(history, &mut report);
    coordination::check(history, &mut report);
    report
}

/// Returns whether a surviving member still lacks a message that it is guaranteed to receive.
pub(crate) fn has_losses(history: &History) -> bool {
    let mut report = Report::default();
    for (sender, receiver) in history.pairs() {
        delivery::check_losses(history, sender, receiver, &mut report);
    }
    routes::check_losses(history, &mut report);
    report
        .violated()
        .iter()
        .any(|rule| matches!(rule, Rule::NoLoss | Rule::TopicLoss | Rule::OneWay))
}

/// Returns whether a message passes through the sequencer.
fn is_ordered(history: &History, send: &Send) -> bool {
    history.scenario.ordering == Ordering::Total
        && send.to.is_none()
        && !send.has(Flags::OOB | Flags::NO_TOTAL_ORDER | Flags::NO_RELIABILITY)
}
