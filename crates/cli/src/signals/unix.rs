//! Unix signals.

use crate::failure::Failure;
pub(crate) use rustix::process::Signal;
use std::task::Poll;
use tokio::signal::unix::{self, SignalKind};

/// A listener for a set of signals.
#[derive(Debug)]
pub struct Signals(Vec<(Signal, unix::Signal)>);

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
}
