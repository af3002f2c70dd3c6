//! The missing sequence numbers of a [window], as ascending ranges with their detection times.
//!
//! An out-of-order message opens at most one range, so the list is never longer than the number of
//! messages received.
//!
//! A range is first requested early, after a short delay. The request is repeated with exponential
//! backoff, starting at twice the average response time. Each periodic [round](super::retransmit)
//! also requests the ranges that have been missing for a full interval.
//!
//! A gap that closes without a request indicates reordering rather than loss, so the early delay
//! grows to three times the longest such gap seen recently, up to a [ceiling](MAX_REORDERING). JGroups
//! has no early request and waits one or two full rounds (JGRP-1539).
//!
//! [window]: crate::protocols::reliable::window

use crate::wire::SeqnoList;
use crate::{Duration, Time};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// An inclusive range of missing sequence numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) from: i64,
    pub(crate) to: i64,
    /// When the gap was detected.
    since: Time,
    requested: Option<Requested>,
}

/// The time of the last request for a range, and the number of requests so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Requested {
    last: Time,
    times: u32,
}

/// Size limits for retransmission requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestLimits {
    /// Maximum span of one list, in sequence numbers.
    pub(crate) bits: u32,
    /// Maximum number of lists built at once.
    pub(crate) lists: usize,
}

/// The missing sequence numbers of one window.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gaps {
    list: VecDeque<Gap>,
    /// The estimated reordering delay, which is a lower bound for the early delay.
    reordering: Duration,
    /// Number of consecutive gaps that closed only after a retransmission request, which suggests
    /// loss rather than reordering. It is reset in each periodic round, because a message that was
    /// requested too early may only have been delayed.
    losses: u32,
    /// Whether a synchronous send is waiting behind a gap.
    urgent: bool,
    /// The moving average of the response time, or `None` before the first response.
    response_time: Option<Duration>,
    /// When a requested message last arrived that was the lowest missing one. The backoff before a
    /// repeated request counts from this time, because the rest of that response may be in flight.
    progressed_at: Time,
}

/// After this many consecutive losses, the early delay is divided by [`LOSSY_DIVISOR`].
const LOSSY: u32 = 4;
const LOSSY_DIVISOR: u32 = 5;

/// After this many requests, a range is requested only in the periodic rounds.
const MAX_EARLY_REQUESTS: u32 = 6;

/// The early delay while a synchronous send is waiting. Reordering on a local network is shorter
/// than this.
const URGENT_DELAY: Duration = Duration::from_millis(1);

/// The highest estimate of the reordering delay, unless the response time is longer (compare RFC 8985,
/// section 6.2). A multicast retransmission that another member has requested is mistaken for
/// reordering. Without a ceiling, two members would each learn to wait three times as long as the other.
const MAX_REORDERING: Duration = Duration::from_millis(30);

impl Gaps {
    /// Records that `from..=to` is missing. The range must be above all existing gaps.
    pub(super) fn open(&mut self, from: i64, to: i64, now: Time) {
        debug_assert!(self.list.back().is_none_or(|g| from.wrapping_sub(g.to) > 0));
        self.list.push_back(Gap { from, to, since: now, requested: None });
    }

