//! The receive path: inserts multicasts into the sender's [window] and delivers them in order.
//! Single messages and batches both take this path.
//!
//! [window]: crate::protocols::reliable::window

use super::super::syncs;
use super::super::window::Acceptance;
use super::{Phase, ReliableMulticast};
use crate::wire::header::NakAckHeader;
use crate::wire::{Extension, Flags, Header, ProtId};
use crate::{
    AckEvent, AppEvent, Batch, Cx, Dir, DropReason, Mark, MembershipEvent, Message, Mutant,
    SyncLevel, Trace, Uuid,
};

/// Returns the NAKACK header of protocol `id`, if `m` has one.
pub(super) fn header(m: &Message, id: ProtId) -> Option<&NakAckHeader> {
    match m.headers.get(id)? {
        Header::NakAck(h) => Some(h),
        _ => None,
    }
}

impl ReliableMulticast {
    /// Receives multicasts from another member. The caller delivers the messages left in `batch`.
    pub(super) fn receive(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (src, id) = (batch.src, self.settings.id);
        let Some(sender) = self.senders.get_mut(&src) else {
            return self.drop_foreign(batch, cx);
        };
        let window = &mut sender.window;
        let sync_arrivals = &mut sender.sync_arrivals;
        let arena = &mut self.arena;
        let received = &mut self.counters.received;
        // Whether the batch contains a synchronous message, whose sender waits for it.
        let mut awaited = false;
        // During a synchronous view change, received multicasts are buffered instead of delivered,
        // because the members have not yet agreed on which of them to deliver before the new view.
        let multicasts_held =
            self.repair.are_multicasts_held() && !cx.mutant(Mutant::NotHeldBackForView);
        batch.retain(|m| match header(m, id) {
            None => true,
            Some(NakAckHeader::Msg(n)) => {
                // Present if the message belongs to a synchronous send.
                let sync_headers = syncs::sync_headers(m);
                let acceptance = match multicasts_held {
                    true => window.hold_arrival(*n, m, cx.now, arena),
                    false => window.accept(*n, m, cx.now, arena),
                };
                if let (Some(sync_headers), Acceptance::Deliver | Acceptance::Held) =
                    (sync_headers, acceptance)
                {
                    awaited = true;
                    if let Some(request) = sync_arrivals.note(sync_headers)
                        && (request.level == SyncLevel::OnReceive || src == cx.local())
                    {
                        cx.raise(Dir::Up, AckEvent::SyncArrived { from: src, id: request.id });
                    }
                }
                match acceptance {
                    Acceptance::Deliver => {
                        *received += 1;
                        true
                    }
                    Acceptance::Held => {
                        cx.mark_if(Mark::SmallMessagesFillWindow, || window.fits_only_by_payload());
                        false
                    }
                    Acceptance::Refused(reason) => {
                        cx.mark_if(Mark::ReceiveWindowFull, || reason == DropReason::OverLimit);
                        cx.drop_from_peer(reason, Some(src));
                        false
                    }
                }
            }
            Some(NakAckHeader::HighestSeqno(n)) => {
                window.note_highest(*n, cx.now);
                sender.ack_tracker.repeat_ack();
                false
            }
            Some(NakAckHeader::XmitRsp(_) | NakAckHeader::XmitReq(_) | NakAckHeader::Ack(_)) => {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                false
            }
        });
        let mut released = Batch::new(src, true, false);
        while let Some(m) = if multicasts_held { None } else { window.release() } {
            *received += 1;
            let to = if batch.oob { &mut released } else { &mut *batch };
            to.push(m.into());
        }
        if window.take_answered() {
            sender.unanswered = 0;
        }
        if window.evicted() > 0 && !core::mem::replace(&mut sender.evicting, true) {
            cx.trace(|| Trace::UnstableEvicted { of: src });
            cx.notify_app(AppEvent::UnstableEvicted { of: src });
        }
        if awaited {
            sender.window.gaps.expedite();
        }
        self.schedule.watch(&sender.window.gaps, cx);
        self.count_and_acknowledge(src, [batch, &mut released], cx);
        cx.deliver_up(released);
        if multicasts_held {
            self.try_complete_change(cx);
        }
    }

    /// Drops multicasts from a sender without a window, which is not a member or not yet one.
    #[cold]
    fn drop_foreign(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let (src, id) = (batch.src, self.settings.id);
        let before = batch.len();
        batch.retain(|m| {
            let Some(header) = header(m, id) else { return true };
            self.non_members.note(src, header);
            self.counters.from_non_members += 1;
            cx.drop_from_peer(DropReason::NotAMember, Some(src));
            false
        });
        if batch.len() < before {
            cx.raise(Dir::Up, MembershipEvent::NewerView(src));
        }
    }

