//! `store resolve`, and what the other commands do in a conflict between stores.

use super::{as_client, await_status};
use crate::args::StoreClusterArgs;
use crate::failure::Failure;
use crate::output;
use rgroups::{Availability, Channel, ConflictingStore, StoreId, StoreStatus};
use serde_json::{Value, json};

pub(super) async fn resolve(
    a: &StoreClusterArgs,
    keep: StoreId,
    retire: StoreId,
    json: bool,
) -> Result<u8, Failure> {
    if keep == retire {
        return Err(Failure::usage("--keep and --retire name the same store"));
    }
    as_client(a, async |ch| {
        let is_listed =
            |status: &StoreStatus| status.conflict.iter().any(|store| store.id == retire);
        let was_listed = is_listed(&await_status(ch, is_listed).await?);
        let copy = ch.resolve_store_conflict(keep, retire).await?;
        if json {
            let fields =
                json!({"id": keep.to_string(), "retired": retire.to_string(), "bytes": copy.bytes});
            output::object("resolve", fields);
        } else {
            output::line(&format!(
                "store {keep} with {} bytes has replaced store {retire}",
                copy.bytes
            ));
        }
        if !was_listed {
            output::warning(&format!(
                "no reachable replica uses store {retire}; check that id if a conflict remains"
            ));
        }
        Ok(0)
    })
    .await
}

/// Fails if a conflict prevents operations, so that a command without a timeout does not wait.
pub(crate) async fn require_choice(ch: &Channel) -> Result<(), Failure> {
    let status = await_status(ch, |status| status.availability != Availability::Conflict).await?;
    if status.availability != Availability::Conflict {
        return Ok(());
    }
    let failure = Failure::run(format!("cluster {:?}: {status}", ch.cluster())).coded("RG0940");
    Err(failure.hint("until the conflict is resolved, select a serving store with --store-id"))
}

pub(super) fn to_json(store: &ConflictingStore) -> Value {
    json!({
        "id": store.id.to_string(), "bytes": store.bytes, "has_majority": store.has_majority,
        "is_suspended": store.is_suspended, "replicas": store.replicas,
    })
}
