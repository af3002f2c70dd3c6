//! The task of a replica. It owns the storage, runs a Raft node while it holds a copy, and serves the
//! calls of other members.

mod audit;
mod corrupt;
mod entry;
mod error;
mod leader;
mod lineage;
mod log;
mod machine;
mod node;
mod progress;
mod seats;
mod shared_directory;
mod succession;
mod supervisor;
#[cfg(test)]
mod tests;
mod timers;
mod transfers;
mod transport;
pub(crate) mod types;
mod watch_index;
mod watcher;
mod watchers;

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::Membership;
use rgroups_wire::Uuid;
use tokio::sync::{Semaphore, mpsc};

use self::error::{Refusal, ReplicaError};
use self::leader::Completion;
use self::lineage::WaitForFounder;
use self::node::{RaftNode, Stage};
use self::transfers::Transfers;
use self::types::{
    LogId, NOBODY, Node, NodeId, RaftSnapshot, SnapshotMeta, StoredMembership, Vote,
};
use crate::config::MAX_LABEL;
use crate::context::Context;
use crate::engine::Input;
use crate::health::DiskInfo;
use crate::message::{
    Holding, Identity, Lane, Life, Message, RaftRequest, ReplicaInfo, Request, Response, Seat,
    ToClient, ToLeader,
};
use crate::state::Snapshot;
use crate::storage::{DirectoryLock, Meta, Storage, Stored, Write};
use crate::{Notice, ReplicaConfig, StoreId, Time, runtime};

/// The number of entries by which a replica may lag and still count as caught up.
pub(crate) const CAUGHT_UP: u64 = 250;
/// The number of Raft calls that may wait for a stalled disk. Their callers keep repeating them.
const MAX_STALLED_CALLS: usize = 64;

type Result<T, E = ReplicaError> = std::result::Result<T, E>;

pub(crate) type ElectionCallback = Box<dyn FnOnce(Option<(Uuid, u64)>) + Send>;

pub(crate) enum ReplicaInput {
    Request(Responder, Request),
    /// Has the client and the number of its connection.
    Client(Uuid, u64, ToLeader),
    /// Messages to this member were lost.
    Reset(Uuid),
    ObserveElection(String, ElectionCallback),
    /// Entries were applied, or watches have more to send.
    Applied,
    /// Something has changed that the periodic work depends on.
    Review,
    /// Has the leader's epoch.
    Completed(u64, Completion),
    MembershipChanged(StoreId),
    Stop,
    #[cfg(test)]
    Damage(fn(&mut crate::state::State)),
}

/// Where the response to a call goes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Responder {
    pub(crate) to: Uuid,
    pub(crate) id: u64,
    pub(crate) lane: Option<Lane>,
}

impl Responder {
    pub(crate) fn respond(self, cx: &Context, response: Response) {
        cx.send(self.to, self.lane, Message::Response(self.id, response));
    }

    fn refuse(self, cx: &Context, refusal: &Refusal) {
        self.respond(cx, Response::Refused(refusal.to_string()));
    }
}

struct Replica {
    cx: Arc<Context>,
    config: ReplicaConfig,
    inputs: mpsc::UnboundedSender<ReplicaInput>,
    storage: Storage,
    meta: Meta,
    node: Option<RaftNode>,
    /// The last copy that this replica gave up.
    retired: Option<Snapshot>,
    transfers: Transfers,
    /// Counts the calls that wait in Raft, up to [`MAX_STALLED_CALLS`].
    raft_calls: Arc<Semaphore>,
    /// The latest known voters, for clients that reach none of them.
    last_voters: Vec<Seat>,
    /// The number of epochs in which this replica has led.
    epochs: u64,
    /// The leader proposes no yield or suspension before this time.
    next_proposal: Time,
    /// Whether `meta.store` comes from the pin, and is not in the directory yet.
    has_only_pin: bool,
    wait_for_founder: WaitForFounder,
    /// When this replica last reached a majority.
    had_majority_at: Time,
    /// When its store last had a leader, or no unrelated store had one.
    unrivalled_at: Time,
    /// The lock of the shared directory, once this member has it.
    directory_lock: Option<DirectoryLock>,
    /// The members that have held that lock while this one waited for it. They had this replica's id.
    predecessors: Vec<Uuid>,
    /// When the datagrams of the predecessors can no longer be under way.
    predecessors_until: Time,
}

