//! How a member chooses the store that it uses.

use super::{KnownStore, Peers, Standing};
use crate::message::Identity;
use crate::{Config, StoreId, Time};

/// How firmly a member is tied to [`Peers::store`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tie {
    /// It has not used a store yet, and takes the one with the best [`Standing`].
    #[default]
    Free,
    /// Like `Free`. Since this time it has preferred another store, and waits for the replicas of its
    /// view, which may know of further ones.
    Surveying(Time),
    /// It has used a store in memory, and leaves it once no copy is live and another store is led.
    Volatile,
    /// It has used a store on disk, and leaves it only for a successor.
    Durable,
}

/// Returns the first of the ordered `stores`, unless the next one is as usable.
fn unambiguous<'a>(stores: &'a [KnownStore<'a>]) -> Option<&'a KnownStore<'a>> {
    match stores {
        [first, second, ..] if first.standing() == second.standing() => None,
        _ => stores.first(),
    }
}

impl Peers {
    pub(crate) fn store_id(&self) -> Option<StoreId> {
        self.store.as_ref().map(|identity| identity.id)
    }

    /// Returns whether this member's store has stopped serving, because it has met its origin.
    pub(crate) fn is_suspended(&self, now: Time) -> bool {
        self.authority(now).is_some_and(|copy| copy.suspended_by.is_some())
    }

    /// Returns whether this member still waits for replicas before it chooses a store.
    pub(crate) fn is_surveying(&self) -> bool {
        matches!(self.tie, Tie::Surveying(_))
    }

    /// Returns whether this member runs a replica, or is about to start one.
    pub(crate) fn runs_replica(&self, config: &Config) -> bool {
        config.replica.is_some() && !self.awaits_directory()
    }

    /// Ties this member to `store`, or to none.
    pub(crate) fn adopt(&mut self, store: Option<Identity>) {
        // `choose_store` finds out whether the store is on disk.
        self.tie = if store.is_some() { Tie::Volatile } else { Tie::Free };
        self.store = store;
        self.has_changed = true;
    }

    /// Ties this member to `store`, unless it uses that one or a successor.
    pub(crate) fn adopt_unless_known(&mut self, store: &Identity) {
        if !self.store.as_ref().is_some_and(|known| known.continues(store.id)) {
            self.adopt(Some(store.clone()));
        }
    }

    /// Selects the store that this member uses, and learns of its further predecessors.
    pub(crate) fn choose_store(&mut self, config: &Config, now: Time) {
        let mut stores = self.stores(now);
        let has_rivals = stores.len() > 1;
        if let Some(pin) = config.pin {
            stores.retain(|store| store.identity.continues(pin));
        }
        let (store, tie) = match (&self.store, self.tie) {
            (Some(own), Tie::Volatile | Tie::Durable) => self.choose_again(own, &stores),
            _ => self.choose_first(stores, config, now),
        };
        self.has_changed |= store != self.store;
        self.store = store;
        self.tie = tie;
        self.has_rivals = has_rivals;
    }

    fn choose_first(
        &self,
        mut stores: Vec<KnownStore<'_>>,
        config: &Config,
        now: Time,
    ) -> (Option<Identity>, Tie) {
        if config.pin.is_none() {
            stores.retain(|store| store.standing() != Standing::Suspended);
        }
        let Some(best) = unambiguous(&stores) else {
            return (config.pin.map(|pin| Identity::new(pin, &[])), Tie::Free);
        };
        if Some(best.identity.id) != self.store_id() && !self.hears_view(now) {
            let since = match self.tie {
                Tie::Surveying(since) => since,
                Tie::Free | Tie::Volatile | Tie::Durable => now,
            };
            if now < since + config.silence() {
                return (self.store.clone(), Tie::Surveying(since));
            }
        }
        // A replica uses a store as soon as it stands by for it.
        let is_used = best.is_led() || self.runs_replica(config);
        (Some(best.identity.clone()), if is_used { Tie::to(best) } else { Tie::Free })
    }

    fn choose_again(&self, own: &Identity, stores: &[KnownStore<'_>]) -> (Option<Identity>, Tie) {
        let Some(current) = stores.iter().find(|store| store.identity.continues(own.id)) else {
            return (Some(own.clone()), self.tie);
        };
        if current.is_durable() || current.identity.id == own.id && self.tie == Tie::Durable {
            return (Some(current.identity.clone()), Tie::Durable);
        }
        let next = match unambiguous(stores) {
            Some(other) if other.is_led() && current.standing() == Standing::NoCopy => other,
            _ => current,
        };
        (Some(next.identity.clone()), Tie::to(next))
    }
}

impl Tie {
    fn to(store: &KnownStore<'_>) -> Self {
        if store.is_durable() { Self::Durable } else { Self::Volatile }
    }
}
