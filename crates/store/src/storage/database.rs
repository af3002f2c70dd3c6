//! The layout of a data directory. It has a redb file, whose tables map `u64` to bytes, and the
//! [`Journal`].

use std::error::Error;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use redb::backends::FileBackend;
use redb::{
    DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError,
};
use serde::de::DeserializeOwned;

use super::journal::{self, Journal};
use super::{Stored, Write};
use crate::message::{decode, encode};
use crate::replica::types::{Entry, SnapshotMeta};
use crate::state::{Decoder, Encoder, Snapshot};

type Table = TableDefinition<'static, u64, &'static [u8]>;
pub(super) type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

const FILE: &str = "store.redb";
const RECORDS: Table = TableDefinition::new("rgroups.records");
const LOG: Table = TableDefinition::new("rgroups.log");
/// The chunks of the current snapshot and of the next one, which alternate between these tables.
const CHUNKS: [Table; 2] =
    [TableDefinition::new("rgroups.chunks.0"), TableDefinition::new("rgroups.chunks.1")];

/// The keys of [`RECORDS`].
const FORMAT: u64 = 0;
const META: u64 = 1;
const VOTE: u64 = 2;
const PURGED: u64 = 3;
const SNAPSHOT: u64 = 4;
const GENERATION: u64 = 5;

const VERSION: u32 = 1;
const CACHE_BYTES: usize = 8_000_000;
/// How often the opening of a locked file is tried, because its previous user may be closing it.
const OPEN_ATTEMPTS: u32 = 10;
const OPEN_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Database {
    /// Closed first, because the lock of `redb` stands for the whole directory.
    journal: Journal,
    redb: redb::Database,
    /// `None` on a simulated disk.
    directory: Option<PathBuf>,
    /// The index of the current snapshot's table in [`CHUNKS`].
    current: usize,
}

pub(super) fn builder() -> redb::Builder {
    let mut builder = redb::Database::builder();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    builder
}

/// Creates a file that only its owner can read. Unless `is_exclusive` is set, an existing file is
/// opened instead. A link is refused, because writes would change a file outside the directory.
fn create_private(path: &Path, is_exclusive: bool) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true);
    #[cfg(unix)]
    options.mode(0o600).custom_flags(libc::O_NOFOLLOW);
    match options.clone().create_new(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && !is_exclusive => {}
        created => return created,
    }
    if path.is_symlink() {
        return Err(io::Error::other("it is a symbolic link"));
    }
    let file = options.open(path)?;
    #[cfg(unix)]
    if file.metadata()?.nlink() > 1 {
        return Err(io::Error::other("it has another hard link"));
    }
    Ok(file)
}

/// Makes the entries of a directory durable.
fn sync_directory(path: &Path) -> std::io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

fn read<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    Ok(decode(bytes).ok_or_else(|| format!("it is corrupt: {what} cannot be decoded"))?)
}

impl Database {
    /// `salt` is a random number for a new journal.
    pub(super) fn open_directory(path: &Path, salt: u32) -> Result<(Self, Stored), String> {
        // redb can panic on a damaged file.
        let opened =
            catch_unwind(|| Self::open_file(path, salt).map_err(|error| error.to_string()));
        let opened = opened.unwrap_or_else(|_| Err(format!("{FILE} is corrupt")));
        opened.map_err(|why| format!("cannot use the data directory {}: {why}", path.display()))
    }

