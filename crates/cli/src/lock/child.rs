//! Starts, signals and waits for the command that runs under a lock.

use crate::failure::Failure;
use crate::output;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::io::{ErrorKind, IsTerminal};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::process::Command;

/// Exit codes by shell convention.
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;
const BY_SIGNAL: u8 = 128;

/// A running command, in its own process group. If standard input is a terminal, the command stays
/// in the foreground group instead, and signals are sent only to it and not to its children.
#[derive(Debug)]
pub(super) struct Child {
    process: tokio::process::Child,
    id: Option<Pid>,
    /// Whether the command has its own process group.
    is_group: bool,
}

/// The exit status of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Code(u8),
    Signal(u8),
}

impl Exit {
    /// Returns the corresponding shell exit code.
    pub(super) fn code(self) -> u8 {
        match self {
            Exit::Code(code) => code,
            Exit::Signal(n) => BY_SIGNAL.saturating_add(n),
        }
    }

    fn of(status: ExitStatus) -> Self {
        match (status.code(), status.signal()) {
            (Some(code), _) => Exit::Code(u8::try_from(code & 0xff).unwrap_or(u8::MAX)),
            (None, signal) => Exit::Signal(u8::try_from(signal.unwrap_or(0)).unwrap_or(0)),
        }
    }
}

impl Child {
    pub(super) fn start(command: &[String], env: &[(&str, &str)]) -> Result<Child, Failure> {
        let (program, args) = command
            .split_first()
            .ok_or_else(|| Failure::usage("cannot run under the lock: no command given"))?;
        let is_group = !std::io::stdin().is_terminal();
        let mut start = Command::new(program);
        start.args(args).envs(env.iter().copied()).kill_on_drop(true);
        if is_group {
            start.process_group(0);
        }
        let process = start.spawn().map_err(|e| {
            let code = if e.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_RUN };
            Failure::run(format!("cannot run {}: {e}", output::escaped(program)))
                .with_exit_code(code)
        })?;
        let id = process.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        Ok(Child { process, id, is_group })
    }

    /// Waits for the command to exit. Cancel safe.
    pub(super) async fn ended(&mut self) -> Result<Exit, Failure> {
        let status = self.process.wait().await;
        status.map(Exit::of).map_err(|e| Failure::run(format!("cannot wait for the command: {e}")))
    }

    /// Forwards a signal to the command. `code` is the shell exit code of the signal: 130 for
    /// SIGINT, otherwise SIGTERM. SIGINT is not forwarded if the command is in the terminal's
    /// foreground group, because the terminal has already sent it to the command.
    pub(super) fn forward_signal(&self, code: u8) {
        match code {
            130 if self.is_group => self.signal(Signal::INT),
            130 => {}
            _ => self.signal(Signal::TERM),
        }
    }

    /// Sends SIGTERM, then SIGKILL if the command has not exited after `grace`.
    pub(super) async fn stop(&mut self, grace: Duration) -> Result<Exit, Failure> {
        self.signal(Signal::TERM);
        let ended = match tokio::time::timeout(grace, self.ended()).await {
            Ok(ended) => ended,
            Err(_) => {
                self.signal(Signal::KILL);
                self.ended().await
            }
        };
        // Also kill any processes that the command left behind.
        if self.is_group {
            self.signal(Signal::KILL);
        }
        ended
    }

    fn signal(&self, signal: Signal) {
        let Some(id) = self.id else { return };
        // The process may already have exited.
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
    fn exit_codes_follow_shell_convention() {
        assert_eq!(Exit::of(ExitStatus::from_raw(7 << 8)).code(), 7);
        assert_eq!(Exit::of(ExitStatus::from_raw(9)).code(), 137);
        assert_eq!(Exit::of(ExitStatus::from_raw(255 << 8)).code(), 255);
    }
}
