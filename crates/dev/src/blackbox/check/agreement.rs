//! Checks the guarantees that compare two receivers, `a` and `b`: total order, view synchrony and
//! agreement on the tail.

use super::separation::{loses_sequencer_tail, separates};
use super::{Report, Rule, is_ordered};
use crate::blackbox::history::{Delivery, History, LoggedCall, MemberLog};
use crate::blackbox::record::{Notice, Send};

/// Messages above this size may be fragmented (`FRAG2.frag_size`).
const FRAGMENT_SIZE: usize = 60_000;

pub(super) fn check(history: &History, report: &mut Report) {
    for (a, b) in history.pairs().filter(|(a, b)| a.id != b.id) {
        let pair = ReceiverPair { history, a, b };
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
struct ReceiverPair<'a> {
    history: &'a History,
    a: &'a MemberLog,
    b: &'a MemberLog,
}

impl<'a> ReceiverPair<'a> {
    /// Returns the reliable multicasts that `a` delivered.
    fn multicasts(&self) -> impl Iterator<Item = (&'a Delivery, Origin<'a>)> {
        let all = self.a.deliveries.iter().filter_map(|d| Some((d, self.history.origin(d)?)));
        all.filter(|(_, (_, _, send))| send.to.is_none() && send.is_reliable())
    }

    /// Takes the index of a view in `a.views`. If both members went from that view to the same next
    /// view, returns the index of the same view in `b.views`.
    fn common_view_change(&self, index: usize) -> Option<usize> {
        let at_b = self.b.view_index(self.a.views[index].view.id)?;
        let (next_a, next_b) = (self.a.views.get(index + 1)?, self.b.views.get(at_b + 1)?);
        (next_a.view.id == next_b.view.id).then_some(at_b)
    }

    fn check_total_order(&self, report: &mut Report) {
        let Self { history, a, b } = *self;
        // Splits the views of `a` into numbered segments. Consecutive views belong to one segment
        // if both members installed both views and lost no multicast of a departed sequencer in
        // between. Delivery order is compared only within a segment.
        let mut segments = vec![0];
        for index in 0..a.views.len() {
            let tail_lost = |member: &MemberLog, at: usize| {
                loses_sequencer_tail(member.id, &member.views[at], &member.views[at + 1])
            };
            let unbroken = self
                .common_view_change(index)
                .is_some_and(|at_b| !tail_lost(a, index) && !tail_lost(b, at_b));
            segments.push(segments[index] + usize::from(!unbroken));
        }
        let mut previous: Option<(usize, &Delivery, Origin<'_>)> = None;
        for (at_a, origin @ (sender, call, send)) in self.multicasts() {
            let Some(at_b) = b.delivery((sender.id, call.id)) else { continue };
            let view_of_b = at_b.view.and_then(|index| a.view_index(b.views[index].view.id));
            let (Some(view_of_a), Some(view_of_b)) = (at_a.view, view_of_b) else { continue };
            let segment = segments[view_of_a];
            if !is_ordered(history, send) || segment != segments[view_of_b] {
                continue;
            }
            if let Some((_, before, (x, y, _))) = previous.filter(|(s, ..)| *s == segment) {
                report.expect(Rule::TotalOrder, before.index <= at_b.index, || {
                    let (first, second) = (history.describe(x, y), history.describe(sender, call));
                    format!("{} delivered {first} before {second}, {} after it", a.name, b.name)
                });
            }
            previous = Some((segment, at_b, origin));
        }
    }

    fn check_view_synchrony(&self, delivery: &Delivery, origin: Origin<'_>, report: &mut Report) {
        let (Self { history, a, b }, (sender, call, send)) = (*self, origin);
        let Some(at_a) = delivery.view else { return };
        let Some(at_b) = self.common_view_change(at_a) else { return };
        // View synchrony is not guaranteed if either member reported that the old or the new view
        // was installed without it, which happens if a member does not take part or agreement times
        // out.
        let mut views = a.views[at_a..=at_a + 1].iter().chain(&b.views[at_b..=at_b + 1]);
        if views.any(|view| view.notices.contains(&Notice::NotSynchronous)) {
            return;
        }
        let other = b.delivery((sender.id, call.id));
        // A member discards a fragmented message whose first fragments were sent before it joined,
        // so `b` may lack such a message.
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
        // The guarantee applies only if both members were in the view in which the message was
        // sent, and installed the same views from then until the view that removes the sender.
        let Some(mut last) = a.view_index(call.view) else { return };
        let at_b = loop {
            let Some(at_b) = self.common_view_change(last) else { return };
            let next = &a.views[last + 1];
            // If the survivors cannot agree on the last multicasts of a failed sequencer, they may
            // miss ordered messages. The sequencer relays the multicasts of all senders, so this
            // also affects senders that are still members.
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
        // Agreement is not guaranteed if either member reported that it was not reached. This
        // happens if a survivor fails or is unreachable while the survivors exchange the tail, if
        // the stack uses NAKACK4 (where only the sender keeps copies of its multicasts), or if the
        // last multicasts of the sequencer were lost. A member that is rejoining is also exempt.
        let mut notices = a.views[last + 1].notices.iter().chain(&b.views[at_b + 1].notices);
        let exempt = notices.any(|notice| match notice {
            Notice::FlushIncomplete(of) => of.contains(&sender.id) || is_ordered(history, send),
            Notice::NotSynchronous => is_ordered(history, send),
            Notice::Rejoining => true,
        });
        if exempt || delivery.view > Some(last) {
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
