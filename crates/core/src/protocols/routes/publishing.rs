//! Admits direct messages, and packs them into chunks.
//!
//! A message is admitted when every peer that wants its route has room in its window. Those peers are its
//! addressees. Until then it waits, and delays only the later messages of its route.

use super::scheduler::Content;
use super::session::Session;
use super::{CHECK_INTERVAL, Routes, SEND, cost_of, frame_len, hash_of};
use crate::wire::route::{RouteFrame, same_route_len};
use crate::wire::session::{LENGTH_LEN, RouteHash, write_message};
use crate::{AppEvent, Cx, OpId, SendRefusal, SendToken, Time, Uuid, Withdrawal};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;

/// The route of a message, and whether the sender's own readers get it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Target {
    route: RouteHash,
    echo: bool,
}

impl Target {
    fn of(payload: &[u8]) -> Option<Self> {
        let frame = RouteFrame::read(payload)?;
        Some(Self { route: hash_of(frame.route), echo: frame.echo })
    }
}

/// The chunk that is being filled. All its addressees share it.
#[derive(Debug, Default)]
pub(super) struct OpenChunk {
    route: RouteHash,
    addressees: Vec<Uuid>,
    messages: Vec<u8>,
}

impl OpenChunk {
    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }
}

#[derive(Debug)]
struct WaitingMessage {
    payload: Bytes,
    target: Target,
    /// `None` if its send has completed.
    token: Option<SendToken>,
    /// When it began to wait, until that has been reported.
    unreported_since: Option<Time>,
}

impl WaitingMessage {
    fn cost(&self) -> u64 {
        cost_of(self.payload.len())
    }

    fn op(&self) -> Option<OpId> {
        self.token.as_ref().and_then(SendToken::op)
    }
}

/// The messages that wait for room in a window.
#[derive(Debug, Default)]
pub(super) struct WaitingMessages {
    /// The queues that are not empty.
    queues: BTreeMap<RouteHash, VecDeque<WaitingMessage>>,
    routes_of_operations: BTreeMap<OpId, RouteHash>,
    /// The cost of the messages whose send has completed.
    accepted_bytes: u64,
    /// The route after which the next pass over the queues begins, so that none is always last.
    last_admitted: RouteHash,
}

impl WaitingMessages {
    fn push(&mut self, message: WaitingMessage) {
        let route = message.target.route;
        self.routes_of_operations.extend(message.op().map(|op| (op, route)));
        if message.token.is_none() {
            self.accepted_bytes += message.cost();
        }
        self.queues.entry(route).or_default().push_back(message);
    }

    fn remove(&mut self, route: RouteHash, index: usize) -> Option<WaitingMessage> {
        let queue = self.queues.get_mut(&route)?;
        let message = queue.remove(index)?;
        if queue.is_empty() {
            self.queues.remove(&route);
        }
        if let Some(op) = message.op() {
            self.routes_of_operations.remove(&op);
        }
        if message.token.is_none() {
            self.accepted_bytes -= message.cost();
        }
        Some(message)
    }

    pub(super) fn accepted_bytes(&self) -> u64 {
        self.accepted_bytes
    }

    pub(super) fn route_count(&self) -> usize {
        self.queues.len()
    }

    /// Returns the route and the cost of the first message of each queue.
    pub(super) fn heads(&self) -> impl Iterator<Item = (RouteHash, u64)> {
        self.queues.iter().filter_map(|(route, queue)| Some((*route, queue.front()?.cost())))
    }

    pub(super) fn is_blocked_by(&self, session: &Session) -> bool {
        self.heads().any(|(route, cost)| session.blocks(route, cost))
    }

