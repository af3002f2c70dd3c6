//! The wire format of [tail repair](super).
//!
//! These payloads are an rgroups extension, exchanged only between members that advertise the
//! capability. They use the STABLE header, under which JGroups never sends a byte payload.

use super::ranges::{Ranges, is_after};
use crate::protocols::reliable::window::MAX_AHEAD;
use crate::wire::header::{StableHeader, StableKind};
use crate::wire::{
    Body, Decode, DecodeErrorKind, Decoded, Encode, Flags, Header, ProtId, Reader,
    StablePayloadKind, Writer,
};
use crate::{Message, Uuid, ViewId, wire};
use alloc::vec::Vec;

/// The first byte of reports and decisions, which distinguishes them from other STABLE payloads.
const KIND: u8 = StablePayloadKind::TailRepair.to_wire();
/// The first byte of a [`Boundary`] payload.
const BOUNDARY: u8 = StablePayloadKind::MergeBoundary.to_wire();
/// The encoded size of a window without ranges or delivery set: a UUID, three sequence numbers, two
/// counts and a flag.
const MIN_WINDOW_LEN: usize = 16 + 24 + 4 + 1;
const MIN_CUT_LEN: usize = 16 + 8 + 2 + 1;

/// A member's report on the messages it holds from excluded members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) windows: Vec<WindowSummary>,
    /// The reporting member's own state. Present only in a synchronous change.
    pub(super) own: Option<SenderState>,
}

/// A member's own state in a synchronous view change, in which the survivors also agree on each
/// other's messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SenderState {
    /// The last sequence number that the member used.
    pub(super) sent: i64,
    /// The survivors known to the member, including itself, as zero-based ranks in the pending
    /// view. A decider that skipped a view may not know all of them.
    pub(super) survivor_ranks: Ranges,
}

/// A summary of one receive window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WindowSummary {
    /// The sender of the messages in the window.
    pub(crate) of: Uuid,
    /// The highest purged sequence number.
    pub(crate) low: i64,
    /// The sequence number up to which all messages are delivered.
    pub(crate) delivered: i64,
    /// The highest sequence number received.
    pub(crate) received: i64,
    /// The missing sequence numbers between `delivered` and `received`.
    pub(crate) missing: Ranges,
    /// The sequence numbers beyond `delivered` that were delivered out of order.
    pub(crate) ahead: Ranges,
    /// The decision on this sender from an earlier view.
    pub(crate) delivery_set: Option<DeliverySet>,
}

/// The messages of one sender that all survivors deliver: those up to `upto`, plus the later
/// out-of-band messages that a member has already delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeliverySet {
    pub(super) upto: i64,
    pub(super) ahead: Ranges,
    /// Whether all survivors reported and all reported messages could be fetched.
    pub(super) certain: bool,
}

/// A decision, with one delivery set per sender.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Commit {
    pub(super) delivery_sets: Vec<(Uuid, DeliverySet)>,
}

/// The end of a member's multicasts before a synchronous merged view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Boundary {
    /// The last sequence number that the member used before the view.
    pub(super) last: i64,
    /// Whether the member also requests the receiver's boundary.
    pub(super) is_request: bool,
}

/// A decoded payload.
pub(super) enum RepairPayload {
    Report(ViewId, Report),
    Commit(ViewId, Commit),
    Boundary(ViewId, Boundary),
}

impl WindowSummary {
    /// Returns whether the member can retransmit message `n`.
    pub(super) fn holds(&self, n: i64) -> bool {
        is_after(n, self.low) && !is_after(n, self.received) && !self.missing.contains(n)
    }
}

impl Report {
    /// Returns the entry for sender `of`.
    pub(super) fn of(&self, of: Uuid) -> Option<&WindowSummary> {
        self.windows.iter().find(|w| w.of == of)
    }
}

fn message(to: Uuid, kind: StableKind, view: ViewId, payload: &impl Encode) -> wire::Message {
    let header = StableHeader { kind, view: Some(view.to_wire()) };
    wire::Message::unicast(to, Body::bytes(payload.to_bytes()))
        .with_flags(Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC)
        .with_header(ProtId::STABLE, Header::Stable(header))
}

/// Builds a report to `to` for the pending view `view`.
pub(super) fn report(to: Uuid, view: ViewId, report: &Report) -> wire::Message {
    message(to, StableKind::Gossip, view, report)
}

/// Builds a message that carries a decision to `to`.
pub(super) fn commit(to: Uuid, view: ViewId, commit: &Commit) -> wire::Message {
    message(to, StableKind::Stability, view, commit)
}

/// Builds a message to `to` with this member's boundary for the merged view `view`.
pub(super) fn boundary(to: Uuid, view: ViewId, boundary: Boundary) -> wire::Message {
    let kind = if boundary.is_request { StableKind::Gossip } else { StableKind::Stability };
    message(to, kind, view, &boundary)
}

