//! The receiver's half: when a synchronous message is acknowledged.
//!
//! "Received" is what the reliable layers say ([`AckEvent::SyncArrived`]), as the message may wait in
//! a window for others. "Contiguous" is true of an ordered message that comes by here; an
//! out-of-band one waits until the window has moved over it. "Delivered" is what the application has
//! consumed ([`inbox`](super::inbox)), and everything before it. If that takes long, the sender is told
//! that the message is here, so that it does not repeat it.

use super::coverage::Coverage;
use super::flush_payload::FlushPayload;
use super::inbox::{Inboxes, Source};
use super::{HOLDING, ID_MASK, Rsvp, level_of, with_level};
use crate::types::batch::Marks;
use crate::types::capabilities;
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{
    Batch, Consumed, Cx, Disposition, Message, Pool, RsvpTag, SyncLevel, Time, Uuid, View, wire,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Answers that are remembered until their message comes by; beyond it a message is answered twice.
const MOST_EARLY: usize = 65_536;

/// What is owed to others.
#[derive(Debug, Default)]
pub(super) struct Answering {
    pub(super) inboxes: Inboxes,
    /// Acknowledged while it was still in a window.
    early: BTreeSet<(Uuid, i16)>,
    /// Out-of-band messages that wait for what was sent before them.
    ahead: Vec<Ahead>,
    /// Sources with a consumed message whose answer is due unless an earlier one is missing.
    stalled: BTreeSet<Source>,
    /// Members that were told of a failure. That answer and later ones are sent in order, so that
    /// none overtakes it.
    told_of_failure: BTreeSet<Uuid>,
    pub(super) sent: u64,
    /// Of these, that the application could not handle the message.
    failures: u64,
}

#[derive(Debug)]
struct Ahead {
    source: Source,
    coverage: Coverage,
    id: i16,
}

impl Answering {
    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("acks_sent", self.sent);
        out("callbacks_failed", self.failures);
        out("acks_delayed", (self.ahead.len() + self.stalled.len()) as u64);
    }

    /// Whether the message `id` of `source` has arrived and is yet to be acknowledged.
    pub(super) fn owes(&self, source: Source, id: i16) -> bool {
        self.ahead.iter().any(|a| a.source == source && a.id == id) || self.inboxes.owes(source, id)
    }

    /// Whether nothing waits for what is missing.
    fn is_in_order(&self) -> bool {
        self.ahead.is_empty() && self.stalled.is_empty()
    }
}

fn response(to: Uuid, id: i16) -> wire::Message {
    let header = RsvpHeader { kind: RsvpKind::Response, id };
    wire::Message::unicast(to, Body::Empty)
        .into_control()
        .with_flags(Flags::RSVP | Flags::OOB)
        .with_header(ProtId::RSVP, Header::Rsvp(header))
}

