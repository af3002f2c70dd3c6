//! Lists the routes on which a close gives up messages (docs/internals/routing.md).

use super::Admission;
use super::queues::is_queued;
use crate::stack::queued::{Filter, Path, Paths};
use crate::wire::envelope::{ALL_PREFIXES, ALL_ROUTES, Abandoned, UnconfirmedRoutes};
use crate::{Cx, Query};
use alloc::collections::BTreeMap;
use alloc::vec;

/// The most [entries](Abandoned::entries) of one list. An extension is not fragmented.
const MAX_ABANDONED_ENTRIES: usize = 128;

impl Admission {
    /// Returns what a leave would give up now, unless that can lose no message of a topic unnoticed. The
    /// survivors repair or report the multicasts that were sent.
    #[cold]
    pub(super) fn abandoned(&self, cx: &Cx<'_>) -> Option<Abandoned> {
        let local = cx.local();
        let topics = cx.ask_below(|reply| Query::AbandonedTopics(reply)).unwrap_or_default();
        let mut abandoned = Abandoned { member: local, ..topics };
        let first_unsent = self.first_queued_multicast(|filter| {
            let unordered = Filter { paths: Paths::Except(Path::Ordered), ..filter };
            is_queued(&self.waiting, &filter) || unordered.matches_below(cx)
        });
        let first_ordered = self.first_queued_multicast(|filter| {
            Filter { paths: Paths::Only(Path::Ordered), ..filter }.matches_below(cx)
        });
        // The transport may still hold multicasts that have a seqno.
        let may_hold_multicasts = self.unconfirmed_destinations.contains(&None)
            && !cx.ask_all_below(|reply| Query::Unsent(reply)).is_empty();
        let has_queued_multicasts = first_unsent.is_some() || first_ordered.is_some();
        if abandoned.entries() == 0 && !has_queued_multicasts && !may_hold_multicasts {
            return None;
        }

        if let Some(serial) = first_unsent {
            abandoned.unsent.extend(self.multicast_routes.used_since(serial));
        }
        // The sequencer may have ordered these already, or may still do so.
        if let Some(serial) = first_ordered {
            let last = cx.ask_below(|reply| Query::LastAwaitingOrder(reply));
            abandoned.last_ordered = last.unwrap_or(i64::MAX);
            abandoned.ordered_routes.extend(self.multicast_routes.used_since(serial));
        }
        let digest = cx.ask_below(|reply| Query::DigestOf(local, reply));
        let own = digest.and_then(|digest| digest.get(local));
        abandoned.last_multicast = own.map_or(i64::MAX, |seqnos| seqnos.received);
        abandoned.multicast_routes.extend(self.multicast_routes.used_since(1));
        for receiver in &mut abandoned.receivers {
            add_prefixes(receiver, cx);
        }
        shorten(&mut abandoned);
        Some(abandoned)
    }

    /// Returns the lowest serial of a multicast in the queues that `has_match` searches.
    fn first_queued_multicast(&self, has_match: impl Fn(Filter) -> bool) -> Option<u64> {
        let is_queued_before = |before| {
            has_match(Filter { dest: None, before, paths: Paths::All, accepted_only: false })
        };
        if !is_queued_before(self.serial) {
            return None;
        }
        // No queued serial is below `low`, and one is below `high`.
        let mut low = 1;
        let mut high = self.serial;
        while low + 1 < high {
            let middle = low.midpoint(high);
            if is_queued_before(middle) {
                high = middle;
            } else {
                low = middle;
            }
        }
        Some(low)
    }
}

fn add_prefixes(receiver: &mut UnconfirmedRoutes, cx: &Cx<'_>) {
    let mut routes = BTreeMap::new();
    for &(topic, frames) in &receiver.routes {
        let prefixes = cx.ask_below(|reply| Query::TopicPrefixes(topic, reply));
        for route in prefixes.unwrap_or_else(|| vec![ALL_PREFIXES]).into_iter().chain([topic]) {
            let needed = routes.entry(route).or_insert(frames);
            *needed = frames.max(*needed);
        }
    }
    receiver.routes = routes.into_iter().collect();
}

/// Replaces lists with [`ALL_ROUTES`] until the entries fit. The list that concerns every member goes last.
fn shorten(abandoned: &mut Abandoned) {
    let is_too_long = |abandoned: &Abandoned| abandoned.entries() > MAX_ABANDONED_ENTRIES;
    if is_too_long(abandoned) && !abandoned.multicast_routes.is_empty() {
        abandoned.multicast_routes = vec![ALL_ROUTES];
    }
    if is_too_long(abandoned) && !abandoned.ordered_routes.is_empty() {
        abandoned.ordered_routes = vec![ALL_ROUTES];
    }
    abandoned.receivers.sort_by_key(|receiver| receiver.routes.len());
    for index in (0..abandoned.receivers.len()).rev() {
        if !is_too_long(abandoned) {
            return;
        }
        let routes = &mut abandoned.receivers[index].routes;
        let frames = routes.iter().map(|(_, frames)| *frames).max().unwrap_or(u64::MAX);
        *routes = vec![(ALL_ROUTES, frames)];
    }
    if is_too_long(abandoned) {
        let member = abandoned.member;
        *abandoned = Abandoned { member, unsent: vec![ALL_ROUTES], ..Abandoned::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Uuid;

    /// Returns the shortened list of receivers with these numbers of routes.
    fn shortened(counts: &[u64]) -> Abandoned {
        let receivers = counts.iter().map(|&count| UnconfirmedRoutes {
            member: Uuid::new(0, count),
            session: Default::default(),
            routes: (1..=count).map(|frames| (100 + frames, frames)).collect(),
        });
        let mut abandoned = Abandoned { receivers: receivers.collect(), ..Abandoned::default() };
        shorten(&mut abandoned);
        abandoned
    }

    #[test]
    fn list_beyond_the_limit_stands_for_all_routes() {
        let longest = MAX_ABANDONED_ENTRIES as u64 - 3;
        assert_eq!(shortened(&[longest, 1]).entries(), MAX_ABANDONED_ENTRIES);

        let receivers = shortened(&[longest + 1, 1]).receivers;
        assert_eq!(receivers[0].routes, [(101, 1)]);
        assert_eq!(receivers[1].routes, [(ALL_ROUTES, longest + 1)]);

        assert_eq!(shortened(&[1; MAX_ABANDONED_ENTRIES]).unsent, [ALL_ROUTES]);
    }
}
