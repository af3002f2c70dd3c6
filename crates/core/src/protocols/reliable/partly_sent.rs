//! Fragments that are resent after a merge, so that their message arrives complete (decision 060).
//!
//! The rest of a fragmented message can be waiting for credit or window capacity when a merge
//! happens. Members that the merge brings back never received its first fragments, or discarded
//! them when they excluded the sender. The reliable layers therefore keep a message's fragments
//! until the last one has a sequence number, and after a merge resend them ahead of the rest.

use crate::protocols::frag::is_cancellation;
use crate::wire::header::FragHeader;
use crate::wire::{Flags, ProtId};
use crate::{Cx, Message, Uuid, ViewChange, wire};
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
    /// The fragments by index.
    fragments: BTreeMap<i32, wire::Message>,
}

impl PartlySentMessages {
    /// Records a message that is about to get a sequence number.
    pub(super) fn note(&mut self, m: &wire::Message, local: Uuid) {
        let ordered = m.headers.get(ProtId::SEQUENCER).is_some();
        let fragment = match ordered && m.is_multicast() {
            true => m.carried_fragment(local),
            false => m.headers.fragment().map(|f| (local, f)),
        };
        let Some((author, f @ FragHeader { id, frag, total, .. })) = fragment else { return };
        if frag >= total.saturating_sub(1) || !ordered && is_cancellation(f, m) {
            self.messages.remove(&(author, id));
            return;
        }
        // A sequencer finishes one message of an author before it starts the next. Any other partly
        // sent message that it was ordering for this author has therefore been abandoned, and is
        // forgotten.
        self.messages
            .retain(|key, sent| !(ordered && sent.ordered && key.0 == author) || key.1 == id);
        let sent = self.messages.entry((author, id)).or_default();
        sent.ordered |= ordered;
        sent.fragments.insert(frag, m.clone());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Forgets the totally ordered messages that this member, as sequencer, will not finish in
    /// `view`. Their authors forward them again from the first fragment.
    pub(super) fn enter(&mut self, view: &ViewChange, local: Uuid) {
        self.messages.retain(|(author, _), sent| {
            let survives = view.keeps(*author);
            !sent.ordered || view.coordinator() == local && survives
        });
    }

    /// Returns the fragments to resend, in order. They bypass flow control, which has already
    /// admitted the fragments that must follow them.
    #[cfg_attr(not(feature = "mutants"), expect(unused_variables))]
    pub(super) fn repeat(&self, cx: &Cx<'_>) -> Vec<Message> {
        #[cfg(feature = "mutants")]
        if cx.mutant(crate::stack::mutants::Mutant::FragmentsNotRepeated) {
            return Vec::new();
        }
        let fragments = self.messages.values().flat_map(|sent| sent.fragments.values());
        fragments.map(|m| m.clone().with_flags(Flags::NO_FC).into()).collect()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        if check.is_at_rest() {
            check.empty(self.messages.len(), "partly sent messages");
        }
    }
}
