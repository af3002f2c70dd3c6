//! The queues in which messages wait above the protocols.
//!
//! Each queue is FIFO and independent of the others, with an exception for messages to a subset.
//! They are sent as unicasts, so they keep their order relative to the unicasts to each addressee.

use crate::protocols::rsvp::MAX_OUTSTANDING;
use crate::protocols::stable::stability_blockers;
use crate::stack::query::SendCapacity;
use crate::stack::queued::{Filter, Path, Paths};
use crate::wire::{Address, Flags};
use crate::{Cx, Message, OpId, Query, SendToken, SyncLevel, Time, Uuid};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

/// The non-empty queues.
pub(super) type Queues = BTreeMap<QueueKey, VecDeque<Waiting>>;

/// The destination, and whether the messages are out of band.
pub(super) type QueueKey = (To, bool);

/// The destination of a queue. Messages to all subsets share `Subset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum To {
    All,
    One(Uuid),
    Subset,
}

/// A queued message.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) msg: Message,
    pub(super) bytes: u64,
    /// When the message became the head of its queue. Only from then on does it count as blocked.
    pub(super) head_since: Time,
    /// Whether a `Blocked` event was emitted for the message.
    pub(super) reported: bool,
}

impl Waiting {
    pub(super) fn op(&self) -> Option<OpId> {
        self.msg.token.as_ref().and_then(SendToken::op)
    }
}

/// Returns the addressees of `m` if it is sent to a subset, and an empty slice otherwise.
pub(super) fn subset(m: &Message) -> &[Uuid] {
    m.sync.as_ref().and_then(|s| s.to.as_deref()).unwrap_or_default()
}

/// Returns the key of the queue for `m`.
pub(super) fn key_of(m: &Message) -> QueueKey {
    let to = match m.dest.as_ref().and_then(Address::uuid) {
        Some(member) => To::One(member),
        None if subset(m).is_empty() => To::All,
        None => To::Subset,
    };
    (to, m.has(Flags::OOB))
}

/// Returns a member for which another queue holds a message that `m` must not overtake.
pub(super) fn held_up_by(queues: &Queues, m: &Message) -> Option<Uuid> {
    let (to, oob) = key_of(m);
    let earlier =
        |to| queues.get(&(to, oob)).into_iter().flatten().take_while(|w| w.msg.serial < m.serial);
    match to {
        To::All => None,
        To::One(d) => {
            let named = earlier(To::Subset).any(|w| subset(&w.msg).contains(&d));
            let first = earlier(To::Subset).next().filter(|_| named)?;
            held_up_by(queues, &first.msg).or(Some(d))
        }
        To::Subset => subset(m).iter().copied().find(|d| earlier(To::One(*d)).next().is_some()),
    }
}

/// Returns whether the acknowledgements of `m` also cover all earlier messages.
pub(super) fn covers_earlier(m: &Message) -> bool {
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
            (To::All, None) => filter.matches(messages),
            (To::One(to), Some(dest)) => to == dest && filter.matches(messages),
            (To::Subset, Some(dest)) => {
                filter.matches(messages.filter(|m| subset(m).contains(&dest)))
            }
            (To::All, Some(_)) | (To::One(_) | To::Subset, None) => false,
        }
    })
}

/// Returns whether `m` could overtake an earlier message that its acknowledgements have to cover.
pub(super) fn would_overtake(queues: &Queues, m: &Message, cx: &Cx<'_>) -> bool {
    #[cfg(feature = "mutants")]
    if cx.mutant(crate::stack::mutants::Mutant::AckCoversOnePath) {
        return false;
    }
    let has_earlier = |dest: Option<Uuid>| {
        let paths = Paths::Except(Path::of(m, dest.is_none(), cx));
        let filter = Filter { dest, before: m.serial, paths, accepted_only: false };
        is_queued(queues, &filter) || filter.matches_below(cx)
    };
    covers_earlier(m)
        && match key_of(m).0 {
            To::All => has_earlier(None),
            To::One(member) => has_earlier(Some(member)),
            To::Subset => subset(m).iter().any(|member| has_earlier(Some(*member))),
        }
}

/// Starts the wait of the new head of `queue`, if there is one.
pub(super) fn start_head_wait(queue: &mut VecDeque<Waiting>, now: Time) {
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
    let first = match cx.ask_below(|reply| Query::FragmentSize(reply)) {
        Some(size) => bytes.min(size),
        _ => bytes,
    };
    let ask = |dest| {
        cx.ask_below(|reply| Query::SendCapacity { dest, oob, bytes: first as usize, reply })
    };
    let replied = match to {
        To::All => ask(None),
        To::One(member) => ask(Some(member)),
        // Each copy waits below for its own credit, so that a slow member blocks no other. The
        // message waits here only while RSVP has no free id.
        To::Subset => match cx.ask_below(|reply| Query::Syncs(reply)) {
            Some(open) if open >= MAX_OUTSTANDING as u64 => ask(None),
            _ => None,
        },
    };
    let mut capacity = match replied {
        Some(capacity) => capacity,
        _ => SendCapacity {
            queue_open: true,
            immediate: true,
            credit: u64::MAX,
            free_bytes: u64::MAX,
            free_messages: u64::MAX,
            limited_by: Vec::new(),
        },
    };
    if window_full && to == To::All {
        let more = stability_blockers(cx).into_iter().filter(|m| !capacity.limited_by.contains(m));
        let more: Vec<Uuid> = more.collect();
        capacity.limited_by.extend(more);
        (capacity.queue_open, capacity.immediate) = (false, false);
    }
    capacity
}
