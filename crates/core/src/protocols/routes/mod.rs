//! ROUTES: carries direct topics and RPC between rgroups members (docs/internals/routing.md).
//!
//! A *direct message* has the hint `DIRECT`. It is a multicast whose payload is the route frame of a topic,
//! or a unicast of an RPC. This layer turns it into reliable unicasts to the members that want it, and
//! replaces fragmentation and flow control for it. The receivers pass it up without a seqno.
//!
//! - `session` has the state that this member keeps for each peer.
//! - `interest` and `subscribing` tell the peers which topics this member wants. `borrowing`
//!   gets those of a silent peer from a third member.
//! - `publishing` admits messages by their `target` and the `windows`. The others are `waiting` on the
//!   `wait_list`, and `stalls` handles the windows that stay full. `congestion` sheds late requests.
//! - The `scheduler` lets the routes take turns, and releases frames up to the `queue_limit`.
//! - `plain_replies` does the same for the replies to members without this layer.
//! - `receiving` handles the frames of the peers, and `accounts` returns their credit.
//! - `room` copies the windows for the driver.
//! - `abandoning` finds the topics that an incomplete close leaves incomplete.
//! - `servers` reports the members that serve a method.
//! - `fan_out` finds the topics that should be broadcast.

mod abandoning;
mod accounts;
mod borrowing;
mod congestion;
mod fan_out;
mod interest;
mod plain_replies;
mod publishing;
mod queue_limit;
mod receiving;
mod room;
mod scheduler;
mod servers;
mod session;
mod stalls;
mod subscribing;
mod target;
#[cfg(test)]
mod tests;
mod wait_list;
mod waiting;
mod windows;

pub use abandoning::RoutesAbandoned;
pub use fan_out::CostlyFanOut;
pub use servers::Servers;
pub use windows::RESERVE_PER_ROUTE;

use crate::protocols::flow::{MfcConfig, SlowMember, UfcConfig};
use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::stack::query::Outstanding;
use crate::types::attributes::ByteSize;
use crate::types::capabilities::{excludes_slow_members, has_direct_routes};
use crate::types::signature::fnv1a;
use crate::wire::route::{Route, RouteFrame};
use crate::wire::session::{RouteHash, SessionId};
use crate::wire::{Address, Hints, ProtId};
use crate::{
    AckEvent, AppEvent, Batch, Consumed, Cx, Dir, Event, Facility, Flow, FlowEvent, Group,
    Interests, MembershipEvent, Message, MessageRun, Notice, PeerChange, Pool, Protocol, Query,
    Replied, RouteEvent, RunFlow, ServiceId, Spec, TimerKey, Traffic, Uuid, VecMap, ViewChange,
};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;
use fan_out::FanOutMonitor;
use interest::OwnInterest;
use plain_replies::PlainReplies;
use publishing::OpenChunk;
use servers::WatchedMethods;
use session::Session;
use subscribing::PendingSubscribe;
use target::Target;
use waiting::WaitingMessages;

/// The service of the [`Routes`] layer, which only sends notices.
pub const SERVICE: ServiceId = ServiceId("ROUTES");

crate::attributes! {
    /// Settings of ROUTES, which carries direct routes.
    pub struct RoutesConfig for "ROUTES" {
        /// The credit that all routes to one member share, in bytes. A reserve of the same size gives
        /// each route a little more. Default 2 MB.
        max_credits: ByteSize = ByteSize(2_000_000),
        /// The time for which a member may block a topic without progress before it is excluded, in
        /// milliseconds. Default unset, which waits.
        topic_exclusion_timeout: Option<Duration> = None,
        /// Like `topic_exclusion_timeout`, for RPC requests.
        call_exclusion_timeout: Option<Duration> = None,
    }
}

