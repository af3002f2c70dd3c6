//! The conditions that end `recv` from outside: a signal, or the `--for` deadline.

use crate::args::RecvArgs;
use crate::failure::Failure;
use crate::signals::Signals;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// Time allowed for a pending write after a signal or the deadline.
const WRITE_GRACE: Duration = Duration::from_secs(2);

/// How long the process may live after a signal. Exceeds the time that `Channel::close` may take.
const EXIT_DEADLINE: Duration = Duration::from_secs(30);

/// Why the command stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// A signal arrived; holds its exit code.
    Signal(u8),
    Deadline,
}

/// Waits for a reason to stop, and remembers the first one.
pub(super) struct Stop {
    pub(super) signals: Signals,
    deadline: Option<Instant>,
    reason: Option<Reason>,
}

impl Stop {
    /// Starts listening for signals.
    pub(super) fn new() -> Result<Self, Failure> {
        // Force an exit on a second signal, or `EXIT_DEADLINE` after the first. Any task that logs
        // can block on a full standard error, so this is done by a separate task that writes
        // nothing.
        let mut signals = Signals::new()?;
        tokio::spawn(async move {
            let first = signals.next().await;
            let code = tokio::time::timeout(EXIT_DEADLINE, signals.next()).await.unwrap_or(first);
            std::process::exit(code.into());
        });
        Ok(Self { signals: Signals::new()?, deadline: None, reason: None })
    }

    /// Starts the `--for` timer.
    pub(super) fn start_timer(&mut self, args: &RecvArgs) {
        self.deadline = args.duration.and_then(|duration| Instant::now().checked_add(duration));
    }

    /// Waits until the command should stop. Cancel safe.
    pub(super) async fn wait(&mut self) -> Reason {
        if let Some(reason) = self.reason {
            return reason;
        }
        let deadline = async {
            match self.deadline {
                Some(deadline) => sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        let reason = tokio::select! {
            code = self.signals.next() => Reason::Signal(code),
            () = deadline => Reason::Deadline,
        };
        *self.reason.insert(reason)
    }

    /// Waits until a write that is in progress should be abandoned.
    pub(super) async fn wait_with_grace(&mut self) -> Reason {
        let reason = self.wait().await;
        sleep(WRITE_GRACE).await;
        reason
    }
}
