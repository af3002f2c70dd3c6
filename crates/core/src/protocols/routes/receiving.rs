//! Handles the frames of the peers, and passes their messages up.

use super::{MessagesMissed, Routes, SEND, cost_of, schedule_report};
use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::stack::size::MAX_PAYLOAD_LEN;
use crate::types::message_run::Account;
use crate::wire::session::{
    Entry, FrameKind, Label, NO_WINDOW, Scope, SessionFrame, read_chunk, read_credits, read_hashes,
};
use crate::wire::{Extension, Hints, Payloads, ProtId};
use crate::{AckEvent, Batch, Cx, Dir, DropReason, Mark, Message, MessageRun, Pool, Uuid};
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;

/// The size of the largest entry: a payload, and a margin for its headers.
const MAX_ENTRY_LEN: u64 = MAX_PAYLOAD_LEN + 500_000;

/// Consecutive messages with one window and one kind of scope, which are passed up together. At most one of
/// the lists has any.
#[derive(Debug, Default)]
struct Arrivals {
    /// The label of the first.
    label: Label,
    plain: Payloads,
    /// Each with its cost.
    decoded: Vec<(Message, u64)>,
}

impl Arrivals {
    fn len(&self) -> usize {
        self.plain.len() + self.decoded.len()
    }

    /// Returns the label of the message that follows these.
    fn next_label(&self) -> Label {
        let mut label = self.label;
        if let Scope::Subscribers { position } = &mut label.scope {
            *position = position.wrapping_add(self.len() as u64);
        }
        label
    }
}

