//! Decides whether a merge waits or starts again because it rests on an outdated report (docs/internals/membership.md,
//! "Outdated reports"). The merged view would separate members that have never lost contact.

use super::merge_plan::Partition;
use crate::{Uuid, ViewId};

/// How many merges are postponed per view because a member has missed a view. Its link may have failed, and
/// must not keep the partitions apart.
const MAX_MISSED_VIEWS: u32 = 10;
/// How many merges are cancelled per view because another partition has changed its view. Steady restarts
/// there would otherwise keep the partitions apart.
const MAX_CHANGED_VIEWS: u32 = 3;
/// How many merges are cancelled per view because a lagging member has rejected them. A rejection does
/// not say whether its cause is a pending view, or one that lasts, such as a quarantine.
const MAX_REJECTIONS: u32 = 120;

/// The merges that this member has postponed or cancelled in the installed view, by reason.
#[derive(Debug, Default)]
pub(super) struct OutdatedReports {
    missed_views: u32,
    changed_views: u32,
    rejections: u32,
}

impl OutdatedReports {
    /// Returns whether to postpone a merge in which a member has missed a view.
    pub(super) fn postpones_for_missed_view(&mut self) -> bool {
        let postpones = self.missed_views < MAX_MISSED_VIEWS;
        self.missed_views += u32::from(postpones);
        postpones
    }

    /// Returns whether to cancel the merge of `partitions`, whose `representative` has responded with `view`.
    pub(super) fn cancels_on_response(
        &mut self,
        partitions: &[Partition],
        representative: Uuid,
        view: ViewId,
    ) -> bool {
        let has_changed = |p: &Partition| p.representative == representative && p.view.id != view;
        let cancels = partitions.iter().any(has_changed) && self.changed_views < MAX_CHANGED_VIEWS;
        self.changed_views += u32::from(cancels);
        cancels
    }

    /// Returns whether to cancel the merge of `partitions`, which `representative` has rejected.
    pub(super) fn cancels_on_rejection(
        &mut self,
        partitions: &[Partition],
        representative: Uuid,
    ) -> bool {
        let lags = |p: &Partition| p.representative == representative && p.is_lagging(partitions);
        let cancels = partitions.iter().any(lags) && self.rejections < MAX_REJECTIONS;
        self.rejections += u32::from(cancels);
        cancels
    }
}
