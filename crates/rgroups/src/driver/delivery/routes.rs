//! The queues and inboxes of a member, by route.

use super::backlog_index::{Backlog, BacklogIndex};
use super::held_credit::HeldCredit;
use super::queue::SharedQueue;
use super::{Inbox, Item};
use crate::driver::app_tasks::waiting_tasks::WaitingTasks;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::log::log;
use crate::sync::{AtomicBool, Mutex, MutexGuard};
use crate::types::gap::Gap;
use crate::types::member_report::TopicReport;
use rgroups_core::protocols::routes::hash_of;
#[cfg(feature = "testing")]
use rgroups_core::stack::invariants::Scope;
use rgroups_core::wire::envelope::{ALL_PREFIXES, ALL_ROUTES};
use rgroups_core::wire::route::{RAW, Route, RouteKind, prefixes};
use rgroups_core::{Command, RouteEvent, Time};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

#[derive(Debug, Default)]
pub(super) struct Table {
    /// The queues that have a reader, and that of raw messages.
    pub(super) queues: BTreeMap<Route, SharedQueue>,
    /// The number of topics among them, and of prefixes.
    topics: u64,
    prefixes: u64,
    last_id: u64,
    is_closed: bool,
}

impl Table {
    /// Returns the queues that get the messages of the route with this key.
    #[inline]
    pub(super) fn queues_of(&self, key: &[u8]) -> SmallVec<&SharedQueue, 2> {
        let mut queues = SmallVec::new();
        queues.extend(self.queues.get(key));
        if self.prefixes > 0 {
            queues.extend(prefixes(key).filter_map(|prefix| self.queues.get(&prefix.key()[..])));
        }
        queues
    }
}

/// The registry of a member's inboxes.
#[derive(Debug)]
pub(crate) struct Routes {
    /// The inbox of raw messages and events, which exists even without a reader.
    pub(crate) events: Arc<Inbox>,
    table: Mutex<Table>,
    backlogged: BacklogIndex,
    holding_credit: BacklogIndex,
    /// Whether a backlog has shrunk since the driver last looked.
    has_progress: AtomicBool,
    /// The sends that wait for flow control.
    pub(crate) blocked_sends: Arc<WaitingTasks>,
    pub(crate) dropped_over_limit: AtomicU64,
    /// The number of framed one-way calls that were passed to handlers. The stack does not see them.
    pub(crate) one_way_calls: AtomicU64,
}

