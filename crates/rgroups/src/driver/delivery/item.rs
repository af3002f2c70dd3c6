//! The entries of an inbox.

use super::Source;
use super::share::Share;
use crate::driver::app_tasks::work::Job;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::types::gap::Gap;
use crate::{Address, Event};
use rgroups_core::node::send_cost;
use rgroups_core::services::rpc::{CallAnswer, Failure, Requested, Respond};
use rgroups_core::{Message, MessageBatch, MessageList, MessageRun, ServiceRequest, Uuid};
use std::ops::Range;
use std::sync::{Arc, Weak};

/// An entry of an inbox.
#[derive(Debug)]
pub(crate) enum Item {
    /// With a share, their consumption is reported through it and not by their own receipts.
    Messages(MessageBatch, Option<Share>),
    /// An RPC request. The stack keeps its receipt until the response.
    Request(Requested),
    /// Reliable messages are missing here, because the inbox was full or the stack has lost them.
    Overflow {
        from: Uuid,
        count: u64,
    },
    Event(Event),
    /// The position of a fetched state in the event stream. `generation` is the number of states
    /// fetched so far, including this one.
    State {
        generation: u64,
    },
    Gap(Gap),
    SnapshotRequest(SnapshotRequest),
}

impl Item {
    /// Returns the gap that this item is to a subscription.
    pub(crate) fn into_gap(self) -> Option<Gap> {
        match self {
            Self::Gap(gap) => Some(gap),
            Self::Overflow { count, .. } => Some(Gap::Overflow { count }),
            Self::Event(Event::MessageSkipped { from, class }) => {
                Some(Gap::Decode { from, reason: format!("{class} has no decoder") })
            }
            _ => None,
        }
    }
}

/// Another member's RPC for the state of a subscriber. Dropping it sends the response.
#[derive(Debug)]
pub(crate) struct SnapshotRequest {
    pub(crate) by: Address,
    request: u64,
    answer: Option<CallAnswer>,
    shared: Weak<Shared>,
    /// A shutdown waits for the response, since this member may have the last copy of the state.
    _job: Job,
}

impl SnapshotRequest {
    pub(crate) fn new(shared: &Arc<Shared>, request: u64, by: Address) -> Self {
        Self {
            by,
            request,
            answer: None,
            shared: Arc::downgrade(shared),
            _job: shared.work.begin(),
        }
    }

    pub(crate) fn respond(mut self, answer: CallAnswer) {
        self.answer = Some(answer);
    }
}

impl Drop for SnapshotRequest {
    fn drop(&mut self) {
        let Some(shared) = self.shared.upgrade() else { return };
        let answer = self.answer.take().unwrap_or_else(|| {
            let message = "its subscriber did not respond to the state request".to_owned();
            CallAnswer::Failed(Failure::Error { class: None, message })
        });
        let response = Respond { request: self.request, answer };
        shared.commands.push(Request::Command(response.detached()));
    }
}

/// Returns a number that grows with each multicast of `from`, and is the same at all receivers.
pub(super) fn position(from: Uuid, message: &Message) -> Option<i64> {
    match &message.ordered {
        Some(ordered) => Some(ordered.sender_seqno),
        None => match message.direct_position() {
            Some(position) => Some(position as i64),
            None => message.numbered(from).map(|(_, seqno)| seqno),
        },
    }
}

/// Returns the size that a message is accounted with, in bytes.
pub(super) fn weight(message: &Message) -> u64 {
    send_cost(message.length())
}

/// Returns the total [`weight`] of a batch.
pub(super) fn batch_weight(batch: &MessageBatch) -> u64 {
    match batch {
        MessageBatch::Run(run) => run.cost(send_cost(0)),
        MessageBatch::List(list) => list.messages.iter().map(weight).sum(),
    }
}

/// Returns a batch for each message of `batch`.
pub(super) fn singles(batch: MessageBatch) -> impl Iterator<Item = MessageBatch> {
    let MessageList { from, multicast, messages } = batch.into_list();
    let single = move |m| MessageBatch::List(MessageList { from, multicast, messages: vec![m] });
    messages.into_iter().map(single)
}

pub(super) fn source_of(batch: &MessageBatch) -> Source {
    (batch.sender(), batch.is_multicast())
}

/// Returns the messages of `batch` with these indices. The payloads are shared.
pub(super) fn slice(batch: &MessageBatch, range: Range<usize>) -> MessageBatch {
    match batch {
        MessageBatch::Run(run) => {
            let skipped = range.start;
            let mut part = MessageRun { payloads: run.payloads[range].into(), ..*run };
            part.skip_numbers(skipped);
            MessageBatch::Run(part)
        }
        MessageBatch::List(list) => {
            let copy = |m: &Message| Message {
                receipt: m.receipt,
                ordered: m.ordered.clone(),
                ..m.clone()
            };
            let messages = list.messages[range].iter().map(copy).collect();
            MessageBatch::List(MessageList { messages, ..*list })
        }
    }
}

/// The maximum number of messages that have one [`Share`].
const MAX_SHARED_MESSAGES: usize = 64;

/// Divides a batch into the parts that each get a [`Share`]. A part ends once it has `max_weight`.
pub(super) fn shareable_parts(batch: MessageBatch, max_weight: u64) -> Vec<MessageBatch> {
    let MessageBatch::Run(run) = &batch else {
        // A synchronous message must not wait for the later ones of its list.
        return singles(batch).collect();
    };
    let mut parts = Vec::new();
    let mut start = 0;
    let mut weight = 0;
    for (index, payload) in run.payloads.iter().enumerate() {
        weight += send_cost(payload.len());
        let end = index + 1;
        if weight >= max_weight || end - start == MAX_SHARED_MESSAGES || end == run.len() {
            parts.push(slice(&batch, start..end));
            start = end;
            weight = 0;
        }
    }
    parts
}
