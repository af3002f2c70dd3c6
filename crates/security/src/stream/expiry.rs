//! The expiry of a member's own certificate.

use std::time::{Duration, SystemTime};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The validity period of the certificate that expires first in a member's own chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// The start of the period.
    pub not_before: SystemTime,
    /// The time after which peers refuse new connections.
    pub not_after: SystemTime,
}

impl Validity {
    /// Returns whether less than a fifth of the period, and less than 30 days, remain at `now`.
    /// cert-manager and SPIRE renew earlier by default, so short lifetimes cause no false alarm.
    pub fn is_renewal_overdue(&self, now: SystemTime) -> bool {
        let lifetime = self.not_after.duration_since(self.not_before).unwrap_or_default();
        now + (lifetime / 5).min(30 * DAY) > self.not_after
    }
}

/// Warns when the renewal becomes overdue, at the expiry, and once a day.
#[cfg(feature = "tls")]
#[derive(Default)]
pub(super) struct ExpiryWarnings {
    /// The subject of the last warning, and the time of its next one.
    last: Option<(Validity, SystemTime)>,
}

#[cfg(feature = "tls")]
impl ExpiryWarnings {
    /// Returns the warning that is due at `now`, as the predicate of a sentence.
    pub(super) fn poll(&mut self, validity: Validity, now: SystemTime) -> Option<String> {
        let has_warned = self.last.is_some_and(|(last, next)| last == validity && now <= next);
        if has_warned || !validity.is_renewal_overdue(now) {
            return None;
        }
        let left = validity.not_after.duration_since(now).ok();
        self.last = Some((validity, now + left.unwrap_or(DAY).min(DAY)));
        Some(match left.map(|left| left.as_secs()) {
            None => "has expired".to_owned(),
            Some(seconds @ ..7_200) => format!("expires in {seconds} s"),
            Some(seconds) => format!("expires in {} h", seconds / 3_600),
        })
    }
}

#[cfg(all(test, feature = "tls"))]
mod tests {
    use super::*;

    #[test]
    fn warnings_start_in_time_and_repeat_daily() {
        let hour = |n: u32| SystemTime::UNIX_EPOCH + DAY / 24 * n;
        for (lifetime, first, count) in [(10, 9, 2), (365 * 24, 335 * 24 + 1, 30)] {
            let validity = Validity { not_before: hour(0), not_after: hour(lifetime) };
            let mut warnings = ExpiryWarnings::default();
            let hours: Vec<u32> =
                (0..lifetime + 9).filter(|n| warnings.poll(validity, hour(*n)).is_some()).collect();
            assert_eq!((hours[0], hours.len(), hours[count - 1]), (first, count, lifetime + 1));
        }
    }
}
