//! Checks the outcomes against "Acknowledgements" in `docs/reference/guarantees.md`.

use super::history::{Confirmation, HEALTHY, History, Message, Route, Time};
use crate::simulated::ms;
use rgroups::Address;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) fn check(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    for call in &history.confirmations {
        for &member in &history.members {
            let violation = check_own_message(history, call, member)
                .or_else(|| check_earlier_messages(history, call, member))
                .or_else(|| check_causes(history, call, member));
            violations.extend(violation.map(|why| format!("{member:?} {why}: {call:?}")));
        }
    }
    violations
}

fn has_succeeded(message: &Message, member: Address, before: Time) -> bool {
    message.handled.get(&member).is_some_and(|(time, is_success)| *is_success && *time < before)
}

/// Returns whether `call` waits for `member` to consume `message`.
fn awaits(call: &Confirmation, message: &Message, member: Address) -> bool {
    message.route != Route::Raw || member != call.caller
}

fn check_own_message(history: &History, call: &Confirmation, member: Address) -> Option<String> {
    let message = &history.messages[call.message?.1];
    let outcome = &call.outcome;
    if !awaits(call, message, member) {
        return None;
    }
    let has_succeeded = has_succeeded(message, member, call.end);
    if outcome.acknowledged.contains(&member) && !has_succeeded {
        return Some("is acknowledged without the message".into());
    }
    let has_failed = message.handled.get(&member).is_some_and(|(_, is_success)| !is_success);
    let is_fault_free = history.first_fault.is_none_or(|fault| fault > call.end);
    let is_exact = is_fault_free && outcome.failed.contains(&member);
    match (outcome.failed_own.contains(&member), has_failed) {
        (true, _) if has_succeeded => Some("has not failed the message".into()),
        (false, true) if is_exact && outcome.left.is_empty() => {
            Some("has failed the message itself".into())
        }
        _ => None,
    }
}

/// Returns whether `member` was in the view of the sender while `message` left its queue.
fn was_addressed(history: &History, message: &Message, member: Address) -> bool {
    let views = || history.views.iter().filter(|(at, ..)| *at == message.sender);
    let first = views().rfind(|(_, time, _)| *time < message.start);
    let mut sent = message.start..(message.start.0 + ms(50), 0);
    // Limit: head-of-line blocking, "Unordered synchronous sends". Such a send waits until the earlier messages that it covers are ordered, and the
    // sender's later messages wait behind it, unless only they are `OOB`. Its sender delivers it as soon as it
    // is sent.
    if history.has_total_order {
        let unordered = history.messages.iter().filter(|other| {
            other.sender == message.sender
                && (other.is_oob || !message.is_oob)
                && other.is_unordered
                && other.is_synchronous
                && other.start <= message.start
        });
        let released = unordered.filter_map(|other| other.handled.get(&other.sender));
        sent.end = released.map(|(delivered, _)| *delivered).fold(sent.end, Time::max);
    }
    let later = views().filter(|(_, time, _)| sent.contains(time));
    first.into_iter().chain(later).all(|(.., members)| members.contains(&member))
}

/// Requires that a complete outcome lists every member that lacks a covered message, unless the
/// handle's cursor has passed that.
fn check_earlier_messages(
    history: &History,
    call: &Confirmation,
    member: Address,
) -> Option<String> {
    let outcome = &call.outcome;
    if !outcome.is_complete() || outcome.failed.contains(&member) || outcome.left.contains(&member)
    {
        return None;
    }
    let is_present = outcome.acknowledged.contains(&member);
    for message in &history.messages {
        let is_own = message.sender == call.caller;
        let is_covered = match call.route() {
            Some(route) => is_own && route == message.route,
            // Limit: crashed sender.
            None => is_own || (is_present && outcome.acknowledged.contains(&message.sender)),
        };
        if !is_covered
            || message.accepted.is_none_or(|accepted| accepted > call.start)
            || !awaits(call, message, member)
            || has_succeeded(message, member, call.end)
            || !(is_present || was_addressed(history, message, member))
        {
            continue;
        }
        // A member that is back must have been listed as failed, not only as left.
        let lists_member = |other: &Confirmation| {
            other.outcome.failed.contains(&member)
                || (!is_present && other.outcome.left.contains(&member))
        };
        let is_reported =
            passed_by(history, call).any(|other| other.end > message.start && lists_member(other));
        if !is_reported {
            return Some(format!("lacks {message:?}, which is not reported"));
        }
    }
    None
}

