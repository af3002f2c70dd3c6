//! Identifies the *newcomer* of a failed link: an end that has joined recently, while the link was
//! already broken.
//!
//! The newcomer is the end to remove. Otherwise each short-lived member on a host with a broken link
//! would have the same lasting member excluded again.

use crate::types::capabilities::has_direct_routes;
use crate::{Cx, Query, Time, Uuid, VecMap, ViewChange};
use core::time::Duration;

/// How long a join counts as recent. It exceeds the time in which a failed link is noticed.
const RECENT: Duration = Duration::from_secs(60);

/// When this member joined, and when the members of its view that joined later did, in running time.
/// A merge is not a join.
#[derive(Debug, Default)]
pub(super) struct RecentJoins {
    joined_at: VecMap<Uuid, Time>,
}

impl RecentJoins {
    pub(super) fn update(&mut self, view: &ViewChange, cx: &Cx<'_>) {
        let now = cx.running_time();
        self.joined_at.retain(|member, at| view.contains(*member) && now.since(*at) < RECENT);
        let Some(previous) = &view.previous else {
            self.joined_at.insert(cx.local(), now);
            return;
        };
        for &member in view.members.iter() {
            if !previous.contains(member) && !view.reunites(member) {
                self.joined_at.insert(member, now);
            }
        }
    }

    /// Returns the newcomer of the link to `peer`, whose failure has just been noticed.
    pub(super) fn newcomer_of_link(&self, peer: Uuid, cx: &Cx<'_>) -> Option<Uuid> {
        // Only members with direct routes exchange unicasts as soon as they meet. Between others, a
        // missing acknowledgement says nothing about the link.
        let has_tried = has_direct_routes(peer) && has_direct_routes(cx.local());
        let has_worked = cx.ask_above(|reply| Query::HasAcknowledged(peer, reply)) == Some(true);
        if !has_tried || has_worked {
            return None;
        }
        let is_recent = |member: &Uuid| {
            self.joined_at.get(member).is_some_and(|at| cx.running_time().since(*at) < RECENT)
        };
        // A peer's join is known only if it followed this member's own.
        [peer, cx.local()].into_iter().find(is_recent)
    }
}
