//! The precautions for opening a data directory in which a write has failed.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use super::database::{self, create_private};
use super::disk_thread;
use crate::{MAX_OPERATION_BYTES, Medium};

const TRIAL_FILE: &str = "trial.tmp";

/// Replaces the cached pages of `file` by what the disk holds.
///
/// After a failed sync, Linux keeps the unwritten pages in its cache and marks them as clean, even
/// beyond the end of the process (Rebello et al., "Can Applications Recover from fsync Failures?",
/// 2020). A recovery that read them would build on a commit that is not durable.
#[cfg(target_os = "linux")]
pub(super) fn reload_cache(file: &fs::File) -> io::Result<()> {
    use std::io::Read as _;

    // A sandbox may lack this call, which is no reason to refuse the directory.
    if rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).is_ok() {
        // One sequential read is much faster than the scattered ones of the integrity check.
        io::copy(&mut file.take(file.metadata()?.len()), &mut io::sink())?;
    }
    Ok(())
}

/// Checks that the data directory still exists, and has room for the largest operation. A directory
/// on a full volume can often be opened, but its replica would fail again at once.
pub(crate) async fn check_space(medium: &Medium) -> io::Result<()> {
    let Medium::Directory(path) = medium.clone() else { return Ok(()) };
    let directory = path.clone();
    disk_thread::run(move || write_trial_file(&directory)).await.map_err(|error| {
        io::Error::other(format!("cannot write to the data directory {}: {error}", path.display()))
    })
}

fn write_trial_file(directory: &Path) -> io::Result<()> {
    // A new database must not be created below the mount point of a detached volume.
    fs::metadata(directory.join(database::FILE))?;
    let path = directory.join(TRIAL_FILE);
    // A crash may have left one behind.
    let _ = fs::remove_file(&path);
    let written = create_private(&path, true).and_then(|mut file| {
        file.write_all(&vec![0xff; MAX_OPERATION_BYTES])?;
        file.sync_data()
    });
    written.and(fs::remove_file(&path))
}
