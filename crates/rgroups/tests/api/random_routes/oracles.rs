//! Checks a history against `docs/reference/guarantees.md`. Each exemption names a limit there.

use super::history::{History, Kind, Message, NEVER, Reader, Route, Status, SyncCall, Time};
use rgroups::topic::Gap;
use std::collections::{BTreeMap, BTreeSet};

/// The violations of one run, and how often each rule was applied and each situation occurred.
#[derive(Default)]
pub(super) struct Report {
    pub(super) counts: BTreeMap<&'static str, u64>,
    pub(super) violations: Vec<String>,
}

impl Report {
    pub(super) fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }

    pub(super) fn expect(&mut self, rule: &'static str, holds: bool, why: impl FnOnce() -> String) {
        self.count(rule);
        if !holds {
            self.violations.push(format!("VIOLATION of {rule}: {}", why()));
        }
    }
}

pub(super) fn check(history: &History, report: &mut Report) {
    for reader in &history.readers {
        check_integrity(history, reader, report);
        if reader.route == Route::Method {
            check_one_way_calls(history, reader, report);
        } else {
            check_order(history, reader, report);
            check_total_order(history, reader, report);
            check_losses(history, reader, report);
            check_state_gaps(history, reader, report);
            check_backlog(history, reader, report);
        }
    }
    for call in history.sync_calls.iter().filter(|call| call.awaits_consumption) {
        check_acknowledgement(history, call, report);
        for reader in &history.readers {
            check_earlier_messages(history, call, reader, report);
        }
    }
    check_gauges(history, report);
}

fn reads<'a>(history: &'a History, reader: &Reader) -> Vec<(Time, &'a Message)> {
    reader.reads.iter().map(|(time, id)| (*time, &history.messages[*id])).collect()
}

fn check_integrity(history: &History, reader: &Reader, report: &mut Report) {
    let mut seen = BTreeSet::new();
    for (time, message) in reads(history, reader) {
        let is_new = seen.insert(message.id) && !reader.has_in_state(message.id);
        report.expect("at-most-once", is_new, || {
            format!("{reader} read {message} at {time:?}, but had read it or has it in its state")
        });
        report.expect("integrity", message.route == reader.route && !message.is_refused, || {
            format!("{reader} read {message}, which was refused or has another route")
        });
    }
}

fn check_order(history: &History, reader: &Reader, report: &mut Report) {
    let mut newest = BTreeMap::new();
    for (_, message) in reads(history, reader) {
        let newest = newest.entry(message.sender).or_insert(message);
        report.expect("order", !message.precedes(newest), || {
            format!("{reader} read {message} after {newest}")
        });
        if message.start > newest.start {
            *newest = message;
        }
    }
}

/// Compares `reader` with the subscription of its topic that has read the most.
fn check_total_order(history: &History, reader: &Reader, report: &mut Report) {
    if !history.settings.total_order {
        return;
    }
    let peers = history.readers.iter().filter(|other| other.route == reader.route);
    let Some(other) = peers.max_by_key(|other| other.reads.len()) else { return };
    // After a gap, the two may have installed different views.
    let gaps = reader.gaps.iter().chain(&other.gaps);
    let gaps = gaps.filter(|(_, gap)| !matches!(gap, Gap::Overflow { .. } | Gap::CutOff));
    let first_gap = gaps.map(|(time, _)| *time).min().unwrap_or(NEVER);
    let times: BTreeMap<_, _> = other.reads.iter().map(|(time, id)| (*id, *time)).collect();
    let mut previous = None;
    for (time, message) in reads(history, reader) {
        let Some(&other_time) = times.get(&message.id) else { continue };
        let end = time.max(other_time);
        if end < first_gap && !history.may_be_separated(message.start, end) {
            report.expect("total-order", previous < Some(other_time), || {
                format!("{reader} and {other} read {message} at different positions")
            });
            previous = Some(other_time);
        }
    }
}

/// Returns whether a subscription must either yield `message` or report a gap.
fn is_owed(history: &History, reader: &Reader, message: &Message) -> bool {
    if message.route != reader.route || message.accepted == NEVER {
        return false;
    }
    if reader.state.is_some() && !history.settings.has_faults {
        return true;
    }
    // Limit: messages sent before a join.
    let Some(address) = history.members[reader.member].address else { return false };
    let first_seen = history.members[message.sender].first_seen.get(&address);
    reader.start < message.start
        && first_seen.is_some_and(|time| *time <= message.start)
        && !history.is_listed(message.sender, &reader.absent)
}

