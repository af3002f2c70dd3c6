//! Swarm testing. A *swarm* is a batch of randomized simulation runs, each with its own subset of
//! features. A run's *seed* determines its protocol stack, network, workload and fault schedule.
//!
//! A run applies the load and faults, ends the faults, waits for a common view, runs a final round
//! in which all members send to each other, idles, and makes all members leave. The oracles then
//! check the recorded history.

mod action;
mod draw;
mod feature;
mod few_seeds;
mod generator;
mod plan;
mod pool;
mod run;
mod saved;
mod shrink;
mod trigger;

pub use draw::{Action, Configuration, Workload};
pub use feature::Feature;
pub use generator::{Generator, RunSpecSource};
pub use plan::{Stack, Transport};
pub use pool::{Summary, run};
pub(crate) use run::is_one_group;
pub use run::{
    Outcome, Stats, check_packet_size_independence, replay, run_configuration, run_seed,
};

pub use shrink::{Selection, ShrinkResult, shrink, shrink_to_marks};
pub use trigger::Trigger;

use std::fmt;
use std::str::FromStr;
use strum::{IntoStaticStr, VariantArray};

/// A fault profile: the kinds of network and process faults that a run injects.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray,
)]
#[strum(serialize_all = "kebab-case")]
pub enum Profile {
    /// A lossless LAN without faults. No member may be suspected.
    #[default]
    Lan,
    /// 5 % packet loss, 5 % reordering and 2 % duplication.
    Lossy,
    /// Nodes repeatedly crash, leave and restart.
    Churn,
    /// Partitions and one-way cuts (links that drop all packets in one direction) begin and heal.
    Partition,
    /// Nodes are slowed or paused, and applications consume slowly or not at all.
    Slow,
    /// All nodes start simultaneously.
    #[strum(serialize = "coldstart")]
    ColdStart,
    /// A combination of the profiles above.
    Mixed,
    /// Long one-way cuts, combined with churn.
    #[strum(serialize = "oneway")]
    OneWay,
    /// Total network outages of up to ten seconds.
    #[strum(serialize = "burst")]
    Outages,
    /// Processes pause or applications stop consuming, for periods both shorter and longer than
    /// failure detection takes.
    Frozen,
    /// For long periods, all nodes reach one hub node but not each other.
    Star,
    /// A partition of several minutes, long enough for members to stop retransmitting to the other
    /// side and to discard what they retained for it. Nodes may also crash, leave and restart.
    #[strum(serialize = "apart")]
    LongPartition,
    /// A lossless LAN with random bytes and packets from another cluster. No member may be
    /// suspected.
    Foreign,
    /// Slow links with a backlog, on which a node restarts, and a partition returns at a [`Trigger`]
    /// of its merge.
    Flapping,
    /// Slow links with a backlog, and faults of every kind at a [`Trigger`].
    Triggered,
    /// A node leaves, crashes or is evicted every few seconds, under a steady load.
    Restarts,
}

impl Profile {
    /// All profiles.
    pub const ALL: &[Self] = Self::VARIANTS;

    fn has_slow_links(self) -> bool {
        matches!(self, Profile::Flapping | Profile::Triggered)
    }

    /// Parses a comma-separated list of profile names. `sends` stands for the profiles that
    /// exercise flow control, synchronous sends, stability and tail repair.
    ///
    /// # Errors
    ///
    /// Returns an error if a name is unknown.
    pub fn parse_list(names: &str) -> Result<Vec<Profile>, String> {
        match names {
            "sends" => Ok(vec![
                Profile::Lossy,
                Profile::Outages,
                Profile::Slow,
                Profile::Frozen,
                Profile::Churn,
                Profile::Star,
            ]),
            names => names.split(',').map(str::parse).collect(),
        }
    }

    /// Returns the name used on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        Profile::ALL.iter().copied().find(|p| p.name() == s).ok_or_else(|| {
            let names: Vec<&str> = Profile::ALL.iter().map(|p| p.name()).collect();
            format!("unknown fault profile {s:?}; expected one of {}", names.join(", "))
        })
    }
}

