//! Our own multicasts, and the announcement of the last sequence number after a burst: receivers
//! cannot detect the loss of a last message themselves.
//!
//! The number is multicast shortly after the burst and then once per `xmit_interval`, three times in
//! all. After that, each member is asked by unicast until it confirms that it has the message, so
//! that no outage outlasts the announcements and a healthy group becomes quiet. JGroups members
//! cannot be asked; for them the multicasts go on until the message is stable.

use super::super::window::{LEAST_COST, Window};
use super::ReliableMulticast;
use super::config::{MulticastSettings, Purging};
use crate::types::capabilities;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{
    Batch, Cx, Dir, Duration, FlowEvent, Group, Message, Time, TimerKey, Trace, Uuid, wire,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// A burst may be over, or an announcement is due.
pub(super) const ANNOUNCE: TimerKey = TimerKey(3);
/// How often a last number is announced: one loss or two are healed without waiting for stability.
const ANNOUNCEMENTS: u32 = 3;

/// Our own window and what was announced of it.
#[derive(Debug)]
pub(super) struct Own {
    pub(super) window: Window,
    last_sent: Time,
    /// A typical pause between two multicasts of a steady sender, who needs no announcements.
    pause: Duration,
    announcing: Announcing,
    /// The last sequence number that members are asked to confirm. Views are acknowledged to GMS.
    to_confirm: i64,
    /// So much is not stable that the layers above were told to stop.
    full: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Announcing {
    /// Nothing to announce.
    Quiet,
    /// We are sending; the timer looks whether that is over.
    Sending,
    /// So many announcements are left.
    Left(u32),
    /// The announcements are over, and these members have confirmed the last message.
    Confirming(BTreeSet<Uuid>),
}

impl Default for Own {
    fn default() -> Self {
        Self {
            window: Window::for_sending(),
            last_sent: Time::ZERO,
            pause: Duration::ZERO,
            announcing: Announcing::Quiet,
            to_confirm: 0,
            full: false,
        }
    }
}

impl Own {
    /// Notes the answer of `member` that it has delivered everything up to `last`.
    pub(super) fn confirmed(&mut self, member: Uuid, last: i64) {
        if let Announcing::Confirming(confirmed) = &mut self.announcing
            && last == self.to_confirm
        {
            confirmed.insert(member);
        }
    }

    /// A multicast left; `None` stands for a row.
    pub(super) fn sent(&mut self, m: Option<&Message>, s: &MulticastSettings, cx: &mut Cx<'_>) {
        if m.is_none_or(|m| m.headers.get(ProtId::GMS).is_none()) {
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

    /// When the burst counts as over.
    fn silent_at(&self, s: &MulticastSettings) -> Time {
        let pause = s.announce_delay.max(self.pause * 2).min(s.xmit_interval);
        self.last_sent + pause
    }
}

impl ReliableMulticast {
    /// How much more may be multicast before the own window is full.
    pub(super) fn own_room(&self, group: &Group) -> Option<u64> {
        match self.settings.purging {
            Purging::ByStability { own_limit: 0 } => Some(u64::MAX),
            Purging::ByStability { own_limit } => {
                Some(own_limit.saturating_sub(self.own_cost(group)))
            }
            Purging::ByAcknowledgement(_) => None,
        }
    }

    /// JGroups reports by payload alone: small messages would fill the window long before it does.
    fn own_cost(&self, group: &Group) -> u64 {
        let window = &self.own.window;
        let least = match group.members().iter().all(|m| capabilities::is_rgroups(*m)) {
            true => window.messages() * LEAST_COST,
            false => 0,
        };
        window.bytes().max(least)
    }

    /// Tells the layers above when the own window is full, and when it has room again. Only
    /// stability empties it; where that is lost, senders must wait (BEHAVIOURS B01).
    pub(super) fn watch_own_window(&mut self, cx: &mut Cx<'_>) {
        let limit = match self.settings.purging {
            Purging::ByStability { own_limit } if own_limit > 0 => own_limit,
            Purging::ByStability { .. } | Purging::ByAcknowledgement(_) => return,
        };
        let cost = self.own_cost(cx.group());
        let full = cost >= if self.own.full { limit - limit / 4 } else { limit };
        if full != self.own.full {
            self.own.full = full;
            cx.trace(|| Trace::OwnWindow { full });
            cx.raise(Dir::Up, FlowEvent::OwnWindow { full });
        }
    }

    /// The announcement timer fired.
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>) {
        let left = match self.own.announcing {
            Announcing::Quiet => return,
            Announcing::Sending => {
                let silent_at = self.own.silent_at(&self.settings);
                if cx.now < silent_at {
                    return cx.arm(ANNOUNCE, silent_at);
                }
                self.deliver_lost_copies(cx);
                // Acknowledgements may be lost for as long as any are missing.
                if self.acks.is_some() { u32::MAX } else { ANNOUNCEMENTS }
            }
            Announcing::Left(n) => n,
            Announcing::Confirming(_) => return self.confirm_tail(cx),
        };
        let window = &self.own.window;
        let everywhere = match &self.acks {
            None => window.low() == window.received(),
            Some(acks) => acks.all_others_have(window.received()),
        };
        if left == 0 || everywhere || cx.group().members().len() < 2 {
            self.own.announcing = Announcing::Quiet;
            return;
        }
        self.own.announcing = match left - 1 {
            0 => Announcing::Confirming(BTreeSet::new()),
            left => Announcing::Left(left),
        };
        self.multicast_last_number(cx);
        cx.arm(ANNOUNCE, cx.now + self.settings.xmit_interval);
    }

    /// Asks the members that have not confirmed the last multicast, until none is left.
    fn confirm_tail(&mut self, cx: &mut Cx<'_>) {
        let Announcing::Confirming(confirmed) = &self.own.announcing else { return };
        let last = self.own.to_confirm;
        let stable = last.wrapping_sub(self.own.window.low()) <= 0;
        #[cfg(feature = "mutants")]
        let stable = stable || cx.mutant(crate::stack::mutants::Mutant::TailNotConfirmed);
        let lacks = |m: &Uuid| !stable && *m != cx.local() && !confirmed.contains(m);
        let (ours, foreign): (Vec<Uuid>, Vec<Uuid>) = cx
            .group()
            .members()
            .iter()
            .copied()
            .filter(lacks)
            .partition(|m| capabilities::is_rgroups(*m));
        if ours.is_empty() && foreign.is_empty() {
            self.own.announcing = Announcing::Quiet;
            return;
        }
        ours.into_iter().for_each(|m| self.ask_whether_delivered(m, last, cx));
        if !foreign.is_empty() {
            self.multicast_last_number(cx);
        }
        cx.arm(ANNOUNCE, cx.now + self.settings.xmit_interval);
    }

    fn multicast_last_number(&mut self, cx: &mut Cx<'_>) {
        self.counters.announcements += 1;
        let header = Header::NakAck(NakAckHeader::HighestSeqno(self.own.window.received()));
        let m = wire::Message::multicast(Body::Empty)
            .with_flags(Flags::OOB | Flags::NO_FC)
            .with_header(self.settings.id, header);
        let mut m = Message::from(m);
        m.hints |= wire::Hints::DONT_LOOPBACK;
        cx.send_down(m);
    }

    /// Somebody owes us an answer, perhaps because the last messages and all announcements of them
    /// were lost: the announcements begin again.
    pub(super) fn remind(&mut self, cx: &mut Cx<'_>) {
        let left = match self.own.announcing {
            // A burst goes on and will be announced.
            Announcing::Sending => return,
            Announcing::Quiet | Announcing::Confirming(_) => ANNOUNCEMENTS,
            Announcing::Left(n) => n.max(ANNOUNCEMENTS),
        };
        if self.settings.announces {
            self.own.announcing = Announcing::Left(left);
            self.announce(cx);
        }
    }

    /// Our own copies that never came back (a fault below) are delivered from the window: a sender
    /// must not miss its own messages.
    pub(super) fn deliver_lost_copies(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        while let Some(m) = self.own.window.release() {
            let mut batch = Batch::of(local, m.into());
            self.count_own(&mut batch, cx);
            cx.deliver_up(batch);
        }
        self.purge_own(cx);
    }

    /// A member joined that has not acknowledged what was sent before: it is told about it.
    pub(super) fn announce_again(&mut self, cx: &mut Cx<'_>) {
        if self.own.announcing == Announcing::Quiet {
            self.own.announcing = Announcing::Left(u32::MAX);
            cx.arm(ANNOUNCE, cx.now + self.settings.xmit_interval);
        }
    }
}
