//! Checks mutual exclusion and the fencing tokens of one lock.
//!
//! A member counts as the holder from the grant until the release, or until the end of the last
//! period that the guard's `valid_for` promised. A killed or paused member therefore holds the lock
//! to that end.

use super::{Logged, Report, Rule, check_real_time_order};
use crate::blackbox::record::Response;
use std::collections::BTreeMap;

pub(super) fn check(operations: &[Logged<'_>], report: &mut Report) {
    let (mut grants, mut holds, mut by_token) = (Vec::new(), Vec::new(), BTreeMap::new());
    for op in operations {
        let Response::Granted { token } = op.response else { continue };
        grants.push((token, *op));
        holds.extend(op.hold.clone().map(|hold| (hold, token, *op)));
        if let Some(other) = by_token.insert(token, *op) {
            report.expect(Rule::FencingToken, false, || format!("{op} has the token of {other}"));
        }
    }
    // This also covers grants that were lost before the application could use them.
    check_real_time_order(Rule::FencingToken, grants, report);

    // If any two holds overlap, so do two that are adjacent in this order.
    holds.sort_by_key(|(hold, ..)| hold.start);
    for ((first_hold, first_token, first), (hold, token, op)) in
        holds.iter().zip(holds.iter().skip(1))
    {
        report.expect(Rule::MutualExclusion, first_hold.end <= hold.start, || {
            let [until, from] = [first_hold.end, hold.start].map(|time| op.history.seconds(time));
            format!("{first} held the lock until {until:.3} s, but {op} from {from:.3} s")
        });
        report.expect(Rule::FencingToken, first_token < token, || {
            format!("{op} held the lock after {first}, but its token is not higher")
        });
    }
}