/// Requires a gap between the two messages of the same sender that surround a missing one.
fn check_losses(history: &History, reader: &Reader, report: &mut Report) {
    let reads = reads(history, reader);
    let ids: BTreeSet<_> = reads.iter().map(|(_, message)| message.id).collect();
    let survived = reader.end == NEVER && history.members[reader.member].status == Status::Running;
    for message in history.messages.iter().filter(|message| is_owed(history, reader, message)) {
        if ids.contains(&message.id) || reader.has_in_state(message.id) {
            continue;
        }
        let sender = &history.members[message.sender];
        let next = reads.iter().find(|(_, other)| message.precedes(other));
        if next.is_none() && !survived {
            continue;
        }
        let previous = reads.iter().rfind(|(_, other)| other.precedes(message));
        // Limit: incomplete state provider.
        if previous.is_none() && reader.state.as_ref().is_some_and(|state| !state.is_complete) {
            continue;
        }
        let period =
            previous.map_or(reader.start, |read| read.0)..next.map_or(NEVER, |read| read.0);
        let explains = |gap: &Gap| match gap {
            Gap::MemberLost { member } => {
                history.settings.total_order || sender.address == Some(*member)
            }
            _ => true,
        };
        let has_gap = reader.gaps.iter().any(|(time, gap)| period.contains(time) && explains(gap));
        report.expect("loss-has-gap", has_gap, || {
            format!("{reader} missed {message} in {period:?}; its gaps: {:?}", reader.gaps)
        });
    }
}

/// Requires that the state has a hole if the subscription reports one.
pub(super) fn check_state_gaps(history: &History, reader: &Reader, report: &mut Report) {
    for (time, gap) in &reader.gaps {
        if let Gap::MissingFromState { from } = gap {
            report.expect("gap-has-cause", history.state_has_hole(reader, *from), || {
                format!("{reader} reported {gap:?} at {time:?}, but its state has no hole")
            });
        }
    }
}

fn check_one_way_calls(history: &History, reader: &Reader, report: &mut Report) {
    if history.members[reader.member].status != Status::Running {
        return;
    }
    for message in &history.messages {
        // Limits: crashed sender, incomplete close, separated members.
        if matches!(message.kind, Kind::OneWayMulticast | Kind::OneWayUnicast)
            && message.accepted != NEVER
            && history.is_listed(reader.member, &message.targets)
            && matches!(history.members[message.sender].status, Status::Running | Status::Left)
            && !history.may_be_separated(message.start, NEVER)
            && !history.has_excluded(message.sender, reader.member, message.start)
        {
            report.expect("one-way-runs", reader.has_read(message.id, NEVER), || {
                format!("{reader} never ran {message}")
            });
        }
    }
}

/// Bounds the bytes by which a producer is ahead of a subscription, without trusting the gauges.
/// Replies are not counted, because they may wait in the reply reserve.
fn check_backlog(history: &History, reader: &Reader, report: &mut Report) {
    let mut limit = history.settings.max_credits;
    if !history.settings.network.broadcasts() && !history.settings.total_order {
        // The part of the reserve that a direct topic may use.
        limit += limit / 8;
    }
    // Limit: buffering during `fetch_state`. This member left before its state arrived.
    if reader.description.starts_with("Replica") && reader.state.is_none() {
        limit += super::scenario::INBOUND_LIMIT;
    }
    let mut reads = reads(history, reader);
    // Limit: memory of an excluded receiver. A leaving member overhears later IP multicasts.
    reads.retain(|(_, message)| {
        message.kind == Kind::Publish && history.is_listed(reader.member, &message.targets)
    });
    reads.sort_by_key(|(_, message)| message.sender);
    for (index, (time, message)) in reads.iter().enumerate() {
        // Limits: memory of an excluded receiver, credit drift.
        if history.may_be_separated(message.start, *time) {
            continue;
        }
        let unread = reads[index + 1..].iter().map(|(_, later)| later);
        let unread = unread.take_while(|m| m.sender == message.sender && m.start < *time);
        // Limit: buffering during `fetch_state`. Those messages hold no credit.
        let fetched = reader.state.as_ref().map(|state| state.arrived);
        let (mut bytes, mut buffered) = (0, 0);
        for later in unread.filter(|m| m.accepted < *time) {
            if Some(later.accepted) > fetched {
                bytes += later.size;
            } else {
                buffered += later.size;
            }
        }
        if buffered > 0 {
            report.count("backlog includes messages buffered during a fetch");
            let fetch_limit = limit + super::scenario::INBOUND_LIMIT;
            report.expect("fetch-backlog", buffered <= fetch_limit, || {
                format!("{reader} read {message} at {time:?}, with {buffered} bytes buffered")
            });
        }
        report.expect("backlog", bytes <= limit, || {
            format!("{reader} read {message} at {time:?}, {bytes} bytes behind its sender")
        });
    }
}

/// Returns the bytes that were published on the topic of `reader` while it awaited its state.
fn published_during_fetch(history: &History, reader: &Reader) -> usize {
    if !reader.description.starts_with("Replica") {
        return 0;
    }
    let fetch = reader.start..reader.state.as_ref().map_or(reader.end, |state| state.arrived);
    let on_topic = history.messages.iter().filter(|m| m.route == reader.route);
    on_topic.filter(|m| fetch.contains(&m.accepted)).map(|m| m.size).sum()
}

