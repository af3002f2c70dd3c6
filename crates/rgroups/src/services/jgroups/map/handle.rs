//! The handle of a JGroups-compatible map, and its builder.
//!
//! Changes are sent to all members as RPCs, and a joining member fetches the entries by state
//! transfer.

use std::sync::Arc;
use std::time::Duration;

use rgroups_core::services::map::{Change, Replica};
use rgroups_core::services::rpc::{Failure, Invocation, Reply, Status};
use rgroups_core::wire::Value;

use super::replica::MapReplica;
use super::{Changes, MapError};
use crate::channel::ChannelBuilder;
use crate::coop;
use crate::services::rpc::{CallOptions, Callee, Responses, Targets, invoke};
use crate::types::error::CloseError;
use crate::{Channel, Events, ObjectValue};

/// The default timeout of a change or state transfer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A map of JGroups values that Java members can share as a `ReplicatedHashMap`.
///
/// Reads use the local replica. A change is applied by every member, and its future resolves when all
/// have applied it. Keys and values are numbers, booleans, characters, strings and byte arrays; Java
/// compares byte arrays by identity, so they do not work as keys there. Objects of other Java classes
/// are [`ObjectValue::JavaSerialized`], and are equal if their classes and serialized fields are. A
/// change that this member cannot apply raises [`MapEvent::Diverged`](super::MapEvent::Diverged).
///
/// ```
/// use rgroups::jgroups::ReplicatedMap;
/// use rgroups::{Channel, Config};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let config = Config::in_process().with_total_order()?;
/// let builder = Channel::builder(config);
/// let prices = ReplicatedMap::builder(builder).open("prices").await?;
/// assert_eq!(prices.put("apple", 3).await?, None);
/// assert!(prices.replace_if("apple", 3, 4).await?);
/// assert_eq!(prices.get("apple"), Some(4.into()));
/// # prices.close().await?;
/// # Ok(()) }) }
/// ```
///
/// # Semantics
/// - **One map per cluster.** As in JGroups, every member must open it. It owns the channel's state
///   and the RPC method numbers 1 to 8. The member leaves when the last handle is dropped.
/// - **Order.** Replicas stay equal because all members apply the same changes in the same order,
///   which requires SEQUENCER, or [`MapBuilder::unordered`].
/// - **Merges.** The replica of the larger partition survives. In a tie, the partition with the first
///   member of the merged view wins. The other members fetch that replica and report their
///   overwritten entries in [`MapEvent::Merged`](super::MapEvent::Merged).
/// - **Partitions.** Every partition keeps accepting changes. Replicas are not compared, so a
///   difference that arises otherwise, such as from a change in flight during a merge, remains.
///
/// # Errors
/// Every change can fail with a [`MapError`]. Each variant states whether it may have been applied.
///
/// # Cancel safety
/// Dropping the future of a change only cancels the wait. A change that was sent is still applied.
#[derive(Clone, Debug)]
pub struct ReplicatedMap {
    channel: Channel,
    replica: Arc<MapReplica>,
    timeout: Duration,
}

/// Configures a [`ReplicatedMap`] and joins its cluster.
#[derive(Clone, Debug)]
#[must_use]
pub struct MapBuilder {
    channel: ChannelBuilder,
    timeout: Duration,
    /// Whether `open` requires SEQUENCER (total order) in the stack.
    ordered: bool,
}

impl MapBuilder {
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
    pub async fn open(self, cluster: &str) -> Result<ReplicatedMap, MapError> {
        let (map, _events) = self.connect(cluster).await?;
        Ok(map)
    }

