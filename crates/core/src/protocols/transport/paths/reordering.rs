//! Separates packet loss from reordering, after RACK (RFC 8985).
//!
//! A [probe](super) that overtakes data finds packets missing, and a later probe finds a surplus.
//! Missing packets therefore count as lost only beyond a *reordering window*. As in RACK, that
//! window is zero until the path reorders, grows with the evidence, and expires without it. Its unit
//! is packets rather than time, because a response has only a packet count.

/// The window as a multiple of the largest recent surplus. The margin covers a rate that doubles.
const MARGIN: u64 = 2;
/// A larger surplus, in packets, shows that the peer has restarted its count.
const MAX_SURPLUS: u64 = 1_000;
/// A surplus is remembered for one to two periods of this many responses.
const PERIOD: u32 = 64;

/// The loss detector of one path.
#[derive(Debug, Default)]
pub(super) struct LossDetector {
    /// The missing packets that may still arrive; at most the reordering window.
    overdue: u64,
    /// The largest surplus of the current and of the previous period, in packets.
    surplus: [u64; 2],
    /// The number of responses in the current period.
    responses: u32,
}

impl LossDetector {
    /// Returns the number of packets that may be missing without counting as lost.
    pub(super) fn reordering_window(&self) -> u64 {
        MARGIN * self.surplus[0].max(self.surplus[1])
    }

    /// Handles a response that shows `missing` packets since the previous one, or a surplus if that
    /// is negative. Returns the number of packets that count as lost.
    pub(super) fn on_response(&mut self, missing: i64) -> u64 {
        self.responses = (self.responses + 1) % PERIOD;
        if self.responses == 0 {
            let before = self.reordering_window();
            self.surplus = [0, self.surplus[0]];
            // A smaller window must not turn old overdue packets into new losses.
            self.overdue = self.overdue.saturating_sub(before - self.reordering_window());
        }
        if missing < 0 && missing.unsigned_abs() <= MAX_SURPLUS {
            self.surplus[0] = self.surplus[0].max(missing.unsigned_abs());
        }
        let total = self.overdue.saturating_add_signed(missing);
        self.overdue = total.min(self.reordering_window());
        total - self.overdue
    }

    /// Forgets half of the overdue packets. They were probably lost in the congestion that has just
    /// been detected, and would otherwise surface one by one as further congestion.
    pub(super) fn on_congestion(&mut self) {
        self.overdue /= 2;
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        let fits = self.overdue <= self.reordering_window();
        check.require(fits, "overdue packets fit the reordering window");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_packets_beyond_the_reordering_window_are_lost() {
        let mut detector = LossDetector::default();
        let lost = [3, -3, 5, -2, 3, 1].map(|missing| detector.on_response(missing));
        assert_eq!(lost, [3, 0, 0, 0, 0, 1]);
    }

    #[test]
    fn window_expires_and_ignores_a_restarted_count() {
        let mut detector = LossDetector::default();
        detector.on_response(-10);
        assert!((0..2 * PERIOD).all(|_| detector.on_response(0) == 0));
        detector.on_response(i32::MIN.into());
        assert_eq!(detector.on_response(1), 1);
    }
}
