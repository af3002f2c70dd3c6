//! What a view means for each peer (docs/internals/membership.md).

use crate::{Uuid, View};
use alloc::sync::Arc;

/// A view, with GMS's classification of the peers. It dereferences to the view.
///
/// Layers use [`ViewChange::peer`] to decide what happens to their state for a peer. They do not
/// interpret subgroups or view numbers themselves.
#[derive(Clone, Debug, derive_more::Deref)]
pub struct ViewChange {
    /// The new view.
    #[deref]
    pub view: Arc<View>,
    /// The view that it replaces at this member, or `None` for the first one.
    pub previous: Option<Arc<View>>,
    /// The [reunited](PeerChange::Reunited) members, in view order.
    pub reunited: Arc<[Uuid]>,
    /// Whether continuing peers may have installed views in between, which this member never installs.
    pub skips_views: bool,
}

/// The effect of a [`ViewChange`] on this member's relation to a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerChange {
    /// The peer is in both views, and neither member has excluded the other in between.
    Continuing,
    /// The peer is new to this member, because one of them has joined.
    Joined,
    /// A merge has brought the peer from another view. Neither member receives the messages that
    /// the other sent before it, even if their previous views contained each other.
    Reunited,
    /// The peer is not in the new view.
    Removed,
}

impl ViewChange {
    /// Classifies the peers of `local` for the change from `previous` to `view`.
    #[must_use]
    pub fn new(previous: Option<Arc<View>>, view: Arc<View>, local: Uuid) -> Self {
        let members = view.members.iter().copied();
        let reunited = members.filter(|m| !view.from_same_view(local, *m)).collect();
        let skips_views = previous.as_deref().is_some_and(|previous| {
            if view.is_merge() {
                view.subgroups.iter().any(|s| s.contains(local) && s.id != previous.id)
            } else {
                view.id.id > previous.id.id + 1
            }
        });
        Self { view, previous, reunited, skips_views }
    }

    /// Returns the effect of this change on `member`.
    #[must_use]
    pub fn peer(&self, member: Uuid) -> PeerChange {
        if !self.view.contains(member) {
            PeerChange::Removed
        } else if self.reunites(member) {
            PeerChange::Reunited
        } else if self.previous.as_ref().is_some_and(|previous| previous.contains(member)) {
            PeerChange::Continuing
        } else {
            PeerChange::Joined
        }
    }

    /// Returns whether `member` is [reunited](PeerChange::Reunited) with this member.
    #[must_use]
    pub fn reunites(&self, member: Uuid) -> bool {
        self.reunited.contains(&member)
    }

    /// Returns whether messages that are in flight to or from `member` still arrive, because it is
    /// neither removed nor reunited.
    #[must_use]
    pub fn keeps(&self, member: Uuid) -> bool {
        self.view.contains(member) && !self.reunites(member)
    }
}
