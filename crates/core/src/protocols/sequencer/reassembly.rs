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
pub(super) enum Reassembly {
    /// There is nothing to wait for.
    #[default]
    Idle,
    /// An rgroups sequencer collects receipts. `consumed` has the position of each JGroups member of the view
    /// in which the fragment was delivered.
    Receipts { fragment: Ordered, consumed: VecMap<Uuid, i64> },
    /// A JGroups sequencer has dequeued its own stream up to `dequeued`, which precedes the fragment. `forward`
    /// is the fragment in wrapped form.
    Queued { fragment: Ordered, dequeued: i64, forward: Body },
    /// The fragment is in a batch that ends at `batch_end` or earlier, and has been forwarded again. The
    /// sequencer dequeues the `duplicate` only after it has processed that batch.
    Processing { fragment: Ordered, batch_end: i64, duplicate: Option<i64> },
}

impl Reassembly {
    fn fragment(&self) -> Option<Ordered> {
        match self {
            Self::Idle => None,
            Self::Receipts { fragment, .. }
            | Self::Queued { fragment, .. }
            | Self::Processing { fragment, .. } => Some(*fragment),
        }
    }

    /// Records that the final fragment of one of this member's messages has been ordered. `body` is that of the
    /// sequencer's multicast.
    #[cold]
    pub(super) fn record(&mut self, fragment: Ordered, body: &Body, group: &Group) {
        if self.fragment().is_some_and(|last| last.sender_seqno >= fragment.sender_seqno) {
            if let Self::Processing { batch_end, duplicate, .. } = self
                && fragment.sequencer_seqno > *batch_end
            {
                duplicate.get_or_insert(fragment.sequencer_seqno);
            }
        } else if is_rgroups(fragment.by) {
            let jgroups_members = group.members().iter().filter(|m| !is_rgroups(**m));
            let consumed = jgroups_members.map(|m| (*m, 0)).collect();
            *self = Self::Receipts { fragment, consumed };
        } else {
            *self = Self::Queued { fragment, dequeued: 0, forward: body.clone() };
        }
    }

    /// Returns the members that may still lose the fragment, and how many multicasts they have yet to process.
    pub(super) fn unconfirmed(&self, group: &Group) -> Option<Outstanding> {
        let fragment = self.fragment()?;
        let remaining =
            |position: i64| fragment.sequencer_seqno.saturating_sub(position).max(0) as u64;
        let (count, by) = match self {
            Self::Idle => return None,
            Self::Receipts { consumed, .. } => {
                let behind = |m: &Uuid| consumed.get(m).copied().map_or(0, remaining);
                let by: Vec<Uuid> =
                    group.members().iter().copied().filter(|m| behind(m) > 0).collect();
                (by.iter().map(behind).fold(0, u64::saturating_add), by)
            }
            Self::Queued { dequeued, .. } => (remaining(*dequeued), [fragment.by].into()),
            Self::Processing { .. } => (0, [fragment.by].into()),
        };
        (!by.is_empty()).then_some(Outstanding { count, by })
    }

    /// Asks for the progress of the unconfirmed members. A leaving member calls this repeatedly.
    pub(super) fn request_confirmation(&self, cx: &mut Cx<'_>) {
        if self.unconfirmed(cx.group()).is_none() {
            return;
        }
        let request = match self {
            Self::Idle => return,
            Self::Receipts { fragment, .. } => {
                AckEvent::CollectReceipts { sender: fragment.by, last: fragment.sequencer_seqno }
            }
            Self::Queued { fragment, .. } | Self::Processing { fragment, .. } => {
                AckEvent::RequestReceipt(fragment.by)
            }
        };
        cx.raise(Dir::Down, request);
    }

    /// Records how far the members without RSVP have consumed the multicasts of `sender`.
    pub(super) fn record_receipts(&mut self, sender: Uuid, receipts: &[(Uuid, i64)]) {
        let Self::Receipts { fragment, consumed } = self else { return };
        if fragment.by != sender {
            return;
        }
        for (member, position) in receipts {
            if let Some(known) = consumed.get_mut(member) {
                *known = (*position).max(*known);
            }
        }
    }

    /// Records that `member` has dequeued its own multicasts up to `position`.
    pub(super) fn record_dequeued(&mut self, member: Uuid, position: i64, cx: &mut Cx<'_>) {
        let Some(fragment) = self.fragment().filter(|fragment| fragment.by == member) else {
            return;
        };
        match self {
            Self::Queued { dequeued, .. } if position < fragment.sequencer_seqno => {
                *dequeued = position.max(*dequeued);
            }
            Self::Queued { forward, .. } => {
                let header =
                    Sequencer::header(SequencerKind::Forward, fragment.sender_seqno, false);
                let message = wire::Message::unicast(member, core::mem::take(forward));
                cx.send_down(message.with_header(ProtId::SEQUENCER, header));
                *self = Self::Processing { fragment, batch_end: position, duplicate: None };
            }
            Self::Processing { duplicate: Some(duplicate), .. } if position >= *duplicate => {
                *self = Self::Idle;
            }
            Self::Idle | Self::Receipts { .. } | Self::Processing { .. } => {}
        }
    }
}