    /// Like [`open`](Self::open), and also returns the channel's [`Events`], which the application
    /// must read or drop.
    ///
    /// They contain the raw multicasts that follow the fetched state. The map handles its own
    /// changes and all state requests. When it fetches a state again, as
    /// [`MapEvent::Merged`](super::MapEvent::Merged) reports, the raw multicasts that arrive meanwhile
    /// and precede that state are discarded.
    pub async fn connect(self, cluster: &str) -> Result<(ReplicatedMap, Events), MapError> {
        let Self { mut channel, timeout, ordered } = self;
        // Changes are multicast RPCs, which an administrative member would ignore.
        channel.is_administrative = false;
        if ordered && channel.config().plan().find("SEQUENCER").is_none() {
            coop::consume_budget().await;
            return Err(MapError::NoTotalOrder);
        }
        let mut started = None;
        let (channel, events, state) = channel
            .connect_prepared(cluster, timeout, |channel| {
                let replica = MapReplica::start(channel.shared(), timeout)?;
                channel.shared().services.insert(Arc::clone(&replica));
                started = Some(replica);
                Ok(())
            })
            .await?;
        let state = state.read_to_end().await.map_err(crate::ConnectError::from)?;
        let Some(replica) = started else { return Err(crate::ConnectError::Closed.into()) };
        if let Some(reason) = replica.unusable() {
            return Err(MapError::State { reason });
        }
        if state.is_none() {
            replica.drive(channel.shared(), |replicator| {
                replicator.fetch_failed("there is no other member".to_owned())
            });
        }
        Ok((ReplicatedMap { channel, replica, timeout }, events))
    }
}

impl ReplicatedMap {
    /// Returns a builder for a map on the given channel.
    pub fn builder(channel: ChannelBuilder) -> MapBuilder {
        MapBuilder { channel, timeout: TIMEOUT, ordered: true }
    }

    /// Returns the map's channel, for example to read views and member names.
    #[must_use]
    pub fn channel(&self) -> &Channel {
        &self.channel
    }

    /// Returns the value of `key` in the local replica.
    pub fn get(&self, key: impl Into<ObjectValue>) -> Option<ObjectValue> {
        let key = key.into().into_value();
        self.replica.read(|replica| replica.get(&key).cloned()).map(ObjectValue::from_value)
    }

    /// Returns the number of entries in the local replica.
    pub fn len(&self) -> usize {
        self.replica.read(Replica::len)
    }

    /// Returns `true` if the local replica has no entries.
    pub fn is_empty(&self) -> bool {
        self.replica.read(Replica::is_empty)
    }

    /// Returns the entries of the local replica, in an order that is the same on every member.
    pub fn entries(&self) -> Vec<(ObjectValue, ObjectValue)> {
        let public = |value: &Value| ObjectValue::from_value(value.clone());
        self.replica.read(|replica| replica.iter().map(|(k, v)| (public(k), public(v))).collect())
    }

    /// Subscribes to future events of the local replica.
    pub fn changes(&self) -> Changes {
        Changes::new(self.replica.subscribe())
    }

    /// Sets the value of `key`. Returns the previous value.
    pub async fn put(
        &self,
        key: impl Into<ObjectValue>,
        value: impl Into<ObjectValue>,
    ) -> Result<Option<ObjectValue>, MapError> {
        self.change(Change::Put { key: argument(key).await?, value: argument(value).await? })
            .await
            .map(previous)
    }

    /// Sets the value of `key` if it is absent. Returns the existing value, or `None` if the entry was
    /// inserted.
    pub async fn put_if_absent(
        &self,
        key: impl Into<ObjectValue>,
        value: impl Into<ObjectValue>,
    ) -> Result<Option<ObjectValue>, MapError> {
        self.change(Change::PutIfAbsent {
            key: argument(key).await?,
            value: argument(value).await?,
        })
        .await
        .map(previous)
    }

    /// Sets all the given entries in one atomic change.
    pub async fn put_all(
        &self,
        entries: impl IntoIterator<Item = (impl Into<ObjectValue>, impl Into<ObjectValue>)>,
    ) -> Result<(), MapError> {
        let entries =
            entries.into_iter().map(|(key, value)| Ok((storable(key)?, storable(value)?)));
        let entries = coop::charge_error(entries.collect::<Result<_, MapError>>()).await?;
        self.change(Change::PutAll(entries)).await.map(drop)
    }

