//! The layout of a data directory. It has a redb file, whose tables map `u64` to bytes, and the
//! [`Journal`].

use std::cmp::Ordering;
use std::error::Error;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
#[cfg(unix)]
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use redb::backends::FileBackend;
use redb::{
    DatabaseError, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition, TableError,
    WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::journal::{self, Changes, Journal};
use super::verified::{Damage, VerifiedFile};
use super::{Stored, Write, quarantine};
use crate::checksum::checksum;
use crate::corruption::Corruption;
use crate::message::{decode, encode};
use crate::replica::types::{Entry, SnapshotMeta};
use crate::state::{Decoder, Encoder, Snapshot};

type Table = TableDefinition<'static, u64, &'static [u8]>;
pub(super) type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

pub(super) const FILE: &str = "store.redb";
const RECORDS: Table = TableDefinition::new("rgroups.records");
const LOG: Table = TableDefinition::new("rgroups.log");
/// The chunks of the current snapshot and of the next one, which alternate between these tables.
const CHUNKS: [Table; 2] =
    [TableDefinition::new("rgroups.chunks.0"), TableDefinition::new("rgroups.chunks.1")];

/// The keys of [`RECORDS`]. Except for the version, each value is followed by a checksum.
const FORMAT: u64 = 0;
const META: u64 = 1;
const VOTE: u64 = 2;
const PURGED: u64 = 3;
const SNAPSHOT: u64 = 4;
const GENERATION: u64 = 5;

const VERSION: u32 = 2;
const CACHE_BYTES: usize = 8_000_000;
/// The purged entries that are kept for their pages to be reused, in bytes. This exceeds the log between two
/// snapshots of a small store.
const MAX_PURGED_BYTES: usize = 12_000_000;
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
    /// The lowest index that is not purged. [`LOG`] can still have earlier entries.
    log_start: u64,
    damage: Damage,
}

/// Opens redb, which verifies all pages. Returns `None` if another member has locked the file.
pub(super) fn open_redb(file: impl StorageBackend) -> Result<Option<(redb::Database, Damage)>> {
    let mut builder = redb::Database::builder();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    let damage = Damage::default();
    match builder.create_with_backend(VerifiedFile::new(file, damage.clone())) {
        Ok(redb) => Ok(Some((redb, damage))),
        Err(DatabaseError::DatabaseAlreadyOpen) => Ok(None),
        Err(DatabaseError::Storage(redb::StorageError::Io(error)))
            if !matches!(
                error.kind(),
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
            ) =>
        {
            Err(format!("{FILE}: {error}").into())
        }
        Err(error @ DatabaseError::Storage(redb::StorageError::PreviousIo)) => {
            Err(format!("{FILE}: {error}").into())
        }
        Err(error) => Err(Corruption(format!("{FILE} is corrupt: {error}")).into()),
    }
}

/// Runs `operation`, and says in its error which `action` failed on which `directory`.
pub(super) fn attempt<T>(
    action: &str,
    directory: Option<&Path>,
    operation: impl FnOnce() -> Result<T>,
) -> io::Result<T> {
    let result = catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|_| {
        Err(Corruption(format!("{FILE} is corrupt: redb has panicked")).into())
    });
    result.map_err(|cause| {
        let message = match directory {
            Some(path) => format!("cannot {action} the data directory {}: {cause}", path.display()),
            None => format!("cannot {action} the simulated disk: {cause}"),
        };
        Corruption::rephrase(&*cause, message)
    })
}

