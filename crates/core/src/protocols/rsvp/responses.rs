//! Collects the responses of a turn, and sends them to each sender in one message.

use super::jgroups::{ShortId, uses_envelope};
use super::{Rsvp, SEND_RESPONSES};
use crate::wire::envelope::{AckEntry, AckList, AckResult, Extension};
use crate::wire::header::{RsvpHeader, RsvpKind};
use crate::wire::{Body, Flags, Header, ProtId};
use crate::{Cx, Mark, Uuid, VecMap, View, wire};
use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use smallvec::SmallVec;

/// The most entries in one message. An extension is not fragmented, and these fit any datagram.
const MAX_ENTRIES: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Responses {
    unsent: VecMap<Uuid, SmallVec<AckEntry, 1>>,
    /// The members to which this member has reported a failure. That report and all later responses
    /// are sent without `OOB`, so that a success cannot overtake the failure that it covers.
    failure_reported_to: BTreeSet<Uuid>,
    /// The number of results, and of the messages that have carried them.
    results: u64,
    messages: u64,
    failures: u64,
}

impl Responses {
    pub(super) fn forget_departed(&mut self, view: &View) {
        self.failure_reported_to.retain(|member| view.contains(*member));
    }

    pub(super) fn inspect(&self, out: &mut dyn FnMut(&str, u64)) {
        out("acks_sent", self.results);
        out("ack_messages_sent", self.messages);
        out("callbacks_failed", self.failures);
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.timer(!self.unsent.is_empty(), SEND_RESPONSES, "unsent responses");
        if check.is_at_rest() {
            check.only_members(&self.failure_reported_to, "the receivers of failure reports");
        }
    }

    fn push(&mut self, to: Uuid, entry: AckEntry) {
        let entries = self.unsent.entry(to).or_default();
        if let (
            Some(AckEntry::Results { last, result, .. }),
            AckEntry::Results { first: next, last: new_last, result: new_result },
        ) = (entries.last_mut(), entry)
            && last.checked_add(1) == Some(next)
            && *result == new_result
        {
            *last = new_last;
        } else if entries.last() != Some(&entry) {
            // A repeated `Loss` would only make the sender visit all its routes again.
            entries.push(entry);
        }
    }
}

impl Rsvp {
    /// Answers the request `id`, in the format that `to` understands. The result must not be `Failed`,
    /// which is [reported](Rsvp::report) with its route.
    pub(super) fn respond(&mut self, to: Uuid, id: u64, result: AckResult, cx: &mut Cx<'_>) {
        if uses_envelope(to, cx) {
            self.responses.results += u64::from(to != cx.local());
            return self.queue_response(to, AckEntry::Results { first: id, last: id, result }, cx);
        }
        // JGroups takes every response for a success. Without one, its send times out.
        if cx.is_member(to) && matches!(result, AckResult::Acknowledged | AckResult::NotSubscribed)
        {
            let header = Header::Rsvp(RsvpHeader { kind: RsvpKind::Response, id: id as ShortId });
            let response = wire::Message::unicast(to, Body::Empty).into_control();
            let flags = Flags::RSVP | Flags::DONT_BUNDLE | Flags::OOB;
            self.responses.results += 1;
            self.responses.messages += 1;
            cx.send_down(response.with_header(ProtId::RSVP, header).with_flags(flags));
        }
    }

    /// Reports a failure or a loss to `to`. JGroups' format cannot express either.
    #[cold]
    pub(super) fn report(&mut self, to: Uuid, entry: AckEntry, cx: &mut Cx<'_>) {
        self.responses.failures += 1;
        if uses_envelope(to, cx) {
            self.queue_response(to, entry, cx);
        }
    }

    pub(super) fn queue_response(&mut self, to: Uuid, entry: AckEntry, cx: &mut Cx<'_>) {
        if to == cx.local() {
            return self.handle_response(to, entry, cx);
        }
        // A lower layer may deliver messages after this one has ended its turn.
        if self.responses.unsent.is_empty() && !self.is_ending_turn {
            cx.arm(SEND_RESPONSES, cx.now);
        }
        self.responses.push(to, entry);
    }

    /// Sends the responses that have been collected.
    pub(super) fn send_responses(&mut self, cx: &mut Cx<'_>) {
        if self.responses.unsent.is_empty() {
            return;
        }
        cx.disarm(SEND_RESPONSES);
        while let Some((to, entries)) = self.responses.unsent.pop_last() {
            if cx.is_member(to) {
                for entries in entries.chunks(MAX_ENTRIES) {
                    self.send_entries(to, entries, cx);
                }
            }
        }
    }

    fn send_entries(&mut self, to: Uuid, entries: &[AckEntry], cx: &mut Cx<'_>) {
        let mut is_ordered = self.responses.failure_reported_to.contains(&to);
        for entry in entries {
            match entry {
                // It must not overtake the acknowledgement.
                AckEntry::Results { result: AckResult::Missed, .. } => is_ordered = true,
                AckEntry::Results { .. } => cx.mark_if(Mark::AckFollowsFailure, || is_ordered),
                AckEntry::LateSubscribeChecked { .. } => {}
                AckEntry::Failure { .. }
                | AckEntry::Loss { .. }
                | AckEntry::LateSubscribe { .. } => {
                    self.responses.failure_reported_to.insert(to);
                    is_ordered = true;
                }
            }
        }
        let reunited_in = self.ledger.reunited_in(to);
        let extension = match *entries {
            [AckEntry::Results { first, last, result }] if first == last && reunited_in == 0 => {
                Extension::Ack { id: first, result }
            }
            _ => Extension::Acks(Box::new(AckList { reunited_in, entries: entries.to_vec() })),
        };
        let mut response = wire::Message::unicast(to, Body::Empty).into_control();
        response.headers.put_extension(extension);
        response.flags |= Flags::RSVP | Flags::DONT_BUNDLE;
        if !is_ordered {
            response.flags |= Flags::OOB;
        }
        self.responses.messages += 1;
        cx.send_down(response);
    }
}
