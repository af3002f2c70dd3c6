//! The receiver's half: the stream of the sequencer becomes messages of those who sent them.
//!
//! Credit is owed to the sequencer, whose multicast it was, while the application consumes a message
//! of somebody else: receipts going up name an account here ([`Accounts`]), and what is consumed of
//! it is passed on as consumed of the sequencer.

use super::Sequencer;
use super::fragments::is_partial;
use super::seen::Seen;
use super::stale_order::{ends_term, is_void};
use crate::types::capabilities;
use crate::types::message::multicast_number;
use crate::wire::header::{SequencerHeader, SequencerKind};
use crate::wire::{Address, Decode, Header, ProtId, Reader};
use crate::{
    AppEvent, Batch, Consumed, Cx, Dir, DropReason, Event, FlushEvent, MembershipEvent, Message,
    Ordered, Pool, Query, Receipt, StateEvent, Trace, Uuid, View, wire,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// What was delivered, and what waits to be.
#[derive(Debug)]
pub(super) struct Delivering {
    seen: Seen,
    accounts: Accounts,
    /// Ordered by members that are not the sequencer of the installed view: of a later one.
    early: BTreeMap<Uuid, Vec<Message>>,
    /// The stream of the sequencer from the first message of a member that joined with a view which this
    /// one has skipped: it waits for the view that contains that member.
    beyond: Vec<Message>,
    /// Who ordered before this view and does not any more.
    former: BTreeSet<Uuid>,
    /// Members of the view that ordered in any earlier view and do not in this one.
    relieved: BTreeSet<Uuid>,
    /// Members that a merge brought back, until their first new message. What they forward again
    /// before that may have been delivered on this side already.
    reunited: BTreeSet<Uuid>,
    /// Removed members whose discarded messages were reported in this view.
    reported: BTreeSet<Uuid>,
}

/// Whose credit the messages are paid with that were given to the application.
#[derive(Debug, Default)]
struct Accounts {
    /// The last ones, by sequencer and epoch. The number of the first is `first`.
    known: VecDeque<(Uuid, u32)>,
    first: u32,
}

/// Messages that wait for a view; only without flow control more can come.
const MOST_EARLY: usize = 65_536;

/// Changes of the sequencer that consumption may lag behind.
const MOST_ACCOUNTS: usize = 64;

impl Accounts {
    /// Under which number a receipt goes up.
    fn number(&mut self, of: Uuid, epoch: u32) -> u32 {
        if self.known.back() != Some(&(of, epoch)) {
            self.known.push_back((of, epoch));
            if self.known.len() > MOST_ACCOUNTS {
                self.known.pop_front();
                self.first = self.first.wrapping_add(1);
            }
        }
        self.first.wrapping_add(self.known.len() as u32 - 1)
    }

    fn account(&self, number: u32) -> Option<(Uuid, u32)> {
        self.known.get(number.wrapping_sub(self.first) as usize).copied()
    }
}

/// Room for so many messages is made at once.
const MOST_ROOM: usize = 16;

/// The messages that go up next, of one sender.
#[derive(Debug, Default)]
struct Run(Option<Batch>);

impl Run {
    /// Returns the batch that ends before this message.
    fn push(&mut self, src: Uuid, m: Message, room: usize) -> Option<Batch> {
        match &mut self.0 {
            Some(batch) if batch.src == src => {
                batch.push(m);
                None
            }
            other => other.replace(Batch::begun(src, m, room.min(MOST_ROOM))),
        }
    }
}

impl Delivering {
    pub(super) fn new(window: u32) -> Self {
        Self {
            seen: Seen::new(window),
            accounts: Accounts::default(),
            early: BTreeMap::new(),
            beyond: Vec::new(),
            former: BTreeSet::new(),
            relieved: BTreeSet::new(),
            reunited: BTreeSet::new(),
            reported: BTreeSet::new(),
        }
    }

    pub(super) fn seen(&self) -> &Seen {
        &self.seen
    }

    /// Whether the stream of the sequencer waits for a view.
    pub(super) fn waits(&self) -> bool {
        !self.beyond.is_empty()
    }

    /// Whether messages that `by` has ordered will be delivered after a later view. What a relieved
    /// sequencer has ordered may wait for ever: its authors forward it again.
    pub(super) fn holds(&self, by: Uuid, sequencer: Option<Uuid>) -> bool {
        match sequencer == Some(by) {
            true => self.waits(),
            false => self.early.contains_key(&by) && !self.relieved.contains(&by),
        }
    }

    pub(super) fn early(&self) -> usize {
        self.early.values().map(Vec::len).sum()
    }

    /// Whether messages that were ordered in a view between `before` and `view` will be delivered
    /// in `view`.
    fn has_skipped(&self, before: &View, view: &View, local: Uuid) -> bool {
        let skipped = match view.is_merge() {
            true => view.subgroups.iter().all(|subgroup| subgroup.id != before.id),
            false => view.id.id.saturating_sub(before.id.id) > 1,
        };
        let held = self.new_authors(before.coordinator(), &self.beyond);
        skipped && held.chain(self.early_authors(view, local)).any(|m| view.contains(m))
    }

    /// The authors of the undelivered `messages` that `by` has ordered.
    fn new_authors(&self, by: Uuid, messages: &[Message]) -> impl Iterator<Item = Uuid> {
        let origins = messages.iter().filter_map(move |m| origin(by, m));
        origins.filter(|(author, seqno)| !self.seen.has(*author, *seqno)).map(|(author, _)| author)
    }

    /// The authors of what the sequencer of `view` ordered before this member installed it.
    fn early_authors(&self, view: &View, local: Uuid) -> impl Iterator<Item = Uuid> {
        let next = view.coordinator();
        let early = self.early.get(&next).filter(|_| view.together(local, next));
        self.new_authors(next, early.map_or(&[], Vec::as_slice))
    }

    /// Whether `m` was the sequencer in an earlier view and is not in the installed one.
    pub(super) fn is_relieved(&self, m: Uuid) -> bool {
        self.relieved.contains(&m)
    }

    /// What is owed below for what was consumed above.
    pub(super) fn owed(&self, what: &Consumed) -> Option<Consumed> {
        if what.pool != Pool::Ordered {
            return None;
        }
        let (from, epoch) = self.accounts.account(what.epoch)?;
        let Consumed { bytes, messages, .. } = *what;
        let none = Receipt { pool: Pool::Multicast, epoch, ..Receipt::default() };
        Some(Consumed { bytes, messages, ..Consumed::one(from, none) })
    }

    /// This view is installed.
    pub(super) fn enter(&mut self, former: Option<Uuid>, view: &View, local: Uuid) {
        self.seen.enter(view);
        self.reported.clear();
        self.reunited.retain(|m| view.contains(*m));
        self.reunited.extend(view.members.iter().filter(|m| view.reunites(local, **m)));
        let next = view.coordinator();
        let ordered = view.subgroups.iter().map(View::coordinator).chain(former);
        self.former = ordered.filter(|m| *m != next).collect();
        self.relieved.extend(&self.former);
        self.relieved.retain(|m| *m != next && view.contains(*m));
    }

    /// What a sequencer had ordered when a merge relieved it may come in the merged view and look early.
    /// Its senders have forwarded it again; once that is delivered, it must not keep its credit.
    ///
    /// A sender that has left forwards nothing again. Its messages are kept in case they are early after
    /// all, but their credit is returned.
    pub(super) fn drop_outdated(&mut self, cx: &mut Cx<'_>) {
        let seen = &self.seen;
        self.early.retain(|src, messages| {
            let done = |(of, seqno)| seen.has(of, seqno);
            let outdated =
                messages.iter().take_while(|m| origin(*src, m).is_some_and(done)).count();
            messages.drain(..outdated).for_each(|m| settle(*src, m.receipt, cx));
            if self.relieved.contains(src) {
                for m in messages.iter_mut().filter(|m| m.receipt.pool != Pool::Exempt) {
                    if origin(*src, m).is_some_and(|(of, n)| !cx.is_member(of) || done((of, n))) {
                        settle(*src, core::mem::take(&mut m.receipt), cx);
                    }
                }
            }
            !messages.is_empty()
        });
    }

    /// Discards a message that `src` ordered for a view that this member was not in, or has left.
    fn skip(&self, src: Uuid, m: &Message, cx: &mut Cx<'_>) {
        let is_new = origin(src, m).is_none_or(|(author, seqno)| !self.seen.has(author, seqno));
        if let Some(number) = multicast_number(m).filter(|_| is_new && !is_void(m)) {
            cx.raise(Dir::Up, Event::skipped(src, number));
        }
        settle(src, m.receipt, cx);
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        for (src, messages) in core::mem::take(&mut self.early) {
            messages.iter().for_each(|m| settle(src, m.receipt, cx));
        }
        self.beyond.clear();
        self.former.clear();
        self.relieved.clear();
    }
}

pub(super) fn settle(from: Uuid, receipt: Receipt, cx: &mut Cx<'_>) {
    if receipt.pool != Pool::Exempt {
        cx.mark_consumed(Consumed::one(from, receipt));
    }
}

impl Sequencer {
    /// Multicasts, some of them with our header.
    pub(super) fn receive_ordered(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let ours = |m: &Message| {
            !super::is_outside(m)
                && matches!(m.headers.get(ProtId::SEQUENCER), Some(Header::Sequencer(_)))
        };
        let mut ordered: Vec<Message> = match batch.messages().iter().all(ours) {
            true => batch.take_all(),
            false => {
                let (ordered, rest) = batch.take_all().into_iter().partition(ours);
                batch.replace(rest);
                ordered
            }
        };
        let is_end = |m: &Message| self.view.as_ref().is_some_and(|view| ends_term(m, view));
        if let Some(end) = ordered.iter().rposition(is_end) {
            let held = self.delivering.early.remove(&src).unwrap_or_default();
            for m in held.into_iter().chain(ordered.drain(..end)) {
                self.delivering.skip(src, &m, cx);
            }
        }
        ordered.extract_if(.., |m| is_void(m)).for_each(|m| settle(src, m.receipt, cx));
        if ordered.is_empty() {
            return;
        }
        let in_office = self.sequencer() == Some(src);
        // A member of JGroups may have ordered it before it knew of this view; others deliver it.
        let late = !capabilities::is_rgroups(src) && self.delivering.former.contains(&src);
        #[cfg(feature = "mutants")]
        let late = late || cx.mutant(crate::stack::mutants::Mutant::EverybodyOrders);
        if in_office || late {
            self.deliver_all(src, ordered, cx);
        } else if self.delivering.early() + ordered.len() <= MOST_EARLY {
            self.delivering.early.entry(src).or_default().extend(ordered);
        } else {
            for m in ordered {
                cx.drop_from_peer(DropReason::OverLimit, Some(src));
                settle(src, m.receipt, cx);
            }
        }
        self.delivering.drop_outdated(cx);
        self.pump_after_emissions(cx);
    }

    /// Tells of the view that follows `before`, and delivers what waited for its joiners. Messages of
    /// those that it excludes cannot follow it, and that is said.
    pub(super) fn deliver_view(
        &mut self,
        before: Option<&View>,
        view: &Arc<View>,
        cx: &mut Cx<'_>,
    ) {
        if before.is_some_and(|before| self.delivering.has_skipped(before, view, cx.local())) {
            cx.raise(Dir::Down, FlushEvent::DeliveredInAnotherView);
        }
        let beyond = core::mem::take(&mut self.delivering.beyond);
        let before = before.unwrap_or(view);
        let src = before.coordinator();
        let mut senders: BTreeSet<Uuid> =
            beyond.iter().filter_map(|m| Some(origin(src, m)?.0)).collect();
        senders.extend(self.delivering.early_authors(view, cx.local()));
        let mut of: Vec<Uuid> =
            senders.into_iter().filter(|m| before.contains(*m) && !view.contains(*m)).collect();
        of.extend(cuts_stream_short(before, view, cx.local()).then_some(src));
        if !of.is_empty() {
            cx.trace(|| Trace::FlushIncomplete { of: of.clone() });
            cx.notify_app(AppEvent::FlushIncomplete { of });
        }
        cx.raise(Dir::Up, MembershipEvent::View(Arc::clone(view)));
        self.deliver_all(src, beyond, cx);
    }

    /// What the sequencer of the view that is installed now has ordered in it before.
    pub(super) fn deliver_early(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        let next = view.coordinator();
        let early = core::mem::take(&mut self.delivering.early);
        for (src, mut messages) in early {
            // What it ordered for the other side of a merge was delivered there before this view.
            if let Some(last) = cx.ask_below(|reply| Query::MergeBoundary(src, reply)) {
                let before = |m: &mut Message| multicast_number(m).is_some_and(|n| n <= last);
                for m in messages.extract_if(.., before) {
                    self.delivering.skip(src, &m, cx);
                }
            }
            if src == next {
                self.deliver_all(src, messages, cx);
            } else if view.contains(src) {
                self.delivering.early.insert(src, messages);
            } else {
                messages.iter().for_each(|m| settle(src, m.receipt, cx));
            }
        }
    }

    fn deliver_all(&mut self, src: Uuid, ordered: Vec<Message>, cx: &mut Cx<'_>) {
        let mut run = Run::default();
        let mut left = ordered.len();
        for m in ordered {
            self.deliver(src, m, left, &mut run, cx);
            left -= 1;
        }
        if let Some(batch) = run.0 {
            self.uniform.deliver(batch, cx);
        }
        self.went_on(cx);
    }

    /// More of the order was delivered.
    pub(super) fn went_on(&mut self, cx: &mut Cx<'_>) {
        self.uniform.stir(cx);
        if self.ordering.held() > 0 {
            self.drop_held_and_delivered(cx);
        }
    }

    /// Delivers what `src` has ordered; `room`: how many messages may follow.
    fn deliver(&mut self, src: Uuid, mut m: Message, room: usize, run: &mut Run, cx: &mut Cx<'_>) {
        if self.delivering.waits() && self.sequencer() == Some(src) {
            return self.delivering.beyond.push(m);
        }
        let Some(Header::Sequencer(h)) = m.headers.get(ProtId::SEQUENCER) else { return };
        let SequencerHeader { kind, seqno, flush_ack } = *h;
        let receipt = m.receipt;
        let ordered = multicast_number(&m).map(|number| Ordered { by: src, number, own: seqno });
        let (sender, mut m) = match kind {
            SequencerKind::Bcast => {
                m.headers.remove(ProtId::SEQUENCER);
                (src, m)
            }
            SequencerKind::WrappedBcast => match unwrap(&m) {
                Some((sender, _)) if joins(sender, cx) && self.sequencer() == Some(src) => {
                    return self.delivering.beyond.push(m);
                }
                Some((sender, inner)) => {
                    let mut inner = Message::from(inner);
                    inner.receipt = self.receipt(src, sender, receipt);
                    (sender, inner)
                }
                None => {
                    cx.drop_from_peer(DropReason::Malformed, Some(src));
                    return settle(src, receipt, cx);
                }
            },
            SequencerKind::Forward | SequencerKind::Flush => {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                return settle(src, receipt, cx);
            }
        };
        let unwanted = sender == cx.local() && self.own.is_unwanted(seqno);
        if !self.is_news(sender, seqno, flush_ack, is_partial(&m), cx) {
            if let Some(ordered) = ordered {
                self.report_if_tail(sender, ordered, cx);
                // Anything else that is not news has been delivered before.
                if unwanted || !cx.is_member(sender) {
                    cx.raise(Dir::Up, Event::skipped(src, ordered.number));
                }
            }
            return settle(src, receipt, cx);
        }
        m.ordered = ordered.map(Box::new);
        if let Some(batch) = run.push(sender, m, room) {
            self.uniform.deliver(batch, cx);
        }
    }

    /// Raises `FlushIncomplete` if a discarded message was ordered before the view that removed its
    /// sender. Members that did not lag behind the sequencer have delivered it.
    fn report_if_tail(&mut self, sender: Uuid, ordered: Ordered, cx: &mut Cx<'_>) {
        if cx.is_member(sender) || self.delivering.seen.has(sender, ordered.own) {
            return;
        }
        if cx
            .ask_below(|reply| Query::PrecedesRemoval {
                of: sender,
                src: ordered.by,
                seqno: ordered.number,
                reply,
            })
            .unwrap_or(false)
            && self.delivering.reported.insert(sender)
        {
            cx.trace(|| Trace::OrderedTailDiscarded { of: sender });
            cx.notify_app(AppEvent::FlushIncomplete { of: [sender].into() });
        }
    }

    /// Notes that this message has come in the order. Whether it is to be delivered.
    pub(super) fn is_news(
        &mut self,
        sender: Uuid,
        seqno: i64,
        flush_ack: bool,
        partial: bool,
        cx: &mut Cx<'_>,
    ) -> bool {
        self.counters.received_broadcasts += 1;
        let own = sender == cx.local();
        let returned = own.then(|| self.take_returned(seqno, flush_ack, cx));
        let member = self.view.as_ref().is_some_and(|v| v.contains(sender));
        if !member {
            cx.drop_from_peer(DropReason::NotAMember, Some(sender));
            return false;
        }
        let awaited = returned.as_ref().is_none_or(|r| r.awaited);
        let seen = &mut self.delivering.seen;
        let mut is_new = || match partial && capabilities::is_rgroups(sender) {
            true => !seen.has(sender, seqno),
            false => seen.note(sender, seqno),
        };
        if !awaited || !is_new() {
            self.counters.duplicates += 1;
            cx.drop_from_peer(DropReason::Duplicate, Some(sender));
            if self.delivering.reunited.contains(&sender) {
                cx.raise(Dir::Down, FlushEvent::DeliveredInAnotherView);
            }
            if !own && !partial && capabilities::is_rgroups(sender) {
                cx.raise(Dir::Up, StateEvent::OrderedAgain { author: sender, seqno });
            }
            return false;
        }
        self.delivering.reunited.remove(&sender);
        let wanted = returned.is_none_or(|r| !r.unwanted);
        self.counters.delivered += u64::from(wanted);
        wanted
    }

    /// The receipt with which a message of `sender` goes up that `src` has ordered.
    pub(super) fn receipt(&mut self, src: Uuid, sender: Uuid, receipt: Receipt) -> Receipt {
        if receipt.pool != Pool::Multicast || src == sender {
            return receipt;
        }
        let epoch = self.delivering.accounts.number(src, receipt.epoch);
        Receipt { pool: Pool::Ordered, epoch, ..receipt }
    }
}

/// Whether `view` is a merge that ends the sequencer's stream for this subgroup without an agreement on
/// its last message. That happens if it replaces the sequencer, or if the sequencer comes from another
/// subgroup. Members that have installed `view` do not deliver the rest of that stream.
fn cuts_stream_short(before: &View, view: &View, local: Uuid) -> bool {
    let sequencer = before.coordinator();
    let stays = |m: Uuid| view.contains(m) && view.together(local, m);
    view.is_merge()
        && view.contains(sequencer)
        && (view.coordinator() != sequencer || !stays(sequencer))
        && capabilities::is_rgroups(sequencer)
        && !capabilities::repairs_tails(local)
        && before.members.iter().any(|m| *m != local && stays(*m))
}

/// Whether `m` is no member yet, and will be with the view that waits.
fn joins(m: Uuid, cx: &Cx<'_>) -> bool {
    !cx.is_member(m) && cx.ask_below(|reply| Query::Joins(m, reply)).unwrap_or(false)
}

/// Who sent what `src` has ordered, and under which number of its own.
pub(super) fn origin(src: Uuid, m: &wire::Message) -> Option<(Uuid, i64)> {
    let Some(Header::Sequencer(h)) = m.headers.get(ProtId::SEQUENCER) else { return None };
    let sender = if h.kind == SequencerKind::Bcast { src } else { unwrap(m)?.0 };
    Some((sender, h.seqno))
}

/// The message that was forwarded, and who sent it.
pub(super) fn unwrap(m: &wire::Message) -> Option<(Uuid, wire::Message)> {
    let mut r = Reader::new(m.body.as_bytes()?.clone());
    let mut inner = wire::Message::decode(&mut r).ok()?;
    r.finish("ordered message").ok()?;
    let sender = inner.src.as_ref().and_then(Address::uuid)?;
    inner.headers.remove(ProtId::SEQUENCER)?;
    inner.is_multicast().then_some((sender, inner))
}