fn new_id() -> NodeId {
    runtime::random().max(NOBODY + 1)
}

/// Starts the task, and returns its inputs.
pub(crate) fn spawn(
    cx: Arc<Context>,
    config: ReplicaConfig,
) -> mpsc::UnboundedSender<ReplicaInput> {
    let (sender, inputs) = mpsc::unbounded_channel();
    let meta =
        Meta { cluster: cx.host.cluster().into(), id: new_id(), store: None, has_copy: false };
    let mut replica = Replica {
        cx,
        config,
        inputs: sender.clone(),
        storage: Storage::default(),
        meta,
        node: None,
        retired: None,
        transfers: Transfers::default(),
        raft_calls: Arc::new(Semaphore::new(MAX_STALLED_CALLS)),
        last_voters: Vec::new(),
        epochs: 0,
        next_proposal: Time::ZERO,
        has_only_pin: false,
        wait_for_founder: WaitForFounder::default(),
        had_majority_at: Time::ZERO,
        unrivalled_at: Time::ZERO,
        directory_lock: None,
        predecessors: Vec::new(),
        predecessors_until: Time::ZERO,
    };
    runtime::spawn(async move {
        replica.supervise(inputs).await;
        replica.cx.submit(Input::ReplicaStopped);
    });
    sender
}

impl Replica {
    async fn open(&mut self) -> Result<()> {
        if let Some(lock) = &self.directory_lock {
            lock.record_holder(self.cx.local).await?;
        }
        let (storage, mut stored) =
            Storage::open(&self.config.medium, self.cx.sync_timer.clone()).await?;
        self.storage = storage;
        match stored.meta.take() {
            // If the directory was emptied while this replica ran, its votes are forgotten.
            None => self.reset(new_id(), self.meta.store.clone(), false).await?,
            Some(meta) if meta.cluster == self.meta.cluster => self.meta = meta,
            Some(Meta { cluster, .. }) => {
                return Err(self.unusable(ReplicaError::OtherCluster { cluster }));
            }
        }
        self.apply_pin().map_err(|cause| self.unusable(cause))?;
        if self.meta.has_copy {
            self.start(stored).await.map_err(|cause| self.unusable(cause))?;
        } else if let Some(store) = &self.meta.store {
            self.cx.network().peers.adopt_unless_known(store);
        }
        self.announce()
    }

    fn unusable(&self, cause: ReplicaError) -> ReplicaError {
        ReplicaError::Unusable { medium: self.config.medium.clone(), cause: Box::new(cause) }
    }

    async fn close(&mut self) {
        if let Some(node) = &mut self.node {
            node.stop().await;
        }
        let _ = self.storage.write(vec![Write::Close]).await;
    }

    async fn run(&mut self, inputs: &mut mpsc::UnboundedReceiver<ReplicaInput>) -> Result<()> {
        let mut next_review = Time::ZERO;
        let mut batch = Vec::new();
        loop {
            let now = self.cx.now();
            if now >= next_review {
                let divisor = if self.node.is_some() { 10 } else { 2 };
                next_review = now + self.cx.config.election_timeout / divisor;
                self.transfers.expire(now);
                self.probe_disk();
                self.review_peers(now)?;
                self.announce()?;
                self.review_lineage().await?;
            }
            if let Some(node) = &mut self.node {
                node.advance();
            }
            let idle_for = next_review.saturating_sub(self.cx.now());
            let _ = tokio::time::timeout(idle_for, inputs.recv_many(&mut batch, usize::MAX)).await;
            for input in batch.drain(..) {
                match input {
                    ReplicaInput::Stop => return Ok(()),
                    ReplicaInput::Request(responder, request) => {
                        if let Err(error) = self.serve(responder, request).await {
                            responder.refuse(&self.cx, &Refusal::StorageFailed);
                            return Err(error);
                        }
                    }
                    input => {
                        if self.handle(input) {
                            next_review = Time::ZERO;
                        }
                    }
                }
            }
        }
    }

