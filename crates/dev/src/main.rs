//! Development tools for rgroups: the [simulator](simulate), the [benchmarks](mod@bench), the
//! [black-box fault test](blackbox) and the [interference matrix](interference). Run them with `cargo dev`.

mod args;
mod bench;
#[cfg(unix)]
mod blackbox;
#[cfg(target_os = "linux")]
mod interference;
mod simulate;

use args::{BenchMemberArgs, Command};
use rgroups_cli::failure::Failure;
use rgroups_cli::{block_on, execute};
use std::process::ExitCode;

/// The log filter that applies without `--log`.
const DEFAULT_LOG: &str = "warn";

fn main() -> ExitCode {
    match Command::from_command_line() {
        Command::Sim { output, args } => {
            execute(&output, DEFAULT_LOG, || simulate::run(&args, output.json))
        }
        Command::Bench { output, args } => {
            execute(&output, DEFAULT_LOG, || block_on(bench::run(&args, output.json)))
        }
        Command::BenchMember { output, args } => {
            execute(&output, DEFAULT_LOG, || block_on(bench_member(args)))
        }
        #[cfg(unix)]
        Command::Blackbox(action) => blackbox::main(action),
        #[cfg(target_os = "linux")]
        Command::Interference(args) => interference::main(&args),
        #[cfg(target_os = "linux")]
        Command::InterferenceMember { output, args } => {
            execute(&output, "error", || block_on(interference::run_member(&args)))
        }
    }
}

/// Runs a benchmark worker as a task, like the request handlers of a service.
async fn bench_member(args: BenchMemberArgs) -> Result<u8, Failure> {
    let worker = tokio::spawn(async move { bench::process(&args).await });
    worker.await.map_err(|e| Failure::run(format!("the worker task failed: {e}")))?
}
