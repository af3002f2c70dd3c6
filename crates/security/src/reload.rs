//! Reads files with secrets, and follows their changes.
//!
//! The files are polled and compared by content. Unlike file system notifications, this works for
//! replaced links, bind mounts and network file systems.

use crate::KeyError;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use zeroize::Zeroizing;

/// The interval between polls. Each costs an idle member about as much as a heartbeat.
const INTERVAL: Duration = Duration::from_millis(800);
/// The delay of the first poll, and of the one after a change, which may have been incomplete.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// The maximum size of a file, in bytes. The JDK's store of all public authorities has 200 kB.
const MAX_SIZE: u64 = 4 << 20;

/// Reads a file of up to [`MAX_SIZE`] bytes.
pub(crate) fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = std::fs::File::open(path)?;
    let size = file.metadata()?.len().min(MAX_SIZE);
    let mut bytes = Zeroizing::new(Vec::with_capacity(size as usize + 1));
    if file.take(MAX_SIZE + 1).read_to_end(&mut bytes)? as u64 > MAX_SIZE {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, "the file exceeds 4 MiB"));
    }
    Ok(bytes)
}

/// Starts a thread that calls `reload` after each change of the files, until `target` is dropped.
/// It also calls `on_poll` before each poll.
/// Pipes and other special files can be read only once, so they are not followed.
pub(crate) fn watch<T: Send + Sync + 'static>(
    paths: Vec<PathBuf>,
    target: Weak<T>,
    mut reload: impl FnMut(Arc<T>) -> Result<(), String> + Send + 'static,
    mut on_poll: impl FnMut(&T) + Send + 'static,
) -> Result<(), KeyError> {
    if !paths.iter().all(|path| path.is_file()) {
        return Ok(());
    }
    let subscriber = tracing::dispatcher::get_default(Clone::clone);
    let poll = move || {
        let _guard = tracing::dispatcher::set_default(&subscriber);
        // The first poll always reloads, in case a file has changed since the caller read it.
        let mut known = None;
        let mut failure = None;
        let mut pause = SETTLE_TIME;
        loop {
            std::thread::sleep(pause);
            let Some(target) = target.upgrade() else { return };
            on_poll(&target);
            // Opening a pipe would block this thread for good.
            let special = paths.iter().find(|path| path.exists() && !path.is_file());
            let read = |path: &PathBuf| special.is_none().then(|| read(path).ok()).flatten();
            let contents: Vec<_> = paths.iter().map(read).collect();
            if known.as_ref() == Some(&contents) {
                // A file that is being written is invalid for a moment, so only a lasting failure
                // is logged.
                if let Some(error) = failure.take() {
                    tracing::warn!(code = "RG0501", "{error}; keeping the previous keys");
                }
                pause = INTERVAL;
                continue;
            }
            pause = SETTLE_TIME;
            failure = match special {
                Some(path) => Some(format!("{path:?} is not a regular file")),
                None => reload(target).err(),
            };
            if known.replace(contents).is_some() && failure.is_none() {
                tracing::info!("reloaded {paths:?}");
            }
        }
    };
    let thread = std::thread::Builder::new().name("rgroups reload".into()).spawn(poll);
    thread.map(drop).map_err(|e| KeyError::System(format!("start the reload thread: {e}")))
}
