//! The unsent frames of one session, and the order in which they leave.
//!
//! Each route has a queue, and so have the changes of this member's interest. The queues take turns by
//! bytes, as in deficit round robin (Shreedhar and Varghese, SIGCOMM 1995). A large message is cut only
//! when it is sent, so that other routes pass between its slices.
//!
//! Replies need no order. Once one has expired or was cancelled, the newest go first until the queue is empty.
//! Otherwise each would get its turn just before its deadline, and none would arrive in time.

use super::target::Class;
use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::types::message::CallRole;
use crate::wire::session::{FrameKind, HASH_LEN, Label, RouteHash, Scope};
use crate::{Time, Uuid};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// The most entries of a queue that are examined for one reply. Callers give up on the oldest first.
const MAX_SEARCHED: usize = 256;

/// Describes consecutive messages of one route.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Messages {
    pub(super) route: RouteHash,
    pub(super) label: Label,
    pub(super) class: Class,
    /// The position of the first message of a topic.
    pub(super) position: u64,
    /// Whether they must not overtake any message of a topic.
    pub(super) is_barrier: bool,
}

impl Messages {
    pub(super) fn set_position(&mut self, first: u64) {
        self.position = first;
        if let Scope::Subscribers { position } = &mut self.label.scope {
            *position = first;
        }
    }

    /// Returns whether they belong to a topic, and start below `position`.
    pub(super) fn precedes(&self, position: u64) -> bool {
        self.class == Class::Topic && self.position < position
    }
}

/// What an entry of a queue consists of.
#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    /// Hashes. The peer knows this version of the interest once it has received them.
    Snapshot {
        version: u64,
    },
    Subscribe {
        version: u64,
    },
    Unsubscribe,
    /// The hashes of this member's copy of the table of `owner`.
    Lend {
        owner: Uuid,
        version: u64,
    },
    Chunk(Messages),
    /// One message, which is sent in slices.
    Large(Messages),
}

impl Content {
    pub(super) fn messages(&self) -> Option<&Messages> {
        match self {
            Self::Chunk(messages) | Self::Large(messages) => Some(messages),
            Self::Snapshot { .. }
            | Self::Subscribe { .. }
            | Self::Unsubscribe
            | Self::Lend { .. } => None,
        }
    }

    pub(super) fn delays_leave(&self) -> bool {
        self.messages().is_some_and(|messages| messages.class.delays_leave())
    }
}

/// A frame that is to be sent now.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) kind: FrameKind,
    pub(super) payload: Bytes,
    /// The entry that it is a part of, and whether it is the last part.
    pub(super) content: Content,
    pub(super) is_last: bool,
}

#[derive(Debug, Default)]
struct Queue {
    entries: VecDeque<(Content, Bytes)>,
    bytes: u64,
    /// Whether a slice of the first entry has been sent.
    is_started: bool,
    /// Whether it holds replies, and one has been too late for its caller.
    is_overloaded: bool,
}

impl Queue {
    fn first_messages(&self) -> Option<&Messages> {
        self.entries.front()?.0.messages()
    }

    fn last_messages(&self) -> Option<&Messages> {
        self.entries.back()?.0.messages()
    }

    /// Adds a reply before those with later deadlines. An overloaded method starts its newest requests
    /// first, so the reply that was produced last may have the least time left.
    fn insert_by_deadline(&mut self, content: Content, payload: Bytes) {
        let deadline = |content: &Content| content.messages()?.class.deadline();
        let unstarted = self.entries.iter().skip(usize::from(self.is_started));
        let candidates = unstarted.rev().take(MAX_SEARCHED);
        let later =
            candidates.take_while(|(other, _)| deadline(other) > deadline(&content)).count();
        self.entries.insert(self.entries.len() - later, (content, payload));
    }

    /// Returns whether the next frame comes from the last entry.
    fn serves_newest(&self) -> bool {
        self.is_overloaded && !self.is_started
    }
}

#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// The queues that are not empty, by route. `None` is that of the interest.
    queues: BTreeMap<Option<RouteHash>, Queue>,
    /// The keys of `queues`. The first one has its turn.
    turns: VecDeque<Option<RouteHash>>,
    /// The bytes that it has sent in this turn.
    sent_in_turn: usize,
    /// The unsent bytes that [delay a leave](Class::delays_leave).
    owed_bytes: u64,
    /// The unsent bytes of replies.
    reply_bytes: u64,
    /// The keys of `queues` that hold replies.
    reply_routes: BTreeSet<RouteHash>,
    /// The routes whose incomplete message has expired. The peer must learn that before their next slice.
    pub(super) abandoned: Vec<RouteHash>,
}

