//! Replicated, typed maps.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rgroups_core::services::store::{
    DEFAULT_TIMEOUT, Execute, Expected, Failure, MapAction, Outcome, Record,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{CoordinationError, CoordinationErrorKind as Kind, MapChanges};
use crate::Channel;
use crate::channel::store::{LocalMap, SYNC_TIMEOUT, StoreService};
use crate::codec::{self, Cbor, Codec};
use crate::coop;
use crate::driver::runtime::first;
use crate::watch::Watch;

/// A map shared by all members. Created by [`Channel::map`].
///
/// ```
/// use rgroups::{Channel, Config, Partitions};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Channel::builder(Config::in_process()).partitions(Partitions::Quorum(1));
/// let channel = builder.join("shop").await?;
/// let stock = channel.map::<String, u32>("stock").await?;
/// stock.put("apple".into(), 3).await?;
/// stock.update("apple".into(), |count| *count -= 1).await?;
/// assert_eq!(stock.get(&"apple".into()).await?, Some(2));
/// # Ok(()) }
/// ```
///
/// # Semantics
/// - Under a quorum every `async` operation is linearizable, and an acknowledged write is stored on
///   a quorum of voters. The other methods read the local replica, which may lag.
/// - Voters store all maps, whether or not they have opened them. A non-voter replicates all maps
///   once it opens one. Everything is in memory, and the application must bound its size.
/// - Keys are compared by their encoding, so a key must not contain a `HashMap` or `HashSet`. Values
///   are never compared; conditional writes use the entry's version.
/// - To share a map with Java members, use
///   `jgroups::ReplicatedMap` (cargo feature `jgroups-objects`).
///
/// # Errors
/// An operation waits for a quorum until its [timeout](Map::timeout).
/// [`CoordinationError::may_have_applied`] tells whether it is safe to repeat. A local read fails
/// until the replica has been loaded for the first time.
///
/// # Cancel safety
/// Dropping the future of a write only cancels the wait. The write may still be applied.
pub struct Map<K, V, C = Cbor> {
    inner: Inner,
    types: Types<K, V, C>,
}

type Types<K, V, C> = PhantomData<fn() -> (K, V, C)>;

/// The part of a map handle that does not depend on its types.
#[derive(Clone)]
struct Inner {
    channel: Channel,
    store: Arc<StoreService>,
    name: Arc<str>,
    local: Arc<Watch<LocalMap>>,
    timeout: Duration,
    ttl: Option<Duration>,
}

/// A value and the version of its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versioned<V> {
    /// The value.
    pub value: V,
    /// A number that increases with every write of the key and is not reused after a removal.
    pub version: u64,
}

impl Channel {
    /// Opens the map called `name`, which requires a
    /// [partition policy](crate::ChannelBuilder::partitions).
    ///
    /// The first call for a name waits until the local replica is loaded, unless the view has no
    /// quorum. Later calls return immediately, because the local replica of an opened map is kept
    /// until the channel closes.
    ///
    /// # Errors
    /// Fails if the channel has no partition policy or is closed, or if the replica has not arrived
    /// after 60 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn map<K, V>(&self, name: &str) -> Result<Map<K, V>, CoordinationError> {
        coop::consume_budget().await;
        let store = self.store().map_err(|kind| kind.during(format!("open map {name:?}")))?;
        let (local, clock) = (store.map(self.shared(), name), self.shared().clock);
        let (channel, timeout) = (self.clone(), DEFAULT_TIMEOUT);
        let inner = Inner { channel, store, name: name.into(), local, timeout, ttl: None };
        let loaded = inner.local.wait_for(|map| map.entries.as_ref().map(|_| Ok(())));
        let blocked = inner.store.status.wait_for(|status| match status.closed {
            true => Some(Err(Kind::Closed)),
            false => status.is_blocked().then_some(Ok(())),
        });
        let opened = clock.timeout_at(clock.now() + SYNC_TIMEOUT, first(loaded, blocked)).await;
        opened.unwrap_or_else(|| Err(inner.unavailable())).map_err(inner.error("open"))?;
        Ok(Map { inner, types: PhantomData })
    }
}

impl Inner {
    fn error(&self, verb: &'static str) -> impl Fn(Kind) -> CoordinationError {
        move |kind| kind.during(format!("{verb} map {:?}", self.name))
    }

    fn unavailable(&self) -> Kind {
        Failure::Unavailable(self.store.status.borrow().status.clone()).into()
    }

    /// Returns whether the condition of `action` held, and the previous entry.
    async fn execute(&self, action: MapAction) -> Result<(bool, Option<Record>), Kind> {
        let request = Execute::Map { name: self.name.to_string(), action, ttl: self.ttl };
        match self.channel.execute(request, self.timeout).await? {
            Outcome::Map { applied, previous } => Ok((applied, previous)),
            _ => Err(Kind::unexpected()),
        }
    }

