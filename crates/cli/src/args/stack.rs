//! The global options that select a protocol stack, and the arguments of `config`.

use super::help::{self, CONNECTION};
use super::{Cli, Command, LockAction, StateAction, StoreAction};
use clap::{Args, CommandFactory, FromArgMatches, Subcommand, ValueEnum};
use rgroups::Endpoint;
use std::ffi::OsStr;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::PathBuf;

/// The protocol stack and its overrides.
#[derive(Clone, Debug, Default, Args)]
pub struct StackArgs {
    /// Protocol stack: a file (JGroups XML or TOML) or the name of a preset, such as udp.xml.
    #[arg(
        short,
        long,
        visible_alias = "props",
        global = true,
        env = "RGROUPS_CONFIG",
        value_name = "FILE"
    )]
    #[arg(help_heading = CONNECTION)]
    pub config: Option<String>,
    /// Define a property (`-D jgroups.bind_addr=loopback`) or set a protocol attribute
    /// (`-D MFC.max_credits=2M`); may be repeated.
    #[arg(short = 'D', global = true, value_name = "NAME=VALUE")]
    #[arg(help_heading = CONNECTION)]
    pub define: Vec<String>,
    /// Discover members through dns://NAME, file://DIR, postgres://…, mysql://…, sqlite://FILE,
    /// k8s://NAMESPACE/LABELS or s3://BUCKET/PREFIX. Selects the tcp preset.
    #[arg(long, global = true, env = "RGROUPS_DISCOVERY", hide_env_values = true)]
    #[arg(value_name = "URL")]
    #[arg(help_heading = CONNECTION)]
    pub(crate) discovery: Option<String>,
    /// Authenticate and encrypt all traffic with the cluster key in this file; see `keygen`.
    #[arg(long, global = true, env = "RGROUPS_KEY_FILE", value_name = "FILE")]
    #[arg(hide_env_values = true)]
    #[arg(help_heading = CONNECTION)]
    pub key_file: Option<PathBuf>,
    /// Use the network without a cluster key, open to every host (or set RGROUPS_INSECURE=1).
    #[arg(long, global = true)]
    #[arg(help_heading = CONNECTION)]
    pub insecure: bool,
}

impl StackArgs {
    /// Returns a copy in which a blank discovery URL, as from an empty variable, is absent.
    pub fn normalized(&self) -> Self {
        let mut stack = self.clone();
        stack.discovery.take_if(|url| url.trim().is_empty());
        stack
    }

    /// Returns the options that give a child process the same stack file and protection.
    pub fn file_options(&self) -> Vec<&OsStr> {
        let config = self.config.iter().map(|file| ["--config".as_ref(), file.as_ref()]);
        let key_file = self.key_file.iter().map(|file| ["--key-file".as_ref(), file.as_ref()]);
        config
            .chain(key_file)
            .flatten()
            .chain(self.insecure.then_some("--insecure".as_ref()))
            .collect()
    }
}

/// Parses `host:port` or JGroups' `host[port]`. The host is an IP address or a name.
pub(super) fn host(text: &str) -> Result<Endpoint, String> {
    text.parse().map_err(|why| format!("{why}; expected HOST:PORT, such as node1:7800"))
}

/// Parses an IP address, or resolves a host name to its first IPv4 address, or else IPv6 address.
pub fn ip(text: &str) -> Result<IpAddr, String> {
    text.parse().or_else(|_| {
        let found = (text, 0)
            .to_socket_addrs()
            .map_err(|e| format!("cannot resolve the host name: {e}"))?;
        found.map(|at| at.ip()).min_by_key(IpAddr::is_ipv6).ok_or("the host has no address".into())
    })
}

/// Prints a usage error, which may quote a misplaced key or database URL, and exits.
fn exit_without_secrets(error: &clap::Error) -> ! {
    let text = error.to_string();
    let masked = rgroups_core::types::secret::mask(&text);
    if !error.use_stderr() || masked == text {
        error.exit();
    }
    anstream::eprint!("{masked}");
    std::process::exit(error.exit_code())
}

