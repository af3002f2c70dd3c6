//! RPCs between simulated applications.
//!
//! A request contains the RPC's id and the behaviour expected of the handler. A return value
//! contains the RPC's id and the responder's UUID.

use super::{Cluster, SimEvent};
use crate::connections::Incarnation;
use crate::history::{EventKind, ResponseKind, RpcRecord};
use bytes::Bytes;
use rgroups_core::services::rpc::{
    Call, CallAnswer, Failure, Invocation, Queueing, Reply, Requested, Respond, Serve, Status, Wait,
};
use rgroups_core::wire::Flags;
use rgroups_core::{Duration, OpId, OpResult, ServiceRequest, Time, Uuid};

/// How an application handles RPC requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RpcHandlerMode {
    /// Behaves as the request specifies.
    #[default]
    Responds,
    /// Executes the request but behaves like [`RpcBehaviour::Hang`].
    Hangs,
}

/// The behaviour that a request specifies for its handler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RpcBehaviour {
    /// Returns a value immediately.
    #[default]
    Respond,
    /// Returns a value after this delay.
    After(Duration),
    /// Returns an error.
    Fail,
    /// Reports that the method does not exist.
    Unknown,
    /// Runs until it is cancelled at the caller's deadline.
    Hang,
    /// Issues a nested RPC to all members, with the depth reduced by one, and then returns a value.
    Nest(u8),
}

/// An RPC for [`Cluster::start_rpc`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingRpc {
    /// The names of the targets, or `None` for all members of the view.
    pub to: Option<Vec<String>>,
    /// The responses that complete the RPC.
    pub wait: Wait,
    /// The timeout.
    pub within: Duration,
    /// Size of the arguments in bytes. Sizes below 13 are rounded up.
    pub size: usize,
    /// The behaviour requested of the handlers.
    pub behaviour: RpcBehaviour,
}

/// Size in bytes of the encoded arguments, without padding.
const MIN_ARGS_LEN: usize = 13;

/// The first operation id of RPCs. Each kind of operation has its own id range.
const RPC_OP_BASE: u64 = 1 << 41;

/// Returns whether `op` is an RPC.
pub(super) fn is_rpc(op: OpId) -> bool {
    op.0 >= RPC_OP_BASE
}

/// Returns the zero-based index of the RPC `op` within the run.
#[must_use]
pub fn rpc_index(op: OpId) -> u64 {
    op.0 - RPC_OP_BASE
}

/// Returns the operation id of the RPC with this index.
#[must_use]
pub fn rpc_op(index: usize) -> OpId {
    OpId(RPC_OP_BASE + index as u64)
}

/// Returns the value with which `member` responds to the RPC `op`.
#[must_use]
pub fn value(op: OpId, member: Uuid) -> Reply {
    let mut bytes = op.0.to_be_bytes().to_vec();
    bytes.extend_from_slice(&member.msb.to_be_bytes());
    bytes.extend_from_slice(&member.lsb.to_be_bytes());
    Reply::Bytes(bytes.into())
}

/// Returns whether a target executed the RPC successfully, or received its effect through a state
/// transfer.
pub(crate) fn has_taken_effect(status: &Status) -> bool {
    matches!(status, Status::Answered(_) | Status::Failed(Failure::CoveredByState))
}

impl RpcBehaviour {
    /// Encodes the request arguments of the RPC `op`, padded to `size` bytes.
    fn write(self, op: OpId, size: usize) -> Bytes {
        let (kind, parameter) = match self {
            RpcBehaviour::Respond => (0u8, 0u32),
            RpcBehaviour::After(d) => (1, u32::try_from(d.as_millis()).unwrap_or(u32::MAX)),
            RpcBehaviour::Fail => (2, 0),
            RpcBehaviour::Unknown => (3, 0),
            RpcBehaviour::Hang => (4, 0),
            RpcBehaviour::Nest(depth) => (5, u32::from(depth)),
        };
        let mut args = op.0.to_be_bytes().to_vec();
        args.push(kind);
        args.extend_from_slice(&parameter.to_be_bytes());
        args.resize(size.max(MIN_ARGS_LEN), 0);
        args.into()
    }

    /// Decodes the arguments that `write` encoded.
    fn read(args: &[u8]) -> Option<(OpId, RpcBehaviour)> {
        let (op, rest) = args.split_first_chunk::<8>()?;
        let (kind, rest) = rest.split_first()?;
        let (parameter, _) = rest.split_first_chunk::<4>()?;
        let parameter = u32::from_be_bytes(*parameter);
        let behaviour = match kind {
            0 => RpcBehaviour::Respond,
            1 => RpcBehaviour::After(Duration::from_millis(u64::from(parameter))),
            2 => RpcBehaviour::Fail,
            3 => RpcBehaviour::Unknown,
            4 => RpcBehaviour::Hang,
            5 => RpcBehaviour::Nest(u8::try_from(parameter).ok()?),
            _ => return None,
        };
        Some((OpId(u64::from_be_bytes(*op)), behaviour))
    }
}