    /// Returns whether the input calls for a review.
    fn handle(&mut self, input: ReplicaInput) -> bool {
        let is_active = |node: &RaftNode| node.leader.as_ref().is_some_and(|l| l.is_active);
        let was_active = self.node.as_ref().is_some_and(is_active);
        match (input, &mut self.node) {
            (ReplicaInput::Review, _) => return true,
            #[cfg(test)]
            (ReplicaInput::Damage(change), Some(node)) => change(&mut node.machine.applied().state),
            (ReplicaInput::Client(member, connection, message), node) => {
                let node = node.as_mut().filter(|node| match message {
                    ToLeader::Hello { store, .. } => store == node.identity.id,
                    _ => true,
                });
                let node = node.filter(|node| !node.is_suspended());
                let leader = node.and_then(|node| node.leader.as_mut()).filter(|_| was_active);
                if !leader.is_some_and(|leader| leader.receive(member, connection, message)) {
                    self.cx.send(
                        member,
                        None,
                        Message::ToClient(connection, ToClient::Disconnected),
                    );
                }
            }
            (ReplicaInput::Reset(member), Some(RaftNode { leader: Some(leader), .. })) => {
                leader.disconnect(member);
            }
            (ReplicaInput::ObserveElection(name, respond), Some(node)) => {
                let network = self.cx.network();
                let follows = network.peers.leader(self.cx.now()).is_some_and(|(_, copy, _)| {
                    copy.voters.iter().any(|seat| seat.id == node.id && seat.is_old)
                });
                drop(network);
                if follows && !node.is_suspended() {
                    let leader = node.machine.applied().state.leader(&name);
                    respond(leader);
                }
            }
            (ReplicaInput::Completed(epoch, completion), Some(node)) => {
                node.complete(epoch, completion);
                return is_active(node) != was_active;
            }
            (ReplicaInput::MembershipChanged(store), Some(node)) if store == node.identity.id => {
                node.is_changing = false;
                return true;
            }
            _ => {}
        }
        false
    }

    fn own_node(&self) -> Node {
        let name = self.cx.host.name();
        let end = (0..=MAX_LABEL).rfind(|end| name.is_char_boundary(*end)).unwrap_or(0);
        Node {
            name: name[..end].to_owned(),
            zone: self.config.zone.clone(),
            is_durable: self.storage.is_durable(),
        }
    }

    fn describe(&self, holding: Holding) -> ReplicaInfo {
        let last_voters = match holding {
            Holding::Copy(_) | Holding::Nothing { .. } => Vec::new(),
            Holding::Standby(_) | Holding::Failed(_) => self.last_voters.clone(),
        };
        ReplicaInfo {
            id: self.meta.id,
            node: self.own_node(),
            holding,
            last_voters,
            is_corrupt: false,
            host: self.config.host.clone(),
            disk: DiskInfo::default(),
        }
    }

    /// Notes the current voters. Fails if this replica runs on a copy of another's data directory,
    /// because both would vote under one id.
    fn review_peers(&mut self, now: Time) -> Result<()> {
        let peers = &self.cx.network().peers;
        if let Some(copy) = peers.authority(now)
            && copy.voters != self.last_voters
        {
            self.last_voters.clone_from(&copy.voters);
        }
        if now > self.predecessors_until {
            self.predecessors.clear();
        }
        let Some(original) = peers.duplicate(self.meta.id, &self.predecessors, now) else {
            return Ok(());
        };
        // The failure must not count as one of the other replica.
        self.meta.id = new_id();
        Err(ReplicaError::CopiedDirectory { original: original.info.node.name.clone() })
    }

