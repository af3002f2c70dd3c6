//! The lines of a member's log. Each line is a JSON array of a [`Time`] and a [`Record`].

mod coordination;
mod routes;

pub(crate) use coordination::{
    CoordinationRecord, Entry, OperationId, Request, Response, Status, Value,
};
pub(crate) use routes::{RouteCall, RouteRecord};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// Microseconds on the monotonic clock, which all processes of a host share.
pub(crate) type Time = u64;

/// The first 32 bits of a member's address.
pub(crate) type MemberId = u32;

/// Numbers one member's calls to `send`, `send_and_wait` and `flush`. A message carries the number
/// of the call that sent it.
pub(crate) type CallId = u16;

/// Returns the current time.
pub(crate) fn now() -> Time {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1_000
}

/// Something that a member did or observed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    /// The member has joined.
    Connected(MemberId),
    /// Written before a call, with the view that is installed at that time.
    Call { id: CallId, view: ViewId, call: Call },
    /// Written after a call has returned.
    Return { id: CallId, result: CallResult },
    /// Written before the message is consumed. An empty message has no `id`.
    Deliver { from: MemberId, id: Option<CallId>, size: usize, multicast: bool, intact: bool },
    /// A view at its position in the event stream.
    View(View),
    /// The number of the channel's current view, which a slow reader of the event stream may not
    /// have reached yet.
    Installed(u64),
    /// An event that weakens the guarantees for the next view change.
    Notice(Notice),
    /// An operation on a lock, counter or map, or a change of the quorum status.
    Coordination(CoordinationRecord),
    /// An operation on the topic or the RPC method.
    Route(RouteRecord),
    /// The load has stopped and no call is in progress.
    Idle,
    /// Written before `close`.
    Closing,
    /// Written after `close`.
    Closed { ok: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ViewId {
    pub(crate) number: u64,
    pub(crate) creator: MemberId,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct View {
    pub(crate) id: ViewId,
    pub(crate) members: Vec<MemberId>,
    /// The partitions that a merged view joins.
    pub(crate) subgroups: Vec<Vec<MemberId>>,
}

/// An event by which a member reports a weakened guarantee. Mirrors the `rgroups::Event` variants
/// of the same names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Notice {
    FlushIncomplete(Vec<MemberId>),
    NotSynchronous,
    Rejoining,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Call {
    Send(Send),
    Flush,
}

/// The arguments of `send` or `send_and_wait`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Send {
    /// `None` for a multicast.
    pub(crate) to: Option<MemberId>,
    pub(crate) size: usize,
    /// The bits of `rgroups::Flags`.
    pub(crate) flags: u16,
    /// `None` for an asynchronous send.
    pub(crate) level: Option<Level>,
}

/// Mirrors `rgroups::SyncLevel`: the point at which a receiver acknowledges a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Level {
    Receive,
    Contiguous,
    Deliver,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum CallResult {
    /// An asynchronous send was accepted.
    Accepted,
    /// A synchronous send was accepted and its wait has ended, or a flush has ended.
    Outcome(Outcome),
    /// The message was not sent.
    Refused(String),
    /// The channel was closed; the message may have been sent.
    Closed,
}

/// The result of a synchronous send or a flush.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) success: bool,
    pub(crate) acknowledged: Vec<MemberId>,
    /// The members that are reported as left, failed or missing.
    pub(crate) unacknowledged: Vec<MemberId>,
    /// The part of `unacknowledged` that is reported as failed.
    pub(crate) failed: Vec<MemberId>,
    pub(crate) not_subscribed: Vec<MemberId>,
    /// Whether the same view was installed before and after the call.
    pub(crate) view_unchanged: bool,
}

impl Send {
    pub(crate) fn has(&self, flags: rgroups::Flags) -> bool {
        self.flags & flags.bits() != 0
    }

    pub(crate) fn is_reliable(&self) -> bool {
        !self.has(rgroups::Flags::NO_RELIABILITY)
    }

    pub(crate) fn is_addressed_to(&self, member: MemberId) -> bool {
        self.to.is_none_or(|to| to == member)
    }
}
