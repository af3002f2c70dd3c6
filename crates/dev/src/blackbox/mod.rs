//! A black-box fault test for rgroups; see `docs/internals/testing.md`.
//!
//! The [`run`] module starts [`member`] processes and injects faults into them and their
//! [`network`]. Each member writes what it observes through the public API as [`record`]s, and
//! [`check`] compares the resulting [`history`] with `docs/reference/guarantees.md`.
//!
//! The checker is independent of the simulator's oracles: of the workspace, this module uses only
//! `rgroups`. A repository test enforces that.

mod check;
mod cluster;
mod history;
mod member;
mod network;
mod record;
mod run;
mod scenario;

use anyhow::Result;
use clap::{Args, Subcommand};
use network::NetworkKind;
use scenario::Scenario;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The subcommands of `blackbox`.
#[derive(Subcommand)]
pub(crate) enum Action {
    /// Run scenarios for all stacks and orderings in turn.
    Soak {
        /// Start new scenarios until this many minutes have passed.
        #[arg(long)]
        minutes: u64,
        /// The seed of the first scenario. Default: random.
        #[arg(long)]
        seed: Option<u64>,
        #[command(flatten)]
        environment: Environment,
    },
    /// Run one scenario.
    Run {
        #[command(flatten)]
        scenario: Scenario,
        #[command(flatten)]
        environment: Environment,
    },
    /// Check a saved history again.
    Check {
        /// The directory of a failed run.
        dir: PathBuf,
    },
    /// A member process; started by the other commands.
    #[command(hide = true)]
    Member {
        /// A `member::Setup` in JSON.
        setup: String,
    },
}

#[derive(Args)]
pub(crate) struct Environment {
    /// Where the members run. Default: namespaces if they are available, otherwise loopback.
    #[arg(long)]
    network: Option<NetworkKind>,
    /// The directory for histories. Only those of failed runs are kept.
    #[arg(long, default_value = "target/blackbox")]
    dir: PathBuf,
}

impl Environment {
    fn network(&self) -> NetworkKind {
        self.network.unwrap_or_else(NetworkKind::detect)
    }
}

/// Runs the `blackbox` command.
pub(crate) fn main(action: Action) -> ExitCode {
    let passed = match action {
        Action::Soak { minutes, seed, environment } => {
            let seed = seed.unwrap_or_else(|| fastrand::u64(..1_000_000_000));
            soak(Duration::from_secs(60 * minutes), seed, &environment)
        }
        Action::Run { scenario, environment } => {
            run_one(&scenario, environment.network(), &environment.dir).map(|r| r.passed())
        }
        Action::Check { dir } => history::History::load(&dir).map(|history| {
            let report = check::check(&history);
            print!("{report}");
            report.passed()
        }),
        Action::Member { setup } => member::main(&setup).map(|()| true),
    };
    match passed {
        Ok(passed) => ExitCode::from(u8::from(!passed)),
        Err(e) => {
            eprintln!("error: {e:#}");
            ExitCode::from(2)
        }
    }
}

fn soak(duration: Duration, first_seed: u64, environment: &Environment) -> Result<bool> {
    let (start, network) = (Instant::now(), environment.network());
    let mut total = check::Report::default();
    let (mut runs, mut failed) = (0, 0);
    for scenario in Scenario::cycle(first_seed).take_while(|_| start.elapsed() < duration) {
        let report = run_one(&scenario, network, &environment.dir)?;
        runs += 1;
        failed += u32::from(!report.passed());
        total.add_counts(&report);
    }
    print!("{failed} of {runs} runs failed in {} s\n{total}", start.elapsed().as_secs());
    Ok(failed == 0)
}

fn run_one(scenario: &Scenario, network: NetworkKind, parent: &Path) -> Result<check::Report> {
    println!("run {scenario} --network {network}");
    let dir = parent.join(format!("{}-{}", scenario.label(), std::process::id()));
    let report = run::run(scenario, network, &dir)?;
    print!("{report}");
    if report.passed() {
        std::fs::remove_dir_all(&dir)?;
    } else {
        println!("  history: {}", dir.display());
    }
    Ok(report)
}
