//! Tracks how far JGroups members, and members without RSVP, have received this member's messages.
//! Flush, `confirm_delivery`, close and a full send window all depend on it.
//!
//! Such a member, a *responder*, answers each [receipt request] once the earlier messages of the same
//! stream have arrived. The responses have no id, so they are counted: if a responder owes `n`, it has
//! answered all but the last `n` requests of each stream. A count that is too high is safe, because
//! requests are repeated until the awaited one is no longer among the last `n`.
//!
//! JGroups responds before its application sees the batch that contains the request, but delivers one
//! batch of a sender at a time. A response therefore shows that the application has consumed the
//! multicasts that were known to have arrived when the request was sent.
//!
//! [receipt request]: crate::types::message::receipt_request_header

use super::ReliableMulticast;
use crate::types::capabilities;
use crate::wire::Extension;
use crate::{AckEvent, Checker, Cx, Dir, Duration, Time, TimerKey, Uuid, VecMap, ViewChange, wire};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

/// Timer for the next multicast request.
pub(super) const RECEIPTS: TimerKey = TimerKey(7);
/// The delay of a request, which lets one request follow the responses of several members.
const REQUEST_DELAY: Duration = Duration::from_millis(1);
/// The interval of requests without progress. JGroups ignores those of a member that it does not
/// know yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of missing responses at which a responder causes no further requests.
const MAX_OWED: usize = 256;
/// The assumed maximum delay of a view or a response.
const MAX_DELAY: Duration = Duration::from_secs(10);
/// The maximum number of earlier requests that a joiner is assumed to answer.
const MAX_RECENT: usize = 16;

/// The receipt requests of this member, and what their responses have shown.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    responders: VecMap<Uuid, Responder>,
    /// The seqno that some responder has yet to consume. Requests are sent while it is set.
    awaited: Option<i64>,
    /// The latest multicast requests. A joiner may receive some that precede its view here.
    recent: VecDeque<Request>,
    /// The ids of the unconfirmed synchronous multicasts that are requests, by seqno.
    sends: BTreeMap<i64, u64>,
    /// The members whose flushes wait for `awaited`.
    subscribers: BTreeSet<Uuid>,
}

/// A multicast receipt request.
#[derive(Clone, Copy, Debug)]
struct Request {
    seqno: i64,
    /// [`Responder::arrived`] when the request was sent.
    arrived_before: i64,
    sent_at: Time,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stream {
    #[default]
    Multicast,
    Unicast,
}

#[derive(Debug, Default)]
struct Responder {
    /// The stream in which the latest wait began.
    preferred: Stream,
    /// An upper bound on the number of responses that are still to come.
    owed: usize,
    /// The multicast requests that may be unanswered, oldest first.
    multicasts: VecDeque<Request>,
    /// The same for unicasts: the id of each synchronous send, or `None` for a repetition.
    unicasts: VecDeque<Option<u64>>,
    /// The seqno up to which this member's multicasts have arrived.
    arrived: i64,
    /// The seqno up to which the application has consumed them.
    consumed: i64,
}

impl Responder {
    /// Sends a request to `member`, which is this responder.
    fn request_by_unicast(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        self.record_unicast(None);
        cx.raise(Dir::Up, AckEvent::ReceiptRequestDue(Some(member)));
    }

    fn record_multicast(&mut self, request: Request) {
        self.owed += 1;
        self.multicasts.push_back(Request { arrived_before: self.arrived, ..request });
    }

    fn record_unicast(&mut self, send: Option<u64>) {
        self.owed += 1;
        self.unicasts.push_back(send);
    }

    /// Counts a response, and returns the synchronous unicast that it confirms.
    fn record_response(&mut self) -> Option<u64> {
        self.owed = self.owed.saturating_sub(1);
        if self.multicasts.len() > self.owed
            && let Some(request) = self.multicasts.pop_front()
        {
            self.arrived = request.seqno;
            self.consumed = request.arrived_before;
        }
        if self.unicasts.len() > self.owed { self.unicasts.pop_front()? } else { None }
    }

    /// Returns the stream in which another request follows a response. It is never both: if the
    /// application blocked one of them, `owed` would grow as fast as the other one advances.
    fn next_stream(&self, awaited: Option<i64>) -> Option<Stream> {
        let needs_multicast = awaited > Some(self.consumed);
        let needs_unicast = self.owed < MAX_OWED && self.unicasts.iter().any(Option::is_some);
        match (needs_multicast, needs_unicast) {
            (true, true) => Some(self.preferred),
            (true, false) => Some(Stream::Multicast),
            (false, true) => Some(Stream::Unicast),
            (false, false) => None,
        }
    }

