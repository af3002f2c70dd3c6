//! Suspends and resumes a child process.

use std::io;
use tokio::process::Child;

fn has_exited() -> io::Error {
    io::Error::other("it has exited")
}

/// Suspends or resumes all threads of `child`.
#[cfg(unix)]
pub(crate) fn set_suspended(child: &Child, suspended: bool) -> io::Result<()> {
    use rustix::process::{Pid, Signal, kill_process};
    let id = child.id().and_then(|id| Pid::from_raw(id as i32)).ok_or_else(has_exited)?;
    Ok(kill_process(id, if suspended { Signal::STOP } else { Signal::CONT })?)
}

/// Suspends or resumes all threads of `child`.
#[cfg(windows)]
#[expect(unsafe_code, reason = "only the native API suspends a whole process")]
pub(crate) fn set_suspended(child: &Child, suspended: bool) -> io::Result<()> {
    use std::os::windows::io::RawHandle;
    #[link(name = "ntdll")]
    unsafe extern "system" {
        fn NtSuspendProcess(process: RawHandle) -> i32;
        fn NtResumeProcess(process: RawHandle) -> i32;
    }
    let process = child.raw_handle().ok_or_else(has_exited)?;
    let change = if suspended { NtSuspendProcess } else { NtResumeProcess };
    // SAFETY: `child` keeps the handle open.
    match unsafe { change(process) } {
        0.. => Ok(()),
        status => Err(io::Error::other(format!("NTSTATUS {status:#x}"))),
    }
}
