//! Path MTU discovery for one peer, modelled on RFC 8899 (DPLPMTUD).
//!
//! Datagrams start at [`BASE_SIZE`], and grow once the peer has answered a probe that is padded to
//! the size of the local interface. Each padded probe is followed by a small one. A size fails only
//! if the small probes are answered and the padded ones are not, so an unresponsive peer changes
//! nothing. After a failure, a binary search finds the largest size that passes.

use crate::Time;
use core::time::Duration;

/// The UDP payload size in bytes that every path is assumed to carry (`BASE_PLPMTU`).
pub(super) const BASE_SIZE: usize = 1_200;
/// The number of lost probes after which a size has failed. It exceeds the RFC's three, because a
/// full queue also drops large packets more often than small ones.
const MAX_PROBES: u8 = 6;
/// The search ends when its bounds differ by no more than this many bytes.
const RESOLUTION: usize = 16;
/// The minimum interval between checks of a confirmed size.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time after which a reduced size is searched upwards again (`PMTU_RAISE_TIMER`).
const RAISE_INTERVAL: Duration = Duration::from_secs(600);

/// The datagram size for one peer.
#[derive(Debug)]
pub(super) struct MtuDiscovery {
    /// The size that needs no confirmation, in bytes.
    base_size: usize,
    /// The largest datagram that the local interface sends unfragmented, in bytes.
    link_size: usize,
    confirmed: usize,
    /// The smallest size that has failed, and when it did.
    failed: Option<(usize, Time)>,
    /// A size that has failed on a path that had no failure, until it is reported.
    unreported_failure: Option<usize>,
    state: State,
    /// The sequence number of the last padded probe. The small probe has the next one.
    seq: u32,
}

#[derive(Debug)]
enum State {
    /// No probe is outstanding. Holds the time at which the last search ended.
    Idle(Option<Time>),
    Probing(Attempt),
}

/// The probes of one size.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    size: usize,
    /// The sequence number of the first probe of this size.
    first_seq: u32,
    deadline: Time,
    /// Whether a small probe was answered since the last timeout.
    peer_responded: bool,
    /// The timeouts in which only the small probe was answered.
    losses: u8,
    /// The timeouts in which no probe was answered.
    silences: u8,
}

/// A probe to send: `size` bytes with the number `seq`, then a small one with `seq + 1`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SizeProbe {
    pub(super) size: usize,
    pub(super) seq: u32,
}

impl MtuDiscovery {
    pub(super) fn new(base_size: usize, link_size: usize) -> Self {
        let (confirmed, state) = (base_size.min(link_size), State::Idle(None));
        Self {
            base_size,
            link_size,
            confirmed,
            failed: None,
            unreported_failure: None,
            state,
            seq: 0,
        }
    }

    /// Returns the largest datagram size known to reach the peer, in bytes.
    pub(super) fn size(&self) -> usize {
        self.confirmed
    }

    /// Returns whether the path drops datagrams that the local interface sends, and therefore its
    /// IP fragments too.
    pub(super) fn is_black_hole(&self) -> bool {
        self.failed.is_some()
    }

    /// Returns whether the path is known to carry the largest datagram of the local interface.
    pub(super) fn fills_link(&self) -> bool {
        self.confirmed == self.link_size
    }

    /// Returns, once, the size whose failure has revealed a black hole.
    pub(super) fn take_failure(&mut self) -> Option<usize> {
        self.unreported_failure.take()
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self.state {
            State::Idle(_) => None,
            State::Probing(attempt) => Some(attempt.deadline),
        }
    }

    /// Starts a search if one is due. `after_loss` means that a datagram above [`BASE_SIZE`] may
    /// have been lost, which calls the confirmed size into question.
    pub(super) fn poll(
        &mut self,
        after_loss: bool,
        timeout: Duration,
        now: Time,
    ) -> Option<SizeProbe> {
        let State::Idle(ended) = self.state else { return None };
        if ended.is_some_and(|at| now.since(at) < RECHECK_INTERVAL) {
            return None;
        }
        let size = if after_loss && self.confirmed > self.base_size {
            self.confirmed
        } else if self.failed.is_some_and(|(_, at)| now.since(at) >= RAISE_INTERVAL) {
            self.link_size
        } else {
            self.next_size()?
        };
        Some(self.begin(size, now + timeout))
    }