    fn open_file(path: &Path, salt: u32) -> Result<(Self, Stored)> {
        let file = path.join(FILE);
        fs::create_dir_all(path)?;
        let is_new = !file.exists();
        let file = create_private(&file, false).map_err(|error| format!("{FILE}: {error}"))?;
        let journal = create_private(&path.join(journal::FILE), false)
            .map_err(|error| format!("{}: {error}", journal::FILE))?;
        sync_directory(path)?;
        if is_new {
            sync_directory(&path.join(".."))?;
        }
        for _ in 0..OPEN_ATTEMPTS {
            match builder().create_with_backend(FileBackend::new(file.try_clone()?)) {
                Ok(redb) => {
                    let journal = Box::new(FileBackend::new(journal));
                    return Self::load(redb, journal, salt, Some(path.to_owned()));
                }
                Err(DatabaseError::DatabaseAlreadyOpen) => std::thread::sleep(OPEN_INTERVAL),
                Err(DatabaseError::Storage(redb::StorageError::Io(error)))
                    if error.raw_os_error().is_some() =>
                {
                    return Err(format!("{FILE}: {error}").into());
                }
                Err(error) => return Err(format!("{FILE} is corrupt: {error}").into()),
            }
        }
        Err("it is locked by another member".into())
    }

    pub(super) fn load(
        redb: redb::Database,
        journal: Box<dyn StorageBackend>,
        salt: u32,
        directory: Option<PathBuf>,
    ) -> Result<(Self, Stored)> {
        let mut stored = Stored::default();
        let transaction = redb.begin_read()?;
        let mut current = 0;
        let mut generation = None;
        let records = match transaction.open_table(RECORDS) {
            Err(TableError::TableDoesNotExist(_)) if transaction.list_tables()?.count() == 0 => {
                let journal = Journal::create(journal, salt)?;
                return Ok((Self { journal, redb, directory, current }, stored));
            }
            Err(TableError::TableDoesNotExist(_)) => {
                return Err(format!("{FILE} belongs to another program").into());
            }
            records => records?,
        };
        for record in records.iter()? {
            let (key, value) = record?;
            let bytes = value.value();
            match key.value() {
                FORMAT if read::<u32>(bytes, "the version")? == VERSION => {}
                META => stored.meta = Some(read(bytes, "the identity")?),
                VOTE => stored.vote = Some(read(bytes, "the vote")?),
                PURGED => stored.purged = Some(read(bytes, "the start of the log")?),
                GENERATION => generation = Some(read(bytes, "the journal's generation")?),
                SNAPSHOT => {
                    let (is_second, meta): (bool, SnapshotMeta) = read(bytes, "the snapshot")?;
                    current = usize::from(is_second);
                    let corrupt = |why| format!("its snapshot is corrupt: {why}");
                    let mut decoder = Decoder::default();
                    for chunk in transaction.open_table(CHUNKS[current])?.iter()? {
                        decoder.push(chunk?.1.value()).map_err(corrupt)?;
                    }
                    stored.snapshot = Some((meta, decoder.finish().map_err(corrupt)?.state));
                }
                _ => return Err("a later version of rgroups has written it".into()),
            }
        }
        let generation = generation.ok_or("an earlier version of rgroups has written it")?;
        let journal = Journal::open(journal, generation)?;
        let mut database = Self { journal, redb, directory, current };
        // A killed process may have left a record that can be read, but is not synced.
        database.checkpoint(&[])?;
        for entry in database.redb.begin_read()?.open_table(LOG)?.iter()? {
            let (index, bytes) = entry?;
            stored.log.push(read(bytes.value(), &format!("log entry {}", index.value()))?);
        }
        Ok((database, stored))
    }

