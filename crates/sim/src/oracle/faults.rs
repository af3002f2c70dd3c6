//! Records when each fault was active.
//!
//! A [time bound](super::time_bounds) applies to periods without faults, and restarts after each
//! fault that interrupts it.
//!
//! An `EventKind::Network` entry that names an incarnation records a reset of that process's
//! connections.

use super::{Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use crate::network::Host;
use rgroups_core::{Duration, Time};
use std::cell::OnceCell;
use std::ops::Range;

/// The period in which a fault was active. An instantaneous fault has `from == to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FaultSpan {
    pub(crate) from: Time,
    pub(crate) to: Time,
    /// The affected incarnation, or `None` for a network fault.
    pub(crate) of: Option<Incarnation>,
    pub(crate) kind: FaultKind,
}

/// Kinds of [`FaultSpan`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// The process was killed.
    Crash,
    /// The process was paused.
    Paused,
    /// The event-loop iterations of the process were delayed.
    Slow,
    /// The connections of the process were reset.
    Reset,
    /// The proxy of the process was down, so that it had no connections.
    ProxyDown,
    /// Some nodes could not reach others.
    Partitioned,
    /// IP multicast reached no other host.
    MulticastDown,
    /// New connections carried no data for a while.
    SlowHandshakes,
}

/// All faults of a run.
#[derive(Debug, Default)]
pub(crate) struct Faults {
    spans: Vec<FaultSpan>,
    link_outages: OnceCell<Vec<LinkOutage>>,
}

/// An outage of a network link as (start, end, source host, destination host).
pub(super) type LinkOutage = (Time, Time, Host, Host);

fn link_outages(h: &History) -> Vec<LinkOutage> {
    let changes = h.entries.faults().filter_map(|entry| match &entry.event {
        EventKind::Partitioned(links) => Some((entry.at, links)),
        _ => None,
    });
    let mut changes = changes.peekable();
    let mut link_outages = Vec::new();
    while let Some((from, links)) = changes.next() {
        let to = changes.peek().map_or(Time(u64::MAX), |(at, _)| *at);
        // Each change lists all links that are down, and thousands of changes can share an instant.
        if from < to {
            link_outages.extend(links.iter().map(|(a, b)| (from, to, *a, *b)));
        }
    }
    link_outages
}

impl Faults {
    /// Collects the faults of a history. A fault that never ends lasts until `Time(u64::MAX)`.
    pub(crate) fn of(h: &History) -> Self {
        let mut faults = Self::default();
        for f in h.entries.faults() {
            let (kind, begins) = match &f.event {
                EventKind::Died { .. } => (FaultKind::Crash, true),
                EventKind::Paused(on) => (FaultKind::Paused, *on),
                EventKind::Slowed(by) => (FaultKind::Slow, !by.is_zero()),
                EventKind::Partitioned(cut) => (FaultKind::Partitioned, !cut.is_empty()),
                EventKind::MulticastDown(is_down) => (FaultKind::MulticastDown, *is_down),
                EventKind::HandshakeTime(time) => (FaultKind::SlowHandshakes, !time.is_zero()),
                EventKind::Network(_) if f.incarnation.is_some() => (FaultKind::Reset, true),
                EventKind::ProxyDown(host, is_down) => {
                    for process in
                        h.all_incarnations().filter(|i| h.incarnations[i.0].host == *host)
                    {
                        faults.switch(Some(process), FaultKind::ProxyDown, *is_down, f.at);
                    }
                    continue;
                }
                _ => continue,
            };
            match kind {
                // A crash ends any pause or slowdown of the process.
                FaultKind::Crash => {
                    faults.end(f.incarnation, FaultKind::Paused, f.at);
                    faults.end(f.incarnation, FaultKind::Slow, f.at);
                    faults.add_instant(f.at, f.incarnation, kind);
                }
                FaultKind::Reset => faults.add_instant(f.at, f.incarnation, kind),
                _ => faults.switch(f.incarnation, kind, begins, f.at),
            }
        }
        faults
    }

    /// Begins or ends a fault. A change, such as that of a partition, counts as a new fault.
    fn switch(&mut self, of: Option<Incarnation>, kind: FaultKind, begins: bool, at: Time) {
        self.end(of, kind, at);
        if begins {
            self.spans.push(FaultSpan { from: at, to: Time(u64::MAX), of, kind });
        }
    }

    fn add_instant(&mut self, at: Time, of: Option<Incarnation>, kind: FaultKind) {
        self.spans.push(FaultSpan { from: at, to: at, of, kind });
    }

    fn end(&mut self, of: Option<Incarnation>, kind: FaultKind, at: Time) {
        let open = |s: &&mut FaultSpan| s.of == of && s.kind == kind && s.to == Time(u64::MAX);
        if let Some(span) = self.spans.iter_mut().find(open) {
            span.to = at;
        }
    }

    /// Returns the link outages of `h`. Few oracles need them, so they are collected on first use.
    pub(super) fn link_outages(&self, h: &History) -> &[LinkOutage] {
        self.link_outages.get_or_init(|| link_outages(h))
    }

    /// Returns all faults, ordered by start time.
    pub(crate) fn spans(&self) -> &[FaultSpan] {
        &self.spans
    }

    /// Returns whether no fault is active at any time from `from` to `to`, inclusive.
    pub(crate) fn none_in(&self, from: Time, to: Time) -> bool {
        self.spans.iter().all(|s| s.to < from || s.from > to)
    }

