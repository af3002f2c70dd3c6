//! Selects the member that runs the replica of a shared data directory.
//!
//! The member that has the lock is its *holder*. The lock file lists the latest holders, oldest first.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rgroups_wire::Uuid;

use super::database::{attempt, create_private};
use super::disk_thread;
use crate::Medium;

/// The file is never removed: members that had opened it would lock another inode.
pub(super) const FILE: &str = "store.lock";

/// The number of holders that the file lists.
const MAX_HOLDERS: usize = 64;
/// The size of one holder in the file.
const ADDRESS_BYTES: usize = size_of::<u128>();

/// A member's claim on a shared data directory. The lock ends when all clones are dropped, or the
/// process exits.
#[derive(Clone, Debug)]
pub(crate) enum DirectoryLock {
    File {
        file: Arc<File>,
        directory: PathBuf,
    },
    #[cfg(feature = "testing")]
    Simulated(Arc<super::simulated::SimulatedLock>),
}

impl DirectoryLock {
    /// Prepares the lock without acquiring it. Returns `None` if `medium` has no directory.
    pub(crate) async fn open(medium: &Medium) -> io::Result<Option<Self>> {
        match medium {
            Medium::Memory => Ok(None),
            Medium::Directory(path) => {
                let path = path.clone();
                disk_thread::run(move || Self::open_file(&path)).await.map(Some)
            }
            #[cfg(feature = "testing")]
            Medium::Simulated(disk) => Ok(Some(Self::Simulated(Arc::new(disk.directory_lock())))),
        }
    }

    fn open_file(directory: &Path) -> io::Result<Self> {
        attempt("use", Some(directory), || {
            fs::create_dir_all(directory)?;
            let file = create_private(&directory.join(FILE), false)
                .map_err(|error| format!("{FILE}: {error}"))?;
            Ok(Self::File { file: Arc::new(file), directory: directory.to_owned() })
        })
    }

    /// Acquires the lock without waiting. Returns false if another member holds it.
    pub(crate) fn try_acquire(&self) -> io::Result<bool> {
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

    /// Returns the latest holders, oldest first. On Windows, only the holder can read them.
    pub(crate) fn holders(&self) -> Vec<Uuid> {
        match self {
            Self::File { file, .. } => read_holders(file).unwrap_or_default(),
            #[cfg(feature = "testing")]
            Self::Simulated(lock) => lock.holders().clone(),
        }
    }

    /// Lists `member`, which must have the lock, as the latest holder. Nothing is synced, because only
    /// processes that run at the same time need the list.
    pub(crate) async fn record_holder(&self, member: Uuid) -> io::Result<()> {
        let mut holders = self.holders();
        if holders.last() == Some(&member) {
            return Ok(());
        }
        holders.push(member);
        holders.drain(..holders.len().saturating_sub(MAX_HOLDERS));
        match self.clone() {
            Self::File { file, directory } => {
                let write = move || {
                    write_holders(&file, &holders)
                        .map_err(|error| format!("{FILE}: {error}").into())
                };
                disk_thread::run(move || attempt("use", Some(&directory), write)).await
            }
            #[cfg(feature = "testing")]
            Self::Simulated(lock) => {
                *lock.holders() = holders;
                Ok(())
            }
        }
    }
}

fn read_holders(mut file: &File) -> io::Result<Vec<Uuid>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.take((MAX_HOLDERS * ADDRESS_BYTES) as u64).read_to_end(&mut bytes)?;
    let (halves, _) = bytes.as_chunks();
    let (addresses, _) = halves.as_chunks();
    let address =
        |[msb, lsb]: &[[u8; 8]; 2]| Uuid::new(u64::from_be_bytes(*msb), u64::from_be_bytes(*lsb));
    Ok(addresses.iter().map(address).collect())
}

fn write_holders(mut file: &File, holders: &[Uuid]) -> io::Result<()> {
    let halves = holders.iter().flat_map(|holder| [holder.msb, holder.lsb]);
    let bytes: Vec<u8> = halves.flat_map(u64::to_be_bytes).collect();
    file.rewind()?;
    file.write_all(&bytes)
}
