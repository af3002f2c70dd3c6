//! Group views. Members are identified by UUID, and a view is cheap to clone.

use crate::types::extension::Extension;
use crate::wire::envelope::ViewRef;
use crate::{Uuid, VecMap, wire};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

/// The identifier of a view.
///
/// Ids are ordered by number, then by creator (JGroups `ViewId.compareTo`). Only the number decides
/// whether a view is newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("[{creator}|{id}]")]
pub struct ViewId {
    /// The view number.
    pub id: u64,
    /// The coordinator that created the view.
    pub creator: Uuid,
}

/// The ordered list of a group's members. The first member is the *coordinator*, which installs the
/// next view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The view id.
    pub id: ViewId,
    /// The members, coordinator first. Never empty.
    pub members: Arc<[Uuid]>,
    /// The views that were merged; empty unless this is a merge view (JGroups `MergeView`).
    pub subgroups: Arc<[View]>,
    /// The extensions of the members that have one. Empty in the views of `subgroups`.
    pub extensions: Arc<VecMap<Uuid, Extension>>,
    /// The [origin](View::origin) of a view without subgroups.
    pub descends_from: Option<ViewId>,
}

impl View {
    /// Creates a view without subgroups.
    ///
    /// # Panics
    ///
    /// Panics if `members` is empty.
    #[must_use]
    pub fn new(id: u64, creator: Uuid, members: impl Into<Arc<[Uuid]>>) -> Self {
        let members = members.into();
        assert!(!members.is_empty(), "a view has at least one member");
        let id = ViewId { id, creator };
        Self {
            id,
            members,
            subgroups: Arc::new([]),
            extensions: Arc::default(),
            descends_from: None,
        }
    }

    /// Returns this view with the extension that `of` returns for each member.
    #[must_use]
    pub fn with_extensions(self, mut of: impl FnMut(Uuid) -> Option<Extension>) -> Self {
        let extensions = self.members.iter().filter_map(|m| Some((*m, of(*m)?))).collect();
        Self { extensions: Arc::new(extensions), ..self }
    }

    /// Returns the extension of `m`, if it is a member and has one.
    #[must_use]
    pub fn extension(&self, m: Uuid) -> Option<&Extension> {
        self.extensions.get(&m)
    }

    /// Returns the members in view order, each with its extension.
    pub fn members_with_extensions(
        &self,
    ) -> impl Iterator<Item = (Uuid, Option<&Extension>)> + Clone {
        self.members.iter().map(|m| (*m, self.extension(*m)))
    }

    /// Returns the wire address of `m`, including its extension.
    #[must_use]
    pub fn address_of(&self, m: Uuid) -> wire::Address {
        Extension::address(m, self.extension(m))
    }

    /// Returns the coordinator.
    #[must_use]
    pub fn coordinator(&self) -> Uuid {
        self.members[0]
    }

    /// Returns whether `m` is a member.
    #[must_use]
    pub fn contains(&self, m: Uuid) -> bool {
        self.rank(m).is_some()
    }

    /// Returns the *rank* of `m`: its zero-based position in the view.
    #[must_use]
    pub fn rank(&self, m: Uuid) -> Option<usize> {
        self.members.iter().position(|x| *x == m)
    }

    /// Returns the view's *origin*: the latest merged view among it and its ancestors, or else the
    /// group's first view. Returns `None` if that is unknown, because JGroups does not report it.
    #[must_use]
    pub fn origin(&self) -> Option<ViewId> {
        if self.is_merge() { Some(self.id) } else { self.descends_from }
    }

    /// Returns whether this view is the result of a merge.
    #[must_use]
    pub fn is_merge(&self) -> bool {
        !self.subgroups.is_empty()
    }

    /// Returns whether `a` and `b` entered this view together: it is not a merge view, or they come
    /// from the same views.
    ///
    /// Two subgroups can have the same view id, if a member had only just installed that view.
    #[must_use]
    pub fn from_same_view(&self, a: Uuid, b: Uuid) -> bool {
        let comes_from = |m, id| self.subgroups.iter().any(|v| v.id == id && v.contains(m));
        self.subgroups.iter().all(|v| comes_from(a, v.id) == comes_from(b, v.id))
    }

