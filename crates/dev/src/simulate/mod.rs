//! `sim`: runs clusters in the deterministic simulator.
//!
//! Randomized runs use [`rgroups_sim::swarm`]. `explore` instead tries every interleaving of tail
//! repair or of a change of sequencer, with [`rgroups_sim::explore`].

mod checks;
mod coverage;
mod marks;
mod replay;
mod scale;
mod shrink;

use crate::args::{ScenarioOptions, SimAction, SimArgs};
use rgroups::Tier;
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use rgroups_sim::explore::{Exploration, Limits, Scenario, Victim};
use rgroups_sim::swarm::{Feature, Generator, Outcome, Profile, RunSpecSource, Selection};
use rgroups_sim::{explore, script, swarm};
use serde_json::json;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Number of seeds between progress reports.
const PROGRESS_SEEDS: u64 = 100;

/// Runs the command. Exit code 6: a check failed.
pub(crate) fn run(a: &SimArgs, json: bool) -> Result<u8, Failure> {
    match &a.action {
        SimAction::Run { seeds, first, scenario_options, threads, coverage, floors } => {
            let threads = threads.unwrap_or_else(processors).max(1);
            run_seeds(
                *first,
                *seeds,
                &generator(scenario_options)?,
                threads,
                *coverage,
                floors.as_deref(),
                json,
            )
        }
        SimAction::Replay { source, save, scenario_options, hash, only, quiet } => {
            let part = Selection { only: only.clone(), quiet: *quiet };
            replay::run(source, &generator(scenario_options)?, &part, save.as_deref(), *hash, json)
        }
        SimAction::Shrink { seed, scenario_options, within } => {
            shrink::shrink(*seed, &generator(scenario_options)?.run_spec(*seed), *within, json)
        }
        SimAction::Reach(args) => marks::reach(args, &generator(&args.scenario_options)?, json),
        SimAction::Scale { members, transport, kinds } => {
            let medium = transport.parse().map_err(Failure::usage)?;
            if members.iter().any(|n| !(3..=5_000).contains(n)) {
                return Err(Failure::usage("--members must be from 3 to 5000"));
            }
            Ok(scale::run(members, medium, *kinds, json))
        }
        SimAction::Explore { situation, losses, crashes, late, at_most, gone } => {
            let (losses, crashes, late) = (*losses, *crashes, *late);
            let limits = Limits { losses, crashes, delays: late, max_states: *at_most };
            explore(&cases(situation, gone.as_deref())?, &limits, json)
        }
        SimAction::Script { file } => run_script(file, json),
    }
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Builds the scenario generator from the options.
fn generator(scenario_options: &ScenarioOptions) -> Result<Generator, Failure> {
    fn parsed<T>(
        option: Option<&String>,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Failure> {
        option.map(|text| parse(text)).transpose().map_err(Failure::usage)
    }
    if scenario_options.members.is_some_and(|n| !(1..=100).contains(&n)) {
        return Err(Failure::usage("--members must be from 1 to 100"));
    }
    let features = [
        (
            Feature::SyncSends,
            scenario_options.sends.or((scenario_options.profile == "sends").then_some(true)),
        ),
        (Feature::ViewSynchrony, scenario_options.vsync),
        (Feature::TotalOrder, scenario_options.order),
        (Feature::Rpcs, scenario_options.calls),
        (Feature::Counters, scenario_options.counters),
        (Feature::StateTransfer, scenario_options.states),
        (Feature::Maps, scenario_options.maps),
        (Feature::Bursts, scenario_options.bursts),
        (Feature::HostNames, scenario_options.names),
        (Feature::DiscoveryStore, scenario_options.ping_store),
        (Feature::FewSeeds, scenario_options.few_seeds),
        (Feature::SparseMonitoring, scenario_options.sparse),
        (Feature::Proxies, scenario_options.proxies),
        (Feature::PathFaults, scenario_options.path_faults),
        (Feature::Topics, scenario_options.topics),
        (Feature::Ethernet, scenario_options.ethernet),
        (Feature::ClusterKey, scenario_options.keyed),
        (Feature::Variants, scenario_options.variants),
        (Feature::Flags, scenario_options.flags),
        (Feature::Payloads, scenario_options.payloads),
        (Feature::CorrelatedFaults, scenario_options.cascades),
    ];
    let generator = Generator {
        profiles: match scenario_options.profile.as_str() {
            "all" => Vec::new(),
            names => Profile::parse_list(names).map_err(Failure::usage)?,
        },
        members: scenario_options.members,
        stack: parsed(scenario_options.stack.as_ref(), str::parse)?,
        transport: parsed(scenario_options.transport.as_ref(), str::parse)?,
        features: features.into_iter().filter_map(|(f, on)| Some((f, on?))).collect(),
        uniform: scenario_options.uniform,
        #[cfg(feature = "mutants")]
        mutant: scenario_options.mutant.clone(),
        #[cfg(not(feature = "mutants"))]
        mutant: None,
    };
    generator.validate().map_err(Failure::usage)?;
    Ok(generator)
}

fn run_seeds(
    first: u64,
    n: u64,
    run_specs: &Generator,
    threads: usize,
    coverage: bool,
    floors: Option<&Path>,
    json: bool,
) -> Result<u8, Failure> {
    let floors = floors.map(checks::floors).transpose()?;
    let began = Instant::now();
    let done = AtomicU64::new(0);
    let summary = swarm::run(first..first + n, run_specs, threads, &|outcome| {
        report(outcome, &run_specs.run_spec(outcome.seed).replay_command(outcome.seed), json);
        let done = done.fetch_add(1, Ordering::Relaxed) + 1;
        if done.is_multiple_of(PROGRESS_SEEDS) && done < n {
            let seconds = began.elapsed().as_secs_f64();
            let left = seconds / done as f64 * (n - done) as f64;
            anstream::eprintln!("{done} of {n} seeds, {seconds:.0} s, about {left:.0} s to go");
        }
        true
    });
    let (failed, seconds) = (summary.failures.len(), began.elapsed().as_secs_f64());
    let t = &summary.total;
    if json {
        output::object(
            "summary",
            json!({
                "seeds": summary.seeds, "failed": failed, "seconds": seconds,
                "messages": t.messages, "deliveries": t.deliveries, "views": t.views,
                "simulated_seconds": t.time.as_secs_f64(),
            }),
        );
    } else {
        output::line(&format!(
            "{} seeds, {failed} failed; {} messages, {} deliveries, {} views, {:.0} s simulated \
             in {seconds:.1} s",
            summary.seeds,
            t.messages,
            t.deliveries,
            t.views,
            t.time.as_secs_f64()
        ));
    }
    report_tiers(&summary, json);
    let reached = checks::report(&summary.tally, floors.as_ref(), json);
    coverage::report(&summary.coverage, coverage, json);
    marks::report_swarm(&summary, coverage, json);
    Ok(if failed == 0 && reached { 0 } else { 6 })
}

/// Prints the number of runs and failures in each support tier.
fn report_tiers(summary: &swarm::Summary, json: bool) {
    for tier in Tier::ALL {
        let seeds = summary.seeds_in(tier);
        let failed = summary.failures_in(tier);
        if json {
            output::object("tier", json!({"tier": tier.name(), "seeds": seeds, "failed": failed}));
        } else {
            output::line(&format!("{tier} tier: {seeds} seeds, {failed} failed"));
        }
    }
}

/// Prints the violations of a failing seed, and the commands that replay and shrink it.
fn report(outcome: &Outcome, replay: &str, json: bool) {
    if outcome.violations.is_empty() {
        return;
    }
    let violations: Vec<String> = outcome.violations.iter().map(ToString::to_string).collect();
    if json {
        let o = json!({
            "seed": outcome.seed, "tier": outcome.tier.name(), "violations": violations,
            "replay": replay,
        });
        output::object("failure", o);
    } else {
        for v in violations {
            output::line(&format!("seed {} ({}): {v}", outcome.seed, outcome.tier));
        }
        output::line(&format!("  {replay}"));
        if let Some(options) =
            replay.strip_prefix(&format!("cargo dev sim replay {} ", outcome.seed))
        {
            output::line(&format!("  cargo dev sim shrink {} {options}", outcome.seed));
        }
    }
}

/// Returns the cases of a scenario that `--gone` selects: the crashed member and the name of the
/// case.
fn cases(scenario: &str, gone: Option<&str>) -> Result<Vec<(Victim, &'static str)>, Failure> {
    let all = match scenario {
        "tail-repair" => vec![(Victim::Member, "member"), (Victim::Coordinator, "coordinator")],
        "sequencer-change" => vec![(Victim::Sequencer, "sequencer")],
        _ => {
            return Err(Failure::usage(format!(
                "unknown scenario {scenario:?}; expected tail-repair or sequencer-change"
            )));
        }
    };
    let Some(gone) = gone else { return Ok(all) };
    if let Some(case) = all.iter().find(|(_, name)| *name == gone) {
        return Ok(vec![*case]);
    }
    let names: Vec<&str> = all.iter().map(|(_, name)| *name).collect();
    Err(Failure::usage(format!("--gone must be {}", names.join(" or "))))
}

/// Interval between progress reports during an exploration.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Explores every interleaving of each case, within `limits`, and prints the violations.
fn explore(cases: &[(Victim, &str)], limits: &Limits, json: bool) -> Result<u8, Failure> {
    let mut passed = true;
    for (victim, name) in cases {
        let began = Instant::now();
        let mut last_report = began;
        let found = explore::explore(&Scenario::new(*victim), limits, &mut |f: &Exploration| {
            if last_report.elapsed() >= PROGRESS_INTERVAL {
                last_report = Instant::now();
                let seconds = began.elapsed().as_secs_f64();
                anstream::eprintln!(
                    "{name} crashed: {} states, {} runs, longest run {} choices, {} untried, \
                     {} node states, {seconds:.0} s",
                    f.states,
                    f.runs,
                    f.longest,
                    f.untried_choices,
                    f.node_states,
                );
            }
        });
        passed &= found.violating_runs == 0;
        for f in &found.counterexamples {
            for v in &f.violations {
                output::line(&format!("{name}: {v}"));
            }
            f.path_description.iter().for_each(|step| output::line(&format!("  {step}")));
        }
        report_explored(name, &found, began.elapsed().as_secs_f64(), json);
    }
    Ok(if passed { 0 } else { 6 })
}

fn report_explored(name: &str, found: &Exploration, seconds: f64, json: bool) {
    if json {
        return output::object(
            "explored",
            json!({
                "gone": name, "states": found.states, "runs": found.runs,
                "unknown": found.agreement_unknown_runs, "broken": found.violating_runs,
                "outcomes": found.outcomes,
                "steps": found.steps, "longest": found.longest, "node_states": found.node_states,
                "node_steps": found.node_steps, "complete": found.complete, "seconds": seconds,
            }),
        );
    }
    output::line(&format!(
        "{name} crashed: {} states, {} transitions, {} finished runs ({} with agreement unknown, \
         {} with violations), {} outcomes, longest run {} choices; {} in {seconds:.0} s",
        found.states,
        found.steps,
        found.runs,
        found.agreement_unknown_runs,
        found.violating_runs,
        found.outcomes,
        found.longest,
        if found.complete { "complete" } else { "NOT complete" },
    ));
}

fn run_script(file: &Path, json: bool) -> Result<u8, Failure> {
    let ran = script::run_file(file, false)
        .map_err(|e| Failure::run(format!("cannot read {}: {e}", file.display())))?;
    let failures: Vec<String> =
        ran.failures.iter().map(|f| format!("{}:{}: {}", file.display(), f.line, f.text)).collect();
    if json {
        output::object("script", json!({"failures": failures, "transcript": ran.transcript}));
    } else {
        for l in &ran.transcript {
            output::line(l);
        }
        for f in &failures {
            anstream::eprintln!("{f}");
        }
    }
    Ok(if failures.is_empty() { 0 } else { 6 })
}
