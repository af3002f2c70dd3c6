//! The client's side of lock status queries.
//!
//! A status is accurate as of the server's response and is not cached. A query is repeated until
//! the server responds or the query times out.
//!
//! A *status* lists the holders of a lock and counts its waiters. Each query belongs to an
//! application request (`op`), whose result is reported through its `SendToken`.

use super::payload::LockMessage;
use super::{GetStatus, LockFailure, LockName, LockStatus, RequestId};
use crate::{Cx, OpId, SendToken, Time};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The pending queries.
#[derive(Debug, Default)]
pub(super) struct Queries {
    /// The last assigned query id.
    last_request_id: RequestId,
    open: BTreeMap<RequestId, PendingQuery>,
}

#[derive(Debug)]
struct PendingQuery {
    op: OpId,
    token: SendToken,
    name: LockName,
    /// The deadline.
    deadline: Time,
}

impl Queries {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Registers a query and returns the message for the server.
    pub(super) fn register(
        &mut self,
        op: OpId,
        name: &LockName,
        deadline: Time,
        cx: &mut Cx<'_>,
    ) -> LockMessage {
        self.last_request_id += 1;
        let query = PendingQuery { op, token: cx.app_token(op), name: name.clone(), deadline };
        self.open.insert(self.last_request_id, query);
        LockMessage::Query { request_id: self.last_request_id, name: name.clone() }
    }

    /// Returns the messages of all pending queries, for retransmission.
    pub(super) fn retry(&self) -> Vec<LockMessage> {
        let content = |(request_id, q): (&RequestId, &PendingQuery)| LockMessage::Query {
            request_id: *request_id,
            name: q.name.clone(),
        };
        self.open.iter().map(content).collect()
    }

    pub(super) fn on_response(
        &mut self,
        request_id: RequestId,
        status: LockStatus,
        cx: &mut Cx<'_>,
    ) {
        if let Some(q) = self.open.remove(&request_id) {
            cx.complete::<GetStatus>(q.token, Ok(status));
        }
    }

    /// Cancels the query of operation `op`. Returns whether there was one.
    pub(super) fn withdraw(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        self.fail_matching(|q| q.op == op, &LockFailure::Withdrawn, cx)
    }

    pub(super) fn expire(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        self.fail_matching(|q| q.deadline <= now, &LockFailure::NoAnswer, cx);
    }

    pub(super) fn end_all(&mut self, why: &LockFailure, cx: &mut Cx<'_>) {
        self.fail_matching(|_| true, why, cx);
    }

    /// Returns the earliest deadline.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.open.values().map(|q| q.deadline).min()
    }

    /// Fails the queries that `predicate` selects. Returns whether there were any.
    fn fail_matching(
        &mut self,
        predicate: impl Fn(&PendingQuery) -> bool,
        why: &LockFailure,
        cx: &mut Cx<'_>,
    ) -> bool {
        let ended: Vec<RequestId> =
            self.open.iter().filter(|(_, q)| predicate(q)).map(|(n, _)| *n).collect();
        for q in ended.iter().filter_map(|n| self.open.remove(n)) {
            cx.complete::<GetStatus>(q.token, Err(why.clone()));
        }
        !ended.is_empty()
    }
}
