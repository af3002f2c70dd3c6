//! Uniform total order: a message is delivered only once every member has received it (decision
//! 039; "safe" delivery in Totem and Spread).
//!
//! Members report their position in the sequencer's stream once per turn (one event-loop
//! iteration), and the sequencer multicasts the minimum. Reporting is on demand: a member with
//! `uniform` set reports first in each view, and the others follow. Messages that are still held
//! when the view ends are delivered after [`AppEvent::NotUniform`].

use crate::types::capabilities;
use crate::types::message::multicast_number;
use crate::wire::header::Sequencer2Header;
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{
    AppEvent, Batch, Consumed, Cx, DropReason, MessageRun, Query, TimerKey, Uuid, View, wire,
};
use alloc::collections::{BTreeMap, VecDeque};

/// Timer that processes the messages and reports received in this turn.
pub(super) const ADVANCE: TimerKey = TimerKey(2);

/// The header type of a position report, in addition to SEQUENCER2's own types. A member reports
/// its own position, and the sequencer the minimum of all.
const POSITION: u8 = 3;
/// A position below every seqno.
const NO_POSITION: i64 = -1;

/// A view number, and a position in the stream of that view's sequencer.
type Position = (u64, i64);

/// The held messages and the reported positions.
#[derive(Debug, Default)]
pub(super) struct Uniform {
    enabled: bool,
    held: VecDeque<Held>,
    /// The latest position that each member has reported. `of_sequencers` likewise holds the latest
    /// minimum that each sequencer has announced. Both may refer to a view that is not installed
    /// yet.
    of_members: BTreeMap<Uuid, Position>,
    of_sequencers: BTreeMap<Uuid, Position>,
    in_view: InView,
    /// The seqno of each member's last multicast that bypassed total order. It is kept across
    /// views, because such a message from the next sequencer can be delivered before the view in
    /// which that member becomes the sequencer.
    passed: BTreeMap<Uuid, i64>,
}

/// The state that is reset at each view change.
#[derive(Debug, Default)]
struct InView {
    /// Whether this member has reported its position and no ordered message has arrived since.
    acknowledged: bool,
    /// At the sequencer: the minimum position that it last multicast.
    announced: Option<i64>,
    /// Whether [`AppEvent::NotUniform`] was emitted.
    warned: bool,
}

/// Consecutive ordered messages that wait until every member has received them.
#[derive(Debug)]
struct Held {
    messages: Ordered,
    /// The first seqno in the sequencer's stream. Like `last`, it is 0 for messages left over from
    /// an earlier sequencer.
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
            Ordered::Run(run) => cx.run_up(run),
        }
    }

    fn src(&self) -> Uuid {
        match self {
            Ordered::Batch(batch) => batch.src,
            Ordered::Run(run) => run.src,
        }
    }

    fn len(&self) -> usize {
        match self {
            Ordered::Batch(batch) => batch.len(),
            Ordered::Run(run) => run.len(),
        }
    }
}

impl Uniform {
    pub(super) fn new(enabled: bool) -> Self {
        Self { enabled, ..Self::default() }
    }

    /// Delivers ordered messages, or holds them until all members have them if `uniform` is set.
    pub(super) fn deliver(&mut self, batch: Batch, cx: &mut Cx<'_>) {
        if !self.enabled {
            return cx.deliver_up(batch);
        }
        let sequencer = cx.group().members().first();
        let number = |m: Option<&crate::Message>| {
            let place = m.and_then(|m| m.numbered(batch.src));
            place.filter(|(by, _)| Some(by) == sequencer).map_or(0, |(_, n)| n)
        };
        let (first, last) = (number(batch.messages().first()), number(batch.messages().last()));
        self.held.push_back(Held { messages: Ordered::Batch(batch), first, last });
    }

    /// Like [`Uniform::deliver`], for a run (consecutive multicasts processed as a unit).
    pub(super) fn deliver_run(&mut self, run: MessageRun, cx: &mut Cx<'_>) {
        match run.span().filter(|_| self.enabled) {
            Some((_, first, last)) => {
                self.held.push_back(Held { messages: Ordered::Run(run), first, last })
            }
            None => cx.run_up(run),
        }
    }

    /// Schedules a report after the stream has advanced or a view has begun.
    pub(super) fn schedule_report(&mut self, cx: &mut Cx<'_>) {
        self.in_view.acknowledged = false;
        if self.enabled || !self.of_members.is_empty() || !self.of_sequencers.is_empty() {
            cx.arm(ADVANCE, cx.now);
        }
    }

