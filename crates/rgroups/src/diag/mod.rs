//! The diagnostics handler, which serves requests from JGroups' Probe and `rgroups probe` with a
//! text report of the protocols' state. Corresponds to JGroups' `DiagnosticsHandler`.
//!
//! The handler is disabled by default. When enabled, it joins the diagnostics multicast group only
//! on the transport's interface (or on `diag.bind_interfaces`), and serves other networks only if a
//! passcode is configured. Request size, response size and request rate are bounded. All requests
//! are read-only, except that `STABLE.gc` sends a periodic report early.
//!
//! TLS with certificates does not cover these sockets, so such a member serves only its own host
//! unless there is a passcode.

mod answer;
mod request;
mod sockets;

use crate::config::Config;
use crate::driver::command_queue::Request as DriverRequest;
use crate::driver::shared::{ChannelStatus, Shared};
use crate::net::Protection;
use crate::types::stats::Inspection;
use answer::Snapshot;
use mio::Waker;
use request::Request;
use rgroups_core::plan::DiagConfig;
use sockets::Sockets;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// Maximum time to wait for a busy driver to return an inspection.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A running diagnostics handler. Dropping it stops the thread and closes the sockets.
#[derive(Debug)]
pub(crate) struct Diagnostics {
    stop: Arc<AtomicBool>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

/// The member that the handler reports on.
#[derive(Debug)]
struct RequestHandler {
    member: Weak<Shared>,
    config: Config,
    physical: SocketAddr,
    stop: Arc<AtomicBool>,
}

/// The handler is registered as a service only so that it is dropped when the member ends.
impl crate::driver::Service for Diagnostics {}

impl Diagnostics {
    /// Starts the handler if the configuration enables it. `local_ip` is the bind address, which
    /// differs from the advertised `physical` address behind NAT.
    pub(crate) fn start(
        config: &Config,
        physical: SocketAddr,
        local_ip: std::net::IpAddr,
        shared: &Arc<Shared>,
        protection: &Protection,
    ) -> io::Result<Option<Diagnostics>> {
        let plan: &DiagConfig = &config.plan().diag;
        if !plan.enabled {
            return Ok(None);
        }
        let tls = match protection {
            Protection::ClusterKey(tls) => Some(tls.clone()),
            Protection::None | Protection::Certificates(_) => None,
        };
        let has_certificates = matches!(protection, Protection::Certificates(_));
        let mut sockets = Sockets::open(plan, local_ip, tls, has_certificates)?;
        let waker = sockets.waker()?;
        let stop = Arc::new(AtomicBool::new(false));
        let handler = RequestHandler {
            member: Arc::downgrade(shared),
            config: config.clone(),
            physical,
            stop: Arc::clone(&stop),
        };
        let thread = std::thread::Builder::new()
            .name("rgroups-diag".into())
            .spawn(move || sockets.serve(&handler.stop, |bytes| handler.answer(bytes)))?;
        Ok(Some(Diagnostics { stop, waker, thread: Some(thread) }))
    }
}

impl Drop for Diagnostics {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        // If the wakeup fails, the thread exits later: it checks `stop` after each request.
        let woken = self.waker.wake().is_ok();
        if let Some(thread) = self.thread.take()
            && woken
        {
            // An error means that the thread panicked and has already exited.
            let _ = thread.join();
        }
    }
}

impl RequestHandler {
    /// Returns the response to a request, or `None` if the request is malformed, unauthorized or
    /// for another cluster, or if the member cannot respond.
    fn answer(&self, bytes: &[u8]) -> Option<String> {
        let shared = self.member.upgrade()?;
        if *shared.ended.borrow() != ChannelStatus::Running {
            return None;
        }
        let passcode = self.config.plan().diag.passcode.as_ref().map(|s| s.reveal());
        let request = Request::parse(bytes, passcode)?;
        if !request.is_for(&shared.cluster) {
            return None;
        }
        let (mut inspection, mut history) = (Inspection::default(), Vec::new());
        if !request.keys.is_empty() {
            inspection = self.ask_driver(&shared, DriverRequest::Inspect)?;
        }
        if request.keys.iter().any(|key| key == "dump" || key.contains("printPreviousViews")) {
            history = self.ask_driver(&shared, DriverRequest::Report)?.history;
        }
        let stats = *shared.stats.lock().unwrap_or_else(PoisonError::into_inner);
        let view = shared.view.borrow().view.clone();
        let snapshot = Snapshot {
            shared: &shared,
            physical: self.physical,
            config: &self.config,
            view,
            inspection,
            history,
            stats,
        };
        Some(snapshot.answer(&request))
    }

    /// Requests a snapshot of the member's state from the driver. The wait must be bounded: a
    /// driver that is shutting down waits for this thread to exit, so an unbounded wait would
    /// deadlock.
    fn ask_driver<T>(
        &self,
        shared: &Shared,
        request: fn(oneshot::Sender<T>) -> DriverRequest,
    ) -> Option<T> {
        let (reply, mut answer) = oneshot::channel();
        if !shared.commands.push(request(reply)) {
            return None;
        }
        let end = Instant::now() + INSPECT_TIMEOUT;
        loop {
            match answer.try_recv() {
                Ok(i) => return Some(i),
                Err(TryRecvError::Closed) => return None,
                Err(TryRecvError::Empty) => {}
            }
            if Instant::now() >= end || self.stop.load(Ordering::Acquire) {
                return None;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
