//! The messages between an observer and a member: MERGE3's VIEW_REQ and VIEW_RSP, which JGroups
//! members support too, and extensions for the rest.

use crate::protocols::merge3;
use crate::wire::header::Merge3Header;
use crate::wire::{self, Body, Extension, Header, ProtId};
use crate::{Message, Uuid, View};
use alloc::boxed::Box;
use alloc::string::String;
use bytes::Bytes;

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
        let extension = match *self {
            Request::View => {
                return merge3::message(
                    Some(member.into()),
                    Merge3Header::ViewRequest,
                    Body::Empty,
                );
            }
            Request::Leader { round, ref election } => {
                Extension::LeaderRequest { round, election: election.as_str().into() }
            }
            Request::Report { round } => Extension::ReportRequest { round },
        };
        wire::Message::unicast(member, Body::Empty).with_extension(extension).into()
    }

    pub(super) fn read(m: &Message) -> Option<Self> {
        if has_header(m, &Merge3Header::ViewRequest) {
            return Some(Request::View);
        }
        match *m.headers.extension_of(ProtId::MERGE3)? {
            Extension::LeaderRequest { round, ref election } => {
                Some(Request::Leader { round, election: election.clone().into() })
            }
            Extension::ReportRequest { round } => Some(Request::Report { round }),
            _ => None,
        }
    }
}

impl Response {
    pub(super) fn to(&self, observer: Uuid) -> Message {
        let with_body = |body| wire::Message::unicast(observer, body);
        match *self {
            Response::View(ref view) => {
                let body = merge3::encode_view(view);
                merge3::message(Some(observer.into()), Merge3Header::ViewResponse, body)
            }
            Response::Leader { round, leader } => {
                let extension = Extension::LeaderResponse { round, leader: leader.map(Box::new) };
                with_body(Body::Empty).with_extension(extension).into()
            }
            Response::Report { round, ref report } => {
                let extension = Extension::ReportResponse { round };
                with_body(Body::bytes(report.clone())).with_extension(extension).into()
            }
        }
    }

    /// Returns whether `m` claims to be a response, as opposed to other traffic of the group.
    pub(super) fn is_in(m: &Message) -> bool {
        has_header(m, &Merge3Header::ViewResponse)
            || m.headers.extension_of(ProtId::MERGE3).is_some()
    }

    pub(super) fn read(m: &Message) -> Option<Self> {
        if has_header(m, &Merge3Header::ViewResponse) {
            return merge3::read_view(&m.body).map(Response::View);
        }
        match *m.headers.extension_of(ProtId::MERGE3)? {
            Extension::LeaderResponse { round, ref leader } => {
                Some(Response::Leader { round, leader: leader.as_deref().copied() })
            }
            Extension::ReportResponse { round } if m.length() <= super::MAX_REPORT => {
                Some(Response::Report { round, report: m.body.as_bytes()?.clone() })
            }
            _ => None,
        }
    }
}

fn has_header(m: &Message, expected: &Merge3Header) -> bool {
    matches!(m.headers.get(ProtId::MERGE3), Some(Header::Merge3(h)) if **h == *expected)
}
