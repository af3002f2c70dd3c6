//! The optional features of a randomized simulation run. Each adds a protocol, a workload or a kind
//! of fault, and is enabled by the `cargo dev sim` option that `Feature::name` returns.

use super::RunSpec;
use std::str::FromStr;
use strum::{IntoStaticStr, VariantArray};

/// An optional feature of a simulation run. Each variant corresponds to a boolean field
/// in [`RunSpec`], the description of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum Feature {
    /// Synchronous sends, which wait for acknowledgements from the receivers. Also adds flushes,
    /// application failures and unusual flow control settings.
    #[strum(serialize = "sends")]
    SyncSends,
    /// View synchrony: members that install the same next view deliver the same multicasts before
    /// it.
    #[strum(serialize = "vsync")]
    ViewSynchrony,
    /// Total order of multicasts, provided by the SEQUENCER protocol.
    #[strum(serialize = "order")]
    TotalOrder,
    /// RPCs between the members.
    #[strum(serialize = "calls")]
    Rpcs,
    /// Operations on cluster-wide counters.
    Counters,
    /// State transfer: members fetch the application state when they start and at random times.
    #[strum(serialize = "states")]
    StateTransfer,
    /// Concurrent updates of a replicated map. Implies `TotalOrder`.
    Maps,
    /// Bursts of small multicasts, mostly sent close in time to a fault or another event.
    Bursts,
    /// Random combinations of message flags, such as `NO_FC` and `RSVP`.
    Flags,
    /// Payloads of every kind (bytes, object, composite, empty), from zero bytes to many fragments.
    Payloads,
    /// Correlated faults: several members leave or crash together, or many links fail in one
    /// direction at once.
    #[strum(serialize = "cascades")]
    CorrelatedFaults,
    /// Host names instead of IP addresses in the host list of TCPPING, so that discovery has to
    /// resolve them.
    #[strum(serialize = "names")]
    HostNames,
    /// An MTU of 1,500 bytes and switch ports with a limited rate and queue. Some paths also drop
    /// packets above 1,300 bytes.
    Ethernet,
    /// Datagrams are sealed with a cluster key, which is rotated during the run.
    #[strum(serialize = "keyed")]
    ClusterKey,
    /// FRAG3 or FRAG4, FD_ALL and FD_SOCK replace FRAG2, FD_ALL3 and FD_SOCK2. For two in three
    /// seeds, SEQUENCER is above fragmentation.
    Variants,
    /// A shared discovery store replaces TCPPING. It is down during partitions.
    #[strum(serialize = "ping-store")]
    DiscoveryStore,
    /// A slow source with few members and stale addresses replaces TCPPING.
    FewSeeds,
    /// One monitoring ring, so that monitoring is sparse even in small groups.
    #[strum(serialize = "sparse")]
    SparseMonitoring,
    /// All connections pass through proxies, which restart.
    Proxies,
    /// The stack has ROUTES, and applications subscribe and publish to direct topics.
    Topics,
    /// IP multicast is interrupted on UDP. On TCP, a path has a small MTU, or handshakes are slow.
    PathFaults,
}

impl Feature {
    /// All features.
    pub const ALL: &[Self] = Self::VARIANTS;

    /// Returns the name used on the command line and in saved scenarios.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl FromStr for Feature {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let found = Feature::ALL.iter().copied().find(|f| f.name() == s);
        found.ok_or_else(|| format!("invalid simulation feature {s:?}: no feature has this name"))
    }
}

impl RunSpec {
    /// Returns the enabled features, without those that they imply.
    #[must_use]
    pub fn features(&self) -> Vec<Feature> {
        let mut run_spec = self.clone();
        Feature::ALL.iter().copied().filter(|f| *run_spec.feature_flag_mut(*f)).collect()
    }

    /// Returns the field that enables `feature`.
    pub(super) fn feature_flag_mut(&mut self, feature: Feature) -> &mut bool {
        match feature {
            Feature::SyncSends => &mut self.sends,
            Feature::ViewSynchrony => &mut self.vsync,
            Feature::TotalOrder => &mut self.order,
            Feature::Rpcs => &mut self.calls,
            Feature::Counters => &mut self.counters,
            Feature::StateTransfer => &mut self.states,
            Feature::Maps => &mut self.maps,
            Feature::Bursts => &mut self.bursts,
            Feature::Flags => &mut self.flags,
            Feature::Payloads => &mut self.payloads,
            Feature::CorrelatedFaults => &mut self.cascades,
            Feature::HostNames => &mut self.names,
            Feature::Ethernet => &mut self.ethernet,
            Feature::ClusterKey => &mut self.keyed,
            Feature::Variants => &mut self.variants,
            Feature::DiscoveryStore => &mut self.ping_store,
            Feature::FewSeeds => &mut self.few_seeds,
            Feature::SparseMonitoring => &mut self.sparse,
            Feature::Proxies => &mut self.proxies,
            Feature::Topics => &mut self.topics,
            Feature::PathFaults => &mut self.path_faults,
        }
    }
}