    /// Handles the response to the probe `seq`.
    pub(super) fn on_response(
        &mut self,
        seq: u32,
        timeout: Duration,
        now: Time,
    ) -> Option<SizeProbe> {
        let State::Probing(attempt) = &mut self.state else { return None };
        if !(attempt.first_seq..=self.seq + 1).contains(&seq) {
            return None;
        }
        if seq % 2 == 1 {
            attempt.peer_responded = true;
            return None;
        }
        self.confirmed = self.confirmed.max(attempt.size);
        self.failed.take_if(|(size, _)| *size <= self.confirmed);
        self.advance(timeout, now)
    }

    pub(super) fn on_timer(&mut self, timeout: Duration, now: Time) -> Option<SizeProbe> {
        let State::Probing(attempt) = &mut self.state else { return None };
        if now < attempt.deadline {
            return None;
        }
        match core::mem::take(&mut attempt.peer_responded) {
            true => attempt.losses += 1,
            false => attempt.silences += 1,
        }
        if attempt.losses >= MAX_PROBES {
            if attempt.size <= self.confirmed {
                self.confirmed = self.base_size;
            }
            if self.failed.replace((attempt.size, now)).is_none() {
                self.unreported_failure = Some(attempt.size);
            }
            return self.advance(timeout, now);
        }
        if attempt.silences >= MAX_PROBES {
            self.state = State::Idle(Some(now));
            return None;
        }
        attempt.deadline = now + timeout * (1 << attempt.silences);
        self.seq += 2;
        Some(SizeProbe { size: attempt.size, seq: self.seq })
    }

    /// Returns the next size of the search, or `None` if the search is complete.
    fn next_size(&self) -> Option<usize> {
        match self.failed {
            None => Some(self.link_size).filter(|size| *size > self.confirmed),
            Some((failed, _)) => (failed > self.confirmed + RESOLUTION)
                .then(|| usize::midpoint(self.confirmed, failed)),
        }
    }

    fn advance(&mut self, timeout: Duration, now: Time) -> Option<SizeProbe> {
        if let Some(size) = self.next_size() {
            return Some(self.begin(size, now + timeout));
        }
        self.state = State::Idle(Some(now));
        None
    }

    fn begin(&mut self, size: usize, deadline: Time) -> SizeProbe {
        // Sequence numbers restart long before they overflow their field in the probe.
        self.seq = self.seq % (1 << 20) + 2;
        self.state = State::Probing(Attempt {
            size,
            first_seq: self.seq,
            deadline,
            peer_responded: false,
            losses: 0,
            silences: 0,
        });
        SizeProbe { size, seq: self.seq }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(10);

    /// Runs a search over a path that carries datagrams of up to `limit` bytes, or none if `limit`
    /// is 0. Returns the reported failure, if any.
    fn search(mtu: &mut MtuDiscovery, limit: usize, after_loss: bool, at: u64) -> Option<usize> {
        let mut now = Time::ZERO + Duration::from_secs(at);
        let mut next = mtu.poll(after_loss, TIMEOUT, now);
        while let Some(SizeProbe { size, seq }) = next {
            if size <= limit {
                next = mtu.on_response(seq, TIMEOUT, now);
                continue;
            }
            if limit > 0 {
                mtu.on_response(seq + 1, TIMEOUT, now);
            }
            now = mtu.deadline().expect("a probe is outstanding");
            next = mtu.on_timer(TIMEOUT, now);
        }
        mtu.take_failure()
    }

    #[test]
    fn size_follows_the_path_down_and_up() {
        let mut mtu = MtuDiscovery::new(BASE_SIZE, 8_972);
        assert_eq!((search(&mut mtu, 8_972, false, 0), mtu.size()), (None, 8_972));
        assert_eq!(search(&mut mtu, 1_472, true, 10), Some(8_972));
        let reduced = mtu.size();
        assert!((1_472 - RESOLUTION..=1_472).contains(&reduced), "{reduced}");
        assert_eq!((search(&mut mtu, 8_972, false, 100), mtu.size()), (None, reduced));
        assert_eq!((search(&mut mtu, 8_972, false, 700), mtu.size()), (None, 8_972));
        assert!(!mtu.is_black_hole());
    }

    #[test]
    fn unresponsive_peer_keeps_its_size() {
        let mut mtu = MtuDiscovery::new(BASE_SIZE, 1_472);
        search(&mut mtu, 1_472, false, 0);
        assert_eq!((search(&mut mtu, 0, true, 10), mtu.size()), (None, 1_472));
    }
}
