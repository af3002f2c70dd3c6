//! The send side of RSVP: tracks the missing acknowledgements and completes the send.
//!
//! A synchronous send waits for an acknowledgement from each addressee, and its *outcome* lists the
//! addressees by their response. The *level* of a synchronous send says when a receiver
//! acknowledges: once the message has arrived (`OnReceive`), once all earlier ones have too
//! (`OnContiguous`), or once the application has consumed them all (`OnDeliver`). The *wire id* in
//! the header is the send's 14-bit id with the level in the top two bits. In a response, these bits
//! can differ from the request: 0 reports a failure, `OnReceive` that the message waits for the
//! application, and `OnContiguous` that the application has chosen not to receive.
//!
//! A `SendToken` travels with an outgoing message and is resolved when flow control *admits* the
//! message (lets it pass) or the message is refused. `op` identifies the application's operation;
//! to *withdraw* it is to take back its message on cancellation, timeout or close.
//! `capabilities::is_rgroups` tells from flags in a member's UUID whether it runs rgroups or
//! JGroups.

use super::probes::SyncMulticast;
use super::reports::OperationKind;
use super::{ID_MASK, MAX_OUTSTANDING, REMIND, Rsvp, level_of, with_level};
use crate::stack::app::{SyncEnd, SyncOutcome};
use crate::types::capabilities;
use crate::types::send::SyncRequest;
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{Address, Flags, Header, Hints, ProtId};
use crate::{
    AckEvent, AppEvent, Cx, Dir, Flow, FlowEvent, Message, OpId, Query, SendRefusal, SendToken,
    SyncLevel, Time, TimerKey, Trace, Uuid, View, ViewId, Withdrawal,
};
use alloc::collections::btree_map::Entry;
use alloc::vec::Vec;
use core::mem;

/// A synchronous send whose id is still in use.
#[derive(Debug)]
pub(super) struct PendingSync {
    /// The caller's token. `None` if no caller waits and only the id is reserved (`RSVP_NB`).
    token: Option<SendToken>,
    pub(super) op: Option<OpId>,
    /// The id including the level bits, as sent.
    wire_id: i16,
    level: SyncLevel,
    /// The deadline.
    pub(super) until: Option<Time>,
    /// When the message is next retransmitted to the awaited members.
    repeat_at: Time,
    /// The addressees that have not responded.
    pub(super) awaited: Vec<Uuid>,
    /// The awaited members that reported that the message has arrived and waits for the
    /// application.
    received_by: Vec<Uuid>,
    acknowledged: Vec<Uuid>,
    /// The JGroups members that are counted in `acknowledged` because the reliable layers confirmed
    /// that they received the message, although no RSVP acknowledgement had arrived from them.
    by_stability: Vec<Uuid>,
    failed: Vec<Uuid>,
    /// The addressees that discarded the message because they have chosen not to receive.
    not_receiving: Vec<Uuid>,
    /// The addressees that left before responding.
    left: Vec<Uuid>,
    /// The number of copies that flow control has not admitted yet. A message to a subset of the
    /// members is sent as one unicast copy per addressee; any other message is a single copy.
    pub(super) unadmitted: u32,
    /// Whether at least one copy was admitted. From then on the message cannot be withdrawn.
    pub(super) admitted: bool,
    /// Whether the addressees were listed explicitly, or the message is a unicast to this member.
    /// If so, this member acknowledges its own message at the requested level. Otherwise it
    /// acknowledges as soon as the message loops back.
    has_explicit_addressees: bool,
    /// Whether the message is a receipt request, which members without RSVP answer too.
    is_receipt_request: bool,
    pub(super) multicast: Option<SyncMulticast>,
    /// For a multicast, the view from which `awaited` was taken. The event for that view may reach
    /// this layer after the send, and must then not remove any awaited member.
    view: Option<ViewId>,
    /// Whether the wait has ended. The entry then only reserves the id until the awaited members
    /// respond.
    expired: bool,
    /// Whether the caller has received an outcome, which lists the awaited members as missing.
    reported: bool,
}