    /// Does the periodic work of the Raft node, and tells the peers what this replica holds.
    fn announce(&mut self) -> Result<()> {
        if let Some(error) = self.storage.failure() {
            return Err(ReplicaError::Storage(error));
        }
        let holding = match (&mut self.node, &self.meta.store) {
            (Some(node), _) => {
                let copy = node.review(&self.config, &mut self.epochs)?;
                if copy.is_established {
                    self.cx.network().peers.adopt_unless_known(&copy.identity);
                }
                Holding::Copy(copy)
            }
            (None, Some(store)) => Holding::Standby(store.clone()),
            (None, None) => Holding::Nothing {
                expected: self.config.founder_count() as u32,
                is_founder: self.is_founder(self.cx.host.name()),
                sees_no_store: lineage::sees_no_store(&self.cx.network().peers, self.cx.now()),
            },
        };
        self.cx.announce(self.describe(holding));
        Ok(())
    }

    /// Replaces the persistent data by an identity.
    async fn reset(&mut self, id: NodeId, store: Option<Identity>, has_copy: bool) -> Result<()> {
        self.meta = Meta { id, store, has_copy, ..self.meta.clone() };
        self.has_only_pin = false;
        self.write(vec![Write::Reset(self.meta.clone())]).await
    }

    async fn write(&self, writes: Vec<Write>) -> Result<()> {
        self.storage.write(writes).await.map_err(ReplicaError::Storage)
    }

    async fn start(&mut self, stored: Stored) -> Result<()> {
        let identity = self.meta.store.clone().ok_or(ReplicaError::LogWithoutStore)?;
        let id = (self.meta.id, identity);
        self.node = Some(RaftNode::start(&self.cx, &self.inputs, id, &self.storage, stored).await?);
        self.wait_for_founder = WaitForFounder::default();
        self.had_majority_at = self.cx.now();
        self.unrivalled_at = self.cx.now();
        Ok(())
    }

    fn new_identity(&self, earlier: &[Identity]) -> Identity {
        let id = StoreId { created: self.cx.host.wall_clock(), nonce: runtime::random() as u32 };
        Identity::new(id, earlier)
    }

    async fn found(&mut self, voters: BTreeMap<NodeId, Node>) -> Result<()> {
        let identity = self.new_identity(&[]);
        let names: Vec<&str> = voters.values().map(|node| node.name.as_str()).collect();
        self.cx.notify(Notice::Info(format!("founding the store {} with {names:?}", identity.id)));
        self.reset(self.meta.id, Some(identity), true).await?;
        self.start(Stored::default()).await?;
        // The other founders accept the request for their vote only after this announcement.
        self.announce()?;
        let Some(node) = &mut self.node else { return Ok(()) };
        node.stage = Stage::Initiated;
        node.raft.initialize(voters).await.map_err(ReplicaError::raft)
    }

    /// Stops the Raft node, and returns its state.
    async fn stop_node(&mut self) -> Result<Option<Snapshot>> {
        let Some(mut node) = self.node.take() else { return Ok(None) };
        node.stop().await;
        Ok(Some(node.fullest_copy()?))
    }

    async fn retire(&mut self, copy: Snapshot, successor: StoreId) -> Result<()> {
        if copy.state.lineage.yielded_to.is_some() {
            self.cx.notify(Notice::Conflict(format!(
                "the store {} was never written, and has yielded to {successor}",
                copy.identity.id
            )));
            return Ok(());
        }
        self.write(vec![Write::Retire(copy.clone())]).await?;
        self.cx.notify(Notice::Conflict(format!(
            "the store {} has stopped at this member in favour of {successor}; `rgroups store \
             backup --retired` saves its {} bytes",
            copy.identity.id,
            copy.state.bytes()
        )));
        self.retired = Some(copy);
        Ok(())
    }

    /// Drops the copy, and becomes a standby of `winner`, or knows of no store. The id goes too,
    /// because the votes that were cast under it are forgotten.
    async fn give_up(&mut self, winner: Option<Identity>) -> Result<()> {
        if let (Some(copy), Some(winner)) = (self.stop_node().await?, &winner) {
            self.retire(copy, winner.id).await?;
        }
        self.reset(new_id(), winner, false).await?;
        self.announce()?;
        self.cx.network().peers.adopt(self.meta.store.clone());
        Ok(())
    }

