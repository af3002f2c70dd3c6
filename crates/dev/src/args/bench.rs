//! Arguments of `bench`.

use super::{Host, Link, StackArgs, Transport, duration};
use clap::{Args, Subcommand, ValueEnum};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

impl BenchAction {
    /// Fills in the values that follow from other options.
    pub(super) fn complete(&mut self) {
        match self {
            BenchAction::Mcast(a) => a.workers.complete(),
            BenchAction::Rpc(a) => a.workers.complete(),
            BenchAction::Rtt(calls) | BenchAction::Rsvp { calls, .. } => calls.workers.complete(),
            BenchAction::Join(a) | BenchAction::Crash(a) => a.workers.complete(),
            BenchAction::Store(a) => a.stack = a.stack.normalized(),
            BenchAction::Table(a) | BenchAction::Overload(a) => a.stack = a.stack.normalized(),
            BenchAction::Idle(_) | BenchAction::Compare { .. } => {}
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    #[command(subcommand)]
    pub(crate) action: BenchAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchAction {
    /// Measure multicast throughput, with one process per member sending as fast as flow control
    /// allows.
    ///
    /// A round ends when every member has received all messages from all senders. Order and
    /// completeness are verified. With `--load`, further rounds measure the latency at fixed rates.
    ///
    /// Example: cargo dev-bench mcast --nodes 4 --size 1k --time 5s
    Mcast(McastArgs),
    /// Run every workload that has a performance target, and tabulate the targets and the results.
    ///
    /// Example: cargo dev-bench table --rounds 5 --peer java
    Table(TableArgs),
    /// Run the overload workloads and tabulate the results: floods of small messages, a slow
    /// receiver, message loss, and more members than the machine can run in parallel.
    ///
    /// Example: cargo dev-bench overload
    Overload(TableArgs),
    /// Measure the round-trip time of a unicast message.
    ///
    /// One member sends a message and waits for the reply before it sends the next.
    ///
    /// Example: cargo dev-bench rtt --size 64 --transport tcp
    Rtt(CallArgs),
    /// Measure the time until all members have acknowledged a synchronous multicast.
    ///
    /// Example: cargo dev-bench rsvp --nodes 4 --level deliver
    Rsvp {
        #[command(flatten)]
        calls: CallArgs,
        /// Point at which a member acknowledges the message.
        #[arg(long, value_enum, default_value_t = Level::Deliver)]
        level: Level,
        /// Delivery order of the multicasts.
        #[arg(long, value_enum, default_value_t)]
        order: MulticastOrder,
        /// Publish a string to a typed topic, and repeat each round with raw multicasts as a baseline.
        #[arg(long)]
        topic: bool,
    },
    /// Measure RPC performance with a mix of reads and writes, like JGroups' UPerf.
    ///
    /// Each caller has one RPC in flight at a time. A read goes to one member, chosen round-robin;
    /// a write goes to the members that follow the caller in the view.
    ///
    /// Example: cargo dev-bench rpc --nodes 4 --callers 100 --reads 80
    Rpc(RpcArgs),
    /// Measure the store: three voters with data directories, one client and 256-byte values.
    ///
    /// A round measures the latency of puts with one caller, and then the rates of puts and of gets
    /// with 64 callers. The data directories are created in TMPDIR, which should be on a disk.
    ///
    /// Example: cargo dev-bench store --transport tcp --etcd /usr/bin/etcd
    Store(StoreArgs),
    /// Measure the time to join, and the time until all members have installed the new view.
    ///
    /// In each round, the youngest member is killed and a new one joins.
    ///
    /// Example: cargo dev-bench join --nodes 4 --transport tcp
    Join(ChangeArgs),
    /// Measure the time from `kill -9` of a member until the others install a view without it.
    ///
    /// In each round, a member is killed and a new one joins.
    ///
    /// Example: cargo dev-bench crash --nodes 4 --oldest
    Crash(ChangeArgs),
    /// Measure the time for many in-process members to form a group, and their idle resource use.
    ///
    /// Example: cargo dev-bench idle --nodes 128
    Idle(IdleArgs),
    /// Compare two results. Exit code 6: the second is worse by more than the tolerance.
    ///
    /// Example: cargo dev-bench compare before.json after.json
    Compare {
        /// Reference result, written with --json.
        before: PathBuf,
        /// Result of the same workload to compare with it.
        after: PathBuf,
        /// Allowed regression, in percent.
        #[arg(long, default_value_t = 5.0, value_name = "PERCENT")]
        tolerance: f64,
    },
}

/// Options for the worker processes of a benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct WorkerArgs {
    /// Number of members.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(2..=64))]
    pub(crate) nodes: u8,
    /// Transport preset.
    #[arg(long, value_enum, default_value_t = Transport::Udp, env = "RGROUPS_TRANSPORT")]
    pub(crate) transport: Transport,
    /// Fail if there is no progress for this long.
    #[arg(long, value_parser = duration, default_value = "20s", value_name = "TIME")]
    pub(crate) timeout: Duration,
    /// Fraction of incoming messages that each member drops at random (0 to 0.5).
    #[arg(long, value_parser = fraction, default_value = "0", value_name = "SHARE")]
    pub(crate) loss: f64,
    /// Run each member behind an emulated Ethernet link, such as `100mbit,loss=1%` (Linux, root).
    ///
    /// Each member gets its own network namespace on a bridge with MTU 1500. The rate (`kbit`,
    /// `mbit`, `gbit` or `unlimited`) limits the switch port towards each member, which has a
    /// 256 kB queue. The loss applies to the IP packets that each member receives. Either part may
    /// be omitted. Requires util-linux, iproute2 and, for loss, nftables. Without this option,
    /// members use the loopback interface.
    #[arg(long, value_name = "RATE,loss=N%")]
    pub(crate) link: Option<Link>,
    /// Run a member on another host, such as `10.0.0.2=ssh node2 rgroups-dev`; give it once per member.
    ///
    /// The member binds to ADDR. COMMAND must run this version of `rgroups-dev` on that host, with the
    /// arguments that are appended to it, and forward standard input and output. It is split at
    /// whitespace. Without COMMAND, the member runs on this machine. Latencies between hosts are
    /// corrected for the offsets of their clocks, and the result states the remaining error.
    #[arg(long = "host", value_name = "ADDR[=COMMAND]", conflicts_with_all = ["nodes", "link"])]
    pub(crate) hosts: Vec<Host>,
    /// Delivery order of multicasts, for the benchmarks that offer a choice.
    #[arg(skip)]
    pub(crate) order: MulticastOrder,
    #[command(flatten)]
    pub(crate) stack: StackArgs,
}

impl WorkerArgs {
    fn complete(&mut self) {
        self.stack = self.stack.normalized();
        if !self.hosts.is_empty() {
            self.nodes = u8::try_from(self.hosts.len()).unwrap_or(u8::MAX);
        }
    }
}

/// The delivery order of multicasts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum MulticastOrder {
    /// Per-sender FIFO order.
    #[default]
    Fifo,
    /// Total order: the same at every member, which the benchmark verifies.
    Total,
    /// Uniform total order: a message is delivered only when every member has it.
    Uniform,
}

impl MulticastOrder {
    /// Returns the name used on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            MulticastOrder::Fifo => "fifo",
            MulticastOrder::Total => "total",
            MulticastOrder::Uniform => "uniform",
        }
    }
}

