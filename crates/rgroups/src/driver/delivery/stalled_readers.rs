//! Detects the readers that hold flow control credit and make no progress, so that the member that
//! blocks the group says so in its own log.

use super::Inbox;
use super::inbox::Progress;
use crate::driver::shared::Shared;
use crate::log::log;
use rgroups_core::Time;
use rgroups_core::wire::route::Route;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The time without progress after which the first warning is logged.
const WARN_AFTER: Duration = Duration::from_secs(2);

/// The interval of further warnings.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// A reader that held credit at the last check.
#[derive(Debug)]
struct Observed {
    inbox: Arc<Inbox>,
    progress: Progress,
    /// The weight of its unconsumed messages.
    unconsumed: u64,
    /// The time for which `progress` has not changed.
    stalled_for: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct StalledReaders {
    /// By [`Inbox::id`].
    readers: BTreeMap<u64, Observed>,
    last_check: Time,
    /// When the warning is repeated, if its cause has lasted since it was logged.
    next_warning: Option<Time>,
}

impl StalledReaders {
    /// Observes the readers that hold credit, and logs one warning for all that are stalled.
    pub(crate) fn check(&mut self, shared: &Shared, now: Time) {
        let elapsed = now.since(std::mem::replace(&mut self.last_check, now));
        let earlier = std::mem::take(&mut self.readers);
        for inbox in shared.routes.holding_credit() {
            let progress = inbox.progress();
            let stalled_for = match earlier.get(&inbox.id()) {
                Some(seen) if seen.progress == progress => seen.stalled_for + elapsed,
                _ => Duration::ZERO,
            };
            let unconsumed = inbox.unconsumed();
            self.readers.insert(inbox.id(), Observed { inbox, progress, unconsumed, stalled_for });
        }
        self.warn(shared, now);
    }

    fn stalled(&self, at_least: Duration) -> impl Iterator<Item = &Observed> {
        self.readers.values().filter(move |reader| reader.stalled_for >= at_least)
    }

    /// Returns the weight that readers hold on each route, if they have been stalled for `at_least`.
    fn held_by_stalled(&self, at_least: Duration) -> BTreeMap<&Route, u64> {
        let mut routes = BTreeMap::new();
        for reader in self.stalled(at_least) {
            let held = routes.entry(&reader.inbox.route).or_default();
            *held = reader.unconsumed.max(*held);
        }
        routes
    }

    fn warn(&mut self, shared: &Shared, now: Time) {
        let unread: u64 = self.held_by_stalled(WARN_AFTER).values().sum();
        if unread <= shared.inbox_limits.substantial_backlog() {
            self.next_warning = None;
            return;
        }
        if self.next_warning.is_some_and(|at| now < at) {
            return;
        }
        self.next_warning = Some(now + REPEAT_AFTER);
        let Some(worst) = self.stalled(WARN_AFTER).max_by_key(|reader| reader.unconsumed) else {
            return;
        };
        let others = match self.stalled(WARN_AFTER).count() - 1 {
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
