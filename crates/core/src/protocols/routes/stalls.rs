//! Handles the windows that stay full: tells their peers and the application, and has a peer excluded if
//! the policy asks for that.

use super::target::Stream;
use super::{CHECK_INTERVAL, Routes, SEND};
use crate::wire::session::RouteHash;
use crate::{AppEvent, Cx, Dir, Evidence, MembershipEvent, Time, Trace, Uuid};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

/// The interval at which a request for an exclusion is repeated, because the coordinator may be gone.
const REPEAT_EXCLUSION_AFTER: Duration = Duration::from_secs(5);

/// A window of one session for which a message waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    /// When the peer last showed progress on the window, or else when the wait was first seen.
    pub(super) since: Time,
    /// The time after `since` at which the peer is to be excluded.
    pub(super) limit: Option<Duration>,
}

impl Routes {
    /// Tells the peers that block `stream`, so that they return even little credit soon.
    pub(super) fn note_blocked(&mut self, stream: Stream, cx: &mut Cx<'_>) {
        let Some(head) = self.waiting.head(stream) else { return };
        for (peer, window) in &self.blocking_windows(head) {
            if let Some(session) = self.sessions.get_mut(peer)
                && session.blocked_notice.is_none()
            {
                session.blocked_notice = Some(Vec::from([*window]));
                cx.arm_if_idle(SEND, cx.now);
            }
        }
    }

    /// Runs once per [`CHECK_INTERVAL`] while any window has outstanding bytes.
    pub(super) fn check_stalls(&mut self, cx: &mut Cx<'_>) {
        let (local, now) = (cx.local(), cx.now);
        let mut stalls = BTreeMap::<Uuid, BTreeMap<RouteHash, Stall>>::new();
        for head in self.waiting.heads() {
            let limit = self.config.exclusion_timeout(head.envelope.target.dest.is_some());
            for (peer, window) in self.blocking_windows(head) {
                stalls.entry(peer).or_default().insert(window, Stall { since: now, limit });
            }
        }
        let mut excluded = Vec::new();
        for (&peer, session) in &mut self.sessions {
            let is_overdue = session.review_stalls(stalls.remove(&peer).unwrap_or_default(), now);
            if is_overdue && peer != local && session.next_exclusion <= now {
                session.next_exclusion = now + REPEAT_EXCLUSION_AFTER;
                cx.trace(|| Trace::UnverifiedSuspicion {
                    member: peer,
                    by: local,
                    why: Evidence::NoCredit,
                });
                excluded.push(peer);
            }
        }
        if !excluded.is_empty() {
            self.counters.exclusions_requested += excluded.len() as u64;
            cx.raise(Dir::Down, MembershipEvent::Exclude(excluded));
        }
        let until = Time(now.0.saturating_sub(CHECK_INTERVAL.as_nanos() as u64));
        for (stream, since, op) in self.waiting.unreported(until) {
            // No member blocks a request that only waits for the link.
            let by = self.blockers(stream).members;
            if !by.is_empty() {
                self.waiting.mark_reported(stream);
                cx.notify_app(AppEvent::Blocked { op, by, since });
            }
        }
    }
}
