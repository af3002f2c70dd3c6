//! The leavers that this member has answered, until they acknowledge the answer.
//!
//! LEAVE_RSP is unreliable. A leaver that misses it asks again, which only helps while a member is left
//! to answer. So a member does not finish its own leave while an answer is unacknowledged.

use crate::types::capabilities;
use crate::{Time, Uuid, View};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

/// See the module documentation. Java members do not acknowledge and are not tracked.
#[derive(Debug, Default)]
pub(super) struct Dismissals {
    /// With the time at which the leaver stops waiting at the latest.
    unacknowledged: BTreeMap<Uuid, Time>,
    /// Members of the view that have an answer, possibly from another member.
    acknowledged: BTreeSet<Uuid>,
}

impl Dismissals {
    /// Records an answer to `leaver`, which waits for one until `waits_until`.
    pub(super) fn answered(&mut self, leaver: Uuid, waits_until: Time) {
        if capabilities::is_rgroups(leaver) && !self.acknowledged.contains(&leaver) {
            self.unacknowledged.insert(leaver, waits_until);
        }
    }

    /// Records that `leaver` has an answer.
    pub(super) fn acknowledged(&mut self, leaver: Uuid, in_view: bool) {
        self.unacknowledged.remove(&leaver);
        if in_view {
            self.acknowledged.insert(leaver);
        }
    }

    /// The leavers that may still be waiting for their answer.
    pub(super) fn waiting(&self, now: Time) -> Vec<Uuid> {
        self.unacknowledged.iter().filter(|(_, until)| now < **until).map(|(m, _)| *m).collect()
    }

    /// Drops the records that are obsolete once `view` is installed.
    pub(super) fn installed(&mut self, view: &View, now: Time) {
        self.unacknowledged.retain(|_, until| now < *until);
        self.acknowledged.retain(|m| view.contains(*m));
    }
}
