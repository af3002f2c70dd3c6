//! Schedules the watches of all clients of a leader.
//!
//! A watch is *idle* once its client has been sent everything. It then costs no time until a change
//! concerns it. The other watches take turns, a limited number at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use rgroups_wire::Uuid;

use super::machine::Applied;
use super::watch_index::{WatchIndex, WatchKey};
use super::watcher::Watcher;
use crate::context::Context;
use crate::message::{Lane, Message, ToClient, encoded_len};
use crate::{Change, Time, Watch, WatchId};

/// The unsent bytes of a client's watches at which they wait.
const WATCH_BACKLOG: usize = 2_000_000;
/// The number of watches, and the bytes, after which the store's other work continues.
const WATCHES_PER_TURN: usize = 256;
const BYTES_PER_TURN: usize = 1_000_000;
/// The interval at which a client learns the revision of its idle watches.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Watchers {
    clients: BTreeMap<Uuid, Client>,
    idle: WatchIndex,
    /// The clients whose `due` is not empty, in the order of their turns.
    turns: VecDeque<Uuid>,
    next_progress: Time,
}

#[derive(Debug, Default)]
struct Client {
    connection: u64,
    /// `None` while a watch waits for a barrier.
    watchers: BTreeMap<WatchId, Option<Watcher>>,
    /// The watches that have something to send, and the one that had the last turn.
    due: BTreeSet<WatchId>,
    last_served: u64,
    /// The revision of the last [`ToClient::Progress`].
    reported: u64,
}

impl Client {
    fn take_due(&mut self) -> Option<WatchId> {
        let next = WatchId(self.last_served.wrapping_add(1));
        let id = *self.due.range(next..).next().or(self.due.first())?;
        self.last_served = id.0;
        self.due.take(&id)
    }
}

impl Watchers {
    /// Registers a watch that waits for a barrier.
    pub(super) fn reserve(&mut self, key @ (member, id): WatchKey, connection: u64) {
        self.remove(key);
        let client = self.clients.entry(member).or_default();
        client.connection = connection;
        client.watchers.insert(id, None);
    }

    /// Starts a reserved watch, unless it has been removed.
    pub(super) fn start(&mut self, key @ (member, id): WatchKey, watch: Watch) {
        if let Some(client) = self.clients.get_mut(&member)
            && let Some(slot @ None) = client.watchers.get_mut(&id)
        {
            *slot = Some(Watcher::new(watch));
            self.schedule(key);
        }
    }

    pub(super) fn remove(&mut self, key @ (member, id): WatchKey) {
        let Some(client) = self.clients.get_mut(&member) else { return };
        if let Some(Some(watcher)) = client.watchers.remove(&id) {
            self.idle.remove(&watcher.watch, key);
        }
        if client.due.remove(&id) && client.due.is_empty() {
            self.turns.retain(|other| *other != member);
        }
        if client.watchers.is_empty() {
            self.clients.remove(&member);
        }
    }

    pub(super) fn disconnect(&mut self, member: Uuid) {
        let Some(client) = self.clients.remove(&member) else { return };
        self.turns.retain(|other| *other != member);
        for (id, watcher) in client.watchers {
            if let Some(watcher) = watcher {
                self.idle.remove(&watcher.watch, (member, id));
            }
        }
    }

    fn schedule(&mut self, (member, id): WatchKey) -> Option<&mut Watcher> {
        let client = self.clients.get_mut(&member)?;
        if client.due.is_empty() {
            self.turns.push_back(member);
        }
        client.due.insert(id);
        client.watchers.get_mut(&id)?.as_mut()
    }

    pub(super) fn note_change(&mut self, map: &str, change: &Change) {
        for key in self.idle.take_entry(map, &change.key) {
            if let Some(watcher) = self.schedule(key) {
                watcher.skip_to(change.revision);
            }
        }
    }

    pub(super) fn note_election(&mut self, name: &str) {
        for key in self.idle.take_election(name) {
            self.schedule(key);
        }
    }

    /// Sends updates, and returns whether more could be sent at once. All changes of `applied` must
    /// have been noted.
    pub(super) fn serve(&mut self, cx: &Context, applied: &mut Applied) -> bool {
        let mut congested = Vec::new();
        let mut served = 0;
        let mut bytes = 0;
        while served < WATCHES_PER_TURN
            && bytes < BYTES_PER_TURN
            && let Some(member) = self.turns.pop_front()
        {
            if cx.network().backlog(member, Lane::Bulk) >= WATCH_BACKLOG {
                congested.push(member);
            } else {
                bytes += self.serve_client(member, cx, applied);
                served += 1;
            }
        }
        let has_more = !self.turns.is_empty();
        self.turns.extend(congested);
        self.report_progress(cx, applied.state.time);
        has_more
    }

    /// Sends the next message of a client, and returns its size.
    fn serve_client(&mut self, member: Uuid, cx: &Context, applied: &mut Applied) -> usize {
        let Some(client) = self.clients.get_mut(&member) else { return 0 };
        let mut bytes = 0;
        if let Some(id) = client.take_due()
            && let Some(Some(watcher)) = client.watchers.get_mut(&id)
        {
            if let Some(message) = watcher.next(id, applied) {
                bytes = encoded_len(&message);
                cx.send(member, Some(Lane::Bulk), Message::ToClient(client.connection, message));
            }
            if watcher.has_caught_up(applied) {
                self.idle.insert(&watcher.watch, (member, id));
            } else {
                client.due.insert(id);
            }
        }
        if !client.due.is_empty() {
            self.turns.push_back(member);
        }
        bytes
    }

    fn report_progress(&mut self, cx: &Context, revision: u64) {
        if self.clients.is_empty() || cx.now() < self.next_progress {
            return;
        }
        self.next_progress = cx.now() + PROGRESS_INTERVAL;
        for (member, client) in &mut self.clients {
            if client.due.is_empty() && client.reported < revision {
                client.reported = revision;
                let message = Message::ToClient(client.connection, ToClient::Progress(revision));
                cx.send(*member, Some(Lane::Bulk), message);
            }
        }
    }
}
