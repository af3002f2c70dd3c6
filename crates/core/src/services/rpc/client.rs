//! The caller's side of RPC, which tracks the targets and responses of each pending RPC.
//!
//! The targets come from the view in which the RPC starts. A target that leaves is resolved by the
//! first view without it, and members that join later are never awaited. An RPC ends when all
//! targets are resolved, when its [`Wait`] mode is satisfied, at its deadline, or when the channel
//! closes. Later responses are dropped and counted.
//!
//! Each request message has its own [send token](crate::SendToken), separate from the one that
//! reports the RPC's result. The message can be withdrawn until flow control has admitted it.

use super::control::Control;
use super::forms::{PayloadFormat, Timing};
use super::last_ids::LastIds;
use super::{
    Call, CallAnswer, CallOutcome, Draining, Failure, Filter, Invocation, MAX_CALLS,
    MemberResponse, SERVICE, Status, Unreachable, Wait, forms,
};
use crate::types::capabilities;
use crate::types::deadline::Deadline;
use crate::types::message::{CallRole, DirectCall};
use crate::types::small_map::SmallMap;
use crate::wire::header::{CorrelatorHeader, CorrelatorKind};
use crate::wire::session::RouteHash;
use crate::wire::{Address, Body, Flags, Header, Hints, ProtId};
use crate::{
    AppEvent, Cx, Dir, FlowEvent, Message, Mutant, Notice, OpId, SendRefusal, SendToken, TimerKey,
    Uuid, ViewChange, ViewId, Withdrawal, wire,
};
use alloc::vec::Vec;
use core::time::Duration;

/// A list of members, stored inline because most RPCs have few targets.
type Members = smallvec::SmallVec<Uuid, 4>;

/// The pending RPCs of this member.
#[derive(Debug, Default)]
pub(crate) struct RpcClient {
    last_id: i64,
    pending: SmallMap<i64, Pending>,
    by_op: SmallMap<OpId, i64>,
    /// Requests that flow control has not admitted yet, with the RPC id and the unicast
    /// destination.
    unadmitted: SmallMap<u64, (i64, Option<Uuid>)>,
    last_key: u64,
    /// The members that have announced their drain.
    draining: Vec<Uuid>,
    counters: Counters,
}

/// Statistics of RPCs and responses.
#[derive(Debug, Default)]
struct Counters {
    begun: u64,
    timed_out: u64,
    withdrawn: u64,
    answers: u64,
    /// Responses that arrived after their RPC or target was resolved.
    late: u64,
    /// Responses with an unassigned id, or from a member that is not a target.
    foreign: u64,
    unreadable: u64,
}

/// An RPC in progress.
#[derive(Debug)]
struct Pending {
    token: SendToken,
    op: OpId,
    wait: Wait,
    filter: Option<Filter>,
    /// Whether a draining target is resolved without its response.
    heeds_drain: bool,
    /// The wire format of the request and its responses.
    payload_format: PayloadFormat,
    targets: Vec<Target>,
    /// The view from which the targets were taken.
    view: Option<ViewId>,
    /// The number of requests that flow control has neither admitted nor refused.
    unadmitted: usize,
    /// The hash of the method's route, if the requests are direct messages.
    direct_route: Option<RouteHash>,
}

#[derive(Debug)]
struct Target {
    member: Uuid,
    state: State,
}

/// The progress of an RPC at one target.
#[derive(Debug)]
enum State {
    /// The request waits for flow control.
    Waiting,
    /// The request was sent.
    Sent,
    /// The target is resolved, with this result.
    Resolved(Status),
}

impl Target {
    fn is_unresolved(&self) -> bool {
        !matches!(self.state, State::Resolved(_))
    }
}

impl RpcClient {
    /// Returns whether another RPC can be started.
    pub(crate) fn has_capacity(&self) -> bool {
        self.pending.len() < MAX_CALLS
    }

