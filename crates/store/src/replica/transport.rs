//! Carries the calls of openraft to other replicas.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};

use super::audit::Audit;
use super::timers::RoundTrip;
use super::types::{Node, NodeId, RaftSnapshot, Types, Vote};
use crate::context::Context;
use crate::message::{Identity, Lane, RaftRequest, Request, Response, encoded_len};
use crate::state::{Encoder, Snapshot, State};

/// The timeout of a call that has reached a replica that is not silent. Its disk may be slow.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(300);
/// How long an append that only announces a commit waits for one with entries to replace it.
const COMMIT_DELAY: Duration = Duration::from_millis(5);
/// The size above which an append of committed entries is bulk data.
const SMALL_APPEND_BYTES: usize = 64_000;

type AppendResults<'a> = BoxStream<'a, Result<AppendResult<Types>, RPCError<Types>>>;

pub(super) struct Transport {
    pub(super) cx: Arc<Context>,
    pub(super) identity: Identity,
    pub(super) round_trip: RoundTrip,
    pub(super) audit: Audit,
}

pub(super) struct Peer {
    cx: Arc<Context>,
    identity: Identity,
    id: NodeId,
    audit: Audit,
    /// The lane of appends. Heartbeats have none, so that they wait behind no entries.
    lane: Option<Lane>,
    round_trip: RoundTrip,
}

impl RaftNetworkFactory<Types> for Transport {
    type Network = Peer;

    async fn new_client(&mut self, id: NodeId, _: &Node) -> Peer {
        let (cx, identity) = (Arc::clone(&self.cx), self.identity.clone());
        Peer {
            cx,
            identity,
            id,
            audit: self.audit.clone(),
            lane: Some(Lane::Data),
            round_trip: self.round_trip.clone(),
        }
    }

    async fn new_heartbeat_client(&mut self, id: NodeId, node: &Node) -> Peer {
        Peer { lane: None, ..self.new_client(id, node).await }
    }
}

fn unreachable(why: &str) -> Unreachable<Types> {
    Unreachable::new(&std::io::Error::other(why))
}

fn unexpected() -> Unreachable<Types> {
    unreachable("it sent the response to another request")
}

/// Drops each append without entries that another one follows closely. openraft announces every commit
/// with such an append, and the next entry would wait for its round trip.
fn merge_commits(
    appends: impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send {
    stream::unfold(appends.fuse(), |mut appends| async move {
        let mut append = appends.next().await?;
        while append.entries.is_empty()
            && let Ok(Some(next)) = tokio::time::timeout(COMMIT_DELAY, appends.next()).await
        {
            append = next;
        }
        Some((append, appends))
    })
}

impl Peer {
    /// Sends nothing to a silent replica. A leader that receives nothing therefore falls silent
    /// itself, and does not keep the others from electing a new one.
    async fn call(
        &self,
        lane: Option<Lane>,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, Unreachable<Types>> {
        let member = self.cx.network().peers.reachable(self.id, self.cx.now()).map(|r| r.member);
        let member = member.ok_or_else(|| unreachable("it is silent"))?;
        if self.cx.network().peers.straggles(self.id, self.cx.now()) {
            return Err(unreachable("its disk has stalled"));
        }
        self.cx.call(member, lane, request, timeout).await.map_err(|why| unreachable(&why))
    }

    fn request(&self, request: RaftRequest) -> Request {
        Request::Raft(self.identity.id, self.id, request)
    }

    /// Makes a small call, and records its duration.
    async fn timed_call(
        &self,
        lane: Option<Lane>,
        request: Request,
    ) -> Result<Response, Unreachable<Types>> {
        let sent_at = self.cx.now();
        let response = self.call(lane, request, CALL_TIMEOUT).await?;
        self.round_trip.record(sent_at, self.cx.now());
        Ok(response)
    }

    /// Repeats a heartbeat at its interval, and returns the first response to any of the copies. A
    /// heartbeat may be lost or only late, and openraft sends no other while this call lasts.
    async fn send_heartbeat(&self, request: Request) -> Result<Response, Unreachable<Types>> {
        let interval = self.cx.config.heartbeat_interval();
        let mut calls = FuturesUnordered::new();
        loop {
            calls.push(self.timed_call(None, request.clone()));
            if let Ok(Some(result)) = tokio::time::timeout(interval, calls.next()).await {
                return result;
            }
        }
    }

    async fn ask(&self, request: RaftRequest) -> Result<VoteResponse<Types>, RPCError<Types>> {
        match self.timed_call(Some(Lane::Control), self.request(request)).await? {
            Response::Voted(response) => Ok(response),
            _ => Err(unexpected().into()),
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        RaftSnapshot { meta, snapshot: state }: RaftSnapshot,
    ) -> Result<SnapshotResponse<Types>, Unreachable<Types>> {
        let chunks = Encoder::new(Snapshot { identity: self.identity.clone(), state });
        for (index, chunk) in (0..).zip(chunks) {
            let request = Request::Upload { index, chunk, is_backup: false };
            self.call(Some(Lane::Bulk), request, INSTALL_TIMEOUT).await?;
            if index == 0 {
                // The recipient responds, so the voters compare their states during the transfer.
                self.audit.request_soon();
            }
        }
        let last_index = meta.last_log_id.map_or(0, |id| id.index);
        self.audit.clear_snapshot(&self.cx, last_index, self.id).await;
        let install = self.request(RaftRequest::Install(vote, meta));
        match self.call(Some(Lane::Bulk), install, INSTALL_TIMEOUT).await? {
            Response::Installed(response) => Ok(response),
            _ => Err(unexpected()),
        }
    }
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = State;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let is_catching_up = request.prev_log_id < request.leader_commit
            && encoded_len(&request.entries) > SMALL_APPEND_BYTES;
        let request = self.request(RaftRequest::Append(request));
        let response = match self.lane {
            // A backlog of committed entries must not delay the results of the voter's own operations.
            Some(_) if is_catching_up => self.call(Some(Lane::Bulk), request, CALL_TIMEOUT).await?,
            Some(_) => self.call(self.lane, request, CALL_TIMEOUT).await?,
            None => self.send_heartbeat(request).await?,
        };
        match response {
            Response::Appended(result) => Ok(result.map_err(Into::into)),
            _ => Err(unexpected().into()),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        appends: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        stream_append_sequential(self, Box::pin(merge_commits(appends)), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask(RaftRequest::Vote(request)).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask(RaftRequest::PreVote(request)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        match select(Box::pin(cancel), Box::pin(self.send_snapshot(vote, snapshot))).await {
            Either::Left((closed, _)) => Err(closed.into()),
            Either::Right((result, _)) => Ok(result?),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = self.request(RaftRequest::Transfer(request));
        match self.call(Some(Lane::Control), request, CALL_TIMEOUT).await? {
            Response::Transferred(response) => Ok(response),
            _ => Err(unexpected().into()),
        }
    }
}
