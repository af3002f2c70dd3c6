//! Ends an exclusion that this member has not noticed, and that no merge has ended.
//!
//! The members that have excluded it still send heartbeats, so failure detection would never end its wait for their
//! credit. It therefore asks all members for their view, and continues with those that have the same one. The first
//! of them creates the view, as after any failure.

use super::ancestry::read_subgroup;
use super::urgent::send_with_urgent_copy;
use super::{EXCLUSION, Gms, payload};
use crate::protocols::failure::all_suspects;
use crate::wire::Extension;
use crate::{Cx, Evidence, Mark, Message, Query, Time, Uuid, VecMap, ViewId};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// How long a member waits for a newer view or a merge before it continues without the others. It exceeds the
/// time for which a coordinator delays the merge after a link failure.
const MAX_TIME_BEHIND: Duration = Duration::from_secs(30);
/// Replaces [`MAX_TIME_BEHIND`] while the member has suspects, which no coordinator would remove
/// from its view, or pending operations, which the others would not answer.
const MAX_TIME_BEHIND_WHILE_BLOCKED: Duration = Duration::from_secs(10);
/// The last part of those times, in which the members are asked for their view.
const POLL_TIME: Duration = Duration::from_secs(2);
/// How long a member waits for an earlier member with the same view to create the next one. A JGroups member
/// never does.
const MAX_WAIT_FOR_FIRST: Duration = Duration::from_secs(10);

/// The state of a possible exclusion from the installed view. All times are in running time.
#[derive(Debug, Default)]
pub(super) struct Exclusion {
    /// When a member of the local view first reported a newer view.
    behind_since: Option<Time>,
    poll: Option<Poll>,
    /// The earlier member that has been asked to create the view, and since when.
    asked: Option<(Uuid, Time)>,
}

/// A request for the views of all members.
#[derive(Debug)]
struct Poll {
    began: Time,
    /// The members that have responded with the local view.
    same_view: BTreeSet<Uuid>,
}

impl Exclusion {
    /// Records that `member` has sent the installed view.
    pub(super) fn record_same_view(&mut self, member: Uuid) {
        if let Some(poll) = &mut self.poll {
            poll.same_view.insert(member);
        }
    }

    pub(super) fn is_polling(&self) -> bool {
        self.poll.is_some()
    }
}

impl Gms {
    fn is_settled(&self) -> bool {
        self.pending.is_none() && self.in_group()
    }

    /// Starts a poll if members of the local view, such as `from`, have had a newer view for so long that they
    /// must have excluded this member, and cannot merge with it.
    pub(super) fn poll_if_excluded(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        if !self.is_settled() || !self.is_member(from) {
            return;
        }
        let now = cx.running_time();
        let suspects = cx.ask_below(|reply| Query::Suspects(reply)).unwrap_or_default();
        let is_blocked = !suspects.is_empty() || cx.group().calls_pending;
        let limit = if is_blocked { MAX_TIME_BEHIND_WHILE_BLOCKED } else { MAX_TIME_BEHIND };
        if now.since(*self.exclusion.behind_since.get_or_insert(now)) + POLL_TIME >= limit {
            cx.mark_if(Mark::SplitOffWithSuspects, || !suspects.is_empty());
            cx.mark_if(Mark::SplitOffWithPendingOperations, || is_blocked && suspects.is_empty());
            self.start_poll(cx);
        }
    }

    /// Starts a poll if the view `request` of the member `src` asks this member to create the view.
    pub(super) fn poll_if_asked(&mut self, src: Uuid, request: &Message, cx: &mut Cx<'_>) {
        let is_asked = self.view.as_ref().is_some_and(|v| read_subgroup(request) == Some(v.id));
        if is_asked && self.is_settled() && self.is_member(src) {
            self.start_poll(cx);
        }
    }

    fn start_poll(&mut self, cx: &mut Cx<'_>) {
        let Some(view) = self.view.as_ref().filter(|_| !self.exclusion.is_polling()) else {
            return;
        };
        let local = cx.local();
        for &member in view.members.iter().filter(|m| **m != local) {
            send_with_urgent_copy(payload::view_request(member, None), cx);
        }
        self.exclusion.poll = Some(Poll { began: cx.running_time(), same_view: [local].into() });
        cx.arm(EXCLUSION, cx.now + POLL_TIME);
    }

    /// Removes the members that have another view, or asks the first member with the local view to do so.
    pub(super) fn end_poll(&mut self, cx: &mut Cx<'_>) {
        let (Some(poll), Some(view)) = (self.exclusion.poll.take(), self.view.clone()) else {
            return;
        };
        if !self.is_settled() {
            return;
        }
        let suspects = all_suspects(&VecMap::new(), cx);
        // A member that has been silent may be paused, and is left to failure detection.
        let is_undecided = |m: Uuid| {
            let last_seen = cx.ask_below(|reply| Query::LastSeen(m, reply));
            last_seen.is_some_and(|at| at < poll.began) && !suspects.contains_key(&m)
        };
        let (staying, others): (Vec<Uuid>, Vec<Uuid>) =
            view.members.iter().partition(|m| poll.same_view.contains(m) || is_undecided(**m));
        let first = staying.iter().copied().find(|m| self.requests.can_coordinate(*m));
        let Some(first) = first.filter(|first| *first != cx.local()) else {
            return self.suspect_blockers(&others, Evidence::NewerView, cx);
        };
        let asked = self.exclusion.asked.take().filter(|(member, _)| *member == first);
        if others.is_empty() {
            return;
        }
        let since = asked.map_or(cx.running_time(), |(_, since)| since);
        if cx.running_time().since(since) >= MAX_WAIT_FOR_FIRST {
            return self.suspect_blockers(&view.members, Evidence::NewerView, cx);
        }
        self.exclusion.asked = Some((first, since));
        send_with_urgent_copy(request_to_continue(first, view.id), cx);
        self.start_poll(cx);
    }
}

/// Builds the request that `to` continue with the members that have the view `ours`.
fn request_to_continue(to: Uuid, ours: ViewId) -> Message {
    let mut request = payload::view_request(to, Some(ours));
    request.headers.put_extension(Extension::Subgroup(ours.into()));
    request
}