/// A synchronous message that flow control has not admitted yet.
#[derive(Debug)]
pub(super) struct Unadmitted {
    pub(super) id: u16,
    /// The addressee, if this is one copy of a message to a subset.
    pub(super) copy_for: Option<Uuid>,
    /// The token of an operation that waits only for admission (`RSVP_NB`).
    pub(super) caller: Option<SendToken>,
}

/// Metrics of synchronous sends.
#[derive(Debug, Default)]
pub(super) struct Counters {
    begun: u64,
    complete: u64,
    timed_out: u64,
    closed: u64,
    abandoned: u64,
    repeats: u64,
    acks_received: u64,
    /// The received acknowledgements that were duplicates, late, or for an unknown message.
    acks_ignored: u64,
    failures_reported: u64,
}

impl Counters {
    fn end(&mut self, end: SyncEnd) {
        match end {
            SyncEnd::Complete => self.complete += 1,
            SyncEnd::TimedOut => self.timed_out += 1,
            SyncEnd::Closed => self.closed += 1,
            SyncEnd::Abandoned => self.abandoned += 1,
        }
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("syncs", self.begun);
        out("syncs_complete", self.complete);
        out("syncs_timed_out", self.timed_out);
        out("syncs_closed", self.closed);
        out("syncs_abandoned", self.abandoned);
        out("sync_repeats", self.repeats);
        out("acks_received", self.acks_received);
        out("acks_ignored", self.acks_ignored);
        out("failures_told", self.failures_reported);
    }
}

impl PendingSync {
    /// Records that flow control admitted the message, and schedules its first retransmission.
    pub(super) fn admitted(&mut self, repeat_at: Time) {
        if !self.admitted {
            (self.admitted, self.repeat_at) = (true, repeat_at);
        }
    }
}

impl Rsvp {
    /// Returns the request that the flags `RSVP` and `RSVP_NB` imply, for a message without an
    /// explicit one.
    pub(super) fn request_from_flags(&self, msg: &Message, now: Time) -> Option<SyncRequest> {
        let level = self.default_level();
        let until = Some(now + self.config.timeout);
        msg.has(Flags::RSVP | Flags::RSVP_NB).then_some(SyncRequest { level, until, to: None })
    }

    pub(super) fn default_level(&self) -> SyncLevel {
        if self.config.ack_on_delivery { SyncLevel::OnDeliver } else { SyncLevel::OnContiguous }
    }

