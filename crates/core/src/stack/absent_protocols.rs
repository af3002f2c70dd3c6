//! Keeps the messages of protocols that the stack lacks away from the application.
//!
//! No layer consumes or unwraps such a message, so it reaches the top of the stack with its header.
//! The check runs there, and thus also covers messages from sequencer envelopes and fragments. A
//! *rider* is a header that only annotates an application message, which is complete without it.

use super::LayerInfo;
use crate::types::batch::ProtIdSet;
use crate::types::metadata::RESERVED_PREFIX;
use crate::wire::envelope::Role;
use crate::wire::header::{RsvpKind, SequencerKind};
use crate::wire::{Extension, Header, ProtId};
use crate::{Batch, Consumed, Cx, DropReason, Receipt};
use alloc::boxed::Box;

/// The kind of a SEQUENCER2 header on an application message.
const SEQUENCER2_BCAST: u8 = 2;
/// The kind of a RELAY header on an application message.
const RELAY_DATA: u8 = 1;

/// Drops incoming messages that have the header of a protocol that is not in the stack.
#[derive(Debug)]
pub(super) struct AbsentProtocolFilter {
    present: Box<[ProtId]>,
    /// The header ids for which the messages of a batch must be examined.
    suspicious: ProtIdSet,
}

impl AbsentProtocolFilter {
    pub(super) fn new(layers: &[LayerInfo]) -> Self {
        let present: Box<[ProtId]> = layers.iter().filter_map(|layer| layer.id).collect();
        Self { suspicious: ProtIdSet::all_except(&present), present }
    }

    /// Returns whether `batch` may contain a message to drop.
    #[inline]
    pub(super) fn applies_to(&self, batch: &Batch) -> bool {
        batch.header_ids().intersects(self.suspicious)
    }

    /// Drops and counts the messages of absent protocols, and returns their credit.
    #[cold]
    pub(super) fn apply(&self, batch: &mut Batch, cx: &mut Cx<'_>) {
        let src = batch.src;
        batch.retain(|m| {
            let is_absent =
                |(id, h): &(ProtId, &Header)| !self.present.contains(id) && !is_rider(h);
            let Some((id, header)) = m.headers.iter().find(is_absent) else { return true };
            if wraps_application_data(header) {
                cx.mark_dropped(src, m.receipt);
            } else if m.receipt != Receipt::default() {
                // The application misses nothing, so a later synchronous send must not fail.
                cx.mark_consumed(Consumed::one(src, m.receipt));
            }
            let (now, from) = (cx.now, cx.address_of(src));
            cx.foreign_traffic().absent_protocol(id, now, from);
            cx.drop_from_peer(DropReason::AbsentProtocol, Some(src));
            false
        });
    }
}

/// Returns whether a message with `header` is deliverable without the header's protocol.
fn is_rider(header: &Header) -> bool {
    match header {
        Header::Tp(_) | Header::Perf(_) | Header::RoundTrip(_) | Header::Info(_) => true,
        // The application gets this header, or an event that names its class.
        Header::Foreign(_) => true,
        Header::Rsvp(h) => h.kind == RsvpKind::Request,
        // A sequencer sends its own multicasts without wrapping them.
        Header::Sequencer(h) => h.kind == SequencerKind::Bcast,
        Header::Sequencer2(h) => h.kind == SEQUENCER2_BCAST,
        Header::Envelope(extension) => extension.kind().role == Role::Annotation,
        Header::Relay(h) => h.kind == RELAY_DATA,
        // This header only keeps a message of rgroups away from JGroups' main channel.
        Header::Fork(h) => h.stack.as_deref().is_some_and(|s| s.starts_with(RESERVED_PREFIX)),
        _ => false,
    }
}

/// Returns whether a message with `header` may hold data that was meant for an application.
fn wraps_application_data(header: &Header) -> bool {
    matches!(
        header,
        Header::Sequencer(_)
            | Header::Frag(_)
            | Header::Frag3(_)
            | Header::Compress(_)
            | Header::Encrypt(_)
            | Header::Batch2
            | Header::Daisy(_)
            | Header::Fork(_)
            | Header::Envelope(Extension::Unreadable(_))
    )
}
