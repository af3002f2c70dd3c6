//! `store`: shows, lists, resizes, backs up, restores and recovers the store of a cluster.

mod backup_file;
pub(crate) mod conflict;
mod copy;
mod list;

use crate::args::{StoreAction, StoreArgs, StoreClusterArgs};
use crate::failure::Failure;
use crate::store_terms::{availability, role};
use crate::{host_cluster, join, output};
use rgroups::{Availability, Channel, StoreStatus, Voter};
use serde_json::{Value, json};
use std::time::Duration;

/// Exit code when the store is unavailable.
const UNAVAILABLE: u8 = 6;
/// Maximum time for a replica in the view to respond, or for a change to appear in the status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the command.
pub(crate) async fn run(a: &StoreArgs, json: bool) -> Result<u8, Failure> {
    match &a.action {
        StoreAction::Status(shared) => {
            as_client(shared, async |ch| {
                // The join has waited for a leader, so any status is final.
                Ok(print_status(ch, &await_status(ch, |_| true).await?, json).await)
            })
            .await
        }
        StoreAction::Voters { shared, count } => {
            as_client(shared, async |ch| {
                ch.set_voters(*count).await?;
                let status = await_status(ch, |status| status.target_voters == *count).await?;
                Ok(print_status(ch, &status, json).await)
            })
            .await
        }
        StoreAction::List { shared, kinds, prefix } => {
            list::list(shared, kinds, prefix.as_deref().unwrap_or_default(), json).await
        }
        StoreAction::Backup { shared, file, retired, allow_stale } => {
            copy::backup(shared, file, retired.as_deref(), *allow_stale, json).await
        }
        StoreAction::Inspect { file, list } => list::inspect(file, *list, json),
        StoreAction::AllowNewCounters(shared) => {
            as_client(shared, async |ch| {
                ch.allow_new_counters().await?;
                if json {
                    output::object("new_counters_allowed", json!({}));
                } else {
                    output::line("counters that the store lacks are now created on first use");
                }
                Ok(0)
            })
            .await
        }
        StoreAction::Restore { shared, file, replace } => {
            copy::restore(shared, file, *replace, json).await
        }
        StoreAction::Resolve { shared, keep, retire } => {
            conflict::resolve(shared, *keep, *retire, json).await
        }
        StoreAction::Recover { shared, allow_empty } => {
            copy::recover(shared, *allow_empty, json).await
        }
    }
}

/// Joins as a client of the store, runs `operation` if a replica is in reach, and leaves.
async fn as_client(
    a: &StoreClusterArgs,
    operation: impl AsyncFnOnce(&Channel) -> Result<u8, Failure>,
) -> Result<u8, Failure> {
    let builder = a.pin.apply(join::builder(&a.join)?.administrative().store_client());
    let joining = builder.join(&a.cluster);
    let joining = async { Ok((join::within_timeout(&a.cluster, &a.join, joining).await?, ())) };
    host_cluster::session(joining, async |ch, ()| {
        require_replica(ch, a.timeout).await?;
        host_cluster::within(a.timeout, operation(ch)).await
    })
    .await
}

/// Fails if no replica is in reach within `timeout`. The default is short, so that a command in the
/// wrong cluster does not wait.
pub(crate) async fn require_replica(
    ch: &Channel,
    timeout: Option<Duration>,
) -> Result<(), Failure> {
    let has_replica =
        |status: &StoreStatus| status.availability != Availability::NoQuorum || status.id.is_some();
    let status = await_status_for(ch, timeout.unwrap_or(STATUS_TIMEOUT), has_replica).await?;
    if has_replica(&status) {
        return Ok(());
    }
    let cluster = ch.cluster();
    let mut hint = format!("if replicas are running, run: rgroups doctor --cluster {cluster:?}");
    if ch.view().members().iter().any(|member| !member.is_rgroups()) {
        hint = format!(
            "the group has Java members: to use their CounterService or ReplicatedHashMap, pass \
             --jgroups to `rgroups counter` or `rgroups map`; {hint}"
        );
    }
    Err(Failure::join(format!("cluster {cluster:?}: {status}")).coded("RG0921").hint(hint))
}

