//! Tracks, per [`Lane`], the messages that were passed to the application and are not consumed yet.
//!
//! A synchronous message at the level "delivered" is acknowledged once it and all earlier messages
//! are consumed, in whichever order the application consumes them.
//!
//! Messages are counted, not listed. Each synchronous message ends a segment of its sender's
//! messages, and a segment is finished when it and all earlier segments are fully consumed. An
//! out-of-band message that overtakes others also ends its segment, and messages that arrive later
//! with a lower seqno are counted in that segment. Both kinds are also [listed](super::overtaking), so
//! that each acknowledgement reports only the failures that precede its message.

use super::coverage::{Coverage, StreamState};
use super::lane::Lane;
use super::overtaking::{Listed, ListedMessages, Position, may_overtake};
use crate::{Consumed, Disposition, Message, Time, Uuid};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use smallvec::SmallVec;

/// A sender, and whether the stream is its multicasts or its unicasts. Each has its own seqnos.
pub(super) type Source = (Uuid, bool);

type AckList = SmallVec<PendingAck, 1>;

/// Maximum number of segments per lane. At the limit the last segment stays open, which delays
/// acknowledgements, and makes its synchronous messages share their failures.
const MAX_SEGMENTS: usize = 131_072;

/// Maximum number of failures whose position a segment keeps. Beyond it, the two oldest are combined.
const MAX_FAILURES: usize = 1_024;

/// The number of lanes below which idle ones are not removed.
const SPARE_LANES: usize = 64;

/// A pending acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PendingAck {
    pub(super) id: u64,
    /// Set when this acknowledgement becomes due.
    pub(super) result: SegmentResult,
    position: Position,
    /// The disposition of its message, if that is listed.
    own: Option<Disposition>,
    since: Time,
    /// Whether the sender was notified that the message has arrived and waits for the application.
    notified: bool,
}

/// How the application has consumed the messages since the previous acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentResult {
    /// The worst disposition. It is `Failed` only if the synchronous message has failed.
    pub(super) disposition: Disposition,
    /// Whether another message has failed.
    pub(super) has_earlier_failure: bool,
}

impl SegmentResult {
    fn has_failure(self) -> bool {
        self.has_earlier_failure || self.disposition == Disposition::Failed
    }

    /// Adds the result of earlier messages that no acknowledgement has reported.
    fn inherit(&mut self, earlier: Self) {
        self.has_earlier_failure |= earlier.has_failure();
        if earlier.disposition != Disposition::Failed {
            self.disposition = self.disposition.max(earlier.disposition);
        }
    }
}

/// The segments of all sources.
#[derive(Debug, Default)]
pub(super) struct ConsumptionTracker {
    lanes: BTreeMap<Lane, VecDeque<Segment>>,
    /// The lane of each segment that has unconsumed messages of a named route.
    named_segments: BTreeMap<u32, Lane>,
    /// The number of lanes after idle ones were last removed.
    lanes_kept: usize,
    /// The removed lanes that had an unreported failure. It must be reported before any further
    /// acknowledgement.
    pub(super) removed_with_failure: Vec<Lane>,
    /// The id of the newest segment.
    last_segment_id: u32,
    listed: ListedMessages,
}

/// Consecutive messages of one source whose consumption is counted together.
#[derive(Debug, Default)]
struct Segment {
    /// The id by which receipts refer to the segment.
    segment_id: u32,
    unconsumed: u64,
    result: SegmentResult,
    /// The listed messages that have failed, and that no acknowledgement has reported.
    failures: VecDeque<Failure>,
    /// The acknowledgements that wait for this segment to be consumed, in the order of their messages.
    pending: AckList,
    /// Whether the next message may be counted here regardless of its seqno.
    open: bool,
    /// The highest seqnos that the acknowledgements of this segment and of earlier ones cover. A
    /// message that arrives late is counted in the first segment whose coverage includes it.
    coverage: Coverage,
    /// The highest seqnos of its messages that are not listed.
    latest: Coverage,
    /// Whether the segment also counts such a message with a higher seqno than a synchronous
    /// message, because that later message arrived first.
    overtaken: bool,
}

