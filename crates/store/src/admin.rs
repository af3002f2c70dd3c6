//! The operator's commands: backup, restore, recovery and the resolution of a conflict.

use std::io::{self, Read, Write};
use std::time::Duration;

use bytes::Bytes;
use rgroups_wire::Uuid;

use crate::message::{Identity, Lane, Request, Response};
use crate::network::Live;
use crate::{Store, StoreId};

/// The timeout of one step. The last one of a restore or a recovery writes the whole state.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const UPLOAD_BYTES: u64 = 500_000;

/// The copy that a command has read or created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyReport {
    /// The store.
    pub store: StoreId,
    /// The replica that holds the copy.
    pub member: Uuid,
    /// The size that counts against the quota, in bytes.
    pub bytes: u64,
}

/// The reason why a backup, a restore or a recovery failed.
#[derive(Debug)]
pub enum AdminError {
    /// No suitable replica is reachable.
    NoReplica,
    /// There is nothing to recover, because a majority of the voters is reachable.
    HasMajority,
    /// A restore would replace this store, which has been written.
    NotEmpty(StoreId),
    /// No copy of this store is reachable, and the command would discard its data.
    NoCopy(StoreId),
    /// This replica refused the command for this reason, or did not respond.
    Replica(Uuid, String),
    /// The backup could not be written or read.
    Io(io::Error),
    /// The store to keep has no reachable copy, or has been replaced.
    NothingToKeep(StoreId),
    /// The storage of this running voter has failed, and may hold the most complete copy.
    FailedVoter(Uuid),
}

impl Store {
    /// Returns the leader's copy, or else the most complete one of a live replica.
    fn best_copy(&self) -> Option<CopyReport> {
        let network = self.cx.network();
        // A standby that still receives its snapshot holds nothing.
        let copies =
            network.peers.copies(self.cx.now()).filter(|(_, copy)| copy.last_log.is_some());
        let (replica, copy) = copies
            .max_by_key(|(_, copy)| (copy.leading.as_ref().map(|_| copy.term), copy.last_log))?;
        Some(CopyReport { store: copy.identity.id, member: replica.member, bytes: copy.bytes })
    }

    /// Returns the replica that is to start a new store.
    fn new_founder(&self) -> Result<Uuid, AdminError> {
        if let Some(copy) = self.best_copy() {
            return Ok(copy.member);
        }
        let network = self.cx.network();
        let store = network.peers.store_id();
        if store.is_none() && !network.peers.stores(self.cx.now()).is_empty() {
            return Err(AdminError::NoReplica);
        }
        let usable = network
            .peers
            .replicas(self.cx.now())
            .filter(|replica| replica.info.known_store().is_none_or(|s| Some(s.id) == store))
            .filter(|replica| !replica.is_leaving && !replica.info.has_failed());
        let best = usable.max_by_key(|replica| replica.info.node.is_durable);
        best.map(|replica| replica.member).ok_or(AdminError::NoReplica)
    }

    async fn step(&self, member: Uuid, request: Request) -> Result<Response, AdminError> {
        let response = self.cx.call(member, Some(Lane::Bulk), request, STEP_TIMEOUT).await;
        response.map_err(|why| AdminError::Replica(member, why))
    }

    /// Writes a backup of the most complete reachable copy, or of the store that the replica
    /// `retired_at` has last given up. `out` may block.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn backup(
        &self,
        retired_at: Option<Uuid>,
        out: &mut (dyn Write + Send),
    ) -> Result<CopyReport, AdminError> {
        let member = retired_at.or_else(|| Some(self.best_copy()?.member));
        let member = member.ok_or(AdminError::NoReplica)?;
        let mut index = 0;
        loop {
            let request = Request::Download { index, is_retired: retired_at.is_some() };
            match self.step(member, request).await? {
                Response::Chunk(bytes) => out.write_all(&bytes).map_err(AdminError::Io)?,
                response => return report(member, response),
            }
            index += 1;
        }
    }

    /// Replaces the store by a new one with the content of a backup. `input` may block.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn restore(
        &self,
        input: &mut (dyn Read + Send),
        may_replace_data: bool,
    ) -> Result<CopyReport, AdminError> {
        let member = self.new_founder()?;
        let store = self.cx.network().peers.store.as_ref().map(|identity| identity.id);
        if !may_replace_data && let Some(store) = store {
            self.best_copy().ok_or(AdminError::NoCopy(store))?;
            // This only saves the upload. The leader decides when it has the backup.
            if self.cx.network().peers.copies(self.cx.now()).any(|(_, copy)| copy.is_written) {
                return Err(AdminError::NotEmpty(store));
            }
        }
        for index in 0.. {
            let mut chunk = Vec::new();
            (&mut *input).take(UPLOAD_BYTES).read_to_end(&mut chunk).map_err(AdminError::Io)?;
            if chunk.is_empty() && index > 0 {
                break;
            }
            let request = Request::Upload { index, chunk: Bytes::from(chunk), is_backup: true };
            self.step(member, request).await?;
        }
        let request = Request::Restore { store, replace: may_replace_data };
        report(member, self.step(member, request).await?)
    }

    /// Makes the store `keep` the successor of `retire`, which need not be reachable.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn resolve(&self, keep: StoreId, retire: StoreId) -> Result<CopyReport, AdminError> {
        let (member, retire) = {
            let network = self.cx.network();
            let stores = network.peers.stores(self.cx.now());
            let find = |id| stores.iter().find(|store| store.identity.id == id);
            let copy = find(keep).and_then(|store| store.best_copy());
            let (replica, _) = copy.ok_or(AdminError::NothingToKeep(keep))?;
            let known = find(retire).map(|store| store.identity.clone());
            (replica.member, known.unwrap_or_else(|| Identity::new(retire, &[])))
        };
        report(member, self.step(member, Request::Resolve { keep, retire }).await?)
    }

    /// Continues a store that has no majority from its most complete reachable copy. If there is
    /// none, the store continues empty, provided that `allow_empty` is set.
    ///
    /// # Errors
    /// See [`AdminError`].
    pub async fn recover(&self, allow_empty: bool) -> Result<CopyReport, AdminError> {
        let store = {
            let network = self.cx.network();
            if network.peers.has_majority(self.cx.now()) {
                return Err(AdminError::HasMajority);
            }
            let store = network.peers.store_id().ok_or(AdminError::NoReplica)?;
            for Live { member, info, .. } in network.peers.replicas(self.cx.now()) {
                let was_voter = info.known_store().is_some_and(|known| known.id == store)
                    && info.last_voters.iter().any(|seat| seat.id == info.id);
                if was_voter && info.has_failed() && !info.is_corrupt {
                    return Err(AdminError::FailedVoter(member));
                }
            }
            store
        };
        let member = self.new_founder()?;
        if !allow_empty && self.best_copy().is_none_or(|copy| copy.member != member) {
            return Err(AdminError::NoCopy(store));
        }
        report(member, self.step(member, Request::Recover(store)).await?)
    }
}

fn report(member: Uuid, response: Response) -> Result<CopyReport, AdminError> {
    match response {
        Response::Done(store, bytes) => Ok(CopyReport { store, member, bytes }),
        _ => Err(AdminError::Replica(member, "it sent the response to another request".into())),
    }
}
