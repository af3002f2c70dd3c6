//! Judges the last two calls of a member, a synchronous multicast and a flush, which confirm that
//! the group works after the faults.

use super::separation::loses_sequencer_tail;
use crate::blackbox::history::{History, MemberLog};
use crate::blackbox::record::{CallResult, MemberId, Outcome};
use crate::blackbox::scenario::Ordering;

/// Returns whether both calls succeeded.
pub(crate) fn succeeded(caller: &MemberLog) -> bool {
    outcomes(caller).is_some_and(|(send, flush)| send.success && flush.success)
}

/// Returns whether the only failure is the report of a lost sequencer tail: the multicast lists
/// members in `failed`, and the caller or each of those members has raised the event for that loss.
///
/// The flush must succeed, because another one precedes the multicast and collects the report.
pub(crate) fn only_reports_lost_tail(history: &History, caller: &MemberLog) -> bool {
    let Some((send, flush)) = outcomes(caller) else { return false };
    if history.scenario.ordering != Ordering::Total || !flush.success || send.failed.is_empty() {
        return false;
    }
    let may_lack_messages =
        |id: MemberId| has_lost_tail(caller) || history.member(id).is_some_and(has_lost_tail);
    send.unacknowledged.iter().all(|id| send.failed.contains(id) && may_lack_messages(*id))
}

/// Returns the outcomes of the multicast and of the flush, if both calls have one.
fn outcomes(caller: &MemberLog) -> Option<(&Outcome, &Outcome)> {
    let mut calls = caller.calls.values();
    let flush = calls.next_back()?;
    let send = calls.next_back()?;
    match (&send.result, &flush.result) {
        (Some(CallResult::Outcome(send)), Some(CallResult::Outcome(flush))) => Some((send, flush)),
        _ => None,
    }
}

fn has_lost_tail(member: &MemberLog) -> bool {
    member.views.windows(2).any(|views| loses_sequencer_tail(member.id, &views[0], &views[1]))
}