    /// Corrects a count that is too high: old requests up to `stable` get no more responses.
    fn expire(&mut self, stable: i64, now: Time) {
        if !self.unicasts.is_empty() {
            return;
        }
        let is_expired = |r: &Request| r.seqno <= stable && now.since(r.sent_at) > MAX_DELAY;
        while self.multicasts.front().is_some_and(is_expired) {
            self.multicasts.pop_front();
        }
        self.owed = self.multicasts.len();
    }
}

impl Receipts {
    /// Returns whether the multicasts up to `seqno` have arrived at the responder `member`.
    pub(super) fn has_arrived(&self, member: Uuid, seqno: i64) -> bool {
        self.responders.get(&member).is_some_and(|responder| responder.arrived >= seqno)
    }

    /// Returns whether the multicasts up to `seqno` have arrived at all responders.
    pub(super) fn has_arrived_everywhere(&self, seqno: i64) -> bool {
        self.responders.values().all(|responder| responder.arrived >= seqno)
    }

    /// Sends requests until all responders have consumed the multicasts up to `seqno`.
    pub(super) fn request(&mut self, seqno: i64, cx: &mut Cx<'_>) {
        if self.awaited < Some(seqno) && self.responders.values().any(|r| r.consumed < seqno) {
            self.begin_wait(seqno);
            schedule_request(cx);
        }
    }

    /// Sends one request to `member` alone.
    pub(super) fn request_of(&mut self, member: Uuid, cx: &mut Cx<'_>) {
        if let Some(responder) = self.responders.get_mut(&member).filter(|r| r.owed < MAX_OWED) {
            responder.request_by_unicast(member, cx);
        }
    }

    fn begin_wait(&mut self, seqno: i64) {
        self.awaited = Some(seqno);
        for responder in self.responders.values_mut() {
            responder.preferred = Stream::Multicast;
        }
    }

    /// Records a multicast request. `send` is its id if it is a synchronous send.
    #[cold]
    pub(super) fn record_multicast(&mut self, seqno: i64, send: Option<u64>, cx: &mut Cx<'_>) {
        let request = Request { seqno, arrived_before: 0, sent_at: cx.now };
        if self.recent.len() == MAX_RECENT {
            self.recent.pop_front();
        }
        self.recent.push_back(request);
        for responder in self.responders.values_mut() {
            responder.record_multicast(request);
        }
        if let Some(id) = send.filter(|_| !self.responders.is_empty()) {
            self.sends.insert(seqno, id);
            self.begin_wait(seqno);
            cx.arm(RECEIPTS, cx.now + RETRY_INTERVAL);
        }
    }

    /// Records that the synchronous unicast `id` is a request.
    pub(super) fn record_unicast(&mut self, to: Uuid, id: u64) {
        if let Some(responder) = self.responders.get_mut(&to) {
            responder.preferred = Stream::Unicast;
            responder.record_unicast(Some(id));
        }
    }

    pub(super) fn install(&mut self, view: &ViewChange, cx: &mut Cx<'_>) {
        self.responders.retain(|member, _| view.contains(*member));
        self.subscribers.retain(|member| view.contains(*member));
        self.recent.retain(|request| cx.now.since(request.sent_at) <= MAX_DELAY);
        for &member in view.members.iter() {
            if member == cx.local() || capabilities::flushes(member) {
                continue;
            }
            let responder = self.responders.entry(member).or_insert_with(|| Responder {
                owed: self.recent.len(),
                multicasts: self.recent.clone(),
                ..Responder::default()
            });
            if view.reunites(member) {
                // These requests may have been lost in the partition, and their sends have ended.
                responder.unicasts.clear();
            }
        }
        self.remove_completed(cx);
    }

    /// Ends the waits that all responders have satisfied.
    fn remove_completed(&mut self, cx: &mut Cx<'_>) {
        let consumed = self.responders.values().map(|r| r.consumed).min().unwrap_or(i64::MAX);
        self.sends.retain(|seqno, _| *seqno > consumed);
        if self.awaited.take_if(|seqno| *seqno <= consumed).is_some() {
            self.subscribers.clear();
            cx.disarm(RECEIPTS);
        }
    }