    /// Starts an RPC that will resolve `token`, and returns its request messages, which carry their
    /// own tokens. An RPC without a reachable target ends immediately.
    pub(crate) fn begin(
        &mut self,
        op: OpId,
        token: SendToken,
        timeout: Duration,
        call: Call,
        cx: &mut Cx<'_>,
    ) -> Vec<Message> {
        self.counters.begun += 1;
        self.last_id += 1;
        let id = self.last_id;
        let (payload_format, targets) = targets(&call, cx);
        let open: Members =
            targets.iter().filter(|t| t.is_unresolved()).map(|t| t.member).collect();
        let target_count = targets.len();
        let wait = call.wait;
        let (filter, view) = (call.filter.clone(), cx.group().view.as_ref().map(|v| v.id));
        // An announcement says nothing about one-way calls, which have no id.
        let heeds_drain = call.is_refused_in_drain && wait != Wait::None;
        let mut pending = Pending {
            token,
            op,
            wait,
            filter,
            heeds_drain,
            payload_format,
            targets,
            view,
            unadmitted: 0,
            direct_route: None,
        };
        for member in &self.draining {
            pending.refuse_for_drain(*member);
        }
        self.pending.insert(id, pending);
        self.by_op.insert(op, id);
        let began = call.began.unwrap_or(cx.now);
        let timeout = timeout.saturating_add(cx.now.since(began));
        let timing =
            Timing { began, timeout, may_end_early: wait != Wait::All, queueing: call.queueing };
        let body = forms::write_request(&call.invocation, &call.headers, payload_format, timing);
        let mut requests =
            self.requests(id, &call, (payload_format, body), &open, target_count, cx);
        if wait != Wait::None {
            for direct in requests.iter_mut().filter_map(|request| request.call.as_mut()) {
                direct.deadline = Some(Deadline { at: began + timeout, timeout });
            }
        }
        self.end_if_done(id, cx);
        requests
    }

    /// Builds the requests: one multicast if the targets are all members or all other members, and
    /// otherwise one unicast per target. Administrative members do not count, because they ignore
    /// multicast requests.
    ///
    /// A smaller subset is never addressed by a multicast with an exclusion list. A multicast also
    /// reaches members that join or merge while it is in flight. The list cannot name them, so they
    /// would execute the request.
    fn requests(
        &mut self,
        id: i64,
        call: &Call,
        (payload_format, body): (PayloadFormat, Body),
        open: &[Uuid],
        target_count: usize,
        cx: &mut Cx<'_>,
    ) -> Vec<Message> {
        let members = cx.group().members();
        // The rgroups format is multicast only if the view has no JGroups member.
        let common = payload_format != PayloadFormat::Rgroups
            || members.iter().all(|m| capabilities::is_rgroups(*m));
        let local = cx.local();
        let skipped = || application_members(members).filter(|m| !open.contains(m));
        let all = skipped().all(|m| m == local)
            && target_count == open.len()
            && !open.iter().any(|m| capabilities::is_administrative(*m));
        let all = all || cx.mutant(Mutant::SubsetIsMulticast) && 2 * open.len() > members.len();
        if common && open.len() > 1 && all && !call.only_unicasts {
            let excluded: Vec<Address> = skipped().map(Address::from).collect();
            let mut request = wire::Message::multicast(body);
            if !open.contains(&cx.local()) {
                request.hints |= Hints::DONT_LOOPBACK;
            }
            let excluded = Some(excluded).filter(|e| !e.is_empty());
            return [self.request(id, call, request, None, excluded, cx)].into();
        }
        // A multicast also goes to draining targets, because it must keep its order with other multicasts.
        let targets = self.pending.get(&id).into_iter().flat_map(|pending| &pending.targets);
        let open: Members = targets.filter(|t| t.is_unresolved()).map(|t| t.member).collect();
        let is_direct = payload_format == PayloadFormat::Rgroups
            && open.iter().all(|to| super::is_direct(local, *to, call.flags));
        let direct_route = is_direct.then(|| call.invocation.route_hash());
        if let Some(pending) = self.pending.get_mut(&id) {
            pending.direct_route = direct_route;
        }
        let role = if call.wait == Wait::None { CallRole::OneWay } else { CallRole::Request };
        let one = |(to, body): (&Uuid, Body)| {
            let unicast = wire::Message::unicast(*to, body);
            let mut request = self.request(id, call, unicast, Some(*to), None, cx);
            if let Some(method) = direct_route {
                super::make_direct(&mut request, DirectCall { method, role, deadline: None });
            }
            request
        };
        open.iter().zip(core::iter::repeat_n(body, open.len())).map(one).collect()
    }

