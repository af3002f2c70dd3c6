//! Ends the wait for a member that will never acknowledge a synchronous multicast.
//!
//! When the sequencer is replaced, members can disagree on which of its multicasts was the last. A
//! member can also skip messages when it installs a merged view that their sender never installs,
//! or when the sequencer's stream reaches it before the merged view does.
//! In all cases the member has missed the message but stays in the sender's view, so the sender
//! would wait indefinitely. The sender therefore sends a probe, which asks the member whether it
//! has missed the message (docs/reference/wire-format.md).

use super::Rsvp;
use super::coverage::Coverage;
use super::flush::unreliable_message;
use crate::stack::queued::{Filter, Path, Paths};
use crate::types::capabilities;
use crate::wire::envelope::{AckProbe, AckResult, Extension};
use crate::{Cx, Mark, Message, Uuid, ViewId};

/// Maximum number of probes that are answered per turn. The senders repeat the others.
const MAX_PROBES: usize = 8192;

/// When and on which path a synchronous multicast was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncMulticast {
    /// See [`Message::serial`].
    serial: u64,
    /// The view whose members are the addressees. Its event may reach this layer after the send,
    /// and must then not remove any of them.
    pub(super) addressed_view: Option<ViewId>,
    /// The number of the last view that this layer had installed.
    view: u64,
    path: Path,
}

impl SyncMulticast {
    pub(super) fn of(msg: &Message, view: u64, cx: &Cx<'_>) -> Self {
        let addressed_view = cx.group().view.as_ref().map(|view| view.id);
        Self { serial: msg.serial, addressed_view, view, path: Path::of(msg, true, cx) }
    }

    /// Returns whether the message has no sequence number yet, or may still be forwarded to a
    /// sequencer.
    pub(super) fn is_queued(self, cx: &Cx<'_>) -> bool {
        let paths = Paths::Only(self.path);
        Filter { dest: None, before: self.serial + 1, paths, accepted_only: false }
            .matches_below(cx)
    }
}

impl Rsvp {
    /// Asks `members` whether they have missed the message, if there was a merge or a change of
    /// sequencer since it was sent, or with the view in which it was sent.
    pub(super) fn probe(
        &mut self,
        id: u64,
        send: SyncMulticast,
        members: &[Uuid],
        cx: &mut Cx<'_>,
    ) {
        if !self.streams.term_began_since(send.view) || send.is_queued(cx) {
            return;
        }
        let Some((stream, seqno)) = self.streams.position(send.path, cx) else { return };
        let own_stream = stream == cx.local();
        let probe = AckProbe { id, view: self.streams.view(), own_stream, seqno };
        for &member in members {
            if member == cx.local() {
                self.receive_probe(member, probe);
            } else if capabilities::flushes(member) {
                cx.send_down(unreliable_message(member, Extension::AckProbe(probe)));
            }
        }
    }

    pub(super) fn receive_probe(&mut self, from: Uuid, probe: AckProbe) {
        if probe.view <= self.streams.view() && self.probes.len() < MAX_PROBES {
            self.probes.push((from, probe));
        }
    }

    /// Replies to the probes whose message can no longer arrive and has no pending acknowledgement.
    /// The other probes are dropped; their senders repeat them. Runs at the end of a turn.
    pub(super) fn reply_to_probes(&mut self, cx: &mut Cx<'_>) {
        if self.probes.is_empty() {
            return;
        }
        for (from, probe) in core::mem::take(&mut self.probes) {
            let source = (from, true);
            let position = if probe.own_stream {
                Coverage::own_stream(probe.seqno)
            } else {
                Coverage::ordered(probe.view, probe.seqno)
            };
            if self.streams.has_delivered(source, &position, cx)
                && !self.acks.has_pending_ack(source, probe.id)
            {
                cx.mark_if(Mark::MissedOrderedSendReported, || !probe.own_stream);
                self.respond(from, probe.id, AckResult::Missed, cx);
            }
        }
    }
}
