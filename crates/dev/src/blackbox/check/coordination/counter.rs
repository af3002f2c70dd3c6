//! Checks that the counter is linearizable.
//!
//! The counter starts at 0 and is only incremented, so the results determine the order of the
//! operations. A value that no increment returned must stem from an [uncertain](super) increment.

use super::{Logged, Report, Rule, check_real_time_order};
use crate::blackbox::record::{Request, Response, Time};

pub(super) fn check(operations: &[Logged<'_>], report: &mut Report) {
    let mut uncertain: Vec<Time> = Vec::new();
    let mut ranked = Vec::new();
    for op in operations {
        match (op.request, op.response) {
            (Request::Increment, Response::MaybeApplied) => uncertain.push(op.start),
            // The reads of a value follow the increment that produced it.
            (request, Response::Counter(value)) => {
                ranked.push(((value, request == Request::ReadCounter), *op));
            }
            _ => {}
        }
    }
    uncertain.sort_unstable();
    ranked.sort_by_key(|(rank, _)| *rank);

    let (mut increments, mut last_increment) = (0, 0);
    for &((value, is_read), op) in &ranked {
        if !is_read {
            report.expect(Rule::Counter, value > last_increment, || {
                format!("{op} returned a value that the counter already had")
            });
            (increments, last_increment) = (increments + 1, value);
        }
        let possible = increments + uncertain.partition_point(|start| *start <= op.end) as i64;
        report.expect(Rule::Counter, (0..=possible).contains(&value), || {
            format!("at most {possible} increments can have been applied up to {op}")
        });
    }
    check_real_time_order(Rule::Counter, ranked, report);
}