    /// Starts a synchronous send: assigns an id, adds the header and records the addressees.
    pub(super) fn begin(
        &mut self,
        msg: &mut Message,
        request: SyncRequest,
        cx: &mut Cx<'_>,
    ) -> Flow {
        let local = cx.local();
        let dest = msg.dest.as_ref().and_then(Address::uuid);
        let loops = !msg.hints.contains(Hints::DONT_LOOPBACK);
        let subset = request.to.filter(|_| msg.is_multicast());
        let mut awaited: Vec<Uuid> = match (&subset, dest) {
            (Some(to), _) => to.to_vec(),
            (None, Some(d)) => [d].into(),
            (None, None) => {
                cx.group().members().iter().copied().filter(|m| loops || *m != local).collect()
            }
        };
        awaited.sort_unstable();
        awaited.dedup();
        // Some addressees may have left while the message was queued above.
        let left = awaited.extract_if(.., |m| subset.is_some() && !cx.is_member(*m)).collect();
        if subset.is_some() && msg.hints.contains(Hints::DONT_BLOCK) {
            let by = blocked_members(&awaited, msg, cx);
            if !by.is_empty() {
                cx.discard(msg, SendRefusal::WouldBlock { by });
                return Flow::Stop;
            }
            // Let the copies wait for credit from here on. If one were refused after others had
            // been sent, the send would wait for an acknowledgement that never comes.
            msg.hints -= Hints::DONT_BLOCK;
        }
        let Some(id) = self.free_id() else {
            cx.discard(msg, SendRefusal::WouldBlock { by: self.awaited_by_oldest_send() });
            return Flow::Stop;
        };
        let background = msg.has(Flags::RSVP_NB);
        let token = if background { None } else { msg.token.take() };
        let op = token.as_ref().and_then(SendToken::op);
        self.counters.begun += 1;
        let wire_id = with_level(id, request.level);
        let copies = if subset.is_some() { awaited.len() as u32 } else { 1 };
        let multicast =
            SyncMulticast::of(msg, self.streams.view(), cx).filter(|_| subset.is_none());
        self.syncs.insert(
            id,
            PendingSync {
                token,
                op,
                wire_id,
                level: request.level,
                until: request.until,
                repeat_at: cx.now + self.config.resend_interval,
                is_receipt_request: msg.headers.get(ProtId::GMS).is_some(),
                has_explicit_addressees: subset.is_some() || dest == Some(local),
                multicast,
                view: multicast.and(cx.group().view.as_ref()).map(|view| view.id),
                awaited: awaited.clone(),
                received_by: Vec::new(),
                acknowledged: Vec::new(),
                by_stability: Vec::new(),
                failed: Vec::new(),
                not_receiving: Vec::new(),
                left,
                unadmitted: copies,
                admitted: false,
                expired: false,
                reported: false,
            },
        );
        if let Some(at) = request.until {
            cx.arm(TimerKey(u64::from(id)), at);
        }
        self.warn_if_rsvp_unknown(id, cx);
        if cx.armed(REMIND).is_none() {
            cx.arm(REMIND, cx.now + self.config.resend_interval);
        }
        if !background {
            msg.flags |= Flags::RSVP;
        }
        let header = RsvpHeader { kind: RsvpKind::Request, id: wire_id };
        msg.headers.put(ProtId::RSVP, Header::Rsvp(header));
        if subset.is_none() {
            if msg.is_multicast() && request.level != SyncLevel::OnReceive {
                self.streams.add_other_stream_seqno(msg, cx);
            }
            let caller = msg.token.take();
            let op = op.or(caller.as_ref().and_then(SendToken::op));
            msg.token = Some(self.track(Unadmitted { id, copy_for: None, caller }, op, cx));
            return Flow::Pass;
        }
        let whole = mem::take(msg);
        for m in awaited {
            let mut copy = whole.clone();
            copy.dest = Some(m.into());
            copy.token =
                Some(self.track(Unadmitted { id, copy_for: Some(m), caller: None }, op, cx));
            cx.send_down(copy);
        }
        self.finish_if_complete(id, cx);
        Flow::Stop
    }

    /// Returns a token that reports to this layer whether the message was admitted.
    fn track(&mut self, message: Unadmitted, op: Option<OpId>, cx: &mut Cx<'_>) -> SendToken {
        let key = self.next_key;
        self.next_key += 1;
        self.unadmitted.insert(key, message);
        cx.own_token_for(key, op)
    }

    fn free_id(&mut self) -> Option<u16> {
        if self.syncs.len() >= MAX_OUTSTANDING {
            return None;
        }
        while self.syncs.contains_key(&self.next_id) {
            self.next_id = (self.next_id + 1) & ID_MASK;
        }
        let id = self.next_id;
        self.next_id = (self.next_id + 1) & ID_MASK;
        Some(id)
    }

    /// Returns the awaited members of the send with the earliest deadline. Sends without one come
    /// first.
    pub(super) fn awaited_by_oldest_send(&self) -> Vec<Uuid> {
        let oldest = self.syncs.values().min_by_key(|s| s.until);
        oldest.map(|s| s.awaited.clone()).unwrap_or_default()
    }

