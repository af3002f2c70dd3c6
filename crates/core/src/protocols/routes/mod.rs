//! ROUTES: sends the messages of a *direct route* only to the members that want it
//! (docs/internals/routing.md).
//!
//! A direct message is a multicast with the hint `DIRECT`, whose payload is a route frame. This layer
//! turns it into reliable unicasts, and replaces fragmentation and flow control for it. The receivers
//! pass it up as a multicast without a seqno.
//!
//! - `session` has the state that this member keeps for each peer.
//! - `interest` and `subscribing` tell the peers which routes this member wants.
//! - `publishing` admits messages by the `windows`, and the `scheduler` lets their routes take turns.
//!   It releases frames up to the `queue_limit`.
//! - `receiving` handles the frames of the peers, and `accounts` returns their credit.

mod accounts;
mod interest;
mod publishing;
mod queue_limit;
mod receiving;
mod scheduler;
mod session;
mod subscribing;
#[cfg(test)]
mod tests;
mod windows;

pub use windows::RESERVE_PER_ROUTE;

use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::stack::query::Outstanding;
use crate::types::attributes::ByteSize;
use crate::types::capabilities::has_direct_routes;
use crate::types::signature::fnv1a;
use crate::wire::route::Route;
use crate::wire::session::{RouteHash, SessionId};
use crate::wire::{Hints, ProtId};
use crate::{
    AppEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, Group, Interests,
    MembershipEvent, Message, MessageRun, Notice, PeerChange, Pool, Protocol, Query, Replied,
    RouteEvent, RunFlow, ServiceId, Spec, TimerKey, Traffic, Uuid, VecMap, ViewChange,
};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;
use interest::OwnInterest;
use publishing::{OpenChunk, WaitingMessages};
use session::Session;
use subscribing::PendingSubscribe;

/// The service of the [`Routes`] layer, which only sends notices.
pub const SERVICE: ServiceId = ServiceId("ROUTES");

crate::attributes! {
    /// Settings of ROUTES, which carries direct routes.
    pub struct RoutesConfig for "ROUTES" {
        /// The credit that all routes to one member share, in bytes. A reserve of the same size gives
        /// each route a little more. Default 2 MB.
        max_credits: ByteSize = ByteSize(2_000_000),
    }
}

/// The body of a [`Notice`]: this member may lack direct messages that `from` has published so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessagesMissed {
    /// The publisher.
    pub from: Uuid,
    /// The route, or `None` for all.
    pub route: Option<Route>,
}

impl MessagesMissed {
    fn notify(self, cx: &mut Cx<'_>) {
        cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, self)));
    }
}

/// The largest payload of a frame, in bytes.
const MAX_FRAME_LEN: usize = 16_000;
/// The least payload that a frame may have, however small the fragments are.
const MIN_FRAME_LEN: usize = 256;
/// An upper bound on the size of a frame's header, in bytes.
const HEADER_LEN: usize = 64;

/// Timer for the work of this turn. The stack runs it after the turn's inputs, so frames are full.
const SEND: TimerKey = TimerKey(0);
/// Timer for the reports that no sender is likely to wait for.
const REPORT: TimerKey = TimerKey(1);
/// Timer for the [pings](Session::ping_if_overdue), and for the reports of blocked messages.
const CHECK: TimerKey = TimerKey(2);
/// Timer for the next change of this member's interest.
const ANNOUNCE: TimerKey = TimerKey(3);
/// Timer for the deadline of the oldest subscribe.
const SUBSCRIBE: TimerKey = TimerKey(4);

const REPORT_DELAY: Duration = Duration::from_millis(25);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the hash of the route with this [key](Route::key).
fn hash_of(key: &[u8]) -> RouteHash {
    fnv1a(key)
}

/// Returns the credit that a message of `len` bytes takes.
#[inline]
fn cost_of(len: usize) -> u64 {
    (len as u64).max(MIN_MESSAGE_COST)
}

/// Returns the largest payload that needs no fragmentation, in bytes.
fn frame_len(cx: &Cx<'_>) -> usize {
    let fragment = cx.ask_below(|reply| Query::FragmentSize(reply));
    let limit = fragment.map_or(MAX_FRAME_LEN, |size| (size as usize).saturating_sub(HEADER_LEN));
    limit.clamp(MIN_FRAME_LEN, MAX_FRAME_LEN)
}

