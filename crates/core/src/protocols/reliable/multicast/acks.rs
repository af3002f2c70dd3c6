//! NAKACK4's acknowledgements: receivers tell each sender what they have consumed; the sender drops
//! what every member of the view has acknowledged, and waits when too much is not.
//!
//! A joiner counts as having acknowledged the messages that were purged before it joined, and the
//! sender purges nothing more until it acknowledges. Messages after the joiner's digest must still be
//! available then. Between the digest and the view the coordinator withholds its acknowledgements, so
//! no sender purges those messages. A sender that is unreachable for longer can purge them, and then
//! tells the joiner to skip them.

use super::super::backlog::Backlog;
use super::super::intake::{Capacity, Intake, in_window};
use super::super::window::Window;
use super::ReliableMulticast;
use crate::stack::query::{Outstanding, SendCapacity};
use crate::types::capabilities;
use crate::types::suspensions::Suspensions;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Flags, Header};
use crate::{
    AckEvent, Batch, Consumed, Cx, Dir, DropReason, Event, Flow, FlowEvent, Message, Pool, Query,
    SendRefusal, StabilityEvent, Time, Trace, Uuid, View, wire,
};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The state of both halves.
#[derive(Debug)]
pub(super) struct Acks {
    capacity: Capacity,
    /// What each other member of the view has acknowledged of us.
    table: BTreeMap<Uuid, i64>,
    /// The same of ourselves: we get our own messages too.
    own: Intake,
    pub(super) backlog: Backlog,
    /// All members acknowledge by bytes too.
    counts_bytes: bool,
    /// No flow control above sees to consumption.
    counts_consumption: bool,
    /// A joiner or a merge may still need what would be acknowledged or dropped.
    suspensions: Suspensions,
    last_epoch: u32,
    sent: u64,
    received: u64,
}

impl Acks {
    pub(super) fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            table: BTreeMap::new(),
            own: Intake::new(0, 0),
            backlog: Backlog::new(Pool::Multicast),
            counts_bytes: false,
            counts_consumption: true,
            suspensions: Suspensions::default(),
            last_epoch: 0,
            sent: 0,
            received: 0,
        }
    }

    pub(super) fn start(&mut self, cx: &Cx<'_>) {
        let credits = cx.ask_above(|reply| Query::Credits(Pool::Multicast, reply));
        self.counts_consumption = credits.is_none();
    }

    pub(super) fn stop(&mut self, cx: &mut Cx<'_>) {
        self.backlog.refuse(|_| Some(SendRefusal::Closed), cx);
    }

    fn is_suspended(&self, now: Time) -> bool {
        self.suspensions.hold(now)
    }

    /// The account of messages of `src`; those of strangers are not passed on.
    fn pool(&self, src: Uuid, cx: &Cx<'_>) -> Option<Pool> {
        (self.counts_consumption && cx.is_member(src)).then_some(Pool::Multicast)
    }

    /// What our own calls may be given ahead of consumption.
    fn ahead(&self, cx: &Cx<'_>) -> Option<&Capacity> {
        cx.group().calls_pending.then_some(&self.capacity)
    }

    /// Who keeps the own window from moving on.
    fn blockers(&self, window: &Window, local: Uuid) -> Vec<Uuid> {
        let low = window.low();
        let behind = self.table.iter().filter(|(_, n)| **n <= low).map(|(m, _)| *m);
        // If nobody is behind, this member keeps everything for a view or a merge.
        let own = self.own.ackable(window.delivered(), None) <= low || behind.clone().count() == 0;
        own.then_some(local).into_iter().chain(behind).collect()
    }

    /// What was accepted and waits for room in the window.
    pub(super) fn unsent(&self, window: &Window, local: Uuid) -> Option<Outstanding> {
        self.backlog.unsent(|_| self.blockers(window, local))
    }

    /// The multicasts that wait for room in the window.
    pub(super) fn queued(&self) -> impl Iterator<Item = &Message> {
        self.backlog.queued(None)
    }

    /// Whether nobody else lacks anything up to `seqno`.
    pub(super) fn all_others_have(&self, seqno: i64) -> bool {
        self.table.values().all(|n| *n >= seqno)
    }

    pub(super) fn inspect(&self, window: &Window, out: &mut dyn FnMut(&str, u64)) {
        out("acks_sent", self.sent);
        out("acks_received", self.received);
        out("num_unacked_messages", in_window(window));
        out("unconsumed_own_messages", self.own.unconsumed());
        self.backlog.inspect(out);
    }
}

