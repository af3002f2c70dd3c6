//! Uniform total order: a message is delivered only once every member has received it
//! ("safe" delivery in Totem and Spread).
//!
//! A member's *position* is the highest seqno up to which it has received the sequencer's
//! multicasts. Members report their position to the sequencer, which multicasts the minimum. A
//! member reports once per announcement, so reports slow down when they congest the sequencer's
//! link. Reporting is on demand: a member with `uniform` set reports first in each view, and the
//! others follow. Messages that are still held when the view ends are delivered after
//! [`AppEvent::NotUniform`].
//!
//! The reports are an rgroups extension. In a view with a JGroups member, messages are therefore
//! delivered without this guarantee.

use crate::types::capabilities;
use crate::types::message::multicast_seqno;
use crate::wire::{Body, Extension, Flags, ProtId};
use crate::{
    AppEvent, Batch, Consumed, Cx, Mark, MessageRun, Query, TimerKey, Uuid, VecMap, View, wire,
};
use alloc::collections::VecDeque;

/// Timer that processes the messages and reports received in this turn.
pub(super) const ADVANCE: TimerKey = TimerKey(2);

/// A position below every seqno.
const NOTHING_RECEIVED: i64 = -1;

/// A view number, and a position in the stream of that view's sequencer.
type ViewAndSeqno = (u64, i64);

/// The held messages and the reported positions.
#[derive(Debug, Default)]
pub(super) struct UniformDelivery {
    enabled: bool,
    held: VecDeque<HeldMessages>,
    /// The latest position that each member has reported. `sequencer_minimums` likewise holds the
    /// latest minimum that each sequencer has announced. Both may refer to a view that is not
    /// installed yet.
    member_reports: VecMap<Uuid, ViewAndSeqno>,
    sequencer_minimums: VecMap<Uuid, ViewAndSeqno>,
    in_view: PerViewState,
    /// The seqno of each member's last multicast that bypassed total order. It is kept across
    /// views, because such a message from the next sequencer can be delivered before the view in
    /// which that member becomes the sequencer.
    last_unordered_seqno: VecMap<Uuid, i64>,
}

/// The state that is reset at each view change.
#[derive(Debug, Default)]
struct PerViewState {
    /// Whether this member has reported its position and no ordered message has arrived since.
    reported: bool,
    /// The position in this member's last report, until the next announcement arrives.
    unanswered_report: Option<i64>,
    /// At the sequencer: the minimum position that it last multicast.
    announced: Option<i64>,
    /// Whether [`AppEvent::NotUniform`] was emitted.
    warned: bool,
}

/// Consecutive ordered messages that wait until every member has received them.
#[derive(Debug)]
struct HeldMessages {
    messages: OrderedMessages,
    /// The first seqno in the sequencer's stream. Like `last`, it is 0 for messages left over from
    /// an earlier sequencer.
    first: i64,
    last: i64,
}

#[derive(Debug)]
enum OrderedMessages {
    Batch(Batch),
    Run(MessageRun),
}

impl OrderedMessages {
    fn deliver(self, cx: &mut Cx<'_>) {
        match self {
            OrderedMessages::Batch(batch) => cx.deliver_up(batch),
            OrderedMessages::Run(run) => cx.run_up(run),
        }
    }

    fn src(&self) -> Uuid {
        match self {
            OrderedMessages::Batch(batch) => batch.src,
            OrderedMessages::Run(run) => run.src,
        }
    }

    fn len(&self) -> usize {
        match self {
            OrderedMessages::Batch(batch) => batch.len(),
            OrderedMessages::Run(run) => run.len(),
        }
    }
}