impl Scheduler {
    pub(super) fn push(&mut self, content: Content, payload: Bytes) {
        let key = content.messages().map(|messages| messages.route);
        let length = payload.len() as u64;
        if content.delays_leave() {
            self.owed_bytes += length;
        }
        if content.messages().is_some_and(|messages| messages.class.is_reply()) {
            self.reply_bytes += length;
            self.reply_routes.extend(key);
        }
        let queue = self.queues.entry(key).or_default();
        if queue.entries.is_empty() {
            self.turns.push_back(key);
        }
        queue.bytes += length;
        if queue.is_overloaded {
            queue.insert_by_deadline(content, payload);
        } else {
            queue.entries.push_back((content, payload));
        }
    }

    /// Returns the next frame. Apart from a chunk, its payload has at most `frame_len` bytes.
    pub(super) fn pop(&mut self, frame_len: usize) -> Option<Frame> {
        self.yield_to_earlier_topics();
        let key = *self.turns.front()?;
        if self.reply_bytes > 0
            && let Some(queue) = self.queues.get_mut(&key).filter(|queue| queue.serves_newest())
        {
            queue.entries.rotate_right(1);
        }
        let frame = self.take(key, frame_len - frame_len % HASH_LEN)?;
        self.sent_in_turn += frame.payload.len();
        if !self.queues.contains_key(&key) {
            self.turns.pop_front();
            self.sent_in_turn = 0;
        } else if self.sent_in_turn > frame_len / 2 {
            self.turns.rotate_left(1);
            self.sent_in_turn = 0;
        }
        Some(frame)
    }

    /// Passes the turn on while it belongs to a barrier that would overtake another topic.
    fn yield_to_earlier_topics(&mut self) {
        let mut earliest = None;
        while let Some(next) =
            self.turns.front().and_then(|key| self.queues.get(key)?.first_messages())
            && next.is_barrier
            && Some(next.position) > *earliest.get_or_insert_with(|| self.earliest_position())
        {
            self.turns.rotate_left(1);
            self.sent_in_turn = 0;
        }
    }

    /// Removes a chunk or up to `limit` bytes from the queue `key`, and the queue if it is then empty.
    fn take(&mut self, key: Option<RouteHash>, limit: usize) -> Option<Frame> {
        let queue = self.queues.get_mut(&key)?;
        let (content, rest) = queue.entries.front_mut()?;
        let content = *content;
        let is_last = rest.len() <= limit || matches!(content, Content::Chunk(_));
        let payload = if is_last { queue.entries.pop_front()?.1 } else { rest.split_to(limit) };
        let kind = match content {
            Content::Snapshot { version } => {
                FrameKind::Snapshot { version: is_last.then_some(version) }
            }
            Content::Subscribe { version } => {
                FrameKind::Subscribe { version: is_last.then_some(version) }
            }
            Content::Unsubscribe => FrameKind::Unsubscribe,
            Content::Lend { owner, version } => {
                FrameKind::Lend { owner, version: is_last.then_some(version) }
            }
            Content::Chunk(Messages { label, .. }) => FrameKind::Chunk(label),
            Content::Large(Messages { label, route, .. }) => {
                FrameKind::Slice { label, route, is_last }
            }
        };
        let length = payload.len() as u64;
        queue.is_started = !is_last;
        queue.bytes -= length;
        if queue.entries.is_empty() {
            self.queues.remove(&key);
            if let Some(route) = key {
                self.reply_routes.remove(&route);
            }
        }
        if content.delays_leave() {
            self.owed_bytes -= length;
        }
        if content.messages().is_some_and(|messages| messages.class.is_reply()) {
            self.reply_bytes -= length;
        }
        Some(Frame { kind, payload, content, is_last })
    }

    /// Discards expired replies until the next frame is not one. Returns the number of discarded entries.
    pub(super) fn expire_next(&mut self, now: Time) -> u64 {
        let mut count = 0;
        while self.reply_bytes > 0
            && let Some(&key) = self.turns.front()
        {
            count += self.expire(key, now);
            if self.queues.contains_key(&key) {
                break;
            }
            self.turns.pop_front();
            self.sent_in_turn = 0;
        }
        count
    }

