//! Console events, presented as the Unix signals with the same purpose.

use crate::failure::Failure;
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose, CtrlShutdown};

/// The number of a Unix signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Signal(i32);

impl Signal {
    pub(crate) const INT: Self = Self(2);
    pub(crate) const TERM: Self = Self(15);

    pub(super) fn as_raw(self) -> i32 {
        self.0
    }
}

/// A listener for console events.
#[derive(Debug)]
pub struct Signals {
    ctrl_c: CtrlC,
    ctrl_break: CtrlBreak,
    close: CtrlClose,
    shutdown: CtrlShutdown,
}

impl Signals {
    /// Starts listening for Ctrl-C, Ctrl-Break, the closing of the console and a system shutdown.
    pub fn new() -> Result<Self, Failure> {
        let failed = |e| Failure::run(format!("cannot install a console event handler: {e}"));
        Ok(Self {
            ctrl_c: windows::ctrl_c().map_err(failed)?,
            ctrl_break: windows::ctrl_break().map_err(failed)?,
            close: windows::ctrl_close().map_err(failed)?,
            shutdown: windows::ctrl_shutdown().map_err(failed)?,
        })
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn received(&mut self) -> Signal {
        tokio::select! {
            _ = self.ctrl_c.recv() => Signal::INT,
            _ = self.ctrl_break.recv() => Signal::TERM,
            _ = self.close.recv() => Signal::TERM,
            _ = self.shutdown.recv() => Signal::TERM,
        }
    }
}
