//! Passes over a successor that has no view.
//!
//! A coordinator can admit a joiner and fail before its response arrives. If that joiner is next in
//! line, it cannot take over. It is alive, so no failure detector suspects it. A member that waits
//! for a successor therefore asks it through discovery whether it has joined, which a JGroups
//! member answers too. The first member with a view takes over and moves to the front. The joiner
//! stays in the view, and gets its response from the new coordinator.

use super::{Gms, SUCCESSOR};
use crate::protocols::failure::{acting_coordinator, all_suspects};
use crate::{Cx, Dir, DiscoveryEvent, Found, Mark, MembershipEvent, Purpose, Uuid, VecMap};
use alloc::vec::Vec;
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
        let coordinator = self.view.as_deref()?.coordinator();
        let suspects = all_suspects(&VecMap::new(), cx);
        let acting = acting_coordinator(&suspects, |m| self.requests.can_coordinate(m), cx);
        (acting != coordinator).then_some(acting)
    }

    /// Asks the successor whether it has joined, for as long as the coordinator has to be replaced. The
    /// members that were passed over are asked too, because their join responses may still arrive.
    pub(super) fn check_successor(&mut self, cx: &mut Cx<'_>) {
        let Some(successor) = self.awaited_successor(cx) else {
            self.requests.viewless.clear();
            return;
        };
        cx.arm(SUCCESSOR, cx.now + CHECK_INTERVAL);
        let mut wanted: Vec<Uuid> = self.requests.viewless.iter().copied().collect();
        if successor != cx.local() {
            wanted.push(successor);
        }
        if !wanted.is_empty() {
            let wanted = Some(wanted);
            cx.raise(Dir::Down, DiscoveryEvent::FindMembers { purpose: Purpose::Probe, wanted });
        }
    }

    /// Passes over the successor if it responds that it has not joined. A member that has joined
    /// since it was passed over gets its place back.
    pub(super) fn on_successor_responses(&mut self, responses: &[Found], cx: &mut Cx<'_>) {
        for response in responses.iter().filter(|response| response.first_hand) {
            if response.server {
                self.requests.viewless.remove(&response.member);
            } else if self.awaited_successor(cx) == Some(response.member) {
                cx.mark(Mark::SuccessorLacksView);
                self.requests.viewless.insert(response.member);
                cx.raise(Dir::Down, MembershipEvent::LacksView(response.member));
                self.check_successor(cx);
            }
        }
    }
}
