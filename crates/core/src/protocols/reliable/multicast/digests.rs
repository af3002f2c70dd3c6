//! Handles events from the layers above. Views and digests create and remove windows, and stability
//! purges them.
//!
//! A digest never moves the send window, because this member is the authority on the messages it
//! has sent.
//!
//! `Freeze` starts [tail repair] for a pending view and sets the windows of the excluded members
//! aside. They are restored if another view keeps those members.
//!
//! [tail repair]: crate::protocols::reliable::multicast::repair

use super::super::syncs::SyncArrivalTracker;
use super::super::window::Window;
use super::{Phase, ReliableMulticast, Sender};
use crate::stack::tombstone;
use crate::wire::header::NakAckHeader;
use crate::wire::{self, Extension, Header, SeqnoPair};
use crate::{
    AckEvent, Batch, Cx, Digest, Dir, Event, FlushEvent, Group, Mark, MembershipEvent, Mutant,
    PeerChange, StabilityEvent, StateEvent, Trace, Uuid, View, ViewChange,
};
use alloc::vec::Vec;

/// The highest sequence numbers of one sender that had been received at the last STABLE result.
#[derive(Clone, Copy, Debug)]
pub(super) struct StableReceived {
    /// At any member, including the sender.
    anywhere: i64,
    /// At this member.
    local: i64,
    /// The time of the last result at which `local` had advanced.
    progressed_at: Option<crate::Time>,
}

impl ReliableMulticast {
    pub(super) fn handle_event(&mut self, ev: &Event, cx: &mut Cx<'_>) {
        match ev {
            Event::Membership(MembershipEvent::PendingView(v)) => self.add_members(v, cx),
            Event::Membership(MembershipEvent::View(v)) => self.install(v, cx),
            Event::Flush(FlushEvent::Freeze { view, synchronous }) => {
                self.freeze(view, *synchronous, cx)
            }
            Event::Flush(FlushEvent::ReleaseHeldMessages) => self.release_held_multicasts(cx),
            Event::Ack(AckEvent::Confirm(None)) => self.request_leave_confirmation(cx),
            Event::Membership(MembershipEvent::MessagesAbandoned(_)) => self.has_given_up = true,
            Event::Flush(FlushEvent::ViewOvertaken { lost }) => self.repair.expedite(lost, cx.now),
            Event::Flush(FlushEvent::NothingDelivered { decider, view }) => {
                super::repair::report_nothing_delivered(*decider, *view, cx)
            }
            Event::Membership(MembershipEvent::BecomeServer) => self.become_server(cx),
            Event::Stability(StabilityEvent::SetDigest(d)) => {
                for (m, pair) in d.iter() {
                    if !self.senders.contains_key(&m) {
                        self.set_window(m, pair, cx);
                    }
                }
            }
            Event::Stability(StabilityEvent::MergeDigest(d)) => {
                self.merged_at.clear();
                for (m, pair) in d.iter() {
                    self.restore_windows(&[m], cx);
                    let pair = self.repair.boundary_of(m, cx.group()).unwrap_or(pair);
                    self.merged_at.insert(m, pair.delivered);
                    let pair = self.non_members.resumed(m, pair);
                    let behind = |s: &Sender| pair.delivered.wrapping_sub(s.window.delivered()) > 0;
                    if self.senders.get(&m).is_none_or(behind) {
                        self.set_window(m, pair, cx);
                    }
                }
            }
            Event::Stability(StabilityEvent::HighestSent(d)) => {
                for (m, pair) in d.iter() {
                    // Restore the window of `m` if a pending view had excluded it, but not while
                    // that view is still pending: a flush raises this event too, and can name a
                    // member that the view removes.
                    if !self.repair.is_pending(cx.group()) {
                        self.restore_windows(&[m], cx);
                    } else {
                        cx.mark_if(Mark::FlushLeavesWindowFrozen, || {
                            cx.group().is_being_removed(m)
                        });
                    }
                    let Some(sender) = self.senders.get_mut(&m) else { continue };
                    sender.window.note_highest(pair.received, cx.now);
                    self.schedule.watch(&sender.window.gaps, cx);
                }
            }
            // Do not purge while a merged view is pending. This STABLE result covers only the local
            // subgroup. Members of the other subgroups may start at the merge digest, which can be
            // lower, and would then request the purged messages.
            Event::Stability(StabilityEvent::Stable(_)) if self.repair.awaits_merge() => {
                cx.mark(Mark::PurgeAwaitsMerge);
            }
            Event::Stability(StabilityEvent::Stable(d)) if self.acks.is_none() => self.purge(d, cx),
            Event::Stability(StabilityEvent::Stable(_)) => {}
            Event::Ack(AckEvent::Unacknowledged(by)) => self.restart_announcements(by, cx),
            Event::Ack(AckEvent::RepeatSync { id, to }) => self.repeat(*id, to, cx),
            Event::Ack(AckEvent::ReceiptArrived(by)) => self.receive_receipt(*by, cx),
            Event::Ack(AckEvent::RequestReceipt(of)) => self.receipts.request_of(*of, cx),
            Event::Ack(AckEvent::ReceiptRequested { id, to }) => {
                self.receipts.record_unicast(*to, *id)
            }
            &Event::Ack(AckEvent::CollectReceipts { sender, last }) => {
                if sender == cx.local() {
                    self.collect_receipts(sender, last, cx);
                } else {
                    cx.send_down(wire::Message::of_extension(
                        sender,
                        Extension::CollectReceipts { last },
                    ));
                }
            }
            other => self.handle_ack_event(other, cx),
        }
    }

