//! Rate-limited warnings about socket errors that persist.

use super::shared::Shared;
use crate::log::log;
use crate::net::SocketError;
use rgroups_core::{Time, VecMap};
use std::net::SocketAddr;
use std::time::Duration;

/// An error is persistent if it recurs at least this long after its first occurrence.
const PERSISTENT_AFTER: Duration = Duration::from_secs(1);
/// The minimum interval between warnings about one operation. An error that has not occurred for
/// this long has ended.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The recent errors, by operation.
#[derive(Debug, Default)]
pub(super) struct SocketErrors(VecMap<&'static str, Occurrences>);

#[derive(Debug)]
struct Occurrences {
    first: Time,
    last: Time,
    next_warning: Time,
}

impl SocketErrors {
    /// Records an error of the member bound to `local`, and logs it if a warning is due.
    #[cold]
    pub(super) fn record(
        &mut self,
        error: SocketError,
        now: Time,
        local: SocketAddr,
        shared: &Shared,
    ) {
        let Some(duration) = self.warning_due(error.operation, now) else {
            return log!(debug, shared; "{error}");
        };
        log!(warn, shared, code = "RG0210";
            "{error}. This has recurred for {} s on the sockets bound to {local}; check that the \
             host still has that address and a route, and the firewall and descriptor limits",
            duration.as_secs()
        );
    }

    /// Records an error. Returns for how long it has recurred, if a warning is due.
    fn warning_due(&mut self, operation: &'static str, now: Time) -> Option<Duration> {
        self.0.retain(|_, seen| now.since(seen.last) < WARNING_INTERVAL);
        let first = Occurrences { first: now, last: now, next_warning: now + PERSISTENT_AFTER };
        let seen = self.0.entry(operation).or_insert(first);
        seen.last = now;
        (now >= seen.next_warning).then(|| {
            seen.next_warning = now + WARNING_INTERVAL;
            now.since(seen.first)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recurring_errors_are_reported_once_per_interval() {
        let mut errors = SocketErrors::default();
        let mut is_due =
            |s: &u64| errors.warning_due("send", Time::ZERO + Duration::from_secs(*s)).is_some();
        assert!(!is_due(&0), "a single error");
        assert_eq!((100..230).filter(&mut is_due).collect::<Vec<_>>(), [101, 161, 221]);
    }
}
