//! Conditional, atomic writes of several map entries.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups_store::{
    self as store, Comparison, DEFAULT_TIMEOUT, EntryWrite, Execute, Expected, Outcome,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::map::{encode, encode_key, encode_value};
use super::{CoordinationError, CoordinationErrorKind as Kind, Map};
use crate::codec::Codec;
use crate::{Channel, coop};

/// Comparisons and writes of entries in one or more [maps](Map). Created by
/// [`Channel::transaction`].
///
/// If all comparisons hold, [`commit`](Transaction::commit) applies all writes at one
/// [revision](super::Listing::revision). Otherwise it applies none. This corresponds to a `Txn` of
/// etcd without a failure branch.
///
/// ```
/// use rgroups::{Channel, Config};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let channel = Channel::builder(Config::in_process()).voters(1).join("jobs").await?;
/// let pending = channel.map::<u64, String>("pending");
/// let running = channel.map::<u64, String>("running");
/// pending.put(7, "resize".into()).await?;
///
/// let job = pending.get_versioned(&7).await?.expect("the job is pending");
/// let outcome = channel
///     .transaction()
///     .if_version(&pending, &7, job.version)
///     .remove(&pending, &7)
///     .put(&running, &7, &job.value)
///     .commit()
///     .await?;
/// assert!(outcome.is_committed());
/// # Ok(()) }
/// ```
///
/// # Semantics
/// - Comparisons see the entries as they were before the transaction, wherever they stand in the chain.
/// - Writes are applied in order, so the last write of a key determines its entry.
/// - Each map handle supplies its codec, and the [TTL](Map::with_ttl) or
///   [ephemeral](Map::ephemeral) lifetime of the entries that are put through it. A
///   [fenced](Map::fenced) handle fences the whole transaction. Its timeout and prefix are ignored.
/// - The [quota](crate::ChannelBuilder::store_quota) applies to the net growth of the store.
#[derive(Clone)]
#[must_use = "a transaction does nothing until it is committed"]
pub struct Transaction {
    channel: Channel,
    timeout: Duration,
    /// The request so far, or the error of the first step that could not be added.
    request: Result<store::Transaction, CoordinationError>,
}

/// The result of [`Transaction::commit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "nothing was written if a comparison failed"]
pub enum TransactionOutcome {
    /// All comparisons held, and all writes were applied.
    Committed {
        /// The revision of the writes, which is the new version of every entry that was put.
        revision: u64,
    },
    /// A comparison did not hold, and nothing was written.
    ComparisonFailed {
        /// The position of the first such comparison. Only comparisons count, from 0, in the order
        /// in which they were added.
        index: usize,
        /// The version that its entry had, or `None` if the key was absent.
        version: Option<u64>,
    },
}

impl TransactionOutcome {
    /// Returns `true` if the writes were applied.
    pub fn is_committed(&self) -> bool {
        matches!(self, Self::Committed { .. })
    }
}

impl Channel {
    /// Returns an empty transaction on the maps of this channel. Nothing is sent or locked until it
    /// is committed, which requires the [store](crate::ChannelBuilder::voters).
    pub fn transaction(&self) -> Transaction {
        let request = Ok(store::Transaction::default());
        Transaction { channel: self.clone(), timeout: DEFAULT_TIMEOUT, request }
    }
}

impl Transaction {
    /// Sets the timeout of the commit. Default: 10 s.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Requires that the lock, permit or leadership with this
    /// [fencing token](super::LockGuard::token) is still held. A transaction can have several fences.
    pub fn fenced(mut self, token: u64) -> Self {
        if let Ok(request) = &mut self.request
            && !request.fences.contains(&token)
        {
            request.fences.push(token);
        }
        self
    }

    /// Adds the comparison that `key` is absent.
    pub fn if_absent<K: Serialize, V, C: Codec>(self, map: &Map<K, V, C>, key: &K) -> Self {
        self.compare(map, key, Ok(Expected::Absent))
    }

    /// Adds the comparison that `key` is present.
    pub fn if_present<K: Serialize, V, C: Codec>(self, map: &Map<K, V, C>, key: &K) -> Self {
        self.compare(map, key, Ok(Expected::Present))
    }

    /// Adds the comparison that `key` is present and was last written at the revision `version`; see
    /// [`Map::get_versioned`].
    pub fn if_version<K: Serialize, V, C: Codec>(
        self,
        map: &Map<K, V, C>,
        key: &K,
        version: u64,
    ) -> Self {
        self.compare(map, key, Ok(Expected::Version(version)))
    }