/// Returns the confirmations that have moved the cursor with which `call` ended.
fn passed_by<'a>(
    history: &'a History,
    call: &'a Confirmation,
) -> impl Iterator<Item = &'a Confirmation> {
    history.confirmations.iter().filter(move |other| {
        if other.caller != call.caller
            || other.route() != call.route()
            || !other.outcome.is_complete()
        {
            return false;
        }
        let (mut index, mut until) = (call.handle, call.end);
        loop {
            if other.handle == index {
                return other.end < until;
            }
            let handle = history.handles[index];
            let Some(original) = handle.original else { return other.end < handle.created };
            (index, until) = (original, handle.created);
        }
    })
}

/// Requires a cause for each report: without a fault, a failure that this cursor has not passed.
fn check_causes(history: &History, call: &Confirmation, member: Address) -> Option<String> {
    let outcome = &call.outcome;
    let is_after_fault = history.first_fault.is_some_and(|fault| fault < call.end);
    if outcome.separated.contains(&member) && !may_be_separated(history, call, member) {
        return Some("was never separated".into());
    }
    if !outcome.failed_earlier.contains(&member) {
        return None;
    }
    let passed = passed_by(history, call).map(|other| other.start).max();
    let has_cause = history.messages.iter().enumerate().any(|(index, message)| {
        let is_covered = match call.message {
            Some((route, own)) => {
                index != own && message.route == route && message.sender == call.caller
            }
            None => true,
        };
        let is_passed = message.accepted.is_some_and(|accepted| Some(accepted) < passed)
            && awaits(call, message, member)
            && !is_after_fault;
        // Without a fault, a message that succeeds later is no cause either.
        let is_handled_later =
            !is_after_fault && has_succeeded(message, member, (Duration::MAX, u64::MAX));
        is_covered
            && message.start < call.end
            && !is_passed
            && !is_handled_later
            && !has_succeeded(message, member, call.end)
    });
    // Limit: lost message of an unknown route.
    let may_be_any_route = history.has_total_order && has_lost_any_message(history, call, member);
    if has_cause || may_be_any_route { None } else { Some("has failed no earlier message".into()) }
}

/// Returns whether a view before the end of `call` has excluded `member` or the caller.
fn may_be_separated(history: &History, call: &Confirmation, member: Address) -> bool {
    let Some(fault) = history.first_fault else { return false };
    let mut views = history.views.iter().filter(|(_, time, _)| (fault..call.end).contains(time));
    views.any(|(.., members)| match call.route() {
        Some(_) => members.contains(&member) != members.contains(&call.caller),
        // After a merge, a flush lists all members.
        None => members.len() < history.members.len(),
    })
}

/// Returns whether `member` has never received one of the earlier messages, on any route.
fn has_lost_any_message(history: &History, call: &Confirmation, member: Address) -> bool {
    history.first_fault.is_some_and(|fault| fault < call.end)
        && history.messages.iter().any(|message| {
            (call.route().is_none() || message.sender == call.caller)
                && message.start < call.start
                && !message.handled.contains_key(&member)
        })
}

pub(super) fn count_situations(history: &History, counts: &mut BTreeMap<&'static str, u64>) {
    *counts.entry("cancelled wait").or_default() += history.cancelled_waits;
    for call in &history.confirmations {
        let outcome = &call.outcome;
        let repeats_report = history.confirmations.iter().any(|other| {
            (other.caller, other.route()) == (call.caller, call.route())
                && other.handle != call.handle
                && other.end < call.start
                && other.outcome.failed.iter().any(|member| outcome.failed.contains(member))
        });
        for (situation, occurs) in [
            ("own failure", !outcome.failed_own.is_empty()),
            ("earlier failure", !outcome.failed_earlier.is_empty()),
            ("separation", !outcome.separated.is_empty()),
            ("departure", !outcome.left.is_empty()),
            ("flush with a report", call.message.is_none() && !outcome.failed.is_empty()),
            ("success on the healthy topic", call.route() == Some(HEALTHY) && outcome.is_success()),
            ("expired wait", !outcome.is_complete()),
            ("report after another handle's", repeats_report),
        ] {
            *counts.entry(situation).or_default() += u64::from(occurs);
        }
    }
}
