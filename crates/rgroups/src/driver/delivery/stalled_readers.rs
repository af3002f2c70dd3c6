//! Detects the readers that hold flow control credit and make no progress
//! (docs/internals/flow-control.md).

use super::Inbox;
use super::inbox::Progress;
use crate::driver::app_tasks::task_id::TaskId;
use crate::driver::shared::Shared;
use crate::log::log;
use rgroups_core::Time;
use rgroups_core::protocols::routes::{IN_ORDER, hash_of};
use rgroups_core::stack::query::CreditAccount;
use rgroups_core::wire::route::{Route, RouteKind};
use rgroups_core::wire::session::RouteHash;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The time without progress after which the first warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The interval of further warnings.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The most that one check adds to a stall. A longer interval means that the whole process was paused.
const MAX_STEP: Duration = Duration::from_secs(2);

/// The tasks whose readers are not at fault for making no progress.
#[derive(Debug)]
pub(crate) enum Excused {
    /// The member is fetching a state, which any reader may need.
    All,
    /// These wait in an operation of the channel.
    Tasks(BTreeSet<TaskId>),
}

impl Excused {
    fn includes(&self, task: TaskId) -> bool {
        match self {
            Self::All => true,
            Self::Tasks(tasks) => tasks.contains(&task),
        }
    }
}

/// The evidence that senders wait for this member.
#[derive(Debug)]
pub(crate) struct WaitingSenders {
    /// The hashes of the routes on which the window of a sender is full.
    pub(crate) full_routes: BTreeSet<RouteHash>,
    pub(crate) accounts: Vec<CreditAccount>,
}

/// A reader that held credit at the last check.
#[derive(Debug)]
struct Observed {
    inbox: Arc<Inbox>,
    progress: Progress,
    /// The weight of its unconsumed messages.
    unconsumed: u64,
    /// The time for which `progress` has not changed.
    stalled_for: Duration,
    /// The part of `stalled_for` in which the reader was not [excused](Excused).
    stuck_for: Duration,
    is_excused: bool,
}

impl Observed {
    /// Returns whether the reader has made no progress for `at_least`, without an excuse. A duration of
    /// zero asks about the last check only.
    fn is_stuck(&self, at_least: Duration) -> bool {
        if at_least.is_zero() { !self.is_excused } else { self.stuck_for >= at_least }
    }
}

#[derive(Debug, Default)]
pub(crate) struct StalledReaders {
    /// By [`Inbox::id`].
    readers: BTreeMap<u64, Observed>,
    last_check: Time,
    /// The time since [`StalledReaders::take_progress`] last returned true.
    since_progress: Duration,
    /// When the warning is repeated, if its cause has lasted since it was logged.
    next_warning: Option<Time>,
    /// The earliest time of the next warning about cut-offs, and those that it will report.
    next_cut_off_warning: Time,
    unreported_cut_offs: Option<(Route, usize)>,
}

impl StalledReaders {
    /// Observes the readers that hold credit. Cuts off those that have asked for it, and logs one
    /// warning for all others that are stalled.
    pub(crate) fn check(&mut self, shared: &Shared, now: Time, excused: impl FnOnce() -> Excused) {
        let elapsed = now.since(std::mem::replace(&mut self.last_check, now)).min(MAX_STEP);
        self.since_progress += elapsed;
        let earlier = std::mem::take(&mut self.readers);
        let excused = if earlier.is_empty() { Excused::All } else { excused() };
        for inbox in shared.routes.holding_credit() {
            let progress = inbox.progress();
            let mut stalled_for = Duration::ZERO;
            let mut stuck_for = Duration::ZERO;
            let mut is_excused = true;
            if let Some(seen) = earlier.get(&inbox.id()).filter(|seen| seen.progress == progress) {
                stalled_for = seen.stalled_for + elapsed;
                is_excused = excused.includes(inbox.task());
                stuck_for = seen.stuck_for + if is_excused { Duration::ZERO } else { elapsed };
            }
            let is_due = |after| !is_excused && stuck_for >= after;
            if inbox.cut_off_after().is_some_and(is_due) && inbox.cut_off(progress) {
                self.unreported_cut_offs.get_or_insert_with(|| (inbox.route.clone(), 0)).1 += 1;
                continue;
            }
            let unconsumed = inbox.unconsumed();
            let observed =
                Observed { inbox, progress, unconsumed, stalled_for, stuck_for, is_excused };
            self.readers.insert(observed.inbox.id(), observed);
        }
        self.warn(shared, now);
        self.warn_of_cut_offs(shared, now);
    }

