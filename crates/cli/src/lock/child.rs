//! Starts, signals and waits for the command that runs under a lock. All of this goes through the
//! [supervisor](super::supervisor), which outlives `lock run` if that is killed.

use super::descendants::{self, Process, Scope};
use super::supervisor::{self, FORWARDED, KILL_REQUEST};
use super::{CANNOT_RUN, POLL_INTERVAL};
use crate::args::LockRunArgs;
use crate::failure::Failure;
use crate::signals::{self, Signals};
use rustix::process::{Pid, Signal, getpgrp, kill_process};
use rustix::termios::tcgetpgrp;
use std::io::{stderr, stdin, stdout};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use tokio::process::Command;

/// A running command. Dropping it kills the command.
#[derive(Debug)]
pub(super) struct Child {
    supervisor: tokio::process::Child,
    /// The processes that were descendants before the command started, such as those of a shell's
    /// process substitution.
    inherited: Vec<Process>,
}

impl Child {
    pub(super) fn start(a: &LockRunArgs, token: u64, json: bool) -> Result<Self, Failure> {
        let failed = |e| {
            Failure::run(format!("cannot start the supervisor of the command: {e}"))
                .with_exit_code(CANNOT_RUN)
        };
        let mut start = match crate::launcher::embedded() {
            Some(start) => start,
            None => {
                // This path stays valid if the binary is replaced during the wait for the lock.
                let mut start = match Path::new("/proc/self/exe") {
                    path if path.exists() => Command::new(path),
                    _ => Command::new(std::env::current_exe().map_err(failed)?),
                };
                start.arg0("rgroups");
                start
            }
        };
        start
            .args(json.then_some("--json"))
            .arg("lock-supervisor")
            .arg(format!("--parent={}", std::process::id()))
            .arg(format!("--grace={}ms", a.grace.as_millis()))
            .arg("--")
            .args(&a.command)
            .env("RGROUPS_LOCK", &a.lock)
            .env("RGROUPS_LOCK_TOKEN", token.to_string());
        descendants::adopt_orphans();
        let inherited = descendants::list(Scope::All).unwrap_or_default();
        Ok(Self { supervisor: start.spawn().map_err(failed)?, inherited })
    }

    /// Waits until the command and its descendants have ended, and returns the shell exit code of
    /// the command. Cancel safe.
    pub(super) async fn ended(&mut self) -> Result<u8, Failure> {
        let status = self.supervisor.wait().await;
        let status =
            status.map_err(|e| Failure::run(format!("cannot wait for the command: {e}")))?;
        let Some(signal) = status.signal() else {
            return Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX));
        };
        // The supervisor was killed, so this process has adopted the command.
        loop {
            let mut left = descendants::list(Scope::All).unwrap_or_default();
            left.retain(|process| !self.inherited.iter().any(|other| other.id == process.id));
            if left.is_empty() {
                return Ok(signals::exit_code(signal));
            }
            left.iter().for_each(|process| process.signal(Signal::KILL));
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends `signal` to the command and its descendants, or SIGTERM if it is not [`FORWARDED`].
    pub(super) fn terminate(&self, signal: Signal) {
        self.signal(if FORWARDED.contains(&signal) { signal } else { Signal::TERM });
    }

    /// Sends SIGKILL to the command and its descendants.
    pub(super) fn kill(&self) {
        self.signal(KILL_REQUEST);
    }

    fn signal(&self, signal: Signal) {
        // The supervisor has no id once its exit has been observed.
        if let Some(id) = self.supervisor.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process(id, signal);
            let _ = kill_process(id, Signal::CONT);
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Listens for the signals that end the command. Any other fatal signal has the effect of SIGKILL:
/// the supervisor kills the command.
pub(super) fn listen() -> Result<Signals, Failure> {
    supervisor::listen(&[Signal::ALARM, Signal::PIPE, Signal::VTALARM, Signal::XCPU, Signal::XFSZ])
}

/// Returns whether `signal` is presumably Ctrl-C or Ctrl-\ on a terminal. The command has then
/// received it too, and may handle it without exiting.
pub(super) fn is_from_keyboard(signal: Signal) -> bool {
    [Signal::INT, Signal::QUIT].contains(&signal)
        && [tcgetpgrp(stdin()), tcgetpgrp(stdout()), tcgetpgrp(stderr())]
            .into_iter()
            .flatten()
            .any(|foreground| foreground == getpgrp())
}
