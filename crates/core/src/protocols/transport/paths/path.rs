//! The state of the network path to one peer. Multicasts and unicasts to the peer share its
//! congestion window.

use super::TrafficKind;
use super::cubic::{Cubic, LossClassifier, MIN_WINDOW};
use super::delay::{DelayLimit, Verdict};
use super::feedback::{Acked, Feedback};
use super::mtu::MtuDiscovery;
use super::probe::Report;
use super::queue::{Checkpoint, Limits, SendQueue};
use super::reordering::LossDetector;
use super::rtt::RttEstimator;
use crate::Time;
use core::time::Duration;

/// The pacing rate relative to one window per round trip (`N` in RFC 9002, section 7.7).
const PACING_GAIN: f64 = 1.25;
/// The least and the most probes per window. Between them, a probe is sent per [`PROBE_SPACING`].
const PROBES_PER_WINDOW: (u64, u64) = (4, 16);
const PROBE_SPACING: Duration = Duration::from_millis(2);
/// The window for a peer that advertises none, in bytes and in datagrams; the larger applies.
const DEFAULT_RECEIVE_WINDOW: (u64, u64) = (256_000, 16);
/// How long after the loss of a packet a JGroups member may still request its retransmission for
/// the first time.
const JGROUPS_LOSS_DELAY: Duration = Duration::from_millis(400);
/// The number of round trips for which a window reduction can be undone.
const UNDO_ROUND_TRIPS: u32 = 8;
/// The least time for which a reduction that ends slow start can be undone. A new path needs that long to
/// learn its reordering window, and a small window grows too slowly without slow start.
const SLOW_START_UNDO_TIME: Duration = Duration::from_millis(200);
/// A reordering window above this many packets reveals an overflow late, so slow start then grows at a
/// quarter of its rate, like the conservative slow start of RFC 9406.
const WIDE_REORDERING: u64 = 64;
/// Multicast has failed if its probes are unanswered for this long, although unicast probes were
/// answered in this many rounds.
const MULTICAST_FAILS_AFTER: (Duration, u32) = (Duration::from_secs(2), 4);

/// The rate in bytes per second at which data is sent to an unresponsive member: two minimum windows.
const UNRESPONSIVE_RATE: f64 = 2.0 * MIN_WINDOW as f64;

/// The path to one peer.
#[derive(Debug)]
pub(super) struct Path {
    pub(super) unicast_queue: SendQueue,
    pub(super) rtt: RttEstimator,
    /// `None` if the size is not searched: on loopback, and for JGroups members.
    pub(super) mtu: Option<MtuDiscovery>,
    pub(super) multicast_route: MulticastRoute,
    /// Indexed by [`TrafficKind`]. There is no multicast feedback from a peer outside the view.
    feedback: [Option<Feedback>; 2],
    cubic: Cubic,
    /// The last reductions of `cubic`, while they may still prove spurious.
    reduction: Option<Reduction>,
    pub(super) loss_detector: LossDetector,
    loss: LossClassifier,
    delay: DelayLimit,
    /// The bytes that the peer's socket buffer has capacity for.
    receive_window: u64,
    /// The datagram size of the local interface, in bytes.
    segment: u64,
}

/// Recent window reductions, which are undone if reordering explains their losses (compare RFC 4015).
#[derive(Debug)]
struct Reduction {
    /// The state before the first of them.
    before: Cubic,
    /// The packets that are still missing, including those within the reordering window.
    missing: i64,
    /// The maximum of `missing`.
    peak: i64,
    /// The reordering window at the first reduction.
    reordering_window: u64,
    /// When the reductions become final.
    until: Time,
}

/// How multicasts reach a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MulticastRoute {
    /// By IP multicast. Holds the number of rounds in which only a unicast probe was answered.
    IpMulticast { failed_rounds: u32 },
    /// As unicast copies, because IP multicast does not arrive.
    Unicast,
}

impl MulticastRoute {
    pub(super) const WORKING: Self = MulticastRoute::IpMulticast { failed_rounds: 0 };
}

