//! The [control socket](super::control) on Unix: a Unix domain socket.

use std::io;
use std::path::{Path, PathBuf};
use tokio::net::{UnixListener, UnixStream};

pub(super) type Accepted = UnixStream;

/// Returns the directory of control sockets.
pub(super) fn directory() -> PathBuf {
    std::env::var_os("XDG_RUNTIME_DIR").map_or_else(std::env::temp_dir, PathBuf::from)
}

pub(super) async fn connect(path: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(path).await
}

/// A listener that removes its file when it is dropped.
pub(super) struct Listener {
    socket: UnixListener,
    path: PathBuf,
}

impl Listener {
    /// Listens at `path`, replacing the file that a killed process may have left.
    pub(super) fn bind(path: &Path) -> io::Result<Self> {
        let _ = std::fs::remove_file(path);
        Ok(Self { socket: UnixListener::bind(path)?, path: path.to_owned() })
    }

    /// Waits for a connection. Cancel safe.
    pub(super) async fn accept(&mut self) -> io::Result<Accepted> {
        Ok(self.socket.accept().await?.0)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}