    pub(super) fn check_invariants(&self, check: &mut Checker<'_>) {
        check.timer(self.awaited.is_some(), RECEIPTS, "receipt requests");
        check.require(
            self.awaited.is_some() || (self.sends.is_empty() && self.subscribers.is_empty()),
            "receipts are requested while an operation waits for them",
        );
        for responder in self.responders.values() {
            let unanswered = responder.multicasts.len().max(responder.unicasts.len());
            check.require(unanswered <= responder.owed, "unanswered requests are counted");
            check.require(responder.consumed <= responder.arrived, "consumption follows arrival");
        }
        if check.is_at_rest() {
            check.require(self.awaited.is_none(), "no receipt is awaited");
            check.only_members(self.responders.keys(), "the responders to receipt requests");
        }
    }
}

fn schedule_request(cx: &mut Cx<'_>) {
    let at = cx.now + REQUEST_DELAY;
    cx.arm_by(RECEIPTS, at);
}

impl ReliableMulticast {
    /// Handles the timer for the next request.
    pub(super) fn send_receipt_request(&mut self, cx: &mut Cx<'_>) {
        let Some(awaited) = self.receipts.awaited else { return };
        cx.arm(RECEIPTS, cx.now + RETRY_INTERVAL);
        let mut is_needed = false;
        for responder in self.receipts.responders.values_mut() {
            responder.expire(self.send_state.window.low(), cx.now);
            is_needed |= responder.consumed < awaited && responder.owed < MAX_OWED;
        }
        if is_needed && !self.repair.are_multicasts_held() {
            cx.raise(Dir::Up, AckEvent::ReceiptRequestDue(None));
        }
    }

    /// Handles the response of `by` to a request.
    #[cold]
    pub(super) fn receive_receipt(&mut self, by: Uuid, cx: &mut Cx<'_>) {
        let Some(responder) = self.receipts.responders.get_mut(&by) else { return };
        let before = responder.consumed;
        if let Some(id) = responder.record_response() {
            cx.raise(Dir::Up, AckEvent::ReceiptConfirmed { id, by });
        }
        match responder.next_stream(self.receipts.awaited) {
            Some(Stream::Multicast) => schedule_request(cx),
            Some(Stream::Unicast) => responder.request_by_unicast(by, cx),
            None => {}
        }
        let consumed = responder.consumed;
        if consumed > before {
            for (_, &id) in self.receipts.sends.range(before + 1..=consumed) {
                cx.raise(Dir::Up, AckEvent::ReceiptConfirmed { id, by });
            }
            for &subscriber in &self.receipts.subscribers {
                self.report_receipts(subscriber, cx);
            }
            self.receipts.remove_completed(cx);
        }
        self.report_send_window_state(cx);
    }

    /// Reports the responders' progress to `subscriber`, until they have consumed up to `last`.
    pub(super) fn collect_receipts(&mut self, subscriber: Uuid, last: i64, cx: &mut Cx<'_>) {
        self.receipts.request(last.min(self.send_state.to_confirm), cx);
        if self.receipts.awaited.is_some() {
            self.receipts.subscribers.insert(subscriber);
        }
        self.report_receipts(subscriber, cx);
    }

    fn report_receipts(&self, to: Uuid, cx: &mut Cx<'_>) {
        let mut consumed = Vec::new();
        for (&member, responder) in &self.receipts.responders {
            // Only GMS messages, such as the requests themselves, follow `to_confirm`.
            if responder.consumed >= self.send_state.to_confirm {
                consumed.push((member, self.send_state.window.received()));
            } else {
                consumed.push((member, responder.consumed));
            }
        }
        if to == cx.local() {
            cx.raise(Dir::Up, AckEvent::Receipts { sender: to, consumed });
        } else {
            cx.send_down(wire::Message::of_extension(to, Extension::Receipts(consumed)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(seqno: i64) -> Request {
        Request { seqno, arrived_before: 0, sent_at: Time::ZERO }
    }

    #[test]
    fn consumption_needs_a_request_that_follows_a_response() {
        let mut responder = Responder::default();
        responder.record_multicast(request(5));
        responder.record_multicast(request(6));
        responder.record_response();
        responder.record_response();
        assert_eq!((responder.arrived, responder.consumed), (6, 0));
        responder.record_multicast(request(7));
        responder.record_response();
        assert_eq!((responder.arrived, responder.consumed), (7, 6));
    }

    #[test]
    fn response_that_may_belong_to_either_stream_confirms_neither() {
        let mut responder = Responder::default();
        responder.record_multicast(request(5));
        responder.record_unicast(Some(1));
        assert_eq!((responder.record_response(), responder.arrived), (None, 0));
        assert_eq!((responder.record_response(), responder.arrived), (Some(1), 5));
    }

    #[test]
    fn late_response_does_not_confirm_a_later_request() {
        let mut responder = Responder::default();
        responder.record_unicast(None);
        responder.record_unicast(Some(2));
        assert_eq!([(); 3].map(|()| responder.record_response()), [None, Some(2), None]);
    }

    #[test]
    fn ignored_request_expires_once_it_is_old_and_stable() {
        let mut responder = Responder::default();
        responder.record_multicast(request(5));
        let later = Time::ZERO + MAX_DELAY * 2;
        responder.expire(5, Time::ZERO);
        responder.expire(4, later);
        assert_eq!(responder.owed, 1);
        responder.expire(5, later);
        assert_eq!(responder.owed, 0);
    }
}
