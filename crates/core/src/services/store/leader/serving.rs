//! The leader's work within an epoch: it appends the clients' requests, commits them, responds, and
//! ends the sessions of members that have left.
//!
//! A member renews its [lease](crate::services::store::lease) directly with the voters. To take its
//! locks away, the leader therefore first commits a `Fence`, after which no quorum renews the
//! lease, then waits for one lease, and only then commits `Close`. A new generation likewise waits
//! for one lease before it grants anything.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::peer::Peer;
use super::plan::{Plan, Start, max_voters};
use crate::services::store::api::{Availability, Execute, Rejection, VoterRefusal};
use crate::services::store::config::MAX_QUORUM;
use crate::services::store::log::{Log, Summary};
use crate::services::store::message::{
    EpochId, Hello, Progress, ToClient, ToLeader, ToReplica, Welcome,
};
use crate::services::store::state::{Command, Effect, Entry, Operation, SessionId};
use crate::services::store::{Io, micros};
use crate::{Duration, Time, Uuid};

/// The clock rates of members are assumed to differ by at most one part in this many.
const CLOCK_DRIFT_DIVISOR: u32 = 20;

/// The times at which leases that are no longer renewed have certainly expired, by session or
/// generation. They outlive an epoch, so that frequent view changes do not prolong the wait.
#[derive(Debug, Default)]
pub(in crate::services::store) struct LeaseWaits(BTreeMap<u64, Time>);

#[derive(Debug)]
pub(super) struct Serving {
    epoch: EpochId,
    /// The index of the epoch's first entry.
    begin: u64,
    /// Whether that entry is committed.
    active: bool,
    /// The members that were present when the epoch started a generation from an incomplete log.
    recovered: Vec<Uuid>,
    /// A log time and the local time at which it was taken.
    clock: (u64, Time),
    peers: BTreeMap<Uuid, Peer>,
    refused: Vec<(Uuid, VoterRefusal)>,
    /// The members whose sessions are being opened, with the progress that they have reported.
    opening: BTreeMap<Uuid, Progress>,
    /// When the sessions must be examined next.
    housekeeping: Option<Time>,
    /// The log time of the last `Tick`.
    ticked: u64,
    /// When the next map entry expires.
    expiry: Option<Time>,
}

impl Serving {
    pub(super) fn new(
        epoch: EpochId,
        plan: Plan,
        promises: &BTreeMap<Uuid, Summary>,
        io: &mut Io<'_, '_>,
    ) -> Self {
        let now = io.cx.now;
        let time = io.log.last_time().max(io.cx.group().wall_clock(now));
        io.log.append(Entry { time, command: Command::Begin(epoch) });
        let peer =
            |voter: &Uuid| Some((*voter, Peer::new(true, promises.get(voter)?.applied, io.log)));
        Self {
            epoch,
            begin: io.log.last(),
            active: false,
            recovered: match plan.start != Start::Continue && plan.source.is_some() {
                true => io.cx.group().members().to_vec(),
                false => Vec::new(),
            },
            clock: (time, now),
            peers: plan.admitted.iter().skip(1).filter_map(peer).collect(),
            refused: plan.refused,
            opening: BTreeMap::new(),
            housekeeping: None,
            ticked: 0,
            expiry: None,
        }
    }

    pub(super) fn is_active(&self) -> bool {
        self.active
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.peers.values().any(Peer::is_waiting)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.housekeeping.into_iter().chain(self.expiry).min()
    }

    fn voters(&self) -> usize {
        1 + self.peers.values().filter(|peer| peer.votes).count()
    }

    /// Returns whether the quorum has changed in favour of a refused voter.
    pub(super) fn can_admit_more_voters(&self, log: &Log) -> bool {
        self.refused.iter().any(|(_, why)| match why {
            VoterRefusal::TooManyVoters { quorum } => log.quorum().0 > *quorum,
            VoterRefusal::QuorumDiffers { configured, .. } => log.state.quorum == *configured,
        })
    }

    fn time(&self, now: Time) -> u64 {
        self.clock.0.saturating_add(micros(now.since(self.clock.1)))
    }

    fn append(&self, command: Command, io: &mut Io<'_, '_>) {
        io.log.append(Entry { time: self.time(io.cx.now), command });
    }

    pub(super) fn members_changed(&mut self, io: &mut Io<'_, '_>) {
        self.peers.retain(|member, _| io.cx.is_member(*member));
        self.housekeeping = self.active.then_some(io.cx.now);
    }

