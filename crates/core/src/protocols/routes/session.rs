//! A *session*: all that this member and one peer know about each other.
//!
//! Reliable unicast can lose messages around an exclusion or a merge, and can deliver old ones after it.
//! Frames are therefore numbered, and any irregularity replaces the session at both ends.

use super::accounts::Accounts;
use super::interest::{Entries, OwnInterest, PeerInterest};
use super::queue_limit::{MIN_LIMIT, QueueLimit};
use super::scheduler::{Content, Scheduler};
use super::stalls::Stall;
use super::subscribing::LateSubscribes;
use super::target::{Class, OPAQUE, reply_route};
use super::windows::{RESERVE_PER_ROUTE, Windows};
use super::{CHECK, MessagesMissed, REPORT, ReplyBacklog, SEND, cost_of};
use crate::wire::envelope::Abandoned;
use crate::wire::session::{
    CREDIT_LEN, FrameKind, HASH_LEN, RouteHash, SessionFrame, SessionId, write_credits,
    write_hashes,
};
use crate::wire::{self, Body, Extension};
use crate::{AckEvent, Cx, Dir, Mark, Time, Uuid};
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The time without a report after which the first ping is sent. It doubles up to the maximum.
const MIN_PING_INTERVAL: Duration = Duration::from_secs(2);
const MAX_PING_INTERVAL: Duration = Duration::from_secs(8);
/// How long a notice of full windows is valid. The peer repeats it every second.
const BLOCKED_NOTICE_LIFETIME: Duration = Duration::from_secs(3);

/// A frame that the peer has not confirmed.
#[derive(Debug)]
struct Unconfirmed {
    number: u64,
    cost: u64,
    kind: UnconfirmedKind,
}

#[derive(Clone, Copy, Debug)]
enum UnconfirmedKind {
    Open,
    /// The notice of a [borrowed](super::borrowing) table. Until it has arrived, the peer may lack messages of
    /// any topic without knowing that.
    Borrowed,
    /// A part of an entry of the scheduler.
    Scheduled {
        content: Content,
        is_last: bool,
    },
}

impl Unconfirmed {
    /// Returns the topic whose messages the peer may lack without this frame, and the position of the first.
    /// [`OPAQUE`] stands for any topic.
    fn topic(&self) -> Option<(RouteHash, u64)> {
        match &self.kind {
            UnconfirmedKind::Open => None,
            UnconfirmedKind::Borrowed => Some((OPAQUE, 0)),
            UnconfirmedKind::Scheduled { content, .. } => {
                let messages =
                    content.messages().filter(|messages| messages.class == Class::Topic)?;
                Some((messages.route, messages.position))
            }
        }
    }