    fn read<T>(&self, read: impl FnOnce(&BTreeMap<Bytes, Record>) -> T) -> Result<T, Kind> {
        let result = self.local.borrow().entries.as_ref().map(read);
        result.ok_or_else(|| self.unavailable())
    }
}

fn encode<C: Codec, T: Serialize>(value: &T) -> Result<Bytes, Kind> {
    codec::encode::<C, T>(value).map_err(Kind::Encode)
}

/// Encodes a value, and refuses one that could not be read back, such as one nested too deeply.
fn encode_value<C: Codec, V: Serialize + DeserializeOwned>(value: &V) -> Result<Bytes, Kind> {
    let bytes = encode::<C, V>(value)?;
    codec::decode::<C, V>(&bytes).map(|_| bytes).map_err(Kind::Encode)
}

fn decode<C: Codec, T: DeserializeOwned>(bytes: &Bytes) -> Result<T, Kind> {
    codec::decode::<C, T>(bytes).map_err(Kind::Decode)
}

impl<K, V, C> Map<K, V, C> {
    /// Returns the map's name.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Sets the timeout of each operation of this handle. Default: 10 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.inner.timeout = timeout;
        self
    }

    /// Makes the entries that this handle writes expire after `ttl`. Default: they do not expire.
    ///
    /// Every write replaces the entry's previous expiry. A change of the leading voter can advance
    /// the expiry by the difference between the voters' wall clocks.
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.inner.ttl = Some(ttl);
        self
    }

    /// Returns a handle that encodes and decodes keys and values with another codec.
    #[must_use]
    pub fn with_codec<D: Codec>(self) -> Map<K, V, D> {
        Map { inner: self.inner, types: PhantomData }
    }

    /// Returns the number of entries in the local replica.
    pub fn len(&self) -> Result<usize, CoordinationError> {
        self.inner.read(BTreeMap::len).map_err(self.inner.error("read"))
    }

    /// Returns `true` if the local replica has no entries.
    pub fn is_empty(&self) -> Result<bool, CoordinationError> {
        self.len().map(|len| len == 0)
    }

    /// Subscribes to future changes of the local replica.
    pub fn changes(&self) -> MapChanges<K, V, C> {
        MapChanges::new(self.inner.local.borrow().subscribe())
    }

    /// Removes all entries.
    pub async fn clear(&self) -> Result<(), CoordinationError> {
        self.inner.execute(MapAction::Clear).await.map(drop).map_err(self.inner.error("clear"))
    }
}

impl<K: Serialize, V: Serialize + DeserializeOwned, C: Codec> Map<K, V, C> {
    /// Returns the value of `key`, as agreed by a quorum of voters.
    pub async fn get(&self, key: &K) -> Result<Option<V>, CoordinationError> {
        Ok(self.get_versioned(key).await?.map(|entry| entry.value))
    }

    /// Like [`Map::get`], and also returns the version for [`Map::replace_if`] or [`Map::remove_if`].
    pub async fn get_versioned(&self, key: &K) -> Result<Option<Versioned<V>>, CoordinationError> {
        let error = self.inner.error("read");
        let key = coop::charge_error(encode::<C, K>(key)).await.map_err(&error)?;
        let (_, record) = self.inner.execute(MapAction::Get(key)).await.map_err(&error)?;
        let versioned =
            |r: Record| Ok(Versioned { value: decode::<C, V>(&r.value)?, version: r.version });
        record.map(versioned).transpose().map_err(error)
    }

    /// Returns the value of `key` in the local replica. It sends no message and also works without a
    /// quorum, but the value may be stale.
    pub fn get_local(&self, key: &K) -> Result<Option<V>, CoordinationError> {
        let record = encode::<C, K>(key).and_then(|key| self.inner.read(|m| m.get(&key).cloned()));
        record.and_then(Self::value).map_err(self.inner.error("read"))
    }

    /// Returns all entries of the local replica, in an order that is the same on every member.
    pub fn entries(&self) -> Result<Vec<(K, V)>, CoordinationError>
    where
        K: DeserializeOwned,
    {
        let typed =
            |(key, r): (Bytes, Record)| Ok((decode::<C, K>(&key)?, decode::<C, V>(&r.value)?));
        let entries = self.inner.read(BTreeMap::clone);
        entries
            .and_then(|all| all.into_iter().map(typed).collect())
            .map_err(self.inner.error("read"))
    }

    /// Sets the value of `key`. Returns the previous value.
    pub async fn put(&self, key: K, value: V) -> Result<Option<V>, CoordinationError> {
        self.write_and_get(key, Expected::Any, Some(value)).await
    }

    /// Sets the value of `key` if it is absent. Returns the existing value, or `None` if the entry was
    /// inserted.
    pub async fn put_if_absent(&self, key: K, value: V) -> Result<Option<V>, CoordinationError> {
        self.write_and_get(key, Expected::Absent, Some(value)).await
    }

    /// Sets the value of `key` if it is present. Returns the previous value, or `None` if nothing
    /// changed.
    pub async fn replace(&self, key: K, value: V) -> Result<Option<V>, CoordinationError> {
        self.write_and_get(key, Expected::Present, Some(value)).await
    }

