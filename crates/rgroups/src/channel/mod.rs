//! The channel: an application's handle to its cluster member.

mod admin;
mod builder;
pub(crate) mod events;
mod pump;
pub(crate) mod receiver;
mod send;
mod state;
mod sync;

pub use admin::Admin;
pub use builder::{ChannelBuilder, Driver};
pub use pump::Pump;
pub use send::TrySend;
pub use sync::{AckOptions, SyncEnd, SyncLevel, SyncOutcome};

use crate::driver::command_queue::Request;
use crate::driver::shared::{ChannelStatus, Shared, ViewState};
use crate::types::error::CloseError;
use crate::types::stats::{Gauges, Inspection, SendWindow, Stats};
use crate::{Address, Config, PrimaryStatus, SendError, View};
use rgroups_core::node::QueueId;
use rgroups_core::{OpId, SendRefusal, ServiceRequest};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, PoisonError};
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::sync::{oneshot, watch};

/// A handle to one member of a cluster (JGroups `JChannel`).
///
/// Clones refer to the same member. The methods can be called from any thread and on any executor.
///
/// When the last handle and the [`Events`](crate::Events) are dropped, the member leaves in the
/// background. Use [`Channel::close`] to wait for the leave.
#[derive(Clone, Debug)]
pub struct Channel {
    owner: Arc<Owner>,
    views: watch::Receiver<ViewState>,
}

/// Shared by all handles and `Events`. Dropping it makes the member leave.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) shared: Arc<Shared>,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.commands.close();
    }
}

/// A watcher of the installed view. A slow reader skips views and sees only the newest.
#[derive(Clone, Debug)]
pub struct Views {
    inner: watch::Receiver<ViewState>,
}

impl Views {
    /// Returns the current view and marks it as seen.
    pub fn latest(&mut self) -> View {
        let view = self.inner.borrow_and_update().view.clone();
        // A channel is handed out only after its first view, and the view is never cleared.
        view.expect("a connected channel has a view")
    }

    /// Waits for an unseen view and returns it. Returns `None` once the channel is closed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. A view is marked as seen only when it is returned.
    pub async fn changed(&mut self) -> Option<View> {
        if !self.inner.borrow().closed {
            self.inner.changed().await.ok()?;
        }
        if self.inner.borrow().closed {
            return None;
        }
        Some(self.latest())
    }
}

impl Channel {
    /// Returns a builder for a channel with the given protocol stack.
    pub fn builder(config: Config) -> ChannelBuilder {
        ChannelBuilder::new(config)
    }

    pub(crate) fn new(owner: Arc<Owner>) -> Self {
        let views = owner.shared.view.subscribe();
        Self { owner, views }
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.owner.shared
    }

    /// Returns this member's address, which is different for every connect.
    #[must_use]
    pub fn address(&self) -> Address {
        self.shared().local
    }

