//! The state of the store, and the operator's commands.

use std::fmt;
use std::io::{Read, Write};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rgroups_store::{self as store, AdminError, CopyReport, DEFAULT_TIMEOUT, Execute, MAX_VOTERS};

use super::service::StoreService;
use super::{
    ConflictingStore, CoordinationError, CoordinationErrorKind as Kind, StoreId, StoreRole,
    conflict,
};
use crate::codec::printable;
use crate::types::names::Named;
use crate::watch::{Listener, stream};
use crate::{Address, Availability, Channel, NotReady, coop};

/// The state of the store behind locks, elections, counters and maps, as one member knows it.
///
/// It is displayed as one line that names the missing voters and the remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreStatus {
    /// Whether operations are executed.
    pub availability: Availability,
    /// The identity of the store. `None` until one is known.
    pub id: Option<StoreId>,
    /// The voter that orders all operations, if this member reaches one.
    pub leader: Option<Address>,
    /// The voters, ordered by name.
    pub voters: Vec<Voter>,
    /// The number of voters that the store keeps. Before the founding, the number of founders that it
    /// needs.
    pub target_voters: u32,
    /// Before the founding: the names of the founders that are present.
    pub founders: Vec<String>,
    /// The names of the reachable replicas whose storage has failed.
    pub failed_replicas: Vec<String>,
    /// The names of the failed replicas whose copies are damaged. They need empty data directories.
    pub corrupt_replicas: Vec<String>,
    /// The names of the replicas whose states differ, while no majority shows which one is damaged.
    pub disputed_replicas: Vec<String>,
    /// The names of the reachable replicas whose disk has stalled: its [sync time](Voter::sync_time)
    /// exceeds ten [election timeouts](crate::ChannelBuilder::election_timeout).
    pub stalled_replicas: Vec<String>,
    /// Whether this member is one of the [stalled replicas](Self::stalled_replicas).
    pub is_storage_stalled: bool,
    /// The part of this member.
    pub role: StoreRole,
    /// Identifies this member's latest session. When it changes, the member has lost its locks and its
    /// [ephemeral](super::Map::ephemeral) entries.
    pub session: Option<u64>,
    /// How often this member has moved to another store, which may lack acknowledged updates.
    pub state_losses: u64,
    /// Whether the store is available and this member, if it is needed as a voter, has copied it. A
    /// replica whose storage has failed or stalled is not ready.
    pub is_ready: bool,
    /// The stores of a conflict, including this member's, ordered by id. Empty unless this member
    /// knows of several stores; see [`Channel::resolve_store_conflict`].
    pub conflict: Vec<ConflictingStore>,
    /// Without a quorum: the members that are silent, but still hold the lock of a shared directory.
    pub(super) silent_holders: Vec<Address>,
}

/// A voter of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Voter {
    /// Its latest known name.
    pub name: String,
    /// Its latest known address.
    pub member: Option<Address>,
    /// Its [zone](crate::ChannelBuilder::zone).
    pub zone: Option<String>,
    /// Whether it has a data directory.
    pub is_durable: bool,
    /// Whether this member currently hears from it, and its storage has neither failed nor stalled.
    pub is_reachable: bool,
    /// Its [host](crate::ChannelBuilder::host_id). `None` if it has none, or if this member has never
    /// heard from it.
    pub host: Option<String>,
    /// How long its disk took to write and sync the last batch, or the age of the batch in progress if
    /// that is longer. `None` if it has no data directory, has failed or is silent.
    pub sync_time: Option<Duration>,
    /// The number of committed log entries that it has not confirmed to the leader. An entry holds one
    /// or more operations. `None` without a leader.
    pub lag: Option<u64>,
}

/// The copy that a backup has read, or that a restore or a recovery has created.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreCopy {
    /// The store.
    pub id: StoreId,
    /// The replica that holds the copy.
    pub member: Address,
    /// The size that counts against the [quota](crate::ChannelBuilder::store_quota), in bytes.
    pub bytes: u64,
}

