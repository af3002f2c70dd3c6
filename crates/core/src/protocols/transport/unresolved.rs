//! Queues unicasts to members whose physical address is unknown, while discovery looks it up.
//!
//! The queues are bounded in messages, bytes and age. Messages beyond a bound are dropped and
//! counted, and the reliable protocols retransmit them.

use crate::{Message, Time, Uuid, VecMap};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

/// The unicasts that wait for a physical address, in one queue per destination member.
#[derive(Debug, Default)]
pub(super) struct UnresolvedQueues {
    queues: VecMap<Uuid, Queue>,
    /// For each member that was skipped by a multicast because its address is unknown, the time of
    /// the last lookup. This occurs only without IP multicast, where a multicast is sent to each
    /// member separately. Such multicasts are not queued.
    last_multicast_lookup: VecMap<Uuid, Time>,
}

#[derive(Debug, Default)]
struct Queue {
    /// The messages, each with its encoded length in bytes.
    messages: VecDeque<(Message, usize)>,
    bytes: usize,
    /// The time at which the queue was created.
    since: Time,
    last_lookup: Option<Time>,
}

impl UnresolvedQueues {
    /// Maximum number of queued messages per member.
    pub(super) const MAX_MESSAGES: usize = 128;
    /// Maximum queued bytes per member.
    pub(super) const MAX_BYTES: usize = 1_000_000;
    /// Maximum number of members with a queue.
    pub(super) const MAX_MEMBERS: usize = 256;
    /// A queue older than this is dropped.
    pub(super) const MAX_AGE: Duration = Duration::from_secs(60);
    /// Minimum interval between lookups of a member.
    pub(super) const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
    /// Minimum interval between lookups of a member that multicasts skip because its address is
    /// unknown.
    pub(super) const MULTICAST_LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

    /// Queues a message for `m`. Returns the number of older messages that were evicted, oldest
    /// first.
    pub(super) fn queue(&mut self, m: Uuid, message: Message, len: usize, now: Time) -> usize {
        let mut dropped = 0;
        if !self.queues.contains_key(&m) && self.queues.len() >= Self::MAX_MEMBERS {
            let oldest = self.queues.iter().min_by_key(|(_, q)| q.since).map(|(m, _)| *m);
            dropped += oldest.map_or(0, |m| self.forget(m));
        }
        let q = self.queues.entry(m).or_insert_with(|| Queue { since: now, ..Queue::default() });
        q.messages.push_back((message, len));
        q.bytes += len;
        while q.messages.len() > 1
            && (q.messages.len() > Self::MAX_MESSAGES || q.bytes > Self::MAX_BYTES)
        {
            let gone = q.messages.pop_front().map_or(0, |(_, len)| len);
            q.bytes -= gone;
            dropped += 1;
        }
        dropped
    }

    /// Returns whether a lookup of `m` is due because of its queued messages, and records it if so.
    pub(super) fn start_lookup_if_due(&mut self, m: Uuid, now: Time) -> bool {
        let Some(q) = self.queues.get_mut(&m) else { return false };
        let due = q.last_lookup.is_none_or(|at| now.since(at) >= Self::LOOKUP_INTERVAL);
        if due {
            q.last_lookup = Some(now);
        }
        due
    }

    /// Returns whether to look up the address of `m` now, after a multicast skipped `m` because
    /// that address is unknown. If so, records the time of the lookup.
    pub(super) fn start_multicast_lookup_if_due(&mut self, m: Uuid, now: Time) -> bool {
        let due = self
            .last_multicast_lookup
            .get(&m)
            .is_none_or(|at| now.since(*at) >= Self::MULTICAST_LOOKUP_INTERVAL);
        if due {
            self.last_multicast_lookup.insert(m, now);
        }
        due
    }

    /// Removes and returns the messages queued for `m`, in order.
    #[cold]
    pub(super) fn release(&mut self, m: Uuid) -> Vec<Message> {
        self.last_multicast_lookup.remove(&m);
        let queue = self.queues.remove(&m);
        queue.into_iter().flat_map(|q| q.messages).map(|(message, _)| message).collect()
    }

