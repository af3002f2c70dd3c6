//! When a provider's history can be cut, and what the digest of the cut says.
//!
//! The digest names one number for each sender, so a cut is exact only at a moment at which one number
//! says what was delivered, and at which the asking member can have everything behind it.

use super::dialect::{Dialect, Said};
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

/// So many former members are named unasked: they may have come and gone while the question travelled.
/// Few, because the digest is a header, and must fit into a packet.
const LATEST_FORMER: usize = 4;

/// What a state contains.
#[derive(Debug, Default)]
pub(super) struct Cut {
    /// By the numbers of multicasts.
    pub(super) digest: Digest,
    /// In total order, by the senders' own numbers too ([`super::applied`]).
    pub(super) applied: Digest,
    /// What the provider's application received. Without it, `digest` is taken to be exact.
    pub(super) contents: Option<Contents>,
}

impl Cut {
    /// What the answer `m`, with that header, says of it.
    pub(super) fn read(header: &Said, m: &Message) -> Option<Self> {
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

    /// The answer that says it.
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

/// An additional header of a request or response (docs/reference/wire-extensions.md).
fn extension(digest: wire::Digest) -> Header {
    let header = StateTransferHeader { kind: StateTransferKind::Response, digest: Some(digest) };
    Header::StateTransfer(Box::new(header))
}

/// Fragmented multicasts that have arrived in part, by stream and first sequence number.
#[derive(Debug, Default)]
pub(super) struct PartialMessages(BTreeSet<(Uuid, i64)>);

impl PartialMessages {
    /// The most entries in a request, whose headers must fit into one packet.
    const MAX_LISTED: usize = 16;

    pub(super) fn now(cx: &Cx<'_>) -> Self {
        match cx.ask_below(|reply| Query::HalfReceived(reply)) {
            Some(half) => Self(half),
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

    /// The messages that a state request lists.
    pub(super) fn read(request: &Message) -> Self {
        let Some(Header::StateTransfer(h)) = request.headers.get(ProtId::NAKACK3) else {
            return Self::default();
        };
        let entries = h.digest.iter().flat_map(|d| &d.entries);
        Self(entries.filter_map(|(m, pair)| Some((m.uuid()?, pair.delivered))).collect())
    }
}

/// What this member has delivered, at the end of a turn.
#[derive(Debug)]
pub(super) struct History {
    delivered: Digest,
    /// How far former members were delivered, the latest first.
    former: Vec<(Uuid, i64)>,
    /// Where the multicasts begin that have arrived in part.
    half: BTreeSet<(Uuid, i64)>,
    /// Something was delivered out of band that `delivered` does not cover.
    ahead: bool,
    /// `delivered` covers multicasts that a lower layer holds until the next view.
    held_for_view: bool,
}

/// Why this is no moment for a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The asking member may have joined in the middle of a message of this sender. It could never put
    /// that together, so a state without it would lose it.
    Torn(Uuid),
    /// The state has a message that no digest can name, so the asking member would get it twice.
    Ahead,
    /// The digest covers messages that the application gets only after the next view.
    HeldForView,
    /// Worth waiting for, but no reason to refuse.
    Passing,
}

impl History {
    pub(super) fn now(cx: &Cx<'_>) -> Self {
        let PartialMessages(half) = PartialMessages::now(cx);
        let former = cx.ask_below(|reply| Query::FormerMembers(reply)).unwrap_or_default();
        let ahead = cx.ask_below(|reply| Query::DeliveredAhead(reply)).unwrap_or(false);
        let is_held =
            |m: &Uuid| cx.ask_below(|reply| Query::HeldForView(*m, reply)).unwrap_or(false);
        let held_for_view = cx.group().members().iter().any(is_held);
        Self { delivered: own_digest(cx), former, half, ahead, held_for_view }
    }

    /// What is in the way of a cut for `requester`, which had `wanted` and the first fragments of
    /// `partial` when it asked.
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
            // It cannot say what it had, and drops the beginnings of messages that are cut in two.
            return (self.ahead || !self.half.is_empty()).then_some(Obstacle::Passing);
        }
        let passed =
            |(m, begins): &&(Uuid, i64)| wanted.get(*m).is_some_and(|w| *begins <= w.delivered);
        // Waiting for a message that the requester can reassemble itself could deadlock: the
        // multicasts that it holds until it has the state keep the sender from sending the rest.
        if let Some((of, _)) = self.half.difference(&partial.0).find(passed) {
            return Some(Obstacle::Torn(*of));
        }
        if self.ahead {
            return Some(Obstacle::Ahead);
        }
        // It notices a state that is too old, and asks again.
        let known = contained.added_to(self.delivered.clone());
        let mut of_members = wanted.iter().filter(|(m, _)| cx.is_member(*m));
        let behind = of_members.any(|(m, w)| known.get(m).map_or(0, |p| p.delivered) < w.delivered);
        // The numbers of a former sequencer say nothing of where the asking member came in.
        let unplaced = self.half.iter().any(|(m, _)| !cx.is_member(*m));
        (behind || unplaced).then_some(Obstacle::Passing)
    }

    /// The digest of the cut. A member of this toolkit may hold messages of members that have left here,
    /// and is told of those too; JGroups would make windows for them.
    pub(super) fn digest_for(&self, requester: Uuid, wanted: &Digest) -> Digest {
        let mut digest = self.delivered.clone();
        let gone = self.former.iter().filter(|(m, _)| self.delivered.get(*m).is_none());
        for (age, &(m, delivered)) in
            gone.enumerate().filter(|_| capabilities::is_rgroups(requester))
        {
            if age < LATEST_FORMER || wanted.get(m).is_some() {
                digest.set(m, SeqnoPair { delivered, received: delivered });
            }
        }
        digest
    }
}
