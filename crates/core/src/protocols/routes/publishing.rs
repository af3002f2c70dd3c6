//! Admits direct messages, and packs them into chunks.
//!
//! A message is admitted when all its addressees have room in their windows. Until then it waits, and delays
//! only the later messages of its stream. A request also waits for the link, and may be [shed](super::congestion).

use super::fan_out::FanOutMonitor;
use super::scheduler::{Content, Messages};
use super::target::{Class, Stream, Target};
use super::wait_list::Obstacle;
use super::waiting::{Confirmation, Envelope, WaitingMessage};
use super::{Routes, SEND, cost_of, frame_len};
use crate::stack::event::Addressed;
use crate::stack::query::{DirectBlockers, DirectCapacity};
use crate::types::capabilities::has_direct_routes;
use crate::wire::route::same_route_len;
use crate::wire::session::{LENGTH_LEN, Label, NO_WINDOW, RouteHash, Scope, write_message};
use crate::wire::{Address, Body, Encode, Hints};
use crate::{
    AckEvent, Cx, Dir, Message, MessageRun, OpId, Query, SendRefusal, SyncLevel, Uuid, Withdrawal,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use bytes::Bytes;
use smallvec::SmallVec;

/// The addressees of a message, each with the window to which it is charged there.
type Addressees = SmallVec<(Uuid, RouteHash), 4>;

/// The chunk that is being filled. All its addressees share it.
#[derive(Debug, Default)]
pub(super) struct OpenChunk {
    /// Describes the chunk. Each addressee has a window of its own.
    description: Messages,
    addressees: Addressees,
    messages: Vec<u8>,
}

impl OpenChunk {
    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the description of the chunk, unless it is empty.
    pub(super) fn description(&self) -> Option<&Messages> {
        (!self.is_empty()).then_some(&self.description)
    }
}

/// Returns the [entry](crate::wire::session::Entry) of `message`.
fn encode(message: &mut Message, target: &Target) -> Bytes {
    let is_plain = message.flags.is_empty() && message.headers.is_empty() && !target.is_opaque();
    match &mut message.body {
        Body::Bytes(Some(payload)) if is_plain => core::mem::take(payload),
        _ => {
            message.src = None;
            message.dest = None;
            message.to_bytes()
        }
    }
}

impl Routes {
    pub(super) fn publish(&mut self, mut message: Message, cx: &mut Cx<'_>) {
        let dest = message.dest.as_ref().and_then(Address::uuid);
        let target = match (&message.call, dest) {
            (Some(call), Some(to)) => Target::of_call(**call, to),
            _ => Target::of_payload(message.body.as_bytes().map_or(&[], |bytes| bytes), dest),
        };
        let token = message.token.take();
        if let Some(to) = dest.filter(|to| !self.ensure_session(*to, cx)) {
            return cx.resolve_if_awaited(token, Err(SendRefusal::NotMember(to)));
        }
        let subset = message.sync.take().and_then(|sync| sync.to);
        let confirmation =
            message.headers.ack_request().map(|request| Confirmation { request, subset });
        let payload = encode(&mut message, &target);
        let deadline = message.call.as_ref().and_then(|call| call.deadline);
        let envelope = Envelope { target, confirmation, serial: message.serial, deadline };
        if self.admit_if_first(&envelope, core::slice::from_ref(&payload), cx) == 1 {
            return cx.resolve_if_awaited(token, Ok(()));
        }
        let waiting = WaitingMessage { envelope, payload, token, unreported_since: Some(cx.now) };
        if message.hints.contains(Hints::DONT_BLOCK) {
            let head = self.waiting.head(waiting.envelope.target.stream()).unwrap_or(&waiting);
            let by = self.blocking_windows(head).iter().map(|(peer, _)| *peer).collect();
            return cx.resolve_if_awaited(waiting.token, Err(SendRefusal::WouldBlock { by }));
        }
        self.wait(waiting, cx);
    }

    /// Publishes a run whose payloads are route frames.
    pub(super) fn publish_run(&mut self, run: &MessageRun, cx: &mut Cx<'_>) {
        if run.to().is_some_and(|to| !self.ensure_session(to, cx)) {
            return;
        }
        let mut payloads = &run.payloads[..];
        while let Some(first) = payloads.first() {
            let (same_route, rest) = payloads.split_at(same_route_len(payloads));
            payloads = rest;
            let target = Target::of_payload(first, run.to());
            let envelope =
                Envelope { target, confirmation: None, serial: run.serial, deadline: None };
            let admitted = self.admit_if_first(&envelope, same_route, cx);
            for payload in same_route[admitted..].iter().cloned() {
                let envelope = envelope.clone();
                let unreported_since = Some(cx.now);
                self.wait(WaitingMessage { envelope, payload, token: None, unreported_since }, cx);
            }
        }
    }

    fn wait(&mut self, message: WaitingMessage, cx: &mut Cx<'_>) {
        let stream = message.envelope.target.stream();
        let is_first = self.waiting.head(stream).is_none();
        self.waiting.push(message, cx.now);
        if is_first {
            // This finds its obstacle.
            self.admit_stream(stream, cx);
        }
    }

    /// Admits as many of `payloads` as fit, unless messages of their stream wait. Returns their number.
    fn admit_if_first(
        &mut self,
        envelope: &Envelope,
        payloads: &[Bytes],
        cx: &mut Cx<'_>,
    ) -> usize {
        let target = &envelope.target;
        if target.class.needs_credit() && self.waiting.head(target.stream()).is_some() {
            return 0;
        }
        let mut admitted = 0;
        while let Some(next) = payloads.get(admitted) {
            let addressees = self.addressees(target, envelope.subset());
            if self.obstacle(envelope, &addressees, cost_of(next.len())).is_some() {
                break;
            }
            admitted += self.admit(envelope, addressees, &payloads[admitted..], cx);
        }
        admitted
    }

    /// Returns the members that want a message with this target and this restriction.
    fn addressees(&self, target: &Target, subset: Option<&[Uuid]>) -> Addressees {
        if let Some(to) = target.dest {
            let window = if target.class.needs_credit() { target.route } else { NO_WINDOW };
            return Addressees::from([(to, window)]);
        }
        let mut addressees = Addressees::new();
        for (&peer, session) in &self.sessions {
            if (target.echo || peer != self.local)
                && subset.is_none_or(|members| members.contains(&peer))
                && let Some(entry) = session.interest.entry_for(target)
            {
                addressees.push((peer, entry));
            }
        }
        addressees
    }

    /// Returns the addressees that keep `message` from being admitted.
    pub(super) fn blocking_windows(&self, message: &WaitingMessage) -> Addressees {
        let envelope = &message.envelope;
        let addressees = self.addressees(&envelope.target, envelope.subset());
        let mut blocking = Addressees::new();
        for message in core::iter::once(message).chain(self.overtaken_by(envelope, &addressees)) {
            let target = &message.envelope.target;
            for (peer, window) in self.addressees(target, message.envelope.subset()) {
                if !self.fits(target, peer, window, message.cost()) {
                    blocking.push((peer, window));
                }
            }
        }
        blocking.sort_unstable();
        blocking.dedup_by_key(|(peer, _)| *peer);
        blocking
    }

    /// Returns whether a window has room for a message, and no other stream has an earlier claim to it.
    fn fits(&self, target: &Target, peer: Uuid, window: RouteHash, cost: u64) -> bool {
        let Some(session) = self.sessions.get(&peer) else { return true };
        window == NO_WINDOW
            || session.windows.fits(window, cost)
                && !self.waiting.streams.has_earlier(peer, window, target.stream())
    }

    /// If `envelope` is that of a barrier, returns the first messages of the other topics that it waits for.
    pub(super) fn overtaken_by<'a>(
        &'a self,
        envelope: &'a Envelope,
        addressees: &'a [(Uuid, RouteHash)],
    ) -> impl Iterator<Item = &'a WaitingMessage> {
        let earlier =
            envelope.is_barrier().then(|| self.waiting.topics_accepted_before(envelope.serial));
        earlier.into_iter().flatten().filter(move |head| {
            let others = self.addressees(&head.envelope.target, None);
            others.iter().any(|(other, _)| addressees.iter().any(|(peer, _)| peer == other))
        })
    }

    /// Returns whether `message` has a reason to wait.
    pub(super) fn must_wait(&self, message: &WaitingMessage) -> bool {
        let envelope = &message.envelope;
        let addressees = self.addressees(&envelope.target, envelope.subset());
        self.obstacle(envelope, &addressees, message.cost()).is_some()
    }

    fn obstacle(
        &self,
        envelope: &Envelope,
        addressees: &Addressees,
        cost: u64,
    ) -> Option<Obstacle> {
        for &(peer, window) in addressees {
            if !self.fits(&envelope.target, peer, window, cost) {
                return Some(Obstacle::Window(peer, window));
            }
        }
        if let (Some(_), Some(peer)) = (envelope.deadline, envelope.target.dest)
            && self.sessions.get(&peer).is_some_and(|s| !s.takes_request(envelope.target.route))
        {
            return Some(Obstacle::Link(peer));
        }
        self.overtaken_by(envelope, addressees).next().map(|_| Obstacle::EarlierTopics)
    }

    /// Admits the first of `payloads`, which has no obstacle, and further ones within the windows. Returns
    /// their number.
    fn admit(
        &mut self,
        envelope: &Envelope,
        mut addressees: Addressees,
        payloads: &[Bytes],
        cx: &mut Cx<'_>,
    ) -> usize {
        let target = &envelope.target;
        let mut cost = cost_of(payloads[0].len());
        let mut count = 1;
        if payloads.len() > 1 {
            let room = self.room(target, &addressees).bytes;
            while let Some(next) = payloads.get(count).map(|payload| cost_of(payload.len()))
                && cost + next <= room
            {
                cost += next;
                count += 1;
            }
        }
        for (peer, window) in addressees.iter().filter(|(_, window)| *window != NO_WINDOW) {
            if let Some(session) = self.sessions.get_mut(peer) {
                session.windows.charge(*window, cost);
            }
        }
        if target.class == Class::Topic {
            self.counters.published += count as u64;
            if addressees.is_empty() {
                self.counters.unaddressed += count as u64;
            }
            if FanOutMonitor::is_wide(addressees.len(), self.sessions.len()) {
                self.fan_out.record(target.route, &payloads[0], cost, addressees.len(), cx);
            }
            self.inform_rsvp(envelope, &mut addressees, cx);
        }
        if !addressees.is_empty() {
            self.open_chunk(envelope, addressees);
            self.pack(&payloads[..count], frame_len(cx));
            cx.arm_if_idle(SEND, cx.now);
        }
        count
    }

    /// Tells RSVP the addressees. A message that confirms the consumption of earlier ones also goes to the
    /// former subscribers that got those. They have no reader for it, so it needs no credit there.
    fn inform_rsvp(&self, envelope: &Envelope, addressees: &mut Addressees, cx: &mut Cx<'_>) {
        let target = &envelope.target;
        if !self.has_rsvp {
            return;
        }
        let route = (!target.is_opaque()).then_some(target.route);
        let subscribers: SmallVec<_, _> = addressees.iter().map(|(peer, _)| *peer).collect();
        let mut former = Vec::new();
        if envelope.level() == Some(SyncLevel::OnDeliver) {
            former = cx
                .ask_above(|reply| Query::UnconfirmedAddressees(target.route, reply))
                .unwrap_or_default();
            former.retain(|peer| {
                !subscribers.contains(peer)
                    && self.sessions.contains_key(peer)
                    && envelope.subset().is_none_or(|members| members.contains(peer))
                    && (target.echo || *peer != cx.local())
            });
            addressees.extend(former.iter().map(|peer| (*peer, NO_WINDOW)));
        }
        let id = envelope.confirmation.as_ref().map(|confirmation| confirmation.request.id);
        let addressed =
            Addressed { route, prefixes: target.prefixes.clone(), id, subscribers, former };
        cx.raise(Dir::Up, AckEvent::Addressed(Box::new(addressed)));
    }

    /// Makes the open chunk one that can take messages with this envelope.
    fn open_chunk(&mut self, envelope: &Envelope, addressees: Addressees) {
        let target = &envelope.target;
        let scope = match (target.dest, envelope.subset()) {
            (Some(_), _) => Scope::Unicast,
            (None, Some(_)) => Scope::Subset,
            (None, None) => Scope::Subscribers { position: 0 },
        };
        let open = &mut self.chunk.description;
        if open.route == target.route
            && core::mem::discriminant(&open.label.scope) == core::mem::discriminant(&scope)
            && self.chunk.addressees == addressees
            && let Some(class) = open.class.merge(target.class)
            && !self.chunk.messages.is_empty()
        {
            open.class = class;
            open.is_barrier |= envelope.is_barrier();
            return;
        }
        self.close_chunk();
        self.chunk.addressees = addressees;
        self.chunk.description = Messages {
            route: target.route,
            label: Label { window: NO_WINDOW, scope },
            class: target.class,
            position: 0,
            is_barrier: envelope.is_barrier(),
        };
    }

    /// Appends messages to the open chunk, and queues the frames that are full.
    fn pack(&mut self, payloads: &[Bytes], frame_len: usize) {
        for payload in payloads {
            let length = LENGTH_LEN + payload.len();
            if self.chunk.messages.len() + length > frame_len {
                self.close_chunk();
            }
            let description = &mut self.chunk.description;
            if description.class == Class::Topic {
                self.last_position += 1;
                if self.chunk.messages.is_empty() {
                    description.set_position(self.last_position);
                }
            }
            if length > frame_len {
                self.enqueue(Content::Large, payload);
            } else {
                write_message(payload, &mut self.chunk.messages);
            }
        }
    }

    /// Queues the open chunk for its addressees.
    pub(super) fn close_chunk(&mut self) {
        if !self.chunk.is_empty() {
            let chunk = Bytes::copy_from_slice(&self.chunk.messages);
            self.chunk.messages.clear();
            self.enqueue(Content::Chunk, &chunk);
        }
    }

    fn enqueue(&mut self, content: fn(Messages) -> Content, payload: &Bytes) {
        let mut description = self.chunk.description;
        for (peer, window) in &self.chunk.addressees {
            if let Some(session) = self.sessions.get_mut(peer) {
                description.label.window = *window;
                session.scheduler.push(content(description), payload.clone());
            }
        }
    }

    /// Admits the waiting messages that fit now, and refuses those whose destination has left.
    pub(super) fn admit_waiting(&mut self, cx: &mut Cx<'_>) {
        if self.waiting.stream_count() == 0 {
            return;
        }
        for (peer, session) in &mut self.sessions {
            if core::mem::take(&mut session.has_new_credit) {
                self.waiting.wake_peer(*peer, &session.windows);
            }
        }
        loop {
            let accepted = self.waiting.accepted_bytes();
            self.waiting.streams.wake_barriers();
            while let Some(stream) = self.waiting.streams.pop_woken() {
                self.admit_stream(stream, cx);
            }
            // A barrier may have waited for the messages that have just been admitted.
            if self.waiting.accepted_bytes() == accepted {
                return;
            }
        }
    }

    /// Admits the messages of `stream` up to the first that has an obstacle, and parks it there.
    fn admit_stream(&mut self, stream: Stream, cx: &mut Cx<'_>) {
        self.counters.admission_checks += 1;
        let departed = stream.1.filter(|to| !self.sessions.contains_key(to));
        while let Some(head) = self.waiting.head(stream) {
            let addressees = self.addressees(&head.envelope.target, head.envelope.subset());
            if let Some(obstacle) = self.obstacle(&head.envelope, &addressees, head.cost()) {
                if self.waiting.streams.park(stream, obstacle) {
                    self.note_blocked(stream, cx);
                }
                return;
            }
            let request = self.waiting.first_request(stream);
            let is_shed =
                request.is_some_and(|(congestion, deadline)| !congestion.admits(deadline, cx.now));
            let Some(message) = self.waiting.remove(stream, 0) else { return };
            if let Some(to) = departed {
                cx.resolve_if_awaited(message.token, Err(SendRefusal::NotMember(to)));
                continue;
            }
            if is_shed {
                self.counters.shed_requests += 1;
                let by = stream.1.into_iter().collect();
                cx.resolve_if_awaited(message.token, Err(SendRefusal::WouldBlock { by }));
                continue;
            }
            self.admit(&message.envelope, addressees, &[message.payload], cx);
            cx.resolve_if_awaited(message.token, Ok(()));
        }
    }

    /// Returns the members that keep the first waiting message of `stream` from being admitted.
    pub(super) fn blockers(&self, stream: Stream) -> DirectBlockers {
        let mut blockers = DirectBlockers::default();
        let Some(head) = self.waiting.head(stream) else { return blockers };
        for (peer, window) in self.blocking_windows(head) {
            blockers.members.push(peer);
            let is_idle = self.sessions.get(&peer).is_some_and(|s| s.windows.is_idle(window));
            if is_idle || window == super::IN_ORDER || head.envelope.is_barrier() {
                blockers.by_other_routes.push(peer);
            }
        }
        blockers
    }

    /// Returns what `target` can send without waiting.
    pub(super) fn capacity(&self, target: &Target) -> DirectCapacity {
        if let Some(head) = self.waiting.head(target.stream()) {
            let limited_by = self.blocking_windows(head).first().map(|(peer, _)| *peer);
            return DirectCapacity { limited_by, ..DirectCapacity::default() };
        }
        self.room(target, &self.addressees(target, None))
    }

    fn room(&self, target: &Target, addressees: &Addressees) -> DirectCapacity {
        let mut least = DirectCapacity::UNLIMITED;
        for &(peer, window) in addressees {
            let Some(session) = self.sessions.get(&peer) else { continue };
            let is_claimed = self.waiting.streams.has_earlier(peer, window, target.stream());
            let bytes = if is_claimed { 0 } else { session.windows.room(window) };
            if bytes < least.bytes {
                least.bytes = bytes;
                least.limited_by = Some(peer);
            }
            least.outstanding = least.outstanding.max(session.windows.outstanding_on(window));
        }
        least
    }

    /// Opens a session with `peer` if it is a member, and a lower layer still holds the event of its view.
    /// Returns whether there is a session.
    pub(super) fn ensure_session(&mut self, peer: Uuid, cx: &mut Cx<'_>) -> bool {
        if self.sessions.contains_key(&peer) {
            return true;
        }
        let view = cx.group().view.as_ref().filter(|view| view.contains(peer));
        let Some(view) = view.filter(|_| has_direct_routes(peer)) else { return false };
        self.open_session(peer, super::SessionId { view: view.id.id, resets: 0 }, false, cx);
        self.early_peers.push(peer);
        true
    }

    /// Refuses the waiting messages of `op`. Returns false if there is none.
    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) -> bool {
        let mut is_found = false;
        while let Some((stream, index)) = self.waiting.find(op) {
            if (cause, index) == (Withdrawal::Cancelled, 0)
                && let Some((congestion, deadline)) = self.waiting.first_request(stream)
            {
                congestion.note_cancellation(deadline, cx.now);
            }
            let refusal = cause.refusal(|| self.blockers(stream).members);
            let token = self.waiting.remove(stream, index).and_then(|message| message.token);
            cx.resolve_if_awaited(token, Err(refusal));
            self.may_admit |= index == 0;
            cx.arm_if_idle(SEND, cx.now);
            is_found = true;
        }
        is_found
    }
}
