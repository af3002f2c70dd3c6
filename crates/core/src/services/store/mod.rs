//! STORE: locks, counters, elections and maps in one replicated state machine (not in JGroups;
//! decision 077).
//!
//! The first [voter](Partitions) of the view is the *leader*, which orders all operations in a log
//! ([`leader`]); the other voters copy it ([`follower`]). An entry is applied to the state
//! ([`state`]) once a quorum has it. Every member that runs STORE submits operations ([`client`]),
//! and a non-voter that watches a map or an election also copies the log. The voters never wait for
//! a non-voter, and members without STORE receive none of its messages.
//!
//! Lock holders renew a lease directly with the voters ([`lease`]), so they keep their locks while
//! the leader changes. Nothing is stored on disk.

mod api;
mod client;
mod config;
mod follower;
mod leader;
mod lease;
mod locks;
mod log;
mod maps;
mod message;
mod state;
#[cfg(test)]
mod tests;
mod transfer;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

pub use self::api::{
    Abandon, Acquire, Availability, CounterAction, DEFAULT_TIMEOUT, Execute, Expected, Failure,
    LockHolder, LockKind, LockLoss, LockName, LockStatus, MAX_LISTED_HOLDERS, MAX_OPERATION_BYTES,
    MapAction, MapUpdate, Outcome, Record, Rejection, Release, SERVICE, Status, StoreNotice,
    VoterRefusal, Watch,
};
use self::client::Client;
pub use self::config::{MAX_QUORUM, Partitions, StoreConfig};
use self::follower::Follower;
use self::leader::{Leader, LeaseWaits};
use self::log::Log;
pub(super) use self::message::is_store_payload;
use self::message::{Messenger, Payload, ToClient, ToLeader, ToReplica};
use self::state::Effect;
use crate::types::capabilities;
use crate::wire::ProtId;
use crate::{
    AppEvent, Batch, Consumed, Cx, Dir, DropReason, Duration, Event, Facility, Flow, FlowEvent,
    Group, Interests, MembershipEvent, Notice, Operation, Protocol, Query, Replied, Spec, TimerKey,
    Uuid, View,
};

/// The earliest deadline of the client or the leader.
const DEADLINE: TimerKey = TimerKey(0);

/// Repeats requests that a member in another view has ignored.
const RETRY: TimerKey = TimerKey(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// What the roles of the store share while they handle an input.
struct Io<'a, 'cx> {
    cx: &'a mut Cx<'cx>,
    config: &'a StoreConfig,
    log: &'a mut Log,
    messenger: &'a mut Messenger,
}

impl Io<'_, '_> {
    fn send(&mut self, to: Uuid, payload: impl Into<Payload>) {
        self.messenger.send(to, payload, self.cx);
    }

    /// Sends a message to every member that runs STORE, including this one.
    fn broadcast(&mut self, message: &ToClient) {
        let members = self.cx.group().members().to_vec();
        for member in members.into_iter().filter(|m| capabilities::has_store(*m)) {
            self.send(member, message.clone());
        }
    }

    fn notify(&mut self, notice: StoreNotice) {
        self.cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, notice)));
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the voters of a view in view order. Members that accept split brain vote only in a view
/// without quorum voters.
fn voters(view: &View) -> Vec<Uuid> {
    let with = |bit: u32| {
        let has_bit = move |m: &Uuid| capabilities::capabilities(*m) & bit != 0;
        view.members.iter().copied().filter(has_bit).collect::<Vec<_>>()
    };
    Some(with(capabilities::QUORUM_VOTER))
        .filter(|voters| !voters.is_empty())
        .unwrap_or_else(|| with(capabilities::SPLIT_BRAIN_VOTER))
}

/// The STORE protocol. See the module documentation.
#[derive(Debug)]
pub struct Store {
    config: StoreConfig,
    log: Log,
    messenger: Messenger,
    roles: Roles,
    /// Whether an input has arrived since the end of the last turn.
    has_input: bool,
}