/// The failure of a listed message.
#[derive(Clone, Copy, Debug)]
struct Failure {
    message: Listed,
    /// Whether it also stands for earlier ones, which any acknowledgement may cover.
    is_combined: bool,
}

impl Segment {
    /// Returns whether the segment is closed and consumed, and has no pending acknowledgement. A
    /// segment that was closed for a flush, and not by a synchronous message, has no
    /// acknowledgement to wait for.
    fn is_finished(&self) -> bool {
        !self.open && self.unconsumed == 0 && self.pending.is_empty()
    }

    fn has_failure(&self) -> bool {
        self.result.has_failure() || !self.failures.is_empty()
    }

    /// Records the consumption of messages that are only counted, or that have not failed.
    fn record_counted(&mut self, lane: Lane, consumed: &Consumed) {
        // A subscription may begin at any time, and does not answer for earlier messages.
        let precedes_subscription =
            lane.is_named() && consumed.disposition == Disposition::NotSubscribed && !consumed.rsvp;
        let is_failed = consumed.disposition == Disposition::Failed;
        let result = &mut self.result;
        result.has_earlier_failure |= is_failed && (!consumed.rsvp || consumed.messages > 1);
        if consumed.rsvp || !(is_failed || precedes_subscription) {
            result.disposition = result.disposition.max(consumed.disposition);
        }
    }

    fn record_listed(&mut self, lane: Lane, message: Listed, consumed: &Consumed) {
        let is_failed = consumed.disposition == Disposition::Failed;
        if is_failed {
            self.add_failure(Failure { message, is_combined: false });
        }
        if let Some(id) = message.ack_id {
            // The ids are sorted, unless a message has overtaken another at its sender.
            let sorted = self.pending.binary_search_by_key(&id, |pending| pending.id).ok();
            if let Some(at) = sorted.or_else(|| self.pending.iter().position(|p| p.id == id)) {
                self.pending[at].own = Some(consumed.disposition);
            }
        } else if !is_failed {
            self.record_counted(lane, consumed);
        }
    }

    fn add_failure(&mut self, failure: Failure) {
        self.failures.push_back(failure);
        if self.failures.len() > MAX_FAILURES
            && let Some(oldest) = self.failures.pop_front()
            && let Some(next) = self.failures.front_mut()
        {
            if oldest.message.position.follows(&next.message.position) {
                next.message = oldest.message;
            }
            next.is_combined = true;
        }
    }

    /// Moves the pending acknowledgements to `due`, with their results. The failures that follow all of
    /// them remain.
    fn acknowledge(&mut self, due: &mut AckList) {
        let counted = core::mem::take(&mut self.result);
        // Such a failure may be that of a later message, which only a later acknowledgement covers.
        let repeats_failure = counted.has_earlier_failure && (self.overtaken || self.open);
        let mut has_earlier_failure = counted.has_earlier_failure;
        for pending in self.pending.drain(..) {
            self.failures.retain(|failed| {
                let is_own = failed.message.ack_id == Some(pending.id);
                let is_later = failed.message.position.follows(&pending.position);
                has_earlier_failure |= failed.is_combined || !is_own && !is_later;
                is_later
            });
            let disposition = match pending.own {
                None => counted.disposition,
                // That is the failure of another synchronous message.
                Some(own) if counted.disposition == Disposition::Failed => own,
                Some(own) => own.max(counted.disposition),
            };
            let result = SegmentResult { disposition, has_earlier_failure };
            due.push(PendingAck { result, ..pending });
            has_earlier_failure = repeats_failure;
        }
        self.result.has_earlier_failure = counted.has_earlier_failure && self.overtaken;
    }
}

