//! The sequencer's half: what members forward becomes the one stream that all deliver.
//!
//! Own messages take their turn among the forwarded ones. What is forwarded to a member that is not
//! the sequencer, as its sender has a view already that this member will have soon, waits here until
//! that view is installed, or until it is delivered through another sequencer.

use super::{Budget, Sequencer, Waits, forwarding, runs};
use crate::types::capabilities;
use crate::types::message_run::{MessageRun, Order};
use crate::wire::header::{SequencerHeader, SequencerKind};
use crate::wire::{Body, Encode, Flags, Header, ProtId, Wrapped};
use crate::{Batch, Consumed, Cx, DropReason, Message, Pool, Receipt, Uuid, View, wire};
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};

/// Messages that wait for a view: 4 MB of credit are 110,000 of the smallest that are forwarded together.
const MOST_HELD: usize = 1 << 20;

/// Bytes of a row, after which the next one begins.
const ROW: usize = 256_000;

/// What is to be multicast.
#[derive(Debug, Default)]
pub(super) struct Ordering {
    /// At the sequencer: whose turn it is.
    turns: VecDeque<Turn>,
    in_office: bool,
    /// Elsewhere: what came too early.
    held: VecDeque<Forwarded>,
    /// Whom a merge brought back: what they forwarded before they knew of it they will forward
    /// again, behind what was lost of it. And the view.
    begin_anew: BTreeSet<Uuid>,
    since: i64,
    /// Members that forwarded to this one before it was relieved, until they begin anew.
    former_clients: BTreeSet<Uuid>,
    /// Where own messages are wrapped.
    chunk: BytesMut,
}

#[derive(Debug)]
enum Turn {
    /// The next own message.
    Own,
    /// One of another member.
    Of(Forwarded),
}

/// A message that a member has forwarded.
#[derive(Debug)]
pub(super) struct Forwarded {
    from: Uuid,
    seqno: i64,
    /// Its sender waits for it to come back.
    acknowledge: bool,
    /// Everything of this sender begins anew with it, since this view.
    begins: Option<i64>,
    /// It was meant for an earlier term of this member as the sequencer.
    late: bool,
    payload: Body,
    receipt: Receipt,
}

impl Forwarded {
    fn consumed(&self) -> Consumed {
        Consumed::one(self.from, self.receipt)
    }

    fn add_to(&self, settled: &mut Vec<Consumed>) {
        let c = self.consumed();
        if c.pool != Pool::Exempt && !settled.last_mut().is_some_and(|l| l.absorb(&c)) {
            settled.push(c);
        }
    }

    /// It has left, or will not.
    pub(super) fn settle(&self, cx: &mut Cx<'_>) {
        settle(self.consumed(), cx);
    }

    /// Its payload, if that says everything about it.
    fn bare(&self) -> Option<&Bytes> {
        let Body::Bytes(Some(bytes)) = &self.payload else { return None };
        (!self.acknowledge && Wrapped::read(bytes)?.seqno == self.seqno).then_some(bytes)
    }

    /// As everybody gets it.
    fn broadcast(&mut self) -> Message {
        let header = Sequencer::header(SequencerKind::WrappedBcast, self.seqno, self.acknowledge);
        let mut m = wire::Message::multicast(core::mem::take(&mut self.payload))
            .with_header(ProtId::SEQUENCER, header);
        if self.acknowledge {
            m.flags |= Flags::DONT_BUNDLE;
        }
        m.into()
    }
}

impl Ordering {
    pub(super) fn in_office(&self) -> bool {
        self.in_office
    }

    pub(super) fn waiting(&self) -> usize {
        self.turns.len()
    }

    pub(super) fn held(&self) -> usize {
        self.held.len()
    }

    pub(super) fn queue_own(&mut self) {
        self.turns.push_back(Turn::Own);
    }

    /// The own message whose turn it was had no credit in the view before.
    pub(super) fn own_again(&mut self) {
        if self.in_office {
            self.turns.push_front(Turn::Own);
        }
    }

    /// This member orders from now on, first its own messages: so many.
    pub(super) fn take_over(&mut self, own: usize) {
        self.in_office = true;
        self.turns.extend((0..own).map(|_| Turn::Own));
    }

    /// What came before the view is ordered now.
    pub(super) fn order_held(&mut self) {
        let held = core::mem::take(&mut self.held);
        self.turns.extend(held.into_iter().map(Turn::Of));
    }