    /// Removes `key`. Returns its previous value.
    pub async fn remove(
        &self,
        key: impl Into<ObjectValue>,
    ) -> Result<Option<ObjectValue>, MapError> {
        self.change(Change::Remove { key: argument(key).await? }).await.map(previous)
    }

    /// Removes `key` if its value equals `value`. Returns `true` if it was removed.
    pub async fn remove_if(
        &self,
        key: impl Into<ObjectValue>,
        value: impl Into<ObjectValue>,
    ) -> Result<bool, MapError> {
        let change =
            Change::RemoveIfEquals { key: argument(key).await?, value: argument(value).await? };
        Ok(self.change(change).await? == ObjectValue::Bool(true))
    }

    /// Sets the value of `key` if it is present. Returns the previous value, or `None` if nothing
    /// changed.
    pub async fn replace(
        &self,
        key: impl Into<ObjectValue>,
        value: impl Into<ObjectValue>,
    ) -> Result<Option<ObjectValue>, MapError> {
        self.change(Change::Replace { key: argument(key).await?, value: argument(value).await? })
            .await
            .map(previous)
    }

    /// Sets the value of `key` if it equals `expected`. Returns `true` if it was replaced.
    pub async fn replace_if(
        &self,
        key: impl Into<ObjectValue>,
        expected: impl Into<ObjectValue>,
        value: impl Into<ObjectValue>,
    ) -> Result<bool, MapError> {
        let key = argument(key).await?;
        let expected = argument(expected).await?;
        let value = argument(value).await?;
        Ok(self.change(Change::ReplaceIfEquals { key, expected, value }).await?
            == ObjectValue::Bool(true))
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
        let unusable = |reason: rgroups_core::services::map::Unusable| MapError::Unusable {
            operation,
            reason: reason.to_string(),
        };
        let channel = &self.channel;
        let call =
            Invocation::Values(coop::charge_error(change.to_call().map_err(unusable)).await?);
        let options = CallOptions { timeout: self.timeout, ..CallOptions::default() };
        let mut responses = invoke(channel, Callee::Service, Targets::All, call, options).await?;
        // These members have no replica any more, or have fetched one that contains the change.
        responses.retain(|r| {
            !matches!(r.status, Status::Left | Status::Failed(Failure::CoveredByState))
        });
        let mut own_response = None;
        let mut missing = Vec::new();
        let mut may_have_applied = false;
        for (member, response) in Responses::new(responses, operation, Ok) {
            may_have_applied |= response.as_ref().err().is_none_or(|e| e.may_have_applied());
            if member == channel.address() {
                own_response = Some(response);
            } else if let Err(reason) = response {
                missing.push((member, reason));
            }
        }
        let result = match own_response {
            Some(Ok(Reply::Value(result))) => result,
            // This member's error must not claim that a change is safe to repeat if others have applied it.
            Some(Err(error)) if error.may_have_applied() == may_have_applied => {
                return Err(error.into());
            }
            Some(_) | None => return Err(MapError::Uncertain),
        };
        if !missing.is_empty() {
            return Err(MapError::Unconfirmed { missing });
        }
        Ok(ObjectValue::from_value(result))
    }
}

fn storable(value: impl Into<ObjectValue>) -> Result<Value, MapError> {
    match value.into() {
        ObjectValue::JGroups(_) => Err(MapError::Unusable {
            operation: "change",
            reason: "internal JGroups objects cannot be stored in a map".to_owned(),
        }),
        value => Ok(value.into_value()),
    }
}

/// Like [`storable`], but an error spends cooperative budget.
async fn argument(value: impl Into<ObjectValue>) -> Result<Value, MapError> {
    coop::charge_error(storable(value)).await
}

/// Decodes a previous value. JGroups returns null if there was none.
fn previous(reply: ObjectValue) -> Option<ObjectValue> {
    Some(reply).filter(|reply| *reply != ObjectValue::Null)
}
