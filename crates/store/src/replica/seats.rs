//! How the leader chooses the voters. It makes one step at a time, and adds before it removes,
//! unless a leaving voter cannot wait for that.

use std::time::Duration;

use super::types::{Node, NodeId};
use crate::Time;
use crate::health::DiskState;
use crate::network::Peers;

/// The number of election timeouts after which a silent voter is replaced.
const REPLACE_AFTER: u32 = 20;
/// The same for a voter that cannot return, because it has no data directory and has left the view.
const REPLACE_LOST_AFTER: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    /// It has stopped or failed, is a [straggler](Peers::is_straggler), or has been silent for long.
    Gone,
    /// It is leaving, and has waited long enough for a standby.
    Overdue,
    Leaving,
    /// It is silent or outside the view, but not for long enough to be replaced.
    Doubtful,
    Good,
}

/// A voter or a standby.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) id: NodeId,
    pub(super) node: Node,
    pub(super) health: Health,
    pub(super) is_reachable: bool,
    /// The last entry that it is known to have.
    pub(super) matched: Option<u64>,
    pub(super) host: Option<String>,
    pub(super) disk: DiskState,
}

impl Candidate {
    /// `leading_for` limits the silence that counts, because this leader may have been cut off itself.
    pub(super) fn assess(
        (id, node): (NodeId, &Node),
        peers: &Peers,
        (now, leading_for): (Time, Duration),
        election_timeout: Duration,
    ) -> Self {
        let member = peers.member_of(id);
        let live = member.and_then(|member| peers.live(member, now));
        let quiet = member.and_then(|member| peers.quiet_for(member, now)).unwrap_or(Duration::MAX);
        let is_in_view = member.is_some_and(|member| peers.is_in_view(member));
        let patience =
            if is_in_view || node.is_durable { REPLACE_AFTER } else { REPLACE_LOST_AFTER };
        let has_stopped = member.is_some_and(|member| peers.has_stopped(member));
        let health = match live {
            Some(live) if live.info.has_failed() => Health::Gone,
            Some(live) if peers.is_straggler(live.info, now) => Health::Gone,
            Some(live) if live.is_overdue => Health::Overdue,
            Some(live) if live.is_leaving => Health::Leaving,
            Some(_) if is_in_view || quiet < election_timeout / 3 => Health::Good,
            _ if has_stopped || quiet.min(leading_for) > election_timeout * patience => {
                Health::Gone
            }
            _ => Health::Doubtful,
        };
        let node = live.map_or(node, |live| &live.info.node).clone();
        Self {
            id,
            node,
            health,
            is_reachable: health != Health::Gone
                && live.is_some_and(|live| !live.info.has_stalled()),
            matched: None,
            host: peers.last_info(id).and_then(|info| info.host.clone()),
            disk: live.map_or(DiskState::Working, |live| live.info.disk.state),
        }
    }

    fn is_leaving(&self) -> bool {
        matches!(self.health, Health::Leaving | Health::Overdue)
    }

    fn is_trusted(&self) -> bool {
        self.disk == DiskState::Working
    }

    fn stays(&self) -> bool {
        self.health >= Health::Doubtful
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Starts to replicate to a standby.
    AddLearner(NodeId, Node),
    RemoveLearner(NodeId),
    Promote(NodeId),
    Demote(NodeId),
    /// Hands the leadership to this voter.
    Transfer(NodeId),
    /// Waits for a learner to catch up.
    Wait,
}

#[derive(Clone, Debug)]
pub(super) struct Seats {
    pub(super) leader: NodeId,
    pub(super) target: usize,
    pub(super) voters: Vec<Candidate>,
    /// The other live replicas that can join this store.
    pub(super) standbys: Vec<Candidate>,
    pub(super) learners: Vec<NodeId>,
    /// The last entry that a learner must have to be promoted.
    pub(super) caught_up: u64,
}

impl Seats {
    fn staying(&self) -> impl Iterator<Item = &Candidate> {
        self.voters.iter().filter(|voter| voter.stays())
    }

    /// Returns how many staying voters other than `except` share the zone of `candidate`, and how many
    /// its host. In a comparison of two results, the zone takes precedence.
    fn crowding(&self, candidate: &Candidate, except: NodeId) -> (usize, usize) {
        let sharing = |domain: fn(&Candidate) -> &Option<String>| {
            let others = self.staying().filter(|voter| voter.id != except);
            others
                .filter(|voter| domain(voter).is_some() && domain(voter) == domain(candidate))
                .count()
        };
        (sharing(|replica| &replica.node.zone), sharing(|replica| &replica.host))
    }

    /// Returns whether the store would be safer with `standby` in the seat of `voter`.
    fn improves(&self, standby: &Candidate, voter: &Candidate) -> bool {
        if !standby.is_trusted() {
            return false;
        }
        if standby.node.is_durable && !voter.node.is_durable {
            return true;
        }
        // A disk that fails again and again must not interrupt its own replacement each time.
        if !voter.is_trusted() && self.learners.contains(&standby.id) {
            return true;
        }
        // A replica that declares no zone may be in any of them.
        if standby.node.zone.is_none() && voter.node.zone.is_some() {
            return false;
        }
        self.crowding(standby, voter.id) < self.crowding(voter, voter.id)
    }

