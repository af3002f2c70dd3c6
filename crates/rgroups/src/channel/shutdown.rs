//! Graceful shutdown: drains the application's work, releases its locks and leaves the group.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rgroups_core::{Command, Time};

use super::Channel;
use crate::coop;
use crate::driver::command_queue::Request;
use crate::driver::delivery::ReaderDrain;
use crate::driver::shared::{ChannelStatus, Shared};
use crate::types::error::CloseError;

/// How long [`Channel::close`] waits for running handlers and jobs.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a leaving voter waits for a standby to copy the store, unless the caller has set a timeout.
pub(super) const HANDOVER_TIMEOUT: Duration = Duration::from_secs(120);

/// The most that [`Channel::shutdown`] reserves of its timeout for leaving the group.
const LEAVE_RESERVE: Duration = Duration::from_secs(2);

/// The most that it reserves for the coordinator's confirmation, after the wait for accepted messages.
const CONFIRMATION_RESERVE: Duration = Duration::from_secs(1);

/// How long a shutdown waits for the one-way calls that were sent before their callers learned of it.
const IN_FLIGHT_GRACE: Duration = Duration::from_millis(100);

/// How long a shutdown waits for its announcement, which a member that is rejoining cannot make.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts the leave when it is dropped, so that a cancelled shutdown still ends the member.
/// It has the time by which the member must have left.
struct Leave<'a>(&'a Shared, Option<Time>);

impl Drop for Leave<'_> {
    fn drop(&mut self) {
        let Some(until) = self.1 else { return self.0.leave(HANDOVER_TIMEOUT) };
        let now = self.0.clock.now();
        let remaining = until.since(now);
        let linger = remaining - CONFIRMATION_RESERVE.min(remaining / 4);
        self.0.commands.push(Request::Command(Command::LingerUntil(now + linger)));
        self.0.leave(remaining - LEAVE_RESERVE.min(remaining / 2));
    }
}

impl Channel {
    /// Shuts the member down gracefully, within `timeout`. This closes every handle to it.
    ///
    /// 1. **Drain.** The member announces the shutdown, so that
    ///    [role views](crate::RoleViews) omit it. Awaited RPCs that have not started are refused with
    ///    [`RpcError::ShuttingDown`](crate::rpc::RpcError::ShuttingDown). Running RPC handlers,
    ///    accepted one-way and totally ordered calls, and the jobs of [`Lock::run`](crate::Lock::run)
    ///    may finish, and can still use the channel. The jobs of
    ///    [`Election::while_leader`](crate::Election::while_leader) are cancelled after the last handler.
    ///    Half of `timeout`, at most 2 s, is reserved for the following steps.
    ///
    ///    Subscriptions and [`Events`](crate::Events) may consume the messages that have arrived. The
    ///    drain gives a subscription that was never polled 100 ms, and then only logs `RG0455`. It ignores the streams
    ///    that the calling task reads, and `Events` that were never polled.
    ///
    ///    A host of shards first hands them over, and keeps accepting all RPCs meanwhile; see
    ///    [`Channel::delay_drain`].
    /// 2. **Release.** Remaining lock guards are marked as lost, and their locks are released. If the
    ///    drain has timed out, the locks expire after their lease instead. A voter of the store hands
    ///    its seat over. That takes at most 10 s, unless the store would lose its majority.
    /// 3. **Leave.** Pending operations end as closed. The member sends all accepted messages, waits
    ///    until their receivers have them, and waits for the coordinator to confirm the leave. It waits
    ///    for a stalled receiver until at most 1 s of `timeout` remains.
    ///
    /// On return, all sockets of the member are closed, even after an error. A handler that awaits
    /// the shutdown waits for itself, so it should spawn a task instead.
    ///
    /// # Errors
    /// Returns [`CloseError::Failed`] if shards were not saved, [`CloseError::Abandoned`] if handlers or jobs were still running,
    /// [`CloseError::Undelivered`] if accepted messages may be lost,
    /// [`CloseError::Unconsumed`] if a stream did not consume the messages that had arrived, and
    /// [`CloseError::Unconfirmed`] if the leave was not confirmed in time.
    ///
    /// # Cancel safety
    /// Dropping the future skips the rest of the drain. The member still leaves.
    pub async fn shutdown(&self, timeout: Duration) -> Result<(), CloseError> {
        let drain = timeout - LEAVE_RESERVE.min(timeout / 2);
        self.drain_and_leave(drain, Some(self.shared().clock.now() + timeout)).await
    }

    /// Like [`Channel::shutdown`], with up to 10 s each for the drain and the release, and up to
    /// 15 s for the leave, which waits 2 s for a stalled receiver. A handover on which the store's majority depends may take 2 min.
    pub async fn close(self) -> Result<(), CloseError> {
        self.drain_and_leave(DRAIN_TIMEOUT, None).await
    }

    async fn drain_and_leave(
        &self,
        drain: Duration,
        until: Option<Time>,
    ) -> Result<(), CloseError> {
        let shared = self.shared();
        let requested = shared.clock.now();
        let leave = Leave(shared, until);
        self.wait_for_drain_guards(requested + drain / 3 * 2).await;
        let began = shared.clock.now();
        let drain = drain.saturating_sub(began.since(requested));
        let takes_one_way_calls = shared.routes.one_way_calls.load(Ordering::Relaxed) > 0;
        // The grace period counts as a request, so that no leadership passes during it.
        let in_flight = shared.work.begin_request();
        if shared.start_draining() {
            let until = began + ANNOUNCEMENT_TIMEOUT.min(drain / 2);
            shared.clock.timeout_at(until, shared.drain_announced()).await;
        }
        if takes_one_way_calls {
            shared.clock.sleep_until(began + IN_FLIGHT_GRACE.min(drain / 2)).await;
        }
        drop(in_flight);
        let messages = ReaderDrain::begin(shared).finish(shared, began + drain).await;
        let is_drained = shared.clock.timeout_at(began + drain, shared.work.idle()).await.is_some();
        let running = shared.work.running();
        drop(leave);
        let ended = || shared.ended.wait_for(|s| Some(*s).filter(|s| *s != ChannelStatus::Running));
        if let Some(until) = until
            && shared.clock.timeout_at(until, ended()).await.is_none()
        {
            shared.commands.push(Request::Abort);
        }
        let status = ended().await;
        coop::consume_budget().await;
        if let Some(reason) = shared.work.failure.get() {
            return Err(CloseError::Failed { reason: reason.clone() });
        }
        match shared.undelivered.get() {
            Some(error) => Err(error.clone()),
            None if !is_drained && running > 0 => Err(CloseError::Abandoned { running }),
            None if status == ChannelStatus::Unconfirmed => {
                Err(CloseError::Unconfirmed(shared.clock.now().since(requested)))
            }
            None if messages > 0 => Err(CloseError::Unconsumed { messages }),
            None => Ok(()),
        }
    }
}
