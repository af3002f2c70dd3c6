//! The inboxes of a member, by route.

use super::inbox::Binding;
use super::{Inbox, Item};
use crate::driver::shared::Shared;
use crate::log::log;
use crate::sync::{AtomicBool, Mutex, MutexGuard};
use crate::types::gap::Gap;
use rgroups_core::Time;
#[cfg(feature = "testing")]
use rgroups_core::stack::invariants::Scope;
use rgroups_core::wire::route::{RAW, Route, RouteKind};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

/// The inboxes of one route, by [`Binding::id`].
pub(super) type Readers = BTreeMap<u64, Arc<Inbox>>;

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) readers: BTreeMap<Route, Readers>,
    last_id: u64,
    is_closed: bool,
}

/// The registry of a member's inboxes.
#[derive(Debug)]
pub(crate) struct Routes {
    /// The inbox of raw messages and events, which exists even without a reader.
    pub(crate) events: Arc<Inbox>,
    table: Mutex<Table>,
    /// Whether a backlog has shrunk since the driver last looked.
    has_progress: AtomicBool,
    pub(crate) dropped_over_limit: AtomicU64,
    /// The number of framed one-way calls that were passed to handlers. The stack does not see them.
    pub(crate) one_way_calls: AtomicU64,
}

impl Default for Routes {
    fn default() -> Self {
        Self {
            events: Inbox::new(RAW.clone()),
            table: Mutex::default(),
            has_progress: AtomicBool::new(false),
            dropped_over_limit: 0.into(),
            one_way_calls: 0.into(),
        }
    }
}

impl Routes {
    pub(super) fn lock(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Delivers the messages of its route to `inbox`. Returns false if it belongs to another member.
    pub(crate) fn add(shared: &Arc<Shared>, inbox: &Arc<Inbox>) -> bool {
        let mut table = shared.routes.lock();
        table.last_id += 1;
        let id = table.last_id;
        if !inbox.bind(Binding { shared: Arc::downgrade(shared), limits: shared.inbox_limits, id })
        {
            return false;
        }
        if table.is_closed {
            drop(table);
            inbox.end();
        } else {
            table.readers.entry(inbox.route.clone()).or_default().insert(id, Arc::clone(inbox));
        }
        true
    }

    /// Creates and [adds](Routes::add) an inbox.
    pub(crate) fn subscribe(shared: &Arc<Shared>, route: Route) -> Arc<Inbox> {
        let inbox = Inbox::new(route);
        Self::add(shared, &inbox);
        inbox
    }

    pub(super) fn remove(&self, route: &Route, id: u64) {
        let mut table = self.lock();
        let Some(readers) = table.readers.get_mut(route) else { return };
        readers.remove(&id);
        if readers.is_empty() {
            table.readers.remove(route);
        }
        self.note_progress();
    }

    fn select(&self, is_wanted: impl Fn(&Inbox) -> bool) -> Vec<Arc<Inbox>> {
        let table = self.lock();
        let all = table.readers.values().flat_map(Readers::values);
        all.filter(|inbox| is_wanted(inbox)).cloned().collect()
    }

    /// Returns the inboxes of the route with this key.
    pub(crate) fn inboxes_of(&self, key: &[u8]) -> Vec<Arc<Inbox>> {
        self.lock().readers.get(key).into_iter().flat_map(Readers::values).cloned().collect()
    }

    /// Returns the inboxes with unconsumed messages.
    pub(crate) fn backlogged(&self) -> Vec<Arc<Inbox>> {
        self.select(|inbox| inbox.unconsumed() > 0)
    }

    /// Returns the largest result of `measure` among the inboxes of `route`.
    pub(crate) fn backlog(&self, route: &Route, measure: impl Fn(&Inbox) -> u64) -> u64 {
        let table = self.lock();
        let readers = table.readers.get(route).into_iter().flat_map(Readers::values);
        readers.map(|inbox| measure(inbox)).max().unwrap_or(0)
    }

    /// Returns the `count` topics with the most unconsumed bytes in one inbox, and those amounts.
    pub(crate) fn slowest_topics(&self, count: usize) -> BTreeMap<String, u64> {
        let table = self.lock();
        let mut topics = Vec::new();
        for (route, readers) in &table.readers {
            if route.is(RouteKind::Topic) {
                let unconsumed = readers.values().map(|inbox| inbox.unconsumed()).max();
                topics.push((route, unconsumed.unwrap_or(0)));
            }
        }
        topics.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        topics.into_iter().take(count).map(|(route, bytes)| (route.name(), bytes)).collect()
    }

    pub(crate) fn note_progress(&self) {
        self.has_progress.store(true, Ordering::Release);
    }

    pub(crate) fn take_progress(&self) -> bool {
        self.has_progress.swap(false, Ordering::Acquire)
    }

    /// Counts a message that was dropped at the inbound limit of `limit` bytes, and logs the first.
    #[cold]
    pub(crate) fn count_dropped(&self, limit: u64) {
        if self.dropped_over_limit.fetch_add(1, Ordering::Relaxed) == 0 {
            log!(warn, _, limit = limit, code = "RG0434";
                "inbound_limit reached: dropping messages sent without flow control"
            );
        }
    }

    /// Appends a gap to every subscription.
    #[cold]
    pub(crate) fn report_gap(&self, gap: &Gap) {
        let is_subscription =
            |inbox: &Inbox| inbox.route.is(RouteKind::Topic) || inbox.route.is(RouteKind::Fork);
        for inbox in self.select(is_subscription) {
            inbox.push([Item::Gap(gap.clone())]);
        }
    }

    /// Warns about readers that have stopped reading.
    pub(crate) fn check(shared: &Shared, now: Time) {
        shared.routes.events.check(shared, now);
        for inbox in shared.routes.select(|inbox| !inbox.route.is(RouteKind::Raw)) {
            inbox.check(shared, now);
        }
    }

    /// Panics if an inbox is inconsistent.
    #[cfg(feature = "testing")]
    pub(crate) fn check_invariants(&self, scope: Scope) {
        self.events.check_invariants(scope);
        for inbox in self.select(|inbox| !inbox.route.is(RouteKind::Raw)) {
            inbox.check_invariants(scope);
        }
    }

    /// Ends all streams after their unread messages.
    pub(crate) fn close(&self) {
        self.lock().is_closed = true;
        self.select(|_| true).iter().for_each(|inbox| inbox.end());
    }
}