    /// Receives this member's loopback multicasts, which are already in the send window.
    pub(super) fn receive_loopback(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let window = &mut self.send_state.window;
        let (src, id) = (batch.src, self.settings.id);
        let mut oob_first = Batch::new(src, true, true);
        let mut upto = window.delivered();
        batch.retain(|m| match header(m, id) {
            None => true,
            Some(NakAckHeader::Msg(n)) => {
                let next = *n == window.delivered().wrapping_add(1);
                if (next || m.has(Flags::OOB)) && window.mark_delivered(*n) {
                    return true;
                }
                if window.holds(*n) {
                    upto = *n;
                } else {
                    cx.drop_from_peer(DropReason::Duplicate, Some(src));
                }
                false
            }
            Some(_) => false,
        });
        let mut released = Batch::new(src, true, false);
        while upto.wrapping_sub(window.delivered()) > 0 {
            let Some(m) = window.release() else { break };
            let regular = if batch.oob { &mut released } else { &mut *batch };
            let to = if m.has(Flags::OOB) { &mut oob_first } else { regular };
            to.push(m.into());
        }
        for b in [&mut oob_first, &mut released, batch] {
            self.count_loopback(b, cx);
        }
        self.purge_send_window(cx);
        cx.deliver_up(oob_first);
        cx.deliver_up(released);
    }

    fn receive_extension(&mut self, src: Uuid, extension: &Extension, cx: &mut Cx<'_>) {
        match *extension {
            Extension::ConfirmDelivery { sender, last } => {
                self.confirm_delivery(src, sender, last, cx)
            }
            Extension::DeliveryConfirmed { sender, last } => {
                self.delivery_confirmed(src, sender, last, cx)
            }
            Extension::CollectReceipts { last } if cx.is_member(src) => {
                self.collect_receipts(src, last, cx)
            }
            Extension::Receipts(ref consumed) => cx.raise(
                crate::Dir::Up,
                crate::AckEvent::Receipts { sender: src, consumed: consumed.clone() },
            ),
            Extension::MulticastsPurged { last } if self.acks.is_some() => {
                self.skip_to(src, last, cx)
            }
            _ => self.receive_repair(src, extension, cx),
        }
    }

    /// Handles unicasts with this layer's header: requests, acknowledgements and retransmissions.
    /// Retransmitted messages are converted back into multicasts.
    #[inline(never)]
    pub(super) fn receive_unicasts(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| {
            let Some(extension) = m.headers.extension_of(ProtId::NAKACK2) else { return true };
            self.receive_extension(src, extension, cx);
            false
        });
        let id = self.settings.id;
        let (mut regular, mut oob) = (Batch::new(src, true, false), Batch::new(src, true, true));
        let mut acknowledged = None;
        batch.retain(|m| match header(m, id) {
            None => true,
            Some(NakAckHeader::XmitReq(of)) => {
                let of = of.as_ref().and_then(crate::wire::Address::uuid);
                self.handle_xmit_request(src, of, m, cx);
                false
            }
            Some(NakAckHeader::XmitRsp(n)) => {
                let seqno = *n;
                let mut m = core::mem::take(m);
                m.dest = None;
                m.headers.put(id, Header::NakAck(NakAckHeader::Msg(seqno)));
                if m.has(Flags::OOB) {
                    oob.push(m)
                } else {
                    regular.push(m)
                }
                false
            }
            Some(NakAckHeader::Ack(n)) if self.acks.is_some() => {
                cx.mark_if(Mark::AcksReleaseBacklogOnce, || {
                    acknowledged.is_some_and(|earlier| earlier < *n)
                        && self.acks.iter().any(|acks| !acks.backlog.is_empty(None))
                });
                acknowledged = acknowledged.max(Some(*n));
                false
            }
            Some(_) => {
                cx.drop_from_peer(DropReason::Malformed, Some(src));
                false
            }
        });
        // Once per batch: the messages that one release causes would overtake those of the next.
        if let Some(upto) = acknowledged {
            self.acknowledged(src, upto, cx);
        }
        self.counters.xmit_rsps_received += (regular.len() + oob.len()) as u64;
        for mut b in [oob, regular] {
            if b.is_empty() || matches!(self.phase, Phase::Joining(_)) || src == cx.local() {
                continue;
            }
            if !self.senders.contains_key(&src) && self.repair.window(src).is_some() {
                self.receive_frozen(&mut b, cx);
                continue;
            }
            self.receive(&mut b, cx);
            cx.deliver_up(b);
        }
    }
}
