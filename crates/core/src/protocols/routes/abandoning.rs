//! Finds the topics that an incomplete close leaves incomplete (docs/internals/routing.md).
//!
//! The member that leaves lists what is unconfirmed, and each other member compares that with what has
//! arrived.

use super::session::Session;
use super::target::{Class, OPAQUE};
use super::{Routes, SERVICE};
use crate::wire::envelope::{ALL_PREFIXES, ALL_ROUTES, Abandoned, UnconfirmedRoutes};
use crate::wire::session::RouteHash;
use crate::{AppEvent, Cx, Notice, Query, Uuid};
use alloc::collections::{BTreeMap, BTreeSet};

/// The body of a [`Notice`]: the next view removes a member that has given up on messages. This member
/// lacks none but those on `routes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutesAbandoned {
    /// The member that leaves.
    pub from: Uuid,
    /// The hashes of the topics, prefixes and fork channels. They can include [`ALL_ROUTES`] and
    /// [`ALL_PREFIXES`].
    pub routes: BTreeSet<RouteHash>,
}

/// Returns the hash under which the messages of a route are listed.
fn listed_as(route: RouteHash) -> RouteHash {
    if route == OPAQUE { ALL_ROUTES } else { route }
}

/// Returns whether this member has delivered all multicasts that the leaving one had passed to total order.
fn has_all_ordered(abandoned: &Abandoned, cx: &Cx<'_>) -> bool {
    let Abandoned { member, last_ordered, .. } = *abandoned;
    cx.ask_below(|reply| Query::HasOrdered(member, last_ordered, reply)) == Some(true)
}

impl Routes {
    /// Answers [`Query::AbandonedTopics`].
    #[cold]
    pub(super) fn abandoned_topics(&self) -> Abandoned {
        let mut unsent = BTreeSet::new();
        for target in self.waiting.heads().map(|head| &head.envelope.target) {
            if target.class == Class::Topic {
                unsent.insert(listed_as(target.route));
                unsent.extend(&target.prefixes);
            }
        }
        if let Some(chunk) = self.chunk.description().filter(|chunk| chunk.class == Class::Topic) {
            unsent.extend([listed_as(chunk.route), ALL_PREFIXES]);
        }
        let unsent = unsent.into_iter().collect();
        let mut abandoned = Abandoned { member: self.local, unsent, ..Abandoned::default() };
        for (&member, session) in self.sessions.iter().filter(|(peer, _)| **peer != self.local) {
            let mut routes = BTreeMap::new();
            if session.has_lost_messages {
                // The first frame reports that loss.
                routes.insert(ALL_ROUTES, 1);
            }
            for (route, frames) in session.unconfirmed_topics() {
                routes.insert(listed_as(route), frames);
            }
            if !routes.is_empty() {
                let routes = routes.into_iter().collect();
                abandoned.receivers.push(UnconfirmedRoutes { member, session: session.id, routes });
            }
        }
        abandoned
    }

    /// Stops sending what [`Routes::abandoned_topics`] has listed as unsent. If those messages arrived during the
    /// leave, their subscribers would get a gap although they lack nothing.
    #[cold]
    pub(super) fn give_up(&mut self) {
        for (_, session) in self.sessions.iter_mut().filter(|(peer, _)| **peer != self.local) {
            session.has_given_up = true;
        }
    }
}

impl Session {
    /// Reports which of the routes that the peer has abandoned are incomplete here.
    #[cold]
    pub(super) fn report_abandoned(&self, abandoned: &Abandoned, cx: &mut Cx<'_>) {
        let mut routes = BTreeSet::from_iter(abandoned.unsent.iter().copied());
        let former = cx.ask_below(|reply| Query::FormerMembers(reply)).unwrap_or_default();
        let has_all_multicasts = former.iter().any(|&(member, delivered)| {
            member == abandoned.member && delivered >= abandoned.last_multicast
        });
        if !has_all_multicasts {
            routes.extend(&abandoned.multicast_routes);
        }
        if !abandoned.ordered_routes.is_empty() && !has_all_ordered(abandoned, cx) {
            routes.extend(&abandoned.ordered_routes);
        }
        if let Some(own) = abandoned.receivers.iter().find(|to| to.member == cx.local()) {
            // The frames of another session were counted differently.
            let received = if own.session == self.id { self.received } else { 0 };
            let incomplete = own.routes.iter().filter(|(_, frames)| received < *frames);
            routes.extend(incomplete.map(|(route, _)| *route));
        }
        let body = RoutesAbandoned { from: abandoned.member, routes };
        cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, body)));
    }
}
