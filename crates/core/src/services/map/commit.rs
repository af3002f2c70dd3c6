//! Tracks a change from its submission until it is certain to persist.
//!
//! A change is certain to persist once all members of a view have responded while the local replica
//! was in sync in that view, that is, known to be the replica that all members keep. This usually
//! takes one RPC.
//!
//! A *probe* is an RPC that changes nothing. Probes are sent before the change until the replica is
//! in sync, and again after the change if the view has changed meanwhile. The responses to the
//! change alone would prove nothing in that case: a member that was cut off from the group also
//! applies its own change, and sees all other members as having left.
//!
//! After a view change the members compare their replicas and all adopt one, the *surviving*
//! replica. In a `SyncStatus`, `in_sync_view` is the current view if the local replica is known to
//! be that one, and `generation` counts how often it was replaced by another member's.

use super::{Change, SyncStatus, Unusable};
use crate::Uuid;
use crate::services::rpc::{Failure, MemberResponse, Reply, Status};
use crate::wire::{MethodCall, Value};
use alloc::vec::Vec;

/// A change in progress.
#[derive(Debug)]
pub struct Commit {
    local: Uuid,
    change: MethodCall,
    phase: CommitPhase,
    /// The status of the replica when the current RPC was started.
    before: SyncStatus,
}

#[derive(Debug)]
enum CommitPhase {
    /// The change is not sent yet; probes wait for the replica to be in sync.
    Waiting,
    /// The RPC that carries the change is in progress.
    Changing,
    /// The change was applied with this result, which a probe must confirm.
    Confirming(Value),
}

/// The next action after an RPC has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Make the RPC that [`Commit::call`] returns, within the same deadline.
    Call,
    /// The commit has ended with the change's result or a failure.
    End(Result<Value, CommitFailure>),
}

/// The reason why a change has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitFailure {
    /// The replicas did not get in sync in time. The change was never sent.
    NotInStep,
    /// The local member's response has no value.
    NotHere(MemberResponse),
    /// The change was applied locally, but these responses have no value.
    NotEverywhere(Vec<MemberResponse>),
    /// The change coincided with a view change, and may or may not be in the surviving replica.
    Uncertain,
}

impl Commit {
    /// Starts a change at the member `local`, whose replica has the status `now`.
    ///
    /// # Errors
    ///
    /// Fails if a key or value cannot be in a map.
    pub fn new(local: Uuid, change: &Change, now: SyncStatus) -> Result<Self, Unusable> {
        let phase =
            if now.in_sync_view.is_some() { CommitPhase::Changing } else { CommitPhase::Waiting };
        Ok(Self { local, change: change.to_call()?, phase, before: now })
    }

    /// Returns the next RPC. It must target all members and wait for all responses.
    #[must_use]
    pub fn call(&self) -> MethodCall {
        match self.phase {
            CommitPhase::Changing => self.change.clone(),
            CommitPhase::Waiting | CommitPhase::Confirming(_) => Change::probe(),
        }
    }

    /// Returns whether the change was applied before the current RPC. If that RPC is refused, the
    /// change is [`CommitFailure::Uncertain`] in this case, and was never made otherwise.
    #[must_use]
    pub fn was_applied(&self) -> bool {
        matches!(self.phase, CommitPhase::Confirming(_))
    }

    /// Handles the end of the current RPC, given its responses and the replica's current status.
    pub fn ended(&mut self, responses: &[MemberResponse], now: SyncStatus) -> Next {
        let before = core::mem::replace(&mut self.before, now);
        let missing: Vec<MemberResponse> =
            responses.iter().filter(|r| !is_settled(r)).cloned().collect();
        let result = match &self.phase {
            CommitPhase::Waiting if !missing.is_empty() => Err(CommitFailure::NotInStep),
            CommitPhase::Waiting => {
                if now.in_sync_view.is_some() {
                    self.phase = CommitPhase::Changing;
                }
                return Next::Call;
            }
            _ if before.generation != now.generation => Err(CommitFailure::Uncertain),
            CommitPhase::Changing => self.result(responses, missing, before != now),
            CommitPhase::Confirming(_) if !missing.is_empty() => Err(CommitFailure::Uncertain),
            CommitPhase::Confirming(result) => Ok(result.clone()),
        };
        let is_view_stable = before == now
            && now.in_sync_view.is_some()
            && responses.iter().all(|r| r.status != Status::Left);
        match result {
            Ok(result) if !is_view_stable => {
                self.phase = CommitPhase::Confirming(result);
                Next::Call
            }
            end => Next::End(end),
        }
    }

    /// Derives the change's result from the responses. `missing` lists the unsuccessful ones.
    fn result(
        &self,
        responses: &[MemberResponse],
        missing: Vec<MemberResponse>,
        view_changed: bool,
    ) -> Result<Value, CommitFailure> {
        let own =
            responses.iter().find(|r| r.member == self.local).ok_or(CommitFailure::Uncertain)?;
        let differs =
            |r: &MemberResponse| matches!(r.status, Status::Answered(_)) && r.status != own.status;
        match &own.status {
            Status::Answered(_) if !missing.is_empty() => {
                Err(CommitFailure::NotEverywhere(missing))
            }
            // Different results show that the replicas differed before the change. The change
            // itself may have made them equal, so that comparing them would not reveal which result
            // is the valid one.
            Status::Answered(_) if view_changed && responses.iter().any(differs) => {
                Err(CommitFailure::Uncertain)
            }
            Status::Answered(Reply::Value(result)) => Ok(result.clone()),
            _ if is_settled(own) => Err(CommitFailure::Uncertain),
            _ => Err(CommitFailure::NotHere(own.clone())),
        }
    }
}

/// Returns whether a target needs no further attention: it replied, it left and has no replica any
/// more, or it has just fetched a state that contains the change.
fn is_settled(response: &MemberResponse) -> bool {
    matches!(
        response.status,
        Status::Answered(_) | Status::Left | Status::Failed(Failure::CoveredByState)
    )
}