    /// Creates a window for `m` that continues after `pair.delivered`. Later messages that are
    /// known to exist are marked as missing.
    fn set_window(&mut self, m: Uuid, pair: SeqnoPair, cx: &mut Cx<'_>) {
        if m == cx.local() {
            return;
        }
        let mut window = Window::new(pair.delivered, self.settings.limits);
        let ack_tracker = self.new_ack_tracker(pair.delivered);
        let seen = self.non_members.take(m).unwrap_or(pair.received);
        let old = self.senders.remove(&m);
        let delivered = old.as_ref().map(|s| &s.window).or(self.repair.window(m));
        let after =
            delivered.map(Window::delivered).max(self.non_members.delivered_of(m)).unwrap_or(0);
        if after < pair.delivered {
            cx.raise(Dir::Up, StateEvent::Skipped { of: m, after, last: pair.delivered });
        }
        if let Some(old) = old {
            window.inherit_deliveries(old.window, cx.now);
        }
        window.note_highest(pair.received.max(seen), cx.now);
        let sync_arrivals = SyncArrivalTracker::default();
        let start = pair.delivered;
        let sender =
            Sender { window, start, ack_tracker, sync_arrivals, unanswered: 0, evicting: false };
        self.insert_sender(m, sender, cx);
    }

    /// Starts or resumes receiving from `m`, and schedules the requests for its missing multicasts.
    pub(super) fn insert_sender(&mut self, m: Uuid, sender: Sender, cx: &mut Cx<'_>) {
        self.schedule.watch(&sender.window.gaps, cx);
        self.senders.insert(m, sender);
    }

    /// Skips the multicasts of `sender` up to `last` and delivers any that follow. Does nothing if
    /// they have already been delivered up to `last`.
    pub(super) fn skip_to(&mut self, sender: Uuid, last: i64, cx: &mut Cx<'_>) {
        if self.senders.get(&sender).is_some_and(|s| last.wrapping_sub(s.window.delivered()) > 0) {
            cx.mark(Mark::PurgedMulticastsSkipped);
            // The merged view, which reports a gap too, may arrive after the next messages.
            let mut skipped = tombstone::of_lost_multicasts();
            skipped.headers.put(self.settings.id, Header::NakAck(NakAckHeader::Msg(last)));
            cx.deliver_up(Batch::of(sender, skipped));
            self.set_window(sender, SeqnoPair { delivered: last, received: last }, cx);
            let mut released = Batch::new(sender, true, false);
            self.receive(&mut released, cx);
            cx.deliver_up(released);
        }
    }

    /// Creates windows for new members. They start at 0, because a member's first multicast has
    /// sequence number 1.
    fn add_members(&mut self, v: &View, cx: &mut Cx<'_>) {
        for m in v.members.iter() {
            if !self.senders.contains_key(m) {
                self.set_window(*m, SeqnoPair::default(), cx);
            }
        }
    }

    /// Handles a new view: creates windows for new members and removes those of departed ones.
    #[cold]
    fn install(&mut self, v: &ViewChange, cx: &mut Cx<'_>) {
        self.restore_windows(&v.members, cx);
        self.add_members(v, cx);
        let departed =
            self.repair.excluded().chain(&self.senders).filter(|(m, _)| !v.contains(**m));
        let departed: Vec<_> = departed.collect();
        for &(&of, sender) in &departed {
            for (after, last) in sender.window.undelivered_ranges() {
                cx.raise(Dir::Up, StateEvent::Skipped { of, after, last });
            }
        }
        self.non_members.left(departed.into_iter().map(|(m, s)| (*m, s.window.delivered())));
        self.receipts.install(v, cx);
        self.repair_installed(v, cx);
        self.senders.retain(|m, _| v.contains(*m));
        self.stable_received.retain(|m, _| v.contains(*m));
        self.partly_sent.enter(v, cx.local());
        if v.members.iter().any(|m| v.peer(*m) != PeerChange::Continuing) {
            self.resend_partly_sent(v, cx);
        }
        if v.reunited.is_empty() {
            self.merged_at.clear();
        }
        self.report_send_window_state(cx);
        self.expect_acks(v, cx);
    }

