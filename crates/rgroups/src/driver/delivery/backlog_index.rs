//! Finds the inboxes that have a backlog, without visiting the idle ones.

use super::{Inbox, Routes};
use crate::sync::{Mutex, MutexGuard};
use rgroups_core::wire::route::Route;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, PoisonError, Weak};

/// The inboxes that an index lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backlog {
    /// Those with unconsumed messages.
    Any,
    /// Those whose unconsumed messages hold credit.
    WithCredit,
}

/// A superset of the inboxes that have a backlog, which each query narrows down.
///
/// A queue reports only its first message after a query. Reading reports nothing, so the index adds
/// no work to a busy route.
#[derive(Debug)]
pub(super) struct BacklogIndex {
    kind: Backlog,
    /// The routes that have had a message since the last query. No other lock is taken while this one
    /// is held.
    changed: Mutex<BTreeSet<Route>>,
    /// The result of the last query, by [`Inbox::id`].
    listed: Mutex<BTreeMap<u64, Weak<Inbox>>>,
    /// False if a query is known to find nothing.
    may_have_entries: AtomicBool,
}

impl BacklogIndex {
    pub(super) fn new(kind: Backlog) -> Self {
        Self {
            kind,
            changed: Mutex::default(),
            listed: Mutex::default(),
            may_have_entries: false.into(),
        }
    }

    fn changed(&self) -> MutexGuard<'_, BTreeSet<Route>> {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add_route(&self, route: &Route) {
        let mut changed = self.changed();
        changed.insert(route.clone());
        self.may_have_entries.store(true, Relaxed);
    }

    #[inline]
    pub(super) fn may_have_entries(&self) -> bool {
        self.may_have_entries.load(Relaxed)
    }

    pub(super) fn remove_route(&self, route: &Route) {
        self.changed().remove(route);
    }

    /// Returns the inboxes that have a backlog, in the order of their creation.
    pub(super) fn query(&self, routes: &Routes) -> Vec<Arc<Inbox>> {
        let mut listed = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = std::mem::take(&mut *self.changed());
        for queue in changed.iter().filter_map(|route| routes.queue(route.key())) {
            listed.extend(queue.lock().readers_for_index(self.kind));
        }
        let mut inboxes = Vec::new();
        listed.retain(|_, inbox| match inbox.upgrade() {
            Some(inbox) if inbox.has_backlog(self.kind) => {
                inboxes.push(inbox);
                true
            }
            _ => false,
        });
        let changed = self.changed();
        self.may_have_entries.store(!inboxes.is_empty() || !changed.is_empty(), Relaxed);
        inboxes
    }
}

#[cfg(feature = "testing")]
#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNet;
    use crate::topic::Overflow;
    use std::time::Duration;

    /// Returns the number of routes and of inboxes that the next query starts from.
    fn work(index: &BacklogIndex) -> (usize, usize) {
        (index.changed().len(), index.listed.lock().expect("not poisoned").len())
    }

    #[test]
    fn query_visits_no_idle_subscription() {
        TestNet::run(1, async |net| {
            let channel = net.host("a").builder().join("test").await.unwrap();
            let topic = |name: &str| channel.topic::<u8>(name);
            let mut idle =
                futures_util::future::join_all((0..300).map(|n| topic(&n.to_string()).subscribe()))
                    .await;
            let _unread = topic("unread").subscribe().await;
            let _dropping =
                topic("dropping").subscribe().await.with_overflow(Overflow::DropOldest(1));
            for name in ["7", "unread", "dropping"] {
                topic(name).publish(&1).await.unwrap();
            }
            idle[7].next().await.unwrap();
            idle[7].ack();
            tokio::time::sleep(Duration::from_millis(100)).await;

            let routes = &channel.shared().routes;
            for (kind, backlogged) in [(Backlog::WithCredit, 1), (Backlog::Any, 2)] {
                let index = routes.index(kind);
                assert!(work(index).0 <= 4, "{kind:?}");
                assert_eq!(index.query(routes).len(), backlogged, "{kind:?}");
                assert_eq!(work(index), (0, backlogged), "{kind:?}");
            }
        });
    }
}
