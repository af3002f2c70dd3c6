//! Replicated, typed maps.

use std::any::TypeId;
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use cbor2::Value;
use rgroups_store::{
    DEFAULT_TIMEOUT, Execute, Expected, Lifetime, MapAction, Outcome, Record, Update,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::held_entries::EntryGuard;
use super::map_keys::{self, text_key};
use super::map_replica::{Feed, LocalMap};
use super::page::page_request;
use super::service::{KeyQueue, StoreService, WatchGuard};
use super::{
    CoordinationError, CoordinationErrorKind as Kind, MapChanges, MapReplica, Page, PageCursor,
    unknown_fields,
};
use crate::Channel;
use crate::codec::{self, Cbor, Codec};
use crate::coop;
use crate::watch::Watch;

/// A map shared by all members. Created by [`Channel::map`].
///
/// ```
/// use rgroups::{Channel, Config};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Channel::builder(Config::in_process()).voters(1);
/// let channel = builder.join("shop").await?;
/// let stock = channel.map::<String, u32>("stock");
/// stock.put("apple".into(), 3).await?;
/// stock.update("apple".into(), |count| *count -= 1).await?;
/// assert_eq!(stock.get(&"apple".into()).await?, Some(2));
/// # Ok(()) }
/// ```
///
/// # Semantics
/// - Every operation is linearizable, and an acknowledged write is stored on a majority of the voters.
/// - Voters hold all maps in memory, up to the [quota](crate::ChannelBuilder::store_quota). Other
///   members hold only the [replicas](Map::replica) that they ask for.
/// - Keys are compared by their encoding, so a key must not contain a `HashMap` or `HashSet`.
/// - Conditional writes use the entry's version. A [`Transaction`](super::Transaction) compares and
///   writes several keys, also of different maps.
/// - To share a map with Java members, use
///   `jgroups::ReplicatedMap` (cargo feature `jgroups-objects`).
///
/// # Errors
/// An operation waits for a quorum until its [timeout](Map::with_timeout).
/// [`CoordinationError::may_have_applied`] tells whether it is safe to repeat.
///
/// # Cancel safety
/// Dropping the future of a write only cancels the wait. The write may still be applied.
pub struct Map<K, V, C = Cbor> {
    pub(super) inner: Inner,
    types: Types<K, V, C>,
}

type Types<K, V, C> = PhantomData<fn() -> (K, V, C)>;

/// The part of a map handle that does not depend on its types.
#[derive(Clone)]
pub(super) struct Inner {
    pub(super) channel: Channel,
    name: Arc<str>,
    /// The prefix of the stored keys in operations on all entries.
    prefix: Bytes,
    timeout: Duration,
    pub(super) lifetime: Lifetime,
    pub(super) fence: Option<u64>,
    skips_undecodable: bool,
}

/// The entries of a map at one revision. Returned by [`Map::list`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Listing<K, V> {
    /// The *revision*: a number that increases with every change of the store. Pass it to
    /// [`Map::changes_after`] to get exactly the later changes.
    pub revision: u64,
    /// The entries, in the order of their encoded keys. Strings are in lexicographic order.
    pub entries: Vec<(K, Versioned<V>)>,
}

/// A value and the version of its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Versioned<V> {
    /// The value.
    pub value: V,
    /// The [revision](Listing::revision) of the last write of the key.
    pub version: u64,
}

impl Channel {
    /// Returns a handle to the map called `name`. Nothing is sent until the first operation, which
    /// requires the [store](crate::ChannelBuilder::voters).
    pub fn map<K, V>(&self, name: &str) -> Map<K, V> {
        let inner = Inner {
            channel: self.clone(),
            name: name.into(),
            prefix: Bytes::new(),
            timeout: DEFAULT_TIMEOUT,
            lifetime: Lifetime::Unlimited,
            fence: None,
            skips_undecodable: false,
        };
        Map { inner, types: PhantomData }
    }
}

/// A place in the queue of the updates of one key.
struct QueuedUpdate {
    service: Arc<StoreService>,
    id: (Arc<str>, Bytes),
    queue: Arc<KeyQueue>,
}

impl QueuedUpdate {
    fn new(service: Arc<StoreService>, id: (Arc<str>, Bytes)) -> Self {
        let mut queues = service.key_queues.lock().unwrap_or_else(PoisonError::into_inner);
        let queue = queues.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        queues.insert(id.clone(), Arc::downgrade(&queue));
        drop(queues);
        Self { service, id, queue }
    }
}

