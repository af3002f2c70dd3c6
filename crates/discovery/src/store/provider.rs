//! Keeps a store consistent with the view (docs/internals/discovery.md).
//!
//! A member writes its item before its first read, so of two members that start together at least
//! one finds the other. After every read, the provider repairs the store: it restores the member's
//! items and deletes stale ones. Only items that were read are deleted, and only after the writes,
//! so a deleted member has been found and the store is never empty.

use super::listeners::{GRACE_PERIOD, ListenerProbe};
use super::{Entry, Item, Layout, Store};
use rgroups_core::Endpoint;
use rgroups_core::stack::provider::{DiscoveryProvider, MemberRecord, ProviderError};

/// The items that a coordinator deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    /// None.
    None,
    /// Those of other coordinators.
    Coordinators,
    /// Those of other coordinators, and of all members outside its view.
    All,
}

/// The discovery provider of a [`Store`].
#[derive(Debug)]
pub struct StoreProvider<S> {
    store: S,
    cleanup: Cleanup,
    /// Present if cleanup spares the items of running processes.
    pub(super) probe: Option<ListenerProbe>,
    /// This member's latest record. An observer has none, and so never modifies the store.
    record: Option<MemberRecord>,
    /// The item that `publish` last wrote.
    published: Option<Item>,
    warnings: Vec<String>,
}

impl<S: Store> StoreProvider<S> {
    /// Creates the provider without accessing the store.
    pub fn new(store: S, cleanup: Cleanup) -> Self {
        Self { store, cleanup, probe: None, record: None, published: None, warnings: Vec::new() }
    }

    /// Makes cleanup spare the items at whose address a process serves TCP connections. This uses the real
    /// network and clock.
    #[must_use]
    pub fn sparing_listeners(self) -> Self {
        Self { probe: Some(ListenerProbe::new(GRACE_PERIOD)), ..self }
    }

    /// Returns the item that the member owns.
    fn own_item(&self, record: &MemberRecord) -> Item {
        let own = Entry::new(record.member, &record.name, record.address, record.coordinator);
        let layout = self.store.layout();
        let peers = peers(record).filter(|_| layout == Layout::Lists);
        Item { key: layout.key(&own), entries: [own].into_iter().chain(peers).collect() }
    }

    /// Corrects the store, which contains `items`.
    fn repair(&mut self, record: &MemberRecord, items: &[Item]) -> Result<(), ProviderError> {
        let own = self.own_item(record);
        let wanted = match self.store.layout() {
            Layout::Lists => {
                let lists_own = |item: &Item| {
                    item.has_coordinator()
                        && item.entries.iter().any(|e| e.matches(&own.entries[0]))
                };
                let is_listed = items.iter().any(|item| item.key != own.key && lists_own(item));
                // Each file costs every member a read. The successor keeps its file for the moment
                // when a leaving coordinator deletes the list.
                if is_listed && !record.coordinator && !record.successor {
                    let has_file = items.iter().any(|item| item.key == own.key);
                    return if has_file {
                        self.store.delete(&record.cluster, &own.key)
                    } else {
                        Ok(())
                    };
                }
                vec![own]
            }
            // JGroups members rely on the coordinator to maintain their rows.
            Layout::Rows => {
                let row = |entry| Item { key: Layout::Rows.key(&entry), entries: vec![entry] };
                [own].into_iter().chain(peers(record).map(row)).collect()
            }
        };
        for item in wanted.iter().filter(|wanted| !items.iter().any(|item| item.matches(wanted))) {
            self.store.write(&record.cluster, item)?;
        }
        let mut stale: Vec<_> = items.iter().filter(|item| self.is_stale(record, item)).collect();
        if let Some(probe) = &mut self.probe {
            stale = probe.abandoned(record, stale);
        }
        stale.iter().try_for_each(|item| self.store.delete(&record.cluster, &item.key))
    }

    /// Returns whether the cleanup of this member applies to `item`.
    fn is_stale(&self, record: &MemberRecord, item: &Item) -> bool {
        let layout = self.store.layout();
        let owner = layout.owner(&item.key);
        if !record.coordinator || owner == Some(record.member) {
            return false;
        }
        let is_in_view = record.peers.iter().any(|peer| Some(peer.member) == owner);
        // The row of a former coordinator in the view is corrected instead.
        let is_old_coordinator = item.has_coordinator() && (!is_in_view || layout == Layout::Lists);
        match self.cleanup {
            Cleanup::None => false,
            Cleanup::Coordinators => is_old_coordinator,
            Cleanup::All => is_old_coordinator || !is_in_view,
        }
    }

    fn locate(&self, error: &ProviderError) -> ProviderError {
        format!("{}: {error}", self.store.location()).into()
    }
}

/// Returns the entries of the other members of a coordinator's view whose address is known.
fn peers(record: &MemberRecord) -> impl Iterator<Item = Entry> {
    record.peers.iter().filter_map(|peer| {
        let name = peer.name.as_deref().map_or_else(|| peer.member.to_string(), str::to_owned);
        Some(Entry::new(peer.member, &name, peer.address?, false))
    })
}

impl<S: Store> DiscoveryProvider for StoreProvider<S> {
    fn publish(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        self.record = Some(member.clone());
        let item = self.own_item(member);
        if self.published.as_ref() != Some(&item) {
            self.store.write(&member.cluster, &item).map_err(|e| self.locate(&e))?;
            self.published = Some(item);
        }
        Ok(())
    }

    fn lookup(&mut self, cluster: &str) -> Result<Vec<Endpoint>, ProviderError> {
        let mut warnings = Vec::new();
        let items = self.store.read(cluster, &mut warnings).map_err(|e| self.locate(&e))?;
        if let Some(record) = self.record.clone()
            && let Err(e) = self.repair(&record, &items)
        {
            warnings.push(format!("failed to update the entries: {e}"));
        }
        let location = self.store.location();
        self.warnings =
            warnings.iter().map(|warning| format!("in {location}: {warning}")).collect();
        Ok(items.into_iter().flat_map(|item| item.entries).map(|entry| entry.address).collect())
    }

    fn remove(&mut self, member: &MemberRecord) -> Result<(), ProviderError> {
        (self.record, self.published) = (None, None);
        let key = self.own_item(member).key;
        self.store.delete(&member.cluster, &key).map_err(|e| self.locate(&e))
    }

    fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }
}
