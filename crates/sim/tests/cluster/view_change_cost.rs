//! Measures the cost of a view change, with and without view synchrony, for the simulator table in
//! `docs/internals/scale.md`. By default only the small groups are measured and compared
//! with the table. To measure all sizes and regenerate the table, run:
//!
//! ```text
//! RGROUPS_REWRITE=1 cargo test --profile swarm -p rgroups-sim --test cluster view_change_cost::
//! ```
//!
//! A member holds back new multicasts from `Trace::TailRepair` with the step `"frozen"` until it
//! installs the next view.

use rgroups_core::plan::StackPlan;
use rgroups_core::{Duration, Time, Trace, View};
use rgroups_sim::connections::Incarnation;
use rgroups_sim::history::EventKind;
use rgroups_sim::network::Link;
use rgroups_sim::{Cluster, Settings};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

const SMALL: [usize; 2] = [3, 10];
const LARGE: [usize; 2] = [50, 200];
/// The markers that enclose the generated table.
const BEGIN: &str = "<!-- simulator -->\n";
const END: &str = "<!-- end -->";
/// How long traffic, such as acknowledgements, is still counted after the last installation.
const TRAILING_PERIOD: Duration = Duration::from_secs(1);

/// The cause of the view change.
#[derive(Clone, Copy)]
enum Change {
    Join,
    Leave,
    Crash,
}

impl Change {
    const ALL: [(Change, &str); 3] =
        [(Change::Join, "join"), (Change::Leave, "leave"), (Change::Crash, "crash")];
}

/// A row of the table.
#[derive(Debug)]
struct Row {
    /// Group size, cause of the change and kind of view.
    key: [String; 3],
    /// Time from the coordinator's acceptance of the view until all members have installed it, in
    /// ms.
    installed: f64,
    messages: f64,
    bytes: f64,
    /// Longest time for which a member held back its multicasts, in ms.
    held: f64,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [members, change, views] = &self.key;
        let Row { installed, messages, bytes, held, .. } = self;
        write!(
            f,
            "| {members} | {change} | {views} | {installed:.1} | {messages} | {bytes} | {held:.1} |"
        )
    }
}

impl Row {
    fn read(line: &str) -> Option<Self> {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [members, change, views, installed, messages, bytes, held] = cells[..] else {
            return None;
        };
        let number = |s: &str| s.parse::<f64>().ok();
        Some(Self {
            key: [members, change, views].map(str::to_owned),
            installed: number(installed)?,
            messages: number(messages)?,
            bytes: number(bytes)?,
            held: number(held)?,
        })
    }

    /// Returns whether the two rows agree within 10%, or within a small absolute tolerance.
    fn is_close_to(&self, other: &Row) -> bool {
        let close = |a: f64, b: f64, tolerance: f64| (a - b).abs() <= tolerance.max(b * 0.1);
        self.key == other.key
            && close(self.installed, other.installed, 0.2)
            && close(self.messages, other.messages, 3.0)
            && close(self.bytes, other.bytes, 200.0)
            && close(self.held, other.held, 0.2)
    }
}

fn millis(d: Duration) -> f64 {
    d.as_nanos() as f64 / 1e6
}