    /// Returns the members of `self` that are not in `other`, in view order.
    #[must_use]
    pub fn without(&self, other: &View) -> Vec<Uuid> {
        self.members.iter().copied().filter(|m| !other.contains(*m)).collect()
    }

    /// Converts from the wire type. Returns `None` if the view is empty, has a duplicate member or
    /// an address that is not a member UUID, or has a negative number.
    #[must_use]
    pub fn from_wire(v: &wire::View) -> Option<View> {
        Self::from_wire_at(v, true)
    }

    fn from_wire_at(v: &wire::View, top: bool) -> Option<View> {
        let members: Option<Vec<Uuid>> = v.members().iter().map(wire::Address::uuid).collect();
        let members = members.filter(|m| !m.is_empty())?;
        let mut sorted = members.clone();
        sorted.sort_unstable();
        if sorted.windows(2).any(|w| w[0] == w[1]) {
            return None;
        }
        let subgroups = match &v.subgroups {
            Some(list) if top => {
                list.iter().map(|s| Self::from_wire_at(s, false)).collect::<Option<Vec<_>>>()?
            }
            Some(_) | None => Vec::new(),
        };
        let extension = |a: &wire::Address| Some((a.uuid()?, Extension::from_wire(a)?));
        let extensions = v.members().iter().filter(|_| top).filter_map(extension).collect();
        Some(View {
            id: ViewId::from_wire(&v.id)?,
            members: members.into(),
            subgroups: subgroups.into(),
            extensions: Arc::new(extensions),
            descends_from: None,
        })
    }

    /// Converts to the wire type. A merge view includes its subgroups.
    #[must_use]
    pub fn to_wire(&self) -> wire::View {
        // A subgroup is encoded as indices into the members, so it must use the same addresses.
        let plain = |v: &View| wire::View {
            id: v.id.to_wire(),
            members: Some(v.members.iter().map(|m| self.address_of(*m)).collect()),
            subgroups: None,
        };
        let subgroups = self.is_merge().then(|| self.subgroups.iter().map(plain).collect());
        wire::View { subgroups, ..plain(self) }
    }
}

impl ViewId {
    /// Converts from the wire type. Returns `None` if the creator is not a member UUID or the
    /// number is negative.
    #[must_use]
    pub fn from_wire(v: &wire::ViewId) -> Option<ViewId> {
        Some(ViewId { id: u64::try_from(v.id).ok()?, creator: v.creator.uuid()? })
    }

    /// Converts to the wire type.
    #[must_use]
    pub fn to_wire(self) -> wire::ViewId {
        wire::ViewId { creator: self.creator.into(), id: self.id as i64 }
    }
}

impl From<ViewRef> for ViewId {
    fn from(ViewRef { creator, id }: ViewRef) -> Self {
        Self { id, creator }
    }
}

impl From<ViewId> for ViewRef {
    fn from(ViewId { id, creator }: ViewId) -> Self {
        Self { creator, id }
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_merge() {
            write!(f, "MergeView::")?;
        }
        write!(f, "{} ({}) [", self.id, self.members.len())?;
        for (i, m) in self.members.iter().enumerate() {
            write!(f, "{}{m}", if i > 0 { ", " } else { "" })?;
        }
        write!(f, "]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::{id, view};

    #[test]
    fn subgroups_with_same_view_id_count_as_one_partition() {
        let subgroup = |n, members: &[u64]| View::clone(&view(n, members));
        let merged = |subgroup_list: &[View]| View {
            subgroups: subgroup_list.into(),
            ..subgroup(9, &[1, 2, 3])
        };
        let one = ViewId { id: 5, creator: id(1) };
        let late = View { id: one, ..subgroup(5, &[3]) };
        let same = merged(&[View { id: one, ..subgroup(5, &[1, 2]) }, late]);
        assert!(same.from_same_view(id(1), id(2)) && same.from_same_view(id(1), id(3)));
        let other = merged(&[subgroup(5, &[1, 2]), subgroup(6, &[3])]);
        assert!(other.from_same_view(id(1), id(2)) && !other.from_same_view(id(1), id(3)));
        assert!(!other.from_same_view(id(1), id(3)) && same.from_same_view(id(1), id(3)));
    }
}