/// Options for the latency benchmarks, which make one call at a time.
#[derive(Clone, Debug, Args)]
pub(crate) struct CallArgs {
    #[command(flatten)]
    pub(crate) workers: WorkerArgs,
    /// Message size in bytes, at least 16 (64, 1k, 60k; k is 1000).
    #[arg(long, value_parser = size, default_value = "64", value_name = "BYTES")]
    pub(crate) size: usize,
    /// Number of calls per round.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    pub(crate) count: u64,
    /// Number of measured rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) rounds: u8,
    /// Number of warm-up calls before the first round.
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    pub(crate) warm_up: u64,
    /// Drive each member from its application's thread (`connect_pumped`).
    #[arg(long)]
    pub(crate) pumped: bool,
    /// Run the same workload on another implementation. `java` requires a JDK and the JGroups class
    /// path in RGROUPS_JGROUPS_CP.
    #[arg(long, value_enum, value_name = "PEER")]
    pub(crate) peer: Option<Implementation>,
}

/// Options for the RPC benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct RpcArgs {
    #[command(flatten)]
    pub(crate) workers: WorkerArgs,
    /// Number of members that make calls (default: all).
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=64), value_name = "N")]
    pub(crate) clients: Option<u8>,
    /// Number of concurrent callers per member.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) callers: u16,
    /// Percentage of calls that are reads. A read calls one member, which returns the payload.
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u8).range(0..=100), value_name = "PERCENT")]
    pub(crate) reads: u8,
    /// Number of members to which a write sends the payload; all of them respond.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=63), value_name = "N")]
    pub(crate) copies: u8,
    /// Payload size in bytes, at least 16 (64, 1k, 60k; k is 1000).
    #[arg(long, value_parser = size, default_value = "1k", value_name = "BYTES")]
    pub(crate) size: usize,
    /// Send calls out of band, unordered relative to other messages.
    #[arg(long)]
    pub(crate) oob: bool,
    /// Start handlers in the event loop (`serve_on_driver_thread`) instead of as tasks.
    #[arg(long)]
    pub(crate) inline_handlers: bool,
    /// Run the same workload on another implementation. `java` requires a JDK and the JGroups class
    /// path in RGROUPS_JGROUPS_CP.
    #[arg(long, value_enum, value_name = "PEER")]
    pub(crate) peer: Option<Implementation>,
    /// Duration of a round.
    #[arg(long, value_parser = duration, default_value = "5s", value_name = "TIME")]
    pub(crate) time: Duration,
    /// Number of measured rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) rounds: u8,
    /// Duration of the warm-up round; 0 disables it.
    #[arg(long, value_parser = duration, default_value = "1s", value_name = "TIME")]
    pub(crate) warm_up: Duration,
}