/// Removes the leading finished segments. Their results carry over to the following segment,
/// so that the next acknowledgement reports any failure in them.
fn remove_finished(segments: &mut VecDeque<Segment>) {
    while segments.len() > 1 && segments[0].is_finished() {
        let earlier = segments[0].result;
        segments[1].result.inherit(earlier);
        for failed in core::mem::take(&mut segments[0].failures) {
            segments[1].add_failure(failed);
        }
        segments.pop_front();
    }
}

/// Returns the index of the segment `id`. Ids increase along a lane, and wrap around.
fn index_of(segments: &VecDeque<Segment>, id: u32) -> Option<usize> {
    let first = segments.front()?.segment_id;
    let distance = |id: u32| id.wrapping_sub(first);
    segments.binary_search_by_key(&distance(id), |segment| distance(segment.segment_id)).ok()
}

impl ConsumptionTracker {
    fn open(last_segment_id: &mut u32) -> Segment {
        *last_segment_id = last_segment_id.checked_add(2).unwrap_or(2);
        Segment { segment_id: *last_segment_id, open: true, ..Segment::default() }
    }

    /// Counts `messages`, which are being passed to the application.
    pub(super) fn track_batch(
        &mut self,
        lane: Lane,
        messages: &mut [Message],
        streams: &StreamState,
    ) {
        if lane.is_named() {
            self.remove_idle_lanes();
        }
        let last = &mut self.last_segment_id;
        let segments = self.lanes.entry(lane).or_insert_with(|| VecDeque::from([Self::open(last)]));
        if let ([only], []) = segments.as_mut_slices()
            && !messages.iter().any(may_overtake)
        {
            only.unconsumed += messages.len() as u64;
            messages.iter_mut().for_each(|m| m.receipt.segment_id = only.segment_id);
            // The messages are in order, so only the last one can raise `latest`.
            if let Some(last) = messages.last() {
                only.latest.extend(streams.position_of(last));
            }
            if lane.is_named() {
                self.named_segments.insert(only.segment_id, lane);
            }
            return;
        }
        for m in messages {
            // Coverage only grows, so the search ends at the first segment that does not include `m`.
            let closed = segments.iter().rev().skip(1);
            let late_by = closed.take_while(|s| streams.includes(&s.coverage, m)).count();
            let at = segments.len() - 1 - late_by;
            let segment = &mut segments[at];
            segment.unconsumed += 1;
            m.receipt.segment_id = segment.segment_id;
            let is_listed = (late_by > 0 || may_overtake(m)) && self.listed.insert(m);
            if !is_listed {
                segment.latest.extend(streams.position_of(m));
            }
            if lane.is_named() {
                self.named_segments.insert(segment.segment_id, lane);
            }
        }
    }

    /// Removes the lanes in which nothing is pending, once the number of lanes has doubled.
    #[inline(never)]
    fn remove_idle_lanes(&mut self) {
        if self.lanes.len() < SPARE_LANES + 2 * self.lanes_kept {
            return;
        }
        self.lanes.retain(|lane, segments| {
            let is_busy = |s: &Segment| s.unconsumed > 0 || !s.pending.is_empty();
            if !lane.is_named() || segments.iter().any(is_busy) {
                return true;
            }
            if segments.iter().any(Segment::has_failure) {
                self.removed_with_failure.push(*lane);
            }
            false
        });
        self.lanes_kept = self.lanes.len();
    }

    /// Like [`ConsumptionTracker::track_batch`], for a run of `n` messages. Returns the id of their
    /// segment, or `None` without counting them if they might not all belong to one.
    pub(super) fn track_run(&mut self, lane: Lane, n: usize) -> Option<u32> {
        if lane.is_named() {
            self.remove_idle_lanes();
        }
        let last = &mut self.last_segment_id;
        let segments = self.lanes.entry(lane).or_insert_with(|| VecDeque::from([Self::open(last)]));
        match segments.as_mut_slices() {
            ([only], []) => {
                only.unconsumed += n as u64;
                if lane.is_named() {
                    self.named_segments.insert(only.segment_id, lane);
                }
                Some(only.segment_id)
            }
            _ => None,
        }
    }

