//! Checks locks, counters and maps.
//!
//! Every check decides every history: none searches for an order, so none can time out.
//!
//! An operation is *uncertain* if it failed but may have been applied, or never completed.

mod counter;
mod locks;
mod map;
mod state_loss;
#[cfg(test)]
mod tests;

use super::{Report, Rule};
use crate::blackbox::history::{History, MemberLog, Operation};
use crate::blackbox::record::{Request, Response, Time};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;

/// The number of operations of each kind that must succeed per round of faults.
const MIN_SUCCESSES_PER_ROUND: usize = 25;

/// An operation, with the context that a report needs to describe it.
#[derive(Clone, Copy)]
struct Logged<'a> {
    history: &'a History,
    member: &'a MemberLog,
    operation: &'a Operation,
}

pub(super) fn check(history: &History, report: &mut Report) {
    let mut all = Vec::new();
    for member in &history.members {
        let operations = member.coordination.operations.values();
        all.extend(operations.map(|operation| Logged { history, member, operation }));
    }
    state_loss::check(history, &all, report);
    let lock = |op: &Operation| match op.request {
        Request::Lock { lock } => Some(lock),
        _ => None,
    };
    group_by(&all, lock).for_each(|operations| locks::check(&operations, report));
    let counter = |op: &Operation| {
        matches!(op.request, Request::Increment | Request::ReadCounter).then_some(())
    };
    group_by(&all, counter).for_each(|operations| counter::check(&operations, report));
    group_by(&all, |op| op.request.key()).for_each(|operations| map::check(&operations, report));
    check_progress(history, &all, report);
}

fn check_progress(history: &History, all: &[Logged<'_>], report: &mut Report) {
    let required = MIN_SUCCESSES_PER_ROUND * history.scenario.rounds as usize;
    let mut require = |kind: &str, is_success: fn(&Operation) -> bool| {
        let count = all.iter().filter(|op| is_success(op)).count();
        report.expect(Rule::Progress, count >= required, || {
            format!("only {count} {kind} succeeded, but {required} are required")
        });
    };
    require("lock acquisitions", |op| op.hold.is_some());
    require("increments", |op| {
        matches!((op.request, op.response), (Request::Increment, Response::Counter(_)))
    });
    require("map reads", |op| matches!(op.response, Response::Read(_)));
    require("map writes", |op| matches!(op.response, Response::Written { .. }));
}

/// Splits the operations by the object that they access, and omits those without one.
fn group_by<'a, K: Ord>(
    all: &[Logged<'a>],
    object: impl Fn(&Operation) -> Option<K>,
) -> impl Iterator<Item = Vec<Logged<'a>>> {
    let mut groups: BTreeMap<K, Vec<Logged<'a>>> = BTreeMap::new();
    for op in all {
        if let Some(object) = object(op) {
            groups.entry(object).or_default().push(*op);
        }
    }
    groups.into_values()
}

/// Requires that no operation has a lower rank than one that ended before it began.
fn check_real_time_order<R: Ord>(
    rule: Rule,
    mut ranked: Vec<(R, Logged<'_>)>,
    report: &mut Report,
) {
    // Among equal ranks, an operation is thus never visited before one that ended before it began.
    ranked.sort_by(|(a, x), (b, y)| (a, x.start).cmp(&(b, y.start)));
    let mut latest: Option<Logged<'_>> = None;
    for (_, op) in ranked {
        if let Some(latest) = latest {
            report.expect(rule, op.end >= latest.start, || {
                format!("{latest} took effect before {op}, which had already ended")
            });
        }
        latest = latest.filter(|latest| latest.start >= op.start).or(Some(op));
    }
}

impl Deref for Logged<'_> {
    type Target = Operation;

    fn deref(&self) -> &Operation {
        self.operation
    }
}

impl fmt::Display for Logged<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Operation { id, request, response, start, end, .. } = self.operation;
        let start = self.history.seconds(*start);
        write!(f, "{}@{id} ({request:?}: {response:?}; {start:.3}..", self.member.name)?;
        if *end != Time::MAX {
            write!(f, "{:.3}", self.history.seconds(*end))?;
        }
        f.write_str(" s)")
    }
}
