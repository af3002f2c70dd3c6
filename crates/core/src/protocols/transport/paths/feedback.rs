//! Tracks the [probes](super) that one peer has to answer for one kind of traffic.
//!
//! The response of an rgroups member carries its count of received packets. That of a JGroups
//! member is empty.

use super::probe::Report;
use super::queue::Checkpoint;
use super::rtt::RttEstimator;
use crate::Time;
use alloc::collections::VecDeque;
use core::time::Duration;

/// The maximum number of unanswered probes that are remembered.
const MAX_OUTSTANDING: usize = 32;
/// The number of consecutive timeouts after which a probe is no longer repeated.
const MAX_TIMEOUTS: u32 = 10;
/// The upper bound of the exponential backoff between repeated probes.
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// A peer is unresponsive after this time plus three round trips without a response.
const UNRESPONSIVE_AFTER: Duration = Duration::from_millis(500);

/// The feedback of one peer on the multicasts, or on the unicasts, of this member.
#[derive(Debug)]
pub(super) struct Feedback {
    /// The last probe that was answered.
    acked: Checkpoint,
    /// The packet count in the response to `acked`.
    acked_count: Option<u32>,
    /// The unanswered probes, each with the bytes that were in flight when it was sent.
    outstanding: VecDeque<(Checkpoint, u64)>,
    wait: Option<Wait>,
    /// Whether the peer has stopped responding. Its window then no longer limits the sender, so
    /// that a crashed or paused member cannot block the view that excludes it.
    unresponsive: bool,
}

/// The wait for the next response.
#[derive(Clone, Copy, Debug)]
struct Wait {
    since: Time,
    timeouts: u32,
    retry_at: Time,
    unresponsive_at: Time,
}

/// The packets that one response acknowledges.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acked {
    /// The time of the previous acknowledged probe, after which all these packets were sent.
    pub(super) sent_after: Time,
    pub(super) rtt: Duration,
    pub(super) bytes: u64,
    pub(super) packets: u64,
    /// The packets that had not arrived, if the peer reports that. It is negative if packets were
    /// reordered or duplicated.
    pub(super) missing: Option<i64>,
    /// The bytes in flight when the probe was sent.
    pub(super) in_flight: u64,
}

impl Feedback {
    /// Starts with everything up to `start` counted as acknowledged.
    pub(super) fn new(start: Checkpoint) -> Self {
        let outstanding = VecDeque::new();
        Self { acked: start, acked_count: None, outstanding, wait: None, unresponsive: false }
    }

    pub(super) fn acked_bytes(&self) -> u64 {
        self.acked.sent.bytes
    }

    /// Returns the bytes that unanswered probes cover.
    pub(super) fn probed_in_flight(&self) -> u64 {
        let last = self.outstanding.back().filter(|_| !self.unresponsive);
        last.map_or(0, |(probe, _)| probe.sent.bytes - self.acked_bytes())
    }

    pub(super) fn is_unresponsive(&self) -> bool {
        self.unresponsive
    }

    pub(super) fn oldest_probe(&self) -> Option<Checkpoint> {
        self.outstanding.front().map(|(probe, _)| *probe)
    }

    /// Returns since when a response is awaited, and the number of timeouts since then.
    pub(super) fn waiting(&self) -> Option<(Time, u32)> {
        self.wait.map(|w| (w.since, w.timeouts))
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let wait = self.wait?;
        if self.unresponsive {
            return Some(wait.retry_at);
        }
        Some(wait.retry_at.min(wait.unresponsive_at))
    }

    pub(super) fn on_probe(&mut self, probe: Checkpoint, rtt: &RttEstimator) {
        if self.outstanding.len() >= MAX_OUTSTANDING {
            // A peer that was paused answers the oldest probes first, and one that was unreachable
            // answers only the newest.
            self.outstanding.remove(MAX_OUTSTANDING / 2);
        }
        self.outstanding.push_back((probe, probe.sent.bytes - self.acked_bytes()));
        self.wait.get_or_insert_with(|| Wait::new(probe.at, rtt));
    }

    /// Handles the response to the probe `seq`. Returns `None` if that probe is not outstanding.
    pub(super) fn on_response(
        &mut self,
        seq: u32,
        report: Option<Report>,
        rtt: &RttEstimator,
        now: Time,
    ) -> Option<Acked> {
        let position = self.outstanding.iter().position(|(probe, _)| probe.seq == seq)?;
        let (probe, in_flight) = self.outstanding.drain(..=position).next_back()?;
        let previous = core::mem::replace(&mut self.acked, probe);
        let previous_count = core::mem::replace(&mut self.acked_count, report.map(|r| r.packets));
        self.unresponsive = false;
        self.wait = (!self.outstanding.is_empty()).then(|| Wait::new(now, rtt));
        let packets = probe.sent.packets - previous.sent.packets;
        // The count decreases if this probe has overtaken the previous one.
        let arrived = self.acked_count.zip(previous_count).map(|(new, old)| new.wrapping_sub(old));
        Some(Acked {
            sent_after: previous.at,
            rtt: now.since(probe.at),
            bytes: probe.sent.bytes - previous.sent.bytes,
            packets,
            missing: arrived.map(|arrived| packets as i64 - i64::from(arrived.cast_signed())),
            in_flight,
        })
    }

    /// Returns whether a probe has timed out and must be repeated. Unless responses are `numbered`, the
    /// unanswered probes are then forgotten, so that the next response is matched with the next probe.
    pub(super) fn on_timer(&mut self, rtt: &RttEstimator, numbered: bool, now: Time) -> bool {
        let Some(wait) = &mut self.wait else { return false };
        self.unresponsive |= now >= wait.unresponsive_at;
        if now < wait.retry_at {
            return false;
        }
        if wait.timeouts >= MAX_TIMEOUTS && self.unresponsive {
            self.wait = None;
            return false;
        }
        wait.timeouts += 1;
        let backoff = rtt.probe_timeout() * (1 << wait.timeouts.min(MAX_TIMEOUTS));
        wait.retry_at = now + backoff.min(MAX_BACKOFF);
        if !numbered {
            self.outstanding.clear();
        }
        true
    }
}

impl Wait {
    fn new(now: Time, rtt: &RttEstimator) -> Self {
        Self {
            since: now,
            timeouts: 0,
            retry_at: now + rtt.probe_timeout(),
            unresponsive_at: now + UNRESPONSIVE_AFTER + rtt.smoothed().unwrap_or_default() * 3,
        }
    }
}
