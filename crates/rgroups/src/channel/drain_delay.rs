//! Lets a service move its work to other members before a shutdown starts to refuse requests.

use std::sync::Arc;
use std::time::Duration;

use rgroups_core::Time;

use super::Channel;
use crate::coop;
use crate::driver::app_tasks::work::Work;
use crate::driver::runtime::{Clock, first};
use crate::watch::Watch;

/// The state that a member shares with its [`DrainGuard`]s.
#[derive(Debug, Default)]
pub(super) struct DrainDelay {
    guards: usize,
    /// The time at which the drain begins at the latest. `None` until a shutdown is requested.
    deadline: Option<Time>,
}

/// Postpones the drain of a shutdown until it is dropped. Created by [`Channel::delay_drain`].
///
/// The guard does not keep the member in the group.
#[derive(Debug)]
#[must_use = "the drain may begin when the guard is dropped"]
pub struct DrainGuard {
    delay: Arc<Watch<DrainDelay>>,
    work: Arc<Work>,
    clock: Clock,
}

impl DrainGuard {
    /// Waits until a [shutdown](Channel::shutdown) is requested, and returns the time for which the guard can
    /// still postpone the drain. Returns zero if the drain has begun, or the member has ended in another way.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn shutdown_requested(&self) -> Duration {
        coop::consume_budget().await;
        let draining = async {
            self.work.draining().await;
            Duration::ZERO
        };
        let requested = async {
            let deadline = self.delay.wait_for(|delay| delay.deadline).await;
            deadline.since(self.clock.now())
        };
        first(draining, requested).await
    }
}

impl Drop for DrainGuard {
    fn drop(&mut self) {
        self.delay.modify(|delay| delay.guards -= 1);
    }
}

impl Channel {
    /// Makes a [shutdown](Channel::shutdown) postpone its drain until the guard is dropped. Until then, the
    /// member works as before: it accepts all RPCs, and does not announce the shutdown.
    ///
    /// Use this for work that only this member can do until another has taken it over. Take the guard before the
    /// shutdown, and start the handover when [`DrainGuard::shutdown_requested`] resolves. After two thirds of
    /// the time for the drain, the drain begins in any case. To make it wait for the rest of the handover, also
    /// hold a guard of [`Channel::delay_shutdown`].
    pub fn delay_drain(&self) -> DrainGuard {
        let delay = Arc::clone(&self.owner.drain_delay);
        delay.borrow().guards += 1;
        DrainGuard { delay, work: Arc::clone(&self.shared().work), clock: self.shared().clock }
    }

    /// Notifies the guards of a shutdown, and waits until they are dropped, at most until `deadline`.
    pub(super) async fn wait_for_drain_guards(&self, deadline: Time) {
        let (delay, shared) = (&self.owner.drain_delay, self.shared());
        let guards = delay.modify(|delay| {
            delay.deadline = Some(delay.deadline.map_or(deadline, |other| other.min(deadline)));
            delay.guards
        });
        if guards > 0 {
            let dropped = delay.wait_for(|delay| (delay.guards == 0).then_some(()));
            shared.clock.timeout_at(deadline, first(dropped, shared.work.draining())).await;
        }
    }
}