    fn delays_leave(&self) -> bool {
        match self.kind {
            UnconfirmedKind::Open => false,
            UnconfirmedKind::Borrowed => true,
            UnconfirmedKind::Scheduled { content, .. } => content.delays_leave(),
        }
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
    /// When the last frame arrived, or else when the session began.
    pub(super) heard_at: Time,

    /// The number of frames that this member has sent.
    sent: u64,
    /// Whether the peer is yet to learn that it may lack messages from before this session.
    pub(super) has_lost_messages: bool,
    /// Whether this member's close has [listed](super::abandoning) the unsent frames as lost. They are not sent.
    pub(super) has_given_up: bool,
    pub(super) interest: PeerInterest,
    /// The members that were asked to [lend](super::borrowing) the table of the peer.
    pub(super) asked_lenders: BTreeSet<Uuid>,
    /// The value of `received` when the peer was last asked to lend a table.
    received_before_borrow: u64,
    pub(super) windows: Windows,
    pub(super) scheduler: Scheduler,
    unconfirmed: VecDeque<Unconfirmed>,
    /// The total cost of `unconfirmed`.
    in_flight: u64,
    queue_limit: QueueLimit,
    ping: Ping,
    /// The number of the last ping, or 0.
    last_ping: u64,
    /// The windows for which messages waited at the last check.
    stalls: BTreeMap<RouteHash, Stall>,
    /// When the peer last returned any credit.
    last_credit: Time,
    /// Whether the streams that wait for this peer are yet to be woken for that credit.
    pub(super) has_new_credit: bool,
    pub(super) next_exclusion: Time,
    /// The full windows that the peer is to be told. It is empty once they are sent, and `None` if none were
    /// full at the last check or since.
    pub(super) blocked_notice: Option<Vec<RouteHash>>,
    /// The routes of replies whose backlog has been reported as full.
    full_replies: BTreeSet<RouteHash>,
    /// The version of this member's interest that the peer has confirmed, or 0.
    pub(super) confirmed_version: u64,
    /// The latest version for which a subscribe had completed before this session.
    pub(super) promised_version: u64,
    /// Whether a subscribe has given up on the peer, and no report has arrived since.
    pub(super) is_silent: bool,
    /// The subscribes that have completed without the peer's confirmation, by the version that they need.
    pub(super) late_subscribes: BTreeMap<u64, LateSubscribes>,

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
    /// The windows at this member that the peer has reported as full, and when that notice expires.
    pub(super) peer_blocked_on: Option<(Vec<RouteHash>, Time)>,
    /// The slices of each route's incomplete message.
    pub(super) partial_messages: BTreeMap<RouteHash, Vec<u8>>,
    /// The part of a third member's table that the peer has lent so far.
    pub(super) partial_table: Entries,
    /// What the peer has given up on, if it is leaving without a complete close.
    pub(super) abandoned: Option<Box<Abandoned>>,
}

impl Session {
    pub(super) fn new(id: SessionId, max_credits: u64, own: &mut OwnInterest, now: Time) -> Self {
        let mut scheduler = Scheduler::default();
        let (hashes, version) = own.snapshot();
        scheduler.push(Content::Snapshot { version }, hashes);
        Self {
            id,
            max_credits,
            heard_at: now,
            sent: 0,
            has_lost_messages: false,
            has_given_up: false,
            interest: PeerInterest::default(),
            asked_lenders: BTreeSet::new(),
            received_before_borrow: 0,
            windows: Windows::new(max_credits),
            scheduler,
            unconfirmed: VecDeque::new(),
            in_flight: 0,
            queue_limit: QueueLimit::default(),
            ping: Ping::Idle,
            last_ping: 0,
            stalls: BTreeMap::new(),
            last_credit: Time::ZERO,
            has_new_credit: false,
            next_exclusion: Time::ZERO,
            blocked_notice: None,
            full_replies: BTreeSet::new(),
            peer_blocked_on: None,
            confirmed_version: 0,
            promised_version: own.promised_version,
            is_silent: false,
            late_subscribes: BTreeMap::new(),
            received: 0,
            may_lack_messages: false,
            unreported: 0,
            is_report_requested: false,
            accounts: Accounts::default(),
            partial_messages: BTreeMap::new(),
            partial_table: Entries::default(),
            abandoned: None,
        }
    }

    /// Takes over the obligations of the session that this one replaces.
    pub(super) fn succeed(&mut self, previous: Self) {
        self.has_lost_messages |= previous.may_lack_topics_before(u64::MAX);
        self.full_replies = previous.full_replies;
        self.may_lack_messages |= previous.may_lack_messages;
        self.is_silent = previous.is_silent;
        self.late_subscribes = previous.late_subscribes;
        self.abandoned = previous.abandoned;
    }

    /// Ends the session with a peer that has left.
    pub(super) fn end(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        self.report_late_subscribes(peer, u64::MAX, cx);
        if let Some(abandoned) = &self.abandoned {
            self.report_abandoned(abandoned, cx);
        }
        self.scheduler = Scheduler::default();
        self.report_reply_backlogs(peer, cx);
        cx.watch_unsent(peer, None);
    }

    /// Returns whether the peer may lack a topic's message below `position`, without knowing that.
    pub(super) fn may_lack_topics_before(&self, position: u64) -> bool {
        self.has_lost_messages
            || self.scheduler.earliest_position().is_some_and(|earliest| earliest < position)
            || self
                .unconfirmed
                .iter()
                .filter_map(Unconfirmed::topic)
                .any(|(_, first)| first < position)
    }

