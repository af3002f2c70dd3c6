//! Command-line arguments. Doc comments in this module are the `--help` text.

mod calls;
mod connection;
mod help;
mod http;
mod key;
mod objects;
mod observe;
mod stack;
mod store;
mod up;

pub(crate) use calls::{RequestArgs, ServeArgs, WaitMode};
pub(crate) use connection::{ConnectionArgs, JoinArgs};
pub(crate) use http::HttpArgs;
pub(crate) use key::KeyAction;
pub(crate) use objects::{
    CounterAction, CounterArgs, HostClusterArgs, LockAction, LockArgs, LockRunArgs, LockStatusArgs,
    LockSupervisorArgs, MapArgs, MapVerb,
};
pub(crate) use observe::{LeaderArgs, ObserveArgs, StatusArgs, ViewArgs};
pub(crate) use stack::{ConfigAction, ConfigArgs, StackFormat};
pub use stack::{StackArgs, ip};
pub(crate) use store::{ListedKind, NodeArgs, StoreAction, StoreArgs, StoreClusterArgs};
pub(crate) use up::{UpAction, UpArgs, UpCtlArgs, UpMemberArgs};

use clap::{Args, Parser, Subcommand, ValueEnum};
use help::{CONNECTION, OUTPUT};
use rgroups::Headers;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

/// Reliable group communication, compatible with JGroups 5.5.
#[derive(Debug, Parser)]
#[command(name = "rgroups", version, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options common to all commands.
#[derive(Debug, Args)]
// In the help text, these follow the options of a subcommand.
#[command(next_display_order = 100)]
pub(crate) struct Global {
    #[command(flatten)]
    pub(crate) stack: StackArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Options that format the output and the log.
#[derive(Debug, Args)]
pub struct OutputArgs {
    /// Print JSON: a single object, or one object per line for streaming output.
    #[arg(long, global = true, help_heading = OUTPUT)]
    pub json: bool,
    /// When to use colour; NO_COLOR is also honoured.
    #[arg(long, global = true, help_heading = OUTPUT, value_enum, default_value_t = Color::Auto)]
    pub(crate) color: Color,
    /// Filter for log output on standard error, e.g. `info` or `rgroups=debug`.
    #[arg(long, global = true, help_heading = OUTPUT, env = "RGROUPS_LOG", value_name = "FILTER")]
    pub(crate) log: Option<tracing_subscriber::filter::Targets>,
    /// Format of the log on standard error; json is one object per line, with a timestamp.
    #[arg(long, global = true, help_heading = OUTPUT)]
    #[arg(value_enum, default_value_t = LogFormat::Text)]
    #[arg(env = "RGROUPS_LOG_FORMAT", value_name = "FORMAT")]
    pub(crate) log_format: LogFormat,
}

/// The formats of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// When to use colour.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Color {
    Auto,
    Always,
    Never,
}

impl Color {
    pub(crate) fn apply(self) {
        match self {
            Color::Auto => {}
            Color::Always => anstream::ColorChoice::Always.write_global(),
            Color::Never => anstream::ColorChoice::Never.write_global(),
        }
    }
}

