//! The part of the state that decides what happens when its store meets another one.

use serde::{Deserialize, Serialize};

use super::Operation;
use crate::message::Identity;
use crate::{Execute, StoreId};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lineage {
    /// Whether the store has ever had an application's write, a grant or restored data.
    pub(crate) is_written: bool,
    /// The store whose backup this one was restored from.
    pub(crate) origin: Option<StoreId>,
    /// The origin, or its successor, that this store has found serving.
    pub(super) met_origin: Option<StoreId>,
    /// The successor to which this store has yielded. No later command has an effect.
    pub(crate) yielded_to: Option<Identity>,
}

impl Lineage {
    /// Returns the lineage of a store with the content of a backup of `origin`.
    pub(crate) fn restored_from(origin: StoreId) -> Self {
        Self { is_written: true, origin: Some(origin), ..Self::default() }
    }

    /// Returns the store because of which `own` serves no client, until `own` replaces it.
    pub(crate) fn suspended_by(&self, own: &Identity) -> Option<StoreId> {
        self.met_origin.filter(|origin| !own.continues(*origin))
    }

    /// Notes an operation that has succeeded. A request for a lock counts only once it is granted.
    pub(super) fn note(&mut self, op: &Operation) {
        self.is_written |= match op {
            Operation::Execute(Execute::SetVoters(_) | Execute::AllowNewCounters)
            | Operation::Acquire(_)
            | Operation::Release(_) => false,
            Operation::Execute(_) => !op.is_read(),
        };
    }

    pub(super) fn yield_unless_written(&mut self, successor: &Identity) {
        if !self.is_written {
            self.yielded_to = Some(successor.clone());
        }
    }
}