    /// Counts `m`, which is being passed to the application.
    pub(super) fn track_message(&mut self, lane: Lane, m: &mut Message, streams: &StreamState) {
        self.track_batch(lane, core::slice::from_mut(m), streams);
    }

    /// Schedules the acknowledgement `id` for when `m`, which has been counted, and all messages in
    /// `coverage` are consumed.
    pub(super) fn schedule_ack(
        &mut self,
        lane: Lane,
        id: u64,
        m: &Message,
        coverage: Coverage,
        now: Time,
    ) {
        let mut segment_id = m.receipt.segment_id;
        let mut own = None;
        if let Some(listed) = self.listed.get_mut(segment_id) {
            listed.ack_id = Some(id);
            segment_id = listed.segment_id;
            own = Some(Disposition::Handled);
        }
        let Some(segments) = self.lanes.get_mut(&lane) else { return };
        let Some(at) = segments.iter().rposition(|s| s.segment_id == segment_id) else { return };
        let position = Position::of(m);
        let result = SegmentResult::default();
        let ack = PendingAck { id, result, position, own, since: now, notified: false };
        let pending = &mut segments[at].pending;
        let later = pending.iter().rev().take_while(|p| p.position.follows(&position)).count();
        pending.insert(pending.len() - later, ack);
        segments[at].overtaken |= segments[at].latest.exceeds(&coverage);
        if !coverage.is_empty() {
            segments.range_mut(at..).for_each(|s| s.coverage.extend(coverage));
        }
        if segments[at].open {
            Self::close_last(segments, &mut self.last_segment_id);
        }
    }

    /// Returns whether the acknowledgement `id` waits for the application.
    pub(super) fn has_pending_ack(&self, source: Source, id: u64) -> bool {
        self.lanes
            .range(Lane::all_of(source))
            .flat_map(|(_, segments)| segments)
            .flat_map(|s| &s.pending)
            .any(|o| o.id == id)
    }

    fn close_last(segments: &mut VecDeque<Segment>, last_segment_id: &mut u32) {
        if segments.len() < MAX_SEGMENTS
            && let Some(last) = segments.back_mut()
        {
            last.open = false;
            let next = Segment { coverage: last.coverage, ..Self::open(last_segment_id) };
            segments.push_back(next);
        }
    }

    /// Returns the multicast acknowledgements that have been pending since `until` or earlier and
    /// whose senders were not notified, and marks them as notified.
    pub(super) fn take_unnotified(&mut self, until: Time) -> Vec<(Uuid, u64)> {
        let multicasts = self.lanes.iter_mut().filter(|(lane, _)| lane.is_multicast());
        let pending = multicasts.flat_map(|(lane, segments)| {
            segments.iter_mut().flat_map(|s| &mut s.pending).map(|o| (lane.source.0, o))
        });
        let late = pending.filter(|(_, o)| o.since <= until && !o.notified);
        late.map(|(of, o)| {
            o.notified = true;
            (of, o.id)
        })
        .collect()
    }

    /// Returns whether a multicast has a pending acknowledgement and its sender was not notified.
    pub(super) fn has_unnotified(&self) -> bool {
        let multicasts = self.lanes.iter().filter(|(lane, _)| lane.is_multicast());
        multicasts.flat_map(|(_, s)| s).any(|s| s.pending.iter().any(|o| !o.notified))
    }