impl RoutesConfig {
    /// Returns the settings that follow from those of flow control.
    pub(crate) fn of(mfc: Option<&MfcConfig>, ufc: Option<&UfcConfig>) -> Self {
        let credits = mfc.map(|c| c.max_credits).or(ufc.map(|c| c.max_credits));
        let excluding_mfc = mfc.filter(|c| c.slow_member == SlowMember::Exclude);
        let excluding_ufc = ufc.filter(|c| c.slow_member == SlowMember::Exclude);
        Self {
            max_credits: credits.unwrap_or(Self::default().max_credits),
            topic_exclusion_timeout: excluding_mfc.map(MfcConfig::effective_slow_timeout),
            call_exclusion_timeout: excluding_ufc.map(UfcConfig::effective_slow_timeout),
        }
    }

    fn exclusion_timeout(&self, is_call: bool) -> Option<Duration> {
        if is_call { self.call_exclusion_timeout } else { self.topic_exclusion_timeout }
    }
}

/// The body of a [`Notice`]: the unsent replies of a method to one caller have exceeded their budget, or
/// have fallen to half of it. The application should start no such request meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyBacklog {
    /// The receiver of the replies.
    pub caller: Uuid,
    /// The [hash](hash_of) of the method's route.
    pub method: RouteHash,
    /// Whether the budget is exceeded.
    pub is_full: bool,
}

impl ReplyBacklog {
    fn notify(self, cx: &mut Cx<'_>) {
        cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, self)));
    }
}

/// The route that all requests to a member share if it [serves them in order](crate::types::capabilities::SERVES_IN_ORDER).
pub const IN_ORDER: RouteHash = 2;

/// The body of a [`Notice`]: this member may lack direct messages that `from` has published so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessagesMissed {
    /// The publisher.
    pub from: Uuid,
    /// The route, or `None` for all.
    pub route: Option<Route>,
    /// Whether the cause is a separation, which has just ended.
    pub is_reunion: bool,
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
/// Timer for the [pings](Session::ping_if_overdue), the [stalls] and the [borrowing] of tables.
const CHECK: TimerKey = TimerKey(2);
/// Timer for the next change of this member's interest.
const ANNOUNCE: TimerKey = TimerKey(3);
/// Timer for the deadline of the oldest subscribe.
const SUBSCRIBE: TimerKey = TimerKey(4);
/// Timer for the [`PlainReplies`] that wait. No report or event tells that the transport's queue has shrunk.
const RELEASE: TimerKey = TimerKey(5);