impl Path {
    #[cold]
    pub(super) fn new(segment: u64, mtu: Option<MtuDiscovery>) -> Self {
        let mut feedback = [None, None];
        feedback[TrafficKind::Unicast as usize] = Some(Feedback::new(Checkpoint::default()));
        Self {
            unicast_queue: SendQueue::default(),
            rtt: RttEstimator::default(),
            mtu,
            multicast_route: MulticastRoute::WORKING,
            feedback,
            cubic: Cubic::new(segment),
            reduction: None,
            loss_detector: LossDetector::default(),
            loss: LossClassifier::default(),
            delay: DelayLimit::new(segment),
            receive_window: DEFAULT_RECEIVE_WINDOW.0.max(DEFAULT_RECEIVE_WINDOW.1 * segment),
            segment,
        }
    }

    pub(super) fn feedback(&self, kind: TrafficKind) -> Option<&Feedback> {
        self.feedback[kind as usize].as_ref()
    }

    /// Returns the bytes that may be sent to the peer per round trip.
    pub(super) fn window(&self) -> u64 {
        self.loss_based_window().min(self.delay.limit())
    }

    fn loss_based_window(&self) -> u64 {
        self.cubic.window().min(self.receive_window.max(MIN_WINDOW))
    }

    /// Returns the limits that this peer imposes on traffic of this kind, if it receives any.
    /// `is_member` returns false once a view removes the peer.
    pub(super) fn limits(&self, kind: TrafficKind, is_member: impl Fn() -> bool) -> Option<Limits> {
        let (feedback, window) = (self.feedback(kind)?, self.window().max(MIN_WINDOW));
        let rate = |rtt: Duration| PACING_GAIN * self.window() as f64 / rtt.as_secs_f64().max(1e-6);
        // The window opens in steps of one probe interval, so more probes make smaller bursts.
        let spacings = self.rtt.min().unwrap_or_default().div_duration_f64(PROBE_SPACING) as u64;
        let probe_interval = (window / spacings.clamp(PROBES_PER_WINDOW.0, PROBES_PER_WINDOW.1))
            .max(MIN_WINDOW / 2)
            .max(2 * self.segment);
        if feedback.is_unresponsive() {
            let (probe_interval, rate) = if self.mtu.is_some() && is_member() {
                // A long queue may delay the responses, and the earlier rate would make it longer still
                // (compare persistent congestion in RFC 9002, section 7.6).
                ((MIN_WINDOW / 4).max(self.segment), Some(UNRESPONSIVE_RATE))
            } else {
                // The queue of a former member must drain, and a JGroups member may never respond.
                let assumed_rtt = self.mtu.is_some().then(|| self.rtt.probe_timeout());
                (probe_interval, self.rtt.smoothed().or(assumed_rtt).map(rate))
            };
            return Some(Limits { send_upto: u64::MAX, probe_interval, rate });
        }
        // Each kind keeps a quarter of the window, so that neither can starve the other.
        let other = self.feedback(kind.other()).map_or(0, Feedback::probed_in_flight);
        let available = window.saturating_sub(other).max(window / 4);
        Some(Limits {
            send_upto: feedback.acked_bytes() + available,
            // A full window always contains a probe, whose response opens it again.
            probe_interval: probe_interval.min(available / 2),
            rate: self.pacing_rtt().map(rate),
        })
    }

    /// Records a probe. `previous` is the probe before it, which a new receiver starts from.
    pub(super) fn on_probe(&mut self, kind: TrafficKind, previous: Checkpoint, probe: Checkpoint) {
        let feedback = self.feedback[kind as usize].get_or_insert_with(|| Feedback::new(previous));
        feedback.on_probe(probe, &self.rtt);
        self.unicast_queue.limits = None;
    }

