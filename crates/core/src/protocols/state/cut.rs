//! Decides when a provider can take a cut (the seqnos that the state includes), and computes its
//! digest.
//!
//! A digest has one seqno per sender. A cut is therefore exact only if one seqno describes the
//! messages delivered from each sender, and the requester can receive every later message.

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

/// The number of recent former members that a digest lists even if the request does not. They may
/// have joined and left while the request was in flight. The number is small because the digest is
/// a header and must fit into one packet.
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

/// Partially received fragmented multicasts, identified by stream and first seqno.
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
    /// The state contains a message that no digest can express, so the requester would receive it
    /// twice.
    Ahead,
    /// The digest covers messages that the application receives only after the next view.
    HeldForView,
    /// A condition that delays the cut until the timeout, but does not cause a refusal.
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
            // A JGroups requester does not report its digest, and it drops the first fragments of a
            // message that the cut divides.
            return (self.ahead || !self.incomplete.is_empty()).then_some(Obstacle::Transient);
        }
        let passed =
            |(m, begins): &&(Uuid, i64)| wanted.get(*m).is_some_and(|w| *begins <= w.delivered);
        // Waiting for a message that the requester can reassemble itself could deadlock: the
        // multicasts that it holds until it has the state keep the sender from sending the rest.
        if let Some((of, _)) = self.incomplete.difference(&partial.0).find(passed) {
            return Some(Obstacle::Torn(*of));
        }
        if self.ahead {
            return Some(Obstacle::Ahead);
        }
        // Transient only: the requester detects a stale state and repeats its request.
        let known = contained.added_to(self.delivered.clone());
        let mut of_members = wanted.iter().filter(|(m, _)| cx.is_member(*m));
        let behind = of_members.any(|(m, w)| known.get(m).map_or(0, |p| p.delivered) < w.delivered);
        // The seqnos of a former sequencer do not show at which point the requester joined.
        let unplaced = self.incomplete.iter().any(|(m, _)| !cx.is_member(*m));
        (behind || unplaced).then_some(Obstacle::Transient)
    }

    /// Returns the digest of the cut.
    ///
    /// An rgroups requester may hold messages of members that have already left here, so its digest
    /// also lists former members. A JGroups requester would create windows for them.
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
