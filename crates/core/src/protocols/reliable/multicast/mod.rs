//! Reliable multicast (JGroups `NAKACK2` and `NAKACK4`).
//!
//! Every multicast gets its sender's next sequence number, and receivers request the retransmission
//! of missing messages. The two protocols differ in how windows are purged. With NAKACK2, all
//! members retain delivered messages until STABLE reports them stable. With NAKACK4, only the
//! sender retains a message, until every member has acknowledged it, and the sender blocks when its
//! window is full ([`acks`]).
//!
//! A member's own multicasts loop back through the transport and are delivered in sequence like all
//! others. A message gets its sequence number on its way down through this layer, so no layer below
//! may refuse it. Multicasts from senders without a window are dropped and counted. Multicasts that
//! arrive before the join is complete are queued, up to a limit.
//!
//! Before a view that excludes members is installed, [`repair`] makes the others agree on the last
//! multicasts of those members. It also implements view synchrony.

mod acks;
mod announce;
mod config;
mod digests;
mod early_multicasts;
mod leave_ack;
mod receipts;
mod receive;
pub(super) mod repair;
mod responder;
mod runs;
mod sync;

pub use config::{MulticastSettings, Nakack2Config, Nakack4Config};

use super::ack_tracker::AckTracker;
use super::backlog::REPORT;
use super::partly_sent::PartlySentMessages;
use super::payload_arena::PayloadArena;
use super::retransmit;
use super::retransmit::{EARLY, RequestSchedule, RetransmitBudget, TICK};
use super::syncs::{SentSyncMessages, SyncArrivalTracker};
use super::window::Window;
use crate::stack::query::{StreamPosition, WindowKind};
use crate::types::message::has_receipt_request_header;
use crate::wire::header::NakAckHeader;
use crate::wire::{Flags, Header, Hints, ProtId};
use crate::{
    Batch, Consumed, Cx, Dir, Event, Facility, Flow, FrequentEvents, Group, Interests, Message,
    MessageRun, Protocol, Query, Replied, RunFlow, SendRefusal, Spec, TimerKey, Trace, Traffic,
    Uuid, VecMap,
};
use acks::Acks;
use alloc::vec::Vec;
use announce::{ANNOUNCE, REPEAT, SendState};
use config::Purging;
use early_multicasts::{EarlyMulticasts, NonMembers};
use leave_ack::LeaveAck;
use receipts::{RECEIPTS, Receipts};
use repair::{REPAIR, Repair};
use responder::RecentRetransmissions;

/// The reliable multicast layer (JGroups `NAKACK2` or `NAKACK4`).
#[derive(Debug, Default)]
pub struct ReliableMulticast {
    settings: MulticastSettings,
    /// The send window of this member's own multicasts.
    send_state: SendState,
    /// This member's unacknowledged synchronous sends.
    syncs: SentSyncMessages,
    /// The sent fragments of messages that are not completely sent, for new members.
    partly_sent: PartlySentMessages,
    /// The acknowledgement state (NAKACK4 only).
    acks: Option<Acks>,
    senders: VecMap<Uuid, Sender>,
    phase: Phase,
    /// The last known sequence numbers of future and former members.
    non_members: NonMembers,
    /// Per sender, the highest sequence number that any member had received, according to the last
    /// STABLE result.
    stable_received: VecMap<Uuid, digests::StableReceived>,
    /// If the installed view is a merged view, the sequence number per sender after which delivery
    /// of its multicasts resumed.
    merged_at: VecMap<Uuid, i64>,
    /// The recent retransmissions by multicast.
    resent: RecentRetransmissions,
    /// Limits the retransmissions per turn.
    budget: RetransmitBudget,
    /// The state of tail repair.
    repair: Repair,
    /// The delivery confirmations that this member awaits before it leaves.
    leave_ack: Option<LeaveAck>,
    /// Whether this member's close has listed the application's multicasts without a seqno as lost.
    has_given_up: bool,
    /// The progress of JGroups members, and of members without RSVP.
    receipts: Receipts,
    /// Holds copies of small payloads, so that they do not keep packet buffers alive.
    arena: PayloadArena,
    /// The timers for retransmission requests.
    schedule: RequestSchedule,
    requests: retransmit::Counters,
    counters: Counters,
}

/// Whether multicasts from other members are delivered.
#[derive(Debug, Default)]
enum Phase {
    /// The join is not complete, so multicasts are queued.
    Joining(EarlyMulticasts),
    /// The join is complete, and multicasts are delivered.
    #[default]
    Joined,
}

