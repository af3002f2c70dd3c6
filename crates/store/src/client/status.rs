//! Derives a member's [`Status`] from what it knows about its peers.

use super::Client;
use crate::context::Context;
use crate::message::{Holding, Seat};
use crate::network::Peers;
use crate::replica::CAUGHT_UP;
use crate::{Availability, ConflictingStore, Metrics, Notice, Role, Status, Time, Voter, lock};

/// A failover of up to this many election timeouts does not change the availability.
const FAILOVER_GRACE: u32 = 6;

#[derive(Debug, Default)]
pub(crate) struct StatusTracker {
    pub(super) status: Status,
    /// When the member got its first view.
    joined_at: Option<Time>,
    /// When the client last had a connection.
    connected_at: Option<Time>,
}

fn describe(seat: &Seat, peers: &Peers, now: Time) -> Voter {
    let live = peers.reachable(seat.id, now);
    let node = live.map_or(&seat.node, |live| &live.info.node);
    let lag = peers.leader(now).map(|(_, _, leading)| {
        leading.lags.iter().find(|(id, _)| *id == seat.id).map_or(0, |(_, lag)| *lag)
    });
    Voter {
        name: node.name.clone(),
        member: live.map(|live| live.member).or(seat.member),
        zone: node.zone.clone(),
        is_durable: node.is_durable,
        is_reachable: live.is_some_and(|live| !live.info.has_stalled()),
        host: peers.last_info(seat.id).and_then(|info| info.host.clone()),
        sync_time: live
            .filter(|live| live.info.node.is_durable)
            .map(|live| live.info.disk.sync_time),
        lag,
    }
}

/// Returns whether this member has copied the state, or is not needed as a voter.
fn has_caught_up(peers: &Peers, now: Time) -> bool {
    let Some((_, leader, leading)) = peers.leader(now) else { return false };
    let Some(own) = peers.own().replica.as_ref() else {
        return true;
    };
    if leader.voters.iter().any(|seat| seat.id == own.id && seat.is_old) {
        let index = |log: Option<crate::replica::types::LogId>| log.map(|id| id.index);
        let own = index(own.copy().and_then(|copy| copy.last_log));
        return own.map(|index| index + CAUGHT_UP) >= index(leader.last_log);
    }
    let needs_disk = leader.voters.iter().any(|seat| seat.node.is_durable);
    !leading.has_vacancy || needs_disk && !own.node.is_durable
}

/// Describes the conflict, if any. Sizes stay as `reported` until they have changed by a tenth, so that
/// not every write changes the status.
fn conflict(peers: &Peers, reported: &[ConflictingStore], now: Time) -> Vec<ConflictingStore> {
    let mut stores = peers.conflict(now);
    for (store, reported) in stores.iter_mut().zip(reported) {
        if let (Some(new), Some(old)) = (store.bytes, reported.bytes)
            && store.id == reported.id
            && new.abs_diff(old) < old / 10
        {
            store.bytes = Some(old);
        }
    }
    stores
}