/// The subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Start a demo cluster on this machine and serve its cluster page.
    ///
    /// Example: rgroups up --nodes 3 --for 20s
    Up(UpArgs),
    /// Control the cluster of `up`: kill, partition, heal, status.
    ///
    /// Example: rgroups up-ctl partition A,B / C
    UpCtl(UpCtlArgs),
    /// Exchange lines of text with all members of a cluster.
    ///
    /// Example: rgroups chat demo -n alice
    Chat(ChatArgs),
    /// Send lines, a file or generated messages, or publish to a topic.
    ///
    /// Exits with 0 only if every addressed member has confirmed the data. Exit code 5: a member
    /// left, was excluded, failed or did not confirm in time; the output names it. Exit code 4: no
    /// member receives the messages.
    ///
    /// Example: echo hello | rgroups send demo --members 2
    Send(SendArgs),
    /// Print or store the messages of a cluster or a topic.
    ///
    /// A message is confirmed to its sender only after it has been written.
    ///
    /// Example: rgroups recv demo --count 10
    Recv(RecvArgs),
    /// Invoke an RPC on one or all members, and print each response.
    ///
    /// Exit code 5: some members did not return a value.
    ///
    /// Example: rgroups request demo uptime --to B
    Request(RequestArgs),
    /// Serve an RPC method by running a program.
    ///
    /// Example: rgroups serve demo uptime -- uptime --pretty
    Serve(ServeArgs),
    /// Run a replica of the store, which holds maps, counters and locks.
    ///
    /// Prints a ready line once it has joined and copied the state, then every view and every
    /// change of the store's status. SIGTERM or SIGINT makes it hand over and leave. With --http, it
    /// serves /metrics, /healthz, /readyz and a read-only cluster page.
    ///
    /// Example: rgroups node demo --voters 3 --data-dir /var/lib/rgroups/demo --http 7880
    Node(NodeArgs),
    /// Show the health of a cluster and its topics, without joining it.
    ///
    /// Shows whether the members agree on the view, which member slows the group, and why members
    /// were removed.
    ///
    /// Exit code 6: the views differ, or a member is slow, not ready or not responding.
    ///
    /// Example: rgroups status demo
    Status(StatusArgs),
    /// Remove a member, such as one that blocks all senders.
    ///
    /// The member logs the reason and stops. Exit code 5: it was removed, but did not acknowledge.
    ///
    /// Example: rgroups evict demo B --reason "stuck consumer"
    Evict(EvictArgs),
    /// Show, back up, restore or recover the store, or set its voters.
    ///
    /// Example: rgroups store status demo
    Store(StoreArgs),
    /// Read, change or watch a replicated map.
    ///
    /// The map is in the store (`rgroups node`). Exit code 5: the key does not exist.
    ///
    /// Example: rgroups map demo settings put colour blue
    Map(MapArgs),
    /// Read or change a distributed counter.
    ///
    /// The counter is in the store (`rgroups node`).
    ///
    /// Example: rgroups counter demo tickets add 5
    Counter(CounterArgs),
    /// Run a command under a distributed lock, or show its holder.
    ///
    /// Example: rgroups lock run demo deploy --timeout 30s -- ./deploy.sh
    Lock(LockArgs),
    /// Print the leader of an election, without joining the cluster.
    ///
    /// Exit code 5: the election has no leader, or the store is unavailable.
    ///
    /// Example: rgroups leader demo scheduler --follow
    Leader(LeaderArgs),
    /// Fetch the state of a cluster into a file, or provide it from one.
    ///
    /// Example: rgroups state get demo state.bin
    State(StateArgs),
    /// Print the view of a cluster, without joining it.
    ///
    /// If the cluster is partitioned, the view of each reachable group is printed.
    ///
    /// Example: rgroups view demo --follow
    View(ViewArgs),
    /// Print the packets of a capture (pcap, pcapng or hex) as trees.
    ///
    /// Traffic that was not decoded is listed at the end. Exit code 5: data that looks like JGroups
    /// traffic could not be decoded.
    ///
    /// Example: tcpdump -i lo -w - | rgroups decode -
    Decode(DecodeArgs),
    /// Query the diagnostics of members, like JGroups' probe.sh.
    ///
    /// Members respond only if `diag.enabled=true` is set in their transport.
    ///
    /// Example: rgroups probe jmx=GMS member-addrs
    Probe(ProbeArgs),
    /// Create a key file, with which `--key-file` secures a cluster.
    ///
    /// Example: rgroups keygen cluster.key
    Keygen {
        /// The file to create, with mode 0600. It must not exist.
        file: std::path::PathBuf,
    },
    /// List and rotate the keys of a key file.
    ///
    /// Running members follow the changes of the file. To rotate, finish each step on all hosts
    /// before the next: add, use, remove.
    ///
    /// Example: rgroups key add cluster.key
    Key {
        #[command(subcommand)]
        action: KeyAction,
    },
    /// Diagnose why members do not find each other.
    ///
    /// Checks addresses, multicast, buffers, ports and discovery. Exit code 6: a check failed, or no
    /// member of --cluster responded.
    ///
    /// Example: rgroups doctor --cluster demo
    Doctor(DoctorArgs),
    /// Check, explain and convert stack files.
    ///
    /// Example: rgroups config check udp.xml
    Config(ConfigArgs),
    /// Print the rgroups version and the JGroups wire version.
    Version,
    /// Print the completion script for a shell.
    ///
    /// Example: rgroups completions bash > ~/.local/share/bash-completion/completions/rgroups
    Completions {
        /// Shell to generate the script for.
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory.
    ///
    /// Example: rgroups man ~/.local/share/man/man1
    Man {
        /// Output directory; created if it does not exist.
        dir: PathBuf,
    },
    /// Run a member process of `up` (internal).
    #[command(hide = true)]
    UpMember(UpMemberArgs),
    /// Supervise the command of `lock run` (internal).
    #[command(hide = true)]
    LockSupervisor(LockSupervisorArgs),
}