impl ReliableMulticast {
    /// Whether a message may have a number now; else it waits, or is refused. What others wait for
    /// does not, and services of our own may fill as much again.
    pub(super) fn admit(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        let Some(acks) = &mut self.acks else { return Flow::Pass };
        let window = &self.own.window;
        if acks.capacity.exempts(msg, in_window(window)) {
            return Flow::Pass;
        }
        let (messages, bytes) = acks.capacity.free(window, acks.counts_bytes);
        let room = messages > 0 && msg.length() as u64 <= bytes;
        let by = match room && acks.backlog.is_empty(None) {
            true => Vec::new(),
            false => acks.blockers(window, cx.local()),
        };
        acks.backlog.offer(None, msg, room, || by.clone(), cx)
    }

    /// The account of a new window.
    pub(super) fn new_intake(&mut self, delivered: i64) -> Intake {
        let Some(acks) = &mut self.acks else { return Intake::new(0, delivered) };
        acks.last_epoch = acks.last_epoch.wrapping_add(1);
        Intake::new(acks.last_epoch, delivered)
    }

    /// Batches of another member go up.
    pub(super) fn count_and_acknowledge<const N: usize>(
        &mut self,
        src: Uuid,
        batches: [&mut Batch; N],
        cx: &mut Cx<'_>,
    ) {
        let Some(acks) = &self.acks else { return };
        let Some(sender) = self.senders.get_mut(&src) else { return };
        let pool = acks.pool(src, cx);
        for b in batches {
            sender.intake.pass_up(b, pool);
        }
        self.acknowledge_if_due(src, cx);
    }

    /// A batch of our own messages goes up.
    pub(super) fn count_own(&mut self, batch: &mut Batch, cx: &Cx<'_>) {
        if let Some(acks) = &mut self.acks {
            let pool = acks.pool(batch.src, cx);
            acks.own.pass_up(batch, pool);
        }
    }

    /// The application consumed something.
    pub(super) fn consumed(&mut self, what: &Consumed, cx: &mut Cx<'_>) {
        if what.pool != Pool::Multicast {
            return;
        }
        let Some(acks) = &mut self.acks else { return };
        if what.from == cx.local() {
            acks.own.consumed(what);
            self.purge_own(cx);
        } else if let Some(sender) = self.senders.get_mut(&what.from) {
            sender.intake.consumed(what);
            self.acknowledge_if_due(what.from, cx);
        }
    }

    /// Tells `to` what we have of it, if it is enough; else in the next round.
    fn acknowledge_if_due(&mut self, to: Uuid, cx: &mut Cx<'_>) {
        let (Some(acks), Some(sender)) = (&self.acks, self.senders.get(&to)) else { return };
        let upto = sender.intake.ackable(sender.window.delivered(), acks.ahead(cx));
        if sender.intake.is_due(upto, &acks.capacity) && !acks.is_suspended(cx.now) {
            self.acknowledge(to, upto, cx);
        } else if sender.intake.has_news(upto) {
            self.schedule.tick_later(cx);
        }
    }

    fn acknowledge(&mut self, to: Uuid, upto: i64, cx: &mut Cx<'_>) {
        let (Some(acks), Some(sender)) = (&mut self.acks, self.senders.get_mut(&to)) else {
            return;
        };
        sender.intake.tell(upto);
        acks.sent += 1;
        let header = Header::NakAck(NakAckHeader::Ack(upto));
        let ack = wire::Message::unicast(to, Body::Empty).with_flags(Flags::OOB);
        cx.send_down(ack.with_header(self.settings.id, header));
    }

    /// A round is over: whoever does not know what we have is told.
    pub(super) fn acknowledge_all(&mut self, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        if acks.is_suspended(cx.now) {
            return self.schedule.tick_later(cx);
        }
        if acks.suspensions.expire(cx.now) {
            self.purge_own(cx);
        }
        let Some(acks) = &self.acks else { return };
        let ahead = acks.ahead(cx);
        let news = self.senders.iter().filter_map(|(m, s)| {
            let upto = s.intake.ackable(s.window.delivered(), ahead);
            s.intake.has_news(upto).then_some((*m, upto))
        });
        for (to, upto) in news.collect::<Vec<_>>() {
            self.acknowledge(to, upto, cx);
        }
    }