    /// Lets the reply to the RPC `id` expire, unless it has been sent or shares a chunk with others.
    pub(super) fn cancel_reply(&mut self, id: i64) {
        for route in &self.reply_routes {
            let Some(queue) = self.queues.get_mut(&Some(*route)) else { continue };
            for (content, _) in queue.entries.iter_mut().take(MAX_SEARCHED) {
                let (Content::Chunk(messages) | Content::Large(messages)) = content else {
                    continue;
                };
                let Class::Call(CallRole::Reply { expires, id: own }) = &mut messages.class else {
                    continue;
                };
                if *own == Some(id) {
                    *expires = Some(Time::ZERO);
                }
                // A shared chunk may contain the reply.
                queue.is_overloaded |= own.is_none_or(|own| own == id);
            }
        }
    }

    /// Like [`Scheduler::expire_next`], for all queues.
    pub(super) fn expire_all(&mut self, now: Time) -> u64 {
        if self.reply_bytes == 0 {
            return 0;
        }
        let mut turns = core::mem::take(&mut self.turns);
        let count = turns.iter().map(|key| self.expire(*key, now)).sum();
        turns.retain(|key| self.queues.contains_key(key));
        self.turns = turns;
        count
    }

    fn expire(&mut self, key: Option<RouteHash>, now: Time) -> u64 {
        let mut count = 0;
        while let Some(queue) = self.queues.get_mut(&key) {
            let has_expired = |messages: &&Messages| messages.class.has_expired(now);
            if let Some(messages) = queue.first_messages().filter(has_expired) {
                if queue.is_started {
                    self.abandoned.push(messages.route);
                }
            } else if queue.serves_newest() && queue.last_messages().filter(has_expired).is_some() {
                queue.entries.rotate_right(1);
            } else {
                break;
            }
            queue.is_overloaded = true;
            self.take(key, usize::MAX);
            count += 1;
        }
        count
    }

    pub(super) fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Returns the unsent bytes that [delay a leave](Class::delays_leave).
    pub(super) fn owed_bytes(&self) -> u64 {
        self.owed_bytes
    }

    pub(super) fn reply_bytes(&self) -> u64 {
        self.reply_bytes
    }

    /// Returns each route of replies with its unsent bytes.
    pub(super) fn replies(&self) -> impl Iterator<Item = (RouteHash, u64)> {
        self.reply_routes.iter().map(|route| (*route, self.bytes_of(*route)))
    }

    pub(super) fn bytes_of(&self, route: RouteHash) -> u64 {
        self.queues.get(&Some(route)).map_or(0, |queue| queue.bytes)
    }

    /// Returns the unsent bytes of tables and their changes, with an overhead for each, even if it is empty.
    pub(super) fn interest_cost(&self) -> u64 {
        let cost = |queue: &Queue| queue.bytes + queue.entries.len() as u64 * MIN_MESSAGE_COST;
        self.queues.get(&None).map_or(0, cost)
    }

    /// Returns the topics that have unsent messages.
    pub(super) fn topics(&self) -> impl Iterator<Item = RouteHash> {
        let firsts = self.queues.values().filter_map(Queue::first_messages);
        firsts.filter(|messages| messages.class == Class::Topic).map(|messages| messages.route)
    }