    /// Another member does: who has forwarded something will forward it there.
    pub(super) fn resign(&mut self, cx: &mut Cx<'_>) {
        self.in_office = false;
        for turn in core::mem::take(&mut self.turns) {
            if let Turn::Of(f) = turn {
                f.settle(cx);
            }
        }
    }

    /// This member was the sequencer of `before`, and is not any more.
    pub(super) fn end_term(&mut self, before: &View) {
        self.former_clients.extend(before.members.iter().filter(|m| capabilities::is_rgroups(**m)));
    }

    /// Nobody delivers what is ordered of who is not in the view.
    pub(super) fn forget_leavers(&mut self, view: &View, cx: &mut Cx<'_>) {
        self.turns.retain(|t| match t {
            Turn::Own => true,
            Turn::Of(f) => stays(f, view, cx),
        });
        self.held.retain(|f| stays(f, view, cx));
        self.former_clients.retain(|m| view.contains(*m));
    }

    /// In this view. Members of JGroups say nothing.
    pub(super) fn reunite(&mut self, view: &View, cx: &mut Cx<'_>) {
        let local = cx.local();
        let apart = |m: &&Uuid| capabilities::is_rgroups(**m) && view.reunites(local, **m);
        self.begin_anew = match view.coordinator() == local {
            true => view.members.iter().filter(apart).copied().collect(),
            false => BTreeSet::new(),
        };
        self.since = view_number(view);
        for turn in core::mem::take(&mut self.turns) {
            match turn {
                Turn::Of(f) if !self.counts(&f) => f.settle(cx),
                turn => self.turns.push_back(turn),
            }
        }
        for f in core::mem::take(&mut self.held) {
            match self.counts(&f) {
                true => self.held.push_back(f),
                false => f.settle(cx),
            }
        }
    }

    /// Whether it was forwarded since its sender has come back.
    fn counts(&mut self, f: &Forwarded) -> bool {
        if f.begins == Some(self.since) {
            self.begin_anew.remove(&f.from);
        }
        !self.begin_anew.contains(&f.from)
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        self.resign(cx);
        for f in core::mem::take(&mut self.held) {
            f.settle(cx);
        }
    }
}

/// As [`forwarding::begins`] has it.
pub(super) fn view_number(view: &View) -> i64 {
    i64::try_from(view.id.id).unwrap_or(i64::MAX)
}

fn stays(f: &Forwarded, view: &View, cx: &mut Cx<'_>) -> bool {
    let stays = view.contains(f.from);
    if !stays {
        f.settle(cx);
    }
    stays
}

fn settle(c: Consumed, cx: &mut Cx<'_>) {
    if c.pool != Pool::Exempt {
        cx.mark_consumed(c);
    }
}

impl Sequencer {
    /// Unicasts with our header.
    pub(super) fn receive_forwards(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let (waited, held) = (self.ordering.waiting(), self.ordering.held());
        batch.retain(|m| {
            if super::is_outside(m) {
                return true;
            }
            let Some(Header::Sequencer(h)) = m.headers.get(ProtId::SEQUENCER) else { return true };
            let SequencerHeader { kind, seqno, .. } = *h;
            let acknowledge = match kind {
                SequencerKind::Forward => false,
                SequencerKind::Flush => true,
                SequencerKind::Bcast | SequencerKind::WrappedBcast => {
                    refuse(src, m, DropReason::Malformed, cx);
                    return false;
                }
            };
            let Some(bytes) = m.body.as_bytes() else {
                refuse(src, m, DropReason::Malformed, cx);
                return false;
            };
            let begins = forwarding::begins(m);
            if begins.is_some() {
                self.ordering.former_clients.remove(&src);
            }
            let late = self.ordering.former_clients.contains(&src);
            let (mut rest, mut seqno) = (bytes.clone(), seqno);
            let forwarded = |seqno, bytes, receipt| Forwarded {
                from: src,
                seqno,
                acknowledge,
                begins,
                late,
                payload: Body::Bytes(Some(bytes)),
                receipt,
            };
            // Of several in one, the last returns the credit of all.
            while let Some((first, next)) = runs::split_off_first(&mut rest) {
                self.take_forwarded(forwarded(seqno, first, Receipt::default()), cx);
                seqno = next;
            }
            self.take_forwarded(forwarded(seqno, rest, m.receipt), cx);
            false
        });
        // A late forward can arrive after its message was delivered.
        if self.ordering.held() > held {
            self.drop_held_and_delivered(cx);
        }
        if self.ordering.waiting() > waited {
            self.pump(cx);
        }
    }