    /// Starts the store `identity` with this replica as its only voter. Its content is `backup`, or
    /// else this replica's copy.
    async fn succeed(
        &mut self,
        caller: Uuid,
        identity: Identity,
        backup: Option<Snapshot>,
    ) -> Result<Result<Response, Refusal>> {
        let began = self.cx.now();
        let own = self.stop_node().await?;
        // Only a store on disk that has not yielded can be resumed.
        let may_abandon = self.storage.is_durable()
            && own.as_ref().is_none_or(|own| own.state.lineage.yielded_to.is_none());
        let copies = || own.iter().chain(&backup);
        let bytes = copies().map(|copy| copy.state.bytes()).sum();
        let not_before =
            copies().map(|copy| copy.state.time).fold(self.cx.host.wall_clock(), u64::max);
        let mut state = match (backup, own) {
            (Some(backup), own) => {
                if let Some(own) = own {
                    self.retire(own, identity.id).await?;
                }
                backup.state
            }
            (None, own) => own.map(|own| own.state).unwrap_or_default(),
        };
        state.restart(not_before);
        state.target_voters = self.config.voters;
        let snapshot = Snapshot { identity: identity.clone(), state: state.clone() };
        machine::write_chunks(&self.storage, snapshot).await?;
        if may_abandon && self.is_outdated(caller, &identity, began, bytes) {
            let text = format!(
                "this replica does not start the store {}: {}",
                identity.id,
                Refusal::Outdated
            );
            self.cx.notify(Notice::Conflict(text));
            self.close().await;
            self.open().await?;
            return Ok(Err(Refusal::Outdated));
        }
        let response = Response::Done(identity.id, state.bytes());
        self.cx.notify(Notice::Conflict(format!(
            "starting the store {} with {} bytes of an earlier one, whose last writes \
             may be lost",
            identity.id,
            state.bytes()
        )));

        self.meta = Meta {
            id: new_id(),
            store: Some(identity.clone()),
            has_copy: true,
            ..self.meta.clone()
        };
        let (id, node) = (self.meta.id, self.own_node());
        let vote = Vote::new(1, id);
        let first = LogId::new(vote.leader_id, 1);
        let membership = Membership::new(vec![[id].into()], BTreeMap::from([(id, node)]));
        let membership =
            StoredMembership::new(Some(first), membership.map_err(ReplicaError::raft)?);
        let meta = SnapshotMeta { last_log_id: Some(first), last_membership: membership };
        let reset = Write::Reset(self.meta.clone());
        self.write(vec![
            reset,
            Write::Vote(vote),
            Write::Snapshot(meta.clone()),
            Write::Purge(first),
        ])
        .await?;
        let snapshot = Some((meta, state));
        self.start(Stored { vote: Some(vote), purged: Some(first), snapshot, ..Stored::default() })
            .await?;
        self.announce()?;
        self.cx.network().peers.adopt(Some(identity));
        Ok(Ok(response))
    }