    /// Applies `writes` atomically, with one sync.
    pub(super) fn commit<'a>(
        &mut self,
        writes: impl Iterator<Item = &'a Write>,
    ) -> Result<(), String> {
        let attempt = AssertUnwindSafe(|| self.try_commit(writes).map_err(|e| e.to_string()));
        catch_unwind(attempt).unwrap_or_else(|_| Err(format!("{FILE} is corrupt"))).map_err(|why| {
            match &self.directory {
                Some(path) => {
                    format!("cannot write to the data directory {}: {why}", path.display())
                }
                None => format!("cannot write to the simulated disk: {why}"),
            }
        })
    }

    fn try_commit<'a>(&mut self, writes: impl Iterator<Item = &'a Write>) -> Result<()> {
        let mut writes: Vec<&Write> = writes.collect();
        if self.journal.entries().is_empty() {
            // Closing needs a checkpoint only to empty the journal.
            writes.retain(|write| !matches!(write, Write::Close));
        }
        let mut appended = Vec::new();
        for write in &writes {
            match write {
                Write::Append(entries) => appended.extend_from_slice(entries),
                _ => return self.checkpoint(&writes),
            }
        }
        if appended.is_empty() || self.journal.try_append(appended)? {
            return Ok(());
        }
        self.checkpoint(&writes)
    }

    /// Moves the journal's entries to redb, and applies `writes` in the same transaction.
    fn checkpoint(&mut self, writes: &[&Write]) -> Result<()> {
        let transaction = self.redb.begin_write()?;
        let set = |key, bytes: &[u8]| -> Result<()> {
            transaction.open_table(RECORDS)?.insert(key, bytes)?;
            Ok(())
        };
        let append = |entries: &[Entry]| -> Result<()> {
            let mut log = transaction.open_table(LOG)?;
            for entry in entries {
                log.insert(entry.log_id.index, &encode(entry)[..])?;
            }
            Ok(())
        };
        append(self.journal.entries())?;
        for write in writes {
            let next = 1 - self.current;
            match write {
                Write::Reset(meta) => {
                    transaction.delete_table(RECORDS)?;
                    transaction.delete_table(CHUNKS[self.current])?;
                    transaction.delete_table(LOG)?;
                    transaction.open_table(LOG)?;
                    set(FORMAT, &encode(&VERSION))?;
                    set(META, &encode(meta))?;
                }
                Write::Vote(vote) => set(VOTE, &encode(vote))?,
                Write::Append(entries) => append(entries)?,
                Write::Truncate(from) => {
                    transaction.open_table(LOG)?.retain_in(*from.., |_, _| false)?
                }
                Write::Purge(last) => {
                    transaction.open_table(LOG)?.retain_in(..=last.index, |_, _| false)?;
                    set(PURGED, &encode(last))?;
                }
                Write::Chunk(index, bytes) => {
                    if *index == 0 {
                        transaction.delete_table(CHUNKS[next])?;
                    }
                    transaction.open_table(CHUNKS[next])?.insert(*index, &bytes[..])?;
                }
                Write::Snapshot(meta) => {
                    transaction.delete_table(CHUNKS[self.current])?;
                    set(SNAPSHOT, &encode(&(next == 1, meta)))?;
                    self.current = next;
                }
                Write::Retire(snapshot) => self.write_backup(snapshot)?,
                Write::Close => {}
            }
        }
        set(GENERATION, &encode(&self.journal.next_generation()))?;
        transaction.commit()?;
        self.journal.restart();
        Ok(())
    }

    fn write_backup(&self, snapshot: &Snapshot) -> std::io::Result<()> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let temporary = directory.join("retired.tmp");
        // A crash may have left one behind.
        let _ = fs::remove_file(&temporary);
        let mut file = create_private(&temporary, true)?;
        Encoder::new(snapshot.clone()).try_for_each(|chunk| file.write_all(&chunk))?;
        file.sync_all()?;
        fs::rename(temporary, directory.join(format!("retired-{}.backup", snapshot.identity.id)))?;
        sync_directory(directory)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redb::backends::InMemoryBackend;

    #[test]
    fn later_format_is_refused() {
        for (key, value) in [(FORMAT, VERSION + 1), (GENERATION + 1, 0)] {
            let redb = builder().create_with_backend(InMemoryBackend::new()).unwrap();
            let transaction = redb.begin_write().unwrap();
            transaction.open_table(RECORDS).unwrap().insert(key, &encode(&value)[..]).unwrap();
            transaction.commit().unwrap();

            let loaded = Database::load(redb, Box::new(InMemoryBackend::new()), 0, None);
            assert_eq!(
                loaded.unwrap_err().to_string(),
                "a later version of rgroups has written it"
            );
        }
    }
}
