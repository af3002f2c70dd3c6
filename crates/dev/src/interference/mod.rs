//! The interference matrix: does one workload or impaired member harm unrelated work?
//!
//! Each row runs one [`Disturbance`] beside all [victims](victim), in a new group. The [`scenario`] and
//! its [`member`] use only the public API. This command runs them in [`processes`], and the unit tests
//! run them in virtual time. See docs/internals/testing.md.

mod disturbance;
mod expected;
mod load;
mod member;
mod processes;
mod row;
mod scenario;
#[cfg(test)]
mod tests;
mod victim;

use clap::ValueEnum;
use disturbance::Disturbance;
use processes::Processes;
use rgroups_cli::failure::Failure;
use rgroups_cli::output;
use row::{Row, Verdict};
use std::process::ExitCode;

pub(crate) use processes::{MemberArgs, run_member};

/// The arguments of `interference`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The disturbances to run after the calm run [default: all].
    disturbances: Vec<Disturbance>,
    /// The transports to use.
    #[arg(long, value_delimiter = ',', default_value = "tcp,udp")]
    transport: Vec<Transport>,
    /// Print one JSON object per row.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Transport {
    Tcp,
    Udp,
}

impl Transport {
    fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

pub(crate) fn main(args: &Args) -> ExitCode {
    match rgroups_cli::block_on(run(args)) {
        Ok(code) => code.into(),
        Err(failure) => {
            failure.report(args.json);
            ExitCode::from(2)
        }
    }
}

/// Runs the matrix with real processes, and prints each row as soon as it is complete.
async fn run(args: &Args) -> Result<u8, Failure> {
    let mut disturbances = Disturbance::value_variants().to_vec();
    if !args.disturbances.is_empty() {
        disturbances.retain(|d| *d == Disturbance::Calm || args.disturbances.contains(d));
    }
    let mut unexpected_failures = 0;
    for &transport in &args.transport {
        if !args.json {
            output::line(&row::header(transport));
        }
        let mut calm = None;
        for &disturbance in &disturbances {
            let mut cluster = Processes::create(transport)?;
            let report = scenario::run(&mut cluster, disturbance).await.map_err(|error| {
                Failure::run(format!("cannot run {disturbance} on {}: {error:#}", transport.name()))
            })?;
            let calm = calm.get_or_insert_with(|| report.clone());
            let expected = expected::with_processes(transport, disturbance);
            let row = Row { transport, disturbance, report: &report, calm, expected };
            unexpected_failures += row.victims_with(Verdict::Failure).len();
            if args.json {
                output::object("interference", row.json());
            } else {
                output::line(&row.to_string());
            }
        }
    }
    if unexpected_failures > 0 {
        output::note(&format!("unexpected failures: {unexpected_failures}"));
        return Ok(1);
    }
    Ok(0)
}