/// The delay of a report that no sender waits for. A shorter one would add a packet to each rare message.
const REPORT_DELAY: Duration = Duration::from_millis(500);
/// The delay of a report to a peer that has a full window.
const BLOCKED_REPORT_DELAY: Duration = Duration::from_millis(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RELEASE_INTERVAL: Duration = Duration::from_millis(4);

/// Returns the hash of the route with this [key](Route::key).
#[must_use]
pub fn hash_of(key: &[u8]) -> RouteHash {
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
    local: Uuid,
    /// One session with each member that has this layer, including this member.
    sessions: VecMap<Uuid, Session>,
    /// The replies to each member without this layer that has made a call.
    plain_replies: VecMap<Uuid, PlainReplies>,
    /// The peers whose first frame has overtaken the event of their view.
    early_peers: Vec<Uuid>,
    interest: OwnInterest,
    /// The subscribes that wait for confirmations, oldest first.
    subscribes: VecDeque<PendingSubscribe>,
    watched_methods: WatchedMethods,
    waiting: WaitingMessages,
    /// Whether a waiting message may fit now.
    may_admit: bool,
    /// Whether the interest of a peer has changed while messages waited. That can move them to another window,
    /// which the next periodic check finds out. Doing so at once would make each subscribe visit them all.
    has_stale_obstacles: bool,
    chunk: OpenChunk,
    fan_out: FanOutMonitor,
    /// The position of the last message of a topic.
    last_position: u64,
    /// Whether RSVP is above this layer.
    has_rsvp: bool,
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
    /// How often a blocked stream was examined.
    admission_checks: u64,
    resets: u64,
    borrowed_tables: u64,
    /// The chunks of replies, and the large replies, that were discarded at their deadline or cancellation.
    expired_replies: u64,
    shed_requests: u64,
    exclusions_requested: u64,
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
        let mut session = Session::new(id, self.config.max_credits.0, &mut self.interest, cx.now);
        session.has_lost_messages = is_reunited;
        session.may_lack_messages = is_reunited;
        if let Some(previous) = self.sessions.remove(&peer) {
            self.counters.resets += 1;
            let is_separated = is_reunited || id.view > previous.id.view;
            let reunited_in = is_separated.then_some(id.view);
            let has_lost_messages = previous.may_lack_topics_before(u64::MAX);
            cx.raise(Dir::Up, AckEvent::SessionReset { peer, reunited_in, has_lost_messages });
            session.succeed(previous);
            self.waiting.streams.wake_all();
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
                session.end(*peer, cx);
            }
            stays
        });
        self.plain_replies.retain(|caller, replies| {
            let stays = cx.is_member(*caller);
            if !stays {
                replies.end(*caller, cx);
            }
            stays
        });
        let id = SessionId { view: view.id.id, resets: 0 };
        for &peer in view.members.iter().filter(|peer| has_direct_routes(**peer)) {
            let change = view.peer(peer);
            let is_reunited = change == PeerChange::Reunited;
            let next = match self.sessions.get(&peer).map(|session| session.id) {
                // A joiner may have begun its session in a view that this member has skipped. A higher id
                // would end that session, and lose its messages. A lower one is replaced by it.
                None if change == PeerChange::Joined && view.skips_views => {
                    let first_skipped = view.previous.as_ref().map_or(id.view, |v| v.id.id + 1);
                    SessionId { view: first_skipped, resets: 0 }
                }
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
        self.watched_methods.note_peer_change();
        self.waiting.streams.wake_all();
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
        self.watched_methods.report(&self.sessions, cx);
        let frame_len = frame_len(cx);
        let mut needs_check = false;
        self.has_backlog = false;
        for (peer, session) in &mut self.sessions {
            let (frames, expired) = session.send(*peer, frame_len, cx);
            self.counters.frames_sent += frames;
            self.counters.expired_replies += expired;
            self.has_backlog |= !session.scheduler.is_empty();
            needs_check |= session.needs_check();
            if self.waiting.streams.wake_link(*peer, |route| session.takes_request(route)) {
                self.may_admit = true;
                cx.arm_if_idle(SEND, cx.now);
            }
        }
        if needs_check {
            cx.arm_if_idle(CHECK, cx.now + CHECK_INTERVAL);
        }
    }

    /// Sends the replies to callers without a session for which the transport has room.
    fn release_plain_replies(&mut self, cx: &mut Cx<'_>) {
        for (caller, replies) in self.plain_replies.iter_mut().filter(|(_, r)| !r.is_empty()) {
            replies.release(*caller, self.config.max_credits.0, cx);
            if !replies.is_empty() {
                cx.arm_if_idle(RELEASE, cx.now + RELEASE_INTERVAL);
            }
        }
    }

    /// Returns the accepted messages that have not arrived, and the members that lack them.
    fn unconfirmed(&self) -> Option<Outstanding> {
        let is_chunk_owed = self.chunk.description().is_some_and(|m| m.class.delays_leave());
        let mut count = self.waiting.accepted_bytes() + u64::from(is_chunk_owed);
        let mut by = Vec::new();
        for (peer, session) in &self.sessions {
            let bytes = session.owed_bytes();
            count += bytes;
            if bytes > 0 {
                by.push(*peer);
            }
        }
        for (caller, replies) in self.plain_replies.iter().filter(|(_, r)| !r.is_empty()) {
            count += replies.unsent_bytes();
            by.push(*caller);
        }
        for head in self.waiting.heads() {
            by.extend(self.blocking_windows(head).iter().map(|(peer, _)| *peer));
        }
        by.sort_unstable();
        by.dedup();
        (count > 0).then_some(Outstanding { count, by })
    }

    /// Returns whether all addressees that are not `skipped` have confirmed the messages of topics below
    /// `position`.
    fn has_arrived(&self, position: u64, skipped: &[Uuid]) -> bool {
        if self.chunk.description().is_some_and(|messages| messages.precedes(position)) {
            return false;
        }
        let mut awaited = self.sessions.iter().filter(|(peer, _)| !skipped.contains(peer));
        !awaited.any(|(_, session)| session.may_lack_topics_before(position))
    }

    /// Shows the peers that would exclude this member that its readers make progress.
    #[cold]
    fn report_progress(&mut self, cx: &mut Cx<'_>) {
        for (peer, session) in &mut self.sessions {
            if excludes_slow_members(*peer) && session.peer_blocked_on.is_some() {
                session.accounts.note_progress();
                schedule_report(session, cx);
            }
        }
    }
}

