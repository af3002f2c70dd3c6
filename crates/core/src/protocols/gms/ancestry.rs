//! Decides whether a view continues this member's history (docs/internals/membership.md).
//!
//! Only a merged view tells the layers that messages were lost, and where the receive windows resume.
//! A member must therefore never skip one. It accepts an ordinary view, and a place in a subgroup of
//! a merge, only if that view has the [origin](View::origin) of its own.
//!
//! JGroups members do not report origins. The inferences that replace them are all in this file.

use super::urgent::send_with_urgent_copy;
use super::{Gms, payload};
use crate::types::capabilities::is_rgroups;
use crate::wire::{Extension, Flags};
use crate::{Cx, Digest, Message, ReferenceDigest, Uuid, View, ViewChange, ViewId};
use alloc::sync::Arc;

/// This member's part in recent merges.
#[derive(Debug, Default)]
pub(super) struct MergeHistory {
    /// The last accepted merged view and its digest, for members that missed it.
    last: Option<(Arc<View>, ReferenceDigest)>,
    /// The number of merges since then in which a JGroups member represented this one. Such a
    /// representative lists a member in its subgroup without comparing their views.
    unchecked_contributions: u64,
    /// The last view since then that this member has agreed to be merged from.
    agreed_subgroup: Option<ViewId>,
}

impl MergeHistory {
    pub(super) fn record_merge(&mut self, view: &Arc<View>, digest: &Digest) {
        self.last = ReferenceDigest::of(view, digest).map(|digest| (Arc::clone(view), digest));
        self.unchecked_contributions = 0;
        self.agreed_subgroup = None;
    }

    pub(super) fn has_merged(&self) -> bool {
        self.last.is_some()
    }
}

/// The relation of an announced view to this member's latest one.
pub(super) enum Descent {
    /// The view may be installed.
    Continues,
    /// This member may have missed a merged view, which the announcer can supply.
    MissedMerge,
    /// The view belongs to another partition. MERGE3 detects the difference, and a merge ends it.
    Diverges,
}

/// Adds the origin of `view` to a message that carries or names that view.
pub(super) fn with_origin(mut message: Message, view: &View) -> Message {
    if let Some(origin) = view.origin() {
        message.headers.put_extension(Extension::Origin(origin.into()));
    }
    message
}

/// Returns the origin of the view in `message`.
pub(super) fn read_origin(message: &Message) -> Option<ViewId> {
    message.headers.extensions().find_map(|extension| match *extension {
        Extension::Origin(origin) => Some(origin.into()),
        _ => None,
    })
}

/// Returns the view that a digest request, or its refusal, names.
pub(super) fn read_subgroup(message: &Message) -> Option<ViewId> {
    message.headers.extensions().find_map(|extension| match *extension {
        Extension::Subgroup(view) => Some(view.into()),
        _ => None,
    })
}

impl Gms {
    /// Compares the announced `view` with `ours`. `can_ask` tells whether the announcer can still be
    /// asked for a merged view. If it sent `view` by unicast, any such view has preceded it.
    pub(super) fn descent(&self, view: &View, ours: &View, can_ask: bool, local: Uuid) -> Descent {
        if view.is_merge() {
            let installed = self.view.as_ref().map(|view| view.id);
            let may_enter = |subgroup: &View| {
                Some(subgroup.id) == installed
                    || Some(subgroup.id) == self.merges.agreed_subgroup
                        && subgroup.id.id >= ours.id.id
                        && !self.readmits(subgroup, ours, local)
            };
            let continues = self.merges.unchecked_contributions > 0
                || view.subgroups.iter().filter(|s| s.contains(local)).all(may_enter);
            return if continues { Descent::Continues } else { Descent::Diverges };
        }
        let has_missed_merge = match (view.origin(), ours.origin()) {
            (Some(theirs), Some(ours)) => theirs != ours,
            _ => can_ask && view.id.id > ours.id.id + 1,
        };
        if has_missed_merge && can_ask {
            Descent::MissedMerge
        } else if has_missed_merge || self.readmits(view, ours, local) {
            Descent::Diverges
        } else {
            Descent::Continues
        }
    }