    /// Adds the comparison that `key` is present and has this value.
    ///
    /// Values are compared by their encoding. Use [`if_version`](Transaction::if_version) for a value
    /// that contains a `HashMap` or `HashSet`, or that may have fields unknown to `V`.
    pub fn if_value<K: Serialize, V: Serialize, C: Codec>(
        self,
        map: &Map<K, V, C>,
        key: &K,
        value: &V,
    ) -> Self {
        self.compare(map, key, encode::<C, V>(value).map(Expected::Value))
    }

    /// Adds a write that sets the value of `key`, with the lifetime of the handle `map`.
    pub fn put<K: Serialize, V: Serialize + DeserializeOwned, C: Codec>(
        self,
        map: &Map<K, V, C>,
        key: &K,
        value: &V,
    ) -> Self {
        self.write(map, key, encode_value::<C, V>(value).map(Some))
    }

    /// Adds a write that removes `key`, if it is present.
    pub fn remove<K: Serialize, V, C: Codec>(self, map: &Map<K, V, C>, key: &K) -> Self {
        self.write(map, key, Ok(None))
    }

    /// Executes the transaction as one linearizable operation. If the store leader fails meanwhile,
    /// the member repeats it, and gets the outcome of its only execution.
    ///
    /// # Errors
    /// A comparison that does not hold is an [outcome](TransactionOutcome::ComparisonFailed), not an
    /// error. Nothing was written after these errors:
    ///
    /// - [`Fenced`](Kind::Fenced): a grant has ended. Fences are checked before comparisons.
    /// - [`QuotaExceeded`](Kind::QuotaExceeded): the comparisons held, but the writes do not fit.
    /// - [`TooLarge`](Kind::TooLarge): the names, keys and values exceed 1 MB in total.
    /// - [`Encode`](Kind::Encode): a key or value cannot be encoded.
    /// - [`InvalidArgument`](Kind::InvalidArgument): a map handle belongs to another channel.
    ///
    /// The commit waits for a quorum until its [timeout](Transaction::with_timeout).
    /// [`CoordinationError::may_have_applied`] tells whether it is safe to repeat.
    ///
    /// # Cancel safety
    /// Dropping the future only cancels the wait. The transaction may still be applied, as a whole.
    pub async fn commit(self) -> Result<TransactionOutcome, CoordinationError> {
        let request = coop::charge_error(self.request).await?;
        let kind = match self.channel.execute(Execute::Transaction(request), self.timeout).await {
            Ok(Outcome::Committed(revision)) => {
                return Ok(TransactionOutcome::Committed { revision });
            }
            Ok(Outcome::ComparisonFailed { index, version }) => {
                return Ok(TransactionOutcome::ComparisonFailed { index: index as usize, version });
            }
            Ok(_) => Kind::unexpected(),
            Err(kind) => kind,
        };
        Err(kind.during("commit a transaction".to_owned()))
    }

    fn compare<K: Serialize, V, C: Codec>(
        self,
        map: &Map<K, V, C>,
        key: &K,
        expected: Result<Expected, Kind>,
    ) -> Self {
        self.add_step(map, |request| {
            let key = encode_key::<C, K>(key)?;
            request.comparisons.push(Comparison {
                map: map.name().into(),
                key,
                expected: expected?,
            });
            Ok(())
        })
    }

    fn write<K: Serialize, V, C: Codec>(
        self,
        map: &Map<K, V, C>,
        key: &K,
        value: Result<Option<Bytes>, Kind>,
    ) -> Self {
        self.add_step(map, |request| {
            let key = encode_key::<C, K>(key)?;
            let lifetime = map.inner.lifetime;
            request.writes.push(EntryWrite {
                map: map.name().into(),
                key,
                value: value?,
                lifetime,
            });
            Ok(())
        })
    }

    /// Adds a comparison or a write on `map`, and the fence of that handle.
    fn add_step<K, V, C>(
        mut self,
        map: &Map<K, V, C>,
        add: impl FnOnce(&mut store::Transaction) -> Result<(), Kind>,
    ) -> Self {
        let Ok(request) = &mut self.request else { return self };
        let added = if Arc::ptr_eq(self.channel.shared(), map.inner.channel.shared()) {
            add(request)
        } else {
            Err(Kind::InvalidArgument("its handle belongs to another channel".to_owned()))
        };
        if let Err(kind) = added {
            self.request = Err(kind.during(format!("use map {:?} in a transaction", map.name())));
        }
        match map.inner.fence {
            Some(token) => self.fenced(token),
            None => self,
        }
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut debug = f.debug_struct("Transaction");
        match &self.request {
            Ok(request) => debug
                .field("comparisons", &request.comparisons.len())
                .field("writes", &request.writes.len()),
            Err(error) => debug.field("error", error),
        };
        debug.finish_non_exhaustive()
    }
}
