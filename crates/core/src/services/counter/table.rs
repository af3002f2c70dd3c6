//! The counters and the outcomes of recent requests.
//!
//! The coordinator maintains this table and replicates it to its backups. A new coordinator merges
//! the members' tables.
//!
//! Outcomes are retained so that a repeated request is answered without being executed again. A
//! counter's *version* increases with each change. A *tombstone* is the entry of a deleted counter.
//! `CounterOperation::Function` is JGroups' request to run a Java function on a counter, which is
//! not executed here.

use crate::Uuid;
use crate::wire::{
    CounterOperation, Decode, DecodeErrorKind, Decoded, Encode, NamedCounter, Reader, WriteExt,
    Writer,
};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// The number of outcomes retained per member, which also limits a member's pending requests.
pub(super) const MAX_OUTCOMES: usize = 1_024;
/// The number of members with retained outcomes above which those outside the view are evicted.
const MAX_OWNERS: usize = 4_096;
/// Maximum number of tombstones, which keep a stale table from resurrecting a deleted counter.
const MAX_TOMBSTONES: usize = 4_096;

/// The value and version of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct State {
    /// The value, or `None` if the counter was deleted.
    pub(super) value: Option<i64>,
    pub(super) version: i64,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The request was executed.
    Done { value: i64, version: i64 },
    /// The counter does not exist. The request had no effect, so the outcome need not be retained.
    NotFound,
}

/// The effect of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) name: String,
    pub(super) state: State,
    /// The member that made the request.
    pub(super) owner: Uuid,
    /// The owner's id of the request.
    pub(super) request: i64,
    /// The value returned to the client.
    pub(super) value: i64,
}

/// The counters by name, and the value and version returned for each retained request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) counters: BTreeMap<String, State>,
    /// The returned value and version, by requesting member and request id.
    recorded_outcomes: BTreeMap<Uuid, BTreeMap<i64, (i64, i64)>>,
}

impl Table {
    /// Returns the outcome of a request that was already executed.
    pub(super) fn outcome(&self, owner: Uuid, request: i64) -> Option<Outcome> {
        let (value, version) = *self.recorded_outcomes.get(&owner)?.get(&request)?;
        Some(Outcome::Done { value, version })
    }

    /// Computes the outcome of a request. The change takes effect only with [`Table::apply`].
    pub(super) fn execute(
        &self,
        owner: Uuid,
        request: i64,
        name: &str,
        operation: CounterOperation,
    ) -> (Outcome, Option<Change>) {
        let known = self.counters.get(name).copied();
        let version = known.map_or(0, |s| s.version);
        let changed = |after: Option<i64>, result: i64| {
            let state = State { value: after, version: version.saturating_add(1) };
            let (name, value) = (name.into(), result);
            let outcome = Outcome::Done { value, version: state.version };
            (outcome, Some(Change { name, state, owner, request, value }))
        };
        let same = |value| (Outcome::Done { value, version }, None);
        let Some(value) = known.and_then(|s| s.value) else {
            return match operation {
                CounterOperation::GetOrCreate(initial) => changed(Some(initial), initial),
                CounterOperation::Delete => (Outcome::Done { value: 0, version }, None),
                CounterOperation::Set(_)
                | CounterOperation::CompareAndSet { .. }
                | CounterOperation::AddAndGet(_)
                | CounterOperation::Function => (Outcome::NotFound, None),
            };
        };
        match operation {
            CounterOperation::GetOrCreate(_)
            | CounterOperation::AddAndGet(0)
            | CounterOperation::Function => same(value),
            CounterOperation::Delete => changed(None, value),
            CounterOperation::Set(new) => changed(Some(new), new),
            CounterOperation::AddAndGet(delta) => {
                let sum = value.wrapping_add(delta);
                changed(Some(sum), sum)
            }
            CounterOperation::CompareAndSet { expected, update } if expected == value => {
                changed(Some(update), value)
            }
            // The outcome of a failed swap is recorded too. Otherwise a duplicate of the request
            // would be executed again, and might succeed although the client was told that it
            // failed.
            CounterOperation::CompareAndSet { .. } => {
                let state = State { value: Some(value), version };
                let outcome = Outcome::Done { value, version };
                (outcome, Some(Change { name: name.into(), state, owner, request, value }))
            }
        }
    }

    pub(super) fn apply(&mut self, change: &Change) {
        self.store_if_newer(&change.name, change.state);
        let outcome = (change.value, change.state.version);
        let of_owner = self.recorded_outcomes.entry(change.owner).or_default();
        of_owner.insert(change.request, outcome);
        while of_owner.len() > MAX_OUTCOMES {
            of_owner.pop_first();
        }
    }

    /// Stores `state` if it is newer. If the versions are equal, the greater value wins, so that
    /// all members choose the same state.
    pub(super) fn store_if_newer(&mut self, name: &str, state: State) {
        match self.counters.get_mut(name) {
            Some(known) => {
                if (state.version, state.value) > (known.version, known.value) {
                    *known = state;
                }
            }
            None => {
                self.counters.insert(name.into(), state);
            }
        }
    }

