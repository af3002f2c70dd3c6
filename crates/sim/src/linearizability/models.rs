//! Sequential specifications of the shared objects.

use super::Model;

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

/// Compares two responses. An unknown or unspecified response matches any other.
fn agree<T: PartialEq>(response: Option<&T>, model_value: Option<&T>) -> bool {
    match (response, model_value) {
        (Some(a), Some(s)) => a == s,
        (None, _) | (_, None) => true,
    }
}