    /// Handles a response from `by`. docs/reference/wire-extensions.md defines its level bits.
    pub(super) fn acknowledged(&mut self, by: Uuid, wire_id: i16, cx: &mut Cx<'_>) {
        let failed = level_of(wire_id).is_none();
        if !capabilities::is_rgroups(by) {
            self.known_responders.insert(by);
        }
        if !self.late_acks.is_empty()
            && let Entry::Occupied(mut late) = self.late_acks.entry((by, wire_id))
        {
            *late.get_mut() -= 1;
            if *late.get() == 0 {
                late.remove();
            }
            self.counters.acks_received += 1;
            self.counters.acks_ignored += 1;
            return;
        }
        let id = wire_id as u16 & ID_MASK;
        let received =
            level_of(wire_id) == Some(SyncLevel::OnReceive) && capabilities::is_rgroups(by);
        if let Some(sync) = self.syncs.get_mut(&id).filter(|s| received && s.wire_id != wire_id)
            && !sync.received_by.contains(&by)
        {
            return sync.received_by.push(by);
        }
        let has_levels = by == cx.local() || capabilities::is_rgroups(by);
        let matches_send = |s: &&mut PendingSync| {
            s.wire_id == wire_id || (has_levels && !received && s.level == SyncLevel::OnDeliver)
        };
        self.counters.acks_received += 1;
        let awaited = self.syncs.get_mut(&id).filter(matches_send).and_then(|sync| {
            let at = sync.awaited.iter().position(|m| *m == by)?;
            Some((sync, at))
        });
        let Some((sync, at)) = awaited else {
            self.counters.acks_ignored += 1;
            if failed && has_levels {
                self.unreported_failures.insert(by);
            }
            return;
        };
        sync.awaited.remove(at);
        self.counters.failures_reported += u64::from(failed);
        let failed_earlier = sync.token.is_some()
            && sync.level == SyncLevel::OnDeliver
            && self.unreported_failures.remove(&by);
        if failed && sync.token.is_none() {
            self.unreported_failures.insert(by);
        }
        let list = match sync.wire_id == wire_id {
            _ if failed || failed_earlier => &mut sync.failed,
            true => &mut sync.acknowledged,
            false => &mut sync.not_receiving,
        };
        list.push(by);
        cx.trace(|| Trace::RsvpAcked { by, id: wire_id });
        self.finish_if_complete(id, cx);
    }

    /// Handles the response to a probe, which asked `by` whether it missed a multicast. The
    /// response cannot overtake an acknowledgement from `by`, so if `by` is still awaited, it has
    /// missed the message and is listed as failed.
    pub(super) fn missed(&mut self, by: Uuid, probe: u64, cx: &mut Cx<'_>) {
        let id = probe as u16 & ID_MASK;
        let probed =
            |s: &&mut PendingSync| s.multicast.is_some_and(|o| o.probe_number(s.wire_id) == probe);
        let Some(sync) = self.syncs.get_mut(&id).filter(probed) else { return };
        let Some(at) = sync.awaited.iter().position(|m| *m == by) else { return };
        sync.failed.push(sync.awaited.remove(at));
        if sync.token.is_none() && !sync.reported {
            self.unreported_failures.insert(by);
        }
        self.counters.failures_reported += 1;
        self.finish_if_complete(id, cx);
    }

    /// Handles the reliable layer's report that this message and all earlier ones have arrived at
    /// `by`, or at all members if `None`. The report replaces the acknowledgement of JGroups
    /// members, which may not run RSVP.
    pub(super) fn handle_reliable_receipt(
        &mut self,
        wire_id: i16,
        by: Option<Uuid>,
        cx: &mut Cx<'_>,
    ) {
        let id = wire_id as u16 & ID_MASK;
        let Some(sync) = self.syncs.get_mut(&id).filter(|s| s.wire_id == wire_id) else { return };
        if sync.level == SyncLevel::OnDeliver {
            return;
        }
        let is_covered = |m: &Uuid| !capabilities::is_rgroups(*m) && by.is_none_or(|by| by == *m);
        let covered: Vec<Uuid> = sync.awaited.iter().copied().filter(is_covered).collect();
        sync.awaited.retain(|m| !covered.contains(m));
        sync.acknowledged.extend(&covered);
        sync.by_stability.extend(&covered);
        for member in covered {
            *self.late_acks.entry((member, wire_id)).or_default() += 1;
        }
        self.finish_if_complete(id, cx);
    }

