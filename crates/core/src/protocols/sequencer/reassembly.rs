//! Delays a leave until the JGroups members have reassembled this member's last fragmented multicast
//! (docs/internals/total-order.md, "Leaving after a large message").
//!
//! A JGroups member can install a view before it has processed the ordered messages that it has received.
//! If the view removes their author, FRAG2 discards the fragments that it has collected, and the message is lost.

use super::Sequencer;
use crate::stack::query::Outstanding;
use crate::types::capabilities::is_rgroups;
use crate::wire::header::SequencerKind;
use crate::wire::{Body, ProtId};
use crate::{AckEvent, Cx, Dir, Group, Ordered, Uuid, VecMap, wire};
use alloc::vec::Vec;

/// The wait for this member's last fragment. All positions are seqnos of the sequencer's stream.
#[derive(Debug, Default)]
pub(super) struct Reassembly {
    /// The fragment, unless there is nothing to wait for.
    last: Option<(Ordered, Wait)>,
}

#[derive(Debug)]
enum Wait {
    /// An rgroups sequencer collects receipts. Holds the position that each member has consumed.
    Receipts(VecMap<Uuid, i64>),
    /// A JGroups sequencer has dequeued its own stream up to `dequeued`, which precedes the fragment. `forward`
    /// is the fragment in wrapped form.
    Queued { dequeued: i64, forward: Body },
    /// The fragment is in a batch that ends at `batch_end` or earlier, and has been forwarded again. The
    /// sequencer dequeues the `duplicate` only after it has processed that batch.
    Processing { batch_end: i64, duplicate: Option<i64> },
}

impl Reassembly {
    /// Records that the final fragment of one of this member's messages has been ordered. `body` is that of the
    /// sequencer's multicast.
    #[cold]
    pub(super) fn record(&mut self, fragment: Ordered, body: &Body) {
        match &mut self.last {
            Some((last, wait)) if last.sender_seqno >= fragment.sender_seqno => {
                if let Wait::Processing { batch_end, duplicate } = wait
                    && fragment.sequencer_seqno > *batch_end
                {
                    duplicate.get_or_insert(fragment.sequencer_seqno);
                }
            }
            _ if is_rgroups(fragment.by) => {
                self.last = Some((fragment, Wait::Receipts(VecMap::new())));
            }
            _ => self.last = Some((fragment, Wait::Queued { dequeued: 0, forward: body.clone() })),
        }
    }

    /// Returns the members that may still lose the fragment, and how many multicasts they have yet to process.
    pub(super) fn unconfirmed(&self, group: &Group) -> Option<Outstanding> {
        let (fragment, wait) = self.last.as_ref()?;
        let remaining =
            |position: i64| fragment.sequencer_seqno.saturating_sub(position).max(0) as u64;
        let (count, by) = match wait {
            Wait::Receipts(consumed) => {
                let behind = |m: &Uuid| remaining(consumed.get(m).copied().unwrap_or(0));
                let members = group.members().iter().copied();
                let by: Vec<Uuid> = members.filter(|m| !is_rgroups(*m) && behind(m) > 0).collect();
                (by.iter().map(behind).fold(0, u64::saturating_add), by)
            }
            Wait::Queued { dequeued, .. } => (remaining(*dequeued), [fragment.by].into()),
            Wait::Processing { .. } => (0, [fragment.by].into()),
        };
        (!by.is_empty()).then_some(Outstanding { count, by })
    }

    /// Asks for the progress of the unconfirmed members. A leaving member calls this repeatedly.
    pub(super) fn request_confirmation(&self, cx: &mut Cx<'_>) {
        let Some((fragment, wait)) = &self.last else { return };
        if self.unconfirmed(cx.group()).is_none() {
            return;
        }
        let request = match wait {
            Wait::Receipts(_) => {
                AckEvent::CollectReceipts { sender: fragment.by, last: fragment.sequencer_seqno }
            }
            Wait::Queued { .. } | Wait::Processing { .. } => AckEvent::RequestReceipt(fragment.by),
        };
        cx.raise(Dir::Down, request);
    }

    /// Records how far the members without RSVP have consumed the multicasts of `sender`.
    pub(super) fn record_receipts(&mut self, sender: Uuid, receipts: &[(Uuid, i64)], cx: &Cx<'_>) {
        let Some((fragment, Wait::Receipts(consumed))) = &mut self.last else { return };
        if fragment.by != sender {
            return;
        }
        consumed.retain(|member, _| cx.is_member(*member));
        for &(member, position) in receipts.iter().filter(|(member, _)| cx.is_member(*member)) {
            let known = consumed.entry(member).or_insert(position);
            *known = position.max(*known);
        }
    }

    /// Records that `member` has dequeued its own multicasts up to `position`.
    pub(super) fn record_dequeued(&mut self, member: Uuid, position: i64, cx: &mut Cx<'_>) {
        let Some((fragment, wait)) = self.last.as_mut().filter(|(f, _)| f.by == member) else {
            return;
        };
        match wait {
            Wait::Queued { dequeued, .. } if position < fragment.sequencer_seqno => {
                *dequeued = position.max(*dequeued);
            }
            Wait::Queued { forward, .. } => {
                let header =
                    Sequencer::header(SequencerKind::Forward, fragment.sender_seqno, false);
                let message = wire::Message::unicast(member, core::mem::take(forward));
                cx.send_down(message.with_header(ProtId::SEQUENCER, header));
                *wait = Wait::Processing { batch_end: position, duplicate: None };
            }
            Wait::Processing { duplicate: Some(duplicate), .. } if position >= *duplicate => {
                self.last = None;
            }
            Wait::Processing { .. } | Wait::Receipts(_) => {}
        }
    }
}
