//! The frames of a *session*, in which ROUTES carries direct routes between two rgroups members
//! (docs/reference/wire-format.md).
//!
//! Each frame is a reliable unicast with a [`SessionFrame`] in its envelope. Its [`FrameKind`] determines
//! the payload. Integers in payloads are big-endian.

use crate::Uuid;
use crate::route::RouteFrame;
use alloc::vec::Vec;
use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};

/// Identifies a route in a session: the 64-bit FNV-1a hash of its [key](crate::route::Route::key).
pub type RouteHash = u64;

/// The size of a [`RouteHash`] in a payload, in bytes.
pub const HASH_LEN: usize = 8;
/// The size of an entry of a [report](FrameKind::Report), in bytes.
pub const CREDIT_LEN: usize = 16;
/// The size of the length that precedes each message of a [chunk](FrameKind::Chunk), in bytes.
pub const LENGTH_LEN: usize = 2;

/// Identifies a session among those of one pair of members. A higher id replaces a lower one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionId {
    /// The number of the view that has brought the members together.
    pub view: u64,
    /// How often the session has been reset since.
    pub resets: u64,
}

impl SessionId {
    /// Returns the id of the session that follows a reset of this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self { resets: self.resets.saturating_add(1), ..self }
    }
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionFrame {
    /// The session.
    pub session: SessionId,
    /// The number of frames that the sender has sent before this one in the session.
    pub number: u64,
    /// The meaning of the payload.
    pub kind: FrameKind,
}

/// The kind of a frame. The order of variants and fields is the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FrameKind {
    /// The first frame. It has no payload.
    Open {
        /// Whether the receiver may lack messages that the sender published before this session.
        has_lost_messages: bool,
    },
    /// [Hashes](read_hashes) of the routes that the sender wanted when the session began.
    Snapshot {
        /// In the last frame of the snapshot, the version of the sender's table. Otherwise `None`.
        version: Option<u64>,
    },
    /// [Hashes](read_hashes) of routes that the sender wants from now on.
    Subscribe {
        /// In the last frame of a change, the version of the sender's table. Otherwise `None`.
        version: Option<u64>,
    },
    /// [Hashes](read_hashes) of routes that the sender no longer wants.
    Unsubscribe,
    /// Consecutive [messages](read_chunk) of one route.
    Chunk(Label),
    /// The next part of a [message](Entry) that is too large for a chunk.
    Slice {
        /// The same in all slices of the message.
        label: Label,
        /// The route. It has at most one incomplete message.
        #[serde(with = "postcard::fixint::be")]
        route: RouteHash,
        /// Whether the message is complete with this frame.
        is_last: bool,
    },
    /// Requests a report. It has no payload.
    Ping,
    /// Confirms frames, and returns the [credit](read_credits) of consumed messages.
    Report {
        /// The number of frames that the sender has received in the session.
        received: u64,
    },
    /// [Hashes](read_hashes) of the windows that are full. It replaces the previous such frame.
    Blocked,
    /// The incomplete message of a route has expired, and gets no further slice. It has no payload.
    Abandon {
        /// The route.
        #[serde(with = "postcard::fixint::be")]
        route: RouteHash,
    },
    /// Requests the receiver's copy of the table of a third member. It has no payload.
    Borrow {
        /// The member whose table is wanted.
        owner: Uuid,
    },
    /// Answers [`FrameKind::Borrow`] with the [hashes](read_hashes) of the routes that a member wants.
    Lend {
        /// The member whose table this is.
        owner: Uuid,
        /// In the last frame of the table, its version. Otherwise `None`.
        version: Option<u64>,
    },
    /// The sender uses another member's copy of the receiver's table until it has the snapshot. It has no
    /// payload.
    Borrowed {
        /// The version of that copy.
        version: u64,
    },
}

/// The [window](Label::window) of messages that need no credit.
pub const NO_WINDOW: RouteHash = 0;

/// What the messages of a frame have in common.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Label {
    /// The hash under which the receiver returns their credit, or [`NO_WINDOW`].
    #[serde(with = "postcard::fixint::be")]
    pub window: RouteHash,
    /// To whom they were sent.
    pub scope: Scope,
}

/// The members to which direct messages were sent. The order of variants is the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    /// Only the receiver.
    #[default]
    Unicast,
    /// The subscribers among some members.
    Subset,
    /// All subscribers.
    Subscribers {
        /// The *position* of the first message. A publisher numbers the messages of all its topics with one
        /// counter, which starts at 1.
        position: u64,
    },
}

/// One message of a chunk, or of a sequence of slices.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// The payload of a message without flags and headers, which is a [route frame](RouteFrame).
    Plain(Bytes),
    /// Any other message: its type id, and its encoding without addresses.
    Encoded(Bytes),
}

impl Entry {
    /// Classifies `bytes`. Returns `None` if they start like a route frame, and are not one.
    #[must_use]
    #[inline]
    pub fn read(bytes: Bytes) -> Option<Self> {
        if !RouteFrame::has_magic(&bytes) {
            return Some(Self::Encoded(bytes));
        }
        RouteFrame::read(&bytes)?;
        Some(Self::Plain(bytes))
    }
}

/// Encodes hashes.
pub fn write_hashes(routes: impl IntoIterator<Item = RouteHash>) -> Bytes {
    routes.into_iter().flat_map(u64::to_be_bytes).collect()
}

/// Decodes hashes of 8 bytes each. Returns `None` if `payload` has a remainder.
#[must_use]
pub fn read_hashes(payload: &[u8]) -> Option<impl Iterator<Item = RouteHash>> {
    let (hashes, []) = payload.as_chunks::<HASH_LEN>() else { return None };
    Some(hashes.iter().map(|hash| u64::from_be_bytes(*hash)))
}

/// Encodes credits.
pub fn write_credits(credits: impl IntoIterator<Item = (RouteHash, u64)>) -> Bytes {
    write_hashes(credits.into_iter().flat_map(|(route, bytes)| [route, bytes]))
}

/// Decodes pairs of a hash and a number of bytes, of 8 bytes each. Returns `None` if `payload` has a
/// remainder.
#[must_use]
pub fn read_credits(payload: &[u8]) -> Option<impl Iterator<Item = (RouteHash, u64)>> {
    let (credits, []) = payload.as_chunks::<CREDIT_LEN>() else { return None };
    Some(credits.iter().map(|credit| {
        let mut credit = &credit[..];
        (credit.get_u64(), credit.get_u64())
    }))
}

/// Appends a message to a chunk.
///
/// # Panics
///
/// Panics if the message has more than 65,535 bytes.
#[inline]
pub fn write_message(message: &[u8], chunk: &mut Vec<u8>) {
    let length = u16::try_from(message.len()).expect("a large message is sent in slices");
    chunk.extend_from_slice(&length.to_be_bytes());
    chunk.extend_from_slice(message);
}

/// Removes the first message from `chunk`, in which each follows its length in 2 bytes. Returns `None` if
/// it is malformed.
#[inline]
pub fn read_chunk(chunk: &mut Bytes) -> Option<Entry> {
    let length = usize::from(chunk.try_get_u16().ok()?);
    if length > chunk.len() {
        return None;
    }
    Entry::read(chunk.split_to(length))
}
