//! A *session*: all that this member and one peer know about each other.
//!
//! Reliable unicast can lose messages around an exclusion or a merge, and can deliver old ones after it.
//! Frames are therefore numbered, and any irregularity replaces the session at both ends.

use super::accounts::Accounts;
use super::interest::{OwnInterest, PeerInterest};
use super::queue_limit::{MIN_LIMIT, QueueLimit};
use super::scheduler::{Content, Scheduler};
use super::windows::{RESERVE_PER_ROUTE, Windows};
use super::{CHECK, MessagesMissed, REPORT, SEND, cost_of};
use crate::wire::route::Route;
use crate::wire::session::{
    CREDIT_LEN, FrameKind, RouteHash, SessionFrame, SessionId, write_credits,
};
use crate::wire::{self, Body, Extension};
use crate::{Cx, Time, Uuid};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The time without a report after which the first ping is sent. It doubles up to the maximum.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(2);
const MAX_PING_INTERVAL: Duration = Duration::from_secs(8);

/// A frame that the peer has not confirmed.
#[derive(Debug)]
struct Unconfirmed {
    number: u64,
    cost: u64,
    kind: FrameKind,
    /// See [`Frame::version`](super::scheduler::Frame).
    version: u64,
}

impl Unconfirmed {
    fn has_messages(&self) -> bool {
        matches!(self.kind, FrameKind::Chunk { .. } | FrameKind::Slice { .. })
    }
}

/// When the next ping is due.
#[derive(Clone, Copy, Debug)]
enum Ping {
    /// A report has arrived since the last check, or none is awaited.
    Idle,
    At {
        time: Time,
        interval: Duration,
    },
    Due {
        next: Time,
        interval: Duration,
    },
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) id: SessionId,
    max_credits: u64,

    /// The number of frames that this member has sent.
    sent: u64,
    /// Whether the peer is yet to learn that it may lack messages from before this session.
    pub(super) has_lost_messages: bool,
    pub(super) interest: PeerInterest,
    pub(super) windows: Windows,
    pub(super) scheduler: Scheduler,
    unconfirmed: VecDeque<Unconfirmed>,
    /// The total cost of `unconfirmed`.
    in_flight: u64,
    queue_limit: QueueLimit,
    ping: Ping,
    /// The version of this member's interest that the peer has confirmed, or 0.
    pub(super) confirmed_version: u64,
    /// Whether a subscribe has given up on the peer, and no report has arrived since.
    pub(super) is_silent: bool,
    /// The subscribes that have completed without the peer's confirmation, by the version that they need.
    pub(super) late_subscribes: BTreeMap<u64, Vec<Option<Route>>>,

    /// The number of frames that this member has received.
    pub(super) received: u64,
    /// Whether the peer may have published without this member, although it cannot know that. It stops doing
    /// so when it opens this session.
    pub(super) may_lack_messages: bool,
    /// The cost of the received frames that this member has not confirmed.
    pub(super) unreported: u64,
    /// Whether the peer waits for a report.
    pub(super) is_report_requested: bool,
    pub(super) accounts: Accounts,
    /// The slices of each route's incomplete message.
    pub(super) partial_messages: BTreeMap<RouteHash, Vec<u8>>,
}

impl Session {
    pub(super) fn new(id: SessionId, max_credits: u64, own: &mut OwnInterest) -> Self {
        let mut scheduler = Scheduler::default();
        let (hashes, version) = own.snapshot();
        scheduler.push(Content::Snapshot { version }, hashes);
        Self {
            id,
            max_credits,
            sent: 0,
            has_lost_messages: false,
            interest: PeerInterest::default(),
            windows: Windows::new(max_credits),
            scheduler,
            unconfirmed: VecDeque::new(),
            in_flight: 0,
            queue_limit: QueueLimit::default(),
            ping: Ping::Idle,
            confirmed_version: 0,
            is_silent: false,
            late_subscribes: BTreeMap::new(),
            received: 0,
            may_lack_messages: false,
            unreported: 0,
            is_report_requested: false,
            accounts: Accounts::default(),
            partial_messages: BTreeMap::new(),
        }
    }

