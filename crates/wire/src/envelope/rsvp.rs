//! The extensions of synchronous sends and flush.

use crate::Uuid;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The point at which a member acknowledges a synchronous send.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum SyncLevel {
    /// The message is in the member's receive window. Earlier messages may still be missing.
    OnReceive,
    /// The member has received the message and all earlier multicasts and unicasts that the sender
    /// addressed to it. This also applies to out-of-band messages.
    OnContiguous,
    /// The application has consumed the message and its sender's earlier ones on the same route.
    #[default]
    OnDeliver,
}

/// Requests an acknowledgement of the application message that carries it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AckRequest {
    /// The id of the send, which the sender never reuses.
    pub id: u64,
    /// When the receiver acknowledges.
    pub level: SyncLevel,
}

/// A receiver's response to an [`AckRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AckResult {
    /// The message has reached the requested level.
    Acknowledged,
    /// The message waits for the application and needs no retransmission. Another result follows.
    Received,
    /// The member discarded the message because it has chosen not to receive.
    NotSubscribed,
    /// The member dropped, or failed to process, the message.
    Failed,
    /// The reply to an [`AckProbe`]: no other result follows. Unless a final result came before, the
    /// member has missed the message.
    Missed,
}

/// The responses of a receiver to one sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AckList {
    /// The number of the latest view that the receiver has installed after a separation from the sender,
    /// or 0. It may lack the messages from before that view.
    pub reunited_in: u64,
    /// The responses, in order. A result covers the failures and losses that precede it.
    pub entries: Vec<AckEntry>,
}

/// One item of an [`AckList`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AckEntry {
    /// The common result of all requests from `first` to `last`.
    Results {
        /// The id of the first send.
        first: u64,
        /// The id of the last send.
        last: u64,
        /// What has become of their messages.
        result: AckResult,
    },
    /// The receiver dropped, or failed to process, at least one message of a route.
    Failure {
        /// The 64-bit FNV-1a hash of the [key](crate::route::Route::key) of the route, or 0 for raw
        /// messages.
        route: u64,
        /// Whether the message was a multicast.
        multicast: bool,
        /// The id of the send if the message was synchronous. This entry is then its result.
        id: Option<u64>,
    },
    /// The receiver lacks a message whose route it does not know.
    Loss {
        /// Whether the message was a multicast.
        multicast: bool,
    },
    /// A subscribe of the receiver returned before the sender knew of it, so the receiver may lack messages
    /// that the sender has not addressed to it.
    LateSubscribe {
        /// The hash of the topic or the prefix.
        route: u64,
        /// Whether it is a prefix.
        is_prefix: bool,
    },
    /// Answers a [`LateSubscribe`](Self::LateSubscribe).
    LateSubscribeChecked {
        /// The hash of the topic or the prefix.
        route: u64,
        /// Whether the publisher has sent one of its messages to other members only, or to none.
        has_missed: bool,
    },
}

/// Asks whether the receiver has missed a synchronous multicast.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AckProbe {
    /// The id of the send.
    pub id: u64,
    /// The number of the sender's current view.
    pub view: u64,
    /// Whether `seqno` counts the multicasts of the sender, rather than those of the sequencer.
    pub own_stream: bool,
    /// A sequence number at or after the message.
    pub seqno: i64,
}

/// A request or reply in one of the two phases of a flush.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FlushStep {
    /// Requests the member's last multicast seqnos.
    RequestSeqnos,
    /// The highest multicast seqnos that the member has received from itself, from its sequencer, and
    /// from the members that do not support flush.
    LastSeqnos(StreamSeqnos),
    /// Requests a reply once the application has consumed all multicasts up to these seqnos.
    AwaitTarget(StreamSeqnos),
    /// Reports that those multicasts are consumed.
    TargetReached(ConsumptionStatus),
    /// Like `AwaitTarget`, but the multicasts only have to be queued for the application.
    AwaitDelivery(StreamSeqnos),
    /// Like `RequestSeqnos`, but the reply does not wait for direct messages that have no addressees yet.
    RequestSentSeqnos {
        /// The members that take no part. The reply does not wait for their confirmations either.
        skipped: Vec<Uuid>,
    },
}

/// A sequence number in the multicast stream of each listed sender, taken in one view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSeqnos {
    /// The number of the view. A member that has installed it expects no more multicasts from the
    /// members that it removed.
    pub view: u64,
    /// A sequence number for each listed sender.
    pub streams: Vec<(Uuid, i64)>,
    /// The last ordered multicast of each listed author.
    pub ordered: Vec<(Uuid, LastOrdered)>,
}

/// The latest multicast of an author that has come back to it from a sequencer. The author does not
/// forward it again, so a member that lacks it at the end of that sequencer's stream has missed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastOrdered {
    /// The number of the view in which it was last sent.
    pub view: u64,
    /// The author's SEQUENCER seqno.
    pub seqno: i64,
}

/// The outcome of a member's consumption of multicasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumptionStatus {
    /// The number of times that the member's application has failed to handle multicasts, or 0 if
    /// it has not failed since the caller of the flush joined that member's view.
    pub failures: u64,
    /// Whether the member discards multicasts because it has chosen not to receive.
    pub not_subscribed: bool,
    /// Whether a listed sender was removed before all of its messages had arrived.
    pub incomplete: bool,
    /// The number of the latest view that the member has installed after a separation from any other,
    /// or 0.
    pub merged_in: u64,
}
