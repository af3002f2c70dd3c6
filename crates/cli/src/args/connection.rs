//! The options with which a command reaches or joins a cluster.

use super::help::CONNECTION;
use super::{StackArgs, Transport, duration, stack};
use crate::failure::Failure;
use clap::Args;
use clap::builder::ArgPredicate;
use rgroups::{Config, Endpoint};
use std::time::Duration;

/// Options for reaching a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct ConnectionArgs {
    /// Transport preset: udp (JGroups' udp.xml), or tcp, which --hosts implies. Default: TCP, with
    /// discovery by IP multicast.
    #[arg(long, value_enum, env = "RGROUPS_TRANSPORT")]
    #[arg(default_value_if("hosts", ArgPredicate::IsPresent, "tcp"))]
    #[arg(value_name = "NAME", hide_possible_values = true, help_heading = CONNECTION)]
    transport: Option<Transport>,
    /// Comma-separated addresses for discovery over TCP, such as node1:7800 or 192.0.2.7[7800]
    /// (default with --transport tcp: 127.0.0.1:7800).
    #[arg(long, value_name = "ADDR", value_delimiter = ',', value_parser = stack::host)]
    #[arg(help_heading = CONNECTION)]
    hosts: Vec<Endpoint>,
    /// Filled in from the global options.
    #[arg(skip)]
    pub(crate) stack: StackArgs,
}

impl ConnectionArgs {
    /// Returns the configuration that these options select.
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        crate::join::config(self.transport, &self.hosts, &self.stack)
    }
}

/// Options for joining a cluster.
#[derive(Clone, Debug, Args)]
pub(crate) struct JoinArgs {
    /// Logical name of this member (default: the host name and a number).
    #[arg(short, long, help_heading = CONNECTION)]
    pub(crate) name: Option<String>,
    /// Stay out of the application's views, RPC targets and acknowledgements. Implied by lock,
    /// counter, map, store, request, evict, node and state get.
    #[arg(long, help_heading = CONNECTION)]
    pub(crate) administrative: bool,
    /// Maximum time to wait for the join, and then for the number of --members, if any.
    #[arg(long, value_parser = duration, default_value = "60s", value_name = "TIME")]
    #[arg(help_heading = CONNECTION)]
    pub(crate) join_timeout: Duration,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
}