    /// Stops waiting for feedback on multicasts, because the peer is leaving the view.
    pub(super) fn leave_multicast(&mut self) {
        self.feedback[TrafficKind::Multicast as usize] = None;
        self.multicast_route = MulticastRoute::WORKING;
        self.unicast_queue.limits = None;
    }

    /// Handles the response to a probe, which has waited for up to `input_delay` in this member's socket.
    /// Returns whether the window was reduced.
    pub(super) fn on_response(
        &mut self,
        kind: TrafficKind,
        seq: u32,
        report: Option<Report>,
        input_delay: Duration,
        now: Time,
    ) -> bool {
        let Some(feedback) = &mut self.feedback[kind as usize] else { return false };
        let Some(acked) = feedback.on_response(seq, report, &self.rtt, now) else { return false };
        self.rtt.update(acked.rtt, now);
        self.unicast_queue.limits = None;
        // On loopback and for JGroups members, the delay is mostly that of the receiving process.
        if let (Some(mut baseline), Some(_)) = (self.rtt.baseline(), &self.mtu) {
            // The slowest responses are overtaken and give no sample, so reordering hides jitter.
            if self.loss_detector.reordering_window() > 0 {
                baseline.jitter *= 2;
            }
            // A smaller window does not shorten the time for which a process waits for the CPU.
            let in_sockets = input_delay + report.map_or(Duration::ZERO, |r| r.input_delay);
            let in_network = Acked { rtt: acked.rtt.saturating_sub(in_sockets), ..acked };
            let verdict = self.delay.on_ack(&in_network, baseline, self.window(), now);
            if verdict == Verdict::Persistent && self.rtt.raise_min() {
                // The new minimum may hide a queue, like that of a new path.
                self.loss = LossClassifier::default();
            }
        }
        if let Some(report) = report {
            self.receive_window = report.receive_window.into();
            self.cubic.set_senders(report.senders);
        }
        if kind == TrafficKind::Multicast && self.multicast_route != MulticastRoute::Unicast {
            self.multicast_route = MulticastRoute::WORKING;
        }
        if let Some(missing) = acked.missing {
            let lost = self.loss_detector.on_response(missing);
            let reordering_window = self.loss_detector.reordering_window();
            self.undo_spurious_reduction(missing, now);
            if self.loss.is_congestion(acked.packets, lost, reordering_window, &self.rtt) {
                return self.reduce_window(&acked, lost, now);
            }
        }
        // A window that is not being filled must not grow (RFC 9438, section 5.8).
        if acked.in_flight >= self.cubic.window() / 2 {
            let is_cautious = self.cubic.is_in_slow_start()
                && self.loss_detector.reordering_window() > WIDE_REORDERING;
            let bytes = if is_cautious { acked.bytes / 4 } else { acked.bytes };
            self.cubic.on_ack(bytes, acked.rtt, report.is_some(), now);
        }
        false
    }

    /// Restores the window if the missing packets have arrived, or fit the reordering window by now.
    fn undo_spurious_reduction(&mut self, newly_missing: i64, now: Time) {
        let Some(mut reduction) = self.reduction.take().filter(|r| now < r.until) else { return };
        reduction.missing += newly_missing;
        reduction.peak = reduction.peak.max(reduction.missing);
        let window = self.loss_detector.reordering_window();
        // The reduced rate shows less reordering than the bursts of slow start have met.
        let was_underestimated = reduction.before.is_in_slow_start()
            && window >= (2 * reduction.reordering_window).max(1);
        let most_have_arrived = reduction.missing <= window.cast_signed() / 2;
        if most_have_arrived || reduction.peak <= window.cast_signed() || was_underestimated {
            self.cubic = reduction.before;
        } else {
            self.reduction = Some(reduction);
        }
    }

    /// Returns the time over which the pacer spreads a window: the average round-trip time without a
    /// queue, or with it if only the pacer enforces the window.
    fn pacing_rtt(&self) -> Option<Duration> {
        let (min, smoothed) = self.rtt.min().zip(self.rtt.smoothed())?;
        if self.window() < MIN_WINDOW {
            return Some(smoothed);
        }
        let reorders = self.loss_detector.reordering_window() > 0;
        Some(if reorders { smoothed.min(min + self.rtt.jitter()) } else { min })
    }