    /// Returns the lowest position of a topic's unsent message.
    pub(super) fn earliest_position(&self) -> Option<u64> {
        let firsts = self.queues.values().filter_map(Queue::first_messages);
        firsts.filter(|messages| messages.class == Class::Topic).map(|m| m.position).min()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(self.turns.len(), self.queues.len(), "queues that take turns");
        let mut owed = 0;
        let mut replies = 0;
        for queue in self.queues.values() {
            let mut bytes = 0;
            for (content, payload) in &queue.entries {
                let length = payload.len() as u64;
                bytes += length;
                if content.delays_leave() {
                    owed += length;
                }
                if content.messages().is_some_and(|messages| messages.class.is_reply()) {
                    replies += length;
                }
            }
            check.total(queue.bytes, bytes, "unsent bytes of a route");
        }
        check.total(self.owed_bytes, owed, "unsent bytes");
        check.total(self.reply_bytes, replies, "unsent bytes of replies");
        check.total(self.replies().map(|(_, bytes)| bytes).sum(), replies, "bytes of reply routes");
        if check.is_at_rest() {
            check.empty(self.queues.len(), "queues of unsent frames");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    fn messages(route: RouteHash, position: u64) -> Messages {
        Messages { route, position, ..Messages::default() }
    }

    /// Returns the route, or 0, and the length of each frame.
    fn drain(scheduler: &mut Scheduler) -> Vec<(RouteHash, usize)> {
        let frames = core::iter::from_fn(|| scheduler.pop(1_000));
        frames
            .map(|frame| (frame.content.messages().map_or(0, |m| m.route), frame.payload.len()))
            .collect()
    }

    #[test]
    fn routes_take_turns_by_bytes() {
        let mut scheduler = Scheduler::default();
        scheduler.push(Content::Large(messages(1, 1)), vec![0; 2_500].into());
        for position in 2..8 {
            scheduler.push(Content::Chunk(messages(2, position)), vec![0; 200].into());
        }
        scheduler.push(Content::Subscribe { version: 9 }, vec![0; 1_008].into());
        let first_round = [(1, 1_000), (2, 200), (2, 200), (2, 200), (0, 1_000)];
        let second_round = [(1, 1_000), (2, 200), (2, 200), (2, 200), (0, 8)];
        assert_eq!(drain(&mut scheduler), [&first_round[..], &second_round, &[(1, 500)]].concat());
        assert_eq!(scheduler.owed_bytes(), 0);
    }

    #[test]
    fn barrier_follows_earlier_topics_and_delays_only_its_own() {
        let mut scheduler = Scheduler::default();
        scheduler.push(Content::Large(messages(1, 1)), vec![0; 2_500].into());
        let barrier = Messages { is_barrier: true, ..messages(2, 2) };
        scheduler.push(Content::Chunk(barrier), vec![0; 20].into());
        scheduler.push(Content::Chunk(messages(3, 3)), vec![0; 30].into());
        assert_eq!(drain(&mut scheduler), [(1, 1_000), (3, 30), (1, 1_000), (1, 500), (2, 20)]);
    }

    #[test]
    fn expired_reply_is_abandoned_between_its_slices() {
        let reply = |at| {
            let class = Class::Call(CallRole::Reply { expires: Some(Time(at)), id: None });
            Content::Large(Messages { class, ..messages(1, 0) })
        };
        let mut scheduler = Scheduler::default();
        for expires in [10, 10, 20] {
            scheduler.push(reply(expires), vec![0; 1_500].into());
        }
        assert!(scheduler.pop(1_000).is_some());
        assert_eq!(scheduler.expire_next(Time(9)), 0);
        assert_eq!(scheduler.expire_next(Time(10)), 2);
        assert_eq!(scheduler.abandoned, [1]);
        assert_eq!(drain(&mut scheduler), [(1, 1_000), (1, 500)]);
        assert_eq!(scheduler.reply_bytes(), 0);
    }

    #[test]
    fn newest_reply_goes_first_once_one_has_expired() {
        let mut scheduler = Scheduler::default();
        for (expires, len) in [(10, 1), (20, 2), (30, 3), (40, 4), (10, 5)] {
            let class = Class::Call(CallRole::Reply { expires: Some(Time(expires)), id: None });
            scheduler
                .push(Content::Chunk(Messages { class, ..messages(1, 0) }), vec![0; len].into());
        }
        let mut sent = Vec::new();
        while !scheduler.is_empty() {
            scheduler.expire_next(Time(10));
            sent.extend(scheduler.pop(1_000).map(|frame| frame.payload.len()));
        }
        assert_eq!(sent, [4, 3, 2]);
    }

    #[test]
    fn overloaded_queue_sends_the_latest_deadline_first() {
        let mut scheduler = Scheduler::default();
        for (expires, len) in [(10, 1), (20, 2), (50, 5), (40, 4), (30, 3)] {
            let class = Class::Call(CallRole::Reply { expires: Some(Time(expires)), id: None });
            scheduler
                .push(Content::Chunk(Messages { class, ..messages(1, 0) }), vec![0; len].into());
            if expires == 20 {
                scheduler.expire_next(Time(10));
            }
        }
        assert_eq!(drain(&mut scheduler), [(1, 5), (1, 4), (1, 3), (1, 2)]);
    }

    #[test]
    fn cancelling_a_sent_reply_keeps_the_order() {
        let mut scheduler = Scheduler::default();
        for id in 1..=3 {
            let class = Class::Call(CallRole::Reply { expires: None, id: Some(id) });
            let content = Content::Chunk(Messages { class, ..messages(1, 0) });
            scheduler.push(content, vec![0; id as usize].into());
        }
        scheduler.cancel_reply(9);
        assert_eq!(drain(&mut scheduler), [(1, 1), (1, 2), (1, 3)]);
    }
}