    /// Expects a response through GMS from each addressee without RSVP, if the admitted message `id`
    /// is a receipt request.
    pub(super) fn expect_receipts(&mut self, id: u16, cx: &Cx<'_>) {
        let Some(sync) = self.syncs.get(&id).filter(|s| s.is_receipt_request) else { return };
        // A member that joined while a multicast was queued responds too, although it is not awaited.
        let addressees =
            if sync.multicast.is_some() { cx.group().members() } else { &sync.awaited };
        for member in addressees.iter().filter(|m| !capabilities::flushes(**m)) {
            self.receipts.record_request(*member, id);
        }
    }

    /// Handles the response of `by` to a receipt request.
    #[cold]
    pub(super) fn handle_receipt(&mut self, by: Uuid, cx: &mut Cx<'_>) {
        for id in self.receipts.record_response(by) {
            let Some(sync) = self.syncs.get_mut(&id) else { continue };
            let Some(at) = sync.awaited.iter().position(|m| *m == by) else { continue };
            sync.acknowledged.push(sync.awaited.remove(at));
            sync.by_stability.push(by);
            self.finish_if_complete(id, cx);
        }
    }

    /// Emits `MayHaveNoRsvp` once, before the first wait for a member that may never respond.
    fn warn_if_rsvp_unknown(&mut self, id: u16, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get(&id).filter(|s| !self.warned && !s.is_receipt_request)
        else {
            return;
        };
        let silent =
            |m: &&Uuid| !capabilities::is_rgroups(**m) && !self.known_responders.contains(*m);
        if let Some(member) = sync.awaited.iter().find(silent).copied() {
            self.warned = true;
            cx.notify_app(AppEvent::MayHaveNoRsvp { member });
        }
    }

    /// Returns the level at which this member acknowledges its own message.
    pub(super) fn level_of_own(&self, wire_id: i16) -> SyncLevel {
        match self.syncs.get(&(wire_id as u16 & ID_MASK)) {
            Some(s) if s.has_explicit_addressees => s.level,

            // The sender of a multicast does not wait for its own application to consume it. It is
            // enough that the loopback message is in the event queue.
            Some(_) | None => SyncLevel::OnReceive,
        }
    }

    /// Retransmits overdue messages to the awaited members that have not reported their arrival.
    pub(super) fn repeat(&mut self, cx: &mut Cx<'_>) {
        let interval = self.config.resend_interval;
        // Include those that are due soon, so that the timer fires only a few times per interval.
        let due = cx.now + interval / 8;
        let mut missing = Vec::new();
        let mut again = Vec::new();
        for sync in self.syncs.values_mut().filter(|s| s.repeat_at <= due) {
            sync.repeat_at = cx.now + interval;
            let lacks = |m: &&Uuid| !sync.received_by.contains(m);
            let to: Vec<Uuid> = sync.awaited.iter().filter(lacks).copied().collect();
            if sync.admitted && !to.is_empty() {
                missing.extend(to.iter().filter(|_| !sync.expired));
                again.push((sync.wire_id, to, sync.expired));
            }
        }
        missing.sort_unstable();
        missing.dedup();
        if !missing.is_empty() {
            cx.raise(Dir::Down, AckEvent::Unacknowledged(missing));
        }
        for (id, to, expired) in again {
            self.probe(id, &to, cx);
            if expired {
                continue;
            }
            self.counters.repeats += to.len() as u64;
            cx.raise(Dir::Down, AckEvent::RepeatSync { id, to });
        }
        if let Some(next) = self.syncs.values().map(|s| s.repeat_at).min() {
            cx.arm(REMIND, next);
        }
    }

