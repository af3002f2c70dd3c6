//! `store list` and `store inspect`: the objects of a running store, and of a backup.

use super::{as_client, backup_file};
use crate::args::{ListedKind, StoreClusterArgs};
use crate::failure::Failure;
use crate::output;
use clap::ValueEnum;
use rgroups::{
    Address, Channel, LockHolder, LockStatus, StoreBackup, StoreObject, StoreObjectKind,
    StoreObjectState,
};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// The number of objects that one request asks for.
const PAGE_LIMIT: usize = 2_000;

/// Returns the name of a member, not yet escaped.
type Names<'a> = &'a dyn Fn(Address) -> String;

/// Prints the objects of these kinds, or of all kinds, one page at a time.
pub(super) async fn list(
    a: &StoreClusterArgs,
    kinds: &[ListedKind],
    prefix: &str,
    json: bool,
) -> Result<u8, Failure> {
    let kinds = if kinds.is_empty() { ListedKind::value_variants() } else { kinds };
    as_client(a, async |ch| {
        output::await_names(ch, &ch.view()).await;
        let mut listed = Vec::new();
        for kind in kinds.iter().copied().map(object_kind) {
            if listed.contains(&kind) {
                continue;
            }
            listed.push(kind);
            let objects = ch.store_objects(kind).with_prefix(prefix);
            let mut cursor = None;
            loop {
                let page = objects.list_page(PAGE_LIMIT, cursor.as_ref()).await?;
                for object in &page.items {
                    print_object(kind, object, &|member| holder_name(ch, member, json), json);
                }
                cursor = page.next;
                if cursor.is_none() {
                    break;
                }
            }
        }
        Ok(0)
    })
    .await
}

/// Returns the name of a lock's holder. A holder that has crashed keeps its locks until its lease ends,
/// and this command knows only its address.
fn holder_name(ch: &Channel, member: Address, json: bool) -> String {
    let name = output::name(ch, member);
    if json || ch.view().contains(member) { name } else { format!("former member {name}") }
}

/// Verifies a backup and prints its summary, and with `lists_objects` its maps and counters.
pub(super) fn inspect(path: &Path, lists_objects: bool, json: bool) -> Result<u8, Failure> {
    let backup = StoreBackup::read(backup_file::open(path)?)
        .map_err(|e| backup_file::read_failure(path, &e))?;
    print_summary(&backup, json);
    if lists_objects {
        for kind in [StoreObjectKind::Map, StoreObjectKind::Counter] {
            for object in backup.objects(kind) {
                print_object(kind, &object, &|member| member.to_string(), json);
            }
        }
    }
    Ok(0)
}

fn print_summary(backup: &StoreBackup, json: bool) {
    let mut maps = 0;
    let mut total_entries = 0;
    for map in backup.objects(StoreObjectKind::Map) {
        if let StoreObjectState::Map { entries, .. } = map.state {
            maps += 1;
            total_entries += entries;
        }
    }
    let counters = backup.objects(StoreObjectKind::Counter).count();
    let since_epoch = Duration::from_micros(backup.revision());
    let changed_at = output::rfc3339(since_epoch.as_secs(), since_epoch.subsec_millis());
    if json {
        let fields = json!({
            "id": backup.id().to_string(), "revision": backup.revision(), "changed_at": changed_at,
            "bytes": backup.bytes(), "maps": maps, "entries": total_entries, "counters": counters,
        });
        return output::object("inspect", fields);
    }
    output::line(&format!("the backup of store {} is intact", backup.id()));
    output::line(&format!("revision: {} ({changed_at})", backup.revision()));
    output::line(&format!("size: {} bytes of the quota", backup.bytes()));
    output::line(&format!("maps: {maps}, entries: {total_entries}, counters: {counters}"));
}

fn object_kind(kind: ListedKind) -> StoreObjectKind {
    match kind {
        ListedKind::Maps => StoreObjectKind::Map,
        ListedKind::Counters => StoreObjectKind::Counter,
        ListedKind::Locks => StoreObjectKind::Lock,
        ListedKind::Semaphores => StoreObjectKind::Semaphore,
        ListedKind::Elections => StoreObjectKind::Election,
    }
}

/// Prints one line: `map stock: 3 entries`.
fn print_object(kind: StoreObjectKind, object: &StoreObject, names: Names<'_>, json: bool) {
    if json {
        let mut fields = state_json(&object.state, names);
        fields["kind"] = kind.to_string().into();
        fields["name"] = object.name.as_str().into();
        return output::object("object", fields);
    }
    let state = match &object.state {
        StoreObjectState::Map { entries: 1, .. } => "1 entry".to_owned(),
        StoreObjectState::Map { entries, .. } => format!("{entries} entries"),
        StoreObjectState::Counter { value, is_suspect: false, .. } => value.to_string(),
        StoreObjectState::Counter { value, .. } => format!("{value} (may be too low; must be set)"),
        StoreObjectState::Lock { permits, status, .. } => {
            let holders = describe_holders(kind, *permits, status, names);
            format!("{holders}, {} waiting", status.waiting)
        }
        other => format!("{other:?}"),
    };
    output::line(&format!("{kind} {}: {state}", output::escaped(&object.name)));
}

fn describe_holders(
    kind: StoreObjectKind,
    permits: u32,
    status: &LockStatus,
    names: Names<'_>,
) -> String {
    if kind == StoreObjectKind::Semaphore {
        return format!("{} of {permits} permits held", status.held);
    }
    let Some(holder) = status.holders.first() else { return "free".to_owned() };
    let member = output::escaped(&names(holder.member));
    let seconds = holder.held_for.as_secs_f64();
    if kind == StoreObjectKind::Election {
        format!("led by {member} for {seconds:.1} s (term {})", holder.token)
    } else {
        format!("held by {member} for {seconds:.1} s (token {})", holder.token)
    }
}

fn state_json(state: &StoreObjectState, names: Names<'_>) -> Value {
    let holder = |holder: &LockHolder| {
        let held_ms = u64::try_from(holder.held_for.as_millis()).unwrap_or(u64::MAX);
        json!({"member": names(holder.member), "token": holder.token, "held_ms": held_ms})
    };
    match state {
        StoreObjectState::Map { entries, .. } => json!({"entries": entries}),
        StoreObjectState::Counter { value, is_suspect, .. } => {
            json!({"value": value, "is_suspect": is_suspect})
        }
        StoreObjectState::Lock { permits, status, .. } => json!({
            "permits": permits, "held": status.held, "waiting": status.waiting,
            "holders": status.holders.iter().map(holder).collect::<Vec<_>>(),
        }),
        _ => json!({}),
    }
}