impl Default for Routes {
    fn default() -> Self {
        Self {
            events: Inbox::new(RAW.clone()),
            table: Mutex::default(),
            backlogged: BacklogIndex::new(Backlog::Any),
            holding_credit: BacklogIndex::new(Backlog::WithCredit),
            has_progress: AtomicBool::new(false),
            blocked_sends: Arc::default(),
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
        let route = &inbox.route;
        let existing = table.queues.get(route).cloned();
        let queue = existing.unwrap_or_else(|| SharedQueue::new(shared, route.clone()));
        if !inbox.bind(id, shared, &queue) {
            return false;
        }
        let has_readers = queue.lock().has_readers();
        if has_readers && table.queues.insert(route.clone(), queue).is_none() {
            table.topics += u64::from(route.is(RouteKind::Topic));
            table.prefixes += u64::from(route.is(RouteKind::Prefix));
            announce(shared, route, RouteEvent::Subscribe);
        }
        if table.is_closed {
            drop(table);
            inbox.end();
        }
        true
    }

    /// Creates and [adds](Routes::add) an inbox.
    pub(crate) fn subscribe(shared: &Arc<Shared>, route: Route) -> Arc<Inbox> {
        let inbox = Inbox::new(route);
        Self::add(shared, &inbox);
        inbox
    }

    /// Removes the queue of a named route if its last reader is gone.
    pub(super) fn remove_if_unused(&self, shared: &Shared, route: &Route) {
        let mut table = self.lock();
        let is_unused = table.queues.get(route).is_some_and(|queue| !queue.lock().has_readers());
        if is_unused && !route.is(RouteKind::Raw) {
            table.queues.remove(route);
            table.topics -= u64::from(route.is(RouteKind::Topic));
            table.prefixes -= u64::from(route.is(RouteKind::Prefix));
            announce(shared, route, RouteEvent::Unsubscribe);
            self.backlogged.remove_route(route);
            self.holding_credit.remove_route(route);
        }
        self.note_progress();
    }

    pub(super) fn queue(&self, key: &[u8]) -> Option<SharedQueue> {
        self.lock().queues.get(key).cloned()
    }

    /// Returns the inboxes of all wanted routes, including the idle ones.
    fn select(&self, is_wanted: impl Fn(&Route) -> bool) -> Vec<Arc<Inbox>> {
        let table = self.lock();
        let wanted = table.queues.iter().filter(|(route, _)| is_wanted(route));
        wanted.flat_map(|(_, queue)| queue.lock().readers()).collect()
    }

    /// Returns the inboxes of the route with this key.
    pub(crate) fn inboxes_of(&self, key: &[u8]) -> Vec<Arc<Inbox>> {
        self.queue(key).map(|queue| queue.lock().readers()).unwrap_or_default()
    }

    pub(super) fn index(&self, kind: Backlog) -> &BacklogIndex {
        match kind {
            Backlog::Any => &self.backlogged,
            Backlog::WithCredit => &self.holding_credit,
        }
    }

    /// Returns the inboxes with unconsumed messages.
    pub(super) fn backlogged(&self) -> Vec<Arc<Inbox>> {
        self.backlogged.query(self)
    }

    /// Returns the inboxes whose unconsumed messages hold credit.
    pub(crate) fn holding_credit(&self) -> Vec<Arc<Inbox>> {
        self.holding_credit.query(self)
    }

    /// Returns false if [`Routes::holding_credit`] is known to be empty.
    #[inline]
    pub(crate) fn may_hold_credit(&self) -> bool {
        self.holding_credit.may_have_entries()
    }

    /// Returns the inbox with the most unconsumed bytes of each route that has any.
    pub(crate) fn slowest_readers(&self) -> Vec<Arc<Inbox>> {
        let mut slowest = BTreeMap::<Route, (u64, Arc<Inbox>)>::new();
        for inbox in self.backlogged() {
            let unconsumed = inbox.unconsumed();
            if slowest.get(&inbox.route).is_none_or(|(most, _)| unconsumed > *most) {
                slowest.insert(inbox.route.clone(), (unconsumed, inbox));
            }
        }
        slowest.into_values().map(|(_, inbox)| inbox).collect()
    }

    /// Returns the credit that is held in each queue that gets the messages of `route`.
    pub(crate) fn held_credits(&self, route: &Route) -> SmallVec<Arc<HeldCredit>, 2> {
        let table = self.lock();
        let queues = table.queues_of(route.key());
        queues.iter().map(|queue| Arc::clone(&queue.lock().credit)).collect()
    }

    /// Returns the backlog of each topic that has one.
    pub(crate) fn topic_backlogs(&self, now: Time) -> BTreeMap<String, TopicReport> {
        let mut topics = BTreeMap::<String, TopicReport>::new();
        for inbox in self.backlogged() {
            if is_subscription(&inbox.route) {
                let age = inbox.oldest_arrival().map(|at| now.since(at)).unwrap_or_default();
                let topic = topics.entry(topic_name(&inbox.route)).or_default();
                topic.unread_bytes = topic.unread_bytes.max(inbox.unconsumed());
                topic.oldest_unread = topic.oldest_unread.max(age);
            }
        }
        topics
    }

    /// Returns the number of topics and prefixes that have a subscription.
    pub(crate) fn topic_count(&self) -> u64 {
        let table = self.lock();
        table.topics + table.prefixes
    }

    /// Returns the names of up to `limit` topics that have a subscription.
    pub(crate) fn topic_names(&self, limit: usize) -> Vec<String> {
        let table = self.lock();
        let topics = table.queues.keys().filter(|route| is_subscription(route));
        topics.take(limit).map(topic_name).collect()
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
        for inbox in self.select(has_gaps) {
            inbox.push([Item::Gap(gap.clone())]);
        }
    }

    /// Appends a gap to the subscriptions whose route is among the hashes of an incomplete close.
    #[cold]
    pub(crate) fn report_gap_on_listed(&self, hashes: &BTreeSet<u64>, gap: &Gap) {
        let is_listed = |route: &Route| {
            hashes.contains(&ALL_ROUTES)
                || hashes.contains(&ALL_PREFIXES) && route.is(RouteKind::Prefix)
                || hashes.contains(&hash_of(route.key()))
        };
        for inbox in self.select(|route| has_gaps(route) && is_listed(route)) {
            inbox.push([Item::Gap(gap.clone())]);
        }
    }

    /// Appends a gap to the subscriptions of `route`.
    #[cold]
    pub(crate) fn report_gap_on(&self, route: &Route, gap: &Gap) {
        if has_gaps(route) {
            let table = self.lock();
            let inboxes: Vec<_> = table
                .queues_of(route.key())
                .iter()
                .flat_map(|queue| queue.lock().readers())
                .collect();
            drop(table);
            for inbox in inboxes {
                inbox.push([Item::Gap(gap.clone())]);
            }
        }
    }

    /// Panics if a queue or an inbox is inconsistent.
    #[cfg(feature = "testing")]
    pub(crate) fn check_invariants(&self, scope: Scope) {
        for inbox in self.select(|_| true) {
            inbox.check_invariants(scope);
        }
        for queue in self.lock().queues.values() {
            queue.lock().check_invariants(scope);
        }
    }

    /// Ends all streams after their unread messages.
    pub(crate) fn close(&self) {
        self.lock().is_closed = true;
        self.select(|_| true).iter().for_each(|inbox| inbox.end());
    }
}

/// Tells ROUTES that a topic has got its first reader or lost its last. The caller holds the lock of the
/// table, which keeps these events in order.
fn announce(shared: &Shared, route: &Route, event: fn(Route) -> RouteEvent) {
    if shared.has_direct_routes && is_subscription(route) {
        shared.commands.push(Request::Command(Command::Route(event(route.clone()))));
    }
}

/// Returns whether the readers of `route` are subscriptions, which yield gaps.
fn has_gaps(route: &Route) -> bool {
    is_subscription(route) || route.is(RouteKind::Fork)
}

fn is_subscription(route: &Route) -> bool {
    route.is(RouteKind::Topic) || route.is(RouteKind::Prefix)
}

/// Returns how reports name a topic or a prefix. The latter ends with `*`.
fn topic_name(route: &Route) -> String {
    if route.is(RouteKind::Prefix) { route.name() + "*" } else { route.name() }
}
