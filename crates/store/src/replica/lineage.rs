//! Decides when a replica founds a store, gives one up, or continues one alone.

use std::collections::BTreeMap;
use std::time::Duration;

use super::error::ReplicaError;
use super::node::{RaftNode, Stage};
use super::types::{Node, NodeId};
use super::{Replica, Result};
use crate::message::{Holding, Identity, Life};
use crate::network::{KnownStore, Live, Peers, Standing};
use crate::state::{Command, Lineage};
use crate::{Founders, StoreId, Time, runtime};

/// The number of election timeouts after which a founding that has not succeeded is repeated, or one that
/// has not begun is left to a later replica of the view.
const FOUNDING_TIMEOUT: u32 = 10;
/// The number of election timeouts for which a store in memory may lack a leader while a later one
/// has one.
const CONFLICT_TIMEOUT: u32 = 20;

enum Decision {
    Found(BTreeMap<NodeId, Node>),
    /// Discards a store that never had a command.
    Abandon,
    /// Records that this store exists.
    StandBy(Identity),
    /// Gives up the copy in favour of this store.
    Retire(Identity),
    Recover(StoreId),
    /// Records that the store has these predecessors.
    Extend(Identity),
    /// Puts a yield or a suspension into the log, which orders it with the clients' writes.
    Propose(Command),
}

/// The time during which only an earlier replica of the view has kept this one from founding a store. Each
/// join of a replica interrupts it.
#[derive(Debug, Default)]
pub(super) struct WaitForFounder {
    total: Duration,
    /// The time of the previous review, if the replica was waiting then.
    reviewed_at: Option<Time>,
}

/// Returns whether this member hears all replicas of its view, and none knows of a store.
pub(super) fn sees_no_store(peers: &Peers, now: Time) -> bool {
    peers.hears_view(now) && peers.replicas(now).all(|live| live.info.known_store().is_none())
}

/// Returns whether the store `own`, which was never written, yields to `rival`. The rule must not hold
/// in both directions, although each leader may see only an outdated copy of the other store.
fn yields(own: &KnownStore<'_>, rival: &KnownStore<'_>) -> bool {
    let ranks_lower =
        !own.is_durable() || rival.is_written() || rival.identity.id < own.identity.id;
    ranks_lower && rival.is_durable() && rival.standing() >= Standing::Minority
}

impl Replica {
    /// Makes an empty replica a standby of the pinned store, so that it founds none. Fails if the
    /// replica holds a copy of another store.
    pub(super) fn apply_pin(&mut self) -> Result<()> {
        let Some(pin) = self.cx.config.pin else { return Ok(()) };
        match &self.meta.store {
            Some(store) if store.continues(pin) => {}
            Some(store) if self.meta.has_copy => {
                return Err(ReplicaError::NotPinned { store: store.id, pin });
            }
            // This is written to the directory only once the store is met, so a mistyped pin leaves no trace.
            Some(_) | None => {
                self.meta.store = Some(Identity::new(pin, &[]));
                self.has_only_pin = true;
            }
        }
        Ok(())
    }

    pub(super) fn is_founder(&self, name: &str) -> bool {
        match &self.config.founders {
            Founders::Named(names) => names.iter().any(|founder| founder == name),
            Founders::AllVoters | Founders::Count(_) => true,
        }
    }

