//! Decides when shards that wait for their handlers hold requests back (docs/internals/sharing-work.md).
//!
//! A handler may be waiting for one of the held requests, and the host cannot always know that. A *pause*
//! therefore ends if the handlers take too long. The shards then *resume*, and pause again later.

use std::time::Duration;

use super::placement::mix;

/// How often the activity is examined while shards wait for their handlers.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The least time for which the first pause holds requests. It doubles with each further pause.
const MIN_HOLD: Duration = Duration::from_millis(250);
const MAX_DOUBLINGS: u32 = 12;
/// The number of pauses that any held request can end. Later ones outlast the handlers first, because a request
/// whose timeout is shorter than a handler would otherwise prevent the handover.
const LENIENT_PAUSES: u32 = 2;

/// A summary of running handlers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Activity {
    /// The least [depth](super::nesting) of any.
    pub(super) least_depth: u32,
    /// The time for which the oldest has run.
    pub(super) age: Duration,
    /// The time until the earliest deadline.
    pub(super) remaining: Duration,
}

impl Activity {
    /// That of a shard in which no handler runs, but any could start. It is the same after a transmission.
    pub(super) const IMMINENT: Self = Self {
        least_depth: 0,
        age: Duration::ZERO,
        remaining: Duration::from_millis(u32::MAX as u64),
    };

    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            least_depth: self.least_depth.min(other.least_depth),
            age: self.age.max(other.age),
            remaining: self.remaining.min(other.remaining),
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// No request has been held yet, so no handler can be waiting for one.
    Paused,
    /// No held request ends it before `at_least_until`.
    Holding { since: Duration, at_least_until: Duration, until: Duration },
    /// It lasts at least `until` then, and until the handlers from before `since` have ended.
    Resumed { since: Duration, until: Duration },
}

/// The pauses of one handover. All times are the channel's uptime.
#[derive(Debug)]
pub(super) struct Pauses {
    state: State,
    /// The number of pauses that have ended.
    count: u32,
    seed: u64,
}

impl Pauses {
    /// Starts the first pause. Shards whose handlers wait for each other need different `seed`s, so that one
    /// pauses while the other has resumed.
    pub(super) fn new(seed: u64) -> Self {
        Self { state: State::Paused, count: 0, seed }
    }

    /// Returns whether the shards are to pause. `held_until` is the earliest time until which a request that
    /// was held since the last update can wait.
    pub(super) fn update(
        &mut self,
        activity: Activity,
        held_until: Option<Duration>,
        now: Duration,
    ) -> bool {
        self.state = match (self.state, held_until) {
            (State::Paused, None) => State::Paused,
            (State::Paused, Some(limit)) => {
                // Under a steady load, the age of the oldest handler shows how long the others will take.
                let handlers_end = now.saturating_add(activity.age.saturating_mul(2));
                let hold = MIN_HOLD * (1 << self.count.min(MAX_DOUBLINGS));
                let until = limit.min(handlers_end.saturating_add(hold));
                let at_least_until = if self.count < LENIENT_PAUSES { now } else { handlers_end };
                State::Holding { since: now, at_least_until, until }
            }
            (State::Holding { since, at_least_until, until }, _) => {
                let until = held_until.map_or(until, |limit| limit.min(until));
                let held = now - since;
                // A handler keeps half of the time that it had when the first request was held.
                if now < until.max(at_least_until) && held < activity.remaining {
                    State::Holding { since, at_least_until, until }
                } else {
                    self.count += 1;
                    let factor = 1 + mix(mix(self.seed) ^ u64::from(self.count)) % 3;
                    State::Resumed { since: now, until: now + held * factor as u32 }
                }
            }
            (State::Resumed { since, until }, _) if now >= until && activity.age < now - since => {
                State::Paused
            }
            (State::Resumed { .. }, _) if activity == Activity::IMMINENT => State::Paused,
            (resumed @ State::Resumed { .. }, _) => resumed,
        };
        !matches!(self.state, State::Resumed { .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pause_holds_requests_twice_as_long_as_the_previous_one() {
        const STEP: Duration = Duration::from_millis(10);
        let mut pauses = Pauses::new(1);
        let mut now = Duration::ZERO;
        for expected in [250, 500, 1_000, 2_000].map(Duration::from_millis) {
            let start = now;
            while pauses.update(Activity::IMMINENT, Some(Duration::MAX), now) {
                now += STEP;
            }
            assert_eq!(now - start, expected);
            assert!(pauses.update(Activity::IMMINENT, None, now), "the next pause begins");
        }
    }
}
