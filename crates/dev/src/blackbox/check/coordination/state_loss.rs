//! Checks that the store never loses its state.
//!
//! Every voter has a data directory that outlives its process, so no fault of the test justifies a
//! loss, not even the kill of all voters.

use super::{Logged, Report, Rule};
use crate::blackbox::history::History;
use crate::blackbox::record::Response;

pub(super) fn check(history: &History, all: &[Logged<'_>], report: &mut Report) {
    let mut first = None;
    for member in &history.members {
        let name = &member.name;
        for (time, status) in &member.coordination.statuses {
            let time = history.seconds(*time);
            report.expect(Rule::StateLoss, status.state_losses == 0, || {
                format!("{name} reported a state loss at {time:.3} s")
            });
            let Some(id) = &status.id else { continue };
            let (first_name, first_id) = *first.get_or_insert((name, id));
            report.expect(Rule::StateLoss, id == first_id, || {
                format!("{name} reported store {id} at {time:.3} s, but {first_name} {first_id}")
            });
        }
    }
    for op in all.iter().filter(|op| op.response == Response::StateLost) {
        report.expect(Rule::StateLoss, false, || format!("{op} reported a state loss"));
    }
}
