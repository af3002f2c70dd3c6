//! Health checks and metrics of the local member.

#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "axum")]
mod router;

use crate::driver::command_queue::Request;
use crate::driver::shared::Shared;
use crate::{Channel, MemberReport, NotReady};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The time within which the event loop of a live member responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Reads the health and the metrics of a member. Created by [`Channel::monitor`].
///
/// A monitor does not keep the member in the group, and remains usable after the member has stopped.
/// The cargo feature `metrics` adds Prometheus metrics, and `axum` adds HTTP routes.
///
/// ```
/// use rgroups::{Channel, Config, NotReady};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> { rgroups::block_on(async {
/// let channel = Channel::builder(Config::in_process()).join("shop").await?;
/// let monitor = channel.monitor();
/// assert!(monitor.health().await.is_ready());
/// channel.close().await?;
/// assert_eq!(monitor.health().await.not_ready(), [NotReady::Stopped]);
/// # Ok(()) }) }
/// ```
#[derive(Clone)]
pub struct Monitor(Arc<Shared>);

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").field("name", &self.0.name).finish_non_exhaustive()
    }
}

impl Channel {
    /// Returns a handle for health checks and metrics. With the cargo feature `metrics`, the first
    /// call starts the latency histograms.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.shared().timings.enable();
        Monitor(Arc::clone(self.shared()))
    }
}

impl Monitor {
    /// Returns the member's current state.
    ///
    /// # Errors
    /// Returns [`NotReady::Stopped`], or [`NotReady::Unresponsive`] after 2 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    #[cfg_attr(feature = "unstable", visibility::make(pub))]
    pub(crate) async fn report(&self) -> Result<MemberReport, NotReady> {
        let (reply, response) = oneshot::channel();
        self.0.commands.push(Request::Report(reply));
        let clock = self.0.clock;
        let response = clock.timeout_at(clock.now() + RESPONSE_TIMEOUT, response).await;
        response.ok_or(NotReady::Unresponsive)?.map_err(|_| NotReady::Stopped)
    }

    /// Checks whether the member is live and ready. Resolves within 2 s.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It has no side effects.
    pub async fn health(&self) -> Health {
        match self.report().await {
            Ok(report) => Health { is_live: report.is_live(), not_ready: report.not_ready },
            Err(why) => Health { is_live: false, not_ready: vec![why] },
        }
    }
}

/// The result of [`Monitor::health`]. It displays as `ready`, or as the reasons against that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    is_live: bool,
    not_ready: Vec<NotReady>,
}

impl Health {
    /// Returns whether the member's event loop runs, its [address is usable](NotReady::AddressUnusable),
    /// and no reader is [stuck](NotReady::ReaderStuck). If not, restart the process. Liveness does not depend on other members, so a partition or a
    /// lost quorum causes no restarts.
    pub fn is_live(&self) -> bool {
        self.is_live
    }

    /// Returns whether the member is in the group, has its state, has a quorum if it needs one, can
    /// run its RPC handlers, has working storage if it is a replica, has no stuck reader, and is not
    /// shutting down.
    pub fn is_ready(&self) -> bool {
        self.not_ready.is_empty()
    }

    /// Returns the reasons why the member is not ready.
    pub fn not_ready(&self) -> &[NotReady] {
        &self.not_ready
    }
}

impl fmt::Display for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reasons: Vec<String> = self.not_ready.iter().map(NotReady::to_string).collect();
        if self.is_ready() { f.write_str("ready") } else { f.write_str(&reasons.join(", ")) }
    }
}