    /// Returns the standby that should become a voter.
    fn recruit(&self) -> Option<&Candidate> {
        // A write must not become less durable than it was.
        let needs_disk = self.voters.iter().any(|voter| voter.node.is_durable);
        let eligible = self.standbys.iter().filter(|s| {
            s.stays() && s.disk != DiskState::Stalled && (s.node.is_durable || !needs_disk)
        });
        let staying = self.staying().count();
        let is_full = staying == self.target && self.voters.len() == self.target;
        let useful = eligible.filter(|s| {
            staying < self.target || is_full && self.staying().any(|voter| self.improves(s, voter))
        });
        useful.min_by_key(|s| {
            let is_learner = self.learners.contains(&s.id);
            (!s.node.is_durable, !s.is_trusted(), self.crowding(s, s.id), !is_learner)
        })
    }

    /// Returns the voter that should give up its seat.
    fn surplus(&self) -> Option<&Candidate> {
        if self.voters.len() > self.target {
            return self.voters.iter().min_by_key(|voter| {
                let crowding = std::cmp::Reverse(self.crowding(voter, voter.id));
                (
                    voter.health,
                    voter.node.is_durable,
                    voter.is_trusted(),
                    crowding,
                    voter.id == self.leader,
                )
            });
        }
        // A voter without a data directory cannot return. The last one keeps its seat.
        let leaving = self.voters.iter().filter(|voter| voter.is_leaving());
        leaving.filter(|voter| !voter.node.is_durable).find(|voter| voter.id != self.leader)
    }

    /// Returns the voter to which the leader can hand its role.
    fn successor(&self) -> Option<NodeId> {
        let others = self.staying().filter(|voter| voter.id != self.leader && voter.is_reachable);
        others.max_by_key(|voter| voter.matched).map(|voter| voter.id)
    }

    fn keeps_majority_without(&self, id: NodeId) -> bool {
        let others = || self.voters.iter().filter(|voter| voter.id != id);
        others().filter(|voter| voter.is_reachable).count() > others().count() / 2
    }

    /// Returns a voter that should give up its seat before a standby can take it.
    fn overdue(&self) -> Option<NodeId> {
        let overdue = self.voters.iter().filter(|voter| voter.health == Health::Overdue);
        overdue.map(|voter| voter.id).find(|id| self.keeps_majority_without(*id))
    }

    /// Returns the next step, or `None` if the voters are as they should be.
    pub(super) fn next_step(&self) -> Option<Step> {
        let is_leaving = self.staying().all(|voter| voter.id != self.leader);
        if is_leaving && let Some(successor) = self.successor() {
            return Some(Step::Transfer(successor));
        }
        let recruit = self.recruit();
        if let Some(&id) = self.learners.iter().find(|id| recruit.is_none_or(|r| r.id != **id)) {
            return Some(Step::RemoveLearner(id));
        }
        if let Some(recruit) = recruit {
            return Some(match recruit.matched {
                _ if self.learners.is_empty() => Step::AddLearner(recruit.id, recruit.node.clone()),
                Some(matched) if matched >= self.caught_up => Step::Promote(recruit.id),
                // A voter that stopped with its seat could take the majority with it.
                _ if !is_leaving => self.overdue().map_or(Step::Wait, Step::Demote),
                _ => Step::Wait,
            });
        }
        match self.surplus()?.id {
            id if id == self.leader => self.successor().map(Step::Transfer),
            id => self.keeps_majority_without(id).then_some(Step::Demote(id)),
        }
    }

    pub(super) fn has_vacancy(&self) -> bool {
        self.voters.iter().filter(|voter| voter.health == Health::Good).count() < self.target
    }

    /// Returns the leaving replicas that may stop. `is_final` tells that no further step follows.
    pub(super) fn released(&self, is_final: bool) -> Vec<NodeId> {
        let voters = self.voters.iter().filter(|_| is_final);
        let standbys = self.standbys.iter().filter(|standby| !self.learners.contains(&standby.id));
        voters.chain(standbys).filter(|r| r.is_leaving()).map(|r| r.id).collect()
    }

    /// Panics if it is unsafe to make `step` and to let the `released` replicas stop.
    pub(super) fn check_invariants(&self, step: Option<&Step>, released: &[NodeId]) {
        let voter = |id: NodeId| self.voters.iter().find(|voter| voter.id == id);
        let standby = |id: NodeId| self.standbys.iter().find(|standby| standby.id == id);
        assert!(self.learners.len() <= 1, "several standbys receive a copy: {self:?}");
        for &id in released {
            assert!(!self.learners.contains(&id), "a learner is released: {self:?}");
            assert!(voter(id).is_none() || step.is_none(), "a voter is released early: {self:?}");
        }
        let Some(step) = step else { return };
        let is_safe = match *step {
            Step::AddLearner(id, _) => standby(id).is_some() && voter(id).is_none(),
            Step::RemoveLearner(id) => self.learners.contains(&id) && voter(id).is_none(),
            Step::Promote(id) => {
                let matched = standby(id).and_then(|standby| standby.matched);
                self.learners.contains(&id) && matched >= Some(self.caught_up)
            }
            Step::Demote(id) => {
                let is_surplus = self.voters.len() > self.target;
                let may_go = voter(id).is_some_and(|voter| is_surplus || voter.is_leaving());
                may_go && id != self.leader && self.keeps_majority_without(id)
            }
            Step::Transfer(id) => {
                id != self.leader && voter(id).is_some_and(|voter| voter.is_reachable)
            }
            Step::Wait => !self.learners.is_empty(),
        };
        assert!(is_safe, "the step {step:?} is unsafe: {self:?}");
    }
}
