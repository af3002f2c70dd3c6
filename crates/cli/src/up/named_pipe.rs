//! The [control socket](super::control) on Windows: a named pipe. Only its creator and
//! administrators can write to it, and only from this host.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::windows::named_pipe::{
    ClientOptions, NamedPipeClient, NamedPipeServer, ServerOptions,
};
use windows_sys::Win32::Foundation::ERROR_PIPE_BUSY;

pub(super) type Accepted = NamedPipeServer;

/// Returns the directory of control sockets.
pub(super) fn directory() -> PathBuf {
    r"\\.\pipe\".into()
}

pub(super) async fn connect(path: &Path) -> io::Result<NamedPipeClient> {
    loop {
        match ClientOptions::new().open(path) {
            // The listener has not yet replaced the instance that another client took.
            Err(e) if e.raw_os_error() == Some(ERROR_PIPE_BUSY as i32) => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            result => return result,
        }
    }
}

/// Keeps one instance of the pipe ready for the next client.
pub(super) struct Listener {
    next: NamedPipeServer,
    path: PathBuf,
}

impl Listener {
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
        let next = ServerOptions::new().first_pipe_instance(true).create(path)?;
        Ok(Self { next, path: path.to_owned() })
    }

    /// Waits for a connection. Cancel safe.
    pub(super) async fn accept(&mut self) -> io::Result<Accepted> {
        self.next.connect().await?;
        Ok(std::mem::replace(&mut self.next, ServerOptions::new().create(&self.path)?))
    }
}
