//! Multicasts that arrive too early.
//!
//! Multicasts that arrive before the local join is complete are queued. For senders that are not
//! members yet, only the highest sequence number is recorded, so that their messages can be
//! requested once they join.

use super::super::payload_arena::PayloadArena;
use crate::wire::header::NakAckHeader;
use crate::wire::{ProtId, SeqnoPair};
use crate::{Batch, Cx, DropReason, Uuid, VecMap};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// Maximum number of queued messages from all senders.
const MAX_MESSAGES: usize = 1000;
/// Maximum queued payload, in bytes.
const MAX_BYTES: usize = 8_000_000;

/// The multicasts that are queued until the join is complete.
#[derive(Debug, Default)]
pub(super) struct EarlyMulticasts {
    batches: Vec<Batch>,
    /// Number of queued messages by sender.
    per_sender: VecMap<Uuid, usize>,
    bytes: usize,
    messages: usize,
}

impl EarlyMulticasts {
    /// Moves the reliable multicasts of `batch` into the queue. Messages beyond a limit are
    /// dropped, and are requested later when their sequence numbers are announced.
    #[cold]
    pub(super) fn buffer_early(
        &mut self,
        batch: &mut Batch,
        id: ProtId,
        max_per_sender: usize,
        arena: &mut PayloadArena,
        cx: &mut Cx<'_>,
    ) {
        let src = batch.src;
        let mut kept = batch.like();
        let queued = self.per_sender.get(&src).copied().unwrap_or_default();
        batch.retain(|m| {
            if m.headers.get(id).is_none() {
                return true;
            }
            let full =
                queued + kept.len() >= max_per_sender || self.messages + kept.len() >= MAX_MESSAGES;
            let bytes = m.length();
            if full || self.bytes + bytes > MAX_BYTES {
                cx.drop_from_peer(DropReason::OverLimit, Some(src));
            } else {
                self.bytes += bytes;
                arena.detach(m);
                kept.push(core::mem::take(m));
            }
            false
        });
        if !kept.is_empty() {
            self.messages += kept.len();
            self.per_sender.insert(src, queued + kept.len());
            self.batches.push(kept);
        }
    }

    /// Returns the queued batches in order of arrival.
    pub(super) fn into_batches(self) -> Vec<Batch> {
        self.batches
    }
}

/// A bounded record of senders that are not members.
///
/// For a sender that may be about to join, it holds the highest sequence number among the dropped
/// messages, so that they can be requested after the join. This is not done for a former member: if
/// it joins again, its sequence numbers restart at 1, and the old ones would be requested in vain.
#[derive(Debug, Default)]
pub(super) struct NonMembers {
    highest: VecMap<Uuid, i64>,
    /// Former members and their delivered watermarks, oldest first.
    former: VecDeque<(Uuid, i64)>,
}

const MAX_NON_MEMBERS: usize = 64;

impl NonMembers {
    /// Records a dropped message from a sender without a window.
    pub(super) fn note(&mut self, from: Uuid, header: &NakAckHeader) {
        let (NakAckHeader::Msg(n) | NakAckHeader::HighestSeqno(n)) = header else { return };
        let known = self.highest.contains_key(&from);
        if self.delivered_of(from).is_some() || (!known && self.highest.len() >= MAX_NON_MEMBERS) {
            return;
        }
        let highest = self.highest.entry(from).or_insert(*n);
        *highest = (*highest).max(*n);
    }

    /// Removes and returns the highest sequence number seen from `member` before it joined.
    pub(super) fn take(&mut self, member: Uuid) -> Option<i64> {
        self.highest.remove(&member)
    }

    /// Returns whether a multicast from this non-member has arrived.
    pub(super) fn has_multicast(&self, sender: Uuid) -> bool {
        self.highest.contains_key(&sender)
    }

    /// Returns the highest sequence number delivered from a former member.
    pub(super) fn delivered_of(&self, former: Uuid) -> Option<i64> {
        self.former().find(|(m, _)| *m == former).map(|(_, delivered)| delivered)
    }

    /// Returns the former members and their delivered watermarks, most recent first.
    pub(super) fn former(&self) -> impl Iterator<Item = (Uuid, i64)> {
        self.former.iter().rev().copied()
    }

    /// Returns the sequence numbers at which to resume the window of `m`, a member that a merge
    /// brings back. This is the merge digest's entry, or the local delivered watermark if that is
    /// higher. The digest may have been taken before this member excluded `m`, and messages
    /// delivered in between must not be delivered again.
    pub(super) fn resumed(&self, m: Uuid, digest: SeqnoPair) -> SeqnoPair {
        match self.delivered_of(m).filter(|n| n.wrapping_sub(digest.delivered) > 0) {
            Some(delivered) => SeqnoPair { delivered, received: digest.received.max(delivered) },
            None => digest,
        }
    }

    /// Records the members that a new view removed, with their delivered watermarks.
    pub(super) fn left(&mut self, departed: impl Iterator<Item = (Uuid, i64)>) {
        self.highest.clear();
        for (m, delivered) in departed {
            let delivered = self.delivered_of(m).map_or(delivered, |known| known.max(delivered));
            self.former.retain(|(other, _)| *other != m);
            if self.former.len() >= MAX_NON_MEMBERS {
                self.former.pop_front();
            }
            self.former.push_back((m, delivered));
        }
    }
}
