//! The counter and the map that Java members can share.
//!
//! They use JGroups' protocols, which have no quorum. They therefore require
//! [`Partitions::AllowSplitBrain`](crate::Partitions::AllowSplitBrain), or PRIMARY in the stack (see
//! <https://github.com/rgroups/rgroups/blob/main/docs/guide/partitions.md>). Among rgroups members, prefer [`crate::Counter`] and [`crate::Map`].

mod counter;
mod map;

use rgroups_core::types::capabilities::{self, PRIMARY, SPLIT_BRAIN_VOTER};

pub use self::counter::{Counter, CounterError};
pub use self::map::{Changes, LostEntry, MapBuilder, MapError, MapEvent, ReplicatedMap};

/// The message of the errors for a missing partition policy.
const NO_POLICY: &str = "no partition policy is set; choose Partitions::AllowSplitBrain, or add \
                         PRIMARY to the stack for a quorum";

fn has_policy(channel: &crate::Channel) -> bool {
    capabilities::capabilities(channel.address().0) & (PRIMARY | SPLIT_BRAIN_VOTER) != 0
}
