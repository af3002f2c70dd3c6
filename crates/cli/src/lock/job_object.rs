//! Runs the command of `lock run` on Windows. A job object holds the command and its descendants,
//! and the kernel kills them when `lock run` exits for any reason.

#![expect(unsafe_code, reason = "the standard library does not wrap job objects")]

use super::{POLL_INTERVAL, cannot_run, split_command};
use crate::args::LockRunArgs;
use crate::failure::Failure;
use crate::signals::{Signal, Signals};
use std::io;
use std::os::windows::io::{AsRawHandle, HandleOrNull, OwnedHandle};
use std::ptr::{null, null_mut};
use tokio::process::Command;
use windows_sys::Win32::System::JobObjects as jobs;
use windows_sys::Win32::System::Threading::CREATE_SUSPENDED;

/// The exit code of killed processes, as a shell reports SIGKILL.
const KILLED: u32 = 137;

/// A running command. Dropping it kills the command.
#[derive(Debug)]
pub(super) struct Child {
    command: tokio::process::Child,
    job: OwnedHandle,
}

impl Child {
    pub(super) fn start(a: &LockRunArgs, token: u64, _json: bool) -> Result<Self, Failure> {
        let (program, args) = split_command(&a.command)?;
        let mut start = Command::new(program);
        start.args(args).env("RGROUPS_LOCK", &a.lock).env("RGROUPS_LOCK_TOKEN", token.to_string());
        Self::spawn(start).map_err(|e| cannot_run(program, &e))
    }

    fn spawn(mut start: Command) -> io::Result<Self> {
        let job = create_job()?;
        // The command must not start descendants before it belongs to the job.
        let command = start.creation_flags(CREATE_SUSPENDED).kill_on_drop(true).spawn()?;
        let process = command.raw_handle().ok_or(io::ErrorKind::Other)?;
        // SAFETY: both handles are open.
        check(unsafe { jobs::AssignProcessToJobObject(job.as_raw_handle(), process) })?;
        crate::suspend::set_suspended(&command, false)?;
        Ok(Self { command, job })
    }

    /// Waits until the command has ended, kills its descendants, and returns its exit code. Cancel
    /// safe.
    pub(super) async fn ended(&mut self) -> Result<u8, Failure> {
        let failed = |e| Failure::run(format!("cannot wait for the command: {e}"));
        let status = self.command.wait().await.map_err(failed)?;
        while self.active_processes().map_err(failed)? > 0 {
            self.kill();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
    }

    /// Does nothing: Windows cannot ask a process to stop, and the console sends its own events to
    /// the command too.
    pub(super) fn terminate(&self, _signal: Signal) {}

    /// Kills the command and its descendants.
    pub(super) fn kill(&self) {
        // SAFETY: the handle is open.
        unsafe { jobs::TerminateJobObject(self.job.as_raw_handle(), KILLED) };
    }

    fn active_processes(&self) -> io::Result<u32> {
        let mut counts = jobs::JOBOBJECT_BASIC_ACCOUNTING_INFORMATION::default();
        // SAFETY: the handle is open, and `counts` has the type of this information class.
        check(unsafe {
            jobs::QueryInformationJobObject(
                self.job.as_raw_handle(),
                jobs::JobObjectBasicAccountingInformation,
                (&raw mut counts).cast(),
                size_of_val(&counts) as u32,
                null_mut(),
            )
        })?;
        Ok(counts.ActiveProcesses)
    }
}

/// Creates a job object whose processes are killed when its handle is closed.
fn create_job() -> io::Result<OwnedHandle> {
    // SAFETY: both arguments are optional, and the result is null or a new handle.
    let job = unsafe { HandleOrNull::from_raw_handle(jobs::CreateJobObjectW(null(), null())) };
    let job = OwnedHandle::try_from(job).map_err(|_| io::Error::last_os_error())?;
    let mut limits = jobs::JOBOBJECT_EXTENDED_LIMIT_INFORMATION::default();
    limits.BasicLimitInformation.LimitFlags = jobs::JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE;
    // SAFETY: the handle is open, and `limits` has the type of this information class.
    check(unsafe {
        jobs::SetInformationJobObject(
            job.as_raw_handle(),
            jobs::JobObjectExtendedLimitInformation,
            (&raw const limits).cast(),
            size_of_val(&limits) as u32,
        )
    })?;
    Ok(job)
}

fn check(succeeded: windows_sys::core::BOOL) -> io::Result<()> {
    if succeeded == 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Listens for the events that end the command.
pub(super) fn listen() -> Result<Signals, Failure> {
    Signals::new()
}

/// Returns whether `signal` is Ctrl-C, which the command may handle without exiting.
pub(super) fn is_from_keyboard(signal: Signal) -> bool {
    signal == Signal::INT
}