fn check_gauges(history: &History, report: &mut Report) {
    // Limit: memory of an excluded receiver.
    if history.last_separation.is_some() {
        return;
    }
    // Each sender has multicast and unicast credit, and may overdraw both once.
    let credit = history.members.len() * 4 * history.settings.max_credits;
    for (index, member) in history.members.iter().enumerate() {
        // Limit: buffering during `fetch_state`.
        let readers = history.readers.iter().filter(|reader| reader.member == index);
        let buffered: usize = readers.map(|reader| published_during_fetch(history, reader)).sum();
        let limit = (credit + buffered) as u64;
        let peak = member.peak_unconsumed_bytes;
        report.expect("unconsumed-bytes", peak <= limit, || {
            format!("M{index} held {peak} bytes, more than {limit}")
        });
    }
}

/// Returns whether `reader` certainly existed when `message` arrived, given that it had arrived
/// by `deadline`.
fn was_subscribed(history: &History, reader: &Reader, message: &Message, deadline: Time) -> bool {
    if reader.start > message.start {
        return reader.has_read(message.id, NEVER);
    }
    if reader.end < message.start {
        return false;
    }
    let mut local = history.readers.iter().filter(|other| other.member == reader.member);
    reader.end > deadline || local.any(|other| other.has_read(message.id, reader.end))
}

/// Checks what a `publish_and_wait` reports about its own message.
fn check_acknowledgement(history: &History, call: &SyncCall, report: &mut Report) {
    let Some(id) = call.message else { return };
    let Some((outcome, _)) = &call.result else { return };
    let message = &history.messages[id];
    for (index, member) in history.members.iter().enumerate() {
        let readers = history.readers.iter().filter(|reader| {
            reader.member == index
                && reader.route == message.route
                && (reader.has_in_state(id) || was_subscribed(history, reader, message, call.end))
        });
        let readers: Vec<_> = readers.collect();
        if history.is_listed(index, &outcome.acknowledged) {
            report.expect("acknowledgement", !readers.is_empty(), || {
                format!("M{index} acknowledged {call} without a subscription")
            });
            for reader in readers {
                report.expect("acknowledgement", reader.has_consumed(id, call.end), || {
                    format!("{call} was acknowledged, but not consumed by {reader}")
                });
            }
        } else if history.is_listed(index, &outcome.not_subscribed)
            && member.status == Status::Running
        {
            report.expect("not-subscribed", readers.is_empty(), || {
                format!("{call} overlooked {}", readers[0])
            });
        }
    }
}

/// Returns the topic of a `publish_and_wait`, or `None` for a flush.
fn route_of(history: &History, call: &SyncCall) -> Option<Route> {
    call.message.map(|id| history.messages[id].route)
}

/// Checks that an acknowledgement by the member of `reader` covers the earlier messages.
fn check_earlier_messages(
    history: &History,
    call: &SyncCall,
    reader: &Reader,
    report: &mut Report,
) {
    let Some((outcome, view)) = &call.result else { return };
    if !history.is_listed(reader.member, &outcome.acknowledged) {
        return;
    }
    let (rule, senders) = match route_of(history, call) {
        Some(route) if route != reader.route => return,
        Some(_) => {
            ("cumulative-acknowledgement", Vec::from_iter(history.members[call.caller].address))
        }
        None => {
            // As with `left`, a sender that is listed in `failed` may have been removed before it answered.
            let mut senders = outcome.failed.clone();
            senders.retain(|member| view.members().contains(member));
            senders.extend(outcome.acknowledged.iter().chain(&outcome.not_subscribed));
            ("flush", senders)
        }
    };
    for message in &history.messages {
        let is_covered = message.route == reader.route
            && message.accepted < call.start
            && !matches!(message.kind, Kind::OneWayUnicast | Kind::Call)
            && history.is_listed(message.sender, &senders)
            && history.is_listed(reader.member, &message.targets)
            && history.is_listed(call.caller, &message.targets);
        // Limit: separated members.
        if !is_covered
            || (message.view != view.id() && history.may_be_separated(message.start, call.end))
        {
            continue;
        }
        if reader.has_consumed(message.id, call.end) {
            report.count(rule);
        } else if was_subscribed(history, reader, message, call.end) {
            let consumed = reader.consumed.get(&message.id).copied().unwrap_or(NEVER);
            let is_reported =
                consumed == NEVER && has_earlier_report(history, call, reader, message);
            report.expect(rule, is_reported, || {
                format!("{call} was acknowledged, but {reader} consumed {message}: {consumed:?}")
            });
        }
    }
}

/// Returns whether an earlier call has reported the failure of `message`. Each `publish_and_wait` uses a
/// new handle, and a task uses one handle for its flushes.
fn has_earlier_report(
    history: &History,
    call: &SyncCall,
    reader: &Reader,
    message: &Message,
) -> bool {
    let reported_by = if call.message.is_some() { call.start } else { call.end };
    history.sync_calls.iter().any(|other| {
        other.caller == call.caller
            && (message.start..reported_by).contains(&other.end)
            && route_of(history, other) == route_of(history, call)
            && other.result.as_ref().is_some_and(|(outcome, _)| {
                outcome.is_complete() && history.is_listed(reader.member, &outcome.failed)
            })
    })
}
