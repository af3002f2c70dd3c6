//! Decides whether disks work, and what follows from that for the store.
//!
//! A disk has *stalled* if its [sync time](crate::storage::SyncTimer::sync_time) exceeds the
//! [stall timeout](crate::Config::stall_timeout). Each replica judges its own disk, and announces
//! the result. The engine does that, because the replica's task may itself be waiting for the disk.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::Time;
use crate::context::Context;
use crate::message::{ReplicaInfo, Seat};
use crate::network::Peers;
use crate::replica::types::NodeId;

/// A stalled voter is a straggler if a majority syncs this many times faster.
const STRAGGLER_FACTOR: u32 = 4;

/// What a replica announces about its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DiskInfo {
    pub(crate) state: DiskState,
    pub(crate) sync_time: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DiskState {
    /// It works, or the replica needs no disk.
    #[default]
    Working,
    /// It has stalled or failed within the [probation period](crate::Config::probation).
    OnProbation,
    Stalled,
}

/// Watches this replica's disk.
#[derive(Debug, Default)]
pub(crate) struct DiskMonitor {
    checked_at: Time,
    /// The end of the last pause of this process, which must not count as sync time.
    resumed_at: Time,
    probation_until: Time,
}

impl DiskMonitor {
    /// Updates this replica's announcement. The engine calls it at every tick.
    pub(crate) fn check(&mut self, cx: &Context, now: Time) {
        if now > self.checked_at + cx.config.silence() {
            self.resumed_at = now;
        }
        self.checked_at = now;
        cx.network().announce(now, |presence| {
            let Some(own) = &mut presence.replica else { return };
            let mut sync_time = cx.sync_timer.sync_time();
            if !own.has_stalled() {
                sync_time = sync_time.min(now - self.resumed_at);
            }
            let has_stalled = sync_time > cx.config.stall_timeout();
            if has_stalled || own.has_failed() {
                self.probation_until = now + cx.config.probation();
            }
            let state = if has_stalled {
                DiskState::Stalled
            } else if now < self.probation_until {
                DiskState::OnProbation
            } else {
                DiskState::Working
            };
            own.disk = DiskInfo { state, sync_time };
        });
    }
}

impl ReplicaInfo {
    pub(crate) fn has_stalled(&self) -> bool {
        self.disk.state == DiskState::Stalled
    }
}

impl Peers {
    /// Returns whether a majority of `voters` is reachable and has a disk that `is_good` accepts.
    fn has_majority_of_disks(
        &self,
        voters: &[Seat],
        now: Time,
        is_good: impl Fn(DiskInfo) -> bool,
    ) -> bool {
        let counts =
            |seat: &&Seat| self.reachable(seat.id, now).is_some_and(|live| is_good(live.info.disk));
        let is_majority = |is_in_set: fn(&&Seat) -> bool| {
            let set = voters.iter().filter(is_in_set);
            set.clone().filter(counts).count() > set.count() / 2
        };
        is_majority(|seat| seat.is_old) && is_majority(|seat| seat.is_new)
    }

    /// Returns whether `replica` is a *straggler*: its disk has stalled, while those of a majority of
    /// the voters are much faster. The store then continues without it. If all disks are slow, that
    /// would gain nothing.
    pub(crate) fn is_straggler(&self, replica: &ReplicaInfo, now: Time) -> bool {
        if !replica.has_stalled() {
            return false;
        }
        let Some(copy) = self.authority(now) else { return false };
        // Disks that stall together do not recover at the same instant, so probation does not count.
        self.has_majority_of_disks(&copy.voters, now, |disk| {
            disk.state == DiskState::Working
                && disk.sync_time < replica.disk.sync_time / STRAGGLER_FACTOR
        })
    }

    /// Returns whether the replica `id` is a [straggler](Self::is_straggler).
    pub(crate) fn straggles(&self, id: NodeId, now: Time) -> bool {
        self.reachable(id, now).is_some_and(|live| self.is_straggler(live.info, now))
    }

    /// Returns whether the leader commits nothing, or every majority includes a stalled disk.
    pub(crate) fn has_store_stalled(&self, now: Time) -> bool {
        let Some(copy) = self.authority(now) else { return false };
        if self.leader(now).is_some_and(|(_, _, leading)| leading.has_stalled) {
            return true;
        }
        self.has_majority_of_disks(&copy.voters, now, |_| true)
            && !self
                .has_majority_of_disks(&copy.voters, now, |disk| disk.state != DiskState::Stalled)
    }
}
