//! Suspects members whose TCP connection breaks (JGroups `BasicTCP.enable_suspect_events`).
//!
//! The coordinator has a connection to every member, so the member that must act notices a crash
//! itself and no suspicion is multicast. As with the other failure detectors, only the member that
//! would be coordinator without the suspects passes them up for verification.

use crate::protocols::failure::report_suspects;
use crate::stack::event::{FailureEvent, MembershipEvent};
use crate::stack::net::without_scope;
use crate::types::suspicion::Evidence;
use crate::{Cx, Dir, Duration, Event, Suspicion, Time, Uuid, VecMap};
use alloc::vec::Vec;
use core::net::SocketAddr;

/// A replacement connection that breaks within this time was probably accepted by a proxy.
const SHORT_LIVED: Duration = Duration::from_secs(1);

/// The members whose connection has broken and has not been replaced.
#[derive(Debug, Default)]
pub(super) struct LostConnections {
    suspects: VecMap<Uuid, Suspicion>,
    /// When the broken connection to each member was replaced.
    replaced_at: VecMap<Uuid, Time>,
    /// Whether this member is leaving, so that others may close their connections to it.
    is_leaving: bool,
}

impl LostConnections {
    /// Suspects the member at `peer`.
    pub(super) fn on_lost(&mut self, peer: SocketAddr, cx: &mut Cx<'_>) {
        if let Some(member) = member_at(peer, cx).filter(|_| !self.is_leaving) {
            let (by, why) = (cx.local(), Evidence::TransportClosed);
            self.suspects.insert(member, Suspicion { member, by, why });
            cx.trace(|| crate::Trace::UnverifiedSuspicion { member, by, why });
            report_suspects(&self.suspects, cx);
            if self.replaced_at.remove(&member).is_some_and(|at| cx.now.since(at) < SHORT_LIVED) {
                cx.raise(Dir::Up, FailureEvent::ConnectionInconclusive(member));
            }
        }
    }

    /// Clears the suspicion of the member at `peer`. A verification in progress continues, because
    /// the connection may belong to a new process at that address.
    pub(super) fn on_opened(&mut self, peer: SocketAddr, cx: &Cx<'_>) {
        if let Some(member) = member_at(peer, cx)
            && self.suspects.remove(&member).is_some()
        {
            self.replaced_at.insert(member, cx.now);
        }
    }

    /// Handles an event that travels down.
    pub(super) fn on_event(&mut self, ev: &Event, cx: &mut Cx<'_>) {
        match ev {
            Event::Membership(MembershipEvent::Connect) => *self = Self::default(),
            Event::Membership(MembershipEvent::Disconnect) => {
                *self = Self { is_leaving: true, ..Self::default() };
            }
            // This member may now be the one that acts on the remaining suspicions.
            Event::Membership(
                MembershipEvent::View(_)
                | MembershipEvent::Leaves(_)
                | MembershipEvent::LacksView(_),
            ) => {
                self.suspects.retain(|member, _| cx.is_member(*member));
                self.replaced_at.retain(|member, _| cx.is_member(*member));
                if !self.suspects.is_empty() {
                    report_suspects(&self.suspects, cx);
                }
            }
            Event::Failure(FailureEvent::Unsuspect(alive)) => {
                self.suspects.retain(|member, _| !alive.contains(member));
            }
            _ => {}
        }
    }

    pub(super) fn suspicions(&self) -> Vec<Suspicion> {
        self.suspects.values().copied().collect()
    }

    pub(super) fn check_invariants(&self, check: &mut crate::Checker<'_>) {
        check.only_members(self.suspects.keys(), "the suspects");
        check.only_members(self.replaced_at.keys(), "the replaced connections");
        if check.is_at_rest() {
            check.empty(self.suspects.len(), "suspects");
        }
    }
}

/// Returns the member of the view whose transport listens at `peer`.
pub(super) fn member_at(peer: SocketAddr, cx: &Cx<'_>) -> Option<Uuid> {
    let group = cx.group();
    let is_at = |m: &Uuid| group.addresses.physical(*m).map(without_scope) == Some(peer);
    group.members().iter().copied().find(is_at)
}
