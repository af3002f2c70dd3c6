//! Admission control: the queue of requests that wait for a free slot (docs/internals/services.md).
//!
//! Requests start in arrival order. One that would wait too long for its deadline is *shed*: it is
//! refused at once, so that its caller can try elsewhere. The wait is predicted from the queue's length and
//! the mean service time, as in Bouncer (Xu and Colmenares, SIGMOD 2024). How long is too long depends
//! on whether the queue is a burst or a standing queue, as in CoDel (RFC 8289) and its use for requests
//! (Maurer, "Fail at Scale", ACM Queue 2015).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rgroups_core::Time;
pub(super) use rgroups_core::types::deadline::Deadline;
use rgroups_core::types::patience::Patience;

/// The number of service times from which their mean may shed a part of a burst.
const MIN_SAMPLES: u32 = 16;
/// The number of service times that the moving average spans.
const AVERAGED_SAMPLES: u32 = 64;
/// How often the waiting requests are judged again by the current mean.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);
/// The most requests that one step of a review keeps. Each request that ends advances the review, so it
/// moves through the queue this many times faster than the requests do.
const REVIEW_STEP: usize = 32;

#[cfg(test)]
thread_local! {
    /// How often a request or a queue has been examined, as a measure of cost.
    pub(super) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Identifies a waiting request. Tickets increase in arrival order.
pub(super) type Ticket = u64;

/// How a request leaves a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It has a slot until [`Queue::finish`].
    Start,
    Shed,
}

/// The requests that have left a queue, in order.
pub(super) type Verdicts = VecDeque<(Ticket, Verdict)>;

#[derive(Debug)]
pub(super) struct Queue {
    slots: usize,
    running: usize,
    last_start: Time,
    /// A request without a deadline is never shed.
    waiting: BTreeMap<Ticket, Option<Deadline>>,
    congestion: Option<Congestion>,
    review: Option<Review>,
}

/// The position of a pass over the waiting requests.
#[derive(Debug, Default)]
struct Review {
    /// The lowest ticket that has not been judged.
    next: Ticket,
    /// The number of waiting requests with lower tickets.
    ahead: usize,
}

impl Review {
    fn note_removal(&mut self, ticket: Ticket) {
        if ticket < self.next {
            self.ahead -= 1;
        }
    }
}

/// A period in which requests wait or are shed. Only its own service times count, because earlier ones
/// may describe other work.
#[derive(Debug)]
struct Congestion {
    since: Time,
    /// The latest deadline of a shed request. Until then, an empty queue may be due to shedding, and
    /// does not end the period.
    lasts_until: Time,
    next_review: Time,
    samples: u32,
    mean: Duration,
    patience: Patience<MIN_SAMPLES>,
}

impl Congestion {
    fn new(now: Time) -> Self {
        Self {
            since: now,
            lasts_until: now,
            next_review: now,
            samples: 0,
            mean: Duration::ZERO,
            patience: Patience::default(),
        }
    }

    fn record(&mut self, service_time: Duration) {
        self.samples = AVERAGED_SAMPLES.min(self.samples + 1);
        self.mean = (self.mean * (self.samples - 1) + service_time) / self.samples;
    }

    /// Returns whether a request that will start after `wait` should be kept, and records it if not.
    fn admits(&mut self, deadline: Deadline, wait: Duration, now: Time) -> bool {
        #[cfg(test)]
        STEPS.set(STEPS.get() + 1);
        let deadline = self.patience.shorten(deadline);
        let remaining = deadline.at.since(now);
        // A burst that meets its deadlines has drained within their timeout.
        let is_standing = now.since(self.since) >= deadline.timeout;
        let is_admitted = if is_standing {
            // The other half is left for slow handlers, nested calls and the way back.
            remaining > self.mean && wait <= (remaining - self.mean) / 2
        } else if self.samples >= MIN_SAMPLES {
            // The mean is uncertain, so only hopeless requests are shed.
            remaining > self.mean && wait / 2 <= remaining
        } else {
            !remaining.is_zero()
        };
        if !is_admitted {
            self.lasts_until = self.lasts_until.max(deadline.at);
        }
        is_admitted
    }

    /// Predicts the wait of a request that follows `ahead` others, if the last start was `elapsed` ago.
    fn wait(&self, ahead: usize, slots: usize, elapsed: Duration) -> Duration {
        let interval = self.mean / u32::try_from(slots).unwrap_or(u32::MAX);
        let ahead = u32::try_from(ahead).unwrap_or(u32::MAX);
        interval.saturating_sub(elapsed).saturating_add(interval.saturating_mul(ahead))
    }
}

