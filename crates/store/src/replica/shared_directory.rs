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
use rgroups_wire::Uuid;

use super::error::Refusal;
use super::supervisor::{Inputs, refuse_inputs};
use super::{Replica, Result};
use crate::Notice;
use crate::context::Context;
use crate::engine::Input;
use crate::message::Life;
use crate::storage::DirectoryLock;

/// How long after a takeover a predecessor may still be heard. A listed member that is heard later is alive,
/// so this directory is a copy of its own.
const PREDECESSOR_GRACE: Duration = Duration::from_secs(15);

/// The result of a replica's first attempt to open its storage.
pub(super) enum Opening {
    Open,
    InUse(Waiting),
}

/// A lock that another member holds.
pub(super) struct Waiting {
    lock: DirectoryLock,
    /// The holder at the first attempt. Earlier ones had stopped before this member joined, or belong
    /// to the directory from which this one was copied.
    first_holder: Option<Uuid>,
}

impl Waiting {
    /// Polls the lock, because a blocking wait could not be cancelled. Returns the members that have
    /// held it meanwhile.
    async fn acquire(&self, cx: &Context) -> io::Result<Vec<Uuid>> {
        while !self.lock.try_acquire()? {
            let holder = self.lock.holders().last().copied();
            change_life(cx, Life::awaits_directory, Life::AwaitingDirectory { holder });
            tokio::time::sleep(cx.config.heartbeat_interval()).await;
        }
        let mut holders = self.lock.holders();
        let first = holders.iter().position(|holder| Some(*holder) == self.first_holder);
        Ok(holders.split_off(first.unwrap_or(0)))
    }
}

/// Announces the life `to` if the current one `is_expected`, which it is not once this member leaves.
fn change_life(cx: &Context, is_expected: fn(Life) -> bool, to: Life) {
    let mut network = cx.network();
    let life = network.peers.own().life;
    if life != to && is_expected(life) {
        network.announce(cx.now(), |presence| presence.life = to);
        drop(network);
        cx.submit(Input::Flush);
    }
}

impl Replica {
    /// Opens the storage, unless it is a shared directory that another member uses.
    pub(super) async fn open_unless_in_use(&mut self) -> Result<Opening> {
        if self.config.is_shared
            && let Some(lock) = DirectoryLock::open(&self.config.medium).await?
        {
            if !lock.try_acquire()? {
                let holder = lock.holders().last().copied();
                let awaiting = Life::AwaitingDirectory { holder };
                change_life(&self.cx, |life| life == Life::Running, awaiting);
                return Ok(Opening::InUse(Waiting { lock, first_holder: holder }));
            }
            self.keep(lock);
        }
        self.open().await?;
        Ok(Opening::Open)
    }

    /// Waits for the lock, and opens the directory. Breaks if the replica is told to stop first.
    pub(super) async fn take_over(
        &mut self,
        waiting: Waiting,
        inputs: &mut Inputs,
    ) -> ControlFlow<(), Result<()>> {
        let cx = Arc::clone(&self.cx);
        let acquired = {
            let refusing = pin!(refuse_inputs(&cx, inputs, Refusal::AwaitsDirectory));
            match select(refusing, pin!(waiting.acquire(&cx))).await {
                Either::Left(_) => return ControlFlow::Break(()),
                Either::Right((acquired, _)) => acquired,
            }
        };
        change_life(&cx, Life::awaits_directory, Life::Running);
        match acquired {
            Ok(predecessors) => self.predecessors = predecessors,
            Err(error) => return ControlFlow::Continue(Err(error.into())),
        }
        self.predecessors_until = cx.now() + PREDECESSOR_GRACE;
        self.keep(waiting.lock);
        cx.notify(Notice::Info("taking over the shared data directory of the store".into()));
        ControlFlow::Continue(self.open().await)
    }

    /// Keeps the lock until the member stops, even if its replica fails for good before that.
    fn keep(&mut self, lock: DirectoryLock) {
        self.cx.submit(Input::DirectoryLocked(lock.clone()));
        self.directory_lock = Some(lock);
    }
}
