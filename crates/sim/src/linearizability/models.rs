//! Sequential specifications of the shared objects.

use super::Model;
use std::collections::BTreeMap;

/// A counter with this initial value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counter(pub i64);

/// A counter operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CounterOp {
    /// Returns the value.
    Get,
    /// Sets the value.
    Set(i64),
    /// Adds this delta and returns the new value.
    AddAndGet(i64),
    /// Sets the value to `update` if it equals `expected`. Returns the previous value.
    CompareAndSwap {
        /// The required current value.
        expected: i64,
        /// The new value.
        update: i64,
    },
}

impl Model for Counter {
    type State = i64;
    type Op = CounterOp;
    /// The response to `Set` is ignored.
    type Response = i64;

    fn initial(&self) -> i64 {
        self.0
    }

    fn step(&self, state: &i64, op: &CounterOp, response: Option<&i64>) -> Option<i64> {
        let (after, model_value) = match op {
            CounterOp::Get => (*state, Some(*state)),
            CounterOp::Set(value) => (*value, None),
            CounterOp::AddAndGet(delta) => {
                let sum = state.wrapping_add(*delta);
                (sum, Some(sum))
            }
            CounterOp::CompareAndSwap { expected, update } => {
                (if state == expected { *update } else { *state }, Some(*state))
            }
        };
        agree(response, model_value.as_ref()).then_some(after)
    }
}

/// A map. With one key, it is a register.
#[derive(Clone, Copy, Debug, Default)]
pub struct Map;

/// A map operation. Each returns the key's previous value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapOp {
    /// Reads the key.
    Get(String),
    /// Sets the key to this value.
    Put(String, Vec<u8>),
    /// Removes the key.
    Remove(String),
    /// Sets the key to this value if it is absent.
    PutIfAbsent(String, Vec<u8>),
    /// Sets the key to `new` if its value is `old`.
    Replace {
        /// The key.
        key: String,
        /// The required current value.
        old: Vec<u8>,
        /// The new value.
        new: Vec<u8>,
    },
}

impl MapOp {
    /// Returns the key. The histories of different keys can be checked separately.
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            MapOp::Get(key)
            | MapOp::Put(key, _)
            | MapOp::Remove(key)
            | MapOp::PutIfAbsent(key, _)
            | MapOp::Replace { key, .. } => key,
        }
    }
}

/// The response to a map operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapResponse {
    /// The key's previous value.
    Previous(Option<Vec<u8>>),
    /// The operation completed without reporting the previous value.
    Done,
}

impl Model for Map {
    type State = BTreeMap<String, Vec<u8>>;
    type Op = MapOp;
    type Response = MapResponse;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(
        &self,
        state: &Self::State,
        op: &MapOp,
        response: Option<&MapResponse>,
    ) -> Option<Self::State> {
        let previous = state.get(op.key()).cloned();
        match response {
            Some(MapResponse::Previous(model_value)) if *model_value != previous => return None,
            Some(MapResponse::Previous(_) | MapResponse::Done) | None => {}
        }
        let mut after = state.clone();
        let value = match op {
            MapOp::Get(_) => return Some(after),
            MapOp::Put(_, value) => Some(value),
            MapOp::Remove(_) => None,
            MapOp::PutIfAbsent(_, value) => Some(previous.as_ref().unwrap_or(value)),
            MapOp::Replace { old, new, .. } if previous.as_ref() == Some(old) => Some(new),
            MapOp::Replace { .. } => previous.as_ref(),
        };
        match value {
            Some(value) => after.insert(op.key().to_owned(), value.clone()),
            None => after.remove(op.key()),
        };
        Some(after)
    }
}

/// Compares two responses. An unknown or unspecified response matches any other.
fn agree<T: PartialEq>(response: Option<&T>, model_value: Option<&T>) -> bool {
    match (response, model_value) {
        (Some(a), Some(s)) => a == s,
        (None, _) | (_, None) => true,
    }
}
