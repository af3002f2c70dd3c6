//! What programs use.

use super::replica::MapReplica;
use super::{Changes, Item, MapError};
use crate::channel::ChannelBuilder;
use crate::services::rpc::{CallOptions, Responses, Targets, invoke};
use crate::types::error::CloseError;
use crate::{Channel, ObjectValue};
use rgroups_core::services::map::{Change, Commit, Namespace, Next, Undone};
use rgroups_core::services::rpc::{Invocation, MemberResponse};
use rgroups_core::types::capabilities::is_rgroups;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a change may take where nothing else is said.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A map that all members of a group have; see the [module](super). Cloning gives another handle; when the last
/// one is dropped, the member leaves.
///
/// # Cancel safety
/// Dropping the future of a change gives up the wait: what has left is carried out all the same.
pub struct Map<K, V> {
    inner: Arc<Inner>,
    namespace: Namespace,
    types: PhantomData<fn() -> (K, V)>,
}

struct Inner {
    channel: Channel,
    copy: Arc<MapReplica>,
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

/// Configures a [`Map`] and joins.
#[derive(Clone, Debug)]
#[must_use]
pub struct MapBuilder<K, V> {
    channel: ChannelBuilder,
    timeout: Duration,
    ordered: bool,
    types: PhantomData<fn() -> (K, V)>,
}

impl<K: Item, V: Item> MapBuilder<K, V> {
    /// How long a change may take, and the fetching of a state. Default 10 s.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Does without SEQUENCER, as most groups of JGroups do: when two members change one key at the same time,
    /// their copies may differ afterwards, and nobody says so.
    pub fn unordered(mut self) -> Self {
        self.ordered = false;
        self
    }

    /// Joins the cluster of the map, and takes over what the others have.
    ///
    /// # Cancel safety
    /// Dropping the future gives the join up.
    pub async fn open(self, cluster: &str) -> Result<Map<K, V>, MapError> {
        let Self { channel, timeout, ordered, .. } = self;
        if ordered && channel.config().plan().find("SEQUENCER").is_none() {
            return Err(MapError::NoTotalOrder);
        }
        let plan = channel.config().plan().clone();
        let mut made = None;
        let (channel, _events, state) = channel
            .connect_prepared(cluster, timeout, |channel| {
                let copy = MapReplica::start(channel.shared(), &plan, timeout)?;
                channel.shared().services.insert(Arc::clone(&copy));
                made = Some(copy);
                Ok(())
            })
            .await?;
        let state = state.whole().await.map_err(crate::ConnectError::from)?;
        let Some(copy) = made else { return Err(crate::ConnectError::Closed.into()) };
        if let Some(why) = copy.unusable() {
            return Err(MapError::State { why });
        }
        if state.is_none() {
            copy.tell(channel.shared(), |keeper| {
                keeper.not_fetched("there is nobody else".to_owned())
            });
        }
        Ok(Map {
            inner: Arc::new(Inner { channel, copy, timeout }),
            namespace: Namespace::default(),
            types: PhantomData,
        })
    }
}

impl<K: Item, V: Item> Map<K, V> {
    /// Starts to configure a map on this channel, which is the map's own then: its calls and its state are.
    pub fn builder(channel: ChannelBuilder) -> MapBuilder<K, V> {
        MapBuilder { channel, timeout: TIMEOUT, ordered: true, types: PhantomData }
    }

    /// Its channel, for views and names.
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

    /// The value of a key, in this member's copy.
    ///
    /// # Errors
    /// If key or value are not of these types.
    pub fn get(&self, key: &K) -> Result<Option<V>, MapError> {
        let Ok(key) = self.namespace.store(value_of("get", key)?) else { return Ok(None) };
        let found = self.inner.copy.read(|r| r.get(&key).cloned());
        optional(found.map(ObjectValue::from_value))
    }

    /// Returns the number of entries in the local replica. Takes time linear in the size of all maps.
    #[must_use]
    pub fn len(&self) -> usize {
        self.inner.copy.read(|r| r.iter().filter(|(key, _)| self.namespace.contains(key)).count())
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.inner.copy.read(|r| !r.iter().any(|(key, _)| self.namespace.contains(key)))
    }

    /// All entries of this member's copy as they are now, in an order that is the same everywhere.
    ///
    /// # Errors
    /// If an entry is not of these types.
    pub fn entries(&self) -> Result<Vec<(K, V)>, MapError> {
        let all: Vec<_> = self.inner.copy.read(|r| {
            r.iter()
                .filter_map(|(k, v)| Some((self.namespace.load(k.clone())?, v.clone())))
                .collect()
        });
        let typed =
            |(k, v)| Ok((other(ObjectValue::from_value(k))?, other(ObjectValue::from_value(v))?));
        all.into_iter().map(typed).collect()
    }

    /// What happens to this member's copy from now on.
    #[must_use]
    pub fn changes(&self) -> Changes<K, V> {
        Changes::new(self.inner.copy.subscribe(), self.namespace.clone())
    }

    /// Gives a key a value. Returns the one from before.
    pub async fn put(&self, key: K, value: V) -> Result<Option<V>, MapError> {
        let (key, value) = (value_of("put", &key)?, value_of("put", &value)?);
        previous(self.change(Change::Put { key, value }).await?)
    }

    /// Gives a key a value if it has none. Returns the one that it had: `None` means done.
    pub async fn put_if_absent(&self, key: K, value: V) -> Result<Option<V>, MapError> {
        let (key, value) = (value_of("put", &key)?, value_of("put", &value)?);
        previous(self.change(Change::PutIfAbsent { key, value }).await?)
    }