impl StoreStatus {
    pub(crate) fn from_store(status: store::Status) -> Self {
        let availability = match status.availability {
            store::Availability::Synchronizing => Availability::Synchronizing,
            store::Availability::Founding => Availability::Founding,
            store::Availability::NoQuorum => Availability::NoQuorum,
            store::Availability::Available => Availability::Available,
            store::Availability::Conflict => Availability::Conflict,
        };
        let voter = |voter: store::Voter| Voter {
            name: voter.name,
            member: voter.member.map(Address),
            zone: voter.zone,
            is_durable: voter.is_durable,
            is_reachable: voter.is_reachable,
            host: voter.host,
            sync_time: voter.sync_time,
            lag: voter.lag,
        };
        Self {
            availability,
            id: status.store,
            leader: status.leader.map(Address),
            voters: status.voters.into_iter().map(voter).collect(),
            target_voters: status.target_voters,
            founders: status.founders,
            failed_replicas: status.failed_replicas,
            corrupt_replicas: status.corrupt_replicas,
            disputed_replicas: status.disputed_replicas,
            stalled_replicas: status.stalled_replicas,
            is_storage_stalled: status.is_storage_stalled,
            role: status.role,
            session: status.session,
            conflict: status.conflict,
            silent_holders: status.silent_holders.into_iter().map(Address).collect(),
            state_losses: status.state_losses,
            is_ready: status.is_settled && availability == Availability::Available,
        }
    }

    pub(super) fn reachable_voters(&self) -> u32 {
        self.voters.iter().filter(|voter| voter.is_reachable).count() as u32
    }

    /// Returns what is wrong with this member's own storage.
    pub(super) fn storage_fault(&self) -> Option<NotReady> {
        if self.role == StoreRole::Failed {
            return Some(NotReady::StorageFailed);
        }
        self.is_storage_stalled.then_some(NotReady::StorageStalled)
    }

    /// Returns the status without the values that change all the time.
    fn without_gauges(&self) -> Self {
        let mut status = self.clone();
        for voter in &mut status.voters {
            voter.sync_time = None;
            voter.lag = None;
        }
        status
    }

    /// Returns the failed replicas whose copies are not corrupt.
    fn repairable_replicas(&self) -> Vec<&str> {
        let failed =
            self.failed_replicas.iter().filter(|name| !self.corrupt_replicas.contains(name));
        failed.map(String::as_str).collect()
    }

