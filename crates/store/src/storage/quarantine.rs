//! Marks the data directory of a corrupt replica, so that no later start uses it.
//!
//! Its files may pass every checksum, because a snapshot of a damaged state has valid ones.

use std::io::{self, Write as _};
use std::path::Path;

use super::database::{create_private, sync_directory, write_backup};
use super::disk_thread;
use crate::Medium;
use crate::corruption::Corruption;
use crate::state::Snapshot;

/// The marker. Only its existence counts, because a full disk may have no room for its text.
const FILE: &str = "store.corrupt";

/// Returns the error for a directory that has the marker.
pub(super) fn refusal() -> Corruption {
    Corruption(format!("an earlier run has found it corrupt, for the reason in the file {FILE}"))
}

/// Fails if `directory` has the marker.
pub(super) fn check(directory: &Path) -> Result<(), Corruption> {
    if directory.join(FILE).exists() { Err(refusal()) } else { Ok(()) }
}

fn mark(directory: &Path, reason: &Corruption, salvaged: Option<&Snapshot>) -> io::Result<()> {
    if check(directory).is_ok() {
        let mut file = create_private(&directory.join(FILE), true)?;
        sync_directory(directory)?;
        writeln!(file, "{reason}")?;
        file.sync_all()?;
    }
    if let Some(snapshot) = salvaged {
        write_backup(directory, "salvaged", snapshot)?;
    }
    Ok(())
}

/// Marks `medium` as corrupt, and keeps a backup of `salvaged` in it.
pub(crate) async fn quarantine(
    medium: &Medium,
    reason: Corruption,
    salvaged: Option<Snapshot>,
) -> io::Result<()> {
    match medium {
        Medium::Memory => Ok(()),
        Medium::Directory(path) => {
            let path = path.clone();
            disk_thread::run(move || mark(&path, &reason, salvaged.as_ref())).await
        }
        #[cfg(feature = "testing")]
        Medium::Simulated(disk) => {
            disk.quarantine();
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::StoreId;
    use crate::message::Identity;
    use crate::state::{Decoder, State};
    use crate::storage::Database;

    #[test]
    fn marked_directory_is_refused_and_has_the_reason_and_a_backup() {
        let path = std::env::temp_dir().join(format!("rgroups-marked-{}", std::process::id()));
        drop(Database::open_directory(&path, 1).unwrap());
        let id = StoreId { created: 1, nonce: 2 };
        let snapshot = Snapshot { identity: Identity::new(id, &[]), state: State::default() };
        mark(&path, &Corruption("the reason".into()), Some(&snapshot)).unwrap();

        let error = Database::open_directory(&path, 1).unwrap_err();
        assert!(Corruption::of(&error).is_some() && error.to_string().contains(FILE), "{error}");
        assert_eq!(fs::read_to_string(path.join(FILE)).unwrap(), "the reason\n");
        let mut decoder = Decoder::default();
        decoder.push(&fs::read(path.join(format!("salvaged-{id}.backup"))).unwrap()).unwrap();
        assert_eq!(decoder.finish(), Ok(snapshot));
        fs::remove_dir_all(path).unwrap();
    }
}
