//! `map` on a map that the group's voters store.

use super::cbor::json as to_json;
use super::{Action, Printer};
use crate::args::MapArgs;
use crate::failure::Failure;
use crate::host_cluster;
use cbor2::Value as Cbor;
use rgroups::{Channel, Map, MapEvent};
use serde_json::json;

pub(super) async fn run(a: &MapArgs, action: Action<Cbor>, out: Printer) -> Result<u8, Failure> {
    host_cluster::run(&a.shared, async |ch| {
        host_cluster::note_if_volatile(ch, "map");
        let mut map = ch.map::<Cbor, Cbor>(&a.map).await?.timeout(a.within);
        if let Some(ttl) = a.ttl {
            map = map.with_ttl(ttl);
        }
        match action {
            Action::Get(key) => Ok(out.value(map.get(&key).await?.as_ref().map(to_json))),
            Action::Put(key, value) => Ok(map.put(key, value).await.map(|_| 0)?),
            Action::Del(key) => Ok(out.value(map.remove(key).await?.as_ref().map(to_json))),
            Action::List => list(&map, out).map(|()| 0),
            Action::Watch => watch(ch, &map, out).await,
        }
    })
    .await
}

fn list(map: &Map<Cbor, Cbor>, out: Printer) -> Result<(), Failure> {
    map.entries()?.iter().for_each(|(key, value)| out.entry(&to_json(key), &to_json(value)));
    Ok(())
}

/// Prints all entries, then every change.
async fn watch(ch: &Channel, map: &Map<Cbor, Cbor>, out: Printer) -> Result<u8, Failure> {
    let mut changes = map.changes();
    list(map, out)?;
    out.watching(ch);
    while let Some(event) = changes.next().await {
        match &event {
            MapEvent::Set { key, value, before } => {
                out.set(&to_json(key), &to_json(value), before.as_ref().map(to_json));
            }
            MapEvent::Removed { key, before } => out.removed(&to_json(key), &to_json(before)),
            MapEvent::Missed(events) => out.missed(*events),
            MapEvent::StateLost => {
                let text = "** state was lost: acknowledged writes may be missing";
                out.event("state_lost", json!({}), text);
            }
            MapEvent::Undecodable { why } => {
                let text = format!("** a changed entry is not valid CBOR: {why}");
                out.event("undecodable", json!({"why": why}), &text);
            }
            other => out.other(other),
        }
    }
    Err(Failure::run("cannot watch the map: the channel closed"))
}
