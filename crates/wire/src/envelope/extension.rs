//! The contents of an envelope.

use super::abandoned::Abandoned;
use super::repair::{Commit, Report};
use super::rsvp::{AckList, AckProbe, AckRequest, AckResult, FlushStep, LastOrdered};
use crate::Uuid;
use crate::session::SessionFrame;
use alloc::boxed::Box;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Protocol data that rgroups members exchange in addition to that of JGroups.
///
/// The order of variants and fields is the wire format. Add a variant just before `Unreadable`, and
/// send it only to members that advertise support for it. Large fields are boxed, because every
/// message has room for two headers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extension {
    /// An observer asks a voter for the leader of an election.
    LeaderRequest {
        /// The observer's round.
        round: u32,
        /// The name of the election.
        election: Box<str>,
    },
    /// Answers [`LeaderRequest`](Self::LeaderRequest).
    LeaderResponse {
        /// The observer's round.
        round: u32,
        /// The leader and its term, if there is one.
        leader: Option<Box<(Uuid, u64)>>,
    },
    /// An observer asks a member for its status report.
    ReportRequest {
        /// The observer's round.
        round: u32,
    },
    /// Answers [`ReportRequest`](Self::ReportRequest). The message's payload is the report.
    ReportResponse {
        /// The observer's round.
        round: u32,
    },
    /// On a SUSPECT: the monitor ports of all listed members have accepted a connection before, so
    /// a refusal proves a crash.
    SuspectsWereReachable,
    /// Asks the receiver to probe this suspect, and to report a response.
    ProbeSuspect(Uuid),
    /// This suspect has responded to the sender.
    SuspectAlive(Uuid),
    /// Asks the coordinator to remove this member, which is one end of a failed link.
    RemoveMember(Uuid),
    /// Asks the receiver to confirm the delivery of multicasts, or to request the missing ones.
    ConfirmDelivery {
        /// The sender of the multicasts: the requester or the sequencer.
        sender: Uuid,
        /// The highest seqno to confirm.
        last: i64,
    },
    /// Answers [`ConfirmDelivery`](Self::ConfirmDelivery).
    DeliveryConfirmed {
        /// The sender of the multicasts.
        sender: Uuid,
        /// The seqno up to which all were delivered.
        last: i64,
    },
    /// NAKACK4 only: the sender purged the requested multicasts before it learned of the receiver.
    MulticastsPurged {
        /// The seqno after which the receiver continues.
        last: i64,
    },
    /// A survivor lists the multicasts that it holds for this pending view.
    RepairReport(ViewRef, Box<Report>),
    /// The decider lists the multicasts to deliver before this pending view.
    RepairCommit(ViewRef, Box<Commit>),
    /// The end of the sender's multicasts before a synchronous merged view.
    MergeBoundary {
        /// The merged view.
        view: ViewRef,
        /// The last seqno that the sender used before it.
        last: i64,
        /// Whether the sender also requests the receiver's boundary.
        is_request: bool,
    },
    /// Asks the receiver to repeat its acknowledgement and to request any missing unicasts.
    UnicastProbe {
        /// The id of the connection.
        conn_id: i16,
        /// The highest seqno sent on it.
        highest: i64,
    },
    /// To a leaving member: its request waits for a view change or a merge.
    LeaveQueued,
    /// From a leaving or evicted member: it needs no further response.
    LeaveAcknowledged,
    /// This member is evicted. The message's payload is the reason, in UTF-8.
    Eviction(Uuid),
    /// On a forward: the sender's earlier forwards belong to an earlier view.
    FirstForward {
        /// The number of the sender's view.
        view: i64,
    },
    /// On a JOIN_RSP that rejects the joiner: it must repeat its request with this extension, to show
    /// that the request is not a delayed one.
    JoinChallenge {
        /// The number of the coordinator's view.
        view: u64,
    },
    /// On an empty ordered multicast: a merge has replaced the sender as the sequencer.
    EndOfTerm {
        /// The number of the merged view.
        view: i64,
    },
    /// How far the sender (in a unicast) or all members (in the sequencer's multicast) have
    /// received the sequencer's multicasts.
    UniformProgress {
        /// The number of the sender's view.
        view: u64,
        /// The sequencer's seqno, or -1 if some members have not reported yet.
        seqno: i64,
    },
    /// Allows the provider of a streamed state to send more of it.
    StateWindow {
        /// The number of the requester's state request.
        attempt: u64,
        /// The byte offset up to which the provider may send.
        limit: u64,
    },
    /// Tells the provider of a streamed state to stop sending.
    StateStop {
        /// The number of the requester's state request.
        attempt: u64,
    },
    /// On a STATE_REQ: its number, which increases with each request. On a STATE_RSP or STATE_EX:
    /// the number of the request that it answers.
    StateAttempt(u64),
    /// On a STATE_REQ: for each sender, the first seqno of the oldest fragmented multicast that the
    /// requester is reassembling. The provider does not wait for it or for later ones.
    StateReassembling(Vec<(Uuid, i64)>),
    /// On a STATE_RSP: the multicasts that the state contains.
    StateContents(Box<StateContents>),
    /// On a STATE_RSP: the highest SEQUENCER seqno of each author that the state contains.
    StateOrdered(Vec<(Uuid, i64)>),
    /// On an application message: the sender waits for an [`Ack`](Self::Ack).
    AckRequest(AckRequest),
    /// Answers [`AckRequest`](Self::AckRequest) or [`AckProbe`](Self::AckProbe).
    Ack {
        /// The id of the send.
        id: u64,
        /// What has become of the message.
        result: AckResult,
    },
    /// Asks whether the receiver has missed a synchronous multicast.
    AckProbe(AckProbe),
    /// On an ordered synchronous multicast: the acknowledgement also covers unordered ones.
    CoversUnordered {
        /// The sender's last seqno.
        seqno: i64,
    },
    /// On an unordered synchronous multicast: the acknowledgement also covers ordered ones.
    CoversOrdered {
        /// The number of the sender's view, which identifies the sequencer.
        view: u64,
        /// The sequencer's seqno up to which the sender has delivered.
        seqno: i64,
    },
    /// A message of a flush.
    Flush {
        /// The number that the caller gave the flush.
        number: u64,
        /// The request or reply.
        step: Box<FlushStep>,
    },
    /// On a multicast: an earlier multicast of its author, which the receiver may have missed.
    Follows(LastOrdered),
    /// On a raw message whose payload starts like a [route frame](crate::route): it is not one.
    Unframed,
    /// On a view or a coordinator's LEAVE_REQ: a view has removed these members at their own request.
    LeftVoluntarily(Vec<Uuid>),
    /// The message's payload is a datagram of the replicated store.
    Datagram,
    /// On a VIEW_ACK: the view that it acknowledges.
    AcknowledgedView {
        /// The number of the view.
        view: u64,
    },
    /// On a message that carries a full view or names a subgroup: the latest merged view among that
    /// view and its ancestors, or else the group's first view.
    Origin(ViewRef),
    /// On the GET_DIGEST_REQ of a merge: the view of the sender's subgroup. On a refusal of that request: the
    /// sender's own view, if one of the two members may merely have missed a view. On a GET_CURRENT_VIEW: the receiver should remove the
    /// members that no longer have this view.
    Subgroup(ViewRef),
    /// On a VIEW_ACK for a new coordinator: the numbers of the latest views that added members, each
    /// with the seqno of the sender's last multicast before that view.
    SentBeforeViews(Vec<(u64, i64)>),
    /// Requests a heartbeat. Lists members that the sender has missed for half the timeout.
    RollCall(Vec<Uuid>),
    /// Tests whether large packets arrive. The message's payload is padding.
    PaddedProbe,
    /// Answers [`PaddedProbe`](Self::PaddedProbe).
    PaddedProbeAck,
    /// Asks the receiver to collect receipts for its multicasts from the members without flush.
    CollectReceipts {
        /// The highest seqno to confirm.
        last: i64,
    },
    /// The seqno up to which each member without flush has consumed the sender's multicasts.
    Receipts(Vec<(Uuid, i64)>),
    /// The sender is removing this member, which may not merge back for a while.
    Quarantined(Uuid),
    /// Several [`Ack`](Self::Ack)s, and the failures that they cover.
    Acks(Box<AckList>),
    /// The header of a frame of ROUTES.
    Session(Box<SessionFrame>),
    /// On a LEAVE_REQ, and on the view that carries it out: these members have given up on messages.
    MessagesAbandoned(Vec<Abandoned>),
    /// To an excluded member: the other end of its failed link is still in the group.
    StillMember {
        /// The other end.
        member: Uuid,
        /// The number of the sender's view, which has that member and lacks the receiver.
        view: u64,
    },
    /// As the first message of a unicast connection: the sender has abandoned an earlier one before all its
    /// application messages were acknowledged.
    UnicastsAbandoned {
        /// The id of the earlier connection.
        conn_id: i16,
        /// The seqno of its last application message.
        last: i64,
    },
    /// The contents of an envelope that is malformed, or has an unknown version or kind.
    #[serde(skip)]
    Unreadable(Box<[u8]>),
}

/// A [`ViewId`](crate::ViewId) inside an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewRef {
    /// The member that created the view.
    pub creator: Uuid,
    /// The number of the view.
    pub id: u64,
}

/// The multicasts that a state contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateContents {
    /// The highest contained seqno of each sender that has a multicast in the state.
    pub highest: Vec<(Uuid, i64)>,
    /// The missing multicasts: a sender, the seqno before the gap, and the last seqno of the gap.
    pub gaps: Vec<(Uuid, i64, i64)>,
}
