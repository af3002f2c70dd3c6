//! The messages between an observer and a member, under MERGE3's VIEW_REQ and VIEW_RSP headers.
//!
//! The layouts are specified in `docs/reference/wire-extensions.md`.

use crate::protocols::merge3;
use crate::wire::header::Merge3Header;
use crate::wire::{Body, Reader, Writer};
use crate::{Message, Uuid, View};
use alloc::string::String;
use bytes::{Bytes, BytesMut};

/// The first byte of a leader request or response. A view starts with JGroups' presence byte, 0 or 1.
const LEADER: u8 = 2;
/// The first byte of a report request or response.
const REPORT: u8 = 3;

/// A request of an observer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// JGroups' view request.
    View,
    /// Sent only to rgroups members.
    Leader { round: u32, election: String },
    /// Sent only to rgroups members.
    Report { round: u32 },
}

/// The response of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Response {
    View(View),
    Leader { round: u32, leader: Option<(Uuid, u64)> },
    Report { round: u32, report: Bytes },
}

impl Request {
    pub(super) fn to(&self, member: Uuid) -> Message {
        let body = match self {
            Request::View => Body::Empty,
            Request::Leader { round, election } => {
                let mut b = prefix(LEADER, *round);
                b.extend_from_slice(election.as_bytes());
                Body::bytes(b.freeze())
            }
            Request::Report { round } => Body::bytes(prefix(REPORT, *round).freeze()),
        };
        merge3::message(Some(member.into()), Merge3Header::ViewRequest, body)
    }

    pub(super) fn decode(body: &Body) -> Option<Self> {
        if body.as_bytes().is_none_or(|bytes| bytes.is_empty()) {
            return Some(Request::View);
        }
        if let Some((round, _)) = read_prefix(REPORT, body) {
            return Some(Request::Report { round });
        }
        let (round, mut r) = read_prefix(LEADER, body)?;
        Some(Request::Leader { round, election: String::from_utf8(r.rest().into()).ok()? })
    }
}

impl Response {
    pub(super) fn to(&self, observer: Uuid) -> Message {
        let b = match self {
            Response::View(view) => merge3::encode_view(view),
            Response::Leader { round, leader } => {
                let mut b = prefix(LEADER, *round);
                if let Some((member, term)) = leader {
                    [member.lsb, member.msb, *term].into_iter().for_each(|word| b.u64(word));
                }
                b
            }
            Response::Report { round, report } => {
                let mut b = prefix(REPORT, *round);
                b.extend_from_slice(report);
                b
            }
        };
        merge3::message(Some(observer.into()), Merge3Header::ViewResponse, Body::bytes(b.freeze()))
    }

    pub(super) fn decode(body: &Body) -> Option<Self> {
        if let Some((round, mut r)) = read_prefix(REPORT, body) {
            return (r.remaining() <= super::MAX_REPORT)
                .then(|| Response::Report { round, report: r.rest() });
        }
        let Some((round, mut r)) = read_prefix(LEADER, body) else {
            return merge3::read_view(body).map(Response::View);
        };
        if r.remaining() == 0 {
            return Some(Response::Leader { round, leader: None });
        }
        let (lsb, msb) = (r.u64("leader").ok()?, r.u64("leader").ok()?);
        Some(Response::Leader { round, leader: Some((Uuid::new(msb, lsb), r.u64("term").ok()?)) })
    }
}

fn prefix(kind: u8, round: u32) -> BytesMut {
    let mut b = BytesMut::new();
    b.u8(kind);
    b.u32(round);
    b
}

/// Returns the round of a request or response of this `kind`, and a reader of the rest.
fn read_prefix(kind: u8, body: &Body) -> Option<(u32, Reader)> {
    let mut r = Reader::new(body.as_bytes()?.clone());
    r.u8("kind").ok().filter(|found| *found == kind)?;
    Some((r.u32("round").ok()?, r))
}
