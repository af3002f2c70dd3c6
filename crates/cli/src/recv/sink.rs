//! Output that never blocks the task that waits for signals.

use std::io;
#[cfg(unix)]
use std::os::fd::AsFd;
#[cfg(windows)]
use std::os::windows::io::AsHandle;
use std::path::Path;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;

/// A file or standard stream, and the bytes that are still to be written to it.
pub(super) struct Sink {
    /// Names the destination in error messages.
    name: String,
    file: File,
    pub(super) buffer: Vec<u8>,
}

impl Sink {
    /// Creates or truncates the file at `path`.
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Self::new(path.display().to_string(), std::fs::File::create(path))
    }

    /// Creates a sink that writes to a duplicate of the file descriptor of `stream`. A blocked
    /// write then does not hold the standard library's process-wide lock on stdout or stderr.
    #[cfg(unix)]
    pub(super) fn duplicate(name: &str, stream: impl AsFd) -> io::Result<Self> {
        Self::new(name.to_owned(), stream.as_fd().try_clone_to_owned().map(Into::into))
    }

    #[cfg(windows)]
    pub(super) fn duplicate(name: &str, stream: impl AsHandle) -> io::Result<Self> {
        Self::new(name.to_owned(), stream.as_handle().try_clone_to_owned().map(Into::into))
    }

    fn new(name: String, file: io::Result<std::fs::File>) -> io::Result<Self> {
        let file = File::from_std(file.map_err(|e| describe(&name, &e))?);
        Ok(Self { name, file, buffer: Vec::new() })
    }

    /// Appends a line to the buffer.
    pub(super) fn push_line(&mut self, line: &str) {
        self.buffer.extend_from_slice(line.as_bytes());
        self.buffer.push(b'\n');
    }

    /// Hands the buffer to the operating system. If cancelled, a part of it may have been written.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        let buffer = std::mem::take(&mut self.buffer);
        if buffer.is_empty() {
            return Ok(());
        }
        let write = async {
            self.file.write_all(&buffer).await?;
            self.file.flush().await
        };
        write.await.map_err(|e| describe(&self.name, &e))
    }
}

fn describe(name: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot write to {name}: {error}"))
}
