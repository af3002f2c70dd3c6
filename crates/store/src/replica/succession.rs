//! The operator's commands that make one store the successor of another. A store that is named as a
//! predecessor retires on contact, so each command names only what the operator has given up.

use std::time::Duration;

use rgroups_wire::Uuid;

use super::error::Refusal;
use super::{Replica, Result};
use crate::admin::STEP_TIMEOUT;
use crate::message::{Identity, Response};
use crate::state::{Command, Lineage, Snapshot};
use crate::storage::Write;
use crate::{DEFAULT_TIMEOUT, StoreId, Time};

/// The lowest rate at which a command is expected to write, in bytes per second.
const MIN_WRITE_RATE: u64 = 1_000_000;

impl Replica {
    /// Returns the identity of the store `id`, with the predecessors that this replica knows.
    fn identity_of(&self, id: StoreId) -> Identity {
        let own = self.meta.store.clone().filter(|own| own.id == id);
        own.unwrap_or_else(|| Identity::new(id, &[]))
    }

    /// Continues `store` alone, from this replica's copy.
    pub(super) async fn recover(
        &mut self,
        caller: Uuid,
        store: StoreId,
    ) -> Result<Result<Response, Refusal>> {
        let identity = self.new_identity(&[self.identity_of(store)]);
        self.succeed(caller, identity, None).await
    }

    /// Starts a store with the content of `backup`, as the successor of `store`.
    pub(super) async fn restore(
        &mut self,
        caller: Uuid,
        mut backup: Snapshot,
        store: Option<StoreId>,
        replace: bool,
    ) -> Result<Result<Response, Refusal>> {
        let own = self.meta.store.as_ref().map(|own| own.id);
        if own.zip(store).is_some_and(|(own, named)| own != named) {
            return Ok(Err(Refusal::OtherStore));
        }
        // A store may have been founded since the command began.
        let current = store.or(own);
        let earlier = current.map(|id| self.identity_of(id));
        let mut identity = self.new_identity(earlier.as_slice());
        if replace {
            // If there is data to replace here, the option refers to that. A repeated drill would
            // otherwise name the store in production.
            let has_data = match &self.node {
                Some(node) => node.fullest_copy()?.state.lineage.is_written,
                None => current.is_some(),
            };
            if !has_data {
                identity = identity.including(&backup.identity);
            }
        } else if let Some(current) = current
            && let Err(refusal) = self.yield_to(current, &identity).await
        {
            return Ok(Err(refusal));
        }
        backup.state.lineage = Lineage::restored_from(backup.identity.id);
        self.succeed(caller, identity, Some(backup)).await
    }

    /// Returns whether a command that has written `bytes` since `began` must no longer start
    /// `successor`. The old store may have acknowledged writes since the operator gave up, or a
    /// second attempt may have replaced it.
    pub(super) fn is_outdated(
        &self,
        caller: Uuid,
        successor: &Identity,
        began: Time,
        bytes: u64,
    ) -> bool {
        let now = self.cx.now();
        let peers = &self.cx.network().peers;
        let is_late = now > began + STEP_TIMEOUT + Duration::from_secs(bytes / MIN_WRITE_RATE);
        let is_lost = !peers.is_in_view(caller) && peers.is_silent(caller, now);
        let is_superseded = peers.store_id().is_some_and(|store| !successor.continues(store));
        is_late || is_lost || peers.has_stopped(caller) || is_superseded
    }

    /// Ends the store `current`, provided that this replica leads it and that it was never written.
    async fn yield_to(&self, current: StoreId, successor: &Identity) -> Result<(), Refusal> {
        let node = self.node.as_ref().ok_or(Refusal::MaybeWritten(current))?;
        let proposal = node.propose(Command::Yield(successor.clone()));
        let _ = tokio::time::timeout(DEFAULT_TIMEOUT, proposal).await;
        let lineage = &node.machine.applied().state.lineage;
        match &lineage.yielded_to {
            Some(other) if other.id == successor.id => Ok(()),
            Some(_) => Err(Refusal::OtherStore),
            None if lineage.is_written => Err(Refusal::Written(current)),
            None => Err(Refusal::MaybeWritten(current)),
        }
    }

    /// Makes this replica's store `keep` the successor of `retire`.
    pub(super) async fn resolve(
        &mut self,
        keep: StoreId,
        retire: &Identity,
    ) -> Result<Result<Response, Refusal>> {
        let Some(node) = self.node.as_ref().filter(|node| node.identity.id == keep) else {
            return Ok(Err(Refusal::NoCopyOfStore));
        };
        let identity = node.identity.including(retire);
        if !identity.succeeds(retire) {
            return Ok(Err(Refusal::CannotSucceed(retire.id)));
        }
        let bytes = node.fullest_copy()?.state.bytes();
        self.record_predecessors(identity).await?;
        self.announce()?;
        Ok(Ok(Response::Done(keep, bytes)))
    }

    /// Stores `identity`, which is that of this replica's store with further predecessors.
    pub(super) async fn record_predecessors(&mut self, identity: Identity) -> Result<()> {
        if let Some(node) = &mut self.node {
            node.identity = identity.clone();
        }
        self.meta.store = Some(identity);
        self.write(vec![Write::Meta(self.meta.clone())]).await
    }
}
