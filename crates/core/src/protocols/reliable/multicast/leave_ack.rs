//! Delivery confirmation for a leaving member (decision 048).
//!
//! Before it leaves, a member asks the others to confirm that they have delivered its last
//! multicast. With total order, the [sequencer] multicasts messages on this member's behalf, so the
//! others are also asked to confirm the sequencer's multicasts. The request is repeated until it
//! gets a response. JGroups members do not support it.
//!
//! [sequencer]: crate::protocols::sequencer

use super::ReliableMulticast;
use crate::stack::query::Outstanding;
use crate::types::capabilities;
use crate::wire::header::NakAckHeader;
use crate::wire::{Body, Decode, Encode, Flags, Header};
use crate::{Cx, DropReason, Group, Message, Query, Uuid, wire};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// Payload prefixes for unicasts with a `HIGHEST_SEQNO` header (docs/reference/wire-extensions.md).
const REQUEST: &[u8] = b"RGH?";
const RESPONSE: &[u8] = b"RGH!";
const PURGED: &[u8] = b"RGH<";

/// The unconfirmed streams (one sender's multicasts): this member's own (`None`) and the
/// sequencer's.
#[derive(Debug)]
pub(super) struct LeaveAck(BTreeMap<Option<Uuid>, Unconfirmed>);

/// The members that have not confirmed a stream up to `last`.
#[derive(Debug)]
struct Unconfirmed {
    last: i64,
    awaited: BTreeSet<Uuid>,
}

impl ReliableMulticast {
    /// Sends or repeats the confirmation requests of a leaving member.
    #[cold]
    pub(super) fn request_leave_confirmation(&mut self, cx: &mut Cx<'_>) {
        let mut leave_ack = self.leave_ack.take().unwrap_or_else(|| self.unconfirmed_streams(cx));
        // Stop waiting for the multicasts of a sequencer that has left the view. When it is
        // removed, the surviving members either agree on its last multicasts, or the application is
        // notified that they could not.
        leave_ack.0.retain(|stream, _| stream.is_none_or(|m| cx.is_member(m)));
        for (stream, Unconfirmed { last, awaited }) in &mut leave_ack.0 {
            awaited.retain(|m| cx.is_member(*m));
            awaited.iter().for_each(|m| self.send_control(*m, REQUEST, *stream, *last, cx));
        }
        self.leave_ack = Some(leave_ack);
    }

    /// Returns the streams to confirm, each with the members that must confirm it.
    fn unconfirmed_streams(&self, cx: &Cx<'_>) -> LeaveAck {
        let local = cx.local();
        let up_to = |last, sender: Uuid| {
            let asked = |m: &Uuid| ![local, sender].contains(m) && capabilities::is_rgroups(*m);
            Unconfirmed {
                last,
                awaited: cx.group().members().iter().copied().filter(asked).collect(),
            }
        };
        let mut streams = BTreeMap::new();
        let last = self.send_state.window.received();
        if self.send_state.window.low() != last {
            streams.insert(None, up_to(last, local));
        }
        if let Some(sequencer) = cx.ask_above(|reply| Query::Sequencer(reply))
            && let Some((id, sender)) = sequencer.and_then(|m| self.senders.get_key_value(&m))
        {
            streams.insert(Some(*id), up_to(sender.window.delivered(), *id));
        }
        LeaveAck(streams)
    }

    /// Handles a confirmation request, a response or a purge notice for sequence number `last`.
    pub(super) fn handle_confirmation(
        &mut self,
        from: Uuid,
        last: i64,
        m: &Message,
        cx: &mut Cx<'_>,
    ) {
        match parse(m) {
            Some((REQUEST, stream)) if stream.is_none() || cx.is_member(from) => {
                match self.senders.get_mut(&stream.unwrap_or(from)).map(|s| &mut s.window) {
                    Some(window) if window.delivered().wrapping_sub(last) < 0 => {
                        window.note_highest(last, cx.now);
                        self.schedule.watch(&window.gaps, cx);
                    }
                    Some(_) => self.send_control(from, RESPONSE, stream, last, cx),
                    None => cx.drop_from_peer(DropReason::Stale, Some(from)),
                }
            }
            Some((REQUEST, _)) => cx.drop_from_peer(DropReason::Stale, Some(from)),
            Some((RESPONSE, stream)) => {
                if stream.is_none() && cx.is_member(from) {
                    self.send_state.confirmed(from, last);
                }
                let asked = self.leave_ack.as_mut().and_then(|f| f.0.get_mut(&stream));
                if let Some(asked) = asked.filter(|asked| asked.last == last) {
                    asked.awaited.remove(&from);
                }
            }
            Some((PURGED, None)) if self.acks.is_some() => self.skip_to(from, last, cx),
            _ => cx.drop_from_peer(DropReason::Malformed, Some(from)),
        }
    }

