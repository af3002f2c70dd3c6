//! The *directory*: a map in the store with the count and the hosts of one set of shards.

use std::time::Duration;

use rgroups::{
    Address, Channel, CoordinationError, CoordinationErrorKind, EntryGuard, Map, MapChanges,
    MapReplica, StoreRole,
};

use super::placement::Hosts;
use super::{Layout, ShardError};

/// Followed by the name of the shards, in the metadata of their hosts.
pub(super) const METADATA_PREFIX: &str = "shards/";
const COUNT_KEY: &str = "count";
/// Followed by the host's address in hexadecimal digits. The value is the host's count.
const HOST_PREFIX: &str = "host/";
/// Ends the key of a host that is a replica of the store.
const REPLICA_SUFFIX: &str = "/replica";
/// While this entry exists, no shard is assigned; see [`final_save`](super::final_save).
const SUSPENDED_KEY: &str = "suspended";

#[derive(Debug)]
pub(super) struct Directory {
    layout: Layout,
    channel: Channel,
    map: Map<String, u32>,
}

/// The hosts in a [`Directory`], each with whether it is a replica of the store.
#[derive(Debug)]
pub(super) struct Listing(Vec<(Address, bool)>);

impl Listing {
    /// Selects the hosts that have `count` shards.
    fn new(entries: impl IntoIterator<Item = (String, u32)>, count: u32) -> Self {
        let mut hosts = Vec::new();
        for (key, _) in entries.into_iter().filter(|(_, own_count)| *own_count == count) {
            let Some(host) = key.strip_prefix(HOST_PREFIX) else { continue };
            if let Ok(bits) = u128::from_str_radix(host.trim_end_matches(REPLICA_SUFFIX), 16) {
                hosts.push((Address::from_bits(bits), host.ends_with(REPLICA_SUFFIX)));
            }
        }
        Self(hosts)
    }

    pub(super) fn contains(&self, member: Address) -> bool {
        self.0.iter().any(|(host, _)| *host == member)
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = Address> {
        self.0.iter().filter(|(_, is_replica)| *is_replica).map(|(host, _)| *host)
    }
}

/// A local copy of a [`Directory`].
#[derive(Debug)]
pub(super) struct DirectoryReplica {
    layout: Layout,
    entries: MapReplica<String, u32>,
    changes: MapChanges<String, u32>,
}

impl Layout {
    /// Returns the name of the directory, which is also the prefix of the locks.
    pub(super) fn store_name(self) -> String {
        format!("rgroups.shards/{}", self.name)
    }

    pub(super) fn lock_name(self, index: u32) -> String {
        format!("{}/{index}", self.store_name())
    }

    /// Returns the key under which the metadata of a host has its count.
    pub(super) fn metadata_key(self) -> String {
        format!("{METADATA_PREFIX}{}", self.name)
    }

    pub(super) fn store_error(self, source: CoordinationError) -> ShardError {
        ShardError::Store { name: self.name, source }
    }

    /// Fails unless `cluster` is this member's count.
    pub(super) fn check_count(self, cluster: u32) -> Result<(), ShardError> {
        if cluster == self.count {
            return Ok(());
        }
        Err(ShardError::CountMismatch { name: self.name, own: self.count, cluster })
    }
}

impl ShardError {
    /// Returns whether waiting cannot end this error.
    pub(super) fn is_permanent(&self) -> bool {
        match self {
            Self::Store { source, .. } => {
                matches!(
                    source.kind(),
                    CoordinationErrorKind::NoStore | CoordinationErrorKind::Closed
                )
            }
            _ => matches!(self, Self::CountMismatch { .. }),
        }
    }
}

impl Directory {
    pub(super) fn new(channel: &Channel, layout: Layout) -> Self {
        let map = channel.map(&layout.store_name()).skip_undecodable();
        Self { layout, channel: channel.clone(), map }
    }

    /// Records this member's count, unless the directory has one. Fails if that is another.
    pub(super) async fn record_count(&self) -> Result<(), ShardError> {
        let Self { layout, map, .. } = self;
        match map.put_if_absent(COUNT_KEY.to_owned(), layout.count).await {
            Ok(recorded) => layout.check_count(recorded.unwrap_or(layout.count)),
            Err(error) => Err(layout.store_error(error)),
        }
    }

    /// Lists this member as a host until the guard is dropped.
    pub(super) async fn enlist(&self) -> Result<EntryGuard, ShardError> {
        let mut key = format!("{HOST_PREFIX}{:032x}", self.channel.address().to_bits());
        if self.channel.store_status().is_some_and(|status| status.role != StoreRole::Client) {
            key += REPLICA_SUFFIX;
        }
        self.map.hold(key, self.layout.count).await.map_err(|error| self.layout.store_error(error))
    }

    /// Assigns no shard to any host for `duration`.
    pub(super) async fn suspend(&self, duration: Duration) -> Result<(), CoordinationError> {
        let map = self.map.clone().with_ttl(duration);
        map.put(SUSPENDED_KEY.to_owned(), self.layout.count).await.map(drop)
    }

    pub(super) async fn list(&self) -> Result<Listing, CoordinationError> {
        let entries = self.map.list().await?.entries.into_iter();
        Ok(Listing::new(entries.map(|(key, entry)| (key, entry.value)), self.layout.count))
    }

    pub(super) async fn replica(&self) -> Result<DirectoryReplica, ShardError> {
        let entries = self.map.replica().await.map_err(|error| self.layout.store_error(error))?;
        Ok(DirectoryReplica { layout: self.layout, changes: entries.changes(), entries })
    }
}

impl DirectoryReplica {
    /// Returns the hosts, or `None` if no count is recorded. Fails if the count is not this member's.
    pub(super) fn hosts(&self) -> Result<Option<Hosts>, ShardError> {
        let entries = self.entries.entries().map_err(|error| self.layout.store_error(error))?;
        let Some((_, count)) = entries.iter().find(|(key, _)| key == COUNT_KEY) else {
            return Ok(None);
        };
        self.layout.check_count(*count)?;
        if entries.iter().any(|(key, _)| key == SUSPENDED_KEY) {
            return Ok(Some(Hosts::default()));
        }
        let Listing(hosts) = Listing::new(entries, self.layout.count);
        Ok(Some(Hosts::new(hosts.into_iter().map(|(host, _)| host))))
    }

    /// Waits for a change. Returns false once the channel is closed.
    pub(super) async fn changed(&mut self) -> bool {
        self.changes.next().await.is_some()
    }
}
