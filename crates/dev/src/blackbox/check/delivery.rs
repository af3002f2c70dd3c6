//! Checks the delivery guarantees between one sender and one receiver.
//!
//! [`super::separation`] determines when they stop applying.

use super::separation::{guaranteed_until, separates};
use super::{Report, Rule, is_ordered};
use crate::blackbox::history::{History, LoggedCall, MemberLog};
use crate::blackbox::record::{CallResult, MemberId, Send, Time};
use rgroups::Flags;
use std::collections::{HashMap, HashSet};

pub(super) fn check(history: &History, report: &mut Report) {
    for receiver in &history.members {
        check_deliveries(history, receiver, report);
    }
    for (sender, receiver) in history.pairs() {
        check_gaps(history, sender, receiver, report);
        check_losses(history, sender, receiver, report);
    }
}

/// Messages of one sender with the same `Stream` are delivered in order.
#[derive(PartialEq, Eq, Hash)]
struct Stream {
    to: Option<MemberId>,
    /// Whether the message passes through the sequencer. A message that bypasses the sequencer may
    /// overtake those that pass through it.
    ordered: bool,
}

fn stream(history: &History, send: &Send) -> Option<Stream> {
    (!send.has(Flags::OOB | Flags::NO_RELIABILITY))
        .then(|| Stream { to: send.to, ordered: is_ordered(history, send) })
}

fn check_deliveries(history: &History, receiver: &MemberLog, report: &mut Report) {
    let mut seen = HashSet::new();
    let mut latest: HashMap<_, &LoggedCall> = HashMap::new();
    for delivery in &receiver.deliveries {
        let origin = history.origin(delivery);
        let describe = |problem: &str| {
            let message = origin.map_or_else(
                || format!("{} bytes from {:08x}", delivery.size, delivery.from),
                |(sender, call, _)| history.describe(sender, call),
            );
            let time = history.seconds(delivery.time);
            format!("{} delivered {message} at {time:.3} s {problem}", receiver.name)
        };
        let view = delivery.view.map(|index| &receiver.views[index].view);
        let in_view = view.is_some_and(|view| view.members.contains(&delivery.from));
        report.expect(Rule::SenderInView, in_view, || describe("in a view without its sender"));
        if delivery.size == 0 {
            continue;
        }
        let genuine = origin.is_some_and(|(_, call, send)| {
            delivery.intact
                && delivery.size == send.size
                && delivery.multicast == send.to.is_none()
                && send.is_addressed_to(receiver.id)
                && !matches!(call.result, Some(CallResult::Refused(_)))
        });
        report.expect(Rule::Integrity, genuine, || describe("but it was not sent like that"));
        // An unreliable message has no sequence number, so it is delivered twice if the network
        // duplicates its packet. The remaining checks therefore apply only to reliable messages.
        let Some((sender, call, send)) = origin.filter(|(_, _, send)| send.is_reliable()) else {
            continue;
        };
        let first_time = seen.insert((sender.id, call.id));
        report.expect(Rule::AtMostOnce, first_time, || describe("for the second time"));
        if let Some(stream) = stream(history, send).filter(|_| first_time) {
            let latest = latest.entry((sender.id, stream)).or_insert(call);
            // Calls that overlap in time may take effect in either order.
            report.expect(Rule::Fifo, call.end >= latest.start, || {
                describe(&format!("after {}", history.describe(sender, latest)))
            });
            if call.start > latest.start {
                *latest = call;
            }
        }
    }
}

/// Checks for gaps. A missing message is a gap if a later one of its stream was delivered while
/// delivery of the missing one was still guaranteed. Unlike [`check_losses`], this also applies to
/// members that crash or are separated afterwards.
fn check_gaps(history: &History, sender: &MemberLog, receiver: &MemberLog, report: &mut Report) {
    let sends = || sender.accepted().filter(|(_, send)| send.size > 0);
    for (call, send) in sends() {
        let Some(own_stream) = stream(history, send) else { continue };
        let guaranteed_until = guaranteed_until(history, (sender, call, send), receiver);
        if guaranteed_until <= call.end {
            continue;
        }
        let mut successors = sends().filter(|(later, send)| {
            later.start > call.end
                && stream(history, send).as_ref() == Some(&own_stream)
                && receiver
                    .delivery((sender.id, later.id))
                    .is_some_and(|d| d.time < guaranteed_until)
        });
        let delivered = receiver.delivery((sender.id, call.id)).is_some();
        let successor = if delivered { None } else { successors.next() };
        report.expect(Rule::NoGap, successor.is_none(), || {
            let later = successor.map(|(later, _)| history.describe(sender, later));
            let missing = history.describe(sender, call);
            format!("{} lacks {missing} but delivered {}", receiver.name, later.unwrap_or_default())
        });
    }
}

pub(super) fn check_losses(
    history: &History,
    sender: &MemberLog,
    receiver: &MemberLog,
    report: &mut Report,
) {
    let mut guaranteed_empty_count = 0;
    // Delivery is guaranteed only if the sender survived or its `close` succeeded. The last
    // messages of a sender that crashed, or whose `close` timed out, may reach no other member.
    let sender_end = if sender.survived { Some(Time::MAX) } else { sender.closed };
    if let Some(sender_end) = sender_end.filter(|_| receiver.survived) {
        for (call, send) in sender.accepted() {
            if guaranteed_until(history, (sender, call, send), receiver) < sender_end
                || !sender.survived && !left_cleanly(sender, receiver)
            {
                continue;
            }
            if send.size == 0 {
                guaranteed_empty_count += 1;
                continue;
            }
            report.expect(Rule::NoLoss, receiver.delivery((sender.id, call.id)).is_some(), || {
                format!("{} never delivered {}", receiver.name, history.describe(sender, call))
            });
        }
    }

    // Empty messages are indistinguishable, so they are counted.
    let sends = sender.calls.values().filter_map(LoggedCall::send);
    let sent = sends.filter(|send| send.size == 0 && send.is_addressed_to(receiver.id)).count();
    let delivered =
        receiver.deliveries.iter().filter(|d| d.size == 0 && d.from == sender.id).count();
    let describe = |expected: String| {
        let (receiver, sender) = (&receiver.name, &sender.name);
        format!("{receiver} delivered {delivered} empty messages of {sender}, expected {expected}")
    };
    report.expect(Rule::NoLoss, delivered >= guaranteed_empty_count, || {
        describe(format!("{guaranteed_empty_count}"))
    });
    report.expect(Rule::AtMostOnce, delivered <= sent, || describe(format!("at most {sent}")));
}

/// Returns whether `receiver` was in the last view of `sender`, whose `close` then waited for it. A
/// `close` does not wait for a member that is excluded in the meantime, so that member may miss
/// messages.
fn left_cleanly(sender: &MemberLog, receiver: &MemberLog) -> bool {
    sender.views.last().is_some_and(|last| {
        !separates(last, sender.id, receiver.id) && sender.unread_view_time().is_none()
    })
}