    /// Returns the replicas that could found a store, in view order, if there are enough.
    fn founders<'a>(&self, peers: &'a Peers, now: Time) -> Option<Vec<Live<'a>>> {
        let mut founders: Vec<Live<'_>> = Vec::new();
        for live in peers.view.iter().filter_map(|member| peers.live(member.address, now)) {
            let agrees = match &live.info.holding {
                Holding::Nothing { is_founder, sees_no_store, .. } => *is_founder && *sees_no_store,
                Holding::Copy(copy) => !copy.is_established,
                Holding::Standby(_) | Holding::Failed(_) => false,
            };
            let name = &live.info.node.name;
            let is_named = matches!(self.config.founders, Founders::Named(_));
            // The member that has just left a shared directory has the id of the one that took it over.
            let is_repeated = founders.iter().any(|founder| {
                founder.info.id == live.info.id || is_named && founder.info.node.name == *name
            });
            if agrees && !live.is_leaving && self.is_founder(name) && !is_repeated {
                founders.push(live);
            }
        }
        let is_enough = founders.len() >= self.config.founder_count() && sees_no_store(peers, now);
        is_enough.then_some(founders)
    }

    /// Returns whether an earlier replica of the view will found the store once it hears all others. It may
    /// already have begun, because its announcement takes time to arrive.
    fn has_earlier_founder(&self, peers: &Peers, now: Time) -> bool {
        let earlier = peers.view.iter().take_while(|member| member.address != self.cx.local);
        earlier.filter_map(|member| peers.live(member.address, now)).any(|live| {
            !live.is_leaving
                && matches!(live.info.holding, Holding::Nothing { is_founder: true, .. })
        })
    }

    /// The first founder of the view starts the store. The others join it when it asks for their vote.
    fn decide_without_copy(&mut self, peers: &Peers, now: Time) -> Option<Decision> {
        let waited = self.wait_for_founder.reviewed_at.take().map_or(Duration::ZERO, |at| now - at);
        let is_pin_confirmed = self.has_only_pin && peers.copies(now).next().is_some();
        if peers.store != self.meta.store || is_pin_confirmed {
            return peers.store.clone().map(Decision::StandBy);
        }
        let founders = self.founders(peers, now).filter(|_| self.meta.store.is_none())?;
        let is_under_way = peers.replicas(now).any(|live| live.info.copy().is_some());
        if is_under_way || founders[0].member != self.cx.local {
            self.wait_for_founder = WaitForFounder::default();
            return None;
        }
        // A bad link can keep an earlier replica from ever hearing all others.
        let patience = self.cx.config.election_timeout * FOUNDING_TIMEOUT;
        self.wait_for_founder.total += waited;
        if self.has_earlier_founder(peers, now) && self.wait_for_founder.total < patience {
            self.wait_for_founder.reviewed_at = Some(now);
            return None;
        }
        let voters = founders.iter().take(self.config.voters as usize);
        Some(Decision::Found(voters.map(|live| (live.info.id, live.info.node.clone())).collect()))
    }

    /// Returns whether to abandon `node`, whose store is not established.
    fn is_founding_futile(&self, node: &RaftNode, peers: &Peers, now: Time) -> bool {
        let is_overdue = now > node.started_at + node.election_time(peers, now) * FOUNDING_TIMEOUT;
        let should_end =
            node.is_superseded(peers, now) || is_overdue && self.founders(peers, now).is_some();
        should_end && node.may_abandon(peers, now)
    }

    fn decide(&mut self, peers: &Peers, now: Time) -> Option<Decision> {
        let Some(node) = &self.node else { return self.decide_without_copy(peers, now) };
        if node.stage != Stage::Established {
            return self.is_founding_futile(node, peers, now).then_some(Decision::Abandon);
        }
        let lineage = node.machine.applied().state.lineage.clone();
        if let Some(successor) = lineage.yielded_to {
            return Some(Decision::Retire(successor));
        }
        let mut rivals = peers.stores(now);
        let position =
            rivals.iter().position(|store| store.identity.continues(node.identity.id))?;
        let own = rivals.remove(position);
        if own.identity.id != node.identity.id {
            return Some(Decision::Retire(own.identity));
        }
        if own.identity != node.identity {
            return Some(Decision::Extend(own.identity));
        }
        let leads = node.leader.as_ref().is_some_and(|leader| leader.is_active);
        if leads
            && now >= self.next_proposal
            && let Some(command) = self.concession(&own, &lineage, &rivals)
        {
            self.next_proposal = now + self.cx.config.election_timeout;
            return Some(Decision::Propose(command));
        }

        let rival = rivals.iter().find(|rival| rival.is_led());
        if peers.has_majority(now) || peers.view.is_empty() {
            self.had_majority_at = now;
        }
        if peers.leader(now).is_some() || rival.is_none() {
            self.unrivalled_at = now;
        }
        // A recovery beside a rival would make two stores serve.
        if let Some(rival) = rival {
            let has_lost = self.loses_automatically(&own, rival, now);
            return has_lost.then(|| Decision::Retire(rival.identity.clone()));
        }
        // The copy of a silent holder still exists, and may have writes that the others lack.
        let is_overdue = now - self.had_majority_at > self.config.recover_after?
            && peers.silent_holders(now).is_empty();
        let (best, _) =
            peers.copies(now).max_by_key(|(live, copy)| (copy.last_log, live.info.id))?;
        (is_overdue && best.member == self.cx.local).then_some(Decision::Recover(own.identity.id))
    }

    /// Returns the command with which the leader of `own` gives way to one of `rivals`, if it must.
    fn concession(
        &self,
        own: &KnownStore<'_>,
        lineage: &Lineage,
        rivals: &[KnownStore<'_>],
    ) -> Option<Command> {
        if !lineage.is_written && self.cx.config.pin.is_none() {
            let winner = rivals.iter().find(|rival| yields(own, rival))?;
            return Some(Command::Yield(winner.identity.including(&own.identity)));
        }
        let origin = lineage.origin?;
        if own.identity.continues(origin) || lineage.suspended_by(&own.identity).is_some() {
            return None;
        }
        let serving =
            rivals.iter().find(|rival| rival.is_led() && rival.identity.continues(origin))?;
        Some(Command::Suspend(serving.identity.id))
    }

    /// Returns whether `own` retires without a command, because it is in memory and `rival` is led.
    fn loses_automatically(&self, own: &KnownStore<'_>, rival: &KnownStore<'_>, now: Time) -> bool {
        let is_permitted = self.cx.config.pin.is_none_or(|pin| rival.identity.continues(pin));
        let is_overdue =
            now > self.unrivalled_at + self.cx.config.election_timeout * CONFLICT_TIMEOUT;
        is_permitted && !own.is_durable() && (rival.identity.id < own.identity.id || is_overdue)
    }

    pub(super) async fn review_lineage(&mut self) -> Result<()> {
        let cx = self.cx.clone();
        let decision = {
            let peers = &cx.network().peers;
            let is_running = peers.own().life == Life::Running;
            self.decide(peers, cx.now()).filter(|_| is_running)
        };
        match decision {
            None => return Ok(()),
            Some(Decision::Found(voters)) => self.found(voters).await?,
            Some(Decision::Abandon) => self.give_up(None).await?,
            Some(Decision::StandBy(identity)) => {
                self.reset(self.meta.id, Some(identity), false).await?
            }
            Some(Decision::Retire(winner)) => self.give_up(Some(winner)).await?,
            Some(Decision::Recover(store)) => drop(self.recover(cx.local, store).await?),
            Some(Decision::Extend(identity)) => self.record_predecessors(identity).await?,
            Some(Decision::Propose(command)) => {
                if let Some(node) = &self.node {
                    runtime::spawn(node.propose(command));
                }
            }
        }
        self.announce()
    }
}
