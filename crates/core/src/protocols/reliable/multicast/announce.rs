//! The send [window], and the announcement of the last sequence number after a burst. Receivers
//! cannot detect the loss of a last message themselves.
//!
//! The sequence number is multicast shortly after the burst and then once per `xmit_interval`,
//! three times in all. After that, each member is polled by unicast until it confirms that it has
//! the message, so that no outage outlasts the announcements and a healthy group becomes quiet.
//! JGroups members cannot be polled; for them the multicasts continue until the message is
//! [stable].
//!
//! [stable]: crate::protocols::stable
//! [window]: crate::protocols::reliable::window

use super::super::window::{MIN_MESSAGE_COST, Window};
use super::ReliableMulticast;
use super::config::{MulticastSettings, Purging};
use super::leave_ack::request_confirmation;
use crate::types::capabilities;
use crate::types::message::is_membership_message;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Flags, Header};
use crate::{
    Batch, Cx, Dir, Duration, FlowEvent, Group, Mark, Message, Mutant, Time, TimerKey, Trace, Uuid,
    wire,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Timer for detecting the end of a burst and for the next announcement.
pub(super) const ANNOUNCE: TimerKey = TimerKey(3);
/// Timer that continues a paced repetition of fragments.
pub(super) const REPEAT: TimerKey = TimerKey(6);
/// Number of announcements after a burst. With three, receivers detect a lost last message even if
/// one or two announcements are lost too, without waiting for the next STABLE round.
const ANNOUNCEMENTS: u32 = 3;
/// The factor by which the send window may exceed its limit in a view with JGroups members.
const MAX_GROWTH: u64 = 16;

/// The send window and its announcement state.
#[derive(Debug)]
pub(super) struct SendState {
    pub(super) window: Window,
    last_sent: Time,
    /// The moving average of the time between multicasts. A burst counts as finished only after
    /// twice this time, so a steady sender makes no announcements: its next message reveals any
    /// loss.
    pause: Duration,
    announcing: Announcing,
    /// The last sequence number that members are asked to confirm. GMS messages do not advance it,
    /// because GMS collects its own acknowledgements for views.
    pub(super) to_confirm: i64,
    /// The bytes in the window that have arrived at all JGroups members. They do not count towards
    /// its limit, because those members report to STABLE only after further multicasts.
    exempt_bytes: u64,
    /// The last seqno and the size in bytes of the full window, while its receipts are awaited.
    pending_exemption: Option<(i64, u64)>,
    /// Whether the layers above have been notified that unstable messages fill the window.
    full: bool,
}

/// The progress of announcing the last sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Announcing {
    /// Nothing to announce.
    Idle,
    /// A burst is in progress, and the timer checks whether it has ended.
    Sending,
    /// The number of remaining announcements.
    Remaining(u32),
    /// The announcements are over, and these members have confirmed the last message.
    Confirming(BTreeSet<Uuid>),
}

impl Default for SendState {
    fn default() -> Self {
        Self {
            window: Window::for_sending(),
            last_sent: Time::ZERO,
            pause: Duration::ZERO,
            announcing: Announcing::Idle,
            to_confirm: 0,
            exempt_bytes: 0,
            pending_exemption: None,
            full: false,
        }
    }
}

impl SendState {
    /// Records that the oldest `bytes` of the window were purged.
    pub(super) fn record_purge(&mut self, bytes: u64) {
        self.exempt_bytes = self.exempt_bytes.saturating_sub(bytes);
        if let Some((_, pending)) = &mut self.pending_exemption {
            *pending = pending.saturating_sub(bytes);
        }
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.window.check_invariants(check);
        check.require(self.exempt_bytes <= self.window.bytes(), "exempt bytes are in the window");
    }

    /// Records that `member` has confirmed delivery up to `last`.
    pub(super) fn confirmed(&mut self, member: Uuid, last: i64) {
        if let Announcing::Confirming(confirmed) = &mut self.announcing
            && last == self.to_confirm
        {
            confirmed.insert(member);
        }
    }

    /// Records a sent multicast. `m` is `None` for a message run.
    pub(super) fn sent(&mut self, m: Option<&Message>, s: &MulticastSettings, cx: &mut Cx<'_>) {
        if m.is_none_or(|m| !is_membership_message(m)) {
            self.to_confirm = self.window.received();
        }
        let pause = cx.now.since(self.last_sent);
        self.pause =
            if pause >= s.xmit_interval { Duration::ZERO } else { (self.pause + pause) / 2 };
        self.last_sent = cx.now;
        if s.announces && self.announcing != Announcing::Sending {
            self.announcing = Announcing::Sending;
            cx.arm(ANNOUNCE, cx.now + s.announce_delay);
        }
    }

    /// Returns the time at which the current burst counts as finished.
    fn burst_ends_at(&self, s: &MulticastSettings) -> Time {
        let pause = s.announce_delay.max(self.pause * 2).min(s.xmit_interval);
        self.last_sent + pause
    }
}

fn has_jgroups_member(group: &Group) -> bool {
    !group.members().iter().all(|m| capabilities::is_rgroups(*m))
}