/// The transport presets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Transport {
    /// UDP with IP multicast.
    Udp,
    /// TCP, one connection per pair.
    Tcp,
    /// All members in one process.
    Inproc,
}

impl Transport {
    /// Returns the value of `--transport` that selects this preset.
    pub fn name(self) -> &'static str {
        match self {
            Transport::Udp => "udp",
            Transport::Tcp => "tcp",
            Transport::Inproc => "inproc",
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct ChatArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

#[derive(Debug, Args)]
pub(crate) struct EvictArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Name or short address of the member.
    pub(crate) member: String,
    /// Reason for the logs and the timeline, of up to 256 bytes.
    #[arg(long, default_value = "requested by an operator", value_name = "TEXT")]
    #[arg(value_parser = reason)]
    pub(crate) reason: String,
    /// Maximum time to wait for the result (default: only each step has a limit).
    #[arg(long, value_parser = duration, value_name = "TIME")]
    pub(crate) timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

fn reason(text: &str) -> Result<String, String> {
    use rgroups_core::protocols::gms::MAX_REASON;
    (text.len() <= MAX_REASON)
        .then(|| text.to_owned())
        .ok_or(format!("longer than {MAX_REASON} bytes"))
}

#[derive(Debug, Args)]
pub(crate) struct StateArgs {
    #[command(subcommand)]
    pub(crate) action: StateAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StateAction {
    /// Request the state from a member and write it to a file.
    Get(StateGetArgs),
    /// Provide a file as the state to requesting members, until stopped.
    Put(StatePutArgs),
}

#[derive(Debug, Args)]
pub(crate) struct StateGetArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Output file; `-` is standard output.
    pub(crate) file: PathBuf,
    /// Name or address of the provider (default: try each member until one provides the state).
    #[arg(long, value_name = "MEMBER")]
    pub(crate) from: Option<String>,
    /// Maximum time to wait for the complete state.
    #[arg(long, value_parser = duration, default_value = "60s", value_name = "TIME")]
    pub(crate) timeout: Duration,
    /// State transfer protocol, replacing the one in the stack. STATE and STATE_SOCK stream files
    /// of any size; STATE_TRANSFER holds at most 2 GB in memory. All members must use the same
    /// protocol.
    #[arg(long, value_enum, value_name = "PROTOCOL")]
    pub(crate) protocol: Option<StateProtocol>,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

/// The state transfer protocols.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum StateProtocol {
    /// In chunks, subject to the cluster's flow control.
    #[value(name = "STATE", alias = "state")]
    State,
    /// Over a dedicated connection.
    #[value(name = "STATE_SOCK", alias = "state_sock")]
    StateSock,
    /// In a single message.
    #[value(name = "STATE_TRANSFER", alias = "state_transfer")]
    StateTransfer,
}

#[derive(Debug, Args)]
pub(crate) struct StatePutArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// File that contains the state.
    pub(crate) file: PathBuf,
    /// Exit after this many completed transfers.
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// State transfer protocol, replacing the one in the stack. STATE and STATE_SOCK stream files
    /// of any size; STATE_TRANSFER holds at most 2 GB in memory. All members must use the same
    /// protocol.
    #[arg(long, value_enum, value_name = "PROTOCOL")]
    pub(crate) protocol: Option<StateProtocol>,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SendArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Send this text as one message, instead of lines from standard input.
    #[arg(last = true)]
    pub(crate) text: Vec<String>,
    /// Send this file as one message.
    #[arg(long, value_name = "FILE", conflicts_with = "text")]
    pub(crate) file: Option<PathBuf>,
    /// Send N generated messages of `--size` bytes.
    #[arg(long, value_name = "N", conflicts_with_all = ["text", "file"])]
    pub(crate) count: Option<u64>,
    /// Size of generated messages in bytes.
    #[arg(long, default_value_t = 100, requires = "count")]
    pub(crate) size: usize,
    /// Publish to this typed topic. The text, the file or each line is one JSON value.
    #[arg(long, value_name = "NAME", conflicts_with = "count")]
    pub(crate) topic: Option<String>,
    /// Publish the topic to all members, as reliable multicasts, and not only to its subscribers.
    #[arg(long, requires = "topic")]
    pub(crate) broadcast: bool,
    /// Acknowledgement to await for each message of the topic.
    #[arg(long, value_enum, default_value_t = AckLevel::Deliver, requires = "topic")]
    #[arg(value_name = "LEVEL")]
    pub(crate) ack: AckLevel,
    #[command(flatten)]
    pub(crate) headers: HeaderArgs,
    /// Send only to the member with this name or address.
    #[arg(long, value_name = "MEMBER")]
    pub(crate) to: Option<String>,
    /// Wait until the view has at least N members before sending.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) members: usize,
    /// Exit with 0, not 4, if no other member is running or subscribed.
    #[arg(long, conflicts_with = "to")]
    pub(crate) allow_no_receivers: bool,
    /// Maximum time to wait for the recipients to confirm that they have consumed all messages;
    /// with --topic, for each message.
    #[arg(long, value_parser = duration, default_value = "120s", value_name = "TIME")]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

/// The acknowledgements that a publisher can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AckLevel {
    /// Wait only for flow control.
    None,
    /// Every member has received the message, whether or not it is subscribed.
    Receive,
    /// Every member has received the message and all earlier ones.
    Contiguous,
    /// Every subscriber has consumed the message.
    Deliver,
}

#[derive(Debug, Args)]
pub(crate) struct HeaderArgs {
    /// Add a header, which only rgroups members support; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, String)>,
}

impl HeaderArgs {
    pub(crate) fn to_headers(&self) -> Headers {
        self.header.iter().cloned().collect()
    }
}

fn header(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected NAME=VALUE, such as tenant=acme".to_owned()),
    }
}

