//! `store backup`, `store restore` and `store recover`.

use super::as_client;
use crate::args::StoreClusterArgs;
use crate::failure::Failure;
use crate::{members, output};
use rgroups::{Availability, Channel, StoreCopy};
use serde_json::json;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
#[cfg(unix)]
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The interval between progress reports, and the delay before the first one.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The consequences of a new store.
const AFTERMATH: &str =
    "all locks are revoked, and each counter must be set before it can be changed again";

pub(super) async fn backup(
    a: &StoreClusterArgs,
    path: &Path,
    retired: Option<&str>,
    json: bool,
) -> Result<u8, Failure> {
    let write_failed = |e| Failure::run(format!("cannot write {}: {e}", path.display()));
    let partial = PartialFile::create(path).map_err(write_failed)?;
    as_client(a, async |ch| {
        let bytes = AtomicU64::new(0);
        let mut writer = Counted { inner: BufWriter::new(&partial.file), bytes: &bytes };
        let copy = match retired {
            Some(name) => {
                let member = members::resolve(ch, name).await?;
                with_progress(ch.backup_retired_store(member, &mut writer), &bytes, json).await?
            }
            None => {
                if ch.store_status().is_some_and(|s| s.availability == Availability::NoQuorum) {
                    output::warning(
                        "no majority is in reach; the copy may lack acknowledged writes",
                    );
                }
                with_progress(ch.backup_store(&mut writer), &bytes, json).await?
            }
        };
        writer.flush().map_err(write_failed)?;
        partial.commit().map_err(write_failed)?;
        let (id, member) = (copy.id, output::member(ch, copy.member));
        let text = format!("wrote the copy of store {id} at {member} to {}", path.display());
        print_copy(ch, "backup", &copy, &text, json);
        Ok(0)
    })
    .await
}

pub(super) async fn restore(
    a: &StoreClusterArgs,
    path: &Path,
    replace: bool,
    json: bool,
) -> Result<u8, Failure> {
    let file = File::open(path)
        .map_err(|e| Failure::run(format!("cannot read {}: {e}", path.display())))?;
    as_client(a, async |ch| {
        let bytes = AtomicU64::new(0);
        let mut reader = Counted { inner: BufReader::new(file), bytes: &bytes };
        let copy = with_progress(ch.restore_store(&mut reader, replace), &bytes, json).await?;
        let (id, member) = (copy.id, output::member(ch, copy.member));
        let text = format!("restored the backup at {member} as store {id}");
        print_copy(ch, "restore", &copy, &text, json);
        output::note(AFTERMATH);
        Ok(0)
    })
    .await
}

pub(super) async fn recover(
    a: &StoreClusterArgs,
    allow_empty: bool,
    json: bool,
) -> Result<u8, Failure> {
    as_client(a, async |ch| {
        let copy = ch.recover_store(allow_empty).await?;
        let (id, member) = (copy.id, output::member(ch, copy.member));
        let text = format!("recovered {} bytes at {member} as store {id}", copy.bytes);
        print_copy(ch, "recover", &copy, &text, json);
        output::warning(&format!("acknowledged writes may be lost; {AFTERMATH}"));
        Ok(0)
    })
    .await
}

fn print_copy(ch: &Channel, kind: &str, copy: &StoreCopy, text: &str, json: bool) {
    if json {
        let (id, member) = (copy.id.to_string(), output::name(ch, copy.member));
        output::object(kind, json!({"id": id, "member": member, "bytes": copy.bytes}));
    } else {
        output::line(text);
    }
}

/// Awaits `transfer`, and periodically reports the value of `bytes`.
async fn with_progress<T>(transfer: impl Future<Output = T>, bytes: &AtomicU64, json: bool) -> T {
    let mut transfer = pin!(transfer);
    loop {
        if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut transfer).await {
            return result;
        }
        let bytes = bytes.load(Ordering::Relaxed);
        if json {
            output::object("progress", json!({"bytes": bytes}));
        } else {
            output::note(&format!("{:.1} MB transferred", bytes as f64 / 1e6));
        }
    }
}

/// A reader or writer that counts its bytes.
struct Counted<'a, T> {
    inner: T,
    bytes: &'a AtomicU64,
}

impl<T: Read> Read for Counted<'_, T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

impl<T: Write> Write for Counted<'_, T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(buffer)?;
        self.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// A temporary file that replaces `target` when it is committed, and is removed otherwise.
struct PartialFile {
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl PartialFile {
    fn create(target: &Path) -> io::Result<Self> {
        // The rename would replace a device or a link such as /dev/stdout.
        if fs::symlink_metadata(target).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        let suffix = getrandom::u32().map_err(|e| io::Error::other(e.to_string()))?;
        let mut path = target.as_os_str().to_owned();
        path.push(format!(".{suffix:08x}.part"));
        let mut options = OpenOptions::new();
        #[cfg(unix)]
        options.mode(0o600);
        let file = options.write(true).create_new(true).open(&path)?;
        Ok(Self { file, path: path.into(), target: target.to_owned() })
    }

    /// Makes the content durable under the name `target`.
    fn commit(&self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.path, &self.target)?;
        let parent = self.target.parent().filter(|parent| !parent.as_os_str().is_empty());
        // Windows cannot open a directory as a file.
        if cfg!(unix) { File::open(parent.unwrap_or(Path::new(".")))?.sync_all() } else { Ok(()) }
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // After a commit, the file no longer has this name.
        let _ = fs::remove_file(&self.path);
    }
}
