//! Checks shared by the oracles for counters and maps: timeouts and availability.

use super::faults::Faults;
use super::{Invariant, tally};
use crate::connections::Incarnation;
use crate::history::{History, Phase};
use rgroups_core::{Duration, Time};

/// Checks the timeouts of operations.
pub(super) struct Timeouts<'a> {
    history: &'a History,
    faults: Faults,
    run_end: Time,
}

impl<'a> Timeouts<'a> {
    pub(super) fn of(history: &'a History) -> Self {
        let run_end = history.entries.last().map_or(Time::ZERO, |f| f.at);
        Self { history, faults: Faults::of(history), run_end }
    }

    /// Returns whether an operation outlasted its timeout while its process was running.
    pub(super) fn is_late(
        &self,
        invariant: Invariant,
        by: Incarnation,
        (begun, ended): (Time, Option<Time>),
        within: Duration,
    ) -> bool {
        let h = self.history;
        let ended = ended.unwrap_or_else(|| h.end_of(by).map_or(self.run_end, |i| h.entries[i].at));
        self.faults.is_late(h, invariant, by, begun..ended, within)
    }
}

/// Checks that operations succeed once the group has converged.
pub(super) struct Availability {
    /// The time of convergence, if the run reached it.
    since: Option<Time>,
}

impl Availability {
    pub(super) fn of(h: &History) -> Self {
        let since = h.phase(Phase::Converged).map(|i| h.entries[i].at);
        Self { since }
    }

    /// Returns whether the outcome of an operation that began at `begun` is a violation.
    pub(super) fn violates(&self, invariant: Invariant, begun: Time, succeeded: bool) -> bool {
        self.since.is_some_and(|at| begun >= at) && tally::violates(invariant, succeeded, None)
    }
}
