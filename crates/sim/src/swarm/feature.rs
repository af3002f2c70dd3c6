//! The optional features of a run.

use super::Task;
use std::str::FromStr;

/// One on/off field of a [`Task`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Feature {
    /// [`Task::sends`].
    Sends,
    /// [`Task::primary`].
    Primary,
    /// [`Task::vsync`].
    Vsync,
    /// [`Task::order`].
    Order,
    /// [`Task::calls`].
    Calls,
    /// [`Task::counters`].
    Counters,
    /// [`Task::states`].
    States,
    /// [`Task::locks`].
    Locks,
    /// [`Task::maps`].
    Maps,
    /// [`Task::rows`].
    Rows,
    /// [`Task::flags`].
    Flags,
    /// [`Task::payloads`].
    Payloads,
    /// [`Task::cascades`].
    Cascades,
    /// [`Task::names`].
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
        Feature::Rows,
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
            Feature::Rows => "rows",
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
            Feature::Rows => &mut self.rows,
            Feature::Flags => &mut self.flags,
            Feature::Payloads => &mut self.payloads,
            Feature::Cascades => &mut self.cascades,
            Feature::Names => &mut self.names,
        }
    }
}