    pub(super) fn refuse_all(&mut self, cx: &mut Cx<'_>) {
        for message in core::mem::take(self).queues.into_values().flatten() {
            cx.resolve_if_awaited(message.token, Err(SendRefusal::Closed));
        }
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let messages = self.queues.values().flatten();
        let accepted = messages.clone().filter(|message| message.token.is_none());
        check.total(
            self.accepted_bytes,
            accepted.map(WaitingMessage::cost).sum(),
            "accepted bytes",
        );
        let operations = messages.filter_map(WaitingMessage::op).count();
        check.total(self.routes_of_operations.len(), operations, "waiting operations");
        if check.is_at_rest() {
            check.empty(self.queues.len(), "blocked routes");
        }
    }
}

impl Routes {
    pub(super) fn publish(&mut self, mut message: crate::Message, cx: &mut Cx<'_>) {
        let payload = message.body.as_bytes().cloned().unwrap_or_default();
        let Some(target) = Target::of(&payload) else {
            return cx.discard(&mut message, SendRefusal::Dropped);
        };
        let token = message.token.take();
        if self.admit_if_first(target, core::slice::from_ref(&payload), cx) == 1 {
            cx.resolve_if_awaited(token, Ok(()));
        } else if message.hints.contains(crate::wire::Hints::DONT_BLOCK) {
            let by = self.blockers(target.route, cost_of(payload.len()));
            cx.resolve_if_awaited(token, Err(SendRefusal::WouldBlock { by }));
        } else {
            self.waiting.push(WaitingMessage {
                payload,
                target,
                token,
                unreported_since: Some(cx.now),
            });
        }
    }

    pub(super) fn publish_run(&mut self, mut payloads: &[Bytes], cx: &mut Cx<'_>) {
        while let Some(first) = payloads.first() {
            let (same_route, rest) = payloads.split_at(same_route_len(payloads));
            payloads = rest;
            let Some(target) = Target::of(first) else { continue };
            let admitted = self.admit_if_first(target, same_route, cx);
            for payload in same_route[admitted..].iter().cloned() {
                self.waiting.push(WaitingMessage {
                    payload,
                    target,
                    token: None,
                    unreported_since: Some(cx.now),
                });
            }
        }
    }

    /// Admits as many of `payloads` as fit, unless messages of their route wait. Returns their number.
    fn admit_if_first(&mut self, target: Target, payloads: &[Bytes], cx: &mut Cx<'_>) -> usize {
        if self.waiting.queues.contains_key(&target.route) {
            return 0;
        }
        let mut admitted = 0;
        while admitted < payloads.len()
            && let count @ 1.. = self.admit(target, &payloads[admitted..], cx)
        {
            admitted += count;
        }
        admitted
    }

    /// Admits the first of `payloads` if it fits, and further ones within the windows. Returns their number.
    fn admit(&mut self, target: Target, payloads: &[Bytes], cx: &mut Cx<'_>) -> usize {
        let Target { route, echo } = target;
        let local = cx.local();
        let is_addressee = |peer: Uuid, session: &Session| {
            session.interest.wants(route) && (echo || peer != local)
        };
        let mut cost = cost_of(payloads[0].len());
        let mut room = u64::MAX;
        let mut addressees = Vec::new();
        for (peer, session) in self.sessions.iter().filter(|(peer, s)| is_addressee(**peer, s)) {
            if !session.windows.fits(route, cost) {
                return 0;
            }
            room = room.min(session.windows.room(route));
            addressees.push(*peer);
        }
        let mut count = 1;
        while let Some(next) = payloads.get(count).map(|payload| cost_of(payload.len()))
            && cost + next <= room
        {
            cost += next;
            count += 1;
        }
        self.counters.published += count as u64;
        if addressees.is_empty() {
            self.counters.unaddressed += count as u64;
            return count;
        }
        for peer in &addressees {
            if let Some(session) = self.sessions.get_mut(peer) {
                session.windows.charge(route, cost);
            }
        }
        if self.chunk.route != route || self.chunk.addressees != addressees {
            self.close_chunk();
            self.chunk.route = route;
            self.chunk.addressees = addressees;
        }
        self.pack(&payloads[..count], frame_len(cx));
        cx.arm_if_idle(SEND, cx.now);
        count
    }

