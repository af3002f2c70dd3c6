//! Remembers the topics and fork channels on which this member has multicast, so that an incomplete close can
//! name them.

use crate::protocols::routes::hash_of;
use crate::types::route::named_route;
use crate::wire::envelope::ALL_ROUTES;
use crate::wire::route::{Route, RouteFrame, RouteKind, prefixes, same_route_len};
use crate::wire::session::RouteHash;
use crate::{Message, MessageRun, OpId, SendToken, Uuid};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// The number of routes at which the less recently used half is forgotten.
const MAX_ROUTES: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct MulticastRoutes {
    /// The [serial](Message::serial) of the last accepted message on each route.
    last_accepted: BTreeMap<Route, u64>,
    /// The highest serial of a forgotten route, or 0.
    last_forgotten: u64,
    /// The route and the serial of each message that can still be refused.
    pending: BTreeMap<OpId, (Route, u64)>,
}

fn has_subscriptions(key: &[u8]) -> bool {
    matches!(RouteKind::of(key), Some(RouteKind::Topic | RouteKind::Fork))
}

impl MulticastRoutes {
    #[inline]
    pub(super) fn record_message(&mut self, local: Uuid, m: &Message) {
        let Some(key) = named_route(local, m).filter(|key| has_subscriptions(key)) else { return };
        match m.token.as_ref().and_then(SendToken::op) {
            Some(op) => drop(self.pending.insert(op, (key.into_owned().into(), m.serial))),
            None => self.accept(&key, m.serial),
        }
    }

    #[inline]
    pub(super) fn record_run(&mut self, run: &MessageRun) {
        let mut rest = &run.payloads[..];
        while let Some(first) = rest.first() {
            if let Some(frame) = RouteFrame::read(first).filter(|f| has_subscriptions(f.route)) {
                self.accept(frame.route, run.serial);
            }
            rest = &rest[same_route_len(rest)..];
        }
    }

    #[inline]
    pub(super) fn operation_ended(&mut self, op: OpId, is_accepted: bool) {
        if let Some((route, serial)) = self.pending.remove(&op)
            && is_accepted
        {
            self.accept(route.key(), serial);
        }
    }

    fn accept(&mut self, key: &[u8], serial: u64) {
        if let Some(last) = self.last_accepted.get_mut(key) {
            *last = serial.max(*last);
            return;
        }
        if self.last_accepted.len() >= MAX_ROUTES {
            let mut serials: Vec<u64> = self.last_accepted.values().copied().collect();
            let (_, &mut median, _) = serials.select_nth_unstable(MAX_ROUTES / 2);
            self.last_accepted.retain(|_, last| *last > median);
            self.last_forgotten = self.last_forgotten.max(median);
        }
        self.last_accepted.insert(key.to_vec().into(), serial);
    }

    /// Returns the hashes of the routes with an accepted message from `serial` on, and of their prefixes.
    pub(super) fn used_since(&self, serial: u64) -> BTreeSet<RouteHash> {
        if self.last_forgotten >= serial {
            return [ALL_ROUTES].into();
        }
        let mut hashes = BTreeSet::new();
        for (route, _) in self.last_accepted.iter().filter(|(_, last)| **last >= serial) {
            hashes.insert(hash_of(route.key()));
            hashes.extend(prefixes(route.key()).map(|prefix| hash_of(&prefix.key())));
        }
        hashes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn forgotten_route_stands_for_all() {
        let mut routes = MulticastRoutes::default();
        let last = MAX_ROUTES as u64 + 1;
        let topic = |serial: u64| Route::new(RouteKind::Topic, &serial.to_string());
        (1..=last).for_each(|serial| routes.accept(topic(serial).key(), serial));
        let hashes = [topic(last), Route::new(RouteKind::Prefix, "")].map(|r| hash_of(r.key()));
        assert_eq!(routes.used_since(last), hashes.into());
        assert_eq!(routes.used_since(1), [ALL_ROUTES].into());
    }
}
