//! Coverage counters: the network faults that affected each kind of message, how blocking
//! operations ended, and which membership changes followed each other.
//!
//! A swarm sums the counters of its seeds into tables. An empty cell is a case that no seed tested.

mod events;
mod waits;

pub use events::{Change, Order};
pub use waits::Wait;

use crate::history::History;
use crate::message_counter::label;
use bytes::Bytes;
use rgroups_core::VecMap;
use rgroups_core::wire::Frame;
use std::collections::BTreeMap;
use strum::{IntoStaticStr, VariantArray};

/// A network fault or a race with a membership change that affected a message between its sending
/// and its arrival.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum MessageFault {
    /// The network lost the message.
    Dropped,
    /// A partition or a one-way cut blocked the message.
    #[strum(serialize = "cut")]
    Partitioned,
    /// The network duplicated the message.
    Duplicated,
    /// The message was reordered with another one on the same link.
    #[strum(serialize = "overtaken")]
    Reordered,
    /// The receiver installed another view while the message was in flight.
    #[strum(serialize = "late")]
    ViewChangedInFlight,
    /// On arrival, the sender was not in the receiver's view.
    #[strum(serialize = "of-stranger")]
    FromNonMember,
    /// On arrival, the sender had left or crashed.
    #[strum(serialize = "of-gone")]
    FromDeparted,
}

impl MessageFault {
    /// All variants.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the name used in tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// The kinds of message, as protocol and header type, that a swarm should expose to every fault and
/// race in [`MessageFault`]. They always have a row in the table, so that untested cases show as
/// empty cells. Any other kind gets a row only once a message of that kind has been counted.
const KINDS: &str = "FD_ALL3 HEARTBEAT, FRAG2 FRAG, GMS GET_DIGEST_REQ, GMS GET_DIGEST_RSP, \
    GMS INSTALL_MERGE_VIEW, GMS JOIN_REQ, GMS JOIN_RSP, GMS LEAVE_REQ, GMS LEAVE_RSP, \
    GMS MERGE_REQ, GMS MERGE_RSP, GMS CANCEL_MERGE, GMS VIEW, GMS VIEW_ACK, MERGE3 INFO, \
    MERGE3 VIEW_REQ, MERGE3 VIEW_RSP, MFC CREDIT_REQUEST, MFC REPLENISH, NAKACK2 HIGHEST_SEQNO, \
    NAKACK2 MSG, NAKACK2 XMIT_REQ, NAKACK2 XMIT_RSP, STABLE STABLE_GOSSIP, STABLE STABILITY, \
    UFC CREDIT_REQUEST, UFC REPLENISH, UNICAST3 ACK, UNICAST3 DATA, UNICAST3 SEND_FIRST_SEQNO, \
    UNICAST3 XMIT_REQ, VERIFY_SUSPECT2 ARE_YOU_DEAD, VERIFY_SUSPECT2 I_AM_NOT_DEAD, \
    NAKACK2 RepairReport, NAKACK2 RepairCommit, NAKACK2 ConfirmDelivery, UNICAST3 UnicastProbe";

/// The coverage counters of one or more runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    messages: BTreeMap<String, VecMap<MessageFault, u64>>,
    waits: BTreeMap<Wait, u64>,
    changes: BTreeMap<(Change, Change, Order), u64>,
}

/// A table row: its name and the count of each column.
pub type Row = (String, Vec<u64>);

impl Coverage {
    /// Counts every message in `packet` as affected by the fault or race `fault`.
    pub(crate) fn packet(&mut self, fault: MessageFault, packet: &Bytes) {
        let Ok(frame) = Frame::decode(packet.clone()) else { return };
        for m in frame.messages() {
            *self.messages.entry(label(m)).or_default().entry(fault).or_default() += 1;
        }
    }

    /// Counts the waits and membership changes of a history.
    pub(crate) fn history(&mut self, h: &History) {
        waits::count(h, &mut self.waits);
        events::count(h, &mut self.changes);
    }

