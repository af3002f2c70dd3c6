//! The messages of PRIMARY (docs/reference/wire-extensions.md).
//!
//! They are an rgroups extension, sent unreliably and only between members that advertise the
//! capability. They use RSVP's REQ_ONLY header, which JGroups never sends with a payload.
//!
//! PRIMARY lets at most one partition of a group consider its view *primary*, that is, entitled to
//! continue. The *voters* of a view are its members that run PRIMARY. The first, the *leader*,
//! sends numbered heartbeats (*rounds*) to the others, which reply. These messages carry the
//! *agreement*, in which all voters accept the view as primary. A `VotingRecord` is one member's
//! history: the last view that it knows was primary (`formed`), later views that it agreed to
//! without learning the outcome (`attempts`), and the members that announced their leave
//! (`resigned`). A `CombinedHistory` merges all records; its `ambiguous` views may have become
//! primary.

use super::record::{CombinedHistory, Epoch, VotingRecord};
use super::rules::{PrimaryPolicy, Rules};
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{
    Body, Decode, DecodeErrorKind, Decoded, Encode, Flags, Header, ProtId, Reader, Writer,
};
use crate::{Message, Uuid, ViewId, wire};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

/// The first byte of the payload, which identifies its layout. Flush payloads use 1.
const VERSION: u8 = 2;
/// Encoded size of a member UUID, in bytes.
const MEMBER_LEN: usize = 16;
/// Minimum encoded size of an [`Epoch`] (a view id with its lease duration and voters), in bytes.
const MIN_EPOCH_LEN: usize = 8 + MEMBER_LEN + 4 + 2;

/// The progress of the agreement on a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AgreementStage {
    /// The leader is collecting the members' records (their voting histories).
    Collecting,
    /// The view is not eligible to become primary.
    Refused,
    /// The view is eligible to become primary, and the members are agreeing to it.
    Agreed,
    /// The view is primary.
    Formed,
}

/// A heartbeat from the leader of a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Heartbeat {
    /// The number of this heartbeat within the view, starting at 1.
    pub(super) round: u32,
    pub(super) stage: AgreementStage,
    /// The latest round for which the leader has the receiver's reply, or 0.
    pub(super) last_replied_round: u32,
    /// The latest round to which enough members have replied, or 0.
    pub(super) confirmed: u32,
    /// The duration of the lease that a confirmed round grants: how long a member may consider the
    /// view primary without further contact.
    pub(super) lease: Duration,
    /// With [`AgreementStage::Agreed`]: the members' combined voting history, for the receiver to
    /// adopt.
    pub(super) history: Option<CombinedHistory>,
}

/// A member's reply to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) round: u32,
    /// The stage that the sender has reached.
    pub(super) stage: AgreementStage,
    /// The sender's policy and quorum, which must match the leader's.
    pub(super) rules: Rules,
    /// In reply to [`AgreementStage::Collecting`]: the sender's voting history.
    pub(super) record: Option<VotingRecord>,
}

/// The content of a PRIMARY message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Content {
    Heartbeat(Heartbeat),
    Reply(Reply),
    /// The sender is leaving the group. It gives up its lease and agrees to no further view.
    Resign,
}

/// A PRIMARY message and the view that it refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PrimaryPayload {
    pub(super) view: ViewId,
    pub(super) content: Content,
}

impl PrimaryPayload {
    /// Builds the message that carries this payload to `to`.
    pub(super) fn message(&self, to: Uuid) -> wire::Message {
        let header = RsvpHeader { kind: RsvpKind::RequestOnly, id: 0 };
        wire::Message::unicast(to, Body::bytes(self.to_bytes()))
            .with_flags(Flags::OOB | Flags::NO_RELIABILITY | Flags::NO_FC | Flags::DONT_BUNDLE)
            .with_header(ProtId::RSVP, Header::Rsvp(header))
    }

    /// Decodes the payload of `m`. Returns `None` if `m` is not a PRIMARY message, and
    /// `Some(Err(_))` if it is a malformed one.
    pub(super) fn read(m: &Message) -> Option<Decoded<Self>> {
        let header = m.headers.get(ProtId::RSVP);
        let has_header =
            matches!(header, Some(Header::Rsvp(RsvpHeader { kind: RsvpKind::RequestOnly, id: 0 })));
        let bytes = m.body.as_bytes().filter(|b| has_header && b.first() == Some(&VERSION))?;
        Some(Self::from_bytes(bytes.clone()))
    }
}

