//! A replica's Raft node for one store.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{TransferLeaderRequest, VoteRequest};
use openraft::{ChangeMembers, ServerState, SnapshotPolicy, StepDownPolicy};
use openraft_rt::watch::WatchReceiver;
use tokio::sync::mpsc;

use super::error::{Refusal, ReplicaError};
use super::leader::{Completion, Leader};
use super::log::Log;
use super::machine::{Machine, apply_entry};
use super::progress::{self, Progress};
use super::seats::{Candidate, Seats, Step};
use super::timers::{Delays, RoundTrip, Timeout, Timers};
use super::transport::Transport;
use super::types::{LogId, NOBODY, NodeId, Payload, Raft, RaftMetrics, StoredMembership, Vote};
use super::{CAUGHT_UP, ReplicaInput};
use crate::context::Context;
use crate::message::{CopyInfo, Holding, Identity, Leading, RaftRequest, Seat, encode};
use crate::network::Peers;
use crate::state::{Batch, Command, Snapshot};
use crate::storage::{Storage, Stored};
use crate::{CheckScope, Config, Notice, ReplicaConfig, Time, runtime};

/// A snapshot is written when the log has grown by this many bytes, or by a quarter of the state if that is
/// more.
const SNAPSHOT_AFTER: u64 = 8_000_000;
/// The end of the log that is kept for followers that lag a little, in bytes.
const LOG_TAIL: u64 = 2_000_000;
/// The leader keeps the entries that a live follower lacks up to this size, or twice that of the
/// state. A follower that receives a snapshot would otherwise need the next one.
const MAX_LOG: u64 = 256_000_000;
/// openraft's election timeout and leader lease, in election timeouts. [`Timers`] acts long before.
const RAFT_TIMEOUT: u64 = 120;

/// How far the founding of a node's store has come, as far as that node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// This node has begun the founding, and has run ever since.
    Initiated,
    /// It has joined the founding, or has restarted. Another node may have appended the first command.
    Undecided,
    /// The store has a command, so clients may have used it.
    Established,
}

pub(super) struct RaftNode {
    cx: Arc<Context>,
    inputs: mpsc::UnboundedSender<ReplicaInput>,
    pub(super) id: NodeId,
    pub(super) identity: Identity,
    pub(super) raft: Raft,
    pub(super) machine: Machine,
    log: Log,
    pub(super) stage: Stage,
    pub(super) started_at: Time,
    pub(super) leader: Option<Leader>,
    progress: Progress,
    /// Whether the leader is changing the membership.
    pub(super) is_changing: bool,
    /// No epoch begins, and no change or transfer, before this time.
    hold_until: Time,
    reviewed_at: Time,
    /// The vote of the last leader whose departure from the view was acted on.
    abandoned: Option<Vote>,
    timers: Timers,
    /// The content of the fullest copy when the log ended with this entry.
    fullest: Option<(Option<LogId>, Content)>,
}

/// What the parties to a conflict need to know about a state.
#[derive(Clone, Copy, Debug)]
struct Content {
    bytes: u64,
    is_written: bool,
}

pub(super) fn raft_config(config: &Config) -> Result<openraft::Config, ReplicaError> {
    let election = config.election_timeout.as_millis() as u64;
    let config = openraft::Config {
        heartbeat_interval: config.heartbeat_interval().as_millis() as u64,
        election_timeout_min: RAFT_TIMEOUT * election,
        election_timeout_max: 2 * RAFT_TIMEOUT * election,
        enable_pre_vote: Some(true),
        // A restarted leader would campaign at once, although it may have a successor.
        enable_leader_restore: Some(false),
        // A voter whose disk has lost synced entries would otherwise never catch up, but still vote.
        allow_log_reversion: Some(true),
        removed_leader_step_down: StepDownPolicy::After(0),
        broadcast_submitted_on_append: Some(true),
        // `RaftNode::compact` decides by size.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        max_payload_entries: 4096,
        backoff: Some(format!("10ms 20ms ...{}ms", election / 5)),
        ..openraft::Config::default()
    };
    config.validate().map_err(ReplicaError::raft)
}