/// The profile, stack and features of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunSpec {
    /// The fault profile.
    pub profile: Profile,
    /// Maximum number of nodes running at once.
    pub members: usize,
    /// The stack that the nodes run.
    pub stack: Stack,
    /// The transport, or `None` to draw it from the seed.
    pub transport: Option<Transport>,
    /// Many sends are synchronous, at all acknowledgement levels, and flow control has unusual
    /// settings.
    pub sends: bool,
    /// View synchrony (`GMS.view_synchrony`) is enabled.
    pub vsync: bool,
    /// The stack has SEQUENCER, which delivers multicasts in total order.
    pub order: bool,
    /// `SEQUENCER.uniform`, if the stack has SEQUENCER, or `None` to draw it from the seed.
    pub uniform: Option<bool>,
    /// Applications issue RPCs.
    pub calls: bool,
    /// The stack has COUNTER, and applications use counters.
    pub counters: bool,
    /// Members fetch state on start and on demand.
    pub states: bool,
    /// The stack has SEQUENCER, and applications share
    /// a map.
    pub maps: bool,
    /// Applications send bursts of multicasts around every fault, which pass through the stack as
    /// message runs.
    pub bursts: bool,
    /// Messages carry random combinations of all message flags.
    pub flags: bool,
    /// Payloads are of all kinds, and of sizes from zero to many fragments.
    pub payloads: bool,
    /// Faults are correlated: several members depart together, or many one-way cuts begin together.
    pub cascades: bool,
    /// TCPPING lists host names instead of IP addresses, so discovery has to resolve them.
    pub names: bool,
    /// The links are switched Ethernet with an MTU of 1,500 bytes.
    pub ethernet: bool,
    /// Datagrams are sealed with a cluster key.
    pub keyed: bool,
    /// FRAG3 or FRAG4, FD_ALL and FD_SOCK replace FRAG2, FD_ALL3 and FD_SOCK2. For two in three
    /// seeds, SEQUENCER is above fragmentation.
    pub variants: bool,
    /// A shared discovery store replaces TCPPING.
    pub ping_store: bool,
    /// A slow source with few members and stale addresses replaces TCPPING.
    pub few_seeds: bool,
    /// Monitoring is sparse from three members on.
    pub sparse: bool,
    /// All connections pass through proxies, which restart.
    pub proxies: bool,
    /// The stack has ROUTES, and applications use direct topics.
    pub topics: bool,
    /// IP multicast is interrupted, a TCP path has a small MTU, or handshakes are slow.
    pub path_faults: bool,
    /// The name of a deliberate protocol bug to enable (cargo feature `mutants`).
    pub mutant: Option<String>,
}

impl RunSpec {
    /// Creates a run specification with the default stack and no optional features.
    #[must_use]
    pub fn new(profile: Profile, members: usize) -> Self {
        Self { profile, members, ..Self::default() }
    }

    /// Returns whether the stack has SEQUENCER.
    fn is_ordered(&self) -> bool {
        self.order || self.maps
    }

    /// Returns the command line that replays `seed` with this specification.
    #[must_use]
    pub fn replay_command(&self, seed: u64) -> String {
        let (profile, members) = (self.profile, self.members);
        let mut words =
            vec![format!("cargo dev sim replay {seed} --profile {profile} --members {members}")];
        if self.stack != Stack::default() {
            words.push(format!("--stack {}", self.stack.name()));
        }
        words.extend(self.transport.map(|t| format!("--transport {}", t.name())));
        words.extend(self.features().into_iter().map(|f| format!("--{}", f.name())));
        words.extend(self.uniform.map(|uniform| format!("--uniform={uniform}")));
        words.extend(self.mutant.iter().map(|m| format!("--mutant {m}")));
        words.join(" ")
    }
}

/// Returns the name of the node with index `n`: A to Z, then N26 and so on.
#[must_use]
pub fn node_name(n: usize) -> String {
    match u8::try_from(n) {
        Ok(n) if n < 26 => char::from(b'A' + n).to_string(),
        _ => format!("N{n}"),
    }
}