/// Returns whether `m` carries a tail repair or merge boundary payload.
pub(super) fn is_repair_payload(m: &Message) -> bool {
    matches!(m.headers.get(ProtId::STABLE), Some(Header::Stable(_)))
        && matches!(m.body.as_bytes().and_then(|b| b.first()), Some(&(KIND | BOUNDARY)))
}

/// Decodes a payload. Returns `None` if it is malformed.
pub(super) fn read(m: &Message) -> Option<RepairPayload> {
    let Some(Header::Stable(header)) = m.headers.get(ProtId::STABLE) else { return None };
    let view = ViewId::from_wire(header.view.as_ref()?)?;
    let bytes = m.body.as_bytes()?.clone();
    if let Some((&BOUNDARY, number)) = bytes.split_first() {
        let last = Some(i64::from_be_bytes(number.try_into().ok()?)).filter(|n| *n >= 0)?;
        let is_request = header.kind == StableKind::Gossip;
        return Some(RepairPayload::Boundary(view, Boundary { last, is_request }));
    }
    match header.kind {
        StableKind::Gossip => {
            Report::from_bytes(bytes).ok().map(|r| RepairPayload::Report(view, r))
        }
        StableKind::Stability => {
            Commit::from_bytes(bytes).ok().map(|c| RepairPayload::Commit(view, c))
        }
    }
}

impl DeliverySet {
    /// Returns whether the delivery set includes message `n`.
    pub(super) fn contains(&self, n: i64) -> bool {
        !is_after(n, self.upto) || self.ahead.contains(n)
    }

    fn encode(&self, w: &mut impl Writer) {
        w.i64(self.upto);
        self.ahead.encode(w);
        w.u8(u8::from(self.certain));
    }

    fn decode(r: &mut Reader) -> Decoded<Self> {
        let upto = r.i64("delivery set")?;
        let ahead = Ranges::decode(r, upto, upto.wrapping_add(2 * MAX_AHEAD))?;
        let certain = r.u8("certain")? != 0;
        Ok(Self { upto, ahead, certain })
    }
}

impl Encode for Report {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(KIND);
        w.u16(self.windows.len() as u16);
        for h in &self.windows {
            h.of.encode(w);
            w.i64(h.low);
            w.i64(h.delivered);
            w.i64(h.received);
            h.missing.encode(w);
            h.ahead.encode(w);
            w.u8(u8::from(h.delivery_set.is_some()));
            if let Some(delivery_set) = &h.delivery_set {
                delivery_set.encode(w);
            }
        }
        if let Some(own) = &self.own {
            w.i64(own.sent);
            own.survivor_ranks.encode(w);
        }
    }
}

impl Decode for Report {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let entries = count(r, MIN_WINDOW_LEN)?;
        let mut report = Self { windows: Vec::with_capacity(entries), own: None };
        for _ in 0..entries {
            let of = Uuid::decode(r)?;
            let (low, delivered, received) =
                (r.i64("low")?, r.i64("delivered")?, r.i64("received")?);
            let span = received.wrapping_sub(delivered);
            if is_after(low, delivered) || !(0..=MAX_AHEAD).contains(&span) {
                return Err(r.error("window", DecodeErrorKind::BadValue));
            }
            let missing = Ranges::decode(r, delivered, received)?;
            let ahead = Ranges::decode(r, delivered, received)?;
            let delivery_set = match r.u8("delivery set")? {
                0 => None,
                _ => Some(DeliverySet::decode(r)?),
            };
            report.windows.push(WindowSummary {
                of,
                low,
                delivered,
                received,
                missing,
                ahead,
                delivery_set,
            });
        }
        if r.remaining() > 0 {
            let sent = r.i64("sent")?;
            let survivor_ranks = Ranges::decode(r, -1, i64::from(u16::MAX))?;
            report.own = Some(SenderState { sent, survivor_ranks });
        }
        Ok(report)
    }
}

impl Encode for Boundary {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(BOUNDARY);
        w.i64(self.last);
    }
}

impl Encode for Commit {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(KIND);
        w.u16(self.delivery_sets.len() as u16);
        for (of, delivery_set) in &self.delivery_sets {
            of.encode(w);
            delivery_set.encode(w);
        }
    }
}

impl Decode for Commit {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let n = count(r, MIN_CUT_LEN)?;
        let mut delivery_sets = Vec::with_capacity(n);
        for _ in 0..n {
            delivery_sets.push((Uuid::decode(r)?, DeliverySet::decode(r)?));
        }
        Ok(Self { delivery_sets })
    }
}

/// Reads the kind byte and the entry count, and checks that the input can hold that many entries of
/// `min_len` bytes.
fn count(r: &mut Reader, min_len: usize) -> Decoded<usize> {
    if r.u8("kind")? != KIND {
        return Err(r.error("kind", DecodeErrorKind::BadValue));
    }
    let n = usize::from(r.u16("entries")?);
    match n * min_len <= r.remaining() {
        true => Ok(n),
        false => Err(r.error("entries", DecodeErrorKind::TooLong(n as u64))),
    }
}
