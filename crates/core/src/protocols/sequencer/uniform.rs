//! Uniform order: nothing is delivered before every member has it (decision 039; "safe" in Totem and Spread).
//!
//! Members tell the sequencer how far they have its stream, once a turn, and it tells all the lowest of these
//! numbers. Nobody does so until somebody wants it: a member that does speaks first in each view, and the
//! others follow. What still waits when the view ends is delivered behind [`AppEvent::NotUniform`].

use crate::types::capabilities;
use crate::types::message::multicast_number;
use crate::wire::header::Sequencer2Header;
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{
    AppEvent, Batch, Consumed, Cx, DropReason, MessageRun, Query, TimerKey, Uuid, View, wire,
};
use alloc::collections::{BTreeMap, VecDeque};

/// Something has come in this turn.
pub(super) const ADVANCE: TimerKey = TimerKey(2);

/// The kind of header, beside those that SEQUENCER2 has. To the sequencer: "I have"; from it: "all have".
const HAVE: u8 = 3;
/// Below every number of a stream.
const NOTHING: i64 = -1;

/// The number of a view, and how far the stream of its sequencer is had.
type Reach = (u64, i64);

/// What waits, and who has what.
#[derive(Debug, Default)]
pub(super) struct Uniform {
    wanted: bool,
    held: VecDeque<Held>,
    /// What members have told this one, and what sequencers have told all. Either may come before its view.
    of_members: BTreeMap<Uuid, Reach>,
    of_sequencers: BTreeMap<Uuid, Reach>,
    in_view: InView,
    /// Each member's last multicast that bypassed total order. It outlasts the view, because such a
    /// message of the next sequencer can be delivered before the view in which it orders.
    passed: BTreeMap<Uuid, i64>,
}

#[derive(Debug, Default)]
struct InView {
    /// This member has said what it has, and no ordered message has come since.
    acknowledged: bool,
    announced: Option<i64>,
    /// The application was told that nothing is uniform.
    warned: bool,
}

#[derive(Debug)]
struct Held {
    what: Ordered,
    /// Where it begins and ends in the stream; 0 for what is left over from an earlier sequencer.
    first: i64,
    last: i64,
}

#[derive(Debug)]
enum Ordered {
    Batch(Batch),
    Run(MessageRun),
}

impl Ordered {
    fn deliver(self, cx: &mut Cx<'_>) {
        match self {
            Ordered::Batch(batch) => cx.deliver_up(batch),
            Ordered::Run(row) => cx.run_up(row),
        }
    }

    fn src(&self) -> Uuid {
        match self {
            Ordered::Batch(batch) => batch.src,
            Ordered::Run(row) => row.src,
        }
    }

    fn len(&self) -> usize {
        match self {
            Ordered::Batch(batch) => batch.len(),
            Ordered::Run(row) => row.len(),
        }
    }
}

impl Uniform {
    pub(super) fn new(wanted: bool) -> Self {
        Self { wanted, ..Self::default() }
    }

    /// Ordered messages go up, now or when all have them.
    pub(super) fn deliver(&mut self, batch: Batch, cx: &mut Cx<'_>) {
        if !self.wanted {
            return cx.deliver_up(batch);
        }
        let sequencer = cx.group().members().first();
        let number = |m: Option<&crate::Message>| {
            let place = m.and_then(|m| m.numbered(batch.src));
            place.filter(|(by, _)| Some(by) == sequencer).map_or(0, |(_, n)| n)
        };
        let (first, last) = (number(batch.messages().first()), number(batch.messages().last()));
        self.held.push_back(Held { what: Ordered::Batch(batch), first, last });
    }

    /// As [`Uniform::deliver`].
    pub(super) fn deliver_run(&mut self, row: MessageRun, cx: &mut Cx<'_>) {
        match row.span().filter(|_| self.wanted) {
            Some((_, first, last)) => {
                self.held.push_back(Held { what: Ordered::Run(row), first, last })
            }
            None => cx.run_up(row),
        }
    }

    /// The stream has gone on, or a view has begun.
    pub(super) fn stir(&mut self, cx: &mut Cx<'_>) {
        self.in_view.acknowledged = false;
        if self.wanted || !self.of_members.is_empty() || !self.of_sequencers.is_empty() {
            cx.arm(ADVANCE, cx.now);
        }
    }

