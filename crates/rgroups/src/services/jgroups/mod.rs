//! The counter and the map that Java members can share.
//!
//! They use JGroups' protocols, which have no quorum. They therefore require
//! [`Partitions::AllowSplitBrain`](crate::Partitions::AllowSplitBrain), and promise only what JGroups
//! promises. Among rgroups members, prefer [`crate::Counter`] and [`crate::Map`].

mod counter;
mod map;

use rgroups_core::types::capabilities::{self, SPLIT_BRAIN_VOTER};

pub use self::counter::{Counter, CounterError};
pub use self::map::{Changes, LostEntry, MapBuilder, MapError, MapEvent, ReplicatedMap};

/// The message of the errors for a missing partition policy.
const NO_POLICY: &str =
    "the JGroups protocols have no quorum, and require Partitions::AllowSplitBrain";

fn has_policy(channel: &crate::Channel) -> bool {
    capabilities::capabilities(channel.address().0) & SPLIT_BRAIN_VOTER != 0
}
