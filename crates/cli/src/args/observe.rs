//! Arguments of `view`, `status` and `leader`, which query a cluster without joining it.

use super::http::address;
use super::{ConnectionArgs, duration};
use clap::Args;
use std::net::SocketAddr;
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
    /// Serve the cluster page on this address, until interrupted. A port alone binds to loopback.
    #[arg(long, value_parser = address, value_name = "[IP:]PORT", conflicts_with_all = ["follow", "history"])]
    pub(crate) http: Option<SocketAddr>,
    /// Host names under which browsers may open the page, besides localhost and IP addresses.
    #[arg(long, value_delimiter = ',', value_name = "NAME", requires = "http")]
    pub(crate) http_host: Vec<String>,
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
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    /// Maximum time to wait for the first response. Exit code 4: no member responded.
    #[arg(long, value_parser = duration, default_value = "3s", value_name = "TIME")]
    pub(crate) timeout: Duration,
}