    /// Takes over the obligations of the session that this one replaces.
    pub(super) fn succeed(&mut self, previous: Self) {
        self.has_lost_messages |=
            previous.has_lost_messages || previous.unconfirmed_message_bytes() > 0;
        self.may_lack_messages |= previous.may_lack_messages;
        self.is_silent = previous.is_silent;
        self.late_subscribes = previous.late_subscribes;
    }

    /// Returns whether the peer wants `route`, and has no room for a message of `cost` bytes.
    pub(super) fn blocks(&self, route: RouteHash, cost: u64) -> bool {
        self.interest.wants(route) && !self.windows.fits(route, cost)
    }

    /// Returns the bytes of the admitted messages that the peer may lack.
    pub(super) fn unconfirmed_message_bytes(&self) -> u64 {
        let sent = self.unconfirmed.iter().filter(|frame| frame.has_messages());
        self.scheduler.message_bytes() + sent.map(|frame| frame.cost).sum::<u64>()
    }

    /// Sends the frames that are due, and returns their number.
    pub(super) fn send(&mut self, peer: Uuid, frame_len: usize, cx: &mut Cx<'_>) -> u64 {
        let before = self.sent;
        if self.sent == 0 {
            let open = FrameKind::Open { has_lost_messages: self.has_lost_messages };
            self.send_awaited(peer, open, Bytes::new(), 0, cx);
        }
        while self.is_report_urgent() {
            self.send_report(peer, frame_len, cx);
        }
        if let Ping::Due { next, interval } = self.ping {
            self.ping = Ping::At { time: next, interval };
            self.send_frame(peer, FrameKind::Ping, Bytes::new(), cx);
        }
        if !self.scheduler.is_empty() {
            self.release(peer, frame_len, cx);
        }
        self.sent - before
    }

    /// Sends frames of the scheduler while the transport's queue is short.
    fn release(&mut self, peer: Uuid, frame_len: usize, cx: &mut Cx<'_>) {
        let unsent = cx.unsent_to(peer);
        let room = self.queue_limit.room(unsent, cx.now);
        let before = self.in_flight;
        let limit = (before + room).clamp(self.min_in_flight(), self.max_credits);
        while self.in_flight < limit
            && let Some(frame) = self.scheduler.pop(frame_len)
        {
            self.send_awaited(peer, frame.kind, frame.payload, frame.version, cx);
        }
        let released = self.in_flight - before;
        self.queue_limit.record_release(released);
        cx.watch_unsent(peer, Some(unsent + released));
    }

    /// Returns the bytes that may be in flight even if other traffic fills the transport's queue.
    fn min_in_flight(&self) -> u64 {
        MIN_LIMIT.min(self.max_credits)
    }

    fn send_awaited(
        &mut self,
        peer: Uuid,
        kind: FrameKind,
        payload: Bytes,
        version: u64,
        cx: &mut Cx<'_>,
    ) {
        let cost = cost_of(payload.len());
        self.unconfirmed.push_back(Unconfirmed { number: self.sent, cost, kind, version });
        self.in_flight += cost;
        self.send_frame(peer, kind, payload, cx);
    }

    fn send_frame(&mut self, peer: Uuid, kind: FrameKind, payload: Bytes, cx: &mut Cx<'_>) {
        let frame = SessionFrame { session: self.id, number: self.sent, kind };
        self.sent += 1;
        let body = if payload.is_empty() { Body::Empty } else { Body::bytes(payload) };
        let message = wire::Message::unicast(peer, body).into_control();
        cx.send_down(message.with_extension(Extension::Session(Box::new(frame))));
    }