impl Drop for QueuedUpdate {
    fn drop(&mut self) {
        let mut queues = self.service.key_queues.lock().unwrap_or_else(PoisonError::into_inner);
        if Arc::into_inner(std::mem::take(&mut self.queue)).is_some() {
            queues.remove(&self.id);
        }
    }
}

impl Inner {
    fn error(&self, verb: &'static str) -> impl Fn(Kind) -> CoordinationError {
        move |kind| kind.during(format!("{verb} map {:?}", self.name))
    }

    async fn request(&self, action: MapAction) -> Result<Outcome, Kind> {
        let Self { lifetime, fence, .. } = *self;
        let request = Execute::Map { name: self.name.to_string(), action, lifetime, fence };
        self.channel.execute(request, self.timeout).await
    }

    /// Returns whether the condition of `action` held, and the previous entry.
    async fn execute(&self, action: MapAction) -> Result<(bool, Option<Record>), Kind> {
        match self.request(action).await? {
            Outcome::Map { applied, previous } => Ok((applied, previous)),
            _ => Err(Kind::unexpected()),
        }
    }

    /// Starts a watch after a revision, or else with the content.
    fn watch(
        &self,
        after: Option<u64>,
        sink: impl FnMut(Update) + Send + 'static,
    ) -> Result<Arc<WatchGuard>, Kind> {
        let service = self.channel.store()?;
        let (name, prefix) = (self.name.to_string(), self.prefix.clone());
        let watch =
            rgroups_store::Watch::Map { name, prefix, after, wants_content: after.is_none() };
        let id = service.store.watch(watch, sink);
        Ok(Arc::new(WatchGuard(service, id)))
    }

    /// Waits for the content of a watch, until the timeout.
    async fn load<T>(
        &self,
        watch: &WatchGuard,
        content: impl Future<Output = Result<T, Kind>>,
    ) -> Result<T, Kind> {
        let clock = self.channel.shared().clock;
        let loaded = clock.timeout_at(clock.now() + self.timeout, content).await;
        loaded.unwrap_or_else(|| Err(Kind::Unavailable(Box::new(watch.0.status()))))
    }

    async fn list(&self) -> Result<(Vec<(Bytes, Record)>, u64), Kind> {
        let (sender, content) = tokio::sync::oneshot::channel();
        let mut sender = Some(sender);
        let watch = self.watch(None, move |update| {
            if let (Update::Content(entries, revision), Some(sender)) = (update, sender.take()) {
                let _ = sender.send((entries, revision));
            }
        });
        let watch = coop::charge_error(watch).await?;
        self.load(&watch, async { content.await.map_err(|_| Kind::Closed) }).await
    }
}

pub(super) fn encode<C: Codec, T: Serialize>(value: &T) -> Result<Bytes, Kind> {
    codec::encode::<C, T>(value).map_err(Kind::Encode)
}

pub(super) fn encode_key<C: Codec, K: Serialize>(key: &K) -> Result<Bytes, Kind> {
    map_keys::encode_key::<C, K>(key).map_err(Kind::Encode)
}

/// Returns `new` with the fields of `stored` that `V` does not know, if the codec is CBOR.
fn keep_unknown_fields<C: Codec, V: Serialize + DeserializeOwned>(
    stored: &Bytes,
    new: Bytes,
) -> Result<Bytes, Kind> {
    if TypeId::of::<C>() != TypeId::of::<Cbor>() {
        return Ok(new);
    }
    let known = encode::<C, V>(&decode::<C, V>(stored)?)?;
    if known == stored {
        return Ok(new);
    }
    let mut merged = decode::<C, Value>(&new)?;
    let (stored, known) = (decode::<C, Value>(stored)?, decode::<C, Value>(&known)?);
    unknown_fields::carry_over(&stored, &known, &mut merged).ok_or(Kind::UnknownFields)?;
    let merged = encode::<C, Value>(&merged)?;
    decode::<C, V>(&merged).map(|_| merged).map_err(|_| Kind::UnknownFields)
}