/// Creates a file that only its owner can read. Unless `is_exclusive` is set, an existing file is
/// opened instead. A link is refused, because writes would change a file outside the directory.
pub(super) fn create_private(path: &Path, is_exclusive: bool) -> io::Result<File> {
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
pub(super) fn sync_directory(path: &Path) -> std::io::Result<()> {
    if cfg!(unix) { File::open(path)?.sync_all() } else { Ok(()) }
}

fn damaged(what: &str) -> Box<dyn Error> {
    Corruption(format!("{FILE} is corrupt: {what} is damaged")).into()
}

fn encode_record<T: Serialize>(value: &T) -> Bytes {
    encode(&(value, checksum(value)))
}

fn read<T: Serialize + DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T> {
    match decode::<(T, u32)>(bytes) {
        Some((value, expected)) if checksum(&value) == expected => Ok(value),
        _ => Err(damaged(what)),
    }
}

fn check_version(bytes: &[u8]) -> Result<()> {
    let version: u32 = decode(bytes).ok_or_else(|| damaged("the version"))?;
    match version.cmp(&VERSION) {
        Ordering::Equal => Ok(()),
        Ordering::Less => Err("an earlier, unreleased version of rgroups has written it; take a \
                               backup with that version, and restore it"
            .into()),
        Ordering::Greater => Err("a later version of rgroups has written it".into()),
    }
}

/// Writes `snapshot` to the file `KIND-ID.backup` in `directory`.
pub(super) fn write_backup(directory: &Path, kind: &str, snapshot: &Snapshot) -> io::Result<()> {
    let temporary = directory.join(format!("{kind}.tmp"));
    // A crash may have left one behind.
    let _ = fs::remove_file(&temporary);
    let mut file = create_private(&temporary, true)?;
    Encoder::new(snapshot.clone()).try_for_each(|chunk| file.write_all(&chunk))?;
    file.sync_all()?;
    let path = directory.join(format!("{kind}-{}.backup", snapshot.identity.id));
    fs::rename(temporary, path)?;
    sync_directory(directory)
}

impl Database {
    /// `salt` is a random number for a new journal.
    pub(super) fn open_directory(path: &Path, salt: u32) -> io::Result<(Self, Stored)> {
        attempt("use", Some(path), || Self::open_file(path, salt))
    }

    fn open_file(path: &Path, salt: u32) -> Result<(Self, Stored)> {
        quarantine::check(path)?;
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
        #[cfg(target_os = "linux")]
        for (name, file) in [(FILE, &file), (journal::FILE, &journal)] {
            super::reopening::reload_cache(file).map_err(|error| format!("{name}: {error}"))?;
        }
        for _ in 0..OPEN_ATTEMPTS {
            if let Some(redb) = open_redb(FileBackend::new(file.try_clone()?))? {
                let journal = Box::new(FileBackend::new(journal));
                return Self::load(redb, journal, salt, Some(path.to_owned()));
            }
            std::thread::sleep(OPEN_INTERVAL);
        }
        Err("it is locked by another member".into())
    }

    pub(super) fn load(
        (redb, damage): (redb::Database, Damage),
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
                let database = Self { journal, redb, directory, current, log_start: 0, damage };
                return Ok((database, stored));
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
                FORMAT => check_version(bytes)?,
                META => stored.meta = Some(read(bytes, "the identity")?),
                VOTE => stored.vote = Some(read(bytes, "the vote")?),
                PURGED => stored.purged = Some(read(bytes, "the start of the log")?),
                GENERATION => generation = Some(read(bytes, "the journal's generation")?),
                SNAPSHOT => {
                    let (is_second, meta): (bool, SnapshotMeta) = read(bytes, "the snapshot")?;
                    current = usize::from(is_second);
                    let corrupt = |why| Corruption(format!("its snapshot is corrupt: {why}"));
                    let mut decoder = Decoder::default();
                    for chunk in transaction.open_table(CHUNKS[current])?.iter()? {
                        decoder.push(chunk?.1.value()).map_err(corrupt)?;
                    }
                    stored.snapshot = Some((meta, decoder.finish().map_err(corrupt)?.state));
                }
                _ => return Err("a later version of rgroups has written it".into()),
            }
        }
        let generation = generation.ok_or_else(|| damaged("the journal's generation"))?;
        let journal = Journal::open(journal, generation)?;
        stored.vote = journal.changes().vote.or(stored.vote);
        let log_start = stored.purged.map_or(0, |last| last.index.saturating_add(1));
        let mut database = Self { journal, redb, directory, current, log_start, damage };
        // A killed process may have left a record that can be read, but is not synced.
        database.checkpoint(&[])?;
        database.journal.seal()?;
        for row in database.redb.begin_read()?.open_table(LOG)?.range(log_start..)? {
            let (index, bytes) = row?;
            match decode::<Entry>(bytes.value()) {
                Some(entry) if entry.is_intact() && entry.log_id.index == index.value() => {
                    stored.log.push(entry);
                }
                _ => return Err(damaged(&format!("log entry {}", index.value()))),
            }
        }
        Ok((database, stored))
    }

    /// Applies `writes` atomically. Entries and votes that fit the journal take one sync.
    pub(super) fn commit<'a>(&mut self, writes: impl Iterator<Item = &'a Write>) -> io::Result<()> {
        let directory = self.directory.clone();
        attempt("write to", directory.as_deref(), || {
            // Writes to a deleted file succeed, but are lost at the next start.
            if let Some(directory) = &directory {
                fs::metadata(directory.join(FILE)).map_err(|error| format!("{FILE}: {error}"))?;
            }
            let result = self.try_commit(writes.collect());
            match self.damage.get() {
                Some(offset) => Err(damaged(&format!("the page at byte {offset}"))),
                None => result,
            }
        })
    }

    fn try_commit(&mut self, mut writes: Vec<&Write>) -> Result<()> {
        if self.journal.changes().is_empty() {
            // Closing needs a checkpoint only to empty the journal.
            writes.retain(|write| !matches!(write, Write::Close));
        }
        if self.try_journal(&writes)? {
            return Ok(());
        }
        self.checkpoint(&writes)?;
        // Nothing relies on a purge, or on a chunk before its snapshot is complete. The changes that the
        // checkpoint has taken over remain in the journal until the next record seals it.
        if writes.iter().all(|write| matches!(write, Write::Chunk(..) | Write::Purge(_))) {
            return Ok(());
        }
        self.journal.seal()
    }

    /// Returns false if `writes` need a checkpoint.
    fn try_journal(&mut self, writes: &[&Write]) -> Result<bool> {
        let mut changes = Changes::default();
        for write in writes {
            match write {
                Write::Append(entries) => changes.entries.extend_from_slice(entries),
                Write::Vote(vote) => changes.vote = Some(*vote),
                Write::Probe => {}
                _ => return Ok(false),
            }
        }
        Ok(writes.is_empty() || self.journal.try_append(changes)?)
    }

    /// Moves the journal's changes to redb, and applies `writes` in the same transaction.
    fn checkpoint(&mut self, writes: &[&Write]) -> Result<()> {
        let transaction = self.redb.begin_write()?;
        let set = |key, bytes: &[u8]| -> Result<()> {
            transaction.open_table(RECORDS)?.insert(key, bytes)?;
            Ok(())
        };
        let mut appended_bytes = 0;
        let mut append = |entries: &[Entry]| -> Result<()> {
            let mut log = transaction.open_table(LOG)?;
            for entry in entries {
                let encoded = encode(entry);
                appended_bytes += encoded.len();
                log.insert(entry.log_id.index, &encoded[..])?;
            }
            Ok(())
        };
        append(&self.journal.changes().entries)?;
        if let Some(vote) = &self.journal.changes().vote {
            set(VOTE, &encode_record(vote))?;
        }
        for write in writes {
            let next = 1 - self.current;
            match write {
                Write::Reset(meta) => {
                    transaction.delete_table(RECORDS)?;
                    transaction.delete_table(CHUNKS[self.current])?;
                    transaction.delete_table(LOG)?;
                    transaction.open_table(LOG)?;
                    self.log_start = 0;
                    set(FORMAT, &encode(&VERSION))?;
                    set(META, &encode_record(meta))?;
                }
                Write::Vote(vote) => set(VOTE, &encode_record(vote))?,
                Write::Append(entries) => append(entries)?,
                Write::Truncate(from) => {
                    transaction.open_table(LOG)?.retain_in(*from.., |_, _| false)?
                }
                Write::Purge(last) => {
                    self.log_start = last.index.saturating_add(1);
                    set(PURGED, &encode_record(last))?;
                    self.limit_purged(&transaction)?;
                }
                Write::Chunk(index, bytes) => {
                    if *index == 0 {
                        transaction.delete_table(CHUNKS[next])?;
                    }
                    transaction.open_table(CHUNKS[next])?.insert(*index, &bytes[..])?;
                }
                Write::Snapshot(meta) => {
                    transaction.delete_table(CHUNKS[self.current])?;
                    set(SNAPSHOT, &encode_record(&(next == 1, meta)))?;
                    self.current = next;
                }
                Write::Retire(snapshot) => {
                    if let Some(directory) = &self.directory {
                        write_backup(directory, "retired", snapshot)?;
                    }
                }
                Write::Meta(meta) => set(META, &encode_record(meta))?,
                Write::Close | Write::Probe => {}
            }
        }
        if appended_bytes > 0 && self.log_start > 0 {
            self.remove_purged(&transaction, appended_bytes)?;
        }
        set(GENERATION, &encode_record(&self.journal.next_generation()))?;
        transaction.commit()?;
        self.journal.restart();
        Ok(())
    }

    /// Removes the purged entries that exceed [`MAX_PURGED_BYTES`], since no new entries may follow.
    fn limit_purged(&self, transaction: &WriteTransaction) -> Result<()> {
        let mut log = transaction.open_table(LOG)?;
        let mut bytes = 0;
        let mut last_removed = None;
        for row in log.range(..self.log_start)?.rev() {
            let (index, encoded) = row?;
            bytes += encoded.value().len();
            if bytes > MAX_PURGED_BYTES {
                last_removed = Some(index.value());
                break;
            }
        }
        if let Some(last) = last_removed {
            log.retain_in(..=last, |_, _| false)?;
        }
        Ok(())
    }

    /// Removes the oldest purged entries, a quarter more than `appended_bytes` of them.
    ///
    /// New entries thus reuse their pages. If a purge freed all at once, redb would truncate the file, and
    /// then double it to a length that differs from one snapshot to the next.
    fn remove_purged(&self, transaction: &WriteTransaction, appended_bytes: usize) -> Result<()> {
        let mut log = transaction.open_table(LOG)?;
        let mut budget = appended_bytes + appended_bytes / 4;
        let mut end = 0;
        for row in log.range(..self.log_start)? {
            if budget == 0 {
                break;
            }
            let (index, encoded) = row?;
            budget = budget.saturating_sub(encoded.value().len());
            end = index.value() + 1;
        }
        log.retain_in(..end, |_, _| false)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redb::backends::InMemoryBackend;

    #[test]
    fn other_formats_are_refused() {
        let cases = [
            (FORMAT, VERSION + 1, "a later"),
            (GENERATION + 1, 0, "a later"),
            (FORMAT, 1, "an earlier, unreleased"),
        ];
        for (key, value, writer) in cases {
            let (redb, damage) = open_redb(InMemoryBackend::new()).unwrap().unwrap();
            let transaction = redb.begin_write().unwrap();
            transaction.open_table(RECORDS).unwrap().insert(key, &encode(&value)[..]).unwrap();
            transaction.commit().unwrap();

            let loaded = Database::load((redb, damage), Box::new(InMemoryBackend::new()), 0, None);
            let message = loaded.unwrap_err().to_string();
            assert!(message.starts_with(&format!("{writer} version of rgroups")), "{message}");
        }
    }

    #[test]
    fn large_purge_frees_its_entries_without_further_writes() {
        use crate::storage::tests::{entry, reset};

        let directory = std::env::temp_dir().join(format!("rgroups-purge-{}", std::process::id()));
        let (mut database, _) = Database::open_directory(&directory, 0).unwrap();
        let entries = (1..=30).map(|index| entry(index, 1_000_000)).collect();
        database.commit([reset(), Write::Append(entries)].iter()).unwrap();
        database.commit([Write::Purge(entry(28, 0).log_id)].iter()).unwrap();

        let log = database.redb.begin_read().unwrap().open_table(LOG).unwrap();
        let rows: Vec<u64> = log.iter().unwrap().map(|row| row.unwrap().0.value()).collect();
        drop((log, database));
        std::fs::remove_dir_all(directory).unwrap();
        assert_eq!(rows, Vec::from_iter(18..=30));
    }
}
