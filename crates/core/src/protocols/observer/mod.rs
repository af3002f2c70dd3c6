//! Reads the views and election leaders of a cluster without joining it
//! (docs/internals/operations.md).
//!
//! An *observer* is a process whose stack has only a transport, discovery and the [`Observer`]
//! layer. Its UUID [marks it](crate::types::capabilities::is_observer), so that members never take
//! it for a joiner. A round ([`round`]) serves one [`Observe`] request: discovery finds the
//! members, and they are asked for their views and for the leader. A JGroups member responds
//! through MERGE3, and an rgroups member through its [`Responder`].

mod messages;
mod responder;
mod round;
#[cfg(test)]
mod tests;

pub(crate) use responder::Responder;
pub use responder::{
    LeaderRequested, MAX_REPORT, REPORTS, ReportRequested, SendLeader, SendReport,
};

use self::messages::Response;
use self::round::Round;
use crate::wire::ProtId;
use crate::{
    AppEvent, Batch, Command, Cx, Dir, DiscoveryEvent, DropReason, Event, Facility, Flow,
    Interests, MembershipEvent, Operation, Protocol, SendRefusal, ServiceId, ServiceRequest, Spec,
    TimerKey, Traffic, Uuid, VecMap, View,
};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use core::net::SocketAddr;
use core::time::Duration;

/// The service of the [`Observer`] layer.
pub const SERVICE: ServiceId = ServiceId("OBSERVER");

/// Repeats the requests of a round, or ends it.
const TICK: TimerKey = TimerKey(0);
/// How long a request without a timeout waits for the first view.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);

/// Requests the views of the cluster. The result is empty if no member responded within the
/// timeout. A new request withdraws the previous one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observe {
    /// The election whose leader is wanted as well.
    pub election: Option<String>,
    /// Whether every member is asked for its view, and every rgroups member for its report.
    pub reports: bool,
}

impl ServiceRequest for Observe {
    const SERVICE: ServiceId = SERVICE;
    type Output = Result<Vec<Observation>, SourceUnread>;
}

/// No lookup of the discovery source has succeeded, so no member could be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceUnread;

/// One view that a member has reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The view, without subgroups.
    pub view: View,
    /// The known logical names of its members, its creator and the leader.
    pub names: VecMap<Uuid, Arc<str>>,
    /// The leader and term of the requested election, if a replica in this view reported one.
    pub leader: Option<(Uuid, u64)>,
    /// The known physical addresses of its members.
    pub addresses: VecMap<Uuid, SocketAddr>,
    /// The members that responded with this view, each with its report if one arrived.
    pub respondents: VecMap<Uuid, Option<Bytes>>,
}

/// The top layer of an observer. See the module documentation.
#[derive(Debug, Default)]
pub struct Observer {
    round: Option<Round>,
    /// The number of the latest round.
    rounds: u32,
}

impl Observer {
    fn begin(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        let (Some(op), Some(request)) = (operation.op, operation.body.take::<Observe>()) else {
            return cx.reject(operation.op, operation.service);
        };
        self.abandon(SendRefusal::Withdrawn, cx);
        self.rounds = self.rounds.wrapping_add(1);
        let deadline = cx.now + operation.timeout.unwrap_or(DEFAULT_TIMEOUT);
        let round = Round::new(cx.app_token(op), self.rounds, request, deadline);
        self.round = round.tick(cx);
    }

    fn abandon(&mut self, why: SendRefusal, cx: &mut Cx<'_>) {
        if let Some(round) = self.round.take() {
            cx.disarm(TICK);
            cx.resolve(round.token, Err(why));
        }
    }
}

impl Protocol for Observer {
    fn spec(&self) -> Spec {
        Spec {
            id: Some(ProtId::MERGE3),
            interests: Interests { up: Traffic::Both, events: true, ..Interests::default() },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[Facility::Discovery],
            ..Spec::new(SERVICE.0)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.abandon(SendRefusal::Closed, cx);
    }

    /// Consumes all messages, including the group's multicasts.
    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| {
            if let Some(round) = &mut self.round
                && Response::is_in(m)
            {
                match Response::read(m) {
                    Some(response) => round.receive(src, response),
                    None => cx.drop_from_peer(DropReason::Malformed, Some(src)),
                }
            }
            false
        });
    }

    fn on_command(&mut self, cmd: Command, cx: &mut Cx<'_>) {
        match cmd {
            Command::Operation(operation) => self.begin(operation, cx),
            Command::Cancel(op) if self.round.as_ref().is_some_and(|r| r.token.op == Some(op)) => {
                self.abandon(SendRefusal::Withdrawn, cx);
            }
            _ => {}
        }
    }

    fn on_event(&mut self, _dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (ev, &mut self.round) {
            (Event::Discovery(DiscoveryEvent::Found { members, .. }), Some(round)) => {
                members.iter().for_each(|found| round.found(found, cx));
            }
            (Event::Membership(MembershipEvent::Disconnect), _) => {
                self.abandon(SendRefusal::Closed, cx);
                cx.notify_app(AppEvent::Disconnected { confirmed: true });
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, _key: TimerKey, cx: &mut Cx<'_>) {
        self.round = self.round.take().and_then(|round| round.tick(cx));
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(self.round.is_some(), TICK, "the observation");
    }
}
