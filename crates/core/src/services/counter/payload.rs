//! The rgroups extension of COUNTER, for acknowledged backups (docs/reference/wire-extensions.md).
//!
//! Its payloads use COUNTER's header and start with the byte 3, which JGroups never sends. They are
//! sent only to members with the COUNTER capability.
//!
//! A *capability* is a flag in a member's UUID that advertises an extension of the JGroups
//! protocols. The coordinator owns the counters and replicates each `Change` (the effect of one
//! request) to its *backups*. A `Table` holds the counters and the results of recent requests.

use super::table::{Change, Table};
use crate::wire::{Body, Decode, DecodeErrorKind, Decoded, Encode, Header, ProtId, Reader, Writer};
use crate::{Uuid, ViewId, wire};
use bytes::Bytes;

/// The first byte of every extension payload.
const TAG: u8 = 3;

/// A protocol message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ExtensionMessage {
    /// From a new coordinator: requests the member's snapshot.
    SnapshotRequest,
    /// To a new coordinator: the member's snapshot.
    SnapshotResponse(Snapshot),
    /// From the coordinator to a backup: the full snapshot as of change `seq`.
    FullSync { seq: u64, snapshot: Snapshot },
    /// From the coordinator to a backup: the next change.
    Replicate { seq: u64, change: Change },
    /// From a backup: acknowledges all changes up to this seqno.
    Acked(u64),
}

/// A counter table and its provenance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Snapshot {
    /// Whether the table derives from a coordinator that had the complete state.
    pub(super) complete: bool,
    /// The number of the view in which the table last changed.
    pub(super) changed_in_view: u64,
    pub(super) table: Table,
}

/// A protocol message and the only view in which it is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ExtensionPayload {
    pub(super) view: ViewId,
    pub(super) content: ExtensionMessage,
}

impl ExtensionPayload {
    /// Returns whether a payload belongs to the extension rather than to JGroups' format.
    pub(super) fn is_extension(bytes: &Bytes) -> bool {
        bytes.first() == Some(&TAG)
    }

    pub(super) fn message(&self, to: Uuid) -> wire::Message {
        message(to, self.to_bytes())
    }
}

/// Builds a COUNTER message. It is exempt from flow control, because the request limit bounds the
/// messages in flight and the receiver consumes them on arrival.
pub(super) fn message(to: Uuid, payload: Bytes) -> wire::Message {
    wire::Message::unicast(to, Body::bytes(payload))
        .into_control()
        .with_header(ProtId::COUNTER, Header::Counter)
}

/// | bytes | field |
/// |-------|-------|
/// | 1 | 3 |
/// | 1 | message type: 1 snapshot request, 2 snapshot response, 3 full sync, 4 change, 5 acknowledgement |
/// | 24 | the view: creator, u64 number |
/// | … | 2: snapshot; 3: u64 seqno of the last change, snapshot; 4: u64 seqno, change; 5: u64 seqno |
///
/// A snapshot is u8 complete, u64 number of the view of its last change, table.
impl Encode for ExtensionPayload {
    fn encode(&self, w: &mut impl Writer) {
        w.u8(TAG);
        w.u8(match &self.content {
            ExtensionMessage::SnapshotRequest => 1,
            ExtensionMessage::SnapshotResponse(_) => 2,
            ExtensionMessage::FullSync { .. } => 3,
            ExtensionMessage::Replicate { .. } => 4,
            ExtensionMessage::Acked(_) => 5,
        });
        self.view.creator.encode(w);
        w.u64(self.view.id);
        match &self.content {
            ExtensionMessage::SnapshotRequest => {}
            ExtensionMessage::SnapshotResponse(snapshot) => snapshot.encode(w),
            ExtensionMessage::FullSync { seq, snapshot } => {
                w.u64(*seq);
                snapshot.encode(w);
            }
            ExtensionMessage::Replicate { seq, change } => {
                w.u64(*seq);
                change.encode(w);
            }
            ExtensionMessage::Acked(seq) => w.u64(*seq),
        }
    }
}

impl Decode for ExtensionPayload {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let kind = r.u8("COUNTER payload")?;
        if kind != TAG {
            return Err(r.error("COUNTER payload", DecodeErrorKind::BadTag(u32::from(kind))));
        }
        let type_code = r.u8("step")?;
        let creator = Uuid::decode(r)?;
        let view = ViewId { creator, id: r.u64("view")? };
        let content = match type_code {
            1 => ExtensionMessage::SnapshotRequest,
            2 => ExtensionMessage::SnapshotResponse(Snapshot::decode(r)?),
            3 => {
                ExtensionMessage::FullSync { seq: r.u64("change")?, snapshot: Snapshot::decode(r)? }
            }
            4 => ExtensionMessage::Replicate { seq: r.u64("change")?, change: Change::decode(r)? },
            5 => ExtensionMessage::Acked(r.u64("change")?),
            n => return Err(r.error("step", DecodeErrorKind::BadTag(u32::from(n)))),
        };
        Ok(ExtensionPayload { view, content })
    }
}

impl Encode for Snapshot {
    fn encode(&self, w: &mut impl Writer) {
        w.bool(self.complete);
        w.u64(self.changed_in_view);
        self.table.encode(w);
    }
}

impl Decode for Snapshot {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(Snapshot {
            complete: r.bool("complete")?,
            changed_in_view: r.u64("stamp")?,
            table: Table::decode(r)?,
        })
    }
}