impl Rsvp {
    /// Messages for the application.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (src, oob) = (batch.src, batch.oob);
        let source = (src, batch.multicast);
        if !batch.marks().meets(Marks::of(ProtId::RSVP)) {
            return self.answering.inboxes.enter_all(source, batch.messages_mut(), &self.streams);
        }
        batch.retain(|m| {
            let Some(Header::Rsvp(h)) = m.headers.get(ProtId::RSVP) else {
                self.answering.inboxes.enter(source, m, &self.streams);
                return true;
            };
            let h = *h;
            match h.kind {
                RsvpKind::Request => {
                    self.answering.inboxes.enter(source, m, &self.streams);
                    self.answer_request(source, oob, h.id, m, cx);
                }
                RsvpKind::Response => self.acknowledged(src, h.id, cx),
                RsvpKind::RequestOnly => {
                    if let Some(payload) = FlushPayload::read(m) {
                        self.flush_step(src, payload, cx);
                    }
                }
            }
            let keep = h.kind == RsvpKind::Request;
            if !keep && m.receipt.pool != Pool::Exempt {
                cx.mark_consumed(Consumed::one(src, m.receipt));
            }
            keep
        });
    }

    /// What the sender `src` of this id waits for.
    fn level_asked(&self, src: Uuid, wire_id: i16, cx: &Cx<'_>) -> SyncLevel {
        if src == cx.local() {
            return self.level_of_own(wire_id);
        }
        match capabilities::is_rgroups(src) {
            true => level_of(wire_id).unwrap_or(self.default_level()),
            false => self.default_level(),
        }
    }

    /// Answers the request in `m`, now or later.
    fn answer_request(
        &mut self,
        source: Source,
        oob: bool,
        wire_id: i16,
        m: &mut Message,
        cx: &mut Cx<'_>,
    ) {
        let src = source.0;
        let coverage = self.streams.coverage_of(src, m);
        match self.level_asked(src, wire_id, cx) {
            SyncLevel::OnReceive => {
                if !self.answering.early.remove(&(src, wire_id)) {
                    self.acknowledge(src, wire_id, Disposition::Handled, cx);
                }
            }
            SyncLevel::OnContiguous => {
                if !oob && !coverage.spans_streams(m) {
                    self.acknowledge(src, wire_id, Disposition::Handled, cx);
                } else {
                    self.answering.ahead.push(Ahead { source, coverage, id: wire_id });
                }
            }
            SyncLevel::OnDeliver => {
                m.receipt.rsvp = Some(RsvpTag { id: wire_id });
                self.answering.inboxes.owe(source, wire_id, m.receipt.place, coverage, cx.now);
                if cx.armed(HOLDING).is_none() {
                    cx.arm(HOLDING, cx.now + self.config.resend_interval / 2);
                }
            }
        }
    }

    /// A message of `from` is in a window, as a whole.
    pub(super) fn arrived(&mut self, from: Uuid, wire_id: i16, cx: &mut Cx<'_>) {
        let received = self.level_asked(from, wire_id, cx) == SyncLevel::OnReceive;
        if !received || !cx.is_member(from) {
            return;
        }
        self.acknowledge(from, wire_id, Disposition::Handled, cx);
        if self.answering.early.len() < MOST_EARLY {
            self.answering.early.insert((from, wire_id));
        }
    }

    /// The application consumed something.
    pub(super) fn consumed(&mut self, what: &Consumed, cx: &mut Cx<'_>) {
        let Some(source @ (_, multicast)) = self.answering.inboxes.consumed(what) else { return };
        if multicast {
            self.flushes.note(what.disposition, cx.group().members());
        }
        if self.answering.inboxes.may_be_due(source) {
            self.answering.stalled.insert(source);
        }
    }

    fn answer_consumed(&mut self, source: Source, cx: &mut Cx<'_>) {
        if !self.answering.inboxes.may_be_due(source) {
            return;
        }
        let due = self.answering.inboxes.due(source, |c| self.streams.has_delivered(source, c, cx));
        for owed in due {
            self.acknowledge(source.0, owed.id, owed.disposition, cx);
        }
        match self.answering.inboxes.may_be_due(source) {
            true => self.answering.stalled.insert(source),
            false => self.answering.stalled.remove(&source),
        };
    }

    /// A turn is over: what was missing may have come.
    pub(super) fn answer_what_is_in_order(&mut self, cx: &mut Cx<'_>) {
        if self.answering.is_in_order() {
            return;
        }
        let ahead = core::mem::take(&mut self.answering.ahead);
        for a in ahead {
            if self.streams.has_delivered(a.source, &a.coverage, cx) {
                self.acknowledge(a.source.0, a.id, Disposition::Handled, cx);
            } else {
                self.answering.ahead.push(a);
            }
        }
        for source in core::mem::take(&mut self.answering.stalled) {
            self.answer_consumed(source, cx);
        }
    }

    fn acknowledge(&mut self, to: Uuid, wire_id: i16, how: Disposition, cx: &mut Cx<'_>) {
        let failed = how == Disposition::Failed;
        self.answering.failures += u64::from(failed);
        let understands = to == cx.local() || capabilities::is_rgroups(to);
        let said = match (how, understands) {
            (Disposition::Handled, _) | (Disposition::NotReceiving, false) => wire_id,
            (Disposition::NotReceiving, true) => {
                with_level(wire_id as u16 & ID_MASK, SyncLevel::OnContiguous)
            }
            (Disposition::Failed, true) => super::without_level(wire_id),
            // JGroups has no negative answer. Its send times out instead.
            (Disposition::Failed, false) => return,
        };
        if to == cx.local() {
            return self.acknowledged(to, said, cx);
        }
        if !cx.is_member(to) {
            return;
        }
        self.answering.sent += 1;
        let mut answer = response(to, said).with_flags(Flags::DONT_BUNDLE);
        self.answering.told_of_failure.extend(failed.then_some(to));
        if self.answering.told_of_failure.contains(&to) {
            answer.flags -= Flags::OOB;
        }
        cx.send_down(answer);
    }

    /// Whoever has waited for long for an application to consume its message is told that it is
    /// here: early enough that it is not repeated, and once. A member of another toolkit would take
    /// that for the answer.
    pub(super) fn say_what_is_here(&mut self, cx: &mut Cx<'_>) {
        let interval = self.config.resend_interval;
        let now = cx.now;
        let until = Time(now.0.saturating_sub((interval / 4).as_nanos() as u64));
        for (to, id) in self.answering.inboxes.untold(until) {
            if to != cx.local() && cx.is_member(to) && capabilities::is_rgroups(to) {
                let id = with_level(id as u16 & ID_MASK, SyncLevel::OnReceive);
                cx.send_down(response(to, id));
            }
        }
        if self.answering.inboxes.has_untold() {
            cx.arm(HOLDING, now + interval / 2);
        }
    }

    /// Nothing is owed to whoever is not in the view.
    pub(super) fn forget_leavers(&mut self, view: &View) {
        let answering = &mut self.answering;
        answering.inboxes.retain(|m| view.contains(m));
        answering.told_of_failure.retain(|m| view.contains(*m));
        answering.early.retain(|(m, _)| view.contains(*m));
        answering.ahead.retain(|a| view.contains(a.source.0));
        answering.stalled.retain(|(m, _)| view.contains(*m));
    }
}
