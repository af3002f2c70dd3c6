//! Total order for [message runs] (docs/internals/total-order.md).
//!
//! Plain multicasts (without flags or headers) that are queued together are concatenated into one
//! forward to an rgroups sequencer. The sequencer multicasts each separately, as JGroups does, but
//! they pass through the layers as a run.
//!
//! [message runs]: crate::MessageRun

use super::delivering::return_credit;
use super::{CreditBudget, Sequencer};
use crate::protocols::flow::FragmentRefusal;
use crate::types::capabilities;
use crate::types::message_run::{Account, Order, message_of};
use crate::wire::header::SequencerKind;
use crate::wire::{Body, Encode, ProtId, Wrapped};
use crate::{Cx, Dir, Event, Mark, Message, MessageRun, Query, RunFlow, Uuid, wire};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

/// An upper bound on a packet's overhead around one payload, in bytes, without the cluster name.
const PACKET_OVERHEAD: usize = 160;

/// Splits off the first message of a forward, and returns it with the seqno of the next. Returns
/// `None` if no other message follows.
pub(super) fn split_off_first(batched: &mut Bytes) -> Option<(Bytes, i64)> {
    let (_, rest) = Wrapped::split(batched)?;
    let (next, length) = (Wrapped::split(rest)?.0.seqno, batched.len() - rest.len());
    Some((batched.split_to(length), next))
}

impl Sequencer {
    /// Handles a run of application multicasts.
    pub(super) fn send_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if self.view.is_none() {
            return RunFlow::Split;
        }
        // A run contains no fragments, so no more fragments of a refused message can follow.
        self.refused = FragmentRefusal::default();
        for payload in run.payloads.drain(..) {
            self.queue(Message { serial: run.serial, ..message_of(payload, false).into() }, cx);
        }
        self.send_queued(cx);
        RunFlow::Pass
    }

    /// Forwards as many messages in one unicast as the packet size and the credit allow. Returns
    /// whether any were sent.
    pub(super) fn forward_batched(
        &mut self,
        to: Uuid,
        budget: &mut CreditBudget,
        cx: &mut Cx<'_>,
    ) -> bool {
        if self.own_messages.waiting() < 2 || !capabilities::is_rgroups(to) {
            return false;
        }
        let Some(size) = cx.ask_below(|reply| Query::PacketSize(reply)) else { return false };
        let max_len = (size as usize).saturating_sub(PACKET_OVERHEAD + cx.group().cluster.len());
        let (mut together, mut length) = (Vec::new(), 0);
        for own in self.own_messages.next_plain_messages() {
            let more = own.encoded_len();
            if length + more > max_len || !budget.admits(more, cx) {
                break;
            }
            length += more;
            together.push(own);
        }
        let Some(first) = together.first() else { return false };
        let header = Sequencer::header(SequencerKind::Forward, first.seqno, false);
        let mut bytes = Vec::with_capacity(length);
        together.iter().for_each(|own| own.encode(&mut bytes));
        cx.send_down(
            wire::Message::unicast(to, Body::bytes(bytes)).with_header(ProtId::SEQUENCER, header),
        );
        self.counters.forwarded += together.len() as u64;
        (0..together.len()).for_each(|_| self.own_messages.admitted(cx));
        true
    }

    /// Splits a run of the sequencer into runs by author.
    pub(super) fn receive_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let Some((id, first)) = run.numbers.filter(|_| self.accepts_run(run, cx)) else {
            return RunFlow::Split;
        };
        let mut current: Option<MessageRun> = None;
        for (mut payload, i) in run.payloads.drain(..).zip(0..) {
            let Some(Wrapped { sender, seqno, payload: inner }) = Wrapped::read(&payload) else {
                continue;
            };
            let (receipt, wrapping) =
                (run.account.receipt(&payload), (payload.len() - inner.len()) as u32);
            let loopback_disabled =
                sender == cx.local() && self.own_messages.is_loopback_disabled(seqno);
            let position = Some((run.src, first.wrapping_add(i)));
            let deliverable = self.accept(sender, seqno, position, false, false, cx);
            let continues = |r: &MessageRun| {
                (r.src, r.account.wrapping) == (sender, wrapping)
                    && r.sender_seqno_range().is_some_and(|(_, last)| last.wrapping_add(1) == seqno)
            };
            if let Some(finished) = current.take_if(|r| !deliverable || !continues(r)) {
                self.uniform.deliver_run(finished, cx);
            }
            if loopback_disabled {
                cx.mark(Mark::OrderedRunSkipsLoopback);
                cx.raise(Dir::Up, Event::skipped(run.src, first.wrapping_add(i)));
            }
            if !deliverable {
                return_credit(run.src, receipt, cx);
                continue;
            }
            let current = current.get_or_insert_with(|| {
                let above = self.receipt(run.src, sender, receipt);
                MessageRun {
                    numbers: Some((id, first.wrapping_add(i))),
                    account: Account {
                        pool: above.pool,
                        epoch: above.epoch,
                        wrapping,
                        ..run.account
                    },
                    order: Order::By { sequencer: run.src, sender_seqno: seqno },
                    ..MessageRun::sent(sender, wire::Payloads::new())
                }
            });
            payload.advance(wrapping as usize);
            current.payloads.push(payload);
        }
        if let Some(last) = current {
            self.uniform.deliver_run(last, cx);
        }
        self.stream_advanced(cx);
        self.delivering.drop_outdated(cx);
        self.schedule_send_queued(cx);
        RunFlow::Pass
    }

    /// Returns whether the run continues the ordered stream and none of its messages has to wait
    /// for a view.
    fn accepts_run(&self, run: &MessageRun, cx: &Cx<'_>) -> bool {
        let of_member = |p: &Bytes| Wrapped::read(p).is_some_and(|w| cx.is_member(w.sender));
        run.order == Order::Wrapped
            && self.sequencer() == Some(run.src)
            && !self.delivering.is_waiting_for_view()
            && run.payloads.iter().all(of_member)
    }
}
