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
use std::cell::RefCell;

/// Exit code when the snapshot lists a problem.
const UNHEALTHY: u8 = 6;

/// Runs the command.
pub(crate) async fn run(a: &StatusArgs, json: bool) -> Result<u8, Failure> {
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
