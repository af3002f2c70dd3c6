//! Arguments of `sim`.

use super::duration;
use clap::{Args, Subcommand};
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
        /// How many seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
        #[command(flatten)]
        shape: SimShape,
        /// Worker threads; default: one per processor.
        #[arg(long)]
        threads: Option<usize>,
        /// Print what the seeds went through: what happened to messages of each kind, how waits ended,
        /// which changes of the membership met. What none of them went through is always told.
        #[arg(long)]
        coverage: bool,
        /// Exit with code 6 if an invariant was checked less often than this file requires.
        ///
        /// Each line has an invariant, a minimum count and a minimum share: `C5 20000 85%`.
        #[arg(long, value_name = "FILE")]
        floors: Option<PathBuf>,
    },
    /// Run one seed or saved scenario and print its transcript.
    Replay {
        /// The seed, or a scenario file written by --save.
        #[arg(value_name = "SEED|FILE")]
        source: String,
        /// Also write the run to this file, as a scenario that does not depend on the generator.
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
        #[command(flatten)]
        shape: SimShape,
        /// Print only the hash of the transcript.
        #[arg(long)]
        hash: bool,
        /// Only these of its events, as `sim shrink` names them.
        #[arg(long, value_delimiter = ',', value_name = "N")]
        only: Option<Vec<usize>>,
        /// Without loss, duplicates, reordering and wrong clocks.
        #[arg(long)]
        quiet: bool,
    },
    /// Make a failing seed small: which of its events are needed for the failure.
    ///
    /// Prints them as a script, and the command that replays it.
    ///
    /// Example: rgroups sim shrink 265 --profile mixed --members 5
    Shrink {
        /// The seed.
        seed: u64,
        #[command(flatten)]
        shape: SimShape,
        /// How long to try.
        #[arg(long, value_parser = duration, default_value = "60s", value_name = "TIME")]
        within: Duration,
    },
    /// How much time, how many messages and how many bytes large groups take to form, to lose a
    /// member and to merge, in virtual time.
    ///
    /// Example: rgroups sim scale --members 300
    Scale {
        /// How many members; with commas.
        #[arg(long, default_value = "50,100", value_delimiter = ',', value_name = "N")]
        members: Vec<usize>,
        /// The transport: udp or tcp.
        #[arg(long, default_value = "udp")]
        transport: String,
        /// Print what was sent of each kind.
        #[arg(long)]
        kinds: bool,
    },
    /// Run every order of deliveries, losses and deaths of a small situation.
    ///
    /// Example: rgroups sim explore tail-repair
    Explore {
        /// Which situation: `tail-repair` (three members survive a fourth).
        situation: String,
        /// Packets lost in one run.
        #[arg(long, default_value_t = 2)]
        losses: u8,
        /// Further members that die in one run.
        #[arg(long, default_value_t = 1)]
        crashes: u8,
        /// How often in one run timers fire while packets are on their way.
        #[arg(long, default_value_t = 0)]
        late: u8,
        /// Stop after so many states of each case.
        #[arg(long)]
        at_most: Option<u64>,
        /// Only this case: a `member` is gone, or the `coordinator`.
        #[arg(long)]
        gone: Option<String>,
    },
    /// Run a scenario script and compare it with its expected transcript.
    Script {
        /// The script.
        file: PathBuf,
    },
}

/// What the simulated runs look like.
#[derive(Clone, Debug, Args)]
pub(crate) struct SimShape {
    /// The fault profile: lan, lossy, burst, slow, frozen, churn, partition, star, oneway, coldstart,
    /// apart, strangers or mixed. Seeds take several, separated by commas, in turn; `sends` stands for
    /// lossy, burst, slow, frozen, churn and star with `--sends`. `all` draws the profile and every
    /// option that is not given, independently for each seed; `--order=false` pins a feature off.
    #[arg(long, default_value = "lossy")]
    pub(crate) profile: String,
    /// Applications wait for many of their messages, at all levels, and credit is set in unusual ways.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) sends: Option<bool>,
    /// Members agree which views are primary (docs/guide/partitions.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) primary: Option<bool>,
    /// Views are installed by all members together (docs/guide/view-synchrony.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) vsync: Option<bool>,
    /// Multicasts are in total order (docs/guide/total-order.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) order: Option<bool>,
    /// Applications call methods of each other (docs/guide/rpc.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) calls: Option<bool>,
    /// Members have COUNTER and PRIMARY, and use counters.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) counters: Option<bool>,
    /// Nodes begin with the state of another one, and members ask for states (docs/guide/state-transfer.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) states: Option<bool>,
    /// Members have LOCK and PRIMARY, and use locks (docs/guide/locks.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) locks: Option<bool>,
    /// Members have SEQUENCER and PRIMARY, and share a map (docs/guide/map.md).
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) maps: Option<bool>,
    /// Applications send bursts of multicasts around every fault; those pass the layers in rows
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) rows: Option<bool>,
    /// Messages carry random combinations of all message flags.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) flags: Option<bool>,
    /// Payloads are bytes, objects, composites or empty, from zero bytes to many fragments.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) payloads: Option<bool>,
    /// Faults come in a burst: several members depart together, or many one-way cuts begin together.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) cascades: Option<bool>,
    /// TCPPING lists its hosts by name, and resolves them at each discovery.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) names: Option<bool>,
    /// Total order is uniform; default: in half of the seeds that have total order.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) uniform: Option<bool>,
    /// The policy of PRIMARY: `keep_majority`, `static_quorum` or `keep_oldest`.
    #[arg(long)]
    pub(crate) policy: Option<String>,
    /// The behaviour of a member outside the primary view: report, refuse or leave.
    #[arg(long)]
    pub(crate) minority: Option<String>,
    /// The transport: udp, tcp or inproc; default: drawn for each seed.
    #[arg(long)]
    pub(crate) transport: Option<String>,
    /// Number of members; default: 5, or 2 to 9 with `--profile all`.
    #[arg(long)]
    pub(crate) members: Option<usize>,
    /// The stack: `default`, or `new` (NAKACK4 and UNICAST4).
    #[arg(long)]
    pub(crate) stack: Option<String>,
    /// Switch a deliberately wrong protocol on.
    #[cfg(feature = "mutants")]
    #[arg(long, value_name = "NAME")]
    pub(crate) mutant: Option<String>,
}
