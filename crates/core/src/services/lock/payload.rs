//! The messages between lock clients and the lock server.
//!
//! They use COUNTER's header and start with the byte 4, which JGroups never sends. They are sent
//! only to members with the LOCK capability.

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
    pub(super) number: RequestId,
    pub(super) name: LockName,
    pub(super) state: ClaimState,
}

/// The status of a claimed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClaimState {
    /// The request is waiting. `ticket` is its queue position, if a server has assigned one.
    Waiting { ticket: Option<u64> },
    /// The request must be granted immediately or refused.
    NoWait,
    /// The lock is held, with this fencing token.
    Held { token: u64 },
}

/// A protocol message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// To the server of a new view: all locks that the client holds or waits for.
    Claims(Vec<Claim>),
    /// To the server: a new request.
    Acquire(Claim),
    /// To the server: releases a lock or cancels a request.
    Release(RequestId),
    /// From the server: all members have reported their claims.
    Ready,
    /// From the server: the request's queue position.
    Queued { number: RequestId, ticket: u64 },
    /// From the server: the request is granted, with this fencing token.
    Granted { number: RequestId, token: u64 },
    /// From the server: the request cannot be granted immediately.
    Busy(RequestId),
    /// From the server: acknowledges a release.
    Released(RequestId),
    /// From the server: the claimed lock has a conflicting holder.
    Lost(RequestId),
    /// From the server: the semaphore has a different number of permits.
    OtherPermits { number: RequestId, permits: u32 },
    /// To the server: queries the holders of a lock.
    Query { number: RequestId, name: LockName },
    /// From the server: the response to a query.
    Status { number: RequestId, status: LockStatus },
}

impl Step {
    pub(super) fn is_for_server(&self) -> bool {
        matches!(self, Step::Claims(_) | Step::Acquire(_) | Step::Release(_) | Step::Query { .. })
    }
}

/// A protocol message and the only view in which it is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct LockPayload {
    pub(super) view: ViewId,
    pub(super) step: Step,
}

impl LockPayload {
    /// Returns whether a payload under COUNTER's header belongs to LOCK.
    pub(in super::super) fn is_ours(bytes: &Bytes) -> bool {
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
        let step: u8 = match &self.step {
            Step::Claims(_) => 1,
            Step::Acquire(_) => 2,
            Step::Release(_) => 3,
            Step::Ready => 4,
            Step::Queued { .. } => 5,
            Step::Granted { .. } => 6,
            Step::Busy(_) => 7,
            Step::Released(_) => 8,
            Step::Lost(_) => 9,
            Step::OtherPermits { .. } => 10,
            Step::Query { .. } => 11,
            Step::Status { .. } => 12,
        };
        w.u8(step);
        self.view.creator.encode(w);
        w.u64(self.view.id);
        match &self.step {
            Step::Claims(list) => {
                w.u32(list.len() as u32);
                list.iter().for_each(|c| c.encode(w));
            }
            Step::Acquire(claim) => claim.encode(w),
            Step::Release(n) | Step::Busy(n) | Step::Released(n) | Step::Lost(n) => w.u64(*n),
            Step::Ready => {}
            Step::Queued { number, ticket: value } | Step::Granted { number, token: value } => {
                w.u64(*number);
                w.u64(*value);
            }
            Step::OtherPermits { number, permits } => {
                w.u64(*number);
                w.u32(*permits);
            }
            Step::Query { number, name } => {
                w.u64(*number);
                name.encode(w);
            }
            Step::Status { number, status } => {
                w.u64(*number);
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
        let step = r.u8("step")?;
        let creator = Uuid::decode(r)?;
        let view = ViewId { creator, id: r.u64("view")? };
        let number = |r: &mut Reader| r.u64("request");
        let step = match step {
            1 => {
                let n = i64::from(r.u32("claims")?);
                let n = r.count(n, 23, "claims")?;
                let mut list = Vec::new();
                for _ in 0..n {
                    list.push(Claim::decode(r)?);
                }
                Step::Claims(list)
            }
            2 => Step::Acquire(Claim::decode(r)?),
            3 => Step::Release(number(r)?),
            4 => Step::Ready,
            5 => Step::Queued { number: number(r)?, ticket: r.u64("ticket")? },
            6 => Step::Granted { number: number(r)?, token: r.u64("token")? },
            7 => Step::Busy(number(r)?),
            8 => Step::Released(number(r)?),
            9 => Step::Lost(number(r)?),
            10 => Step::OtherPermits { number: number(r)?, permits: r.u32("permits")? },
            11 => Step::Query { number: number(r)?, name: LockName::decode(r)? },
            12 => Step::Status { number: number(r)?, status: LockStatus::decode(r)? },
            n => return Err(r.error("step", DecodeErrorKind::BadTag(u32::from(n)))),
        };
        Ok(LockPayload { view, step })
    }
}

impl Encode for Claim {
    fn encode(&self, w: &mut impl Writer) {
        w.u64(self.number);
        self.name.encode(w);
        let (state, value) = match self.state {
            ClaimState::Waiting { ticket } => (0, ticket.unwrap_or(0)),
            ClaimState::NoWait => (1, 0),
            ClaimState::Held { token } => (2, token),
        };
        w.u8(state);
        w.u64(value);
    }
}

impl Decode for Claim {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let number = r.u64("request")?;
        let name = LockName::decode(r)?;
        let state = r.u8("state")?;
        let value = r.u64("ticket or token")?;
        let state = match state {
            0 => ClaimState::Waiting { ticket: (value > 0).then_some(value) },
            1 => ClaimState::NoWait,
            2 => ClaimState::Held { token: value },
            n => return Err(r.error("state", DecodeErrorKind::BadTag(u32::from(n)))),
        };
        Ok(Claim { number, name, state })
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