/// An incoming RPC that has not been responded to.
#[derive(Clone, Copy, Debug)]
pub(super) struct IncomingRpc {
    /// The stack's id of the request, which the response must repeat.
    request: u64,
    /// The operation id of the RPC at its caller.
    caller_op: OpId,
    /// The caller.
    caller: Uuid,
}

/// Timeout of a nested RPC if the outer RPC has no deadline.
const NESTED_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a hanging handler runs if its request has no deadline.
const ONE_WAY_HANG: Duration = Duration::from_secs(2);

/// Returns the limit on the queueing of the RPC `op`. The stack only carries it to the application.
fn queueing_of(op: OpId) -> Queueing {
    [Queueing::Unlimited, Queueing::Brief, Queueing::None][(op.0 % 3) as usize]
}

impl Cluster {
    /// Issues an RPC from `name` to the running nodes in `to`, or to all members. Returns `None` if
    /// `name` is not running. The result is recorded as [`EventKind::RpcEnded`].
    pub fn call(
        &mut self,
        name: &str,
        to: Option<&[&str]>,
        wait: Wait,
        within: Duration,
    ) -> Option<OpId> {
        let running = |n: &&&str| self.incarnation(n).is_some();
        let to = to.map(|to| to.iter().filter(running).map(|n| (*n).to_owned()).collect());
        self.start_rpc(
            name,
            &OutgoingRpc { to, wait, within, size: 0, behaviour: RpcBehaviour::Respond },
        )
    }

    /// Issues an RPC from `name`. A target that is not running is addressed by the UUID of its last
    /// incarnation. Returns `None` if `name` is not running.
    pub fn start_rpc(&mut self, name: &str, call: &OutgoingRpc) -> Option<OpId> {
        let incarnation = self.incarnation(name)?;
        let id = |n: &String| {
            let incarnations = self.history.incarnations.iter();
            incarnations.rev().find(|l| self.host(n) == Some(l.host)).map(|l| l.id)
        };
        let to: Option<Vec<Uuid>> = call.to.as_ref().map(|to| to.iter().filter_map(id).collect());
        Some(self.issue_rpc(incarnation, to, call, None))
    }