    async fn serve(&mut self, responder: Responder, request: Request) -> Result<()> {
        let (from, now) = (responder.to, self.cx.now());
        let response = match request {
            Request::Raft(store, id, request) if id == self.meta.id => {
                if self.node.is_none() {
                    self.join(from, store).await?;
                }
                match self.pass_to_raft(store, request, responder) {
                    Ok(()) => return Ok(()),
                    Err(refusal) => Err(refusal),
                }
            }
            Request::Raft(..) => Err(Refusal::OtherReplica),
            Request::Upload { index, chunk, is_backup } => {
                // The leader's own quota bounds its snapshot.
                let quota = if is_backup { self.config.quota } else { u64::MAX };
                self.transfers.upload((from, index), &chunk, quota, now)
            }
            Request::Download { index, is_retired } => {
                let source = || match &self.node {
                    _ if is_retired => self.retired.clone().ok_or(Refusal::NothingRetired),
                    Some(node) => node.fullest_copy().map_err(Refusal::UnreadableLog),
                    None => Err(Refusal::NoCopy),
                };
                self.transfers.download((from, index), source, now)
            }
            Request::Recover(_) | Request::Restore { .. } | Request::Resolve { .. }
                if self.cx.network().peers.has_own_disk_stalled() =>
            {
                Err(Refusal::Stalled)
            }
            Request::Recover(_) if self.cx.network().peers.has_majority(now) => {
                Err(Refusal::HasMajority)
            }
            Request::Recover(store)
                if self.meta.store.as_ref().is_some_and(|own| own.id != store) =>
            {
                Err(Refusal::OtherStore)
            }
            Request::Recover(store) => self.recover(from, store).await?,
            Request::Restore { store, replace } => match self.transfers.finish_upload(from) {
                Ok(backup) => self.restore(from, backup, store, replace).await?,
                Err(refusal) => Err(refusal),
            },
            Request::Resolve { keep, retire } => self.resolve(keep, &retire).await?,
        };
        match response {
            Ok(response) => responder.respond(&self.cx, response),
            Err(refusal) => responder.refuse(&self.cx, &refusal),
        }
        Ok(())
    }

    /// Starts an empty Raft node for the store of `sender`, if this replica may be part of it.
    async fn join(&mut self, sender: Uuid, store: StoreId) -> Result<()> {
        let copy = {
            let (peers, now) = (&self.cx.network().peers, self.cx.now());
            let copy = peers.live(sender, now).and_then(|live| live.info.copy());
            let copy = copy.filter(|copy| match &peers.store {
                Some(known) => known.id == copy.identity.id,
                None => lineage::sees_no_store(peers, now),
            });
            copy.filter(|copy| copy.identity.id == store && peers.own().life == Life::Running)
                .cloned()
        };
        let Some(copy) = copy else { return Ok(()) };
        self.reset(self.meta.id, Some(copy.identity), true).await?;
        self.start(Stored::default()).await?;
        if let Some(node) = &mut self.node
            && copy.is_established
        {
            node.stage = Stage::Established;
        }
        self.announce()
    }

    fn pass_to_raft(
        &mut self,
        store: StoreId,
        request: RaftRequest,
        responder: Responder,
    ) -> Result<(), Refusal> {
        let node = self.node.as_mut().filter(|node| node.identity.id == store);
        let node = node.ok_or(Refusal::NoCopyOfStore)?;
        node.admit(&request)?;
        let raft = node.raft.clone();
        if let RaftRequest::Append(append) = &request
            && !append.entries.iter().all(types::Entry::is_intact)
        {
            self.cx.notify(Notice::Malformed(responder.to));
            return Err(Refusal::DamagedEntry);
        }
        let state = match request {
            RaftRequest::Install(..) => self.transfers.finish_upload(responder.to)?.state,
            _ => Default::default(),
        };
        let permit = Arc::clone(&self.raft_calls).try_acquire_owned();
        if permit.is_err() && self.cx.network().peers.has_own_disk_stalled() {
            return Err(Refusal::Stalled);
        }
        let cx = Arc::clone(&self.cx);
        runtime::spawn(async move {
            let _permit = permit;
            let response = match request {
                RaftRequest::Append(r) => {
                    let result = raft.append_entries(r).await.ok();
                    result.map(|result| Response::Appended(result.map_err(Into::into)))
                }
                RaftRequest::Vote(r) => raft.vote(r).await.ok().map(Response::Voted),
                RaftRequest::PreVote(r) => raft.pre_vote(r).await.ok().map(Response::Voted),
                RaftRequest::Transfer(r) => {
                    raft.handle_transfer_leader(r).await.ok().map(Response::Transferred)
                }
                RaftRequest::Install(vote, meta) => {
                    let snapshot = RaftSnapshot { meta, snapshot: state };
                    raft.install_full_snapshot(vote, snapshot).await.ok().map(Response::Installed)
                }
            };
            match response {
                Some(response) => responder.respond(&cx, response),
                None => responder.refuse(&cx, &Refusal::RaftStopped),
            }
        });
        Ok(())
    }
}
