//! Retransmission requests, and the two timers that schedule them in the reliable layers.
//!
//! A gap is first requested early, shortly after its detection, and then in periodic *rounds*, one
//! per `xmit_interval`. The early timer tracks the gap that is due first. The tick starts a round
//! once per interval while there is work to do, and does not fire in an idle group.

use super::gaps;
use super::gaps::{Gaps, RequestLimits};
use crate::stack::query::WindowKind;
use crate::wire::{Address, Body, Flags, Header, Object, ProtId, SeqnoList};
use crate::{Cx, Duration, Message, Time, TimerKey, Trace, Uuid, wire};
use alloc::vec::Vec;

/// Timer for early requests.
pub(super) const EARLY: TimerKey = TimerKey(1);
/// Timer for the periodic round.
pub(super) const TICK: TimerKey = TimerKey(2);

/// Maximum number of retransmission requests (each a list of sequence numbers) per window and
/// round. Further gaps wait for the next round.
const MAX_LISTS: usize = 32;
/// Maximum number of messages retransmitted for one request. The requester asks again for the rest.
pub(super) const MAX_RESENT: usize = 8192;
/// Maximum payload retransmitted for one request, in bytes.
pub(super) const MAX_RESENT_BYTES: usize = 2_000_000;

/// Limits the retransmissions of one turn.
///
/// Each request has its own limit, but a packet may contain any number of requests. A requester
/// whose request exceeds the budget repeats it later.
#[derive(Debug, Default)]
pub(super) struct RetransmitBudget {
    /// The time of the turn to which `messages` and `bytes` apply.
    at: Time,
    messages: usize,
    bytes: usize,
    /// The last request and when it was handled.
    last: Option<(Request, Time)>,
}

/// A retransmission request: the requester, the original sender, and the sequence numbers.
type Request = (Uuid, Uuid, SeqnoList);

impl RetransmitBudget {
    /// Maximum number of messages per turn.
    pub(super) const MESSAGES: usize = 8 * MAX_RESENT;
    /// Maximum payload per turn, in bytes.
    pub(super) const BYTES: usize = 8 * MAX_RESENT_BYTES;

    /// Records a request, and returns whether it is a network duplicate of the previous one. A
    /// requester waits at least [`MIN_PAUSE`] before it repeats a request, so an identical request
    /// that arrives much sooner must have been duplicated by the network.
    pub(super) fn is_duplicate(
        &mut self,
        requester: Uuid,
        sender: Uuid,
        list: &SeqnoList,
        now: Time,
    ) -> bool {
        let request = (requester, sender, list.clone());
        let is_same =
            |(last, at): &(Request, Time)| *last == request && now.since(*at) < DUPLICATE_WINDOW;
        let is_duplicate = self.last.as_ref().is_some_and(is_same);
        if !is_duplicate {
            self.last = Some((request, now));
        }
        is_duplicate
    }

    /// Returns whether a message of `length` bytes may be retransmitted now, and charges it to the
    /// budget if so.
    pub(super) fn admits(&mut self, length: usize, now: Time) -> bool {
        if self.at != now {
            (self.at, self.messages, self.bytes) = (now, 0, 0);
        }
        let admitted = self.messages < Self::MESSAGES && self.bytes < Self::BYTES;
        if admitted {
            self.messages += 1;
            self.bytes += length;
        }
        admitted
    }
}

/// The retransmission timers of one layer.
#[derive(Debug, Default)]
pub(super) struct RequestSchedule {
    /// The time between periodic rounds.
    interval: Duration,
    /// How long a gap must last before its early request.
    delay: Duration,
    limits: RequestLimits,
    /// The deadline of [`EARLY`], if it is armed.
    early_at: Option<Time>,
    /// Whether [`TICK`] is armed.
    ticking: bool,
}

impl RequestSchedule {
    /// Creates a schedule with a round every `interval`, early requests after `delay`, and lists
    /// that span up to `bits` sequence numbers.
    pub(super) fn new(interval: Duration, delay: Duration, bits: u32) -> Self {
        let limits = RequestLimits { bits: bits.max(1), lists: MAX_LISTS };
        Self { interval, delay, limits, early_at: None, ticking: false }
    }

    /// Arms the timers that `gaps` needs, if it is not empty.
    pub(super) fn watch(&mut self, gaps: &Gaps, cx: &mut Cx<'_>) {
        if gaps.is_empty() {
            return;
        }
        self.tick_later(cx);
        let Some(at) = gaps.next_early(self.delay).filter(|_| self.delay < self.interval) else {
            return;
        };
        if self.early_at.is_none_or(|armed| at < armed) {
            // Gaps that did not fit into the last `MAX_LISTS` requests are already due. Wait at
            // least `MIN_PAUSE`, so that they are requested in a later turn and not in this one.
            let at = at.max(cx.now + MIN_PAUSE);
            self.early_at = Some(at);
            cx.arm(EARLY, at);
        }
    }

    /// Returns the lists to request now, for an early request or for the periodic round.
    pub(super) fn due(&self, gaps: &mut Gaps, early: bool, now: Time) -> Vec<SeqnoList> {
        match early {
            true => gaps.early(now, self.delay, self.limits),
            false => gaps.round(now, self.interval, self.limits),
        }
    }

