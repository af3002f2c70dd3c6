//! Locks, semaphores, elections, counters and maps, which the STORE layer replicates on the group's
//! [voters](crate::Partitions). These handles submit its operations.

mod campaign;
mod counter;
mod election;
mod error;
mod lock;
mod map;
mod map_changes;
mod status;

use std::sync::Arc;
use std::time::Duration;

use rgroups_core::services::store::{Execute, Failure, Outcome};
use rgroups_core::types::capabilities;

pub use self::campaign::{Campaign, JobFailure};
pub use self::counter::Counter;
pub use self::election::{Election, Leader, Leaders};
pub use self::error::{CoordinationError, CoordinationErrorKind};
pub use self::lock::{Lock, LockGuard, LockHolder, LockLoss, LockStatus, Semaphore};
pub use self::map::{Map, Versioned};
pub use self::map_changes::{MapChanges, MapEvent};
pub use self::status::{QuorumStatus, QuorumStatuses};
use crate::Channel;
use crate::channel::store::StoreService;

impl Channel {
    fn store(&self) -> Result<Arc<StoreService>, CoordinationErrorKind> {
        let shared = self.shared();
        shared.services.get().ok_or(match capabilities::has_store(shared.local.0) {
            true => CoordinationErrorKind::Closed,
            false => CoordinationErrorKind::NoPolicy,
        })
    }

    async fn execute(
        &self,
        request: Execute,
        timeout: Duration,
    ) -> Result<Outcome, CoordinationErrorKind> {
        let _timer = self.shared().timings.start(crate::driver::timings::Timed::Coordination);
        let result = self.perform(self.shared().commands.next_op(), request, Some(timeout)).await;
        Ok(result.map_err(Failure::from)??)
    }
}