/// Encodes a value, and refuses one that could not be read back, such as one nested too deeply.
pub(super) fn encode_value<C: Codec, V: Serialize + DeserializeOwned>(
    value: &V,
) -> Result<Bytes, Kind> {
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
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.inner.timeout = timeout;
        self
    }

    /// Makes the entries that this handle writes expire after `ttl`. Default: they do not expire.
    ///
    /// Every write replaces the entry's previous expiry. A change of the store's leader can advance
    /// the expiry by the difference between the voters' wall clocks.
    #[must_use]
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.inner.lifetime = Lifetime::Ttl(ttl);
        self
    }

    /// Makes the entries that this handle writes end with this member, in place of a
    /// [TTL](Map::with_ttl).
    ///
    /// They are removed when its session ends: when it leaves, or has not reached the store for at
    /// least one lease. A member that outlives its session sees a new
    /// [`session`](super::StoreStatus::session), and must write them again. [`Map::hold`] does that.
    #[must_use]
    pub fn ephemeral(mut self) -> Self {
        self.inner.lifetime = Lifetime::Session;
        self
    }

    /// Makes the writes of this handle conditional on the lock, permit or leadership with this
    /// [fencing token](super::LockGuard::token). Once that grant has ended, they fail with
    /// [`Fenced`](Kind::Fenced).
    #[must_use]
    pub fn fenced(mut self, token: u64) -> Self {
        self.inner.fence = Some(token);
        self
    }

    /// Makes [`Map::list`], [`Map::list_page`] and [`MapReplica::entries`] omit the entries whose key
    /// or value has another type. Default: they fail with [`Decode`](Kind::Decode), which names the
    /// first such key.
    #[must_use]
    pub fn skip_undecodable(mut self) -> Self {
        self.inner.skips_undecodable = true;
        self
    }

    /// Returns a handle that encodes and decodes keys and values with another codec.
    #[must_use]
    pub fn with_codec<D: Codec>(self) -> Map<K, V, D> {
        Map { inner: self.inner, types: PhantomData }
    }

    /// Returns the number of entries.
    pub async fn len(&self) -> Result<usize, CoordinationError> {
        match self.inner.request(MapAction::Count(self.inner.prefix.clone())).await {
            Ok(Outcome::Count(count)) => Ok(count as usize),
            Ok(_) => Err(self.inner.error("read")(Kind::unexpected())),
            Err(kind) => Err(self.inner.error("read")(kind)),
        }
    }

    /// Returns `true` if the map has no entries.
    pub async fn is_empty(&self) -> Result<bool, CoordinationError> {
        self.len().await.map(|len| len == 0)
    }

    /// Loads a local copy of the entries, which then follows all changes. The whole load must fit this
    /// handle's timeout.
    pub async fn replica(&self) -> Result<MapReplica<K, V, C>, CoordinationError> {
        let error = self.inner.error("load");
        let local = Arc::<Watch<LocalMap>>::default();
        let feed = Feed(Arc::clone(&local));
        let watch = self.inner.watch(None, move |update| feed.apply(update));
        coop::consume_budget().await;
        let watch = watch.map_err(&error)?;
        self.inner.load(&watch, local.wait_for(LocalMap::loaded)).await.map_err(error)?;
        Ok(MapReplica {
            name: Arc::clone(&self.inner.name),
            local,
            watch,
            skips_undecodable: self.inner.skips_undecodable,
            types: PhantomData,
        })
    }

    /// Subscribes to the changes after `revision`, which comes from a [`Listing`] or an earlier event.
    ///
    /// The voters keep the last 16 MB of changes in memory. If they no longer have all that are needed,
    /// the stream yields [`MapEvent::Missed`](super::MapEvent::Missed) and continues with new ones.
    ///
    /// # Errors
    /// Fails if the channel does not use the store or is closed.
    pub fn changes_after(&self, revision: u64) -> Result<MapChanges<K, V, C>, CoordinationError> {
        let feed = Feed(Arc::default());
        let queue = feed.0.borrow().subscribe();
        let watch = self.inner.watch(Some(revision), move |update| feed.apply(update));
        Ok(MapChanges::new(queue, watch.map_err(self.inner.error("watch"))?))
    }

    /// Removes all entries.
    pub async fn clear(&self) -> Result<(), CoordinationError> {
        let action = MapAction::Clear(self.inner.prefix.clone());
        self.inner.execute(action).await.map(drop).map_err(self.inner.error("clear"))
    }
}

