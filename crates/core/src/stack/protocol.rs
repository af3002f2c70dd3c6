//! What a protocol is, and what it can reach while it runs.
//!
//! A protocol is entered by the stack's run loop, never by another protocol, and never while it is
//! running. Whatever it emits through [`Cx`] is processed after it returns: emissions in order, then
//! the message it let pass, then older work.

use crate::stack::net::NetEvent;
use crate::wire::ProtId;
use crate::{
    Batch, Command, Consumed, Cx, Dir, Event, Group, Message, MessageRun, Operation, Query,
    Replied, RunFlow, SendRefusal, ServiceId, TimerKey, Uuid,
};
use bytes::Bytes;

/// What became of a message or event that was offered to a layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Flow {
    /// It travels on.
    Pass,
    /// The layer took it (`mem::take`), or dropped it on purpose (`Cx::discard`).
    Stop,
}

/// Which data messages a layer wants to see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Traffic {
    /// None, beyond those with its own header.
    #[default]
    None,
    /// Unicasts.
    Unicast,
    /// Multicasts.
    Multicast,
    /// Both.
    Both,
}

impl Traffic {
    /// Whether a message of this class is wanted.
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

/// What a layer wants to be entered for; everything else passes it by without a call.
#[derive(Clone, Copy, Debug, Default)]
pub struct Interests {
    /// Messages going down.
    pub down: Traffic,
    /// Messages going up, beyond those with the layer's own header.
    pub up: Traffic,
    /// Messages going up with the header of this other protocol.
    pub up_with: Option<ProtId>,
    /// Payloads in both directions, for [`Protocol::on_payload`]. Use it instead of `down` and `up`.
    pub payloads: Traffic,
    /// Events, in both directions.
    pub events: bool,
    /// Consumption by the application or by layers above.
    pub consumed: bool,
    /// A call at the end of every turn, before the transport closes its frames.
    pub end_turn: bool,
    /// The layer's timers do not fire in a turn that left received input unprocessed: they judge
    /// peers, and the evidence may be in that input (DECISIONS 18).
    pub patient_timers: bool,
}

/// What a layer offers to others; plans are checked against it.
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
    PrimaryViews,
    TotalOrder,
    Admission,
    Service(ServiceId),
}

/// A protocol's static description.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// JGroups' name.
    pub name: &'static str,
    /// The id of its header; layers without header have none.
    pub id: Option<ProtId>,
    /// When it wants to be entered.
    pub interests: Interests,
    /// What it offers.
    pub provides: &'static [Facility],
    /// What must be somewhere below it.
    pub needs_below: &'static [Facility],
    /// What must be somewhere above it.
    pub needs_above: &'static [Facility],
}

impl Spec {
    /// Describes a layer without a header, interests or requirements.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        let interests = Interests::default();
        Self { name, id: None, interests, provides: &[], needs_below: &[], needs_above: &[] }
    }
}

/// One layer of a stack. Its [`Debug`](core::fmt::Debug) form shows all of its state: it is compared where
/// every order of events is explored (`Stack::write_state`).
pub trait Protocol: core::fmt::Debug + Send + 'static {
    /// Its description; asked once when the stack is built.
    fn spec(&self) -> Spec;

    /// The stack starts. Layers start from the bottom up; the cluster name is set.
    fn start(&mut self, _cx: &mut Cx<'_>) {}

    /// The member has left. Resolve every token that is still held.
    fn stop(&mut self, _cx: &mut Cx<'_>) {}

    /// A message going down.
    fn down(&mut self, _msg: &mut Message, _cx: &mut Cx<'_>) -> Flow {
        Flow::Pass
    }

    /// Messages going up: remove what must not travel on. An empty batch goes no further.
    fn up(&mut self, _batch: &mut Batch, _cx: &mut Cx<'_>) {}

    /// A row of multicasts going down. A layer that treats it as [`Protocol::down`] would treat each of
    /// its messages saves their taking apart.
    fn run_down(&mut self, _row: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        RunFlow::Split
    }

    /// A row of multicasts going up, as [`Protocol::up`] gets batches.
    fn run_up(&mut self, _row: &mut MessageRun, _cx: &mut Cx<'_>) -> RunFlow {
        RunFlow::Split
    }

    /// Observes, replaces or drops the byte payload of a message from `src`, in either direction.
    ///
    /// This is the only hook that a layer without a header needs; enable it with
    /// [`Interests::payloads`]. Unlike [`Protocol::down`] and [`Protocol::up`], it keeps message
    /// runs intact. It sees the traffic of the layers above, too, so put such a layer on top.
    ///
    /// [`Flow::Stop`] drops the message. Its credit is returned, and a synchronous send that covers
    /// it reports the member as failed.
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

    /// An event passing by.
    fn on_event(&mut self, _dir: Dir, _ev: &Event, _cx: &mut Cx<'_>) -> Flow {
        Flow::Pass
    }

    /// A timer of this layer is due.
    fn on_timer(&mut self, _key: TimerKey, _cx: &mut Cx<'_>) {}

    /// Messages were consumed above.
    fn on_consumed(&mut self, _what: &Consumed, _cx: &mut Cx<'_>) {}

    /// A token of this layer's own came back. The top layer is also told of every token of the
    /// application, with the call's number as `key`.
    fn on_sent(&mut self, _key: u64, _how: Result<(), SendRefusal>, _cx: &mut Cx<'_>) {}

    /// Something arrived from the network (bottom layer, and FD_SOCK2 for its connections).
    fn on_net(&mut self, _ev: NetEvent, _cx: &mut Cx<'_>) {}

    /// The application asks for something (top layer only).
    fn on_command(&mut self, _cmd: Command, _cx: &mut Cx<'_>) {}

    /// The end of a turn.
    fn end_turn(&mut self, _cx: &mut Cx<'_>) {}

    /// Replies to a query of another layer or of the driver. Returns `None` to leave the query to
    /// the next layer.
    fn answer(&self, _query: &Query<'_>, _group: &Group) -> Option<Replied> {
        None
    }

    /// Reports counters and gauges by JGroups' attribute names where there is one.
    fn inspect(&self, _out: &mut dyn FnMut(&str, u64)) {}
}
