//! The map handle and its builder.
//!
//! Every member holds a *replica* (`MapReplica`) of the entries. Changes are sent to all members as
//! RPCs, and a joining member fetches a snapshot, the *state*. A `Namespace` converts between this
//! map's keys and the stored ones (`store`, `load`, and `scope` for a whole change). An
//! `ObjectValue` is a key or value in its encoded form.

use super::replica::MapReplica;
use super::{Changes, Item, MapError};
use crate::channel::ChannelBuilder;
use crate::services::rpc::{CallOptions, Responses, Targets, invoke};
use crate::types::error::CloseError;
use crate::{Channel, ObjectValue};
use rgroups_core::services::map::{Change, Commit, CommitFailure, Namespace, Next};
use rgroups_core::services::rpc::{Invocation, MemberResponse};
use rgroups_core::types::capabilities::is_rgroups;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The default timeout of a change or state transfer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A map that is replicated on every member of a group. See the [module documentation](super).
///
/// Clones refer to the same map. The member leaves when the last handle is dropped.
///
/// # Errors
/// Every change can fail with a [`MapError`]. Each variant states whether the change may have been
/// applied.
///
/// # Cancel safety
/// Dropping the future of a change only cancels the wait. A change that was already sent is still
/// applied.
pub struct Map<K, V> {
    inner: Arc<Inner>,
    /// Selects this map's keys in the replica, which all maps of the channel share.
    namespace: Namespace,
    types: PhantomData<fn() -> (K, V)>,
}

struct Inner {
    channel: Channel,
    replica: Arc<MapReplica>,
    timeout: Duration,
}

impl<K, V> Clone for Map<K, V> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
            namespace: self.namespace.clone(),
            types: PhantomData,
        }
    }
}

impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Map").field("name", &self.namespace.name()).finish_non_exhaustive()
    }
}

/// Configures a [`Map`] and joins its cluster.
#[derive(Clone, Debug)]
#[must_use]
pub struct MapBuilder<K, V> {
    channel: ChannelBuilder,
    timeout: Duration,
    /// Whether `open` requires SEQUENCER (total order) in the stack.
    ordered: bool,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Item, V: Item> MapBuilder<K, V> {
    /// Sets the timeout of each change and of fetching the state. Default: 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Allows a stack without SEQUENCER, as most JGroups clusters have.
    ///
    /// If two members then change the same key concurrently, their replicas may diverge without
    /// notice.
    pub fn unordered(mut self) -> Self {
        self.ordered = false;
        self
    }

    /// Joins the map's cluster and fetches the current entries from another member.
    ///
    /// # Errors
    /// Returns [`MapError::NoTotalOrder`] if the stack has no SEQUENCER and the map is not
    /// [`unordered`](Self::unordered), [`MapError::Connect`] if the join or state transfer fails,
    /// and [`MapError::State`] if the fetched state is invalid.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the join.
    pub async fn open(self, cluster: &str) -> Result<Map<K, V>, MapError> {
        let Self { channel, timeout, ordered, .. } = self;
        if ordered && channel.config().plan().find("SEQUENCER").is_none() {
            return Err(MapError::NoTotalOrder);
        }
        let plan = channel.config().plan().clone();
        let mut started = None;
        let (channel, _events, state) = channel
            .connect_prepared(cluster, timeout, |channel| {
                let replica = MapReplica::start(channel.shared(), &plan, timeout)?;
                channel.shared().services.insert(Arc::clone(&replica));
                started = Some(replica);
                Ok(())
            })
            .await?;
        let state = state.read_to_end().await.map_err(crate::ConnectError::from)?;
        let Some(replica) = started else { return Err(crate::ConnectError::Closed.into()) };
        if let Some(why) = replica.unusable() {
            return Err(MapError::State { why });
        }
        if state.is_none() {
            replica.drive(channel.shared(), |replicator| {
                replicator.fetch_failed("there is no other member".to_owned())
            });
        }
        Ok(Map {
            inner: Arc::new(Inner { channel, replica, timeout }),
            namespace: Namespace::default(),
            types: PhantomData,
        })
    }
}

impl<K: Item, V: Item> Map<K, V> {
    /// Returns a builder for a map on the given channel. The map takes over the channel's state
    /// transfer and the RPC method numbers listed in the [module documentation](super).
    pub fn builder(channel: ChannelBuilder) -> MapBuilder<K, V> {
        MapBuilder { channel, timeout: TIMEOUT, ordered: true, types: PhantomData }
    }

    /// Returns the map's channel, for example to read views and member names.
    #[must_use]
    pub fn channel(&self) -> &Channel {
        &self.inner.channel
    }