impl ReliableMulticast {
    /// Returns how many more bytes may be multicast before the send window is full, or `None` with
    /// NAKACK4.
    pub(super) fn send_window_capacity(&self, group: &Group) -> Option<u64> {
        match self.settings.purging {
            Purging::ByStability { own_limit: 0 } => Some(u64::MAX),
            // Any fragment can start the repetition, which fills the window.
            Purging::ByStability { .. } if self.partly_sent.has_missed_ordered() => Some(0),
            Purging::ByStability { own_limit } => {
                Some(own_limit.saturating_sub(self.send_window_cost(group)))
            }
            Purging::ByAcknowledgement(_) => None,
        }
    }

    /// Returns the memory cost of the send window, in bytes.
    ///
    /// Each message counts as at least `MIN_MESSAGE_COST` bytes, but only if all members are
    /// rgroups members. A JGroups member sends its STABLE report after a given number of actual
    /// payload bytes. With the minimum cost, small messages would fill the window and block the
    /// sender long before that report is sent.
    fn send_window_cost(&self, group: &Group) -> u64 {
        let window = &self.send_state.window;
        if has_jgroups_member(group) {
            window.bytes().saturating_sub(self.send_state.exempt_bytes)
        } else {
            window.bytes().max(window.messages() * MIN_MESSAGE_COST)
        }
    }

    /// Requests [receipts](super::receipts) for a full window, and exempts its content from `limit` once
    /// they have arrived.
    #[cold]
    fn exempt_received_bytes(&mut self, limit: u64, cx: &mut Cx<'_>) {
        if !has_jgroups_member(cx.group()) || !capabilities::is_rgroups(cx.local()) {
            return;
        }
        let state = &mut self.send_state;
        let ceiling = limit.saturating_mul(MAX_GROWTH - 1);
        let has_arrived = |(last, _): &mut (i64, u64)| self.receipts.has_arrived_everywhere(*last);
        if let Some((_, bytes)) = state.pending_exemption.take_if(has_arrived) {
            state.exempt_bytes = bytes.min(ceiling);
        }
        if state.exempt_bytes < state.window.bytes().min(ceiling) {
            let content = (state.window.received(), state.window.bytes());
            let (last, _) = *state.pending_exemption.get_or_insert(content);
            self.receipts.request(last, cx);
        }
    }

    /// Notifies the layers above when the send window becomes full or has capacity again. Only
    /// stability empties the window, so senders must wait if STABLE messages are lost. The window
    /// also counts as full during a paced repetition of fragments.
    pub(super) fn report_send_window_state(&mut self, cx: &mut Cx<'_>) {
        let Purging::ByStability { own_limit: limit @ 1.. } = self.settings.purging else { return };
        let threshold = if self.send_state.full { limit - limit / 4 } else { limit };
        let mut cost = self.send_window_cost(cx.group());
        let is_repeating = self.partly_sent.has_due(limit);
        if cost >= threshold || is_repeating {
            self.exempt_received_bytes(limit, cx);
            cost = self.send_window_cost(cx.group());
        }
        if is_repeating && self.can_repeat(limit, cx) {
            // Fragments sent from here would overtake the multicast that is being numbered.
            cx.arm(REPEAT, cx.now);
        }
        // A last fragment must not be admitted while the next view may require a repetition.
        let awaits_view = self.repair.are_multicasts_held() && !self.partly_sent.is_empty();
        let full = is_repeating || awaits_view || cost >= threshold;
        if full != self.send_state.full {
            self.send_state.full = full;
            cx.trace(|| Trace::SendWindowStatus { full });
            cx.raise(Dir::Up, FlowEvent::SendWindowStatus { full });
        }
    }

    /// Returns whether another fragment may be repeated now. A third of the window's `limit` is
    /// enough to trigger STABLE, and is less than a receiver buffers during a view change.
    fn can_repeat(&self, limit: u64, cx: &Cx<'_>) -> bool {
        self.send_window_cost(cx.group()) <= limit / 3 && !self.repair.are_multicasts_held()
    }

    /// Repeats fragments that new members have missed, at the pace of stability.
    pub(super) fn repeat_fragments(&mut self, cx: &mut Cx<'_>) {
        let Purging::ByStability { own_limit } = self.settings.purging else { return };
        while self.can_repeat(own_limit, cx)
            && let Some(mut fragment) = self.partly_sent.next_due(own_limit, cx.now)
        {
            self.assign_seqno(&mut fragment, cx);
            cx.send_down(fragment);
        }
        self.report_send_window_state(cx);
    }

