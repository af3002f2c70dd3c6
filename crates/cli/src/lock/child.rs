//! The command that runs under a lock: how it is started, told to stop, and how it ended.

use crate::failure::Failure;
use crate::output;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::process::Command;

/// As shells say it.
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;
const BY_SIGNAL: u8 = 128;

/// A command that runs, with all that it has started. At a terminal it stays in the foreground and is
/// one process for us: what it starts is its own business there.
#[derive(Debug)]
pub(super) struct Child {
    process: tokio::process::Child,
    id: Option<Pid>,
    is_group: bool,
}

/// How a command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ended {
    Code(u8),
    Signal(u8),
}

impl Ended {
    /// The exit code that stands for it.
    pub(super) fn code(self) -> u8 {
        match self {
            Ended::Code(code) => code,
            Ended::Signal(n) => BY_SIGNAL.saturating_add(n),
        }
    }

    fn of(status: ExitStatus) -> Self {
        match (status.code(), status.signal()) {
            (Some(code), _) => Ended::Code(u8::try_from(code & 0xff).unwrap_or(u8::MAX)),
            (None, signal) => Ended::Signal(u8::try_from(signal.unwrap_or(0)).unwrap_or(0)),
        }
    }
}

impl Child {
    pub(super) fn start(command: &[String], env: &[(&str, &str)]) -> Result<Child, Failure> {
        let (program, args) =
            command.split_first().ok_or_else(|| Failure::usage("there is no command"))?;
        let is_group = !std::io::stdin().is_terminal();
        let mut start = Command::new(program);
        start.args(args).envs(env.iter().copied()).kill_on_drop(true);
        if is_group {
            start.process_group(0);
        }
        let process = start.spawn().map_err(|e| {
            let code = if e.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
            Failure::run(format!("cannot run {}: {e}", output::escaped(program))).exits(code)
        })?;
        let id = process.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        Ok(Child { process, id, is_group })
    }

    /// Waits until it ends. Cancel-safe.
    pub(super) async fn ended(&mut self) -> Result<Ended, Failure> {
        let status = self.process.wait().await;
        status.map(Ended::of).map_err(|e| Failure::run(format!("cannot wait for the command: {e}")))
    }

    /// Passes on a signal that came to us, by the exit code that stands for it. An interrupt at the
    /// terminal has reached the command already.
    pub(super) fn pass_on(&self, code: u8) {
        match code {
            130 if self.is_group => self.signal(Signal::INT),
            130 => {}
            _ => self.signal(Signal::TERM),
        }
    }

    /// Asks it to end, and makes it end when it has not after a time of grace.
    pub(super) async fn stop(&mut self, grace: Duration) -> Result<Ended, Failure> {
        self.signal(Signal::TERM);
        let ended = match tokio::time::timeout(grace, self.ended()).await {
            Ok(ended) => ended,
            Err(_) => {
                self.signal(Signal::KILL);
                self.ended().await
            }
        };
        // What it has started and left behind must not go on either.
        if self.is_group {
            self.signal(Signal::KILL);
        }
        ended
    }

    fn signal(&self, signal: Signal) {
        let Some(id) = self.id else { return };
        // It may have ended meanwhile; then there is nobody to be told.
        let _ = match self.is_group {
            true => kill_process_group(id, signal),
            false => kill_process(id, signal),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_have_the_codes_of_a_shell() {
        assert_eq!(Ended::of(ExitStatus::from_raw(7 << 8)).code(), 7);
        assert_eq!(Ended::of(ExitStatus::from_raw(9)).code(), 137);
        assert_eq!(Ended::of(ExitStatus::from_raw(255 << 8)).code(), 255);
    }
}
