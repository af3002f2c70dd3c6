//! Command-line arguments. Doc comments in this module are the `--help` text.

mod bench;
mod host;
mod link;
mod sim;

pub(crate) use bench::{
    BenchAction, BenchArgs, BenchMemberArgs, CallArgs, ChangeArgs, IdleArgs, Implementation, Level,
    McastArgs, MulticastOrder, RpcArgs, StoreArgs, TableArgs, TopicKind, TopicsArgs, WorkerArgs,
    WorkerRole,
};
pub(crate) use host::Host;
pub(crate) use link::Link;
pub(crate) use rgroups_cli::args::{StackArgs, Transport};
pub(crate) use sim::{ReachArgs, ScenarioOptions, SimAction, SimArgs};

use clap::Parser;
use rgroups_cli::args::{Global, duration};

/// Development tools for rgroups: the simulator, the benchmarks and the black-box fault test.
#[derive(Parser)]
#[command(name = "rgroups-dev", version, max_term_width = 100)]
pub(crate) enum Command {
    /// Run clusters in a deterministic, seeded simulator.
    ///
    /// Example: cargo dev sim run --seeds 100 --profile lossy --members 5
    Sim {
        #[command(flatten)]
        global: Global,
        #[command(flatten)]
        args: SimArgs,
    },
    /// Measure performance. `cargo dev-bench` runs this command in a fully optimized build.
    ///
    /// Members encrypt with a built-in cluster key, which is not secret. `--key-file` selects
    /// another key, and `--insecure` none. Other systems and bare sockets are never encrypted.
    ///
    /// Example: cargo dev-bench mcast --nodes 4 --time 5s --floor
    Bench {
        #[command(flatten)]
        global: Global,
        #[command(flatten)]
        args: BenchArgs,
    },
    /// Run member processes under random load and faults, and check the documented guarantees.
    ///
    /// Exit codes: 0 no violation, 1 a violation, 2 the test could not run.
    ///
    /// Example: cargo dev blackbox soak --minutes 20
    #[command(subcommand)]
    #[cfg(unix)]
    Blackbox(crate::blackbox::Action),
    /// Run a worker process of `bench` (internal).
    #[command(hide = true)]
    BenchMember {
        #[command(flatten)]
        global: Global,
        #[command(flatten)]
        args: BenchMemberArgs,
    },
}

impl Command {
    /// Parses the command line, and copies the stack options into the arguments of the subcommand.
    /// Exits on a usage error.
    pub(crate) fn from_command_line() -> Self {
        let mut command = Self::parse();
        match &mut command {
            Command::Bench { global, args } => {
                match &mut args.action {
                    BenchAction::Topics(a) => a.stack = global.stack.normalized(),
                    BenchAction::Store(a) => a.stack = global.stack.normalized(),
                    BenchAction::Table(a) | BenchAction::Overload(a) => {
                        a.stack = global.stack.normalized();
                    }
                    _ => {}
                }
                if let Some(workers) = args.action.workers() {
                    workers.complete(global.stack.normalized());
                }
            }
            Command::BenchMember { global, args } => args.stack = global.stack.normalized(),
            Command::Sim { .. } => {}
            #[cfg(unix)]
            Command::Blackbox(_) => {}
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn clap_definition_is_consistent() {
        Command::command().debug_assert();
    }
}
