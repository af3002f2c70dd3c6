//! Checks that the state is lost only when the faults justify it, and never silently.
//!
//! A voter process counts as a replica of a generation once it has reported it as available, and so
//! has its state. With 2N − 1 voters, N of them have lost their memory when fewer than N replicas
//! are alive.

use super::{Logged, Report, Rule, check_real_time_order};
use crate::blackbox::history::{History, MemberLog};
use crate::blackbox::record::{Generation, Response, Time};
use crate::blackbox::scenario::{QUORUM, RECOVERY_TIMEOUT};
use std::collections::BTreeMap;
use std::ops::Range;

/// How much later than its installation a member may log a view, in microseconds.
const LOG_DELAY: Time = 1_000_000;

pub(super) fn check(history: &History, all: &[Logged<'_>], report: &mut Report) {
    let mut first_reports: BTreeMap<Generation, Time> = BTreeMap::new();
    for (generation, time) in history.members.iter().flat_map(|m| &m.coordination.reported) {
        let first = first_reports.entry(*generation).or_insert(*time);
        *first = (*first).min(*time);
    }
    let voters = || history.members.iter().filter(|member| member.votes);
    for ((old, since), (new, time)) in first_reports.iter().zip(first_reports.iter().skip(1)) {
        let is_replica =
            |m: &&MemberLog| m.coordination.available.get(old).is_some_and(|t| t < time);
        let replicas: Vec<&MemberLog> = voters().filter(is_replica).collect();
        let alive = replicas.iter().filter(|m| m.ended.is_none_or(|ended| ended > *time));
        let alive: Vec<&str> = alive.map(|m| m.name.as_str()).collect();
        let is_justified = alive.len() < QUORUM
            || voters().any(|voter| has_waited_for(history, voter, &replicas, *since..*time));
        report.expect(Rule::StateLoss, is_justified, || {
            let time = history.seconds(*time);
            format!("generation {new} began by {time:.3} s, although {alive:?} had the state")
        });
    }

    let mut ranked = Vec::new();
    for op in all {
        match op.response {
            Response::StateLost => report.expect(Rule::Generation, false, || {
                format!("{op} reported a state loss, but the generation is unchanged")
            }),
            Response::Counter(_) | Response::Read(_) | Response::Written { .. } => {
                ranked.push((op.generation, *op));
            }
            Response::Granted { .. } | Response::NotApplied | Response::MaybeApplied => {}
        }
    }
    check_real_time_order(Rule::Generation, ranked, report);
}

/// Returns whether, for a whole recovery timeout within `period`, the views of `voter` had a quorum
/// of voters but not of `replicas`.
fn has_waited_for(
    history: &History,
    voter: &MemberLog,
    replicas: &[&MemberLog],
    period: Range<Time>,
) -> bool {
    let last = voter.ended.unwrap_or(Time::MAX);
    let ends = voter.views.iter().skip(1).map(|next| next.time).chain([last]);
    let mut waiting_since = None;
    voter.views.iter().zip(ends).any(|(view, end)| {
        let members = &view.view.members;
        // A process that is killed while it joins has not logged its id, and may be a voter.
        let voters = members.iter().filter(|id| history.member(**id).is_none_or(|m| m.votes));
        let present = replicas.iter().filter(|replica| members.contains(&replica.id));
        if voters.count() < QUORUM || present.count() >= QUORUM {
            waiting_since = None;
            return false;
        }
        let since = *waiting_since.get_or_insert(view.time.max(period.start));
        end.min(period.end) + LOG_DELAY >= since + RECOVERY_TIMEOUT.as_micros() as Time
    })
}
