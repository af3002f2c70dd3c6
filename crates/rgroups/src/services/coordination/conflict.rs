//! Describes and resolves a conflict between stores.

use std::fmt;

use super::{ConflictingStore, CoordinationError, StoreCopy, StoreId, StoreRole, StoreStatus};
use crate::Channel;
use crate::codec::printable;

/// Writes the stores that are in conflict, and the remedy.
pub(super) fn describe(status: &StoreStatus, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str("conflict between the stores ")?;
    for (index, store) in status.conflict.iter().enumerate() {
        let separator = if index == 0 { "" } else { " and " };
        let own = if status.id == Some(store.id) { "used by this member; " } else { "" };
        write!(f, "{separator}{} ({own}{})", store.id, details(store))?;
    }
    f.write_str("; choose one with `rgroups store resolve CLUSTER --keep ID --retire ID`")?;
    let is_lost = |store: &ConflictingStore| status.id == Some(store.id) && store.bytes.is_none();
    if status.role == StoreRole::Client && status.conflict.iter().any(is_lost) {
        f.write_str(", or restart this member without a pin")?;
    }
    Ok(())
}

fn details(store: &ConflictingStore) -> String {
    let state = if store.is_suspended {
        "suspended"
    } else if store.has_majority {
        "serving"
    } else {
        "no majority"
    };
    let replicas = printable(&store.replicas.join(", "));
    match store.bytes {
        Some(bytes) => format!("{bytes} bytes; {state}; at {replicas}"),
        None if replicas.is_empty() => "no reachable copy".to_owned(),
        None => format!("no reachable copy; known to {replicas}"),
    }
}

impl Channel {
    /// Ends a [conflict](StoreStatus::conflict) by making the store `keep` the successor of `retire`.
    /// Returns the copy of `keep` that has recorded this.
    ///
    /// `keep` continues with its id, data and locks, and serves again if `retire` had suspended it.
    /// The members of `retire` move to it and count a state loss, and its replicas keep
    /// [retired copies](Channel::backup_retired_store). Those that are out of reach do so when they
    /// return. Neither store needs a majority. **This cannot be undone**, except by a restore.
    ///
    /// # Errors
    /// Fails with [`Refused`](super::CoordinationErrorKind::Refused) if the ids are equal, or if
    /// `keep` has no reachable copy or has been replaced.
    ///
    /// # Cancel safety
    /// Dropping the future may not prevent the change. Repeating it is safe.
    pub async fn resolve_store_conflict(
        &self,
        keep: StoreId,
        retire: StoreId,
    ) -> Result<StoreCopy, CoordinationError> {
        self.administer("retire", async |store| store.resolve(keep, retire).await).await
    }
}
