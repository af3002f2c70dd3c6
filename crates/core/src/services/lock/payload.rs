//! The messages between lock clients and the lock server.
//!
//! They use COUNTER's header and start with the byte 4, which JGroups never sends. They are sent
//! only to members with the LOCK capability.
//!
//! A *capability* is a flag in a member's UUID that advertises an extension of the JGroups
//! protocols. The *lock server* is the first member of the view that has this one. In each new view
//! it rebuilds its table from the clients' *claims*, which describe the locks that they hold or
//! wait for.

use super::{LockHolder, LockName, LockStatus, MAX_NAME, RequestId};
use crate::wire::{
    Body, Decode, DecodeErrorKind, Decoded, Encode, Header, ProtId, Reader, WriteExt, Writer,
};
use crate::{Uuid, ViewId, wire};
use alloc::vec::Vec;
use bytes::Bytes;
use core::time::Duration;

/// The first byte of every LOCK payload.
const TAG: u8 = 4;

/// A client's description of one of its requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) request_id: RequestId,
    pub(super) name: LockName,
    pub(super) state: ClaimState,
}

/// The status of a claimed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimState {
    /// The request is waiting. `queue_position` is its queue position, if a server has assigned one.
    Waiting { queue_position: Option<u64> },
    /// The request must be granted immediately or refused.
    NoWait,
    /// The lock is held, with this fencing token.
    Held { token: u64 },
}

/// A protocol message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LockMessage {
    /// To the server of a new view: all locks that the client holds or waits for.
    Claims(Vec<Claim>),
    /// To the server: a new request.
    Acquire(Claim),
    /// To the server: releases a lock or cancels a request.
    Release(RequestId),
    /// From the server: all members have reported their claims.
    Ready,
    /// From the server: the request's queue position.
    Queued { request_id: RequestId, queue_position: u64 },
    /// From the server: the request is granted, with this fencing token.
    Granted { request_id: RequestId, token: u64 },
    /// From the server: the request cannot be granted immediately.
    Busy(RequestId),
    /// From the server: acknowledges a release.
    Released(RequestId),
    /// From the server: the claimed lock has a conflicting holder.
    Lost(RequestId),
    /// From the server: the semaphore has a different number of permits.
    PermitMismatch { request_id: RequestId, permits: u32 },
    /// To the server: queries the holders of a lock.
    Query { request_id: RequestId, name: LockName },
    /// From the server: the response to a query.
    Status { request_id: RequestId, status: LockStatus },
}

impl LockMessage {
    pub(super) fn is_for_server(&self) -> bool {
        matches!(
            self,
            LockMessage::Claims(_)
                | LockMessage::Acquire(_)
                | LockMessage::Release(_)
                | LockMessage::Query { .. }
        )
    }
}

/// A protocol message and the only view in which it is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct LockPayload {
    pub(super) view: ViewId,
    pub(super) content: LockMessage,
}

impl LockPayload {
    /// Returns whether a payload under COUNTER's header belongs to LOCK.
    pub(in super::super) fn is_lock_payload(bytes: &Bytes) -> bool {
        bytes.first() == Some(&TAG)
    }

    /// Builds the message to `to`. It is exempt from flow control, because the request limit bounds
    /// the messages in flight and the receiver consumes them on arrival.
    pub(super) fn message(&self, to: Uuid) -> wire::Message {
        wire::Message::unicast(to, Body::bytes(self.to_bytes()))
            .into_control()
            .with_header(ProtId::COUNTER, Header::Counter)
    }
}

/// | bytes | field |
/// |-------|-------|
/// | 1 | 4 |
/// | 1 | step: 1 claims, 2 acquire, 3 release, 4 ready, 5 queued, 6 granted, 7 busy, 8 released, 9 lost, 10 permit mismatch, 11 query, 12 status |
/// | 24 | the view: creator, u64 number |
/// | … | 1: u32 count, claims; 2: claim; 3 and 7 to 9: u64 request id; 5, 6: u64 request id, u64; 10: u64 request id, u32; 11: u64 query id, utf name, u32 permits; 12: u64 query id, u32 held, u32 waiting, u32 count, holders |
///
/// A claim is u64 request id, utf name, u32 permits (0 for a lock), u8 state (0 waiting, 1 try
/// without waiting, 2 held), and u64 queue position (0 if unassigned) or fencing token.
///
/// A holder is member, u64 fencing token, u64 milliseconds since the server learned of the grant,
/// and u8 (0 granted by this server, 1 granted by another).
impl Encode for LockPayload {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(TAG);
        let type_code: u8 = match &self.content {
            LockMessage::Claims(_) => 1,
            LockMessage::Acquire(_) => 2,
            LockMessage::Release(_) => 3,
            LockMessage::Ready => 4,
            LockMessage::Queued { .. } => 5,
            LockMessage::Granted { .. } => 6,
            LockMessage::Busy(_) => 7,
            LockMessage::Released(_) => 8,
            LockMessage::Lost(_) => 9,
            LockMessage::PermitMismatch { .. } => 10,
            LockMessage::Query { .. } => 11,
            LockMessage::Status { .. } => 12,
        };
        w.u8(type_code);
        self.view.creator.encode(w);
        w.u64(self.view.id);
        match &self.content {
            LockMessage::Claims(list) => {
                w.u32(list.len() as u32);
                list.iter().for_each(|c| c.encode(w));
            }
            LockMessage::Acquire(claim) => claim.encode(w),
            LockMessage::Release(n)
            | LockMessage::Busy(n)
            | LockMessage::Released(n)
            | LockMessage::Lost(n) => w.u64(*n),
            LockMessage::Ready => {}
            LockMessage::Queued { request_id, queue_position: value }
            | LockMessage::Granted { request_id, token: value } => {
                w.u64(*request_id);
                w.u64(*value);
            }
            LockMessage::PermitMismatch { request_id, permits } => {
                w.u64(*request_id);
                w.u32(*permits);
            }
            LockMessage::Query { request_id, name } => {
                w.u64(*request_id);
                name.encode(w);
            }
            LockMessage::Status { request_id, status } => {
                w.u64(*request_id);
                status.encode(w);
            }
        }
    }
}

