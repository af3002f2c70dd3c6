//! Measures the traffic that passed flow control at both ends of each credit account:
//! `Trace::Admitted` at the sender and `Trace::Counted` at the receiver.
//!
//! The traffic is taken from the stack's trace, because it includes RPCs, state transfers and total
//! order messages, whose sizes applications do not know.
//!
//! All events of one event-loop iteration have the same time. Traffic in the event-loop iteration
//! in which an account is opened may therefore precede or follow the opening, and the checks allow
//! for both.

use super::super::{Invariant, Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use rgroups_core::stack::trace::Admitted;
use rgroups_core::wire::ProtId;
use rgroups_core::{Pool, Time, Trace, Uuid};
use std::collections::{BTreeMap, BTreeSet};

/// The minimum cost of a message between rgroups members, in bytes.
pub(super) const MIN_MESSAGE_COST: u64 = 128;

/// The protocols that wrap application data in messages of their own.
const WRAPPING_PROTOCOLS: [ProtId; 5] = [
    ProtId::REQUEST_CORRELATOR,
    ProtId::SEQUENCER,
    ProtId::STATE_TRANSFER,
    ProtId::STATE,
    ProtId::STATE_SOCK,
];

/// The protocols that only add a header to an application's message.
const HEADER_ONLY_PROTOCOLS: [ProtId; 5] =
    [ProtId::FRAG2, ProtId::FRAG3, ProtId::FRAG4, ProtId::RSVP, crate::payload::HEADER_ID];

/// A message or fragment at one end of an account.
#[derive(Clone, Copy, Debug)]
pub(super) struct Charge {
    pub(super) at: Time,
    /// The credit that the message uses, in bytes.
    pub(super) cost: u64,
}

#[derive(Debug)]
struct SentCharge<'a> {
    charge: Charge,
    message: &'a Admitted,
    /// Whether the message belongs to one of the [`WRAPPING_PROTOCOLS`].
    wrapped: bool,
}

/// All metered traffic of a run.
#[derive(Debug)]
pub(super) struct FlowControlTraffic<'a> {
    h: &'a History,
    /// Admitted messages, by sender and destination.
    sent_charges: BTreeMap<(Incarnation, Option<Uuid>), Vec<SentCharge<'a>>>,
    /// Counted messages, by pool, sender and receiver.
    counted_charges: BTreeMap<(Pool, Uuid, Incarnation), Vec<Charge>>,
}

impl<'a> FlowControlTraffic<'a> {
    pub(super) fn new(h: &'a History) -> Self {
        let mut meter = Self { h, sent_charges: BTreeMap::new(), counted_charges: BTreeMap::new() };
        // Only the first fragment carries the headers of the whole message, so remember the ids of
        // wrapped messages in order to classify their later fragments.
        let mut wrapped_ids = BTreeSet::new();
        for f in &h.flow_control_entries {
            let Some(incarnation) = f.incarnation else { continue };
            let charge = |bytes: u64| Charge { at: f.at, cost: bytes.max(MIN_MESSAGE_COST) };
            match &f.event {
                EventKind::Trace(Trace::Admitted(message)) => {
                    let original = message.fragment_of.map(|id| (incarnation, id));
                    let wrapped = message.headers.iter().any(|id| WRAPPING_PROTOCOLS.contains(id))
                        || original.is_some_and(|original| wrapped_ids.contains(&original));
                    wrapped_ids.extend(original.filter(|_| wrapped));
                    let sent_charge =
                        SentCharge { charge: charge(message.bytes), message, wrapped };
                    meter
                        .sent_charges
                        .entry((incarnation, message.to))
                        .or_default()
                        .push(sent_charge);
                }
                EventKind::Trace(Trace::Counted { from, pool, bytes }) => {
                    meter
                        .counted_charges
                        .entry((*pool, *from, incarnation))
                        .or_default()
                        .push(charge(*bytes));
                }
                _ => {}
            }
        }
        meter
    }

    fn sent_charges(
        &self,
        pool: Pool,
        from: Incarnation,
        to: Uuid,
    ) -> impl Iterator<Item = &SentCharge<'a>> {
        let dest = (pool == Pool::Unicast).then_some(to);
        let needs_loopback = dest.is_none() && self.h.id(from) == to;
        let all = self.sent_charges.get(&(from, dest)).into_iter().flatten();
        all.filter(move |d| d.message.loopback || !needs_loopback)
    }

    /// Returns the messages from `from` that `to` can receive, whether or not `from` had an account
    /// for `to` at the time.
    pub(super) fn sent(
        &self,
        pool: Pool,
        from: Incarnation,
        to: Uuid,
    ) -> impl Iterator<Item = Charge> {
        self.sent_charges(pool, from, to).map(|d| d.charge)
    }

    /// Returns the part of [`FlowControlTraffic::sent`] that does not belong to RPCs, state
    /// transfers or total order.
    pub(super) fn unwrapped(
        &self,
        pool: Pool,
        from: Incarnation,
        to: Uuid,
    ) -> impl Iterator<Item = Charge> {
        self.sent_charges(pool, from, to).filter(|d| !d.wrapped).map(|d| d.charge)
    }

    /// Returns the messages that `to` counted in any of its accounts for `from`.
    pub(super) fn counted(
        &self,
        pool: Pool,
        from: Uuid,
        to: Incarnation,
    ) -> impl Iterator<Item = Charge> {
        self.counted_charges.get(&(pool, from, to)).into_iter().flatten().copied()
    }

    /// [`Invariant::FreeControl`]: only application data passes flow control.
    pub(super) fn protocol_traffic(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for ((incarnation, _), sent_charges) in &self.sent_charges {
            for SentCharge { charge, message, .. } in sent_charges {
                let known = |id: &ProtId| {
                    WRAPPING_PROTOCOLS.contains(id) || HEADER_ONLY_PROTOCOLS.contains(id)
                };
                let holds = message.headers.iter().all(known);
                if tally::violates(Invariant::OnlyDataCharged, holds, None) {
                    let (name, at, headers) =
                        (self.h.name(*incarnation), charge.at, &message.headers);
                    let text =
                        format!("{name} at {at}: a message with headers {headers:?} used credit");
                    found.push(Violation::new(Invariant::FreeControl, text));
                }
            }
        }
        found
    }
}

/// Returns the total cost of the messages from time `first` to `last`, inclusive.
pub(super) fn cost_between(all: impl Iterator<Item = Charge>, first: Time, last: Time) -> u64 {
    all.filter(|p| (first..=last).contains(&p.at)).map(|p| p.cost).sum()
}