impl Routes {
    /// Handles and removes the frames in `batch`.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let peer = batch.src;
        let is_unicast = !batch.multicast;
        let mut arrivals = Arrivals::default();
        batch.retain(|message| {
            let Some(Extension::Session(frame)) = message.headers.extension_of(ProtId::FORK) else {
                return true;
            };
            if is_unicast {
                let payload = message.body.as_bytes().cloned().unwrap_or_default();
                self.receive_frame(peer, **frame, payload, &mut arrivals, cx);
            } else {
                cx.drop_from_peer(DropReason::Malformed, Some(peer));
            }
            if message.receipt != Default::default() {
                cx.mark_consumed(crate::Consumed::one(peer, message.receipt));
            }
            false
        });
        self.deliver(peer, &mut arrivals, cx);
        if let Some(session) = self.sessions.get(&peer) {
            schedule_report(session, cx);
        }
    }

    fn receive_frame(
        &mut self,
        peer: Uuid,
        frame: SessionFrame,
        payload: Bytes,
        arrivals: &mut Arrivals,
        cx: &mut Cx<'_>,
    ) {
        if !self.ensure_session(peer, cx) {
            return cx.drop_from_peer(DropReason::NotAMember, Some(peer));
        }
        let Some(session) = self.sessions.get_mut(&peer) else { return };
        match frame.session.cmp(&session.id) {
            Ordering::Less => {
                // The peer may have missed the start of the newer session.
                session.is_report_requested = true;
                return;
            }
            Ordering::Equal => {}
            Ordering::Greater => {
                self.deliver(peer, arrivals, cx);
                self.open_session(peer, frame.session, false, cx);
            }
        }
        let is_next = self.sessions.get(&peer).is_some_and(|s| s.received == frame.number);
        if is_next && self.apply(peer, frame.kind, payload, arrivals, cx).is_some() {
            return;
        }
        if is_next {
            cx.drop_from_peer(DropReason::Malformed, Some(peer));
        }
        self.deliver(peer, arrivals, cx);
        self.open_session(peer, frame.session.next(), false, cx);
    }

    /// Applies the next frame of the session. Returns `None` if it is malformed.
    fn apply(
        &mut self,
        peer: Uuid,
        kind: FrameKind,
        mut payload: Bytes,
        arrivals: &mut Arrivals,
        cx: &mut Cx<'_>,
    ) -> Option<()> {
        if let FrameKind::Chunk(label) | FrameKind::Slice { label, is_last: true, .. } = kind
            && label != arrivals.next_label()
        {
            self.deliver(peer, arrivals, cx);
            arrivals.label = label;
        }
        let session = self.sessions.get_mut(&peer)?;
        session.received += 1;
        session.heard_at = cx.now;
        let cost = cost_of(payload.len());
        match kind {
            FrameKind::Chunk(_) => {
                session.unreported += cost;
                while !payload.is_empty() {
                    self.add_entry(peer, read_chunk(&mut payload)?, arrivals, cx)?;
                }
                return Some(());
            }
            FrameKind::Slice { route, is_last, .. } => {
                session.unreported += cost;
                let message = session.partial_messages.entry(route).or_default();
                if (message.len() + payload.len()) as u64 > MAX_ENTRY_LEN {
                    return None;
                }
                message.extend_from_slice(&payload);
                if is_last {
                    let message = session.partial_messages.remove(&route)?.into_boxed_slice();
                    self.add_entry(peer, Entry::read(message.into())?, arrivals, cx)?;
                }
                return Some(());
            }
            FrameKind::Abandon { route } => {
                return session.partial_messages.remove(&route).map(drop);
            }
            FrameKind::Blocked => {
                session.note_peer_blocked(read_hashes(&payload)?.collect(), cx.now)
            }
            FrameKind::Report { received } => {
                read_credits(&payload)?.for_each(|(window, n)| session.credit(window, n, cx.now));
                session.confirm(peer, received, cx);
            }
            FrameKind::Open { has_lost_messages } => {
                cx.mark_if(Mark::ReunitedPublisherUnaware, || {
                    session.may_lack_messages && !has_lost_messages
                });
                let is_reunion = session.may_lack_messages || session.id.resets == 0;
                if has_lost_messages && !is_reunion {
                    cx.raise(Dir::Up, AckEvent::MissedDirect);
                }
                if core::mem::take(&mut session.may_lack_messages) || has_lost_messages {
                    MessagesMissed { from: peer, route: None, is_reunion }.notify(cx);
                }
            }
            FrameKind::Ping => {}
            FrameKind::Snapshot { version } => {
                session.interest.add(read_hashes(&payload)?, version);
                if version.is_some() {
                    session.interest.complete();
                    self.watched_methods.note_peer_change();
                    self.waiting.streams.wake_all();
                }
            }
            FrameKind::Subscribe { version } => {
                session.interest.add(read_hashes(&payload)?, version)
            }
            FrameKind::Unsubscribe => session.interest.remove(read_hashes(&payload)?),
            FrameKind::Borrow { owner } => self.lend_table(peer, owner),
            FrameKind::Lend { owner, version } => {
                session.partial_table.add(read_hashes(&payload)?, version);
                if session.partial_table.exceeds_limit() {
                    return None;
                }
                if version.is_some() {
                    let table = core::mem::take(&mut session.partial_table);
                    self.borrow_table(owner, table, cx);
                }
            }
            FrameKind::Borrowed { version } => {
                if version < session.promised_version {
                    cx.mark(Mark::BorrowedTableOutdated);
                    let late = session.late_subscribes.entry(session.promised_version).or_default();
                    late.add(None, &self.interest, version);
                }
            }
        }
        if let FrameKind::Subscribe { .. } | FrameKind::Unsubscribe = kind {
            self.watched_methods.note_entries(read_hashes(&payload)?);
            self.has_stale_obstacles |= self.waiting.stream_count() > 0;
        }
        self.sessions.get_mut(&peer)?.is_report_requested |=
            !matches!(kind, FrameKind::Report { .. } | FrameKind::Blocked);
        self.may_admit = true;
        cx.arm_if_idle(SEND, cx.now);
        Some(())
    }

    /// Appends a message to `arrivals`. Returns `None` if it is malformed.
    #[inline]
    fn add_entry(
        &mut self,
        peer: Uuid,
        entry: Entry,
        arrivals: &mut Arrivals,
        cx: &mut Cx<'_>,
    ) -> Option<()> {
        match entry {
            Entry::Plain(payload) => {
                if !arrivals.decoded.is_empty() {
                    self.deliver(peer, arrivals, cx);
                }
                arrivals.plain.push(payload);
            }
            Entry::Encoded(bytes) => {
                if !arrivals.plain.is_empty() {
                    self.deliver(peer, arrivals, cx);
                }
                let cost = cost_of(bytes.len());
                arrivals.decoded.push((cx.decode_nested(bytes).ok()?.into(), cost));
            }
        }
        Some(())
    }

    /// Passes the messages of `arrivals` up.
    fn deliver(&mut self, peer: Uuid, arrivals: &mut Arrivals, cx: &mut Cx<'_>) {
        if arrivals.len() == 0 {
            return;
        }
        self.counters.delivered += arrivals.len() as u64;
        let next = Arrivals { label: arrivals.next_label(), ..Arrivals::default() };
        let Arrivals { label, plain, decoded } = core::mem::replace(arrivals, next);
        let Some(session) = self.sessions.get_mut(&peer) else { return };
        let dest = (label.scope == Scope::Unicast).then(|| cx.local());
        let mut run = MessageRun { is_direct: true, ..MessageRun::sent_to(peer, dest, plain) };
        if let Scope::Subscribers { position } = label.scope {
            run.serial = position;
        }
        if label.window != NO_WINDOW {
            let min_cost = MIN_MESSAGE_COST;
            let cost = run.cost(min_cost) + decoded.iter().map(|(_, cost)| cost).sum::<u64>();
            let epoch = session.accounts.receive(label.window, cost, &mut self.last_account);
            run.account = Account { pool: Pool::Direct, epoch, min_cost, ..Account::default() };
        }
        if decoded.is_empty() {
            return cx.run_up(run);
        }
        let mut batch = Batch::new(peer, dest.is_none(), false);
        for (mut message, cost) in decoded {
            message.src = Some(peer.into());
            message.dest = dest.map(Into::into);
            message.hints |= Hints::DIRECT;
            message.receipt = run.account.receipt_for(cost as usize);
            message.serial = run.serial;
            run.skip_numbers(1);
            batch.push(message);
        }
        cx.deliver_up(batch);
    }
}