impl Decode for LockPayload {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let kind = r.u8("LOCK payload")?;
        if kind != TAG {
            return Err(r.error("LOCK payload", DecodeErrorKind::BadTag(u32::from(kind))));
        }
        let type_code = r.u8("step")?;
        let creator = Uuid::decode(r)?;
        let view = ViewId { creator, id: r.u64("view")? };
        let request_id = |r: &mut Reader| r.u64("request");
        let content = match type_code {
            1 => {
                let n = i64::from(r.u32("claims")?);
                let n = r.count(n, 23, "claims")?;
                let mut list = Vec::new();
                for _ in 0..n {
                    list.push(Claim::decode(r)?);
                }
                LockMessage::Claims(list)
            }
            2 => LockMessage::Acquire(Claim::decode(r)?),
            3 => LockMessage::Release(request_id(r)?),
            4 => LockMessage::Ready,
            5 => {
                LockMessage::Queued { request_id: request_id(r)?, queue_position: r.u64("ticket")? }
            }
            6 => LockMessage::Granted { request_id: request_id(r)?, token: r.u64("token")? },
            7 => LockMessage::Busy(request_id(r)?),
            8 => LockMessage::Released(request_id(r)?),
            9 => LockMessage::Lost(request_id(r)?),
            10 => LockMessage::PermitMismatch {
                request_id: request_id(r)?,
                permits: r.u32("permits")?,
            },
            11 => LockMessage::Query { request_id: request_id(r)?, name: LockName::decode(r)? },
            12 => {
                LockMessage::Status { request_id: request_id(r)?, status: LockStatus::decode(r)? }
            }
            n => return Err(r.error("step", DecodeErrorKind::BadTag(u32::from(n)))),
        };
        Ok(LockPayload { view, content })
    }
}

impl Encode for Claim {
    fn encode(&self, w: &mut impl Writer) {
        w.u64(self.request_id);
        self.name.encode(w);
        let (state, value) = match self.state {
            ClaimState::Waiting { queue_position } => (0, queue_position.unwrap_or(0)),
            ClaimState::NoWait => (1, 0),
            ClaimState::Held { token } => (2, token),
        };
        w.u8(state);
        w.u64(value);
    }
}

impl Decode for Claim {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let request_id = r.u64("request")?;
        let name = LockName::decode(r)?;
        let state = r.u8("state")?;
        let value = r.u64("ticket or token")?;
        let state = match state {
            0 => ClaimState::Waiting { queue_position: (value > 0).then_some(value) },
            1 => ClaimState::NoWait,
            2 => ClaimState::Held { token: value },
            n => return Err(r.error("state", DecodeErrorKind::BadTag(u32::from(n)))),
        };
        Ok(Claim { request_id, name, state })
    }
}

impl Encode for LockName {
    fn encode(&self, w: &mut impl Writer) {
        w.utf(&self.name);
        w.u32(self.permits.unwrap_or(0));
    }
}

impl Decode for LockName {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let name = r.utf("name")?;
        if name.len() > MAX_NAME {
            return Err(r.error("name", DecodeErrorKind::TooLong(name.len() as u64)));
        }
        let permits = r.u32("permits")?;
        Ok(LockName { name, permits: (permits > 0).then_some(permits) })
    }
}

impl Encode for LockStatus {
    fn encode(&self, w: &mut impl Writer) {
        w.u32(self.held);
        w.u32(self.waiting);
        w.u32(self.holders.len() as u32);
        for holder in &self.holders {
            holder.member.encode(w);
            w.u64(holder.token);
            w.u64(u64::try_from(holder.known_for.as_millis()).unwrap_or(u64::MAX));
            w.u8(u8::from(holder.inherited));
        }
    }
}

impl Decode for LockStatus {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let (held, waiting) = (r.u32("held")?, r.u32("waiting")?);
        let n = i64::from(r.u32("holders")?);
        let n = r.count(n, 33, "holders")?;
        let mut holders = Vec::new();
        for _ in 0..n {
            let (member, token) = (Uuid::decode(r)?, r.u64("token")?);
            let known_for = Duration::from_millis(r.u64("time")?);
            let inherited = match r.u8("inherited flag")? {
                0 => false,
                1 => true,
                n => {
                    let why = DecodeErrorKind::BadTag(u32::from(n));
                    return Err(r.error("inherited flag", why));
                }
            };
            holders.push(LockHolder { member, token, known_for, inherited });
        }
        Ok(LockStatus { holders, held, waiting })
    }
}
