//! State that is divided among the members by key, with exactly one owner for each key.
//!
//! A key belongs to one of a fixed number of *shards*. The members that *host* the shards divide them among
//! themselves, and keep the state of theirs in memory. A call by key reaches the owner of the key's shard.
//! When a host joins or shuts down, shards are saved at their old owner and loaded at the new one, while
//! callers wait. See <https://github.com/rgroups/rgroups/blob/main/docs/guide/sharing-work.md>.
//!
//! ```
//! use rgroups::rpc::Method;
//! use rgroups::shards::{Shard, Shards};
//! use rgroups::{Channel, Config, Map};
//! use std::collections::BTreeMap;
//! use std::sync::{Arc, Mutex};
//!
//! const SCORES: Shards<String> = Shards::new("scores", 16);
//! const ADD: Method<u64, u64> = Method::new("add");
//! type Scores = Mutex<BTreeMap<String, u64>>;
//!
//! fn saved(shard: &Shard) -> Map<u32, Scores> {
//!     shard.channel().map("saved scores").fenced(shard.token())
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let host = SCORES
//!     .host(
//!         async |shard| Ok(saved(&shard).get(&shard.index()).await?.unwrap_or_default()),
//!         async |shard, scores: Arc<Scores>| {
//!             let copy = Mutex::new(scores.lock().unwrap().clone());
//!             saved(&shard).put(shard.index(), copy).await?;
//!             Ok(())
//!         },
//!     )
//!     .serve(ADD, async |scores, _caller, player, points| {
//!         let mut scores = scores.lock().unwrap();
//!         let score = scores.entry(player).or_default();
//!         *score += points;
//!         Ok(*score)
//!     });
//! let builder = Channel::builder(Config::in_process()).voters(1);
//! # let builder = builder.lease(std::time::Duration::from_millis(500));
//! let channel = host.add_to(builder).join("game").await?;
//!
//! let scores = SCORES.client(&channel);
//! assert_eq!(scores.call(&"ada".into(), ADD, &3).await?, 3);
//! # channel.close().await?;
//! # Ok(()) }
//! ```
//!
//! # Semantics
//! - Hosts and callers need the [store](rgroups::ChannelBuilder::voters). Each shard is owned under a
//!   [`Lock`](rgroups::Lock), so it never has two owners.
//! - The requests of one key run one at a time. Those of different keys run concurrently, even in one shard.
//! - A *handover* stops admitting a shard's requests, waits for its handlers, saves it and releases it. The
//!   successor then loads it. The old owner serves the shard until both have room for the transfer. A join moves shards only to the joiner, and a leave only from the leaver.
//! - A host that loses its lease cancels the handlers, and does not save. Like a crash, that loses the
//!   changes since the last save.
//! - A request that certainly did not run is repeated until its deadline. One that may have run is repeated
//!   only if its method is [idempotent](rgroups::rpc::Method::idempotent).

mod client;
mod directory;
mod error;
mod final_save;
mod handler;
mod holders;
mod host;
mod hosted;
mod last_hosts;
mod members;
mod nesting;
mod owner;
mod pause;
mod placement;
mod protocol;
mod report;
mod settings;
mod slot;
mod supervisor;
mod wait;

use std::fmt;
use std::marker::PhantomData;

use rgroups::Channel;
use rgroups::codec::{Cbor, Codec, CodecError};
use serde::Serialize;

pub use client::ShardClient;
pub use error::{KeyCallError, ShardError};
pub use host::ShardHost;
pub use report::ShardReport;
pub use settings::TransferError;

/// The largest number of shards under one name. A member can hold 10,000 locks.
const MAX_SHARDS: u32 = 8_192;
const MAX_NAME_LEN: usize = 100;

/// The definition of a set of shards with keys of type `K`, which hosts and callers share.
///
/// Keys are compared by their CBOR encoding, so a key must not contain a `HashMap` or `HashSet`.
pub struct Shards<K> {
    layout: Layout,
    key: PhantomData<fn(K)>,
}

/// The part of [`Shards`] that does not depend on the key's type.
#[derive(Clone, Copy, Debug)]
struct Layout {
    name: &'static str,
    count: u32,
    /// Identifies the name in requests.
    name_hash: u64,
}

impl<K> Shards<K> {
    /// Defines `count` shards called `name`.
    ///
    /// Choose at least ten times as many shards as there will ever be hosts. The store records the count
    /// permanently, because saved state depends on it. To change it, use a new name.
    ///
    /// # Panics
    /// Panics unless `count` is from 1 to 8,192, and `name` has 1 to 100 bytes.
    pub const fn new(name: &'static str, count: u32) -> Self {
        assert!(count >= 1 && count <= MAX_SHARDS, "the number of shards must be from 1 to 8,192");
        assert!(
            !name.is_empty() && name.len() <= MAX_NAME_LEN,
            "a name of shards has 1 to 100 bytes"
        );
        let name_hash = placement::fnv1a(name.as_bytes());
        Self { layout: Layout { name, count, name_hash }, key: PhantomData }
    }

    /// Returns the name of the shards.
    pub const fn name(&self) -> &'static str {
        self.layout.name
    }

    /// Returns the number of shards.
    pub const fn count(&self) -> u32 {
        self.layout.count
    }

    /// Returns the index of the shard to which `key` belongs. The
    /// [hash](https://github.com/rgroups/rgroups/blob/main/docs/reference/wire-format.md#shards) is the same
    /// in all versions and on all platforms.
    ///
    /// # Errors
    /// Fails if the key cannot be encoded.
    pub fn shard_of(&self, key: &K) -> Result<u32, CodecError>
    where
        K: Serialize,
    {
        Ok(placement::shard_of(&Cbor::encode(key)?, self.layout.count))
    }
}

impl<K> Clone for Shards<K> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K> Copy for Shards<K> {}

impl<K> fmt::Debug for Shards<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shards").field("name", &self.name()).field("count", &self.count()).finish()
    }
}

/// One ownership of a shard. Passed to the functions that [load and save](Shards::host) it.
#[derive(Clone, Debug)]
pub struct Shard {
    index: u32,
    token: u64,
    channel: Channel,
}

impl Shard {
    /// Returns the shard's index, which is below the [count](Shards::count).
    pub fn index(&self) -> u32 {
        self.index
    }

    /// Returns the [fencing token](rgroups::LockGuard::token), which is higher for each later owner of the
    /// shard. Pass it to [`Map::fenced`](rgroups::Map::fenced), or to the database that has the saved state.
    pub fn token(&self) -> u64 {
        self.token
    }

    /// Returns the channel of the owner.
    pub fn channel(&self) -> &Channel {
        &self.channel
    }
}