    /// Records the arrival of `seqno`. Returns whether it was missing and had been requested.
    pub(super) fn fill(&mut self, seqno: i64, now: Time) -> bool {
        let at = self.list.partition_point(|g| g.to.wrapping_sub(seqno) < 0);
        let Some(gap) = self.list.get_mut(at) else { return false };
        if seqno.wrapping_sub(gap.from) < 0 {
            return false;
        }
        let Gap { from, to, since, requested } = *gap;
        match (from == seqno, to == seqno) {
            (true, true) => {
                self.list.remove(at);
            }
            (true, false) => gap.from = seqno.wrapping_add(1),
            (false, true) => gap.to = seqno.wrapping_sub(1),
            (false, false) => {
                gap.to = seqno.wrapping_sub(1);
                let rest = Gap { from: seqno.wrapping_add(1), to, since, requested };
                self.list.insert(at + 1, rest);
            }
        }
        self.losses = requested.map_or(0, |_| self.losses.saturating_add(u32::from(from == to)));
        match requested {
            None => {
                let ceiling = self.response_time.unwrap_or_default().max(MAX_REORDERING);
                self.reordering = self.reordering.max(now.since(since) * 3).min(ceiling);
            }
            Some(requested) => {
                // The sample is measured from the last request, although the message may be the
                // response to an earlier one. In that case the backoff was too short, and including
                // the sample still lengthens the backoff.
                let took = now.since(requested.last);
                self.response_time = Some(self.response_time.map_or(took, |t| (t * 7 + took) / 8));
                // Lower the reordering estimate, because this gap was a real loss.
                self.reordering = self.reordering * 7 / 8;
                if at == 0 && from == seqno {
                    self.progressed_at = now;
                }
            }
        }
        self.urgent &= !self.list.is_empty();
        requested.is_some()
    }

    /// Shortens the early delay of the current gaps, because a synchronous send is waiting behind
    /// them.
    pub(super) fn expedite(&mut self) {
        self.urgent = !self.list.is_empty();
    }

    /// Returns the highest missing sequence number.
    pub(super) fn highest(&self) -> Option<i64> {
        self.list.back().map(|g| g.to)
    }

    /// Returns whether no message is missing.
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the number of missing messages.
    pub(crate) fn count(&self) -> u64 {
        self.list.iter().map(|g| g.to.wrapping_sub(g.from) as u64 + 1).sum()
    }

    /// Returns how long a gap must last before its first early request.
    fn initial_delay(&self, delay: Duration) -> Duration {
        let delay = if self.urgent { delay.min(URGENT_DELAY) } else { delay };
        delay.max(self.reordering)
    }

    /// Returns a function that computes the time of a gap's next early request.
    fn schedule(&self, delay: Duration) -> impl Fn(&Gap) -> Option<Time> + use<> {
        let delay = if self.losses >= LOSSY { delay / LOSSY_DIVISOR } else { delay };
        let (initial_delay, progressed_at) = (self.initial_delay(delay), self.progressed_at);
        let backoff = self.response_time.map(|t| (t * 2).max(delay).max(self.reordering));
        move |gap| match gap.requested {
            None => Some(gap.since + initial_delay),
            Some(Requested { times: MAX_EARLY_REQUESTS.., .. }) => None,
            Some(Requested { last, times }) => {
                Some(last.max(progressed_at) + backoff? * (1 << (times - 1)))
            }
        }
    }

    /// Returns when the next early request is due.
    #[inline(never)]
    pub(crate) fn next_early(&self, delay: Duration) -> Option<Time> {
        self.list.iter().filter_map(self.schedule(delay)).min()
    }

    /// Returns the lists for the early requests that are due, and marks those gaps as requested.
    pub(crate) fn early(
        &mut self,
        now: Time,
        delay: Duration,
        limits: RequestLimits,
    ) -> Vec<SeqnoList> {
        let due = self.schedule(delay);
        let lists = self.collect(now, limits, |g| due(g).is_some_and(|at| at <= now));
        self.urgent &= self.list.iter().any(|g| g.requested.is_none());
        lists
    }

    /// Returns the lists for the gaps that are at least `interval` old, and marks those gaps as
    /// requested.
    pub(crate) fn round(
        &mut self,
        now: Time,
        interval: Duration,
        limits: RequestLimits,
    ) -> Vec<SeqnoList> {
        self.reordering = self.reordering * 7 / 8;
        self.losses = 0;
        // The response to a recent request may still be on its way.
        let round_trip = self.response_time.unwrap_or_default().min(interval / 2);
        let is_awaited = |g: &Gap| g.requested.is_some_and(|r| now < r.last + round_trip);
        self.collect(now, limits, |g| g.since + interval <= now && !is_awaited(g))
    }