impl<V> Map<String, V> {
    /// Restricts [`len`](Map::len), [`list`](Map::list), [`list_page`](Map::list_page),
    /// [`replica`](Map::replica), [`changes_after`](Map::changes_after) and [`clear`](Map::clear) to
    /// the keys that start with `prefix`. Operations on single keys are not affected.
    #[must_use]
    pub fn with_prefix(mut self, prefix: &str) -> Self {
        self.inner.prefix = text_key(prefix);
        self
    }
}

impl<K: Serialize, V: Serialize + DeserializeOwned, C: Codec> Map<K, V, C> {
    /// Returns the value of `key`, as agreed by a majority of the voters.
    pub async fn get(&self, key: &K) -> Result<Option<V>, CoordinationError> {
        Ok(self.get_versioned(key).await?.map(|entry| entry.value))
    }

    /// Like [`Map::get`], and also returns the version for [`Map::replace_if`] or [`Map::remove_if`].
    pub async fn get_versioned(&self, key: &K) -> Result<Option<Versioned<V>>, CoordinationError> {
        let error = self.inner.error("read");
        let key = coop::charge_error(encode_key::<C, K>(key)).await.map_err(&error)?;
        let (_, record) = self.inner.execute(MapAction::Get(key)).await.map_err(&error)?;
        let versioned =
            |r: Record| Ok(Versioned { value: decode::<C, V>(&r.value)?, version: r.version });
        record.map(versioned).transpose().map_err(error)
    }

    /// Returns all entries at one revision. The whole transfer must fit this handle's timeout. To read
    /// a large map in parts, use [`Map::list_page`].
    pub async fn list(&self) -> Result<Listing<K, V>, CoordinationError>
    where
        K: DeserializeOwned,
    {
        let error = self.inner.error("list");
        let (stored, revision) = self.inner.list().await.map_err(&error)?;
        Ok(Listing { revision, entries: self.decode_entries(stored).map_err(error)? })
    }

    /// Returns at most `limit` entries, in the order of their encoded keys. Pass `None` as `after` for
    /// the first page, and then [`Page::next`].
    ///
    /// The cost is proportional to the size of the page, wherever it lies in the map. See [`Page`] for
    /// the consistency of several pages. Entries that are [skipped](Map::skip_undecodable) count
    /// against the limit, so a page can be empty although others follow.
    ///
    /// # Errors
    /// Fails with [`InvalidArgument`](Kind::InvalidArgument) if `limit` is 0, and like
    /// [other operations](Map#errors).
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn list_page(
        &self,
        limit: usize,
        after: Option<&PageCursor>,
    ) -> Result<Page<(K, Versioned<V>)>, CoordinationError>
    where
        K: DeserializeOwned,
    {
        let Inner { channel, name, prefix, timeout, .. } = &self.inner;
        let error = self.inner.error("list");
        let request =
            coop::charge_error(page_request(prefix, limit, after)).await.map_err(&error)?;
        let list = Execute::ListEntries(name.to_string(), request);
        let outcome = channel.execute(list, *timeout).await.map_err(&error)?;
        let Outcome::Entries(page) = outcome else { return Err(error(Kind::unexpected())) };
        let next = PageCursor::after(&page);
        let items = self.decode_entries(page.items).map_err(error)?;
        Ok(Page { revision: page.revision, items, next })
    }

    /// Returns the cursor with which [`Map::list_page`] starts after `key`, which need not exist.
    ///
    /// With the default codec, strings are in lexicographic order, and unsigned integers in numeric
    /// order.
    ///
    /// # Errors
    /// Fails with [`Encode`](Kind::Encode) if the key cannot be encoded.
    pub fn cursor_after(&self, key: &K) -> Result<PageCursor, CoordinationError> {
        encode_key::<C, K>(key).map(PageCursor).map_err(self.inner.error("list"))
    }

    fn decode_entries(&self, stored: Vec<(Bytes, Record)>) -> Result<Vec<(K, Versioned<V>)>, Kind>
    where
        K: DeserializeOwned,
    {
        let mut entries = Vec::with_capacity(stored.len());
        for (key, Record { value, version, .. }) in stored {
            match map_keys::decode_entry::<C, K, V>(&key, &value) {
                Ok((key, value)) => entries.push((key, Versioned { value, version })),
                Err(_) if self.inner.skips_undecodable => {}
                Err(reason) => return Err(Kind::Decode(reason)),
            }
        }
        Ok(entries)
    }

