//! The part of GMS in view synchrony.
//!
//! The reliable multicast layer runs the agreement on the delivered messages. This module decides
//! which view changes are synchronous, and records the [digest] at the start of each view, so that
//! a joiner receives exactly the multicasts sent from that point on.
//!
//! A member that does not respond within `view_synchrony_timeout` blocks the agreement, and is
//! suspected.
//!
//! [digest]: crate::Digest

use super::Gms;
use super::member::ReceiveWindowUpdate;
use crate::types::capabilities;
use crate::wire::SeqnoPair;
use crate::{
    AppEvent, Cx, Digest, Dir, Evidence, FlushEvent, Query, Suspicion, Trace, Uuid, View,
    ViewChange, ViewId,
};
use alloc::vec::Vec;

/// Returns whether all members of `view` have view synchrony enabled.
pub(crate) fn is_synchronous(view: &View) -> bool {
    view.members.iter().all(|m| capabilities::synchronizes(*m))
}

impl Gms {
    /// Notifies the application that the change from `previous` to `view` is not synchronous, if
    /// this member has view synchrony enabled but some member of `view` does not.
    pub(super) fn check_synchrony(&mut self, previous: &View, view: &View, cx: &mut Cx<'_>) {
        if self.config.view_synchrony && previous.id != view.id && !is_synchronous(view) {
            self.report_not_synchronous(view.id, cx);
        }
    }

    pub(super) fn report_not_synchronous(&mut self, view: ViewId, cx: &mut Cx<'_>) {
        if self.unsynchronized.replace(view) == Some(view) {
            return;
        }
        self.counters.not_synchronous += 1;
        cx.trace(|| Trace::NotSynchronous { view });
        cx.notify_app(AppEvent::NotSynchronous { view });
    }

    /// Returns the digest at the start of `view`, which is about to be installed, or `None` if this
    /// member does not use view synchrony. An existing member's entry is its last multicast
    /// before the view, a member that a merge adds has its entry from the merge
    /// digest, and a joiner's entry is zero.
    pub(super) fn start_digest_of(
        &self,
        view: &ViewChange,
        windows: &ReceiveWindowUpdate,
        cx: &Cx<'_>,
    ) -> Option<Digest> {
        if !capabilities::synchronizes(cx.local()) {
            return None;
        }
        let own = cx.ask_below(|reply| Query::DigestAtView(view.id, reply))?;
        let given = match windows {
            ReceiveWindowUpdate::Set(digest) => return Some(digest.clone()),
            ReceiveWindowUpdate::Merge(digest) => Some(digest),
            ReceiveWindowUpdate::MatchView => None,
        };
        let entry = |m| {
            let known = own.get(m).filter(|_| self.is_member(m));
            let merged = given.filter(|_| view.reunites(m)).and_then(|digest| digest.get(m));
            known.or(merged).unwrap_or(SeqnoPair::default())
        };
        Some(view.members.iter().map(|m| (*m, entry(*m))).collect())
    }

    /// Suspects the members that keep this one from its next view, until it installs a view.
    /// Failure detection does not know of these suspicions, so it would never withdraw them.
    pub(super) fn suspect_blockers(&mut self, list: &[Uuid], why: Evidence, cx: &mut Cx<'_>) {
        self.blockers.extend(list.iter().filter(|m| !self.requests.is_departing(**m)));
        let accused: Vec<Suspicion> =
            list.iter().map(|m| Suspicion { member: *m, by: cx.local(), why }).collect();
        self.suspect(&accused, cx);
    }

    /// Releases the messages that were held for the view change, once the view is installed and the
    /// application has been notified.
    pub(super) fn release_held_messages(&self, cx: &mut Cx<'_>) {
        if capabilities::synchronizes(cx.local()) {
            cx.raise(Dir::Down, FlushEvent::ReleaseHeldMessages);
        }
    }
}