    /// Takes out of a batch what says who has what.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let known = if batch.multicast { &mut self.of_sequencers } else { &mut self.of_members };
        batch.retain(|m| {
            let Some(Header::Sequencer2(Sequencer2Header { kind: HAVE, seqno, .. })) =
                m.headers.get(ProtId::SEQUENCER2)
            else {
                return true;
            };
            match m.body.as_bytes().and_then(|b| b[..].try_into().ok()) {
                Some(view) => {
                    let reach = (u64::from_be_bytes(view), *seqno);
                    known.entry(src).and_modify(|r| *r = reach.max(*r)).or_insert(reach);
                    cx.arm(ADVANCE, cx.now);
                }
                None => cx.drop_from_peer(DropReason::Malformed, Some(src)),
            }
            cx.mark_consumed(Consumed::one(src, m.receipt));
            false
        });
    }

    /// Records multicasts that bypass total order.
    pub(super) fn passes(&mut self, batch: &Batch) {
        let numbers = batch.messages().iter().filter_map(|m| multicast_number(m));
        if let Some(last) = numbers.max() {
            let passed = self.passed.entry(batch.src).or_default();
            *passed = last.max(*passed);
        }
    }

    /// Says what is new, and delivers what all have.
    pub(super) fn advance(&mut self, view: &View, cx: &mut Cx<'_>) {
        if !view.members.iter().all(|m| capabilities::is_rgroups(*m)) {
            return self.give_up(cx);
        }
        let (sequencer, number) = (view.coordinator(), view.id.id);
        let here = cx
            .ask_below(|reply| Query::DeliveredUpTo { of: sequencer, multicast: true, reply })
            .unwrap_or_default();
        let everywhere = reach(&self.of_sequencers, sequencer, view);
        if sequencer == cx.local() {
            let others = view.members[1..].iter().map(|m| reach(&self.of_members, *m, view));
            let wanted = self.wanted || others.clone().any(|n| n.is_some());
            // Its own announcements are in the stream too, and no reason for another one.
            if !core::mem::replace(&mut self.in_view.acknowledged, true) {
                self.of_members.insert(sequencer, (number, here));
            }
            let all = view.members.iter().map(|m| reach(&self.of_members, *m, view));
            let lowest = all.min().flatten().unwrap_or(NOTHING);
            if wanted && self.in_view.announced.replace(lowest) != Some(lowest) {
                cx.send_down(message(None, (number, lowest)));
            }
        } else if (self.wanted || everywhere.is_some())
            && !core::mem::replace(&mut self.in_view.acknowledged, true)
        {
            cx.send_down(message(Some(sequencer), (number, here)));
        }
        let safe = self.held.iter().take_while(|h| Some(h.last) <= everywhere).count();
        self.held.drain(..safe).for_each(|h| h.what.deliver(cx));
    }

    /// The view ends; `next` follows.
    pub(super) fn leave_view(&mut self, next: &View, cx: &mut Cx<'_>) {
        self.give_up(cx);
        self.in_view = InView::default();
        self.passed.retain(|m, _| next.contains(*m));
        for known in [&mut self.of_members, &mut self.of_sequencers] {
            known.retain(|m, (view, _)| next.contains(*m) && *view >= next.id.id);
        }
        self.stir(cx);
    }

    fn give_up(&mut self, cx: &mut Cx<'_>) {
        if !self.held.is_empty() && !core::mem::replace(&mut self.in_view.warned, true) {
            cx.notify_app(AppEvent::NotUniform);
        }
        self.held.drain(..).for_each(|h| h.what.deliver(cx));
    }

    /// How far the stream has gone up, if something of it waits.
    pub(super) fn delivered(&self) -> Option<i64> {
        self.held.iter().find(|h| h.first > 0).map(|h| h.first - 1)
    }

    /// Whether a multicast of `sequencer` has overtaken the messages that wait.
    pub(super) fn is_overtaken(&self, sequencer: Option<Uuid>) -> bool {
        let passed = sequencer.and_then(|m| self.passed.get(&m));
        self.delivered().zip(passed).is_some_and(|(delivered, passed)| delivered < *passed)
    }

    /// Whether messages of this sender wait.
    pub(super) fn holds(&self, of: Uuid) -> bool {
        self.held.iter().any(|h| h.what.src() == of)
    }

    /// How many messages wait.
    pub(super) fn len(&self) -> usize {
        self.held.iter().map(|h| h.what.len()).sum()
    }
}

fn reach(known: &BTreeMap<Uuid, Reach>, of: Uuid, view: &View) -> Option<i64> {
    known.get(&of).filter(|(number, _)| *number == view.id.id).map(|(_, n)| *n)
}

/// Control traffic: the messages that wait for it may hold all credit and fill every window.
fn message(to: Option<Uuid>, (view, seqno): Reach) -> wire::Message {
    let mut m = wire::Message::multicast(Body::bytes(view.to_be_bytes().to_vec()));
    m.dest = to.map(Into::into);
    let header = Header::Sequencer2(Sequencer2Header { kind: HAVE, seqno, count: 0 });
    m.into_control().with_flags(Flags::OOB).with_header(ProtId::SEQUENCER2, header)
}
