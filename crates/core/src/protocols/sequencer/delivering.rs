//! The receiver's side: unwraps the sequencer's stream into the messages of their authors.
//!
//! Credit must return to the sequencer, which sent the multicast, although the application consumes
//! a message of the author. Receipts therefore refer to an entry of [`Accounts`], through which
//! their consumption is attributed to the sequencer.

use super::ordering::{end_of_term, view_number};
use super::seen::DeliveredSeqnos;
use super::{Sequencer, is_non_final_fragment};
use crate::protocols::gms::is_synchronous;
use crate::stack::tombstone;
use crate::types::capabilities;
use crate::types::message::multicast_seqno;
use crate::wire::envelope::LastOrdered;
use crate::wire::header::{SequencerHeader, SequencerKind};
use crate::wire::{self, Body, Extension, Header, ProtId};
use crate::{
    AckEvent, AppEvent, Batch, Consumed, Cx, Dir, DropReason, Event, FlushEvent, Mark,
    MembershipEvent, Message, Mutant, Ordered, PeerChange, Pool, Query, Receipt, StateEvent, Trace,
    Uuid, VecMap, View, ViewChange, ViewId,
};
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

/// The record of delivered messages, and the ordered messages that wait for a view.
#[derive(Debug, Default)]
pub(super) struct DeliveryState {
    seen: DeliveredSeqnos,
    accounts: Accounts,
    /// Messages ordered by members that are not the sequencer of the installed view, but may be
    /// that of a later one.
    buffered_before_view: VecMap<Uuid, Vec<Message>>,
    /// Ordered messages that wait for the next view. Holding starts at the first message whose
    /// author joined in a view that this member skipped, and includes all later messages to
    /// preserve the order. They are delivered after the view that contains the author.
    awaiting_joiner_view: Vec<Message>,
    /// The sequencers that the installed view replaced.
    former: BTreeSet<Uuid>,
    /// Members of the view that were the sequencer of any earlier view and are not now.
    past_sequencers: BTreeSet<Uuid>,
    /// The members from which no new message has been delivered since a merge. Until then, they may forward
    /// a message again that only this partition has delivered. That includes the members of this partition,
    /// which may have missed its last ordered messages.
    silent_since_merge: BTreeSet<Uuid>,
    /// Removed members whose discarded messages were reported in this view.
    reported: BTreeSet<Uuid>,
    /// For each member, the number of the view since which it has shared this member's views.
    together_since: VecMap<Uuid, u64>,
    /// The synchronous views that this member has accepted since it installed the last one.
    pub(super) accepted_views: Vec<ViewId>,
}

/// The sequencer accounts that the messages passed to the application are charged to.
#[derive(Debug, Default)]
struct Accounts {
    /// The latest accounts, as sequencer and epoch. The front entry has the number `first`.
    known: VecDeque<(Uuid, u32)>,
    first: u32,
}

/// Maximum number of messages held for a view. It can only be exceeded without flow control.
const MAX_BUFFERED_BEFORE_VIEW: usize = 65_536;

/// Maximum number of sequencer accounts remembered. A message that the application consumes after
/// more sequencer changes than this returns no credit.
const MAX_ACCOUNTS: usize = 64;

