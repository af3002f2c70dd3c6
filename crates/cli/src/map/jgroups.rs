//! `map --jgroups`: a JGroups `ReplicatedHashMap`, of which every member holds a replica.

use super::{Action, Printer};
use crate::args::MapArgs;
use crate::failure::Failure;
use crate::values::json as to_json;
use crate::{host_cluster, join, output};
use rgroups::jgroups::{LostEntry, MapError, MapEvent, ReplicatedMap};
use rgroups::{Address, Channel, ObjectValue};
use serde_json::json;

pub(super) async fn run(
    a: &MapArgs,
    action: Action<ObjectValue>,
    out: Printer,
) -> Result<u8, Failure> {
    host_cluster::session(open(a), async |ch, map| {
        host_cluster::jgroups_ready(&a.shared, ch, "map", matches!(action, Action::Watch)).await?;
        match action {
            Action::Get(key) => Ok(out.value(map.get(key).as_ref().map(to_json))),
            Action::Put(key, value) => Ok(map.put(key, value).await.map(|_| 0)?),
            Action::Del(key) => Ok(out.value(map.remove(key).await?.as_ref().map(to_json))),
            Action::List => {
                list(&map, out);
                Ok(0)
            }
            Action::Watch => watch(ch, &map, out).await,
        }
    })
    .await
}

async fn open(a: &MapArgs) -> Result<(Channel, ReplicatedMap), Failure> {
    let (cluster, options) = (&a.shared.cluster, &a.shared.join);
    let config = options.connection.config()?;
    let builder = join::builder_with(options, config)?.administrative();
    // The stack must match the group's, so it decides whether changes are totally ordered.
    let opening = ReplicatedMap::builder(builder).timeout(a.timeout).unordered().open(cluster);
    match tokio::time::timeout(options.join_timeout, opening).await {
        Ok(Ok(map)) => Ok((map.channel().clone(), map)),
        Ok(Err(MapError::Connect(e))) => Err(join::connect_failure(cluster, &e)),
        Ok(Err(e)) => Err(e.into()),
        Err(_) => Err(join::timed_out(cluster, options)),
    }
}

fn list(map: &ReplicatedMap, out: Printer) {
    map.entries().iter().for_each(|(key, value)| out.entry(&to_json(key), &to_json(value)));
}

/// Prints all entries, then every change.
async fn watch(ch: &Channel, map: &ReplicatedMap, out: Printer) -> Result<u8, Failure> {
    let names = |members: &[Address]| -> Vec<String> {
        members.iter().map(|member| output::name(ch, *member)).collect()
    };
    let mut changes = map.changes();
    list(map, out);
    out.watching(ch);
    while let Some(event) = changes.next().await {
        match &event {
            MapEvent::Set { key, value, before } => {
                out.set(&to_json(key), &to_json(value), before.as_ref().map(to_json));
            }
            MapEvent::Removed { key, before } => out.removed(&to_json(key), &to_json(before)),
            MapEvent::Missed(events) => out.missed(Some(*events)),
            MapEvent::Merged { survivors, lost } => {
                let entry = |l: &LostEntry| {
                    let (ours, theirs) =
                        (l.ours.as_ref().map(to_json), l.theirs.as_ref().map(to_json));
                    json!({"key": to_json(&l.key), "ours": ours, "theirs": theirs})
                };
                let lost: Vec<_> = lost.iter().map(entry).collect();
                let text = format!(
                    "** partitions merged: kept the map replica of {}; {} local entries lost",
                    output::escaped(&names(survivors).join(", ")),
                    lost.len()
                );
                out.event("merged", json!({"survivors": names(survivors), "lost": lost}), &text);
            }
            MapEvent::Diverged { members, reason } => {
                let of = output::escaped(&names(members).join(", "));
                let text =
                    format!("** the map replicas of {of} may differ: {}", output::escaped(reason));
                out.event("diverged", json!({"members": names(members), "why": reason}), &text);
            }
            other => out.other(other),
        }
    }
    Err(Failure::run("cannot watch the map: the channel closed"))
}
