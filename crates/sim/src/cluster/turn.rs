//! Runs one turn of a node: pending inputs, then timers, then the node's outputs.
//!
//! The node sees the time of its own, drifting clock.
//!
//! Delivered messages wait in `unread` until the application consumes them. Only then do their
//! receipts go back to the stack, so a slow application withholds credit and acknowledgements.

use super::calls::is_rpc;
use super::duplicate_sends::Route;
use super::member::{Consumption, Unread};
use super::objects::is_object_op;
use super::{Cluster, SimEvent, admission};
use crate::connections::{Exit, Incarnation};
use crate::history::{EventKind, MessageId, Phase};
use crate::marks::{self, Mark, SimMark};
use crate::network::Host;
use crate::{addresses, panics};
use bytes::Bytes;
use rgroups_core::node::{DatagramDest, Node, RawEvent, RawOp};
use rgroups_core::protocols::gms::Departing;
use rgroups_core::services::rpc;
use rgroups_core::stack::invariants::{BrokenInvariant, Scope};
use rgroups_core::{
    AppEvent, Command, Duration, MessageList, OpId, OpResult, Operation, Time, Trace,
};
use rgroups_security::datagram::Via;

/// Size in bytes of the length prefix of a packet on a connection.
const LENGTH_PREFIX: usize = 4;

/// How a process ended during a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessEnd {
    Left { confirmed: bool },
    Failed,
    Evicted,
}

