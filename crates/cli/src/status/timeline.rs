//! Combines the histories of all members into one timeline of views.

use super::snapshot::{Names, list, reports};
use crate::output;
use rgroups::{Address, ObservedView, Removal, ViewChange};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

const MAX_CHANGES: usize = 100;
/// How long a member that did not leave voluntarily is listed as removed.
const REMOVED_FOR: Duration = Duration::from_secs(600);

/// One view change.
#[derive(Debug, Serialize)]
pub(super) struct Change {
    pub(super) ts: String,
    pub(super) view: String,
    pub(super) size: u32,
    /// `join`, `leave`, `removal` or `merge`.
    kind: &'static str,
    pub(super) text: String,
}

/// A member that was removed recently, other than by leaving.
#[derive(Debug, Serialize)]
pub(super) struct Removed {
    pub(super) id: Address,
    pub(super) name: String,
    pub(super) ts: String,
    pub(super) reason: String,
}

/// Returns the changes and the removed members, both newest first.
pub(super) fn build(views: &[ObservedView], names: &Names) -> (Vec<Change>, Vec<Removed>) {
    let mut by_view = BTreeMap::<_, ViewChange>::new();
    for change in reports(views).flat_map(|report| &report.history) {
        let known = by_view.entry((change.view.id, change.view.creator));
        known.and_modify(|known| combine(known, change)).or_insert_with(|| change.clone());
    }
    let mut changes: Vec<ViewChange> = by_view.into_values().collect();
    changes.sort_by_key(|change| change.unix_ms);
    discount_missed_leaves(&mut changes);
    let newest_first = || changes.iter().rev().take(MAX_CHANGES);
    let timestamp = |c: &ViewChange| output::rfc3339(c.unix_ms / 1_000, (c.unix_ms % 1_000) as u32);
    let change = |change: &ViewChange| {
        let (kind, text) = describe(change, names);
        let view = names.of_view(change.view);
        Change { ts: timestamp(change), view, size: change.size, kind, text }
    };
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let is_recent = |c: &&ViewChange| Duration::from_millis(c.unix_ms) + REMOVED_FOR > now;
    let (mut removed, mut seen) = (Vec::new(), BTreeSet::new());
    for change in newest_first().filter(is_recent) {
        for (id, why) in &change.removed {
            if seen.insert(*id) && why.by().is_some() {
                let (name, reason) = (names.of(*id), reason(why, names));
                removed.push(Removed { id: *id, name, ts: timestamp(change), reason });
            }
        }
    }
    (newest_first().map(change).collect(), removed)
}

/// A member that has missed a leave removes the leaver later, by a suspicion or in a merge. That is
/// no fault of the leaver.
fn discount_missed_leaves(changes: &mut [ViewChange]) {
    let mut left = BTreeSet::new();
    for change in changes {
        if change.merged_groups > 0 {
            change.removed.retain(|(member, _)| !left.contains(member));
        }
        for (member, why) in &mut change.removed {
            if *why == Removal::Left || left.contains(member) {
                left.insert(*member);
                *why = Removal::Left;
            }
        }
    }
}

/// Adds to `known` the knowledge of another member about the same view.
fn combine(known: &mut ViewChange, other: &ViewChange) {
    known.unix_ms = known.unix_ms.min(other.unix_ms);
    known.merged_groups = known.merged_groups.max(other.merged_groups);
    if other.joined.len() > known.joined.len() {
        known.joined.clone_from(&other.joined);
    }
    for (member, why) in &other.removed {
        match known.removed.iter_mut().find(|(m, _)| m == member) {
            Some((_, known)) if why > known => *known = why.clone(),
            Some(_) => {}
            None => known.removed.push((*member, why.clone())),
        }
    }
}

fn describe(change: &ViewChange, names: &Names) -> (&'static str, String) {
    let (mut kind, mut parts) = ("join", Vec::new());
    let mut by_reason = BTreeMap::new();
    for (member, why) in &change.removed {
        // Suspicions that differ only in a duration share one phrase.
        let mut similar = why.clone();
        if let Removal::Suspected { evidence: Some(text), .. } = &mut similar {
            text.retain(|c| !c.is_ascii_digit());
        }
        by_reason.entry(similar).or_insert((why, Vec::new())).1.push(names.of(*member));
    }
    for (why, members) in by_reason.into_values().rev() {
        if *why == Removal::Left {
            parts.push(format!("{} left", list(members)));
            kind = if kind == "join" { "leave" } else { kind };
        } else {
            parts.push(format!("{} removed: {}", list(members), reason(why, names)));
            kind = "removal";
        }
    }
    let joined = list(change.joined.iter().map(|member| names.of(*member)));
    if change.merged_groups > 0 {
        parts.insert(0, format!("{} groups merged", change.merged_groups));
        kind = "merge";
    } else if change.view.id == 0 {
        parts.push(format!("{joined} created the group"));
    } else if !change.joined.is_empty() {
        parts.push(format!("{joined} joined"));
    }
    (kind, parts.join("; "))
}

fn reason(why: &Removal, names: &Names) -> String {
    match why {
        Removal::Suspected { by, evidence } => {
            let evidence =
                evidence.as_deref().unwrap_or("its failure detector reported the member");
            format!("suspected by {}: {evidence}", names.of(*by))
        }
        Removal::Evicted { by, reason } => format!("evicted by {}: {reason}", names.of(*by)),
        Removal::LeftIncomplete => "it left before all its messages had arrived".to_owned(),
        Removal::Excluded { by } => {
            format!("excluded by {}: it granted no credit, or a link failed", names.of(*by))
        }
        _ => "no responding member has recorded the reason".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn change(merged_groups: u32, removed: &[(Address, Removal)]) -> ViewChange {
        let view = rgroups::ViewId { creator: Address::from_bits(9), id: 1 };
        let change = json!({
            "view": view, "unix_ms": 0, "size": 1, "merged_groups": merged_groups, "joined": [],
            "removed": removed,
        });
        serde_json::from_value(change).expect("a view change")
    }

    #[test]
    fn later_removals_of_a_member_that_left_are_not_faults() {
        let (leaver, crashed) = (Address::from_bits(1), Address::from_bits(2));
        let both = [(leaver, Removal::Unknown), (crashed, Removal::Unknown)];
        let mut changes =
            [change(0, &[(leaver, Removal::Left)]), change(0, &both), change(2, &both)];
        discount_missed_leaves(&mut changes);
        assert_eq!(changes[1].removed, [(leaver, Removal::Left), (crashed, Removal::Unknown)]);
        assert_eq!(changes[2].removed, [(crashed, Removal::Unknown)]);
    }
}