impl RaftNode {
    pub(super) async fn start(
        cx: &Arc<Context>,
        inputs: &mpsc::UnboundedSender<ReplicaInput>,
        (id, identity): (NodeId, Identity),
        storage: &Storage,
        stored: Stored,
    ) -> Result<Self, ReplicaError> {
        let log = Log::new(storage.clone(), stored.vote, stored.purged, stored.log);
        let is_established = stored.snapshot.is_some() || log.has_commands();
        let machine = Machine::new(
            identity.clone(),
            storage.clone(),
            stored.snapshot,
            inputs.clone(),
            log.audit.clone(),
        );
        let round_trip = RoundTrip::default();
        let transport = Transport {
            cx: Arc::clone(cx),
            identity: identity.clone(),
            audit: log.audit.clone(),
            round_trip: round_trip.clone(),
        };
        let config = Arc::new(raft_config(&cx.config)?);
        let raft = Raft::new(id, config, transport, log.clone(), machine.clone()).await;
        let raft = raft.map_err(ReplicaError::raft)?;
        let (mut changes, replica) = (raft.server_metrics(), inputs.clone());
        runtime::spawn(async move {
            while changes.changed().await.is_ok() && replica.send(ReplicaInput::Review).is_ok() {}
        });
        let now = cx.now();
        Ok(Self {
            cx: Arc::clone(cx),
            inputs: inputs.clone(),
            id,
            identity,
            raft,
            machine,
            log,
            stage: if is_established { Stage::Established } else { Stage::Undecided },
            started_at: now,
            leader: None,
            progress: Progress::default(),
            is_changing: false,
            hold_until: now,
            reviewed_at: now,
            abandoned: None,
            timers: Timers::new(&cx.config, round_trip, now),
            fullest: None,
        })
    }

    /// Stops the node. It writes nothing afterwards.
    pub(super) async fn stop(&mut self) {
        self.leader = None;
        let _ = self.raft.shutdown().await;
        self.machine.close().await;
    }

    /// Returns the state with all entries of the log, or with the committed ones at an active leader.
    /// Any entry may have been acknowledged without this replica's knowledge.
    pub(super) fn fullest_copy(&self) -> io::Result<Snapshot> {
        let applied = self.machine.applied();
        let mut state = applied.state.clone();
        if !self.leader.as_ref().is_some_and(|leader| leader.is_active) {
            let next = applied.meta.last_log_id.map_or(0, |id| id.index + 1);
            for entry in self.log.entries(next..)? {
                apply_entry(&mut state, &entry, &mut Vec::new())?;
            }
        }
        Ok(Snapshot { identity: self.identity.clone(), state })
    }

    /// Describes the applied state. A restarted node applies its log only once it has a leader, so in
    /// a conflict it describes its fullest copy until then.
    fn content(&mut self, now: Time) -> io::Result<Content> {
        let network = self.cx.network();
        let needs_log = network.peers.has_rivals && network.peers.leader(now).is_none();
        drop(network);
        if !needs_log {
            let state = &self.machine.applied().state;
            return Ok(Content { bytes: state.used_bytes(), is_written: state.lineage.is_written });
        }
        let last = self.log.last();
        if let Some((_, content)) = self.fullest.filter(|(at, _)| *at == last) {
            return Ok(content);
        }
        let state = self.fullest_copy()?.state;
        let content = Content { bytes: state.used_bytes(), is_written: state.lineage.is_written };
        self.fullest = Some((last, content));
        Ok(content)
    }

