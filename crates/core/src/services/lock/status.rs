//! Who has a lock: the half of who asks. What the keeper answers was true when it answered; nothing
//! is kept, and a question is put again until it is answered or its time is over.

use super::payload::Step;
use super::{GetStatus, LockFailure, LockName, LockStatus, Number};
use crate::{Cx, OpId, SendToken, Time};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The questions that are not answered.
#[derive(Debug, Default)]
pub(super) struct Asking {
    last: Number,
    open: BTreeMap<Number, Question>,
}

#[derive(Debug)]
struct Question {
    op: OpId,
    token: SendToken,
    name: LockName,
    until: Time,
}

impl Asking {
    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// A question; what to say to the keeper.
    pub(super) fn ask(&mut self, op: OpId, name: &LockName, until: Time, cx: &mut Cx<'_>) -> Step {
        self.last += 1;
        let question = Question { op, token: cx.app_token(op), name: name.clone(), until };
        self.open.insert(self.last, question);
        Step::Ask { number: self.last, name: name.clone() }
    }

    /// All that was asked, to be said again.
    pub(super) fn again(&self) -> Vec<Step> {
        let step =
            |(number, q): (&Number, &Question)| Step::Ask { number: *number, name: q.name.clone() };
        self.open.iter().map(step).collect()
    }

    pub(super) fn answered(&mut self, number: Number, status: LockStatus, cx: &mut Cx<'_>) {
        if let Some(q) = self.open.remove(&number) {
            cx.complete::<GetStatus>(q.token, Ok(status));
        }
    }

    /// Ends those whose call it is.
    pub(super) fn withdraw(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        self.end(|q| q.op == op, &LockFailure::Withdrawn, cx)
    }

    pub(super) fn expire(&mut self, cx: &mut Cx<'_>) {
        let now = cx.now;
        self.end(|q| q.until <= now, &LockFailure::NoAnswer, cx);
    }

    pub(super) fn end_all(&mut self, why: &LockFailure, cx: &mut Cx<'_>) {
        self.end(|_| true, why, cx);
    }

    pub(super) fn until(&self) -> Option<Time> {
        self.open.values().map(|q| q.until).min()
    }

    fn end(&mut self, is: impl Fn(&Question) -> bool, why: &LockFailure, cx: &mut Cx<'_>) -> bool {
        let over: Vec<Number> = self.open.iter().filter(|(_, q)| is(q)).map(|(n, _)| *n).collect();
        for q in over.iter().filter_map(|n| self.open.remove(n)) {
            cx.complete::<GetStatus>(q.token, Err(why.clone()));
        }
        !over.is_empty()
    }
}
