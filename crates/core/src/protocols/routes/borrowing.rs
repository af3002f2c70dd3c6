//! Gets the table of a silent peer from a third member (docs/internals/routing.md).
//!
//! A peer whose table is unknown gets every topic, and blocks all of them if it is frozen. The *borrower*
//! therefore asks a *lender* for its copy. The *owner* of the table learns which version was used, and
//! reports a gap if a subscribe has returned since.

use super::Routes;
use super::interest::{Entries, PeerInterest};
use super::scheduler::Content;
use super::session::Session;
use super::subscribing::PATIENCE;
use super::target::{OPAQUE, Target};
use crate::stack::event::Unsubscribed;
use crate::wire::session::RouteHash;
use crate::{AckEvent, Cx, Dir, Mark, Query, Time, Uuid};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

impl Session {
    /// Returns whether the peer has been silent for too long, and has messages that it may not want.
    fn needs_borrowed_table(&self, now: Time) -> bool {
        self.interest.is_unknown()
            && now.since(self.heard_at) >= PATIENCE
            && self.unconfirmed_topics().next().is_some()
    }

    /// Returns whether the peer is in the middle of sending a table, and has not fallen silent.
    fn is_lending(&self, now: Time) -> bool {
        !self.partial_table.is_empty() && now.since(self.heard_at) < PATIENCE
    }
}

impl Routes {
    /// Asks for the tables of the silent peers. The oldest member is asked first, because one that has
    /// joined recently may lack them too. After a merge, a whole subgroup may, so each call asks twice as many
    /// as the previous one. Once all have been asked, it starts again, because one may have got the table since.
    pub(super) fn request_tables(&mut self, cx: &mut Cx<'_>) {
        let silent = self.sessions.iter().filter(|(_, s)| s.needs_borrowed_table(cx.now));
        let owners: Vec<Uuid> = silent.map(|(owner, _)| *owner).collect();
        // A table can have megabytes, so a slow transfer must not cause requests for more copies.
        if owners.is_empty() || self.sessions.values().any(|session| session.is_lending(cx.now)) {
            return;
        }
        let mut lenders = cx.group().members().to_vec();
        lenders.retain(|peer| {
            *peer != cx.local() && self.sessions.get(peer).is_some_and(Session::may_lend)
        });
        for owner in owners {
            let Some(session) = self.sessions.get_mut(&owner) else { continue };
            let others = lenders.iter().copied().filter(|lender| *lender != owner);
            let asked = &mut session.asked_lenders;
            if others.clone().all(|lender| asked.contains(&lender)) {
                asked.clear();
            }
            let unasked = others.filter(|lender| !asked.contains(lender));
            let next: Vec<Uuid> = unasked.take(asked.len() + 1).collect();
            asked.extend(&next);
            for lender in next {
                if let Some(session) = self.sessions.get_mut(&lender) {
                    session.send_borrow(lender, owner, cx);
                }
            }
        }
    }

    /// Sends this member's copy of the table of `owner` to `borrower`, if it is complete.
    #[cold]
    pub(super) fn lend_table(&mut self, borrower: Uuid, owner: Uuid) {
        let interest = self.sessions.get(&owner).map(|session| &session.interest);
        let Some(PeerInterest::Complete(table)) = interest.cloned() else { return };
        let Some(session) = self.sessions.get_mut(&borrower) else { return };
        // Otherwise repeated requests could queue any number of copies.
        if session.scheduler.interest_cost() < self.config.max_credits.0 {
            session.scheduler.push(Content::Lend { owner, version: table.version }, table.encode());
        }
    }

    /// Uses `table` until the snapshot of `owner` has arrived.
    #[cold]
    pub(super) fn borrow_table(&mut self, owner: Uuid, table: Entries, cx: &mut Cx<'_>) {
        self.close_chunk();
        let Some(session) = self.sessions.get_mut(&owner) else { return };
        if !session.interest.is_unknown() || owner == cx.local() {
            return;
        }
        let mut topics: BTreeSet<RouteHash> =
            session.unconfirmed_topics().map(|(route, _)| route).collect();
        topics.retain(|&route| {
            let prefixes = cx.ask_above(|reply| Query::TopicPrefixes(route, reply));
            let Some(prefixes) = prefixes.filter(|_| route != OPAQUE) else { return false };
            let topic = Target { route, prefixes: prefixes.into(), ..Target::default() };
            table.entry_for(&topic).is_none()
        });
        cx.raise(Dir::Up, AckEvent::Unsubscribed(Box::new(Unsubscribed { peer: owner, topics })));

        session.send_borrowed(owner, table.version, cx);
        if let PeerInterest::Incomplete { borrowed, .. } = &mut session.interest {
            *borrowed = Some(table);
        }
        self.waiting.streams.wake_all();
        self.counters.borrowed_tables += 1;
        cx.mark(Mark::TableBorrowed);
    }
}