    /// Asks `member` to respond if it has delivered this member's multicasts up to `last`, and to
    /// request the missing ones otherwise.
    pub(super) fn request_confirmation(&self, member: Uuid, last: i64, cx: &mut Cx<'_>) {
        self.send_control(member, REQUEST, None, last, cx);
    }

    /// Notifies `member` that this member's multicasts up to `last` are purged. They were sent
    /// before the local view contained `member`, which would otherwise have had to acknowledge
    /// them.
    pub(super) fn report_purged(&self, member: Uuid, last: i64, cx: &mut Cx<'_>) {
        self.send_control(member, PURGED, None, last, cx);
    }

    fn send_control(
        &self,
        to: Uuid,
        kind: &[u8],
        stream: Option<Uuid>,
        last: i64,
        cx: &mut Cx<'_>,
    ) {
        let message = wire::Message::unicast(to, Body::bytes(payload(kind, stream)))
            .with_flags(Flags::OOB | Flags::NO_FC | Flags::NO_RELIABILITY)
            .with_header(self.settings.id, Header::NakAck(NakAckHeader::HighestSeqno(last)));
        let priority = match (kind, stream) {
            (REQUEST, None) => crate::Priority::AfterMulticasts,
            _ => crate::Priority::Control,
        };
        cx.send_down(Message { priority, ..message.into() });
    }

    /// Summarizes the confirmations that are still awaited, if there are any.
    #[cold]
    pub(super) fn unconfirmed(&self) -> Option<Outstanding> {
        let awaited = || self.leave_ack.iter().flat_map(|f| f.0.values()).flat_map(|s| &s.awaited);
        let by: BTreeSet<Uuid> = awaited().copied().collect();
        (!by.is_empty())
            .then(|| Outstanding { count: awaited().count() as u64, by: Vec::from_iter(by) })
    }

    /// Summarizes the multicasts that wait for window capacity or for a view. The latter are
    /// reported as blocked by the coordinator.
    pub(super) fn unsent(&self, group: &Group) -> Option<Outstanding> {
        match self.repair.held_back().len() as u64 {
            0 => self.acks.as_ref()?.unsent(&self.send_state.window, group.local),
            count => {
                Some(Outstanding { count, by: group.members().iter().copied().take(1).collect() })
            }
        }
    }
}

fn payload(kind: &[u8], stream: Option<Uuid>) -> Vec<u8> {
    [kind, &stream.map(|id| id.to_bytes()).unwrap_or_default()].concat()
}

/// The inverse of [`payload`].
fn parse(m: &Message) -> Option<(&[u8], Option<Uuid>)> {
    let bytes = m.body.as_bytes()?;
    let (kind, rest) = bytes.split_at_checked(REQUEST.len())?;
    match rest.len() {
        0 => Some((kind, None)),
        16 => Some((kind, Some(Uuid::from_bytes(bytes.slice(kind.len()..)).ok()?))),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Uses the test vector from docs/reference/wire-extensions.md.
    #[test]
    fn sequencer_confirmation_matches_documented_bytes() {
        let stream = Some(Uuid::new(1, 2));
        let bytes = [&b"RGH?"[..], &2u64.to_be_bytes(), &1u64.to_be_bytes()].concat();
        assert_eq!(payload(REQUEST, stream), bytes);
        let message = |b: &[u8]| Message::from(wire::Message::multicast(Body::bytes(b.to_vec())));
        assert_eq!(parse(&message(&bytes)), Some((REQUEST, stream)));
        assert_eq!(parse(&message(&bytes[..19])), None);
        assert_eq!(parse(&message(&[0x52, 0x47, 0x48, 0x3c])), Some((PURGED, None)));
    }
}