    /// Opens the map called `name` on the same channel, with its own key and value types.
    ///
    /// Nothing is sent. Every member replicates all maps, including those that it has not opened, so
    /// the map has its current content at once. All maps of a channel share one order of changes,
    /// and a merge keeps or replaces them together. Changing a named map fails with
    /// [`MapError::Unusable`] while the view contains a JGroups member.
    #[must_use]
    pub fn named<K2: Item, V2: Item>(&self, name: &str) -> Map<K2, V2> {
        Map {
            inner: Arc::clone(&self.inner),
            namespace: Namespace::named(name),
            types: PhantomData,
        }
    }

    /// Returns the value of `key` in the local replica.
    ///
    /// # Errors
    /// Returns [`MapError::Unusable`] if the key cannot be encoded, and [`MapError::Type`] if the
    /// stored value is not a `V`.
    pub fn get(&self, key: &K) -> Result<Option<V>, MapError> {
        let Ok(key) = self.namespace.store(encode_for_wire("get", key)?) else { return Ok(None) };
        let found = self.inner.replica.read(|r| r.get(&key).cloned());
        optional(found.map(ObjectValue::from_value))
    }

    /// Returns the number of entries in the local replica. Takes time linear in the size of all maps.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inner
            .replica
            .read(|r| r.iter().filter(|(key, _)| self.namespace.contains(key)).count())
    }