    pub(super) fn probe(&mut self, io: &mut Io<'_, '_>) {
        self.peers.iter_mut().for_each(|(member, peer)| peer.probe(*member, self.epoch, io));
    }

    pub(super) fn receive(&mut self, from: Uuid, message: ToLeader, io: &mut Io<'_, '_>) {
        let owns = |id: SessionId| {
            io.log.state.sessions.get(&id).is_some_and(|s| s.member == from && !s.fenced)
        };
        match (message, self.peers.get_mut(&from)) {
            (ToLeader::Received(of, bytes), Some(peer)) if of == self.epoch => peer.received(bytes),
            (ToLeader::Appended(of, index), Some(peer)) if of == self.epoch => peer.appended(index),
            (ToLeader::Goodbye(session), _) if owns(session) => {
                self.append(Command::Close(session), io);
            }
            _ if !self.active => {}
            (ToLeader::Follow(of, position), peer)
                if of == self.epoch && !peer.as_ref().is_some_and(|peer| peer.votes) =>
            {
                self.peers.insert(from, Peer::new(false, position, io.log));
            }
            (ToLeader::OutOfSync(of), Some(peer)) if of == self.epoch && !peer.votes => {
                self.peers.remove(&from);
            }
            (ToLeader::Hello(hello), _) => self.hello(from, hello, io),
            (ToLeader::Request { epoch, session, id, floor, op }, _) if epoch == self.epoch => {
                if !owns(session) {
                    let quorum = io.log.state.quorum;
                    io.send(from, ToClient::Announce(Availability::Available, quorum));
                } else if let Some(why) = self.rejection(&op, io.log) {
                    let progress = io.log.state.progress();
                    io.send(from, ToClient::Response { id, result: Err(why), progress });
                } else {
                    self.append(Command::Request { session, id, floor, op }, io);
                }
            }
            _ => {}
        }
    }

    /// Checks a change of the quorum. The voters of this epoch must satisfy the new one, so that the
    /// old and the new quorums overlap.
    fn rejection(&self, op: &Operation, log: &Log) -> Option<Rejection> {
        let Operation::Execute(Execute::SetQuorum(quorum)) = *op else { return None };
        let voters = self.voters();
        let fits = (1..=MAX_QUORUM).contains(&quorum)
            && (quorum as usize..=max_voters(quorum)).contains(&voters);
        match log.state.quorum {
            0 => Some(Rejection::SplitBrain),
            _ => (!fits).then_some(Rejection::QuorumUnfit(voters as u32)),
        }
    }

    fn hello(&mut self, member: Uuid, hello: Hello, io: &mut Io<'_, '_>) {
        if self.opening.contains_key(&member) {
            return;
        }
        let Hello { lease, progress, claims } = hello;
        let state = &io.log.state;
        // After a split brain, the session may differ from what the member has observed, unless it
        // was opened in this epoch.
        let is_current = |id| {
            state.quorum > 0
                || id > self.clock.0
                || progress.applied.is_none_or(|at| state.contains(at))
        };
        let ends = |id| {
            io.log.pending().any(|c| matches!(c, Command::Fence(s) | Command::Close(s) if *s == id))
        };
        if state.session_of(member).is_some_and(|id| is_current(id) && !ends(id)) {
            self.welcome(member, progress, io);
        } else {
            self.opening.insert(member, progress);
            self.append(Command::Open { member, lease, claims }, io);
        }
    }

    fn welcome(&self, member: Uuid, seen: Progress, io: &mut Io<'_, '_>) {
        let state = &io.log.state;
        let Some(session) = state.session_of(member) else { return };
        let welcome = Welcome {
            epoch: self.epoch,
            session,
            generation: state.generation,
            quorum: state.quorum,
            progress: state.progress(),
            diverged: state.quorum == 0 && seen.written.is_some_and(|at| !state.contains(at)),
            recovered: self.recovered.contains(&member),
            locks: state.locks.of(session),
        };
        io.send(member, ToClient::Welcome(welcome));
    }

    pub(super) fn advance(&mut self, waits: &mut LeaseWaits, io: &mut Io<'_, '_>) {
        if self.housekeeping.is_some_and(|at| at <= io.cx.now) {
            self.end_sessions(waits, io);
        }
        self.expire_entries(io);
        let stored = self.stored_on_quorum(io);
        io.log.commit(stored);
        self.expiry = self
            .next_expiry(io.log)
            .map(|at| self.clock.1 + Duration::from_micros(at.saturating_sub(self.clock.0)));
        self.peers.iter_mut().for_each(|(member, peer)| peer.send(*member, self.epoch, io));
        if !self.active && io.log.state.index >= self.begin {
            self.active = true;
            self.housekeeping = Some(io.cx.now);
            for (voter, why) in &self.refused {
                io.send(*voter, ToReplica::Refused(self.epoch, *why));
            }
            io.broadcast(&ToClient::Announce(Availability::Available, io.log.state.quorum));
        }
    }

