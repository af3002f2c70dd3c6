//! Limits the *backlog* of a TCP connection on a slow link: the bytes that the kernel has taken and
//! the peer has not acknowledged. Urgent frames wait for all of them.
//!
//! The kernel's congestion control fills the queue at the bottleneck, and 32 KiB of unsent bytes take
//! long if the link is slow. Once a backlog has lasted too long, the connection is therefore *paced*:
//! the driver polls the socket, and writes one slice at a time. Other connections are only sampled.
//! A connection's first burst begins with a *trial*, which finds a slow link before the kernel has taken much.
//! docs/internals/transport.md gives the reasons.

use std::num::NonZeroU16;
use std::time::{Duration, Instant, SystemTime};

/// The interval at which a connection that holds frames back is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The bytes that a connection writes before it is sampled again, unless its socket is full.
const SAMPLE_BYTES: usize = 16 << 10;
/// The time that a backlog may last beyond two round trips, before the connection is paced.
const SLOW_AFTER: Duration = Duration::from_millis(50);
/// The limit of the backlog during a trial, and the size of a burst that begins one, in bytes. Minus
/// [`MIN_WINDOW`], it fits TCP's initial window (RFC 6928), so a fast link passes in one round trip.
const TRIAL_BYTES: usize = 16 << 10;
/// The time that a trial may last beyond two round trips, before the connection is paced.
const TRIAL_TIME: Duration = Duration::from_millis(10);
/// The rate below which a link can count as slow, in bytes per second. Pacing ends at twice this rate.
const SLOW_RATE: f64 = 4e6;
/// Pacing also ends when it has held nothing back for this long.
const IDLE_AFTER: Duration = Duration::from_secs(60);
/// The bytes that may always be in the backlog. They also make the windows of competing connections
/// converge.
const MIN_WINDOW: usize = 3_000;
/// A slice has about this much of the connection's time, within [`SLICE_BYTES`].
const SLICE_TIME: Duration = Duration::from_millis(10);
const SLICE_BYTES: (u16, u16) = (1_400, 16_000);
/// The times that the backlog may last beyond two round trips, each with the time for which the
/// connection must starve to move on to the next. After the last, it has no window.
const TOLERANCES: [(Duration, Duration); 3] = [
    (Duration::from_millis(50), Duration::from_secs(2)),
    (Duration::from_millis(200), Duration::from_secs(5)),
    (Duration::from_millis(600), Duration::from_secs(5)),
];
/// The connections of all hosts return to the lowest tolerance together, at multiples of this many
/// seconds of the wall clock. One by one, each would starve beside those that tolerate more.
const ROUND_SECONDS: u64 = 120;

/// What the kernel reports about the output of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct SocketState {
    /// The bytes that the peer has acknowledged so far.
    pub(super) acked: u64,
    /// The backlog in bytes, including `unsent`.
    pub(super) backlog: usize,
    pub(super) unsent: usize,
    pub(super) min_rtt: Duration,
    /// The total time for which the peer's receive window has limited the connection.
    pub(super) waited_for_receiver: Duration,
}

/// The state of a socket at some time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    state: SocketState,
    at: Instant,
    /// The current multiple of [`ROUND_SECONDS`].
    round: u64,
}

impl Sample {
    pub(super) fn now(state: SocketState) -> Self {
        let wall_clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Self { state, at: Instant::now(), round: wall_clock.as_secs() / ROUND_SECONDS }
    }

    fn acked_since(&self, earlier: &Self) -> usize {
        self.state.acked.saturating_sub(earlier.state.acked) as usize
    }

    /// Returns the delivery rate in bytes per second.
    fn rate_since(&self, earlier: &Self) -> f64 {
        self.acked_since(earlier) as f64 / (self.at - earlier.at).as_secs_f64()
    }

    /// Returns whether the peer has stopped reading, which says nothing about the link.
    fn waits_for_receiver(&self, earlier: &Self) -> bool {
        self.state.backlog <= self.state.unsent
            && self.state.waited_for_receiver > earlier.state.waited_for_receiver
    }
}

/// What an unpaced connection knows about its link.
#[derive(Clone, Copy, Debug)]
pub(super) enum Link {
    /// Nothing has shown that it is fast, so the next burst begins with a trial.
    Untried,
    /// It was fast, or a trial cannot measure it.
    Tried,
}

/// The limit of one connection.
#[derive(Debug)]
pub(super) enum BacklogLimit {
    Unpaced {
        last: Option<Sample>,
        /// The bytes written since `last`.
        written: usize,
        link: Link,
    },
    /// The backlog is limited to [`TRIAL_BYTES`], until they are acknowledged or overdue.
    Trial {
        start: Sample,
        /// When that limit first held a frame back.
        held_at: Option<Instant>,
    },
    Paced(Box<Pacer>),
}

