//! Renders a snapshot for a terminal.

use super::snapshot::{Member, Snapshot, list};
use crate::output::printable;
use std::time::Duration;

const COLUMNS: [&str; 11] = [
    "MEMBER",
    "ID",
    "VIEW",
    "STATE",
    "ADDRESS",
    "VERSION",
    "UPTIME",
    "IN/S",
    "OUT/S",
    "UNREAD",
    "BLOCKED BY",
];

/// Returns the text, with the last `history` view changes.
pub(super) fn render(snapshot: &Snapshot, history: usize) -> String {
    let mut lines = vec![format!("Cluster {}: {}", snapshot.cluster, snapshot.headline)];
    let problems = snapshot.problems.iter().filter(|problem| **problem != snapshot.headline);
    lines.extend(problems.map(|problem| format!("! {problem}")));
    for group in &snapshot.groups {
        lines.extend(
            group.coordination.iter().map(|text| format!("Store in view {}: {text}", group.view)),
        );
    }
    lines.push(String::new());
    let rows = snapshot.members.iter().map(|member| row(snapshot, member));
    lines.extend(table([COLUMNS.map(str::to_owned)].into_iter().chain(rows).collect()));
    if !snapshot.topics.is_empty() {
        lines.push(String::new());
        lines.extend(topic_table(snapshot));
    }
    if !snapshot.shards.is_empty() {
        lines.push(String::new());
        lines.extend(shard_table(snapshot));
    }
    if !snapshot.removed.is_empty() {
        lines.extend([String::new(), "Removed in the last 10 minutes:".to_owned()]);
        let rows =
            snapshot.removed.iter().map(|r| [r.ts.clone(), r.name.clone(), r.reason.clone()]);
        lines.extend(table(rows.collect()));
    }
    if history > 0 && !snapshot.timeline.is_empty() {
        lines.extend([String::new(), "Views, newest first:".to_owned()]);
        let changes = snapshot.timeline.iter().take(history);
        let rows =
            changes.map(|c| [c.ts.clone(), format!("{} ({})", c.view, c.size), c.text.clone()]);
        lines.extend(table(rows.collect()));
    }
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}

fn row(snapshot: &Snapshot, member: &Member) -> [String; 11] {
    let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_owned());
    let details = member.details.as_ref();
    let rates = details.and_then(|details| details.rates.as_ref());
    let uptime = |s: u64| humantime::format_duration(Duration::from_secs(s - s % precision(s)));
    let blockers = list(member.blocked_by.iter().map(|i| snapshot.members[*i].name.clone()));
    let titles = match (member.is_coordinator, member.is_store_leader) {
        (true, true) => " (coordinator, store leader)",
        (true, false) => " (coordinator)",
        (false, true) => " (store leader)",
        (false, false) => "",
    };
    [
        format!("{}{titles}", member.name),
        member.id.to_string(),
        snapshot.groups[member.group].view.clone(),
        member.state_text.clone(),
        or_dash(member.address.map(|at| at.to_string())),
        or_dash(
            details
                .map(|details| details.version.clone())
                .or_else(|| (!member.id.is_rgroups()).then(|| member.kind.to_owned())),
        ),
        or_dash(details.map(|details| uptime(details.uptime_s).to_string())),
        or_dash(rates.map(|rates| format!("{:.0}", rates.messages_received))),
        or_dash(rates.map(|rates| format!("{:.0}", rates.messages_sent))),
        or_dash(details.map(|details| format!("{} kB", details.unread_bytes / 1_000))),
        or_dash(Some(blockers).filter(|names| !names.is_empty())),
    ]
}

fn topic_table(snapshot: &Snapshot) -> Vec<String> {
    let name = |index: usize| snapshot.members[index].name.clone();
    let mut rows = vec![["TOPIC", "SLOWEST", "UNREAD", "OLDEST", "SUBSCRIBERS"].map(str::to_owned)];
    for topic in &snapshot.topics {
        let mut subscribers = list(topic.subscribers.iter().copied().map(name));
        if topic.subscribers_truncated {
            subscribers.push_str(" and possibly others");
        }
        rows.push([
            topic.name.clone(),
            topic.slowest.map_or_else(|| "-".to_owned(), name),
            format!("{} kB", topic.unread_bytes / 1_000),
            format!("{} s", topic.oldest_unread_s),
            subscribers,
        ]);
    }
    let mut lines = table(rows);
    if snapshot.topics_truncated {
        let count = snapshot.topics.len();
        lines.push(format!("Only the {count} topics with the oldest unread messages are listed."));
    }
    lines
}

fn shard_table(snapshot: &Snapshot) -> Vec<String> {
    let mut rows = vec![["SHARDS", "COUNT", "UNOWNED", "HOSTS"].map(str::to_owned)];
    for set in &snapshot.shards {
        let mut hosts = Vec::new();
        for host in &set.hosts {
            hosts.push(format!("{} ({})", snapshot.members[host.member].name, host.shards));
        }
        let hosts = if hosts.is_empty() { "-".to_owned() } else { hosts.join(", ") };
        rows.push([set.name.clone(), set.count.to_string(), set.unowned.len().to_string(), hosts]);
    }
    table(rows)
}

/// Returns the unit, in seconds, to which an uptime is rounded down.
fn precision(seconds: u64) -> u64 {
    match seconds {
        0..3_600 => 1,
        3_600..86_400 => 60,
        _ => 3_600,
    }
}

/// Aligns the columns.
fn table<const N: usize>(rows: Vec<[String; N]>) -> Vec<String> {
    /// Longer cells, which a peer can supply, do not widen their column.
    const MAX_WIDTH: usize = 60;
    let rows: Vec<_> = rows.into_iter().map(|row| row.map(|cell| printable(&cell))).collect();
    let width = |i: usize| rows.iter().map(|row| row[i].chars().count().min(MAX_WIDTH)).max();
    let widths: [usize; N] = std::array::from_fn(|i| width(i).unwrap_or(0));
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  "));
        cells.collect::<String>().trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}
