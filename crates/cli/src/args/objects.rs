//! Arguments of `counter`, `lock` and `leader`.

use super::{JoinArgs, duration};
use clap::{Args, Subcommand, ValueEnum};
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct CounterArgs {
    /// Counter name.
    #[arg(value_name = "NAME")]
    pub(crate) counter: String,
    /// Operation to perform.
    #[arg(value_enum)]
    pub(crate) action: CounterAction,
    /// Operands of the operation.
    #[arg(value_name = "N", allow_negative_numbers = true)]
    pub(crate) numbers: Vec<i64>,
    #[command(flatten)]
    pub(crate) shared: HostClusterArgs,
    /// Initial value, if the counter does not exist yet.
    #[arg(long, default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) initial: i64,
    /// Maximum time to wait for the coordinator's response.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) within: Duration,
    /// Polling interval of `watch`.
    #[arg(long, value_parser = duration, default_value = "1s", value_name = "TIME")]
    pub(crate) every: Duration,
}

/// Options for joining the cluster that hosts a counter or lock.
#[derive(Debug, Args)]
pub(crate) struct HostClusterArgs {
    /// Cluster that hosts the counter or lock, which ceases to exist when the last member leaves.
    #[arg(long, default_value = "shared")]
    pub(crate) cluster: String,
    /// Wait until the view has at least N members before starting the operation.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) members: usize,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

/// A counter operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum CounterAction {
    /// Print the value.
    Get,
    /// Set the value to N.
    Set,
    /// Add N (default: 1) and print the new value.
    Add,
    /// Compare and swap: set the value to the second N if it equals the first. Exit code 6: the
    /// value differs, and is printed.
    Cas,
    /// Print the value and every observed change, until stopped. Also keeps the counter alive.
    Watch,
    /// Delete the counter; its next use starts from the initial value.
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
    /// The command receives the lock name in RGROUPS_LOCK and the fencing token in
    /// RGROUPS_LOCK_TOKEN. The token increases with every grant: pass it to the protected resource,
    /// which should reject lower tokens. If the lock is lost, the command and its child processes
    /// receive SIGTERM, then SIGKILL after the grace period.
    ///
    /// Exit codes: that of the command (128 plus the signal number if a signal terminated it); 121
    /// the lock was not acquired; 122 the lock was lost while the command ran; 123 not connected;
    /// 126 the command cannot be run; 127 the command was not found; 2 invalid usage; 3 invalid
    /// configuration.
    ///
    /// Example: rgroups lock run deploy --wait 30s -- sh -c './deploy.sh --fence
    /// $RGROUPS_LOCK_TOKEN'
    Run(LockRunArgs),
    /// Print the holder of a lock, how long it has been held, and the number of waiters.
    ///
    /// Example: rgroups lock show deploy
    Show(LockShowArgs),
}

#[derive(Debug, Args)]
pub(crate) struct LockRunArgs {
    /// Lock name.
    #[arg(value_name = "NAME")]
    pub(crate) lock: String,
    /// Command to run, with its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<String>,
    /// Maximum time to wait for the lock (default: unlimited).
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) wait: Option<Duration>,
    /// Fail instead of waiting if the lock is held.
    #[arg(long = "try", conflicts_with = "wait")]
    pub(crate) no_wait: bool,
    /// Time between SIGTERM and SIGKILL if the lock is lost.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) grace: Duration,
    #[command(flatten)]
    pub(crate) shared: HostClusterArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LockShowArgs {
    /// Lock name.
    #[arg(value_name = "NAME")]
    pub(crate) lock: String,
    /// Maximum time to wait for the lock server's response.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) within: Duration,
    #[command(flatten)]
    pub(crate) shared: HostClusterArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LeaderArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Print the current leader and exit. Exit code 5: no leader within 10 s.
    #[arg(long)]
    pub(crate) once: bool,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}