    /// Sets the value of `key` if its entry has this version. Returns `true` if it was replaced.
    pub async fn replace_if(
        &self,
        key: K,
        version: u64,
        value: V,
    ) -> Result<bool, CoordinationError> {
        Ok(self.write(key, Expected::Version(version), Some(value)).await?.0)
    }

    /// Removes `key`. Returns its previous value.
    pub async fn remove(&self, key: K) -> Result<Option<V>, CoordinationError> {
        self.write_and_get(key, Expected::Any, None).await
    }

    /// Removes `key` if its entry has this version. Returns `true` if it was removed.
    pub async fn remove_if(&self, key: K, version: u64) -> Result<bool, CoordinationError> {
        Ok(self.write(key, Expected::Version(version), None).await?.0)
    }

    /// Sets all the given entries in one atomic write of at most 1 MB.
    pub async fn put_all(
        &self,
        entries: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), CoordinationError> {
        let error = self.inner.error("write to");
        let encoded = |(key, value)| Ok((encode::<C, K>(&key)?, encode_value::<C, V>(&value)?));
        let entries = entries.into_iter().map(encoded).collect::<Result<_, _>>();
        let entries = coop::charge_error(entries).await.map_err(&error)?;
        self.inner.execute(MapAction::PutAll(entries)).await.map(drop).map_err(error)
    }

    /// Changes the value of `key` atomically. Returns the new value, or `None` if the key is absent.
    ///
    /// The result is written only if the entry's version is unchanged. Otherwise `change` runs again
    /// on the newer value, until the timeout ends the retries with
    /// [`Conflict`](super::CoordinationErrorKind::Conflict). Retries are not fair: a member that updates
    /// the key without pause can starve a more distant one. Use a counter or a lock for such a key.
    pub async fn update(
        &self,
        key: K,
        mut change: impl FnMut(&mut V),
    ) -> Result<Option<V>, CoordinationError> {
        self.modify(key, |mut value| {
            value.iter_mut().for_each(&mut change);
            value
        })
        .await
    }

    /// Like [`Map::update`], but starts from the default value if the key is absent.
    pub async fn upsert(
        &self,
        key: K,
        mut change: impl FnMut(&mut V),
    ) -> Result<V, CoordinationError>
    where
        V: Default,
    {
        let changed = self.modify(key, |value| {
            let mut value = value.unwrap_or_default();
            change(&mut value);
            Some(value)
        });
        Ok(changed.await?.unwrap_or_default())
    }

    /// Writes what `change` makes of the current value, unless that is `None`.
    async fn modify(
        &self,
        key: K,
        mut change: impl FnMut(Option<V>) -> Option<V>,
    ) -> Result<Option<V>, CoordinationError> {
        let (error, clock) = (self.inner.error("update"), self.inner.channel.shared().clock);
        let key = coop::charge_error(encode::<C, K>(&key)).await.map_err(&error)?;
        let until = clock.now() + self.inner.timeout;
        let (_, mut current) =
            self.inner.execute(MapAction::Get(key.clone())).await.map_err(&error)?;
        loop {
            let expected =
                current.as_ref().map_or(Expected::Absent, |r| Expected::Version(r.version));
            let Some(new) = change(Self::value(current).map_err(&error)?) else { return Ok(None) };
            let value = Some(encode_value::<C, V>(&new).map_err(&error)?);
            let write = MapAction::Write { key: key.clone(), expected, value };
            current = match self.inner.execute(write).await.map_err(&error)? {
                (true, _) => return Ok(Some(new)),
                (false, _) if clock.now() >= until => return Err(error(Kind::Conflict)),
                (false, newer) => newer,
            };
        }
    }

    fn value(record: Option<Record>) -> Result<Option<V>, Kind> {
        record.map(|record| decode::<C, V>(&record.value)).transpose()
    }

    async fn write(
        &self,
        key: K,
        expected: Expected,
        value: Option<V>,
    ) -> Result<(bool, Option<Record>), CoordinationError> {
        let error = self.inner.error("write to");
        let key = coop::charge_error(encode::<C, K>(&key)).await.map_err(&error)?;
        let value = value.as_ref().map(encode_value::<C, V>).transpose();
        let value = coop::charge_error(value).await.map_err(&error)?;
        self.inner.execute(MapAction::Write { key, expected, value }).await.map_err(error)
    }

    async fn write_and_get(
        &self,
        key: K,
        expected: Expected,
        value: Option<V>,
    ) -> Result<Option<V>, CoordinationError> {
        let (_, previous) = self.write(key, expected, value).await?;
        Self::value(previous).map_err(self.inner.error("read the previous value from"))
    }
}

impl<K, V, C> Clone for Map<K, V, C> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone(), types: PhantomData }
    }
}

impl<K, V, C> fmt::Debug for Map<K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map").field("name", &self.inner.name).finish_non_exhaustive()
    }
}
