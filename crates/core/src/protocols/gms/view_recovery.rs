//! Recovers a missed view.
//!
//! A JGroups coordinator announces a view once and does not retransmit it to members that have not
//! acknowledged it. If the lost announcement was the coordinator's last multicast, no seqno gap
//! reveals the loss. This member instead notices it when another member reports a newer view id, or
//! when an unknown sender's message arrives, and then requests the view.

use super::{Gms, Role, VIEW_RECOVERY, payload};
use crate::{Cx, Evidence, Mark, Query, Uuid};
use core::time::Duration;

/// Delay before the first request. Evidence of a view can arrive while its announcement is in
/// flight.
const GRACE: Duration = Duration::from_millis(500);
/// Maximum backoff between requests. The delay grows if there is no newer view, for example when
/// the evidence comes from another partition.
const MAX_BACKOFF: Duration = Duration::from_secs(32);

/// How long a member waits for a newer view or a merge before it continues alone. It exceeds the
/// time for which a coordinator delays the merge after a link failure.
const MAX_TIME_BEHIND: Duration = Duration::from_secs(30);
/// Replaces [`MAX_TIME_BEHIND`] while the member has suspects, which no coordinator would remove
/// from its view, or pending operations, which the others would not answer.
const MAX_TIME_BEHIND_WHILE_BLOCKED: Duration = Duration::from_secs(10);

/// Evidence of a view newer than the local one.
#[derive(Debug, Default)]
pub(super) struct ViewRecovery {
    /// The last member that indicated a newer view.
    source: Option<Uuid>,
    /// The delay before the next request; `None` before the first.
    backoff: Option<Duration>,
    /// When a member of the local view first reported a newer view, in running time.
    behind_since: Option<crate::Time>,
}

impl Gms {
    /// Schedules a view request because `from` reported a newer view, or sent a message without
    /// being in any known view.
    pub(super) fn on_newer_view(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        self.split_off_if_excluded(from, cx);
        // No request is needed in three cases: this member is the coordinator and creates the views
        // itself; `from` was excluded, so its view may belong to another partition; or the newer
        // view has already arrived and waits to be installed.
        let known = self.pending.is_some();
        if known || !matches!(self.role, Role::Member) || self.excluded.contains(&from) {
            return;
        }
        self.recovery.source = Some(from);
        cx.arm_if_idle(VIEW_RECOVERY, cx.now + self.recovery.backoff.unwrap_or(GRACE));
    }

    /// Continues alone if other members of the local view have had a newer view for so long that
    /// they must have excluded this member, and cannot merge with it. Their heartbeats still
    /// arrive, so failure detection would never end this member's wait for their credit.
    fn split_off_if_excluded(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        let is_settled =
            self.pending.is_none() && matches!(self.role, Role::Member | Role::Coordinator);
        if !is_settled || !self.is_member(from) {
            return;
        }
        let now = cx.running_time();
        let suspects = cx.ask_below(|reply| Query::Suspects(reply)).unwrap_or_default();
        let is_blocked = !suspects.is_empty() || cx.group().calls_pending;
        let limit = if is_blocked { MAX_TIME_BEHIND_WHILE_BLOCKED } else { MAX_TIME_BEHIND };
        if now.since(*self.recovery.behind_since.get_or_insert(now)) >= limit {
            cx.mark_if(Mark::SplitOffWithSuspects, || !suspects.is_empty());
            cx.mark_if(Mark::SplitOffWithPendingOperations, || is_blocked && suspects.is_empty());
            let members = cx.group().members().to_vec();
            self.suspect_blockers(&members, Evidence::NewerView, cx);
        }
    }

    /// Requests the view, which has not arrived in time, from a member of the local view. Prefers
    /// the member that indicated the newer view. The recipient responds only if its view differs
    /// from the local one.
    pub(super) fn request_newer_view(&mut self, cx: &mut Cx<'_>) {
        let member = matches!(self.role, Role::Member);
        let Some(view) = self.latest_view().filter(|_| member).cloned() else {
            return;
        };
        let source = self.recovery.source.take().filter(|m| view.contains(*m));
        let target = source.or_else(|| self.requests.first_surviving(&view, None));
        let Some(target) = target.filter(|m| *m != cx.local()) else { return };
        let backoff = self.recovery.backoff.unwrap_or(GRACE);
        self.recovery.backoff = Some((backoff * 2).min(MAX_BACKOFF));
        cx.send_down(payload::view_request(target, view.id));
    }
}
