//! `map` on a map in the store.

use super::cbor::json as to_json;
use super::{Action, Printer};
use crate::args::MapArgs;
use crate::failure::Failure;
use crate::host_cluster;
use cbor2::Value as Cbor;
use rgroups::{Channel, Map, MapEvent};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

pub(super) async fn run(a: &MapArgs, action: Action<Cbor>, out: Printer) -> Result<u8, Failure> {
    host_cluster::run(&a.shared, a.timeout, async |ch| {
        let mut map = ch.map::<Cbor, Cbor>(&a.map).with_timeout(a.timeout);
        if let Some(ttl) = a.ttl {
            map = map.with_ttl(ttl);
        }
        let restricted = |prefix: &str| {
            ch.map::<String, Cbor>(&a.map).with_timeout(a.timeout).with_prefix(prefix)
        };
        match (action, &a.prefix) {
            (Action::Get(key), _) => Ok(out.value(map.get(&key).await?.as_ref().map(to_json))),
            (Action::Put(key, value), _) => Ok(map.put(key, value).await.map(|_| 0)?),
            (Action::Del(key), _) => Ok(out.value(map.remove(key).await?.as_ref().map(to_json))),
            (Action::List, None) => list(&map, out).await.map(|_| 0),
            (Action::List, Some(prefix)) => list(&restricted(prefix), out).await.map(|_| 0),
            (Action::Watch, None) => watch(ch, &map, out).await,
            (Action::Watch, Some(prefix)) => watch(ch, &restricted(prefix), out).await,
        }
    })
    .await
}

/// Prints all entries, and returns their revision.
async fn list<K>(map: &Map<K, Cbor>, out: Printer) -> Result<u64, Failure>
where
    K: Serialize + DeserializeOwned + Into<Cbor>,
{
    let listing = map.list().await?;
    for (key, entry) in listing.entries {
        out.entry(&to_json(&key.into()), &to_json(&entry.value));
    }
    Ok(listing.revision)
}

/// Prints all entries, then every change.
async fn watch<K>(ch: &Channel, map: &Map<K, Cbor>, out: Printer) -> Result<u8, Failure>
where
    K: Serialize + DeserializeOwned + Into<Cbor> + std::fmt::Debug,
{
    let revision = list(map, out).await?;
    let mut changes = map.changes_after(revision)?;
    out.watching(ch);
    while let Some(event) = changes.next().await {
        match event {
            MapEvent::Set { key, value, before, .. } => {
                out.set(&to_json(&key.into()), &to_json(&value), before.as_ref().map(to_json));
            }
            MapEvent::Removed { key, before, .. } => {
                out.removed(&to_json(&key.into()), &to_json(&before));
            }
            MapEvent::Missed => out.missed(None),
            MapEvent::StateLost => {
                let text = "** state was lost: acknowledged writes may be missing";
                out.event("state_lost", json!({}), text);
            }
            MapEvent::Undecodable { reason } => {
                let text = format!("** a changed entry is not valid CBOR: {reason}");
                out.event("undecodable", json!({"why": reason}), &text);
            }
            other => out.other(&other),
        }
    }
    Err(Failure::run("cannot watch the map: the channel closed"))
}
