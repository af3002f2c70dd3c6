//! Options of `counter`, `lock` and `leader`.

use super::{JoinArgs, duration};
use clap::{Args, Subcommand, ValueEnum};
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct CounterArgs {
    /// Which counter.
    #[arg(value_name = "NAME")]
    pub(crate) counter: String,
    /// What is done with it.
    #[arg(value_enum)]
    pub(crate) action: CounterAction,
    /// Numbers that this needs.
    #[arg(value_name = "N", allow_negative_numbers = true)]
    pub(crate) numbers: Vec<i64>,
    #[command(flatten)]
    pub(crate) shared: SharedArgs,
    /// What it is if nobody has used it yet.
    #[arg(long, default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) initial: i64,
    /// How long the coordinator may take to answer.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) within: Duration,
    /// How often `watch` looks.
    #[arg(long, value_parser = duration, default_value = "1s", value_name = "TIME")]
    pub(crate) every: Duration,
}

/// Whose members share it.
#[derive(Debug, Args)]
pub(crate) struct SharedArgs {
    /// The cluster whose members share it. It is gone when the last of them is.
    #[arg(long, default_value = "shared")]
    pub(crate) cluster: String,
    /// Wait until the view has so many members before asking.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) members: usize,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

/// What is done with a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CounterAction {
    /// Print its value.
    Get,
    /// Give it the value N.
    Set,
    /// Add N to it (default 1), and print what it is then.
    Add,
    /// Give it the second value if it has the first one. Exit code 6: it has another, which is
    /// printed.
    Cas,
    /// Print its value, and again whenever it has changed, until stopped. Keeps it alive, too.
    Watch,
    /// Delete it: who uses it next begins with the initial value.
    Delete,
}

#[derive(Debug, Args)]
pub(crate) struct LockArgs {
    #[command(subcommand)]
    pub(crate) action: LockAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LockAction {
    /// Run a command while holding a lock.
    ///
    /// The command finds the name of the lock in RGROUPS_LOCK and its fencing token in
    /// RGROUPS_LOCK_TOKEN: a number that grows with every grant. Give it to what the lock protects, and
    /// let that refuse lower ones. If the lock is lost, the command and what it has started get SIGTERM,
    /// and SIGKILL after the time of grace.
    ///
    /// Exit codes: that of the command (128 and the number of a signal that ended it); 121 the lock was
    /// not obtained, in time or at all; 122 it was lost while the command ran; 123 not connected; 126
    /// and 127 the command cannot be run, or is not there; 2 and 3 wrong usage or configuration.
    ///
    /// Example: rgroups lock run deploy --wait 30s -- sh -c './deploy.sh --fence $RGROUPS_LOCK_TOKEN'
    Run(LockRunArgs),
    /// Print who has a lock, since when, and how many wait for it.
    ///
    /// Example: rgroups lock show deploy
    Show(LockShowArgs),
}

#[derive(Debug, Args)]
pub(crate) struct LockRunArgs {
    /// Which lock.
    #[arg(value_name = "NAME")]
    pub(crate) lock: String,
    /// The command and its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<String>,
    /// Wait for it for so long at most; default: until it is had.
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) wait: Option<Duration>,
    /// Do not wait: only if nobody has it.
    #[arg(long = "try", conflicts_with = "wait")]
    pub(crate) now_or_never: bool,
    /// How long the command may take to end after SIGTERM when the lock is lost.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) grace: Duration,
    #[command(flatten)]
    pub(crate) shared: SharedArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LockShowArgs {
    /// Which lock.
    #[arg(value_name = "NAME")]
    pub(crate) lock: String,
    /// How long the member that keeps the locks may take to answer.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) within: Duration,
    #[command(flatten)]
    pub(crate) shared: SharedArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LeaderArgs {
    /// The cluster.
    pub(crate) cluster: String,
    /// Print who leads now, and end. Exit code 5: nobody does within 10 s.
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}