/// Measures one view change in an idle group on links with a delay of 1 ms.
fn measure(members: usize, change: (Change, &str), synchronous: bool) -> Row {
    let plan = StackPlan::udp();
    let plan = if synchronous { plan.with("GMS", "view_synchrony", "true") } else { plan };
    let link = Link { delay: Duration::from_millis(1), jitter: Duration::ZERO, ..Link::lan() };
    let settings = Settings { link, sampling: None, keep_lines: false, ..Settings::new(5, plan) };
    let mut c = Cluster::new(settings);
    let names: Vec<String> = (0..members).map(|n| format!("M{n}")).collect();
    c.start(&names[0]);
    c.run_for(Duration::from_secs(5));
    names[1..].iter().for_each(|n| c.start(n));
    await_common_view(&mut c, members);
    c.run_for(Duration::from_secs(5));

    c.count_traffic();
    let first_entry = c.history().entries.len();
    let (change, name) = change;
    let expected = match change {
        Change::Join => {
            c.start("J");
            members + 1
        }
        Change::Leave => {
            c.leave(&names[members / 2]);
            members - 1
        }
        Change::Crash => {
            c.crash(&names[members / 2]);
            members - 1
        }
    };
    let view = await_common_view(&mut c, expected);
    c.run_for(TRAILING_PERIOD);
    let traffic = c.count_traffic();
    let is_counted =
        |kind: &str| ["GMS", "STABLE", "NAKACK2", "UNICAST3"].iter().any(|p| kind.starts_with(p));
    let (mut messages, mut bytes) = (0, 0);
    for (_, amount) in traffic.kinds().filter(|(kind, _)| is_counted(kind)) {
        messages += amount.messages;
        bytes += amount.bytes;
    }

    let entries = &c.history().entries[first_entry..];
    let mut hold_started: Vec<(Incarnation, Time)> = Vec::new();
    let mut installed: Vec<(Incarnation, Time)> = Vec::new();
    for f in entries {
        match (&f.event, f.incarnation) {
            (
                EventKind::Trace(Trace::TailRepair { view: v, step: "frozen" }),
                Some(incarnation),
            ) if *v == view.id => {
                hold_started.push((incarnation, f.at));
            }
            (EventKind::View(v), Some(incarnation)) if v.id == view.id => {
                installed.push((incarnation, f.at))
            }
            _ => {}
        }
    }
    let coordinator = c.incarnation(&names[0]).expect("the coordinator is running");
    let of = |list: &[(Incarnation, Time)], incarnation| {
        list.iter().find(|(l, _)| *l == incarnation).map(|(_, at)| *at)
    };
    let accepted = of(&hold_started, coordinator)
        .or(of(&installed, coordinator))
        .expect("the coordinator has the view");
    let last = installed.iter().map(|(_, at)| *at).max().expect("the view was installed");
    let hold = |(incarnation, at): &(Incarnation, Time)| {
        of(&installed, *incarnation).map(|i| i.since(*at))
    };
    let held =
        hold_started.iter().filter_map(hold).max().filter(|_| synchronous).unwrap_or_default();
    let views = if synchronous { "synchronous" } else { "plain" };
    Row {
        key: [members.to_string(), name.to_owned(), views.to_owned()],
        installed: millis(last.since(accepted)),
        messages: messages as f64,
        bytes: bytes as f64,
        held: millis(held),
    }
}

/// Runs until all running members share one view of size `members`.
fn await_common_view(c: &mut Cluster, members: usize) -> Arc<View> {
    let one = |c: &Cluster| {
        let mut first = None;
        c.views().all(|v| {
            v.is_some_and(|v| v.members.len() == members && *first.get_or_insert(v.id) == v.id)
        })
    };
    assert!(c.run_until(Duration::from_secs(120), one), "no common view of {members} members");
    let view = c.views().flatten().next().map(Arc::clone);
    view.expect("a member is running")
}

fn rows(sizes: &[usize]) -> Vec<Row> {
    let mut rows = Vec::new();
    for members in sizes {
        for change in Change::ALL {
            for synchronous in [false, true] {
                rows.push(measure(*members, change, synchronous));
            }
        }
    }
    rows
}

#[test]
fn view_change_cost_table_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals/scale.md");
    let page = std::fs::read_to_string(&path).expect("failed to read the page");
    let (before, rest) = page.split_once(BEGIN).expect("the page has a begin marker");
    let (table, after) = rest.split_once(END).expect("the page has an end marker");
    if std::env::var_os("RGROUPS_REWRITE").is_some() {
        let mut text = String::from(
            "| members | change | views | installed everywhere (ms) | messages | bytes | sends held (ms) |\n\
             |---:|---|---|---:|---:|---:|---:|\n",
        );
        for row in rows(&[SMALL, LARGE].concat()) {
            println!("{row}");
            text += &format!("{row}\n");
        }
        std::fs::write(&path, format!("{before}{BEGIN}{text}{END}{after}"))
            .expect("failed to write the page");
        return;
    }
    let written: Vec<Row> = table.lines().filter_map(Row::read).collect();
    assert_eq!(written.len(), (SMALL.len() + LARGE.len()) * 6, "number of table rows");
    let stale: Vec<String> = rows(&SMALL)
        .iter()
        .filter(|row| !written.iter().any(|w| row.is_close_to(w)))
        .map(Row::to_string)
        .collect();
    assert!(
        stale.is_empty(),
        "the table is stale; run with RGROUPS_REWRITE=1. Measured:\n{}",
        stale.join("\n")
    );
}