impl Queue {
    pub(super) fn new(slots: usize) -> Self {
        Self {
            slots,
            running: 0,
            last_start: Time::ZERO,
            waiting: BTreeMap::new(),
            congestion: None,
            review: None,
        }
    }

    /// Returns whether the queue is equivalent to a new one.
    pub(super) fn is_idle(&self, now: Time) -> bool {
        #[cfg(test)]
        STEPS.set(STEPS.get() + 1);
        self.running == 0 && self.congestion.as_ref().is_none_or(|c| c.lasts_until <= now)
    }

    /// Takes a free slot, if there is one. No request waits then.
    pub(super) fn try_start(&mut self, now: Time) -> bool {
        if self.waiting.is_empty() {
            self.congestion.take_if(|congestion| congestion.lasts_until <= now);
        }
        if self.running == self.slots {
            return false;
        }
        self.running += 1;
        self.last_start = now;
        true
    }

    /// Starts, queues or sheds a new request.
    pub(super) fn arrive(
        &mut self,
        ticket: Ticket,
        deadline: Option<Deadline>,
        now: Time,
        verdicts: &mut Verdicts,
    ) {
        if self.try_start(now) {
            return verdicts.push_back((ticket, Verdict::Start));
        }
        self.review(now, verdicts);
        let congestion = self.congestion.get_or_insert_with(|| Congestion::new(now));
        let wait = congestion.wait(self.waiting.len(), self.slots, now.since(self.last_start));
        if deadline.is_none_or(|deadline| congestion.admits(deadline, wait, now)) {
            self.waiting.insert(ticket, deadline);
            // A request that has waited for its caller's slot can be older than others.
            if let Some(review) = &mut self.review
                && ticket < review.next
            {
                review.ahead += 1;
            }
        } else {
            verdicts.push_back((ticket, Verdict::Shed));
        }
    }

    /// Frees a slot. `started` is when it was taken, or `None` if its request did not run.
    pub(super) fn finish(&mut self, started: Option<Time>, now: Time, verdicts: &mut Verdicts) {
        self.running -= 1;
        let Some(congestion) = &mut self.congestion else { return };
        if let Some(started) = started {
            congestion.record(now.since(started));
        }
        while let Some((ticket, deadline)) = self.waiting.pop_first() {
            if let Some(review) = &mut self.review {
                review.note_removal(ticket);
            }
            if deadline.is_none_or(|deadline| congestion.admits(deadline, Duration::ZERO, now)) {
                self.running += 1;
                self.last_start = now;
                verdicts.push_back((ticket, Verdict::Start));
                break;
            }
            verdicts.push_back((ticket, Verdict::Shed));
        }
        self.review(now, verdicts);
    }

    /// Records that the caller of a waiting request has cancelled it.
    pub(super) fn note_cancellation(&mut self, ticket: Ticket, now: Time) {
        if let Some(congestion) = &mut self.congestion
            && let Some((&first, Some(deadline))) = self.waiting.first_key_value()
            && first == ticket
        {
            congestion.patience.record(*deadline, self.last_start, now);
        }
    }

    /// Removes a waiting request.
    pub(super) fn remove(&mut self, ticket: Ticket) {
        if self.waiting.remove(&ticket).is_some()
            && let Some(review) = &mut self.review
        {
            review.note_removal(ticket);
        }
    }

    /// Continues to shed the waiting requests that the current mean would not admit. Apart from those,
    /// it examines at most [`REVIEW_STEP`] requests.
    fn review(&mut self, now: Time, verdicts: &mut Verdicts) {
        let Some(congestion) = &mut self.congestion else { return };
        if self.review.is_none() && congestion.next_review <= now {
            congestion.next_review = now + REVIEW_INTERVAL;
            self.review = Some(Review::default());
        }
        let Some(review) = &mut self.review else { return };
        let elapsed = now.since(self.last_start);
        let end = review.ahead + REVIEW_STEP;
        while review.ahead < end {
            let Some((&ticket, &deadline)) = self.waiting.range(review.next..).next() else {
                self.review = None;
                return;
            };
            review.next = ticket + 1;
            let wait = congestion.wait(review.ahead, self.slots, elapsed);
            if deadline.is_none_or(|deadline| congestion.admits(deadline, wait, now)) {
                review.ahead += 1;
            } else {
                self.waiting.remove(&ticket);
                verdicts.push_back((ticket, Verdict::Shed));
            }
        }
    }
}