impl StatusTracker {
    /// Reports the status to the host if it has changed, and updates the metrics.
    pub(crate) fn update(&mut self, cx: &Context, client: &Client, now: Time) {
        let network = cx.network();
        let peers = &network.peers;
        if peers.view.is_empty() {
            return;
        }
        if client.is_connected() {
            self.connected_at = Some(now);
        }
        let mut status = Status {
            store: peers.store.as_ref().map(|identity| identity.id),
            leader: peers.leader(now).map(|(member, ..)| member),
            session: client.session,
            conflict: conflict(peers, &self.status.conflict, now),
            state_losses: client.state_losses,
            is_settled: self.status.is_settled
                || client.is_connected() && has_caught_up(peers, now),
            ..Status::default()
        };
        let mut metrics = client.metrics();
        let own = peers.own().replica.as_ref();
        if let Some(own) = own {
            metrics.sync_time = own.disk.sync_time;
            status.is_storage_stalled = own.has_stalled() && !own.has_failed();
            if own.has_stalled() || own.has_failed() {
                status.is_settled = false;
            }
        }
        let mut is_voter = false;
        if let Some(copy) = peers.authority(now) {
            // A leader's promotion counts once it is complete.
            let seats = || copy.voters.iter().filter(|seat| seat.is_old || copy.leading.is_none());
            status.voters = seats().map(|seat| describe(seat, peers, now)).collect();
            status.target_voters = copy.target_voters;
            is_voter = seats().any(|seat| own.is_some_and(|own| own.id == seat.id));
            let log_index = copy.last_log.map_or(0, |id| id.index);
            let (bytes, quota, term) = (copy.bytes, copy.quota, copy.term);
            metrics = Metrics { bytes, quota, term, log_index, ..metrics };
        }
        for replica in peers.replicas(now) {
            let store = replica.info.known_store().map(|identity| identity.id);
            if status.voters.is_empty() && store == status.store {
                let seats = replica.info.last_voters.iter();
                status.voters = seats.map(|seat| describe(seat, peers, now)).collect();
            }
            if replica.info.is_corrupt {
                status.corrupt_replicas.push(replica.info.node.name.clone());
            }
            if replica.info.copy().is_some_and(|copy| copy.audit.is_disputed) {
                status.disputed_replicas.push(replica.info.node.name.clone());
            }
            if replica.info.has_failed() {
                status.failed_replicas.push(replica.info.node.name.clone());
            } else if replica.info.has_stalled() {
                status.stalled_replicas.push(replica.info.node.name.clone());
            }
        }
        status.voters.sort_by(|a, b| a.name.cmp(&b.name));
        status.failed_replicas.sort();
        status.stalled_replicas.sort();
        status.corrupt_replicas.sort();
        status.disputed_replicas.sort();
        metrics.verified_index =
            own.and_then(|own| own.copy()).map_or(0, |copy| copy.audit.confirmed);
        status.role = match own.map(|own| &own.holding) {
            None if !peers.runs_replica(&cx.config) => Role::Client,
            Some(Holding::Failed(_)) => Role::Failed,
            _ if is_voter => Role::Voter,
            _ => Role::Standby,
        };
        status.availability = self.availability(cx, peers, &mut status, now);
        if status.availability == Availability::NoQuorum {
            status.silent_holders = peers.silent_holders(now);
        }
        drop(network);
        *lock(&cx.metrics) = metrics;
        if status != self.status {
            self.status = status.clone();
            *lock(&cx.status) = status.clone();
            cx.host.notify(Notice::Status(status));
        }
    }

    fn availability(
        &mut self,
        cx: &Context,
        peers: &Peers,
        status: &mut Status,
        now: Time,
    ) -> Availability {
        let grace = cx.config.election_timeout * FAILOVER_GRACE;
        let joined_at = *self.joined_at.get_or_insert(now);
        if peers.is_surveying() {
            return Availability::Synchronizing;
        }
        let is_starting = self.status.availability == Availability::Synchronizing
            && now < joined_at + cx.config.silence() * 2;
        let awaits_replicas = is_starting && !peers.hears_view(now);
        if peers.is_suspended(now) || status.store.is_none() && !status.conflict.is_empty() {
            // An operator chooses by this status, so it must not lack a copy that is merely slower.
            return if awaits_replicas {
                Availability::Synchronizing
            } else {
                Availability::Conflict
            };
        }
        // A voter with a shared directory returns in another member, which is like a failover.
        let was_just_available = self.status.availability == Availability::Available
            && self.connected_at.is_some_and(|at| now < at + grace);
        let expects_majority =
            peers.has_majority(now) || was_just_available && peers.has_successors();
        if expects_majority && !peers.has_store_stalled(now) {
            return match self.connected_at {
                Some(at) if at == now => Availability::Available,
                Some(at)
                    if now < at + grace && self.status.availability != Availability::NoQuorum =>
                {
                    Availability::Available
                }
                _ => Availability::Synchronizing,
            };
        }
        if awaits_replicas {
            return Availability::Synchronizing;
        }
        if peers.store.is_some() {
            return Availability::NoQuorum;
        }
        let mut is_founded = false;
        for replica in peers.replicas(now) {
            match &replica.info.holding {
                Holding::Nothing { expected, is_founder, .. } => {
                    status.target_voters = status.target_voters.max(*expected);
                    status.founders.extend(is_founder.then(|| replica.info.node.name.clone()));
                }
                Holding::Copy(copy) if copy.is_established || peers.can_elect(copy, now) => {
                    is_founded = true;
                }
                // This founding cannot complete. The replica takes part in the next one.
                Holding::Copy(copy) => {
                    status.target_voters = status.target_voters.max(copy.target_voters);
                    status.founders.push(replica.info.node.name.clone());
                }
                Holding::Standby(_) | Holding::Failed(_) => {}
            }
        }
        status.founders.sort();
        match status.target_voters as usize {
            _ if is_founded => Availability::Synchronizing,
            0 => Availability::NoQuorum,
            expected if status.founders.len() >= expected => Availability::Synchronizing,
            _ => Availability::Founding,
        }
    }
}
