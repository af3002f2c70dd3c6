//! Starts a synchronous send, and follows its message until flow control admits or refuses it.

use super::addressees::{Addressees, Status};
use super::admissions::Origin;
use super::jgroups::{RECEIPT, ShortId, uses_envelope};
use super::ledger::Stream;
use super::probes::SyncMulticast;
use super::waiting::{Carrier, PendingSync, Phase};
use super::{REMIND, Rsvp, lane};
use crate::stack::app::SyncEnd;
use crate::stack::queued::Path;
use crate::stack::size::first_fragment_len;
use crate::types::capabilities;
use crate::types::incident::Incidents;
use crate::types::send::SyncRequest;
use crate::wire::envelope::{AckRequest, Extension};
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{Address, Flags, Header, Hints, ProtId};
use crate::{
    AckEvent, Cx, Dir, Flow, Mark, Message, OpId, Query, SendRefusal, SendToken, SyncLevel, Time,
    TimerKey, Uuid,
};
use alloc::boxed::Box;
use alloc::vec::Vec;
use core::mem;

/// A synchronous message that flow control has not admitted yet. A message to a subset of the
/// members is sent as one unicast copy per addressee, and some copies may outlive the
/// [`PendingSync`].
#[derive(Debug)]
pub(super) struct QueuedCopy {
    pub(super) id: u64,
    short_id: Option<ShortId>,
    pub(super) dest: Option<Uuid>,
    /// The origin of a multicast.
    origin: Option<Origin>,
    /// The token of an operation that waits only for admission (`RSVP_NB`).
    pub(super) caller: Option<SendToken>,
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

    /// Starts a synchronous send: assigns an id, adds the request and records the addressees.
    pub(super) fn begin(
        &mut self,
        msg: &mut Message,
        request: SyncRequest,
        cx: &mut Cx<'_>,
    ) -> Flow {
        let SyncRequest { level, until, to } = request;
        let mut addressees = addressees_of(msg, to.as_deref(), cx);
        let is_direct = msg.hints.contains(Hints::DIRECT);
        // ROUTES makes the copies of a direct message.
        let is_subset = to.is_some() && msg.is_multicast() && !is_direct;
        let mut subset = Vec::new();
        let mut carrier = Carrier::Unicasts;
        if is_direct {
            carrier = Carrier::Direct { is_subset: to.is_some() };
            msg.sync = to.is_some().then(|| Box::new(SyncRequest { level, until, to }));
        } else if is_subset {
            // Some addressees may have left while the message was queued above.
            addressees.settle(Status::Left, |m| !cx.is_member(m));
            subset.extend(addressees.silent());
        } else if msg.is_multicast() {
            carrier = Carrier::Multicast(SyncMulticast::of(msg, self.streams.view(), cx));
            if level != SyncLevel::OnReceive {
                self.streams.add_other_stream_seqno(msg, cx);
            }
        }
        if is_subset && msg.hints.contains(Hints::DONT_BLOCK) {
            let by = blocked_members(&subset, msg, cx);
            if !by.is_empty() {
                cx.discard(msg, SendRefusal::WouldBlock { by });
                return Flow::Stop;
            }
            // Let the copies wait for credit from here on. If one were refused after others had
            // been sent, the send would wait for an acknowledgement that never comes.
            msg.hints -= Hints::DONT_BLOCK;
        }

        self.last_id += 1;
        let id = self.last_id;
        msg.headers.put_extension(Extension::AckRequest(AckRequest { id, level }));
        let short_id =
            if is_direct { None } else { self.short_id_for(msg, addressees.members(), cx) };
        if let Some(id) = short_id {
            self.with_short_id.insert(self.last_id);
            msg.headers.put(ProtId::RSVP, Header::Rsvp(RsvpHeader { kind: RsvpKind::Request, id }));
        }
        let op = msg.token.as_ref().and_then(SendToken::op);
        let mut token = None;
        if !msg.has(Flags::RSVP_NB) {
            msg.flags |= Flags::RSVP;
            token = msg.token.take();
        }

        let phase = Phase::Queued { copies: if is_subset { subset.len() } else { 1 } };
        let repeat_at = cx.now + self.config.resend_interval;
        let route = self.route_of(msg, cx).unwrap_or(lane::RAW);
        for &member in &subset {
            self.ledger.record_sent(Stream { route, dest: Some(member) }, false);
        }
        let mut sync = PendingSync {
            phase,
            addressees,
            token,
            level,
            until,
            repeat_at,
            relies_on_rsvp: short_id.is_some_and(|id| id != RECEIPT),
            carrier,
            route,
            position: self.ledger.tick(),
            incidents: Incidents::default(),
            accounted: Incidents::default(),
        };
        sync.begin_incidents(&self.ledger);
        if level == SyncLevel::OnDeliver
            && sync.multicast().is_some()
            && Path::of(msg, true, cx) != Path::Ordered
            && cx.ask_below(|reply| Query::Sequencer(reply)).is_some()
        {
            self.unordered_syncs.insert(id);
        }
        self.syncs.insert(id, Box::new(sync));
        if let Some(at) = until {
            cx.arm(TimerKey(id), at);
        }
        cx.arm_if_idle(REMIND, repeat_at);

        if !is_subset {
            let dest = msg.dest.as_ref().and_then(Address::uuid);
            let origin = (dest.is_none() && !is_direct).then(|| Origin::new(route, cx));
            let queued = QueuedCopy { id, short_id, dest, origin, caller: msg.token.take() };
            msg.token = Some(self.track(queued, op, cx));
            return Flow::Pass;
        }
        let whole = mem::take(msg);
        for member in subset {
            let queued =
                QueuedCopy { id, short_id, dest: Some(member), origin: None, caller: None };
            let mut copy = whole.clone();
            copy.dest = Some(member.into());
            copy.token = Some(self.track(queued, op, cx));
            cx.send_down(copy);
        }
        self.finish_if_complete(id, cx);
        Flow::Stop
    }