    fn write_storage_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let failed = self.repairable_replicas();
        if !failed.is_empty() {
            let failed = printable(&failed.join(", "));
            write!(f, "; the storage of {failed} has failed (see RG0929 in the log)")?;
        }
        if !self.stalled_replicas.is_empty() {
            let stalled = printable(&self.stalled_replicas.join(", "));
            write!(f, "; the disk of {stalled} has stalled")?;
        }
        Ok(())
    }

    /// Names a process whose copy of the store is intact but out of reach, if there is one.
    fn describe_silent_holder(&self) -> Option<String> {
        let holder = Named(*self.silent_holders.first()?);
        Some(format!(
            "{holder} holds the lock of a shared data directory, but does not respond; resume or \
             kill its process, and another worker takes the directory over"
        ))
    }

    fn names(&self, is_reachable: bool) -> String {
        let voters = self.voters.iter().filter(|voter| voter.is_reachable == is_reachable);
        voters.map(|voter| printable(&voter.name)).collect::<Vec<_>>().join(", ")
    }

    fn fmt_availability(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (reachable, missing) = (self.names(true), self.names(false));
        let (count, target) = (self.reachable_voters(), self.target_voters);
        let silent_holder = self.describe_silent_holder();
        if let Some(holder) = silent_holder.as_ref().filter(|_| self.id.is_none()) {
            return write!(f, "no quorum: {holder}");
        }
        match self.availability {
            Availability::Conflict if self.id.is_none() => f.write_str("no store is selected"),
            Availability::Conflict => f.write_str(
                "the store is suspended, because it was restored from a backup and has met the original",
            ),
            Availability::Founding => write!(
                f,
                "the store is not founded yet: {} of {target} founders are present ({}); start the \
                 others",
                self.founders.len(),
                printable(&self.founders.join(", "))
            ),
            Availability::NoQuorum if self.id.is_none() => f.write_str(
                "no quorum: no replica of the store is reachable; start some with \
                 ChannelBuilder::voters or `rgroups node CLUSTER --voters N`",
            ),
            Availability::NoQuorum
                if self.leader.is_some() && count as usize > self.voters.len() / 2 =>
            {
                write!(f, "no quorum: the voters {reachable} respond, but commit nothing")?;
                self.write_storage_faults(f)?;
                f.write_str(
                    "; check their disks and links, and their lag in `rgroups store status`",
                )
            }
            Availability::NoQuorum => {
                match self.voters.len() {
                    0 => f.write_str("no quorum: no voter is reachable")?,
                    all => write!(
                        f,
                        "no quorum: {count} of {all} voters are reachable (missing: {missing})"
                    )?,
                }
                self.write_storage_faults(f)?;
                if !self.repairable_replicas().is_empty() || !self.stalled_replicas.is_empty() {
                    f.write_str("; a voter resumes by itself once its disk works")?;
                }
                if let Some(holder) = silent_holder {
                    return write!(f, "; {holder}");
                }
                if !self.conflict.is_empty() {
                    // A recovery would make a second store serve.
                    return Ok(());
                }
                if !self.voters.is_empty()
                    && self.voters.iter().all(|voter| self.corrupt_replicas.contains(&voter.name))
                {
                    return f.write_str(
                        "; restore a backup into an empty directory, such as a voter's \
                         `salvaged-ID.backup`",
                    );
                }
                f.write_str(
                    "; wait for the missing voters if they are restarting, or else start them or \
                     repair the network; only if their data is lost for good, run \
                     `rgroups store recover`",
                )
            }
            Availability::Synchronizing if self.voters.is_empty() => {
                f.write_str("the store has no leader yet")
            }
            Availability::Synchronizing => {
                write!(f, "the store has no leader yet (reachable voters: {reachable})")?;
                if !missing.is_empty() {
                    write!(f, " (missing: {missing})")?;
                }
                self.write_storage_faults(f)
            }
            Availability::Available => {
                write!(f, "the store is available with {count} of {target} voters ({reachable})")?;
                if !missing.is_empty() {
                    write!(f, " (missing: {missing})")?;
                }
                self.write_storage_faults(f)?;
                if count < target { f.write_str("; start another replica") } else { Ok(()) }
            }
        }
    }
}

impl fmt::Display for StoreStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt_availability(f)?;
        if !self.conflict.is_empty() {
            f.write_str("; ")?;
            conflict::describe(self, f)?;
        }
        if !self.corrupt_replicas.is_empty() {
            let names = printable(&self.corrupt_replicas.join(", "));
            write!(f, "; the copy of {names} is corrupt, and must be replaced (RG0960)")?;
        }
        if !self.disputed_replicas.is_empty() {
            let names = printable(&self.disputed_replicas.join(", "));
            write!(f, "; the copies of {names} differ, and no majority decides (RG0961)")?;
        }
        Ok(())
    }
}

/// A [`Stream`](futures_core::Stream) of [`StoreStatus`], created by [`Channel::store_statuses`].
///
/// It yields the current status and then each change, and ends when the channel is closed. A slow
/// reader sees only the newest status. A new [sync time](Voter::sync_time) or [lag](Voter::lag) alone
/// does not count as a change; [`Channel::store_status`] returns their current values.
#[derive(Debug)]
pub struct StoreStatuses {
    service: Arc<StoreService>,
    seen: Option<StoreStatus>,
    listener: Listener,
}

impl StoreStatuses {
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<StoreStatus>> {
        self.listener.poll(&self.service.host.state, cx, |state| {
            if state.is_closed() {
                return Some(None);
            }
            let current = Some(state.status.without_gauges());
            if self.seen == current {
                return None;
            }
            self.seen = current;
            Some(Some(state.status.clone()))
        })
    }
}

stream!([] StoreStatuses => StoreStatus);