    fn send_report(&mut self, peer: Uuid, frame_len: usize, cx: &mut Cx<'_>) {
        let credits = core::iter::from_fn(|| self.accounts.take_credit());
        let credits = write_credits(credits.take(frame_len / CREDIT_LEN));
        self.unreported = 0;
        self.is_report_requested = self.accounts.unreturned() > 0;
        self.send_frame(peer, FrameKind::Report { received: self.received }, credits, cx);
    }

    pub(super) fn has_report(&self) -> bool {
        self.unreported > 0 || self.accounts.unreturned() > 0
    }

    /// Returns whether the peer may be waiting for the next report.
    pub(super) fn is_report_urgent(&self) -> bool {
        // Half of the smallest window, and half of what may always be in flight.
        let credit_threshold = RESERVE_PER_ROUTE.min(self.max_credits / 8) / 2;
        self.is_report_requested
            || self.accounts.unreturned() > credit_threshold
            || self.unreported > self.min_in_flight() / 2
    }

    pub(super) fn expedite_report(&mut self) {
        self.is_report_requested |= self.has_report();
    }

    pub(super) fn awaits_report(&self) -> bool {
        !self.unconfirmed.is_empty() || !self.windows.is_empty()
    }

    /// Requests a report if none has arrived for a while. Only a later frame reveals the loss of the last
    /// one, in either direction.
    pub(super) fn ping_if_overdue(&mut self, now: Time) {
        self.ping = match self.ping {
            _ if !self.awaits_report() => Ping::Idle,
            Ping::Idle => Ping::At { time: now + MIN_PING_INTERVAL, interval: MIN_PING_INTERVAL },
            Ping::At { time, interval } if time <= now => {
                let interval = MAX_PING_INTERVAL.min(interval * 2);
                Ping::Due { next: now + interval, interval }
            }
            ping => ping,
        };
    }

    /// Records that the peer has received `count` frames.
    pub(super) fn confirm(&mut self, peer: Uuid, count: u64, cx: &mut Cx<'_>) {
        self.ping = Ping::Idle;
        self.is_silent = false;
        let confirmed = self.unconfirmed.partition_point(|frame| frame.number < count);
        for frame in self.unconfirmed.drain(..confirmed) {
            self.has_lost_messages = false;
            self.in_flight -= frame.cost;
            self.confirmed_version = self.confirmed_version.max(frame.version);
        }
        if self.in_flight == 0 {
            cx.watch_unsent(peer, None);
        }
        self.report_late_subscribes(peer, self.confirmed_version, cx);
    }

    /// Reports a gap for each late subscribe that needs `version` or an earlier one.
    pub(super) fn report_late_subscribes(&mut self, peer: Uuid, version: u64, cx: &mut Cx<'_>) {
        while let Some(entry) = self.late_subscribes.first_entry().filter(|e| *e.key() <= version) {
            for route in entry.remove() {
                MessagesMissed { from: peer, route }.notify(cx);
            }
        }
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.windows.check_invariants(check);
        self.scheduler.check_invariants(check);
        self.accounts.check_invariants(check);
        let in_flight = self.unconfirmed.iter().map(|frame| frame.cost).sum();
        check.total(self.in_flight, in_flight, "bytes in flight");
        let may_send = !self.scheduler.is_empty() && self.in_flight < self.min_in_flight();
        check.timer(may_send || self.is_report_urgent(), SEND, "frames that are due");
        check.timer(self.has_report() && !self.is_report_urgent(), REPORT, "a report");
        check.timer(!self.unconfirmed.is_empty(), CHECK, "unconfirmed frames");
        if check.is_at_rest() {
            check.empty(self.unconfirmed.len(), "unconfirmed frames");
            check.empty(self.partial_messages.len(), "partial messages");
            check.empty(self.late_subscribes.len(), "late subscribes");
            let is_known = !matches!(self.interest, PeerInterest::Incomplete(_));
            check.require(is_known, "the interest of every peer is known");
        }
    }
}