#[derive(Debug, Default)]
struct Roles {
    client: Client,
    replica: Replica,
    waits: LeaseWaits,
    watched: BTreeSet<Watch>,
    /// The status that was last reported to the application.
    reported: Option<Status>,
    /// Whether the application has closed the channel.
    closed: bool,
}

/// How this member's log advances.
#[derive(Debug, Default)]
enum Replica {
    #[default]
    None,
    Follower(Follower),
    Leader(Leader),
}

impl Store {
    /// Creates the protocol with the given settings.
    pub fn new(config: StoreConfig) -> Self {
        let (log, messenger, roles) = Default::default();
        Self { config, log, messenger, roles, has_input: false }
    }

    fn input<T>(&mut self, cx: &mut Cx<'_>, f: impl FnOnce(&mut Roles, &mut Io<'_, '_>) -> T) -> T {
        self.has_input = true;
        let Self { config, log, messenger, roles, .. } = self;
        let io = &mut Io { cx, config, log, messenger };
        // The process may have been paused, so the lease must be checked before anything else.
        roles.client.expire_locks(io);
        f(roles, io)
    }
}

impl Roles {
    fn install(&mut self, view: &View, io: &mut Io<'_, '_>) {
        let voters = voters(view);
        match (&mut self.replica, voters.first() == Some(&io.cx.local())) {
            (Replica::Leader(leader), true) => leader.install(voters.clone(), view.is_merge(), io),
            (_, true) => self.replica = Replica::Leader(Leader::new(voters.clone(), io)),
            (Replica::Leader(_), false) => self.replica = Replica::None,
            (Replica::Follower(_) | Replica::None, false) => {}
        }
        if !self.closed {
            self.client.install(voters, io);
        } else {
            self.client.status.voters = voters;
        }
    }

    fn receive(&mut self, from: Uuid, payload: Payload, io: &mut Io<'_, '_>) {
        let is_from_leader = self.client.status.voters.first() == Some(&from);
        match (payload, &mut self.replica) {
            (Payload::ToLeader(message), Replica::Leader(leader)) => {
                leader.receive(from, message, io);
            }
            (Payload::ToClient(message), _) if is_from_leader && !self.closed => {
                let session = self.client.session;
                self.client.receive(message, io);
                if self.client.session != session {
                    self.report_status(io);
                    // The leader stops replicating to a non-voter when it ends its session.
                    if !self.client.status.voters.contains(&io.cx.local()) {
                        self.replica = Replica::None;
                    }
                }
            }
            (Payload::ToReplica(ToReplica::Prepare(epoch, ballot)), replica) if is_from_leader => {
                let current = match replica {
                    Replica::Follower(follower) => Some(&*follower),
                    Replica::Leader(_) | Replica::None => None,
                };
                if let Some(next) = Follower::prepare(current, (from, epoch, ballot), io) {
                    self.replica = Replica::Follower(next);
                }
            }
            (Payload::ToReplica(message), Replica::Follower(f)) if f.epoch == message.epoch() => {
                f.receive(message, io);
            }
            (Payload::ToReplica(message), _) if is_from_leader => {
                io.send(from, ToLeader::OutOfSync(message.epoch()));
            }
            (Payload::Renew { generation, session, sent }, _) => {
                let quorum = match generation {
                    Some(id) => io.log.may_renew(id, session).then(|| io.log.quorum().1),
                    None => (io.config.quorum == Partitions::AllowSplitBrain).then_some(1),
                };
                if let Some(quorum) = quorum {
                    io.send(
                        from,
                        Payload::Renewed { session, sent, quorum, lease: io.config.lease },
                    );
                }
            }
            (reply @ Payload::Renewed { .. }, _) => self.client.renewed(from, &reply, io),
            (Payload::ToLeader(_) | Payload::ToClient(_) | Payload::ToReplica(_), _) => {}
        }
        self.dispatch_effects(io);
    }

