//! Signal handling: the first signal leaves the group, the second exits immediately.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(windows, path = "windows.rs")]
mod system;

use crate::failure::Failure;

pub(crate) use system::Signal;
pub use system::Signals;

/// Returns the exit code with which a shell reports a termination by the signal `number`.
pub(crate) fn exit_code(number: i32) -> u8 {
    u8::try_from(number).map_or(u8::MAX, |number| number.saturating_add(128))
}

impl Signals {
    /// Waits for the next signal and returns the corresponding exit code. Cancel safe.
    pub async fn next(&mut self) -> u8 {
        exit_code(self.received().await.as_raw())
    }

    /// Awaits a join. A signal abandons it, and the failure has the signal's exit code.
    pub(crate) async fn interruptible<T>(
        &mut self,
        joining: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            joined = joining => joined,
            code = self.next() => Err(Failure::run("a signal interrupted the join").with_exit_code(code)),
        }
    }
}

/// Leaves the group, exiting immediately if another signal arrives. Returns `false` if messages may
/// have been lost.
pub(crate) async fn leave(ch: rgroups::Channel, signals: &mut Signals) -> bool {
    let is_evicted = ch.evicted().is_some();
    tokio::select! {
        left = ch.close() => {
            if let (Err(e), false) = (&left, is_evicted) {
                crate::output::warning(&format!("did not leave the group cleanly: {e}"));
            }
            !matches!(left, Err(rgroups::CloseError::Undelivered { .. }))
        }
        code = signals.next() => std::process::exit(i32::from(code)),
    }
}
