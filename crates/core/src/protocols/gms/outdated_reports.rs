//! Decides whether a merge waits or starts again because it rests on an outdated report (docs/internals/membership.md,
//! "Outdated reports"). The merged view would separate members that have never lost contact.

use super::merge_plan::Partition;
use crate::{Time, Uuid, ViewId};
use core::time::Duration;

/// How long merges are postponed per view because a member has missed a view. Its link may have failed, and
/// must not keep the partitions apart.
const MISSED_VIEW_WAIT: Duration = Duration::from_secs(10);
/// How many are postponed regardless of that time, which may have begun with another member long ago.
const MIN_POSTPONEMENTS: u32 = 3;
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
    /// When the first of those was postponed.
    postponed_since: Option<Time>,
    changed_views: u32,
    rejections: u32,
}

impl OutdatedReports {
    /// Returns whether to postpone a merge in which a member has missed a view. `now` is the running time.
    pub(super) fn postpones_for_missed_view(&mut self, now: Time) -> bool {
        let waited = now.since(*self.postponed_since.get_or_insert(now));
        let postpones = waited < MISSED_VIEW_WAIT || self.missed_views < MIN_POSTPONEMENTS;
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
