//! The [`Protocol`] trait, and the static description of a protocol.
//!
//! Only the stack's run loop calls a protocol, and never reentrantly. Output emitted through [`Cx`]
//! is processed after the protocol returns: first its emissions in order, then the message that it
//! passed on, then older work.

use crate::stack::net::NetEvent;
use crate::wire::ProtId;
use crate::{
    Batch, Checker, Command, Consumed, Cx, Dir, Event, FrequentEvents, Group, Message, MessageRun,
    Operation, Query, Replied, RunFlow, SendRefusal, ServiceId, TimerKey, Uuid,
};
use bytes::Bytes;

/// The result of offering a message or event to a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Flow {
    /// The message or event travels on.
    Pass,
    /// The layer took it (`mem::take`), or dropped it deliberately (`Cx::discard`).
    Stop,
}

/// The classes of data messages that a layer receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Traffic {
    /// Only messages with the layer's own header.
    #[default]
    None,
    /// Unicasts.
    Unicast,
    /// Multicasts.
    Multicast,
    /// Unicasts and multicasts.
    Both,
}

impl Traffic {
    /// Returns whether messages of this class are selected.
    #[must_use]
    pub fn wants(self, multicast: bool) -> bool {
        match self {
            Traffic::None => false,
            Traffic::Unicast => !multicast,
            Traffic::Multicast => multicast,
            Traffic::Both => true,
        }
    }
}

/// The inputs for which a layer is called. All others bypass it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interests {
    /// Messages going down.
    pub down: Traffic,
    /// Messages going up, in addition to those with the layer's own header.
    pub up: Traffic,
    /// Messages going up with the header or an [extension](crate::wire::Extension) of this protocol.
    pub up_with: Option<ProtId>,
    /// Payloads in both directions, for [`Protocol::on_payload`]. Use it instead of `down` and `up`.
    pub payloads: Traffic,
    /// Whether [`Protocol::run_down`] and [`Protocol::run_up`] can handle runs of
    /// [fragments](crate::MessageRun::fragment). Otherwise the layer gets those messages individually.
    pub fragment_runs: bool,
    /// Events in both directions, except for [`FrequentEvents`].
    pub events: bool,
    /// The frequent events, in addition to `events`.
    pub frequent_events: FrequentEvents,
    /// Consumption by the application or by layers above.
    pub consumed: bool,
    /// A call at the end of every [turn](crate::stack), before the transport closes its frames.
    pub end_turn: bool,
    /// Whether the layer's timers are deferred in a turn that leaves received input unprocessed.
    /// Set it if the timers detect failures of peers, because that input may show that a peer is
    /// alive.
    pub deferrable_timers: bool,
}

/// A function that a layer provides to other layers. Plan validation checks these dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Facility {
    Transport,
    Discovery,
    MergeDetection,
    FailureDetection,
    Verification,
    ReliableMulticast,
    ReliableUnicast,
    Stability,
    Membership,
    MulticastCredits,
    UnicastCredits,
    Fragmentation,
    SyncSends,
    Faults,
    Barrier,
    StateTransfer,
    TotalOrder,
    Admission,
    Service(ServiceId),
}

/// A protocol's static description.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The JGroups name.
    pub name: &'static str,
    /// The protocol id of its header; `None` for a layer without a header.
    pub id: Option<ProtId>,
    /// The inputs for which it is called.
    pub interests: Interests,
    /// The facilities that it provides.
    pub provides: &'static [Facility],
    /// The facilities that a lower layer must provide.
    pub needs_below: &'static [Facility],
    /// The facilities that a higher layer must provide.
    pub needs_above: &'static [Facility],
}

impl Spec {
    /// Describes a layer without a header, interests or requirements.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        let interests = Interests::default();
        Self { name, id: None, interests, provides: &[], needs_below: &[], needs_above: &[] }
    }

    /// Describes a layer that has the header and the name of the JGroups protocol `id`.
    pub(crate) fn jgroups(id: ProtId) -> Self {
        Self { id: Some(id), ..Self::new(id.name().unwrap_or_default()) }
    }
}

