//! Key files: one Base64 key per line, the primary key first. Lines that start with `#` are comments.

use crate::{ClusterKey, KeyError, Keyring};
use rgroups_core::types::secret;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const HEADER: &str = "# rgroups cluster keys. The first key encrypts, and all keys decrypt.\n";

/// Reads a key file once, without following its changes.
///
/// # Errors
///
/// Returns [`KeyError::Io`] or [`KeyError::InvalidFile`].
pub fn read(path: &Path) -> Result<Keyring, KeyError> {
    let bytes = crate::reload::read(path).map_err(io_error("read", path))?;
    let invalid = |reason| KeyError::InvalidFile { path: path.into(), reason };
    let text = std::str::from_utf8(&bytes).map_err(|_| invalid("it is not text".into()))?;
    let mut keyring: Option<Keyring> = None;
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let added = line.parse().and_then(|key: ClusterKey| {
            keyring.get_or_insert_with(|| Keyring::new(key.clone())).add(key)
        });
        added.map_err(|e| invalid(format!("line {number}: {e}")))?;
    }
    keyring.ok_or_else(|| invalid("it contains no key".into()))
}

/// Writes a new key file that only its owner can read (mode 0600).
///
/// # Errors
///
/// Returns [`KeyError::Io`], also if the file exists.
pub fn create(path: &Path, keyring: &Keyring) -> Result<(), KeyError> {
    write_new(path, keyring).map(drop).map_err(io_error("create", path))
}

/// Applies `change` to the keys of a file, and replaces the file atomically. It keeps its owner and
/// mode, but not its comments. Concurrent calls for one file run one after the other.
///
/// # Errors
///
/// Returns the errors of [`read`] and of `change`, or [`KeyError::Io`].
pub fn edit<T>(
    path: &Path,
    change: impl FnOnce(&Keyring) -> Result<T, KeyError>,
) -> Result<T, KeyError> {
    let target = fs::canonicalize(path).map_err(io_error("read", path))?;
    // The file itself is replaced, so the lock is on its directory. Windows can only lock files.
    let guard = if cfg!(unix) {
        File::open(target.parent().unwrap_or(&target))
    } else {
        File::options().read(true).append(true).create(true).open(target.with_extension("lock"))
    };
    let _lock = guard
        .and_then(|guard| guard.lock().map(|()| guard))
        .map_err(io_error("lock the directory of", path))?;
    let keyring = read(path)?;
    let result = change(&keyring)?;
    let mut temporary = target.clone().into_os_string();
    temporary.push(format!(".{}.tmp", std::process::id()));
    let temporary = PathBuf::from(temporary);
    let replaced = write_new(&temporary, &keyring).and_then(|file| {
        let original = fs::metadata(&target)?;
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt as _, fchown};
            fchown(&file, Some(original.uid()), Some(original.gid()))?;
        }
        file.set_permissions(original.permissions())?;
        fs::rename(&temporary, &target)
    });
    if replaced.is_err() {
        // The file may not have been created.
        let _ = fs::remove_file(&temporary);
    }
    replaced.map(|()| result).map_err(io_error("replace", path))
}

fn write_new(path: &Path, keyring: &Keyring) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.write(true).create_new(true).open(path)?;
    file.write_all(HEADER.as_bytes())?;
    for key in keyring.keys().iter() {
        writeln!(file, "# id {}\n{}", key.id(), Zeroizing::new(key.reveal()).as_str())?;
    }
    file.sync_all()?;
    Ok(file)
}

/// Logs a warning if every user of the host can read the file.
#[cfg_attr(not(unix), expect(unused_variables))]
pub(crate) fn warn_if_public(path: &Path) {
    #[cfg(unix)]
    if fs::metadata(path).is_ok_and(|m| std::os::unix::fs::MetadataExt::mode(&m) & 0o004 != 0) {
        tracing::warn!(
            code = "RG0502",
            "key file {path:?} is readable by all users; use mode 0600"
        );
    }
}

/// Returns whether a key, or the content of a file with keys, was given where a path is expected.
/// No error may show it.
pub(crate) fn is_key(path: &Path) -> bool {
    let text = path.to_string_lossy();
    text.trim().contains('\n') || secret::mask(&text) != text
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KeyError {
    let path = if is_key(path) { Path::new("<a key instead of a path>") } else { path };
    move |source| KeyError::Io { operation, path: path.into(), source }
}
