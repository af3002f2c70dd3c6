//! The *directory*: a map in the store with the count and the hosts of one set of shards.

use rgroups::{
    Address, Channel, CoordinationError, CoordinationErrorKind, EntryGuard, Map, MapChanges,
    MapReplica,
};

use super::placement::Hosts;
use super::{Layout, ShardError};

const COUNT_KEY: &str = "count";
/// Followed by the host's address in hexadecimal digits. The value is the host's count.
const HOST_PREFIX: &str = "host/";

#[derive(Debug)]
pub(super) struct Directory {
    layout: Layout,
    local: Address,
    map: Map<String, u32>,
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
        Self { layout, local: channel.address(), map }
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
        let key = format!("{HOST_PREFIX}{:032x}", self.local.to_bits());
        self.map.hold(key, self.layout.count).await.map_err(|error| self.layout.store_error(error))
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
        let mut hosts = Vec::new();
        for (key, own_count) in &entries {
            if let Some(digits) = key.strip_prefix(HOST_PREFIX)
                && let Ok(bits) = u128::from_str_radix(digits, 16)
                && own_count == count
            {
                hosts.push(Address::from_bits(bits));
            }
        }
        Ok(Some(Hosts::new(hosts)))
    }

    /// Waits for a change. Returns false once the channel is closed.
    pub(super) async fn changed(&mut self) -> bool {
        self.changes.next().await.is_some()
    }
}
