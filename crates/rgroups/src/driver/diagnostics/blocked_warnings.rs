//! Rate limiting of blocked-send warnings: at most one per minute for each set of members whose
//! credit is exhausted.

use crate::Address;
use rgroups_core::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// Time after a warning during which similar ones are only counted.
const PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of member sets tracked. Waits for further sets are always logged.
const MAX_SETS: usize = 64;

/// The last warning for each set of blocking members.
#[derive(Debug, Default)]
pub(in crate::driver) struct BlockedWarnings {
    logged: BTreeMap<Vec<Address>, Logged>,
}

#[derive(Clone, Copy, Debug)]
struct Logged {
    at: Time,
    /// The number of warnings suppressed since then.
    suppressed: u64,
}

impl BlockedWarnings {
    /// Records a send that is blocked by the members `by`. If it should be logged now, returns the
    /// number of suppressed warnings and the time since the last logged one.
    pub(in crate::driver) fn record(
        &mut self,
        now: Time,
        by: &[Address],
    ) -> Option<(u64, Duration)> {
        let mut by = by.to_vec();
        by.sort_unstable();
        if let Some(logged) = self.logged.get_mut(&by) {
            let since = now.since(logged.at);
            if since < PERIOD {
                logged.suppressed += 1;
                return None;
            }
            let suppressed = logged.suppressed;
            *logged = Logged { at: now, suppressed: 0 };
            return Some((suppressed, since));
        }
        self.logged.retain(|_, t| now.since(t.at) < PERIOD || t.suppressed > 0);
        if self.logged.len() < MAX_SETS {
            self.logged.insert(by, Logged { at: now, suppressed: 0 });
        }
        Some((0, Duration::ZERO))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::Uuid;

    fn at(seconds: u64) -> Time {
        Time::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn blocked_warnings_are_logged_once_a_minute() {
        let mut w = BlockedWarnings::default();
        let (b, c) = (Address(Uuid::new(1, 2)), Address(Uuid::new(1, 3)));
        assert_eq!(w.record(at(0), &[b, c]), Some((0, Duration::ZERO)));
        assert_eq!(w.record(at(5), &[c, b]), None);
        assert_eq!(w.record(at(10), &[b]), Some((0, Duration::ZERO)), "a different set");
        assert_eq!(w.record(at(59), &[b, c]), None);
        assert_eq!(w.record(at(65), &[b, c]), Some((2, Duration::from_secs(65))));
        assert_eq!(w.record(at(70), &[b, c]), None);
    }

    #[test]
    fn history_is_bounded() {
        let mut w = BlockedWarnings::default();
        for n in 0..1_000 {
            assert!(w.record(at(0), &[Address(Uuid::new(n, 1))]).is_some());
        }
        assert_eq!(w.logged.len(), MAX_SETS);
    }
}
