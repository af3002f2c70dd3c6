//! Holds multicasts and views, in order, while this member fetches a state. Afterwards, filters out
//! the multicasts that the fetched state already contains.

use super::applied::AppliedOrderedSeqnos;
use crate::PeerChange::{Joined, Reunited};
use crate::types::route::route_kind;
use crate::types::state_contents::{Contents, Inclusion};
use crate::wire::route::RouteKind;
use crate::wire::{Hints, SeqnoPair};
use crate::{Batch, Consumed, Digest, Disposition, Message, Pool, Uuid, VecMap, ViewChange};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// Minimum cost of a message without flow control, in bytes, so that empty messages are bounded
/// too.
const MIN_COST: u64 = 128;

/// An entry of [`FetchBuffer`].
#[derive(Debug)]
pub(super) enum Item {
    Messages(Batch),
    View(ViewChange),
    /// See [`StateEvent::OrderedAgain`](crate::StateEvent::OrderedAgain).
    OrderedAgain {
        author: Uuid,
        seqno: i64,
        position: Option<(Uuid, i64)>,
    },
    /// See [`StateEvent::MissedFragments`](crate::StateEvent::MissedFragments).
    MissedFragments(Uuid, (Uuid, i64)),
}

/// The queue of held messages and views. Messages with flow control do not count towards its limit,
/// because their senders get no new credit until they are consumed.
#[derive(Debug, Default)]
pub(super) struct FetchBuffer {
    items: VecDeque<Item>,
    /// Bytes of messages without flow control.
    exempt_bytes: u64,
    messages: u64,
}

impl FetchBuffer {
    /// Holds an item other than [messages](Self::messages).
    pub(super) fn push(&mut self, item: Item) {
        self.items.push_back(item);
    }

    pub(super) fn messages(&mut self, batch: Batch) {
        // A flow-controlled message has an exempt receipt if a repeated fragment completed it.
        let is_exempt =
            |m: &&Message| m.receipt.pool == Pool::Exempt && m.receipt.reassembled.is_none();
        let exempt = batch.messages().iter().filter(is_exempt);
        self.exempt_bytes += exempt.map(|m| (m.length() as u64).max(MIN_COST)).sum::<u64>();
        self.messages += batch.len() as u64;
        if !batch.is_empty() {
            self.items.push_back(Item::Messages(batch));
        }
    }

    /// Returns whether a view that contains `member` is held.
    pub(super) fn has_view_with(&self, member: Uuid) -> bool {
        self.items.iter().any(|item| matches!(item, Item::View(v) if v.contains(member)))
    }

    /// Returns the bytes of held messages without flow control.
    pub(super) fn exempt_bytes(&self) -> u64 {
        self.exempt_bytes
    }

    /// Returns the highest held seqno of each sender.
    pub(super) fn highest(&self) -> VecMap<Uuid, i64> {
        let mut highest = VecMap::new();
        for item in &self.items {
            let Item::Messages(batch) = item else { continue };
            for (of, n) in batch.messages().iter().filter_map(|m| m.numbered(batch.src)) {
                highest
                    .entry(of)
                    .and_modify(|max_seqno| *max_seqno = n.max(*max_seqno))
                    .or_insert(n);
            }
        }
        highest
    }

    /// Returns the sequencer and its seqno for each held ordered message that arrived before the
    /// last held view with which `peer` joined or was reunited.
    pub(super) fn ordered_before_arrival(&self, peer: Uuid) -> Vec<(Uuid, i64)> {
        let arrival = self
            .items
            .iter()
            .rposition(|i| matches!(i, Item::View(v) if matches!(v.peer(peer), Joined | Reunited)));
        let batches = self.items.iter().take(arrival.unwrap_or(0)).filter_map(|item| match item {
            Item::Messages(batch) => Some(batch.messages()),
            Item::View(_) | Item::OrderedAgain { .. } | Item::MissedFragments(..) => None,
        });
        batches
            .flatten()
            .filter_map(|m| m.ordered.as_ref().map(|o| (o.by, o.sequencer_seqno)))
            .collect()
    }

    /// Returns all entries in arrival order.
    pub(super) fn into_items(self) -> impl Iterator<Item = Item> {
        self.items.into_iter()
    }

    /// Returns the number of held messages.
    pub(super) fn len(&self) -> u64 {
        self.messages
    }
}

/// The highest seqno of each sender that the fetched state contains.
///
/// View changes do not affect it: a departed member may return in a merge, with messages that the
/// state contains.
#[derive(Debug, Default)]
pub(super) struct FetchedStateFilter {
    /// Whether a state has been fetched.
    pub(super) has_state: bool,
    /// The highest seqno in the state, for each sender whose messages are still filtered.
    highest_in_state: VecMap<Uuid, i64>,
    /// Senders from which a regular message beyond the state arrived in this turn.
    caught_up_senders: Vec<Uuid>,
    /// The totally ordered messages that were applied, by their original senders' seqnos.
    pub(super) applied: AppliedOrderedSeqnos,
    /// The multicasts that the application's state currently contains: those of the last fetched
    /// state, and those delivered since.
    pub(super) contents: Contents,
}

