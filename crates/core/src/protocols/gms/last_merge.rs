//! Keeps the last accepted merged view for members that missed it.
//!
//! Only a merged view specifies at which seqno the receive windows for members from other
//! partitions start. A member that missed it and accepted the next view as a regular one would wait
//! forever for messages that were sent during the partition and may have been purged since. The
//! merged view is therefore sent first to any member that needs a later view.

use super::{Gms, payload};
use crate::wire::Flags;
use crate::{Cx, Digest, ReferenceDigest, Uuid, View};
use alloc::sync::Arc;

/// A merged view with its digest.
#[derive(Debug)]
pub(super) struct LastMerge {
    view: Arc<View>,
    digest: ReferenceDigest,
}

impl LastMerge {
    /// Returns `None` if `digest` lacks a member of the view.
    pub(super) fn of(view: &Arc<View>, digest: &Digest) -> Option<Self> {
        let digest = ReferenceDigest::of(view, digest)?;
        Some(Self { view: Arc::clone(view), digest })
    }
}

/// Returns whether this member may have missed a merged view between `ours` and the non-merged
/// `view`. A merged view has a higher number than all the views that it merges, so a missed one
/// requires the number of `view` to be at least two above that of `ours`.
pub(super) fn may_have_missed_merge(ours: &View, view: &View) -> bool {
    !view.is_merge() && view.id.id > ours.id.id + 1
}

impl Gms {
    /// Sends the latest view to `to`, with its digest if it is a merged view. If `to` may have
    /// missed the last merged view, sends that first. `theirs` is the view number of `to`, if
    /// known.
    pub(super) fn send_full_view(&self, to: Uuid, theirs: Option<u64>, cx: &mut Cx<'_>) {
        let Some(view) = self.latest_view() else { return };
        let merge = self.last_merge.as_ref();
        let digest = merge.filter(|m| m.view.id == view.id).map(|m| &m.digest);
        let mut last = payload::view_unicast(to, view, digest);
        self.list_voluntary_leavers(&mut last, cx.local());
        let missed = merge.filter(|m| {
            let number = m.view.id.id;
            number < view.id.id && theirs.is_none_or(|n| n < number) && m.view.contains(to)
        });
        if let Some(m) = missed {
            // Without OOB, the second view cannot overtake the first.
            let mut first = payload::view_unicast(to, &m.view, Some(&m.digest));
            first.wire.flags.remove(Flags::OOB);
            last.wire.flags.remove(Flags::OOB);
            cx.send_down(first);
        }
        cx.send_down(last);
    }
}