    /// Returns whether readers hold credit, and those that have made no progress since the last such
    /// result hold little of it.
    pub(crate) fn take_progress(&mut self, shared: &Shared) -> bool {
        let stalled = self.readers.values().filter(|r| r.stalled_for >= self.since_progress);
        let held: u64 = held_by(stalled).values().sum();
        if held > shared.inbox_limits.substantial_backlog() {
            return false;
        }
        self.since_progress = Duration::ZERO;
        !self.readers.is_empty()
    }

    /// Returns the most weight of one sender's messages that the readers hold.
    pub(crate) fn largest_backlog(&self) -> u64 {
        let routes: BTreeMap<_, _> =
            self.readers.values().map(|reader| (&reader.inbox.route, &reader.inbox)).collect();
        let mut senders = BTreeMap::<_, u64>::new();
        for inbox in routes.values() {
            for ((sender, _), weight) in &inbox.held_by_route() {
                *senders.entry(*sender).or_default() += weight;
            }
        }
        senders.into_values().max().unwrap_or(0)
    }

    /// Returns the weight on each route of the readers that are [stuck](Observed::is_stuck) and will not
    /// be cut off.
    fn held_by_stuck(&self, at_least: Duration) -> BTreeMap<&Route, u64> {
        let stuck = self.readers.values().filter(|reader| reader.is_stuck(at_least));
        held_by(stuck.filter(|reader| reader.inbox.cut_off_after().is_none()))
    }

    /// Returns whether the readers that have been stuck for `at_least` have a substantial backlog.
    pub(crate) fn are_stuck(&self, shared: &Shared, at_least: Duration) -> bool {
        let held: u64 = self.held_by_stuck(at_least).values().sum();
        held > shared.inbox_limits.substantial_backlog()
    }

    /// Returns whether a sender waits for the readers that have been stuck for `at_least`.
    pub(crate) fn block(
        &self,
        senders: &WaitingSenders,
        shared: &Shared,
        at_least: Duration,
    ) -> bool {
        // A sender that waits for another member or reader leaves the same evidence, so the stuck
        // readers must hold much of what it lacks.
        let substantial = shared.inbox_limits.substantial_backlog();
        let held = self.held_by_stuck(at_least);
        let total: u64 = held.values().sum();
        // Many routes can fill a sender's pool together, and all methods may share one window.
        let is_full = |route: &Route| {
            senders.full_routes.contains(&hash_of(route.key()))
                || route.is(RouteKind::Method) && senders.full_routes.contains(&IN_ORDER)
        };
        let in_full_windows: u64 =
            held.iter().filter(|(route, _)| is_full(route)).map(|(_, held)| held).sum();
        let exhausts_credit = |account: &CreditAccount| {
            account.is_peer_waiting
                && account.unconsumed > substantial
                && 2 * total >= account.unconsumed
        };
        in_full_windows > substantial || senders.accounts.iter().any(exhausts_credit)
    }

    fn stalled(&self) -> impl Iterator<Item = &Observed> {
        self.readers.values().filter(|reader| reader.stalled_for >= WARN_AFTER)
    }

    fn warn_of_cut_offs(&mut self, shared: &Shared, now: Time) {
        if now < self.next_cut_off_warning {
            return;
        }
        let Some((route, count)) = self.unreported_cut_offs.take() else { return };
        self.next_cut_off_warning = now + REPEAT_AFTER;
        log!(warn, shared, code = "RG0453";
            "cut off a subscription to {route} that was not read ({count} in total since the last \
             warning); its messages are dropped until it is read again"
        );
    }

    fn warn(&mut self, shared: &Shared, now: Time) {
        let unread: u64 = held_by(self.stalled()).values().sum();
        if unread <= shared.inbox_limits.substantial_backlog() {
            self.next_warning = None;
            return;
        }
        if self.next_warning.is_some_and(|at| now < at) {
            return;
        }
        self.next_warning = Some(now + REPEAT_AFTER);
        let Some(worst) = self.stalled().max_by_key(|reader| reader.unconsumed) else {
            return;
        };
        let others = match self.stalled().count() - 1 {
            0 => String::new(),
            1 => ", and 1 other reader is stalled too".to_owned(),
            count => format!(", and {count} other readers are stalled too"),
        };
        log!(warn, shared, code = "RG0437";
            "the application has not read {} for {} s{others} ({unread} bytes are unread), which \
             blocks the senders once their credit is used up; read it or drop it",
            worst.inbox.describe(), worst.stalled_for.as_secs()
        );
    }
}

/// Returns the weight that `readers` hold on each route.
fn held_by<'a>(readers: impl Iterator<Item = &'a Observed>) -> BTreeMap<&'a Route, u64> {
    let mut routes = BTreeMap::new();
    for reader in readers {
        let held = routes.entry(&reader.inbox.route).or_default();
        *held = reader.unconsumed.max(*held);
    }
    routes
}