fn admin_result(
    result: Result<CopyReport, AdminError>,
    service: &StoreService,
) -> Result<StoreCopy, Kind> {
    let why = match result {
        Ok(CopyReport { store, member, bytes }) => {
            return Ok(StoreCopy { id: store, member: Address(member), bytes });
        }
        Err(AdminError::NoReplica) => return Err(Kind::Unavailable(Box::new(service.status()))),
        Err(AdminError::HasMajority) => {
            let mut why = "a majority of its voters is reachable".to_owned();
            let stalled = service.status().stalled_replicas;
            if !stalled.is_empty() {
                let names = printable(&stalled.join(", "));
                why += &format!(
                    "; if the stalled disks of {names} are lost, stop those members first"
                );
            }
            why
        }
        Err(AdminError::NotEmpty(id)) => {
            format!("the store {id} has been written to, so only the option `replace` discards it")
        }
        Err(AdminError::NoCopy(id)) => {
            let missing = service.status().names(false);
            let missing = if missing.is_empty() { "all" } else { &missing };
            format!(
                "no copy of the store {id} is reachable (missing voters: {missing}); restart them, or \
                 discard their data with `rgroups store restore --replace` or `recover --allow-empty`"
            )
        }
        Err(AdminError::FailedVoter(member)) => format!(
            "the storage of voter {} has failed, and may hold the most complete copy; free or repair \
             its disk, or stop the voter if its data is lost for good",
            Named(Address(member))
        ),
        Err(AdminError::NothingToKeep(id)) => {
            format!("the store to keep, {id}, has no reachable copy or has been replaced")
        }
        Err(AdminError::Replica(member, why)) => {
            format!("replica {}: {}", Named(Address(member)), printable(&why))
        }
        Err(AdminError::Io(error)) => error.to_string(),
    };
    Err(Kind::Refused(why))
}

impl Channel {
    /// Returns the state of the store, or `None` if the channel is closed or
    /// [does not use it](crate::ChannelBuilder::voters).
    pub fn store_status(&self) -> Option<StoreStatus> {
        Some(self.store().ok()?.status())
    }

    /// Subscribes to the state of the store, for example to learn of a state loss.
    ///
    /// # Errors
    /// Fails if the channel is closed or does not use the store.
    pub fn store_statuses(&self) -> Result<StoreStatuses, CoordinationError> {
        let service = self.store().map_err(|kind| kind.during("watch the store".to_owned()))?;
        Ok(StoreStatuses { service, seen: None, listener: Listener::default() })
    }

    /// Sets the number of voters that the store keeps, from 1 to 15. The leader then promotes standbys
    /// or demotes voters, one at a time.
    ///
    /// # Errors
    /// Fails with [`Refused`](Kind::Refused) if `count` is out of range, and like a counter operation
    /// otherwise. The timeout is 10 s.
    ///
    /// # Cancel safety
    /// Dropping the future only cancels the wait. The change may still be applied.
    pub async fn set_voters(&self, count: u32) -> Result<(), CoordinationError> {
        let result = match count {
            1..=MAX_VOTERS => self.execute(Execute::SetVoters(count), DEFAULT_TIMEOUT).await,
            _ => {
                coop::charge_error(Err(Kind::Refused(format!("expected 1 to {MAX_VOTERS}")))).await
            }
        };
        result.map(drop).map_err(|kind| kind.during(format!("set the number of voters to {count}")))
    }

    pub(super) async fn administer(
        &self,
        verb: &str,
        command: impl AsyncFnOnce(&store::Store) -> Result<CopyReport, AdminError>,
    ) -> Result<StoreCopy, CoordinationError> {
        coop::consume_budget().await;
        let error = |kind: Kind| kind.during(format!("{verb} the store"));
        let service = self.store().map_err(error)?;
        admin_result(command(&service.store).await, &service).map_err(error)
    }

    /// Writes a backup of all counters and maps to `out`, in pieces of 500 KB. Each write may block.
    ///
    /// The backup is a consistent state with every write that was acknowledged before the call.
    /// [`StoreBackup`](super::StoreBackup) reads it without a cluster.
    ///
    /// # Errors
    /// Fails with [`Unavailable`](Kind::Unavailable) or [`Timeout`](Kind::Timeout) if no majority of the
    /// voters confirms the leader within 10 s; [`Channel::backup_stale_store`] needs none. Fails with
    /// [`Refused`](Kind::Refused) if the leader or `out` fails.
    ///
    /// # Cancel safety
    /// Dropping the future leaves a truncated backup, which [`Channel::restore_store`] refuses.
    pub async fn backup_store(
        &self,
        out: &mut (impl Write + Send),
    ) -> Result<StoreCopy, CoordinationError> {
        let error = |kind: Kind| kind.during("back up the store".to_owned());
        // Any linearizable read proves that the leader has applied all acknowledged writes.
        let read = Execute::ListObjects(store::ObjectKind::Counter, store::PageRequest::default());
        self.execute(read, DEFAULT_TIMEOUT).await.map_err(error)?;
        let leader = self.store().map_err(error)?.status().leader;
        let copy = self.backup_stale_store(out).await?;
        if Some(copy.member) != leader {
            return Err(error(Kind::Refused("its leader has changed; try again".to_owned())));
        }
        Ok(copy)
    }