/// The ROUTES layer. See the module documentation.
#[derive(Debug, Default)]
pub struct Routes {
    config: RoutesConfig,
    /// One session with each member that has this layer, including this member.
    sessions: VecMap<Uuid, Session>,
    /// The peers whose first frame has overtaken the event of their view.
    early_peers: Vec<Uuid>,
    interest: OwnInterest,
    /// The subscribes that wait for confirmations, oldest first.
    subscribes: VecDeque<PendingSubscribe>,
    waiting: WaitingMessages,
    /// Whether a waiting message may fit now.
    may_admit: bool,
    chunk: OpenChunk,
    /// Whether a session has frames that it could not release.
    has_backlog: bool,
    /// The id of the newest [account](accounts).
    last_account: u32,
    counters: Counters,
}

#[derive(Debug, Default)]
struct Counters {
    published: u64,
    /// The published messages that had no addressee.
    unaddressed: u64,
    delivered: u64,
    frames_sent: u64,
    resets: u64,
}

impl Routes {
    /// Creates the layer.
    #[must_use]
    pub fn new(config: RoutesConfig) -> Self {
        Self { config, ..Self::default() }
    }

    /// Starts the session `id` with `peer`, and ends any earlier one.
    #[cold]
    fn open_session(&mut self, peer: Uuid, id: SessionId, is_reunited: bool, cx: &mut Cx<'_>) {
        self.close_chunk();
        let mut session = Session::new(id, self.config.max_credits.0, &mut self.interest);
        session.has_lost_messages = is_reunited;
        session.may_lack_messages = is_reunited;
        if let Some(previous) = self.sessions.remove(&peer) {
            self.counters.resets += 1;
            session.succeed(previous);
        }
        self.sessions.insert(peer, session);
        self.may_admit = true;
        cx.arm_if_idle(SEND, cx.now);
    }

    #[cold]
    fn install(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        self.close_chunk();
        // A frame can overtake the event of its view, so a session may belong to a later view.
        self.sessions.retain(|peer, session| {
            let stays = view.contains(*peer) || session.id.view > view.id.id && cx.is_member(*peer);
            if !stays {
                session.report_late_subscribes(*peer, u64::MAX, cx);
                cx.watch_unsent(*peer, None);
            }
            stays
        });
        let id = SessionId { view: view.id.id, resets: 0 };
        for &peer in view.members.iter().filter(|peer| has_direct_routes(**peer)) {
            let change = view.peer(peer);
            let is_reunited = change == PeerChange::Reunited;
            let next = match self.sessions.get(&peer).map(|session| session.id) {
                None => id,
                Some(_) if change == PeerChange::Continuing || peer == cx.local() => continue,
                Some(current) if current < id => id,
                // The session has started without knowing of the separation.
                Some(current) if is_reunited && self.early_peers.contains(&peer) => current.next(),
                Some(_) => continue,
            };
            self.open_session(peer, next, is_reunited, cx);
        }
        self.early_peers.retain(|peer| !view.contains(*peer) && self.sessions.contains_key(peer));
        self.may_admit = true;
        cx.arm_if_idle(SEND, cx.now);
    }

    /// Does the work that this turn's inputs have made possible.
    fn send(&mut self, cx: &mut Cx<'_>) {
        if core::mem::take(&mut self.may_admit) {
            cx.inner.grants_received += 1;
            self.admit_waiting(cx);
        }
        self.close_chunk();
        self.complete_subscribes(cx);
        let frame_len = frame_len(cx);
        let mut awaits_report = false;
        self.has_backlog = false;
        for (peer, session) in &mut self.sessions {
            self.counters.frames_sent += session.send(*peer, frame_len, cx);
            self.has_backlog |= !session.scheduler.is_empty();
            awaits_report |= session.awaits_report();
        }
        if awaits_report {
            cx.arm_if_idle(CHECK, cx.now + CHECK_INTERVAL);
        }
    }

    /// Returns the accepted messages that have not arrived, and the members that lack them.
    fn unconfirmed(&self) -> Option<Outstanding> {
        let mut count = self.waiting.accepted_bytes() + self.chunk.len() as u64;
        let mut by = Vec::new();
        for (peer, session) in &self.sessions {
            let bytes = session.unconfirmed_message_bytes();
            count += bytes;
            if bytes > 0 || self.waiting.is_blocked_by(session) {
                by.push(*peer);
            }
        }
        (count > 0).then_some(Outstanding { count, by })
    }
}