    fn issue_rpc(
        &mut self,
        incarnation: Incarnation,
        to: Option<Vec<Uuid>>,
        call: &OutgoingRpc,
        nested_in: Option<OpId>,
    ) -> OpId {
        let op = rpc_op(self.history.calls.len());
        let (wait, within, behaviour) = (call.wait, call.within, call.behaviour);
        let rpc_record =
            RpcRecord { caller: incarnation, to: to.clone(), wait, within, behaviour, nested_in };
        self.history.calls.push(rpc_record);
        let method = if behaviour == RpcBehaviour::Unknown { "nothing" } else { "call" };
        let invocation =
            Invocation::Bytes { method: method.into(), args: behaviour.write(op, call.size) };
        let flags = Flags::empty();
        let command = Call {
            to,
            invocation,
            wait,
            flags,
            filter: None,
            headers: Default::default(),
            only_unicasts: false,
            began: None,
            is_refused_in_drain: false,
            queueing: queueing_of(op),
        };
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            process.commands.push_back(command.command(op, Some(within)));
            process.calls.insert(op);
        }
        self.wake(incarnation, Duration::ZERO);
        op
    }

    /// Returns whether a running member has a pending RPC, or a pending counter or map
    /// operation.
    #[must_use]
    pub fn operations_are_pending(&self) -> bool {
        let mut processes = self.members.iter().filter_map(|m| m.process.as_ref());
        processes.any(|p| {
            !p.calls.is_empty()
                || !p.object_ops.is_empty()
                || p.map.iter().any(|m| !m.changes.is_empty())
        })
    }

    /// Sets how the application of `name` handles RPC requests.
    pub fn handle(&mut self, name: &str, handling: RpcHandlerMode) {
        if let Some(m) = self.member_mut(name) {
            m.handling = handling;
        }
    }

    /// Records that `incarnation` submitted an RPC to its stack.
    pub(super) fn rpc_started(&mut self, incarnation: Incarnation, op: OpId) {
        // The replicated map also issues RPCs, with ids beyond those in `history.calls`. They are
        // not recorded as RPCs, because they are checked as changes of the map.
        if rpc_index(op) < self.history.calls.len() as u64 {
            self.record(Some(incarnation), EventKind::RpcStarted(op));
        }
    }

    /// Executes an incoming RPC. `local` is the time on the receiving node's clock.
    pub(super) fn requested(&mut self, incarnation: Incarnation, local: Time, request: &Requested) {
        let Invocation::Bytes { args, .. } = &request.invocation else { return };
        let Some((op, behaviour)) = RpcBehaviour::read(args) else { return };
        // A request in the JGroups format, or without a deadline, has no such limit.
        assert!(
            [queueing_of(op), Queueing::Unlimited].contains(&request.queueing),
            "the queueing of {op:?} has changed in transit"
        );
        self.record(Some(incarnation), EventKind::RpcExecuted(op, request.from));
        let Some(member) = self.member_of(incarnation) else { return };
        let behaviour =
            if member.handling == RpcHandlerMode::Hangs { RpcBehaviour::Hang } else { behaviour };
        let incoming =
            IncomingRpc { request: request.request, caller_op: op, caller: request.from };
        match behaviour {
            RpcBehaviour::Respond => {
                self.respond_to_rpc(incarnation, incoming, ResponseKind::Value)
            }
            RpcBehaviour::Fail => self.respond_to_rpc(incarnation, incoming, ResponseKind::Error),
            RpcBehaviour::Unknown => {
                self.respond_to_rpc(incarnation, incoming, ResponseKind::NoSuchMethod)
            }
            RpcBehaviour::Hang => {
                // The request holds credit until its handler is cancelled. The margin covers clock drift, so that
                // the stack discards the response as late.
                let remaining = request.until.map_or(ONE_WAY_HANG, |until| until.since(local));
                let at = self.now + remaining + remaining / 100 + Duration::from_millis(1);
                self.event_queue.schedule(at, SimEvent::Respond(incarnation, incoming));
            }
            RpcBehaviour::After(how_long) => {
                self.submit(incarnation, Serve::ReturnCredit(request.request).detached());
                self.event_queue
                    .schedule(self.now + how_long, SimEvent::Respond(incarnation, incoming));
            }
            RpcBehaviour::Nest(depth) => {
                self.submit(incarnation, Serve::ReturnCredit(request.request).detached());
                let behaviour = match depth {
                    0 | 1 => RpcBehaviour::Respond,
                    deeper => RpcBehaviour::Nest(deeper - 1),
                };
                let remaining = request.until.map_or(NESTED_TIMEOUT, |until| until.since(local));
                let call = OutgoingRpc {
                    to: None,
                    wait: Wait::All,
                    within: remaining,
                    size: 0,
                    behaviour,
                };
                let inner = self.issue_rpc(incarnation, None, &call, Some(op));
                if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut())
                {
                    process.nested.insert(inner, incoming);
                }
            }
        }
    }

    /// Records the result of an RPC. If it was nested, responds to the outer RPC.
    pub(super) fn rpc_ended(&mut self, incarnation: Incarnation, op: OpId, result: OpResult) {
        let result = result.output::<Call>();
        let complete =
            result.as_ref().is_ok_and(|o| o.responses.iter().all(|r| has_taken_effect(&r.status)));
        self.record(Some(incarnation), EventKind::RpcEnded(op, result));
        let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else {
            return;
        };
        process.calls.remove(&op);
        if let Some(nested) = process.nested.remove(&op) {
            let response_kind = if complete { ResponseKind::Value } else { ResponseKind::Error };
            self.respond_to_rpc(incarnation, nested, response_kind);
        }
    }

    pub(super) fn respond_to_rpc(
        &mut self,
        incarnation: Incarnation,
        incoming: IncomingRpc,
        response_kind: ResponseKind,
    ) {
        let responder = self.history.id(incarnation);
        let IncomingRpc { request, caller_op, caller } = incoming;
        let answer = match response_kind {
            ResponseKind::Value => CallAnswer::Done(value(caller_op, responder)),
            ResponseKind::Error => {
                CallAnswer::Failed(Failure::Error { class: None, message: "asked for".into() })
            }
            ResponseKind::NoSuchMethod => CallAnswer::NoSuchMethod,
        };
        let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else {
            return;
        };
        process.commands.push_back(Respond { request, answer }.detached());
        self.record(Some(incarnation), EventKind::RpcResponded(caller_op, caller, response_kind));
        let delay = self.settings.turn_delay;
        self.wake(incarnation, delay);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_arguments_round_trip() {
        let after = RpcBehaviour::After(Duration::from_millis(7));
        let all = [
            RpcBehaviour::Respond,
            after,
            RpcBehaviour::Fail,
            RpcBehaviour::Unknown,
            RpcBehaviour::Hang,
        ];
        for behaviour in all.into_iter().chain([RpcBehaviour::Nest(3)]) {
            for size in [0, 100] {
                let args = behaviour.write(rpc_op(5), size);
                assert_eq!(args.len(), size.max(MIN_ARGS_LEN));
                assert_eq!(RpcBehaviour::read(&args), Some((rpc_op(5), behaviour)));
            }
        }
        assert_eq!(RpcBehaviour::read(&[0; MIN_ARGS_LEN - 1]), None);
    }
}
