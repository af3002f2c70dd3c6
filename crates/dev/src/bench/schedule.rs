//! The sequence and the timing of the messages that one member sends in a multicast round.
//!
//! At a fixed rate, a message carries the time at which it was due, not the time at which it was
//! sent. A stall therefore counts towards the latency of every message that it delays, which avoids
//! coordinated omission.

use super::load::{Header, Round, SAMPLE_INTERVAL};
use std::time::{Duration, Instant};

/// Number of messages that a sender sends between checks of the deadline.
const DEADLINE_CHECK_EVERY: u64 = 64;
/// Number of timestamps per second and sender that a fixed-rate round aims for.
const TIMESTAMPS_PER_S: f64 = 10_000.0;

/// An iterator over the headers of a sender's messages, including the final message.
///
/// If the round has a fixed rate, `next` blocks the thread until the message is due.
pub(super) struct Schedule {
    round: Round,
    start: Instant,
    /// `start` on the parent's clock, in nanoseconds.
    start_ns: u64,
    /// The next sequence number, or `None` after the final message.
    next_seqno: Option<u64>,
}

impl Schedule {
    /// Creates the schedule of a round that starts after `delay`.
    pub(super) fn new(round: Round, delay: Duration) -> Schedule {
        let (start, start_ns) = (Instant::now() + delay, round.now() + delay.as_nanos() as u64);
        Schedule { round, start, start_ns, next_seqno: Some(0) }
    }

    /// Returns whether the data messages end before `seqno`.
    fn ends_at(&self, seqno: u64) -> bool {
        match self.round.count {
            Some(count) => seqno >= count,
            None => {
                seqno.is_multiple_of(DEADLINE_CHECK_EVERY)
                    && self.start.elapsed() >= Duration::from_millis(self.round.for_ms)
            }
        }
    }

    /// Sleeps until message `seqno` is due at `rate` messages per second, and returns its timestamp
    /// if it is sampled.
    fn wait_until_due(&self, seqno: u64, rate: f64) -> Option<u64> {
        let due = Duration::from_secs_f64(seqno as f64 / rate);
        if let Some(early) = (self.start + due).checked_duration_since(Instant::now()) {
            std::thread::sleep(early);
        }
        let interval = ((rate / TIMESTAMPS_PER_S) as u64).clamp(1, SAMPLE_INTERVAL);
        seqno.is_multiple_of(interval).then(|| self.start_ns + due.as_nanos() as u64)
    }
}

impl Iterator for Schedule {
    type Item = Header;

    fn next(&mut self) -> Option<Header> {
        let seqno = self.next_seqno?;
        let last = self.ends_at(seqno);
        self.next_seqno = (!last).then_some(seqno + 1);
        let sent_ns = match self.round.rate {
            Some(rate) => self.wait_until_due(seqno, rate),
            None => self.round.timestamp(seqno),
        };
        Some(Header { round: self.round.number, seqno, last, sent_ns })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(rate: Option<f64>, count: u64) -> Schedule {
        Schedule::new(Round { rate, count: Some(count), ..Round::default() }, Duration::ZERO)
    }

    #[test]
    fn final_message_follows_the_data() {
        let headers: Vec<_> = schedule(None, 2).map(|h| (h.seqno, h.last)).collect();
        assert_eq!(headers, [(0, false), (1, false), (2, true)]);
    }

    #[test]
    fn late_messages_carry_the_time_at_which_they_were_due() {
        let mut late = schedule(Some(8.0), 2);
        late.start -= Duration::from_secs(1);
        late.start_ns = 1;
        let sent: Vec<_> = late.map(|header| header.sent_ns).collect();
        assert_eq!(sent, [Some(1), Some(125_000_001), Some(250_000_001)]);
    }

    #[test]
    fn no_message_is_sent_before_it_is_due() {
        let schedule = schedule(Some(1_000.0), 5);
        let start = schedule.start;
        for header in schedule {
            assert!(start.elapsed().as_secs_f64() >= header.seqno as f64 / 1e3, "{header:?}");
        }
    }
}