    /// Records consumption by the application, and returns the lane of the messages.
    pub(super) fn consumed(&mut self, consumed: &Consumed) -> Option<Lane> {
        let from = consumed.from;
        let listed = self.listed.remove(consumed.segment_id);
        let segment_id = listed.map_or(consumed.segment_id, |message| message.segment_id);
        let named = self.named_segments.get(&segment_id).copied();
        for lane in [named.unwrap_or(Lane::raw((from, true))), Lane::raw((from, false))] {
            let Some(segments) = self.lanes.get_mut(&lane) else { continue };
            let Some(index) = index_of(segments, segment_id) else { continue };
            let segment = &mut segments[index];
            segment.unconsumed = segment.unconsumed.saturating_sub(u64::from(consumed.messages));
            match listed {
                Some(message) => segment.record_listed(lane, message, consumed),
                None => segment.record_counted(lane, consumed),
            }
            if lane.is_named() && segment.unconsumed == 0 {
                self.named_segments.remove(&segment_id);
            }
            remove_finished(segments);
            return Some(lane);
        }
        None
    }

    /// Ends the current segment of every sender with unconsumed multicasts, and returns the id of
    /// the segment up to which each has to be consumed.
    pub(super) fn end_multicast_segments(&mut self) -> Vec<(Lane, u32)> {
        let mut segment_ids = Vec::new();
        for (lane, segments) in self.lanes.iter_mut().filter(|(lane, _)| lane.is_multicast()) {
            let Some(last) = segments.iter().rfind(|s| s.unconsumed > 0) else { continue };
            segment_ids.push((*lane, last.segment_id));
            if last.open {
                Self::close_last(segments, &mut self.last_segment_id);
            }
        }
        segment_ids
    }

    /// Returns whether all segments up to `segment_id` are consumed.
    pub(super) fn is_consumed(&self, lane: Lane, segment_id: u32) -> bool {
        let Some(segments) = self.lanes.get(&lane) else { return true };
        let open =
            segments.iter().take_while(|s| segment_id.wrapping_sub(s.segment_id) as i32 >= 0);
        open.map(|s| s.unconsumed).sum::<u64>() == 0
    }

    /// Returns whether the first segment of `lane` is consumed and has a pending acknowledgement,
    /// which is then due unless an earlier message is missing.
    pub(super) fn may_be_due(&self, lane: Lane) -> bool {
        let first = self.lanes.get(&lane).and_then(VecDeque::front);
        first.is_some_and(|s| s.unconsumed == 0 && !s.pending.is_empty())
    }

    /// Removes and returns the acknowledgements that are due. `is_delivered` returns whether all
    /// covered messages have been passed to the application.
    pub(super) fn due(&mut self, lane: Lane, is_delivered: impl Fn(&Coverage) -> bool) -> AckList {
        let mut due = AckList::new();
        let Some(segments) = self.lanes.get_mut(&lane) else { return due };
        while let Some(first) = segments.front_mut() {
            if first.unconsumed > 0 || first.pending.is_empty() || !is_delivered(&first.coverage) {
                break;
            }
            first.acknowledge(&mut due);
            remove_finished(segments);
        }
        // All messages that the earlier acknowledgements covered have arrived, so the coverage is
        // no longer needed to recognize late ones.
        if let ([only], []) = segments.as_mut_slices()
            && only.pending.is_empty()
        {
            only.coverage = Coverage::default();
        }
        due
    }

