//! Evicts a member at the application's request, and reports why members depart.
//!
//! The requester repeats a notice to all rgroups members, so that each knows the reason.
//! The evicted member acknowledges it and stops. The requester then has the coordinator exclude
//! that member. Without an acknowledgement, it does so after [`NOTIFY_TIMEOUT`].

use super::leaving::acknowledge;
use super::{EVICT, Gms};
use crate::types::capabilities::is_rgroups;
use crate::wire::{self, Body, Extension};
use crate::{
    AppEvent, Cx, Dir, DropReason, MembershipEvent, Notice, OpId, Operation, SendRefusal, SendToken,
};
use crate::{ServiceId, ServiceRequest, Time, Uuid};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// The service of the GMS layer.
pub const SERVICE: ServiceId = ServiceId("MEMBERSHIP");
/// The maximum length of the reason for an eviction, in bytes.
pub const MAX_REASON: usize = 256;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long the requester waits for the evicted member's acknowledgement.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(2);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of concurrent evictions of one requester.
const MAX_EVICTIONS: usize = 1024;

/// Requests the removal of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evict {
    /// The member to remove.
    pub member: Uuid,
    /// The reason for the members' logs, of at most [`MAX_REASON`] bytes.
    pub reason: String,
}

impl ServiceRequest for Evict {
    const SERVICE: ServiceId = SERVICE;
    type Output = EvictOutcome;
}

/// The result of [`Evict`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictOutcome {
    /// A view without the member is installed.
    Removed {
        /// Whether the member confirmed that it has received the reason.
        acknowledged: bool,
    },
    /// The member is not in the view, or is the requester.
    NotMember,
    /// The member was still in the view at the deadline.
    TimedOut,
}

/// The body of a [`Notice`]: a member is about to be removed, for a reason other than a suspicion.
/// It may be repeated. If it names the local member, the driver must stop that member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Departing {
    /// The member.
    pub member: Uuid,
    /// The member that requested the removal; `member` itself if it leaves voluntarily.
    pub by: Uuid,
    /// The reason, if the removal is an eviction.
    pub eviction_reason: Option<String>,
    /// Whether the member leaves although some of its accepted messages may never arrive.
    pub has_abandoned_messages: bool,
}

impl Departing {
    pub(super) fn new(member: Uuid, by: Uuid) -> Self {
        Self { member, by, eviction_reason: None, has_abandoned_messages: false }
    }

    /// Returns whether the member leaves voluntarily, and all its messages have arrived.
    #[must_use]
    pub fn is_graceful(&self) -> bool {
        self.by == self.member && !self.has_abandoned_messages
    }

    pub(super) fn notify(self, cx: &mut Cx<'_>) {
        if self.is_graceful() {
            cx.raise(Dir::Down, MembershipEvent::LeftVoluntarily(self.member));
        }
        cx.notify_app(AppEvent::Notice(Notice::new(SERVICE, self)));
    }
}

/// An eviction that this member has requested.
#[derive(Debug)]
pub(super) struct Eviction {
    token: SendToken,
    member: Uuid,
    reason: String,
    acknowledged: bool,
    /// When the member is excluded even without its acknowledgement.
    exclude_at: Time,
    deadline: Time,
}

/// Builds the notice that `member` is evicted. The reason is the payload, because the encryption
/// protocols of JGroups do not cover headers.
pub(super) fn notice(to: Uuid, member: Uuid, reason: &str) -> wire::Message {
    let body = Body::bytes(reason.as_bytes().to_vec());
    wire::Message { body, ..wire::Message::of_extension(to, Extension::Eviction(member)) }
}

impl Gms {
    pub(super) fn begin_eviction(&mut self, operation: Operation, cx: &mut Cx<'_>) {
        let (Some(op), Some(Evict { member, reason })) = (operation.op, operation.body.take())
        else {
            return cx.reject(operation.op, operation.service);
        };
        let token = cx.app_token(op);
        if member == cx.local() || !self.is_member(member) {
            return cx.complete::<Evict>(token, EvictOutcome::NotMember);
        }
        if self.evictions.len() >= MAX_EVICTIONS {
            return cx
                .resolve(token, Err(SendRefusal::TooManyCalls { limit: MAX_EVICTIONS as u64 }));
        }
        let eviction_reason = Some(reason.clone());
        Departing { eviction_reason, ..Departing::new(member, cx.local()) }.notify(cx);
        self.evictions.push(Eviction {
            token,
            member,
            reason,
            acknowledged: false,
            exclude_at: if is_rgroups(member) { cx.now + NOTIFY_TIMEOUT } else { cx.now },
            deadline: cx.now + operation.timeout.unwrap_or(DEFAULT_TIMEOUT),
        });
        cx.arm(EVICT, cx.now);
    }

    /// Completes the evictions that have ended, and repeats the messages of the others.
    pub(super) fn advance_evictions(&mut self, cx: &mut Cx<'_>) {
        for eviction in core::mem::take(&mut self.evictions) {
            let Eviction { member, acknowledged, .. } = eviction;
            if !self.is_member(member) {
                cx.complete::<Evict>(eviction.token, EvictOutcome::Removed { acknowledged });
                continue;
            }
            if cx.now >= eviction.deadline {
                cx.complete::<Evict>(eviction.token, EvictOutcome::TimedOut);
                continue;
            }
            let is_recipient =
                |m: &Uuid| is_rgroups(*m) && *m != cx.local() && (*m != member || !acknowledged);
            let recipients: Vec<Uuid> =
                cx.group().members().iter().copied().filter(is_recipient).collect();
            for to in recipients {
                cx.send_urgent(notice(to, member, &eviction.reason));
            }
            if acknowledged || cx.now >= eviction.exclude_at {
                self.exclude(&[member], cx);
            }
            self.evictions.push(eviction);
            cx.arm(EVICT, cx.now + RETRY_INTERVAL);
        }
    }

    pub(super) fn receive_eviction(
        &mut self,
        src: Uuid,
        member: Uuid,
        body: &Body,
        cx: &mut Cx<'_>,
    ) {
        let reason = match body.as_bytes().map(|bytes| str::from_utf8(bytes)) {
            Some(Ok(reason)) if reason.len() <= MAX_REASON => reason,
            _ => return cx.drop_from_peer(DropReason::Malformed, Some(src)),
        };
        if !self.is_member(src) || !self.is_member(member) {
            return cx.drop_from_peer(DropReason::Stale, Some(src));
        }
        if member == cx.local() {
            acknowledge(src, cx);
        }
        Departing { eviction_reason: Some(reason.into()), ..Departing::new(member, src) }
            .notify(cx);
    }

    pub(super) fn eviction_acknowledged(&mut self, src: Uuid, cx: &mut Cx<'_>) {
        for eviction in self.evictions.iter_mut().filter(|e| e.member == src) {
            eviction.acknowledged = true;
            cx.arm(EVICT, cx.now);
        }
    }

    /// Ends the eviction of the operation `op`, or all evictions, with the error `why`.
    pub(super) fn abandon_evictions(
        &mut self,
        op: Option<OpId>,
        why: &SendRefusal,
        cx: &mut Cx<'_>,
    ) {
        for eviction in self.evictions.extract_if(.., |e| op.is_none() || e.token.op == op) {
            cx.resolve(eviction.token, Err(why.clone()));
        }
    }
}
