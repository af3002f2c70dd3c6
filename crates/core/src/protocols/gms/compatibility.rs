//! Keeps members with incompatible stacks out of a group, at joins and at merges.
//!
//! Stacks are compared by their [`signature`].

use super::{Gms, payload};
use crate::types::extension::Extension;
use crate::types::metadata::Metadata;
use crate::types::signature::{self, Member};
use crate::{Cx, Uuid, VecMap, View};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Starts the reason in a JOIN_RSP that rejects an incompatible stack. The difference follows.
pub(super) const MISMATCH_PREFIX: &str = "incompatible stack: ";

/// Describes why `joiner` cannot join `group`, in the joiner's terms.
pub(super) fn join_difference<'a>(
    joiner: Member<'_>,
    group: impl Iterator<Item = Member<'a>> + Clone,
) -> Option<String> {
    signature::difference(("this member", joiner), ("the group", group))
}

impl Gms {
    /// Sends `joiner` a rejection if it cannot be admitted together with the members and the other
    /// queued joiners. Returns whether it did.
    pub(super) fn reject_join(&self, joiner: Member<'_>, cx: &mut Cx<'_>) -> bool {
        let members = self.latest_view().into_iter().flat_map(|v| v.members_with_extensions());
        let group = members.chain(self.requests.joiners()).filter(|(m, _)| *m != joiner.0);
        let size = |(_, extension): Member<'_>| extension.map_or(0, Extension::size);
        let total = || group.clone().map(size).sum::<usize>() + size(joiner);
        let reason = match join_difference(joiner, group.clone()) {
            Some(difference) => format!("{MISMATCH_PREFIX}{difference}"),
            None if size(joiner) > 0 && total() > Metadata::MAX_VIEW_BYTES => format!(
                "the metadata of all members would total {} bytes, but the limit is {}",
                total(),
                Metadata::MAX_VIEW_BYTES
            ),
            None => return false,
        };
        cx.send_down(payload::join_rejection(joiner.0, &reason));
        true
    }
}

/// The members of the partitions that are chosen for a merge so far.
pub(super) struct MergeCandidates {
    /// The members, those of the local view first.
    members: Vec<Uuid>,
    extensions: VecMap<Uuid, Option<Extension>>,
}

impl MergeCandidates {
    /// Starts with the members of the local view.
    pub(super) fn new(own: &View) -> Self {
        let mut candidates = Self { members: Vec::new(), extensions: VecMap::new() };
        candidates.extend(own);
        candidates
    }

    /// Adds the members of `view` if all of them are compatible with the candidates. Otherwise
    /// records the difference as foreign traffic, and returns `false`.
    pub(super) fn admit(&mut self, view: &View, cx: &mut Cx<'_>) -> bool {
        let extension = |m: &Uuid| self.extensions.get(m).and_then(Option::as_ref);
        let group = self.members.iter().map(|m| (*m, extension(m)));
        let mismatch = view
            .members_with_extensions()
            .filter(|(m, _)| !self.extensions.contains_key(m))
            .find_map(|m| {
                let text = signature::difference(("that group", m), ("this group", group.clone()));
                Some((m.0, text?))
            });
        let Some((member, difference)) = mismatch else {
            self.extend(view);
            return true;
        };
        let (now, from) = (cx.now, cx.address_of(member));
        cx.foreign_traffic().incompatible_group(&difference, now, from);
        false
    }

    fn extend(&mut self, view: &View) {
        for (m, extension) in view.members_with_extensions() {
            if self.extensions.insert(m, extension.cloned()).is_none() {
                self.members.push(m);
            }
        }
    }
}
