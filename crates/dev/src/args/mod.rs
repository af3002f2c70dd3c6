//! Command-line arguments. Doc comments in this module are the `--help` text.

mod bench;
mod host;
mod link;
mod sim;

pub(crate) use bench::{
    BenchAction, BenchArgs, BenchMemberArgs, CallArgs, ChangeArgs, IdleArgs, Implementation, Level,
    McastArgs, MulticastOrder, RpcArgs, StoreArgs, TableArgs, TopicKind, WorkerArgs, WorkerRole,
};
pub(crate) use host::Host;
pub(crate) use link::Link;
pub(crate) use rgroups_cli::args::{StackArgs, Transport};
pub(crate) use sim::{ReachArgs, ScenarioOptions, SimAction, SimArgs};

use clap::Parser;
use rgroups_cli::args::{OutputArgs, duration};

/// Development tools for rgroups: the simulator, the benchmarks, the black-box fault test and the
/// interference matrix.
#[derive(Parser)]
#[command(name = "rgroups-dev", version, max_term_width = 100)]
pub(crate) enum Command {
    /// Run clusters in a deterministic, seeded simulator.
    ///
    /// Example: cargo dev sim run --seeds 100 --profile lossy --members 5
    Sim {
        #[command(flatten)]
        output: OutputArgs,
        #[command(flatten)]
        args: SimArgs,
    },
    /// Measure performance. `cargo dev-bench` runs this command in a fully optimized build.
    ///
    /// Members encrypt with a built-in cluster key, which is not secret. `--key-file` selects
    /// another key, and `--insecure` none. JGroups and etcd are never encrypted.
    ///
    /// Example: cargo dev-bench mcast --nodes 4 --time 5s
    Bench {
        #[command(flatten)]
        output: OutputArgs,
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
    /// Measure how load and impaired members affect unrelated work, with default settings.
    ///
    /// Runs four processes with a cluster key on emulated links of 100 Mbit/s, for about 20 s per row.
    /// Needs root and iproute2.
    ///
    /// Exit codes: 0 only known defects, 1 another cell failed, 2 the matrix could not run.
    ///
    /// Example: cargo dev interference --transport tcp bulk-topic frozen-member
    #[cfg(target_os = "linux")]
    Interference(crate::interference::Args),
    /// Run a member process of `interference` (internal).
    #[command(hide = true)]
    #[cfg(target_os = "linux")]
    InterferenceMember {
        #[command(flatten)]
        output: OutputArgs,
        #[command(flatten)]
        args: crate::interference::MemberArgs,
    },
    /// Run a worker process of `bench` (internal).
    #[command(hide = true)]
    BenchMember {
        #[command(flatten)]
        output: OutputArgs,
        #[command(flatten)]
        args: BenchMemberArgs,
    },
}

impl Command {
    /// Parses the command line, and fills in the values that follow from other options. Exits on a
    /// usage error.
    pub(crate) fn from_command_line() -> Self {
        let mut command = Self::parse();
        match &mut command {
            Command::Bench { args, .. } => args.action.complete(),
            Command::BenchMember { args, .. } => args.stack = args.stack.normalized(),
            _ => {}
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
