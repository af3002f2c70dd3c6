//! The entries of the command queue.

use super::Dest;
use crate::Inspection;
use crate::driver::app_tasks::task_id::TaskId;
use crate::driver::state::{ChunkQueue, SendProgress};
use bytes::Bytes;
use rgroups_core::node::QueueId;
use rgroups_core::stack::app;
use rgroups_core::wire::route::{Route, RouteOffset};
use rgroups_core::{AnyValue, Command, Consumed, MessageBatch, OpId, OpResult, Time, Uuid};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The flow control queue that a send uses (multicast, one unicast destination, or none), and the
/// bytes that the send is charged in that queue.
pub(crate) type Charge = (QueueId, u64);

/// Who waits for an operation, and for what.
#[derive(Clone, Debug)]
pub(crate) struct Waiter {
    pub(crate) task: TaskId,
    /// The destination, if the operation needs credit.
    pub(crate) dest: Option<Dest>,
    /// See [`Path::is_one_way`](super::Path::is_one_way).
    pub(crate) is_one_way: bool,
    /// The route, if the operation sends direct messages.
    pub(crate) direct_route: Option<Route>,
}

/// The result of a send that the driver has withdrawn, because its task is in a cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Queue the message without credit.
    UseReserve,
    /// Wait for credit only, because the reserve is not available.
    SkipGate,
}

impl From<Verdict> for OpResult {
    fn from(verdict: Verdict) -> Self {
        OpResult::Service(AnyValue::new(verdict))
    }
}

/// Work for the driver.
///
/// A `deadline` is fixed when the application submits the request. The driver may take the request
/// late, so it derives the stack's timeout from the deadline at that point.
#[derive(Debug)]
pub(crate) enum Request {
    /// Messages for which flow control had enough credit when they were queued. Their `send` calls
    /// have already returned, so no result is reported.
    Messages(MessageBatch, Charge),
    /// A command whose caller waits for the result.
    Operation {
        op: OpId,
        command: Command,
        deadline: Option<Time>,
        /// Present for a send.
        charge: Option<Charge>,
        waiter: Waiter,
        reply: oneshot::Sender<OpResult>,
    },
    /// An operation has started or stopped waiting at the gate.
    GateChanged,
    /// Sends the probe of a route window.
    Probe(Dest, RouteOffset),
    /// Reports messages that the application has consumed.
    Consumed(Consumed),
    /// A command without a result.
    Command(Command),
    /// Fetches a state, and passes its chunks and the outcome to `chunk_queue`.
    FetchState {
        call: app::FetchState,
        deadline: Time,
        chunk_queue: Arc<ChunkQueue>,
    },
    /// Reports that the application's state reader has read a fetched state to the end. `assembled`
    /// holds the whole state if the reader collected its chunks.
    TakeState {
        take: app::TakeState,
        assembled: Option<Bytes>,
    },
    /// Starts providing this member's state, and reports the progress to `progress`.
    ProvideState {
        answer: app::AnswerState,
        progress: Arc<SendProgress>,
    },
    Inspect(oneshot::Sender<Inspection>),
    Subscribers(Route, oneshot::Sender<Vec<Uuid>>),
    Report(oneshot::Sender<crate::MemberReport>),
    /// Fault injection: drops all traffic to and from these peers.
    #[cfg_attr(not(feature = "unstable"), allow(dead_code))]
    Faults(Vec<SocketAddr>),
    /// Stops without leaving.
    Abort,
}
