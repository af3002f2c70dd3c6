//! Signal handling: the first signal leaves the group, the second exits immediately.

use crate::failure::Failure;
use rustix::process::Signal;
use std::task::Poll;
use tokio::signal::unix::{self, SignalKind};

/// A listener for a set of signals.
#[derive(Debug)]
pub struct Signals(Vec<(Signal, unix::Signal)>);

/// Returns the exit code with which a shell reports a termination by the signal `number`.
pub(crate) fn exit_code(number: i32) -> u8 {
    u8::try_from(number).map_or(u8::MAX, |number| number.saturating_add(128))
}

impl Signals {
    /// Starts listening for SIGINT and SIGTERM.
    pub fn new() -> Result<Self, Failure> {
        Self::of([Signal::INT, Signal::TERM])
    }

    /// Starts listening for the given signals.
    pub(crate) fn of(signals: impl IntoIterator<Item = Signal>) -> Result<Self, Failure> {
        let listen = |signal: Signal| {
            let listener = unix::signal(SignalKind::from_raw(signal.as_raw()))
                .map_err(|e| Failure::run(format!("cannot install a signal handler: {e}")))?;
            Ok((signal, listener))
        };
        signals.into_iter().map(listen).collect::<Result<_, _>>().map(Self)
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn received(&mut self) -> Signal {
        std::future::poll_fn(|cx| {
            let mut all = self.0.iter_mut();
            all.find_map(|(signal, listener)| listener.poll_recv(cx).is_ready().then_some(*signal))
                .map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for the next signal and returns the corresponding exit code. Cancel safe.
    pub async fn next(&mut self) -> u8 {
        exit_code(self.received().await.as_raw())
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