    /// Returns the id for JGroups' RSVP header, if `msg` needs one.
    fn short_id_for(&mut self, msg: &Message, to: &[Uuid], cx: &Cx<'_>) -> Option<ShortId> {
        if msg.headers.get(ProtId::GMS).is_some() {
            return Some(RECEIPT);
        }
        if to.iter().all(|m| uses_envelope(*m, cx)) {
            return None;
        }
        Some(self.jgroups.next_id())
    }

    /// Returns an unused key for a token of this layer.
    pub(super) fn new_key(&mut self) -> u64 {
        self.next_key += 1;
        self.next_key
    }

    /// Returns a token that reports to this layer whether `copy` was admitted.
    fn track(&mut self, copy: QueuedCopy, op: Option<OpId>, cx: &mut Cx<'_>) -> SendToken {
        let key = self.new_key();
        self.queued.insert(key, copy);
        cx.own_token_for(key, op)
    }

    pub(super) fn admitted(&mut self, copy: &QueuedCopy, cx: &mut Cx<'_>) {
        if let Some(origin) = copy.origin {
            self.record_admission(origin, cx);
        }
        if let Some(short_id) = copy.short_id {
            self.expect_responses(copy, short_id, cx);
        }
        let Some(sync) = self.syncs.get_mut(&copy.id) else { return };
        if sync.is_queued() {
            sync.phase = Phase::Sent;
            sync.repeat_at = cx.now + self.config.resend_interval;
        }
        if sync.until.is_some_and(|at| at <= cx.now) {
            return self.finish(copy.id, SyncEnd::TimedOut, cx);
        }
        self.finish_if_complete(copy.id, cx);
    }

    /// Records the responses in JGroups' formats that `copy` will cause.
    #[cold]
    fn expect_responses(&mut self, copy: &QueuedCopy, short_id: ShortId, cx: &mut Cx<'_>) {
        if short_id == RECEIPT {
            // Reliable multicast counts these responses, and sees the multicast requests itself.
            if let Some(to) = copy.dest {
                cx.raise(Dir::Down, AckEvent::ReceiptRequested { id: copy.id, to });
            }
            return;
        }
        if let Some(multicast) = self.syncs.get(&copy.id).and_then(|sync| sync.multicast()) {
            self.jgroups.record_multicast(multicast, short_id, cx);
        }
        // A member that joined while a multicast was queued responds too, although it is not
        // awaited.
        let receivers =
            if copy.dest.is_some() { copy.dest.as_slice() } else { cx.group().members() };
        for &member in receivers {
            if !uses_envelope(member, cx) {
                let sends = self.jgroups.record_request(member, short_id);
                sends.retain(|id| self.syncs.contains_key(id));
                sends.push(copy.id);
            }
        }
    }

    #[cold]
    pub(super) fn refused(&mut self, copy: &QueuedCopy, why: SendRefusal, cx: &mut Cx<'_>) {
        let Some(sync) = self.syncs.get_mut(&copy.id) else { return };
        if let Phase::Queued { copies } = &mut sync.phase {
            *copies -= 1;
            if *copies == 0 {
                cx.mark_if(Mark::BackgroundSendRefused, || sync.token.is_none());
                if let Some(token) = self.remove(copy.id, cx).and_then(|sync| sync.token) {
                    cx.mark_if(Mark::QueuedSyncSendClosed, || why == SendRefusal::Closed);
                    cx.resolve(token, Err(why));
                }
                return;
            }
        }
        if matches!(why, SendRefusal::NotMember(_)) {
            sync.addressees.settle(Status::Left, |m| Some(m) == copy.dest);
        }
        self.finish_if_complete(copy.id, cx);
    }
}

/// Returns the members that must acknowledge `msg`.
fn addressees_of(msg: &Message, subset: Option<&[Uuid]>, cx: &Cx<'_>) -> Addressees {
    let mut members = Vec::new();
    if let Some(dest) = msg.dest.as_ref().and_then(Address::uuid) {
        members.push(dest);
    } else if let Some(subset) = subset {
        members.extend(subset);
    } else {
        members.extend(cx.group().members());
        members.retain(|m| capabilities::is_visible_to(*m, cx.local()));
        if msg.hints.contains(Hints::DONT_LOOPBACK) {
            members.retain(|m| *m != cx.local());
        }
    }
    members.sort_unstable();
    members.dedup();
    Addressees::new(members)
}

/// Returns the members of `to` for which a copy of `msg` would block. Of a large message, only the
/// first fragment needs credit.
#[cold]
fn blocked_members(to: &[Uuid], msg: &Message, cx: &Cx<'_>) -> Vec<Uuid> {
    let bytes = first_fragment_len(msg.length() as u64, cx) as usize;
    let oob = msg.has(Flags::OOB);
    let is_full = |m: &Uuid| {
        cx.ask_below(|reply| Query::SendCapacity { dest: Some(*m), oob, bytes, reply })
            .is_some_and(|capacity| !capacity.immediate)
    };
    to.iter().copied().filter(is_full).collect()
}