impl Encode for PrimaryPayload {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(VERSION);
        w.u8(match &self.content {
            Content::Heartbeat(_) => 1,
            Content::Reply(_) => 2,
            Content::Resign => 3,
        });
        write_view(self.view, w);
        match &self.content {
            Content::Heartbeat(b) => {
                w.u32(b.round);
                w.u8(stage_code(b.stage));
                w.u32(b.last_replied_round);
                w.u32(b.confirmed);
                w.u32(millis(b.lease));
                w.bool(b.history.is_some());
                if let Some(history) = &b.history {
                    write_epochs(history.formed.as_slice(), w);
                    write_epochs(&history.ambiguous, w);
                }
            }
            Content::Reply(a) => {
                w.u32(a.round);
                w.u8(stage_code(a.stage));
                w.u8(policy_code(a.rules.policy));
                w.u32(a.rules.quorum);
                w.bool(a.record.is_some());
                if let Some(r) = &a.record {
                    write_epochs(r.formed.as_slice(), w);
                    write_epochs(&r.attempts, w);
                    let resigned: Vec<Uuid> = r.resigned.iter().copied().collect();
                    write_members(&resigned, w);
                }
            }
            Content::Resign => {}
        }
    }
}

impl Decode for PrimaryPayload {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        if r.u8("version")? != VERSION {
            return Err(r.error("version", DecodeErrorKind::BadValue));
        }
        let kind = r.u8("kind")?;
        let view = read_view(r)?;
        let content = match kind {
            1 => Content::Heartbeat(Heartbeat {
                round: r.u32("round")?,
                stage: read_stage(r)?,
                last_replied_round: r.u32("last replied round")?,
                confirmed: r.u32("confirmed")?,
                lease: Duration::from_millis(r.u32("lease")?.into()),
                history: match r.bool("voting history")? {
                    true => Some(CombinedHistory {
                        formed: read_formed(r)?,
                        ambiguous: read_epochs(r)?,
                    }),
                    false => None,
                },
            }),
            2 => Content::Reply(Reply {
                round: r.u32("round")?,
                stage: read_stage(r)?,
                rules: Rules { policy: read_policy(r)?, quorum: r.u32("quorum")? },
                record: match r.bool("record")? {
                    true => Some(VotingRecord {
                        formed: read_formed(r)?,
                        attempts: read_epochs(r)?,
                        resigned: read_members(r)?.into_iter().collect::<BTreeSet<_>>(),
                    }),
                    false => None,
                },
            }),
            3 => Content::Resign,
            _ => return Err(r.error("kind", DecodeErrorKind::BadValue)),
        };
        Ok(Self { view, content })
    }
}

fn millis(d: Duration) -> u32 {
    u32::try_from(d.as_millis()).unwrap_or(u32::MAX)
}

fn stage_code(stage: AgreementStage) -> u8 {
    match stage {
        AgreementStage::Collecting => 1,
        AgreementStage::Refused => 2,
        AgreementStage::Agreed => 3,
        AgreementStage::Formed => 4,
    }
}

fn read_stage(r: &mut Reader) -> Decoded<AgreementStage> {
    match r.u8("stage")? {
        1 => Ok(AgreementStage::Collecting),
        2 => Ok(AgreementStage::Refused),
        3 => Ok(AgreementStage::Agreed),
        4 => Ok(AgreementStage::Formed),
        _ => Err(r.error("stage", DecodeErrorKind::BadValue)),
    }
}

fn policy_code(policy: PrimaryPolicy) -> u8 {
    match policy {
        PrimaryPolicy::KeepMajority => 1,
        PrimaryPolicy::StaticQuorum => 2,
        PrimaryPolicy::KeepOldest => 3,
    }
}

fn read_policy(r: &mut Reader) -> Decoded<PrimaryPolicy> {
    match r.u8("policy")? {
        1 => Ok(PrimaryPolicy::KeepMajority),
        2 => Ok(PrimaryPolicy::StaticQuorum),
        3 => Ok(PrimaryPolicy::KeepOldest),
        _ => Err(r.error("policy", DecodeErrorKind::BadValue)),
    }
}

fn write_view(v: ViewId, w: &mut impl Writer) {
    v.creator.encode(w);
    w.u64(v.id);
}

fn read_view(r: &mut Reader) -> Decoded<ViewId> {
    Ok(ViewId { creator: Uuid::decode(r)?, id: r.u64("view number")? })
}

/// Writes the length of `list` and returns the elements to encode, truncated to the maximum count.
/// A view has at most 65,535 members.
fn write_length_prefix<'a, T>(list: &'a [T], w: &mut impl Writer) -> &'a [T] {
    let list = &list[..list.len().min(usize::from(u16::MAX))];
    w.u16(list.len() as u16);
    list
}

fn write_members(members: &[Uuid], w: &mut impl Writer) {
    write_length_prefix(members, w).iter().for_each(|m| m.encode(w));
}

fn read_members(r: &mut Reader) -> Decoded<Vec<Uuid>> {
    let n = r.u16("members")?;
    let n = r.count(n.into(), MEMBER_LEN, "members")?;
    (0..n).map(|_| Uuid::decode(r)).collect()
}

