//! A whole configuration from a seed: which stack, which network, how many messages of which kind,
//! which faults when. Then the run: load and faults, heal, converge, a final round in which
//! everybody sends to everybody, rest, leave. The oracles judge all of it.

mod action;
mod draw;
mod feature;
mod generator;
mod plan;
mod pool;
mod run;
mod saved;
mod shrink;

pub use draw::{Action, Configuration, Workload};
pub use feature::Feature;
pub use generator::{Generator, Tasks};
pub use plan::{Stack, Transport};
pub use pool::{Summary, run};
pub(crate) use run::is_one_group;
pub use run::{Outcome, Stats, packing_changes_nothing, replay, run_configuration, run_seed};
pub use saved::attribute;

pub use shrink::{Selection, Shrunk, shrink};

use rgroups_core::protocols::primary::PrimaryPolicy;
use rgroups_core::types::attributes::AttrValue;
use rgroups_core::types::group::Minority;
use std::fmt;
use std::str::FromStr;

/// What the network and the nodes go through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// Nothing: a quiet local network, no faults. Nobody may be suspected.
    Lan,
    /// 5 % of packets lost, 5 % reordered, 2 % duplicated.
    Lossy,
    /// Nodes are killed, leave and come back all the time.
    Churn,
    /// The network splits and heals, also in one direction only.
    Partition,
    /// Slow and frozen nodes, applications that consume slowly or not at all.
    Slow,
    /// Everybody starts at the same moment.
    ColdStart,
    /// All of the above together.
    Mixed,
    /// For long times some nodes hear others that do not hear them, while nodes come and go.
    OneWay,
    /// Now and then the network carries nothing at all, for up to ten seconds.
    Burst,
    /// Processes are stopped, or their applications read nothing, for shorter and longer than failure
    /// detection takes.
    Frozen,
    /// For long times only one node is reached by all others, which do not reach each other.
    Star,
    /// The network is split for longer than anything is repeated or remembered, and nodes come and go.
    Apart,
    /// A quiet network on which random bytes and packets of another cluster arrive. Nobody may be
    /// suspected.
    Strangers,
}

impl Profile {
    /// All profiles.
    pub const ALL: [Profile; 13] = [
        Profile::Lan,
        Profile::Lossy,
        Profile::Churn,
        Profile::Partition,
        Profile::Slow,
        Profile::ColdStart,
        Profile::Mixed,
        Profile::OneWay,
        Profile::Burst,
        Profile::Frozen,
        Profile::Star,
        Profile::Apart,
        Profile::Strangers,
    ];

    /// The profiles that a list of names stands for, separated by commas. `sends` is one name for
    /// those that are run for flow control, synchronous sends, stability and tail repair.
    ///
    /// # Errors
    /// If one of the names is none.
    pub fn listed(names: &str) -> Result<Vec<Profile>, String> {
        match names {
            "sends" => Ok(vec![
                Profile::Lossy,
                Profile::Burst,
                Profile::Slow,
                Profile::Frozen,
                Profile::Churn,
                Profile::Star,
            ]),
            names => names.split(',').map(str::parse).collect(),
        }
    }

    /// Its name, as on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Profile::Lan => "lan",
            Profile::Lossy => "lossy",
            Profile::Churn => "churn",
            Profile::Partition => "partition",
            Profile::Slow => "slow",
            Profile::ColdStart => "coldstart",
            Profile::Mixed => "mixed",
            Profile::OneWay => "oneway",
            Profile::Burst => "burst",
            Profile::Frozen => "frozen",
            Profile::Star => "star",
            Profile::Apart => "apart",
            Profile::Strangers => "strangers",
        }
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
        Profile::ALL.into_iter().find(|p| p.name() == s).ok_or_else(|| {
            let names: Vec<&str> = Profile::ALL.iter().map(|p| p.name()).collect();
            format!("no profile {s:?}; there are {}", names.join(", "))
        })
    }
}