    /// Takes the position reports out of a batch.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let known = if batch.multicast { &mut self.of_sequencers } else { &mut self.of_members };
        batch.retain(|m| {
            let Some(Header::Sequencer2(Sequencer2Header { kind: POSITION, seqno, .. })) =
                m.headers.get(ProtId::SEQUENCER2)
            else {
                return true;
            };
            match m.body.as_bytes().and_then(|b| b[..].try_into().ok()) {
                Some(view) => {
                    let position = (u64::from_be_bytes(view), *seqno);
                    known.entry(src).and_modify(|r| *r = position.max(*r)).or_insert(position);
                    cx.arm(ADVANCE, cx.now);
                }
                None => cx.drop_from_peer(DropReason::Malformed, Some(src)),
            }
            cx.mark_consumed(Consumed::one(src, m.receipt));
            false
        });
    }

    /// Records multicasts that bypass total order.
    pub(super) fn record_bypassing(&mut self, batch: &Batch) {
        let numbers = batch.messages().iter().filter_map(|m| multicast_number(m));
        if let Some(last) = numbers.max() {
            let passed = self.passed.entry(batch.src).or_default();
            *passed = last.max(*passed);
        }
    }

    /// Reports new positions, and delivers the messages that all members have.
    pub(super) fn advance(&mut self, view: &View, cx: &mut Cx<'_>) {
        if !view.members.iter().all(|m| capabilities::is_rgroups(*m)) {
            return self.release_held(cx);
        }
        let (sequencer, number) = (view.coordinator(), view.id.id);
        let here = cx
            .ask_below(|reply| Query::DeliveredUpTo { of: sequencer, multicast: true, reply })
            .unwrap_or_default();
        let everywhere = position(&self.of_sequencers, sequencer, view);
        if sequencer == cx.local() {
            let others = view.members[1..].iter().map(|m| position(&self.of_members, *m, view));
            let enabled = self.enabled || others.clone().any(|n| n.is_some());
            // The sequencer updates its own position only after new ordered messages. Its
            // announcements also advance its stream, so otherwise each announcement would trigger
            // another one.
            if !core::mem::replace(&mut self.in_view.acknowledged, true) {
                self.of_members.insert(sequencer, (number, here));
            }
            let all = view.members.iter().map(|m| position(&self.of_members, *m, view));
            let lowest = all.min().flatten().unwrap_or(NO_POSITION);
            if enabled && self.in_view.announced.replace(lowest) != Some(lowest) {
                cx.send_down(message(None, (number, lowest)));
            }
        } else if (self.enabled || everywhere.is_some())
            && !core::mem::replace(&mut self.in_view.acknowledged, true)
        {
            cx.send_down(message(Some(sequencer), (number, here)));
        }
        let safe = self.held.iter().take_while(|h| Some(h.last) <= everywhere).count();
        self.held.drain(..safe).for_each(|h| h.messages.deliver(cx));
    }

    /// Delivers the held messages at the end of a view, and resets the state for `next`.
    pub(super) fn leave_view(&mut self, next: &View, cx: &mut Cx<'_>) {
        self.release_held(cx);
        self.in_view = InView::default();
        self.passed.retain(|m, _| next.contains(*m));
        for known in [&mut self.of_members, &mut self.of_sequencers] {
            known.retain(|m, (view, _)| next.contains(*m) && *view >= next.id.id);
        }
        self.schedule_report(cx);
    }

    fn release_held(&mut self, cx: &mut Cx<'_>) {
        if !self.held.is_empty() && !core::mem::replace(&mut self.in_view.warned, true) {
            cx.notify_app(AppEvent::NotUniform);
        }
        self.held.drain(..).for_each(|h| h.messages.deliver(cx));
    }

    /// Returns the seqno up to which the stream was delivered, if any of its messages are held.
    pub(super) fn delivered(&self) -> Option<i64> {
        self.held.iter().find(|h| h.first > 0).map(|h| h.first - 1)
    }

    /// Returns whether a multicast of `sequencer` has overtaken the held messages.
    pub(super) fn is_overtaken(&self, sequencer: Option<Uuid>) -> bool {
        let passed = sequencer.and_then(|m| self.passed.get(&m));
        self.delivered().zip(passed).is_some_and(|(delivered, passed)| delivered < *passed)
    }

    /// Returns whether messages of this author are held.
    pub(super) fn holds(&self, of: Uuid) -> bool {
        self.held.iter().any(|h| h.messages.src() == of)
    }

    /// Returns the number of held messages.
    pub(super) fn len(&self) -> usize {
        self.held.iter().map(|h| h.messages.len()).sum()
    }
}

/// Returns the position that `of` has reported in `view`, if any.
fn position(known: &BTreeMap<Uuid, Position>, of: Uuid, view: &View) -> Option<i64> {
    known.get(&of).filter(|(number, _)| *number == view.id.id).map(|(_, n)| *n)
}

/// Builds a position report. It is sent as control traffic, which bypasses flow control, because
/// the held messages may have used up all credit and cannot be released without the report.
fn message(to: Option<Uuid>, (view, seqno): Position) -> wire::Message {
    let mut m = wire::Message::multicast(Body::bytes(view.to_be_bytes().to_vec()));
    m.dest = to.map(Into::into);
    let header = Header::Sequencer2(Sequencer2Header { kind: POSITION, seqno, count: 0 });
    m.into_control().with_flags(Flags::OOB).with_header(ProtId::SEQUENCER2, header)
}
