//! The words with which the commands describe the store.

use rgroups::Availability;
#[cfg(feature = "store")]
use rgroups::{Channel, StoreRole, StoreStatus};

/// The role of the store's leader.
pub(crate) const LEADER: &str = "leader";

/// Returns the word for this member's role in the store.
#[cfg(feature = "store")]
pub(crate) fn role(ch: &Channel, status: &StoreStatus) -> &'static str {
    match status.role {
        StoreRole::Voter if status.leader == Some(ch.address()) => LEADER,
        StoreRole::Voter => "voter",
        StoreRole::Standby => "standby",
        StoreRole::Failed => "failed",
        _ => "client",
    }
}

/// Returns the word for an availability.
pub(crate) fn availability(availability: Availability) -> &'static str {
    match availability {
        Availability::Available => "available",
        Availability::NoQuorum => "no quorum",
        Availability::Founding => "founding",
        Availability::Conflict => "conflict",
        Availability::Synchronizing => "synchronizing",
    }
}