impl Cli {
    /// Parses the command line. Exits on a usage error.
    pub(crate) fn from_command_line(arguments: impl Iterator<Item = std::ffi::OsString>) -> Self {
        let command = help::group_commands(Self::command());
        let matches = command.try_get_matches_from(arguments).unwrap_or_else(|mut e| {
            help::omit_hidden_suggestions(&Self::command(), &mut e);
            exit_without_secrets(&e)
        });
        let mut cli = Self::from_arg_matches(&matches)
            .unwrap_or_else(|e| e.format(&mut Self::command()).exit());
        let stack = &mut cli.global.stack;
        *stack = stack.normalized();
        cli.propagate_globals()
    }

    /// Copies the global stack options into the arguments of the subcommand.
    pub(crate) fn propagate_globals(mut self) -> Self {
        let stack = self.global.stack.clone();
        match &mut self.command {
            Command::Up(a) => a.stack = stack,
            Command::UpMember(a) => a.stack = stack,
            Command::Chat(a) => a.join.connection.stack = stack,
            Command::Send(a) => a.join.connection.stack = stack,
            Command::Recv(a) => a.join.connection.stack = stack,
            Command::Request(a) => a.join.connection.stack = stack,
            Command::Serve(a) => a.join.connection.stack = stack,
            Command::Map(a) => a.shared.join.connection.stack = stack,
            Command::Node(a) => a.join.connection.stack = stack,
            Command::Store(a) => match &mut a.action {
                StoreAction::Status(shared)
                | StoreAction::Voters { shared, .. }
                | StoreAction::Backup { shared, .. }
                | StoreAction::Restore { shared, .. }
                | StoreAction::List { shared, .. }
                | StoreAction::AllowNewCounters(shared)
                | StoreAction::Resolve { shared, .. }
                | StoreAction::Recover { shared, .. } => shared.join.connection.stack = stack,
                StoreAction::Inspect { .. } => {}
            },
            Command::Status(a) => a.observe.connection.stack = stack,
            Command::Evict(a) => a.join.connection.stack = stack,
            Command::View(a) => a.observe.connection.stack = stack,
            Command::Counter(a) => a.shared.join.connection.stack = stack,
            Command::Lock(a) => match &mut a.action {
                LockAction::Run(a) => a.shared.join.connection.stack = stack,
                LockAction::Status(a) => a.shared.join.connection.stack = stack,
            },
            Command::Leader(a) => a.observe.connection.stack = stack,
            Command::Doctor(a) => a.connection.stack = stack,
            Command::State(a) => match &mut a.action {
                StateAction::Get(a) => a.join.connection.stack = stack,
                StateAction::Put(a) => a.join.connection.stack = stack,
            },
            Command::Config(_)
            | Command::Keygen { .. }
            | Command::Key { .. }
            | Command::UpCtl(_)
            | Command::LockSupervisor(_)
            | Command::Decode(_)
            | Command::Probe(_)
            | Command::Completions { .. }
            | Command::Man { .. }
            | Command::Version => {}
        }
        self
    }
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    pub(crate) action: ConfigAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConfigAction {
    /// Report all errors and warnings in a stack file. Exit code 3: the file cannot be used.
    Check {
        /// Stack file or preset name (default: the value of --config).
        file: Option<String>,
    },
    /// Show the effective attribute values with their origin and meaning.
    Explain {
        /// PROTOCOL or PROTOCOL.ATTR (default: the whole stack).
        what: Option<String>,
    },
    /// Print the effective stack, omitting default values.
    Show {
        /// Output format.
        #[arg(long, value_enum, default_value_t = StackFormat::Xml)]
        to: StackFormat,
    },
    /// Convert a stack file between XML and TOML, inlining included files.
    Convert {
        /// Stack file or preset name.
        file: String,
        /// Output format.
        #[arg(long, value_enum)]
        to: StackFormat,
    },
    /// Compare two stacks. Exit code 6: members that use them cannot interoperate.
    Diff {
        /// First stack file or preset name.
        a: String,
        /// Second stack file or preset name.
        b: String,
    },
    /// List the available protocols.
    Protocols,
    /// List the built-in stacks.
    Presets,
}

/// The formats of stack files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum StackFormat {
    /// JGroups XML.
    Xml,
    /// TOML with the same protocol and attribute names.
    Toml,
}
