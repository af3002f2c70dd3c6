//! Signal handling: the first signal leaves the group, the second exits immediately.

use crate::failure::Failure;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// A listener for SIGINT and SIGTERM.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Starts listening.
    pub(crate) fn new() -> Result<Self, Failure> {
        let on = |kind| {
            signal(kind).map_err(|e| Failure::run(format!("cannot install a signal handler: {e}")))
        };
        Ok(Self {
            interrupt: on(SignalKind::interrupt())?,
            terminate: on(SignalKind::terminate())?,
        })
    }

    /// Waits for the next signal and returns the corresponding exit code. Cancel safe.
    pub(crate) async fn next(&mut self) -> u8 {
        tokio::select! {
            _ = self.interrupt.recv() => 130,
            _ = self.terminate.recv() => 143,
        }
    }
}

/// Leaves the group, exiting immediately if another signal arrives. Returns `false` if messages may
/// have been lost.
pub(crate) async fn leave(ch: rgroups::Channel, signals: &mut Signals) -> bool {
    tokio::select! {
        left = ch.close() => {
            if let Err(e) = &left {
                anstream::eprintln!("warning: did not leave the group cleanly: {e}");
            }
            !matches!(left, Err(rgroups::CloseError::Undelivered { .. }))
        }
        code = signals.next() => std::process::exit(i32::from(code)),
    }
}
