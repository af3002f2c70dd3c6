//! A member's clock, timers and application tasks: those of the system, or those of a simulated host
//! in `rgroups::testing`.

use crate::panic::contain;
use crate::process::PerProcess;
use std::fmt::Debug;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use rgroups_core::Time;
use tokio::runtime::{Builder, Handle, Runtime};

use super::Member;
use crate::net::SimulatedPort;

/// The longest uninterrupted sleep. Timers do not advance while the host is suspended, so a sleeping
/// task rereads the clock this often.
const MAX_SLEEP: Duration = Duration::from_millis(100);

/// The number of threads for application tasks if the channel joins outside a tokio runtime.
const FALLBACK_THREADS: usize = 4;

pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A host on a simulated network, whose clock is tokio's paused clock.
pub(crate) trait SimulatedHost: Debug + Send + Sync {
    /// Returns the instant of [`Time::ZERO`] and its wall-clock time in microseconds since 1970.
    fn origin(&self) -> (tokio::time::Instant, u64);
    fn random(&self) -> u64;
    /// Returns the addresses at which a TCP member searches for the others.
    fn seeds(&self) -> Vec<std::net::SocketAddr>;
    /// Binds the sockets that `plan` needs.
    fn open_port(&self, plan: &rgroups_core::plan::StackPlan) -> Arc<dyn SimulatedPort>;
    /// Runs a task that pauses and crashes with the host.
    fn spawn(&self, task: Task);
    /// Like [`SimulatedHost::spawn`], for a task that reports a broken invariant by a panic.
    #[cfg(any(feature = "store", feature = "testing"))]
    fn spawn_checked(&self, task: Task);
    /// Returns which invariants the host's members check, if any.
    #[cfg(feature = "store")]
    fn check_scope(&self) -> Option<rgroups_core::stack::invariants::Scope>;
    /// Returns the data directory at `path`.
    #[cfg(all(feature = "store", feature = "testing"))]
    fn disk(&self, path: &std::path::Path) -> rgroups_store::SimulatedDisk;
    fn drive(&self, member: Member, port: Arc<dyn SimulatedPort>);
}

/// The source of a member's [`Time`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    /// Contains the system's uptime at [`Time::ZERO`].
    System(Duration),
    /// See [`SimulatedHost::origin`].
    Simulated(tokio::time::Instant, u64),
}

/// Returns a monotonic time that includes suspends of the host, so that a lease expires during one.
#[cfg(unix)]
fn uptime() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::new(now.tv_sec as u64, now.tv_nsec as u32)
}

#[cfg(not(unix))]
fn uptime() -> Duration {
    static ORIGIN: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

impl Clock {
    pub(crate) fn system() -> Self {
        Self::System(uptime())
    }

    pub(crate) fn now(&self) -> Time {
        Time::ZERO
            + match self {
                Self::System(origin) => uptime().saturating_sub(*origin),
                Self::Simulated(origin, _) => origin.elapsed(),
            }
    }

    /// Returns the wall-clock time in microseconds since 1970.
    pub(crate) fn wall_clock(&self) -> u64 {
        match self {
            Self::System(_) => SystemTime::UNIX_EPOCH.elapsed().map_or(0, |t| t.as_micros() as u64),
            Self::Simulated(_, origin) => origin + self.now().0 / 1_000,
        }
    }

    /// Converts a time to an [`Instant`], at most 30 years from now.
    pub(crate) fn instant(&self, at: Time) -> Instant {
        const FAR: Duration = Duration::from_secs(30 * 365 * 86_400);
        let now = match self {
            Self::System(_) => Instant::now(),
            Self::Simulated(..) => tokio::time::Instant::now().into_std(),
        };
        now + at.since(self.now()).min(FAR)
    }

    /// Waits until `at`. This depends neither on the member's driver nor on the caller's executor.
    pub(crate) async fn sleep_until(self, at: Time) {
        static TIMERS: PerProcess<Option<Runtime>> = PerProcess::new(|| start("rgroups timer", 1));
        while self.now() < at {
            let sleep = match self {
                Self::Simulated(..) => tokio::time::sleep_until(self.instant(at).into()),
                Self::System(_) => {
                    // Without timers, deadlines count as expired rather than never expiring.
                    let Some(timers) = TIMERS.get() else { return };
                    let _context = timers.enter();
                    tokio::time::sleep(at.since(self.now()).min(MAX_SLEEP))
                }
            };
            // A deadline must also fire in a task that has exhausted its budget.
            tokio::task::coop::unconstrained(sleep).await;
        }
    }

    /// Returns the output of `future`, or `None` if it is still pending at `at`.
    pub(crate) async fn timeout_at<F: Future>(self, at: Time, future: F) -> Option<F::Output> {
        first(async { Some(future.await) }, async {
            self.sleep_until(at).await;
            None
        })
        .await
    }
}

/// Returns the output of the future that completes first. `preferred` is always polled first.
pub(crate) async fn first<T>(
    preferred: impl Future<Output = T>,
    other: impl Future<Output = T>,
) -> T {
    let (mut preferred, mut other) = (pin!(preferred), pin!(other));
    poll_fn(|cx| match preferred.as_mut().poll(cx) {
        Poll::Pending => other.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Starts a runtime. Returns `None` if the OS refuses a thread, in which case tokio panics.
fn start(name: &str, threads: usize) -> Option<Runtime> {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name(name).enable_all();
    contain(|| builder.build())?.ok()
}

/// Runs the application's handlers and jobs.
#[derive(Clone, Debug)]
pub(crate) enum Spawner {
    Runtime(Handle),
    /// A runtime that all channels of the process share, started on first use.
    Fallback,
    Simulated(Arc<dyn SimulatedHost>),
}

impl Spawner {
    fn handle(&self) -> Option<&Handle> {
        static FALLBACK: PerProcess<Option<Runtime>> =
            PerProcess::new(|| start("rgroups handler", FALLBACK_THREADS));
        match self {
            Self::Runtime(handle) => Some(handle),
            Self::Fallback => FALLBACK.get().as_ref().map(Runtime::handle),
            Self::Simulated(_) => None,
        }
    }

    /// Spawns the task, or drops it if the runtime has shut down.
    pub(crate) fn spawn(&self, task: Task) {
        // Dropping a task runs the application's destructors, which must not end the member.
        contain(|| match (self, self.handle()) {
            (Self::Simulated(host), _) => host.spawn(task),
            (_, handle) => drop(handle.map(|handle| handle.spawn(task))),
        });
    }

    /// Polls the task once on this thread, and spawns it if it is still pending.
    #[inline(never)]
    pub(crate) fn start_inline(&self, mut task: Task) {
        let _context = self.handle().map(Handle::enter);
        contain(move || {
            if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                self.spawn(task);
            }
        });
    }
}