/// One *layer* of a stack: a protocol's state machine, between the layers above and below it.
///
/// Its [`Debug`](core::fmt::Debug) output must show all of its state, because exhaustive
/// exploration of event orders compares states by that text (`Stack::write_state`).
pub trait Protocol: core::fmt::Debug + Send + 'static {
    /// Returns the layer's static description. Called when the stack is built.
    fn spec(&self) -> Spec;

    /// Called when the stack starts, bottom layer first. The cluster name is already set.
    fn start(&mut self, _cx: &mut Cx<'_>) {}

    /// Called after the member has left. The layer must resolve every token that it still holds.
    fn stop(&mut self, _cx: &mut Cx<'_>) {}

    /// Handles a message going down.
    fn down(&mut self, _msg: &mut Message, _cx: &mut Cx<'_>) -> Flow {
        Flow::Pass
    }

    /// Handles messages going up. Use [`Cx::retain`] to drop some of them; an empty batch stops
    /// here.
    fn up(&mut self, _batch: &mut Batch, _cx: &mut Cx<'_>) {}

    /// Handles a [message run](crate::MessageRun) going down. Implement it to avoid splitting the
    /// run. The effect must equal that of [`Protocol::down`] on each message.
    fn run_down(&mut self, _run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        RunFlow::Split
    }

    /// Handles a run going up. The effect must equal that of [`Protocol::up`] on a
    /// batch of its messages.
    fn run_up(&mut self, _run: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        RunFlow::Split
    }

    /// Observes, replaces or drops the byte payload of a message from `src`, in either direction.
    ///
    /// This is the only hook that a layer without a header needs; enable it with
    /// [`Interests::payloads`]. Unlike [`Protocol::down`] and [`Protocol::up`], it keeps message
    /// runs intact. It sees the traffic of the layers above, too, so put such a layer on top.
    ///
    /// [`Flow::Stop`] drops the message. The credit of an incoming message is returned, and a
    /// synchronous send that covers it reports the member as failed. An outgoing message is never
    /// sent, but its `send` may already have succeeded, and later flushes do not cover it.
    fn on_payload(
        &mut self,
        _dir: Dir,
        _src: Uuid,
        _payload: &mut Bytes,
        _cx: &mut Cx<'_>,
    ) -> Flow {
        Flow::Pass
    }

    /// Handles a request for the service that this layer provides. If the operation has an id, the
    /// layer must complete it, and must react to [`FlowEvent::Withdraw`](crate::FlowEvent).
    fn on_operation(&mut self, _operation: Operation, _cx: &mut Cx<'_>) {}

    /// Handles an event.
    fn on_event(&mut self, _dir: Dir, _ev: &Event, _cx: &mut Cx<'_>) -> Flow {
        Flow::Pass
    }

    /// Called when a timer of this layer is due.
    fn on_timer(&mut self, _key: TimerKey, _cx: &mut Cx<'_>) {}

    /// Called when the application or a higher layer has consumed messages.
    fn on_consumed(&mut self, _consumed: &Consumed, _cx: &mut Cx<'_>) {}

    /// Called when a token of this layer is resolved. The admission layer is also called for every
    /// token of the application, with the operation id as `key`.
    fn on_sent(&mut self, _key: u64, _result: Result<(), SendRefusal>, _cx: &mut Cx<'_>) {}

    /// Handles network input. The transport receives packets, and other layers receive the events
    /// of their own streams, providers or discovery sockets.
    fn on_net(&mut self, _ev: NetEvent, _cx: &mut Cx<'_>) {}

    /// Handles a command of the application. Called only on the admission layer or, if there is
    /// none, on the top layer.
    fn on_command(&mut self, _cmd: Command, _cx: &mut Cx<'_>) {}

    /// Called at the end of each turn.
    fn end_turn(&mut self, _cx: &mut Cx<'_>) {}

    /// Replies to a query of another layer or of the driver. Returns `None` to leave the query to
    /// the next layer.
    fn answer(&self, _query: &Query<'_>, _group: &Group) -> Option<Replied> {
        None
    }

    /// Reports counters and gauges, under their JGroups attribute names where those exist.
    fn inspect(&self, _out: &mut dyn FnMut(&str, u64)) {}

    /// Checks the consistency of the layer's state. The simulator calls it between turns; drivers
    /// never do.
    fn check_invariants(&self, _check: &mut Checker<'_>) {}
}
