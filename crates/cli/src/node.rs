//! `node`: runs a long-lived replica of the store.

use crate::args::NodeArgs;
use crate::failure::Failure;
use crate::{host_cluster, join, output, store, store_terms, web};
use rgroups::{Channel, ChannelBuilder, NotReady};
use serde_json::json;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const HEALTH_INTERVAL: Duration = Duration::from_secs(4);

/// Runs the command.
pub(crate) async fn run(a: &NodeArgs, json: bool) -> Result<u8, Failure> {
    let config = a.join.connection.config()?;
    let builder = join::builder_with(&a.join, config.clone())?.administrative();
    let monitor =
        Arc::new(web::NodeMonitor { cluster: a.cluster.clone(), joined: OnceLock::new() });
    if let Some(address) = a.http.http {
        // Listen before the join, so that a probe can tell a joining node from a dead one.
        let (listener, address) = web::bind(address).await?;
        let extra = web::Extra::Monitor(Arc::clone(&monitor));
        web::spawn(listener, &a.http.http_host, (&a.cluster, config), extra);
        web::print_page_url(address, json);
    }
    if let Some(address) = a.http_monitor {
        let (listener, address) = web::bind(address).await?;
        web::spawn_monitor(listener, &a.http.http_host, Arc::clone(&monitor));
        match json {
            true => output::object("monitor", json!({"url": format!("http://{address}/")})),
            false => output::line(&format!("** metrics: http://{address}/metrics")),
        }
    }
    let joining = replica(a, builder).join(&a.cluster);
    let joining = async { Ok((join::within_timeout(&a.cluster, &a.join, joining).await?, ())) };
    host_cluster::session(joining, async |ch, ()| {
        if a.http.http.is_some() || a.http_monitor.is_some() {
            monitor.joined.get_or_init(|| ch.monitor());
        }
        tokio::select! {
            result = report(ch, json) => result,
            failure = unusable_address(ch) => Err(failure),
        }
    })
    .await
}

/// Resolves once the bind address is unusable. The node then exits, so that a supervisor without a
/// liveness probe restarts it too.
async fn unusable_address(ch: &Channel) -> Failure {
    let monitor = ch.monitor();
    while !monitor.health().await.not_ready().contains(&NotReady::AddressUnusable) {
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
    Failure::run("the node stopped: other members cannot reach its bind address (RG0219)")
        .hint("start it again, so that it chooses another address")
}

/// Applies the options of the store.
fn replica(a: &NodeArgs, builder: ChannelBuilder) -> ChannelBuilder {
    let mut builder = a.pin.apply(a.lease.apply(builder)).voters(a.voters);
    if let Some(dir) = &a.data_dir {
        builder = builder.data_dir(dir);
    }
    if let Some(count) = a.founders {
        builder = builder.founders(count);
    }
    if !a.founder.is_empty() {
        builder = builder.named_founders(&a.founder);
    }
    if let Some(zone) = &a.zone {
        builder = builder.zone(zone);
    }
    if let Some(id) = &a.host_id {
        builder = builder.host_id(id);
    }
    if let Some(bytes) = a.quota {
        builder = builder.store_quota(bytes);
    }
    if let Some(delay) = a.recover_after {
        builder = builder.recover_after(delay);
    }
    builder
}

/// Prints the ready line, then every view and every status of the store.
async fn report(ch: &Channel, json: bool) -> Result<u8, Failure> {
    let (mut views, mut statuses) = (ch.views(), ch.store_statuses()?);
    // The join has waited for the copy of the state, unless the store is unavailable.
    print_ready(ch, json);
    let mut printed = serde_json::Value::Null;
    loop {
        tokio::select! {
            biased;
            Some(view) = views.next() => output::print_view(ch, &view, json).await,
            Some(status) = statuses.next() => if ch.is_open() {
                output::await_names(ch, &ch.view()).await;
                let fields = store::status_json(ch, &status);
                if fields == printed {
                    continue;
                }
                printed = fields.clone();
                if json {
                    output::object("store", fields);
                } else {
                    let (role, text) = (store_terms::role(ch, &status), status.to_string());
                    output::line(&format!("** {role}: {}", output::printable(&text)));
                }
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
        output::line(&format!("** ready: {name} is a replica in cluster {:?}", ch.cluster()));
    }
}