    fn request(
        &mut self,
        id: i64,
        call: &Call,
        mut message: wire::Message,
        to: Option<Uuid>,
        excluded: Option<Vec<Address>>,
        cx: &mut Cx<'_>,
    ) -> Message {
        // JGroups responds to every request with a non-zero id, so use 0 if no response is wanted.
        let request = if call.wait == Wait::None { 0 } else { id };
        let header = correlator(CorrelatorKind::Request, request, excluded);
        message.headers.put(ProtId::REQUEST_CORRELATOR, header);
        message.flags |= call.flags - Flags::RSVP - Flags::RSVP_NB - Flags::SERIALIZED;
        if message.has(Flags::NO_RELIABILITY) {
            // An unreliable request bypasses flow control, because its credit would never be
            // returned if it were lost.
            message.flags |= Flags::NO_FC;
        }
        if matches!(message.body, Body::Object(_)) {
            message.flags |= Flags::SERIALIZED;
        }
        self.last_key += 1;
        let key = self.last_key;
        self.unadmitted.insert(key, (id, to));
        let op = self.pending.get_mut(&id).map(|pending| {
            pending.unadmitted += 1;
            pending.op
        });
        if call.wait != Wait::None {
            message.hints |= Hints::AWAITED;
        }
        let mut message = Message::from(message);
        message.token = Some(cx.own_token_for(key, op));
        message
    }

    /// Handles the result of sending a request: admitted by flow control, or refused.
    pub(crate) fn sent(&mut self, key: u64, how: Result<(), SendRefusal>, cx: &mut Cx<'_>) {
        let Some((id, to)) = self.unadmitted.remove(&key) else { return };
        let Some(pending) = self.pending.get_mut(&id) else { return };
        pending.unadmitted -= 1;
        let concerned = |t: &&mut Target| t.is_unresolved() && to.is_none_or(|m| m == t.member);
        let refused = match how {
            Ok(()) => {
                let called = |t: &mut Target| t.state = State::Sent;
                pending.targets.iter_mut().filter(concerned).for_each(called);
                return self.end_if_done(id, cx);
            }
            Err(why) => why,
        };
        let none_sent = !pending.targets.iter().any(|t| matches!(t.state, State::Sent));
        let affects_all = matches!(refused, SendRefusal::Closed | SendRefusal::TooLarge { .. });
        if none_sent && affects_all {
            if let Some(pending) = self.remove(id, cx) {
                cx.resolve(pending.token, Err(refused));
            }
            return;
        }
        let is_direct = pending.direct_route.is_some();
        for t in pending.targets.iter_mut().filter(concerned) {
            t.state = State::Resolved(match &refused {
                SendRefusal::NotMember(_) => Status::Left,
                // ROUTES has shed it.
                SendRefusal::WouldBlock { .. } if is_direct => Status::Failed(Failure::Overloaded),
                _ => Status::TimedOut { sent: false },
            });
        }
        self.end_if_done(id, cx);
    }

    /// Decodes and handles a response message from `from`.
    pub(crate) fn on_response_message(
        &mut self,
        from: Uuid,
        header: &CorrelatorHeader,
        body: &Body,
        cx: &mut Cx<'_>,
    ) {
        let Some(pending) = self.pending.get(&header.request) else {
            // A response to an id that was never assigned is foreign, not late.
            let known = (1..=self.last_id).contains(&header.request);
            let counter = if known { &mut self.counters.late } else { &mut self.counters.foreign };
            *counter += 1;
            return;
        };
        match forms::read_response(pending.payload_format, header.kind, body) {
            Some(answer) => self.answered(from, header.request, answer, cx),
            None => self.counters.unreadable += 1,
        }
    }

    /// Records the response of `from` to the RPC `id`.
    pub(crate) fn answered(&mut self, from: Uuid, id: i64, answer: CallAnswer, cx: &mut Cx<'_>) {
        let Some(pending) = self.pending.get_mut(&id) else {
            self.counters.late += 1;
            return;
        };
        let Some(target) = pending.targets.iter_mut().find(|t| t.member == from) else {
            self.counters.foreign += 1;
            return;
        };
        if !target.is_unresolved() {
            self.counters.late += 1;
            return;
        }
        self.counters.answers += 1;
        target.state = State::Resolved(match answer {
            CallAnswer::Done(reply)
                if pending.filter.as_ref().is_some_and(|f| !f.0(from, &reply)) =>
            {
                Status::Rejected
            }
            CallAnswer::Done(reply) => Status::Answered(reply),
            CallAnswer::Failed(failure) => Status::Failed(failure),
            CallAnswer::NoSuchMethod => Status::NoSuchMethod,
        });
        self.end_if_done(id, cx);
    }