fn write_epochs(epochs: &[Epoch], w: &mut impl Writer) {
    for e in write_length_prefix(epochs, w) {
        write_view(e.id, w);
        w.u32(millis(e.lease));
        write_members(&e.voters, w);
    }
}

fn read_epochs(r: &mut Reader) -> Decoded<Vec<Epoch>> {
    let n = r.u16("views")?;
    let n = r.count(n.into(), MIN_EPOCH_LEN, "views")?;
    let one = |r: &mut Reader| {
        Ok(Epoch {
            id: read_view(r)?,
            lease: Duration::from_millis(r.u32("lease")?.into()),
            voters: read_members(r)?,
        })
    };
    (0..n).map(|_| one(r)).collect()
}

/// Decodes an epoch list with at most one element.
fn read_formed(r: &mut Reader) -> Decoded<Option<Epoch>> {
    let mut list = read_epochs(r)?;
    match list.len() {
        0 | 1 => Ok(list.pop()),
        _ => Err(r.error("primary views", DecodeErrorKind::BadValue)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::test_stack::id;

    fn epoch(n: u64) -> Epoch {
        Epoch {
            id: ViewId { id: n, creator: id(1) },
            lease: Duration::from_millis(3_000),
            voters: [id(1), id(2)].into(),
        }
    }

    fn all() -> Vec<PrimaryPayload> {
        let view = ViewId { id: 7, creator: id(1) };
        let history = CombinedHistory { formed: Some(epoch(5)), ambiguous: [epoch(6)].into() };
        let heartbeat = Heartbeat {
            round: 9,
            stage: AgreementStage::Agreed,
            last_replied_round: 8,
            confirmed: 7,
            lease: Duration::from_millis(3_000),
            history: Some(history),
        };
        let record = VotingRecord {
            formed: Some(epoch(5)),
            attempts: [epoch(6)].into(),
            resigned: [id(2)].into(),
        };
        let rules = Rules { policy: PrimaryPolicy::KeepOldest, quorum: 2 };
        let reply =
            Reply { round: 9, stage: AgreementStage::Collecting, rules, record: Some(record) };
        [
            Content::Heartbeat(Heartbeat {
                history: None,
                stage: AgreementStage::Formed,
                ..heartbeat.clone()
            }),
            Content::Heartbeat(heartbeat),
            Content::Reply(Reply { record: None, stage: AgreementStage::Refused, ..reply.clone() }),
            Content::Reply(reply),
            Content::Resign,
        ]
        .map(|content| PrimaryPayload { view, content })
        .into()
    }

    #[test]
    fn payloads_round_trip_and_truncation_is_rejected() {
        for p in all() {
            let bytes = p.to_bytes();
            assert_eq!(PrimaryPayload::from_bytes(bytes.clone()), Ok(p));
            for n in 0..bytes.len() {
                assert!(PrimaryPayload::from_bytes(bytes.slice(..n)).is_err(), "{n}");
            }
        }
    }

    /// Checks the vectors in docs/reference/wire-extensions.md.
    #[test]
    fn encoding_matches_documented_vectors() {
        let view = ViewId { id: 7, creator: Uuid::new(1, 2) };
        let resign = PrimaryPayload { view, content: Content::Resign }.to_bytes();
        // JGroups writes the least significant half of a UUID first.
        let mut bytes = alloc::vec![2, 3];
        for n in [2u64, 1, 7] {
            bytes.extend(n.to_be_bytes());
        }
        assert_eq!(resign[..], bytes[..]);
        let heartbeat = Heartbeat {
            round: 9,
            stage: AgreementStage::Formed,
            last_replied_round: 8,
            confirmed: 7,
            lease: Duration::from_millis(3_000),
            history: None,
        };
        let heartbeat = PrimaryPayload { view, content: Content::Heartbeat(heartbeat) }.to_bytes();
        bytes[1] = 1;
        bytes.extend([0, 0, 0, 9, 4, 0, 0, 0, 8, 0, 0, 0, 7, 0, 0, 0x0b, 0xb8, 0]);
        assert_eq!(heartbeat[..], bytes[..]);
    }

    #[test]
    fn member_count_beyond_payload_is_rejected() {
        let view = ViewId { id: 7, creator: id(1) };
        let rules = Rules { policy: PrimaryPolicy::KeepMajority, quorum: 1 };
        let record = Some(VotingRecord::default());
        let reply = Reply { round: 1, stage: AgreementStage::Collecting, rules, record };
        let mut bytes = PrimaryPayload { view, content: Content::Reply(reply) }.to_bytes().to_vec();
        let end = bytes.len();
        bytes[end - 2..].copy_from_slice(&[255, 255]);
        assert!(PrimaryPayload::from_bytes(bytes.into()).is_err());
    }
}
