//! Simulated sources of member addresses: host names, DNS records and a shared store.

use crate::addresses;
use crate::network::Host;
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::stack::provider::{DiscoveryProvider, ProviderError, UnknownName};
use rgroups_core::wire::ProtId;
use rgroups_core::{Endpoint, Uuid};
use rgroups_discovery::store::{self, Cleanup, Item, Layout, StoreProvider};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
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
    Ok(vec![addresses::ip(Host(index.ok_or_else(|| UnknownName("unknown host".into()))?))])
}

/// A list of addresses that members only read, like the records of a DNS name. Clones share it.
#[derive(Clone, Debug)]
pub struct Records(Arc<Mutex<Vec<SocketAddr>>>);

impl Records {
    /// Creates a source that lists `addresses`.
    #[must_use]
    pub fn new(addresses: Vec<SocketAddr>) -> Self {
        Self(Arc::new(Mutex::new(addresses)))
    }

    /// Replaces the listed addresses.
    pub fn set(&self, addresses: Vec<SocketAddr>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = addresses;
    }

    /// Returns a discovery protocol, named `RECORDS_PING`, that uses this source.
    #[must_use]
    pub fn protocol(&self) -> ProtocolConfig {
        let records = self.clone();
        ProtocolConfig::discovery("RECORDS_PING", ProtId(1001), move || records.clone())
    }
}

impl DiscoveryProvider for Records {
    fn lookup(&mut self, _cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        let addresses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(addresses.iter().copied().map(Endpoint::Addr).collect())
    }
}

/// An in-memory discovery store that can be made to fail. Clones share their content. Members
/// maintain it with the code of FILE_PING and JDBC_PING2, with cleanup enabled.
#[derive(Clone, Debug)]
pub struct Store {
    layout: Layout,
    content: Arc<Mutex<Content>>,
}

#[derive(Debug, Default)]
struct Content {
    /// The items, by cluster and key.
    items: BTreeMap<(String, String), Item>,
    is_down: bool,
}

impl Store {
    /// Creates an empty store. Even seeds give the layout of a directory, odd seeds that of a table.
    #[must_use]
    pub fn for_seed(seed: u64) -> Self {
        let layout = if seed.is_multiple_of(2) { Layout::Lists } else { Layout::Rows };
        Self { layout, content: Arc::default() }
    }

    /// Returns a discovery protocol, named `STORE_PING`, that uses this store.
    #[must_use]
    pub fn protocol(&self) -> ProtocolConfig {
        let store = self.clone();
        let open = move || StoreProvider::new(store.clone(), Cleanup::All);
        ProtocolConfig::discovery("STORE_PING", ProtId(1000), open)
    }

    /// Sets whether every operation fails.
    pub fn set_down(&self, is_down: bool) {
        self.lock().is_down = is_down;
    }

    /// Returns the listed members.
    #[must_use]
    pub fn members(&self) -> BTreeSet<Uuid> {
        self.lock().items.values().flat_map(|item| &item.entries).map(|e| e.member).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn connect(&self) -> Result<MutexGuard<'_, Content>, ProviderError> {
        Some(self.lock())
            .filter(|content| !content.is_down)
            .ok_or("discovery store is unavailable".into())
    }
}

impl store::Store for Store {
    fn layout(&self) -> Layout {
        self.layout
    }

    fn location(&self) -> String {
        "the simulated store".into()
    }

    fn read(&mut self, cluster: &str, _: &mut Vec<String>) -> Result<Vec<Item>, ProviderError> {
        let content = self.connect()?;
        let items = content.items.iter().filter(|((of, _), _)| of == cluster);
        Ok(items.map(|(_, item)| item.clone()).collect())
    }

    fn write(&mut self, cluster: &str, item: &Item) -> Result<(), ProviderError> {
        self.connect()?.items.insert((cluster.into(), item.key.clone()), item.clone());
        Ok(())
    }

    fn delete(&mut self, cluster: &str, key: &str) -> Result<(), ProviderError> {
        self.connect()?.items.remove(&(cluster.into(), key.into()));
        Ok(())
    }
}
