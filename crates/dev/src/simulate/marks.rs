//! Reports coverage marks, and searches for a scenario that reaches them (`sim reach`).

use super::{Failure, output, replay};
use crate::args::ReachArgs;
use rgroups_sim::swarm::{self, Configuration, Generator, Outcome, RunSpecSource, Summary};
use serde_json::{Value, json};

/// Prints the shrunk scenario of the first seed that passes and reaches the marks.
pub(super) fn reach(args: &ReachArgs, generator: &Generator, json: bool) -> Result<u8, Failure> {
    let saved = args.from.as_deref().map(replay::load).transpose()?;
    for seed in args.first..args.first.saturating_add(args.seeds) {
        let mut scenario = match &saved {
            Some(saved) => Configuration { seed, ..saved.clone() },
            None => Configuration::draw(seed, &generator.run_spec(seed)),
        };
        scenario.reaches.extend(&args.marks);
        let Some(shrunk) = swarm::shrink_to_marks(&scenario, args.within) else { continue };
        let text = shrunk.to_string();
        if json {
            output::object("scenario", json!({"seed": seed, "text": text}));
        } else {
            text.lines().for_each(output::line);
        }
        return Ok(0);
    }
    Err(Failure::run(format!("none of {} seeds passes and reaches the marks", args.seeds)))
}

/// Prints the marks that one run reached.
pub(super) fn report_run(outcome: &Outcome, json: bool) {
    let reached: Vec<String> = outcome.marks.iter().map(ToString::to_string).collect();
    if json {
        return output::object("reached", json!({"marks": reached}));
    }
    for mark in reached {
        output::line(&format!("reaches {mark}"));
    }
}

/// Prints the marks that no seed reached. With `full_table` or `json`, also prints the others.
pub(super) fn report_swarm(summary: &Summary, full_table: bool, json: bool) {
    let unreached: Vec<String> = summary.unreached_marks().map(|mark| mark.to_string()).collect();
    if json {
        let seeds: Value =
            summary.marks.iter().map(|(mark, seeds)| (mark.to_string(), json!(seeds))).collect();
        return output::object("marks", json!({"seeds": seeds, "unreached": unreached}));
    }
    if full_table {
        output::line(&format!("{:<64}{:>8}{:>12}", "coverage mark", "seeds", "first"));
        for (mark, seeds) in &summary.marks {
            let name = mark.to_string();
            let first = seeds.iter().min().copied().unwrap_or_default();
            output::line(&format!("{name:<64}{:>8}{first:>12}", seeds.len()));
        }
    }
    if unreached.is_empty() {
        output::line("every coverage mark was reached");
    } else {
        output::line(&format!("{} unreached marks: {}", unreached.len(), unreached.join(", ")));
    }
}
