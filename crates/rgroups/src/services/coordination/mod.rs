//! Locks, semaphores, elections, counters and maps. These handles submit operations to the store of
//! the crate `rgroups-store`, which the group's [voters](crate::ChannelBuilder::voters) replicate.

mod backup;
mod campaign;
mod conflict;
mod counter;
mod election;
mod error;
mod health;
mod held_entries;
mod lock;
mod map;
mod map_changes;
mod map_keys;
mod map_replica;
mod objects;
mod page;
mod service;
mod settings;
mod status;
mod transaction;
mod unknown_fields;

use std::sync::Arc;
use std::time::Duration;

use rgroups_core::types::capabilities;
pub use rgroups_store::{ConflictingStore, ParseStoreIdError, Role as StoreRole, StoreId};
use rgroups_store::{Execute, Outcome};

pub use self::backup::StoreBackup;
pub use self::campaign::{Campaign, JobFailure};
pub use self::counter::Counter;
pub use self::election::{Election, Leader, Leaders};
pub use self::error::{CoordinationError, CoordinationErrorKind};
pub use self::held_entries::EntryGuard;
pub use self::lock::{Lock, LockGuard, LockHolder, LockLoss, LockStatus, Semaphore};
pub use self::map::{Listing, Map, Versioned};
pub use self::map_changes::{MapChanges, MapEvent};
pub use self::map_replica::MapReplica;
pub use self::objects::{StoreObject, StoreObjectKind, StoreObjectState, StoreObjects};
pub use self::page::{Page, PageCursor};
pub(crate) use self::service::StoreService;
pub use self::status::{StoreCopy, StoreStatus, StoreStatuses, Voter};
pub use self::transaction::{Transaction, TransactionOutcome};
use crate::{Channel, coop};

impl Channel {
    fn store(&self) -> Result<Arc<StoreService>, CoordinationErrorKind> {
        let shared = self.shared();
        shared.services.get().ok_or(match capabilities::has_store(shared.local.0) {
            true => CoordinationErrorKind::Closed,
            false => CoordinationErrorKind::NoStore,
        })
    }

    async fn execute(
        &self,
        request: Execute,
        timeout: Duration,
    ) -> Result<Outcome, CoordinationErrorKind> {
        let service = coop::charge_error(self.store()).await?;
        let _timer =
            self.shared().timings.start(crate::driver::diagnostics::timings::Timed::Coordination);
        let _wait = self.shared().wait_for_store();
        service.store.execute(request, timeout).await.map_err(CoordinationErrorKind::from_store)
    }
}
