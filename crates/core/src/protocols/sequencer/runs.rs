//! Many ordered messages at once (decision 045).
//!
//! Multicasts of nothing but bytes that wait together are forwarded in one message, one behind the other, to
//! a sequencer of this toolkit. It multicasts each by itself, as JGroups does, but they pass the layers as a row.

use super::delivering::settle;
use super::{Budget, Sequencer};
use crate::protocols::flow::RefusedWhole;
use crate::types::capabilities;
use crate::types::message_run::{Account, Order, message_of};
use crate::wire::header::SequencerKind;
use crate::wire::{Body, Encode, ProtId, Wrapped};
use crate::{Cx, Dir, Event, Message, MessageRun, Query, RunFlow, Uuid, wire};
use alloc::vec::Vec;
use bytes::{Buf, Bytes};

/// What a packet needs around one payload, generously, without the cluster's name.
const AROUND: usize = 160;

/// Takes the first of several messages that were forwarded in one. Tells the number of the next.
pub(super) fn split_off_first(several: &mut Bytes) -> Option<(Bytes, i64)> {
    let (_, rest) = Wrapped::split(several)?;
    let (next, length) = (Wrapped::split(rest)?.0.seqno, several.len() - rest.len());
    Some((several.split_to(length), next))
}

impl Sequencer {
    /// The application multicasts.
    pub(super) fn send_run(&mut self, row: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if self.view.is_none() {
            return RunFlow::Split;
        }
        // No fragment is in a row.
        self.refused = RefusedWhole::default();
        for payload in row.payloads.drain(..) {
            self.queue(Message { serial: row.serial, ..message_of(payload, false).into() }, cx);
        }
        self.pump(cx);
        RunFlow::Pass
    }

    /// Forwards in one message as many as there is room and credit for. Whether there were any.
    pub(super) fn forward_together(
        &mut self,
        to: Uuid,
        budget: &mut Budget,
        cx: &mut Cx<'_>,
    ) -> bool {
        if self.own.waiting() < 2 || !capabilities::is_rgroups(to) {
            return false;
        }
        let most = match cx.ask_below(|reply| Query::PacketSize(reply)) {
            Some(size) => (size as usize).saturating_sub(AROUND + cx.group().cluster.len()),
            _ => return false,
        };
        let (mut together, mut length) = (Vec::new(), 0);
        for own in self.own.next_bare() {
            let more = own.encoded_len();
            if length + more > most || !budget.admits(more, cx) {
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
        (0..together.len()).for_each(|_| self.own.admitted(cx));
        true
    }

    /// A row of the sequencer becomes rows of those who sent its messages.
    pub(super) fn receive_run(&mut self, row: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        let Some((id, first)) = row.numbers.filter(|_| self.takes_whole(row, cx)) else {
            return RunFlow::Split;
        };
        let mut run: Option<MessageRun> = None;
        for (mut payload, i) in row.payloads.drain(..).zip(0..) {
            let Some(Wrapped { sender, seqno, payload: inner }) = Wrapped::read(&payload) else {
                continue;
            };
            let (receipt, wrapping) =
                (row.account.receipt(&payload), (payload.len() - inner.len()) as u32);
            let unwanted = sender == cx.local() && self.own.is_unwanted(seqno);
            let news = self.is_news(sender, seqno, false, false, cx);
            let continues = |r: &MessageRun| {
                (r.src, r.account.wrapping) == (sender, wrapping)
                    && r.own_span().is_some_and(|(_, last)| last.wrapping_add(1) == seqno)
            };
            if let Some(over) = run.take_if(|r| !news || !continues(r)) {
                self.uniform.deliver_run(over, cx);
            }
            if unwanted {
                cx.raise(Dir::Up, Event::skipped(row.src, first.wrapping_add(i)));
            }
            if !news {
                settle(row.src, receipt, cx);
                continue;
            }
            let run = run.get_or_insert_with(|| {
                let above = self.receipt(row.src, sender, receipt);
                MessageRun {
                    numbers: Some((id, first.wrapping_add(i))),
                    account: Account {
                        pool: above.pool,
                        epoch: above.epoch,
                        wrapping,
                        ..row.account
                    },
                    order: Order::By { sequencer: row.src, own: seqno },
                    ..MessageRun::sent(sender, Vec::new())
                }
            });
            payload.advance(wrapping as usize);
            run.payloads.push(payload);
        }
        if let Some(last) = run {
            self.uniform.deliver_run(last, cx);
        }
        self.went_on(cx);
        self.delivering.drop_outdated(cx);
        self.pump_after_emissions(cx);
        RunFlow::Pass
    }

    /// Whether it is the next part of the order, and nothing in it has to wait for a view.
    fn takes_whole(&self, row: &MessageRun, cx: &Cx<'_>) -> bool {
        let of_member = |p: &Bytes| Wrapped::read(p).is_some_and(|w| cx.is_member(w.sender));
        row.order == Order::Wrapped
            && self.sequencer() == Some(row.src)
            && !self.delivering.waits()
            && row.payloads.iter().all(of_member)
    }
}