    /// Returns this member's logical name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.shared().name
    }

    /// Returns the cluster name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.shared().cluster
    }

    /// Returns a member's logical name, if known. It is almost always known for members of the
    /// view.
    #[must_use]
    pub fn name_of(&self, member: Address) -> Option<String> {
        self.shared().name_of(member).map(|n| n.to_string())
    }

    /// Waits until the logical names of all members of `view` are known, or until another view is
    /// installed.
    ///
    /// A joining member may receive a view shortly before the names. A member that never announces
    /// its name keeps this future pending, so apply a timeout.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn names_known(&self, view: &View) {
        let mut names = self.shared().names.subscribe();
        let mut views = self.views();
        let known = names.wait_for(|n| view.members().iter().all(|m| n.contains_key(&m.0)));
        let mut known = pin!(known);
        let mut replaced = pin!(async {
            while views.latest().id() == view.id() && views.changed().await.is_some() {}
        });
        poll_fn(|cx| {
            let named = known.as_mut().poll(cx).is_ready();
            if named || replaced.as_mut().poll(cx).is_ready() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    /// Formats a view with logical names, as in `[A|2] (3) [A, B, C]`.
    #[must_use]
    pub fn describe(&self, view: &View) -> String {
        self.shared().describe(view)
    }

    /// Returns the installed view.
    #[must_use]
    pub fn view(&self) -> View {
        let view = self.views.borrow().view.clone();
        // See `Views::latest`.
        view.expect("a connected channel has a view")
    }

    /// Returns a watcher of the installed view, for tasks that do not read
    /// [`Events`](crate::Events).
    #[must_use]
    pub fn views(&self) -> Views {
        Views { inner: self.views.clone() }
    }

    /// Returns the primary status of the view, or `None` if the stack has no PRIMARY.
    ///
    /// The status is checked against the current time. A process that was paused therefore does not
    /// report an expired status, even if it has not read its sockets since.
    #[must_use]
    pub fn primary_status(&self) -> Option<PrimaryStatus> {
        let claim = *self.shared().claim.lock().unwrap_or_else(PoisonError::into_inner);
        claim.map(|c| c.at(self.shared().clock.now()).into())
    }

    /// Returns how many bytes can be sent to `to` without waiting, and which member would block a
    /// larger message. Pass `None` for multicasts.
    ///
    /// A producer can use this to check for capacity before it creates a message. The window for a
    /// member is 0 until the first unicast has been sent to it.
    #[must_use]
    pub fn send_window(&self, to: Option<Address>) -> SendWindow {
        let queue = to.map_or(QueueId::Multicast, |a| QueueId::Unicast(a.0));
        let (bytes, blocked_on) = self.shared().commands.window(queue);
        SendWindow { bytes, blocked_on }
    }

    /// Sends a request to a service of the stack, and returns its result. This is how an
    /// application talks to a [custom protocol](crate::protocol). The service enforces `timeout`;
    /// `None` selects its default.
    ///
    /// # Errors
    /// Returns [`SendError::NoService`] if no layer provides the service,
    /// [`SendError::TooManyRequests`] if the service has reached its limit of pending requests, and
    /// [`SendError::Closed`] if the channel is closed.
    ///
    /// # Cancel safety
    /// Dropping the future asks the service to withdraw the request, which may already have taken
    /// effect.
    pub async fn request<R: ServiceRequest>(
        &self,
        request: R,
        timeout: Option<Duration>,
    ) -> Result<R::Output, SendError> {
        let op = self.shared().commands.next_op();
        self.perform(op, request, timeout).await.map_err(crate::types::error::refusal)
    }

    /// Like [`Channel::request`], with a given operation id.
    pub(crate) async fn perform<R: ServiceRequest>(
        &self,
        op: OpId,
        request: R,
        timeout: Option<Duration>,
    ) -> Result<R::Output, SendRefusal> {
        let shared = self.shared();
        let deadline = timeout.map(|t| shared.clock.now() + t);
        shared.commands.call(op, request.command(op, timeout), deadline, None).await.output::<R>()
    }

    /// Returns the cumulative counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.shared().stats()
    }

    /// Returns the current queue sizes and the members that block sends.
    #[must_use]
    pub fn gauges(&self) -> Gauges {
        self.shared().gauges()
    }

    /// Returns a snapshot of the state of all protocols, or `None` if the channel is closed.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn inspect(&self) -> Option<Inspection> {
        let (reply, response) = oneshot::channel();
        if !self.shared().commands.push(Request::Inspect(reply)) {
            return None;
        }
        response.await.ok()
    }

    /// Returns `true` if the channel is open for sending.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.shared().commands.is_open()
    }

    /// Leaves the cluster gracefully.
    ///
    /// Sends all accepted messages, waits until their receivers have them, notifies the coordinator
    /// and waits for its confirmation. This closes every handle to the member, and pending
    /// operations end as closed. On return, all sockets of the member are closed, even after an
    /// error.
    ///
    /// # Errors
    /// Returns [`CloseError::Undelivered`] if accepted messages may be lost, and
    /// [`CloseError::Unconfirmed`] if the coordinator did not confirm in time.
    ///
    /// # Cancel safety
    /// Dropping the future only cancels the wait. The member still leaves.
    pub async fn close(self) -> Result<(), CloseError> {
        let began = Instant::now();
        self.shared().commands.close();
        let mut ended = self.shared().ended.subscribe();
        // `self` keeps the watch sender alive, so the wait always yields a value.
        let how = ended.wait_for(|e| *e != ChannelStatus::Running).await.map(|e| *e);
        if let Some(error) = self.shared().undelivered.get() {
            return Err(error.clone());
        }
        match how {
            Ok(ChannelStatus::Unconfirmed) => Err(CloseError::Unconfirmed(began.elapsed())),
            Ok(ChannelStatus::Confirmed | ChannelStatus::Running) | Err(_) => Ok(()),
        }
    }

    /// Stops the member without leaving, to simulate a crash in tests and demonstrations.
    #[doc(hidden)]
    pub fn kill(&self) {
        self.shared().commands.push(Request::Abort);
    }

    /// Returns a handle for fault injection.
    #[doc(hidden)]
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(self.clone())
    }
}