/// What a swarm is asked to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The profile.
    pub profile: Profile,
    /// Nodes that run at once.
    pub members: usize,
    /// The stack they run.
    pub stack: Stack,
    /// The transport; `None`: drawn from the seed.
    pub transport: Option<Transport>,
    /// Applications wait for many of their messages to be acknowledged, at all levels, and flow
    /// control is set in unusual ways.
    pub sends: bool,
    /// The stack has PRIMARY.
    pub primary: bool,
    /// `PRIMARY.policy`, if the stack has PRIMARY.
    pub policy: PrimaryPolicy,
    /// `PRIMARY.minority`, if the stack has PRIMARY. Maps always use `refuse`.
    pub minority: Minority,
    /// The members have `GMS.view_synchrony`.
    pub vsync: bool,
    /// The stack has SEQUENCER.
    pub order: bool,
    /// `SEQUENCER.uniform`, if the stack has SEQUENCER; `None`: drawn from the seed.
    pub uniform: Option<bool>,
    /// Applications call methods of each other.
    pub calls: bool,
    /// The stack has COUNTER and PRIMARY, and applications use counters.
    pub counters: bool,
    /// Nodes begin with the state of another one, and members ask for states.
    pub states: bool,
    /// The stack has LOCK and PRIMARY, and applications use locks.
    pub locks: bool,
    /// The stack has SEQUENCER and a PRIMARY that refuses, and applications share a map.
    pub maps: bool,
    /// Applications send bursts of multicasts around every fault, and those pass the layers in rows.
    pub rows: bool,
    /// Messages carry random combinations of all message flags.
    pub flags: bool,
    /// Payloads are of all kinds, and of sizes from zero to many fragments.
    pub payloads: bool,
    /// Faults come in a burst: several members depart together, or many one-way cuts begin together.
    pub cascades: bool,
    /// TCPPING lists its hosts by name, so discovery goes through a provider.
    pub names: bool,
    /// A deliberately wrong protocol, by name (feature `mutants`).
    pub mutant: Option<String>,
}

impl Task {
    /// This many nodes under this profile.
    #[must_use]
    pub fn new(profile: Profile, members: usize) -> Self {
        Self {
            profile,
            members,
            stack: Stack::default(),
            sends: false,
            primary: false,
            vsync: false,
            order: false,
            calls: false,
            counters: false,
            states: false,
            locks: false,
            maps: false,
            rows: false,
            flags: false,
            payloads: false,
            cascades: false,
            names: false,
            transport: None,
            uniform: None,
            policy: PrimaryPolicy::default(),
            minority: Minority::default(),
            mutant: None,
        }
    }

    /// Whether the stack has PRIMARY.
    fn has_primary(&self) -> bool {
        self.primary || self.counters || self.locks || self.maps
    }

    /// Whether the stack has SEQUENCER.
    fn is_ordered(&self) -> bool {
        self.order || self.maps
    }

    /// The command that repeats one seed of it.
    #[must_use]
    pub fn replay_command(&self, seed: u64) -> String {
        let (profile, members) = (self.profile, self.members);
        let mut words =
            vec![format!("rgroups sim replay {seed} --profile {profile} --members {members}")];
        if self.stack != Stack::default() {
            words.push(format!("--stack {}", self.stack.name()));
        }
        words.extend(self.transport.map(|t| format!("--transport {}", t.name())));
        words.extend(self.features().into_iter().map(|f| format!("--{}", f.name())));
        words.extend(self.uniform.map(|uniform| format!("--uniform={uniform}")));
        if self.policy != PrimaryPolicy::default() {
            words.push(format!("--policy {}", self.policy.show()));
        }
        if self.minority != Minority::default() && !self.maps {
            words.push(format!("--minority {}", self.minority.show()));
        }
        words.extend(self.mutant.iter().map(|m| format!("--mutant {m}")));
        words.join(" ")
    }
}

/// The name of the node with this number: A to Z, then N26 and on.
#[must_use]
pub fn node_name(n: usize) -> String {
    match u8::try_from(n) {
        Ok(n) if n < 26 => char::from(b'A' + n).to_string(),
        _ => format!("N{n}"),
    }
}

#[cfg(test)]
mod tests;
