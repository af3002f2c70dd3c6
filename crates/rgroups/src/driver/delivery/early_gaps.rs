//! Finds the position of a dropped multicast among the delivered ones.
//!
//! The stack reports a drop at once, while earlier messages may still be in the same batch or held
//! by a higher layer. The gap then reaches a subscription too early. It is therefore repeated after
//! each message that was in the stack at that time and is not directly followed by its successor.

use crate::Address;
use crate::types::gap::Gap;
use rgroups_core::wire::Flags;
use rgroups_core::{Message, MessageBatch, Query, Stack, Uuid, View};
use std::collections::BTreeMap;

/// The reported drops that messages still in the stack may precede.
#[derive(Debug, Default)]
pub(crate) struct EarlyGaps {
    /// The highest seqno that the dropped message can have, by its
    /// [stream](Message::numbered) and its reported sender.
    bounds: BTreeMap<(Uuid, Uuid), i64>,
}

impl EarlyGaps {
    /// Records that `stack` has dropped a message of `sender`.
    pub(crate) fn record(&mut self, sender: Uuid, stack: &Stack) {
        let sequencer = stack.ask(|reply| Query::Sequencer(reply)).flatten();
        for stream in sequencer.into_iter().chain([sender]) {
            let digest = stack.ask(|reply| Query::DigestOf(stream, reply));
            if let Some(seqnos) = digest.and_then(|digest| digest.get(stream)) {
                self.bounds.insert((stream, sender), seqnos.delivered);
            }
        }
    }

    /// Forgets the streams that have ended before `view`.
    pub(crate) fn install(&mut self, view: &View) {
        self.bounds.retain(|(stream, _), _| view.members.contains(stream));
    }

    /// Returns whether the messages of `batch` must pass through [`Self::gaps_after`].
    #[inline]
    pub(super) fn may_affect(&self, batch: &MessageBatch) -> bool {
        if self.bounds.is_empty() || !batch.is_multicast() {
            return false;
        }
        let has_bound = |stream: Uuid| self.bounds.keys().any(|key| key.0 == stream);
        match batch {
            MessageBatch::Run(run) => has_bound(run.numbered_by()),
            MessageBatch::List(list) => list
                .messages
                .iter()
                .filter_map(|message| message.numbered(list.from))
                .any(|(stream, _)| has_bound(stream)),
        }
    }

    /// Returns the gaps to repeat between a multicast of `from` and the `next` one in its batch.
    pub(super) fn gaps_after(
        &mut self,
        from: Uuid,
        message: &Message,
        next: Option<&Message>,
    ) -> Vec<Gap> {
        let mut gaps = Vec::new();
        let Some((stream, seqno)) = message.numbered(from) else { return gaps };
        if message.has(Flags::OOB) {
            return gaps;
        }
        self.bounds.retain(|key, bound| key.0 != stream || seqno < *bound);
        if next.and_then(|next| next.numbered(from)) == Some((stream, seqno.wrapping_add(1))) {
            return gaps;
        }
        // A layer below SEQUENCER reports the sequencer as the sender of any ordered message.
        for &(affected, sender) in self.bounds.keys() {
            if affected == stream && (sender == from || sender == stream) {
                gaps.push(Gap::Dropped { from: Address(sender) });
            }
        }
        gaps
    }
}
