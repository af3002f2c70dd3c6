//! *Pending* views, which are accepted but not installed yet. If a view excludes members,
//! `FlushEvent::Freeze` first has reliable multicast run tail repair.
//!
//! Until then the installed view remains in effect, and multicasts that the sender of the new view
//! sent after it are deferred here. A newer view replaces the pending one, which this member then
//! never installs. A merged view is never skipped, because nothing else notifies the layers above
//! and the application of the partition. Views that follow it are deferred until it is installed
//! (docs/internals/membership.md), and `ViewOvertaken` asks reliable multicast to shorten its wait.

use super::member::ReceiveWindowUpdate;
use super::payload::ViewAnnouncement;
use super::synchrony::is_synchronous;
use super::{Gms, payload};
use crate::types::capabilities;
use crate::wire::header::{GmsHeader, GmsKind};
use crate::wire::{ProtId, SeqnoPair};
use crate::{
    Batch, Cx, Dir, FlushEvent, GroupChange, MembershipEvent, Message, Mutant, Uuid, View,
    ViewChange, ViewId,
};
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The state of the pending view.
#[derive(Debug)]
pub(super) struct PendingView {
    view: ViewChange,
    /// How the multicast receive windows are updated when the view is installed.
    windows: ReceiveWindowUpdate,
    /// The member that is sent VIEW_ACK once the view is installed.
    ack_to: Option<Uuid>,
    /// Members that have announced this view or one that it replaced. Their subsequent multicasts
    /// belong to the new view.
    announcers: BTreeSet<Uuid>,
    /// The messages deferred until the view is installed.
    waiting: Vec<Batch>,
    /// Whether the members that enter the view first agree on all preceding messages.
    synchronous: bool,
}

impl PendingView {
    /// Returns the number of digests that are kept with the view.
    pub(super) fn digests(&self) -> u64 {
        u64::from(!matches!(self.windows, ReceiveWindowUpdate::MatchView))
    }

    /// Returns whether the view change is synchronous.
    pub(super) fn is_synchronous(&self) -> bool {
        self.synchronous
    }

    /// Returns the pending view.
    pub(super) fn view(&self) -> &View {
        &self.view
    }
}

impl Gms {
    /// Returns the newest accepted view: the pending one if there is one, otherwise the installed
    /// one.
    pub(super) fn latest_view(&self) -> Option<&Arc<View>> {
        self.pending.as_ref().map(|p| &*p.view).or(self.view.as_ref())
    }

    /// Returns whether the non-member `m` may have joined and left again in views that this member
    /// never installs, because their numbers lie between those of the installed and the pending
    /// view.
    pub(super) fn skips_view_of(&self, m: Uuid) -> bool {
        self.pending.as_ref().is_some_and(|p| p.view.skips_views && !p.view.contains(m))
    }

    /// Returns the initial digest entry of `m` if it has no window yet because it joined with the
    /// pending view, or with one that the pending view replaced. A joiner's window starts at zero.
    pub(super) fn initial_entry(&self, m: Uuid) -> Option<SeqnoPair> {
        (self.pending.is_some() && !self.is_member(m)).then(SeqnoPair::default)
    }

    /// Returns the pending view if it is a merged view.
    pub(super) fn pending_merge(&self) -> Option<&View> {
        self.pending.as_ref().map(PendingView::view).filter(|v| v.is_merge())
    }

    /// Returns whether `m` announces a view that follows the pending merged view.
    pub(super) fn follows_pending_merge(&self, src: Uuid, h: &GmsHeader, m: &Message) -> bool {
        let merged = self.pending_merge().filter(|v| h.kind == GmsKind::View && v.contains(src));
        merged.is_some_and(|v| payload::read_view(&m.body).is_some_and(|a| a.id().id > v.id.id))
    }