    /// Responds to congestion that `lost` packets have shown. Returns whether the window was
    /// reduced.
    fn reduce_window(&mut self, acked: &Acked, lost: u64, now: Time) -> bool {
        self.loss_detector.on_congestion();
        let before = self.cubic;
        let mut in_use = self.loss_based_window();
        if self.cubic.is_incast() {
            // Many senders can exceed the capacity tenfold, so start from the part that arrived.
            in_use = in_use * acked.packets.saturating_sub(lost) / acked.packets.max(1);
        }
        let reduced = self.cubic.on_congestion(acked.sent_after, in_use, now);
        if reduced {
            let reordering_window = self.loss_detector.reordering_window();
            let missing = (lost + reordering_window).cast_signed();
            let mut until = now + acked.rtt * UNDO_ROUND_TRIPS;
            if before.is_in_slow_start() {
                until = until.max(now + SLOW_START_UNDO_TIME);
            }
            let reduction = Reduction { before, missing, peak: missing, reordering_window, until };
            self.reduction.get_or_insert(reduction);
            if self.loss.on_reduction() {
                self.cubic.restart_slow_start();
            }
        }
        reduced
    }

    /// Handles a response of a JGroups member. It has no sequence number, so it is matched with the
    /// oldest unanswered probe.
    pub(super) fn on_unnumbered_response(&mut self, now: Time) {
        let oldest = |kind| Some((kind, self.feedback(kind)?.oldest_probe()?));
        let oldest = TrafficKind::ALL.into_iter().filter_map(oldest).min_by_key(|(_, p)| p.at);
        if let Some((kind, probe)) = oldest {
            self.on_response(kind, probe.seq, None, Duration::ZERO, now);
        }
    }

    /// Handles a retransmission request of a JGroups member, which reports loss in no other way.
    /// Returns whether the window was reduced.
    pub(super) fn on_retransmission_request(&mut self, now: Time) -> bool {
        self.unicast_queue.limits = None;
        let sent_at = Time::ZERO + now.since(Time::ZERO + JGROUPS_LOSS_DELAY);
        self.cubic.on_congestion(sent_at, self.loss_based_window(), now)
    }

    /// Returns whether a probe of this kind has timed out and must be repeated. `numbered` is
    /// whether the peer's responses have sequence numbers.
    pub(super) fn on_timer(&mut self, kind: TrafficKind, numbered: bool, now: Time) -> bool {
        self.unicast_queue.limits = None;
        let Some(feedback) = &mut self.feedback[kind as usize] else { return false };
        feedback.on_timer(&self.rtt, numbered, now)
    }

    /// Records the timeout of a multicast probe; the caller sends a unicast probe after each one.
    /// Returns whether multicasts must be sent as unicast copies from now on.
    pub(super) fn on_multicast_timeout(&mut self, now: Time) -> bool {
        let waiting = |kind| self.feedback(kind).and_then(Feedback::waiting);
        let Some((since, timeouts)) = waiting(TrafficKind::Multicast) else { return false };
        let unicast_answered = waiting(TrafficKind::Unicast).is_none_or(|(_, n)| n == 0);
        let MulticastRoute::IpMulticast { failed_rounds } = &mut self.multicast_route else {
            return false;
        };
        *failed_rounds =
            if timeouts > 1 { *failed_rounds + u32::from(unicast_answered) } else { 0 };
        let (time, rounds) = MULTICAST_FAILS_AFTER;
        let failed = *failed_rounds >= rounds && now.since(since) >= time;
        if failed {
            self.multicast_route = MulticastRoute::Unicast;
        }
        failed
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let probes = self.feedback.iter().flatten().filter_map(Feedback::deadline);
        probes.chain(self.mtu.as_ref().and_then(MtuDiscovery::deadline)).min()
    }
}