impl Protocol for Routes {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Both,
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

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.local = cx.local();
        self.has_rsvp = cx.ask_above(|reply| Query::SyncDefaults(reply)).is_some();
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        self.waiting.refuse_all(cx);
        self.refuse_subscribes(cx);
        self.close_chunk();
        self.sessions.clear();
        self.plain_replies.clear();
        self.early_peers.clear();
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if msg.hints.contains(Hints::DIRECT) {
            self.publish(core::mem::take(msg), cx);
            return Flow::Stop;
        }
        let Some(call) = msg.call.take() else { return Flow::Pass };
        let Some(caller) = msg.dest.as_ref().and_then(Address::uuid) else { return Flow::Pass };
        self.plain_replies.entry(caller).or_default().push(call.method, core::mem::take(msg));
        self.release_plain_replies(cx);
        Flow::Stop
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if !run.is_direct {
            return RunFlow::Pass;
        }
        if !run.payloads.iter().all(|payload| RouteFrame::has_magic(payload)) {
            return RunFlow::Split;
        }
        self.publish_run(run, cx);
        run.payloads.clear();
        RunFlow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        self.receive(batch, cx);
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        match (dir, ev) {
            (Dir::Up, Event::Membership(MembershipEvent::View(view))) => self.install(view, cx),
            (Dir::Up, Event::Membership(MembershipEvent::MessagesAbandoned(abandoned))) => {
                if let Some(session) = self.sessions.get_mut(&abandoned.member) {
                    session.abandoned = Some(abandoned.clone());
                }
                return Flow::Stop;
            }
            (Dir::Down, Event::Membership(MembershipEvent::MessagesAbandoned(_))) => self.give_up(),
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
            (Dir::Down, Event::Route(RouteEvent::WatchServers(method))) => {
                self.watched_methods.watch(method);
                self.watched_methods.report(&self.sessions, cx);
                return Flow::Stop;
            }
            (Dir::Down, Event::Route(RouteEvent::UnwatchServers(method))) => {
                self.watched_methods.unwatch(method);
                return Flow::Stop;
            }
            (Dir::Down, Event::Route(RouteEvent::CancelReply { caller, id })) => {
                if let Some(session) = self.sessions.get_mut(caller) {
                    session.scheduler.cancel_reply(*id);
                }
                return Flow::Stop;
            }
            (Dir::Down, Event::Ack(AckEvent::ConfirmDirect)) => {
                self.send(cx);
                for (peer, session) in &mut self.sessions {
                    session.request_report(*peer, cx);
                }
                return Flow::Stop;
            }
            (Dir::Down, Event::Flow(FlowEvent::ReadersProgressed)) => self.report_progress(cx),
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
                for session in self.sessions.values_mut() {
                    session.ping_if_overdue(cx.now);
                    self.counters.expired_replies += session.scheduler.expire_all(cx.now);
                }
                if core::mem::take(&mut self.has_stale_obstacles) {
                    self.waiting.streams.wake_all();
                    self.may_admit = true;
                    self.send(cx);
                }
                self.request_tables(cx);
                self.check_stalls(cx);
            }
            ANNOUNCE => self.announce(cx),
            RELEASE => self.release_plain_replies(cx),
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
            Query::DirectCapacity(route, dest, reply) => {
                reply.send(self.capacity(&Target::of_route(route.key(), *dest)))
            }
            Query::DirectRoom(reply) => reply.send(Box::new(self.copy_room())),
            Query::AbandonedTopics(reply) => reply.send(self.abandoned_topics()),
            Query::DirectBlockers(route, dest, reply) => {
                reply.send(self.blockers(Target::of_route(route.key(), *dest).stream()))
            }
            Query::Subscribers(route, reply) => {
                let topic = Target::of_route(route.key(), None);
                let wanting = self.sessions.iter().filter(|(_, s)| s.interest.has_declared(&topic));
                reply.send(wanting.map(|(peer, _)| *peer).collect())
            }
            Query::BlockedPublishers(reply) => {
                let mut blocked = Vec::new();
                for (peer, session) in &self.sessions {
                    let windows = session.peer_blocked_on.iter().flat_map(|(windows, _)| windows);
                    blocked.extend(windows.map(|window| (*peer, *window)));
                }
                reply.send(blocked)
            }
            Query::DirectPosition(serial, reply) => {
                let is_waiting = self.waiting.topics_accepted_before(*serial).next().is_some();
                reply.send((!is_waiting).then_some(self.last_position + 1))
            }
            Query::DirectArrived(position, skipped, reply) => {
                reply.send(self.has_arrived(*position, skipped))
            }
            Query::AwaitedConfirmations(route, reply) => {
                reply.send(self.awaited_confirmations(*route))
            }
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
        out("borrowed_tables", self.counters.borrowed_tables);
        out("published_messages", self.counters.published);
        out("unaddressed_messages", self.counters.unaddressed);
        out("delivered_messages", self.counters.delivered);
        out("frames_sent", self.counters.frames_sent);
        out("admission_checks", self.counters.admission_checks);
        out("blocked_routes", self.waiting.stream_count() as u64);
        let plain: u64 = self.plain_replies.values().map(PlainReplies::unsent_bytes).sum();
        out("unsent_reply_bytes", sum(|session| session.scheduler.reply_bytes()) + plain);
        out("expired_replies", self.counters.expired_replies);
        out("shed_requests", self.counters.shed_requests);
        out("exclusions_requested", self.counters.exclusions_requested);
        out("outstanding_bytes", sum(|session| session.windows.outstanding()));
        out("unconsumed_bytes", sum(|session| session.accounts.unconsumed()));
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.subscribes.is_empty(), SUBSCRIBE, "subscribes");
        check.timer(self.interest.next_change().is_some(), ANNOUNCE, "changes of the interest");
        check.timer(self.may_admit || !self.chunk.is_empty(), SEND, "admitted messages");
        let has_replies = self.plain_replies.values().any(|replies| !replies.is_empty());
        check.timer(has_replies, RELEASE, "replies to callers without a session");
        self.waiting.check_invariants(check);
        if !self.may_admit && !self.has_stale_obstacles {
            for head in self.waiting.heads() {
                check.require(self.must_wait(head), "a message waits only for a full window");
            }
        }
        for session in self.sessions.values() {
            session.check_invariants(check);
        }
        if check.is_at_rest() {
            check.only_members(self.sessions.keys(), "the sessions");
            check.only_members(self.plain_replies.keys(), "the callers without a session");
            check.empty(self.subscribes.len(), "subscribes");
        }
    }
}

/// Arms the timer that sends the report of `session`, if one is due.
fn schedule_report(session: &Session, cx: &mut Cx<'_>) {
    if session.is_report_urgent() {
        cx.arm_if_idle(SEND, cx.now);
    } else if session.has_report() {
        let delay =
            if session.peer_blocked_on.is_some() { BLOCKED_REPORT_DELAY } else { REPORT_DELAY };
        cx.arm_by(REPORT, cx.now + delay);
    }
}
