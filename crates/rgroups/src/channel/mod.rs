//! The channel: an application's handle to its cluster member.

#[cfg(feature = "unstable")]
mod admin;
mod annotations;
mod builder;
mod drain_delay;
pub(crate) mod events;
mod evict;
#[cfg(feature = "unstable")]
mod inspect;
mod join_hooks;
mod proxy;
mod pump;
mod send;
mod settings;
mod shutdown;
mod state;
mod sync;
mod tasks;
mod views;

#[cfg(feature = "unstable")]
pub use admin::Admin;
pub use annotations::AnnotationsTooLarge;
pub(crate) use builder::Extension;
#[cfg(feature = "store")]
pub(crate) use builder::Wait;
pub use builder::{ChannelBuilder, Driver};
pub use drain_delay::DrainGuard;
pub use pump::Pump;
pub use sync::{AckOptions, SyncEnd, SyncLevel, SyncOutcome};
pub use tasks::ShutdownGuard;
pub use views::{RoleViews, Views};

use crate::driver::shared::Shared;
use crate::types::cursor::Cursor;
use crate::types::stats::{Gauges, SendWindow, Stats};
use crate::watch::Watch;
use crate::{Address, Config, SendError, View};
use drain_delay::DrainDelay;
use rgroups_core::node::QueueId;
use rgroups_core::wire::route::RAW;
use rgroups_core::{OpId, SendRefusal, ServiceRequest};
use std::sync::Arc;
use std::time::Duration;

/// A handle to one member of a cluster (JGroups `JChannel`).
///
/// Clones refer to the same member. The methods can be called from any thread and on any executor.
/// Each clone [reports failures](SyncOutcome#earlier-messages) by itself.
///
/// When the last handle, subscription and the [`Events`](crate::Events) are dropped, the member leaves in the
/// background. Use [`Channel::close`] to wait for the leave.
#[derive(Clone)]
pub struct Channel {
    owner: Arc<Owner>,
    /// The cursor of raw messages and of flushes.
    cursor: Cursor,
}

/// Shared by all handles and `Events`. Dropping it makes the member leave.
#[derive(Debug)]
pub(crate) struct Owner {
    pub(crate) shared: Arc<Shared>,
    drain_delay: Arc<Watch<DrainDelay>>,
}

impl Owner {
    fn new(shared: Arc<Shared>) -> Self {
        Self { shared, drain_delay: Arc::default() }
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.shared.leave(shutdown::HANDOVER_TIMEOUT);
    }
}

impl std::fmt::Debug for Channel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = f.debug_struct("Channel");
        fields.field("cluster", &self.cluster()).field("name", &self.name()).finish_non_exhaustive()
    }
}

impl Channel {
    /// Returns a builder for a channel with the given protocol stack.
    pub fn builder(config: Config) -> ChannelBuilder {
        ChannelBuilder::new(config)
    }

    pub(crate) fn new(owner: Arc<Owner>) -> Self {
        let cursor = owner.shared.reported_incidents.cursor(&RAW);
        Self { owner, cursor }
    }

    /// Returns a handle for a type that confirms no raw messages. It is cheaper than a clone.
    pub(crate) fn clone_without_cursor(&self) -> Self {
        Self { owner: Arc::clone(&self.owner), cursor: Cursor::default() }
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

    /// Formats a view with logical names, as in `[A|2] (3) [A, B, C]`.
    #[must_use]
    pub fn describe(&self, view: &View) -> String {
        self.shared().describe(view)
    }

    /// Returns the current view. It omits [administrative](ChannelBuilder::administrative) members,
    /// unless this member is one.
    #[must_use]
    pub fn view(&self) -> View {
        self.shared().visible_view()
    }

    /// Subscribes to the installed view, for tasks that do not read
    /// [`Events`](crate::Events).
    #[must_use]
    pub fn views(&self) -> Views {
        Views::new(self.shared())
    }

    /// Returns how many bytes can be sent to `to` without waiting, and which member would block a
    /// larger message. Pass `None` for multicasts.
    ///
    /// A producer can use this to check for capacity before it creates a message.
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
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) async fn request<R: ServiceRequest>(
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
        shared
            .commands
            .call(op, request.command(op, timeout), deadline, None, None)
            .await
            .output::<R>()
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

    /// Returns `true` if the channel is open for sending.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.shared().commands.is_open()
    }
}