/// The receive state for the multicasts of one other member.
#[derive(Clone, Debug)]
struct Sender {
    window: Window,
    /// The window began after this sequence number. Earlier messages may have been skipped.
    start: i64,
    /// The acknowledgement state (NAKACK4 only).
    ack_tracker: AckTracker,
    /// Partly received synchronous messages.
    sync_arrivals: SyncArrivalTracker,
    /// Number of consecutive request rounds without a response.
    unanswered: u32,
    /// Whether the eviction of unstable messages has been reported.
    evicting: bool,
}

#[derive(Debug, Default)]
struct Counters {
    sent: u64,
    received: u64,
    xmit_rsps_sent: u64,
    xmit_rsps_received: u64,
    not_found: u64,
    announcements: u64,
    from_non_members: u64,
}

impl ReliableMulticast {
    /// Creates the layer from a [`Nakack2Config`] or a [`Nakack4Config`].
    #[must_use]
    pub fn new(config: impl Into<MulticastSettings>) -> Self {
        let settings = config.into();
        let s = &settings;
        Self {
            schedule: RequestSchedule::new(s.xmit_interval, s.gap_delay, s.max_xmit_req_size),
            acks: match s.purging {
                Purging::ByStability { .. } => None,
                Purging::ByAcknowledgement(capacity) => Some(Acks::new(capacity)),
            },
            phase: Phase::Joining(EarlyMulticasts::default()),
            settings,
            ..Self::default()
        }
    }

    /// Discards all state of this member's previous incarnation, so that sequence numbers restart
    /// at 1. If they continued, peers would wait for earlier messages that no longer exist.
    fn reset(&mut self, cx: &mut Cx<'_>) {
        self.schedule.reset(cx);
        for key in [ANNOUNCE, REPORT, REPAIR, REPEAT, RECEIPTS] {
            cx.disarm(key);
        }
        *self = Self::new(self.settings);
    }

    /// Returns whether a close has given up on `msg`. It must not be sent, or its subscribers would get a gap
    /// although they lack nothing.
    fn is_abandoned(&self, msg: &Message) -> bool {
        self.has_given_up && msg.serial != 0
    }

    /// Sends a multicast that has waited in this layer.
    fn send_released(&mut self, mut msg: Message, cx: &mut Cx<'_>) {
        if self.is_abandoned(&msg) {
            return cx.discard(&mut msg, SendRefusal::Closed);
        }
        self.assign_seqno(&mut msg, cx);
        cx.send_down(msg);
    }

    /// Assigns the next sequence number to a multicast. If it is a last fragment, first repeats the
    /// fragments that new members have missed.
    fn assign_seqno(&mut self, msg: &mut Message, cx: &mut Cx<'_>) {
        if let Some(missed) = self.partly_sent.note(msg, cx) {
            for mut fragment in missed {
                self.append(&mut fragment, cx);
                cx.send_down(fragment);
            }
        }
        self.append(msg, cx);
    }

    /// Numbers a multicast and retains a copy in the send window.
    fn append(&mut self, msg: &mut Message, cx: &mut Cx<'_>) {
        let id = self.settings.id;
        let seqno = self.send_state.window.append(&mut msg.wire, |n, m| {
            m.headers.put(id, Header::NakAck(NakAckHeader::Msg(n)));
        });
        self.syncs.note(&msg.wire, seqno);
        if msg.has(Flags::NO_TOTAL_ORDER) && has_receipt_request_header(msg) {
            let send = msg.headers.ack_request().map(|request| request.id);
            self.receipts.record_multicast(seqno, send, cx);
        }
        if msg.hints.contains(Hints::DONT_LOOPBACK) {
            // There will be no loopback, so the message counts as delivered now.
            self.send_state.window.mark_delivered(seqno);
            cx.raise(Dir::Up, Event::skipped(cx.local(), seqno));
        }
        self.counters.sent += 1;
        msg.priority = crate::Priority::Data;
        cx.trace(|| Trace::Multicast { seqno });
        if self.acks.is_some() && super::ack_tracker::is_control(msg) {
            cx.trace(|| Trace::Control { to: None, bytes: msg.length() as u64 });
        }
        self.send_state.sent(Some(msg), &self.settings, cx);
    }

    /// Sends the retransmission requests that are due, either early ones or those of the periodic
    /// round.
    fn request_missing(&mut self, cx: &mut Cx<'_>, early: bool) {
        let others_retain = self.acks.is_none();
        for (member, sender) in &mut self.senders {
            let lists = self.schedule.due(&mut sender.window.gaps, early, cx.now);
            if lists.is_empty() {
                continue;
            }
            let target = sender.request_target(*member, early, others_retain, cx);
            let window = (WindowKind::Multicast, sender.window.delivered());
            for list in lists {
                let header = Header::NakAck(NakAckHeader::XmitReq(Some((*member).into())));
                self.requests.request(
                    target,
                    *member,
                    (self.settings.id, header),
                    list,
                    window,
                    cx,
                );
            }
        }
        for sender in self.senders.values() {
            self.schedule.watch(&sender.window.gaps, cx);
        }
    }
}

