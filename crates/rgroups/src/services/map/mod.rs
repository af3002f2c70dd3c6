//! A map that is replicated on every member of a group.
//!
//! Reads use the local replica and send no messages. A change is applied by every member, and its
//! future resolves when all have applied it. A joining member fetches the current entries.
//! [`ValueMap`] is compatible with the JGroups `ReplicatedHashMap`.
//!
//! ```
//! # #[cfg(feature = "rpc")]
//! # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
//! use rgroups::map::Map;
//! use rgroups::{Channel, Config};
//!
//! let config = Config::in_process().with_total_order()?;
//! let prices: Map<String, u64> = Map::builder(Channel::builder(config)).open("prices").await?;
//! assert_eq!(prices.put("apple".into(), 3).await?, None);
//! assert!(prices.replace_if("apple".into(), 3, 4).await?);
//! assert_eq!(prices.get(&"apple".into())?, Some(4));
//! # prices.close().await?;
//! # Ok(()) }) }
//! # #[cfg(not(feature = "rpc"))] fn main() {}
//! ```
//!
//! # Semantics
//!
//! - **Order.** Replicas stay equal because all members apply the same changes in the same order,
//!   which requires SEQUENCER. Without it, [`MapBuilder::open`] fails, unless you call
//!   [`MapBuilder::unordered`] and ensure that two members never change a key concurrently.
//! - **Sharing the channel.** [`Map::named`] opens further maps on the same channel, and a
//!   [`Dispatcher`](crate::rpc::Dispatcher) can be built on [`Map::channel`]. The maps own the
//!   channel's state and the RPC method numbers 1 to 9 and 21063. A multicast RPC that arrives
//!   while a member fetches that state can fail there with an error.
//! - **Merges.** The replica of the larger partition survives. In a tie, the partition with the
//!   first member of the merged view wins. The other members fetch that replica and report their
//!   overwritten entries in [`MapEvent::Merged`].
//! - **Minority partitions.** Without PRIMARY, every partition keeps accepting changes. With
//!   PRIMARY, a minority refuses them ([`SendError::NotPrimary`](crate::SendError::NotPrimary)), so
//!   a merge loses nothing.
//! - **Memory.** Every member stores all entries. The application must bound their number.

mod error;
mod events;
mod handle;
mod item;
mod replica;

pub use error::MapError;
pub use events::{Changes, LostEntry, MapEvent};
pub use handle::{Map, MapBuilder};
pub use item::Item;

/// A map of JGroups values, which Java members can share as a `ReplicatedHashMap`.
///
/// It supports numbers, booleans, characters, strings and byte arrays. Java compares byte arrays by
/// identity, so they do not work as keys there.
pub type ValueMap = Map<crate::ObjectValue, crate::ObjectValue>;
