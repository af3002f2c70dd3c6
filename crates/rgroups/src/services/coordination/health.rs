//! Warns of failed and stalled replicas, of missing voters, and of voters that would fail together.

use std::time::Duration;

use rgroups_core::Time;

use super::{StoreRole, StoreStatus, Voter};
use crate::Availability;
use crate::codec::printable;
use crate::driver::shared::Shared;
use crate::log::log;

/// How long the leader may take to correct the set of voters before it warns.
const GRACE: Duration = Duration::from_secs(15);
/// Fewer voters tolerate no failure, wherever they run.
const MIN_REDUNDANT_VOTERS: usize = 3;

/// A condition that is reported once, after it has lasted for [`GRACE`].
#[derive(Clone, Copy, Debug, Default)]
enum Condition {
    #[default]
    Absent,
    Since(Time),
    Reported,
}

impl Condition {
    /// Returns whether the condition is to be reported now.
    fn update(&mut self, is_present: bool, may_report: bool, now: Time) -> bool {
        match *self {
            _ if !is_present => *self = Self::Absent,
            Self::Absent => *self = Self::Since(now),
            Self::Since(since) if may_report && now >= since + GRACE => {
                *self = Self::Reported;
                return true;
            }
            Self::Since(_) | Self::Reported => {}
        }
        false
    }
}

/// The leader's warnings about the set of voters.
#[derive(Debug, Default)]
pub(super) struct VoterWarnings {
    shortage: Condition,
    shared_domain: Condition,
}

impl VoterWarnings {
    /// Returns whether a shortage of voters has been reported, and still lasts.
    pub(super) fn has_reported_shortage(&self) -> bool {
        matches!(self.shortage, Condition::Reported)
    }

    pub(super) fn check(&mut self, shared: &Shared, status: &StoreStatus) {
        let now = shared.clock.now();
        let is_leader = status.leader == Some(shared.local);
        let is_short = status.availability == Availability::Available
            && status.reachable_voters() < status.target_voters;
        if self.shortage.update(is_short, is_leader, now) {
            log!(warn, shared, code = "RG0921"; "{status}");
        }
        let warning = status.placement_warning();
        if self.shared_domain.update(warning.is_some(), is_leader, now)
            && let Some(warning) = warning
        {
            log!(warn, shared, code = "RG0951"; "{warning}");
        }
    }
}

/// Makes every replica name those that have just stalled or failed. The log of the affected member
/// may be on the same disk.
pub(super) fn log_storage_faults(shared: &Shared, before: &StoreStatus, status: &StoreStatus) {
    if status.role == StoreRole::Client {
        return;
    }
    for name in &status.stalled_replicas {
        if !before.stalled_replicas.contains(name) {
            log!(warn, shared, code = "RG0950";
                "the disk of {} has stalled, so that replica of the store cannot sync",
                printable(name)
            );
        }
    }
    for name in &status.failed_replicas {
        // This member logs its own failure with the cause.
        if !before.failed_replicas.contains(name) && **name != *shared.name {
            log!(warn, shared, code = "RG0950";
                "the storage of {} has failed, so that replica of the store cannot sync",
                printable(name)
            );
        }
    }
    if before.is_storage_stalled && !status.is_storage_stalled && status.role != StoreRole::Failed {
        log!(info, shared; "the disk of this replica syncs again");
    }
}

impl StoreStatus {
    /// Describes a [host](crate::ChannelBuilder::host_id) or [zone](crate::ChannelBuilder::zone) whose
    /// failure would leave no majority, and names its voters. Returns `None` if there is none, or if
    /// the store has fewer than three voters.
    pub fn placement_warning(&self) -> Option<String> {
        if self.voters.len() < MIN_REDUNDANT_VOTERS {
            return None;
        }
        self.describe_shared("host", |voter| voter.host.as_deref())
            .or_else(|| self.describe_shared("zone", |voter| voter.zone.as_deref()))
    }

    fn describe_shared(&self, kind: &str, domain_of: fn(&Voter) -> Option<&str>) -> Option<String> {
        for domain in self.voters.iter().filter_map(domain_of) {
            let sharing = self.voters.iter().filter(|voter| domain_of(voter) == Some(domain));
            let names: Vec<&str> = sharing.map(|voter| voter.name.as_str()).collect();
            if names.len() * 2 >= self.voters.len() {
                return Some(format!(
                    "the voters {} share the {kind} {}, whose failure would stop the store; add a \
                     replica with another {kind}",
                    printable(&names.join(", ")),
                    printable(domain)
                ));
            }
        }
        None
    }
}
