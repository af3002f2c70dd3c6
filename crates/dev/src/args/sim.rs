//! Arguments of `sim`.

use super::duration;
use clap::{Args, Subcommand};
use rgroups_sim::marks::Mark;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub(crate) struct SimArgs {
    #[command(subcommand)]
    pub(crate) action: SimAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SimAction {
    /// Run many seeds and check every invariant.
    Run {
        /// Number of seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// First seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
        #[command(flatten)]
        scenario_options: ScenarioOptions,
        /// Number of worker threads (default: one per processor).
        #[arg(long)]
        threads: Option<usize>,
        /// Print the coverage tables: the fate of messages by kind, the outcomes of waits, and
        /// overlapping membership changes. Also lists the cells that no seed hit, and how many
        /// seeds reached each coverage mark.
        #[arg(long)]
        coverage: bool,
        /// Exit with code 6 if an invariant was checked less often than this file requires.
        ///
        /// Each line has an invariant, a minimum count and a minimum share: `delivery 20000 85%`.
        #[arg(long, value_name = "FILE")]
        floors: Option<PathBuf>,
    },
    /// Run one seed or saved scenario and print its transcript.
    Replay {
        /// Seed, or a scenario file written by --save.
        #[arg(value_name = "SEED|FILE")]
        source: String,
        /// Also write the run to this file, as a scenario that does not depend on the generator.
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
        #[command(flatten)]
        scenario_options: ScenarioOptions,
        /// Print only the hash of the transcript.
        #[arg(long)]
        hash: bool,
        /// Run only the events with these indices, as printed by `sim shrink`.
        #[arg(long, value_delimiter = ',', value_name = "N")]
        only: Option<Vec<usize>>,
        /// Disable loss, duplication, reordering and clock errors.
        #[arg(long)]
        quiet: bool,
    },
    /// Shrink a failing seed to the events that are needed for the failure.
    ///
    /// Prints these events as a script, and the command that replays it.
    ///
    /// Example: cargo dev sim shrink 265 --profile mixed --members 5
    Shrink {
        /// Failing seed.
        seed: u64,
        #[command(flatten)]
        scenario_options: ScenarioOptions,
        /// Maximum time to spend shrinking.
        #[arg(long, value_parser = duration, default_value = "60s", value_name = "TIME")]
        within: Duration,
    },
    /// Search for a passing run that reaches coverage marks, shrink it, and print it as a scenario.
    ///
    /// Example: cargo dev sim reach link-check-expired --profile partition
    Reach(ReachArgs),
    /// Measure the virtual time, messages and bytes that large groups need to form, to exclude a
    /// member and to merge.
    ///
    /// Example: cargo dev sim scale --members 300
    Scale {
        /// Comma-separated group sizes.
        #[arg(long, default_value = "50,100", value_delimiter = ',', value_name = "N")]
        members: Vec<usize>,
        /// Transport: udp or tcp.
        #[arg(long, default_value = "udp")]
        transport: String,
        /// Print the traffic by message kind.
        #[arg(long)]
        kinds: bool,
    },
    /// Explore every interleaving of deliveries, losses and crashes in a small scenario.
    ///
    /// Example: cargo dev sim explore tail-repair
    Explore {
        /// Scenario to explore: `tail-repair` (three members survive the crash of a fourth) or
        /// `sequencer-change` (the fourth was ordering their multicasts).
        situation: String,
        /// Maximum number of lost packets per run.
        #[arg(long, default_value_t = 2)]
        losses: u8,
        /// Maximum number of additional crashes per run.
        #[arg(long, default_value_t = 1)]
        crashes: u8,
        /// Maximum number of times per run that timers fire while packets are in flight.
        #[arg(long, default_value_t = 0)]
        late: u8,
        /// Stop each case after this many states.
        #[arg(long)]
        at_most: Option<u64>,
        /// In `tail-repair`, explore only the crash of a `member` or of the `coordinator`.
        #[arg(long)]
        gone: Option<String>,
    },
    /// Run a scenario script and compare it with its expected transcript.
    Script {
        /// Script file.
        file: PathBuf,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ReachArgs {
    /// Coverage marks, all of which the run must reach.
    #[arg(required = true, value_name = "MARK")]
    pub(crate) marks: Vec<Mark>,
    /// Run this saved scenario with each seed, instead of drawing new scenarios.
    #[arg(long, value_name = "FILE")]
    pub(crate) from: Option<PathBuf>,
    /// Maximum number of seeds to try.
    #[arg(long, default_value_t = 1_000)]
    pub(crate) seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    pub(crate) first: u64,
    /// Maximum time to spend shrinking. `0s` keeps all events.
    #[arg(long, value_parser = duration, default_value = "60s", value_name = "TIME")]
    pub(crate) within: Duration,
    #[command(flatten)]
    pub(crate) scenario_options: ScenarioOptions,
}

/// Options that constrain the generated scenarios.
#[derive(Clone, Debug, Args)]
pub(crate) struct ScenarioOptions {
    /// Fault profile: lan, lossy, burst, slow, frozen, churn, partition, star, oneway, coldstart,
    /// apart, foreign, flapping, triggered, restarts or mixed.
    /// Seeds cycle through a comma-separated list; `sends` stands
    /// for lossy, burst, slow, frozen, churn and star with `--sends`. `all` draws the profile and every
    /// option that is not given, independently for each seed; `--order=false` pins a feature off.
    #[arg(long, default_value = "lossy")]
    pub(crate) profile: String,
    /// Use many synchronous sends, at all levels, and unusual credit settings.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) sends: Option<bool>,
    /// Enable view synchrony (docs/guide/view-synchrony.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) vsync: Option<bool>,
    /// Enable total order for multicasts (docs/guide/total-order.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) order: Option<bool>,
    /// Make applications invoke RPCs on each other (docs/guide/rpc.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) calls: Option<bool>,
    /// Add COUNTER to the stack, and use counters.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) counters: Option<bool>,
    /// Transfer state to joining members, and make members request state
    /// (docs/guide/state-transfer.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) states: Option<bool>,
    /// Add SEQUENCER to the stack, and use a replicated map (docs/guide/java.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) maps: Option<bool>,
    /// Add ROUTES to the stack, and subscribe and publish to direct topics (docs/internals/routing.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) topics: Option<bool>,
    /// Send bursts of multicasts around every fault, which the stack processes as message runs.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) bursts: Option<bool>,
    /// Set random combinations of all message flags.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) flags: Option<bool>,
    /// Use byte, object, composite and empty payloads, from zero bytes to many fragments.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) payloads: Option<bool>,
    /// Inject faults in bursts: several members depart, or many one-way link failures begin,
    /// together.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) cascades: Option<bool>,
    /// Configure TCPPING with host names, which it resolves at each discovery.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) names: Option<bool>,
    /// Replace TCPPING by a shared discovery store, which is down during partitions.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) ping_store: Option<bool>,
    /// Replace TCPPING by a slow source that lists few members and some stale addresses.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) few_seeds: Option<bool>,
    /// Use one monitoring ring, so that monitoring is sparse in small groups.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) sparse: Option<bool>,
    /// Pass all connections through proxies, and restart them.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) proxies: Option<bool>,
    /// Interrupt IP multicast on UDP; on TCP, give a path a small MTU or slow down handshakes.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) path_faults: Option<bool>,
    /// Use links with an MTU of 1,500 bytes, a limited rate and a finite queue.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) ethernet: Option<bool>,
    /// Seal datagrams with a cluster key, and rotate it every two seconds.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) keyed: Option<bool>,
    /// Use FRAG3 or FRAG4, FD_ALL and FD_SOCK instead of FRAG2, FD_ALL3 and FD_SOCK2.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) variants: Option<bool>,
    /// Make total order uniform (default: in half of the seeds that use total order).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) uniform: Option<bool>,
    /// Transport: udp, tcp or inproc (default: drawn for each seed).
    #[arg(long)]
    pub(crate) transport: Option<String>,
    /// Number of members (default: 5, or 2 to 9 with `--profile all`).
    #[arg(long)]
    pub(crate) members: Option<usize>,
    /// Protocol stack: `default`, or `new` (NAKACK4 and UNICAST4).
    #[arg(long)]
    pub(crate) stack: Option<String>,
    /// Enable a mutant: a deliberately injected protocol bug.
    #[cfg(feature = "mutants")]
    #[arg(long, value_name = "NAME")]
    pub(crate) mutant: Option<String>,
}
