//! Selects the member that runs the replica of a shared data directory.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use tokio::sync::oneshot;

use super::database::{attempt, create_private};
use crate::Medium;

/// The file stays empty, and is never removed: members that had opened it would lock another inode.
const FILE: &str = "store.lock";

/// A member's claim on a shared data directory. The lock ends when this is dropped, or the process exits.
#[derive(Debug)]
pub(crate) enum DirectoryLock {
    File {
        file: File,
        directory: PathBuf,
    },
    #[cfg(feature = "testing")]
    Simulated(super::simulated::SimulatedLock),
}

impl DirectoryLock {
    /// Prepares the lock without acquiring it. Returns `None` if `medium` has no directory.
    pub(crate) async fn open(medium: &Medium) -> io::Result<Option<Self>> {
        match medium {
            Medium::Memory => Ok(None),
            Medium::Directory(path) => {
                let (sender, opened) = oneshot::channel();
                let path = path.clone();
                let work = move || drop(sender.send(Self::open_file(&path)));
                std::thread::Builder::new().name("rgroups disk".into()).spawn(work)?;
                opened
                    .await
                    .map_err(|_| io::Error::other("the disk thread has panicked"))?
                    .map(Some)
            }
            #[cfg(feature = "testing")]
            Medium::Simulated(disk) => Ok(Some(Self::Simulated(disk.directory_lock()))),
        }
    }

    fn open_file(directory: &Path) -> io::Result<Self> {
        attempt("use", Some(directory), || {
            fs::create_dir_all(directory)?;
            let file = create_private(&directory.join(FILE), false)
                .map_err(|error| format!("{FILE}: {error}"))?;
            Ok(Self::File { file, directory: directory.to_owned() })
        })
    }

    /// Acquires the lock without waiting. Returns false if another member holds it.
    pub(crate) fn try_acquire(&mut self) -> io::Result<bool> {
        match self {
            Self::File { file, directory } => {
                attempt("lock", Some(directory), || match file.try_lock() {
                    Ok(()) => Ok(true),
                    Err(TryLockError::WouldBlock) => Ok(false),
                    Err(TryLockError::Error(error)) => Err(format!("{FILE}: {error}").into()),
                })
            }
            #[cfg(feature = "testing")]
            Self::Simulated(lock) => Ok(lock.try_acquire()),
        }
    }
}
