//! `status`: prints whether the members agree on the view, which member slows the group, and why
//! members were removed. The cluster page shows the same [`Snapshot`].

mod shards;
mod snapshot;
mod text;
mod timeline;
mod topics;

pub(crate) use snapshot::Snapshot;

use crate::args::StatusArgs;
use crate::failure::Failure;
use crate::observe::{self, Line};
use crate::signals::Signals;
use crate::web;
use std::cell::RefCell;
use std::net::SocketAddr;

/// Exit code when the snapshot lists a problem.
const UNHEALTHY: u8 = 6;

/// Runs the command.
pub(crate) async fn run(a: &StatusArgs, json: bool) -> Result<u8, Failure> {
    if let Some(address) = a.http {
        return serve_page(a, address, json).await;
    }
    let previous = RefCell::new(None);
    observe::run(&a.cluster, &a.observe, json, async |observer, timeout| {
        // Rates need two samples.
        let earlier = match previous.take() {
            Some(earlier) => earlier,
            None => observer.reports(timeout).await?,
        };
        let views = observer.reports(timeout).await?;
        let snapshot = Snapshot::new(&a.cluster, &views, &earlier);
        previous.replace(Some(views));
        let fields = serde_json::to_value(&snapshot).unwrap_or_default();
        let line = Line { kind: "status", fields, text: text::render(&snapshot, a.history) };
        Ok((vec![line], if snapshot.problems.is_empty() { 0 } else { UNHEALTHY }))
    })
    .await
}

/// Serves the cluster page until a signal arrives. A cluster that does not respond is shown as such.
async fn serve_page(a: &StatusArgs, address: SocketAddr, json: bool) -> Result<u8, Failure> {
    let mut signals = Signals::new()?;
    let config = a.observe.connection.config()?;
    // The page starts its own observer for its first client, which is too late to report a bad setting.
    drop(observe::start(&a.cluster, config.clone())?);
    let (listener, address) = web::bind(address).await?;
    web::spawn(listener, &a.http_host, (&a.cluster, config), web::Extra::None);
    web::print_page_url(address, json);
    Ok(signals.next().await)
}
