//! Calls that wait for the stack's answer.

use crate::command_queue::QueueId;
use crate::command_queue::Replies;
use crate::command_queue::Reply;
use rgroups_core::OpId;
use rgroups_core::OpResult;
use std::collections::BTreeMap;
use std::collections::HashMap;
use tokio::sync::oneshot;

#[derive(Debug)]
struct Call {
    line: QueueId,
    reply: Option<oneshot::Sender<OpResult>>,
}

/// The calls of one member.
#[derive(Debug, Default)]
pub(crate) struct Calls {
    open: HashMap<OpId, Call>,
    answers: Vec<Reply>,
    answered: BTreeMap<QueueId, u32>,
}

impl Calls {
    pub(crate) fn open(
        &mut self,
        op: OpId,
        line: QueueId,
        reply: Option<oneshot::Sender<OpResult>>,
    ) {
        self.open.insert(op, Call { line, reply });
    }

    /// The stack answered; the caller is told by [`Calls::reply`].
    pub(crate) fn resolve(&mut self, op: OpId, result: OpResult) {
        let Some(call) = self.open.remove(&op) else { return };
        *self.answered.entry(call.line).or_default() += 1;
        if let Some(reply) = call.reply {
            self.answer(reply, result);
        }
    }

    /// As [`Calls::resolve`], of a call that is in no line.
    pub(crate) fn answer(&mut self, reply: oneshot::Sender<OpResult>, result: OpResult) {
        self.answers.push((reply, result));
    }

    /// Whether anybody waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// How many calls of each line were answered since the last time.
    pub(crate) fn take_answered(&mut self) -> BTreeMap<QueueId, u32> {
        std::mem::take(&mut self.answered)
    }

    /// Tells the callers. After the windows were published, so that those who go on find them.
    pub(crate) fn reply(&mut self, replies: &Replies) {
        replies.send(&mut self.answers);
    }
}