/// Options for the store benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct StoreArgs {
    /// Transport preset.
    #[arg(long, value_enum, default_value_t = Transport::Udp, env = "RGROUPS_TRANSPORT")]
    pub(crate) transport: Transport,
    /// Repeat each round on three members of this etcd program, as a baseline.
    #[arg(long, value_name = "PATH")]
    pub(crate) etcd: Option<PathBuf>,
    /// Duration of each of the three workloads in a round.
    #[arg(long, value_parser = duration, default_value = "3s", value_name = "TIME")]
    pub(crate) time: Duration,
    /// Number of measured rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) rounds: u8,
    /// Duration of each workload in the warm-up round; 0 disables it.
    #[arg(long, value_parser = duration, default_value = "1s", value_name = "TIME")]
    pub(crate) warm_up: Duration,
    /// Fail if a workload ends this much too late.
    #[arg(long, value_parser = duration, default_value = "20s", value_name = "TIME")]
    pub(crate) timeout: Duration,
    #[command(flatten)]
    pub(crate) stack: StackArgs,
}

/// Options for the membership change benchmarks.
#[derive(Clone, Debug, Args)]
pub(crate) struct ChangeArgs {
    #[command(flatten)]
    pub(crate) workers: WorkerArgs,
    /// Number of rounds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub(crate) rounds: u16,
    /// Kill the oldest member (the coordinator) instead of the youngest.
    #[arg(long)]
    pub(crate) oldest: bool,
    /// Run the same workload on another implementation. `java` requires a JDK and the JGroups class
    /// path in RGROUPS_JGROUPS_CP.
    #[arg(long, value_enum, value_name = "PEER")]
    pub(crate) peer: Option<Implementation>,
}

/// Options for the idle benchmark.
#[derive(Clone, Debug, Args)]
pub(crate) struct IdleArgs {
    /// Number of members.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=512))]
    pub(crate) nodes: u16,
    /// Duration of the idle period.
    #[arg(long, value_parser = duration, default_value = "10s", value_name = "TIME")]
    pub(crate) time: Duration,
}

/// The acknowledgement levels of a synchronous send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    /// The member has received the message.
    Receive,
    /// The member has received the message and all earlier ones.
    Contiguous,
    /// The member's application has consumed the message.
    Deliver,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct McastArgs {
    #[command(flatten)]
    pub(crate) workers: WorkerArgs,
    /// Number of members that send (default: all).
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=64))]
    pub(crate) senders: Option<u8>,
    /// Message size in bytes, at least 16 (64, 1k, 60k; k is 1000).
    #[arg(long, value_parser = size, default_value = "1k", value_name = "BYTES")]
    pub(crate) size: usize,
    /// Delivery order; `total` inserts SEQUENCER into the stack, above MFC.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) order: MulticastOrder,
    /// Publish to a topic instead of sending raw messages (`struct` if no value is given).
    ///
    /// `--size` counts the data, without the overhead of the encoding.
    #[arg(long, value_enum, value_name = "KIND", conflicts_with = "peer")]
    #[arg(num_args = 0..=1, default_missing_value = "struct")]
    pub(crate) topic: Option<TopicKind>,
    /// Also measure the latency at these percentages of the measured capacity (10,50,80 if no value
    /// is given).
    ///
    /// The senders send at a fixed rate, and latency counts from the time at which each message was
    /// due, so it is corrected for coordinated omission. JGroups does not run these rounds.
    #[arg(long, value_name = "PERCENT,...", value_delimiter = ',', num_args = 0..=1)]
    #[arg(default_missing_value = "10,50,80", value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) load: Vec<u8>,
    /// Time for which each sender sends in a round.
    #[arg(long, value_parser = duration, default_value = "5s", value_name = "TIME")]
    pub(crate) time: Duration,
    /// Send N messages per sender instead of sending for `--time`.
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Number of measured rounds.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) rounds: u8,
    /// Duration of the warm-up round; 0 disables it.
    #[arg(long, value_parser = duration, default_value = "1s", value_name = "TIME")]
    pub(crate) warm_up: Duration,
    /// Repeat each round on another implementation, after warming it up. `java` requires a JDK and
    /// the JGroups class path in RGROUPS_JGROUPS_CP.
    #[arg(long, value_enum, value_name = "PEER")]
    pub(crate) peer: Option<Implementation>,
    /// Make the last member a slow receiver that sleeps this long after each batch.
    #[arg(long, value_parser = duration, default_value = "0s", value_name = "TIME")]
    pub(crate) slow: Duration,
}

