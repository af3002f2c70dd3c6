//! Tells the application which members serve the methods that it watches.
//!
//! A member's [interest](super::interest) has an entry for each of its methods.

use super::session::Session;
use super::target::Target;
use super::{SERVICE, hash_of};
use crate::wire::route::Route;
use crate::wire::session::RouteHash;
use crate::{AppEvent, Cx, Notice, Uuid, VecMap};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The body of a [`Notice`]: the members that serve a [watched](crate::RouteEvent::WatchServers) method.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Servers {
    /// The route of the method.
    pub method: Route,
    /// The members, in the order of their addresses. A collision of hashes can add others.
    pub members: Vec<Uuid>,
}

#[derive(Debug, Default)]
pub(super) struct WatchedMethods {
    /// The last notice about each method.
    reported: BTreeMap<RouteHash, Servers>,
    /// Whether one of them may be out of date.
    is_stale: bool,
}

impl WatchedMethods {
    pub(super) fn watch(&mut self, method: &Route) {
        let servers = Servers { method: method.clone(), members: Vec::new() };
        self.reported.insert(hash_of(method.key()), servers);
        self.is_stale = true;
    }

    pub(super) fn unwatch(&mut self, method: &Route) {
        self.reported.remove(&hash_of(method.key()));
    }

    /// Records that a peer has come or gone, or has completed its table.
    pub(super) fn note_peer_change(&mut self) {
        self.is_stale = true;
    }

    /// Records that a peer has added or removed these entries.
    pub(super) fn note_entries(&mut self, mut entries: impl Iterator<Item = RouteHash>) {
        if !self.reported.is_empty() {
            self.is_stale |= entries.any(|entry| self.reported.contains_key(&entry));
        }
    }

    /// Sends a notice for each method whose servers have changed.
    #[inline]
    pub(super) fn report(&mut self, sessions: &VecMap<Uuid, Session>, cx: &mut Cx<'_>) {
        if !core::mem::take(&mut self.is_stale) {
            return;
        }
        for reported in self.reported.values_mut() {
            let target = Target::of_route(reported.method.key(), None);
            let mut members = Vec::new();
            for (peer, session) in sessions {
                // A reset empties the table, but the methods of a member do not change.
                let was_server = reported.members.binary_search(peer).is_ok();
                if session.interest.has_declared(&target)
                    || was_server && session.interest.is_incomplete()
                {
                    members.push(*peer);
                }
            }
            if members != reported.members {
                reported.members = members;
                cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, reported.clone())));
            }
        }
    }
}
