//! Passes over a successor that has no view.
//!
//! A coordinator can admit a joiner and fail before its response arrives. If that joiner is next in
//! line, it cannot take over. It is alive, so no failure detector suspects it. A member that waits
//! for a successor therefore asks it through discovery whether it has joined, which a JGroups
//! member answers too. The first member with a view takes over and moves to the front. The joiner
//! stays in the view, and gets its response from the new coordinator.

use super::{Gms, SUCCESSOR};
use crate::{Cx, Dir, DiscoveryEvent, Found, Mark, MembershipEvent, Purpose, Query, Uuid};
use core::time::Duration;

/// The delay before the successor is asked, and between repetitions. With the preset timeouts, a
/// successor that has a view verifies the suspicion in less time.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Gms {
    /// Schedules the check, because a failure detector waits for the successor to take over.
    pub(super) fn schedule_successor_check(&self, cx: &mut Cx<'_>) {
        cx.arm_if_idle(SUCCESSOR, cx.now + CHECK_INTERVAL);
    }

    /// Returns the member that must take over, or `None` if the coordinator is neither suspected nor leaving.
    fn awaited_successor(&self, cx: &Cx<'_>) -> Option<Uuid> {
        let view = self.view.as_deref()?;
        let suspects = cx.ask_all_below(|reply| Query::Suspects(reply)).concat();
        let can_coordinate =
            |m: &Uuid| self.requests.can_coordinate(*m) && !suspects.iter().any(|s| s.member == *m);
        view.members.iter().copied().find(can_coordinate).filter(|m| *m != view.coordinator())
    }

    /// Asks the successor whether it has joined, for as long as the coordinator has to be replaced.
    pub(super) fn check_successor(&mut self, cx: &mut Cx<'_>) {
        let Some(successor) = self.awaited_successor(cx) else {
            self.requests.viewless.clear();
            return;
        };
        cx.arm(SUCCESSOR, cx.now + CHECK_INTERVAL);
        if successor != cx.local() {
            let wanted = Some([successor].into());
            cx.raise(
                Dir::Down,
                DiscoveryEvent::FindMembers { purpose: Purpose::Addresses, wanted },
            );
        }
    }

    /// Passes over the successor if one of the discovery `responses` is its own, and says that it has not joined.
    pub(super) fn on_discovery_responses(&mut self, responses: &[Found], cx: &mut Cx<'_>) {
        for response in responses.iter().filter(|r| r.first_hand && !r.server) {
            if self.awaited_successor(cx) == Some(response.member) {
                cx.mark(Mark::SuccessorLacksView);
                self.requests.viewless.insert(response.member);
                cx.raise(Dir::Down, MembershipEvent::LacksView(response.member));
                self.check_successor(cx);
            }
        }
    }
}
