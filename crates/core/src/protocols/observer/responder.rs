//! A member's responses to [observers](super).
//!
//! The discovery layer owns the responder, because every stack that can be found has that layer,
//! and because no layer above it then sees a message of a non-member.

use super::messages::{Request, Response};
use crate::{AppEvent, Cx, DropReason, Message, Notice, Operation, ServiceId};
use crate::{ServiceRequest, Time, Uuid};
use alloc::string::String;
use bytes::Bytes;
use core::time::Duration;

/// The maximum number of requests handled per [`INTERVAL`], for all observers together.
pub(super) const MAX_REQUESTS: u32 = 100;
const INTERVAL: Duration = Duration::from_secs(1);

/// The service through which a member's driver reports its status to observers.
pub const REPORTS: ServiceId = ServiceId("REPORTS");
/// The maximum size of a report in bytes, which must fit one datagram.
pub const MAX_REPORT: usize = 48_000;

/// The body of a [`Notice`]: an observer waits for this member's report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportRequested {
    observer: Uuid,
    round: u32,
}

/// Responds to [`ReportRequested`]. Submit it [detached](ServiceRequest::detached).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendReport {
    /// The request.
    pub request: ReportRequested,
    /// The encoded report, of at most [`MAX_REPORT`] bytes. The stack does not interpret it.
    pub report: Bytes,
}

impl ServiceRequest for SendReport {
    const SERVICE: ServiceId = REPORTS;
    type Output = ();
}

/// The body of a [`Notice`]: an observer waits for the leader of an election. The observer repeats
/// its request, so a member that does not know the leader ignores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderRequested {
    /// The name of the election.
    pub election: String,
    observer: Uuid,
    round: u32,
}

/// Responds to [`LeaderRequested`]. Submit it [detached](ServiceRequest::detached).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SendLeader {
    /// The request.
    pub request: LeaderRequested,
    /// The leader and its term, or `None` if the election has no leader.
    pub leader: Option<(Uuid, u64)>,
}

impl ServiceRequest for SendLeader {
    const SERVICE: ServiceId = REPORTS;
    type Output = ();
}

/// Responds to the requests of observers, at a limited rate.
#[derive(Debug, Default)]
pub(crate) struct Responder {
    /// The start of the current interval, and the number of requests handled in it.
    interval: Option<(Time, u32)>,
}

impl Responder {
    /// Handles a message of `observer`. A request that cannot be answered yet gets no response.
    pub(crate) fn receive(&mut self, observer: Uuid, m: &Message, cx: &mut Cx<'_>) {
        if !self.admit(cx.now) {
            return cx.drop_from_peer(DropReason::OverLimit, Some(observer));
        }
        match Request::read(m) {
            None => cx.drop_from_peer(DropReason::Malformed, Some(observer)),
            Some(Request::View) => {
                if let Some(view) = cx.group().view.as_deref().cloned() {
                    cx.send_down(Response::View(view).to(observer));
                }
            }
            Some(Request::Leader { round, election }) => {
                let request = LeaderRequested { election, observer, round };
                cx.notify_app(AppEvent::Notice(Notice::new(REPORTS, request)));
            }
            Some(Request::Report { round }) => {
                let request = ReportRequested { observer, round };
                cx.notify_app(AppEvent::Notice(Notice::new(REPORTS, request)));
            }
        }
    }

    /// Handles [`SendReport`] and [`SendLeader`].
    pub(crate) fn respond(operation: Operation, cx: &mut Cx<'_>) {
        let Operation { op, service, body, .. } = operation;
        if let (None, Some(SendReport { request, report })) = (op, body.get()) {
            let response = Response::Report { round: request.round, report: report.clone() };
            cx.send_down(response.to(request.observer));
        } else if let (None, Some(SendLeader { request, leader })) = (op, body.get()) {
            let response = Response::Leader { round: request.round, leader: *leader };
            cx.send_down(response.to(request.observer));
        } else {
            cx.reject(op, service);
        }
    }

    fn admit(&mut self, now: Time) -> bool {
        self.interval.take_if(|(start, _)| now.since(*start) >= INTERVAL);
        let (_, handled) = self.interval.get_or_insert((now, 0));
        *handled = handled.saturating_add(1);
        *handled <= MAX_REQUESTS
    }
}
