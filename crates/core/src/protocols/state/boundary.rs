//! Decides when the provider of a state can fix the snapshot boundary, and encodes it in its
//! response.
//!
//! The *snapshot boundary* (a consistent cut) separates the multicasts that the state includes from
//! those that the requester must deliver afterwards. It is expressed as a digest: one seqno per
//! sender, meaning that the state contains that sender's messages up to this seqno and no others.
//! The provider postpones the snapshot while this would be untrue, or while the requester would be
//! unable to receive a message that follows the snapshot boundary.

use super::held::FetchedStateFilter;
use super::variant::{ParsedHeader, ProtocolVariant};
use super::{ordered_up_to, own_digest};
use crate::types::capabilities;
use crate::types::state_contents::Contents;
use crate::wire::header::StreamingKind;
use crate::wire::{Body, Extension, SeqnoPair};
use crate::{Cx, Digest, Mark, Message, Query, Uuid, VecMap};
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// Describes which messages a state contains.
#[derive(Debug, Default)]
pub(super) struct SnapshotBoundary {
    /// For each sender, the highest multicast seqno that the state includes.
    pub(super) digest: Digest,
    /// For each original sender of totally ordered messages, the highest seqno that the state
    /// includes, in that sender's own numbering. Empty without total order.
    ///
    /// A sequencer multicasts ordered messages under its own seqnos, and `digest` lists only those.
    /// If a message is forwarded and ordered a second time, only the original sender's seqno shows
    /// that the state already contains it.
    pub(super) applied: Vec<(Uuid, i64)>,
    /// The exact set of multicasts that the provider's application received, including any gaps
    /// below the seqnos in `digest`. If `None`, as with a JGroups provider, the state is assumed to
    /// have no gaps.
    pub(super) contents: Option<Contents>,
}

impl SnapshotBoundary {
    /// Reads the snapshot boundary from the response `m` and its header. Returns `None` if the
    /// digest is missing or any part is malformed.
    pub(super) fn read(header: &ParsedHeader, m: &Message) -> Option<Self> {
        let digest = Digest::from_wire(header.digest.as_ref()?)?;
        let mut boundary = Self { digest, ..Self::default() };
        for extension in m.headers.extensions() {
            match extension {
                Extension::StateOrdered(applied) => boundary.applied = applied.clone(),
                Extension::StateContents(contents) => {
                    boundary.contents = Some(Contents::from_wire(contents)?)
                }
                // Without the unreadable part, the requester might assume that the state has no
                // gaps.
                Extension::Unreadable(_) => return None,
                _ => {}
            }
        }
        Some(boundary)
    }

    /// Builds a STATE_RSP that describes this snapshot boundary. Only an rgroups requester gets the
    /// extensions.
    pub(super) fn to_response(
        &self,
        variant: ProtocolVariant,
        to: Uuid,
        socket: Option<SocketAddr>,
        body: Body,
    ) -> Message {
        let mut m = variant.message(to, StreamingKind::Response, Some(&self.digest), socket, body);
        if !capabilities::is_rgroups(to) {
            return m;
        }
        if !self.applied.is_empty() {
            m.headers.put_extension(Extension::StateOrdered(self.applied.clone()));
        }
        if let Some(contents) = &self.contents {
            m.headers.put_extension(Extension::StateContents(Box::new(contents.to_wire())));
        }
        m
    }
}

/// For each multicast stream, the seqno of the first fragment of its oldest incomplete message. If
/// that fragment was repeated, its latest copy counts.
#[derive(Debug, Default)]
pub(super) struct PartialMessages(VecMap<Uuid, i64>);

impl PartialMessages {
    /// The most entries in a request, whose headers must fit into one packet.
    const MAX_LISTED: usize = 16;

    pub(super) fn now(cx: &Cx<'_>) -> Self {
        let ordered_up_to = ordered_up_to(cx);
        Self(
            cx.ask_below(|reply| Query::PartlyReceived { ordered_up_to, reply })
                .unwrap_or_default(),
        )
    }

    /// Lists up to `MAX_LISTED` of these messages in an extension of a state request.
    pub(super) fn add_to(&self, request: &mut Message) {
        if !self.0.is_empty() {
            let entries = self.0.iter().take(Self::MAX_LISTED).map(|(m, n)| (*m, *n)).collect();
            request.headers.put_extension(Extension::StateReassembling(entries));
        }
    }

    /// Reads the messages that a state request lists.
    pub(super) fn read(request: &Message) -> Self {
        for extension in request.headers.extensions() {
            if let Extension::StateReassembling(entries) = extension {
                return Self(entries.iter().copied().collect());
            }
        }
        Self::default()
    }
}

/// A snapshot of the provider's delivery progress at the end of a turn. It determines whether a
/// snapshot is possible now, and the digest of its boundary.
#[derive(Debug)]
pub(super) struct DeliveryProgress {
    /// The highest seqno that this member has delivered in order, for each sender.
    delivered: Digest,
    /// The highest delivered seqno of each former member, most recently departed first.
    former: Vec<(Uuid, i64)>,
    /// The fragmented multicasts that this member has received only in part, identified as in
    /// `PartialMessages`.
    incomplete: VecMap<Uuid, i64>,
    /// Whether an out-of-band (OOB) message was delivered before earlier messages of its sender, so
    /// that its seqno is above the one in `delivered`.
    oob_out_of_order: bool,
    /// Whether `delivered` covers multicasts that a lower layer holds until the next view.
    held_for_view: bool,
}

