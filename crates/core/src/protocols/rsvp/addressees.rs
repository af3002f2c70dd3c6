//! The members that a synchronous send or a flush waits for.

use crate::Uuid;
use crate::stack::app::{SyncEnd, SyncOutcome};
use crate::types::incident::{Cause, Incident};
use alloc::vec::Vec;

/// What is known about one addressee. [`SyncOutcome`] describes the final statuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// It has not responded.
    Silent,
    /// It has the message, which waits for its application.
    Received,
    Acknowledged,
    /// A protocol other than RSVP has shown that the message arrived.
    Inferred,
    NotSubscribed,
    Failed,
    Left,
}

impl Status {
    fn is_awaited(self) -> bool {
        matches!(self, Status::Silent | Status::Received)
    }
}

/// The addressees of an operation, each with its status.
#[derive(Clone, Debug)]
pub(super) struct Addressees {
    members: Vec<Uuid>,
    /// Indexed like `members`. The lists are separate so that the outcome can reuse the allocation
    /// of `members`.
    statuses: Vec<Status>,
}

impl Addressees {
    pub(super) fn new(members: Vec<Uuid>) -> Self {
        Self { statuses: alloc::vec![Status::Silent; members.len()], members }
    }

    pub(super) fn members(&self) -> &[Uuid] {
        &self.members
    }

    /// Returns the members that have not responded at all.
    pub(super) fn silent(&self) -> impl Iterator<Item = Uuid> {
        let all = self.members.iter().zip(&self.statuses);
        all.filter(|(_, status)| **status == Status::Silent).map(|(member, _)| *member)
    }

    /// Returns the members that have acknowledged the message, or have no reader for it.
    pub(super) fn answered(&self) -> impl Iterator<Item = Uuid> {
        let all = self.members.iter().zip(&self.statuses);
        all.filter(|(_, status)| matches!(status, Status::Acknowledged | Status::NotSubscribed))
            .map(|(member, _)| *member)
    }

    /// Returns whether every member has a final status.
    pub(super) fn is_settled(&self) -> bool {
        !self.statuses.iter().any(|status| status.is_awaited())
    }

    pub(super) fn status(&self, member: Uuid) -> Option<Status> {
        let index = self.members.iter().position(|m| *m == member)?;
        Some(self.statuses[index])
    }

    /// Returns whether the outcome includes an incident that became known during the wait, and that no
    /// answer has covered.
    ///
    /// What follows a member's answer concerns later messages. A separation lists the member as left,
    /// and remains for the next confirmation.
    pub(super) fn admits_late(&self, incident: &Incident) -> bool {
        match self.status(incident.member) {
            Some(Status::Acknowledged | Status::NotSubscribed | Status::Failed) => false,
            Some(_) => incident.cause != Cause::Separated,
            // The view that removed it may have reached this layer after the message.
            None => matches!(incident.cause, Cause::Left | Cause::LeftUnread),
        }
    }

    fn status_mut(&mut self, member: Uuid) -> Option<&mut Status> {
        let index = self.members.iter().position(|m| *m == member)?;
        Some(&mut self.statuses[index])
    }

    /// Returns the status of `member`, unless it is final.
    pub(super) fn awaited_mut(&mut self, member: Uuid) -> Option<&mut Status> {
        self.status_mut(member).filter(|status| status.is_awaited())
    }

    pub(super) fn await_again_if_left(&mut self, member: Uuid) {
        if let Some(status @ Status::Left) = self.status_mut(member) {
            *status = Status::Silent;
        }
    }

    /// Gives the status `new` to the selected members that have no final status yet.
    pub(super) fn settle(&mut self, new: Status, is_selected: impl Fn(Uuid) -> bool) {
        for (member, status) in self.members.iter().zip(&mut self.statuses) {
            if status.is_awaited() && is_selected(*member) {
                *status = new;
            }
        }
    }

    pub(super) fn into_outcome(self, end: SyncEnd) -> SyncOutcome {
        let mut outcome = SyncOutcome { acknowledged: self.members, end, ..SyncOutcome::default() };
        let mut statuses = self.statuses.into_iter();
        outcome.acknowledged.retain(|&member| {
            let status = statuses.next().expect("each member has a status");
            match status {
                Status::Silent | Status::Received => outcome.missing.push(member),
                Status::Acknowledged => {}
                Status::Inferred => outcome.by_stability.push(member),
                Status::NotSubscribed => outcome.not_subscribed.push(member),
                Status::Failed => outcome.failed.push(member),
                Status::Left => outcome.left.push(member),
            }
            matches!(status, Status::Acknowledged | Status::Inferred)
        });
        outcome
    }
}
