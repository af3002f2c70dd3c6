//! Arguments of `node` and `store`.

use super::objects::LeaseArgs;
use super::{HttpArgs, JoinArgs, duration};
use clap::builder::RangedI64ValueParser;
use clap::{Args, Subcommand, ValueEnum};
#[cfg(feature = "store")]
use rgroups::{ChannelBuilder, StoreId};
use std::path::PathBuf;
use std::time::Duration;

/// The largest number of voters that the library accepts.
const MAX_VOTERS: i64 = 15;

fn voter_count() -> RangedI64ValueParser<u32> {
    RangedI64ValueParser::new().range(1..=MAX_VOTERS)
}

/// A build without the store rejects the commands that take an id.
#[cfg(not(feature = "store"))]
type StoreId = String;

#[derive(Debug, Args)]
pub(crate) struct PinArgs {
    /// Use only the store with this id, or a successor of it. A node then never founds a store, and
    /// a command selects among stores that are in conflict. `rgroups store status` shows the ids
    /// (default: the variable RGROUPS_STORE_ID).
    #[arg(long, value_name = "ID")]
    store_id: Option<StoreId>,
}

#[cfg(feature = "store")]
impl PinArgs {
    pub(crate) fn apply(&self, builder: ChannelBuilder) -> ChannelBuilder {
        match self.store_id {
            Some(id) => builder.store_id(id),
            None => builder,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Number of voters of a new store: 3 or 5 in production, 1 for development. Pass the same
    /// number to every node; surplus nodes are standbys.
    #[arg(long, env = "RGROUPS_VOTERS", value_parser = voter_count(), value_name = "N")]
    pub(crate) voters: u32,
    /// Keep the copy of the store in this directory (default: in memory only).
    #[arg(long, env = "RGROUPS_DATA_DIR", value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Number of empty nodes that must meet to found the store (default: the number of voters).
    #[arg(long, value_parser = voter_count(), value_name = "N", conflicts_with = "founder")]
    pub(crate) founders: Option<u32>,
    /// Found the store only when the nodes with these names meet; may be repeated, or be a
    /// comma-separated list.
    #[arg(long, env = "RGROUPS_FOUNDER", value_delimiter = ',', value_name = "NAME")]
    pub(crate) founder: Vec<String>,
    /// Failure domain of this node. The voters are spread over the zones.
    #[arg(long, env = "RGROUPS_ZONE")]
    pub(crate) zone: Option<String>,
    /// Machine on which this node runs. The voters are spread over the machines. Set it in a
    /// container (default: the node's IP address).
    #[arg(long, env = "RGROUPS_HOST_ID", value_name = "NAME")]
    pub(crate) host_id: Option<String>,
    /// Maximum size of the store. An entry counts its key, its value and 200 bytes (default:
    /// 1000000000).
    #[arg(long, value_name = "BYTES")]
    pub(crate) quota: Option<u64>,
    /// Recover automatically after this time without a majority. This is unsafe: in a partition
    /// both sides continue, and the acknowledged writes of one side are lost (default: never).
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) recover_after: Option<Duration>,
    #[command(flatten)]
    pub(crate) lease: LeaseArgs,
    #[command(flatten)]
    pub(crate) pin: PinArgs,
    #[command(flatten)]
    pub(crate) http: HttpArgs,
    /// Serve only /healthz, /readyz and /metrics on this address, without the cluster page.
    #[arg(long, env = "RGROUPS_HTTP_MONITOR", value_parser = super::http::address)]
    #[arg(value_name = "[IP:]PORT")]
    pub(crate) http_monitor: Option<std::net::SocketAddr>,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    #[command(subcommand)]
    pub(crate) action: StoreAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreAction {
    /// Show the availability, the leader and the voters.
    ///
    /// Exit code 6: the store is unavailable.
    ///
    /// Example: rgroups store status demo
    Status(StoreClusterArgs),
    /// List the maps, counters, locks, semaphores and elections.
    ///
    /// A map is listed while it has entries, and a lock while it has a holder or a waiter.
    ///
    /// Example: rgroups store list demo counters
    List {
        #[command(flatten)]
        shared: StoreClusterArgs,
        /// Kinds of objects to list (default: all).
        #[arg(value_enum, value_name = "KIND")]
        kinds: Vec<ListedKind>,
        /// List only the names that start with this text.
        #[arg(long, value_name = "TEXT")]
        prefix: Option<String>,
    },
    /// Change the number of voters that the store maintains.
    ///
    /// The leader then promotes standbys or demotes voters in the background. To scale down, run
    /// this command before you stop any node.
    ///
    /// Example: rgroups store voters demo 5
    Voters {
        #[command(flatten)]
        shared: StoreClusterArgs,
        /// New number of voters.
        #[arg(value_name = "N", value_parser = voter_count())]
        count: u32,
    },
    /// Write a copy of the store to a file or to standard output.
    ///
    /// Exit code 6: no majority of the voters confirms that the copy is up to date.
    ///
    /// Example: rgroups store backup demo demo.backup
    Backup {
        #[command(flatten)]
        shared: StoreClusterArgs,
        /// Output file, or `-` for standard output. A file is created with mode 0600, or replaced,
        /// once the copy is complete.
        file: PathBuf,
        /// Fetch the copy that this member kept when another store replaced its own.
        #[arg(long, value_name = "MEMBER")]
        retired: Option<String>,
        /// Do not require a majority. The copy may lack acknowledged writes.
        #[arg(long)]
        allow_stale: bool,
    },
    /// Verify a backup and show its content, without a cluster.
    ///
    /// Exit code 1: the backup is damaged, truncated or unreadable.
    ///
    /// Example: rgroups store inspect demo.backup --list
    Inspect {
        /// A backup file, or `-` for standard input.
        file: PathBuf,
        /// Also list each map and counter.
        #[arg(long)]
        list: bool,
    },
    /// Create a new store from a backup, on the running nodes.
    ///
    /// All locks are revoked, and each counter must be set before it can be changed again.
    ///
    /// Example: rgroups store restore demo demo.backup
    Restore {
        #[command(flatten)]
        shared: StoreClusterArgs,
        /// A file that `store backup` has written, or `-` for standard input.
        file: PathBuf,
        /// Replace the current store even if it has been written to. If there is no such store,
        /// replace the one that the backup was taken from. Never pass this to try out a backup.
        #[arg(long)]
        replace: bool,
    },
    /// Continue from the most complete reachable copy after a majority of the voters is lost.
    ///
    /// Acknowledged writes may be lost. All locks are revoked, and each counter must be set before
    /// it can be changed again. Make sure first that the missing voters are stopped: if they are
    /// only partitioned, both sides serve requests until they meet.
    ///
    /// Example: rgroups store recover demo
    Recover {
        #[command(flatten)]
        shared: StoreClusterArgs,
        /// Continue with an empty store if no copy is reachable. All data is lost.
        #[arg(long)]
        allow_empty: bool,
    },
    /// End a conflict between two stores by retiring one of them.
    ///
    /// The members of the retired store move to the other one, now or when they return. Its
    /// replicas keep their copies as backups. `store status` shows the ids.
    ///
    /// Example: rgroups store resolve demo --keep 6640f1c2a9b3e-5f0c21d7 --retire 66411d07c44a1-09be73aa
    Resolve {
        #[command(flatten)]
        shared: StoreClusterArgs,
        /// The store that continues.
        #[arg(long, value_name = "ID")]
        keep: StoreId,
        /// The store that is given up. It need not be reachable.
        #[arg(long, value_name = "ID")]
        retire: StoreId,
    },
    /// Create counters on first use again, after a restore or a recovery.
    ///
    /// Until then, a counter that the store lacks is refused, because it may have been lost. First
    /// set each counter that was in use and that `store list` does not show.
    ///
    /// Example: rgroups store allow-new-counters demo
    AllowNewCounters(StoreClusterArgs),
}

/// A kind of object that `store list` shows.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ListedKind {
    Maps,
    Counters,
    Locks,
    Semaphores,
    Elections,
}

/// Options for joining the cluster that hosts the store.
#[derive(Debug, Args)]
pub(crate) struct StoreClusterArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Maximum time to wait for a replica (default: 3s), and then for the result (default: only each
    /// step has a limit).
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) pin: PinArgs,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}
