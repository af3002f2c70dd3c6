//! Fragments in the ordered stream.
//!
//! A fragmented message counts as ordered only with its last fragment. The earlier ones may be
//! ordered again after a merge or a change of sequencer, and FRAG2 discards the duplicates.

use super::delivering::unwrap;
use crate::wire::header::{FragHeader, SequencerKind};
use crate::wire::{Header, ProtId};
use crate::{Uuid, wire};

/// Returns whether `m` is a fragment other than the last.
pub(super) fn is_non_final_fragment(m: &wire::Message) -> bool {
    m.headers.fragment().is_some_and(|f| f.frag < f.total.saturating_sub(1))
}

/// Returns the author and the fragment header of a multicast that `sequencer` has ordered, if it
/// carries a fragment.
pub(crate) fn ordered_fragment(sequencer: Uuid, m: &wire::Message) -> Option<(Uuid, FragHeader)> {
    let Header::Sequencer(h) = m.headers.get(ProtId::SEQUENCER)? else { return None };
    match m.headers.fragment() {
        Some(f) => Some((sequencer, f)),
        None if h.kind == SequencerKind::WrappedBcast => {
            let (author, inner) = unwrap(m)?;
            Some((author, inner.headers.fragment()?))
        }
        None => None,
    }
}