impl Protocol for Routes {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Multicast,
                up_with: Some(ProtId::FORK),
                events: true,
                consumed: true,
                end_turn: true,
                ..Interests::default()
            },
            provides: &[Facility::Service(SERVICE)],
            needs_below: &[Facility::Membership, Facility::ReliableUnicast],
            ..Spec::new(SERVICE.0)
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.waiting.refuse_all(cx);
        self.refuse_subscribes(cx);
        self.close_chunk();
        self.sessions.clear();
        self.early_peers.clear();
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if !msg.hints.contains(Hints::DIRECT) {
            return Flow::Pass;
        }
        self.publish(core::mem::take(msg), cx);
        Flow::Stop
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if run.is_direct {
            self.publish_run(&core::mem::take(&mut run.payloads), cx);
        }
        RunFlow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        self.receive(batch, cx);
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => self.install(view, cx),
            (Dir::Down, Event::Membership(MembershipEvent::Disconnect)) => {
                self.waiting.refuse_all(cx);
                self.refuse_subscribes(cx);
                // The publishers need not wait for the view that removes this member.
                self.sessions.values_mut().for_each(Session::expedite_report);
                self.send(cx);
            }
            (Dir::Down, Event::Route(RouteEvent::Subscribe(route))) => {
                self.subscribe(route, cx);
                return Flow::Stop;
            }
            (Dir::Down, Event::Route(RouteEvent::Unsubscribe(route))) => {
                self.unsubscribe(route, cx);
                return Flow::Stop;
            }
            (Dir::Down, Event::Route(RouteEvent::AwaitInterest { route, op })) => {
                self.await_interest(route.as_ref(), *op, cx);
                return Flow::Stop;
            }
            (Dir::Down, Event::Flow(FlowEvent::Withdraw { op, cause }))
                if self.withdraw(*op, *cause, cx) || self.withdraw_subscribe(*op, *cause, cx) =>
            {
                return Flow::Stop;
            }
            _ => {}
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            REPORT => self.sessions.values_mut().for_each(Session::expedite_report),
            CHECK => {
                self.sessions.values_mut().for_each(|session| session.ping_if_overdue(cx.now));
                self.report_blocked(cx);
            }
            ANNOUNCE => self.announce(cx),
            SUBSCRIBE => self.stop_waiting_for_silent_peers(cx),
            _ => {}
        }
        self.send(cx);
    }

    fn on_consumed(&mut self, consumed: &Consumed, cx: &mut Cx<'_>) {
        if consumed.pool == Pool::Direct
            && let Some(session) = self.sessions.get_mut(&consumed.from)
        {
            session.accounts.consume(consumed.epoch, consumed.bytes);
            schedule_report(session, cx);
        }
    }

    fn end_turn(&mut self, cx: &mut Cx<'_>) {
        // No event tells that the transport's queues have shrunk.
        if self.has_backlog {
            self.send(cx);
        }
    }

    fn answer(&self, query: &Query<'_>, _group: &Group) -> Option<Replied> {
        match query {
            Query::DirectCapacity(route, reply) => reply.send(self.capacity(hash_of(route.key()))),
            Query::DirectBacklog(reply) => reply.send(self.waiting.accepted_bytes()),
            Query::UnconfirmedDirect(reply) => reply.send(self.unconfirmed()?),
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let sum = |gauge: fn(&Session) -> u64| self.sessions.values().map(gauge).sum::<u64>();
        out("sessions", self.sessions.len() as u64);
        out("session_resets", self.counters.resets);
        out("own_entries", self.interest.len() as u64);
        out("peer_entries", sum(|session| session.interest.len() as u64));
        out("published_messages", self.counters.published);
        out("unaddressed_messages", self.counters.unaddressed);
        out("delivered_messages", self.counters.delivered);
        out("frames_sent", self.counters.frames_sent);
        out("blocked_routes", self.waiting.route_count() as u64);
        out("outstanding_bytes", sum(|session| session.windows.outstanding()));
        out("unconsumed_bytes", sum(|session| session.accounts.unconsumed()));
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.subscribes.is_empty(), SUBSCRIBE, "subscribes");
        check.timer(self.interest.next_change().is_some(), ANNOUNCE, "changes of the interest");
        check.timer(self.may_admit || self.chunk.len() > 0, SEND, "admitted messages");
        self.waiting.check_invariants(check);
        if !self.may_admit {
            for (route, cost) in self.waiting.heads() {
                let is_blocked = self.sessions.values().any(|session| session.blocks(route, cost));
                check.require(is_blocked, "a message waits only for a full window");
            }
        }
        for session in self.sessions.values() {
            session.check_invariants(check);
        }
        if check.is_at_rest() {
            check.only_members(self.sessions.keys(), "the sessions");
            check.empty(self.subscribes.len(), "subscribes");
        }
    }
}

/// Arms the timer that sends the report of `session`, if one is due.
fn schedule_report(session: &Session, cx: &mut Cx<'_>) {
    if session.is_report_urgent() {
        cx.arm_if_idle(SEND, cx.now);
    } else if session.has_report() {
        cx.arm_if_idle(REPORT, cx.now + REPORT_DELAY);
    }
}
