//! `node`: runs a long-lived voter.

use crate::args::{NodeArgs, Quorum};
use crate::failure::Failure;
use crate::{host_cluster, join, output, quorum, web};
use rgroups::Availability;
use rgroups::{Channel, Partitions};
use serde_json::json;
use std::sync::{Arc, OnceLock};

/// Runs the command.
pub(crate) async fn run(a: &NodeArgs, json: bool) -> Result<u8, Failure> {
    let policy = match a.quorum {
        Some(Quorum::Voters(quorum)) => Partitions::Quorum(quorum),
        Some(Quorum::None) => Partitions::AllowSplitBrain,
        None => {
            let message = "a node needs a partition policy: pass `--quorum N` to require N voters \
                           for every update, or `--quorum none` to accept split brain";
            let hint = "N is a majority of the nodes: 1 of 1, 2 of 3, 3 of 5";
            return Err(Failure::usage(message).coded("RG0920").hint(hint));
        }
    };
    let config = join::config(a.join.transport, &a.join.hosts, &a.join.stack)?;
    let builder = join::builder_with(&a.join, config.clone())?.administrative();
    let monitor = Arc::<OnceLock<_>>::default();
    if let Some(address) = a.http.http {
        // Listen before the join, so that a probe can tell a joining node from a dead one.
        let (listener, address) = web::bind(address).await?;
        let extra = web::Extra::Monitor(Arc::clone(&monitor));
        web::spawn(listener, &a.http.http_host, (&a.cluster, config), extra);
        match json {
            true => output::object("page", json!({"url": format!("http://{address}/")})),
            false => output::line(&format!("** cluster page: http://{address}/")),
        }
    }
    let joining = a.lease.apply(builder).partitions(policy).join(&a.cluster);
    let joining = async { Ok((join::within_timeout(&a.cluster, &a.join, joining).await?, ())) };
    host_cluster::session(joining, async |ch, ()| {
        if a.http.http.is_some() {
            monitor.get_or_init(|| ch.monitor());
        }
        report(ch, json).await
    })
    .await
}

/// Prints every view and every state of the voters, and the ready line. That line is withheld
/// during a recovery, in which stopping another voter would destroy the last copy of the state.
async fn report(ch: &Channel, json: bool) -> Result<u8, Failure> {
    let (mut views, mut statuses) = (ch.views(), ch.quorum_statuses()?);
    let mut is_ready = false;
    loop {
        let is_settled = |status: rgroups::QuorumStatus| {
            matches!(status.availability, Availability::Available | Availability::NoQuorum)
        };
        if !is_ready && ch.quorum_status().is_some_and(is_settled) {
            is_ready = true;
            print_ready(ch, json);
        }
        tokio::select! {
            biased;
            Some(view) = views.next() => output::print_view(ch, &view, json).await,
            Some(status) = statuses.next() => if ch.is_open() {
                quorum::print(ch, &status, "** ", json).await;
            },
            else => break,
        }
    }
    Err(ch.evicted().map_or_else(
        || Failure::run("the node stopped: the channel closed"),
        |evicted| evicted.clone().into(),
    ))
}

fn print_ready(ch: &Channel, json: bool) {
    if json {
        output::object("ready", json!({"name": ch.name(), "cluster": ch.cluster()}));
    } else {
        let name = output::escaped(ch.name());
        output::line(&format!("** ready: {name} is a voter in cluster {:?}", ch.cluster()));
    }
}
