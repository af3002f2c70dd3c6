//! Before it leaves, a member asks the others whether they have its last multicast (decision 048). They keep
//! no note of the question: it is repeated until they do. Members of JGroups cannot be asked.

use super::ReliableMulticast;
use crate::event::Rest;
use crate::wire::{self, Body, Flags, Header, header::NakAckHeader};
use crate::{Cx, DropReason, Group, Message, Uuid, tag};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// The payloads, under `HIGHEST_SEQNO` in a unicast (docs/wire-extensions.md).
const QUESTION: &[u8] = b"RGH?";
const ANSWER: &[u8] = b"RGH!";

/// Who has not said that it has everything up to `last`.
#[derive(Debug)]
pub(super) struct Farewell {
    last: i64,
    awaited: BTreeSet<Uuid>,
}

impl ReliableMulticast {
    pub(super) fn ask_to_confirm(&mut self, cx: &mut Cx<'_>) {
        let mut farewell = self.farewell.take().unwrap_or_else(|| {
            let (stable, last) = (self.own.window.low(), self.own.window.received());
            let asked = |m: &Uuid| stable != last && *m != cx.local() && tag::is_rgroups(*m);
            Farewell { last, awaited: cx.group().members().iter().copied().filter(asked).collect() }
        });
        farewell.awaited.retain(|m| cx.is_member(*m));
        farewell.awaited.iter().for_each(|m| self.ask_whether_delivered(*m, farewell.last, cx));
        self.farewell = Some(farewell);
    }

    pub(super) fn hear_farewell(&mut self, from: Uuid, last: i64, m: &Message, cx: &mut Cx<'_>) {
        match m.body.as_bytes().map(|b| &b[..]) {
            Some(QUESTION) => match self.senders.get_mut(&from).map(|s| &mut s.window) {
                Some(window) if window.delivered().wrapping_sub(last) < 0 => {
                    window.note_highest(last, cx.now);
                    self.schedule.watch(&window.gaps, cx);
                }
                Some(_) => self.say(from, ANSWER, last, cx),
                None => cx.drop_from_peer(DropReason::Stale, Some(from)),
            },
            Some(ANSWER) => {
                if cx.is_member(from) {
                    self.own.confirmed(from, last);
                }
                if let Some(farewell) = self.farewell.as_mut().filter(|f| f.last == last) {
                    farewell.awaited.remove(&from);
                }
            }
            _ => cx.drop_from_peer(DropReason::Malformed, Some(from)),
        }
    }

    /// Asks `member` to answer if it has delivered our multicasts up to `last`, and to request the
    /// missing ones otherwise.
    pub(super) fn ask_whether_delivered(&self, member: Uuid, last: i64, cx: &mut Cx<'_>) {
        self.say(member, QUESTION, last, cx);
    }

    fn say(&self, to: Uuid, what: &'static [u8], last: i64, cx: &mut Cx<'_>) {
        cx.send_down(
            wire::Message::unicast(to, Body::bytes(what))
                .with_flags(Flags::OOB | Flags::NO_FC | Flags::NO_RELIABILITY)
                .with_header(self.settings.id, Header::NakAck(NakAckHeader::HighestSeqno(last))),
        );
    }

    pub(super) fn unconfirmed(&self) -> Option<Rest> {
        let by: Vec<Uuid> = self.farewell.as_ref()?.awaited.iter().copied().collect();
        (!by.is_empty()).then_some(Rest { count: by.len() as u64, by })
    }

    /// What waits for room in the window, or for a view and with that for the coordinator.
    pub(super) fn unsent(&self, group: &Group) -> Option<Rest> {
        match self.repair.kept_back().len() as u64 {
            0 => self.acks.as_ref()?.unsent(&self.own.window, group.local),
            count => Some(Rest { count, by: group.members().iter().copied().take(1).collect() }),
        }
    }
}