    /// Returns whether the founding of this node's store must give way to another store.
    ///
    /// Only its initiator gives way to a founding with a lower id. That may be the remnant of a crash, for
    /// which the other nodes must not desert a store that is established at a node that is down.
    pub(super) fn is_superseded(&self, peers: &Peers, now: Time) -> bool {
        if self.stage == Stage::Established {
            return false;
        }
        let own = self.identity.id;
        let copies = || peers.replicas(now).filter_map(|live| live.info.copy());
        if copies().any(|copy| copy.identity.id == own && copy.is_established) {
            return false;
        }
        let is_initiator = self.stage == Stage::Initiated;
        copies().any(|copy| copy.is_established || is_initiator && copy.identity.id < own)
    }

    /// Returns whether this node may decide to abandon its founding.
    ///
    /// A live candidate or leader decides for the nodes that have voted for it. If they left on their own, it
    /// could establish a store that has already lost its majority.
    pub(super) fn may_abandon(&self, peers: &Peers, now: Time) -> bool {
        let candidate = self.raft.metrics().borrow_watched().vote.leader_id.node_id;
        let candidates_copy = peers.reachable(candidate, now).and_then(|live| live.info.copy());
        let follows = candidate != self.id
            && candidates_copy.is_some_and(|copy| copy.identity.id == self.identity.id);
        let has_proposed_first_command = self.leader.is_some();
        !follows && !has_proposed_first_command
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.machine.applied().state.lineage.suspended_by(&self.identity).is_some()
    }

    /// Returns a future that proposes `command` if this node leads. It ends when the command is
    /// applied or has failed, which only the state tells apart.
    pub(super) fn propose(&self, command: Command) -> impl Future<Output = ()> + Send + use<> {
        let term = self.leader.as_ref().map(|leader| leader.term);
        let raft = self.raft.clone();
        async move {
            let Some(term) = term else { return };
            let batch =
                Batch { term, time: 0, quota: u64::MAX, commands: vec![Command::Sweep, command] };
            let _ = raft.client_write(Payload(encode(&batch))).await;
        }
    }