    /// Returns the topic of each unconfirmed frame in order, with the number of frames up to it, and then the
    /// topics with unsent messages, with `u64::MAX`.
    pub(super) fn unconfirmed_topics(&self) -> impl Iterator<Item = (RouteHash, u64)> {
        let sent = self.unconfirmed.iter().filter_map(|frame| {
            let (route, _) = frame.topic()?;
            Some((route, frame.number + 1))
        });
        sent.chain(self.scheduler.topics().map(|route| (route, u64::MAX)))
    }

    /// Returns the bytes that delay a leave, and whose arrival the peer has not confirmed.
    pub(super) fn owed_bytes(&self) -> u64 {
        let owed = self.unconfirmed.iter().filter(|frame| frame.delays_leave());
        self.scheduler.owed_bytes() + owed.map(|frame| frame.cost).sum::<u64>()
    }

    /// Sends the frames that are due. Returns their number, and that of the replies that have expired.
    pub(super) fn send(&mut self, peer: Uuid, frame_len: usize, cx: &mut Cx<'_>) -> (u64, u64) {
        let before = self.sent;
        while self.is_report_urgent() {
            self.send_report(peer, frame_len, cx);
        }
        if let Ping::Due { next, interval } = self.ping {
            self.ping = Ping::At { time: next, interval };
            self.send_ping(peer, cx);
        }
        if let Some(windows) = self.blocked_notice.as_mut().filter(|windows| !windows.is_empty()) {
            let hashes =
                write_hashes(core::mem::take(windows).into_iter().take(frame_len / HASH_LEN));
            self.send_frame(peer, FrameKind::Blocked, hashes, cx);
        }
        let mut expired = 0;
        if !self.scheduler.is_empty() {
            expired = self.release(peer, frame_len, cx);
        }
        self.send_abandoned(peer, cx);
        if self.scheduler.reply_bytes() > self.max_credits || !self.full_replies.is_empty() {
            self.report_reply_backlogs(peer, cx);
        }
        (self.sent - before, expired)
    }

    /// Returns whether few enough bytes of `route` are unsent that a request may follow them. It can no longer
    /// be withdrawn or shed once it is in the scheduler.
    pub(super) fn takes_request(&self, route: RouteHash) -> bool {
        self.scheduler.bytes_of(route) < self.queue_limit.limit()
    }

    fn send_ping(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        self.last_ping = self.send_frame(peer, FrameKind::Ping, Bytes::new(), cx);
    }

    /// Sends a ping, unless no frame is unconfirmed or an earlier ping will confirm some.
    pub(super) fn request_report(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        if self.unconfirmed.front().is_some_and(|oldest| oldest.number > self.last_ping) {
            self.send_ping(peer, cx);
        }
    }

    /// Returns whether the peer has sent a frame, also since it was last asked for a table. One that pauses
    /// would otherwise find many requests, and answer each with a copy.
    pub(super) fn may_lend(&self) -> bool {
        self.received > self.received_before_borrow
    }

    /// Asks the peer for its copy of the table of `owner`.
    pub(super) fn send_borrow(&mut self, peer: Uuid, owner: Uuid, cx: &mut Cx<'_>) {
        self.received_before_borrow = self.received;
        self.send_frame(peer, FrameKind::Borrow { owner }, Bytes::new(), cx);
    }

    /// Tells the peer that this member skips the topics that this `version` of its table lacks.
    pub(super) fn send_borrowed(&mut self, peer: Uuid, version: u64, cx: &mut Cx<'_>) {
        let number = self.send_frame(peer, FrameKind::Borrowed { version }, Bytes::new(), cx);
        self.await_confirmation(number, cost_of(0), UnconfirmedKind::Borrowed);
    }

