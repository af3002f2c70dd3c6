//! Keeps a live member in its subgroup although its digest entry is late.
//!
//! A merged view without that member would separate it from its peers, and lose the messages between them.
//! The representative therefore [postpones](super::postponements) the merge, and remembers the response when it
//! arrives. In the next merge, that response shows that the member belongs to the subgroup.

use crate::Uuid;
use crate::wire::MergeId;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The merges that were cancelled for slow members of the installed view.
#[derive(Debug, Default)]
pub(super) struct SlowResponders {
    postponed: Vec<MergeId>,
    /// The members that have responded in one of those merges, in time or not.
    responded: BTreeSet<Uuid>,
}

impl SlowResponders {
    /// Records that `merge` is cancelled after `responders` have responded.
    pub(super) fn record_postponement(&mut self, merge: MergeId, responders: &[Uuid]) {
        self.postponed.push(merge);
        self.responded.extend(responders);
    }

    /// Records a response that arrives after `merge` has stopped waiting for it.
    pub(super) fn record_late_response(&mut self, member: Uuid, merge: &MergeId) {
        if self.postponed.contains(merge) {
            self.responded.insert(member);
        }
    }

    /// Forgets the responses of `member`, which has since refused to be merged in this subgroup.
    pub(super) fn record_refusal(&mut self, member: Uuid) {
        self.responded.remove(&member);
    }

    pub(super) fn has_responded(&self, member: Uuid) -> bool {
        self.responded.contains(&member)
    }
}