    /// Makes the partly sent messages reach the members that have just joined or merged.
    fn resend_partly_sent(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        // A JGroups coordinator does not defer joins, which could then restart a repetition forever.
        let need_all = !view.reunited.is_empty()
            || self.repair.are_multicasts_held()
            || self.acks.is_some() && crate::types::capabilities::is_rgroups(view.coordinator());
        for mut first in self.partly_sent.restart(need_all, cx) {
            if self.acks.is_some() {
                // A state provider may wait for this fragment while its requester fills the window.
                first.mark_control();
            }
            self.assign_seqno(&mut first, cx);
            cx.send_down(first);
        }
        // A bounded window cannot take the missed fragments all at once, so they are queued now.
        if let Some(acks) = &mut self.acks {
            acks.backlog.prepend(None, self.partly_sent.take_missed(cx.now), cx);
        }
    }

    /// Completes the join and passes the queued multicasts through the normal receive path.
    fn become_server(&mut self, cx: &mut Cx<'_>) {
        if let Phase::Joining(early) = core::mem::replace(&mut self.phase, Phase::Joined) {
            for mut batch in early.into_batches() {
                self.receive(&mut batch, cx);
                cx.deliver_up(batch);
            }
        }
    }

    /// Purges the messages that the STABLE result `d` reports as delivered by all members.
    ///
    /// Also marks as missing any message that this member lacks although the previous STABLE result
    /// showed that another member had received it. Using the previous result instead of `d` avoids
    /// requesting messages that are still in flight.
    fn purge(&mut self, d: &Digest, cx: &mut Cx<'_>) {
        let local = cx.local();
        self.repair_stable();
        let retained = self.send_state.window.bytes();
        for (m, pair) in d.iter() {
            let window = match self.senders.get_mut(&m) {
                _ if m == local => &mut self.send_state.window,
                Some(s) => &mut s.window,
                None => continue,
            };
            if cx.mutant(Mutant::WindowPurgedTooEarly) {
                window.purge(window.delivered());
            }
            if let Some(upto) = window.purge(pair.delivered) {
                cx.trace(|| Trace::Purged { of: m, upto });
            }
            if m == local {
                let low = window.low();
                self.resent.forget_upto(low);
                self.complete_syncs_upto(low, cx);
                continue;
            }
            // The digest includes messages that are still queued at their sender or in flight, so
            // it shows a loss only if the sender's messages have stopped arriving.
            let before = self.stable_received.get(&m).copied();
            let progressed_at = match before {
                Some(before) if before.local != window.received() => Some(cx.now),
                before => before.and_then(|b| b.progressed_at),
            };
            let is_stalled =
                progressed_at.is_none_or(|at| cx.now.since(at) >= self.settings.xmit_interval);
            if let Some(before) = before.filter(|_| is_stalled) {
                window.note_highest(before.anywhere, cx.now);
                self.schedule.watch(&window.gaps, cx);
            }
            let (anywhere, local) = (pair.received, window.received());
            self.stable_received.insert(m, StableReceived { anywhere, local, progressed_at });
        }
        self.send_state.record_purge(retained.saturating_sub(self.send_state.window.bytes()));
        self.report_send_window_state(cx);
    }

    /// Returns the digest of all windows, with the members first and in view order.
    pub(super) fn digest(&self, group: &Group) -> Digest {
        let known = |m: &Uuid| Some((*m, self.pair(*m, group)?));
        let members = group.members();
        let others = self.senders.keys().filter(|m| !group.is_member(**m));
        let mut d: Digest =
            members.iter().filter_map(known).chain(others.filter_map(known)).collect();
        if !group.is_member(group.local) {
            d.set(group.local, self.send_state.window.pair());
        }
        d
    }

    /// Returns a digest that contains only the window of `m`.
    pub(super) fn digest_of(&self, m: Uuid, group: &Group) -> Digest {
        self.pair(m, group).map(|p| (m, p)).into_iter().collect()
    }

    /// Returns the delivered and received watermarks of the window of `m`.
    pub(super) fn pair(&self, m: Uuid, group: &Group) -> Option<SeqnoPair> {
        if m == group.local {
            return Some(self.send_state.window.pair());
        }
        let window = self.senders.get(&m).map(|s| &s.window);
        window.or_else(|| self.repair.window(m)).map(Window::pair)
    }
}
