//! How the command starts another copy of itself if it is embedded in an interpreter.

use std::ffi::OsString;
use std::sync::OnceLock;
use tokio::process::Command;

/// The program and its first arguments.
static LAUNCHER: OnceLock<Vec<OsString>> = OnceLock::new();

pub(crate) fn set(launcher: Vec<OsString>) {
    LAUNCHER.get_or_init(|| launcher);
}

/// Returns the start of the command line, or `None` if the command is its own executable.
pub(crate) fn embedded() -> Option<Command> {
    let (program, arguments) = LAUNCHER.get()?.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments);
    Some(command)
}
