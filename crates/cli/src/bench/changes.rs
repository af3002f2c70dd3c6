//! The parent process of `join` and `crash`: kills and starts members, and measures when the others
//! install the new view.

use super::load::{Report, clock};
use super::result::median;
use super::team::{READY_TIMEOUT, Team};
use super::{baseline, team};
use crate::args::{ChangeArgs, Peer};
use crate::failure::Failure;
use crate::output;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The membership change that is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Join,
    Crash,
}

impl Change {
    fn name(self) -> &'static str {
        match self {
            Change::Join => "join",
            Change::Crash => "crash",
        }
    }
}

/// The timings of one crash and the following join, in milliseconds.
struct Row {
    /// The times from the kill until the first and the last survivor installed the new view.
    gone: (f64, f64),
    /// The duration of the new member's `connect`.
    joined: f64,
    /// The time from the start of `connect` until the last member installed the new view.
    seen: f64,
}

/// A function that extracts one metric from a round.
type Figure = fn(&Row) -> f64;

/// Starts the members of `team`, an empty set of worker processes, and runs all rounds. Also
/// returns the join time of the first member, in milliseconds.
async fn rounds(
    mut team: Team,
    a: &ChangeArgs,
    change: Change,
    json: bool,
) -> Result<(f64, Vec<Row>), Failure> {
    let alone = joined(&mut team, READY_TIMEOUT).await?.0;
    for _ in 1..a.team.nodes {
        joined(&mut team, READY_TIMEOUT).await?;
    }
    if !json && change == Change::Join {
        output::line(&format!("first {} started the group in {alone:.1} ms", team.label));
    }
    let mut rows = Vec::new();
    for number in 1..=a.rounds {
        let gone = killed(&mut team, a).await?;
        let (joined, seen) = joined(&mut team, a.team.timeout).await?;
        let row = Row { gone, joined, seen };
        if !json {
            output::line(&format!("round {number} ({}): {}", team.label, row.text(change)));
        }
        rows.push(row);
    }
    Ok((alone, rows))
}

/// Runs the command.
pub(super) async fn run(a: &ChangeArgs, change: Change, json: bool) -> Result<(), Failure> {
    team::check(&a.team)?;
    let java = match a.peer {
        Some(_) => Some(rounds(Team::of_java(&a.team, Peer::Watcher)?, a, change, json).await?),
        None => None,
    };
    let (alone, rows) = rounds(Team::new(&a.team, Peer::Watcher)?, a, change, json).await?;
    let median_of = |of: Figure| median(rows.iter().map(of).collect()).unwrap_or(0.0);
    let max_of = |of: Figure| rows.iter().map(of).fold(0.0, f64::max);
    let (first, last) = match change {
        Change::Join => (Row::joined as Figure, Row::seen as Figure),
        Change::Crash => (Row::first_removal_ms as Figure, Row::last_removal_ms as Figure),
    };
    let mut result = json!({
        "schema": 1, "bench": change.name(), "version": env!("CARGO_PKG_VERSION"),
        "transport": a.team.transport.name(), "nodes": a.team.nodes, "count": a.rounds,
        "oldest": a.oldest, "first_member_ms": alone,
        "config": a.team.stack.config, "define": a.team.stack.define,
        "rounds": rows.iter().map(Row::json).collect::<Vec<_>>(),
        "median": {"first_ms": median_of(first), "last_ms": median_of(last), "alone_ms": alone},
        "max": {"first_ms": max_of(first), "last_ms": max_of(last)},
    });
    let mut of_java = String::new();
    if let Some((their_first, theirs)) = java {
        of_java = baseline::compare(&mut result, "java", &rows, &theirs, &[("last_ms", last)]);
        baseline::compare(&mut result, "java", &[alone], &[their_first], &[("alone_ms", |ms| *ms)]);
    }
    if json {
        output::line(&result.to_string());
    } else {
        let (at, all) = match change {
            Change::Join => ("joined", "in all views"),
            Change::Crash => ("first view change", "last"),
        };
        output::line(&format!(
            "median:  {at} {:.1} ms, {all} {:.1} ms; at most {:.1} and {:.1} ms{of_java}",
            median_of(first),
            median_of(last),
            max_of(first),
            max_of(last)
        ));
    }
    Ok(())
}

/// Starts a member. Returns its join time and the time until all members had the new view, in
/// milliseconds.
async fn joined(team: &mut Team, timeout: Duration) -> Result<(f64, f64), Failure> {
    let number = team.add()?;
    let size = team.processes.len();
    let end = Instant::now() + timeout;
    let mut took = None;
    let mut seen = BTreeMap::new();
    while seen.len() < size || took.is_none() {
        match team.next(end, &seen).await? {
            (n, Report::Joined { took_us }) if n == number => took = Some(took_us * 1_000),
            (n, Report::View { members, at }) if members == size => {
                seen.insert(n, at);
            }
            _ => {}
        }
    }
    // The new member does not report when it called `connect`. It installs its first view when
    // `connect` returns, so the start time is the time of that view minus the join time.
    let took = took.unwrap_or(0);
    let began = seen.get(&number).map_or(0, |at| at.saturating_sub(took));
    let last = seen.into_values().max().unwrap_or(0);
    Ok((millis(took), millis(last.saturating_sub(began))))
}

/// Kills a member. Returns the times until the first and the last survivor had the new view, in
/// milliseconds.
async fn killed(team: &mut Team, a: &ChangeArgs) -> Result<(f64, f64), Failure> {
    let index = if a.oldest { 0 } else { team.processes.len() - 1 };
    let mut victim = team.processes.remove(index);
    let size = team.processes.len();
    let began = clock();
    victim.kill()?;
    let end = Instant::now() + a.team.timeout;
    let mut seen: BTreeMap<usize, u64> = BTreeMap::new();
    while seen.len() < size {
        if let (n, Report::View { members, at }) = team.next(end, &seen).await?
            && members == size
        {
            seen.insert(n, at);
        }
    }
    let after = |at: Option<&u64>| millis(at.map_or(0, |at| at.saturating_sub(began)));
    Ok((after(seen.values().min()), after(seen.values().max())))
}

fn millis(ns: u64) -> f64 {
    ns as f64 / 1e6
}

impl Row {
    /// Returns the time from the kill until the first survivor installed the new view.
    fn first_removal_ms(&self) -> f64 {
        self.gone.0
    }

    /// Returns the time from the kill until the last survivor installed the new view.
    fn last_removal_ms(&self) -> f64 {
        self.gone.1
    }

    /// Returns the duration of `connect`.
    fn joined(&self) -> f64 {
        self.joined
    }

    /// Returns the time from the start of `connect` until the last member installed the new view.
    fn seen(&self) -> f64 {
        self.seen
    }

    fn text(&self, change: Change) -> String {
        let (first, last) = self.gone;
        match change {
            Change::Join => {
                format!("joined in {:.1} ms, in all views after {:.1} ms", self.joined, self.seen)
            }
            Change::Crash => {
                format!("first view change after {first:.1} ms, last after {last:.1} ms")
            }
        }
    }

    fn json(&self) -> Value {
        json!({
            "gone_first_ms": self.gone.0, "gone_all_ms": self.gone.1,
            "joined_ms": self.joined, "seen_by_all_ms": self.seen,
        })
    }
}
