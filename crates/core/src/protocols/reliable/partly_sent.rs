//! Repeats fragments, so that a message belongs to the view of its last fragment.
//!
//! The rest of a fragmented message can be waiting for credit or window capacity when members join
//! or merge. They never received its first fragments, or discarded them when they excluded the
//! sender. The reliable layers therefore keep a message's fragments until the last one has a
//! sequence number, and repeat them before that.

use crate::protocols::frag::{LARGE_REPETITION, is_cancellation};
use crate::wire::header::FragHeader;
use crate::wire::{Flags, ProtId};
use crate::{Cx, Message, Mutant, Time, Uuid, ViewChange, wire};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The messages to one destination whose last fragment has not been sent.
#[derive(Debug, Default)]
pub(super) struct PartlySentMessages {
    /// By author and message id. The author differs from this member only if this member is the
    /// sequencer.
    messages: BTreeMap<(Uuid, i64), SentFragments>,
}

/// The sent fragments of one message. They share the buffer of the unsent ones.
#[derive(Debug, Default)]
struct SentFragments {
    /// Whether the fragments carry a header of SEQUENCER.
    ordered: bool,
    /// The fragments that were sent to all current receivers, by index.
    fragments: BTreeMap<i32, wire::Message>,
    /// The fragments that some receivers lack and that have not been repeated yet, by index.
    missed: BTreeMap<i32, wire::Message>,
    /// The number of fragments that have never been sent.
    unsent: u64,
    /// When a paced repetition last advanced.
    repeated_at: Option<Time>,
}

impl SentFragments {
    /// Returns whether the missed fragments are too many for one burst, and the last fragment is near.
    /// `window` is the limit of the send window in bytes. By default, flow control admits less than
    /// half of it at once.
    fn is_due(&self, window: u64) -> bool {
        let Some((_, fragment)) = self.missed.first_key_value() else { return false };
        let size = fragment.length() as u64;
        let is_large = self.repeated_at.is_some() || self.missed.len() as u64 * size > window / 8;
        is_large && self.unsent * size <= window / 2
    }
}

impl PartlySentMessages {
    /// Records a message that is about to get a sequence number. If it is a last fragment, returns
    /// the fragments that must be repeated before it.
    pub(super) fn note(&mut self, m: &wire::Message, cx: &Cx<'_>) -> Option<Vec<Message>> {
        let ordered = m.headers.get(ProtId::SEQUENCER).is_some();
        let fragment = match ordered && m.is_multicast() {
            true => m.carried_fragment(cx.local()),
            false => m.headers.fragment().map(|f| (cx.local(), f)),
        };
        let (author, f @ FragHeader { id, frag, total, .. }) = fragment?;
        if !ordered && is_cancellation(f, m) {
            self.messages.remove(&(author, id));
            return None;
        }
        if frag >= total.saturating_sub(1) {
            let sent = self.messages.remove(&(author, id))?;
            return Some(sent.missed.into_values().map(repetition).collect());
        }
        // A sequencer finishes one message of an author before it starts the next. Any other partly
        // sent message that it was ordering for this author has therefore been abandoned, and is
        // forgotten.
        self.messages
            .retain(|key, sent| !(ordered && sent.ordered && key.0 == author) || key.1 == id);
        let sent = self.messages.entry((author, id)).or_default();
        sent.ordered |= ordered;
        if sent.repeated_at.is_some() && m.has(Flags::NO_FC) {
            sent.repeated_at = Some(cx.now);
        }
        sent.missed.remove(&frag);
        sent.fragments.insert(frag, m.clone());
        sent.unsent =
            (total.max(0) as usize).saturating_sub(sent.fragments.len() + sent.missed.len()) as u64;
        None
    }

    /// Records that the last fragment of this member's message `id` is about to get a sequence number.
    pub(super) fn finish(&mut self, id: i64, cx: &Cx<'_>) {
        self.messages.remove(&(cx.local(), id));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Forgets the totally ordered messages that this member, as sequencer, will not finish in
    /// `view`. Their authors forward them again from the first fragment.
    pub(super) fn enter(&mut self, view: &ViewChange, local: Uuid) {
        let is_sequencer = view.coordinator() == local;
        self.messages
            .retain(|(author, _), sent| !sent.ordered || is_sequencer && view.keeps(*author));
    }

    /// Records that new receivers lack everything sent so far. Returns the first fragment of each
    /// message, which must be repeated now: it makes them keep the fragments that follow.
    ///
    /// Unless the new receivers `need_all`, a paced repetition of an unordered message ends without
    /// them. Recurring joins could otherwise restart it forever.
    pub(super) fn restart(&mut self, need_all: bool, cx: &Cx<'_>) -> Vec<Message> {
        if cx.mutant(Mutant::FragmentsNotRepeated) {
            return Vec::new();
        }
        let mut first_fragments = Vec::new();
        for sent in self.messages.values_mut() {
            if !need_all && !sent.ordered && sent.repeated_at.is_some() {
                continue;
            }
            sent.missed.append(&mut sent.fragments);
            first_fragments.extend(sent.missed.remove(&0).map(repetition));
        }
        first_fragments
    }

    /// Returns whether an ordered message has fragments that must still be repeated.
    pub(super) fn has_missed_ordered(&self) -> bool {
        self.messages.values().any(|sent| sent.ordered && !sent.missed.is_empty())
    }

    /// Returns whether new multicasts must wait for a paced repetition.
    pub(super) fn has_due(&self, window: u64) -> bool {
        !self.is_empty() && self.messages.values().any(|sent| sent.is_due(window))
    }

    /// Returns the next fragment of a paced repetition.
    pub(super) fn next_due(&mut self, window: u64, now: Time) -> Option<Message> {
        let sent = self.messages.values_mut().find(|sent| sent.is_due(window))?;
        sent.repeated_at = Some(now);
        sent.missed.pop_first().map(|(_, fragment)| repetition(fragment))
    }

    /// Answers [`Query::FragmentRepeatedAt`](crate::Query::FragmentRepeatedAt).
    pub(super) fn repeated_at(&self) -> Option<Time> {
        self.messages.values().filter_map(|sent| sent.repeated_at).max()
    }

    /// Returns the missed fragments now, instead of before the last fragment. The caller's window
    /// paces them.
    pub(super) fn take_missed(&mut self, now: Time) -> Vec<Message> {
        let mut missed = Vec::new();
        for sent in self.messages.values_mut() {
            if sent.missed.values().map(|m| m.length() as u64).sum::<u64>() > LARGE_REPETITION {
                sent.repeated_at = Some(now);
            }
            missed.extend(core::mem::take(&mut sent.missed).into_values().map(repetition));
        }
        missed
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        if check.is_at_rest() {
            check.empty(self.messages.len(), "partly sent messages");
        }
    }
}

/// Exempts a repeated fragment from flow control, which may have admitted those that follow it.
fn repetition(fragment: wire::Message) -> Message {
    fragment.with_flags(Flags::NO_FC).into()
}
