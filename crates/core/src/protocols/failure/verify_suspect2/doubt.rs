//! Prolongs a verification if the fault may lie with this member or with a proxy.
//!
//! This follows the local health awareness of Lifeguard (Dadgar, Phillips and Currey, "Lifeguard:
//! Local Health Awareness for More Accurate Failure Detection", 2018). The delay is bounded, because
//! the last member of a group must be able to continue.

use super::link_check::LinkCheck;
use super::{Suspect, VerifySuspect2};
use crate::{Cx, Evidence, Mark, Uuid};
use alloc::vec::Vec;

/// The number of timeouts for which a doubtful suspicion is verified.
const DOUBT_TIMEOUTS: u32 = 3;

/// Why a broken or refused connection may not mean that the suspect has crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// A proxy may have closed the connection.
    Proxy,
    /// The connections to all members have failed, so even a refusal may have a local cause.
    AllConnectionsLost,
}

/// Whether this member can complete a round trip while it verifies a suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LocalHealth {
    Untested,
    /// The helpers were probed, and no member has responded since.
    Testing,
    Healthy,
}

impl Suspect {
    fn rests_on_connection(&self) -> bool {
        matches!(
            self.why,
            Evidence::ConnectionClosed
                | Evidence::TransportClosed
                | Evidence::NotListening
                | Evidence::ReportedByPeer
        )
    }
}

impl VerifySuspect2 {
    /// Prolongs the verification of `member` if its only evidence is a connection.
    pub(super) fn doubt(&mut self, member: Uuid, doubt: Doubt) {
        let Some(s) = self.suspects.get_mut(&member).filter(|s| s.rests_on_connection()) else {
            return;
        };
        s.deadline = s.deadline.max(s.since + self.config.timeout * DOUBT_TIMEOUTS);
        if doubt == Doubt::AllConnectionsLost {
            s.refused_at = None;
            s.doubt = Some(doubt);
        } else {
            s.doubt.get_or_insert(doubt);
        }
    }

    /// Doubts all suspicions if this member has lost its connections to all others. In a group of
    /// two, that is what every crash looks like.
    ///
    /// The transport's connections count too, because a socket monitor may take longer to try every
    /// member than a refusal takes to confirm the first suspicion.
    pub(super) fn doubt_if_isolated(&mut self, cx: &mut Cx<'_>) {
        let is_suspected =
            |m: &Uuid| self.suspects.get(m).is_some_and(Suspect::rests_on_connection);
        let is_disconnected = |m: &Uuid| self.link_checks.get(m).is_some_and(LinkCheck::is_broken);
        let members = cx.group().members();
        let mut others = members.iter().filter(|m| **m != cx.local());
        if members.len() <= 2 || !others.all(|m| is_suspected(m) || is_disconnected(m)) {
            return;
        }
        let suspects: Vec<Uuid> = members.iter().copied().filter(is_suspected).collect();
        if (1..members.len() - 1).contains(&suspects.len()) {
            cx.mark(Mark::TransportShowsIsolation);
        }
        for member in suspects {
            self.doubt(member, Doubt::AllConnectionsLost);
        }
    }

    /// Postpones the timeouts during which the helpers were silent too. The suspect's response may
    /// then be waiting in this member's own queue.
    pub(super) fn postpone_while_unhealthy(&mut self, cx: &Cx<'_>) {
        if !cx.group().members().iter().any(|m| self.can_help(*m, cx)) {
            return;
        }
        let (now, interval) = (cx.running_time(), self.probe_interval());
        for s in self.suspects.values_mut() {
            if s.local_health == LocalHealth::Testing && s.refused_at.is_none() && s.deadline <= now
            {
                s.deadline = (now + interval).min(s.since + self.config.timeout * DOUBT_TIMEOUTS);
            }
        }
    }

    /// Records that some member has answered a probe.
    pub(super) fn on_round_trip(&mut self) {
        for s in self.suspects.values_mut().filter(|s| s.local_health == LocalHealth::Testing) {
            s.local_health = LocalHealth::Healthy;
        }
    }
}