    /// Drops the messages queued for `m` and returns their number.
    pub(super) fn forget(&mut self, m: Uuid) -> usize {
        self.last_multicast_lookup.remove(&m);
        self.queues.remove(&m).map_or(0, |q| q.messages.len())
    }

    /// Drops expired queues and returns the number of dropped messages.
    pub(super) fn expire(&mut self, now: Time) -> usize {
        let mut dropped = 0;
        self.queues.retain(|_, q| {
            let keep = now.since(q.since) < Self::MAX_AGE;
            dropped += if keep { 0 } else { q.messages.len() };
            keep
        });
        dropped
    }

    /// Forgets the multicast lookup times of the members that `keep` rejects.
    pub(super) fn retain_multicast_lookups(&mut self, keep: impl Fn(Uuid) -> bool) {
        self.last_multicast_lookup.retain(|m, _| keep(*m));
    }

    /// Returns the members that have queued messages.
    pub(super) fn members(&self) -> Vec<Uuid> {
        self.queues.keys().copied().collect()
    }

    /// Returns the total number of queued messages.
    pub(super) fn len(&self) -> usize {
        self.queues.values().map(|q| q.messages.len()).sum()
    }

    /// Returns whether no message is queued.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.queues.is_empty(), super::TICK, "unresolved addresses");
        for queue in self.queues.values() {
            check.total(
                queue.bytes,
                queue.messages.iter().map(|(_, len)| len).sum(),
                "unresolved bytes",
            );
        }
        if check.is_at_rest() {
            check.only_members(self.last_multicast_lookup.keys(), "the address lookups");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;
    use crate::wire::{
        Body, {self},
    };

    fn numbered(n: u32) -> Message {
        wire::Message::unicast(id(2), Body::bytes(n.to_be_bytes().to_vec())).into()
    }

    #[test]
    fn full_unresolved_queue_evicts_oldest_message() {
        let mut u = UnresolvedQueues::default();
        for n in 0..UnresolvedQueues::MAX_MESSAGES as u32 {
            assert_eq!(u.queue(id(2), numbered(n), 10, Time::ZERO), 0);
        }
        assert_eq!(u.queue(id(2), numbered(999), 10, Time::ZERO), 1);
        let first = u.release(id(2)).remove(0);
        assert_eq!(first.wire, numbered(1).wire);
    }

    #[test]
    fn single_message_of_any_size_is_queued() {
        let mut u = UnresolvedQueues::default();
        assert_eq!(u.queue(id(2), numbered(0), 2 * UnresolvedQueues::MAX_BYTES, Time::ZERO), 0);
        assert_eq!(u.queue(id(2), numbered(1), 10, Time::ZERO), 1);
        assert_eq!(u.len(), 1);
    }

    #[test]
    fn address_lookups_are_rate_limited() {
        let mut u = UnresolvedQueues::default();
        u.queue(id(2), numbered(0), 10, Time::ZERO);
        assert!(u.start_lookup_if_due(id(2), Time::ZERO));
        assert!(!u.start_lookup_if_due(id(2), Time::ZERO + Duration::from_millis(1_999)));
        assert!(u.start_lookup_if_due(id(2), Time::ZERO + Duration::from_secs(2)));
    }

    #[test]
    fn unresolved_queue_expires_after_a_minute() {
        let mut u = UnresolvedQueues::default();
        u.queue(id(2), numbered(0), 10, Time::ZERO);
        assert_eq!(u.expire(Time::ZERO + Duration::from_millis(59_999)), 0);
        assert_eq!(u.expire(Time::ZERO + Duration::from_secs(60)), 1);
        assert!(u.is_empty());
    }

    #[test]
    fn oldest_queue_is_evicted_at_member_limit() {
        let mut u = UnresolvedQueues::default();
        for n in 0..UnresolvedQueues::MAX_MEMBERS as u64 {
            u.queue(id(n), numbered(0), 10, Time(n));
        }
        assert_eq!(u.queue(id(9_999), numbered(0), 10, Time(9_999)), 1);
        assert!(!u.members().contains(&id(0)));
    }
}