    pub(super) fn finish_if_complete(&mut self, id: u16, cx: &mut Cx<'_>) {
        // If no member is awaited, any copies still queued in flow control are for departed
        // members, so the send completes without waiting for their admission.
        let complete = |s: &PendingSync| s.awaited.is_empty() && (s.admitted || s.unadmitted == 0);
        if self.syncs.get(&id).is_some_and(complete) {
            self.finish(id, SyncEnd::Complete, cx);
        }
    }

    /// Ends the wait, unless it has already expired. The id stays in use while a response can still
    /// arrive, because a later send with the same id would mistake that response for its own.
    pub(super) fn finish(&mut self, id: u16, end: SyncEnd, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get_mut(&id) else { return };
        // The timeout or close may coincide with the view that removes the last awaited member. No
        // acknowledgement is missing then, so the send is reported as complete.
        let is_settled = sync.awaited.is_empty() && end != SyncEnd::Abandoned;
        let end = if is_settled { SyncEnd::Complete } else { end };
        if !mem::replace(&mut sync.expired, true) {
            self.counters.end(end);
        }
        let op = sync.op.take();
        if let Some(token) = sync.token.take() {
            sync.reported = end != SyncEnd::Abandoned;
            if end == SyncEnd::Abandoned {
                self.unreported_failures.extend(&sync.failed);
            } else if let Some(op) = op {
                self.reports.record(op, OperationKind::Send, &sync.failed);
            }
            let outcome = SyncOutcome {
                acknowledged: mem::take(&mut sync.acknowledged),
                left: mem::take(&mut sync.left),
                failed: mem::take(&mut sync.failed),
                not_receiving: mem::take(&mut sync.not_receiving),
                by_stability: mem::take(&mut sync.by_stability),
                missing: sync.awaited.clone(),
                end,
            };
            cx.resolve_sync(token, outcome);
        }
        // A JGroups member that has never responded probably does not run RSVP and would keep the
        // id in use indefinitely. Stop waiting for it, and ignore its acknowledgement if one does
        // arrive.
        let is_silent =
            |m: &mut Uuid| !capabilities::is_rgroups(*m) && !self.known_responders.contains(m);
        for member in sync.awaited.extract_if(.., is_silent).filter(|_| !sync.is_receipt_request) {
            *self.late_acks.entry((member, sync.wire_id)).or_default() += 1;
        }
        if sync.awaited.is_empty() || end == SyncEnd::Closed {
            self.remove(id, cx);
        } else {
            sync.until = None;
            cx.disarm(TimerKey(u64::from(id)));
        }
    }

    fn remove(&mut self, id: u16, cx: &mut Cx<'_>) -> Option<PendingSync> {
        let was_full = self.syncs.len() >= MAX_OUTSTANDING;
        let sync = self.syncs.remove(&id)?;
        self.receipts.forget_send(id);
        cx.disarm(TimerKey(u64::from(id)));
        if self.syncs.is_empty() {
            cx.disarm(REMIND);
        }
        if was_full {
            cx.raise(Dir::Up, FlowEvent::Writable);
        }
        Some(sync)
    }

    /// Handles this member's leave: admitted sends end with their outcome so far, and the others
    /// are withdrawn.
    #[cold]
    pub(super) fn disconnect(&mut self, cx: &mut Cx<'_>) {
        let syncs: Vec<_> = self.syncs.iter().map(|(id, s)| (*id, s.op, s.admitted)).collect();
        for sync in syncs {
            match sync {
                (_, Some(op), false) => {
                    cx.raise(Dir::Down, FlowEvent::Withdraw { op, cause: Withdrawal::Closed });
                }
                (id, ..) => self.finish(id, SyncEnd::Closed, cx),
            }
        }
    }

