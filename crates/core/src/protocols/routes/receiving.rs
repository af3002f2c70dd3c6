//! Handles the frames of the peers, and passes their messages up.

use super::{MessagesMissed, Routes, SEND, cost_of, schedule_report};
use crate::protocols::reliable::MIN_MESSAGE_COST;
use crate::stack::size::MAX_PAYLOAD_LEN;
use crate::types::capabilities::has_direct_routes;
use crate::types::message_run::Account;
use crate::wire::route::RouteFrame;
use crate::wire::session::{
    FrameKind, RouteHash, SessionFrame, SessionId, read_chunk, read_credits, read_hashes,
};
use crate::wire::{Extension, Payloads, ProtId};
use crate::{Batch, Cx, DropReason, Mark, MessageRun, Pool, Uuid};
use bytes::Bytes;
use core::cmp::Ordering;

/// Consecutive messages of one route, which are passed up together.
#[derive(Debug, Default)]
struct Arrivals {
    route: RouteHash,
    payloads: Payloads,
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
        if !self.sessions.contains_key(&peer) {
            // A layer below may still hold the event of the view.
            let view = cx.group().view.as_ref().filter(|view| view.contains(peer));
            let Some(view) = view.filter(|_| has_direct_routes(peer)) else {
                return cx.drop_from_peer(DropReason::NotAMember, Some(peer));
            };
            self.open_session(peer, SessionId { view: view.id.id, resets: 0 }, false, cx);
            self.early_peers.push(peer);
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
        payload: Bytes,
        arrivals: &mut Arrivals,
        cx: &mut Cx<'_>,
    ) -> Option<()> {
        if let FrameKind::Chunk { route } | FrameKind::Slice { route, .. } = kind
            && route != arrivals.route
        {
            self.deliver(peer, arrivals, cx);
            arrivals.route = route;
        }
        let session = self.sessions.get_mut(&peer)?;
        session.received += 1;
        let cost = cost_of(payload.len());
        match kind {
            FrameKind::Chunk { .. } => {
                session.unreported += cost;
                return read_chunk(payload, |message| arrivals.payloads.push(message));
            }
            FrameKind::Slice { route, is_last } => {
                session.unreported += cost;
                let message = session.partial_messages.entry(route).or_default();
                if (message.len() + payload.len()) as u64 > MAX_PAYLOAD_LEN {
                    return None;
                }
                message.extend_from_slice(&payload);
                if is_last {
                    let message = session.partial_messages.remove(&route)?.into_boxed_slice();
                    RouteFrame::read(&message)?;
                    arrivals.payloads.push(message.into());
                }
                return Some(());
            }
            FrameKind::Report { received } => {
                read_credits(&payload)?.for_each(|(route, n)| session.windows.credit(route, n));
                session.confirm(peer, received, cx);
            }
            FrameKind::Open { has_lost_messages } => {
                cx.mark_if(Mark::ReunitedPublisherUnaware, || {
                    session.may_lack_messages && !has_lost_messages
                });
                if core::mem::take(&mut session.may_lack_messages) || has_lost_messages {
                    MessagesMissed { from: peer, route: None }.notify(cx);
                }
            }
            FrameKind::Ping => {}
            FrameKind::Snapshot { is_last } => {
                session.interest.add(read_hashes(&payload)?);
                if is_last {
                    session.interest.complete();
                }
            }
            FrameKind::Subscribe => session.interest.add(read_hashes(&payload)?),
            FrameKind::Unsubscribe => session.interest.remove(read_hashes(&payload)?),
        }
        session.is_report_requested |= !matches!(kind, FrameKind::Report { .. });
        self.may_admit = true;
        cx.arm_if_idle(SEND, cx.now);
        Some(())
    }

    /// Passes the messages of `arrivals` up.
    fn deliver(&mut self, peer: Uuid, arrivals: &mut Arrivals, cx: &mut Cx<'_>) {
        let payloads = core::mem::take(&mut arrivals.payloads);
        let Some(session) = self.sessions.get_mut(&peer).filter(|_| !payloads.is_empty()) else {
            return;
        };
        let run = MessageRun::sent(peer, payloads);
        self.counters.delivered += run.len() as u64;
        let min_cost = MIN_MESSAGE_COST;
        let cost = run.cost(min_cost);
        let epoch = session.accounts.receive(arrivals.route, cost, &mut self.last_account);
        let account = Account { pool: Pool::Direct, epoch, min_cost, ..Account::default() };
        cx.run_up(MessageRun { account, ..run });
    }
}