/// The result of removing from a batch the messages that a fetched state supersedes.
#[derive(Debug, Default)]
pub(super) struct Filtered {
    /// Their credit, which must still be returned to the sender.
    pub(super) pending_credit: Vec<Consumed>,
    /// The number of these messages that are [`Inclusion::Missing`].
    pub(super) missing: u64,
}

impl FetchedStateFilter {
    /// Records the contents of a newly fetched state.
    pub(super) fn set(&mut self, state: Contents) {
        self.has_state = true;
        self.caught_up_senders.clear();
        self.highest_in_state = state.senders().collect();
        self.contents.replace(state);
    }

    /// Records that the multicasts of `of` above `after`, up to and including `last`, are not
    /// passed to the application; see [`StateEvent::Skipped`](crate::StateEvent::Skipped). Those
    /// that the last fetched state contains are not recorded as missing.
    pub(super) fn skip(&mut self, of: Uuid, after: i64, last: i64) {
        let in_state = self.highest_in_state.get(&of).copied().unwrap_or(0);
        self.contents.skip(of, after.max(in_state), last);
    }

    /// Raises `delivered` to cover messages that this member's fetched state contains but that have
    /// not been delivered here yet.
    pub(super) fn extend_digest(&self, mut delivered: Digest) -> Digest {
        for (m, highest_in_state) in &self.highest_in_state {
            if let Some(pair) = delivered.get(*m)
                && pair.delivered < *highest_in_state
            {
                let received = pair.received.max(*highest_in_state);
                delivered.set(*m, SeqnoPair { delivered: *highest_in_state, received });
            }
        }
        delivered
    }

    /// Returns whether a multicast that has just arrived is within the boundary of the state.
    pub(super) fn covers(&self, (of, seqno): (Uuid, i64)) -> bool {
        self.highest_in_state.get(&of).is_some_and(|highest| seqno <= *highest)
    }

    /// Returns whether messages of `src` must still be checked against the state.
    pub(super) fn filters_sender(&self, src: Uuid) -> bool {
        self.highest_in_state.contains_key(&src)
    }

    /// Removes from `batch` the messages that the state contains or that can no longer be delivered
    /// in order. RPC requests are marked instead, because their callers wait for a response.
    pub(super) fn filter_batch(&mut self, batch: &mut Batch) -> Filtered {
        let (src, oob) = (batch.src, batch.oob);
        let mut discarded = Filtered::default();
        if !oob
            && self.highest_in_state.is_empty()
            && batch.messages().iter().all(|m| m.ordered.is_none())
        {
            if let Some((of, n)) = batch.messages().iter().filter_map(|m| m.numbered(src)).max() {
                self.contents.add(of, n);
            }
            return discarded;
        }
        batch.retain(|m| {
            let (hint, disposition) = match self.receive(src, oob, m) {
                // A state covers raw messages and RPCs, but no topic or fork channel.
                _ if route_kind(src, m).is_some_and(|kind| kind != RouteKind::Method) => {
                    return true;
                }
                _ if m.is_tombstone => return true,
                Inclusion::Later => return true,
                Inclusion::Included => (Hints::IN_STATE, Disposition::Handled),
                Inclusion::Missing => {
                    discarded.missing += 1;
                    (Hints::MISSING_FROM_STATE, Disposition::Failed)
                }
            };
            if crate::types::message::is_rpc_request(m) {
                m.hints |= hint;
                return true;
            }
            discarded
                .pending_credit
                .push(Consumed { disposition, ..Consumed::one(src, m.receipt) });
            false
        });
        discarded
    }

    /// Classifies a multicast of `src`, and records it if it is to be delivered.
    fn receive(&mut self, src: Uuid, oob: bool, m: &Message) -> Inclusion {
        let Some((of, n)) = m.numbered(src) else { return Inclusion::Later };
        let highest_in_state = self.highest_in_state.get(&of).copied();
        let own = m.ordered.as_ref().map(|o| o.sender_seqno);
        let superseded_by_state = highest_in_state
            .is_some_and(|highest_in_state| n <= highest_in_state)
            || own.is_some_and(|n| self.applied.has(src, n));
        if superseded_by_state && self.contents.is_skipped(of, n) {
            return Inclusion::Missing;
        }
        if let Some(own) = own {
            self.applied.advance(src, own, own);
        }
        if superseded_by_state {
            return Inclusion::Included;
        }
        self.contents.add(of, n);
        if highest_in_state.is_some() && !oob && self.caught_up_senders.last() != Some(&of) {
            self.caught_up_senders.push(of);
        }
        Inclusion::Later
    }

    /// Stops filtering the messages of senders from which a regular message beyond the state has
    /// arrived.
    ///
    /// Regular messages arrive in order, so all later messages of such a sender are beyond the
    /// state too. The exception is an earlier OOB message that filled the gap before the regular
    /// one: it can reach this layer after the regular one, within the same turn. Filtering
    /// therefore continues until the end of the turn.
    pub(super) fn end_turn(&mut self) {
        while let Some(src) = self.caught_up_senders.pop() {
            self.highest_in_state.remove(&src);
        }
    }
}