    /// Gives all these keys their values, in one step.
    pub async fn put_all(&self, entries: impl IntoIterator<Item = (K, V)>) -> Result<(), MapError> {
        let one = |(k, v): (K, V)| Ok((value_of("put", &k)?, value_of("put", &v)?));
        let entries = entries.into_iter().map(one).collect::<Result<Vec<_>, MapError>>()?;
        self.change(Change::PutAll(entries)).await.map(|_| ())
    }

    /// Removes a key. Returns its value.
    pub async fn remove(&self, key: K) -> Result<Option<V>, MapError> {
        let key = value_of("remove", &key)?;
        previous(self.change(Change::Remove { key }).await?)
    }

    /// Removes a key if it has this value. Returns whether it had.
    pub async fn remove_if(&self, key: K, value: V) -> Result<bool, MapError> {
        let (key, value) = (value_of("remove", &key)?, value_of("remove", &value)?);
        Ok(is_done(&self.change(Change::RemoveIfEquals { key, value }).await?))
    }

    /// Gives a key a value if it has one. Returns the one from before: `None` means not done.
    pub async fn replace(&self, key: K, value: V) -> Result<Option<V>, MapError> {
        let (key, value) = (value_of("replace", &key)?, value_of("replace", &value)?);
        previous(self.change(Change::Replace { key, value }).await?)
    }

    /// Gives a key another value if it has this one. Returns whether it had.
    pub async fn replace_if(&self, key: K, expected: V, value: V) -> Result<bool, MapError> {
        let key = value_of("replace", &key)?;
        let (expected, value) = (value_of("replace", &expected)?, value_of("replace", &value)?);
        Ok(is_done(&self.change(Change::ReplaceIfEquals { key, expected, value }).await?))
    }

    /// Removes all keys.
    pub async fn clear(&self) -> Result<(), MapError> {
        self.change(Change::Clear).await.map(|_| ())
    }

    /// Leaves the group, as [`Channel::close`] does.
    pub async fn close(self) -> Result<(), CloseError> {
        self.channel().clone().close().await
    }

    /// Has everybody carry a change out. The answer is this member's, which in total order is everybody's.
    async fn change(&self, change: Change) -> Result<ObjectValue, MapError> {
        let what = change.name();
        let unusable = |why: rgroups_core::services::map::Unusable| MapError::Unusable {
            what,
            why: why.to_string(),
        };
        let Inner { channel, copy, timeout } = &*self.inner;
        let has_jgroups = || channel.view().members().iter().any(|m| !is_rgroups(m.0));
        if self.namespace.name().is_some() && has_jgroups() {
            let why = "named maps are not supported in a view with JGroups members".to_owned();
            return Err(MapError::Unusable { what, why });
        }
        let change = self.namespace.scope(change).map_err(unusable)?;
        let local = self.channel().address().0;
        let mut commit = Commit::new(local, &change, copy.standing()).map_err(unusable)?;
        let began = Instant::now();
        loop {
            let timeout = timeout.saturating_sub(began.elapsed());
            let options = CallOptions { timeout, ..CallOptions::default() };
            let rows =
                match invoke(channel, Targets::All, Invocation::Values(commit.call()), options)
                    .await
                {
                    Err(_) if commit.was_carried_out() => return Err(MapError::Uncertain),
                    rows => rows?,
                };
            if let Next::End(end) = commit.ended(&rows, copy.standing()) {
                return end.map(ObjectValue::from_value).map_err(|why| self.error(why, what, rows));
            }
        }
    }

    /// What it means that the change `what` has ended so, with these rows of its last call.
    fn error(&self, why: Undone, what: &str, last: Vec<MemberResponse>) -> MapError {
        let errors = |rows| {
            let rows = Responses::new(rows, what, |_| Ok(())).into_iter();
            rows.filter_map(|(member, row)| Some((member, row.err()?)))
        };
        match why {
            Undone::NotInStep => {
                let mut members = self.inner.copy.waits_for();
                if members.is_empty() {
                    members.extend(errors(last).map(|(member, _)| member));
                }
                let name = |m| self.channel().shared().label(m).to_string();
                MapError::NotInStep { waiting_for: members.into_iter().map(name).collect() }
            }
            Undone::NotHere(row) => {
                errors(vec![row]).next().map_or(MapError::Uncertain, |(_, e)| e.into())
            }
            Undone::NotEverywhere(rows) => {
                MapError::NotEverywhere { missing: errors(rows).collect() }
            }
            Undone::Uncertain => MapError::Uncertain,
        }
    }
}

fn item<T: Item>(what: &'static str, item: &T) -> Result<ObjectValue, MapError> {
    item.to_value().map_err(|why| MapError::Unusable { what, why })
}

fn value_of<T: Item>(what: &'static str, of: &T) -> Result<rgroups_core::wire::Value, MapError> {
    item(what, of).map(ObjectValue::into_value)
}

fn other<T: Item>(value: ObjectValue) -> Result<T, MapError> {
    T::from_value(value).map_err(|why| MapError::Type { why })
}

fn optional<T: Item>(value: Option<ObjectValue>) -> Result<Option<T>, MapError> {
    value.map(other).transpose()
}

/// JGroups says null where there was nothing.
fn previous<T: Item>(reply: ObjectValue) -> Result<Option<T>, MapError> {
    optional(Some(reply).filter(|r| *r != ObjectValue::Null))
}

fn is_done(reply: &ObjectValue) -> bool {
    *reply == ObjectValue::Bool(true)
}
