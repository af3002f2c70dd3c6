//! Delivery confirmation for a leaving member (docs/internals/acknowledgements.md).
//!
//! Before it leaves, a member asks the others to confirm that they have delivered its last
//! multicast. With total order, the [sequencer] multicasts messages on this member's behalf, so the
//! others are also asked to confirm the sequencer's multicasts. The request is repeated until it
//! gets a response. JGroups members confirm this member's own multicasts with
//! [receipts](super::receipts).
//!
//! [sequencer]: crate::protocols::sequencer

use super::ReliableMulticast;
use crate::stack::query::Outstanding;
use crate::types::capabilities;
use crate::wire::Extension;
use crate::{Cx, DropReason, Group, Message, Priority, Query, Uuid, VecMap, wire};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The unconfirmed streams, by sender: this member and the sequencer.
#[derive(Debug)]
pub(super) struct LeaveAck(VecMap<Uuid, Unconfirmed>);

/// The members that have not confirmed a stream up to `last`.
#[derive(Debug)]
struct Unconfirmed {
    last: i64,
    awaited: BTreeSet<Uuid>,
}

impl ReliableMulticast {
    /// Sends or repeats the confirmation requests of a leaving member.
    #[cold]
    pub(super) fn request_leave_confirmation(&mut self, cx: &mut Cx<'_>) {
        let mut leave_ack = self.leave_ack.take().unwrap_or_else(|| self.unconfirmed_streams(cx));
        // Stop waiting for the multicasts of a sequencer that has left the view. When it is
        // removed, the surviving members either agree on its last multicasts, or the application is
        // notified that they could not.
        leave_ack.0.retain(|sender, _| *sender == cx.local() || cx.is_member(*sender));
        for (sender, Unconfirmed { last, awaited }) in &mut leave_ack.0 {
            awaited.retain(|m| cx.is_member(*m));
            let to_confirm = self.send_state.to_confirm.min(*last);
            awaited.retain(|m| {
                capabilities::is_rgroups(*m) || !self.receipts.has_arrived(*m, to_confirm)
            });
            for &member in awaited.iter() {
                if capabilities::is_rgroups(member) {
                    request_confirmation(member, *sender, *last, cx);
                } else {
                    self.receipts.request(to_confirm, cx);
                }
            }
        }
        self.leave_ack = Some(leave_ack);
    }

    /// Returns the streams to confirm, each with the members that must confirm it.
    fn unconfirmed_streams(&self, cx: &Cx<'_>) -> LeaveAck {
        let local = cx.local();
        let up_to = |last, sender: Uuid| {
            let can_confirm = |m: Uuid| sender == local || capabilities::is_rgroups(m);
            let asked = |m: &Uuid| ![local, sender].contains(m) && can_confirm(*m);
            Unconfirmed {
                last,
                awaited: cx.group().members().iter().copied().filter(asked).collect(),
            }
        };
        let mut streams = VecMap::new();
        let last = self.send_state.window.received();
        if self.send_state.window.low() != last {
            streams.insert(local, up_to(last, local));
        }
        if let Some(sequencer) = cx.ask_above(|reply| Query::Sequencer(reply)).flatten()
            && let Some(sender) = self.senders.get(&sequencer)
        {
            streams.insert(sequencer, up_to(sender.window.delivered(), sequencer));
        }
        LeaveAck(streams)
    }

    /// Confirms to `from` that the multicasts of `sender` up to `last` are delivered, or requests
    /// the missing ones.
    pub(super) fn confirm_delivery(
        &mut self,
        from: Uuid,
        sender: Uuid,
        last: i64,
        cx: &mut Cx<'_>,
    ) {
        if sender != from && !cx.is_member(from) {
            return cx.drop_from_peer(DropReason::Stale, Some(from));
        }
        let Some(window) = self.senders.get_mut(&sender).map(|s| &mut s.window) else {
            return cx.drop_from_peer(DropReason::Stale, Some(from));
        };
        if window.delivered().wrapping_sub(last) < 0 {
            window.note_highest(last, cx.now);
            self.schedule.watch(&window.gaps, cx);
        } else {
            let confirmation = Extension::DeliveryConfirmed { sender, last };
            cx.send_down(wire::Message::of_extension(from, confirmation));
        }
    }

    /// Records that `from` has delivered the multicasts of `sender` up to `last`.
    pub(super) fn delivery_confirmed(&mut self, from: Uuid, sender: Uuid, last: i64, cx: &Cx<'_>) {
        if sender == cx.local() && cx.is_member(from) {
            self.send_state.confirmed(from, last);
        }
        if let Some(LeaveAck(streams)) = &mut self.leave_ack
            && let Some(stream) = streams.get_mut(&sender)
            && stream.last == last
        {
            stream.awaited.remove(&from);
        }
    }

    /// Summarizes the confirmations that are still awaited, if there are any.
    #[cold]
    pub(super) fn unconfirmed(&self) -> Option<Outstanding> {
        let awaited = || self.leave_ack.iter().flat_map(|f| f.0.values()).flat_map(|s| &s.awaited);
        let by: BTreeSet<Uuid> = awaited().copied().collect();
        (!by.is_empty())
            .then(|| Outstanding { count: awaited().count() as u64, by: Vec::from_iter(by) })
    }

    /// Summarizes the multicasts that wait for window capacity or for a view. The latter are
    /// reported as blocked by the coordinator.
    pub(super) fn unsent(&self, group: &Group) -> Option<Outstanding> {
        match self.repair.held_back().len() as u64 {
            0 => self.acks.as_ref()?.unsent(&self.send_state.window, group.local),
            count => {
                Some(Outstanding { count, by: group.members().iter().copied().take(1).collect() })
            }
        }
    }
}

/// Asks `member` to confirm the multicasts of `sender` up to `last`.
pub(super) fn request_confirmation(member: Uuid, sender: Uuid, last: i64, cx: &mut Cx<'_>) {
    let request = wire::Message::of_extension(member, Extension::ConfirmDelivery { sender, last });
    let priority = if sender == cx.local() { Priority::AfterMulticasts } else { Priority::Control };
    cx.send_down(Message { priority, ..request.into() });
}
