//! The counter and the map that Java members can share.
//!
//! They use JGroups' protocols, which have no quorum, and promise only what JGroups promises: each
//! side of a network partition continues on its own. Among rgroups members, prefer [`crate::Counter`]
//! and [`crate::Map`].

mod counter;
mod map;

pub use self::counter::{Counter, CounterError};
pub use self::map::{Changes, LostEntry, MapBuilder, MapError, MapEvent, ReplicatedMap};
