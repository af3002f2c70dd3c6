//! The stores that a member knows of, from the presence of the live replicas.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Live, Peers};
use crate::message::{CopyInfo, Identity};
use crate::{ConflictingStore, StoreId, Time};

/// How usable a store is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    Suspended,
    NoCopy,
    Minority,
    /// It has a leader, or voters that can elect one.
    Serving,
}

/// A store, as its live replicas describe it.
#[derive(Clone, Debug)]
pub(crate) struct KnownStore<'a> {
    /// Has the predecessors that any of the replicas lists.
    pub(crate) identity: Identity,
    replicas: Vec<Live<'a>>,
}

impl<'a> KnownStore<'a> {
    fn copies(&self) -> impl Iterator<Item = (Live<'a>, &'a CopyInfo)> {
        self.replicas.iter().filter_map(|live| Some((*live, live.info.copy()?)))
    }

    /// Returns the leader's copy, or else the most complete one.
    pub(crate) fn best_copy(&self) -> Option<(Live<'a>, &'a CopyInfo)> {
        self.copies().max_by_key(|(_, copy)| (copy.leading.is_some(), copy.last_log))
    }

    /// Returns whether a leader serves clients.
    pub(crate) fn is_led(&self) -> bool {
        self.copies().any(|(_, copy)| copy.leading.is_some()) && self.suspended_by().is_none()
    }

    /// Returns whether a reachable copy has a write.
    pub(crate) fn is_written(&self) -> bool {
        self.copies().any(|(_, copy)| copy.is_written)
    }

    /// Returns whether the store is kept in data directories.
    pub(crate) fn is_durable(&self) -> bool {
        self.replicas.iter().any(|Live { info, .. }| {
            let voters = info.copy().map_or(&info.last_voters, |copy| &copy.voters);
            info.node.is_durable || voters.iter().any(|seat| seat.node.is_durable)
        })
    }

    fn suspended_by(&self) -> Option<StoreId> {
        self.best_copy()?.1.suspended_by
    }

    fn has_majority(&self) -> bool {
        let Some((_, copy)) = self.best_copy() else { return false };
        let is_live = |id| self.copies().any(|(live, _)| live.info.id == id);
        let reachable = copy.voters.iter().filter(|seat| is_live(seat.id)).count();
        copy.leading.is_some() || reachable > copy.voters.len() / 2
    }

    pub(crate) fn standing(&self) -> Standing {
        if self.suspended_by().is_some() {
            Standing::Suspended
        } else if self.has_majority() {
            Standing::Serving
        } else if self.best_copy().is_some() {
            Standing::Minority
        } else {
            Standing::NoCopy
        }
    }

    fn describe(&self) -> ConflictingStore {
        let mut replicas: Vec<String> =
            self.replicas.iter().map(|live| live.info.node.name.clone()).collect();
        replicas.sort();
        ConflictingStore {
            id: self.identity.id,
            bytes: self.best_copy().map(|(_, copy)| copy.bytes),
            has_majority: self.has_majority(),
            is_suspended: self.suspended_by().is_some(),
            replicas,
        }
    }
}

impl Peers {
    /// Returns the stores of the live replicas and of this member, except those that have a
    /// successor. The best [`Standing`] comes first, and then the earliest store.
    pub(crate) fn stores(&self, now: Time) -> Vec<KnownStore<'_>> {
        let mut all = BTreeMap::new();
        let known =
            |identity: &Identity| KnownStore { identity: identity.clone(), replicas: Vec::new() };
        if let Some(own) = &self.store {
            all.insert(own.id, known(own));
        }
        for live in self.replicas(now) {
            let Some(identity) = live.info.known_store() else { continue };
            let store = all.entry(identity.id).or_insert_with(|| known(identity));
            if store.identity != *identity {
                store.identity = store.identity.including(identity);
            }
            store.replicas.push(live);
        }
        let identities: Vec<Identity> = all.values().map(|store| store.identity.clone()).collect();
        let mut stores: Vec<KnownStore<'_>> = all.into_values().collect();
        stores.retain(|store| !identities.iter().any(|other| other.succeeds(&store.identity)));
        stores.sort_by_key(|store| Reverse(store.standing()));
        stores
    }

    /// Describes the stores that are in conflict, ordered by id.
    pub(crate) fn conflict(&self, now: Time) -> Vec<ConflictingStore> {
        let mut stores = self.stores(now);
        // A suspension lasts even if the origin is out of reach.
        let origins: Vec<StoreId> = stores.iter().filter_map(KnownStore::suspended_by).collect();
        for origin in origins {
            if !stores.iter().any(|store| store.identity.continues(origin)) {
                stores.push(KnownStore {
                    identity: Identity::new(origin, &[]),
                    replicas: Vec::new(),
                });
            }
        }
        if stores.len() < 2 {
            return Vec::new();
        }
        stores.sort_by_key(|store| store.identity.id);
        stores.iter().map(KnownStore::describe).collect()
    }
}
