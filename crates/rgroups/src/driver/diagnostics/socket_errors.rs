//! Rate-limited warnings about local socket errors that persist.

use crate::driver::shared::Shared;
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
pub(in crate::driver) struct SocketErrors(VecMap<&'static str, Occurrences>);

#[derive(Debug)]
struct Occurrences {
    first: Time,
    last: Time,
    next_warning: Time,
}

impl SocketErrors {
    /// Records an error of the member bound to `local`, and logs it if a warning is due.
    #[cold]
    pub(in crate::driver) fn record(
        &mut self,
        error: SocketError,
        now: Time,
        local: SocketAddr,
        shared: &Shared,
    ) {
        let Some(duration) = self.warning_due(&error, now) else {
            return log!(debug, shared; "{error}");
        };
        log!(warn, shared, code = "RG0210";
            "{error}. This has recurred for {} s on the sockets bound to {local}; check that the \
             host still has that address and a route, and the firewall and descriptor limits",
            duration.as_secs()
        );
    }

    /// Records an error. Returns for how long it has recurred, if a warning is due.
    fn warning_due(&mut self, error: &SocketError, now: Time) -> Option<Duration> {
        if !error.is_local() {
            return None;
        }
        self.0.retain(|_, seen| now.since(seen.last) < WARNING_INTERVAL);
        let first = Occurrences { first: now, last: now, next_warning: now + PERSISTENT_AFTER };
        let seen = self.0.entry(error.operation).or_insert(first);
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
    use crate::net::NetCounters;
    use std::io::ErrorKind;

    const PEER: &str = "10.0.0.2:7800";

    /// Returns the error that is logged after sends to `to` have failed with `kinds` in one turn.
    fn error(to: &str, kinds: &[ErrorKind]) -> SocketError {
        let mut counters = NetCounters::default();
        for kind in kinds {
            counters.record("send to", Some(to.parse().unwrap()), &(*kind).into());
        }
        counters.last_error.unwrap()
    }

    fn warns_if_repeated(error: SocketError) -> bool {
        let mut errors = SocketErrors::default();
        (0..5).any(|s| errors.warning_due(&error, Time::ZERO + Duration::from_secs(s)).is_some())
    }

    #[test]
    fn only_recurring_errors_are_reported_once_per_interval() {
        let mut errors = SocketErrors::default();
        let error = error(PEER, &[ErrorKind::AddrNotAvailable]);
        let mut is_due =
            |s: &u64| errors.warning_due(&error, Time::ZERO + Duration::from_secs(*s)).is_some();
        assert!(!is_due(&0), "a single error");
        assert_eq!((100..230).filter(&mut is_due).collect::<Vec<_>>(), [101, 161, 221]);
    }

    #[test]
    fn local_errors_are_reported() {
        use ErrorKind::*;
        for kind in [AddrNotAvailable, NetworkUnreachable, NetworkDown, PermissionDenied] {
            assert!(warns_if_repeated(error(PEER, &[kind])), "{kind}");
        }
        assert!(warns_if_repeated(error("239.8.8.8:45588", &[HostUnreachable])));
    }

    #[test]
    fn remote_errors_are_not_reported() {
        use ErrorKind::*;
        for kind in [TimedOut, HostUnreachable, ConnectionRefused, ConnectionReset] {
            assert!(!warns_if_repeated(error(PEER, &[kind])), "{kind}");
        }
    }

    #[test]
    fn remote_error_does_not_hide_a_local_one() {
        let kinds = [ErrorKind::TimedOut, ErrorKind::AddrNotAvailable, ErrorKind::TimedOut];
        assert!(warns_if_repeated(error(PEER, &kinds)));
    }
}
