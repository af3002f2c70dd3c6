//! The main task of a member's store. It runs the network and the client, passes the replica its
//! inputs, and is the only task that calls back into the [`Host`](crate::Host).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rgroups_wire::Uuid;
use tokio::sync::mpsc;

use crate::client::{Client, ClientInput, StatusTracker};
use crate::context::Context;
use crate::health::DiskMonitor;
use crate::message::{Life, Message, Response, ToClient};
use crate::replica::{self, ElectionCallback, ReplicaInput};
use crate::storage::DirectoryLock;
use crate::{Notice, Time, ViewMember};

/// The number of inputs after which the other tasks run.
const INPUTS_PER_TURN: usize = 512;
/// How long a leaving member waits for the leader, not counting the time in which the majority
/// depends on leaving voters.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which a leaving member is [overdue](Life::Overdue), at most.
const OVERDUE_AFTER: Duration = Duration::from_secs(8);
/// The time that the storage gets to close, even if the handover has used up the caller's timeout.
const MIN_CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) enum Input {
    Datagrams(Uuid, Vec<Bytes>),
    /// A message of this member to itself.
    Loopback(Message),
    /// Another task has something to send.
    Flush,
    Notify(Notice),
    View(Vec<ViewMember>),
    Client(ClientInput),
    ObserveElection(String, ElectionCallback),
    Leave {
        releases_locks: bool,
        timeout: Duration,
    },
    DirectoryLocked(DirectoryLock),
    ReplicaStopped,
    Abort,
    /// Changes the state of this replica alone.
    #[cfg(test)]
    Damage(fn(&mut crate::state::State)),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    /// The member ends its session and hands its seat over.
    Leaving {
        overdue_at: Time,
        /// The end of the [`LEAVE_TIMEOUT`].
        give_up_at: Time,
        /// The end of the caller's timeout.
        deadline: Time,
    },
    /// The replica closes its storage, until this time at most.
    Stopping(Time),
    Stopped,
}

pub(crate) struct Engine {
    cx: Arc<Context>,
    inputs: mpsc::UnboundedReceiver<Input>,
    replica: Option<mpsc::UnboundedSender<ReplicaInput>>,
    client: Client,
    status: StatusTracker,
    phase: Phase,
    next_tick: Time,
    disk: DiskMonitor,
    /// Is kept until this member stops, even if its replica fails. Another member would meet the same fault.
    _directory_lock: Option<DirectoryLock>,
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.cx.close_calls();
    }
}

impl Engine {
    pub(crate) fn new(cx: Arc<Context>, inputs: mpsc::UnboundedReceiver<Input>) -> Self {
        Self {
            client: Client::new(Arc::clone(&cx)),
            cx,
            inputs,
            replica: None,
            status: StatusTracker::default(),
            phase: Phase::Running,
            next_tick: Time::ZERO,
            disk: DiskMonitor::default(),
            _directory_lock: None,
        }
    }

    pub(crate) async fn run(mut self) {
        match self.cx.config.replica.clone() {
            Some(config) => self.replica = Some(replica::spawn(Arc::clone(&self.cx), config)),
            None => self.cx.host.notify(Notice::Started(Ok(()))),
        }
        let mut inputs = Vec::new();
        while self.phase != Phase::Stopped {
            let idle_for = self.advance().saturating_sub(self.cx.now());
            let received = self.inputs.recv_many(&mut inputs, INPUTS_PER_TURN);
            let count = tokio::time::timeout(idle_for, received).await.unwrap_or(0);
            self.cx.will_flush.store(true, Ordering::Release);
            // The process may have been paused, so the lease is checked before anything else.
            self.client.expire_locks(self.cx.now());
            inputs.drain(..).for_each(|input| self.handle(input));
            if count == INPUTS_PER_TURN {
                tokio::task::yield_now().await;
            }
        }
        self.flush(self.cx.now());
    }

