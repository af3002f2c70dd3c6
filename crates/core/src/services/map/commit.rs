//! A change, from its caller's wish until it is certain to last.
//!
//! It is certain when all members of a view have answered while this copy was in step in that view: as a rule
//! one call. A change that changes nothing, the *probe*, serves to wait for such a view before the change, and
//! after it if the view has changed meanwhile. A member that was cut off has carried its own change out too,
//! and to it all others have left.

use super::{Change, Standing, Unusable};
use crate::Uuid;
use crate::services::rpc::{Failure, MemberResponse, Reply, Status};
use crate::wire::{MethodCall, Value};
use alloc::vec::Vec;

/// One change on its way.
#[derive(Debug)]
pub struct Commit {
    local: Uuid,
    change: MethodCall,
    stage: Stage,
    /// Of the copy, when the running call was made.
    before: Standing,
}

#[derive(Debug)]
enum Stage {
    Waiting,
    Changing,
    /// It was carried out with this answer.
    Confirming(Value),
}

/// What follows a call.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Another [`Commit::call`], within the same deadline.
    Call,
    /// The end: the answer to the change, or why there is none.
    End(Result<Value, Undone>),
}

/// Why a change has no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Undone {
    /// The copies were not in step in time. It was never sent.
    NotInStep,
    /// The row of this member itself has no value.
    NotHere(MemberResponse),
    /// Done here; these rows have no value.
    NotEverywhere(Vec<MemberResponse>),
    /// It met a change of the view, and may or may not be in the copy that goes on.
    Uncertain,
}

impl Commit {
    /// The member `local`, whose copy stands so, wants this change.
    ///
    /// # Errors
    /// If it has no place in a map.
    pub fn new(local: Uuid, change: &Change, now: Standing) -> Result<Self, Unusable> {
        let stage = if now.in_step.is_some() { Stage::Changing } else { Stage::Waiting };
        Ok(Self { local, change: change.to_call()?, stage, before: now })
    }

    /// What is to be called now, at all members, waiting for all.
    #[must_use]
    pub fn call(&self) -> MethodCall {
        match self.stage {
            Stage::Changing => self.change.clone(),
            Stage::Waiting | Stage::Confirming(_) => Change::probe(),
        }
    }

    /// Whether the change was carried out before that call. If the call is refused, the change is then
    /// [`Undone::Uncertain`]; else it was never made.
    #[must_use]
    pub fn was_carried_out(&self) -> bool {
        matches!(self.stage, Stage::Confirming(_))
    }

    /// That call has ended with these rows, and the copy stands so.
    pub fn ended(&mut self, rows: &[MemberResponse], now: Standing) -> Next {
        let before = core::mem::replace(&mut self.before, now);
        let missing: Vec<MemberResponse> =
            rows.iter().filter(|r| !is_through(r)).cloned().collect();
        let answer = match &self.stage {
            Stage::Waiting if !missing.is_empty() => Err(Undone::NotInStep),
            Stage::Waiting => {
                if now.in_step.is_some() {
                    self.stage = Stage::Changing;
                }
                return Next::Call;
            }
            _ if before.generation != now.generation => Err(Undone::Uncertain),
            Stage::Changing => self.answer(rows, missing, before != now),
            Stage::Confirming(_) if !missing.is_empty() => Err(Undone::Uncertain),
            Stage::Confirming(answer) => Ok(answer.clone()),
        };
        let steady =
            before == now && now.in_step.is_some() && rows.iter().all(|r| r.status != Status::Left);
        match answer {
            Ok(answer) if !steady => {
                self.stage = Stage::Confirming(answer);
                Next::Call
            }
            end => Next::End(end),
        }
    }

    fn answer(
        &self,
        rows: &[MemberResponse],
        missing: Vec<MemberResponse>,
        view_changed: bool,
    ) -> Result<Value, Undone> {
        let own = rows.iter().find(|r| r.member == self.local).ok_or(Undone::Uncertain)?;
        let differs =
            |r: &MemberResponse| matches!(r.status, Status::Answered(_)) && r.status != own.status;
        match &own.status {
            Status::Answered(_) if !missing.is_empty() => Err(Undone::NotEverywhere(missing)),
            // Copies that differed may have been made equal by this very change.
            Status::Answered(_) if view_changed && rows.iter().any(differs) => {
                Err(Undone::Uncertain)
            }
            Status::Answered(Reply::Value(answer)) => Ok(answer.clone()),
            _ if is_through(own) => Err(Undone::Uncertain),
            _ => Err(Undone::NotHere(own.clone())),
        }
    }
}

/// Whoever has left has no copy any more; whoever has just been given one has it all.
fn is_through(row: &MemberResponse) -> bool {
    matches!(
        row.status,
        Status::Answered(_) | Status::Left | Status::Failed(Failure::CoveredByState)
    )
}
