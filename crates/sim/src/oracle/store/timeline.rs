//! The STORE events of a history, arranged for the checks.

use crate::connections::Incarnation;
use crate::history::{EventKind, History};
use crate::oracle::faults::{Faults, member_violation};
use crate::oracle::{Invariant, Violation};
use crate::store::{StoreCall, StoreEvent, StoreReply, StoreRequest, StoreSetup, Stored};
use rgroups_core::services::store::Failure;
use rgroups_core::{Time, View};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The end of something that never ends.
pub(super) const NEVER: Time = Time(u64::MAX);

pub(super) struct Timeline<'a> {
    pub(super) h: &'a History,
    pub(super) setup: &'a StoreSetup,
    pub(super) faults: Faults,
    /// Every event of STORE.
    pub(super) events: Vec<Event<'a>>,
    /// The operations by their index.
    pub(super) operations: BTreeMap<u64, Operation<'a>>,
    /// The processes that were started as voters, and when they ran.
    pub(super) voters: BTreeMap<Incarnation, RangeInclusive<Time>>,
    /// The views of each process, and when it installed them.
    pub(super) views: BTreeMap<Incarnation, Vec<(Time, Arc<View>)>>,
}

#[derive(Clone, Copy)]
pub(super) struct Event<'a> {
    /// The history index.
    pub(super) index: usize,
    pub(super) at: Time,
    pub(super) by: Incarnation,
    pub(super) kind: &'a StoreEvent,
}

pub(super) struct Operation<'a> {
    pub(super) id: u64,
    pub(super) started: Event<'a>,
    pub(super) call: StoreCall,
    /// The entry that a write by version refers to.
    pub(super) seen: Option<Stored>,
    pub(super) ended: Option<(Event<'a>, &'a Result<StoreReply, Failure>)>,
    /// The generations that its member was in while it was pending, in order.
    pub(super) generations: Vec<u64>,
}

impl<'a> Operation<'a> {
    /// Returns its end and its reply, if it succeeded.
    pub(super) fn success(&self) -> Option<(Event<'a>, StoreReply)> {
        self.ended.and_then(|(end, result)| Some((end, *result.as_ref().ok()?)))
    }

    /// Returns whether the application cannot know if it took effect.
    pub(super) fn is_indeterminate(&self) -> bool {
        use Failure::{Closed, TimedOut, Uncertain, Withdrawn};
        matches!(
            self.ended,
            None | Some((_, Err(Closed | TimedOut { .. } | Uncertain | Withdrawn)))
        )
    }

    /// Returns the generation that its member was in when it ended.
    pub(super) fn generation(&self) -> u64 {
        self.generations.last().copied().unwrap_or(0)
    }
}

impl<'a> Timeline<'a> {
    pub(super) fn of(h: &'a History, setup: &'a StoreSetup) -> Self {
        let (events, operations, voters, views) = Default::default();
        let mut t = Self { h, setup, faults: Faults::of(h), events, operations, voters, views };
        let mut generations = BTreeMap::new();
        for (index, f) in h.entries.iter().enumerate() {
            match (&f.event, f.incarnation) {
                (EventKind::View(view), Some(by)) => {
                    t.views.entry(by).or_default().push((f.at, view.clone()));
                }
                (EventKind::Store(kind), Some(by)) => {
                    t.add(Event { index, at: f.at, by, kind }, generations.entry(by).or_default());
                }
                _ => {}
            }
        }
        t
    }

    /// Adds an event of a process that is in `generation`.
    fn add(&mut self, event: Event<'a>, generation: &mut u64) {
        self.events.push(event);
        match event.kind {
            StoreEvent::Votes => drop(self.voters.insert(event.by, event.at..=self.end(event.by))),
            &StoreEvent::Started(id, call, seen) => {
                let generations = vec![*generation];
                let op = Operation { id, started: event, call, seen, ended: None, generations };
                self.operations.insert(id, op);
            }
            StoreEvent::Ended(id, result) => {
                self.operations.entry(*id).and_modify(|op| op.ended = Some((event, result)));
            }
            StoreEvent::Status(status) if status.generation != *generation => {
                *generation = status.generation;
                let pending = self.operations.values_mut().filter(|op| op.ended.is_none());
                for op in pending.filter(|op| op.started.by == event.by) {
                    op.generations.push(status.generation);
                }
            }
            _ => {}
        }
    }

    /// Returns when a process ended.
    pub(super) fn end(&self, of: Incarnation) -> Time {
        self.h.end_of(of).map_or(NEVER, |i| self.h.entries[i].at)
    }

    pub(super) fn events_of(&self, by: Incarnation) -> impl Iterator<Item = &Event<'a>> {
        self.events.iter().filter(move |event| event.by == by)
    }

    /// Returns the views that a process had at any time in `period`, in order.
    pub(super) fn views_in(&self, of: Incarnation, period: RangeInclusive<Time>) -> Vec<&View> {
        let views = self.views.get(&of).map_or(&[][..], Vec::as_slice);
        let first = views.partition_point(|(at, _)| at <= period.start()).saturating_sub(1);
        views[first..].iter().take_while(|(at, _)| at <= period.end()).map(|(_, v)| &**v).collect()
    }

    /// Returns the voters of a view, in view order.
    pub(super) fn voters_of(&self, view: &View) -> Vec<Incarnation> {
        let members = view.members.iter().filter_map(|m| self.h.incarnation_of(*m));
        members.filter(|m| self.voters.contains_key(m)).collect()
    }

    /// Returns the generation in a voter's memory before the history index `index`, or 0 if it has
    /// none or its process has ended.
    pub(super) fn stored_by(&self, voter: Incarnation, index: usize) -> u64 {
        if self.h.end_of(voter).is_some_and(|end| end < index) {
            return 0;
        }
        let events = self.events_of(voter).take_while(|event| event.index < index);
        events.fold(0, |stored, e| if let StoreEvent::Stores(g) = e.kind { *g } else { stored })
    }

    /// Returns the lowest and the highest quorum that any voter may apply throughout `period`.
    pub(super) fn quorum(&self, period: RangeInclusive<Time>) -> (usize, usize) {
        let (mut low, mut high) = (self.setup.quorum, self.setup.quorum);
        for op in self.operations.values().filter(|op| op.started.at <= *period.end()) {
            if let StoreRequest::SetQuorum(quorum) = op.call.request {
                // A voter that has not seen a lower quorum commit still requires the higher one.
                high = high.max(quorum);
                let is_settled = op.success().is_some_and(|(end, _)| end.at < *period.start());
                low = if is_settled { quorum } else { low.min(quorum) };
            }
        }
        (low as usize, high as usize)
    }

    pub(super) fn violation(
        &self,
        invariant: Invariant,
        event: Event<'_>,
        text: &str,
    ) -> Violation {
        member_violation(self.h, invariant, event.by, &format!("at {}: {text}", event.at))
    }
}
