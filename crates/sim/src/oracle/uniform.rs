//! Checks uniform total order.
//!
//! A member delivers a message only once every other member of its view has received it. Each of
//! those members therefore delivers it too, unless it crashes or leaves before the next view. This
//! holds even if the member that delivered first crashes, and on every side of a partition.
//!
//! A `NotUniform` event suspends the check for the rest of the view. Views are taken in the order
//! of the stack, because a state transfer may withhold them from the application.

use super::transfers::{Transfers, ViewFilter, in_stack_order};
use super::{Exemption, Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History, MessageId};
use rgroups_core::{VecMap, ViewId};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that a message that one member delivers is delivered by all survivors of its view.
#[must_use]
pub fn check(h: &History) -> Option<Violation> {
    let h = &in_stack_order(h, ViewFilter::Seen);
    let transfers = Transfers::of(h);
    let mut views: VecMap<Incarnation, ViewId> = VecMap::new();
    // The members that have raised `NotUniform` in their current view.
    let mut warned: BTreeSet<Incarnation> = BTreeSet::new();
    // The members that have skipped the view before their current one.
    let mut has_skipped: BTreeSet<Incarnation> = BTreeSet::new();
    // The survivors of each view: the members that installed it and then a later view.
    let mut survivors_by_view: VecMap<ViewId, Vec<Incarnation>> = VecMap::new();
    let mut sending_views: BTreeMap<MessageId, ViewId> = BTreeMap::new();
    let mut delivered: BTreeSet<(MessageId, Incarnation)> = BTreeSet::new();
    // The view in which each message was ordered: the one whose creator delivered it in that view.
    let mut ordered_in: BTreeSet<(MessageId, ViewId)> = BTreeSet::new();
    // The first member that delivered each message in a view, with and without a `NotUniform`
    // warning.
    let mut first_delivery: BTreeMap<(MessageId, ViewId, bool), Incarnation> = BTreeMap::new();
    // For each receiver and author, the first ordered message that was delivered, and its view.
    let mut stream_starts: BTreeMap<(Incarnation, Incarnation), (MessageId, ViewId)> =
        BTreeMap::new();
    // The numbers of the merged views that each member installed.
    let mut merges: VecMap<Incarnation, Vec<u64>> = VecMap::new();
    for (incarnation, event) in h.entries.iter().filter_map(|f| Some((f.incarnation?, &f.event))) {
        match event {
            EventKind::View(view) => {
                warned.remove(&incarnation);
                if view.is_merge() {
                    merges.entry(incarnation).or_default().push(view.id.id);
                }
                has_skipped.remove(&incarnation);
                if let Some(before) = views.insert(incarnation, view.id) {
                    if !view.is_merge() && view.id.id > before.id + 1 {
                        has_skipped.insert(incarnation);
                    }
                    survivors_by_view.entry(before).or_default().push(incarnation);
                }
            }
            EventKind::NotUniform => drop(warned.insert(incarnation)),
            EventKind::Sent(m) => {
                sending_views.extend(views.get(&incarnation).map(|view| (*m, *view)))
            }
            EventKind::Delivered { message, multicast: true, .. }
                if h.message(*message).ordered =>
            {
                delivered.insert((*message, incarnation));
                if let Some(view) = views.get(&incarnation) {
                    let author = h.message(*message).sender;
                    stream_starts.entry((incarnation, author)).or_insert((*message, *view));
                    // A creator that has skipped a view also delivers what was ordered in that one.
                    let is_late = has_skipped.contains(&incarnation)
                        && ordered_in
                            .iter()
                            .any(|(m, earlier)| m == message && earlier.id < view.id);
                    if view.creator == h.id(incarnation) && !is_late {
                        ordered_in.insert((*message, *view));
                    }
                    first_delivery
                        .entry((*message, *view, warned.contains(&incarnation)))
                        .or_insert(incarnation);
                }
            }
            _ => {}
        }
    }
    // If any member delivered a message in a view, every survivor of that view must have the
    // message too, by delivery or in a transferred state. Report the first survivor that does not.
    first_delivery.into_iter().find_map(|((m, view, warned), deliverer)| {
        // A sender that disabled loopback does not receive its own message.
        let is_addressee =
            |survivor: &&Incarnation| h.message(m).loopback || h.message(m).sender != **survivor;
        let was_member_at_send = |survivor: &Incarnation| {
            // A merged view can order a message for the second time. A member that joined in between
            // and has delivered a later message of the author must skip it to keep FIFO order.
            let start = stream_starts.get(&(*survivor, h.message(m).sender));
            let started_later = start.is_some_and(|(first, start_view)| {
                let mut merged_views = merges.get(survivor).into_iter().flatten();
                *first > m && merged_views.any(|id| (start_view.id + 1..=view.id).contains(id))
            });
            (ordered_in.contains(&(m, view)) && !started_later)
                || sending_views
                    .get(&m)
                    .and_then(|v| survivors_by_view.get(v))
                    .is_some_and(|survivors| survivors.contains(survivor))
        };
        let lacking_member =
            survivors_by_view.get(&view)?.iter().filter(is_addressee).find(|survivor| {
                let has_message = delivered.contains(&(m, **survivor))
                    || transfers.covers(**survivor, m, usize::MAX);
                // The case is exempt if the delivering member had raised `NotUniform`, if the
                // survivor was not in the view in which the message was sent or ordered, or if it
                // reported that its transferred state lacks the message.
                let exemption = warned.then_some(Exemption::NonUniformDelivery);
                let exemption = exemption
                    .or((!was_member_at_send(survivor)).then_some(Exemption::SentBeforeJoin));
                let exemption = exemption.or(transfers.exemption(**survivor, m, usize::MAX));
                tally::violates(Invariant::UniformDelivery, has_message, exemption)
            })?;
        let text = format!(
            "{} delivered #{} as uniform, but {} never delivered it",
            h.name(deliverer),
            m.0,
            h.name(*lacking_member)
        );
        Some(Violation::new(Invariant::UniformDelivery, text))
    })
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::*;
    use super::*;

    #[test]
    fn only_a_joiner_with_a_later_message_may_skip_one_that_is_ordered_again() {
        let cases =
            [(true, true, true), (true, true, false), (true, false, true), (false, true, true)];
        for (is_joiner, has_later, is_merge) in cases {
            let mut h = three_started_nodes();
            let members: &[Incarnation] = if is_joiner { &[A, B] } else { &[A, B, C] };
            for member in members {
                install(&mut h, *member, 3, A, members);
            }
            let m = send(&mut h, B, None);
            install(&mut h, B, 4, B, &[B, C]);
            install(&mut h, C, 4, B, &[B, C]);
            if has_later {
                let later = send(&mut h, B, None);
                deliver(&mut h, C, later);
            }
            let mut next = view(5, A, &[A, B, C]);
            if is_merge {
                next.subgroups = [view(3, A, &[A]), view(4, B, &[B, C])].into();
            }
            for member in [A, C] {
                push(&mut h, member, EventKind::View(next.clone().into()));
            }
            deliver(&mut h, A, m);
            install(&mut h, C, 6, C, &[C]);
            assert_eq!(check(&h).is_none(), is_joiner && has_later && is_merge);
        }
    }

    #[test]
    fn unreported_non_uniform_delivery_violates_uniform_delivery() {
        for reported in [false, true] {
            let mut h = three_members_in_one_view();
            let m = send(&mut h, A, None);
            if reported {
                push(&mut h, A, EventKind::NotUniform);
            }
            deliver(&mut h, A, m);
            install(&mut h, B, 4, B, &[B, C]);
            assert_eq!(
                check(&h).map(|v| v.invariant),
                (!reported).then_some(Invariant::UniformDelivery)
            );
        }
    }
}
