//! The traffic that passed flow control at both ends of each account.
//!
//! It includes RPCs, states and the messages of total order, whose sizes applications do not know. All
//! events of one turn have the same time, so an account's first turn counts as both before and after it.

use super::super::{Violation, tally};
use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use rgroups_core::stack::trace::Admitted;
use rgroups_core::wire::ProtId;
use rgroups_core::{Pool, Time, Trace, Uuid};
use std::collections::{BTreeMap, BTreeSet};

/// The minimum cost of a message between rgroups members.
pub(super) const COST_FLOOR: u64 = 128;

/// The protocols that wrap application data in messages of their own.
const CARRIERS: [ProtId; 6] = [
    ProtId::REQUEST_CORRELATOR,
    ProtId::SEQUENCER,
    ProtId::SEQUENCER2,
    ProtId::STATE_TRANSFER,
    ProtId::STATE,
    ProtId::STATE_SOCK,
];

/// The protocols that only add a header to an application's message.
const PASSIVE: [ProtId; 2] = [ProtId::FRAG2, ProtId::RSVP];

/// A message or fragment at one end of an account.
#[derive(Clone, Copy, Debug)]
pub(super) struct Passage {
    pub(super) at: Time,
    pub(super) cost: u64,
}

#[derive(Debug)]
struct Departure<'a> {
    passage: Passage,
    message: &'a Admitted,
    /// It belongs to one of the [`CARRIERS`].
    wrapped: bool,
}

/// All passages of a run.
#[derive(Debug)]
pub(super) struct Meter<'a> {
    h: &'a History,
    /// By sender and destination.
    departures: BTreeMap<(Incarnation, Option<Uuid>), Vec<Departure<'a>>>,
    /// By pool, sender and receiver.
    arrivals: BTreeMap<(Pool, Uuid, Incarnation), Vec<Passage>>,
}

impl<'a> Meter<'a> {
    pub(super) fn new(h: &'a History) -> Self {
        let mut meter = Self { h, departures: BTreeMap::new(), arrivals: BTreeMap::new() };
        // Only the first fragment carries the headers of the whole message.
        let mut wrapped_wholes = BTreeSet::new();
        for f in &h.metered {
            let Some(life) = f.life else { continue };
            let passage = |bytes: u64| Passage { at: f.at, cost: bytes.max(COST_FLOOR) };
            match &f.what {
                EventKind::Trace(Trace::Admitted(message)) => {
                    let whole = message.fragment_of.map(|id| (life, id));
                    let wrapped = message.headers.iter().any(|id| CARRIERS.contains(id))
                        || whole.is_some_and(|whole| wrapped_wholes.contains(&whole));
                    wrapped_wholes.extend(whole.filter(|_| wrapped));
                    let departure = Departure { passage: passage(message.bytes), message, wrapped };
                    meter.departures.entry((life, message.to)).or_default().push(departure);
                }
                EventKind::Trace(Trace::Counted { from, pool, bytes }) => {
                    meter.arrivals.entry((*pool, *from, life)).or_default().push(passage(*bytes));
                }
                _ => {}
            }
        }
        meter
    }

    fn departures(
        &self,
        pool: Pool,
        from: Incarnation,
        to: Uuid,
    ) -> impl Iterator<Item = &Departure<'a>> {
        let dest = (pool == Pool::Unicast).then_some(to);
        let needs_loopback = dest.is_none() && self.h.id(from) == to;
        let all = self.departures.get(&(from, dest)).into_iter().flatten();
        all.filter(move |d| d.message.loopback || !needs_loopback)
    }

    /// What `from` sent that `to` can receive, whether or not it had an account for `to` then.
    pub(super) fn sent(
        &self,
        pool: Pool,
        from: Incarnation,
        to: Uuid,
    ) -> impl Iterator<Item = Passage> {
        self.departures(pool, from, to).map(|d| d.passage)
    }

    /// The part of [`Meter::sent`] that does not belong to RPCs, states or total order.
    pub(super) fn plain(
        &self,
        pool: Pool,
        from: Incarnation,
        to: Uuid,
    ) -> impl Iterator<Item = Passage> {
        self.departures(pool, from, to).filter(|d| !d.wrapped).map(|d| d.passage)
    }

    /// What `to` counted in any of its accounts for `from`.
    pub(super) fn counted(
        &self,
        pool: Pool,
        from: Uuid,
        to: Incarnation,
    ) -> impl Iterator<Item = Passage> {
        self.arrivals.get(&(pool, from, to)).into_iter().flatten().copied()
    }

    /// E6: only application data passes flow control.
    pub(super) fn protocol_traffic(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for ((life, _), departures) in &self.departures {
            for Departure { passage, message, .. } in departures {
                let known = |id: &ProtId| CARRIERS.contains(id) || PASSIVE.contains(id);
                if tally::violates("E6/message", message.headers.iter().all(known), None) {
                    let (who, at, headers) = (self.h.name(*life), passage.at, &message.headers);
                    let text = format!("{who} at {at}: a message of {headers:?} cost credit");
                    found.push(Violation::new("E6", text));
                }
            }
        }
        found
    }
}

/// The total cost of the passages from `first` to `last`, inclusive.
pub(super) fn cost_between(all: impl Iterator<Item = Passage>, first: Time, last: Time) -> u64 {
    all.filter(|p| (first..=last).contains(&p.at)).map(|p| p.cost).sum()
}