    pub(super) fn close(&mut self, cx: &mut Cx<'_>) {
        let ids: Vec<u16> = self.syncs.keys().copied().collect();
        for id in ids {
            self.finish(id, SyncEnd::Closed, cx);
        }
        for caller in mem::take(&mut self.unadmitted).into_values().filter_map(|m| m.caller) {
            cx.resolve(caller, Err(SendRefusal::Closed));
        }
    }

    /// Stops waiting for members that left, even if a merge has brought them back: they will not
    /// receive messages sent before the merge. Joining members are never awaited.
    #[cold]
    pub(super) fn install(&mut self, view: &View, cx: &mut Cx<'_>) {
        let local = cx.local();
        let stays = |m: &Uuid| view.contains(*m) && !view.merges_from_different_views(local, *m);
        self.unreported_failures.retain(|m| view.contains(*m));
        self.late_acks.retain(|(m, _), _| stays(m));
        self.receipts.retain_members(stays);
        let ids: Vec<u16> = self.syncs.keys().copied().collect();
        for id in ids {
            let Some(sync) = self.syncs.get_mut(&id).filter(|s| s.view != Some(view.id)) else {
                continue;
            };
            let left: Vec<Uuid> = sync.awaited.iter().copied().filter(|m| !stays(m)).collect();
            sync.awaited.retain(stays);
            sync.left.extend(left);
            self.finish_if_complete(id, cx);
        }
    }

    /// Handles the withdrawal of `op`. If a copy of its message was admitted, only the wait ends,
    /// and the result is true. Otherwise the layers below must withdraw the message.
    #[cold]
    pub(super) fn withdraw(&mut self, op: OpId, cause: Withdrawal, cx: &mut Cx<'_>) -> bool {
        let Some((id, sync)) = self.syncs.iter().find(|(_, s)| s.op == Some(op)) else {
            return false;
        };
        let (id, admitted) = (*id, sync.admitted);
        match cause {
            Withdrawal::Cancelled if admitted => self.finish(id, SyncEnd::Abandoned, cx),
            Withdrawal::Closed if admitted => self.finish(id, SyncEnd::Closed, cx),
            Withdrawal::Cancelled | Withdrawal::Closed | Withdrawal::Expired => {}
        }
        admitted
    }

    /// Handles the refusal of message `id`, or of its copy for one addressee.
    #[cold]
    pub(super) fn refused(
        &mut self,
        id: u16,
        copy_for: Option<Uuid>,
        why: SendRefusal,
        cx: &mut Cx<'_>,
    ) {
        let Some(sync) = self.syncs.get_mut(&id) else { return };
        sync.unadmitted = sync.unadmitted.saturating_sub(1);
        if sync.unadmitted == 0 && !sync.admitted {
            let sync = self.remove(id, cx);
            if let Some(token) = sync.and_then(|s| s.token) {
                cx.resolve(token, Err(why));
            }
            return;
        }
        let left = copy_for.filter(|_| matches!(why, SendRefusal::NotMember(_)));
        if let Some(at) = left.and_then(|m| sync.awaited.iter().position(|x| *x == m)) {
            sync.left.push(sync.awaited.remove(at));
        }
        self.finish_if_complete(id, cx);
    }
}

/// Returns the members of `to` for which a copy of `msg` would block. Of a large message, only the
/// first fragment needs credit.
#[cold]
fn blocked_members(to: &[Uuid], msg: &Message, cx: &Cx<'_>) -> Vec<Uuid> {
    let bytes = match cx.ask_below(|reply| Query::FragmentSize(reply)) {
        Some(size) => msg.length().min(size as usize),
        _ => msg.length(),
    };
    let oob = msg.has(Flags::OOB);
    let is_full = |m: &Uuid| match cx.ask_below(|reply| Query::SendCapacity {
        dest: Some(*m),
        oob,
        bytes,
        reply,
    }) {
        Some(capacity) => !capacity.immediate,
        _ => false,
    };
    to.iter().copied().filter(is_full).collect()
}