    /// Defers the announcement of a later view, and the multicasts that follow it, until the
    /// pending merged view is installed.
    pub(super) fn defer_until_merge(&mut self, src: Uuid, announcement: Message, cx: &mut Cx<'_>) {
        let Some(pending) = self.pending.as_mut() else { return };
        if announcement.is_multicast() {
            pending.announcers.insert(src);
        }
        // The announcement of a synchronous view is repeated in full until this member reports for it.
        let lost = match payload::read_view(&announcement.body) {
            Some(ViewAnnouncement::Full(next, _)) => pending.view.without(&next),
            Some(ViewAnnouncement::Delta(_)) | None => Vec::new(),
        };
        pending.waiting.push(Batch::of(src, announcement));
        cx.raise(Dir::Down, FlushEvent::ViewOvertaken { lost });
    }

    /// Returns whether the pending view or an installed one has removed `m`.
    pub(super) fn has_removed(&self, m: Uuid) -> bool {
        self.latest_view().is_some_and(|v| !v.contains(m))
            && (self.is_member(m) || self.excluded.contains(&m))
    }

    /// Returns whether installing `view` requires agreement on messages, and a member remains to
    /// agree with.
    pub(super) fn needs_tail_repair(&self, view: &View, cx: &Cx<'_>) -> bool {
        if self.view.is_some() && is_synchronous(view) {
            return true;
        }
        if cx.mutant(Mutant::TailsNotRepaired) {
            return false;
        }
        let local = cx.local();
        let Some(current) = self.view.as_deref() else { return false };
        let takes_part =
            |m: &Uuid| *m != local && view.contains(*m) && capabilities::repairs_tails(*m);
        capabilities::repairs_tails(local)
            && current.members.iter().any(|m| !view.contains(*m))
            && current.members.iter().any(takes_part)
    }

    /// Installs an accepted view, either now or after tail repair. `from` is the member that
    /// announced it.
    pub(super) fn install_or_defer(
        &mut self,
        view: Arc<View>,
        windows: ReceiveWindowUpdate,
        from: Uuid,
        ack_to: Option<Uuid>,
        cx: &mut Cx<'_>,
    ) {
        let replaced = self.pending.take();
        let mut announcers = BTreeSet::new();
        let mut waiting = Vec::new();
        if let Some(old) = &replaced
            && cx.mutant(Mutant::ReplacedViewInstalled)
        {
            self.install(&old.view, ReceiveWindowUpdate::MatchView, None, cx);
        }
        let view = self.classify(view, cx.local());
        if let ReceiveWindowUpdate::Merge(digest) = &windows {
            self.merges.record_merge(&view, digest);
        }
        if let Some(old) = replaced {
            // Acknowledge the replaced view, which will never be installed, so that its sender
            // stops waiting.
            if let Some(to) = old.ack_to {
                cx.send_down(payload::view_ack(to, old.view.id.id));
            }
            announcers = old.announcers;
            // Messages that were deferred for the replaced view stay deferred, with two exceptions
            // that are delivered now. Messages from a member that the new view excludes are among
            // that member's last messages, which precede the view. And if the new view is
            // synchronous, everything that the layers below have already delivered belongs to the
            // old view.
            for mut batch in old.waiting {
                // Drop the announcements of later views that were deferred behind the replaced
                // merged view, because this member will not install that merged view.
                batch.retain(|m| m.headers.get(ProtId::GMS).is_none());
                match view.contains(batch.src) && !is_synchronous(&view) {
                    true => waiting.push(batch),
                    false => cx.deliver_up(batch),
                }
            }
        }
        if !self.needs_tail_repair(&view, cx) {
            if from == cx.local() {
                cx.raise(Dir::Down, MembershipEvent::PendingView(view.clone()));
            }
            self.install(&view, windows, ack_to, cx);
            return waiting.into_iter().for_each(|batch| cx.deliver_up(batch));
        }
        announcers.retain(|m| view.contains(*m));
        // If this member announced the view, it is added to `announcers` only when its announcement
        // loops back; see `on_own_announcement`.
        if from != cx.local() {
            announcers.insert(from);
        }
        self.highest_id = self.highest_id.max(view.id.id);
        let synchronous = is_synchronous(&view);
        let timeout = synchronous.then_some(self.config.view_synchrony_timeout);
        let freeze = FlushEvent::Freeze { view: view.clone(), synchronous: timeout };
        cx.change(GroupChange::PendingView(view.clone()));
        if synchronous {
            cx.raise(Dir::Up, freeze.clone());
        }
        cx.raise(Dir::Down, freeze);
        self.pending =
            Some(PendingView { view, windows, ack_to, announcers, waiting, synchronous });
    }