    /// Marks the gaps that are `due` as requested, and packs them into lists.
    fn collect(
        &mut self,
        now: Time,
        limits: RequestLimits,
        due: impl Fn(&Gap) -> bool,
    ) -> Vec<SeqnoList> {
        let gaps = self.list.iter_mut().filter(|g| due(g)).map(|g| {
            let times = g.requested.map_or(1, |a| a.times.saturating_add(1));
            g.requested = Some(Requested { last: now, times });
            (g.from, g.to)
        });
        lists_of(gaps, limits)
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        for gap in &self.list {
            check.require(gap.to.wrapping_sub(gap.from) >= 0, "no gap is empty");
        }
        for (gap, next) in self.list.iter().zip(self.list.iter().skip(1)) {
            check.require(next.from.wrapping_sub(gap.to) > 0, "gaps are sorted and disjoint");
        }
    }
}

/// Packs ascending ranges into sequence number lists. Stops consuming ranges when `limits` is
/// reached.
pub(super) fn lists_of(
    ranges: impl Iterator<Item = (i64, i64)>,
    limits: RequestLimits,
) -> Vec<SeqnoList> {
    let mut lists: Vec<SeqnoList> = Vec::new();
    let mut open: Vec<(i64, i64)> = Vec::new();
    let bits = i64::from(limits.bits.max(1));
    for (mut from, upto) in ranges {
        loop {
            let start = open.first().map_or(from, |r| r.0);
            let remaining = bits - from.wrapping_sub(start);
            if remaining <= 0 {
                lists.push(list_of(&open));
                open.clear();
                if lists.len() >= limits.lists {
                    return lists;
                }
                continue;
            }
            let span = upto.wrapping_sub(from);
            let to = from.wrapping_add(span.min(remaining - 1));
            open.push((from, to));
            if to == upto {
                break;
            }
            from = to.wrapping_add(1);
        }
    }
    if !open.is_empty() {
        lists.push(list_of(&open));
    }
    lists
}

