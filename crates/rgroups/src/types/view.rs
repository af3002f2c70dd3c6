//! Group membership and its changes.

use crate::Address;
use rgroups_core as core;
use rgroups_core::types::metadata::RESERVED_PREFIX;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The metadata key of a member's role.
pub(crate) const ROLE_KEY: &str = "role";

/// The identifier of a view (JGroups `ViewId`).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, serde::Serialize, serde::Deserialize)]
pub struct ViewId {
    /// The coordinator that created the view. It may be an administrative member.
    pub creator: Address,
    /// The view number, which increases with each view. An application may see gaps.
    pub id: u64,
}

/// The members of the group, in the same order at every member (JGroups `View` and `MergeView`).
///
/// An application's views omit [administrative](crate::ChannelBuilder::administrative) members.
/// Cloning is cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    id: ViewId,
    members: Arc<[Address]>,
    merged_from: Arc<[View]>,
    /// The metadata of the members that have any.
    metadata: Arc<BTreeMap<Address, BTreeMap<String, String>>>,
}

impl View {
    pub(crate) fn from_core(v: &core::View) -> Self {
        let metadata = v.extensions.iter().filter_map(|(m, extension)| {
            let entries =
                extension.text_entries().filter(|(key, _)| !key.starts_with(RESERVED_PREFIX));
            let entries: BTreeMap<_, _> = entries.map(|(k, v)| (k.into(), v.into())).collect();
            (!entries.is_empty()).then_some((Address(*m), entries))
        });
        Self {
            metadata: Arc::new(metadata.collect()),
            id: ViewId::from_core(v.id),
            members: v.members.iter().map(|m| Address(*m)).collect(),
            merged_from: v.subgroups.iter().map(View::from_core).collect(),
        }
    }

    /// Returns the view's identifier.
    #[must_use]
    pub fn id(&self) -> ViewId {
        self.id
    }

    /// Returns the members, coordinator first. The slice is never empty.
    #[must_use]
    pub fn members(&self) -> &[Address] {
        &self.members
    }

    /// Returns the first member. It is the coordinator, unless an omitted administrative member
    /// precedes it.
    #[must_use]
    pub fn coordinator(&self) -> Address {
        self.members[0]
    }

    /// Returns `true` if `member` is in the view.
    #[must_use]
    pub fn contains(&self, member: Address) -> bool {
        self.members.contains(&member)
    }

    /// Returns the value that `member` set for `key` with
    /// [`ChannelBuilder::metadata`](crate::ChannelBuilder::metadata), or `None` if it set none or is
    /// not in this view.
    ///
    /// The metadata of a JGroups member is the entries of its `ExtendedUUID` that are valid UTF-8.
    /// The views of [`View::subgroups`] have no metadata.
    #[must_use]
    pub fn metadata(&self, member: Address, key: &str) -> Option<&str> {
        self.metadata.get(&member)?.get(key).map(String::as_str)
    }

    /// Returns all metadata of `member` as key-value pairs, ordered by key. See [`View::metadata`].
    pub fn metadata_of(&self, member: Address) -> impl Iterator<Item = (&str, &str)> {
        self.metadata.get(&member).into_iter().flatten().map(|(k, v)| (k.as_str(), v.as_str()))
    }

    /// Returns the members that have this [role](crate::ChannelBuilder::role), in view order.
    /// Administrative members have no role.
    #[must_use]
    pub fn with_role(&self, role: &str) -> Vec<Address> {
        self.application_members().filter(|m| self.metadata(*m, ROLE_KEY) == Some(role)).collect()
    }

    /// Returns the members that are not administrative.
    pub(crate) fn application_members(&self) -> impl Iterator<Item = Address> {
        self.members.iter().copied().filter(|m| !m.is_administrative())
    }

    pub(crate) fn has_administrative_members(&self) -> bool {
        self.members.iter().any(|m| m.is_administrative())
    }

    /// Returns this view without its administrative members, or `None` if it has no others.
    pub(crate) fn without_administrative_members(&self) -> Option<View> {
        let members: Arc<[Address]> = self.application_members().collect();
        if members.is_empty() {
            return None;
        }
        let mut subgroups: Vec<View> =
            self.merged_from.iter().filter_map(View::without_administrative_members).collect();
        if subgroups.len() == 1 && self.merged_from.len() > 1 {
            // The application's members were all in one partition.
            subgroups.clear();
        }
        let mut metadata = BTreeMap::clone(&self.metadata);
        metadata.retain(|member, _| !member.is_administrative());
        Some(View {
            id: self.id,
            members,
            merged_from: subgroups.into(),
            metadata: metadata.into(),
        })
    }

    pub(super) fn all_metadata(&self) -> &BTreeMap<Address, BTreeMap<String, String>> {
        &self.metadata
    }

    /// Returns `true` if this view merged partitions.
    #[must_use]
    pub fn is_merge(&self) -> bool {
        !self.merged_from.is_empty()
    }

    /// Returns the views that were merged. Empty unless [`View::is_merge`] is `true`.
    #[must_use]
    pub fn subgroups(&self) -> &[View] {
        &self.merged_from
    }

    /// Returns the members that joined and left between `self` and `next`.
    #[must_use]
    pub fn diff(&self, next: &View) -> ViewDiff {
        let missing_in = |a: &View, b: &View| {
            a.members.iter().copied().filter(|m| !b.contains(*m)).collect::<Vec<_>>()
        };
        ViewDiff { joined: missing_in(next, self), left: missing_in(self, next) }
    }
}

impl ViewId {
    pub(crate) fn from_core(id: core::ViewId) -> Self {
        Self { creator: Address(id.creator), id: id.id }
    }
}

/// Formats the identifier as `[creator|id]`.
impl fmt::Display for ViewId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}|{}]", self.creator, self.id)
    }
}

/// Formats the view like JGroups, as `[A|2] (3) [A, B, C]`, with short addresses. Use
/// [`Channel::describe`](crate::Channel::describe) for logical names.
impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe(self, |a| a.to_string()))
    }
}

pub(crate) fn describe(v: &View, name: impl Fn(Address) -> String) -> String {
    let names =
        |members: &[Address]| members.iter().map(|m| name(*m)).collect::<Vec<_>>().join(", ");
    let one = |v: &View| {
        let (creator, members) = (name(v.id.creator), names(&v.members));
        format!("[{creator}|{}] ({}) [{members}]", v.id.id, v.members.len())
    };
    if v.is_merge() {
        let parts: Vec<String> = v.merged_from.iter().map(one).collect();
        format!("MergeView {} from {}", one(v), parts.join(", "))
    } else {
        one(v)
    }
}

/// The difference between two views.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ViewDiff {
    /// The members that are only in the newer view.
    pub joined: Vec<Address>,
    /// The members that are only in the older view.
    pub left: Vec<Address>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(id: u64, members: &[u128]) -> View {
        let members: Vec<_> = members.iter().map(|m| Address::from_bits(*m).0).collect();
        View::from_core(&core::View::new(id, members[0], members))
    }

    #[test]
    fn diff_lists_joined_and_left_members() {
        let d = view(1, &[1, 2]).diff(&view(2, &[2, 3]));
        assert_eq!(d.joined, [Address::from_bits(3)]);
        assert_eq!(d.left, [Address::from_bits(1)]);
    }

    #[test]
    fn view_is_formatted_like_jgroups() {
        let text = describe(&view(2, &[1, 2]), |a| format!("m{}", a.to_bits()));
        assert_eq!(text, "[m1|2] (2) [m1, m2]");
    }
}
