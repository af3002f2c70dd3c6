//! Announces this member's interest, and waits until the peers have confirmed it.
//!
//! A silent peer delays a subscribe only once. The subscribe then completes without it, and gets a gap when
//! that peer confirms or is removed.

use super::interest::{HAS_PREFIXES, OwnInterest};
use super::scheduler::Content;
use super::{ANNOUNCE, Routes, SUBSCRIBE, hash_of};
use crate::wire::route::{Route, RouteKind, prefixes};
use crate::wire::session::RouteHash;
use crate::{Cx, OpId, SendRefusal, SendToken, Time, Uuid, Withdrawal};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// How long a subscribe waits for a peer, and a publisher for a peer's table.
pub(super) const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct PendingSubscribe {
    token: SendToken,
    /// `None` if it waits for all routes.
    route: Option<Route>,
    /// The version of the interest that the peers must confirm.
    version: u64,
    deadline: Time,
}

/// Subscribes that have completed without the confirmation of a peer.
#[derive(Debug, Default)]
pub(super) struct LateSubscribes {
    /// The routes that get a gap. `None` is a join, which concerns all.
    pub(super) routes: Vec<Option<Route>>,
    /// The hashes of the topics and prefixes that the peer may have skipped, each with whether it is a prefix.
    pub(super) entries: BTreeSet<(RouteHash, bool)>,
}

impl LateSubscribes {
    fn add_entry(&mut self, hash: RouteHash, kind: Option<RouteKind>) {
        if let Some(kind @ (RouteKind::Topic | RouteKind::Prefix)) = kind {
            self.entries.insert((hash, kind == RouteKind::Prefix));
        }
    }

    /// Returns whether the subscriptions to the topic with this `hash` get a gap.
    fn concerns(&self, hash: RouteHash) -> bool {
        self.routes.iter().any(|route| route.as_ref().is_none_or(|r| hash_of(r.key()) == hash))
    }

    /// Adds a subscribe of `route`, or else of all entries that `interest` has added after `known_version`.
    pub(super) fn add(
        &mut self,
        route: Option<&Route>,
        interest: &OwnInterest,
        known_version: u64,
    ) {
        if self.routes.last().is_none_or(|last| last.as_ref() != route) {
            self.routes.push(route.cloned());
        }
        match route {
            Some(route) => self.add_entry(hash_of(route.key()), RouteKind::of(route.key())),
            None => {
                for (hash, kind) in interest.added_after(known_version) {
                    self.add_entry(hash, kind);
                }
            }
        }
    }
}

impl Routes {
    pub(super) fn subscribe(&mut self, route: &Route, cx: &mut Cx<'_>) {
        self.interest.subscribe(hash_of(route.key()), RouteKind::of(route.key()));
        if route.is(RouteKind::Prefix) {
            self.interest.subscribe(HAS_PREFIXES, None);
        }
        self.schedule_announcement(cx);
    }

    pub(super) fn unsubscribe(&mut self, route: &Route, cx: &mut Cx<'_>) {
        self.interest.unsubscribe(hash_of(route.key()), cx.now);
        if route.is(RouteKind::Prefix) {
            self.interest.unsubscribe(HAS_PREFIXES, cx.now);
        }
        self.schedule_announcement(cx);
    }

    fn schedule_announcement(&mut self, cx: &mut Cx<'_>) {
        if let Some(at) = self.interest.next_change() {
            cx.arm_by(ANNOUNCE, at.max(cx.now));
        }
    }

    pub(super) fn announce(&mut self, cx: &mut Cx<'_>) {
        let peers = self.sessions.len().saturating_sub(1) as u32;
        if let Some(changes) = self.interest.announce(cx.now, peers) {
            for session in self.sessions.values_mut() {
                // A subscribe may wait for this version although its entry has expired already.
                if changes.version == self.interest.newest_entry_version() {
                    let content = Content::Subscribe { version: changes.version };
                    session.scheduler.push(content, changes.added.clone());
                }
                // Removals go last, because a subscribe may have relied on a prefix that expires now.
                if !changes.removed.is_empty() {
                    session.scheduler.push(Content::Unsubscribe, changes.removed.clone());
                }
            }
        }
        self.schedule_announcement(cx);
    }

