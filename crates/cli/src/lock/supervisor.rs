//! The *supervisor*: the process between `lock run` and its command.
//!
//! It exits only after the command and its descendants have ended, with the command's exit code.
//! `lock run` controls it with signals: [`KILL_REQUEST`] makes it kill the command, and it passes on
//! the [`FORWARDED`] signals. It also kills the command when `lock run` itself disappears.

use super::descendants::{self, Scope};
use super::{CANNOT_RUN, POLL_INTERVAL, cannot_run, split_command};
use crate::args::LockSupervisorArgs;
use crate::failure::Failure;
use crate::signals::{self, Signals};
use rustix::process::{
    Pid, Signal, WaitOptions, getppid, kill_process, kill_process_group, setpgid,
    test_kill_process_group,
};
use std::io::IsTerminal;
use std::os::unix::process::CommandExt;
use std::process::Command;
use tokio::time::Instant;

/// The signals that are passed on to the command.
pub(super) const FORWARDED: [Signal; 6] =
    [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The signal that makes the supervisor kill the command.
pub(super) const KILL_REQUEST: Signal = Signal::ALARM;

/// Listens for the [`FORWARDED`] signals and `others`. SIGHUP stays ignored under `nohup`.
pub(super) fn listen(others: &[Signal]) -> Result<Signals, Failure> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    let ignores_hangup = (ignored >> (Signal::HUP.as_raw() - 1)) & 1 == 1;
    let all = FORWARDED.iter().chain(others).copied();
    Signals::of(all.filter(|signal| !(ignores_hangup && *signal == Signal::HUP)))
}

/// A command and its descendants.
struct Job {
    command: Pid,
    /// Whether the command leads a process group. On a terminal it stays in the group of
    /// `lock run`, so that it can read input and takes part in job control.
    has_group: bool,
    /// The command's exit code, once it has exited.
    code: Option<u8>,
}

/// Makes the kernel kill the command if the supervisor is killed, which covers SIGKILL of both the
/// supervisor and `lock run`. The signal follows the spawning thread, which is the main thread.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library has no safe hook between fork and exec")]
fn die_with_parent(command: &mut Command) {
    let request = || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?);
    // SAFETY: the closure makes one system call, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(request) };
}

impl Job {
    fn start(command: &[String]) -> Result<Self, Failure> {
        let (program, args) = split_command(command)?;
        let has_group = !(std::io::stdin().is_terminal()
            || std::io::stdout().is_terminal()
            || std::io::stderr().is_terminal());
        let mut start = Command::new(program);
        if has_group {
            start.process_group(0);
        }
        #[cfg(target_os = "linux")]
        die_with_parent(&mut start);
        let child = start.args(args).spawn().map_err(|e| cannot_run(program, &e))?;
        Ok(Self { command: Pid::from_child(&child), has_group, code: None })
    }

    /// Collects the exit status of the command and of adopted orphans.
    fn reap(&mut self) {
        while let Ok(Some((id, status))) = rustix::process::wait(WaitOptions::NOHANG) {
            if id == self.command {
                let code = status.exit_status().and_then(|code| u8::try_from(code).ok());
                self.code = code.or(status.terminating_signal().map(signals::exit_code));
            }
        }
    }

    fn signal(&self, signal: Signal, scope: Scope) {
        // The processes may already have exited.
        match descendants::list(scope) {
            Some(all) => all.iter().for_each(|process| process.signal(signal)),
            None if self.has_group => drop(kill_process_group(self.command, signal)),
            None if self.code.is_none() => drop(kill_process(self.command, signal)),
            None => {}
        }
    }

    /// Sends a signal that the processes may handle, and resumes those that are stopped.
    fn ask_to_stop(&self, signal: Signal, scope: Scope) {
        self.signal(signal, scope);
        self.signal(Signal::CONT, scope);
    }

    fn has_descendants(&self, scope: Scope) -> bool {
        match descendants::list(scope) {
            // A scan misses a process that forks and exits meanwhile, so a second one confirms it.
            Some(all) => !all.is_empty() || descendants::list(scope).is_some_and(|l| !l.is_empty()),
            None => self.has_group && test_kill_process_group(self.command).is_ok(),
        }
    }
}

/// Runs the supervisor.
pub(crate) async fn run(a: &LockSupervisorArgs) -> Result<u8, Failure> {
    let mut signals = listen(&[KILL_REQUEST, Signal::CHILD])?;
    descendants::adopt_orphans();
    // With its own name and process group, the supervisor survives a SIGKILL that is sent to those
    // of `lock run`. It leaves the group only after the command has inherited it.
    let _ = std::fs::write("/proc/self/comm", "lock-supervisor");
    let is_orphan = || Pid::as_raw(getppid()) != a.parent;
    if is_orphan() {
        return Ok(CANNOT_RUN);
    }
    let mut job = Job::start(&a.command)?;
    let _ = setpgid(None, None);

    // A command that exits on its own may leave daemons behind. One that is stopped may not.
    let mut scope = Scope::Session;
    let (mut has_terminated, mut kill_at) = (false, None);
    loop {
        let signal = tokio::time::timeout(POLL_INTERVAL, signals.received()).await.ok();
        if signal == Some(KILL_REQUEST) || is_orphan() {
            (scope, kill_at) = (Scope::All, Some(Instant::now()));
        } else if let Some(signal) = signal.filter(|signal| FORWARDED.contains(signal)) {
            scope = Scope::All;
            has_terminated |= signal == Signal::TERM;
            job.ask_to_stop(signal, scope);
        }
        job.reap();
        match job.code {
            Some(code) if !job.has_descendants(scope) => return Ok(code),
            Some(_) if kill_at.is_none() => {
                kill_at = Some(Instant::now() + a.grace);
                if !has_terminated {
                    job.ask_to_stop(Signal::TERM, scope);
                }
            }
            Some(_) | None => {}
        }
        if kill_at.is_some_and(|at| at <= Instant::now()) {
            job.signal(Signal::KILL, scope);
        }
    }
}
