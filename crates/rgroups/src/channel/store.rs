//! The member's copy of what the STORE layer reports: its status, the lease, lost locks, and the
//! content of the maps and elections that the application has opened.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use rgroups_core::services::store::{
    self, Abandon, Availability, LockLoss, MapUpdate, Record, Status, StoreNotice, VoterRefusal,
};
use rgroups_core::{Notice, OpId, ServiceRequest, Time, Uuid};

use crate::ConnectError;
use crate::driver::Service;
use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::log::log;
use crate::watch::Watch;
use crate::{MemberReport, NotReady, QuorumReport};

/// How long a join, or opening a map, waits for the voters to synchronize and send the state.
pub(crate) const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of changes that are buffered for each subscriber of a map.
const CHANGES_CAPACITY: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct StoreService {
    pub(crate) status: Watch<StoreStatus>,
    /// The end of the lease, as a [`Time`].
    lease: AtomicU64,
    objects: Mutex<Objects>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreStatus {
    pub(crate) status: Status,
    pub(crate) state_losses: u64,
    pub(crate) closed: bool,
    refused: Option<VoterRefusal>,
}

#[derive(Debug, Default)]
struct Objects {
    /// The guards, by the operation that acquires their lock.
    guards: BTreeMap<OpId, Arc<Watch<Option<LockLoss>>>>,
    maps: BTreeMap<String, Arc<Watch<LocalMap>>>,
    elections: BTreeMap<String, Arc<Watch<LocalElection>>>,
    closed: bool,
}

/// The local copy of one map.
#[derive(Debug, Default)]
pub(crate) struct LocalMap {
    /// `None` until the content has arrived.
    pub(crate) entries: Option<BTreeMap<Bytes, Record>>,
    pub(crate) closed: bool,
    subscribers: Vec<Weak<Watch<ChangeQueue>>>,
}

/// The unread changes of one subscriber.
#[derive(Debug, Default)]
pub(crate) struct ChangeQueue {
    pub(crate) changes: VecDeque<Change>,
    /// The number of changes that were dropped from the front.
    pub(crate) missed: u64,
    pub(crate) closed: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Change {
    Key { key: Bytes, before: Option<Bytes>, after: Option<Bytes> },
    StateLost,
}

#[derive(Debug, Default)]
pub(crate) struct LocalElection {
    /// The leader and its term, or `None` until the content has arrived.
    pub(crate) leader: Option<Option<(Uuid, u64)>>,
    /// Whether this member is cut off from the voters, so that `leader` may be outdated.
    pub(crate) is_isolated: bool,
    pub(crate) closed: bool,
}

impl StoreStatus {
    /// Returns whether the view lacks a quorum, as opposed to being between two epochs.
    pub(crate) fn is_blocked(&self) -> bool {
        matches!(self.status.availability, Availability::NoQuorum | Availability::Recovering)
    }
}

impl LocalMap {
    pub(crate) fn subscribe(&mut self) -> Arc<Watch<ChangeQueue>> {
        let queue = Arc::new(Watch::new(ChangeQueue { closed: self.closed, ..Default::default() }));
        self.subscribers.retain(|subscriber| subscriber.strong_count() > 0);
        self.subscribers.push(Arc::downgrade(&queue));
        queue
    }

    fn notify(&self, change: impl Fn(&mut ChangeQueue)) {
        self.subscribers.iter().filter_map(Weak::upgrade).for_each(|queue| queue.modify(&change));
    }

    fn publish(&self, change: &Change) {
        self.notify(|queue| {
            if queue.changes.len() >= CHANGES_CAPACITY {
                queue.changes.pop_front();
                queue.missed += 1;
            }
            queue.changes.push_back(change.clone());
        });
    }

    fn set(&mut self, key: Bytes, record: Option<Record>) {
        let entries = self.entries.get_or_insert_default();
        let before = match &record {
            Some(record) => entries.insert(key.clone(), record.clone()),
            None => entries.remove(&key),
        };
        if before != record {
            let (before, after) = (before.map(|r| r.value), record.map(|r| r.value));
            self.publish(&Change::Key { key, before, after });
        }
    }

    fn update(&mut self, update: MapUpdate) {
        match update {
            MapUpdate::Key(key, record) => self.set(key, record),
            MapUpdate::Reset(entries) => {
                let new: BTreeMap<Bytes, Record> = entries.into_iter().collect();
                let old = self.entries.get_or_insert_default().keys();
                let removed: Vec<Bytes> = old.filter(|k| !new.contains_key(*k)).cloned().collect();
                removed.into_iter().for_each(|key| self.set(key, None));
                new.into_iter().for_each(|(key, record)| self.set(key, Some(record)));
            }
        }
    }
}

impl StoreService {
    fn objects(&self) -> MutexGuard<'_, Objects> {
        self.objects.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the voters have admitted this member, or are known to lack a quorum.
    pub(super) async fn joined(&self, shared: &Shared) -> Result<(), ConnectError> {
        let cluster = shared.cluster.clone();
        let is_decided = |s: &StoreStatus| {
            s.closed || s.refused.is_some() || s.status.availability != Availability::Synchronizing
        };
        let verdict = self.status.wait_for(|s| is_decided(s).then_some(s.refused));
        match shared.clock.timeout_at(shared.clock.now() + SYNC_TIMEOUT, verdict).await {
            Some(None) => Ok(()),
            Some(Some(why)) => Err(ConnectError::VoterRefused { cluster, reason: describe(why) }),
            None => {
                let reason = format!(
                    "timed out waiting for the voters ({}) to synchronize",
                    self.voters(shared)
                );
                Err(ConnectError::Join { cluster, reason })
            }
        }
    }

    fn voters(&self, shared: &Shared) -> String {
        let voters = self.status.borrow().status.voters.clone();
        shared.labels(&voters.into_iter().map(Into::into).collect::<Vec<_>>())
    }

    pub(crate) fn lease(&self) -> Time {
        Time(self.lease.load(Ordering::Acquire))
    }

    /// Returns where the loss of the lock that `op` acquires is reported.
    pub(crate) fn add_guard(&self, op: OpId) -> Arc<Watch<Option<LockLoss>>> {
        let mut objects = self.objects();
        let loss = Arc::new(Watch::new(objects.closed.then_some(LockLoss::Closed)));
        objects.guards.insert(op, Arc::clone(&loss));
        loss
    }

    pub(crate) fn remove_guard(&self, op: OpId) {
        self.objects().guards.remove(&op);
    }

    /// Marks all guards as lost before the member leaves. If application code is still running, it
    /// may rely on a lock, so the locks are left to expire.
    pub(super) fn revoke_guards(&self, shared: &Shared) {
        if shared.work.running() > 0 {
            shared.commands.push(Request::Command(Abandon.detached()));
        }
        self.lose_guards();
    }

    fn lose_guards(&self) {
        for guard in std::mem::take(&mut self.objects().guards).into_values() {
            guard.modify(|loss| *loss = loss.or(Some(LockLoss::Closed)));
        }
    }

    pub(crate) fn map(&self, shared: &Shared, name: &str) -> Arc<Watch<LocalMap>> {
        let Objects { maps, closed, .. } = &mut *self.objects();
        Arc::clone(maps.entry(name.to_owned()).or_insert_with(|| {
            shared.commands.push(Request::Command(store::Watch::Map(name.into()).detached()));
            Arc::new(Watch::new(LocalMap { closed: *closed, ..LocalMap::default() }))
        }))
    }

    pub(crate) fn election(&self, shared: &Shared, name: &str) -> Arc<Watch<LocalElection>> {
        let Objects { elections, closed, .. } = &mut *self.objects();
        Arc::clone(elections.entry(name.to_owned()).or_insert_with(|| {
            shared.commands.push(Request::Command(store::Watch::Election(name.into()).detached()));
            let is_isolated = self.status.borrow().is_blocked();
            Arc::new(Watch::new(LocalElection { leader: None, is_isolated, closed: *closed }))
        }))
    }

    fn set_status(&self, shared: &Shared, status: Status) {
        let (availability, quorum) = (status.availability, status.quorum);
        let (before, is_isolated) =
            self.status.modify(|s| (std::mem::replace(&mut s.status, status), s.is_blocked()));
        if availability != Availability::Synchronizing {
            for election in self.objects().elections.values() {
                election.modify(|election| election.is_isolated = is_isolated);
            }
        }
        // A group that is still starting has never had a quorum, which is no cause for a warning.
        match availability {
            _ if (availability, quorum) == (before.availability, before.quorum) => {}
            Availability::NoQuorum if before.generation != 0 => log!(warn, shared, code = "RG0921";
                "lost the quorum: the view has the voters [{}], but {} are needed; locks, counters, \
                 elections and maps are unavailable", self.voters(shared), quorum.max(1)
            ),
            Availability::Recovering => log!(warn, shared, code = "RG0921";
                "fewer than {quorum} of the voters [{}] have the state; waiting up to \
                 STORE.recovery_timeout for the absent voters", self.voters(shared)
            ),
            Availability::Available => log!(debug, shared;
                "coordination is available with the voters [{}]", self.voters(shared)
            ),
            Availability::NoQuorum | Availability::Synchronizing => {}
        }
    }
}

fn describe(why: VoterRefusal) -> String {
    match why {
        VoterRefusal::TooManyVoters { quorum } => format!(
            "the group already has {} voters, the maximum for its quorum of {quorum}",
            quorum.saturating_mul(2).saturating_sub(1)
        ),
        VoterRefusal::QuorumDiffers { quorum, configured } => format!(
            "the group has a quorum of {quorum}, but this member is configured with {configured}"
        ),
    }
}

impl Service for StoreService {
    fn on_notice(&self, shared: &Arc<Shared>, notice: Notice) -> Option<Notice> {
        if notice.service != store::SERVICE {
            return Some(notice);
        }
        match notice.body.take()? {
            StoreNotice::Status(status) => self.set_status(shared, status),
            StoreNotice::Refused(why) => {
                log!(warn, shared, code = "RG0922"; "this member does not vote: {}", describe(why));
                self.status.modify(|s| s.refused = Some(why));
            }
            StoreNotice::StateLost => {
                log!(warn, shared, code = "RG0923";
                    "state was lost: acknowledged updates of counters and maps may be missing"
                );
                self.status.modify(|s| s.state_losses += 1);
                self.objects().maps.values().for_each(|m| m.borrow().publish(&Change::StateLost));
            }
            StoreNotice::Lease(until) => drop(self.lease.fetch_max(until.0, Ordering::AcqRel)),
            StoreNotice::LockLost { hold, why } => {
                let guard = self.objects().guards.remove(&hold)?;
                guard.modify(|loss| *loss = loss.or(Some(why)));
            }
            StoreNotice::Map(name, update) => {
                let map = self.objects().maps.get(&name).cloned()?;
                map.modify(|map| map.update(update));
            }
            StoreNotice::Leader(name, leader) => {
                let election = self.objects().elections.get(&name).cloned()?;
                election.modify(|election| election.leader = Some(leader));
            }
        }
        None
    }

    fn report(&self, shared: &Shared, report: &mut MemberReport) {
        let store = self.status.borrow();
        let Status { availability, quorum, ref voters, .. } = store.status;
        report.quorum = Some(QuorumReport {
            availability,
            quorum: Some(quorum).filter(|quorum| *quorum > 0),
            voters: voters.len() as u32,
            is_voter: voters.contains(&shared.local.0),
            state_losses: store.state_losses,
        });
        report.not_ready.extend(match availability {
            Availability::Available => None,
            Availability::NoQuorum => Some(NotReady::NoQuorum),
            Availability::Synchronizing | Availability::Recovering => Some(NotReady::AwaitingState),
        });
    }

    fn close(&self) {
        self.objects().closed = true;
        self.lose_guards();
        self.status.modify(|status| status.closed = true);
        let objects = self.objects();
        objects.elections.values().for_each(|e| e.modify(|election| election.closed = true));
        for map in objects.maps.values() {
            map.modify(|map| {
                map.closed = true;
                map.notify(|queue| queue.closed = true);
            });
        }
    }
}
