//! Checks the guarantees that compare two receivers: total order, view synchrony and agreement on
//! the tail (the last multicasts of a departed member).
//!
//! "Limit" comments cite the exceptions listed in `docs/reference/guarantees.md`.

use super::separation::{loses_sequencer_tail, separates};
use super::{Report, Rule, is_ordered};
use crate::history::{Delivery, History, LoggedCall, MemberLog};
use crate::record::{Notice, Send};

/// Messages above this size may be fragmented (`FRAG2.frag_size`).
const FRAGMENT_SIZE: usize = 60_000;

pub(super) fn check(history: &History, report: &mut Report) {
    for (a, b) in history.pairs().filter(|(a, b)| a.id != b.id) {
        let pair = Pair { history, a, b };
        if a.id < b.id {
            pair.check_total_order(report);
        }
        for (delivery, origin) in pair.multicasts() {
            if history.scenario.has_view_synchrony() {
                pair.check_view_synchrony(delivery, origin, report);
            }
            pair.check_tail(delivery, origin, report);
        }
    }
}

/// The sender of a message, the call that sent it, and that call's arguments.
type Origin<'a> = (&'a MemberLog, &'a LoggedCall, &'a Send);

/// Checks that `b` agrees with what `a` delivered.
#[derive(Clone, Copy)]
struct Pair<'a> {
    history: &'a History,
    a: &'a MemberLog,
    b: &'a MemberLog,
}

impl<'a> Pair<'a> {
    /// Returns the reliable multicasts that `a` delivered.
    fn multicasts(&self) -> impl Iterator<Item = (&'a Delivery, Origin<'a>)> {
        let all = self.a.deliveries.iter().filter_map(|d| Some((d, self.history.origin(d)?)));
        all.filter(|(_, (_, _, send))| send.to.is_none() && send.is_reliable())
    }

    /// If both members went from the view at `position` of `a` to the same next view, returns the
    /// position of the first of these views at `b`.
    fn common_change(&self, position: usize) -> Option<usize> {
        let at_b = self.b.position(self.a.views[position].view.id)?;
        let (next_a, next_b) = (self.a.views.get(position + 1)?, self.b.views.get(at_b + 1)?);
        (next_a.view.id == next_b.view.id).then_some(at_b)
    }

    fn check_total_order(&self, report: &mut Report) {
        let Self { history, a, b } = *self;
        // Assigns each view of `a` a sequence id. Views share an id if both members passed through
        // them together without losing messages of the sequencer; order is compared only within a
        // sequence.
        let mut sequences = vec![0];
        for position in 0..a.views.len() {
            let tail_lost = |member: &MemberLog, at: usize| {
                loses_sequencer_tail(member.id, &member.views[at], &member.views[at + 1])
            };
            let unbroken = self
                .common_change(position)
                .is_some_and(|at_b| !tail_lost(a, position) && !tail_lost(b, at_b));
            sequences.push(sequences[position] + usize::from(!unbroken));
        }
        let mut previous: Option<(usize, &Delivery, Origin<'_>)> = None;
        for (at_a, origin @ (sender, call, send)) in self.multicasts() {
            let Some(at_b) = b.delivery((sender.id, call.id)) else { continue };
            let view_of_b = at_b.view.and_then(|position| a.position(b.views[position].view.id));
            let (Some(view_of_a), Some(view_of_b)) = (at_a.view, view_of_b) else { continue };
            let sequence = sequences[view_of_a];
            if !is_ordered(history, send) || sequence != sequences[view_of_b] {
                continue;
            }
            if let Some((_, before, (x, y, _))) = previous.filter(|(s, ..)| *s == sequence) {
                report.expect(Rule::TotalOrder, before.position <= at_b.position, || {
                    let (first, second) = (history.describe(x, y), history.describe(sender, call));
                    format!("{} delivered {first} before {second}, {} after it", a.name, b.name)
                });
            }
            previous = Some((sequence, at_b, origin));
        }
    }

    fn check_view_synchrony(&self, delivery: &Delivery, origin: Origin<'_>, report: &mut Report) {
        let (Self { history, a, b }, (sender, call, send)) = (*self, origin);
        let Some(at_a) = delivery.view else { return };
        let Some(at_b) = self.common_change(at_a) else { return };
        // Limit: "Unsynchronized view".
        let mut views = a.views[at_a..=at_a + 1].iter().chain(&b.views[at_b..=at_b + 1]);
        if views.any(|view| view.notices.contains(&Notice::NotSynchronous)) {
            return;
        }
        let other = b.delivery((sender.id, call.id));
        // Limit: "Messages sent before a join".
        let sent_before_join = call.view.number < b.views[0].view.id.number;
        if other.is_none() && send.size > FRAGMENT_SIZE && sent_before_join {
            return;
        }
        report.expect(Rule::ViewSynchrony, other.is_some_and(|d| d.view == Some(at_b)), || {
            let number = |member: &MemberLog, at: usize| member.views[at].view.id.number;
            let other = other.and_then(|d| d.view).map(|at| format!("in view {}", number(b, at)));
            format!(
                "{} delivered {} in view {}, {} {}",
                a.name,
                history.describe(sender, call),
                number(a, at_a),
                b.name,
                other.as_deref().unwrap_or("in no view"),
            )
        });
    }

    fn check_tail(&self, delivery: &Delivery, origin: Origin<'_>, report: &mut Report) {
        let (Self { history, a, b }, (sender, call, send)) = (*self, origin);
        // Both must have been there when the message was sent, and stay together until the view
        // that removes its sender.
        let Some(mut last) = a.position(call.view) else { return };
        let at_b = loop {
            let Some(at_b) = self.common_change(last) else { return };
            let next = &a.views[last + 1];
            // Limit: "Lost sequencer tail". The sequencer's stream holds messages of live senders.
            let sequencer = a.views[last].view.members[0];
            let mut notices = next.notices.iter().chain(&b.views[at_b + 1].notices);
            let in_lost_tail = is_ordered(history, send)
                && delivery.view == Some(last)
                && notices
                    .any(|n| matches!(n, Notice::FlushIncomplete(of) if of.contains(&sequencer)));
            if in_lost_tail || separates(next, a.id, b.id) {
                return;
            } else if !next.view.members.contains(&sender.id) {
                break at_b;
            } else if separates(next, a.id, sender.id) {
                return;
            }
            last += 1;
        };
        // Limits: "Unknown tail", "No tail repair with NAKACK4" and "Lost sequencer tail".
        let mut notices = a.views[last + 1].notices.iter().chain(&b.views[at_b + 1].notices);
        let exempt = notices.any(|notice| match notice {
            Notice::FlushIncomplete(of) => of.contains(&sender.id) || is_ordered(history, send),
            Notice::NotSynchronous => is_ordered(history, send),
            Notice::Rejoining => true,
        });
        // Limit: "No tail repair with NAKACK4". A survivor that lags behind the sequencer is
        // notified after the view.
        let mut later = b.views[at_b + 2..].iter().flat_map(|v| &v.notices).chain(&b.notices);
        let discarded = is_ordered(history, send)
            && later.any(|n| matches!(n, Notice::FlushIncomplete(of) if *of == [sender.id]));
        if exempt || discarded || delivery.view > Some(last) {
            return;
        }
        let agrees = b.delivery((sender.id, call.id)).is_some_and(|d| d.view <= Some(at_b));
        report.expect(Rule::TailAgreement, agrees, || {
            let (message, number) =
                (history.describe(sender, call), a.views[last + 1].view.id.number);
            format!("{} delivered {message} before view {number}, {} did not", a.name, b.name)
        });
    }
}
