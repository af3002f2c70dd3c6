//! Divides a sender's messages by [route](crate::wire::route::Route), so that an acknowledgement
//! neither waits for the readers of other routes nor reports their failures.

use super::Rsvp;
use super::consumption::Source;
use super::ledger::Stream;
use crate::types::capabilities::is_rgroups;
use crate::types::message::is_rpc_request;
use crate::types::route::named_route;
use crate::types::signature::fnv1a;
use crate::wire::envelope::AckEntry;
use crate::wire::route::{RouteFrame, RouteKind, same_route_len};
use crate::wire::{Address, Flags, Hints};
use crate::{Cx, Message, MessageRun, RunFlow};

/// The messages of one source on one route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    pub(super) source: Source,
    /// A hash of the route. A collision only makes an acknowledgement cover more messages.
    pub(super) route: u64,
}

pub(super) const RAW: u64 = 0;
/// All RPC requests share a lane, because only a flush waits for them.
const REQUESTS: u64 = 1;

impl Lane {
    pub(super) fn raw(source: Source) -> Self {
        Self { source, route: RAW }
    }

    /// Returns the lanes of `source`, in the order of this type.
    pub(super) fn all_of(source: Source) -> core::ops::RangeInclusive<Self> {
        Self::raw(source)..=Self { source, route: u64::MAX }
    }

    pub(super) fn is_named(self) -> bool {
        self.route != RAW
    }

    /// Returns the report of a failure in this lane. `id` is that of the failed message, if any.
    pub(super) fn failure(self, id: Option<u64>) -> AckEntry {
        AckEntry::Failure { route: self.route, multicast: self.is_multicast(), id }
    }

    pub(super) fn is_multicast(self) -> bool {
        self.source.1
    }

    fn of_requests(source: Source) -> Option<Self> {
        let lane = Self { source, route: REQUESTS };
        lane.is_multicast().then_some(lane)
    }

    /// Returns the lane of the route `key`, or `None` if nothing waits for its consumption.
    fn of_route(source: Source, key: &[u8]) -> Option<Self> {
        match RouteKind::of(key) {
            Some(RouteKind::Raw) => Some(Self::raw(source)),
            Some(RouteKind::Method) => Self::of_requests(source),
            Some(RouteKind::Control) => None,
            Some(RouteKind::Topic | RouteKind::Fork | RouteKind::Prefix) | None => {
                Some(Self { source, route: fnv1a(key) })
            }
        }
    }
}

impl Rsvp {
    /// Returns the lane of `m`, or `None` if nothing waits for its consumption.
    #[inline]
    pub(super) fn lane_of(&self, source: Source, m: &Message) -> Option<Lane> {
        if self.sees_fragments {
            return Some(Lane::raw(source));
        }
        if is_rpc_request(m) {
            return Lane::of_requests(source);
        }
        match named_route(source.0, m) {
            Some(key) => Lane::of_route(source, &key),
            None => Some(Lane::raw(source)),
        }
    }

    /// Returns the hash of the route of an outgoing message, or `None` if no confirmation covers it.
    pub(super) fn route_of(&self, m: &Message, cx: &Cx<'_>) -> Option<u64> {
        self.lane_of((cx.local(), m.is_multicast()), m).map(|lane| lane.route)
    }

    /// Enters an outgoing message of the application in the ledger, and returns its stream.
    pub(super) fn record_sent(&mut self, m: &Message, cx: &Cx<'_>) -> Option<Stream> {
        // A message to a subset is entered for each addressee.
        let is_for_subset = m.is_multicast() && m.sync.as_ref().is_some_and(|s| s.to.is_some());
        if m.serial == 0 || m.has(Flags::NO_RELIABILITY) || is_for_subset {
            return None;
        }
        let dest = m.dest.as_ref().and_then(Address::uuid);
        let stream = Stream { route: self.route_of(m, cx)?, dest };
        self.ledger.record_sent(stream, m.hints.contains(Hints::DIRECT));
        Some(stream)
    }

    /// Like [`Rsvp::record_sent`], for a run.
    pub(super) fn record_sent_run(&mut self, run: &MessageRun) {
        let source = (run.src, run.is_multicast());
        let mut rest = &run.payloads[..];
        while let Some(first) = rest.first() {
            let lane = match RouteFrame::read(first) {
                Some(frame) if !self.sees_fragments => Lane::of_route(source, frame.route),
                _ => Some(Lane::raw(source)),
            };
            if let Some(lane) = lane {
                self.ledger
                    .record_sent(Stream { route: lane.route, dest: run.to() }, run.is_direct);
            }
            rest = &rest[same_route_len(rest)..];
        }
    }

    /// Counts messages that request no acknowledgement.
    pub(super) fn track_messages(&mut self, source: Source, mut messages: &mut [Message]) {
        while let Some((first, others)) = messages.split_first() {
            let lane = self.lane_of(source, first);
            let count = 1 + others.iter().take_while(|m| self.lane_of(source, m) == lane).count();
            let (same_lane, rest) = messages.split_at_mut(count);
            if let Some(lane) = lane {
                self.acks.tracker.track_batch(lane, same_lane, &self.streams);
            }
            messages = rest;
        }
    }

    /// Counts a run.
    #[inline]
    pub(super) fn track_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if run.payloads.iter().any(|payload| RouteFrame::has_magic(payload))
            && is_rgroups(run.src)
            && !self.sees_fragments
        {
            return self.track_framed_run(run, cx);
        }
        self.track_in_lane(Lane::raw((run.src, run.is_multicast())), run)
    }

    /// Counts a run with frames. If it has several routes, passes it on as one run for each.
    #[inline(never)]
    fn track_framed_run(&mut self, run: &mut MessageRun, cx: &mut Cx<'_>) -> RunFlow {
        if same_route_len(&run.payloads) == run.len() {
            return self.track_by_first_route(run);
        }
        let whole = MessageRun { payloads: core::mem::take(&mut run.payloads), ..*run };
        for mut part in whole.split_by_route() {
            if self.track_by_first_route(&mut part) == RunFlow::Pass {
                cx.run_up(part);
            } else {
                cx.up_again(part.into_batch());
            }
        }
        RunFlow::Pass
    }

    fn track_by_first_route(&mut self, run: &mut MessageRun) -> RunFlow {
        let source = (run.src, run.is_multicast());
        let lane = match run.payloads.first().and_then(|payload| RouteFrame::read(payload)) {
            Some(frame) => Lane::of_route(source, frame.route),
            None => Some(Lane::raw(source)),
        };
        lane.map_or(RunFlow::Pass, |lane| self.track_in_lane(lane, run))
    }

    #[inline]
    fn track_in_lane(&mut self, lane: Lane, run: &mut MessageRun) -> RunFlow {
        let Some(segment_id) = self.acks.tracker.track_run(lane, run.len()) else {
            return RunFlow::Split;
        };
        run.account.segment_id = segment_id;
        RunFlow::Pass
    }
}
