//! Arguments of `view`, `status` and `leader`, which query a cluster without joining it.

use super::{StackArgs, Transport, duration, stack};
use clap::Args;
use rgroups::Endpoint;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct ViewArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    #[command(flatten)]
    pub(crate) observe: ObserveArgs,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Number of view changes in the text output.
    #[arg(long, default_value_t = 10, value_name = "N")]
    pub(crate) history: usize,
    #[command(flatten)]
    pub(crate) observe: ObserveArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LeaderArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Election name.
    pub(crate) election: String,
    #[command(flatten)]
    pub(crate) observe: ObserveArgs,
}

/// Options for querying a cluster.
#[derive(Debug, Args)]
pub(crate) struct ObserveArgs {
    /// Poll about once per second and print each change, until interrupted.
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Transport preset; the default is tcp if --hosts is given.
    #[arg(long, value_enum, default_value_t = Transport::Udp, env = "RGROUPS_TRANSPORT")]
    #[arg(default_value_if("hosts", clap::builder::ArgPredicate::IsPresent, "tcp"))]
    pub(crate) transport: Transport,
    /// TCP only: comma-separated addresses for discovery, such as 192.0.2.7:7800 or 192.0.2.7[7800]
    /// (default: 127.0.0.1:7800).
    #[arg(long, value_name = "ADDR", value_delimiter = ',', value_parser = stack::host)]
    pub(crate) hosts: Vec<Endpoint>,
    /// Filled in from the global options.
    #[arg(skip)]
    pub(crate) stack: StackArgs,
    /// Maximum time to wait for the first response. Exit code 4: no member responded.
    #[arg(long, value_parser = duration, default_value = "3s", value_name = "TIME")]
    pub(crate) timeout: Duration,
}