impl UniformDelivery {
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
            let sender_and_seqno = m.and_then(|m| m.numbered(batch.src));
            sender_and_seqno.filter(|(by, _)| Some(by) == sequencer).map_or(0, |(_, n)| n)
        };
        let (first, last) = (number(batch.messages().first()), number(batch.messages().last()));
        self.held.push_back(HeldMessages { messages: OrderedMessages::Batch(batch), first, last });
    }

    /// Like [`UniformDelivery::deliver`], for a run.
    pub(super) fn deliver_run(&mut self, run: MessageRun, cx: &mut Cx<'_>) {
        let Some((_, first, last)) = run.span().filter(|_| self.enabled) else {
            return cx.run_up(run);
        };
        self.held.push_back(HeldMessages { messages: OrderedMessages::Run(run), first, last });
    }

    /// Schedules a report after the stream has advanced or a view has begun.
    pub(super) fn schedule_report(&mut self, cx: &mut Cx<'_>) {
        self.in_view.reported = false;
        if self.enabled || !self.member_reports.is_empty() || !self.sequencer_minimums.is_empty() {
            cx.arm(ADVANCE, cx.now);
        }
    }

    /// Takes the position reports out of a batch.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let reports =
            if batch.multicast { &mut self.sequencer_minimums } else { &mut self.member_reports };
        batch.retain(|m| {
            let Some(&Extension::UniformProgress { view, seqno }) =
                m.headers.extension_of(ProtId::SEQUENCER)
            else {
                return true;
            };
            let progress = (view, seqno);
            reports.entry(src).and_modify(|r| *r = progress.max(*r)).or_insert(progress);
            self.in_view.unanswered_report = None;
            cx.arm(ADVANCE, cx.now);
            cx.mark_consumed(Consumed::one(src, m.receipt));
            false
        });
    }

    /// Records multicasts that bypass total order.
    pub(super) fn record_bypassing(&mut self, batch: &Batch) {
        let numbers = batch.messages().iter().filter_map(|m| multicast_seqno(m));
        if let Some(last) = numbers.max() {
            let last_unordered_seqno = self.last_unordered_seqno.entry(batch.src).or_default();
            *last_unordered_seqno = last.max(*last_unordered_seqno);
        }
    }

    /// Reports new positions, and delivers the messages that all members have.
    pub(super) fn advance(&mut self, view: &View, cx: &mut Cx<'_>) {
        if !view.members.iter().all(|m| capabilities::is_rgroups(*m)) {
            return self.release_held(cx);
        }
        let (sequencer, number) = (view.coordinator(), view.id.id);
        let received_locally = cx
            .ask_below(|reply| Query::DeliveredUpTo { of: sequencer, multicast: true, reply })
            .unwrap_or_default();
        let received_by_all = progress(&self.sequencer_minimums, sequencer, view);
        // Once all members have reported, the minimum is certain to approach any higher report.
        let awaits_announcement = received_by_all > Some(NOTHING_RECEIVED)
            && self.in_view.unanswered_report > received_by_all;
        if sequencer == cx.local() {
            let others = view.members[1..].iter().map(|m| progress(&self.member_reports, *m, view));
            let enabled = self.enabled || others.clone().any(|n| n.is_some());
            // The sequencer updates its own position only after new ordered messages. Its
            // announcements also advance its stream, so otherwise each announcement would trigger
            // another one.
            if !core::mem::replace(&mut self.in_view.reported, true) {
                self.member_reports.insert(sequencer, (number, received_locally));
            }
            let all = view.members.iter().map(|m| progress(&self.member_reports, *m, view));
            let lowest = all.min().flatten().unwrap_or(NOTHING_RECEIVED);
            if enabled && self.in_view.announced.replace(lowest) != Some(lowest) {
                cx.send_down(message(None, (number, lowest)));
            }
        } else if (self.enabled || received_by_all.is_some())
            && !awaits_announcement
            && !core::mem::replace(&mut self.in_view.reported, true)
        {
            self.in_view.unanswered_report = Some(received_locally);
            cx.mark_if(Mark::PositionReportBypassesFlowControl, || {
                super::capacity_below(Some(sequencer), 0, cx)
                    .is_some_and(|capacity| !capacity.immediate)
            });
            cx.send_down(message(Some(sequencer), (number, received_locally)));
        }
        let safe = self.held.iter().take_while(|h| Some(h.last) <= received_by_all).count();
        self.held.drain(..safe).for_each(|h| h.messages.deliver(cx));
    }

    /// Delivers the held messages at the end of a view, and resets the state for `next`.
    pub(super) fn leave_view(&mut self, next: &View, cx: &mut Cx<'_>) {
        self.release_held(cx);
        self.in_view = PerViewState::default();
        self.last_unordered_seqno.retain(|m, _| next.contains(*m));
        for reports in [&mut self.member_reports, &mut self.sequencer_minimums] {
            reports.retain(|m, (view, _)| next.contains(*m) && *view >= next.id.id);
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
        let last_unordered_seqno = sequencer.and_then(|m| self.last_unordered_seqno.get(&m));
        self.delivered()
            .zip(last_unordered_seqno)
            .is_some_and(|(delivered, last_unordered_seqno)| delivered < *last_unordered_seqno)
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
fn progress(reports: &VecMap<Uuid, ViewAndSeqno>, of: Uuid, view: &View) -> Option<i64> {
    reports.get(&of).filter(|(number, _)| *number == view.id.id).map(|(_, n)| *n)
}

/// Builds a position report. It is sent as control traffic, which bypasses flow control, because
/// the held messages may have used up all credit and cannot be released without the report.
fn message(to: Option<Uuid>, (view, seqno): ViewAndSeqno) -> wire::Message {
    let mut m = wire::Message::multicast(Body::Empty);
    m.dest = to.map(Into::into);
    m.into_control()
        .with_flags(Flags::OOB)
        .with_extension(Extension::UniformProgress { view, seqno })
}
