//! A protocol that drops all messages from selected members, like `ignored_members` of JGroups'
//! DISCARD.

use rgroups::Address;
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::stack::protocol::{Interests, Protocol, Spec, Traffic};
use rgroups_core::{Batch, Cx, Uuid};
use std::sync::{Arc, Mutex, PoisonError};

/// The set of ignored members, shared between clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct PartitionFilter(Arc<Mutex<Vec<Uuid>>>);

impl PartitionFilter {
    /// Replaces the set of ignored members.
    pub(crate) fn ignore(&self, members: impl Iterator<Item = Address>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = members.map(Uuid::from).collect();
    }

    /// Returns the protocol's configuration, to be inserted above the transport.
    pub(crate) fn protocol(&self) -> ProtocolConfig {
        let filter = self.clone();
        ProtocolConfig::custom("CUT", move || filter.clone())
    }
}

impl Protocol for PartitionFilter {
    fn spec(&self) -> Spec {
        Spec {
            name: "CUT",
            id: None,
            interests: Interests { up: Traffic::Both, ..Interests::default() },
            provides: &[],
            needs_below: &[],
            needs_above: &[],
        }
    }

    fn up(&mut self, batch: &mut Batch, _cx: &mut Cx<'_>) {
        if self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&batch.src) {
            batch.take_all();
        }
    }
}
