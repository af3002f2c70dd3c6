//! Checks tail repair: the survivors of a view change have delivered the same tail, or raise
//! `FlushIncomplete`.
//!
//! Before they install the view, the survivors report which multicasts of the departed member they
//! have, and repair the differences from the copies that they keep. Members that use NAKACK4 keep
//! no copies, so they must raise the event for every removal.
//!
//! Three independent checks read the members' transitions between views:
//!
//! - `agreement` is the safety check: a tail was delivered by all survivors, or the application
//!   was notified.
//! - `false_alarms` checks that each notification had a cause. It accepts the situations that
//!   `failed_repair` lists, none of which can excuse an unreported loss.
//! - `differences` checks that each reported difference had one of those causes.

mod agreement;
mod differences;
mod failed_repair;
mod false_alarms;
mod run;
#[cfg(test)]
mod tests;
mod transition;

pub(super) use failed_repair::{MIN_REPORT_WAIT, was_unreachable};
pub(super) use transition::waited_since;

use super::{Conditions, Violation};
use crate::history::History;
use run::Run;

/// Runs the checks of safety and of false alarms, for a stack without total order.
#[must_use]
pub fn check(h: &History) -> Vec<Violation> {
    let run = Run::of(h, false);
    [agreement::check(&run), agreement::check_unrepaired(&run), false_alarms::check(&run)].concat()
}

/// Checks that the survivors delivered the same tails, or raised `FlushIncomplete`.
pub(crate) fn check_deliveries(h: &History, c: &Conditions) -> Vec<Violation> {
    agreement::check(&Run::of(h, c.ordered))
}

/// Checks that members without tail repair raised `FlushIncomplete`, and that no member raised it
/// or differed without cause. In `h`, each view must be at the history index at which the stack installed it,
/// not where the application saw it.
pub(crate) fn check_events(h: &History, c: &Conditions) -> Vec<Violation> {
    let run = Run::of(h, c.ordered);
    [agreement::check_unrepaired(&run), false_alarms::check(&run), differences::check(&run)]
        .concat()
}