    /// Installs a view. Resolves the targets that have left, including those that returned in a
    /// merge, because they will not respond.
    #[cold]
    pub(crate) fn install(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        let merged = cx.mutant(Mutant::MergedTargetsAwaited);
        let survives = |m: Uuid| view.keeps(m) || (merged && view.contains(m));
        if self.draining.iter().any(|member| !cx.is_member(*member)) {
            self.draining.retain(|member| cx.is_member(*member));
            self.report_draining(cx);
        }
        let ids: Vec<i64> = self.pending.keys().copied().collect();
        for id in ids {
            // A view that was held during a state transfer may be older than the view in which the
            // RPC started. Skip such RPCs: a target that is absent from the older view has not
            // left.
            let is_newer = |p: &&mut Pending| p.view.is_none_or(|v| v.id < view.id.id);
            let Some(pending) = self.pending.get_mut(&id).filter(is_newer) else { continue };
            for t in pending.targets.iter_mut().filter(|t| t.is_unresolved() && !survives(t.member))
            {
                t.state = State::Resolved(Status::Left);
            }
            self.end_if_done(id, cx);
        }
    }

    /// Records that `member` executes no RPC beyond `last_ids`, and resolves those.
    #[cold]
    pub(super) fn on_draining(&mut self, member: Uuid, last_ids: &LastIds, cx: &mut Cx<'_>) {
        if cx.is_member(member) && !self.draining.contains(&member) {
            self.draining.push(member);
            self.report_draining(cx);
        }
        let later = self.pending.iter().filter(|(id, p)| !last_ids.covers(**id, p.direct_route));
        let ids: Vec<i64> = later.map(|(id, _)| *id).collect();
        for id in ids {
            if let Some(pending) = self.pending.get_mut(&id) {
                pending.refuse_for_drain(member);
            }
            self.end_if_done(id, cx);
        }
    }

    fn report_draining(&self, cx: &mut Cx<'_>) {
        let draining = Draining { members: self.draining.clone() };
        cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, draining)));
    }

    /// Ends an RPC at its deadline. Returns whether some of its requests are still queued and must
    /// be withdrawn.
    pub(crate) fn expire(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        let Some(id) = self.by_op.get(&op).copied() else { return false };
        let Some(pending) = self.pending.get_mut(&id) else { return false };
        self.counters.timed_out += 1;
        for t in &mut pending.targets {
            let sent = match t.state {
                State::Waiting => false,
                State::Sent => true,
                State::Resolved(_) => continue,
            };
            t.state = State::Resolved(Status::TimedOut { sent });
        }
        let waits = pending.unadmitted > 0;
        self.end(id, cx);
        waits
    }

    /// Cancels an RPC. Returns whether some of its requests are still queued and must be withdrawn.
    pub(crate) fn withdraw(&mut self, op: OpId, cx: &mut Cx<'_>) -> bool {
        let Some(id) = self.by_op.get(&op).copied() else { return false };
        let Some(pending) = self.remove(id, cx) else { return false };
        if pending.payload_format == PayloadFormat::Rgroups && pending.wait != Wait::None {
            for target in pending.targets.iter().filter(|t| matches!(t.state, State::Sent)) {
                if !cx.is_member(target.member) {
                    continue;
                }
                let mut cancellation = Message::from(Control::Cancel { id }.message(target.member));
                // It must not overtake its request.
                if let Some(method) = pending.direct_route {
                    let role = CallRole::Cancellation;
                    super::make_direct(
                        &mut cancellation,
                        DirectCall { method, role, deadline: None },
                    );
                }
                cx.send_down(cancellation);
            }
        }
        self.counters.withdrawn += 1;
        cx.resolve(pending.token, Err(SendRefusal::Withdrawn));
        pending.unadmitted > 0
    }

    /// Fails all pending RPCs because the channel is closed.
    #[cold]
    pub(crate) fn close(&mut self, cx: &mut Cx<'_>) {
        self.by_op = SmallMap::default();
        for pending in core::mem::take(&mut self.pending).into_values() {
            let op = pending.op;
            cx.disarm(TimerKey(op.0));
            cx.resolve(pending.token, Err(SendRefusal::Closed));
            if pending.unadmitted > 0 {
                cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause: Withdrawal::Closed });
            }
        }
    }

    fn end_if_done(&mut self, id: i64, cx: &mut Cx<'_>) {
        let done = self.pending.get(&id).is_some_and(Pending::is_done);
        let done = done
            || cx.mutant(Mutant::ErrorCountsAsValue)
                && self.pending.get(&id).is_some_and(Pending::has_first_error);
        if done {
            self.end(id, cx);
        }
    }

    fn end(&mut self, id: i64, cx: &mut Cx<'_>) {
        let Some(pending) = self.remove(id, cx) else { return };
        let response = |t: Target| MemberResponse {
            member: t.member,
            status: match t.state {
                State::Resolved(status) => status,
                State::Waiting | State::Sent => Status::NotAwaited,
            },
        };
        let responses = pending.targets.into_iter().map(response).collect();
        cx.complete::<Call>(pending.token, CallOutcome { responses });
    }

    fn remove(&mut self, id: i64, cx: &mut Cx<'_>) -> Option<Pending> {
        let pending = self.pending.remove(&id)?;
        self.by_op.remove(&pending.op);
        cx.disarm(TimerKey(pending.op.0));
        Some(pending)
    }

    pub(crate) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let c = &self.counters;
        out("calls", c.begun);
        out("calls_pending", self.pending.len() as u64);
        out("calls_timed_out", c.timed_out);
        out("calls_withdrawn", c.withdrawn);
        out("answers", c.answers);
        out("answers_late", c.late);
        out("answers_foreign", c.foreign);
        out("answers_unreadable", c.unreadable);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.total(self.by_op.len(), self.pending.len(), "pending RPCs");
        for (id, pending) in self.pending.iter() {
            check.require(
                self.by_op.get(&pending.op) == Some(id),
                "an RPC is indexed by its operation",
            );
            check.timer(true, TimerKey(pending.op.0), "the deadline of an RPC");
        }
        if check.is_at_rest() {
            check.empty(self.pending.len(), "pending RPCs");
            check.empty(self.unadmitted.len(), "unadmitted requests");
        }
    }
}

