//! Reports how many cases of each invariant the simulator checked, and how many it exempted because
//! a documented limit of the guarantees applied. Also enforces the minimum counts and shares of
//! checked cases that are given with `--floors`.

use super::output;
use rgroups_cli::failure::Failure;
use rgroups_sim::oracle::tally::{Counts, Tally};
use rgroups_sim::oracle::thresholds::CheckThresholds;
use serde_json::{Value, json};
use std::path::Path;

/// Reads the file given to `--floors`.
pub(super) fn floors(file: &Path) -> Result<CheckThresholds, Failure> {
    let text = std::fs::read_to_string(file)
        .map_err(|e| Failure::run(format!("cannot read {}: {e}", file.display())))?;
    text.parse().map_err(|e| Failure::usage(format!("cannot parse {}: {e}", file.display())))
}

/// Prints the counts and the required minimums that were missed. Returns whether all minimums were
/// reached.
pub(super) fn report(tally: &Tally, floors: Option<&CheckThresholds>, json: bool) -> bool {
    let missed = floors.map(|f| f.missed(tally)).unwrap_or_default();
    if json {
        let invariants: Value = tally.rows().map(|(i, c)| (i.name(), object(c))).collect();
        output::object("checks", json!({"invariants": invariants, "missed_floors": missed}));
    } else {
        output::line(
            "invariant                   checked   exempted  limits in docs/reference/guarantees.md (needed/cases)",
        );
        tally.rows().for_each(|(i, c)| output::line(&row(i.name(), c)));
        missed.iter().for_each(|m| output::line(m));
    }
    missed.is_empty()
}

fn object(counts: &Counts) -> Value {
    let exemptions = counts.exemptions.iter();
    let exemptions: Value = exemptions
        .map(|(exemption, exempted_cases)| {
            (
                exemption.anchor(),
                json!({"cases": exempted_cases.cases, "needed": exempted_cases.needed}),
            )
        })
        .collect();
    json!({"checked": counts.checked, "exempted": counts.exempted(), "limits": exemptions})
}

fn row(invariant: &str, counts: &Counts) -> String {
    let exemptions: Vec<String> = counts
        .exemptions
        .iter()
        .map(|(exemption, exempted_cases)| {
            format!("{exemption} {}/{}", exempted_cases.needed, exempted_cases.cases)
        })
        .collect();
    let (checked, exempted) = (counts.checked, counts.exempted());
    format!("{invariant:<24}{checked:>11}{exempted:>11}  {}", exemptions.join(", "))
        .trim_end()
        .into()
}