    /// Adds the counters of another run.
    pub fn add(&mut self, other: Coverage) {
        for (kind, faults) in other.messages {
            let totals = self.messages.entry(kind).or_default();
            faults.into_iter().for_each(|(fault, n)| *totals.entry(fault).or_default() += n);
        }
        for (wait, n) in other.waits {
            *self.waits.entry(wait).or_default() += n;
        }
        for (change, n) in other.changes {
            *self.changes.entry(change).or_default() += n;
        }
    }

    /// Returns one row per message kind, with a column for each of [`MessageFault::ALL`].
    #[must_use]
    pub fn messages(&self) -> Vec<Row> {
        let listed = KINDS.split(',').map(|k| k.trim().to_owned());
        let mut kinds: Vec<String> = listed.chain(self.messages.keys().cloned()).collect();
        kinds.sort();
        kinds.dedup();
        let none = VecMap::new();
        let counts = |kind: &str| {
            let faults = self.messages.get(kind).unwrap_or(&none);
            MessageFault::ALL.iter().map(|f| faults.get(f).copied().unwrap_or(0)).collect()
        };
        kinds.into_iter().map(|k| (k.clone(), counts(&k))).collect()
    }

    /// Returns the count of each wait outcome.
    #[must_use]
    pub fn waits(&self) -> Vec<(&'static str, u64)> {
        let count = |w: &Wait| self.waits.get(w).copied().unwrap_or(0);
        Wait::ALL.iter().map(|w| (w.name(), count(w))).collect()
    }

    /// Returns how often one membership change followed another at the distance `order`, with a row
    /// and a column for each of [`Change::ALL`].
    #[must_use]
    pub fn changes(&self, order: Order) -> Vec<Row> {
        let count = |a, b| self.changes.get(&(a, b, order)).copied().unwrap_or(0);
        let row = |a: &Change| Change::ALL.iter().map(|b| count(*a, *b)).collect();
        Change::ALL.iter().map(|a| (a.name().to_owned(), row(a))).collect()
    }

    /// Returns a description of each empty cell.
    #[must_use]
    pub fn missing(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for (kind, counts) in self.messages() {
            let cells = MessageFault::ALL.iter().zip(counts).filter(|(_, n)| *n == 0);
            missing.extend(cells.map(|(fault, _)| format!("{kind}: {}", fault.name())));
        }
        let waits = self.waits().into_iter().filter(|(_, n)| *n == 0);
        missing.extend(waits.map(|(wait, _)| format!("wait: {wait}")));
        for order in [Order::Sequential, Order::Concurrent] {
            for (first, counts) in self.changes(order) {
                let cells = Change::ALL.iter().zip(counts).filter(|(_, n)| *n == 0);
                let cell = |b: &Change| format!("{first} {} {}", order.name(), b.name());
                missing.extend(cells.map(|(b, _)| cell(b)));
            }
        }
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rgroups_core::wire::header::{Header, NakAckHeader};
    use rgroups_core::wire::{Body, Encode, FrameBody, Message, ProtId, Version};

    fn packet() -> Bytes {
        let m = Message::multicast(Body::bytes("x"))
            .with_header(ProtId::NAKACK2, Header::NakAck(NakAckHeader::Msg(1)));
        Frame { version: Version::CURRENT, multicast: true, body: FrameBody::Single(m) }.to_bytes()
    }

    #[test]
    fn fault_is_counted_in_its_cell_only() {
        let mut c = Coverage::default();
        c.packet(MessageFault::ViewChangedInFlight, &packet());
        c.packet(MessageFault::ViewChangedInFlight, &packet());
        let row = c.messages().into_iter().find(|(k, _)| k == "NAKACK2 MSG").unwrap();
        assert_eq!(row.1, [0, 0, 0, 0, 2, 0, 0]);
        let missing = c.missing();
        assert!(missing.contains(&"NAKACK2 MSG: dropped".to_owned()));
        assert!(!missing.contains(&"NAKACK2 MSG: late".to_owned()));
    }

    #[test]
    fn counts_of_runs_add_up() {
        let mut a = Coverage::default();
        a.packet(MessageFault::Partitioned, &packet());
        let mut sum = a.clone();
        sum.add(a);
        let row = sum.messages().into_iter().find(|(k, _)| k == "NAKACK2 MSG").unwrap();
        assert_eq!(row.1[1], 2);
    }
}