    /// Returns false if this member is not a replica, or no longer one.
    fn tell_replica(&self, input: ReplicaInput) -> bool {
        self.replica.as_ref().is_some_and(|replica| replica.send(input).is_ok())
    }

    fn handle(&mut self, input: Input) {
        let now = self.cx.now();
        match input {
            Input::Datagrams(from, datagrams) => {
                for datagram in datagrams {
                    let received = self.cx.network().receive(from, &datagram, now);
                    match received {
                        Some((author, all)) => {
                            all.into_iter().for_each(|m| self.receive(author, m))
                        }
                        None => self.cx.host.notify(Notice::Malformed(from)),
                    }
                }
            }
            Input::Loopback(message) => self.receive(self.cx.local, message),
            Input::Flush => {}
            Input::Notify(notice) => self.cx.host.notify(notice),
            Input::View(view) => {
                let mut network = self.cx.network();
                network.note_newcomers(&view);
                network.peers.view = view;
                network.peers.has_changed = true;
            }
            Input::Client(input) => self.client.submit(input, now),
            Input::ObserveElection(name, respond) => {
                self.tell_replica(ReplicaInput::ObserveElection(name, respond));
            }
            Input::Leave { releases_locks, timeout } if self.phase == Phase::Running => {
                self.phase = Phase::Leaving {
                    overdue_at: now + OVERDUE_AFTER.min(timeout / 2),
                    give_up_at: now + LEAVE_TIMEOUT,
                    deadline: now.saturating_add(timeout),
                };
                self.client.close(releases_locks);
                if self.cx.network().peers.awaits_directory() {
                    // This member has no seat to hand over, and must not take one now.
                    self.tell_replica(ReplicaInput::Stop);
                } else {
                    self.cx.network().announce(now, |presence| presence.life = Life::Leaving);
                }
            }
            Input::Leave { .. } => {}
            Input::DirectoryLocked(lock) => self._directory_lock = Some(lock),
            Input::ReplicaStopped if matches!(self.phase, Phase::Stopping(_)) => {
                self.phase = Phase::Stopped
            }
            Input::ReplicaStopped => self.replica = None,
            Input::Abort => self.phase = Phase::Stopped,
            #[cfg(test)]
            Input::Damage(change) => {
                self.tell_replica(ReplicaInput::Damage(change));
            }
        }
    }

    fn receive(&mut self, from: Uuid, message: Message) {
        match message {
            Message::ToClient(connection, message) => {
                self.client.receive(from, connection, message, &mut self.status);
            }
            Message::Response(id, response) => self.cx.complete_call(from, id, response),
            Message::ToLeader(connection, message) => {
                if !self.tell_replica(ReplicaInput::Client(from, connection, message)) {
                    self.cx.send(from, None, Message::ToClient(connection, ToClient::Disconnected));
                }
            }
            Message::Request(id, lane, request) => {
                let responder = replica::Responder { to: from, id, lane };
                if !self.tell_replica(ReplicaInput::Request(responder, request)) {
                    responder.respond(&self.cx, Response::Refused("it is not a replica".into()));
                }
            }
        }
    }

    /// Does everything that is due, and returns when to continue.
    fn advance(&mut self) -> Time {
        let now = self.cx.now();
        let is_tick = now >= self.next_tick;
        if is_tick {
            self.next_tick = now + self.cx.config.ping_interval() / 2;
            self.cx.host.notify(Notice::Tick);
            self.disk.check(&self.cx, now);
            self.abandon_storage(now);
            let reset = self.cx.network().reset_stalled(now);
            self.cx.expire_calls(&reset, now);
            for member in reset {
                self.client.note_reset(member);
                self.tell_replica(ReplicaInput::Reset(member));
            }
        }
        if is_tick || self.cx.network().peers.has_changed {
            self.review(now);
        }
        let client = self.client.advance(now, &self.status);
        if let Some(scope) = self.cx.host.check_scope() {
            self.client.check_invariants(scope, now);
        }
        self.advance_leave(now);
        self.flush(now).into_iter().chain(client).fold(self.next_tick, Time::min)
    }