    /// `from` has everything of ours up to `upto`. Nobody but members of the view counts.
    pub(super) fn acknowledged(&mut self, from: Uuid, upto: i64, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        acks.received += 1;
        if upto > self.own.window.received() {
            return cx.drop_from_peer(DropReason::Malformed, Some(from));
        }
        match acks.table.get_mut(&from) {
            None => cx.drop_from_peer(DropReason::NotAMember, Some(from)),
            Some(known) if upto > *known => {
                *known = upto;
                self.purge_own(cx);
            }
            Some(_) => {}
        }
    }

    /// Drops what all have acknowledged; what waited for the room has it.
    pub(super) fn purge_own(&mut self, cx: &mut Cx<'_>) {
        let local = cx.local();
        loop {
            let Some(acks) = &mut self.acks else { return };
            let window = &mut self.own.window;
            let own = acks.own.ackable(window.delivered(), acks.ahead(cx));
            acks.own.tell(own);
            let least = acks.table.values().copied().min().map_or(own, |least| least.min(own));
            let moved = if acks.is_suspended(cx.now) { None } else { window.purge(least) };
            if let Some(upto) = moved {
                cx.trace(|| Trace::Purged { of: local, upto });
                self.resent.forget_upto(upto);
                for id in self.syncs.covered(upto) {
                    cx.raise(Dir::Up, AckEvent::SyncCovered { id, by: None });
                }
            }
            let (messages, bytes) = acks.capacity.free(window, acks.counts_bytes);
            let fits = |m: &Message| messages > 0 && m.length() as u64 <= bytes;
            let Some(mut msg) = acks.backlog.release(None, fits, cx) else { return };
            self.number(&mut msg, cx);
            cx.send_down(msg);
        }
    }

    /// A view: members that left count no more, new ones from now on.
    pub(super) fn expect_acks(&mut self, v: &View, cx: &mut Cx<'_>) {
        let local = cx.local();
        let Some(acks) = &mut self.acks else { return };
        let low = self.own.window.low();
        acks.table.retain(|m, _| v.contains(*m));
        for m in v.members.iter().filter(|m| **m != local) {
            acks.table.entry(*m).or_insert(low);
        }
        acks.counts_bytes = v.members.iter().all(|m| capabilities::is_rgroups(*m));
        if !acks.all_others_have(self.own.window.received()) {
            self.announce_again(cx);
        }
        self.purge_own(cx);
    }

    /// Events from above that concern acknowledgements.
    pub(super) fn hear_of_acks(&mut self, ev: &Event, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        match ev {
            Event::Stability(StabilityEvent::SuspendStable(why, time)) => {
                acks.suspensions.begin(*why, cx.now + *time);
                // It may end by itself.
                self.schedule.tick_later(cx);
            }
            Event::Stability(StabilityEvent::ResumeStable(why)) => {
                let was_last = acks.suspensions.end(*why, cx.now);
                if was_last {
                    self.acknowledge_due(cx);
                }
            }
            Event::Flow(FlowEvent::CallsPending(true)) => self.acknowledge_due(cx),
            Event::Flow(FlowEvent::Withdraw { op, cause }) => {
                let by = acks.blockers(&self.own.window, cx.local());
                acks.backlog.withdraw(*op, *cause, |_| by.clone(), cx);
                self.purge_own(cx);
            }
            _ => {}
        }
    }

    /// More may be acknowledged than a moment ago.
    fn acknowledge_due(&mut self, cx: &mut Cx<'_>) {
        for m in self.senders.keys().copied().collect::<Vec<_>>() {
            self.acknowledge_if_due(m, cx);
        }
        self.purge_own(cx);
    }

    /// Something has waited for long.
    pub(super) fn report(&mut self, cx: &mut Cx<'_>) {
        let Some(acks) = &mut self.acks else { return };
        let by = acks.blockers(&self.own.window, cx.local());
        acks.backlog.report(|_| by.clone(), cx);
    }

    /// Whether a multicast may enter.
    pub(super) fn room(&self, length: u64, local: Uuid) -> Option<SendCapacity> {
        let acks = self.acks.as_ref()?;
        let window = &self.own.window;
        let by = || acks.blockers(window, local);
        Some(acks.backlog.room(None, acks.capacity.free(window, acks.counts_bytes), length, by))
    }
}