    /// Like [`Channel::backup_store`], but needs no majority. It reads the most complete reachable
    /// copy, which **may lack acknowledged writes**, and may include some that never were.
    ///
    /// # Errors
    /// Fails with [`Unavailable`](Kind::Unavailable) if no copy is reachable, and with
    /// [`Refused`](Kind::Refused) if the replica or `out` fails.
    pub async fn backup_stale_store(
        &self,
        out: &mut (impl Write + Send),
    ) -> Result<StoreCopy, CoordinationError> {
        self.administer("back up", async |store| store.backup(None, out).await).await
    }

    /// Like [`Channel::backup_store`], for the copy that the replica `member` last gave up in favour of
    /// another store. After a restart, that copy is only in its data directory, as
    /// `retired-ID.backup`.
    pub async fn backup_retired_store(
        &self,
        member: Address,
        out: &mut (impl Write + Send),
    ) -> Result<StoreCopy, CoordinationError> {
        self.administer("back up", async |store| store.backup(Some(member.0), out).await).await
    }

    /// Starts a new store with the content of a backup. It replaces the current one, whose replicas
    /// keep their copies as [retired](Channel::backup_retired_store). One running replica suffices.
    ///
    /// Without `replace`, the new store never replaces the one that the backup was taken from: if it
    /// finds that one serving, it is [suspended](Availability::Conflict). With `replace`, it succeeds
    /// the current store, and if that is absent or was never written, also the backup's.
    ///
    /// All members count a state loss and lose their locks. Fencing tokens continue to increase, and the
    /// counters must be [set](super::Counter#state-loss) before they count again.
    ///
    /// # Errors
    /// Fails with [`Refused`](Kind::Refused) if the backup is damaged or exceeds the quota, or if
    /// `replace` is `false` and the store has been written or has no leader. Fails with
    /// [`Unavailable`](Kind::Unavailable) if no replica is reachable.
    ///
    /// # Cancel safety
    /// Once all of `input` has been read, dropping the future may not prevent the restore.
    pub async fn restore_store(
        &self,
        input: &mut (impl Read + Send),
        replace: bool,
    ) -> Result<StoreCopy, CoordinationError> {
        self.administer("restore", async |store| store.restore(input, replace).await).await
    }

    /// Continues a store that has lost its majority for good, from the most complete reachable copy. If
    /// there is none and `allow_empty` is set, it continues empty. The effects are those of
    /// [`Channel::restore_store`].
    ///
    /// **Acknowledged writes may be lost.** Voters that are only cut off give up their copies when they
    /// meet the new store, and until then both sides may grant the same lock.
    ///
    /// # Errors
    /// Fails with [`Refused`](Kind::Refused) if a majority of the voters is reachable, if no copy is and
    /// `allow_empty` is `false`, or if a silent process still holds a
    /// [shared directory](crate::ChannelBuilder::shared_data_dir). Fails with
    /// [`Unavailable`](Kind::Unavailable) if no replica is reachable.
    ///
    /// # Cancel safety
    /// Dropping the future may not prevent the recovery.
    pub async fn recover_store(&self, allow_empty: bool) -> Result<StoreCopy, CoordinationError> {
        if let Some(holder) = self.store_status().and_then(|status| status.describe_silent_holder())
        {
            let refusal = Kind::Refused(holder).during("recover the store".to_owned());
            return coop::charge_error(Err(refusal)).await;
        }
        self.administer("recover", async |store| store.recover(allow_empty).await).await
    }
}