    /// Returns `true` if the map has no entries in the local replica.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.inner.replica.read(|r| !r.iter().any(|(key, _)| self.namespace.contains(key)))
    }

    /// Returns a snapshot of the local replica's entries, in an order that is the same on every
    /// member.
    ///
    /// # Errors
    /// Returns [`MapError::Type`] if an entry does not have this map's types.
    pub fn entries(&self) -> Result<Vec<(K, V)>, MapError> {
        let all: Vec<_> = self.inner.replica.read(|r| {
            r.iter()
                .filter_map(|(k, v)| Some((self.namespace.load(k.clone())?, v.clone())))
                .collect()
        });
        let typed = |(k, v)| {
            Ok((decode_item(ObjectValue::from_value(k))?, decode_item(ObjectValue::from_value(v))?))
        };
        all.into_iter().map(typed).collect()
    }

    /// Subscribes to future events of the local replica.
    #[must_use]
    pub fn changes(&self) -> Changes<K, V> {
        Changes::new(self.inner.replica.subscribe(), self.namespace.clone())
    }

    /// Sets the value of `key`. Returns the previous value.
    pub async fn put(&self, key: K, value: V) -> Result<Option<V>, MapError> {
        let (key, value) = (encode_for_wire("put", &key)?, encode_for_wire("put", &value)?);
        previous(self.change(Change::Put { key, value }).await?)
    }

    /// Sets the value of `key` if it is absent. Returns the existing value, or `None` if the entry
    /// was inserted.
    pub async fn put_if_absent(&self, key: K, value: V) -> Result<Option<V>, MapError> {
        let (key, value) = (encode_for_wire("put", &key)?, encode_for_wire("put", &value)?);
        previous(self.change(Change::PutIfAbsent { key, value }).await?)
    }

    /// Sets all the given entries in one atomic change.
    pub async fn put_all(&self, entries: impl IntoIterator<Item = (K, V)>) -> Result<(), MapError> {
        let one = |(k, v): (K, V)| Ok((encode_for_wire("put", &k)?, encode_for_wire("put", &v)?));
        let entries = entries.into_iter().map(one).collect::<Result<Vec<_>, MapError>>()?;
        self.change(Change::PutAll(entries)).await.map(|_| ())
    }

    /// Removes `key`. Returns its previous value.
    pub async fn remove(&self, key: K) -> Result<Option<V>, MapError> {
        let key = encode_for_wire("remove", &key)?;
        previous(self.change(Change::Remove { key }).await?)
    }

    /// Removes `key` if its value equals `value`. Returns `true` if it was removed.
    pub async fn remove_if(&self, key: K, value: V) -> Result<bool, MapError> {
        let (key, value) = (encode_for_wire("remove", &key)?, encode_for_wire("remove", &value)?);
        Ok(was_applied(&self.change(Change::RemoveIfEquals { key, value }).await?))
    }

    /// Sets the value of `key` if it is present. Returns the previous value, or `None` if nothing
    /// changed.
    pub async fn replace(&self, key: K, value: V) -> Result<Option<V>, MapError> {
        let (key, value) = (encode_for_wire("replace", &key)?, encode_for_wire("replace", &value)?);
        previous(self.change(Change::Replace { key, value }).await?)
    }

    /// Sets the value of `key` if it currently equals `expected`. Returns `true` if it was
    /// replaced.
    pub async fn replace_if(&self, key: K, expected: V, value: V) -> Result<bool, MapError> {
        let key = encode_for_wire("replace", &key)?;
        let (expected, value) =
            (encode_for_wire("replace", &expected)?, encode_for_wire("replace", &value)?);
        Ok(was_applied(&self.change(Change::ReplaceIfEquals { key, expected, value }).await?))
    }

    /// Removes all entries.
    pub async fn clear(&self) -> Result<(), MapError> {
        self.change(Change::Clear).await.map(|_| ())
    }

    /// Leaves the group. See [`Channel::close`].
    pub async fn close(self) -> Result<(), CloseError> {
        self.channel().clone().close().await
    }

    /// Applies a change on every member. Returns the local result, which in total order is the same
    /// on all members.
    async fn change(&self, change: Change) -> Result<ObjectValue, MapError> {
        let operation = change.name();
        let unusable = |why: rgroups_core::services::map::Unusable| MapError::Unusable {
            operation,
            why: why.to_string(),
        };
        let Inner { channel, replica, timeout } = &*self.inner;
        let has_jgroups = || channel.view().members().iter().any(|m| !is_rgroups(m.0));
        if self.namespace.name().is_some() && has_jgroups() {
            let why = "named maps are not supported in a view with JGroups members".to_owned();
            return Err(MapError::Unusable { operation, why });
        }
        let change = self.namespace.scope(change).map_err(unusable)?;
        let local = self.channel().address().0;
        let mut commit = Commit::new(local, &change, replica.sync_status()).map_err(unusable)?;
        let began = Instant::now();
        loop {
            let timeout = timeout.saturating_sub(began.elapsed());
            let options = CallOptions { timeout, ..CallOptions::default() };
            let responses =
                match invoke(channel, Targets::All, Invocation::Values(commit.call()), options)
                    .await
                {
                    Err(_) if commit.was_applied() => return Err(MapError::Uncertain),
                    responses => responses?,
                };
            if let Next::End(end) = commit.ended(&responses, replica.sync_status()) {
                return end
                    .map(ObjectValue::from_value)
                    .map_err(|why| self.error(why, operation, responses));
            }
        }
    }

    /// Converts the failure of the change `operation` into the public error. `last` holds the
    /// responses to its last RPC.
    fn error(&self, why: CommitFailure, operation: &str, last: Vec<MemberResponse>) -> MapError {
        let errors = |responses| {
            let responses = Responses::new(responses, operation, |_| Ok(())).into_iter();
            responses.filter_map(|(member, response)| Some((member, response.err()?)))
        };
        match why {
            CommitFailure::NotInStep => {
                let mut members = self.inner.replica.waits_for();
                if members.is_empty() {
                    members.extend(errors(last).map(|(member, _)| member));
                }
                let name = |m| self.channel().shared().label(m).to_string();
                MapError::NotSynchronized { waiting_for: members.into_iter().map(name).collect() }
            }
            CommitFailure::NotHere(response) => {
                errors(vec![response]).next().map_or(MapError::Uncertain, |(_, e)| e.into())
            }
            CommitFailure::NotEverywhere(responses) => {
                MapError::Unconfirmed { missing: errors(responses).collect() }
            }
            CommitFailure::Uncertain => MapError::Uncertain,
        }
    }
}

fn encode_item<T: Item>(operation: &'static str, item: &T) -> Result<ObjectValue, MapError> {
    item.to_value().map_err(|why| MapError::Unusable { operation, why })
}

/// Encodes a key or value for the wire. `operation` names the operation in the error.
fn encode_for_wire<T: Item>(
    operation: &'static str,
    of: &T,
) -> Result<rgroups_core::wire::Value, MapError> {
    encode_item(operation, of).map(ObjectValue::into_value)
}

fn decode_item<T: Item>(value: ObjectValue) -> Result<T, MapError> {
    T::from_value(value).map_err(|why| MapError::Type { why })
}

fn optional<T: Item>(value: Option<ObjectValue>) -> Result<Option<T>, MapError> {
    value.map(decode_item).transpose()
}

/// Decodes a previous value. JGroups returns null if there was none.
fn previous<T: Item>(reply: ObjectValue) -> Result<Option<T>, MapError> {
    optional(Some(reply).filter(|r| *r != ObjectValue::Null))
}

/// Returns whether the reply to a conditional change says that it was applied.
fn was_applied(reply: &ObjectValue) -> bool {
    *reply == ObjectValue::Bool(true)
}
