//! Tracks the leave responses that this member has sent until they are acknowledged.
//!
//! LEAVE_RSP is unreliable. A leaver that misses it retries, which only helps while a member
//! remains to respond. A member therefore does not finish its own leave while a response is
//! unacknowledged.

use crate::types::capabilities;
use crate::{Time, Uuid, VecMap, View};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// Unacknowledged leave responses. JGroups members do not acknowledge and are not tracked.
#[derive(Debug, Default)]
pub(super) struct LeaveResponses {
    /// Leavers that were sent a response, each with the latest time at which it stops waiting.
    unacknowledged: VecMap<Uuid, Time>,
    /// Leavers that are still in the view and have acknowledged a leave response, possibly one from
    /// another member. Further responses to them are not tracked.
    acknowledged: BTreeSet<Uuid>,
}

impl LeaveResponses {
    /// Records a response to `leaver`, which waits for one until `waits_until`.
    pub(super) fn responded(&mut self, leaver: Uuid, waits_until: Time) {
        if capabilities::is_rgroups(leaver) && !self.acknowledged.contains(&leaver) {
            self.unacknowledged.insert(leaver, waits_until);
        }
    }

    /// Records that `leaver` has received a response.
    pub(super) fn acknowledged(&mut self, leaver: Uuid, in_view: bool) {
        self.unacknowledged.remove(&leaver);
        if in_view {
            self.acknowledged.insert(leaver);
        }
    }

    /// Returns the leavers that may still be waiting for their response.
    pub(super) fn waiting(&self, now: Time) -> Vec<Uuid> {
        self.unacknowledged.iter().filter(|(_, until)| now < **until).map(|(m, _)| *m).collect()
    }

    /// Drops the records that are obsolete once `view` is installed.
    pub(super) fn installed(&mut self, view: &View, now: Time) {
        self.unacknowledged.retain(|_, until| now < *until);
        self.acknowledged.retain(|m| view.contains(*m));
    }
}
