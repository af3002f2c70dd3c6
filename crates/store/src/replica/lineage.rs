//! Decides when a replica founds a store, gives one up, or continues one alone.

use std::collections::BTreeMap;

use super::types::{Node, NodeId};
use super::{Replica, Result};
use crate::message::{CopyInfo, Holding, Identity, Life};
use crate::network::{Live, Peers};
use crate::{Founders, Notice, Time};

/// The number of election timeouts after which a founding that has not succeeded is repeated.
const FOUNDING_TIMEOUT: u32 = 10;
/// The number of election timeouts for which a store may lack a leader while a later one has one.
const CONFLICT_TIMEOUT: u32 = 20;

enum Decision {
    Found(BTreeMap<NodeId, Node>),
    /// Discards a store that never had a command.
    Abandon,
    /// Records that this store exists.
    StandBy(Identity),
    /// Gives up the copy in favour of this store.
    Retire(Identity),
    Recover,
}

/// Returns whether this member hears all replicas of its view, and none knows of a store.
pub(super) fn sees_no_store(peers: &Peers, now: Time) -> bool {
    peers.hears_view(now) && peers.replicas(now).all(|live| live.info.known_store().is_none())
}

impl Replica {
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
            let is_repeated = matches!(self.config.founders, Founders::Named(_))
                && founders.iter().any(|founder| founder.info.node.name == *name);
            if agrees && !live.is_leaving && self.is_founder(name) && !is_repeated {
                founders.push(live);
            }
        }
        let is_enough = founders.len() >= self.config.founder_count() && sees_no_store(peers, now);
        is_enough.then_some(founders)
    }

    /// The first founder of the view starts the store. The others join it when it asks for their vote.
    fn decide_without_copy(&self, peers: &Peers, now: Time) -> Option<Decision> {
        if peers.store != self.meta.store {
            return peers.store.clone().map(Decision::StandBy);
        }
        let founders = self.founders(peers, now).filter(|_| self.meta.store.is_none())?;
        let is_under_way = founders.iter().any(|founder| founder.info.copy().is_some());
        if is_under_way || founders[0].member != self.cx.local {
            return None;
        }
        let voters = founders.iter().take(self.config.voters as usize);
        Some(Decision::Found(voters.map(|live| (live.info.id, live.info.node.clone())).collect()))
    }

    fn decide(&mut self, peers: &Peers, now: Time) -> Option<Decision> {
        let Some(node) = &self.node else { return self.decide_without_copy(peers, now) };
        let (own, election_timeout) = (&node.identity, self.cx.config.election_timeout);
        let copies = peers.replicas(now).filter_map(|live| live.info.copy());
        let others: Vec<&CopyInfo> =
            copies.filter(|copy| copy.is_established && copy.identity != *own).collect();
        if !node.is_established {
            let is_overdue = now > node.started_at + node.election_time() * FOUNDING_TIMEOUT;
            let is_futile = !others.is_empty() || is_overdue && self.founders(peers, now).is_some();
            return is_futile.then_some(Decision::Abandon);
        }
        if let Some(successor) = others.iter().find(|other| other.identity.succeeds(own)) {
            return Some(Decision::Retire(successor.identity.clone()));
        }
        let mut rivals = others.iter().filter(|other| !own.succeeds(&other.identity));
        for rival in rivals.clone().filter(|rival| self.reported_rivals.insert(rival.identity.id)) {
            self.cx.notify(Notice::Conflict(format!(
                "this member holds the store {}, and has met the unrelated store {}; the later one \
                 stops, unless only it has a majority",
                own.id, rival.identity.id
            )));
        }
        let rival = rivals.rfind(|rival| rival.leading.is_some()).map(|rival| &rival.identity);
        if peers.has_majority(now) || peers.view.is_empty() {
            self.had_majority_at = now;
        }
        if peers.leader(now).is_some() || rival.is_none() {
            self.unrivalled_at = now;
        }
        if let Some(rival) = rival {
            let has_lost = now > self.unrivalled_at + election_timeout * CONFLICT_TIMEOUT;
            return (rival.id < own.id || has_lost).then(|| Decision::Retire(rival.clone()));
        }
        let is_overdue = now - self.had_majority_at > self.config.recover_after?;
        let (best, _) =
            peers.copies(now).max_by_key(|(live, copy)| (copy.last_log, live.info.id))?;
        (is_overdue && best.member == self.cx.local).then_some(Decision::Recover)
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
            Some(Decision::Recover) => drop(self.succeed(None).await?),
        }
        self.announce()
    }
}
