//! Checks the guarantees of topics and RPC.

use super::acknowledgements::outcomes;
use super::separation::{guaranteed_until, shared_view_until};
use super::{Report, Rule};
use crate::blackbox::history::{History, LoggedCall, LoggedView, MemberLog, RouteMessage};
use crate::blackbox::record::{RouteCall, Send, Time};

pub(super) fn check(history: &History, report: &mut Report) {
    for member in &history.members {
        let errors = &member.routes.errors;
        report.expect(Rule::Publish, errors.is_empty(), || format!("{}: {errors:?}", member.name));
        check_gaps(history, member, report);
    }
    for (sender, receiver) in history.pairs() {
        let pair = Pair { history, sender, receiver };
        pair.check_order(report);
        pair.check_acknowledgements(report);
        pair.check_flushes(report);
    }
    check_losses(history, report);
}

pub(super) fn check_losses(history: &History, report: &mut Report) {
    for (sender, receiver) in history.pairs() {
        let pair = Pair { history, sender, receiver };
        pair.check_topic_losses(report);
        pair.check_one_way_calls(report);
    }
}

/// Requires that a member reports no gap while it has seen only joins and clean leaves.
fn check_gaps(history: &History, member: &MemberLog, report: &mut Report) {
    let shows_fault = |old: &LoggedView, new: &LoggedView| {
        let mut removed = old.view.members.iter().filter(|id| !new.view.members.contains(id));
        // A member that closes later was excluded, and has returned by a merge.
        let has_left = |m: &MemberLog| m.closed.is_some_and(|at| at <= new.time);
        !new.view.subgroups.is_empty()
            || !new.notices.is_empty()
            || removed.any(|id| !history.member(*id).is_some_and(has_left))
    };
    for (time, gap) in &member.routes.gaps {
        // A gap can be logged before the view that explains it, which a killed member may not log.
        if !member.survived && member.views.last().is_none_or(|view| view.time <= *time) {
            continue;
        }
        let mut changes = member.views.windows(2).take_while(|pair| pair[0].time <= *time);
        let has_cause = member.views.first().is_some_and(|first| shows_fault(first, first))
            || changes.any(|pair| shows_fault(&pair[0], &pair[1]));
        report.expect(Rule::GapCause, has_cause, || {
            format!("{} reported at {:.3} s: {gap}", member.name, history.seconds(*time))
        });
    }
}

/// Checks the messages of `sender` against the log of `receiver`.
struct Pair<'a> {
    history: &'a History,
    sender: &'a MemberLog,
    receiver: &'a MemberLog,
}

