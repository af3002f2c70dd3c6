//! `store backup`, `store restore` and `store recover`.

use super::backup_file::{self, Destination};
use super::{UNAVAILABLE, as_client, await_status};
use crate::args::StoreClusterArgs;
use crate::failure::Failure;
use crate::{members, output};
use rgroups::{Availability, Channel, CoordinationErrorKind, StoreCopy};
use serde_json::json;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The interval between progress reports, and the delay before the first one.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The consequences of a new store.
const AFTERMATH: &str = "all locks are revoked, and each counter must be set before it can be \
    changed again, also one that `rgroups store list` lacks; then run `rgroups store \
    allow-new-counters`";

/// Prints a line of a command's report.
type Print = fn(&str);

pub(super) async fn backup(
    a: &StoreClusterArgs,
    path: &Path,
    retired: Option<&str>,
    allow_stale: bool,
    json: bool,
) -> Result<u8, Failure> {
    let destination = Destination::create(path)?;
    let write_failed = |e| Failure::run(format!("cannot write {}: {e}", destination.name()));
    let print: Print = match destination {
        Destination::StandardOutput => |line| anstream::eprintln!("{line}"),
        Destination::File(_) => output::line,
    };
    as_client(a, async |ch| {
        let retired_at = match retired {
            Some(name) => Some(members::resolve(ch, name).await?),
            None => None,
        };
        let bytes = Arc::default();
        let inner = destination.writer().map_err(write_failed)?;
        let mut writer = Counted { inner, bytes: Arc::clone(&bytes) };
        let channel = ch.clone();
        let transfer = async move || match retired_at {
            Some(member) => Ok(channel.backup_retired_store(member, &mut writer).await?),
            None if allow_stale => Ok(channel.backup_stale_store(&mut writer).await?),
            None => confirmed_backup(&channel, &mut writer).await,
        };
        let copy = with_progress(transfer, &bytes, print, json).await?;
        destination.commit().map_err(write_failed)?;
        let (id, member) = (copy.id, output::member(ch, copy.member));
        let text = format!("wrote the copy of store {id} at {member} to {}", destination.name());
        print(&copy_line(ch, "backup", &copy, &text, json));
        if allow_stale {
            output::warning("no majority has confirmed the copy; it may lack acknowledged writes");
        }
        Ok(0)
    })
    .await
}

/// Writes a backup that a majority confirms to be up to date.
async fn confirmed_backup(
    ch: &Channel,
    out: &mut (impl Write + Send),
) -> Result<StoreCopy, Failure> {
    let unconfirmed = |failure: Failure| {
        let hint = "to save a copy that may lack acknowledged writes, pass --allow-stale";
        failure.with_exit_code(UNAVAILABLE).hint(hint)
    };
    let status = await_status(ch, |status| status.availability != Availability::NoQuorum).await?;
    if status.availability == Availability::NoQuorum {
        let failure = Failure::run(format!("cannot back up the store: {status}"));
        return Err(unconfirmed(failure.coded("RG0921")));
    }
    ch.backup_store(out).await.map_err(|error| match error.kind() {
        CoordinationErrorKind::Unavailable(_) | CoordinationErrorKind::Timeout { .. } => {
            unconfirmed(error.into())
        }
        _ => error.into(),
    })
}

pub(super) async fn restore(
    a: &StoreClusterArgs,
    path: &Path,
    replace: bool,
    json: bool,
) -> Result<u8, Failure> {
    let input = backup_file::open(path)?;
    as_client(a, async |ch| {
        let bytes = Arc::default();
        let mut reader = Counted { inner: input, bytes: Arc::clone(&bytes) };
        let channel = ch.clone();
        let transfer = async move || Ok(channel.restore_store(&mut reader, replace).await?);
        let copy = with_progress(transfer, &bytes, output::line, json).await?;
        let (id, member) = (copy.id, output::member(ch, copy.member));
        let text = format!("restored the backup at {member} as store {id}");
        output::line(&copy_line(ch, "restore", &copy, &text, json));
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
        output::line(&copy_line(ch, "recover", &copy, &text, json));
        output::warning(&format!("acknowledged writes may be lost; {AFTERMATH}"));
        Ok(0)
    })
    .await
}

/// Returns the line that reports a command's result.
fn copy_line(ch: &Channel, kind: &str, copy: &StoreCopy, text: &str, json: bool) -> String {
    if json {
        let (id, member) = (copy.id.to_string(), output::name(ch, copy.member));
        output::object_line(kind, json!({"id": id, "member": member, "bytes": copy.bytes}))
    } else {
        text.to_owned()
    }
}

/// Runs `transfer`, and periodically reports the value of `bytes`.
///
/// The transfer has its own thread, so that signals and `--timeout` work while a pipe blocks it.
async fn with_progress(
    transfer: impl AsyncFnOnce() -> Result<StoreCopy, Failure> + Send + 'static,
    bytes: &AtomicU64,
    print: Print,
    json: bool,
) -> Result<StoreCopy, Failure> {
    let runtime = tokio::runtime::Handle::current();
    // Dropping this future ends the transfer at its next step. Otherwise an interrupted restore
    // could continue when its input does.
    let (_running, cancelled) = tokio::sync::oneshot::channel::<()>();
    let mut thread = tokio::task::spawn_blocking(move || {
        runtime.block_on(async {
            tokio::select! {
                biased;
                _ = cancelled => Err(Failure::run("the transfer was interrupted")),
                result = transfer() => result,
            }
        })
    });
    loop {
        if let Ok(result) = tokio::time::timeout(PROGRESS_INTERVAL, &mut thread).await {
            return result.map_err(|e| Failure::run(format!("the transfer failed: {e}")))?;
        }
        let bytes = bytes.load(Ordering::Relaxed);
        if json {
            print(&output::object_line("progress", json!({"bytes": bytes})));
        } else {
            output::note(&format!("{:.1} MB transferred", bytes as f64 / 1e6));
        }
    }
}

/// A reader or writer that counts its bytes.
struct Counted<T> {
    inner: T,
    bytes: Arc<AtomicU64>,
}

impl<T: Read> Read for Counted<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }
}

impl<T: Write> Write for Counted<T> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(buffer)?;
        self.bytes.fetch_add(count as u64, Ordering::Relaxed);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
