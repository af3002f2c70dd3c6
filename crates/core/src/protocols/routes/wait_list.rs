//! Records what each blocked stream waits for, so that new credit wakes only the streams that it concerns.
//!
//! The topics under a prefix share one window. Their streams get its room in the order of their tickets, or
//! a steady flow of small messages would starve a large one.

use super::target::Stream;
use crate::Uuid;
use crate::wire::session::RouteHash;
use alloc::collections::BTreeMap;

/// The position of a stream in the order of arrival. A stream draws a new one for each message.
type Ticket = u64;

/// What the first message of a stream waits for. It may meet another obstacle afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Obstacle {
    /// Room in a window of a peer.
    Window(Uuid, RouteHash),
    /// The departure of the earlier messages of a request's route to this peer.
    Link(Uuid),
    /// The admission of the messages that a barrier must follow.
    EarlierTopics,
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    ticket: Ticket,
    /// `None` until the stream has been examined.
    obstacle: Option<Obstacle>,
}

#[derive(Debug, Default)]
pub(super) struct WaitList {
    waiters: BTreeMap<Stream, Waiter>,
    by_obstacle: BTreeMap<Obstacle, BTreeMap<Ticket, Stream>>,
    /// The streams that are to be examined. They keep their place at their obstacle meanwhile.
    woken: BTreeMap<Ticket, Stream>,
    last_ticket: Ticket,
}

impl WaitList {
    /// Adds `stream` behind all others, and wakes it.
    pub(super) fn insert(&mut self, stream: Stream) {
        self.last_ticket += 1;
        self.waiters.insert(stream, Waiter { ticket: self.last_ticket, obstacle: None });
        self.woken.insert(self.last_ticket, stream);
    }

    pub(super) fn remove(&mut self, stream: Stream) {
        if let Some(waiter) = self.waiters.remove(&stream) {
            self.woken.remove(&waiter.ticket);
            self.leave_obstacle(waiter);
        }
    }

    /// Makes `stream` wait for `obstacle`. Returns false if it did so already.
    pub(super) fn park(&mut self, stream: Stream, obstacle: Obstacle) -> bool {
        let Some(waiter) = self.waiters.get_mut(&stream) else { return false };
        self.woken.remove(&waiter.ticket);
        let previous = *waiter;
        if previous.obstacle == Some(obstacle) {
            return false;
        }
        waiter.obstacle = Some(obstacle);
        self.leave_obstacle(previous);
        self.by_obstacle.entry(obstacle).or_default().insert(previous.ticket, stream);
        true
    }

    /// Removes `waiter` from its obstacle, and wakes the stream that is then first there.
    fn leave_obstacle(&mut self, waiter: Waiter) {
        let Some(obstacle) = waiter.obstacle else { return };
        let Some(streams) = self.by_obstacle.get_mut(&obstacle) else { return };
        streams.remove(&waiter.ticket);
        if let Some((ticket, next)) = streams.first_key_value() {
            self.woken.insert(*ticket, *next);
        } else {
            self.by_obstacle.remove(&obstacle);
        }
    }

    /// Returns whether another stream waits for this window, and has done so for longer than `stream`.
    #[inline]
    pub(super) fn has_earlier(&self, peer: Uuid, window: RouteHash, stream: Stream) -> bool {
        let streams = self.by_obstacle.get(&Obstacle::Window(peer, window));
        let Some((first, _)) = streams.and_then(BTreeMap::first_key_value) else { return false };
        self.waiters.get(&stream).is_none_or(|waiter| *first < waiter.ticket)
    }

    /// Wakes the first stream of each window of `peer`. Credit for one window also frees room for the others.
    pub(super) fn wake_peer(&mut self, peer: Uuid, fits: impl Fn(RouteHash, Stream) -> bool) {
        let windows = Obstacle::Window(peer, 0)..=Obstacle::Window(peer, RouteHash::MAX);
        for (obstacle, streams) in self.by_obstacle.range(windows) {
            if let Obstacle::Window(_, window) = obstacle
                && let Some((ticket, stream)) = streams.first_key_value()
                && fits(*window, *stream)
            {
                self.woken.insert(*ticket, *stream);
            }
        }
    }

    /// Returns the streams, each with its obstacle if it has been examined.
    pub(super) fn obstacles(&self) -> impl Iterator<Item = (Stream, Option<Obstacle>)> {
        self.waiters.iter().map(|(stream, waiter)| (*stream, waiter.obstacle))
    }

    /// Wakes the streams that wait for the link to `peer`, and whose route `has_room`. Returns false if there
    /// is none.
    pub(super) fn wake_link(&mut self, peer: Uuid, has_room: impl Fn(RouteHash) -> bool) -> bool {
        let mut has_woken = false;
        for (ticket, stream) in self.by_obstacle.get(&Obstacle::Link(peer)).into_iter().flatten() {
            if has_room(stream.0) {
                self.woken.insert(*ticket, *stream);
                has_woken = true;
            }
        }
        has_woken
    }

    pub(super) fn wake_barriers(&mut self) {
        self.woken.extend(self.by_obstacle.get(&Obstacle::EarlierTopics).into_iter().flatten());
    }

    pub(super) fn wake_all(&mut self) {
        self.woken.extend(self.waiters.iter().map(|(stream, waiter)| (waiter.ticket, *stream)));
    }

    /// Returns the woken stream that has waited for longest.
    pub(super) fn pop_woken(&mut self) -> Option<Stream> {
        self.woken.pop_first().map(|(_, stream)| stream)
    }

    pub(super) fn check_invariants(&self, streams: usize, check: &mut crate::Checker<'_>) {
        check.total(self.waiters.len(), streams, "blocked streams");
        let parked = self.waiters.values().filter(|waiter| waiter.obstacle.is_some()).count();
        check.total(self.by_obstacle.values().map(BTreeMap::len).sum(), parked, "parked streams");
        for waiter in self.waiters.values().filter(|waiter| waiter.obstacle.is_none()) {
            check.require(self.woken.contains_key(&waiter.ticket), "a stream is parked or woken");
        }
        check.timer(!self.woken.is_empty(), super::SEND, "woken streams");
    }
}