/// A reason to postpone the snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DelayReason {
    /// The provider is still receiving a fragmented message of this sender, and the requester may
    /// have missed its first fragments by joining after they were sent. The wait ends when the
    /// sender repeats the first fragment for the requester, or when the state includes the message.
    MissedFragments(Uuid),
    /// An OOB message was delivered before earlier messages of its sender. The state contains it,
    /// but one seqno per sender cannot show that, so the requester would receive it a second time.
    OobOutOfOrder,
    /// The digest counts multicasts as delivered that a lower layer holds until the next view. The
    /// state would lack them, although its digest includes them.
    HeldForView,
    /// The provider is fetching a state itself, so its application lacks the held messages.
    Fetching,
    /// A condition under which it is better to wait. If it still holds at the timeout, the snapshot
    /// is taken anyway, whereas the other reasons cause the request to be refused.
    Transient,
}

impl DelayReason {
    /// Returns why a request is refused if this reason outlasts the timeout.
    pub(super) fn refusal(self) -> Option<String> {
        let awaited = match self {
            Self::MissedFragments(of) => &format!("the remaining fragments of a message from {of}"),
            Self::OobOutOfOrder => "messages that precede a delivered out-of-band (OOB) message",
            Self::HeldForView => "a view change",
            Self::Fetching => return Some("the provider is fetching a state itself".into()),
            Self::Transient => return None,
        };
        Some(format!("cannot take a state snapshot: timed out waiting for {awaited}"))
    }
}

impl DeliveryProgress {
    pub(super) fn now(cx: &Cx<'_>) -> Self {
        let PartialMessages(incomplete) = PartialMessages::now(cx);
        let former = cx.ask_below(|reply| Query::FormerMembers(reply)).unwrap_or_default();
        let oob_out_of_order = cx.ask_below(|reply| Query::DeliveredAhead(reply)).unwrap_or(false);
        let is_held =
            |m: &Uuid| cx.ask_below(|reply| Query::HeldForView(*m, reply)).unwrap_or(false);
        let held_for_view = cx.group().members().iter().any(is_held);
        Self { delivered: own_digest(cx), former, incomplete, oob_out_of_order, held_for_view }
    }

    /// Returns the reason to postpone the snapshot for `requester`, if any.
    ///
    /// - `requester_delivered`: the seqnos that the requester had delivered when it sent its
    ///   request.
    /// - `requester_partial`: the fragmented multicasts whose first fragments the requester had
    ///   then.
    /// - `own_state`: the multicasts included in the last state that this member fetched itself.
    ///   Its application has their effects even if they have not been delivered here yet.
    pub(super) fn delay_reason(
        &self,
        requester: Uuid,
        requester_delivered: &Digest,
        requester_partial: &PartialMessages,
        own_state: &FetchedStateFilter,
        cx: &Cx<'_>,
    ) -> Option<DelayReason> {
        if self.held_for_view {
            cx.mark(Mark::SnapshotAwaitsView);
            return Some(DelayReason::HeldForView);
        }
        if !capabilities::is_rgroups(requester) {
            // A JGroups requester does not report its digest, so the exact checks below are
            // impossible. It also drops the first fragments of a message that the snapshot boundary
            // divides. Prefer a moment at which no message is incomplete or delivered out of order.
            return (self.oob_out_of_order || !self.incomplete.is_empty())
                .then_some(DelayReason::Transient);
        }
        let start_missed = |(m, first_seqno): &(&Uuid, &i64)| {
            requester_delivered.get(**m).is_some_and(|w| **first_seqno <= w.delivered)
                && requester_partial.0.get(m).is_none_or(|oldest| *first_seqno < oldest)
        };
        // Wait only for an incomplete message whose first seqno the requester counts as delivered,
        // although it does not have the first fragments. Waiting for one that the requester can
        // reassemble itself could deadlock: the requester returns no flow-control credit for
        // multicasts until it has the state, so the sender may be unable to send the remaining
        // fragments.
        if let Some((of, _)) = self.incomplete.iter().find(start_missed) {
            return Some(DelayReason::MissedFragments(*of));
        }
        cx.mark_if(Mark::SnapshotDividesMessage, || {
            self.incomplete.keys().any(|m| requester_partial.0.contains_key(m))
        });
        if self.oob_out_of_order {
            cx.mark(Mark::SnapshotAwaitsOvertakenMessages);
            return Some(DelayReason::OobOutOfOrder);
        }
        // Wait if this member has delivered less than the requester. This is no reason for a
        // refusal, because the requester detects a state that is too old and repeats its request.
        let known = own_state.extend_digest(self.delivered.clone());
        let mut of_members = requester_delivered.iter().filter(|(m, _)| cx.is_member(*m));
        let behind = of_members.any(|(m, w)| known.get(m).map_or(0, |p| p.delivered) < w.delivered);
        // Also wait if the fragments of an incomplete message were multicast by a member that has
        // since left the view, such as a former sequencer. The check above compares that member's
        // seqnos, and after its departure they no longer show whether the requester joined before
        // or after the first fragment. It is thus unknown whether the requester can reassemble the
        // message.
        let sender_departed = self.incomplete.keys().any(|m| !cx.is_member(*m));
        (behind || sender_departed).then_some(DelayReason::Transient)
    }

    /// Returns the digest of the snapshot boundary. `requester_delivered` is the digest in the
    /// request.
    ///
    /// The result also lists the former members that the requester has listed. They may still be in
    /// its view, and it would take their absence for a stale state.
    pub(super) fn digest_for(&self, requester_delivered: &Digest) -> Digest {
        let mut digest = self.delivered.clone();
        for &(m, delivered) in &self.former {
            if digest.get(m).is_none() && requester_delivered.get(m).is_some() {
                digest.set(m, SeqnoPair { delivered, received: delivered });
            }
        }
        digest
    }
}
