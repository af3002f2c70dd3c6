//! The life cycle of a replica: it opens its storage, runs, and reopens the storage after a failed
//! write.
//!
//! A failed write is never repeated, because its effect is unknown. The replica discards its Raft
//! node and its open files, and recovers from the disk as it would after a crash.

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::mpsc;

use super::error::{Refusal, ReplicaError};
use super::shared_directory::Opening;
use super::transfers::Transfers;
use super::{Replica, ReplicaInput, Result};
use crate::Notice;
use crate::context::Context;
use crate::corruption::Corruption;
use crate::message::{Holding, Life, Message, ToClient};
use crate::storage::{self, Write};

/// How long a join waits for the storage, which must check and load the whole store.
const OPEN_TIMEOUT: Duration = Duration::from_secs(300);
/// The longest delay before an attempt to reopen the storage, in election timeouts.
const MAX_BACKOFF: u32 = 20;

pub(super) type Inputs = mpsc::UnboundedReceiver<ReplicaInput>;

/// Refuses all requests until the replica is told to stop.
pub(super) async fn refuse_inputs(cx: &Context, inputs: &mut Inputs, refusal: Refusal) {
    while let Some(input) = inputs.recv().await {
        match input {
            ReplicaInput::Stop => return,
            ReplicaInput::Request(responder, _) => responder.refuse(cx, &refusal),
            ReplicaInput::Client(member, connection, _) => {
                cx.send(member, None, Message::ToClient(connection, ToClient::Disconnected));
            }
            _ => {}
        }
    }
}

impl Replica {
    /// Runs the replica until it is told to stop, or fails for good.
    pub(super) async fn supervise(&mut self, mut inputs: Inputs) {
        let Ok(opened) = tokio::time::timeout(OPEN_TIMEOUT, self.open_unless_in_use()).await else {
            let error = self.unusable(ReplicaError::OpenTimedOut(OPEN_TIMEOUT));
            return self.cx.notify(Notice::Started(Err(error.to_string())));
        };
        let failure = match opened {
            Ok(opening) => {
                self.cx.notify(Notice::Started(Ok(())));
                let _ = self.run_and_reopen(opening, &mut inputs).await;
                None
            }
            Err(error) => Some(error),
        };
        drop(inputs);
        self.close().await;
        if let Some(error) = failure {
            self.cx.notify(Notice::Started(Err(error.to_string())));
        }
    }

    /// Returns once the replica is told to stop, or fails for good.
    async fn run_and_reopen(&mut self, opening: Opening, inputs: &mut Inputs) -> ControlFlow<()> {
        let cx = Arc::clone(&self.cx);
        let mut backoff = cx.config.election_timeout;
        if let Opening::InUse(waiting) = opening
            && let Err(error) = self.take_over(waiting, inputs).await?
        {
            self.handle_failure(error, true, &mut backoff, inputs).await?;
        }
        loop {
            let started_at = cx.now();
            let Err(error) = self.run(inputs).await else { return ControlFlow::Break(()) };
            if cx.now() > started_at + cx.config.probation() {
                backoff = cx.config.election_timeout;
            }
            let failed_write = self.storage.failure();
            let may_reopen = failed_write.is_some();
            // A failed write also stops Raft, whose error says less.
            let cause = failed_write.map_or(error, ReplicaError::Storage);
            self.handle_failure(cause, may_reopen, &mut backoff, inputs).await?;
        }
    }

    /// Reports a failure, and continues once the storage is open again.
    async fn handle_failure(
        &mut self,
        cause: ReplicaError,
        may_reopen: bool,
        backoff: &mut Duration,
        inputs: &mut Inputs,
    ) -> ControlFlow<()> {
        let cx = Arc::clone(&self.cx);
        if let Some(corruption) = cause.corruption() {
            self.stop_as_corrupt(corruption.clone()).await;
            return ControlFlow::Break(());
        }
        self.announce_failure();
        if !may_reopen {
            cx.notify(Notice::StorageFailed(cause.to_string()));
            return ControlFlow::Break(());
        }
        cx.notify(Notice::StorageFailed(format!("{cause}; it will reopen the directory")));
        // The order to stop may have been among the inputs that the failure has discarded.
        if cx.network().peers.own().life == Life::Stopped {
            return ControlFlow::Break(());
        }
        let refusing = pin!(refuse_inputs(&cx, inputs, Refusal::StorageFailed));
        let reopened = match select(refusing, pin!(self.reopen(backoff))).await {
            Either::Left(_) => return ControlFlow::Break(()),
            Either::Right((reopened, _)) => reopened,
        };
        if let Err(corruption) = reopened {
            self.stop_as_corrupt(corruption).await;
            return ControlFlow::Break(());
        }
        cx.notify(Notice::Info("reopened the data directory of the store".into()));
        ControlFlow::Continue(())
    }

    fn announce_failure(&self) {
        let store = self.cx.network().peers.store.clone();
        self.cx.announce(self.describe(Holding::Failed(store)));
    }

    /// Tries to open the storage until that succeeds, or finds it corrupt. Doubles `backoff` with each
    /// attempt.
    async fn reopen(&mut self, backoff: &mut Duration) -> Result<(), Corruption> {
        let mut reported = String::new();
        loop {
            self.close().await;
            self.node = None;
            self.transfers = Transfers::default();
            tokio::time::sleep(*backoff).await;
            *backoff = (*backoff * 2).min(self.cx.config.election_timeout * MAX_BACKOFF);
            let Err(error) = self.try_reopen().await else { return Ok(()) };
            if let Some(corruption) = error.corruption() {
                return Err(corruption.clone());
            }
            let text = format!("{error}; it keeps trying to reopen the directory");
            if text != reported {
                self.cx.notify(Notice::StorageFailed(text.clone()));
                reported = text;
            }
        }
    }

    async fn try_reopen(&mut self) -> Result<()> {
        storage::check_space(&self.config.medium).await?;
        self.open().await
    }

    /// Makes an idle disk sync, so that a fault is found before a write depends on this replica. The
    /// end of a stall is found in the same way.
    pub(super) fn probe_disk(&self) {
        let config = &self.cx.config;
        let interval = if self.cx.sync_timer.sync_time() > config.stall_timeout() {
            config.heartbeat_interval()
        } else {
            config.stall_timeout() / 2
        };
        if self.storage.is_durable() && self.cx.sync_timer.idle_for() >= interval {
            // The next review finds a failure.
            drop(self.storage.write(vec![Write::Probe]));
        }
    }
}