impl Cluster {
    pub(super) fn turn(&mut self, incarnation: Incarnation) {
        let (now, bursts) = (self.now, self.settings.bursts);
        let Some(member) = self.member_of(incarnation) else { return };
        let local = member.drift.local(now);
        let Some(process) = member.process.as_mut() else { return };
        if process.turn_at != Some(now) {
            return;
        }
        process.turn_at = None;
        if process.frozen {
            return;
        }
        let mut commands = std::mem::take(&mut process.commands);
        let consumed = std::mem::take(&mut process.consumed);
        let mut inputs = process.take_inputs();
        let input_delay = process.waiting_since.take().map_or(Duration::ZERO, |at| now.since(at));
        if bursts {
            for op in process.admission.admit(&process.node, &mut commands) {
                self.record(Some(incarnation), EventKind::Resolved(message_of(op), OpResult::Sent));
            }
        }
        for command in &commands {
            match command {
                Command::Operation(Operation { service: rpc::SERVICE, op: Some(op), .. }) => {
                    self.rpc_started(incarnation, *op);
                }
                Command::FetchState(f) => {
                    self.record(Some(incarnation), EventKind::StateFetchStarted(f.op, f.timeout));
                }
                _ => {}
            }
        }
        self.open_datagrams(incarnation, local, &mut inputs);
        for event in &inputs {
            self.with_streams(|s, cx| s.on_read(incarnation, event, cx));
        }
        let completed = self.catch_panic(incarnation, |node| {
            if !consumed.is_empty() {
                node.submit(local, Command::Consumed(consumed));
            }
            node.receive_all(local, inputs.drain(..), input_delay);
            admission::submit(node, local, commands);
            node.advance(local, false);
            node.end_turn(local);
        });
        self.turn_count += 1;
        if let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
            // Keeps the allocation for the next turn.
            inputs.append(&mut process.inputs);
            process.inputs = inputs;
        }
        if completed {
            self.drain(incarnation, local);
            self.check_layers(incarnation);
        }
        self.schedule_next_turn(incarnation);
    }

    /// Records the invariants that the node's layers violate. Later turns are not checked after a
    /// violation, because they would repeat it.
    fn check_layers(&mut self, incarnation: Incarnation) {
        if !self.settings.history || self.inconsistent.contains(&incarnation) {
            return;
        }
        let Some(node) = self.node_of(incarnation) else { return };
        for broken in node.stack_mut().check_invariants(Scope::Turn) {
            self.inconsistent.insert(incarnation);
            self.record(Some(incarnation), EventKind::InvariantBroken(broken));
        }
    }

    /// Returns the conditions for a group [at rest](Scope::AtRest) that the named node violates.
    pub fn check_layers_at_rest(&mut self, name: &str) -> Vec<BrokenInvariant> {
        let node = self.incarnation(name).and_then(|incarnation| self.node_of(incarnation));
        node.map(|node| node.stack_mut().check_invariants(Scope::AtRest)).unwrap_or_default()
    }

    /// Runs `f` on the node. A panic is recorded and halts the simulation. Returns whether `f`
    /// completed.
    fn catch_panic(&mut self, incarnation: Incarnation, f: impl FnOnce(&mut Node)) -> bool {
        let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) else {
            return false;
        };
        let node = &mut process.node;
        match panics::catch_panic(|| f(node)) {
            Ok(()) => true,
            Err(text) => {
                self.record(Some(incarnation), EventKind::Panicked(text));
                self.halted = true;
                false
            }
        }
    }

    /// Performs the node's pending I/O and records its events.
    fn drain(&mut self, incarnation: Incarnation, local: Time) {
        let mut ending = self.drain_polls(incarnation, local);
        if ending == Some(ProcessEnd::Evicted) {
            self.record(Some(incarnation), EventKind::Died { power_off: false });
            return self.end_process(incarnation, Exit::Orderly);
        }
        if ending.is_some() {
            let stopped = self.catch_panic(incarnation, |node| {
                node.stack_mut().stop(local);
                node.end_turn(local);
            });
            if stopped {
                // Stopping the stack produces final events and I/O, and may report the end of the
                // process a second time. The first report is kept, because it gives the actual
                // cause.
                let later = self.drain_polls(incarnation, local);
                ending = ending.or(later);
            }
        }
        let Some(ending) = ending else { return };
        let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_ref()) else {
            return;
        };
        let unresolved = process.node.stack().tokens_outstanding();
        let seqnos_not_found = super::sampling::seqnos_not_found(process.node.stack());
        let timer = process.node.poll_deadline().is_some();
        let connections = self.streams.open_at(incarnation);
        self.record(Some(incarnation), EventKind::Handles { connections, timer });
        SimMark::FailedJoinerIsCheckedForLeaks.reach_if(ending == ProcessEnd::Failed);
        self.record(Some(incarnation), EventKind::SeqnosNotFound(seqnos_not_found));
        self.record(Some(incarnation), EventKind::SendsPending(unresolved));
        let confirmed = ending == ProcessEnd::Left { confirmed: true };
        self.record(Some(incarnation), EventKind::Left { confirmed });
        self.end_process(incarnation, Exit::Orderly);
    }

    /// Handles the node's pending traces, events and I/O. Returns how the process ended, if it did.
    fn drain_polls(&mut self, incarnation: Incarnation, local: Time) -> Option<ProcessEnd> {
        let mut ending = None;
        let host = self.history.incarnations[incarnation.0].host;
        while let Some((_, trace)) = self.node_of(incarnation)?.poll_trace() {
            self.record_trace(incarnation, trace);
        }
        while let Some(event) = self.node_of(incarnation)?.poll_app() {
            ending = self.notify_application(incarnation, local, event).or(ending);
        }
        while let Some(op) = self.node_of(incarnation)?.poll_raw() {
            match op {
                RawOp::Provider(owner, request) => self.run_provider(incarnation, owner, &request),
                RawOp::Datagram { to, bytes, .. } => {
                    let address = match to {
                        DatagramDest::Group | DatagramDest::Discovery => None,
                        DatagramDest::To(address) => Some(address),
                    };

                    self.check_packet(incarnation, Route::Datagram(address), &bytes);
                    self.count_packet(&bytes);
                    self.send_datagram(host, to, &bytes);
                    self.wire_bytes += bytes.len() as u64;
                }
                RawOp::Finished => ending = ending.or(Some(ProcessEnd::Left { confirmed: false })),
                op @ (RawOp::Connect { .. } | RawOp::Write { .. } | RawOp::Close { .. }) => {
                    if let RawOp::Write { conn, bytes, .. } = &op {
                        let length = bytes.len().min(LENGTH_PREFIX);
                        self.check_packet(incarnation, Route::Connection(*conn), &bytes[length..]);
                        self.count_packet(&bytes.slice(length..));
                        // A connection that a partition has broken loses data when it is next used.
                        if self.streams.is_half_open(incarnation, *conn)
                            && self.history.phase(Phase::Converged).is_some()
                            && self.history.phase(Phase::End).is_none()
                        {
                            self.count_path_drop(bytes.slice(length..));
                        }
                    }
                    self.with_streams(|s, cx| s.op(host, incarnation, op, cx));
                }
            }
        }
        ending
    }

    fn node_of(&mut self, incarnation: Incarnation) -> Option<&mut Node> {
        Some(&mut self.member_of(incarnation)?.process.as_mut()?.node)
    }

    fn record_trace(&mut self, incarnation: Incarnation, trace: Trace) {
        // Marks stay out of the history, so that a new one changes no transcript.
        if let Trace::Mark(mark) = trace {
            return marks::record(Mark::Layer(mark));
        }
        if let Trace::Purged { of, upto } = trace {
            let behind = self.lagging_members(incarnation, of, upto);
            if !behind.is_empty() {
                self.record(Some(incarnation), EventKind::PurgedTooEarly { of, upto, behind });
            }
        }
        self.record(Some(incarnation), EventKind::Trace(trace));
    }

    fn notify_application(
        &mut self,
        incarnation: Incarnation,
        local: Time,
        mut event: AppEvent,
    ) -> Option<ProcessEnd> {
        if self.dispatch_to_topics(incarnation, &event) || self.dispatch_to_map(incarnation, &event)
        {
            return None;
        }
        if let AppEvent::Resolved { result: OpResult::Synced(outcome), .. } = &mut event
            && let Some(process) = self.member_of(incarnation).and_then(|m| m.process.as_mut())
        {
            outcome.observe(&mut process.cursor);
        }
        let recorded = match event {
            AppEvent::Deliver(batch) => {
                self.deliver(incarnation, batch.into_list());
                return None;
            }
            AppEvent::Dropped { from, route: None } => EventKind::Dropped(from),
            AppEvent::NotUniform => EventKind::NotUniform,
            AppEvent::Undelivered { by } => EventKind::Undelivered(by),
            AppEvent::View(v) => EventKind::View(v),
            AppEvent::Resolved { op, result } if is_object_op(op) => {
                self.object_op_ended(incarnation, op, result);
                return None;
            }
            AppEvent::Resolved { op, result } if super::flushes::is_flush(op) => {
                EventKind::FlushEnded(op, result)
            }
            AppEvent::Resolved { op, result } if is_rpc(op) => {
                self.rpc_ended(incarnation, op, result);
                return None;
            }
            AppEvent::Resolved { op, .. } if super::evictions::is_eviction(op) => return None,
            AppEvent::Notice(notice) => {
                if let Some(&Departing { member, eviction_reason: Some(_), .. }) = notice.body.get()
                {
                    self.record(Some(incarnation), EventKind::EvictionNotified(member));
                    return (member == self.history.id(incarnation)).then_some(ProcessEnd::Evicted);
                }
                if let Some(request) = notice.body.get() {
                    self.requested(incarnation, local, request);
                }
                return None;
            }
            AppEvent::Resolved { op, result } => {
                self.member_of(incarnation)?.process.as_mut()?.admission.resolved(op);
                EventKind::Resolved(message_of(op), result)
            }
            AppEvent::Blocked { op, by, .. } => EventKind::Blocked(op.map(message_of), by),
            AppEvent::Suspected(s) => EventKind::SuspectNotified(s.member),
            AppEvent::Rejoining { reason } => EventKind::Rejoining(reason),
            AppEvent::Disconnected { confirmed } => return Some(ProcessEnd::Left { confirmed }),
            AppEvent::ConnectFailed { reason, .. } => {
                self.record(Some(incarnation), EventKind::ConnectFailed(reason));
                return Some(ProcessEnd::Failed);
            }
            AppEvent::StateRequested { request, by } => {
                self.state_requested(incarnation, request, by);
                return None;
            }
            AppEvent::StateFetched { op, result } => {
                self.state_fetched(incarnation, op, result);
                return None;
            }
            AppEvent::StateBegins { .. }
            | AppEvent::StatePart { .. }
            | AppEvent::StateEnds { .. } => {
                self.state_chunk(incarnation, event);
                return None;
            }
            // The remaining events concern features that the simulated application does not use.
            _ => return None,
        };
        self.record(Some(incarnation), recorded);
        None
    }

    fn deliver(&mut self, incarnation: Incarnation, delivery: MessageList) {
        let MessageList { from, multicast, messages } = delivery;
        for m in messages {
            let single = MessageList { from, multicast, messages: vec![m] };
            let Some(single) = self.deliver_direct(incarnation, single) else { continue };
            let m = &single.messages[0];
            let bytes = m.length() as u64;
            let identified = self.payloads.identify(from, multicast, &m.body);
            let recorded = match identified {
                Ok(message) => EventKind::Delivered { message, from, multicast },
                Err(why) => EventKind::CorruptMessage { from, why },
            };
            self.record(Some(incarnation), recorded);
            let unread = Unread {
                bytes,
                message: identified.ok(),
                receipt: single.consumed(),
                ..Unread::empty(from)
            };
            if let Some(p) = self.member_of(incarnation).and_then(|m| m.process.as_mut()) {
                if let (true, Ok(id)) = (multicast, identified) {
                    p.contents.push(id);
                }
                p.unread.push_back(unread);
            }
        }
        self.consume(incarnation);
    }

    /// Lets the application consume, as far as its consumption rate allows.
    pub(super) fn consume(&mut self, incarnation: Incarnation) {
        let Some(member) = self.member_of(incarnation) else { return };
        let consumption = member.consumption;
        let Some(process) = member.process.as_mut() else { return };
        match consumption {
            Consumption::Stopped => {}
            Consumption::Unlimited => {
                if process.unread.is_empty() {
                    return;
                }
                let all = std::mem::take(&mut process.unread);
                let taken: Vec<MessageId> = all.iter().filter_map(|u| u.message).collect();
                all.into_iter().for_each(|u| member.take(u));
                taken
                    .into_iter()
                    .for_each(|m| self.record(Some(incarnation), EventKind::Consumed(m)));
                let delay = self.settings.turn_delay;
                self.wake(incarnation, delay);
            }
            Consumption::Rate(rate) => {
                if process.consumption_scheduled {
                    return;
                }
                let Some(next) = process.unread.front() else { return };
                let takes = Duration::from_nanos(next.bytes * 1_000_000_000 / rate.max(1));
                process.consumption_scheduled = true;
                let at = self.now + takes;
                self.event_queue.schedule(at, SimEvent::Consume(incarnation));
            }
        }
    }

    /// Consumes the next unread item of a rate-limited application.
    pub(super) fn consume_one(&mut self, incarnation: Incarnation) {
        let delay = self.settings.turn_delay;
        let Some(member) = self.member_of(incarnation) else { return };
        let consumption = member.consumption;
        let Some(process) = member.process.as_mut() else { return };
        process.consumption_scheduled = false;
        if consumption == Consumption::Stopped || process.frozen {
            return;
        }
        if let Some(u) = process.unread.pop_front() {
            let taken = u.message;
            member.take(u);
            taken.into_iter().for_each(|m| self.record(Some(incarnation), EventKind::Consumed(m)));
            self.wake(incarnation, delay);
        }
        self.consume(incarnation);
    }

    /// Records a violation if a packet is oversized or repeats an unreliable message.
    fn check_packet(&mut self, incarnation: Incarnation, route: Route, packet: &[u8]) {
        if packet.len() > self.packet_limit {
            self.record(Some(incarnation), EventKind::OversizedPacket(packet.len()));
        }
        for m in self.unreliable.record_sent(route, packet) {
            self.record(Some(incarnation), EventKind::UnreliableRepeated(m));
        }
    }

    fn send_datagram(&mut self, from: Host, to: DatagramDest, packet: &Bytes) {
        match to {
            DatagramDest::Group if self.network.drops_multicasts => {}
            DatagramDest::Group | DatagramDest::Discovery => {
                for i in 0..self.members.len() {
                    self.send_datagram_to(from, Host(i), to, packet.clone());
                }
            }
            DatagramDest::To(at) => {
                let host = self.streams.host_at(at.ip());
                if let Some(host) = host.filter(|h| addresses::transport(*h) == at) {
                    self.send_datagram_to(from, host, to, packet.clone());
                }
            }
        }
    }

    fn send_datagram_to(&mut self, from: Host, to: Host, cast: DatagramDest, packet: Bytes) {
        let filtered = if self.network.inspects_packets() {
            self.network.filter(from, to, packet)
        } else {
            Some(crate::network::Filtered { packet, extra_delay: Duration::ZERO })
        };
        let Some(filtered) = filtered else { return };
        let sealed = self.seal(from, !matches!(cast, DatagramDest::To(_)), &filtered.packet);
        let length = sealed.as_ref().unwrap_or(&filtered.packet).len();
        let drops = self.network.path_drops();
        let arrivals = self.network.arrivals(from, to, length, self.now, &mut self.rng);
        if self.network.path_drops() > drops {
            self.count_path_drop(filtered.packet.clone());
        }
        let in_flight = self.count_departure(from, to, &filtered.packet, &arrivals);
        for at in arrivals {
            let in_flight = in_flight.clone();
            let bytes = filtered.packet.clone();
            let via = if cast == DatagramDest::Discovery { Via::Discovery } else { Via::Transport };
            let event = match (sealed.clone(), via) {
                (Some(bytes), _) => {
                    RawEvent::Datagram { from: super::sealing::source(from, via), bytes }
                }
                (None, Via::Discovery) => RawEvent::Discovery { bytes },
                (None, Via::Transport) => {
                    RawEvent::Datagram { from: addresses::transport(from), bytes }
                }
            };
            let plaintext = filtered.packet.clone();
            let datagram = SimEvent::Datagram { to, event, plaintext, in_flight };
            self.event_queue.schedule(at + filtered.extra_delay, datagram);
        }
    }

    fn schedule_next_turn(&mut self, incarnation: Incarnation) {
        let now = self.now;
        let Some(member) = self.member_of(incarnation) else { return };
        let drift = member.drift;
        let Some(process) = member.process.as_ref() else { return };
        let challenge = process.sealing.as_ref().and_then(|sealing| sealing.sealer.deadline());
        let Some(deadline) = process.node.poll_deadline().into_iter().chain(challenge).min() else {
            return;
        };
        self.wake(incarnation, drift.global(deadline).since(now));
    }
}

fn message_of(op: OpId) -> MessageId {
    MessageId(op.0 as u32)
}
