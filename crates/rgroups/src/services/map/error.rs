//! What goes wrong with maps.

use crate::services::rpc::RpcError;
use crate::types::error::Diagnose;
use crate::{Address, ConnectError};

/// Why a map could not be opened, read or changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// The stack has no SEQUENCER: copies could differ.
    #[error("the stack has no SEQUENCER, without which the copies of a map may differ")]
    NoTotalOrder,
    /// The group could not be joined, or the state not be had.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The state of the other members is no map of values.
    #[error("cannot take over the map of the others: {why}")]
    State {
        /// What is wrong with it.
        why: String,
    },
    /// This key or value has no place in a map. Nothing was done.
    #[error("cannot {what}: {why}")]
    Unusable {
        /// What was to be done.
        what: &'static str,
        /// Why not.
        why: String,
    },
    /// The value is not of the type of this map: another program put it there.
    #[error("the entry has another type: {why}")]
    Type {
        /// What it is.
        why: String,
    },
    /// This member did not carry the change out. What else the error says decides whether it may do so
    /// later: with [`RpcError::Timeout`] and `sent` it is on its way to all.
    #[error("not changed here: {0}")]
    Call(#[from] RpcError),
    /// Changed here, and on its way to these members, which have not said that they did it too.
    #[error("changed here, but not known to be everywhere: {}", listed(.missing))]
    NotEverywhere {
        /// Who, and why not.
        missing: Vec<(Address, RpcError)>,
    },
    /// After a change of the view the copies were not compared, or fetched, in time. Nothing was done.
    #[error("the copies of the map are not in step (waiting for {}); nothing was done", .waiting_for.join(", "))]
    NotInStep {
        /// The names of those who have not said what they have, or not given it.
        waiting_for: Vec<String>,
    },
    /// The view changed while the change was on its way, and this member was cut off or had to give up its
    /// copy. The change is in the map that goes on, once, or not at all.
    #[error("the view changed meanwhile: it is not known whether the change lasts")]
    Uncertain,
}

fn listed(missing: &[(Address, RpcError)]) -> String {
    missing.iter().map(|(_, why)| why.to_string()).collect::<Vec<_>>().join("; ")
}

impl Diagnose for MapError {
    fn code(&self) -> &'static str {
        match self {
            MapError::Connect(e) => e.code(),
            MapError::Call(e) => e.code(),
            MapError::NoTotalOrder => "RG1001",
            MapError::State { .. } => "RG1002",
            MapError::Unusable { .. } | MapError::Type { .. } => "RG1003",
            MapError::NotEverywhere { .. } => "RG1004",
            MapError::NotInStep { .. } => "RG1005",
            MapError::Uncertain => "RG1007",
        }
    }

    fn hint(&self) -> Option<String> {
        match self {
            MapError::Connect(e) => e.hint(),
            MapError::Call(e) => e.hint(),
            _ => crate::types::codes::find(self.code()).map(|c| c.remedy.to_owned()),
        }
    }
}
