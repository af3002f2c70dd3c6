//! The lines in which messages wait above the protocols. Each keeps its order and holds up no other,
//! but for what goes to a subset: that travels as unicasts, so it keeps its place among the unicasts to
//! each member that it names.

use crate::protocols::rsvp::MAX_OUTSTANDING;
use crate::protocols::stable::who_holds_back;
use crate::stack::query::SendCapacity;
use crate::stack::queued::{Filter, Path, Paths};
use crate::wire::{Address, Flags};
use crate::{Cx, Message, OpId, Query, SendToken, SyncLevel, Time, Uuid};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

/// What waits, by line.
pub(super) type Lines = BTreeMap<LineKey, VecDeque<Waiting>>;

/// Destination and "out of band".
pub(super) type LineKey = (To, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum To {
    All,
    One(Uuid),
    Subset,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) msg: Message,
    pub(super) bytes: u64,
    /// Since when it is the first of its line; before that it waits for its turn.
    pub(super) first_since: Time,
    pub(super) reported: bool,
}

impl Waiting {
    pub(super) fn op(&self) -> Option<OpId> {
        self.msg.token.as_ref().and_then(SendToken::op)
    }
}

/// The members that `m` names, if it goes to a subset.
pub(super) fn subset(m: &Message) -> &[Uuid] {
    m.sync.as_ref().and_then(|s| s.to.as_deref()).unwrap_or_default()
}

/// The line of `m`.
pub(super) fn key_of(m: &Message) -> LineKey {
    let to = match m.dest.as_ref().and_then(Address::uuid) {
        Some(member) => To::One(member),
        None if subset(m).is_empty() => To::All,
        None => To::Subset,
    };
    (to, m.has(Flags::OOB))
}

/// The member for whom something waits in another line that `m` must not overtake.
pub(super) fn held_up_by(lines: &Lines, m: &Message) -> Option<Uuid> {
    let (to, oob) = key_of(m);
    let earlier =
        |to| lines.get(&(to, oob)).into_iter().flatten().take_while(|w| w.msg.serial < m.serial);
    match to {
        To::All => None,
        To::One(d) => {
            let named = earlier(To::Subset).any(|w| subset(&w.msg).contains(&d));
            let first = earlier(To::Subset).next().filter(|_| named)?;
            held_up_by(lines, &first.msg).or(Some(d))
        }
        To::Subset => subset(m).iter().copied().find(|d| earlier(To::One(*d)).next().is_some()),
    }
}

/// Whether the acknowledgements of `m` stand for all earlier messages too.
pub(super) fn covers_earlier(m: &Message) -> bool {
    match &m.sync {
        Some(sync) => sync.level != SyncLevel::OnReceive,
        None => m.has(Flags::RSVP),
    }
}

/// Whether a message that `filter` selects waits in one of `lines`.
pub(super) fn is_queued(lines: &Lines, filter: &Filter) -> bool {
    lines.iter().any(|((to, _), queue)| {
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

/// Whether `m` could overtake an earlier message that its acknowledgements have to cover.
pub(super) fn would_overtake(lines: &Lines, m: &Message, cx: &Cx<'_>) -> bool {
    #[cfg(feature = "mutants")]
    if cx.mutant(crate::stack::mutants::Mutant::AckCoversOnePath) {
        return false;
    }
    let has_earlier = |dest: Option<Uuid>| {
        let paths = Paths::Except(Path::of(m, dest.is_none(), cx));
        let filter = Filter { dest, before: m.serial, paths, accepted_only: false };
        is_queued(lines, &filter) || filter.matches_below(cx)
    };
    covers_earlier(m)
        && match key_of(m).0 {
            To::All => has_earlier(None),
            To::One(member) => has_earlier(Some(member)),
            To::Subset => subset(m).iter().any(|member| has_earlier(Some(*member))),
        }
}

/// Another message became the first of its line, if any is left: its wait begins.
pub(super) fn new_first(queue: &mut VecDeque<Waiting>, now: Time) {
    if let Some(first) = queue.front_mut() {
        first.first_since = now;
    }
}

/// What flow control says about the line of `key`. Of a large message only the first fragment must
/// fit for it to leave. With the own window full (`window_full`) no multicast enters.
pub(super) fn room((to, oob): LineKey, bytes: u64, window_full: bool, cx: &Cx<'_>) -> SendCapacity {
    let first = match cx.ask_below(|reply| Query::FragmentSize(reply)) {
        Some(size) => bytes.min(size),
        _ => bytes,
    };
    let ask = |dest| {
        cx.ask_below(|reply| Query::SendCapacity { dest, oob, bytes: first as usize, reply })
    };
    let answer = match to {
        To::All => ask(None),
        To::One(member) => ask(Some(member)),
        // Its copies wait below, each for its own credit, so that a slow member holds up no other.
        // It only waits here while RSVP takes nothing more.
        To::Subset => match cx.ask_below(|reply| Query::Syncs(reply)) {
            Some(open) if open >= MAX_OUTSTANDING as u64 => ask(None),
            _ => None,
        },
    };
    let mut room = match answer {
        Some(room) => room,
        _ => SendCapacity {
            line_open: true,
            immediate: true,
            credit: u64::MAX,
            free_bytes: u64::MAX,
            free_messages: u64::MAX,
            limited_by: Vec::new(),
        },
    };
    if window_full && to == To::All {
        let more = who_holds_back(cx).into_iter().filter(|m| !room.limited_by.contains(m));
        let more: Vec<Uuid> = more.collect();
        room.limited_by.extend(more);
        (room.line_open, room.immediate) = (false, false);
    }
    room
}
