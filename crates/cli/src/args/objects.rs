//! Arguments of the commands for locks, counters, elections and maps.

use super::{JoinArgs, duration};
use clap::{Args, Subcommand, ValueEnum};
use rgroups::ChannelBuilder;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct LeaseArgs {
    /// Time for which a holder keeps a lock without reaching the store's leader, and delay before
    /// the lock of a failed holder is granted again. The shorter lease of the holder and the leader
    /// applies (default: 5s).
    #[arg(long, value_parser = duration, value_name = "TIME")]
    lease: Option<Duration>,
}

#[cfg(feature = "store")]
impl LeaseArgs {
    pub(crate) fn apply(&self, builder: ChannelBuilder) -> ChannelBuilder {
        match self.lease {
            Some(lease) => builder.lease(lease),
            None => builder,
        }
    }
}

/// Options for joining the cluster that hosts a lock, counter or map.
#[derive(Debug, Args)]
pub(crate) struct HostClusterArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    #[command(flatten)]
    pub(crate) lease: LeaseArgs,
    #[command(flatten)]
    pub(crate) pin: super::store::PinArgs,
    /// Wait until the view has at least N members before starting the operation. With --jgroups,
    /// 1 allows an operation without another member.
    #[arg(long, value_name = "N")]
    pub(crate) members: Option<usize>,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

/// A map operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum MapVerb {
    /// Print the value of KEY.
    Get,
    /// Set KEY to VALUE.
    Put,
    /// Remove KEY and print its value.
    Del,
    /// Print all entries.
    List,
    /// Print all entries, then every change until interrupted.
    Watch,
}

#[derive(Debug, Args)]
pub(crate) struct MapArgs {
    #[command(flatten)]
    pub(crate) shared: HostClusterArgs,
    /// Map name.
    #[arg(value_name = "NAME")]
    pub(crate) map: String,
    /// Operation to perform.
    #[arg(value_enum)]
    pub(crate) verb: MapVerb,
    /// KEY, or KEY VALUE: text, or int:5, long:5, double:0.5, bool:true, bytes:0aff, null:, or
    /// json: followed by any JSON value. A VALUE that is JSON, such as 3, true or '"3"', needs no
    /// prefix. --jgroups does not support JSON.
    #[arg(value_name = "KEY|VALUE")]
    pub(crate) args: Vec<String>,
    /// Time after which the entry that `put` writes expires (default: never).
    #[arg(long, value_parser = duration, value_name = "TIME", conflicts_with = "jgroups")]
    pub(crate) ttl: Option<Duration>,
    /// Restrict `list` and `watch` to the keys that are strings and start with this text.
    #[arg(long, value_name = "TEXT", conflicts_with = "jgroups")]
    pub(crate) prefix: Option<String>,
    /// Use JGroups' ReplicatedHashMap, which every member must open. A cluster has only one, so
    /// NAME is ignored. Without SEQUENCER in the stack, replicas may diverge if two members change
    /// the same key concurrently.
    #[arg(long)]
    pub(crate) jgroups: bool,
    /// Maximum time to wait for a replica of the store, and then for the result.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) timeout: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct CounterArgs {
    #[command(flatten)]
    pub(crate) shared: HostClusterArgs,
    /// Counter name.
    #[arg(value_name = "NAME")]
    pub(crate) counter: String,
    /// Operation to perform.
    #[arg(value_enum)]
    pub(crate) action: CounterAction,
    /// The value (set, add), or the expected and the new value (cas).
    #[arg(value_name = "N", allow_negative_numbers = true)]
    pub(crate) numbers: Vec<i64>,
    /// Initial value, if the counter does not exist yet.
    #[arg(long, default_value_t = 0, value_name = "N", allow_negative_numbers = true)]
    pub(crate) initial: i64,
    /// Use JGroups' COUNTER protocol, which the coordinator must run.
    #[arg(long)]
    pub(crate) jgroups: bool,
    /// Maximum time to wait for a replica of the store, and then for the result.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) timeout: Duration,
    /// Polling interval of `watch`.
    #[arg(long, value_parser = duration, default_value = "1s", value_name = "TIME")]
    pub(crate) every: Duration,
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
    /// Print the value and every observed change, until stopped.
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
    /// which should reject lower tokens.
    ///
    /// The command and its descendants end before the lock is released or expires. They receive
    /// the terminating signals that rgroups receives, and SIGKILL after the grace period. If the
    /// lease is not renewed, they receive SIGTERM when 40 % of it remains and SIGKILL at 10 %. If
    /// rgroups is killed, so are they.
    ///
    /// A stopped rgroups process or a suspended host cannot end the command, which may then run
    /// beside the next holder's. Only the fencing token protects against that.
    ///
    /// Exit codes: that of the command (128 plus the signal number if a signal terminated it); 121
    /// the lock was not acquired; 122 the lock was lost while the command ran; 123 not connected,
    /// or no replica; 126 the command cannot be run; 127 the command was not found; 2 invalid
    /// usage; 3 invalid configuration.
    ///
    /// Example: rgroups lock run demo deploy --timeout 30s -- sh -c './deploy.sh --fence
    /// $RGROUPS_LOCK_TOKEN'
    Run(LockRunArgs),
    /// Print the holder of a lock, how long it has been held, and the number of waiters.
    ///
    /// Example: rgroups lock status demo deploy
    Status(LockStatusArgs),
}

#[derive(Debug, Args)]
pub(crate) struct LockRunArgs {
    #[command(flatten)]
    pub(crate) shared: HostClusterArgs,
    /// Lock name.
    #[arg(value_name = "NAME")]
    pub(crate) lock: String,
    /// Command to run, with its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<String>,
    /// Campaign in the election NAME instead, and run the command as its leader, which `rgroups
    /// leader` shows. The fencing token is the term.
    #[arg(long, conflicts_with = "no_wait")]
    pub(crate) election: bool,
    /// Maximum time to wait for a replica of the store (default: 3s), and then for the lock (default:
    /// unlimited).
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
    /// Fail instead of waiting if the lock is held.
    #[arg(long = "try", conflicts_with = "timeout")]
    pub(crate) no_wait: bool,
    /// Time between a terminating signal and SIGKILL. An expiring lease shortens it.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) grace: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct LockStatusArgs {
    #[command(flatten)]
    pub(crate) shared: HostClusterArgs,
    /// Lock name.
    #[arg(value_name = "NAME")]
    pub(crate) lock: String,
    /// Maximum time to wait for a replica of the store, and then for its response.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) timeout: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct LockSupervisorArgs {
    /// Process id of `lock run`.
    #[arg(long)]
    pub(crate) parent: i32,
    #[arg(long, value_parser = duration)]
    pub(crate) grace: Duration,
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<String>,
}
