//! `view`: prints the views of a cluster without joining it.

use crate::args::ViewArgs;
use crate::failure::Failure;
use crate::observe::{self, Line, name};
use rgroups::ObservedView;
use serde_json::{Map, Value, json};

/// Runs the command.
pub(crate) async fn run(a: &ViewArgs, json: bool) -> Result<u8, Failure> {
    observe::run(&a.cluster, &a.observe, json, async |observer, timeout| {
        let views = observer.views(timeout).await?;
        let lines = views.iter().enumerate().map(|(i, v)| line(v, i + 1, views.len()));
        Ok((lines.collect(), 0))
    })
    .await
}

/// Returns the output for one view, which is that of group number `group` of `groups`.
fn line(observed: &ObservedView, group: usize, groups: usize) -> Line {
    let (view, id) = (observed.view(), observed.view().id());
    let names: Vec<String> = view.members().iter().map(|m| name(observed, *m)).collect();
    let metadata = |m| view.metadata_of(m).map(|(k, v)| (k.to_owned(), Value::from(v)));
    let metadata: Vec<Map<_, _>> = view.members().iter().map(|m| metadata(*m).collect()).collect();
    let fields = json!({
        "creator": name(observed, id.creator), "id": id.id, "members": names,
        "merge": view.is_merge(), "coordinator": name(observed, view.coordinator()),
        "metadata": metadata, "groups": groups,
    });
    let text = match groups {
        1 => observed.to_string(),
        _ => format!("{observed} (group {group} of {groups})"),
    };
    Line { kind: "view", fields, text }
}