    /// Starts an operation that completes once the peers know the entry of `route`, or all entries.
    pub(super) fn await_interest(&mut self, route: Option<&Route>, op: OpId, cx: &mut Cx<'_>) {
        let newest = self.interest.newest_entry_version();
        let version = match route {
            Some(route) => self.first_version_with(route).unwrap_or(0),
            None => newest,
        };
        let token = cx.app_token(op);
        let deadline = cx.now + PATIENCE;
        let subscribe = PendingSubscribe { token, route: route.cloned(), version, deadline };
        if version <= self.confirmed_version() {
            return self.complete(subscribe, cx);
        }
        // Waiting for the newest entry keeps the queue in the order of completion.
        self.subscribes.push_back(PendingSubscribe { version: newest, ..subscribe });
        cx.arm_if_idle(SUBSCRIBE, deadline);
    }

    /// Returns the earliest version of an entry that covers `route`.
    fn first_version_with(&self, route: &Route) -> Option<u64> {
        let prefixes = prefixes(route.key()).map(|prefix| hash_of(&prefix.key()));
        let entries = prefixes.chain([hash_of(route.key())]);
        entries.filter_map(|entry| self.interest.version_of(entry)).min()
    }

    /// Returns the version that all peers have confirmed, except for the silent ones.
    fn confirmed_version(&self) -> u64 {
        let responsive = self.sessions.values().filter(|session| !session.is_silent);
        responsive.map(|session| session.confirmed_version).min().unwrap_or(u64::MAX)
    }

    fn complete(&mut self, subscribe: PendingSubscribe, cx: &mut Cx<'_>) {
        let PendingSubscribe { token, route, version, .. } = subscribe;
        for session in self.sessions.values_mut().filter(|s| s.confirmed_version < version) {
            let late = session.late_subscribes.entry(version).or_default();
            late.add(route.as_ref(), &self.interest, session.confirmed_version);
        }
        self.interest.promised_version = self.interest.promised_version.max(version);
        cx.resolve(token, Ok(()));
    }

    pub(super) fn complete_subscribes(&mut self, cx: &mut Cx<'_>) {
        if self.subscribes.is_empty() {
            return;
        }
        let confirmed = self.confirmed_version();
        while self.subscribes.front().is_some_and(|subscribe| subscribe.version <= confirmed)
            && let Some(subscribe) = self.subscribes.pop_front()
        {
            self.complete(subscribe, cx);
        }
        cx.set_timer(SUBSCRIBE, self.subscribes.front().map(|subscribe| subscribe.deadline));
    }

    /// Returns the reply to [`crate::Query::AwaitedConfirmations`].
    pub(super) fn awaited_confirmations(&self, route: Option<RouteHash>) -> Vec<Uuid> {
        let is_selected = |late: &LateSubscribes| route.is_none_or(|hash| late.concerns(hash));
        let awaited =
            self.sessions.iter().filter(|(_, s)| s.late_subscribes.values().any(is_selected));
        awaited.map(|(peer, _)| *peer).collect()
    }

    pub(super) fn stop_waiting_for_silent_peers(&mut self, cx: &mut Cx<'_>) {
        let Some(oldest) = self.subscribes.front().filter(|s| s.deadline <= cx.now) else { return };
        for session in self.sessions.values_mut() {
            session.is_silent |= session.confirmed_version < oldest.version;
        }
    }

    /// Ends the wait `op`. Returns false if `op` is another operation.
    pub(super) fn withdraw_subscribe(
        &mut self,
        op: OpId,
        cause: Withdrawal,
        cx: &mut Cx<'_>,
    ) -> bool {
        let index = self.subscribes.iter().position(|s| s.token.op() == Some(op));
        let Some(subscribe) = index.and_then(|index| self.subscribes.remove(index)) else {
            return false;
        };
        cx.resolve(subscribe.token, Err(cause.refusal(Vec::new)));
        true
    }

    pub(super) fn refuse_subscribes(&mut self, cx: &mut Cx<'_>) {
        for subscribe in self.subscribes.drain(..) {
            cx.resolve(subscribe.token, Err(SendRefusal::Closed));
        }
    }
}
