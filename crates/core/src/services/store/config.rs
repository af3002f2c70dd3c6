//! The settings of STORE.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::Duration;
use crate::types::attributes::AttrValue;
use crate::types::capabilities;

/// The largest quorum.
pub const MAX_QUORUM: u32 = 64;

/// The shortest lease. It is renewed ten times per period, and renewals need time to arrive.
const MIN_LEASE: Duration = Duration::from_millis(100);

/// How locks, counters, elections and maps behave in a network partition, and whether this member
/// is a *voter*, which stores their state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Partitions {
    /// This member is one of at most 2N − 1 voters. An operation succeeds only when N voters have
    /// stored it, so at most one partition makes progress.
    Quorum(u32),
    /// This member is a voter, and every partition continues on its own. A lock can then have one
    /// holder per partition, and a merge discards the updates of all partitions but one.
    AllowSplitBrain,
    /// This member does not vote. It uses the voters of the group, under their policy.
    #[default]
    NonVoter,
}

impl AttrValue for Partitions {
    const KIND: &'static str = "a number of voters, none (accept split brain) or non_voter";

    fn parse(text: &str) -> Option<Self> {
        match text.trim().to_ascii_lowercase().as_str() {
            "none" => Some(Self::AllowSplitBrain),
            "non_voter" => Some(Self::NonVoter),
            number => number.parse().ok().map(Self::Quorum),
        }
    }

    fn show(&self) -> String {
        match self {
            Self::Quorum(n) => n.to_string(),
            Self::AllowSplitBrain => "none".into(),
            Self::NonVoter => "non_voter".into(),
        }
    }
}

crate::attributes! {
    /// Replicates locks, counters, elections and maps on a set of voters (not in JGroups).
    pub struct StoreConfig for "STORE" {
        /// The partition policy: the number of voters that must store an update, `none` to accept
        /// split brain, or `non_voter` (default) to use the group's voters without being one.
        quorum: Partitions = Partitions::NonVoter,
        /// How long a holder keeps its locks without reaching a quorum. It is also the delay before
        /// the locks of a failed member are granted again. Default 5 s.
        lease: Duration = Duration::from_secs(5),
        /// How long a quorum that includes restarted voters waits for absent voters, which may have
        /// newer state, before it continues and reports a state loss. Default 60 s.
        recovery_timeout: Duration = Duration::from_secs(60),
        /// Maximum number of pending operations and held locks of this member. Default 10,000.
        max_requests: u32 = 10_000,
    }
}

impl StoreConfig {
    /// Returns the capability bits of a member with these settings.
    pub(crate) fn capability_bits(&self) -> u32 {
        capabilities::STORE
            | match self.quorum {
                Partitions::Quorum(_) => capabilities::QUORUM_VOTER,
                Partitions::AllowSplitBrain => capabilities::SPLIT_BRAIN_VOTER,
                Partitions::NonVoter => 0,
            }
    }

    /// Describes the invalid settings.
    pub(crate) fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if let Partitions::Quorum(n) = self.quorum
            && !(1..=MAX_QUORUM).contains(&n)
        {
            problems.push(alloc::format!(
                "STORE.quorum={n}: expected 1 to {MAX_QUORUM}, a majority of the voters (2 of 3, 3 \
                 of 5)"
            ));
        }
        if self.lease < MIN_LEASE {
            problems.push(alloc::format!(
                "STORE.lease={} is below {}: leases would expire between renewals",
                self.lease.show(),
                MIN_LEASE.show()
            ));
        }
        problems
    }

    /// Returns the configured quorum, or 0 if there is none.
    pub(super) fn configured_quorum(&self) -> u32 {
        match self.quorum {
            Partitions::Quorum(n) => n,
            Partitions::AllowSplitBrain | Partitions::NonVoter => 0,
        }
    }
}
