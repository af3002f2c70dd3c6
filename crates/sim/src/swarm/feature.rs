//! The optional features of a randomized simulation run. Each adds a protocol, a workload or a kind
//! of fault, and is enabled by the `rgroups sim` option of the same name.

use super::Task;
use std::str::FromStr;

/// An optional feature of a simulation run. Each variant corresponds to the boolean field of the
/// same name in [`Task`], the description of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// Synchronous sends, which wait for acknowledgements from the receivers. Also adds flushes,
    /// application failures and unusual flow control settings.
    Sends,
    /// The PRIMARY protocol, which decides which side of a network partition is the primary one.
    Primary,
    /// View synchrony: members that install the same next view deliver the same multicasts before
    /// it.
    Vsync,
    /// Total order of multicasts, provided by the SEQUENCER protocol.
    Order,
    /// RPCs between the members.
    Calls,
    /// Operations on cluster-wide counters. Implies `Primary`.
    Counters,
    /// State transfer: members fetch the application state when they start and at random times.
    States,
    /// Contended acquisitions of distributed locks. Implies `Primary`.
    Locks,
    /// Concurrent updates of a replicated map. Implies `Order` and `Primary`.
    Maps,
    /// Bursts of small multicasts, mostly sent close in time to a fault or another event.
    Bursts,
    /// Random combinations of message flags, such as `NO_FC` and `RSVP`.
    Flags,
    /// Payloads of every kind (bytes, object, composite, empty), from zero bytes to many fragments.
    Payloads,
    /// Correlated faults: several members leave or crash together, or many links fail in one
    /// direction at once.
    Cascades,
    /// Host names instead of IP addresses in the host list of TCPPING, so that discovery has to
    /// resolve them.
    Names,
}

impl Feature {
    /// All features.
    pub const ALL: [Feature; 14] = [
        Feature::Sends,
        Feature::Primary,
        Feature::Vsync,
        Feature::Order,
        Feature::Calls,
        Feature::Counters,
        Feature::States,
        Feature::Locks,
        Feature::Maps,
        Feature::Bursts,
        Feature::Flags,
        Feature::Payloads,
        Feature::Cascades,
        Feature::Names,
    ];

    /// Returns the name used on the command line and in saved scenarios.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Feature::Sends => "sends",
            Feature::Primary => "primary",
            Feature::Vsync => "vsync",
            Feature::Order => "order",
            Feature::Calls => "calls",
            Feature::Counters => "counters",
            Feature::States => "states",
            Feature::Locks => "locks",
            Feature::Maps => "maps",
            Feature::Bursts => "bursts",
            Feature::Flags => "flags",
            Feature::Payloads => "payloads",
            Feature::Cascades => "cascades",
            Feature::Names => "names",
        }
    }
}

impl FromStr for Feature {
    type Err = String;
    fn from_str(s: &str) -> Result<Self, String> {
        let found = Feature::ALL.into_iter().find(|f| f.name() == s);
        found.ok_or_else(|| format!("unknown feature {s:?}"))
    }
}

impl Task {
    /// Returns the enabled features, without those that they imply.
    #[must_use]
    pub fn features(&self) -> Vec<Feature> {
        let mut task = self.clone();
        Feature::ALL.into_iter().filter(|f| *task.switch(*f)).collect()
    }

    /// Returns the field that enables `feature`.
    pub(super) fn switch(&mut self, feature: Feature) -> &mut bool {
        match feature {
            Feature::Sends => &mut self.sends,
            Feature::Primary => &mut self.primary,
            Feature::Vsync => &mut self.vsync,
            Feature::Order => &mut self.order,
            Feature::Calls => &mut self.calls,
            Feature::Counters => &mut self.counters,
            Feature::States => &mut self.states,
            Feature::Locks => &mut self.locks,
            Feature::Maps => &mut self.maps,
            Feature::Bursts => &mut self.bursts,
            Feature::Flags => &mut self.flags,
            Feature::Payloads => &mut self.payloads,
            Feature::Cascades => &mut self.cascades,
            Feature::Names => &mut self.names,
        }
    }
}
