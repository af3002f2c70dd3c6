//! A member's copy of the counters.

use crate::wire::{CounterOperation, NamedCounter};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The counters by name. A counter's version starts at 1 and increases with each change.
#[derive(Debug, Default)]
pub(super) struct Table {
    counters: BTreeMap<String, NamedCounter>,
}

/// The result of a successful request.
#[derive(Debug)]
pub(super) struct Executed {
    /// The value for the client: the previous value after a swap, otherwise the current one.
    pub(super) value: i64,
    pub(super) version: i64,
    /// The counter, if the request has created or changed it.
    pub(super) changed: Option<NamedCounter>,
}

impl Table {
    /// Executes a request. Returns `None` for a deletion, which has no response, and an error
    /// message for the client if the request fails.
    pub(super) fn execute(
        &mut self,
        name: &str,
        operation: CounterOperation,
    ) -> Result<Option<Executed>, String> {
        let known = self.counters.get(name);
        let version = known.map_or(0, |counter| counter.version);
        let (value, new_value) = match (operation, known.map(|counter| counter.value)) {
            (CounterOperation::Delete, _) => {
                self.remove(name);
                return Ok(None);
            }
            (CounterOperation::Function, _) => {
                let why = "the coordinator is an rgroups member and cannot run a Java function";
                return Err(why.into());
            }
            (CounterOperation::GetOrCreate(initial), None) => (initial, Some(initial)),
            (_, None) => return Err(not_found(name)),
            (CounterOperation::GetOrCreate(_) | CounterOperation::AddAndGet(0), Some(current)) => {
                (current, None)
            }
            (CounterOperation::Set(new), Some(_)) => (new, Some(new)),
            (CounterOperation::AddAndGet(delta), Some(current)) => {
                let sum = current.wrapping_add(delta);
                (sum, Some(sum))
            }
            (CounterOperation::CompareAndSet { expected, update }, Some(current)) => {
                (current, (current == expected).then_some(update))
            }
        };
        let Some(new_value) = new_value else {
            return Ok(Some(Executed { value, version, changed: None }));
        };
        let version = version.saturating_add(1);
        let counter = NamedCounter { name: name.into(), value: new_value, version };
        self.counters.insert(name.into(), counter.clone());
        Ok(Some(Executed { value, version, changed: Some(counter) }))
    }

    /// Stores `counter`, unless the table has a later version of it.
    pub(super) fn update(&mut self, counter: NamedCounter) {
        if self.counters.get(&counter.name).is_none_or(|known| known.version <= counter.version) {
            self.counters.insert(counter.name.clone(), counter);
        }
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.counters.remove(name);
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &NamedCounter> {
        self.counters.values()
    }

    /// Returns the counters that `theirs` lacks or has in an older version.
    pub(super) fn newer_than(&self, theirs: &[NamedCounter]) -> Vec<NamedCounter> {
        let versions: BTreeMap<&String, i64> =
            theirs.iter().map(|c| (&c.name, c.version)).collect();
        let is_newer = |ours: &&NamedCounter| {
            versions.get(&ours.name).is_none_or(|version| *version < ours.version)
        };
        self.iter().filter(is_newer).cloned().collect()
    }
}

/// Returns JGroups' error message for a missing counter.
pub(super) fn not_found(name: &str) -> String {
    format!("counter \"{name}\" not found")
}