    /// Returns the highest index that a quorum has stored. If split brain is accepted, that is all
    /// voters of the view.
    fn stored_on_quorum(&self, io: &Io<'_, '_>) -> u64 {
        #[cfg(feature = "mutants")]
        if self.active && io.cx.mutant(crate::stack::mutants::Mutant::CommittedWithoutQuorum) {
            return io.log.last();
        }
        let voters = self.peers.values().filter(|peer| peer.votes);
        let mut stored: Vec<u64> = voters.map(|p| p.acknowledged).chain([io.log.last()]).collect();
        stored.sort_unstable();
        let quorum = match io.log.quorum().1 {
            0 => stored.len(),
            n => n as usize,
        };
        stored.len().checked_sub(quorum).map_or(0, |lagging| stored[lagging])
    }

    /// Returns the log time of the next expiry that no pending `Tick` covers.
    fn next_expiry(&self, log: &Log) -> Option<u64> {
        log.state.maps.next_expiry().filter(|at| self.active && *at > self.ticked)
    }

    fn expire_entries(&mut self, io: &mut Io<'_, '_>) {
        let now = self.time(io.cx.now);
        if self.next_expiry(io.log).is_some_and(|at| at <= now) {
            self.ticked = now;
            self.append(Command::Tick, io);
        }
    }

    /// Fences the sessions of departed members, and acts on the leases that have expired.
    fn end_sessions(&mut self, waits: &mut LeaseWaits, io: &mut Io<'_, '_>) {
        let (state, now) = (&io.log.state, io.cx.now);
        let mut commands = Vec::new();
        let mut waiting = BTreeMap::new();
        let mut after_lease = |key: u64, lease: Duration, command: Command| {
            let until = waits.0.get(&key).copied();
            let until = until.unwrap_or(now + lease + lease / CLOCK_DRIFT_DIVISOR);
            #[cfg(feature = "mutants")]
            let until = match io.cx.mutant(crate::stack::mutants::Mutant::LeaseNotAwaited) {
                true => now,
                false => until,
            };
            waiting.insert(key, until);
            (until <= now).then_some(command)
        };
        if !state.locks.is_granting() {
            commands.extend(after_lease(state.generation, io.config.lease, Command::EnableGrants));
        }
        for (id, session) in &state.sessions {
            if session.fenced {
                commands.extend(after_lease(*id, session.lease, Command::Close(*id)));
            } else if !io.cx.is_member(session.member) {
                let end = if state.quorum == 0 { Command::Close } else { Command::Fence };
                commands.push(end(*id));
            }
        }
        commands.retain(|command| !io.log.pending().any(|pending| pending == command));
        commands.into_iter().for_each(|command| self.append(command, io));
        self.housekeeping = waiting.values().copied().filter(|until| *until > now).min();
        waits.0 = waiting;
    }

    pub(super) fn dispatch(&mut self, effect: Effect, io: &mut Io<'_, '_>) {
        let progress = io.log.state.progress();
        let (session, message) = match effect {
            Effect::Result(session, id, result) => {
                (session, ToClient::Response { id, result, progress })
            }
            Effect::Grant(session, id, token) => (session, ToClient::Grant { id, token, progress }),
            Effect::Opened(member) => {
                if let Some(seen) = self.opening.remove(&member) {
                    self.welcome(member, seen, io);
                }
                return;
            }
            Effect::Housekeeping => return self.housekeeping = self.active.then_some(io.cx.now),
            Effect::QuorumChanged if self.active => {
                let quorum = io.log.state.quorum;
                return io.broadcast(&ToClient::Announce(Availability::Available, quorum));
            }
            Effect::Holders(_) | Effect::Map(..) | Effect::QuorumChanged | Effect::Replaced => {
                return;
            }
        };
        // A client that has yet to learn of this epoch would mistake `progress` for that of its own.
        if let Some(session) = io.log.state.sessions.get(&session).filter(|s| !s.fenced)
            && self.active
        {
            io.send(session.member, message);
        }
    }
}