impl Pair<'_> {
    fn accepted(&self, kind: RouteCall) -> impl Iterator<Item = &RouteMessage> {
        self.sender.routes.sent.values().filter(move |m| m.kind == kind && m.call.result.is_some())
    }

    fn consumed(&self, message: &RouteMessage) -> Option<Time> {
        self.receiver.routes.consumed.get(&(self.sender.id, message.call.id)).copied()
    }

    fn guaranteed_until(&self, message: &RouteMessage) -> Time {
        guaranteed_until(
            self.history,
            (self.sender, &message.call, &Send::default()),
            self.receiver,
        )
    }

    /// Returns the topic messages that the receiver consumed, in that order.
    fn reads(&self) -> Vec<(Time, &RouteMessage)> {
        let published = self.accepted(RouteCall::Publish);
        let mut reads: Vec<_> = published.filter_map(|m| Some((self.consumed(m)?, m))).collect();
        reads.sort_by_key(|(time, _)| *time);
        reads
    }

    fn describe(&self, problem: &str, message: &RouteMessage) -> String {
        format!(
            "{} {problem}: {}/{} ({:?}; view {}; {:.3} s)",
            self.receiver.name,
            self.sender.name,
            message.call.id,
            message.kind,
            message.call.view.number,
            self.history.seconds(message.call.start),
        )
    }

    fn check_order(&self, report: &mut Report) {
        let mut newest_start = 0;
        for (_, message) in self.reads() {
            report.expect(Rule::RouteOrder, message.call.end >= newest_start, || {
                self.describe("consumed a message after a later one", message)
            });
            newest_start = message.call.start.max(newest_start);
        }
        for (id, message) in &self.sender.routes.sent {
            if self.receiver.routes.duplicates.contains(&(self.sender.id, *id)) {
                report.expect(Rule::RouteOrder, false, || self.describe("consumed twice", message));
            }
        }
    }

    fn check_acknowledgements(&self, report: &mut Report) {
        let mut publishes = Vec::new();
        for (id, message) in &self.sender.routes.sent {
            if !message.acknowledged.contains(&self.receiver.id) {
                continue;
            }
            let is_consumed = self.consumed(message).is_some_and(|time| time <= message.call.end)
                && !self.receiver.routes.panics.contains(&(self.sender.id, *id));
            report.expect(Rule::RouteAcknowledged, is_consumed, || {
                self.describe("acknowledged a message that it had not consumed", message)
            });
            if message.kind == RouteCall::Publish {
                publishes.push(&message.call);
            }
        }
        self.check_earlier(Rule::RouteAcknowledged, RouteCall::Publish, &publishes, report);
    }

    fn check_flushes(&self, report: &mut Report) {
        let mut flushes = Vec::new();
        for caller in &self.history.members {
            for (call, outcome) in outcomes(caller) {
                if call.send().is_none()
                    && outcome.acknowledged.contains(&self.receiver.id)
                    && outcome.acknowledged.contains(&self.sender.id)
                    && shared_view_until(caller, self.sender, call.view) > call.end
                {
                    flushes.push(call);
                }
            }
        }
        self.check_earlier(Rule::RouteFlush, RouteCall::Publish, &flushes, report);
        // A member that is shutting down refuses new calls.
        flushes.retain(|flush| self.receiver.closing.is_none_or(|closing| flush.end < closing));
        self.check_earlier(Rule::RouteFlush, RouteCall::OneWay, &flushes, report);
    }

    /// Requires that each message was consumed before any later one of `calls` returned.
    fn check_earlier(
        &self,
        rule: Rule,
        kind: RouteCall,
        calls: &[&LoggedCall],
        report: &mut Report,
    ) {
        for message in self.accepted(kind) {
            let covering = calls.iter().filter(|call| call.start > message.call.end);
            let Some(end) = covering.map(|call| call.end).min() else { continue };
            if self.guaranteed_until(message) > end {
                report.expect(rule, self.consumed(message).is_some_and(|time| time <= end), || {
                    let end = self.history.seconds(end);
                    self.describe(&format!("acknowledged by {end:.3} s without consuming"), message)
                });
            }
        }
    }

    /// Requires a gap between the two messages that surround a missing one.
    fn check_topic_losses(&self, report: &mut Report) {
        let Self { sender, receiver, .. } = self;
        let reads = self.reads();
        // An incomplete `close` is reported to the sender only.
        let is_tail_owed =
            receiver.survived && (sender.closing.is_none() || sender.closed.is_some());
        // A member is not owed the messages that were sent before it joined.
        let owed = self
            .accepted(RouteCall::Publish)
            .skip_while(|m| receiver.view_index(m.call.view).is_none());
        for message in owed {
            let is_excused = || {
                let previous = reads.iter().rfind(|(_, m)| m.call.end < message.call.start);
                let next = reads.iter().find(|(_, m)| m.call.start > message.call.end);
                if next.is_none() && !is_tail_owed {
                    return true;
                }
                let period =
                    previous.map_or(0, |read| read.0)..=next.map_or(Time::MAX, |read| read.0);
                receiver.routes.gaps.iter().any(|(time, _)| period.contains(time))
            };
            report.expect(
                Rule::TopicLoss,
                self.consumed(message).is_some() || is_excused(),
                || self.describe("missed a message without a gap", message),
            );
        }
    }

    fn check_one_way_calls(&self, report: &mut Report) {
        if !self.sender.survived || !self.receiver.survived {
            return;
        }
        for message in self.accepted(RouteCall::OneWay) {
            if self.guaranteed_until(message) == Time::MAX {
                report.expect(Rule::OneWay, self.consumed(message).is_some(), || {
                    self.describe("never ran", message)
                });
            }
        }
    }
}
