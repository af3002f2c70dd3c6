//! Simulated sources of member addresses: host names and a shared store.

use crate::addresses;
use crate::network::Host;
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::stack::provider::{DiscoveryProvider, MemberRecord, ProviderError};
use rgroups_core::wire::ProtId;
use rgroups_core::{Endpoint, Uuid};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Returns the transport endpoint of a host by name: `host-0`, `host-1` and so on.
#[must_use]
pub fn named_endpoint(host: Host) -> Endpoint {
    Endpoint::Name(format!("host-{}", host.0), addresses::transport(host).port())
}

/// Resolves a name from [`named_endpoint`]. Like a container name, it resolves only once its host
/// exists. `hosts` is the current number of hosts.
pub(crate) fn resolve(name: &str, hosts: usize) -> Result<Vec<IpAddr>, ProviderError> {
    let index = name.strip_prefix("host-").and_then(|n| n.parse().ok()).filter(|n| *n < hosts);
    Ok(vec![addresses::ip(Host(index.ok_or("unknown host")?))])
}

/// An in-memory discovery store that can be made to fail. Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct Store(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    records: BTreeMap<Uuid, MemberRecord>,
    is_down: bool,
}

impl Store {
    /// Returns a discovery protocol, named `STORE_PING`, that uses this store.
    #[must_use]
    pub fn protocol(&self) -> ProtocolConfig {
        let store = self.clone();
        ProtocolConfig::discovery("STORE_PING", ProtId(1000), move || store.clone())
    }

    /// Sets whether every operation fails.
    pub fn set_down(&self, is_down: bool) {
        self.lock().is_down = is_down;
    }

    /// Returns the published records.
    #[must_use]
    pub fn records(&self) -> Vec<MemberRecord> {
        self.lock().records.values().cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connect(&self) -> Result<MutexGuard<'_, Content>, ProviderError> {
        Some(self.lock())
            .filter(|content| !content.is_down)
            .ok_or("discovery store is unavailable".into())
    }
}

impl DiscoveryProvider for Store {
    fn lookup(&mut self, cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        let content = self.connect()?;
        let records = content.records.values().filter(|record| record.cluster == cluster);
        Ok(records.map(|record| record.address.into()).collect())
    }

    fn publish(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        self.connect()?.records.insert(member.member, member.clone());
        Ok(())
    }

    fn remove(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        self.connect()?.records.remove(&member.member);
        Ok(())
    }
}
