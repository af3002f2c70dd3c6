//! Checks the guarantees of `send_and_wait` and `flush`: a member that is reported to have
//! acknowledged a call must have consumed the messages that the call covers.
//!
//! A send vouches for the caller's own earlier messages, and a flush for the earlier multicasts of
//! all members, within the limits that [`super::separation`] computes.

use super::separation::{guaranteed_until, shared_view_until};
use super::{Report, Rule};
use crate::blackbox::history::{History, LoggedCall, MemberLog};
use crate::blackbox::record::{Call, CallResult, Level, Outcome};

pub(super) fn check(history: &History, report: &mut Report) {
    for caller in &history.members {
        for (call, outcome) in outcomes(caller) {
            check_outcome(history, caller, call, outcome, report);
        }
    }
    // A caller acknowledges its own messages as soon as they are in its event queue.
    for (caller, receiver) in history.pairs().filter(|(a, b)| a.id != b.id) {
        let acknowledged = outcomes(caller).filter(|(_, o)| o.acknowledged.contains(&receiver.id));
        let (mut multicasts, mut unicasts, mut flushes) = (Vec::new(), Vec::new(), Vec::new());
        for (call, outcome) in acknowledged {
            match call.call {
                Call::Flush => flushes.push((call, outcome)),
                Call::Send(send) if send.level != Some(Level::Deliver) => {}
                Call::Send(send) if send.to.is_none() => multicasts.push(call),
                Call::Send(_) => unicasts.push(call),
            }
        }
        let checker = AckChecker { history, caller, receiver };
        for call in multicasts.iter().chain(&unicasts) {
            if call.send().is_some_and(|send| send.size > 0) {
                checker.expect_consumed(Rule::Acknowledged, (caller, call), call, report);
            }
        }
        checker.check_earlier(Rule::Coverage, caller, true, &multicasts, report);
        checker.check_earlier(Rule::Coverage, caller, false, &unicasts, report);
        for author in &history.members {
            // A flush covers the multicasts of `author` only if `author` acknowledged the flush and
            // shared a view with the caller until the flush returned.
            let covering = flushes.iter().filter(|(flush, outcome)| {
                outcome.acknowledged.contains(&author.id)
                    && shared_view_until(caller, author, flush.view) > flush.end
            });
            let covering: Vec<_> = covering.map(|(flush, _)| *flush).collect();
            checker.check_earlier(Rule::Flush, author, true, &covering, report);
        }
    }
}

pub(super) fn outcomes(caller: &MemberLog) -> impl Iterator<Item = (&LoggedCall, &Outcome)> {
    caller.calls.values().filter_map(|call| match &call.result {
        Some(CallResult::Outcome(outcome)) => Some((call, outcome)),
        _ => None,
    })
}

fn check_outcome(
    history: &History,
    caller: &MemberLog,
    call: &LoggedCall,
    outcome: &Outcome,
    report: &mut Report,
) {
    let mut listed =
        [&outcome.acknowledged[..], &outcome.unacknowledged, &outcome.not_subscribed].concat();
    listed.sort_unstable();
    let addressed = match call.send().and_then(|send| send.to) {
        Some(to) => Some(vec![to]),
        None => caller
            .view_index(call.view)
            .filter(|_| outcome.view_unchanged)
            .map(|index| caller.views[index].view.members.clone()),
    };
    let valid = listed.windows(2).all(|pair| pair[0] != pair[1])
        && addressed.is_none_or(|members| members.iter().all(|m| listed.contains(m)))
        && (!outcome.success || outcome.unacknowledged.is_empty())
        // Every member in this test reads its messages, so none may be reported as not receiving.
        && outcome.not_subscribed.is_empty();
    report.expect(Rule::Outcome, valid, || {
        format!("{} returned {outcome:x?}", history.describe(caller, call))
    });
}

/// Checks the outcomes that `caller` reported against the log of `receiver`.
struct AckChecker<'a> {
    history: &'a History,
    caller: &'a MemberLog,
    receiver: &'a MemberLog,
}

impl AckChecker<'_> {
    /// Checks that the receiver consumed each message of `author` before the first of the `later`
    /// calls that covers it returned. A call covers the messages whose sends returned before it
    /// started.
    fn check_earlier(
        &self,
        rule: Rule,
        author: &MemberLog,
        multicast: bool,
        later: &[&LoggedCall],
        report: &mut Report,
    ) {
        for (call, send) in author.accepted() {
            if send.size == 0 || send.to.is_none() != multicast {
                continue;
            }
            let covering = later.iter().filter(|later| later.start > call.end);
            let Some(acked_call) = covering.min_by_key(|later| later.end) else { continue };
            if guaranteed_until(self.history, (author, call, send), self.receiver) > acked_call.end
            {
                self.expect_consumed(rule, (author, call), acked_call, report);
            }
        }
    }

    /// Requires that the receiver consumed `message` before `acked_call`, a call that it acknowledged,
    /// returned.
    fn expect_consumed(
        &self,
        rule: Rule,
        (author, message): (&MemberLog, &LoggedCall),
        acked_call: &LoggedCall,
        report: &mut Report,
    ) {
        let Self { history, caller, receiver } = self;
        let time = receiver.delivery((author.id, message.id)).map(|delivery| delivery.time);
        report.expect(rule, time.is_some_and(|time| time <= acked_call.end), || {
            let when = time.map(|time| format!("at {:.3} s", history.seconds(time)));
            format!(
                "{} acknowledged {} but consumed {} {}",
                receiver.name,
                history.describe(caller, acked_call),
                history.describe(author, message),
                when.as_deref().unwrap_or("at no time"),
            )
        });
    }
}