    /// Handles the announcement timer.
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>) {
        let left = match self.send_state.announcing {
            Announcing::Idle => return,
            Announcing::Sending => {
                let burst_ends_at = self.send_state.burst_ends_at(&self.settings);
                if cx.now < burst_ends_at {
                    return cx.arm(ANNOUNCE, burst_ends_at);
                }
                self.deliver_lost_loopback(cx);
                // With NAKACK4, announcements continue while any acknowledgement is missing,
                // because it may have been lost.
                if self.acks.is_some() { u32::MAX } else { ANNOUNCEMENTS }
            }
            Announcing::Remaining(n) => n,
            Announcing::Confirming(_) => return self.poll_unconfirmed(cx),
        };
        let window = &self.send_state.window;
        let all_have_last = match &self.acks {
            None => window.low() == window.received(),
            Some(acks) => acks.all_others_have(window.received()),
        };
        if left == 0 || all_have_last || cx.group().members().len() < 2 {
            self.send_state.announcing = Announcing::Idle;
            return;
        }
        if left < u32::MAX
            && let Some(unsent) = self.acks.as_ref().and_then(|a| a.unsent(window, cx.local()))
        {
            // Heartbeats do not reveal a link that loses only the acknowledgements.
            cx.raise(Dir::Down, crate::AckEvent::Unacknowledged(unsent.by));
        }
        self.send_state.announcing = match left - 1 {
            0 => Announcing::Confirming(BTreeSet::new()),
            left => Announcing::Remaining(left),
        };
        self.multicast_last_seqno(cx);
        cx.arm(ANNOUNCE, cx.now + self.settings.xmit_interval);
    }

    /// Returns whether all members are known to have the last multicast that needs a confirmation.
    fn is_tail_stable(&self, cx: &Cx<'_>) -> bool {
        let state = &self.send_state;
        state.to_confirm.wrapping_sub(state.window.low()) <= 0
            || cx.mutant(Mutant::TailNotConfirmed)
    }

    /// Polls the members that have not confirmed this member's last multicast, until all have.
    fn poll_unconfirmed(&mut self, cx: &mut Cx<'_>) {
        let Announcing::Confirming(confirmed) = &self.send_state.announcing else { return };
        let last = self.send_state.to_confirm;
        let stable = self.is_tail_stable(cx);
        let lacks = |m: &Uuid| !stable && *m != cx.local() && !confirmed.contains(m);
        let (rgroups, jgroups): (Vec<Uuid>, Vec<Uuid>) = cx
            .group()
            .members()
            .iter()
            .copied()
            .filter(lacks)
            .partition(|m| capabilities::is_rgroups(*m));
        if rgroups.is_empty() && jgroups.is_empty() {
            self.send_state.announcing = Announcing::Idle;
            return;
        }
        rgroups.into_iter().for_each(|m| request_confirmation(m, cx.local(), last, cx));
        if !jgroups.is_empty() {
            self.multicast_last_seqno(cx);
        }
        cx.arm(ANNOUNCE, cx.now + self.settings.xmit_interval);
    }

    fn multicast_last_seqno(&mut self, cx: &mut Cx<'_>) {
        self.counters.announcements += 1;
        let header = Header::NakAck(NakAckHeader::HighestSeqno(self.send_state.window.received()));
        let m = wire::Message::multicast(Body::Empty)
            .with_flags(Flags::OOB | Flags::NO_FC)
            .with_header(self.settings.id, header);
        let mut m = Message::from(m);
        m.hints |= wire::Hints::DONT_LOOPBACK;
        // An announcement that overtook the messages would make them appear lost.
        m.priority = crate::Priority::Data;
        cx.send_down(m);
    }

    /// Restarts the announcements because the responses of the `overdue` members are. The last messages and
    /// all their announcements may have been lost.
    pub(super) fn restart_announcements(&mut self, overdue: &[Uuid], cx: &mut Cx<'_>) {
        if !self.settings.announces {
            return;
        }
        let left = match self.send_state.announcing {
            // The current burst will be announced when it ends.
            Announcing::Sending => None,
            Announcing::Idle | Announcing::Confirming(_) => Some(ANNOUNCEMENTS),
            Announcing::Remaining(n) => Some(n.max(ANNOUNCEMENTS)),
        };
        if let Some(left) = left {
            self.send_state.announcing = Announcing::Remaining(left);
            self.announce(cx);
        }
        if self.is_tail_stable(cx) {
            return;
        }
        // Each restart postpones the polls, which are the only announcements that do not need IP multicast.
        for &member in overdue {
            if member != cx.local() && capabilities::is_rgroups(member) {
                cx.mark(Mark::OverdueMemberPolled);
                request_confirmation(member, cx.local(), self.send_state.to_confirm, cx);
            }
        }
    }

    /// Delivers from the send window the messages whose loopback was lost in a lower layer. A
    /// sender must not miss its own messages.
    pub(super) fn deliver_lost_loopback(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        while let Some(m) = self.send_state.window.release() {
            let mut batch = Batch::of(local, m.into());
            self.count_loopback(&mut batch, cx);
            cx.deliver_up(batch);
        }
        self.purge_send_window(cx);
    }

    /// Resumes the announcements after a view change, for a new member that has not acknowledged
    /// the earlier messages.
    pub(super) fn announce_again(&mut self, cx: &mut Cx<'_>) {
        if self.send_state.announcing == Announcing::Idle {
            self.send_state.announcing = Announcing::Remaining(u32::MAX);
            cx.arm(ANNOUNCE, cx.now + self.settings.xmit_interval);
        }
    }
}