    /// Follows the leader, and reports the status.
    fn review(&mut self, now: Time) {
        let mut network = self.cx.network();
        network.peers.choose_store(&self.cx.config, now);
        if std::mem::take(&mut network.peers.has_changed) {
            self.tell_replica(ReplicaInput::Review);
        }
        let leader = network.peers.leader(now).filter(|(_, copy, _)| copy.suspended_by.is_none());
        let leader =
            leader.map(|(member, copy, leading)| (member, copy.identity.id, leading.epoch));
        let is_searching =
            network.peers.holds_copy() || leader.is_none() || network.peers.has_rivals;
        if !matches!(self.phase, Phase::Stopping(_)) {
            network.ping(is_searching, now);
        }
        // The pinned store may have been replaced long before this member started.
        let is_only_pinned =
            network.peers.store_id() == self.cx.config.pin && network.peers.latest().is_none();
        let store = if is_only_pinned { None } else { network.peers.store.clone() };
        drop(network);
        self.client.follow(store.as_ref(), leader, now);
        self.status.update(&self.cx, &self.client, now);
    }

    /// Stops a leaving member once it is released, or its time is up.
    fn advance_leave(&mut self, now: Time) {
        let Phase::Leaving { overdue_at, give_up_at, deadline } = &mut self.phase else { return };
        let mut network = self.cx.network();
        if now >= *overdue_at && network.peers.own().life == Life::Leaving {
            network.announce(now, |presence| presence.life = Life::Overdue);
        }
        let is_needed = network.peers.holds_copy() && network.peers.depends_on_leavers(now);
        drop(network);
        if is_needed {
            *give_up_at = now + LEAVE_TIMEOUT;
        }
        let has_time = now < *give_up_at && now < *deadline;
        let close_by = (*deadline).max(now + MIN_CLOSE_TIMEOUT);
        if !self.may_stop(now) {
            if has_time {
                return;
            }
            if is_needed {
                self.cx.host.notify(Notice::HandoverIncomplete);
            }
        }
        self.cx.network().announce(now, |presence| presence.life = Life::Stopped);
        let is_stopping = self.tell_replica(ReplicaInput::Stop);
        self.phase = if is_stopping { Phase::Stopping(close_by) } else { Phase::Stopped };
        self.cx.submit(Input::Flush);
    }

    /// Stops waiting for a storage that does not close. That is as safe as a crash.
    fn abandon_storage(&mut self, now: Time) {
        let Phase::Stopping(deadline) = self.phase else { return };
        if now >= deadline || self.cx.network().peers.has_own_disk_stalled() {
            self.cx.host.notify(Notice::CloseIncomplete);
            self.phase = Phase::Stopped;
        }
    }

    /// Returns whether a leaving member has nothing left to wait for.
    fn may_stop(&self, now: Time) -> bool {
        let network = self.cx.network();
        let peers = &network.peers;
        let seat =
            peers.own().replica.as_ref().filter(|own| own.copy().is_some() && !own.has_stalled());
        // No goodbye and no handover can be committed. Only a copy in memory is worth waiting for.
        if peers.has_store_stalled(now) && seat.is_none_or(|own| own.node.is_durable) {
            return true;
        }
        match peers.leader(now) {
            Some((_, copy, leading)) => {
                let has_left = self.client.has_left() || copy.suspended_by.is_some();
                has_left && seat.is_none_or(|own| leading.released.contains(&own.id))
            }
            None => !peers.has_majority(now) || self.client.has_left() && seat.is_none(),
        }
    }

    fn flush(&self, now: Time) -> Option<Time> {
        self.cx.will_flush.store(false, Ordering::Release);
        let (datagrams, deadline) = self.cx.network().flush(now);
        if !datagrams.is_empty() {
            self.cx.host.send(datagrams);
        }
        deadline
    }
}
