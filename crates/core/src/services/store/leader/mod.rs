//! The role of the leader, which orders all operations.
//!
//! An *epoch* is the period of one leader with one set of voters, and *ballot* numbers order the
//! epochs. Whenever the voters change, the leader starts a new one: it collects a promise from
//! every voter, adopts the most recent log ([`plan`]), appends `Begin` and copies the log to the
//! voters ([`peer`]). Once `Begin` is committed, it serves the clients ([`serving`]). This is the
//! view change of Viewstamped Replication (Liskov and Cowling, 2012), with GMS as the failure
//! detector.

mod peer;
pub(super) mod plan;
mod serving;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use self::plan::{Plan, Start};
pub(super) use self::serving::LeaseWaits;
use self::serving::Serving;
use super::Io;
use super::api::Availability;
use super::log::Summary;
use super::message::{EpochId, ToClient, ToLeader, ToReplica};
use super::state::Effect;
use super::transfer::{Download, Received};
use crate::{Time, Uuid};

#[derive(Debug)]
pub(super) struct Leader {
    epoch: EpochId,
    ballot: u64,
    /// The voters of the view, this member first.
    voters: Vec<Uuid>,
    /// The logs that the voters have described in this epoch.
    promises: BTreeMap<Uuid, Summary>,
    phase: Phase,
    /// Since when the view has had enough voters, but too few with the state.
    recovering_since: Option<Time>,
}

#[derive(Debug)]
enum Phase {
    /// Waiting for the promises of all voters.
    Collecting,
    /// The epoch cannot start, or not before `until`.
    Blocked {
        plan: Plan,
        until: Option<Time>,
    },
    /// Copying the most recent log from another voter.
    Fetching(Plan, Download),
    Serving(Serving),
}

impl Leader {
    pub(super) fn new(voters: Vec<Uuid>, io: &mut Io<'_, '_>) -> Self {
        let (promises, phase) = (BTreeMap::new(), Phase::Collecting);
        let mut leader =
            Self { epoch: 0, ballot: 0, voters, promises, phase, recovering_since: None };
        leader.restart(io);
        leader
    }

    /// Handles a view in which this member is still the first voter.
    pub(super) fn install(&mut self, voters: Vec<Uuid>, is_merge: bool, io: &mut Io<'_, '_>) {
        if is_merge || voters != self.voters {
            self.voters = voters;
            self.restart(io);
        } else if let Phase::Serving(serving) = &mut self.phase {
            serving.members_changed(io);
        }
    }

    /// Starts a new epoch.
    fn restart(&mut self, io: &mut Io<'_, '_>) {
        io.log.promised = io.log.promised.saturating_add(1);
        (self.epoch, self.ballot) = (io.cx.rng().next_u64(), io.log.promised);
        self.phase = Phase::Collecting;
        self.promises = [(io.cx.local(), io.log.summary(io.config.configured_quorum()))].into();
        self.collect(io);
        self.decide(io);
    }

    fn collect(&self, io: &mut Io<'_, '_>) {
        for voter in self.voters.iter().filter(|voter| !self.promises.contains_key(voter)) {
            io.send(*voter, ToReplica::Prepare(self.epoch, self.ballot));
        }
    }

    fn decide(&mut self, io: &mut Io<'_, '_>) {
        let promise = |voter: &Uuid| Some((*voter, self.promises.get(voter)?.clone()));
        let Some(voters) = self.voters.iter().map(promise).collect::<Option<Vec<_>>>() else {
            return;
        };
        #[cfg(feature = "mutants")]
        let counts_empty_voters = io.cx.mutant(crate::stack::mutants::Mutant::EmptyVotersCount);
        #[cfg(not(feature = "mutants"))]
        let counts_empty_voters = false;
        let plan = plan::plan(&voters, counts_empty_voters);
        let until = match plan.start {
            Start::Continue | Start::Restart => return self.adopt(plan, io),
            Start::RestartAfterTimeout => {
                Some(*self.recovering_since.get_or_insert(io.cx.now) + io.config.recovery_timeout)
            }
            Start::Never => {
                self.recovering_since = None;
                None
            }
        };
        // A voter with the state keeps it until an epoch has been committed without it.
        for (voter, why) in &plan.refused {
            if self.promises.get(voter).is_some_and(|log| log.ballot == 0) {
                io.send(*voter, ToReplica::Refused(self.epoch, *why));
            }
        }
        self.phase = Phase::Blocked { plan, until };
        self.announcements(io).iter().for_each(|message| io.broadcast(message));
    }

    fn adopt(&mut self, plan: Plan, io: &mut Io<'_, '_>) {
        match plan.source {
            Some((source, _)) if source != io.cx.local() => {
                self.fetch(&plan, io);
                self.phase = Phase::Fetching(plan, Download::default());
            }
            _ => self.begin(plan, io),
        }
    }

    fn fetch(&self, plan: &Plan, io: &mut Io<'_, '_>) {
        if let Some((source, commit)) = plan.source {
            let from = io.log.state.position();
            io.send(source, ToReplica::Fetch { epoch: self.epoch, from, commit });
        }
    }