    fn spawn<F: Future<Output: Send> + Send + 'static>(&self, operation: impl FnOnce(Raft) -> F) {
        let operation = operation(self.raft.clone());
        runtime::spawn(async move { drop(operation.await) });
    }

    pub(super) fn complete(&mut self, epoch: u64, completion: Completion) {
        let Some(leader) = self.leader.as_mut().filter(|leader| leader.epoch == epoch) else {
            return;
        };
        match completion {
            Completion::Committed => leader.committed(),
            Completion::BarrierPassed => leader.barrier_passed(&self.machine.applied()),
            Completion::Failed => {
                self.leader = None;
                self.hold_until = self.cx.now() + self.cx.config.heartbeat_interval() / 2;
            }
        }
    }

    /// Passes the effects of applied entries to the clients.
    pub(super) fn advance(&mut self) {
        let mut applied = self.machine.applied();
        if self.cx.host.check_scope().is_some() {
            applied.state.check_invariants();
        }
        let effects = std::mem::take(&mut applied.effects);
        if let Some(leader) = &mut self.leader {
            leader.advance(effects, &mut applied);
        }
    }

    /// Does the periodic work, and returns what the replica announces. Fails if Raft has stopped.
    pub(super) fn review(
        &mut self,
        config: &ReplicaConfig,
        epochs: &mut u64,
    ) -> Result<CopyInfo, ReplicaError> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        self.log.audit.check_log()?;
        metrics.running_state.clone().map_err(ReplicaError::raft)?;
        let now = self.cx.now();
        if self.stage != Stage::Established && self.log.has_commands() {
            self.stage = Stage::Established;
        }
        let is_established = self.stage == Stage::Established;
        self.update_epoch(&metrics, config, epochs, now);
        let mut leading = None;
        if let Some(leader) = &mut self.leader {
            leader.review(&self.machine.applied());
            let (epoch, since) = (leader.epoch, leader.since);
            if leader.is_active {
                leading = Some(Leading { epoch, ..self.manage_seats(&metrics, now, now - since) });
            }
        } else {
            self.replace_departed_leader(&metrics, now);
        }
        self.compact(&metrics, now);
        self.request_hashes(&metrics, now);
        // A change survives the leader only once it is committed.
        let membership = match leading {
            Some(_) => &metrics.committed_membership_config,
            None => &metrics.membership_config,
        };
        let voters = self.seats(membership);
        let audit = self.log.audit.review(&self.cx, &voters)?;
        let content = self.content(now)?;
        let applied = self.machine.applied();
        Ok(CopyInfo {
            identity: self.identity.clone(),
            is_established,
            term: metrics.current_term,
            last_log: self.log.last().max(applied.meta.last_log_id),
            membership: *membership.log_id(),
            voters,
            target_voters: match applied.state.target_voters {
                0 if is_established => config.voters,
                0 => config.founder_count() as u32,
                target => target,
            },
            bytes: content.bytes,
            is_written: content.is_written,
            suspended_by: applied.state.lineage.suspended_by(&self.identity),
            quota: config.quota,
            leading,
            audit,
        })
    }

    /// Returns the election timeout, extended by the measured round trip and sync time.
    pub(super) fn election_time(&self, peers: &Peers, now: Time) -> Duration {
        let metrics = self.raft.metrics().borrow_watched().clone();
        self.cx.config.election_timeout + self.timers.allowance(self.delays(&metrics, peers, now))
    }

    fn delays(&self, metrics: &RaftMetrics, peers: &Peers, now: Time) -> Delays {
        let leader = metrics.current_leader.and_then(|id| peers.member_of(id));
        let voters =
            metrics.membership_config.voter_ids().filter_map(|id| peers.reachable(id, now));
        let to_voters = voters.map(|voter| peers.round_trip(voter.member)).max();
        Delays {
            sync_time: self.cx.sync_timer.sync_time(),
            to_leader: leader.map_or(Duration::ZERO, |member| peers.round_trip(member)),
            to_voters: to_voters.unwrap_or_default(),
        }
    }

    /// Notes a request of another node before Raft gets it. A follower refuses to replace a leader
    /// that it hears (Ongaro's dissertation, section 9.6).
    pub(super) fn admit(&mut self, request: &RaftRequest) -> Result<(), Refusal> {
        let now = self.cx.now();
        let own = self.raft.metrics().borrow_watched().vote;
        let leader = match request {
            RaftRequest::Append(append) => append.vote,
            RaftRequest::Install(vote, _) => *vote,
            RaftRequest::Vote(_) | RaftRequest::PreVote(_) if !self.timers.follows_leader(now) => {
                self.end_leader_lease(own);
                return Ok(());
            }
            RaftRequest::PreVote(_) => return Err(Refusal::HasLeader),
            RaftRequest::Transfer(transfer) if *transfer.from_leader() == own => {
                self.timers.await_election(now);
                return Ok(());
            }
            RaftRequest::Vote(_) | RaftRequest::Transfer(_) => return Ok(()),
        };
        if leader >= own {
            self.leader = None;
            self.timers.hear_leader(leader, now);
        }
        Ok(())
    }

    /// Lets this node campaign and vote although openraft's lease of the leader with `vote` lasts.
    /// It takes effect before the operations that are spawned later.
    fn end_leader_lease(&self, vote: Vote) {
        let transfer = TransferLeaderRequest::new(vote, NOBODY, None);
        self.spawn(|raft| async move { raft.handle_transfer_leader(transfer).await });
    }

    fn poll_timers(&mut self, metrics: &RaftMetrics, now: Time) {
        let delays = self.delays(metrics, &self.cx.network().peers, now);
        match self.timers.poll(metrics, delays, self.hears_majority(metrics, now), now) {
            None => {}
            Some(Timeout::Campaign) => {
                self.end_leader_lease(metrics.vote);
                self.spawn(|raft| async move { raft.trigger().elect(true).await });
            }
            // openraft has no call for this. A vote for nobody ranks below all others of its term, so
            // it does not disturb a leader that has been elected meanwhile.
            Some(Timeout::StepDown) => {
                let request = VoteRequest {
                    vote: Vote::new(metrics.current_term.saturating_add(1), NOBODY),
                    last_log_id: self.log.last(),
                    leadership_transfer_from: Some(metrics.vote),
                };
                self.spawn(|raft| async move { raft.vote(request).await });
            }
        }
    }

    /// Returns whether a majority of the voters is not silent.
    fn hears_majority(&self, metrics: &RaftMetrics, now: Time) -> bool {
        let network = self.cx.network();
        let is_heard = |id: NodeId| id == self.id || network.peers.reachable(id, now).is_some();
        let sets = metrics.membership_config.membership().get_joint_config();
        sets.iter().all(|set| set.iter().filter(|id| is_heard(**id)).count() > set.len() / 2)
    }

    fn update_epoch(
        &mut self,
        metrics: &RaftMetrics,
        config: &ReplicaConfig,
        epochs: &mut u64,
        now: Time,
    ) {
        // On an overloaded machine, such pauses are the rule, and are part of the round trip.
        let silence = self.cx.config.silence() + self.cx.network().peers.longest_round_trip(now);
        let was_paused = now > std::mem::replace(&mut self.reviewed_at, now) + silence;
        if was_paused {
            self.timers.resume(now);
        }
        self.poll_timers(metrics, now);
        let has_majority = metrics.membership_config.voter_ids().count() == 1
            || metrics.last_quorum_acked.is_some() && self.hears_majority(metrics, now);
        let leads = metrics.state == ServerState::Leader && has_majority;
        self.leader.take_if(|leader| !leads || was_paused || leader.term != metrics.current_term);
        // The first command of an epoch would establish the store.
        let is_superseded = self.is_superseded(&self.cx.network().peers, now);
        if leads && self.leader.is_none() && now >= self.hold_until && !is_superseded {
            *epochs += 1;
            self.progress = Progress::default();
            self.leader = Some(Leader::new(
                (Arc::clone(&self.cx), config),
                self.raft.clone(),
                self.inputs.clone(),
                (*epochs, metrics.current_term),
                self.machine.applied().state.time,
            ));
        }
    }

    /// Proposes a hash request if this replica leads other voters, and one is due.
    fn request_hashes(&self, metrics: &RaftMetrics, now: Time) {
        let Some(leader) = self.leader.as_ref().filter(|leader| leader.is_active) else { return };
        let state_bytes = self.machine.applied().state.bytes();
        if metrics.membership_config.voter_ids().count() > 1
            && self.log.audit.poll_request(leader.since, state_bytes, now)
        {
            self.spawn(|raft| async move { raft.client_write(Payload::HASH_REQUEST).await });
        }
    }

    fn seats(&self, stored: &StoredMembership) -> Vec<Seat> {
        let membership = stored.membership();
        let sets = membership.get_joint_config();
        let network = self.cx.network();
        let mut seats = Vec::new();
        for (&id, node) in membership.nodes() {
            let [is_old, is_new] =
                [sets.first(), sets.last()].map(|set| set.is_some_and(|set| set.contains(&id)));
            if is_old || is_new {
                let member = network.peers.member_of(id);
                seats.push(Seat { id, node: node.clone(), member, is_old, is_new });
            }
        }
        seats
    }

    fn assess(&self, metrics: &RaftMetrics, now: Time, leading_for: Duration) -> Seats {
        let membership = metrics.membership_config.membership();
        let target = self.machine.applied().state.target_voters as usize;
        let network = self.cx.network();
        let assess = |id: NodeId, node| Candidate {
            matched: metrics
                .replication
                .as_ref()
                .and_then(|all| Some(all.get(&id)?.as_ref()?.index)),
            ..Candidate::assess(
                (id, node),
                &network.peers,
                (now, leading_for),
                self.cx.config.election_timeout,
            )
        };
        let voter_ids: BTreeSet<NodeId> = membership.voter_ids().collect();
        let voters = membership.nodes().filter(|(id, _)| voter_ids.contains(id));
        let standbys = network.peers.replicas(now).map(|live| live.info).filter(|info| {
            let can_join = match &info.holding {
                Holding::Nothing { .. } => true,
                Holding::Standby(identity) | Holding::Copy(CopyInfo { identity, .. }) => {
                    identity.id == self.identity.id
                }
                Holding::Failed(_) => false,
            };
            can_join && !voter_ids.contains(&info.id)
        });
        Seats {
            leader: self.id,
            target,
            voters: voters.map(|(id, node)| assess(*id, node)).collect(),
            standbys: standbys.map(|info| assess(info.id, &info.node)).collect(),
            learners: membership.non_write_voter_ids().collect(),
            caught_up: metrics.last_log_index.unwrap_or(0).saturating_sub(CAUGHT_UP),
        }
    }

    fn manage_seats(&mut self, metrics: &RaftMetrics, now: Time, leading_for: Duration) -> Leading {
        let seats = self.assess(metrics, now, leading_for);
        let is_committed =
            metrics.membership_config.log_id() == metrics.committed_membership_config.log_id();
        let sets = metrics.membership_config.membership().get_joint_config();
        // A seat is vacant until the change that fills it is complete.
        let has_vacancy = seats.has_vacancy() || !is_committed || sets.len() > 1;
        let stalled_for = self.progress.stalled_for(metrics, self.cx.is_sending_entries(), now);
        let has_stalled = stalled_for > self.cx.config.stall_timeout();
        let lags = progress::lags(metrics, &self.cx.network().peers);
        let mut leading = Leading { has_vacancy, has_stalled, lags, ..Leading::default() };
        let check_scope = self.cx.host.check_scope();
        if check_scope == Some(CheckScope::AtRest) {
            let is_settled = !self.is_changing && is_committed && sets.len() == 1;
            assert!(is_settled, "the voters are changing at rest: {seats:?}");
            assert_eq!(seats.next_step(), None, "a step is due at rest: {seats:?}");
        }
        if self.is_changing || !is_committed || now < self.hold_until {
            return leading;
        }
        if let [_, new] = &sets[..] {
            // An earlier leader has left this change unfinished.
            self.change(ChangeMembers::ReplaceAllVoters(new.clone()), None);
            return leading;
        }
        let name = |id| {
            let mut all = seats.voters.iter().chain(&seats.standbys);
            all.find(|c| c.id == id)
                .map_or_else(String::new, |c| c.node.name.escape_debug().collect())
        };
        let step = seats.next_step();
        // A replica of the view that is silent for the moment may yet take over a seat.
        let hears_view = self.cx.network().peers.hears_view(now);
        leading.released = seats.released(step.is_none() && hears_view);
        if check_scope.is_some() {
            seats.check_invariants(step.as_ref(), &leading.released);
        }
        match step {
            None | Some(Step::Wait) => {}
            Some(Step::AddLearner(id, node)) => {
                let text = format!("copying the store to {}", name(id));
                self.change(ChangeMembers::AddNodes([(id, node)].into()), Some(text));
            }
            Some(Step::RemoveLearner(id)) => {
                self.change(ChangeMembers::RemoveNodes([id].into()), None)
            }
            Some(Step::Promote(id)) => {
                let text = format!("{} is now a voter", name(id));
                self.change(ChangeMembers::AddVoterIds([id].into()), Some(text));
            }
            Some(Step::Demote(id)) => {
                let text = format!("{} is no longer a voter", name(id));
                self.change(ChangeMembers::RemoveVoters([id].into()), Some(text));
            }
            Some(Step::Transfer(_)) if self.awaits_renewals() => {}
            // `Seats` names only other voters. A transfer to anyone else would block all writes.
            Some(Step::Transfer(id)) => {
                self.leader = None;
                self.hold_until = now + self.cx.config.election_timeout;
                self.cx.notify(Notice::Info(format!(
                    "handing the store's leadership to {}",
                    name(id)
                )));
                self.spawn(|raft| async move { raft.trigger().transfer_leader(id).await });
            }
        }
        leading
    }

    fn awaits_renewals(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| leader.awaits_renewals(&self.machine.applied()))
    }

    fn change(&mut self, change: ChangeMembers<NodeId, super::types::Node>, text: Option<String>) {
        self.is_changing = true;
        let (cx, inputs, store) = (Arc::clone(&self.cx), self.inputs.clone(), self.identity.id);
        self.spawn(|raft| async move {
            match (raft.change_membership(change, false).await, text) {
                (Ok(_), Some(text)) => cx.notify(Notice::Info(text)),
                (Ok(_), None) => {}
                (Err(_), _) => tokio::time::sleep(cx.config.heartbeat_interval()).await,
            }
            inputs.send(ReplicaInput::MembershipChanged(store)).is_ok()
        });
    }

    /// Starts an election early if the leader has left the view and its heartbeats have stopped. The
    /// voters drop their leases first, and then campaign one after another.
    fn replace_departed_leader(&mut self, metrics: &RaftMetrics, now: Time) {
        let Some(leader) = metrics.current_leader.filter(|leader| *leader != self.id) else {
            return;
        };
        let heartbeat = self.cx.config.heartbeat_interval();
        let network = self.cx.network();
        let has_departed = network.peers.member_of(leader).is_some_and(|member| {
            let is_quiet = network.peers.quiet_for(member, now) > Some(heartbeat * 3 / 2);
            is_quiet && !network.peers.is_in_view(member)
        });
        drop(network);
        let mut others = metrics.membership_config.voter_ids().filter(|id| *id != leader);
        let Some(rank) = others.position(|id| id == self.id).filter(|_| has_departed) else {
            return;
        };
        let vote = metrics.vote;
        if self.abandoned.replace(vote) == Some(vote) {
            return;
        }
        self.timers.await_election(now);
        self.end_leader_lease(vote);
        self.spawn(|raft| async move {
            tokio::time::sleep(heartbeat * 3 / 5 * (rank as u32 + 1)).await;
            if raft.metrics().borrow_watched().vote == vote {
                let _ = raft.trigger().elect(true).await;
            }
        });
    }

    /// Writes a snapshot when the log has grown, and removes the entries that it covers.
    fn compact(&self, metrics: &RaftMetrics, now: Time) {
        let applied = self.machine.applied();
        let (state_bytes, log_bytes) = (applied.state.bytes(), applied.log_bytes);
        drop(applied);
        if log_bytes > SNAPSHOT_AFTER.max(state_bytes / 4) {
            self.spawn(|raft| async move { raft.trigger().snapshot().await });
        }
        let Some(snapshot) = metrics.snapshot.filter(|id| Some(*id) > metrics.purged) else {
            return;
        };
        let mut limit = Some(snapshot.index);
        if self.log.bytes() < MAX_LOG.max(2 * state_bytes) {
            let network = self.cx.network();
            for (id, matched) in metrics.replication.iter().flatten() {
                if network.peers.reachable(*id, now).is_some() && !network.peers.straggles(*id, now)
                {
                    limit = limit.min(matched.map(|id| id.index));
                }
            }
        }
        if self.log.bytes() > 2 * LOG_TAIL
            && limit > metrics.purged.map(|id| id.index)
            && let Some(upto) = limit.min(self.log.index_before_tail(LOG_TAIL))
        {
            self.spawn(|raft| async move { raft.trigger().purge_log(upto).await });
        }
    }
}
