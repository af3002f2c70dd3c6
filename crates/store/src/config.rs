//! The settings of one member.

use std::path::PathBuf;
use std::time::Duration;

use crate::StoreId;

/// The largest number of voters.
pub const MAX_VOTERS: u32 = 15;

/// The shortest lease. It is renewed ten times per period, and renewals need time to arrive.
pub(crate) const MIN_LEASE: Duration = Duration::from_millis(100);
const MIN_ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
/// The longest lease or election timeout.
const MAX_PERIOD: Duration = Duration::from_secs(86_400);
/// The maximum length of a replica's name, zone or host, in bytes.
pub(crate) const MAX_LABEL: usize = 255;

/// The settings of a member's use of the store.
#[derive(Clone, Debug)]
pub struct Config {
    /// How long this member keeps its locks without reaching the leader.
    pub lease: Duration,
    /// How long a voter waits for the leader before it starts an election, at least. All other
    /// intervals are derived from it.
    pub election_timeout: Duration,
    /// `None` for a member that is only a client.
    pub replica: Option<ReplicaConfig>,
    /// The only store that this member uses, apart from its successors.
    pub pin: Option<StoreId>,
}

/// The settings of a replica.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// The number of voters of a store that this replica founds.
    pub voters: u32,
    /// The replicas that must agree to found a store.
    pub founders: Founders,
    /// Where the copy is kept.
    pub medium: Medium,
    /// Whether other members use the same directory. The one that holds its lock runs the replica.
    pub is_shared: bool,
    /// The failure domain.
    pub zone: Option<String>,
    /// The machine, which is the failure domain within a zone. `None` if it is unknown.
    pub host: Option<String>,
    /// The maximum size of the store while this replica leads, in bytes.
    pub quota: u64,
    /// The time without a majority after which the most complete reachable copy continues alone.
    pub recover_after: Option<Duration>,
}

/// The replicas that must agree to found a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Founders {
    /// As many as there are voters.
    #[default]
    AllVoters,
    /// This many.
    Count(u32),
    /// The replicas with these names.
    Named(Vec<String>),
}

/// Where a replica keeps its copy.
#[derive(Clone, Debug, Default)]
pub enum Medium {
    /// In memory only.
    #[default]
    Memory,
    /// In this data directory.
    Directory(PathBuf),
    /// On a simulated disk.
    #[cfg(feature = "testing")]
    Simulated(crate::SimulatedDisk),
}

impl Default for Config {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(5),
            election_timeout: Duration::from_millis(500),
            replica: None,
            pin: None,
        }
    }
}

impl Default for ReplicaConfig {
    fn default() -> Self {
        Self {
            voters: 3,
            founders: Founders::default(),
            medium: Medium::default(),
            is_shared: false,
            zone: None,
            host: None,
            quota: 1_000_000_000,
            recover_after: None,
        }
    }
}

impl Config {
    /// Checks the settings.
    ///
    /// # Errors
    /// Describes the first invalid setting.
    pub fn check(&self) -> Result<(), String> {
        let periods = [
            ("lease", self.lease, MIN_LEASE),
            ("election_timeout", self.election_timeout, MIN_ELECTION_TIMEOUT),
        ];
        for (name, value, min) in periods {
            if !(min..=MAX_PERIOD).contains(&value) {
                return Err(format!("{name} is {value:?}: expected {min:?} to one day"));
            }
        }
        let Some(replica) = &self.replica else { return Ok(()) };
        let voters = replica.voters;
        if !(1..=MAX_VOTERS).contains(&voters) {
            return Err(format!("voters is {voters}: expected 1 to {MAX_VOTERS}"));
        }
        let founders = replica.founder_count();
        if !(1..=voters as usize).contains(&founders) {
            return Err(format!("there are {founders} founders: expected 1 to voters ({voters})"));
        }
        if let Founders::Named(names) = &replica.founders
            && let Some(index) = (1..names.len()).find(|i| names[..*i].contains(&names[*i]))
        {
            return Err(format!("the founder {:?} is named twice", names[index]));
        }
        if replica.zone.as_ref().is_some_and(|zone| zone.len() > MAX_LABEL) {
            return Err(format!("the zone is longer than {MAX_LABEL} bytes"));
        }
        if replica.host.as_ref().is_some_and(|host| !(1..=MAX_LABEL).contains(&host.len())) {
            return Err(format!("the host id must have 1 to {MAX_LABEL} bytes"));
        }
        Ok(())
    }

    /// Returns the interval of the leader's heartbeats.
    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.election_timeout / 5
    }

    /// Returns the time without progress after which a disk or the store has stalled.
    pub(crate) fn stall_timeout(&self) -> Duration {
        self.election_timeout * 10
    }

    /// Returns how long a disk must work after a stall or a failure until it is trusted again.
    pub(crate) fn probation(&self) -> Duration {
        self.election_timeout * 60
    }

    /// Returns the interval at which a member pings the voters.
    pub(crate) fn ping_interval(&self) -> Duration {
        self.election_timeout / 2
    }

    /// Returns the time without a datagram after which a peer is *silent*, apart from its round trip.
    pub(crate) fn silence(&self) -> Duration {
        self.election_timeout * 2
    }
}

impl ReplicaConfig {
    pub(crate) fn founder_count(&self) -> usize {
        match &self.founders {
            Founders::AllVoters => self.voters as usize,
            Founders::Count(count) => *count as usize,
            Founders::Named(names) => names.len(),
        }
    }
}