    /// Runs all roles until none has work left, and arms the timers. Requests and entries of one turn
    /// thus share messages.
    fn advance(&mut self, io: &mut Io<'_, '_>) {
        loop {
            self.client.advance(io);
            if let Replica::Leader(leader) = &mut self.replica {
                leader.advance(&mut self.waits, io);
            }
            self.follow(io);
            if io.log.effects.is_empty() && io.messenger.loopback.is_empty() {
                break;
            }
            self.dispatch_effects(io);
            while let Some(payload) = io.messenger.loopback.pop_front() {
                self.receive(io.cx.local(), payload, io);
            }
        }
        self.report_status(io);
        let leader = match &self.replica {
            Replica::Leader(leader) => Some(leader),
            Replica::Follower(_) | Replica::None => None,
        };
        let deadlines = [self.client.deadline(io.cx.now), leader.and_then(Leader::deadline)];
        match deadlines.into_iter().flatten().min() {
            Some(at) => io.cx.arm(DEADLINE, at),
            None => io.cx.disarm(DEADLINE),
        }
        let is_waiting = self.client.is_connecting() || leader.is_some_and(Leader::is_waiting);
        if !is_waiting {
            io.cx.disarm(RETRY);
        } else if io.cx.armed(RETRY).is_none() {
            io.cx.arm(RETRY, io.cx.now + RETRY_INTERVAL);
        }
    }

    fn votes(&self, io: &Io<'_, '_>) -> bool {
        !io.log.standby && self.client.status.voters.contains(&io.cx.local())
    }

    /// Makes a non-voter copy the log of the current epoch if the application watches an object.
    fn follow(&mut self, io: &mut Io<'_, '_>) {
        let Some((leader, epoch)) = self.client.epoch() else { return };
        let is_voter = self.client.status.voters.contains(&io.cx.local());
        let needs_log = match &self.replica {
            Replica::Leader(_) => false,
            // A refused voter must keep its promise to a newer epoch.
            Replica::Follower(f) if is_voter => io.log.standby && f.epoch == epoch && f.is_idle(),
            Replica::Follower(f) => f.epoch != epoch || f.is_idle(),
            Replica::None => !is_voter,
        };
        if needs_log && !self.watched.is_empty() {
            self.replica = Replica::Follower(Follower::observe(leader, epoch, io));
        }
    }

    /// Returns whether the local log belongs to the epoch in which the client is served.
    fn is_synchronized(&self) -> bool {
        match (&self.replica, self.client.epoch()) {
            (Replica::Leader(_), Some(_)) => true,
            (Replica::Follower(f), Some((_, epoch))) => f.epoch == epoch && f.is_synchronized(),
            _ => false,
        }
    }

    fn report_status(&mut self, io: &mut Io<'_, '_>) {
        let mut status = self.client.status.clone();
        // A new voter is ready only once it has the state, so that the next one may be restarted.
        let has_state = io.log.ballot > 0 && io.log.state.generation == status.generation;
        if status.availability == Availability::Available && self.votes(io) && !has_state {
            status.availability = Availability::Synchronizing;
        }
        if io.cx.group().view.is_some() && self.reported.as_ref() != Some(&status) {
            self.reported = Some(status.clone());
            io.notify(StoreNotice::Status(status));
        }
    }

    fn dispatch_effects(&mut self, io: &mut Io<'_, '_>) {
        if io.log.effects.is_empty() {
            return;
        }
        if self.is_synchronized() {
            self.client.observe(io.log.state.progress());
        }
        let mut effects = core::mem::take(&mut io.log.effects).into_iter();
        // The content of a replaced state already includes the effects that follow.
        let is_replaced = matches!(effects.as_slice().first(), Some(Effect::Replaced));
        if is_replaced {
            effects.next();
            self.watched.iter().for_each(|object| report_content(object, io));
        }
        for effect in effects {
            match (effect, &mut self.replica) {
                (Effect::Map(name, update), _)
                    if !is_replaced && self.watched.contains(&Watch::Map(name.clone())) =>
                {
                    io.notify(StoreNotice::Map(name, update));
                }
                (Effect::Holders(LockName { kind: LockKind::Election, name }), _) => {
                    if let Some(election) = self.watched.get(&Watch::Election(name)) {
                        report_content(election, io);
                    }
                }
                (effect, Replica::Leader(leader)) => leader.dispatch(effect, io),
                _ => {}
            }
        }
    }

