//! Judges the results of one run, and formats them.

use super::Disturbance;
use super::Transport;
use super::member::Report;
use super::victim::{Cell, Victim};
use rgroups_cli::output::escaped;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Verdict {
    Pass,
    Failure,
    ExpectedFailure,
    UnexpectedPass,
}

pub(super) struct Row<'a> {
    pub(super) transport: Transport,
    pub(super) disturbance: Disturbance,
    pub(super) report: &'a Report,
    pub(super) calm: &'a Report,
    /// The victims that are [expected to fail](super::expected).
    pub(super) expected: Vec<Victim>,
}

fn width(victim: Victim) -> usize {
    match victim {
        Victim::Lock | Victim::StoreLeader | Victim::Membership | Victim::Goodput => 12,
        Victim::StoreWrite | Victim::Rpc | Victim::Publish => 29,
    }
}

/// Returns the legend and the column titles.
pub(super) fn header(transport: Transport) -> String {
    let mut text = String::from(
        "\nverdict, failures/attempts, longest delay (difference from the calm run)\n\
         xfail: an expected failure; xpass: passed although it is listed as one\n",
    );
    text += &format!("{:<19} {:>8}", transport.name(), "progress");
    for victim in Victim::ALL {
        text += &format!("  {:<1$}", victim.name(), width(victim));
    }
    text
}

fn delay_ms(cell: &Cell) -> Option<i64> {
    cell.max_delay.map(|delay| delay.as_millis() as i64)
}

impl Row<'_> {
    fn verdict(&self, victim: Victim, cell: &Cell) -> Verdict {
        match (cell.passes(), self.expected.contains(&victim)) {
            (true, false) => Verdict::Pass,
            (true, true) => Verdict::UnexpectedPass,
            (false, false) => Verdict::Failure,
            (false, true) => Verdict::ExpectedFailure,
        }
    }

    pub(super) fn victims_with(&self, verdict: Verdict) -> Vec<Victim> {
        let cells = self.report.cells.iter();
        let matching = cells.filter(|(victim, cell)| self.verdict(**victim, cell) == verdict);
        matching.map(|(victim, _)| *victim).collect()
    }

    fn calm_delay_ms(&self, victim: Victim) -> Option<i64> {
        self.calm.cells.get(&victim).and_then(delay_ms)
    }

    pub(super) fn json(&self) -> Value {
        let mut victims = Map::new();
        for (&victim, cell) in &self.report.cells {
            let fields = json!({
                "verdict": self.verdict(victim, cell),
                "attempts": cell.attempts,
                "failures": cell.failures,
                "first_error": cell.first_error,
                "max_delay_ms": delay_ms(cell),
                "calm_max_delay_ms": self.calm_delay_ms(victim),
            });
            victims.insert(victim.name().into(), fields);
        }
        json!({
            "transport": self.transport.name(),
            "disturbance": self.disturbance.to_string(),
            "progress": self.report.progress,
            "victims": victims,
        })
    }
}

impl fmt::Display for Row<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<19} {:>8}", self.disturbance, self.report.progress)?;
        for (&victim, cell) in &self.report.cells {
            let verdict = match self.verdict(victim, cell) {
                Verdict::Pass => "ok",
                Verdict::Failure => "FAIL",
                Verdict::ExpectedFailure => "xfail",
                Verdict::UnexpectedPass => "xpass",
            };
            let mut text = format!("{verdict} {}/{}", cell.failures, cell.attempts);
            if let (Some(delay), Some(calm)) = (delay_ms(cell), self.calm_delay_ms(victim)) {
                text += &format!(" {delay} ms ({:+})", delay - calm);
            }
            write!(f, "  {text:<0$}", width(victim))?;
        }
        for victim in self.victims_with(Verdict::Failure) {
            if let Some(error) = &self.report.cells[&victim].first_error {
                write!(f, "\n    {}: {}", victim.name(), escaped(error))?;
            }
        }
        Ok(())
    }
}
