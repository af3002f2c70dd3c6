//! The queue of membership requests: joins, leaves and suspicions. All requests that arrive while
//! one view is being installed are combined into the next.
//!
//! Every member tracks leavers and suspects, not only the coordinator. A member can therefore
//! decide locally whether all members before it are departing, and no request has to be repeated
//! when the coordinator changes.

use crate::types::extension::Extension;
use crate::{Time, Uuid, VecMap, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// Maximum number of queued joiners. Further requests are dropped, and their senders retry.
const MAX_JOINERS: usize = 4096;

/// Requests queued for the next view. Duplicate requests are idempotent.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The joiners, each with the time of its latest request and the extension of its address.
    joiners: Vec<(Uuid, Time, Option<Extension>)>,
    leavers: BTreeSet<Uuid>,
    /// The `leavers` that have asked for it themselves.
    pub(super) volunteers: BTreeSet<Uuid>,
    /// What other `leavers` have given up on.
    pub(super) abandoned: Vec<crate::wire::envelope::Abandoned>,
    suspects: BTreeSet<Uuid>,
    /// The members that were next in line, but [have no view](super::successor_check).
    pub(super) viewless: BTreeSet<Uuid>,
    /// When the first request was queued.
    since: Option<Time>,
}

/// The result of applying the queued requests to a view.
#[derive(Debug)]
pub(super) struct NextView {
    /// The members, in order.
    pub(super) members: Vec<Uuid>,
    /// The new members.
    pub(super) joiners: Vec<Uuid>,
    /// The members that requested to leave.
    pub(super) leavers: Vec<Uuid>,
    /// Existing members that requested to join, because their join response was lost.
    pub(super) already_in: Vec<Uuid>,
    /// The address extensions of the new members.
    pub(super) extensions: VecMap<Uuid, Extension>,
}

impl Requests {
    /// Returns whether no request has been queued since the last view.
    pub(super) fn is_idle(&self) -> bool {
        self.since.is_none()
    }

    /// Queues a join. Returns `false` if the queue is full.
    pub(super) fn join(&mut self, member: Uuid, extension: Option<Extension>, now: Time) -> bool {
        if let Some((_, requested_at, _)) = self.joiners.iter_mut().find(|(m, ..)| *m == member) {
            *requested_at = now;
            return true;
        }
        if self.joiners.len() >= MAX_JOINERS {
            return false;
        }
        self.joiners.push((member, now, extension));
        self.since.get_or_insert(now);
        true
    }

    /// Returns the queued joiners, each with the extension of its address.
    pub(super) fn joiners(&self) -> impl Iterator<Item = (Uuid, Option<&Extension>)> + Clone {
        self.joiners.iter().map(|(m, _, extension)| (*m, extension.as_ref()))
    }

    /// Queues a leave. Returns whether the request is new.
    pub(super) fn leave(&mut self, member: Uuid, now: Time) -> bool {
        self.joiners.retain(|(m, ..)| *m != member);
        self.since.get_or_insert(now);
        self.leavers.insert(member)
    }

    /// Removes the join request of `member`, if any.
    pub(super) fn withdraw_join(&mut self, member: Uuid) {
        self.joiners.retain(|(m, ..)| *m != member);
    }

    /// Records a suspicion. Returns whether it is new.
    pub(super) fn suspect(&mut self, member: Uuid, now: Time) -> bool {
        self.since.get_or_insert(now);
        self.suspects.insert(member)
    }

    /// Withdraws the suspicion of `member`.
    pub(super) fn unsuspect(&mut self, member: Uuid) {
        self.suspects.remove(&member);
    }

    /// Returns whether `member` has requested to leave.
    pub(super) fn is_leaving(&self, member: Uuid) -> bool {
        self.leavers.contains(&member)
    }

    /// Returns whether `member` is suspected.
    pub(super) fn is_suspected(&self, member: Uuid) -> bool {
        self.suspects.contains(&member)
    }

    /// Returns whether `member` is leaving or suspected.
    pub(super) fn is_departing(&self, member: Uuid) -> bool {
        self.leavers.contains(&member) || self.suspects.contains(&member)
    }

    /// Returns whether `member` stays, and is not known to lack a view.
    pub(super) fn can_coordinate(&self, member: Uuid) -> bool {
        !self.is_departing(member) && !self.viewless.contains(&member)
    }

    /// Returns the acting coordinator: the first member of `view`, other than `except`, that can
    /// coordinate.
    pub(super) fn first_surviving(&self, view: &View, except: Option<Uuid>) -> Option<Uuid> {
        view.members.iter().copied().find(|m| self.can_coordinate(*m) && Some(*m) != except)
    }

    /// Returns when the first request was queued, or `None` if no request applies to `view`.
    #[cold]
    pub(super) fn waiting_since(&self, view: &View) -> Option<Time> {
        let due = !self.joiners.is_empty() || view.members.iter().any(|m| self.is_departing(*m));
        self.since.filter(|_| due)
    }

    /// Returns the number of queued requests.
    pub(super) fn len(&self) -> usize {
        self.joiners.len() + self.leavers.len() + self.suspects.len()
    }

    /// Applies all queued requests to `view`.
    pub(super) fn next_view(&self, view: &View) -> NextView {
        let stays = |m: &Uuid| !self.is_departing(*m);
        let mut members: Vec<Uuid> = view.members.iter().copied().filter(stays).collect();
        if let Some(acting) = members.iter().position(|m| self.can_coordinate(*m)) {
            members[..=acting].rotate_right(1);
        }
        let (already_in, joiners): (Vec<Uuid>, Vec<Uuid>) =
            self.joiners.iter().map(|(m, ..)| *m).filter(stays).partition(|m| view.contains(*m));
        members.extend(&joiners);
        let leavers = self.leavers.iter().copied().filter(|m| view.contains(*m)).collect();
        let extensions = self.joiners().filter_map(|(m, e)| Some((m, e?.clone()))).collect();
        NextView { members, joiners, leavers, already_in, extensions }
    }

    /// Removes the joiners whose last request is older than `timeout`. They may have turned to
    /// another coordinator, and admitting them here too would put them in two groups.
    pub(super) fn forget_stale_joiners(&mut self, now: Time, timeout: Duration) {
        self.joiners.retain(|(_, requested_at, _)| now.since(*requested_at) <= timeout);
    }

    /// Removes all joiners. They have been handled, or will retry with another coordinator.
    pub(super) fn forget_joiners(&mut self) {
        self.joiners.clear();
    }

    /// Removes the leavers and suspects that are not in the newly installed `view`.
    pub(super) fn installed(&mut self, view: &View) {
        self.leavers.retain(|m| view.contains(*m));
        self.volunteers.retain(|m| view.contains(*m));
        self.abandoned.retain(|abandoned| view.contains(abandoned.member));
        self.suspects.retain(|m| view.contains(*m));
        self.viewless.clear();
        if self.len() == 0 {
            self.since = None;
        }
    }

    /// Returns the members of the installed view that requested to leave.
    pub(super) fn leavers(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.leavers.iter().copied()
    }
}