    /// Returns whether `view` contains a member that an ancestor of `ours` has removed. This member
    /// has no receive window for it, and only a merge can start one.
    fn readmits(&self, view: &View, ours: &View, local: Uuid) -> bool {
        // An rgroups coordinator appends joiners, so it keeps the order, and the members before this
        // one must be known. Only a successor may have moved, past members without a view. A JGroups
        // coordinator may use any order.
        let rank = view.rank(local).unwrap_or(0);
        let (older, younger) = view.members.split_at(rank);
        let known = older.iter().chain(younger.iter().filter(|m| ours.contains(**m)));
        let staying = ours.members.iter().filter(|m| view.contains(**m));
        let successor = Some(view.coordinator())
            .filter(|first| ours.contains(*first) && !view.contains(ours.coordinator()));
        let keeps_place = |m: &&Uuid| Some(**m) != successor;
        let is_appended = staying.filter(keeps_place).eq(known.filter(keeps_place));
        view.members.iter().any(|m| self.has_removed(*m))
            || is_rgroups(view.id.creator) && !is_appended
    }

    /// Decides whether this member can be merged in the subgroup that the digest `request` names, and
    /// records that.
    pub(super) fn enter_subgroup(&mut self, request: &Message) -> bool {
        let (Some(subgroup), Some(ours)) = (read_subgroup(request), self.latest_view()) else {
            self.merges.unchecked_contributions += 1;
            return true;
        };
        let continues = subgroup == ours.id
            || subgroup.id > ours.id.id && read_origin(request) == ours.origin();
        if continues {
            self.merges.agreed_subgroup = Some(subgroup);
        }
        continues
    }

    /// Classifies the peers for the change from the installed view to `view`.
    pub(super) fn classify(&self, view: Arc<View>, local: Uuid) -> ViewChange {
        let mut change = ViewChange::new(self.view.clone(), Arc::clone(&view), local);
        let contributions = self.merges.unchecked_contributions;
        if let Some(ours) = &self.view
            && view.is_merge()
            && contributions > 0
        {
            // A gap in the view numbers may hide a merge, if there was another one.
            let continues = |subgroup: &View| match subgroup.id.id.saturating_sub(ours.id.id) {
                0 => subgroup.id == ours.id,
                1 => true,
                _ => contributions == 1,
            };
            let is_continued = view.subgroups.iter().filter(|s| s.contains(local)).all(continues);
            let stays = |m| is_continued && ours.contains(m) && !change.reunites(m);
            change.reunited =
                view.members.iter().copied().filter(|m| *m != local && !stays(*m)).collect();
        }
        change
    }

    /// Sends the latest view to `to`, with its digest if it is a merged view. If `to` may have
    /// missed the last merged view, sends that first. `theirs` is the view number of `to`, if
    /// known.
    pub(super) fn send_full_view(&self, to: Uuid, theirs: Option<u64>, cx: &mut Cx<'_>) {
        let Some(view) = self.latest_view() else { return };
        let merge = self.merges.last.as_ref();
        let digest = merge.filter(|(merged, _)| merged.id == view.id).map(|(_, digest)| digest);
        let mut last = payload::view_unicast(to, view, digest);
        self.list_leavers(&mut last, cx.local());
        if let Some((merged, digest)) = merge
            && merged.id.id < view.id.id
            && theirs < Some(merged.id.id)
            && merged.contains(to)
        {
            // Without OOB, the second view cannot overtake the first.
            let mut first = payload::view_unicast(to, merged, Some(digest));
            first.wire.flags.remove(Flags::OOB);
            last.wire.flags.remove(Flags::OOB);
            send_with_urgent_copy(first, cx);
        }
        send_with_urgent_copy(last, cx);
    }
}
