//! Converts the failure of a state transfer into the public error.
//!
//! The requester tries one provider after another, so the error has the outcome of each attempt as
//! well as the final cause.

use crate::driver::shared::Shared;
use crate::{Address, StateAttempt, StateError, View};
use rgroups_core::stack::app::{StateEnd, StateFailure, StateOutcome};

impl StateError {
    pub(super) fn from_core(failure: StateFailure, shared: &Shared) -> Self {
        let mut tried: Vec<StateAttempt> = Vec::new();
        for t in failure.tried {
            let member = Address(t.provider);
            let outcome = match t.outcome {
                StateOutcome::Left if t.bytes > 0 => {
                    format!("left after sending {} bytes of its state", t.bytes)
                }
                StateOutcome::Left => "left".to_owned(),
                StateOutcome::Unanswered if t.bytes > 0 => {
                    format!("stopped responding after sending {} bytes of its state", t.bytes)
                }
                StateOutcome::Unanswered => "no response".to_owned(),
                StateOutcome::Refused(why) => why.escape_debug().to_string(),
                // The provider's state lacked multicasts that this member had already delivered.
                // Such a provider is retried repeatedly, so identical consecutive attempts are
                // listed only once below.
                StateOutcome::Behind => "its state was too old".to_owned(),
                other => format!("{other:?}"),
            };
            let attempt = StateAttempt { member, name: shared.label(member), outcome };
            if tried.last() != Some(&attempt) {
                tried.push(attempt);
            }
        }
        let view = || {
            let view: Option<View> = shared.view.borrow().view.clone();
            view.map(|v| shared.describe(&v)).unwrap_or_default()
        };
        match failure.end {
            StateEnd::NoProvider => StateError::NoProvider { view: view(), tried },
            StateEnd::TimedOut { after } => StateError::Timeout { after, tried },
            StateEnd::NotMember(m) => StateError::NotMember(Address(m)),
            StateEnd::Busy => StateError::Busy,
            StateEnd::NotInStack => StateError::NotInStack,
            StateEnd::NotTaken { after } => StateError::ReaderStalled { after, tried },
            StateEnd::Overflow { limit } => StateError::Overflow { limit },
            _ => StateError::Closed,
        }
    }
}
