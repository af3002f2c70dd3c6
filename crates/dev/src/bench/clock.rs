//! The clock for timestamps that cross processes, and the offsets between the clocks of hosts.
//!
//! The parent's clock is the reference. As in NTP, the parent asks a worker for its time, and
//! assumes that the worker read it halfway through the round trip. The estimate is then wrong by at
//! most half of the round trip.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns this host's system time, in nanoseconds since the Unix epoch.
pub(super) fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64)
}

/// An estimate of one worker's clock offset.
#[derive(Clone, Copy, Debug)]
struct Estimate {
    /// The parent's time minus the worker's, in nanoseconds.
    offset_ns: i64,
    /// The maximum error of `offset_ns`, in nanoseconds.
    error_ns: u64,
}

/// The clock offsets of the workers, by worker number. A worker without an estimate shares the
/// parent's clock.
#[derive(Debug, Default)]
pub(super) struct ClockOffsets(BTreeMap<usize, Estimate>);

impl ClockOffsets {
    /// Records that `worker` read the time `remote` between the parent's times `asked` and
    /// `answered`. The shortest round trip determines the estimate.
    pub(super) fn record(&mut self, worker: usize, asked: u64, remote: u64, answered: u64) {
        let error_ns = answered.abs_diff(asked) / 2;
        let offset_ns = asked.midpoint(answered).wrapping_sub(remote) as i64;
        if self.0.get(&worker).is_none_or(|best| error_ns < best.error_ns) {
            self.0.insert(worker, Estimate { offset_ns, error_ns });
        }
    }

    /// Returns the nanoseconds to add to a time of `worker` to get the parent's time.
    pub(super) fn offset_ns(&self, worker: usize) -> i64 {
        self.0.get(&worker).map_or(0, |estimate| estimate.offset_ns)
    }

    /// Widens each error to include the drift that a `later` measurement shows.
    pub(super) fn include_drift(&mut self, later: &ClockOffsets) {
        for (worker, estimate) in &mut self.0 {
            if let Some(later) = later.0.get(worker) {
                let drifted = later.error_ns + later.offset_ns.abs_diff(estimate.offset_ns);
                estimate.error_ns = estimate.error_ns.max(drifted);
            }
        }
    }

    /// Returns the maximum error of an interval between the corrected times of two workers, in
    /// microseconds, or `None` if all workers share the parent's clock.
    pub(super) fn error_us(&self) -> Option<f64> {
        let mut errors: Vec<u64> = self.0.values().map(|estimate| estimate.error_ns).collect();
        errors.sort_unstable();
        errors.into_iter().rev().take(2).reduce(|a, b| a + b).map(|ns| ns as f64 / 1e3)
    }
}

/// Formats the result of [`ClockOffsets::error_us`] as a suffix for a line of latencies.
pub(super) fn error_text(error_us: Option<f64>) -> String {
    error_us.map(|us| format!(" (clock error up to {us:.0} µs)")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortest_round_trip_determines_the_offset() {
        let mut offsets = ClockOffsets::default();
        assert_eq!((offsets.offset_ns(0), offsets.error_us()), (0, None));
        offsets.record(0, 10_000, 519_000, 20_000);
        offsets.record(0, 30_000, 531_000, 32_000);
        offsets.record(0, 40_000, 540_000, 48_000);
        offsets.record(1, 50_000, 2_000, 54_000);
        assert_eq!((offsets.offset_ns(0), offsets.offset_ns(1)), (-500_000, 50_000));
        assert_eq!(offsets.error_us(), Some(3.0));
    }

    #[test]
    fn drift_widens_the_error() {
        let (mut before, mut after) = (ClockOffsets::default(), ClockOffsets::default());
        before.record(0, 10_000, 11_000, 12_000);
        after.record(0, 90_000, 98_000, 92_000);
        before.include_drift(&after);
        assert_eq!((before.offset_ns(0), before.error_us()), (0, Some(8.0)));
    }
}