    /// Returns the deadline of an activity that starts at `from` and takes at most `allowed`
    /// without faults.
    ///
    /// Each intervening fault restarts the period, unless it affects the incarnation `except`.
    pub(crate) fn deadline(
        &self,
        from: Time,
        except: Option<Incarnation>,
        allowed: Duration,
    ) -> Time {
        let mut deadline = from + allowed;
        // Spans are ordered by start but not by end, so iterate to a fixed point.
        loop {
            let disturbing = self
                .spans
                .iter()
                .filter(|s| except.is_none() || s.of != except)
                .filter(|s| s.from <= deadline && s.to >= from);
            let later = disturbing.map(|s| s.to + allowed).max().unwrap_or(deadline);
            if later <= deadline {
                return deadline;
            }
            deadline = later;
        }
    }

    /// Returns the latest time at which `of` may end an operation that started at `began` with the
    /// timeout `within`.
    ///
    /// The result allows for clock drift and delayed event-loop iterations, and for pauses, during
    /// which the process cannot notice that the timeout has expired.
    pub(crate) fn latest_allowed_end(
        &self,
        h: &History,
        of: Incarnation,
        began: Time,
        within: Duration,
    ) -> Time {
        let tolerance = timing_tolerance(within) + max_processing_delay(h, of) * 2;
        let mut latest_allowed_end = began + within + tolerance;
        for s in self.spans.iter().filter(|s| s.kind == FaultKind::Paused && s.of == Some(of)) {
            // An operation that is submitted during a pause begins when the process resumes.
            if s.from <= began + max_processing_delay(h, of) && s.to >= began {
                latest_allowed_end = latest_allowed_end.max(s.to + within + tolerance);
            }
            if s.from <= latest_allowed_end && s.to >= began {
                latest_allowed_end = latest_allowed_end.max(if s.to == Time(u64::MAX) {
                    s.to
                } else {
                    s.to + tolerance
                });
            }
        }
        latest_allowed_end
    }

    /// Returns whether an operation that ran `during` this period violates its timeout. A process
    /// that was paused must end the operation as soon as it resumes.
    pub(crate) fn is_late(
        &self,
        h: &History,
        invariant: Invariant,
        of: Incarnation,
        during: Range<Time>,
        within: Duration,
    ) -> bool {
        let on_time = during.end <= during.start + within + timing_tolerance(within);
        let excused =
            !on_time && during.end <= self.latest_allowed_end(h, of, during.start, within);
        tally::violates(invariant, on_time, excused.then_some(Exemption::PausedProcess))
    }
}

/// Returns the timing tolerance for a period of length `of`: the maximum clock drift plus the
/// duration of an event-loop iteration.
pub(crate) fn timing_tolerance(of: Duration) -> Duration {
    of / 40 + Duration::from_millis(10)
}

/// Returns the longest delay that a slowdown fault added to each event-loop iteration on the host
/// of this incarnation. A slowdown applies to the host, so it also affects processes that start
/// there later.
pub(crate) fn max_processing_delay(h: &History, incarnation: Incarnation) -> Duration {
    let host = |process: Incarnation| h.incarnations[process.0].host;
    let slowed = h.entries.faults().filter_map(|f| match f.event {
        // The history entry has no incarnation if nothing was running on the host at that time.
        EventKind::Slowed(by)
            if f.incarnation.is_none_or(|process| host(process) == host(incarnation)) =>
        {
            Some(by)
        }
        _ => None,
    });
    slowed.max().unwrap_or_default()
}

/// Returns the index of the first history entry after `at`.
pub(crate) fn index_after(h: &History, at: Time) -> usize {
    h.entries.partition_point(|f| f.at <= at)
}

/// Returns whether the run lasted at least until `at`.
pub(crate) fn run_lasted_until(h: &History, at: Time) -> bool {
    h.entries.last().is_some_and(|f| f.at >= at)
}

/// Creates a violation whose text starts with the name of `member`.
pub(crate) fn member_violation(
    h: &History,
    invariant: Invariant,
    member: Incarnation,
    text: &str,
) -> Violation {
    Violation::new(invariant, format!("{} {text}", h.name(member)))
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;
    use crate::network::Host;

    const SECOND: Duration = Duration::from_secs(1);

    fn at(seconds: u64) -> Time {
        Time(seconds * 1_000_000_000)
    }

    #[test]
    fn period_is_fault_free_only_without_overlap() {
        let mut h = three_started_nodes();
        push_at(&mut h, at(10), Some(A), EventKind::Paused(true));
        push_at(&mut h, at(12), Some(A), EventKind::Paused(false));
        let faults = Faults::of(&h);
        assert!(faults.none_in(at(0), at(9)) && faults.none_in(at(13), at(20)));
        assert!(!faults.none_in(at(11), at(11)) && !faults.none_in(at(5), at(15)));
    }

    #[test]
    fn only_faults_before_a_deadline_extend_it() {
        let mut h = three_started_nodes();
        push_at(&mut h, at(10), Some(A), EventKind::Died { power_off: false });
        push_at(&mut h, at(11), None, EventKind::Partitioned([(Host(0), Host(1))].into()));
        push_at(&mut h, at(15), None, EventKind::Partitioned([].into()));
        push_at(&mut h, at(60), Some(B), EventKind::Died { power_off: false });
        let faults = Faults::of(&h);
        assert_eq!(faults.deadline(at(10), Some(A), SECOND * 4), at(19));
        assert_eq!(faults.deadline(at(20), None, SECOND * 4), at(24));
    }
}