    /// Allows the pending view to be replaced, because its tail repair may be waiting for a report
    /// from `m`, which is now suspected. The coordinator creates no new view while it collects
    /// acknowledgements, and no member acknowledges a view before installing it, so the collection
    /// is ended early.
    pub(super) fn unblock_pending_view(&mut self, m: Uuid, cx: &mut Cx<'_>) {
        let waiting = self.pending.as_ref().filter(|p| p.view.contains(m)).map(|p| p.view.id);
        if waiting.is_some() && self.acks.as_ref().map(|a| a.view) == waiting {
            self.end_round(cx);
        }
        if self.pending_merge().is_some_and(|v| v.contains(m)) {
            cx.raise(Dir::Down, FlushEvent::ViewOvertaken { lost: [m].into() });
        }
    }

    /// Records that this member's announcement of view `id` has looped back. The loopback
    /// multicasts that follow belong to that view.
    pub(super) fn on_own_announcement(&mut self, id: ViewId) {
        if let Some(pending) = self.pending.as_mut().filter(|p| p.view.id == id) {
            pending.announcers.insert(id.creator);
        }
    }

    /// Installs the pending view `id` now that tail repair has finished.
    pub(super) fn on_tail_repair_finished(&mut self, id: ViewId, agreed: bool, cx: &mut Cx<'_>) {
        let Some(pending) = self.pending.take_if(|p| p.view.id == id) else { return };
        if !agreed {
            self.report_not_synchronous(id, cx);
        }
        self.install(&pending.view, pending.windows, pending.ack_to, cx);
        pending.waiting.into_iter().for_each(|batch| cx.up_again(batch));
    }

    /// Returns whether the messages of `batch` must be deferred until the pending view is
    /// installed.
    pub(super) fn defers_batch(&self, batch: &Batch) -> bool {
        batch.multicast && !batch.oob && self.defers_multicasts_of(batch.src)
    }

    /// Returns whether regular multicasts from `src` must be deferred until the pending view is
    /// installed.
    pub(super) fn defers_multicasts_of(&self, src: Uuid) -> bool {
        // In a synchronous view change GMS defers nothing, because the layers below already hold
        // back the messages of the new view.
        let behind = |p: &PendingView| !p.synchronous && p.announcers.contains(&src);
        self.pending.as_ref().is_some_and(behind)
    }

    /// Returns whether any message from `src` is deferred.
    pub(super) fn has_deferred(&self, src: Uuid) -> bool {
        self.pending.as_ref().is_some_and(|p| p.waiting.iter().any(|b| b.src == src))
    }

    /// Defers a message until the pending view is installed.
    #[cold]
    pub(super) fn defer_until_view(&mut self, src: Uuid, m: Message) {
        let Some(pending) = self.pending.as_mut() else { return };
        match pending.waiting.last_mut().filter(|b| b.src == src && b.multicast && !b.oob) {
            Some(last) => last.push(m),
            None => pending.waiting.push(Batch::of(src, m)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::gms::GmsConfig;
    use crate::testing::test_stack::{id, view};

    /// Returns a GMS with the installed view {1, 2} and a pending view that adds 3 and 4.
    fn waiting() -> Gms {
        let mut gms = Gms::new(GmsConfig::default());
        gms.view = Some(view(1, &[1, 2]));
        gms.pending = Some(PendingView {
            view: gms.classify(view(2, &[1, 2, 3, 4]), id(1)),
            windows: ReceiveWindowUpdate::MatchView,
            ack_to: None,
            announcers: BTreeSet::new(),
            waiting: Vec::new(),
            synchronous: false,
        });
        gms
    }

    #[test]
    fn joiner_in_pending_view_starts_at_zero() {
        let gms = waiting();
        assert_eq!(gms.initial_entry(id(3)), Some(SeqnoPair::default()));
    }

    #[test]
    fn installed_member_has_no_initial_entry() {
        let gms = waiting();
        assert_eq!(gms.initial_entry(id(2)), None);
    }
}
