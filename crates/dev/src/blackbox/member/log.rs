//! The log file of a member.

use crate::blackbox::record;
use crate::blackbox::record::Record;
use std::fs::File;
use std::io;
use std::io::Write;
use std::path::Path;

/// Writes each record with one system call, so that `SIGKILL` loses none.
pub(super) struct Log(File);

impl Log {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        File::options().append(true).open(path).map(Self)
    }

    /// # Panics
    /// If the log cannot be written, because an incomplete history cannot be checked.
    pub(super) fn write(&self, record: &Record) {
        let mut line =
            serde_json::to_vec(&(record::now(), record)).expect("failed to serialize a log record");
        line.push(b'\n');
        (&self.0).write_all(&line).expect("failed to write to the member's log file");
    }
}