/// The type of a topic's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TopicKind {
    /// Bytes, without encoding.
    Bytes,
    /// A serde struct of four scalars and a string, with the default codec.
    Struct,
}

/// An implementation to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Implementation {
    /// JGroups.
    Java,
}

/// Options for the benchmarks that tabulate several workloads.
#[derive(Clone, Debug, Args)]
pub(crate) struct TableArgs {
    /// Duration of each round.
    #[arg(long, value_parser = duration, default_value = "3s", value_name = "TIME")]
    pub(crate) time: Duration,
    /// Number of measured rounds per workload; the table shows medians.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) rounds: u8,
    /// Compare with another implementation in the same runs, where the workload supports it.
    ///
    /// If the other implementation fails, its cell gives the reason and the exit code is 5.
    #[arg(long, value_enum, value_name = "PEER")]
    pub(crate) peer: Option<Implementation>,
    /// Run only the workloads whose name contains this text.
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Option<String>,
    #[command(flatten)]
    pub(crate) stack: StackArgs,
}

/// Parses a fraction from 0 to 0.5.
fn fraction(text: &str) -> Result<f64, String> {
    match text.trim().parse::<f64>() {
        Ok(s) if (0.0..=0.5).contains(&s) => Ok(s),
        _ => Err(format!("{text:?} is not a fraction from 0 to 0.5; 0.01 means 1 %")),
    }
}

/// The role of a worker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum WorkerRole {
    /// A member that sends and receives multicasts.
    Member,
    /// A member that makes sequential calls or replies to them.
    Caller,
    /// Like `caller`, but driven from the application's thread.
    Pumped,
    /// A member that invokes and serves RPCs.
    Invoker,
    /// Like `invoker`, but with handlers that start in the event loop.
    InlineInvoker,
    /// A voter or the client of the store.
    Store,
    /// A member that reports its view changes.
    Watcher,
    /// A JGroups member, in Java.
    Java,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct BenchMemberArgs {
    #[arg(long, value_enum)]
    pub(crate) peer: WorkerRole,
    /// Zero-based index of this process.
    #[arg(long)]
    pub(crate) index: usize,
    #[arg(long)]
    pub(crate) nodes: usize,
    #[arg(long)]
    pub(crate) cluster: String,
    #[arg(long, value_enum)]
    pub(crate) transport: Transport,
    #[arg(long, value_delimiter = ',')]
    pub(crate) hosts: Vec<SocketAddr>,
    #[arg(long, default_value_t = 0.0)]
    pub(crate) loss: f64,
    #[arg(long, value_enum, default_value_t)]
    pub(crate) order: MulticastOrder,
    #[command(flatten)]
    pub(crate) stack: StackArgs,
}

/// Parses a size in bytes; k and M are powers of 1000, as in stack files.
fn size(text: &str) -> Result<usize, String> {
    let t = text.trim();
    let (digits, factor) = [("k", 1_000), ("K", 1_000), ("m", 1_000_000), ("M", 1_000_000)]
        .into_iter()
        .find_map(|(suffix, f)| t.strip_suffix(suffix).map(|d| (d, f)))
        .unwrap_or((t, 1));
    let bytes = digits.parse::<usize>().ok().and_then(|n| n.checked_mul(factor));
    match bytes {
        Some(n) if (16..=10_000_000).contains(&n) => Ok(n),
        Some(n) => Err(format!("message size {n} is out of range (16 bytes to 10M)")),
        None => Err(format!("{text:?} is not a size; expected e.g. 64, 1k or 60k")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        assert_eq!((size("64"), size("1k"), size("2M")), (Ok(64), Ok(1000), Ok(2_000_000)));
        for wrong in ["", "k", "15", "1 kib", "-1", "11M", "99999999999999999999k"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }
}