    /// Sets the value of `key`. Returns the previous value.
    pub async fn put(&self, key: K, value: V) -> Result<Option<V>, CoordinationError> {
        self.write_and_get(key, Expected::Any, Some(value)).await
    }

    /// Sets the value of `key` for as long as the returned guard and this member live.
    ///
    /// The entry is [ephemeral](Map::ephemeral), whatever the handle's TTL. It disappears while this member
    /// is cut off from the store, and is written again in each new session. Dropping the guard removes it
    /// in the background. Neither happens to an entry that someone else has overwritten.
    ///
    /// If this member holds a key several times, the entry has the value of the newest guard, and is removed
    /// with the last one. Different members should use different keys.
    ///
    /// ```
    /// use rgroups::{Channel, Config};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let channel = Channel::builder(Config::in_process()).voters(1).join("presence").await?;
    /// let online = channel.map::<String, String>("online");
    /// let guard = online.hold("ada".into(), "available".into()).await?;
    /// assert_eq!(online.len().await?, 1);
    /// drop(guard);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// Fails like [other writes](Map#errors). An entry that was written nevertheless is removed again.
    ///
    /// # Cancel safety
    /// Dropping the future is like dropping the guard.
    pub async fn hold(&self, key: K, value: V) -> Result<EntryGuard, CoordinationError> {
        let Inner { channel, name, timeout, fence, .. } = &self.inner;
        let error = self.inner.error("hold an entry of");
        let key = coop::charge_error(encode_key::<C, K>(&key)).await.map_err(&error)?;
        let value = coop::charge_error(encode_value::<C, V>(&value)).await.map_err(&error)?;
        let result =
            EntryGuard::new(channel, (Arc::clone(name), key), value, *fence, *timeout).await;
        coop::charge_error(result).await.map_err(error)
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
        let encoded = |(key, value)| Ok((encode_key::<C, K>(&key)?, encode_value::<C, V>(&value)?));
        let entries = entries.into_iter().map(encoded).collect::<Result<_, _>>();
        let entries = coop::charge_error(entries).await.map_err(&error)?;
        self.inner.execute(MapAction::PutAll(entries)).await.map(drop).map_err(error)
    }

    /// Changes the value of `key` atomically. Returns the new value, or `None` if the key is absent.
    ///
    /// The result is written only if the entry's version is unchanged. Otherwise `change` runs again
    /// on the newer value, until the timeout ends the retries with
    /// [`Conflict`](super::CoordinationErrorKind::Conflict). The updates of one key at one
    /// member run one after another. Between members, retries are not fair; use a counter or a lock for a
    /// key that many update without pause.
    ///
    /// With the default codec, fields of the stored value that `V` does not know are kept, so an old
    /// version of a program can update what a new one wrote. If an update makes it ambiguous where they
    /// belong, it fails with [`UnknownFields`](Kind::UnknownFields).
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
        let key = coop::charge_error(encode_key::<C, K>(&key)).await.map_err(&error)?;
        let until = clock.now() + self.inner.timeout;
        let service = coop::charge_error(self.inner.channel.store()).await.map_err(&error)?;
        let place = QueuedUpdate::new(service, (Arc::clone(&self.inner.name), key.clone()));
        let _turn = clock.timeout_at(until, place.queue.lock()).await.ok_or_else(|| {
            error(match place.service.status() {
                status if status.leader.is_some() => Kind::Conflict,
                status => Kind::Unavailable(Box::new(status)),
            })
        })?;
        let (_, mut current) =
            self.inner.execute(MapAction::Get(key.clone())).await.map_err(&error)?;
        loop {
            let expected =
                current.as_ref().map_or(Expected::Absent, |r| Expected::Version(r.version));
            let stored = current.as_ref().map(|record| record.value.clone());
            let Some(new) = change(Self::value(current).map_err(&error)?) else { return Ok(None) };
            let mut value = encode_value::<C, V>(&new).map_err(&error)?;
            if let Some(stored) = stored {
                value = keep_unknown_fields::<C, V>(&stored, value).map_err(&error)?;
            }
            let write = MapAction::Write { key: key.clone(), expected, value: Some(value) };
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
        let key = coop::charge_error(encode_key::<C, K>(&key)).await.map_err(&error)?;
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
