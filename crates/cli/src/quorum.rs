//! `quorum`: shows the state of a cluster's voters, or changes their quorum.

use crate::args::QuorumArgs;
use crate::failure::Failure;
use crate::{host_cluster, output};
use rgroups::{Availability, Channel, QuorumStatus};
use serde_json::json;
use std::time::Duration;

/// Exit code when the voters cannot execute operations.
const UNAVAILABLE: u8 = 6;
/// Maximum time for a changed quorum to appear in this member's status.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the command.
pub(crate) async fn run(a: &QuorumArgs, json: bool) -> Result<u8, Failure> {
    let joining = async { Ok((host_cluster::join(&a.shared).await?, ())) };
    host_cluster::session(joining, async |ch, ()| {
        let has_voter = |status: &QuorumStatus| !status.voters.is_empty();
        host_cluster::await_voters(&a.shared, ch, has_voter).await?;
        if let Some(quorum) = a.new_quorum {
            ch.set_quorum(quorum).await?;
        }
        let mut statuses = ch.quorum_statuses()?;
        let is_settled = |status: &QuorumStatus| {
            status.availability != Availability::Synchronizing
                && a.new_quorum.is_none_or(|quorum| status.quorum == Some(quorum))
        };
        let settled = async { while statuses.next().await.is_some_and(|s| !is_settled(&s)) {} };
        // After a timeout, the unsettled status is printed.
        let _ = tokio::time::timeout(ANNOUNCE_TIMEOUT, settled).await;
        let status = ch.quorum_status();
        let status =
            status.ok_or_else(|| Failure::run("cannot show the quorum: the channel closed"))?;
        print(ch, &status, "", json).await;
        Ok(if status.availability == Availability::Available { 0 } else { UNAVAILABLE })
    })
    .await
}

/// Prints a status as a JSON object, or as a line that starts with `prefix`.
pub(crate) async fn print(ch: &Channel, status: &QuorumStatus, prefix: &str, json: bool) {
    output::await_names(ch, &ch.view()).await;
    if !json {
        return output::line(&format!("{prefix}{}", describe(ch, status)));
    }
    let voters: Vec<String> = status.voters.iter().map(|v| output::name(ch, *v)).collect();
    let fields = json!({
        "availability": availability(status.availability).replace(' ', "_"), "quorum": status.quorum,
        "voters": voters, "generation": status.generation, "state_losses": status.state_losses,
    });
    output::object("quorum", fields);
}

/// Formats a status: `available, quorum 2, voters [A, B, C]`.
pub(crate) fn describe(ch: &Channel, status: &QuorumStatus) -> String {
    let policy = match (status.quorum, status.availability) {
        (Some(quorum), _) => format!(", quorum {quorum}"),
        (None, Availability::Available) => ", split brain accepted".to_owned(),
        (None, _) => String::new(),
    };
    let voters: Vec<String> = status.voters.iter().map(|v| output::member(ch, *v)).collect();
    format!("{}{policy}, voters [{}]", availability(status.availability), voters.join(", "))
}

/// Returns the word for an availability.
pub(crate) fn availability(availability: Availability) -> &'static str {
    match availability {
        Availability::Available => "available",
        Availability::NoQuorum => "no quorum",
        Availability::Recovering => "recovering",
        Availability::Synchronizing => "synchronizing",
    }
}