    /// Appends messages to the open chunk, and queues the frames that are full.
    fn pack(&mut self, payloads: &[Bytes], frame_len: usize) {
        for payload in payloads {
            let length = LENGTH_LEN + payload.len();
            if self.chunk.len() + length > frame_len {
                self.close_chunk();
            }
            if length > frame_len {
                self.enqueue(Content::Large(self.chunk.route), payload);
            } else {
                write_message(payload, &mut self.chunk.messages);
            }
        }
    }

    /// Queues the open chunk for its addressees.
    pub(super) fn close_chunk(&mut self) {
        if !self.chunk.messages.is_empty() {
            let chunk = Bytes::copy_from_slice(&self.chunk.messages);
            self.chunk.messages.clear();
            self.enqueue(Content::Chunk(self.chunk.route), &chunk);
        }
    }

    fn enqueue(&mut self, content: Content, payload: &Bytes) {
        for peer in &self.chunk.addressees {
            if let Some(session) = self.sessions.get_mut(peer) {
                session.scheduler.push(content, payload.clone());
            }
        }
    }

    pub(super) fn admit_waiting(&mut self, cx: &mut Cx<'_>) {
        let mut routes: Vec<RouteHash> = self.waiting.queues.keys().copied().collect();
        let first = routes.partition_point(|route| *route <= self.waiting.last_admitted);
        routes.rotate_left(first);
        for route in routes {
            while let Some(head) = self.waiting.queues.get(&route).and_then(VecDeque::front) {
                let (target, payload) = (head.target, head.payload.clone());
                if self.admit(target, &[payload], cx) == 0 {
                    break;
                }
                self.waiting.last_admitted = route;
                let token = self.waiting.remove(route, 0).and_then(|message| message.token);
                cx.resolve_if_awaited(token, Ok(()));
            }
        }
    }

    /// Emits `Blocked` once for each message that is the first of its route and has waited for a second.
    pub(super) fn report_blocked(&mut self, cx: &mut Cx<'_>) {
        let mut blocked = Vec::new();
        for (route, queue) in &mut self.waiting.queues {
            let Some(head) = queue.front_mut() else { continue };
            let since = head.unreported_since.take_if(|at| cx.now.since(*at) >= CHECK_INTERVAL);
            blocked.extend(since.map(|since| (*route, head.op(), since)));
        }
        for (route, op, since) in blocked {
            cx.notify_app(AppEvent::Blocked { op, by: self.blockers(route, 0), since });
        }
    }

    /// Returns the peers that keep a new message of `cost` bytes from being admitted.
    fn blockers(&self, route: RouteHash, cost: u64) -> Vec<Uuid> {
        let head = self.waiting.queues.get(&route).and_then(VecDeque::front);
        let cost = head.map_or(cost, WaitingMessage::cost);
        let blocking = self.sessions.iter().filter(|(_, session)| session.blocks(route, cost));
        blocking.map(|(peer, _)| *peer).collect()
    }

    /// Returns the bytes that `route` can send without waiting.
    pub(super) fn capacity(&self, route: RouteHash) -> u64 {
        if self.waiting.queues.contains_key(&route) {
            return 0;
        }
        let addressees = self.sessions.values().filter(|session| session.interest.wants(route));
        addressees.map(|session| session.windows.room(route)).min().unwrap_or(u64::MAX)
    }

    /// Refuses the waiting message of `op`. Returns false if there is none.
    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) -> bool {
        let Some(&route) = self.waiting.routes_of_operations.get(&op) else { return false };
        let by = self.blockers(route, 0);
        let queue = self.waiting.queues.get(&route);
        let index = queue.and_then(|queue| queue.iter().position(|m| m.op() == Some(op)));
        let Some(message) = index.and_then(|index| self.waiting.remove(route, index)) else {
            return false;
        };
        cx.resolve_if_awaited(message.token, Err(cause.refusal(|| by)));
        self.may_admit = true;
        cx.arm_if_idle(SEND, cx.now);
        true
    }
}
