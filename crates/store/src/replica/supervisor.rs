//! The life cycle of a replica: it opens its storage, runs, and reopens the storage after a failed
//! write.
//!
//! A failed write is never repeated, because its effect is unknown. The replica discards its Raft
//! node and its open files, and recovers from the disk as it would after a crash.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::mpsc;

use super::error::{Refusal, ReplicaError};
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

type Inputs = mpsc::UnboundedReceiver<ReplicaInput>;

/// Refuses all requests until the replica is told to stop.
async fn refuse_inputs(cx: &Context, inputs: &mut Inputs) {
    while let Some(input) = inputs.recv().await {
        match input {
            ReplicaInput::Stop => return,
            ReplicaInput::Request(responder, _) => responder.refuse(cx, &Refusal::StorageFailed),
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
        let Ok(opened) = tokio::time::timeout(OPEN_TIMEOUT, self.open()).await else {
            let error = self.unusable(ReplicaError::OpenTimedOut(OPEN_TIMEOUT));
            return self.cx.notify(Notice::Started(Err(error.to_string())));
        };
        if opened.is_ok() {
            self.cx.notify(Notice::Started(Ok(())));
            self.run_and_reopen(&mut inputs).await;
        }
        drop(inputs);
        self.close().await;
        if let Err(error) = opened {
            self.cx.notify(Notice::Started(Err(error.to_string())));
        }
    }

    async fn run_and_reopen(&mut self, inputs: &mut Inputs) {
        let cx = Arc::clone(&self.cx);
        let mut backoff = cx.config.election_timeout;
        loop {
            let started_at = cx.now();
            let Err(error) = self.run(inputs).await else { return };
            let failed_write = self.storage.failure();
            let may_reopen = failed_write.is_some();
            // A failed write also stops Raft, whose error says less.
            let cause = failed_write.map_or(error, ReplicaError::Storage);
            if let Some(corruption) = cause.corruption() {
                return self.stop_as_corrupt(corruption.clone()).await;
            }
            self.announce_failure();
            if !may_reopen {
                return cx.notify(Notice::StorageFailed(cause.to_string()));
            }
            cx.notify(Notice::StorageFailed(format!("{cause}; it will reopen the directory")));
            // The order to stop may have been among the inputs that the failure has discarded.
            if cx.network().peers.own().life == Life::Stopped {
                return;
            }
            if cx.now() > started_at + cx.config.probation() {
                backoff = cx.config.election_timeout;
            }
            let refusing = pin!(refuse_inputs(&cx, inputs));
            let reopened = match select(refusing, pin!(self.reopen(&mut backoff))).await {
                Either::Left(_) => return,
                Either::Right((reopened, _)) => reopened,
            };
            if let Err(corruption) = reopened {
                return self.stop_as_corrupt(corruption).await;
            }
            cx.notify(Notice::Info("reopened the data directory of the store".into()));
        }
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