impl Sender {
    /// Chooses the member to send a retransmission request to. This is normally the sender `of`.
    /// After two rounds without a response, every other round picks a random member, which may have
    /// retained the message.
    fn request_target(
        &mut self,
        of: Uuid,
        early: bool,
        others_retain: bool,
        cx: &mut Cx<'_>,
    ) -> Uuid {
        if early {
            return of;
        }
        self.unanswered = self.unanswered.saturating_add(1);
        if !others_retain || self.unanswered <= 2 || self.unanswered.is_multiple_of(2) {
            return of;
        }
        let local = cx.local();
        let others: Vec<Uuid> =
            cx.group().members().iter().copied().filter(|m| *m != of && *m != local).collect();
        cx.rng().pick(&others).copied().unwrap_or(of)
    }
}

impl Protocol for ReliableMulticast {
    fn spec(&self) -> Spec {
        Spec {
            interests: Interests {
                down: Traffic::Multicast,
                up_with: Some(ProtId::NAKACK2),
                events: true,
                frequent_events: FrequentEvents::CALLS_PENDING,
                consumed: self.acks.is_some(),
                ..Interests::default()
            },
            provides: &[Facility::ReliableMulticast],
            needs_below: &[Facility::Transport],
            needs_above: &[Facility::Membership],
            ..Spec::jgroups(self.settings.id)
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>) {
        self.reset(cx);
        if let Some(acks) = &mut self.acks {
            acks.start(cx);
        }
    }

    fn stop(&mut self, cx: &mut Cx<'_>) {
        if let Some(acks) = &mut self.acks {
            acks.stop(cx);
        }
        self.reset(cx);
    }

    fn down(&mut self, msg: &mut Message, cx: &mut Cx<'_>) -> Flow {
        if msg.has(Flags::NO_RELIABILITY) {
            return Flow::Pass;
        }
        if self.is_abandoned(msg) {
            cx.discard(msg, SendRefusal::Closed);
            return Flow::Stop;
        }
        if self.admit(msg, cx) == Flow::Stop || self.repair.holds_back(msg, cx) {
            return Flow::Stop;
        }
        self.assign_seqno(msg, cx);
        if msg.hints.contains(Hints::DONT_LOOPBACK) {
            self.purge_send_window(cx);
        }
        self.report_send_window_state(cx);
        Flow::Pass
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        if !batch.multicast {
            self.receive_unicasts(batch, cx);
        } else if batch.src == cx.local() {
            self.receive_loopback(batch, cx);
        } else if let Phase::Joining(early) = &mut self.phase {
            let (id, limit) = (self.settings.id, self.settings.early_messages);
            early.buffer_early(batch, id, limit, &mut self.arena, cx);
        } else {
            self.receive(batch, cx);
        }
    }

    fn run_down(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.assign_run_seqnos(run, cx)
    }

    fn run_up(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        self.receive_run(run, cx)
    }

    fn on_event(&mut self, dir: Dir, ev: &Event, cx: &mut Cx<'_>) -> Flow {
        if dir == Dir::Down {
            self.handle_event(ev, cx);
        }
        Flow::Pass
    }

    fn on_timer(&mut self, key: TimerKey, cx: &mut Cx<'_>) {
        match key {
            EARLY => {
                self.schedule.early_fired();
                self.request_missing(cx, true);
            }
            TICK => {
                self.schedule.tick_fired();
                self.acknowledge_all(cx);
                self.request_missing(cx, false);
            }
            REPORT => self.report(cx),
            REPEAT => self.repeat_fragments(cx),
            RECEIPTS => self.send_receipt_request(cx),
            REPAIR => self.advance_repair(cx),
            _ => self.announce(cx),
        }
    }

    fn on_consumed(&mut self, receipts: &Consumed, cx: &mut Cx<'_>) {
        self.consumed(receipts, cx);
    }

    fn answer(&self, query: &Query<'_>, group: &Group) -> Option<Replied> {
        match query {
            Query::Digest(reply) => reply.send(self.digest(group)),
            // Every receiver already knows of sequence number 0, and ignores this announcement.
            Query::ProbeHeader { reply, .. } => {
                reply.send((self.settings.id, Header::NakAck(NakAckHeader::HighestSeqno(0))))
            }
            Query::DigestAtView(view, reply) => {
                let mut digest = self.digest(group);
                self.repair.raise_to_start_of(*view, &mut digest);
                reply.send(digest)
            }
            Query::DigestOf(member, reply) => reply.send(self.digest_of(*member, group)),
            Query::DeliveredUpTo { of, multicast: true, reply } => {
                self.pair(*of, group).and_then(|pair| reply.send(pair.delivered))
            }
            Query::InterruptedAfter(StreamPosition::Multicast { of, seqno }, reply) => {
                reply.send(self.senders.get(of)?.start.wrapping_sub(*seqno) >= 0)
            }
            Query::DeliveredAhead(reply) => {
                let mut all = self.senders.iter().chain(self.repair.excluded());
                let ahead =
                    all.any(|(m, s)| group.is_member(*m) && s.window.has_out_of_order_delivery());
                reply.send(ahead)
            }
            Query::MergeBoundary(of, reply) => reply.send(self.merged_at.get(of).copied()?),
            Query::FormerMembers(reply) => reply.send(self.non_members.former().collect()),
            Query::FragmentRepeatedAt(reply) => reply.send(self.partly_sent.repeated_at()?),
            Query::HasBoundedWindow(reply) => reply.send(self.acks.is_some()),
            Query::MulticastsBlocked(reply) => reply.send(self.repair.are_multicasts_held()),
            Query::Unsent(reply) => reply.send(self.unsent(group)?),
            Query::Queued(filter, reply) if filter.dest.is_none() => {
                let backlogged = self.acks.iter().flat_map(|acks| acks.backlog.queued(None));
                filter.answer(reply, self.repair.held_back().iter().chain(backlogged))
            }
            Query::Unconfirmed(reply) => reply.send(self.unconfirmed()?),
            Query::SendWindowCapacity(reply) => reply.send(self.send_window_capacity(group)?),
            Query::SendCapacity { dest: None, bytes, reply, .. } => {
                reply.send(self.send_capacity(*bytes as u64, group.local)?)
            }
            Query::Windows(reply) => {
                let gauge = |m: &Uuid, w: &Window| w.gauge(*m, WindowKind::Multicast);
                let own = gauge(&group.local, &self.send_state.window);
                let others = self.senders.iter().map(|(m, s)| gauge(m, &s.window));
                reply.send(core::iter::once(own).chain(others).collect())
            }
            _ => None,
        }
    }

    fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        let windows = || self.senders.values().map(|s| &s.window);
        let c = &self.counters;
        out("num_messages_sent", c.sent);
        out("num_messages_received", c.received);
        self.requests.inspect("retransmissions", out);
        out("xmit_rsps_sent", c.xmit_rsps_sent);
        out("xmit_rsps_received", c.xmit_rsps_received);
        out("not_found", c.not_found);
        out("announcements", c.announcements);
        out("non_member_messages", c.from_non_members);
        out("current_seqno", self.send_state.window.received() as u64);
        out("xmit_table_missing_messages", windows().map(|w| w.gaps.count()).sum());
        let own = &self.send_state.window;
        out("xmit_table_num_current_rows", windows().count() as u64 + 1);
        out("size_of_all_messages", own.bytes() + windows().map(Window::bytes).sum::<u64>());
        out("num_kept_messages", own.messages() + windows().map(Window::messages).sum::<u64>());
        out("evicted_unstable_messages", windows().map(Window::evicted).sum());
        if let Some(acks) = &self.acks {
            acks.inspect(own, out);
            out(
                "unconsumed_messages",
                self.senders.values().map(|s| s.ack_tracker.unconsumed()).sum(),
            );
        }
        let r = &self.repair;
        out("tail_repairs", r.counters.runs);
        out("tail_repair_running", u64::from(r.is_running()));
        out("tail_messages_fetched", r.counters.fetched);
        out("tail_messages_pushed", r.counters.pushed);
        out("tails_unknown", r.counters.unknown);
        out("multicasts_waiting_for_view", r.held_back().len() as u64);
        out("bytes_kept_of_former_members", r.held().0);
        out("messages_kept_of_former_members", r.held().1);
    }

    fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.send_state.check_invariants(check);
        self.schedule.check_invariants(check);
        self.receipts.check_invariants(check);
        self.repair.check_invariants(check);
        if let Some(acks) = &self.acks {
            acks.check_invariants(check);
        }
        for sender in self.senders.values() {
            sender.window.check_invariants(check);
            sender.ack_tracker.check_invariants(check);
            check.timer(!sender.window.gaps.is_empty(), TICK, "missing multicasts");
        }
        if check.is_at_rest() {
            check.only_members(self.senders.keys(), "the senders");
            check.only_members(self.stable_received.keys(), "the stability results");
            check.only_members(self.merged_at.keys(), "the merge positions");
            self.partly_sent.check_invariants(check);
            check.total(self.senders.len() + 1, check.group().members().len(), "windows");
        }
    }
}

#[cfg(test)]
mod tests;
