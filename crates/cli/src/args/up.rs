//! Arguments of `up` and `up-ctl`.

use super::help::CONNECTION;
use super::{StackArgs, Transport, duration};
use clap::{Args, Subcommand};
use rgroups::Endpoint;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct UpArgs {
    /// Number of members, named A, B, C …
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=i64::from(crate::up::MAX_MEMBERS)))]
    pub(crate) nodes: u8,
    /// Transport preset (default: TCP, with discovery by IP multicast).
    #[arg(long, value_enum, help_heading = CONNECTION)]
    pub(crate) transport: Option<Transport>,
    /// Cluster name.
    #[arg(long, default_value = "demo")]
    pub(crate) cluster: String,
    /// Stop after this time (20s, 2m; a bare number is seconds).
    #[arg(long = "for", value_parser = duration, value_name = "TIME")]
    pub(crate) duration: Option<Duration>,
    /// Interval between the multicasts of each member; 0 disables them.
    #[arg(long, value_parser = duration, default_value = "200ms", value_name = "TIME")]
    pub(crate) every: Duration,
    /// Name of the control socket for `up-ctl`; needed to run several clusters.
    #[arg(long, default_value = "default")]
    pub(crate) control: String,
    #[command(flatten)]
    pub(crate) http: super::HttpArgs,
    /// Do not serve the cluster page. By default it is on loopback, on port 7880 if that is free.
    #[arg(long)]
    pub(crate) no_http: bool,
    /// Filled in from the global options.
    #[arg(skip)]
    pub(crate) stack: StackArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UpCtlArgs {
    /// Name of the control socket, as given to `up`.
    #[arg(long, default_value = "default", global = true)]
    pub(crate) control: String,
    #[command(subcommand)]
    pub(crate) action: UpAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UpAction {
    /// Kill a member without letting it leave (signal 9).
    Kill {
        /// Member name.
        member: String,
    },
    /// Make a member leave gracefully.
    Leave {
        /// Member name.
        member: String,
    },
    /// Pause a member, as if its host were starved of CPU (SIGSTOP, then SIGCONT).
    Pause {
        /// Member name.
        member: String,
        /// Duration of the pause. Another `pause` restarts the timer; `0s` resumes the member.
        #[arg(value_parser = duration, default_value = "5s", value_name = "TIME")]
        time: Duration,
    },
    /// Make a member read slowly while others send a heavy load, so that it blocks them.
    Slow {
        /// Member name.
        member: String,
        /// Duration of the fault; `0s` ends it.
        #[arg(value_parser = duration, default_value = "30s", value_name = "TIME")]
        time: Duration,
    },
    /// Start a new member, or restart one that was killed.
    Add {
        /// Member name (default: the next unused letter).
        member: Option<String>,
    },
    /// Partition the network between groups of members, e.g. `partition A,B / C`.
    Partition {
        /// Groups of members, separated by `/`.
        #[arg(required = true)]
        groups: Vec<String>,
    },
    /// Heal all partitions.
    Heal,
    /// List the members with their states, roles in the store and views.
    Status,
    /// Stop the cluster.
    Stop,
}

#[derive(Debug, Args)]
pub(crate) struct UpMemberArgs {
    #[arg(long)]
    pub(crate) name: String,
    #[arg(long)]
    pub(crate) cluster: String,
    #[arg(long, value_enum)]
    pub(crate) transport: Option<Transport>,
    #[arg(long, value_delimiter = ',')]
    pub(crate) hosts: Vec<Endpoint>,
    #[arg(long, value_parser = duration)]
    pub(crate) every: Duration,
    #[arg(long)]
    pub(crate) voters: u32,
    /// Filled in from the global options.
    #[arg(skip)]
    pub(crate) stack: StackArgs,
}
