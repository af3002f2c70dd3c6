//! After a socket was overrun, each sender has credit for its share of it (decision 046).

use super::control::FlowControl;
use crate::Cx;
use crate::Duration;
use crate::TimerKey;
use crate::Uuid;
use crate::types::capabilities;
use alloc::vec::Vec;

/// Who has sent nothing since the last time gets all its credit again.
pub(super) const REVIEW: TimerKey = TimerKey(4);
const REVIEW_EVERY: Duration = Duration::from_millis(200);
/// Everybody does so long after the last overrun.
const LASTS: Duration = Duration::from_secs(10);
/// No share is smaller: half of it is granted at a time, which is enough for any datagram.
const LEAST: u64 = 2 << 16;

impl FlowControl {
    /// A socket that holds so many bytes was overrun. Own multicasts come to it too. Members of JGroups
    /// keep all their credit: they would wait for `max_block_time` before they ask.
    pub(super) fn share_out(&mut self, bytes: u64, cx: &mut Cx<'_>) {
        let share = (bytes / self.accounts.len().max(1) as u64).max(LEAST);
        for (_, a) in self
            .accounts
            .iter_mut()
            .filter(|(m, _)| **m != cx.local() && capabilities::is_rgroups(**m))
        {
            a.inc.confine(share, cx.now + LASTS, &self.settings.terms);
        }
        self.review_later(cx);
    }

    pub(super) fn review_shares(&mut self, cx: &mut Cx<'_>) {
        let terms = &self.settings.terms;
        let grants: Vec<(Uuid, Option<u64>)> = self
            .accounts
            .iter_mut()
            .map(|(m, a)| (*m, a.inc.review_share(cx.now, terms)))
            .collect();
        for (m, grant) in grants {
            self.grant(m, grant, cx);
        }
        self.review_later(cx);
    }

    fn review_later(&self, cx: &mut Cx<'_>) {
        if cx.armed(REVIEW).is_none() && self.accounts.values().any(|a| a.inc.is_confined()) {
            cx.arm(REVIEW, cx.now + REVIEW_EVERY);
        }
    }
}
