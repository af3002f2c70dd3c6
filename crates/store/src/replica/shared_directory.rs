//! Lets the members of one host share a data directory. The one that holds its lock runs the replica.
//!
//! To the other voters, a takeover looks like a quick restart: the same replica returns at another
//! address.

use std::io;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use super::error::Refusal;
use super::supervisor::{Inputs, refuse_inputs};
use super::{Replica, Result};
use crate::Notice;
use crate::engine::Input;
use crate::message::Life;
use crate::storage::DirectoryLock;

/// The result of a replica's first attempt to open its storage.
pub(super) enum Opening {
    Open,
    /// Another member holds this lock.
    InUse(DirectoryLock),
}

/// Polls the lock, because a blocking wait could not be cancelled.
async fn acquire(lock: &mut DirectoryLock, interval: Duration) -> io::Result<()> {
    while !lock.try_acquire()? {
        tokio::time::sleep(interval).await;
    }
    Ok(())
}

impl Replica {
    /// Opens the storage, unless it is a shared directory that another member uses.
    pub(super) async fn open_unless_in_use(&mut self) -> Result<Opening> {
        if self.config.is_shared
            && let Some(mut lock) = DirectoryLock::open(&self.config.medium).await?
        {
            if !lock.try_acquire()? {
                self.change_life(Life::Running, Life::AwaitingDirectory);
                return Ok(Opening::InUse(lock));
            }
            self.cx.submit(Input::DirectoryLocked(lock));
        }
        self.open().await?;
        Ok(Opening::Open)
    }

    /// Waits for `lock`, and opens the directory. Breaks if the replica is told to stop first.
    pub(super) async fn take_over(
        &mut self,
        mut lock: DirectoryLock,
        inputs: &mut Inputs,
    ) -> ControlFlow<(), Result<()>> {
        let cx = Arc::clone(&self.cx);
        let acquired = {
            let refusing = pin!(refuse_inputs(&cx, inputs, Refusal::AwaitsDirectory));
            let acquiring = pin!(acquire(&mut lock, cx.config.heartbeat_interval()));
            match select(refusing, acquiring).await {
                Either::Left(_) => return ControlFlow::Break(()),
                Either::Right((acquired, _)) => acquired,
            }
        };
        self.change_life(Life::AwaitingDirectory, Life::Running);
        if let Err(error) = acquired {
            return ControlFlow::Continue(Err(error.into()));
        }
        cx.submit(Input::DirectoryLocked(lock));
        cx.notify(Notice::Info("taking over the shared data directory of the store".into()));
        // A member that was killed counts as live until its last datagrams have arrived and aged.
        self.takeover_until = cx.now() + cx.config.silence() * 2;
        ControlFlow::Continue(self.open().await)
    }

    /// Announces the life `to`, unless this member is no longer in `from` because it has begun to leave.
    fn change_life(&self, from: Life, to: Life) {
        self.cx.network().announce(self.cx.now(), |presence| {
            if presence.life == from {
                presence.life = to;
            }
        });
        self.cx.submit(Input::Flush);
    }
}
