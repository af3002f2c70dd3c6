//! Recovers a missed view.
//!
//! A JGroups coordinator announces a view once and does not retransmit it to members that have not
//! acknowledged it. If the lost announcement was the coordinator's last multicast, no seqno gap
//! reveals the loss. This member instead notices it when another member reports a newer view id, or
//! when an unknown sender's message arrives, and then requests the view.

use super::{Gms, Role, VIEW_RECOVERY, payload};
use crate::{Cx, Uuid};
use core::time::Duration;

/// Delay before the first request. Evidence of a view can arrive while its announcement is in
/// flight.
const GRACE: Duration = Duration::from_millis(500);
/// Maximum backoff between requests. The delay grows if there is no newer view, for example when
/// the evidence comes from another partition.
const MAX_BACKOFF: Duration = Duration::from_secs(32);

/// Evidence of a view newer than the local one.
#[derive(Debug, Default)]
pub(super) struct ViewRecovery {
    /// The last member that indicated a newer view.
    source: Option<Uuid>,
    /// The delay before the next request; `None` before the first.
    backoff: Option<Duration>,
}

impl Gms {
    /// Schedules a view request because `from` reported a newer view, or sent a message without
    /// being in any known view.
    pub(super) fn on_newer_view(&mut self, from: Uuid, cx: &mut Cx<'_>) {
        self.poll_if_excluded(from, cx);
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
        cx.send_down(payload::view_request(target, Some(view.id)));
    }
}
