//! `bench idle`: runs members in this process, one thread each, over the in-process transport.

use super::machine;
use super::workers::READY_TIMEOUT;
use crate::args::IdleArgs;
use rgroups::{Channel, Config};
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use serde_json::json;
use std::time::{Duration, Instant};

/// Runs the command.
pub(super) async fn run(a: &IdleArgs, json: bool) -> Result<(), Failure> {
    let began = Instant::now();
    let late = |_| {
        Failure::run(format!("{} members failed to form a group in {READY_TIMEOUT:?}", a.nodes))
    };
    let members = tokio::time::timeout(READY_TIMEOUT, form_cluster(usize::from(a.nodes)))
        .await
        .map_err(late)??;
    let formed = began.elapsed().as_secs_f64() * 1e3;
    let (cpu, began) = (machine::process_cpu_micros(), Instant::now());
    tokio::time::sleep(a.time).await;
    let percent =
        (machine::process_cpu_micros() - cpu) as f64 / 1e4 / began.elapsed().as_secs_f64();
    let memory = machine::peak_kb() as f64 / 1e3;
    let n = members.len();
    output::line(&match json {
        true => json!({
            "schema": 1, "bench": "idle", "version": env!("CARGO_PKG_VERSION"), "nodes": n,
            "time_s": a.time.as_secs_f64(),
            "median": {"formed_ms": formed, "cpu_percent": percent, "peak_mb": memory},
        })
        .to_string(),
        false => format!(
            "{n} members in one view after {formed:.0} ms; \
             idle total: {percent:.1} % of a processor, {memory:.0} MB"
        ),
    });
    Ok(())
}

/// Joins the members one at a time and waits until all have the full view.
async fn form_cluster(nodes: usize) -> Result<Vec<Channel>, Failure> {
    let mut members = Vec::new();
    for n in 0..nodes {
        let joined =
            Channel::builder(Config::in_process()).name(format!("M{n}")).connect("idle").await;
        members
            .push(joined.map_err(|e| Failure::run(format!("member {n} failed to join: {e}")))?.0);
    }
    while members.iter().any(|m| m.view().members().len() < nodes) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    Ok(members)
}
