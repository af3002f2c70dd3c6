//! Ends the wait for a member that will never acknowledge a synchronous multicast.
//!
//! When the sequencer (the member that orders multicasts) is replaced, members can disagree on
//! which of its multicasts was the last. A member can also skip messages when it installs a merged
//! view that their sender never installs. In both cases the member has missed the message but stays
//! in the sender's view, so the sender would wait indefinitely. The sender therefore sends a probe,
//! which asks the member whether it has missed the message (docs/reference/wire-extensions.md).
//!
//! A synchronous multicast is one whose sender waits for an acknowledgement from each member. Other
//! terms:
//!
//! - A *stream* is the sequence of multicasts that one member numbers. A *position* is a seqno in
//!   it.
//! - A multicast's `Path` is its route. `Ordered` multicasts travel in the sequencer's stream, and
//!   all others in the sender's own.
//! - A *term* is the period of one sequencer. A new one begins when the sequencer changes and at
//!   every merge.
//! - A `Coverage` stands for all messages of a stream up to a position.
//! - `wire_id` is the id in the message's RSVP header. `ID_MASK` removes its top two bits, which
//!   encode when receivers acknowledge.
//!
//! Probes are not part of a flush (the operation that waits until all members have delivered all
//! multicasts). They only share its payload format, so a probe and its reply are `FlushMessage`
//! variants. `capabilities::flushes` tells from a flag in a member's UUID whether it handles flush
//! messages; JGroups members do not.

use super::coverage::Coverage;
use super::flush_payload::{FlushMessage, FlushPayload, StreamSeqnos};
use super::{ID_MASK, MAX_OUTSTANDING, Rsvp};
use crate::stack::queued::{Filter, Path, Paths};
use crate::types::capabilities;
use crate::{Cx, Message, Uuid};

/// The details of a synchronous multicast that probes need.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncMulticast {
    /// See [`Message::serial`].
    serial: u64,
    /// The number of the view in which it was sent.
    view: u64,
    path: Path,
}

impl SyncMulticast {
    pub(super) fn of(msg: &Message, view: u64, cx: &Cx<'_>) -> Option<Self> {
        msg.is_multicast().then(|| Self { serial: msg.serial, view, path: Path::of(msg, true, cx) })
    }

    /// Returns the number that identifies a probe. The serial number distinguishes sends that reuse
    /// an id.
    pub(super) fn probe_number(self, wire_id: i16) -> u64 {
        self.serial << 16 | u64::from(wire_id as u16)
    }

    /// Returns whether the message has no sequence number yet, or may still be forwarded to a
    /// sequencer.
    fn is_queued(self, cx: &Cx<'_>) -> bool {
        let paths = Paths::Only(self.path);
        Filter { dest: None, before: self.serial + 1, paths, accepted_only: false }
            .matches_below(cx)
    }
}

/// A probe that has arrived in this turn (event-loop iteration).
#[derive(Debug)]
pub(super) struct Probe {
    from: Uuid,
    number: u64,
    /// A stream position at or after the probed message. Once this member has delivered up to it,
    /// the message can no longer arrive.
    position: Coverage,
}

impl Rsvp {
    /// Asks `members` whether they have missed the message, if there was a merge or a change of
    /// sequencer since it was sent.
    pub(super) fn probe(&mut self, wire_id: i16, members: &[Uuid], cx: &mut Cx<'_>) {
        let sync = self.syncs.get(&(wire_id as u16 & ID_MASK));
        let Some(send) = sync.and_then(|s| s.multicast) else { return };
        if !self.streams.term_began_after(send.view) || send.is_queued(cx) {
            return;
        }
        let Some(position) = self.streams.position(send.path, cx) else { return };
        let number = send.probe_number(wire_id);
        for member in members {
            if *member == cx.local() {
                self.receive_probe(*member, number, &position);
            } else if capabilities::flushes(*member) {
                let step = FlushMessage::Probe(position.clone());
                cx.send_down(FlushPayload { number, step }.message(*member));
            }
        }
    }

    pub(super) fn receive_probe(&mut self, from: Uuid, number: u64, position: &StreamSeqnos) {
        if let [(stream, seqno)] = position.streams[..]
            && position.view <= self.streams.view()
            && self.probes.len() < MAX_OUTSTANDING
        {
            let position = match stream == from {
                true => Coverage::own_stream(seqno),
                false => Coverage::ordered(position.view, seqno),
            };
            self.probes.push(Probe { from, number, position });
        }
    }

    /// Replies to the probes whose message can no longer arrive and has no pending acknowledgement.
    /// The other probes are dropped; their senders repeat them. Runs at the end of a turn.
    pub(super) fn reply_to_probes(&mut self, cx: &mut Cx<'_>) {
        if self.probes.is_empty() {
            return;
        }
        for Probe { from, number, position } in core::mem::take(&mut self.probes) {
            let source = (from, true);
            if !self.streams.has_delivered(source, &position, cx)
                || self.acks.has_pending_ack(source, number as i16)
            {
                continue;
            }
            if from == cx.local() {
                self.missed(from, number, cx);
            } else if cx.is_member(from) {
                cx.send_down(FlushPayload { number, step: FlushMessage::Missed }.message(from));
            }
        }
    }
}