fn topic_prefix(text: &str) -> Result<String, String> {
    if !text.is_empty() && !text.ends_with('/') {
        return Err("expected a prefix that is empty or ends with \"/\", such as room/".to_owned());
    }
    Ok(text.to_owned())
}

#[derive(Debug, Args)]
pub(crate) struct RecvArgs {
    /// Cluster name.
    pub(crate) cluster: String,
    /// Subscribe to this typed topic, and print its values as JSON. --raw and --out write one
    /// value per line.
    #[arg(long, value_name = "NAME")]
    pub(crate) topic: Option<String>,
    /// Like --topic, for all topics whose names start with PREFIX, which must be empty or end
    /// with "/". The output names the topic of each message.
    #[arg(long, value_name = "PREFIX", value_parser = topic_prefix, conflicts_with = "topic")]
    pub(crate) prefix: Option<String>,
    /// Stop after N messages.
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Stop after this time (20s, 2m; a bare number is seconds).
    #[arg(long = "for", value_parser = duration, value_name = "TIME")]
    pub(crate) duration: Option<Duration>,
    /// Write the concatenated payloads to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
    /// Write each payload unchanged and follow it with a newline, which reproduces the lines
    /// that `send` read.
    #[arg(long, conflicts_with = "summary")]
    pub(crate) raw: bool,
    /// Print no messages, only the summary (count, bytes, SHA-256 over all payloads in order).
    #[arg(long)]
    pub(crate) summary: bool,
    /// Include messages sent by this member.
    #[arg(long)]
    pub(crate) own: bool,
    /// Consume at most this many bytes per second; flow control slows the senders to this rate.
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) rate: Option<u64>,
    #[command(flatten)]
    pub(crate) join: JoinArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DecodeArgs {
    /// A capture file, or one packet in hex (white space is ignored); `-` reads either from
    /// standard input.
    #[arg(required_unless_present = "wireshark", value_name = "FILE|-|HEX")]
    pub(crate) input: Vec<String>,
    /// Treat hex input as a TCP stream (handshake, length-prefixed frames) instead of one packet.
    #[arg(long)]
    pub(crate) stream: bool,
    /// Print a Wireshark dissector in Lua. Its first lines explain how to install it.
    #[arg(long, conflicts_with_all = ["input", "stream"])]
    pub(crate) wireshark: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ProbeArgs {
    /// Keys to query: `keys` lists those that a member supports, such as
    /// `jmx=PROTOCOL[.ATTRIBUTE]`, `ops`, `op=PROTOCOL.OPERATION`, `member-addrs`, `dump-digest`
    /// and `print-protocols` (default: name, view and version).
    #[arg(value_name = "KEY[=VALUE]")]
    pub(crate) keys: Vec<String>,
    /// Multicast group to query, or a host to query over TCP; may be repeated (default:
    /// 224.0.75.75 and ff0e::75:75).
    #[arg(long, value_name = "HOST", value_parser = stack::ip)]
    pub(crate) addr: Vec<IpAddr>,
    /// Diagnostics port; over TCP, the first port of the range.
    #[arg(long, default_value_t = 7500)]
    pub(crate) port: u16,
    /// TCP only: number of additional ports to query.
    #[arg(long, default_value_t = 10, value_name = "N")]
    pub(crate) port_range: u16,
    /// Query over TCP: the local host or the hosts in `--addr`, then all hosts their members
    /// report.
    #[arg(long)]
    pub(crate) tcp: bool,
    /// Send only on the interface with this address (default: all interfaces).
    #[arg(long, value_name = "HOST", value_parser = stack::ip)]
    pub(crate) bind: Option<IpAddr>,
    /// Passcode required by the members.
    #[arg(long, env = "RGROUPS_PASSCODE", hide_env_values = true)]
    pub(crate) passcode: Option<String>,
    /// Query only clusters whose name matches this pattern; `*` is a wildcard.
    #[arg(long, value_name = "PATTERN")]
    pub(crate) cluster: Option<String>,
    /// Show only responses that contain this text.
    #[arg(long = "match", value_name = "TEXT")]
    pub(crate) matching: Option<String>,
    /// Time to wait for responses.
    #[arg(long, value_parser = duration, default_value = "1s", value_name = "TIME")]
    pub(crate) timeout: Duration,
}

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Cluster whose members to discover (default: only listen).
    #[arg(long)]
    pub(crate) cluster: Option<String>,
    /// Also join the cluster and leave it again, which tests AUTH, SYM_ENCRYPT and ASYM_ENCRYPT. The
    /// members see two view changes.
    #[arg(long, requires = "cluster")]
    pub(crate) join: bool,
    /// Logical name for --join, in case AUTH checks it.
    #[arg(short, long, requires = "join", help_heading = CONNECTION)]
    pub(crate) name: Option<String>,
    /// Time to listen to the multicast group.
    #[arg(long, value_parser = duration, default_value = "3s", value_name = "TIME")]
    pub(crate) listen: Duration,
    /// Write the findings and the configuration to a file, for a bug report.
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
}

/// Parses a duration such as `500ms`, `20s` or `1h 30m`; a bare number is seconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    let parsed = match text.trim().parse::<f64>() {
        Ok(seconds) => Duration::try_from_secs_f64(seconds).ok(),
        Err(_) => humantime::parse_duration(text.trim()).ok(),
    };
    parsed
        // A larger value could overflow when it is added to the current time.
        .filter(|d| d.as_secs() <= u64::from(u32::MAX))
        .ok_or_else(|| {
            format!("{text:?} is not a duration of up to 136 years; expected e.g. 500ms, 20s or 2m")
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn clap_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn durations_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("1.5s"), duration("1.5"));
        assert_eq!(duration("1h 30m"), Ok(Duration::from_secs(5400)));
        for invalid in ["soon", "-1s", "NaN", "1e30", "1e30s", "1e19"] {
            assert!(duration(invalid).is_err(), "{invalid}");
        }
    }
}