impl Default for BacklogLimit {
    fn default() -> Self {
        Self::Unpaced { last: None, written: 0, link: Link::Untried }
    }
}

impl BacklogLimit {
    fn unpaced(last: Sample, link: Link) -> Self {
        Self::Unpaced { last: Some(last), written: 0, link }
    }

    /// Returns whether [`Self::begin_trial`] is due before a write of `queued` bytes.
    pub(super) fn needs_trial(&self, queued: usize) -> bool {
        queued >= TRIAL_BYTES && matches!(self, Self::Unpaced { link: Link::Untried, .. })
    }

    /// Begins a trial, unless the system provides no sample.
    pub(super) fn begin_trial(&mut self, sample: Option<Sample>) {
        *self = match sample {
            Some(start) => Self::Trial { start, held_at: None },
            None => Self::Unpaced { last: None, written: 0, link: Link::Tried },
        };
    }

    /// Records the end of a flush, and returns whether [`Self::update`] is due. Light traffic does not
    /// read the clock.
    pub(super) fn record_flush(&mut self, bytes: usize, is_socket_full: bool) -> bool {
        let Self::Unpaced { last, written, .. } = self else { return false };
        *written = written.saturating_add(bytes);
        let had_backlog = last.is_some_and(|last| last.state.backlog > MIN_WINDOW);
        (*written >= SAMPLE_BYTES || is_socket_full || had_backlog)
            && last.is_none_or(|last| last.at.elapsed() >= SLOW_AFTER + last.state.min_rtt * 2)
    }

    /// Begins, adjusts or ends the pacing.
    pub(super) fn update(&mut self, sample: Sample) {
        match self {
            Self::Paced(pacer) => {
                if !pacer.update(sample) {
                    // Without a high rate, the link may still be slow.
                    let link =
                        if pacer.rate < 2.0 * SLOW_RATE { Link::Untried } else { Link::Tried };
                    *self = Self::unpaced(sample, link);
                }
            }
            Self::Trial { start, held_at } => {
                let round_trips = sample.state.min_rtt * 2;
                if sample.acked_since(start) + MIN_WINDOW >= TRIAL_BYTES {
                    // Nobody has polled after a short burst, so its bytes may have been acknowledged late.
                    let is_unobserved =
                        held_at.is_none() && sample.at > start.at + round_trips + SLOW_AFTER;
                    let link = if is_unobserved { Link::Untried } else { Link::Tried };
                    *self = Self::unpaced(sample, link);
                } else if sample.waits_for_receiver(start) {
                    *self = Self::unpaced(sample, Link::Tried);
                } else if held_at.is_some_and(|at| sample.at > at + round_trips + TRIAL_TIME) {
                    *self = Self::Paced(Box::new(Pacer::new(sample)));
                }
            }
            Self::Unpaced { last: Some(last), .. } if shows_slow_link(last, &sample) => {
                *self = Self::Paced(Box::new(Pacer::new(sample)));
            }
            Self::Unpaced { link, .. } => *self = Self::unpaced(sample, *link),
        }
    }

    /// Returns the size of the slices if the connection is paced or on trial.
    pub(super) fn slice_size(&self) -> Option<NonZeroU16> {
        match self {
            Self::Unpaced { .. } => None,
            Self::Trial { .. } => NonZeroU16::new(SLICE_BYTES.0),
            Self::Paced(pacer) => NonZeroU16::new(pacer.slice_size()),
        }
    }

    /// Returns whether a frame or slice that is not urgent may be written to the socket, for which
    /// `queued` bytes wait. This can change the [slice size](Self::slice_size).
    pub(super) fn admit(&mut self, sample: Sample, queued: usize) -> bool {
        self.update(sample);
        if self.needs_trial(queued) {
            self.begin_trial(Some(sample));
        }
        match self {
            Self::Unpaced { .. } => true,
            Self::Trial { .. } if sample.state.backlog < TRIAL_BYTES => true,
            Self::Trial { held_at, .. } => {
                held_at.get_or_insert(sample.at);
                false
            }
            Self::Paced(pacer) => pacer.admit(sample),
        }
    }
}

/// Returns whether a part of the backlog of `earlier` still remains, because of the link.
fn shows_slow_link(earlier: &Sample, later: &Sample) -> bool {
    earlier.state.backlog > later.acked_since(earlier) + MIN_WINDOW
        && later.rate_since(earlier) < SLOW_RATE
        && !later.waits_for_receiver(earlier)
}

/// The state of a paced connection. Its *window* is what it delivers in one *period*: two round trips
/// and the tolerance.
#[derive(Debug)]
pub(super) struct Pacer {
    /// The start of the current period.
    start: Sample,
    /// The limit of the backlog, in bytes.
    window: usize,
    /// The delivery rate in bytes per second.
    rate: f64,
    /// The index in [`TOLERANCES`].
    level: usize,
    /// The sample with which a frame was last held back.
    held: Sample,
    /// When the connection last did not *starve*: have an almost minimal window. If that lasts, the
    /// delay is not its own, but that of other traffic or of a longer route.
    fed_at: Instant,
}