fn list_of(ranges: &[(i64, i64)]) -> SeqnoList {
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else {
        return SeqnoList::default();
    };
    let mut list = SeqnoList::new(first.0, last.1.wrapping_sub(first.0) as u32 + 1);
    for (from, to) in ranges {
        for offset in 0..=to.wrapping_sub(*from) {
            list.insert(from.wrapping_add(offset));
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: RequestLimits = RequestLimits { bits: 100, lists: 8 };
    const MS: Duration = Duration::from_millis(1);

    fn seqnos(lists: &[SeqnoList]) -> Vec<i64> {
        lists.iter().flat_map(SeqnoList::iter).collect()
    }

    #[test]
    fn gap_is_requested_early_and_then_once_per_round() {
        let mut g = Gaps::default();
        g.open(2, 3, Time::ZERO);
        let at = |ms: u32| Time::ZERO + MS * ms;
        assert_eq!(g.next_early(MS * 5), Some(at(5)));
        assert!(g.early(at(4), MS * 5, LIMITS).is_empty());
        assert_eq!(seqnos(&g.early(at(5), MS * 5, LIMITS)), [2, 3]);
        assert!(g.early(at(9), MS * 5, LIMITS).is_empty());
        assert!(g.round(at(99), MS * 100, LIMITS).is_empty(), "not missing for a whole round");
        assert_eq!(seqnos(&g.round(at(100), MS * 100, LIMITS)), [2, 3]);
    }

    #[test]
    fn repeated_requests_back_off_exponentially() {
        let mut g = Gaps::default();
        let at = |ms: u32| Time::ZERO + MS * ms;
        g.open(2, 3, at(0));
        g.early(at(5), MS * 5, LIMITS);
        assert_eq!(g.next_early(MS * 5), None, "no response time measured yet");
        g.fill(2, at(15));
        for due in [35, 75, 155, 315, 635] {
            assert_eq!(g.next_early(MS * 5), Some(at(due)));
            assert_eq!(seqnos(&g.early(at(due), MS * 5, LIMITS)), [3]);
        }
        assert_eq!(g.next_early(MS * 5), None);
    }

    #[test]
    fn reordering_delay_decays_under_loss() {
        let mut g = Gaps::default();
        g.open(1, 21, Time::ZERO);
        g.fill(1, Time::ZERO + MS * 4);
        g.early(Time::ZERO + MS * 12, MS * 5, LIMITS);
        assert!((2..=21).all(|n| g.fill(n, Time::ZERO + MS * 13)));
        assert_eq!(g.initial_delay(MS * 5), MS * 5);
    }

    #[test]
    fn reordering_delays_early_requests() {
        let mut g = Gaps::default();
        g.open(2, 2, Time::ZERO);
        assert!(!g.fill(2, Time::ZERO + MS * 4));
        g.open(5, 5, Time::ZERO + MS * 10);
        assert_eq!(g.next_early(MS * 5), Some(Time::ZERO + MS * 22));
    }

    #[test]
    fn urgent_gap_is_requested_after_the_urgent_delay() {
        let mut g = Gaps::default();
        g.open(2, 2, Time::ZERO);
        g.expedite();
        assert_eq!(g.next_early(MS * 5), Some(Time::ZERO + MS));
        assert!(g.early(Time(999_999), MS * 5, LIMITS).is_empty());
        assert_eq!(seqnos(&g.early(Time::ZERO + MS, MS * 5, LIMITS)), [2]);
        g.open(4, 4, Time::ZERO + MS);
        assert_eq!(g.next_early(MS * 5), Some(Time::ZERO + MS * 6), "this gap is not urgent");
    }

    #[test]
    fn filling_the_middle_of_a_gap_leaves_its_ends() {
        let mut g = Gaps::default();
        g.open(1, 5, Time::ZERO);
        g.fill(3, Time::ZERO);
        g.fill(1, Time::ZERO);
        g.fill(5, Time::ZERO);
        assert_eq!(seqnos(&g.round(Time(1), Duration::ZERO, LIMITS)), [2, 4]);
        assert_eq!(g.count(), 2);
    }

    #[test]
    fn a_long_gap_is_split_into_lists_of_bounded_size() {
        let mut g = Gaps::default();
        g.open(1, 250, Time::ZERO);
        let lists = g.round(Time(1), Duration::ZERO, LIMITS);
        assert_eq!(lists.iter().map(|l| l.size).collect::<Vec<_>>(), [100, 100, 50]);
        assert_eq!(seqnos(&lists), (1..=250).collect::<Vec<_>>());
        let two = RequestLimits { bits: 100, lists: 2 };
        assert_eq!(g.round(Time(1), Duration::ZERO, two).len(), 2);
    }

    #[test]
    fn losses_shorten_the_delay_until_reordering_is_seen() {
        let (mut gaps, delay) = (Gaps::default(), Duration::from_millis(5));
        let at = |us| Time::ZERO + Duration::from_micros(us);
        let lost = [1, 3, 5, 7];
        lost.iter().for_each(|n| gaps.open(*n, *n, at(0)));
        assert_eq!(gaps.next_early(delay), Some(at(5_000)));
        gaps.early(at(5_000), delay, RequestLimits { bits: 8, lists: 1 });
        assert!(lost.iter().all(|n| gaps.fill(*n, at(5_200))));
        gaps.open(9, 10, at(10_000));
        assert_eq!(gaps.next_early(delay), Some(at(11_000)));
        gaps.fill(9, at(10_500));
        assert_eq!(gaps.next_early(delay), Some(at(15_000)));
    }

    #[test]
    fn retransmissions_for_other_members_do_not_escalate_the_delay() {
        let (mut gaps, mut now) = (Gaps::default(), Time::ZERO);
        for seqno in 1..=10 {
            gaps.open(seqno, seqno, now);
            // The response to another member arrives just before this one would ask.
            now += gaps.next_early(MS * 5).expect("a gap is open").since(now) - MS;
            gaps.fill(seqno, now);
        }
        gaps.open(11, 11, now);
        assert_eq!(gaps.next_early(MS * 5), Some(now + MAX_REORDERING));
    }
}