    fn send_abandoned(&mut self, peer: Uuid, cx: &mut Cx<'_>) {
        while let Some(route) = self.scheduler.abandoned.pop() {
            self.send_frame(peer, FrameKind::Abandon { route }, Bytes::new(), cx);
        }
    }

    /// Reports the methods whose unsent replies have exceeded `max_credits`, or have fallen to half of it.
    #[inline(never)]
    fn report_reply_backlogs(&mut self, caller: Uuid, cx: &mut Cx<'_>) {
        let report = |route, is_full, cx: &mut Cx<'_>| {
            ReplyBacklog { caller, method: reply_route(route), is_full }.notify(cx);
        };
        self.full_replies.retain(|route| {
            let is_full = self.scheduler.bytes_of(*route) > self.max_credits / 2;
            if !is_full {
                report(*route, false, cx);
            }
            is_full
        });
        if self.scheduler.reply_bytes() <= self.max_credits {
            return;
        }
        for (route, bytes) in self.scheduler.replies() {
            if bytes > self.max_credits && self.full_replies.insert(route) {
                report(route, true, cx);
            }
        }
    }

    /// Applies the credit that the peer has returned. Even none shows that its readers progress.
    pub(super) fn credit(&mut self, window: RouteHash, bytes: u64, now: Time) {
        self.windows.credit(window, bytes);
        self.last_credit = now;
        self.has_new_credit = true;
        if let Some(stall) = self.stalls.get_mut(&window) {
            stall.since = now;
        }
    }

    /// Replaces the windows for which messages wait. Returns whether one has exceeded its limit.
    pub(super) fn review_stalls(
        &mut self,
        mut stalls: BTreeMap<RouteHash, Stall>,
        now: Time,
    ) -> bool {
        for (window, stall) in &mut stalls {
            if let Some(earlier) = self.stalls.get(window) {
                stall.since = earlier.since;
            }
            // Such a window waits for the credit of other routes.
            if self.windows.is_idle(*window) {
                stall.since = stall.since.max(self.last_credit);
            }
        }
        self.stalls = stalls;
        let mut full: Vec<RouteHash> = self.stalls.keys().copied().collect();
        full.extend(self.windows.full_routes().filter(|window| !self.stalls.contains_key(window)));
        // A peer that answers no ping is not sent ever more frames.
        if !matches!(self.ping, Ping::At { interval, .. } if interval > MIN_PING_INTERVAL) {
            self.blocked_notice = Some(full).filter(|full| !full.is_empty());
        }
        self.peer_blocked_on.take_if(|(_, expires)| *expires <= now);
        self.stalls
            .values()
            .any(|stall| stall.limit.is_some_and(|limit| now.since(stall.since) >= limit))
    }

    /// Records the peer's notice of full windows.
    pub(super) fn note_peer_blocked(&mut self, windows: Vec<RouteHash>, now: Time) {
        self.peer_blocked_on = Some((windows, now + BLOCKED_NOTICE_LIFETIME));
        self.expedite_report();
    }

    /// Returns whether the periodic check has anything to do.
    pub(super) fn needs_check(&self) -> bool {
        self.awaits_report() || self.peer_blocked_on.is_some() || self.blocked_notice.is_some()
    }

    /// Sends frames of the scheduler while the transport's queue is short. Returns the number of replies that
    /// have expired.
    fn release(&mut self, peer: Uuid, frame_len: usize, cx: &mut Cx<'_>) -> u64 {
        if self.has_given_up {
            cx.mark(Mark::AbandonedFramesWithheld);
            cx.watch_unsent(peer, None);
            return 0;
        }
        let unsent = cx.unsent_to(peer);
        let room = self.queue_limit.room(unsent, cx.now);
        let before = self.in_flight;
        let limit = (before + room).clamp(self.min_in_flight(), self.max_credits);
        let mut expired = 0;
        while self.in_flight < limit {
            expired += self.scheduler.expire_next(cx.now);
            self.send_abandoned(peer, cx);
            let Some(frame) = self.scheduler.pop(frame_len) else { break };
            let cost = cost_of(frame.payload.len());
            let kind =
                UnconfirmedKind::Scheduled { content: frame.content, is_last: frame.is_last };
            let number = self.send_frame(peer, frame.kind, frame.payload, cx);
            self.await_confirmation(number, cost, kind);
        }
        let released = self.in_flight - before;
        self.queue_limit.record_release(released);
        cx.watch_unsent(peer, Some(unsent + released));
        expired
    }

