//! Background work that shares the runtime, the clock and the shutdown of a member.

use std::sync::Arc;
use std::time::Duration;

use rgroups_core::Time;

use super::Channel;
use crate::coop;
use crate::driver::app_tasks::work::Job;

/// Keeps a shutdown in its drain until it is dropped. Created by [`Channel::delay_shutdown`].
#[derive(Debug)]
#[must_use = "the shutdown continues when the guard is dropped"]
pub struct ShutdownGuard {
    job: Job,
}

impl ShutdownGuard {
    /// Lets the shutdown continue, and makes it return [`CloseError::Failed`](crate::CloseError::Failed) with
    /// `reason`. If several guards fail, the first reason is kept.
    pub fn fail(self, reason: impl Into<String>) {
        self.job.fail(reason.into());
    }
}

impl Channel {
    /// Runs `task` on the channel's [runtime](crate::ChannelBuilder::runtime). On a simulated network, the
    /// task pauses and crashes with the member's host.
    ///
    /// A shutdown neither cancels the task nor waits for it; see [`Channel::draining`] and
    /// [`Channel::delay_shutdown`]. The task is dropped if the runtime has shut down.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.shared().tasks.spawn(Box::pin(task));
    }

    /// Returns the time since the member was created, on the monotonic clock of its leases and deadlines.
    #[must_use]
    pub fn uptime(&self) -> Duration {
        self.shared().clock.now().since(Time::ZERO)
    }

    /// Waits for `duration` on the [member's clock](Channel::uptime). This works on any executor, and
    /// after the channel has closed.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + Send + use<> {
        let clock = self.shared().clock;
        let until = clock.now() + duration;
        async move {
            coop::consume_budget().await;
            clock.sleep_until(until).await;
        }
    }

    /// Waits until the drain of a [shutdown](Channel::shutdown) has begun, or the member has ended in another
    /// way. The future does not keep the member in the group.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub fn draining(&self) -> impl Future<Output = ()> + Send + use<> {
        let work = Arc::clone(&self.shared().work);
        async move {
            coop::consume_budget().await;
            work.draining().await;
        }
    }

    /// Makes a [shutdown](Channel::shutdown) wait until the guard is dropped, as it does for a running RPC
    /// handler. Until then, the member keeps its locks and can use the channel.
    ///
    /// Take the guard before the shutdown begins, and drop it soon after [`Channel::draining`] has
    /// resolved. If the drain times out first, the shutdown returns
    /// [`CloseError::Abandoned`](crate::CloseError::Abandoned).
    pub fn delay_shutdown(&self) -> ShutdownGuard {
        ShutdownGuard { job: self.shared().work.begin() }
    }
}
