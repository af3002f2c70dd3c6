//! The queues in which messages wait above the protocols.
//!
//! Each queue is FIFO and independent of the others, with an exception for messages to a subset of
//! the members. They are sent as unicasts, so they keep their order relative to the unicasts to
//! each addressee. A synchronous message whose acknowledgement also confirms earlier messages must
//! not overtake them.

use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::protocols::stable::stability_blockers;
use crate::stack::query::SendCapacity;
use crate::stack::queued::{Filter, Path, Paths};
use crate::wire::{Address, Flags};
use crate::{Cx, Message, Mutant, OpId, Query, SendToken, SyncLevel, Time, Uuid};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

/// The non-empty queues.
pub(super) type Queues = BTreeMap<QueueKey, VecDeque<QueuedMessage>>;

/// The destination, and whether the messages are out of band.
pub(super) type QueueKey = (Destination, bool);

/// The destination of a queue. Messages to all subsets share `Subset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Destination {
    All,
    One(Uuid),
    Subset,
}

/// A queued message.
#[derive(Debug)]
pub(super) struct QueuedMessage {
    pub(super) msg: Message,
    pub(super) bytes: u64,
    /// When the message became the head of its queue. Only from then on does it count as blocked.
    pub(super) head_since: Time,
    /// Whether a `Blocked` event was emitted for the message.
    pub(super) reported: bool,
}

impl QueuedMessage {
    pub(super) fn op(&self) -> Option<OpId> {
        self.msg.token.as_ref().and_then(SendToken::op)
    }
}

/// Totals over all queues.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) messages: u64,
    /// The messages whose senders wait for their admission.
    pub(super) awaited: u64,
    /// The cost of the other messages.
    pub(super) accepted_bytes: u64,
}

impl Totals {
    pub(super) fn add(&mut self, queued: &QueuedMessage) {
        self.messages += 1;
        match queued.msg.token {
            Some(_) => self.awaited += 1,
            None => self.accepted_bytes += queued.bytes.max(MIN_MESSAGE_COST),
        }
    }

    pub(super) fn remove(&mut self, queued: &QueuedMessage) {
        self.messages -= 1;
        match queued.msg.token {
            Some(_) => self.awaited -= 1,
            None => self.accepted_bytes -= queued.bytes.max(MIN_MESSAGE_COST),
        }
    }
}

/// Returns the addressees of `m` if it is sent to a subset, and an empty slice otherwise.
pub(super) fn subset(m: &Message) -> &[Uuid] {
    m.sync.as_ref().and_then(|s| s.to.as_deref()).unwrap_or_default()
}

/// Returns the key of the queue for `m`.
pub(super) fn key_of(m: &Message) -> QueueKey {
    let to = match m.dest.as_ref().and_then(Address::uuid) {
        Some(member) => Destination::One(member),
        None if subset(m).is_empty() => Destination::All,
        None => Destination::Subset,
    };
    (to, m.has(Flags::OOB))
}

/// Returns a member for which another queue holds a message that `m` must not overtake.
pub(super) fn blocked_by_earlier(queues: &Queues, m: &Message) -> Option<Uuid> {
    if queues.is_empty() {
        return None;
    }
    let (to, oob) = key_of(m);
    let earlier =
        |to| queues.get(&(to, oob)).into_iter().flatten().take_while(|w| w.msg.serial < m.serial);
    match to {
        Destination::All => None,
        Destination::One(d) => {
            let named = earlier(Destination::Subset).any(|w| subset(&w.msg).contains(&d));
            let first = earlier(Destination::Subset).next().filter(|_| named)?;
            blocked_by_earlier(queues, &first.msg).or(Some(d))
        }
        Destination::Subset => {
            subset(m).iter().copied().find(|d| earlier(Destination::One(*d)).next().is_some())
        }
    }
}

/// Returns whether the acknowledgements of `m` also cover all earlier messages.
pub(super) fn acks_cover_earlier(m: &Message) -> bool {
    match &m.sync {
        Some(sync) => sync.level != SyncLevel::OnReceive,
        None => m.has(Flags::RSVP),
    }
}

/// Returns whether one of `queues` holds a message that `filter` selects.
pub(super) fn is_queued(queues: &Queues, filter: &Filter) -> bool {
    queues.iter().any(|((to, _), queue)| {
        let messages = queue.iter().map(|w| &w.msg);
        match (*to, filter.dest) {
            (Destination::All, None) => filter.matches(messages),
            (Destination::One(to), Some(dest)) => to == dest && filter.matches(messages),
            (Destination::Subset, Some(dest)) => {
                filter.matches(messages.filter(|m| subset(m).contains(&dest)))
            }
            (Destination::All, Some(_)) | (Destination::One(_) | Destination::Subset, None) => {
                false
            }
        }
    })
}

/// Returns whether `m` could overtake an earlier message that its acknowledgements have to cover.
pub(super) fn would_overtake(queues: &Queues, m: &Message, cx: &Cx<'_>) -> bool {
    if cx.mutant(Mutant::AckCoversOnePath) {
        return false;
    }
    let has_earlier = |dest: Option<Uuid>| {
        let paths = Paths::Except(Path::of(m, dest.is_none(), cx));
        let filter = Filter { dest, before: m.serial, paths, accepted_only: false };
        is_queued(queues, &filter) || filter.matches_below(cx)
    };
    acks_cover_earlier(m)
        && match key_of(m).0 {
            Destination::All => has_earlier(None),
            Destination::One(member) => has_earlier(Some(member)),
            Destination::Subset => subset(m).iter().any(|member| has_earlier(Some(*member))),
        }
}

/// Starts the wait of the new head of `queue`, if there is one.
pub(super) fn start_head_wait(queue: &mut VecDeque<QueuedMessage>, now: Time) {
    if let Some(first) = queue.front_mut() {
        first.head_since = now;
    }
}

/// Returns the capacity of flow control for this queue. Of a large message, only the first fragment
/// needs credit. If `window_full`, no multicast is accepted.
pub(super) fn capacity(
    (to, oob): QueueKey,
    bytes: u64,
    window_full: bool,
    cx: &Cx<'_>,
) -> SendCapacity {
    let first = crate::stack::size::first_fragment_len(bytes, cx);
    let query_capacity = |dest| {
        cx.ask_below(|reply| Query::SendCapacity { dest, oob, bytes: first as usize, reply })
    };
    let replied = match to {
        Destination::All => query_capacity(None),
        Destination::One(member) => query_capacity(Some(member)),
        // Each copy waits below for its own credit, so that a slow member blocks no other. The
        // message waits here only while too many copies do.
        Destination::Subset => cx
            .ask_below(|reply| Query::SubsetBlockers(reply))
            .map(|limited_by| SendCapacity { limited_by, ..SendCapacity::default() }),
    };
    let mut capacity = replied.unwrap_or(SendCapacity {
        queue_open: true,
        immediate: true,
        credit: u64::MAX,
        free_bytes: u64::MAX,
        free_messages: u64::MAX,
        limited_by: Vec::new(),
    });
    if window_full && to == Destination::All {
        let more = stability_blockers(cx).into_iter().filter(|m| !capacity.limited_by.contains(m));
        let more: Vec<Uuid> = more.collect();
        capacity.limited_by.extend(more);
        (capacity.queue_open, capacity.immediate) = (false, false);
    }
    capacity
}
