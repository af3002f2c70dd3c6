//! `sim shrink`: minimizes the events of a failing seed.
//!
//! Exit code 6 means that an invariant was violated.

use super::{Failure, output};
use rgroups_sim::swarm;
use rgroups_sim::swarm::RunSpec;
use serde_json::json;
use std::time::Duration;

pub(super) fn shrink(
    seed: u64,
    run_spec: &RunSpec,
    time_limit: Duration,
    json: bool,
) -> Result<u8, Failure> {
    let found = swarm::shrink(seed, run_spec, time_limit, &mut |left| {
        anstream::eprintln!("shrinking: {left} events remain")
    });
    let Some(shrunk) = found else {
        return Err(Failure::run(format!("seed {seed} violates no invariant; nothing to shrink")));
    };
    let replay = run_spec.replay_command(seed) + &shrunk.selection.options();
    let violations: Vec<String> = shrunk.violations.iter().map(ToString::to_string).collect();
    if json {
        output::object(
            "shrunk",
            json!({
                "seed": seed, "drawn": shrunk.drawn, "script": shrunk.script, "runs": shrunk.runs,
                "minimal": shrunk.minimal, "quiet": shrunk.selection.quiet,
                "violations": violations, "replay": replay,
            }),
        );
        return Ok(6);
    }
    let (left, drawn, runs) = (shrunk.script.len(), shrunk.drawn, shrunk.runs);
    let how = if shrunk.minimal { "minimal" } else { "time limit reached" };
    output::line(&format!("# seed {seed}: {left} of {drawn} events, after {runs} runs; {how}"));
    shrunk.script.iter().for_each(|l| output::line(l));
    violations.iter().for_each(|v| output::line(&format!("# {v}")));
    output::line(&format!("# {replay}"));
    Ok(6)
}