impl Pacer {
    fn new(start: Sample) -> Self {
        let window = start.state.backlog.max(MIN_WINDOW);
        Self { start, window, rate: 0.0, level: 0, held: start, fed_at: start.at }
    }

    fn slice_size(&self) -> u16 {
        ((self.rate * SLICE_TIME.as_secs_f64()) as u16).clamp(SLICE_BYTES.0, SLICE_BYTES.1)
    }

    /// Returns whether the connection remains paced.
    fn update(&mut self, sample: Sample) -> bool {
        // The average rate of occasional bursts cannot show that the link is fast.
        let has_drained_at_once = self.held.state.backlog >= TRIAL_BYTES
            && sample.state.backlog <= MIN_WINDOW
            && sample.at <= self.held.at + TRIAL_TIME;
        if has_drained_at_once {
            return false;
        }
        let (tolerance, patience) = TOLERANCES[self.level.min(TOLERANCES.len() - 1)];
        let period = tolerance + sample.state.min_rtt * 2;
        let acked = sample.acked_since(&self.start);
        if sample.at < self.start.at + period {
            // Without a queue, the window grows by half in every round trip.
            self.window = self.window.max(acked / 2);
            self.rate = self.rate.max(acked as f64 / period.as_secs_f64());
            return self.rate < 2.0 * SLOW_RATE;
        }
        let start = std::mem::replace(&mut self.start, sample);
        // Otherwise the application has limited the rate.
        let was_held = self.held.at >= start.at;
        if was_held {
            self.rate = sample.rate_since(&start);
            let delivered = (self.rate * period.as_secs_f64()) as usize;
            self.window = self.window.midpoint(delivered + MIN_WINDOW);
        }
        let has_drained = sample.state.backlog <= 3 * MIN_WINDOW;
        if !was_held || !has_drained || self.window > 3 * MIN_WINDOW {
            self.fed_at = sample.at;
        }
        if sample.round != start.round {
            self.level = 0;
            self.fed_at = sample.at;
        } else if sample.at > self.fed_at + patience {
            self.level += 1;
            self.fed_at = sample.at;
        }
        self.rate < 2.0 * SLOW_RATE
            && sample.at < self.held.at + IDLE_AFTER
            && !sample.waits_for_receiver(&start)
    }