    /// Packs ascending ranges into request lists.
    pub(super) fn lists(&self, ranges: impl Iterator<Item = (i64, i64)>) -> Vec<SeqnoList> {
        gaps::lists_of(ranges, self.limits)
    }

    /// Arms the tick unless it is already armed.
    pub(super) fn tick_later(&mut self, cx: &mut Cx<'_>) {
        if !self.ticking {
            self.ticking = true;
            cx.arm(TICK, cx.now + self.interval);
        }
    }

    /// Records that the early timer fired.
    pub(super) fn early_fired(&mut self) {
        self.early_at = None;
    }

    /// Records that the tick fired.
    pub(super) fn tick_fired(&mut self) {
        self.ticking = false;
    }

    /// Disarms both timers.
    pub(super) fn reset(&mut self, cx: &mut Cx<'_>) {
        (self.early_at, self.ticking) = (None, false);
        cx.disarm(EARLY);
        cx.disarm(TICK);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(self.ticking, TICK, "periodic requests");
        check.timer(self.early_at.is_some(), EARLY, "early requests");
    }
}

/// Minimum time until the next early request.
const MIN_PAUSE: Duration = Duration::from_millis(1);
/// An identical request within this time is a duplicate. It is below [`MIN_PAUSE`] to allow for
/// jitter.
const DUPLICATE_WINDOW: Duration = Duration::from_micros(500);

/// Counters of retransmission requests and retransmissions.
#[derive(Debug, Default)]
pub(super) struct Counters {
    requests_sent: u64,
    numbers_requested: u64,
    pub(super) requests_received: u64,
    pub(super) resent: u64,
}

impl Counters {
    /// Requests the messages of `of` in `list` from member `from`. The window kind and its
    /// delivered watermark are only traced.
    pub(super) fn request(
        &mut self,
        from: Uuid,
        of: Uuid,
        (id, header): (ProtId, Header),
        list: SeqnoList,
        (window, delivered): (WindowKind, i64),
        cx: &mut Cx<'_>,
    ) {
        let count = list.len() as u32;
        self.requests_sent += 1;
        self.numbers_requested += u64::from(count);
        let last = list.offset.wrapping_add(i64::from(list.size) - 1);
        let range = (list.offset, last);
        cx.trace(|| Trace::XmitRequested { from, of, count, range, window, delivered });
        // A request that waited behind data could arrive after its response has been sent, and cause another.
        cx.send_urgent(request(from.into(), id, header, list));
    }

    /// Like [`send_unless_queued`], and counts message `seqno` of `of`. A multicast has no `to`.
    pub(super) fn resend(
        &mut self,
        to: Option<Uuid>,
        of: Uuid,
        seqno: i64,
        m: Message,
        cx: &mut Cx<'_>,
    ) -> bool {
        let is_sent = send_unless_queued(m, cx);
        if is_sent {
            self.resent += 1;
            cx.trace(|| Trace::Retransmitted { to, of, seqno });
        }
        is_sent
    }

    /// Reports the counters. `resent` is JGroups' name for this layer's retransmission counter.
    pub(super) fn inspect(&self, resent: &str, out: &mut dyn FnMut(&str, u64)) {
        out("xmit_reqs_sent", self.requests_sent);
        out("xmit_reqs_received", self.requests_received);
        out("numbers_requested", self.numbers_requested);
        out(resent, self.resent);
    }
}

/// Sends the retransmission `m` and returns `true`, unless the transport still has a copy queued.
pub(super) fn send_unless_queued(mut m: Message, cx: &mut Cx<'_>) -> bool {
    m.src.get_or_insert_with(|| cx.local().into());
    let to = m.dest.as_ref().and_then(Address::uuid);
    let is_queued = |id| cx.ask_below(|reply| crate::Query::IsQueued(id, to, reply));
    if super::id_of(&m).and_then(is_queued) == Some(true) {
        return false;
    }
    cx.send_down(Message { priority: crate::Priority::Retransmission, ..m });
    true
}

/// Reports a retransmission request to congestion control if it comes from a JGroups member. An
/// rgroups member reports loss to the transport itself, and sooner.
pub(super) fn report_loss(requester: Uuid, cx: &mut Cx<'_>) {
    if !crate::types::capabilities::is_rgroups(requester) {
        cx.raise(crate::Dir::Down, crate::FlowEvent::LossReported(requester));
    }
}

/// Builds a retransmission request for the sequence numbers in `list`.
pub(super) fn request(to: Address, id: ProtId, header: Header, list: SeqnoList) -> wire::Message {
    wire::Message::unicast(to, Body::object(Object::SeqnoList(list)))
        .with_flags(Flags::OOB | Flags::NO_FC)
        .with_header(id, header)
}

/// Returns the sequence numbers in a retransmission request.
pub(super) fn requested(m: &wire::Message) -> Option<&SeqnoList> {
    let Body::Object(Some(object)) = &m.body else { return None };
    let Object::SeqnoList(list) = &**object else { return None };
    Some(list)
}
