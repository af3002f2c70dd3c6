//! Decides when a provider can take a cut (the seqnos that the state includes), and computes its
//! digest.
//!
//! A digest has one seqno per sender, and means that the state contains that sender's messages up
//! to this seqno and no others. The provider therefore postpones a cut while this would be untrue,
//! or while the requester would be unable to receive a message that follows the cut.

use super::dialect::{Dialect, ParsedHeader};
use super::held::Contained;
use super::own_digest;
use crate::types::capabilities;
use crate::types::state_contents::Contents;
use crate::wire::header::{StateTransferHeader, StateTransferKind, StreamingKind};
use crate::wire::{Body, Header, ProtId, SeqnoPair};
use crate::{Cx, Digest, Message, Query, Uuid, wire};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

/// The number of most recently departed members that the cut's digest lists even if the requester's
/// digest does not. They may have joined and left while the request was in flight. The number is
/// small because the digest is a header and must fit into one packet.
const RECENT_FORMER: usize = 4;

/// Describes which messages a state contains.
#[derive(Debug, Default)]
pub(super) struct Cut {
    /// The multicast seqnos.
    pub(super) digest: Digest,
    /// In total order, also the senders' own seqnos (see [`super::applied`]).
    pub(super) applied: Digest,
    /// The messages that the provider's application received. If `None`, `digest` is assumed to be
    /// exact.
    pub(super) contents: Option<Contents>,
}

impl Cut {
    /// Reads the cut from the response `m` and its header.
    pub(super) fn read(header: &ParsedHeader, m: &Message) -> Option<Self> {
        let applied = match m.headers.get(ProtId::SEQUENCER2) {
            Some(Header::StateTransfer(h)) => Digest::from_wire(h.digest.as_ref()?)?,
            _ => Digest::default(),
        };
        let contents = match m.headers.get(ProtId::NAKACK3) {
            Some(Header::StateTransfer(h)) => Some(Contents::from_wire(h.digest.as_ref()?)?),
            _ => None,
        };
        Some(Self { digest: Digest::from_wire(header.digest.as_ref()?)?, applied, contents })
    }

    /// Builds a STATE_RSP that describes this cut.
    pub(super) fn answer(
        &self,
        dialect: Dialect,
        to: Uuid,
        socket: Option<SocketAddr>,
        body: Body,
    ) -> Message {
        let mut m = dialect.message(to, StreamingKind::Response, Some(&self.digest), socket, body);
        if !capabilities::is_rgroups(to) {
            return m;
        }
        if !self.applied.is_empty() {
            m.headers.put(ProtId::SEQUENCER2, extension(self.applied.to_wire()));
        }
        if let Some(contents) = &self.contents {
            m.headers.put(ProtId::NAKACK3, extension(contents.to_wire()));
        }
        m
    }
}

/// Builds an additional header for a request or response (docs/reference/wire-extensions.md).
fn extension(digest: wire::Digest) -> Header {
    let header = StateTransferHeader { kind: StateTransferKind::Response, digest: Some(digest) };
    Header::StateTransfer(Box::new(header))
}

/// Fragmented multicasts of which only some fragments have arrived. Each is identified by the
/// member that assigned its seqnos, and the seqno of its first fragment.
#[derive(Debug, Default)]
pub(super) struct PartialMessages(BTreeSet<(Uuid, i64)>);

impl PartialMessages {
    /// The most entries in a request, whose headers must fit into one packet.
    const MAX_LISTED: usize = 16;

    pub(super) fn now(cx: &Cx<'_>) -> Self {
        match cx.ask_below(|reply| Query::PartlyReceived(reply)) {
            Some(incomplete) => Self(incomplete),
            _ => Self::default(),
        }
    }

    /// Lists the messages in a state request (docs/reference/wire-extensions.md).
    pub(super) fn add_to(&self, request: &mut Message) {
        let entry = |&(m, n): &(Uuid, i64)| (m.into(), SeqnoPair { delivered: n, received: n });
        if !self.0.is_empty() {
            let entries = self.0.iter().take(Self::MAX_LISTED).map(entry).collect();
            request.headers.put(ProtId::NAKACK3, extension(wire::Digest { entries }));
        }
    }

    /// Reads the messages that a state request lists.
    pub(super) fn read(request: &Message) -> Self {
        let Some(Header::StateTransfer(h)) = request.headers.get(ProtId::NAKACK3) else {
            return Self::default();
        };
        let entries = h.digest.iter().flat_map(|d| &d.entries);
        Self(entries.filter_map(|(m, pair)| Some((m.uuid()?, pair.delivered))).collect())
    }
}