    fn watch(&mut self, object: &Watch, io: &mut Io<'_, '_>) {
        self.dispatch_effects(io);
        if self.watched.insert(object.clone()) && io.log.state.generation != 0 {
            report_content(object, io);
        }
    }

    fn close(&mut self, io: &mut Io<'_, '_>) {
        self.closed = true;
        self.client.close(io);
        // Send the last messages before the layers below start to leave.
        self.advance(io);
    }
}

/// Reports the whole content of a watched object.
fn report_content(object: &Watch, io: &mut Io<'_, '_>) {
    let state = &io.log.state;
    io.notify(match object {
        Watch::Map(name) => {
            StoreNotice::Map(name.clone(), MapUpdate::Reset(state.maps.entries(name)))
        }
        Watch::Election(name) => {
            let election = LockName { kind: LockKind::Election, name: name.clone() };
            StoreNotice::Leader(name.clone(), state.leader(&election))
        }
    });
}

impl Protocol for Store {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                up_with: Some(ProtId::COUNTER),
                events: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[
                Facility::Membership,
                Facility::ReliableUnicast,
                Facility::Fragmentation,
            ],
            ..Spec::new(SERVICE.0)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.input(cx, |roles, io| {
            roles.replica = Replica::None;
            roles.client.status.voters.clear();
            roles.close(io);
        });
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let from = batch.src;
        batch.retain(|message| {
            let is_ours = |bytes: &&_| {
                message.headers.get(ProtId::COUNTER).is_some() && is_store_payload(bytes)
            };
            let Some(bytes) = message.body.as_bytes().filter(is_ours) else { return true };
            cx.mark_consumed(Consumed::one(from, message.receipt));
            match Payload::decode(bytes) {
                _ if !cx.is_member(from) => {}
                Some(payload) => self.input(cx, |roles, io| roles.receive(from, payload, io)),
                None => cx.drop_from_peer(DropReason::Malformed, Some(from)),
            }
            false
        });
    }

    fn on_operation(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        self.input(cx, |roles, io| match operation.body.get() {
            Some(object) if operation.op.is_none() => roles.watch(object, io),
            _ => roles.client.submit(operation, io),
        });
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, .. }))
                if self.input(cx, |roles, io| roles.client.cancel(*op, io)) =>
            {
                return Flow::Stop;
            }
            (
                Dir::Down,
                Event::Membership(MembershipEvent::Closing | MembershipEvent::Disconnect),
            ) => {
                self.input(cx, Roles::close);
            }
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => {
                self.input(cx, |roles, io| roles.install(view, io));
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        self.input(cx, |roles, io| {
            if key != RETRY {
                return;
            }
            if roles.client.is_connecting() {
                roles.client.connect(io);
            }
            if let Replica::Leader(leader) = &mut roles.replica {
                leader.retry(io);
            }
        });
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        if self.has_input {
            self.input(cx, Roles::advance);
            self.has_input = false;
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        let Query::ElectionLeader(name, reply) = query else { return None };
        let election = LockName { kind: LockKind::Election, name: (*name).into() };
        self.roles.is_synchronized().then(|| reply.send(self.log.state.leader(&election)))?
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let client = &self.roles.client;
        out("available", u64::from(client.status.availability == Availability::Available));
        out("quorum", client.status.quorum.into());
        out("voters", client.status.voters.len() as u64);
        out("ballot", self.log.ballot);
        out("stored_generation", if self.log.ballot > 0 { self.log.state.generation } else { 0 });
        out("applied_index", self.log.state.index);
        out("uncommitted_entries", self.log.last() - self.log.state.index);
        out("sessions", self.log.state.sessions.len() as u64);
        out("pending_requests", client.pending() as u64);
        out("locks_held", client.held() as u64);
        out("locks_lost", client.locks_lost);
        out("state_losses", client.state_losses);
    }
}
