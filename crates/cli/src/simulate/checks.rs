//! Reports how many cases of each invariant the simulator checked, and how many it exempted because
//! a documented limit of the guarantees applied. Enforces floors: the minimum counts and shares of
//! checked cases given with `--floors`.

use super::output;
use crate::failure::Failure;
use rgroups_sim::oracle::floors::Floors;
use rgroups_sim::oracle::tally::{Counts, Tally};
use serde_json::{Value, json};
use std::path::Path;

/// Reads the file given to `--floors`.
pub(super) fn floors(file: &Path) -> Result<Floors, Failure> {
    let text = std::fs::read_to_string(file)
        .map_err(|e| Failure::run(format!("cannot read {}: {e}", file.display())))?;
    text.parse().map_err(|e| Failure::usage(format!("cannot parse {}: {e}", file.display())))
}

/// Prints the counts and the floors that were missed. Returns whether all floors were reached.
pub(super) fn report(tally: &Tally, floors: Option<&Floors>, json: bool) -> bool {
    let missed = floors.map(|f| f.missed(tally)).unwrap_or_default();
    if json {
        let invariants: Value = tally.rows().into_iter().map(|(i, c)| (i, object(c))).collect();
        output::object("checks", json!({"invariants": invariants, "missed_floors": missed}));
    } else {
        output::line(
            "invariant     checked   exempted  limits in docs/reference/guarantees.md (needed/cases)",
        );
        tally.rows().into_iter().for_each(|(i, c)| output::line(&row(i, c)));
        missed.iter().for_each(|m| output::line(m));
    }
    missed.is_empty()
}

fn object(counts: &Counts) -> Value {
    let limits = counts.limits.iter();
    let limits: Value =
        limits.map(|(l, e)| (l.anchor(), json!({"cases": e.cases, "needed": e.needed}))).collect();
    json!({"checked": counts.checked, "exempted": counts.exempted(), "limits": limits})
}

fn row(invariant: &str, counts: &Counts) -> String {
    let limits: Vec<String> =
        counts.limits.iter().map(|(l, e)| format!("{l} {}/{}", e.needed, e.cases)).collect();
    let (checked, exempted) = (counts.checked, counts.exempted());
    format!("{invariant:<10}{checked:>11}{exempted:>11}  {}", limits.join(", ")).trim_end().into()
}
