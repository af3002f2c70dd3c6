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

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser};
use rgroups_cli::args::{Global, duration};

/// Development tools for rgroups: the simulator, the benchmarks, the black-box fault test and the
/// interference matrix.
#[derive(Parser)]
#[command(name = "rgroups-dev", version, max_term_width = 100)]
pub(crate) enum Command {
    /// Run clusters in a deterministic, seeded simulator.
    ///
    /// The seed or the script determines the stack, so the connection options are refused.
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
    /// another key, and `--insecure` none. JGroups and etcd are never encrypted.
    ///
    /// Example: cargo dev-bench mcast --nodes 4 --time 5s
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
        global: Global,
        #[command(flatten)]
        args: crate::interference::MemberArgs,
    },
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
        let matches = Self::command().get_matches();
        let mut command = Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
        if let Some((name, reason)) = command.fixed_stack()
            && let Some((_, options)) = matches.subcommand()
            && let Some(option) = given_stack_option(options)
        {
            let message = format!("`{option}` has no effect on `{name}`: {reason}");
            Self::command().error(ErrorKind::ArgumentConflict, message).exit();
        }
        match &mut command {
            Command::Bench { global, args } => {
                match &mut args.action {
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
            #[cfg(target_os = "linux")]
            Command::Interference(_) | Command::InterferenceMember { .. } => {}
        }
        command
    }

    /// Returns the subcommand's name and the reason, if the stack options cannot affect it.
    fn fixed_stack(&self) -> Option<(&'static str, &'static str)> {
        match self {
            Command::Sim { .. } => Some((
                "sim",
                "the seed determines the stack; use `set` in a scenario script to change an attribute",
            )),
            Command::Bench { args, .. } => match args.action {
                BenchAction::Idle(_) => Some(("bench idle", "it uses the in-process stack")),
                BenchAction::Compare { .. } => Some(("bench compare", "it starts no members")),
                _ => None,
            },
            _ => None,
        }
    }
}

/// Returns the name of an option of [`StackArgs`] that is on the command line. Environment variables
/// do not count, because they may be set for other commands.
fn given_stack_option(matches: &ArgMatches) -> Option<String> {
    let stack = StackArgs::augment_args(clap::Command::new("stack"));
    let option = stack.get_arguments().find(|option| {
        matches.value_source(option.get_id().as_str()) == Some(ValueSource::CommandLine)
    })?;
    match option.get_long() {
        Some(long) => Some(format!("--{long}")),
        None => option.get_short().map(|short| format!("-{short}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_consistent() {
        Command::command().debug_assert();
    }
}
