//! Protocol events at which a schedule continues, so that a fault hits the recovery from another.

use crate::cluster::Cluster;
use crate::history::EventKind;
use rgroups_core::{Duration, Trace};

/// The simulated time between two searches for the event.
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// An event at any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// A view is installed.
    View,
    /// A member starts to lead a merge.
    MergeStarted,
    /// A merged view is installed.
    Merged,
    /// A member starts to agree on the last messages of its view.
    Freeze,
    /// A provider asks its application for a snapshot of the state.
    StateCut,
    /// A joiner sends its request to a coordinator.
    JoinRequest,
}

impl Trigger {
    /// All triggers, with their keywords in saved scenarios.
    pub(super) const ALL: [(Trigger, &str); 6] = [
        (Trigger::View, "view"),
        (Trigger::MergeStarted, "merging"),
        (Trigger::Merged, "merged"),
        (Trigger::Freeze, "freeze"),
        (Trigger::StateCut, "state"),
        (Trigger::JoinRequest, "join"),
    ];

    pub(super) fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    fn matches(self, event: &EventKind) -> bool {
        match (self, event) {
            (Self::Merged, EventKind::View(view)) => view.is_merge(),
            (Self::View, EventKind::View(_))
            | (Self::StateCut, EventKind::StateRequested(_))
            | (Self::JoinRequest, EventKind::Trace(Trace::JoinAttempt { .. }))
            | (Self::MergeStarted, EventKind::Trace(Trace::Merge { step: "started" }))
            | (Self::Freeze, EventKind::Trace(Trace::TailRepair { step: "frozen", .. })) => true,
            _ => false,
        }
    }

    /// Runs the cluster until the event occurs, for at most `timeout`.
    pub(super) fn wait(self, cluster: &mut Cluster, timeout: Duration) {
        let deadline = cluster.now() + timeout;
        while cluster.now() < deadline {
            let seen = cluster.history().entries.len();
            cluster.run_for(POLL_INTERVAL);
            if cluster.history().entries[seen..].iter().any(|entry| self.matches(&entry.event)) {
                return;
            }
        }
    }
}