/// Returns the first status that `is_wanted` accepts, or the latest one after [`STATUS_TIMEOUT`].
async fn await_status(
    ch: &Channel,
    is_wanted: impl Fn(&StoreStatus) -> bool,
) -> Result<StoreStatus, Failure> {
    await_status_for(ch, STATUS_TIMEOUT, is_wanted).await
}

async fn await_status_for(
    ch: &Channel,
    timeout: Duration,
    is_wanted: impl Fn(&StoreStatus) -> bool,
) -> Result<StoreStatus, Failure> {
    let mut statuses = ch.store_statuses()?;
    let wanted = async {
        loop {
            let status = statuses.next().await?;
            if is_wanted(&status) {
                return Some(status);
            }
        }
    };
    if let Ok(Some(status)) = tokio::time::timeout(timeout, wanted).await {
        return Ok(status);
    }
    ch.store_status().ok_or_else(|| Failure::run("cannot query the store: the channel closed"))
}

/// Prints a status with one line for each voter, and returns the exit code.
async fn print_status(ch: &Channel, status: &StoreStatus, json: bool) -> u8 {
    output::await_names(ch, &ch.view()).await;
    if json {
        output::object("store", status_json(ch, status));
    } else {
        output::line(&output::printable(&status.to_string()));
        if let Some(id) = status.id {
            output::line(&format!("id: {id}"));
        }
        for voter in &status.voters {
            output::line(&output::printable(&describe_voter(voter, status)));
        }
        if let Some(warning) = status.placement_warning() {
            output::warning(&warning);
        }
    }
    if status.availability == Availability::Available { 0 } else { UNAVAILABLE }
}

/// Formats a voter: `voter A: leader, on disk, zone west, host 10.0.0.1, sync 1.2 ms, lag 0`.
fn describe_voter(voter: &Voter, status: &StoreStatus) -> String {
    let state = if status.corrupt_replicas.contains(&voter.name) {
        "corrupt"
    } else if !voter.is_reachable {
        if status.stalled_replicas.contains(&voter.name) {
            "disk stalled"
        } else if status.failed_replicas.contains(&voter.name) {
            "storage failed"
        } else {
            "unreachable"
        }
    } else if voter.member.is_some() && voter.member == status.leader {
        "leader"
    } else {
        "reachable"
    };
    let medium = if voter.is_durable { "on disk" } else { "in memory" };
    let mut parts = vec![state.to_owned(), medium.to_owned()];
    parts.extend(voter.zone.as_ref().map(|zone| format!("zone {zone}")));
    parts.extend(voter.host.as_ref().map(|host| format!("host {host}")));
    parts.extend(voter.sync_time.map(|time| format!("sync {:.1} ms", time.as_secs_f64() * 1e3)));
    parts.extend(voter.lag.map(|lag| format!("lag {lag}")));
    format!("voter {}: {}", voter.name, parts.join(", "))
}

/// Returns a status as JSON fields.
pub(crate) fn status_json(ch: &Channel, status: &StoreStatus) -> Value {
    let voter = |voter: &Voter| {
        json!({
            "name": voter.name, "zone": voter.zone, "is_durable": voter.is_durable,
            "is_reachable": voter.is_reachable, "host": voter.host, "lag": voter.lag,
            "sync_seconds": voter.sync_time.map(|time| time.as_secs_f64()),
        })
    };
    json!({
        "availability": availability(status.availability).replace(' ', "_"),
        "id": status.id.map(|id| id.to_string()),
        "leader": status.leader.map(|leader| output::name(ch, leader)),
        "voters": status.voters.iter().map(voter).collect::<Vec<_>>(),
        "target_voters": status.target_voters,
        "founders": status.founders,
        "failed_replicas": status.failed_replicas,
        "corrupt_replicas": status.corrupt_replicas,
        "disputed_replicas": status.disputed_replicas,
        "stalled_replicas": status.stalled_replicas,
        "placement_warning": status.placement_warning(),
        "role": role(ch, status),
        "state_losses": status.state_losses,
        "conflict": status.conflict.iter().map(conflict::to_json).collect::<Vec<_>>(),
    })
}
