//! The result of a synchronous send, a flush or an RPC, in one comparable form.

use rgroups::rpc::{CallError, Responses, RpcError};
use rgroups::{Address, SyncEnd, SyncOutcome};
use std::collections::BTreeMap;

/// The result at one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Acknowledged,
    NotSubscribed,
    Failed,
    Left,
    Missing,
}

#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) end: SyncEnd,
    pub(super) members: BTreeMap<Address, Status>,
}

impl Outcome {
    #[track_caller]
    pub(super) fn of(&self, member: Address) -> Status {
        *self.members.get(&member).expect("the member was awaited")
    }

    /// Asserts that exactly `count` members were awaited, and that all have acknowledged.
    #[track_caller]
    pub(super) fn assert_acknowledged_by(&self, count: usize) {
        assert_eq!(self.end, SyncEnd::Complete, "{self:?}");
        let statuses = Vec::from_iter(self.members.values().copied());
        assert_eq!(statuses, vec![Status::Acknowledged; count]);
    }
}

impl From<SyncOutcome> for Outcome {
    fn from(outcome: SyncOutcome) -> Self {
        let mut members = BTreeMap::new();
        for (list, status) in [
            (&outcome.acknowledged, Status::Acknowledged),
            (&outcome.not_subscribed, Status::NotSubscribed),
            (&outcome.failed, Status::Failed),
            (&outcome.left, Status::Left),
            (&outcome.missing, Status::Missing),
        ] {
            for &member in list {
                assert_eq!(members.insert(member, status), None, "listed twice: {outcome:?}");
            }
        }
        Self { end: outcome.end, members }
    }
}

impl From<Responses<(), CallError<String>>> for Outcome {
    fn from(responses: Responses<(), CallError<String>>) -> Self {
        let mut end = SyncEnd::Complete;
        let mut members = BTreeMap::new();
        for (member, response) in responses {
            let status = match response {
                Ok(()) => Status::Acknowledged,
                Err(CallError::Handler(_) | CallError::Rpc(RpcError::Remote { .. })) => {
                    Status::Failed
                }
                Err(CallError::Rpc(RpcError::NoSuchMethod { .. })) => Status::NotSubscribed,
                Err(CallError::Rpc(RpcError::Left(_))) => Status::Left,
                Err(CallError::Rpc(RpcError::Timeout { sent, .. })) => {
                    end = if sent { SyncEnd::TimedOut } else { SyncEnd::NotSent };
                    Status::Missing
                }
                Err(error) => panic!("{error}"),
            };
            members.insert(member, status);
        }
        Self { end, members }
    }
}
