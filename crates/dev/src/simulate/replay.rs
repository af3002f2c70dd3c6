//! `sim replay`: reruns one seed or saved scenario.
//!
//! Exit code 6 means that an invariant was violated, or that a declared coverage mark was missed.

use super::{Failure, marks, output, report};
use rgroups_sim::swarm;
use rgroups_sim::swarm::{Configuration, Generator, RunSpecSource, Selection};
use serde_json::json;
use std::path::Path;

/// Runs the seed or scenario file that `source` names.
pub(super) fn run(
    source: &str,
    generator: &Generator,
    selection: &Selection,
    save: Option<&Path>,
    hash_only: bool,
    json: bool,
) -> Result<u8, Failure> {
    let seed = source.parse::<u64>().ok();
    let scenario = match seed {
        Some(seed) => Configuration::draw(seed, &generator.run_spec(seed)),
        None => load(Path::new(source))?,
    };
    let selected = scenario.selected(selection);
    if let Some(path) = save {
        std::fs::write(path, selected.to_string())
            .map_err(|e| Failure::run(format!("cannot write {}: {e}", path.display())))?;
    }
    let (outcome, lines) = match seed {
        Some(seed) if *selection == Selection::default() => swarm::replay(seed, &scenario.run_spec),
        _ => swarm::run_configuration(&selected, true),
    };
    let hash = format!("{:016x}", outcome.transcript_hash);
    if json {
        let lines = if hash_only { Vec::new() } else { lines };
        output::object("transcript", json!({"seed": scenario.seed, "hash": hash, "lines": lines}));
    } else if hash_only {
        output::line(&hash);
    } else {
        for l in lines {
            output::line(&l);
        }
        output::line(&format!("transcript hash {hash}"));
    }
    let command = match seed {
        Some(seed) => scenario.run_spec.replay_command(seed),
        None => format!("cargo dev sim replay {source}"),
    };
    report(&outcome, &command, json);
    if !hash_only {
        marks::report_run(&outcome, json);
    }
    for mark in scenario.reaches.difference(&outcome.marks) {
        anstream::eprintln!("the scenario does not reach {mark}");
    }
    let passed = outcome.violations.is_empty() && scenario.reaches.is_subset(&outcome.marks);
    Ok(if passed { 0 } else { 6 })
}

/// Reads a saved scenario.
pub(super) fn load(path: &Path) -> Result<Configuration, Failure> {
    std::fs::read_to_string(path)
        .map_err(|e| Failure::run(format!("cannot read {}: {e}", path.display())))?
        .parse()
        .map_err(|e| Failure::usage(format!("cannot parse {}: {e}", path.display())))
}