    fn admit(&mut self, sample: Sample) -> bool {
        let fits_window = sample.state.backlog < self.window || self.level >= TOLERANCES.len();
        let is_admitted = fits_window && sample.state.unsent < 2 * usize::from(self.slice_size());
        if !is_admitted {
            self.held = sample;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    /// A connection that always has data. Its kernel sends up to 300 kB at once into the link's queue.
    struct Connection {
        limit: BacklogLimit,
        sample: Sample,
        /// The size of each write, and the time of its acknowledgement.
        in_flight: VecDeque<(usize, Instant)>,
        link_busy_until: Instant,
        peak_backlog: usize,
    }

    impl Connection {
        fn new() -> Self {
            let state = SocketState {
                acked: 0,
                backlog: 0,
                unsent: 0,
                min_rtt: Duration::from_millis(1),
                waited_for_receiver: Duration::ZERO,
            };
            let sample = Sample { state, at: Instant::now(), round: 0 };
            let limit = BacklogLimit::default();
            Self {
                limit,
                sample,
                in_flight: VecDeque::new(),
                link_busy_until: sample.at,
                peak_backlog: 0,
            }
        }

        /// Runs on a link with `rate` bytes per second, to which others add `delay`. Returns the
        /// fraction of the rate that the connection has used.
        fn run(&mut self, seconds: u32, rate: f64, delay: Duration) -> f64 {
            let start = self.sample;
            while self.sample.at < start.at + Duration::from_secs(seconds.into()) {
                self.sample.at += POLL_INTERVAL;
                while let Some(&(bytes, at)) = self.in_flight.front()
                    && at <= self.sample.at
                {
                    self.in_flight.pop_front();
                    self.sample.state.acked += bytes as u64;
                    self.sample.state.backlog -= bytes;
                }
                if self.limit.needs_trial(usize::MAX) {
                    self.limit.begin_trial(Some(self.sample));
                }
                while self.sample.state.backlog < 300_000
                    && (self.limit.slice_size().is_none()
                        || self.limit.admit(self.sample, usize::MAX))
                {
                    let bytes = self.limit.slice_size().map_or(60_000, |size| size.get().into());
                    let transmission = Duration::from_secs_f64(bytes as f64 / rate);
                    self.link_busy_until = self.link_busy_until.max(self.sample.at) + transmission;
                    self.in_flight.push_back((bytes, self.link_busy_until + delay));
                    self.sample.state.backlog += bytes;
                }
                self.peak_backlog = self.peak_backlog.max(self.sample.state.backlog);
                if let BacklogLimit::Unpaced { last, .. } = self.limit
                    && last.is_none_or(|last| self.sample.at > last.at + SLOW_AFTER)
                {
                    self.limit.update(self.sample);
                }
            }
            self.sample.rate_since(&start) / rate
        }

        fn queueing_delay(&self) -> Duration {
            self.link_busy_until.saturating_duration_since(self.sample.at)
        }
    }

    #[test]
    fn slow_link_is_full_but_has_a_short_queue() {
        for rate in [250e3, 1e6, 3e6] {
            let mut connection = Connection::new();
            connection.run(3, rate, Duration::ZERO);
            assert!(connection.run(10, rate, Duration::ZERO) > 0.95);
            assert!(connection.queueing_delay() < Duration::from_millis(90), "{rate}");
        }
    }

    #[test]
    fn first_burst_on_a_slow_link_has_a_short_backlog_even_after_an_idle_period() {
        let mut connection = Connection::new();
        for _ in 0..2 {
            connection.run(3, 60e3, Duration::ZERO);
            assert!(connection.peak_backlog < 20_000, "{}", connection.peak_backlog);
            connection.sample.at += 2 * IDLE_AFTER;
        }
    }

    #[test]
    fn pacing_ends_when_the_window_of_a_burst_drains_at_once() {
        let mut sample = Connection::new().sample;
        sample.state.backlog = TRIAL_BYTES;
        let mut limit = BacklogLimit::Paced(Box::new(Pacer::new(sample)));
        // The first window ends the pacing, and the second passes the trial.
        for _ in 0..2 {
            sample.state.backlog = TRIAL_BYTES;
            assert!(!limit.admit(sample, 100_000));
            sample.at += POLL_INTERVAL;
            sample.state.acked += TRIAL_BYTES as u64;
            sample.state.backlog = 0;
            assert!(limit.admit(sample, 100_000));
        }
        assert!(limit.slice_size().is_none() && !limit.needs_trial(100_000));
    }

    #[test]
    fn pause_of_the_driver_does_not_fail_a_trial() {
        let mut sample = Connection::new().sample;
        let mut limit = BacklogLimit::default();
        limit.begin_trial(Some(sample));
        sample.at += Duration::from_secs(1);
        assert!(limit.admit(sample, 100_000));
        assert!(matches!(limit, BacklogLimit::Trial { .. }));
    }

    #[test]
    fn fast_link_passes_its_trial_in_one_round_trip() {
        for round_trip in [Duration::ZERO, Duration::from_millis(100)] {
            let mut sample = Connection::new().sample;
            sample.state.min_rtt = round_trip;
            let mut limit = BacklogLimit::default();
            assert!(!limit.needs_trial(1_000) && limit.needs_trial(100_000));
            limit.begin_trial(Some(sample));
            sample.state.backlog = TRIAL_BYTES;
            assert!(!limit.admit(sample, 100_000));
            sample.at += round_trip + POLL_INTERVAL;
            sample.state.acked = 10 * 1_448;
            assert!(limit.admit(sample, 100_000));
            assert!(limit.slice_size().is_none() && !limit.needs_trial(100_000));
        }
    }

    #[test]
    fn pacing_ends_when_the_link_is_fast() {
        let mut connection = Connection::new();
        connection.run(3, 250e3, Duration::ZERO);
        assert!(connection.limit.slice_size().is_some());
        assert!(connection.run(1, 20e6, Duration::ZERO) > 0.8);
        assert!(connection.limit.slice_size().is_none());
    }

    #[test]
    fn connection_does_not_starve_in_the_queue_of_other_traffic() {
        for delay in [100, 400, 1_200].map(Duration::from_millis) {
            let mut connection = Connection::new();
            connection.run(40, 200e3, delay);
            assert!(connection.run(10, 200e3, delay) > 0.9, "{delay:?}");
            connection.sample.round += 1;
            connection.run(5, 200e3, Duration::ZERO);
            assert!(connection.queueing_delay() < Duration::from_millis(90), "{delay:?}");
        }
    }

    #[test]
    fn paused_receiver_is_not_a_slow_link() {
        let mut earlier = Connection::new().sample;
        earlier.state.backlog = 100_000;
        earlier.state.unsent = 100_000;
        let mut later = Sample { at: earlier.at + SLOW_AFTER, ..earlier };
        assert!(shows_slow_link(&earlier, &later));
        later.state.waited_for_receiver = SLOW_AFTER;
        assert!(!shows_slow_link(&earlier, &later));
    }
}