    /// Starts replicating, now that this member has the adopted log.
    fn begin(&mut self, plan: Plan, io: &mut Io<'_, '_>) {
        self.recovering_since = None;
        if let Some((_, commit)) = plan.source {
            io.log.commit(commit);
        }
        if plan.start != Start::Continue {
            io.log.restart(io.cx.group().wall_clock(io.cx.now), plan.quorum);
        }
        (io.log.ballot, io.log.standby) = (self.ballot, false);
        self.phase = Phase::Serving(Serving::new(self.epoch, plan, &self.promises, io));
    }

    fn announcements(&self, io: &Io<'_, '_>) -> Vec<ToClient> {
        let (availability, quorum) = match &self.phase {
            Phase::Blocked { plan, until: None } => (Availability::NoQuorum, plan.quorum),
            Phase::Blocked { plan, until: Some(_) } => (Availability::Recovering, plan.quorum),
            _ if io.log.ballot == 0 => (Availability::Synchronizing, io.config.configured_quorum()),
            _ => (Availability::Synchronizing, io.log.state.quorum),
        };
        // The last copy may vanish before a quorum returns. Its generation then tells the members
        // that joined meanwhile that the next one is not the group's first.
        let surviving = match &self.phase {
            Phase::Blocked { plan, .. } => plan.source.and_then(|(v, _)| self.promises.get(&v)),
            _ => None,
        };
        let surviving = surviving.map(|log| ToClient::Surviving(log.generation));
        surviving.into_iter().chain([ToClient::Announce(availability, quorum)]).collect()
    }

    pub(super) fn receive(&mut self, from: Uuid, message: ToLeader, io: &mut Io<'_, '_>) {
        let epoch = self.epoch;
        match (message, &mut self.phase) {
            (ToLeader::Promise(of, log), Phase::Collecting) if of == epoch => {
                self.promises.entry(from).or_insert(log);
                self.decide(io);
            }
            // No ballot exceeds the highest one, so a new epoch would be outvoted at once, forever.
            (ToLeader::Outvoted(of, promised), Phase::Collecting)
                if of == epoch && promised < u64::MAX =>
            {
                io.log.promised = io.log.promised.max(promised);
                self.restart(io);
            }
            (ToLeader::Chunk(of, chunk), Phase::Fetching(plan, download))
                if of == epoch && plan.source.is_some_and(|(source, _)| source == from) =>
            {
                match download.add(&chunk) {
                    Received::Part(bytes) => io.send(from, ToReplica::Received(epoch, bytes)),
                    Received::All(bytes) if io.log.install(&bytes) => {
                        if let Phase::Fetching(plan, _) =
                            core::mem::replace(&mut self.phase, Phase::Collecting)
                        {
                            self.begin(plan, io);
                        }
                    }
                    Received::All(_) | Received::Gap => self.restart(io),
                }
            }
            (ToLeader::OutOfSync(of), _) if of == epoch && self.voters.contains(&from) => {
                self.restart(io);
            }
            (ToLeader::Hello(_), phase) if !matches!(&*phase, Phase::Serving(s) if s.is_active()) =>
            {
                self.announcements(io).into_iter().for_each(|message| io.send(from, message));
            }
            (message, Phase::Serving(serving)) => serving.receive(from, message, io),
            _ => {}
        }
    }

    /// Handles expired deadlines, commits what a quorum has stored, and replicates the rest.
    pub(super) fn advance(&mut self, waits: &mut LeaseWaits, io: &mut Io<'_, '_>) {
        if matches!(self.phase, Phase::Blocked { until: Some(at), .. } if at <= io.cx.now)
            && let Phase::Blocked { plan, .. } =
                core::mem::replace(&mut self.phase, Phase::Collecting)
        {
            self.adopt(plan, io);
        }
        if let Phase::Serving(serving) = &mut self.phase {
            serving.advance(waits, io);
            if serving.can_admit_more_voters(io.log) && io.log.effects.is_empty() {
                self.restart(io);
            }
        }
    }

    /// Informs the client that an applied entry concerns.
    pub(super) fn dispatch(&mut self, effect: Effect, io: &mut Io<'_, '_>) {
        if let Phase::Serving(serving) = &mut self.phase {
            serving.dispatch(effect, io);
        }
    }

    /// Repeats the requests that a member may have ignored or missed.
    pub(super) fn retry(&mut self, io: &mut Io<'_, '_>) {
        match &mut self.phase {
            Phase::Serving(serving) => serving.probe(io),
            Phase::Collecting => self.collect(io),
            Phase::Fetching(..) | Phase::Blocked { .. } => {}
        }
        if let Phase::Fetching(plan, _) = &self.phase {
            self.fetch(plan, io);
        }
    }

    /// Returns whether [`Leader::retry`] is needed.
    pub(super) fn is_waiting(&self) -> bool {
        match &self.phase {
            Phase::Collecting | Phase::Fetching(..) => true,
            Phase::Blocked { .. } => false,
            Phase::Serving(serving) => serving.is_waiting(),
        }
    }

    /// Returns when [`Leader::advance`] is due next.
    pub(super) fn deadline(&self) -> Option<Time> {
        match &self.phase {
            Phase::Collecting | Phase::Fetching(..) => None,
            Phase::Blocked { until, .. } => *until,
            Phase::Serving(serving) => serving.deadline(),
        }
    }
}