    /// Forgets the members for which `stays` is false. Their unconsumed multicasts still count for
    /// a flush, but are no longer acknowledged.
    pub(super) fn retain(&mut self, stays: impl Fn(Uuid) -> bool) {
        let last_segment_id = &mut self.last_segment_id;
        self.named_segments.retain(|_, lane| stays(lane.source.0) || lane.is_multicast());
        self.lanes.retain(|lane, segments| {
            if stays(lane.source.0) {
                return true;
            }
            segments.retain(|s| lane.is_multicast() && s.unconsumed > 0);
            for s in segments.iter_mut() {
                s.pending.clear();
                s.failures.clear();
                (s.open, s.result) = (false, SegmentResult::default());
                (s.coverage, s.latest) = Default::default();
            }
            let unconsumed = !segments.is_empty();
            // Keep an open segment for new messages, because a merge may bring the member back.
            segments.push_back(Self::open(last_segment_id));
            unconsumed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::header::NakAckHeader;
    use crate::wire::{
        Body, Header, ProtId, {self},
    };

    const ALL: Source = (Uuid::new(1, 1), true);

    fn deliver(tracker: &mut ConsumptionTracker, number: i64, synchronous: bool) -> Consumed {
        let header = Header::NakAck(NakAckHeader::Msg(number));
        let m = wire::Message::multicast(Body::Empty).with_header(ProtId::NAKACK2, header);
        let mut m = Message::from(m);
        let streams = StreamState::default();
        tracker.track_message(Lane::raw(ALL), &mut m, &streams);
        if synchronous {
            m.receipt.rsvp = true;
            let coverage = streams.coverage_of(&m, || None);
            tracker.schedule_ack(Lane::raw(ALL), number as u64, &m, coverage, Time::ZERO);
        }
        Consumed::one(ALL.0, m.receipt)
    }

    fn ids(pending: AckList) -> Vec<u64> {
        pending.into_iter().map(|o| o.id).collect()
    }

    #[test]
    fn ack_waits_for_earlier_messages_in_any_order() {
        let mut tracker = ConsumptionTracker::default();
        let (one, two) = (deliver(&mut tracker, 1, false), deliver(&mut tracker, 2, true));
        let three = deliver(&mut tracker, 3, false);
        tracker.consumed(&two);
        assert!(tracker.due(Lane::raw(ALL), |_| true).is_empty());
        tracker.consumed(&one);
        assert_eq!(
            ids(tracker.due(Lane::raw(ALL), |_| true)),
            [2],
            "later messages are irrelevant"
        );
        tracker.consumed(&three);
        assert!(tracker.due(Lane::raw(ALL), |_| true).is_empty());
    }

    #[test]
    fn ack_waits_for_late_messages_with_lower_seqno() {
        let mut tracker = ConsumptionTracker::default();
        let eight = deliver(&mut tracker, 8, true);
        tracker.consumed(&eight);
        assert!(tracker.due(Lane::raw(ALL), |_| false).is_empty(), "an earlier message is missing");
        let (seven, nine) = (deliver(&mut tracker, 7, false), deliver(&mut tracker, 9, false));
        assert!(tracker.due(Lane::raw(ALL), |_| true).is_empty());
        assert_ne!(seven.segment_id, nine.segment_id);
        tracker.consumed(&seven);
        assert_eq!(ids(tracker.due(Lane::raw(ALL), |_| true)), [8]);
    }

    #[test]
    fn failures_beyond_the_limit_are_still_reported() {
        for count in [MAX_FAILURES, MAX_FAILURES + 1] {
            let mut tracker = ConsumptionTracker::default();
            let last = deliver(&mut tracker, 10_000, true);
            let first = deliver(&mut tracker, 1, true);
            for number in 0..count {
                let late = deliver(&mut tracker, 2 + number as i64, false);
                tracker.consumed(&Consumed { disposition: Disposition::Failed, ..late });
            }
            tracker.consumed(&first);
            tracker.consumed(&last);
            let due = tracker.due(Lane::raw(ALL), |_| true);
            let results: Vec<_> =
                due.iter().map(|o| (o.id, o.result.has_earlier_failure)).collect();
            assert_eq!(results, [(1, count > MAX_FAILURES), (10_000, true)]);
        }
    }

    #[test]
    fn failure_is_kept_until_the_ack_is_due() {
        let mut tracker = ConsumptionTracker::default();
        let first = deliver(&mut tracker, 1, false);
        let mut second = deliver(&mut tracker, 2, true);
        second.disposition = Disposition::Failed;
        tracker.consumed(&second);
        tracker.consumed(&first);
        let due: Vec<_> = tracker
            .due(Lane::raw(ALL), |_| true)
            .iter()
            .map(|o| (o.id, o.result.disposition))
            .collect();
        assert_eq!(due, [(2, Disposition::Failed)]);
    }
}
