//! The parameters of one run.
//!
//! The stacks are named after JGroups' stack files: `udp` and `tcp` use NAKACK2, while `udp-new`
//! and `tcp-new` use NAKACK4, where only the sender keeps copies of its multicasts.

use crate::blackbox::network::HOSTS;
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// The number of voters of the store. All hosts but one run a voter.
pub(crate) const VOTERS: usize = HOSTS - 1;

/// The smallest majority of the voters.
pub(crate) const MAJORITY: usize = VOTERS / 2 + 1;

/// How long a lock holder keeps its lock without reaching the leader of the store.
pub(crate) const LEASE: Duration = Duration::from_millis(1500);

/// One in this many scenarios of a soak tests the absence of a cluster key. The number is coprime
/// to that of the combinations of stack and ordering, so that each of them gets its turn.
const INSECURE_EVERY: u64 = 7;

/// A preset protocol stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Stack {
    Udp,
    Tcp,
    UdpNew,
    TcpNew,
}

/// The ordering option of the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub(crate) enum Ordering {
    /// Per-sender order only.
    Fifo,
    /// View synchrony; not available on `udp-new` and `tcp-new`.
    ViewSynchrony,
    /// Total order, which includes view synchrony; not available on `udp-new` and `tcp-new`.
    Total,
}

/// The seed determines the load and the faults, but not how the processes interleave.
#[derive(Clone, Copy, Debug, Args, Serialize, Deserialize)]
pub(crate) struct Scenario {
    #[arg(long)]
    pub(crate) stack: Stack,
    #[arg(long, default_value = "fifo")]
    pub(crate) ordering: Ordering,
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// How many times each kind of fault is injected.
    #[arg(long, default_value_t = 1)]
    pub(crate) rounds: u32,
    /// Run without a cluster key. By default, members have one and rotate it every second.
    #[arg(long)]
    pub(crate) insecure: bool,
}

impl Scenario {
    /// Returns an endless sequence of every valid combination of stack and ordering.
    pub(crate) fn cycle(first_seed: u64) -> impl Iterator<Item = Self> {
        let stacks = Stack::value_variants();
        let all = Ordering::value_variants().iter().rev().flat_map(move |&ordering| {
            stacks.iter().map(move |&stack| Self {
                stack,
                ordering,
                seed: 0,
                rounds: 1,
                insecure: false,
            })
        });
        let valid = all.filter(|s| s.ordering == Ordering::Fifo || s.has_tail_repair());
        valid.cycle().zip(first_seed..).map(|(scenario, seed)| Self {
            seed,
            insecure: seed % INSECURE_EVERY == 0,
            ..scenario
        })
    }

    /// Returns whether the stack lets survivors recover the last multicasts of a departed member
    /// from each other.
    pub(crate) fn has_tail_repair(&self) -> bool {
        matches!(self.stack, Stack::Udp | Stack::Tcp)
    }

    pub(crate) fn has_view_synchrony(&self) -> bool {
        self.ordering != Ordering::Fifo
    }

    /// Returns whether the members on `host` are voters.
    pub(crate) fn is_voter(&self, host: usize) -> bool {
        host as u64 != self.seed % HOSTS as u64
    }

    /// Returns a name that is suitable for a directory.
    pub(crate) fn label(&self) -> String {
        format!("{}-{}-{}", value_name(&self.stack), value_name(&self.ordering), self.seed)
    }
}

/// Formats the scenario as command-line arguments.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (stack, ordering) = (value_name(&self.stack), value_name(&self.ordering));
        let Self { seed, rounds, .. } = self;
        let insecure = if self.insecure { " --insecure" } else { "" };
        write!(f, "--stack {stack} --ordering {ordering} --seed {seed} --rounds {rounds}{insecure}")
    }
}

/// Returns the command-line spelling of `value`.
pub(crate) fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|v| v.get_name().to_owned()).unwrap_or_default()
}
