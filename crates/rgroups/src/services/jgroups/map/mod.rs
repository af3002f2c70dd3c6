//! A map that is replicated on every member (JGroups `ReplicatedHashMap`).

mod error;
mod events;
mod handle;
mod replica;

pub use error::MapError;
pub use events::{Changes, LostEntry, MapEvent};
pub use handle::{MapBuilder, ReplicatedMap};