    /// Merges the newer counters and the retained outcomes of `other` into this table.
    pub(super) fn merge(&mut self, other: &Table) {
        for (name, state) in &other.counters {
            self.store_if_newer(name, *state);
        }
        for (owner, outcomes) in &other.recorded_outcomes {
            let mine = self.recorded_outcomes.entry(*owner).or_default();
            for (request, outcome) in outcomes {
                mine.entry(*request).or_insert(*outcome);
            }
            while mine.len() > MAX_OUTCOMES {
                mine.pop_first();
            }
        }
    }

    /// Enforces the limits on retained members and tombstones. Only members for which `is_member`
    /// returns false are evicted.
    pub(super) fn prune(&mut self, is_member: impl Fn(Uuid) -> bool) {
        if self.recorded_outcomes.len() > MAX_OWNERS {
            self.recorded_outcomes.retain(|m, _| is_member(*m));
        }
        let deleted = self.counters.values().filter(|s| s.value.is_none()).count();
        let mut excess = deleted.saturating_sub(MAX_TOMBSTONES);
        if excess > 0 {
            self.counters.retain(|_, s| {
                let evict = s.value.is_none() && excess > 0;
                excess -= usize::from(evict);
                !evict
            });
        }
    }

    /// Returns the existing counters in JGroups' format.
    pub(super) fn to_named_counters(&self) -> Vec<NamedCounter> {
        let existing = |(name, s): (&String, &State)| {
            let value = s.value?;
            Some(NamedCounter { name: name.clone(), value, version: s.version })
        };
        self.counters.iter().filter_map(existing).collect()
    }

    /// Returns the counters that `theirs` lacks or has in an older version.
    pub(super) fn newer_than(&self, theirs: &[NamedCounter]) -> Vec<NamedCounter> {
        let known: BTreeMap<&str, i64> =
            theirs.iter().map(|c| (c.name.as_str(), c.version)).collect();
        let newer = |c: &NamedCounter| known.get(c.name.as_str()).is_none_or(|v| c.version > *v);
        self.to_named_counters().into_iter().filter(newer).collect()
    }
}

impl State {
    fn encode(self, w: &mut impl Writer) {
        w.bool(self.value.is_some());
        w.i64(self.value.unwrap_or(0));
        w.i64(self.version);
    }

    fn decode(r: &mut Reader) -> Decoded<Self> {
        let exists = r.bool("existence")?;
        let value = r.i64("value")?;
        Ok(State { value: exists.then_some(value), version: r.i64("version")? })
    }
}

/// utf name, u8 exists, i64 value, i64 version, uuid owner, i64 request, i64 result.
impl Encode for Change {
    fn encode(&self, w: &mut impl Writer) {
        w.utf(&self.name);
        self.state.encode(w);
        self.owner.encode(w);
        w.i64(self.request);
        w.i64(self.value);
    }
}

impl Decode for Change {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        Ok(Change {
            name: r.utf("counter name")?,
            state: State::decode(r)?,
            owner: Uuid::decode(r)?,
            request: r.i64("request id")?,
            value: r.i64("result")?,
        })
    }
}

/// u32 count of counters, each: utf name, u8 exists, i64 value, i64 version. u32 count of members,
/// each: uuid and u16 count of requests, each: i64 request, i64 result, i64 version.
impl Encode for Table {
    fn encode(&self, w: &mut impl Writer) {
        w.u32(self.counters.len() as u32);
        for (name, state) in &self.counters {
            w.utf(name);
            state.encode(w);
        }
        w.u32(self.recorded_outcomes.len() as u32);
        for (owner, outcomes) in &self.recorded_outcomes {
            owner.encode(w);
            // The length is at most `MAX_OUTCOMES`, so it fits.
            w.u16(outcomes.len() as u16);
            for (request, (value, version)) in outcomes {
                w.i64(*request);
                w.i64(*value);
                w.i64(*version);
            }
        }
    }
}

impl Decode for Table {
    fn decode(r: &mut Reader) -> Decoded<Self> {
        let mut table = Table::default();
        let n = i64::from(r.u32("counters")?);
        for _ in 0..r.count(n, 2 + 17, "counters")? {
            let name = r.utf("counter name")?;
            table.counters.insert(name, State::decode(r)?);
        }
        let n = i64::from(r.u32("members")?);
        for _ in 0..r.count(n, 16 + 2, "members")? {
            let owner = Uuid::decode(r)?;
            let n = r.u16("requests")?;
            if usize::from(n) > MAX_OUTCOMES {
                return Err(r.error("requests", DecodeErrorKind::TooLong(u64::from(n))));
            }
            let mut outcomes = BTreeMap::new();
            for _ in 0..r.count(i64::from(n), 24, "requests")? {
                let request = r.i64("request id")?;
                outcomes.insert(request, (r.i64("result")?, r.i64("version")?));
            }
            table.recorded_outcomes.insert(owner, outcomes);
        }
        Ok(table)
    }
}