/// A snapshot of this member's delivery progress at the end of a turn (one event-loop iteration).
#[derive(Debug)]
pub(super) struct History {
    delivered: Digest,
    /// The highest delivered seqno of each former member, most recently departed first.
    former: Vec<(Uuid, i64)>,
    /// The first seqnos of partially received multicasts.
    incomplete: BTreeSet<(Uuid, i64)>,
    /// Whether an OOB message was delivered that `delivered` does not cover.
    ahead: bool,
    /// Whether `delivered` covers multicasts that a lower layer holds until the next view.
    held_for_view: bool,
}

/// A reason to postpone a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The requester may have joined in the middle of a fragmented message of this sender. It could
    /// never reassemble the message, so a state without it would lose it.
    Torn(Uuid),
    /// An OOB message was delivered ahead of earlier messages of its sender. The state contains it,
    /// but the digest cannot show that, so the requester would receive it a second time.
    Ahead,
    /// The digest counts multicasts as delivered that a lower layer holds until the next view. The
    /// state would lack them, although its digest includes them.
    HeldForView,
    /// A condition under which it is better to wait. If it still holds at the timeout, the cut is
    /// taken anyway, whereas the other obstacles cause the request to be refused.
    Transient,
}

impl History {
    pub(super) fn now(cx: &Cx<'_>) -> Self {
        let PartialMessages(incomplete) = PartialMessages::now(cx);
        let former = cx.ask_below(|reply| Query::FormerMembers(reply)).unwrap_or_default();
        let ahead = cx.ask_below(|reply| Query::DeliveredAhead(reply)).unwrap_or(false);
        let is_held =
            |m: &Uuid| cx.ask_below(|reply| Query::HeldForView(*m, reply)).unwrap_or(false);
        let held_for_view = cx.group().members().iter().any(is_held);
        Self { delivered: own_digest(cx), former, incomplete, ahead, held_for_view }
    }

    /// Returns the reason to postpone a cut for `requester`, if any. At the time of its request,
    /// the requester had delivered `wanted` and had the first fragments of `partial`.
    pub(super) fn obstacle(
        &self,
        requester: Uuid,
        wanted: &Digest,
        partial: &PartialMessages,
        contained: &Contained,
        cx: &Cx<'_>,
    ) -> Option<Obstacle> {
        if self.held_for_view {
            return Some(Obstacle::HeldForView);
        }
        if !capabilities::is_rgroups(requester) {
            // A JGroups requester does not report its digest, so the exact checks below are
            // impossible. It also drops the first fragments of a message that the cut divides.
            // Prefer a moment at which no message is incomplete or delivered out of order.
            return (self.ahead || !self.incomplete.is_empty()).then_some(Obstacle::Transient);
        }
        let passed =
            |(m, begins): &&(Uuid, i64)| wanted.get(*m).is_some_and(|w| *begins <= w.delivered);
        // Wait only for incomplete messages whose start the requester has passed without keeping
        // the first fragments. Waiting for one that the requester can reassemble itself could
        // deadlock: the requester returns no credit for multicasts until it has the state, so the
        // sender may be unable to send the remaining fragments.
        if let Some((of, _)) = self.incomplete.difference(&partial.0).find(passed) {
            return Some(Obstacle::Torn(*of));
        }
        if self.ahead {
            return Some(Obstacle::Ahead);
        }
        // Wait if this member has delivered less than the requester. This is no reason for a
        // refusal, because the requester detects a state that is too old and repeats its request.
        let known = contained.added_to(self.delivered.clone());
        let mut of_members = wanted.iter().filter(|(m, _)| cx.is_member(*m));
        let behind = of_members.any(|(m, w)| known.get(m).map_or(0, |p| p.delivered) < w.delivered);
        // Also wait if an incomplete message has the seqnos of a departed member, such as a former
        // sequencer. Those seqnos do not show whether the requester joined before or after the
        // first fragment.
        let unplaced = self.incomplete.iter().any(|(m, _)| !cx.is_member(*m));
        (behind || unplaced).then_some(Obstacle::Transient)
    }

    /// Returns the digest of the cut.
    ///
    /// An rgroups requester may hold messages of members that have already left the provider's
    /// view, so its digest also lists former members. They are omitted for a JGroups requester,
    /// which would create receive windows for them.
    pub(super) fn digest_for(&self, requester: Uuid, wanted: &Digest) -> Digest {
        let mut digest = self.delivered.clone();
        let departed = self.former.iter().filter(|(m, _)| self.delivered.get(*m).is_none());
        for (age, &(m, delivered)) in
            departed.enumerate().filter(|_| capabilities::is_rgroups(requester))
        {
            if age < RECENT_FORMER || wanted.get(m).is_some() {
                digest.set(m, SeqnoPair { delivered, received: delivered });
            }
        }
        digest
    }
}