impl Accounts {
    /// Returns the number by which receipts refer to this account.
    fn number(&mut self, of: Uuid, epoch: u32) -> u32 {
        if self.known.back() != Some(&(of, epoch)) {
            self.known.push_back((of, epoch));
            if self.known.len() > MAX_ACCOUNTS {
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

/// Maximum initial capacity of a batch, in messages.
const MAX_BATCH_CAPACITY: usize = 16;

/// Consecutive messages of one author that are delivered next.
#[derive(Debug, Default)]
struct PendingBatch(Option<Batch>);

impl PendingBatch {
    /// Appends `m`. Returns the previous batch if `m` starts a new one.
    fn push(&mut self, src: Uuid, m: Message, remaining: usize) -> Option<Batch> {
        match &mut self.0 {
            Some(batch) if batch.src == src => {
                batch.push(m);
                None
            }
            other => other.replace(Batch::with_first(
                src,
                m,
                Vec::with_capacity(remaining.clamp(1, MAX_BATCH_CAPACITY)),
            )),
        }
    }
}

impl DeliveryState {
    pub(super) fn new(window: u32) -> Self {
        Self { seen: DeliveredSeqnos::new(window), ..Self::default() }
    }

    pub(super) fn seen(&self) -> &DeliveredSeqnos {
        &self.seen
    }

    /// Answers [`Query::LacksOrdered`].
    pub(super) fn lacks(&self, author: Uuid, last: LastOrdered) -> bool {
        let addressed = self.together_since.get(&author).is_some_and(|view| *view <= last.view);
        addressed && !self.seen.has(author, last.seqno)
    }

    /// Returns whether the sequencer's stream waits for a view.
    pub(super) fn is_waiting_for_view(&self) -> bool {
        !self.awaiting_joiner_view.is_empty()
    }

    /// Returns whether messages that `by` has ordered will be delivered after a later view. Those
    /// of a replaced sequencer may never be, because their authors forward them again.
    pub(super) fn holds(&self, by: Uuid, sequencer: Option<Uuid>) -> bool {
        match sequencer == Some(by) {
            true => self.is_waiting_for_view(),
            false => {
                self.buffered_before_view.contains_key(&by) && !self.past_sequencers.contains(&by)
            }
        }
    }

    /// Returns the number of messages held until their sender becomes the sequencer.
    pub(super) fn buffered_before_view(&self) -> usize {
        self.buffered_before_view.values().map(Vec::len).sum()
    }

    /// Returns the authors of the undelivered `messages` that `by` has ordered.
    fn new_authors(&self, by: Uuid, messages: &[Message]) -> impl Iterator<Item = Uuid> {
        let origins = messages.iter().filter_map(move |m| origin(by, m));
        origins.filter(|(author, seqno)| !self.seen.has(*author, *seqno)).map(|(author, _)| author)
    }

    /// Returns the authors of the messages that the sequencer of `view`, or that of a skipped view,
    /// ordered before this member installed `view`.
    fn buffered_authors(&self, view: &ViewChange) -> Vec<Uuid> {
        let mut sequencers = skipped_sequencers(view);
        if view.keeps(view.coordinator()) {
            sequencers.push(view.coordinator());
        }
        let mut authors = Vec::new();
        for src in sequencers {
            if let Some(messages) = self.buffered_before_view.get(&src) {
                authors.extend(self.new_authors(src, messages));
            }
        }
        authors
    }

    /// Returns whether this member has accepted a view for each number that `view` skips, and `member` has
    /// created none of them. It may then have ordered its messages for a partition of its own.
    fn knows_no_term_of(&self, member: Uuid, view: &ViewChange) -> bool {
        let Some(previous) = &view.previous else { return false };
        let is_known = |number| self.accepted_views.iter().any(|id| id.id == number);
        (previous.id.id + 1..view.id.id).all(is_known)
            && self.accepted_views.iter().all(|id| id.creator != member)
    }

    /// Translates the consumption of ordered messages into consumption on the sequencer's account.
    pub(super) fn sequencer_credit(&self, consumed: &Consumed) -> Option<Consumed> {
        if consumed.pool != Pool::Ordered {
            return None;
        }
        let (from, epoch) = self.accounts.account(consumed.epoch)?;
        let Consumed { bytes, messages, reassembled, .. } = *consumed;
        let none = Receipt { pool: Pool::Multicast, epoch, ..Receipt::default() };
        Some(Consumed { bytes, messages, reassembled, ..Consumed::one(from, none) })
    }

    /// Updates the state for a new view. `former` is the sequencer of the previous one.
    pub(super) fn on_view(&mut self, former: Option<Uuid>, view: &ViewChange) {
        self.seen.on_view(view);
        self.reported.clear();
        self.accepted_views.clear();
        self.together_since.retain(|m, _| view.keeps(*m));
        for member in view.members.iter() {
            self.together_since.entry(*member).or_insert(view.id.id);
        }
        self.silent_since_merge.retain(|m| view.contains(*m));
        if !view.reunited.is_empty() {
            self.silent_since_merge.extend(view.members.iter());
        }
        let next = view.coordinator();
        let ordered = view.subgroups.iter().map(View::coordinator).chain(former);
        self.former = ordered.filter(|m| *m != next).collect();
        self.past_sequencers.extend(&self.former);
        self.past_sequencers.retain(|m| *m != next && view.contains(*m));
    }

    /// Drops held messages that have been delivered through another sequencer.
    ///
    /// The last multicasts of a sequencer that a merge replaced may arrive in the merged view. They
    /// are held, because they look like messages of a future sequencer. Their authors forward them
    /// again to the new sequencer, and once those are delivered, the held duplicates are dropped so
    /// that their credit is returned.
    ///
    /// An author that has left forwards nothing again. Its held messages are kept, in case they do
    /// belong to a later view, but their credit is returned now.
    pub(super) fn drop_outdated(&mut self, cx: &mut Cx<'_>) {
        let seen = &self.seen;
        self.buffered_before_view.retain(|src, messages| {
            let done = |(of, seqno)| seen.has(of, seqno);
            let outdated =
                messages.iter().take_while(|m| origin(*src, m).is_some_and(done)).count();
            messages.drain(..outdated).for_each(|m| return_credit(*src, m.receipt, cx));
            if self.past_sequencers.contains(src) {
                for m in messages.iter_mut().filter(|m| m.receipt.pool != Pool::Exempt) {
                    if origin(*src, m).is_some_and(|(of, n)| !cx.is_member(of) || done((of, n))) {
                        cx.mark(Mark::FormerSequencerCreditReturned);
                        return_credit(*src, core::mem::take(&mut m.receipt), cx);
                    }
                }
            }
            !messages.is_empty()
        });
    }

    /// Discards a message that `src` ordered for a view that this member was not in, or has left.
    fn skip(&self, src: Uuid, m: &Message, cx: &mut Cx<'_>) {
        let is_new = origin(src, m).is_none_or(|(author, seqno)| !self.seen.has(author, seqno));
        if let Some(number) = multicast_seqno(m).filter(|_| is_new && end_of_term(m).is_none()) {
            cx.raise(Dir::Up, Event::skipped(src, number));
        }
        return_credit(src, m.receipt, cx);
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        for (src, messages) in core::mem::take(&mut self.buffered_before_view) {
            messages.iter().for_each(|m| return_credit(src, m.receipt, cx));
        }
        self.awaiting_joiner_view.clear();
        self.former.clear();
        self.accepted_views.clear();
        self.together_since.clear();
        self.past_sequencers.clear();
    }
}

/// Returns the author of a message that `src` has ordered, and the author's seqno.
fn origin(src: Uuid, m: &Message) -> Option<(Uuid, i64)> {
    let Some(Header::Sequencer(h)) = m.headers.get(ProtId::SEQUENCER) else { return None };
    let sender = if h.kind == SequencerKind::Bcast { src } else { m.unwrapped()?.0 };
    Some((sender, h.seqno))
}

/// Marks an undelivered message as consumed, which returns its credit to `from`.
pub(super) fn return_credit(from: Uuid, receipt: Receipt, cx: &mut Cx<'_>) {
    if receipt.pool != Pool::Exempt {
        cx.mark_consumed(Consumed::one(from, receipt));
    }
}

/// Counts a message of `from` as dropped, and returns its credit.
pub(super) fn reject(from: Uuid, receipt: Receipt, reason: DropReason, cx: &mut Cx<'_>) {
    cx.drop_from_peer(reason, Some(from));
    return_credit(from, receipt, cx);
}

impl Sequencer {
    /// Takes the ordered messages out of a batch of multicasts, and delivers or holds them.
    pub(super) fn receive_ordered(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        let is_sequencer = self.sequencer() == Some(src);
        let is_ordered = |m: &Message| {
            let has_header = matches!(m.headers.get(ProtId::SEQUENCER), Some(Header::Sequencer(_)));
            !super::bypasses_order(m) && (has_header || (m.is_tombstone && is_sequencer))
        };
        let mut ordered: Vec<Message> = match batch.messages().iter().all(is_ordered) {
            true => batch.take_all(),
            false => {
                let (ordered, rest) = batch.take_all().into_iter().partition(is_ordered);
                batch.replace(rest);
                ordered
            }
        };
        let installed = self.view.as_ref().map(|view| view_number(view));
        let is_end = |m: &Message| end_of_term(m).is_some_and(|view| Some(view) <= installed);
        if let Some(end) = ordered.iter().rposition(is_end) {
            let held = self.delivering.buffered_before_view.remove(&src).unwrap_or_default();
            for m in held.into_iter().chain(ordered.drain(..end)) {
                cx.mark(Mark::EndOfTermDiscardsMessages);
                self.delivering.skip(src, &m, cx);
            }
        }
        ordered
            .extract_if(.., |m| end_of_term(m).is_some())
            .for_each(|m| return_credit(src, m.receipt, cx));
        if ordered.is_empty() {
            return;
        }
        // A JGroups sequencer that this view replaced may have ordered these messages before it
        // installed the view. Other members deliver such messages, so this member does too.
        let late = !capabilities::is_rgroups(src) && self.delivering.former.contains(&src);
        let late = late || cx.mutant(Mutant::EverybodyOrders);
        if is_sequencer || late {
            self.deliver_all(src, ordered, cx);
        } else if self.delivering.buffered_before_view() + ordered.len() <= MAX_BUFFERED_BEFORE_VIEW
        {
            self.delivering.buffered_before_view.entry(src).or_default().extend(ordered);
        } else {
            for m in ordered {
                reject(src, m.receipt, DropReason::OverLimit, cx);
            }
        }
        self.delivering.drop_outdated(cx);
        self.schedule_send_queued(cx);
    }

    /// Delivers the messages of the [`skipped_sequencers`] before `view`. Their authors may have
    /// got them back, and then do not forward them again.
    ///
    /// The first message of a joiner and all later ones remain held for [`Self::deliver_view`].
    pub(super) fn deliver_skipped_terms(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        if self.delivering.is_waiting_for_view() {
            return;
        }
        for src in skipped_sequencers(view) {
            let Some(mut messages) = self.delivering.buffered_before_view.remove(&src) else {
                continue;
            };
            let is_of_joiner = |m: &Message| {
                origin(src, m).is_some_and(|(author, _)| view.peer(author) == PeerChange::Joined)
            };
            let first_held = messages.iter().position(is_of_joiner).unwrap_or(messages.len());
            let held = messages.split_off(first_held);
            cx.mark(Mark::SkippedTermDelivered);
            // Members that have installed the skipped views deliver these messages only if `src` had a term there.
            if !messages.is_empty() && self.delivering.knows_no_term_of(src, view) {
                cx.mark(Mark::DoubtfulTermReported);
                cx.trace(|| Trace::FlushIncomplete { of: [src].into() });
                cx.notify_app(AppEvent::FlushIncomplete { of: [src].into() });
            }
            self.deliver_all(src, messages, cx);
            if !held.is_empty() {
                self.delivering.buffered_before_view.insert(src, held);
                return;
            }
        }
    }

    /// Passes up `view`, and then delivers the messages that waited for its
    /// joining members. Held messages of members that the view removes can no longer be delivered;
    /// the application is notified of that with `FlushIncomplete`.
    pub(super) fn deliver_view(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        let awaiting_joiner_view = core::mem::take(&mut self.delivering.awaiting_joiner_view);
        let before = view.previous.as_ref().unwrap_or(view);
        let src = before.coordinator();
        let held = self.delivering.new_authors(src, &awaiting_joiner_view);
        let senders: BTreeSet<Uuid> = held.chain(self.delivering.buffered_authors(view)).collect();
        if view.skips_views && senders.iter().any(|m| view.contains(*m)) {
            cx.raise(Dir::Down, FlushEvent::DeliveredInAnotherView);
        }
        let of: Vec<Uuid> =
            senders.into_iter().filter(|m| before.contains(*m) && !view.contains(*m)).collect();
        if !of.is_empty() {
            cx.mark(Mark::HeldOrderedTailReported);
            cx.trace(|| Trace::FlushIncomplete { of: of.clone() });
            cx.notify_app(AppEvent::FlushIncomplete { of });
        }
        cx.raise(Dir::Up, MembershipEvent::View(view.clone()));
        self.deliver_all(src, awaiting_joiner_view, cx);
        for src in skipped_sequencers(view) {
            if let Some(messages) = self.delivering.buffered_before_view.remove(&src) {
                self.deliver_all(src, messages, cx);
            }
        }
    }

    /// Delivers the messages that the sequencer of the new view ordered before this member
    /// installed it.
    pub(super) fn deliver_buffered(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = self.view.clone() else { return };
        let next = view.coordinator();
        let buffered_before_view = core::mem::take(&mut self.delivering.buffered_before_view);
        for (src, mut messages) in buffered_before_view {
            // Skip the messages that `src` ordered for another partition before the merge. They
            // belong to that partition's view, not to this one.
            if let Some(last) = cx.ask_below(|reply| Query::MergeBoundary(src, reply)) {
                let before = |m: &mut Message| multicast_seqno(m).is_some_and(|n| n <= last);
                for m in messages.extract_if(.., before) {
                    cx.mark(Mark::OrderedForOtherSubgroup);
                    self.delivering.skip(src, &m, cx);
                }
            }
            if src == next {
                self.deliver_all(src, messages, cx);
            } else if view.contains(src) {
                self.delivering.buffered_before_view.insert(src, messages);
            } else {
                messages.iter().for_each(|m| return_credit(src, m.receipt, cx));
            }
        }
    }

    fn deliver_all(&mut self, src: Uuid, ordered: Vec<Message>, cx: &mut Cx<'_>) {
        let mut pending = PendingBatch::default();
        let mut left = ordered.len();
        for m in ordered {
            self.deliver(src, m, left, &mut pending, cx);
            left -= 1;
        }
        if let Some(batch) = pending.0 {
            self.uniform.deliver(batch, cx);
        }
        self.stream_advanced(cx);
    }

    /// Updates uniform delivery and the held forwards after the ordered stream has advanced.
    pub(super) fn stream_advanced(&mut self, cx: &mut Cx<'_>) {
        self.uniform.schedule_report(cx);
        if self.ordering.held() > 0 {
            self.drop_held_and_delivered(cx);
        }
    }

    /// Delivers a message that `src` has ordered. `remaining` is the number of messages still to
    /// process, including this one.
    fn deliver(
        &mut self,
        src: Uuid,
        mut m: Message,
        remaining: usize,
        pending: &mut PendingBatch,
        cx: &mut Cx<'_>,
    ) {
        if self.delivering.is_waiting_for_view() && self.sequencer() == Some(src) {
            return self.delivering.awaiting_joiner_view.push(m);
        }
        if m.is_tombstone && origin(src, &m).is_none() {
            // Its author is unknown, so it stands for a message of the sequencer.
            m.headers.remove(ProtId::SEQUENCER);
            if let Some(batch) = pending.push(src, m, remaining) {
                self.uniform.deliver(batch, cx);
            }
            return;
        }
        let Some(Header::Sequencer(h)) = m.headers.get(ProtId::SEQUENCER) else { return };
        let SequencerHeader { kind, seqno, flush_ack } = *h;
        let receipt = m.receipt;
        let ordered = multicast_seqno(&m).map(|number| Ordered {
            by: src,
            sequencer_seqno: number,
            sender_seqno: seqno,
        });
        let (sender, mut m) = match kind {
            SequencerKind::Bcast => {
                m.headers.remove(ProtId::SEQUENCER);
                self.record_if_own_fragment(src, &m, &m.body, ordered, cx);
                (src, m)
            }
            SequencerKind::WrappedBcast => match m.unwrapped_by(|b| cx.decode_nested(b).ok()) {
                Some((sender, _)) if joins(sender, cx) && self.sequencer() == Some(src) => {
                    return self.delivering.awaiting_joiner_view.push(m);
                }
                Some((sender, inner)) => {
                    self.record_if_own_fragment(sender, &inner, &m.body, ordered, cx);
                    let mut inner = Message::from(inner);
                    inner.receipt = self.receipt(src, sender, receipt);
                    if m.is_tombstone {
                        tombstone::make(sender, &mut inner);
                    }
                    (sender, inner)
                }
                None => return reject(src, receipt, DropReason::Malformed, cx),
            },
            SequencerKind::Forward | SequencerKind::Flush => {
                return reject(src, receipt, DropReason::Malformed, cx);
            }
        };
        for extension in m.headers.extensions() {
            if let Extension::Follows(last) = *extension
                && self.delivering.lacks(sender, last)
            {
                cx.raise(Dir::Up, AckEvent::MissedOrdered(sender, last.seqno));
            }
        }
        let loopback_disabled =
            sender == cx.local() && self.own_messages.is_loopback_disabled(seqno);
        let partial = is_non_final_fragment(&m);
        let position = ordered.map(|ordered| (src, ordered.sequencer_seqno));
        if !self.accept(sender, seqno, position, flush_ack, partial, cx) {
            if let Some(ordered) = ordered {
                self.record_if_ordered_in_skipped_view(sender, ordered, partial, cx);
                // Report the seqno as skipped only if the message is never delivered here: it
                // disabled loopback, its author has left, or its first copy was discarded. Any
                // other rejected message is a duplicate of a delivered one.
                let discarded = self.delivering.seen.was_discarded(sender, seqno);
                if loopback_disabled || !cx.is_member(sender) || discarded {
                    cx.raise(Dir::Up, Event::skipped(src, ordered.sequencer_seqno));
                }
            }
            return return_credit(src, receipt, cx);
        }
        m.ordered = ordered.map(Box::new);
        if let Some(batch) = pending.push(sender, m, remaining) {
            self.uniform.deliver(batch, cx);
        }
    }

    /// Records `m` for a later [leave](super::reassembly), if it is a final fragment of this member. `body` is that of
    /// the sequencer's multicast.
    fn record_if_own_fragment(
        &mut self,
        author: Uuid,
        m: &wire::Message,
        body: &Body,
        ordered: Option<Ordered>,
        cx: &Cx<'_>,
    ) {
        let is_own = author == cx.local() && capabilities::is_rgroups(author);
        if is_own
            && m.headers.fragment().is_some()
            && !is_non_final_fragment(m)
            && let Some(ordered) = ordered.filter(|ordered| Some(ordered.by) == self.sequencer())
        {
            self.reassembly.record(ordered, body, cx.group());
        }
    }

    /// Raises `FlushIncomplete` if a discarded message may have been ordered in a view that this
    /// member skips. Members that installed that view have delivered it.
    ///
    /// The message therefore has its position in the total order, and is recorded as seen. If a
    /// merge brings the sender back and it forwards the message again, this member drops that copy
    /// as the others do, instead of delivering it at a later position.
    fn record_if_ordered_in_skipped_view(
        &mut self,
        sender: Uuid,
        ordered: Ordered,
        partial: bool,
        cx: &mut Cx<'_>,
    ) {
        if cx.is_member(sender) || self.delivering.seen.has(sender, ordered.sender_seqno) {
            return;
        }
        if !cx.ask_below(|reply| Query::InSkippedView(sender, reply)).unwrap_or(false) {
            return;
        }
        // A fragmented message counts as ordered only with its last fragment.
        if !partial && capabilities::is_rgroups(sender) {
            self.delivering.seen.record_discarded(sender, ordered.sender_seqno);
        }
        if self.delivering.reported.insert(sender) {
            cx.mark(Mark::AuthorOfSkippedViewReported);
            cx.trace(|| Trace::OrderedTailDiscarded { of: sender });
            cx.notify_app(AppEvent::FlushIncomplete { of: [sender].into() });
        }
    }

    /// Records a message of the ordered stream, and returns whether to deliver it. `seqno` is that of its
    /// author `sender`, and `position` has the sequencer and its seqno.
    pub(super) fn accept(
        &mut self,
        sender: Uuid,
        seqno: i64,
        position: Option<(Uuid, i64)>,
        flush_ack: bool,
        partial: bool,
        cx: &mut Cx<'_>,
    ) -> bool {
        self.counters.received_broadcasts += 1;
        let own = sender == cx.local();
        let returned = own.then(|| self.on_own_message_ordered(seqno, flush_ack, cx));
        let member = self.view.as_ref().is_some_and(|v| v.contains(sender));
        if !member {
            cx.drop_from_peer(DropReason::NotAMember, Some(sender));
            return false;
        }
        let awaited = returned.as_ref().is_none_or(|r| r.awaited);
        let seen = &mut self.delivering.seen;
        let mut is_new = || match partial && capabilities::is_rgroups(sender) {
            true => !seen.has(sender, seqno),
            false => seen.record(sender, seqno),
        };
        if !awaited || !is_new() {
            self.counters.duplicates += 1;
            cx.drop_from_peer(DropReason::Duplicate, Some(sender));
            if !own && self.delivering.silent_since_merge.contains(&sender) {
                cx.mark_if(Mark::OwnSideForwardsAgain, || {
                    let since = self.delivering.together_since.get(&sender);
                    since.zip(self.view.as_ref()).is_some_and(|(since, view)| *since < view.id.id)
                });
                cx.raise(Dir::Down, FlushEvent::DeliveredInAnotherView);
            }
            if !own && !partial && capabilities::is_rgroups(sender) {
                cx.raise(Dir::Up, StateEvent::OrderedAgain { author: sender, seqno, position });
            }
            return false;
        }
        self.delivering.silent_since_merge.remove(&sender);
        if own
            && !partial
            && let Some(view) = &self.view
        {
            // A view can overtake messages that were ordered before it, and that its joiners never get.
            let sent_in = returned.as_ref().and_then(|outcome| outcome.sent_in);
            let view = sent_in.map_or(view.id.id, |sent_in| sent_in.min(view.id.id));
            self.own_messages.set_last_ordered(LastOrdered { view, seqno });
        }
        let wanted = returned.is_none_or(|r| !r.loopback_disabled);
        self.counters.delivered += u64::from(wanted);
        wanted
    }

    /// Returns the receipt to pass up with a message of `sender` that `src` has ordered.
    pub(super) fn receipt(&mut self, src: Uuid, sender: Uuid, receipt: Receipt) -> Receipt {
        if receipt.pool != Pool::Multicast || src == sender {
            return receipt;
        }
        let epoch = self.delivering.accounts.number(src, receipt.epoch);
        Receipt { pool: Pool::Ordered, epoch, ..receipt }
    }
}

/// Returns the members whose whole term as sequencer may lie in the views that `view` skips, in the
/// order of their succession. The survivors have agreed on their streams, because `view` removes
/// them.
fn skipped_sequencers(view: &ViewChange) -> Vec<Uuid> {
    let Some(previous) = &view.previous else { return Vec::new() };
    if !view.skips_views || !view.reunited.is_empty() || !is_synchronous(view) {
        return Vec::new();
    }
    let removed = previous.members.iter().copied().take_while(|m| !view.contains(*m));
    // The first one is the sequencer of the previous view.
    removed.skip(1).collect()
}

/// Returns whether `m` is not a member yet and joins with the pending view.
fn joins(m: Uuid, cx: &Cx<'_>) -> bool {
    cx.group().pending_view.as_ref().is_some_and(|view| view.peer(m) == PeerChange::Joined)
}
