//! The messages of STORE (docs/reference/wire-extensions.md).
//!
//! They are reliable unicasts under COUNTER's header, sent only to members that run STORE. The
//! payload is the byte 4, which JGroups never sends, a format version, and a [`Payload`] in the
//! postcard format. The order of variants and fields is therefore part of the wire format.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::api::{Availability, Outcome, Rejection, VoterRefusal};
use super::log::Summary;
use super::state::{Claim, Entry, Operation, Position, RequestId, SessionId};
use crate::wire::{self, Body, Header, ProtId};
use crate::{Cx, Duration, Uuid};

/// The first byte of every payload.
const TAG: u8 = 4;

/// The second byte of every payload.
const VERSION: u8 = 1;

/// The random id of an epoch.
pub(super) type EpochId = u64;

/// A message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Payload {
    ToLeader(ToLeader),
    ToReplica(ToReplica),
    ToClient(ToClient),
    /// From a lock holder to every voter: requests a lease that starts at `sent`, a time on the
    /// holder's clock. `generation` is `None` if split brain is accepted.
    Renew {
        generation: Option<u64>,
        session: SessionId,
        sent: u64,
    },
    /// The reply to `Renew`, with the voter's quorum and the longest lease that it allows.
    Renewed {
        session: SessionId,
        sent: u64,
        quorum: u32,
        lease: Duration,
    },
}

/// A message to the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ToLeader {
    /// A voter will accept no older epoch, and describes its log.
    Promise(EpochId, Summary),
    /// A voter has already promised this ballot.
    Outvoted(EpochId, u64),
    /// A part of the log that the leader has requested.
    Chunk(EpochId, Chunk),
    /// A replica has received this many bytes of a transfer.
    Received(EpochId, u64),
    /// A replica's log matches the leader's up to this index.
    Appended(EpochId, u64),
    /// A replica has missed a message of this epoch.
    OutOfSync(EpochId),
    /// A non-voter requests the log from this position on.
    Follow(EpochId, Position),
    /// A member requests its session.
    Hello(Hello),
    /// A member submits an operation. All its requests below `floor` have ended.
    Request { epoch: EpochId, session: SessionId, id: RequestId, floor: RequestId, op: Operation },
    /// A leaving member ends its session.
    Goodbye(SessionId),
}

/// A message from the leader to a voter, or to a non-voter that replicates the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ToReplica {
    /// Starts an epoch with this ballot.
    Prepare(EpochId, u64),
    /// Requests the voter's log after `from`. The entries up to `commit` are committed.
    Fetch { epoch: EpochId, from: Position, commit: u64 },
    /// The leader has received this many bytes of the requested log.
    Received(EpochId, u64),
    /// A part of the transfer with which the replica enters the epoch.
    Chunk(EpochId, Chunk),
    /// The entries from index `first` on, and the highest committed index.
    Append { epoch: EpochId, first: u64, entries: Vec<Entry>, commit: u64 },
    /// The voter is not admitted.
    Refused(EpochId, VoterRefusal),
}

/// A message from the leader to the client of any member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ToClient {
    /// The leader's availability and quorum. If it is available, the client must send `Hello`.
    Announce(Availability, u32),
    Welcome(Welcome),
    /// The result of a request, and how far the state had advanced.
    Response {
        id: RequestId,
        result: Result<Outcome, Rejection>,
        progress: Progress,
    },
    /// A request for a lock was granted with this token, or is no longer granted or queued.
    Grant {
        id: RequestId,
        token: Option<u64>,
        progress: Progress,
    },
    /// A voter has a copy of this generation, which cannot continue for now.
    Surviving(u64),
}

/// A member's request for its session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) lease: Duration,
    /// The most advanced state that the member has observed.
    pub(super) progress: Progress,
    /// The locks that it holds, if split brain is accepted.
    pub(super) claims: Vec<Claim>,
}

/// The reply to [`Hello`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Welcome {
    pub(super) epoch: EpochId,
    pub(super) session: SessionId,
    pub(super) generation: u64,
    pub(super) quorum: u32,
    pub(super) progress: Progress,
    /// Whether writes that the member has observed are not in the state.
    pub(super) diverged: bool,
    /// Whether the member was present when this epoch started the generation after a state loss.
    pub(super) recovered: bool,
    /// The session's lock requests, with the tokens of those that are granted.
    pub(super) locks: Vec<(RequestId, Option<u64>)>,
}

/// The positions of the last applied entry, and of the last one that changed a counter or map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Progress {
    pub(super) applied: Option<Position>,
    pub(super) written: Option<Position>,
}

/// A part of a transfer of `total` bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Chunk {
    pub(super) offset: u64,
    pub(super) total: u64,
    pub(super) bytes: Bytes,
}

impl ToReplica {
    pub(super) fn epoch(&self) -> EpochId {
        match self {
            Self::Prepare(epoch, _)
            | Self::Fetch { epoch, .. }
            | Self::Received(epoch, _)
            | Self::Chunk(epoch, _)
            | Self::Append { epoch, .. }
            | Self::Refused(epoch, _) => *epoch,
        }
    }
}

impl From<ToLeader> for Payload {
    fn from(message: ToLeader) -> Self {
        Self::ToLeader(message)
    }
}

impl From<ToReplica> for Payload {
    fn from(message: ToReplica) -> Self {
        Self::ToReplica(message)
    }
}

impl From<ToClient> for Payload {
    fn from(message: ToClient) -> Self {
        Self::ToClient(message)
    }
}

/// Returns whether a payload under COUNTER's header belongs to STORE.
pub(in crate::services) fn is_store_payload(bytes: &Bytes) -> bool {
    bytes.first() == Some(&TAG)
}

impl Payload {
    pub(super) fn encode(&self) -> Bytes {
        encode(&(TAG, VERSION, self))
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes.strip_prefix(&[TAG, VERSION])?)
    }
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    postcard::to_allocvec(value).expect("the store's types have known lengths").into()
}

/// Decodes a value that occupies all of `bytes`.
pub(super) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    postcard::take_from_bytes(bytes).ok().filter(|(_, rest)| rest.is_empty()).map(|(v, _)| v)
}

pub(super) fn encoded_len(value: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default())
        .unwrap_or(usize::MAX)
}

/// Sends messages, and queues those for this member.
#[derive(Debug, Default)]
pub(super) struct Messenger {
    pub(super) loopback: VecDeque<Payload>,
}

impl Messenger {
    /// Sends a message outside flow control, so that an application that does not read cannot stall
    /// the store. Clients and the leader bound their own bytes in flight.
    pub(super) fn send(&mut self, to: Uuid, payload: impl Into<Payload>, cx: &mut Cx<'_>) {
        let payload = payload.into();
        if to == cx.local() {
            self.loopback.push_back(payload);
        } else if cx.is_member(to) {
            let message = wire::Message::unicast(to, Body::bytes(payload.encode()));
            cx.send_down(message.into_control().with_header(ProtId::COUNTER, Header::Counter));
        }
    }
}