    /// Returns the bytes that may be in flight even if other traffic fills the transport's queue.
    fn min_in_flight(&self) -> u64 {
        MIN_LIMIT.min(self.max_credits)
    }

    /// Sends a frame, and returns its number. The first one is preceded by `Open`.
    fn send_frame(&mut self, peer: Uuid, kind: FrameKind, payload: Bytes, cx: &mut Cx<'_>) -> u64 {
        if self.sent == 0 {
            let open = FrameKind::Open { has_lost_messages: self.has_lost_messages };
            self.transmit(peer, open, Bytes::new(), cx);
            self.await_confirmation(0, 0, UnconfirmedKind::Open);
        }
        let number = self.sent;
        self.transmit(peer, kind, payload, cx);
        number
    }

    fn await_confirmation(&mut self, number: u64, cost: u64, kind: UnconfirmedKind) {
        self.unconfirmed.push_back(Unconfirmed { number, cost, kind });
        self.in_flight += cost;
    }

    fn transmit(&mut self, peer: Uuid, kind: FrameKind, payload: Bytes, cx: &mut Cx<'_>) {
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
        self.is_report_requested = self.accounts.has_credit();
        self.send_frame(peer, FrameKind::Report { received: self.received }, credits, cx);
    }

    pub(super) fn has_report(&self) -> bool {
        self.unreported > 0 || self.accounts.has_credit()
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
            if let UnconfirmedKind::Scheduled { content, is_last: true } = frame.kind
                && let Content::Snapshot { version } | Content::Subscribe { version } = content
            {
                self.confirmed_version = self.confirmed_version.max(version);
            }
        }
        if self.in_flight == 0 {
            cx.watch_unsent(peer, None);
        }
        for (route, is_prefix) in self.report_late_subscribes(peer, self.confirmed_version, cx) {
            cx.raise(Dir::Up, AckEvent::LateSubscribe { peer, route, is_prefix });
        }
    }

    /// Reports a gap for each late subscribe that needs `version` or an earlier one, and returns their
    /// [entries](LateSubscribes::entries).
    fn report_late_subscribes(
        &mut self,
        peer: Uuid,
        version: u64,
        cx: &mut Cx<'_>,
    ) -> BTreeSet<(RouteHash, bool)> {
        let mut entries = BTreeSet::new();
        while let Some(first) = self.late_subscribes.first_entry().filter(|e| *e.key() <= version) {
            let late = first.remove();
            for route in late.routes {
                MessagesMissed { from: peer, route, is_reunion: false }.notify(cx);
            }
            entries.extend(late.entries);
        }
        entries
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        self.windows.check_invariants(check);
        self.scheduler.check_invariants(check);
        self.accounts.check_invariants(check);
        let in_flight = self.unconfirmed.iter().map(|frame| frame.cost).sum();
        check.total(self.in_flight, in_flight, "bytes in flight");
        let has_frames = !self.scheduler.is_empty() && !self.has_given_up;
        let may_send = has_frames && self.in_flight < self.min_in_flight();
        check.timer(may_send || self.is_report_urgent(), SEND, "frames that are due");
        check.timer(self.has_report() && !self.is_report_urgent(), REPORT, "a report");
        check.timer(!self.unconfirmed.is_empty(), CHECK, "unconfirmed frames");
        if check.is_at_rest() {
            check.empty(self.unconfirmed.len(), "unconfirmed frames");
            check.empty(self.partial_messages.len(), "partial messages");
            check.empty(self.late_subscribes.len(), "late subscribes");
            check.empty(self.full_replies.len(), "full backlogs of replies");
            check.require(!self.interest.is_incomplete(), "the interest of every peer is known");
        }
    }
}