impl Pending {
    fn refuse_for_drain(&mut self, member: Uuid) {
        if !self.heeds_drain {
            return;
        }
        for target in self.targets.iter_mut().filter(|t| t.member == member && t.is_unresolved()) {
            target.state = State::Resolved(Status::Failed(Failure::ShuttingDown));
        }
    }

    /// Returns whether the wait mode is satisfied or all targets are resolved.
    fn is_done(&self) -> bool {
        let open = self.targets.iter().any(Target::is_unresolved);
        let value = |t: &&Target| matches!(t.state, State::Resolved(Status::Answered(_)));
        let values = || self.targets.iter().filter(value).count();
        !open
            || match self.wait {
                Wait::None => self.unadmitted == 0,
                Wait::First => values() > 0,
                Wait::Majority => 2 * values() > self.targets.len(),
                Wait::All => false,
            }
    }

    fn has_first_error(&self) -> bool {
        let error = |t: &Target| matches!(t.state, State::Resolved(Status::Failed(_)));
        self.wait == Wait::First && self.targets.iter().any(error)
    }
}

/// Builds the header of a request or response. The members in `excluded` ignore the message.
pub(crate) fn correlator(
    kind: CorrelatorKind,
    request: i64,
    excluded: Option<Vec<Address>>,
) -> Header {
    let correlator = ProtId::REQUEST_CORRELATOR.0;
    Header::Correlator(CorrelatorHeader { kind, request, correlator, excluded })
}

fn application_members(members: &[Uuid]) -> impl Iterator<Item = Uuid> {
    members.iter().copied().filter(|m| !capabilities::is_administrative(*m))
}

/// Returns the request format that all reachable targets understand, and the deduplicated targets.
fn targets(call: &Call, cx: &Cx<'_>) -> (PayloadFormat, Vec<Target>) {
    let mut members = Members::new();
    match &call.to {
        None => members.extend(application_members(cx.group().members())),
        Some(to) => to.iter().for_each(|m| {
            if !members.contains(m) {
                members.push(*m);
            }
        }),
    }
    let all_rgroups =
        members.iter().filter(|m| cx.is_member(**m)).all(|m| capabilities::is_rgroups(*m));
    let payload_format = match call.invocation {
        Invocation::Values(_) if !all_rgroups => PayloadFormat::Object,
        Invocation::Values(_) | Invocation::Bytes { .. } => PayloadFormat::Rgroups,
    };
    let target = |member: Uuid| {
        let unreachable = match payload_format {
            _ if !cx.is_member(member) => Some(Unreachable::NotMember),
            PayloadFormat::Rgroups if !capabilities::is_rgroups(member) => {
                Some(Unreachable::OnlyValues)
            }
            PayloadFormat::Rgroups | PayloadFormat::Object | PayloadFormat::DispatcherBytes => None,
        };
        let state =
            unreachable.map_or(State::Waiting, |why| State::Resolved(Status::Unreachable(why)));
        Target { member, state }
    };
    (payload_format, members.into_iter().map(target).collect())
}