    fn take_forwarded(&mut self, f: Forwarded, cx: &mut Cx<'_>) {
        self.counters.received_forwards += 1;
        if !self.ordering.counts(&f) {
            self.counters.outdated += 1;
            f.settle(cx);
        } else if self.orders(cx.local()) {
            self.ordering.turns.push_back(Turn::Of(f));
        } else if self.ordering.held.len() < MOST_HELD {
            self.ordering.held.push_back(f);
        } else {
            f.settle(cx);
            cx.drop_from_peer(DropReason::OverLimit, Some(f.from));
        }
    }

    /// What came too early and was delivered meanwhile, through another sequencer, is done with.
    /// Its sender has it too, if it is one that agrees on last messages.
    ///
    /// Any other sender may still need it to be ordered again, so it is kept, unless it was meant for
    /// an earlier term. Its credit is returned anyway, because the view may never come.
    pub(super) fn drop_held_and_delivered(&mut self, cx: &mut Cx<'_>) {
        let seen = self.delivering.seen();
        self.ordering.held.retain_mut(|f| {
            if !seen.has(f.from, f.seqno) {
                return true;
            }
            f.settle(cx);
            f.receipt = Receipt::default();
            !capabilities::repairs_tails(f.from) && !f.late
        });
    }

    /// `f` had no credit to leave in the view before: it is the first in this one, if it is wanted.
    pub(super) fn order_again(&mut self, f: Forwarded, cx: &mut Cx<'_>) {
        let of_member = self.view.as_ref().is_some_and(|v| v.contains(f.from));
        match of_member && self.ordering.in_office {
            true => self.ordering.turns.push_front(Turn::Of(f)),
            false => f.settle(cx),
        }
    }

    /// Multicasts what waits, in turn.
    pub(super) fn order_waiting(&mut self, cx: &mut Cx<'_>) {
        let mut budget = Budget::of(None);
        let mut settled: Vec<Consumed> = Vec::new();
        loop {
            if self.ordering.waiting() > 1 && self.order_run(&mut budget, &mut settled, cx) {
                continue;
            }
            let Some(turn) = self.ordering.turns.pop_front() else { break };
            match turn {
                Turn::Own => {
                    // What was taken back has left its turn behind.
                    let Some(m) = self.own.broadcast_next() else { continue };
                    self.counters.broadcast += 1;
                    if !budget.admits(m.length(), cx) {
                        self.send_into_line(m, Waits::Own, cx);
                        break;
                    }
                    cx.send_down(m);
                    self.own.admitted(cx);
                }
                Turn::Of(mut f) => {
                    let m = f.broadcast();
                    self.counters.broadcast += 1;
                    if !budget.admits(m.length(), cx) {
                        f.payload = m.body.clone();
                        self.send_into_line(m, Waits::Forwarded(f), cx);
                        break;
                    }
                    cx.send_down(m);
                    f.add_to(&mut settled);
                }
            }
        }
        settled.into_iter().for_each(|c| cx.mark_consumed(c));
    }

    /// Multicasts as a row what is next and can be in one. Whether there was anything.
    fn order_run(
        &mut self,
        budget: &mut Budget,
        settled: &mut Vec<Consumed>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        while let Some(turn) = self.ordering.turns.front().filter(|_| bytes < ROW) {
            let payload = match turn {
                Turn::Of(f) => f.bare().cloned(),
                Turn::Own => {
                    self.own.next_bare().next().map(|own| wrap(own, &mut self.ordering.chunk))
                }
            };
            let Some(payload) = payload.filter(|p| budget.admits(p.len(), cx)) else { break };
            match turn {
                Turn::Of(f) => f.add_to(settled),
                Turn::Own => self.own.admitted(cx),
            }
            self.ordering.turns.pop_front();
            bytes += payload.len();
            payloads.push(payload);
        }
        if payloads.is_empty() {
            return false;
        }
        self.counters.broadcast += payloads.len() as u64;
        cx.run_down(MessageRun { order: Order::Wrapped, ..MessageRun::sent(cx.local(), payloads) });
        true
    }
}

fn wrap(own: Wrapped<'_>, chunk: &mut BytesMut) -> Bytes {
    let most = Wrapped::MAX_PREFIX_LEN + own.payload.len();
    if chunk.capacity() < most {
        *chunk = BytesMut::with_capacity(most.max(ROW / 4));
    }
    own.encode(chunk);
    chunk.split().freeze()
}

fn refuse(src: Uuid, m: &Message, why: DropReason, cx: &mut Cx<'_>) {
    cx.drop_from_peer(why, Some(src));
    settle(Consumed::one(src, m.receipt), cx);
}
