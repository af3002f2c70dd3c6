//! A write-ahead journal of fixed size for the latest log entries and the latest vote.
//!
//! A commit of redb writes about seven scattered pages, and a record of the journal as few as one.
//! Every transaction of the [`Database`](super::Database) is a *checkpoint*: it takes over the
//! journal's entries and stores the next [`Generation`], which invalidates all records at once.
//!
//! A record occupies whole blocks, so that writing it cannot damage an earlier one. Each of its
//! [sectors](Sector) has a checksum. A disk writes a sector atomically, so a power cut leaves a mix of
//! old and new sectors, and a wrong checksum always means corruption.
//!
//! redb cannot make that distinction for its last commit, and reverts to the one before. Any record of
//! the next generation proves that the commit was complete, and thereby *seals* it.

use bytes::{Buf, BufMut};
use redb::StorageBackend;
use serde::{Deserialize, Serialize};

use super::database::Result;
use crate::corruption::Corruption;
use crate::message::{decode, encode, encoded_len};
use crate::replica::types::{Entry, Vote};

pub(super) const FILE: &str = "store.journal";

const SECTOR_BYTES: usize = 512;
/// The bytes of a sector that follow its header.
const DATA_BYTES: usize = SECTOR_BYTES - 20;
const BLOCK_SECTORS: usize = 8;
/// The size of the file, which bounds the duration of a checkpoint.
const FILE_SECTORS: usize = 2048;
const FILE_BYTES: usize = FILE_SECTORS * SECTOR_BYTES;

/// Identifies the records that follow a checkpoint.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Generation {
    /// The initial value of all checksums, which ties a journal to its database.
    salt: u32,
    /// The number of checkpoints.
    number: u64,
}

/// The payload of a record, or the combination of several.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Changes {
    pub(super) vote: Option<Vote>,
    pub(super) entries: Vec<Entry>,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.vote.is_none() && self.entries.is_empty()
    }

    fn extend(&mut self, later: Self) {
        self.vote = later.vote.or(self.vote);
        self.entries.extend(later.entries);
    }
}

/// A piece of a record. It is encoded as a CRC-32 and these fields, all big-endian.
#[derive(Debug)]
struct Sector<'a> {
    generation: u64,
    /// The index of the record's first sector.
    first: u32,
    /// The length of the record's payload, in bytes.
    len: u32,
    data: &'a [u8],
}

fn checksum(salt: u32, index: usize, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(salt ^ index as u32);
    hasher.update(bytes);
    hasher.finalize()
}

impl<'a> Sector<'a> {
    fn encode(&self, salt: u32, index: usize) -> [u8; SECTOR_BYTES] {
        let mut bytes = [0; SECTOR_BYTES];
        let (mut head, covered) = bytes.split_at_mut(size_of::<u32>());
        let mut fields = &mut *covered;
        fields.put_u64(self.generation);
        fields.put_u32(self.first);
        fields.put_u32(self.len);
        fields.put_slice(self.data);
        head.put_u32(checksum(salt, index, covered));
        bytes
    }

    fn decode(mut bytes: &'a [u8], salt: u32, index: usize) -> Option<Self> {
        if bytes.get_u32() != checksum(salt, index, bytes) {
            return None;
        }
        let generation = bytes.get_u64();
        Some(Self { generation, first: bytes.get_u32(), len: bytes.get_u32(), data: bytes })
    }
}

/// Returns the number of sectors of a record.
fn record_sectors(payload_len: usize) -> usize {
    payload_len.div_ceil(DATA_BYTES).max(1).next_multiple_of(BLOCK_SECTORS)
}

/// Returns the changes of `generation` in the content of a journal.
fn replay(content: &[u8], generation: Generation) -> Result<Changes> {
    let damaged = |index| Corruption(format!("{FILE} is corrupt at byte {}", index * SECTOR_BYTES));
    let mut changes = Changes::default();
    let mut first = 0;
    let mut payload = Vec::new();
    let (sectors, _) = content.as_chunks::<SECTOR_BYTES>();
    for (index, bytes) in sectors.iter().enumerate() {
        let sector = Sector::decode(bytes, generation.salt, index).ok_or_else(|| damaged(index))?;
        if sector.generation > generation.number {
            let why = format!(
                "it is corrupt: the database is older than {FILE}, so it has lost a commit"
            );
            return Err(Corruption(why).into());
        }
        if sector.generation < generation.number {
            continue;
        }
        // Each record is synced before the next one is written, so only the last one can be torn.
        if sector.first as usize != first {
            return Err(damaged(first).into());
        }
        payload.extend_from_slice(sector.data);
        if payload.len() / DATA_BYTES == record_sectors(sector.len as usize) {
            payload.truncate(sector.len as usize);
            changes.extend(decode(&payload).ok_or_else(|| damaged(first))?);
            payload.clear();
            first = index + 1;
        }
    }
    Ok(changes)
}

#[derive(Debug)]
pub(super) struct Journal {
    file: Box<dyn StorageBackend>,
    generation: Generation,
    /// The first sector of the next record. A journal that was just opened counts as full.
    end: usize,
    /// The changes of the current generation.
    changes: Changes,
}

impl Journal {
    /// Writes the whole file for a new database, so that later syncs need not write its metadata.
    /// `salt` should be random.
    pub(super) fn create(file: Box<dyn StorageBackend>, salt: u32) -> Result<Self> {
        if file.len()? >= SECTOR_BYTES as u64 {
            let mut first_generation = [0; 8];
            file.read(size_of::<u32>() as u64, &mut first_generation)?;
            if first_generation != [0; 8] {
                let why = format!("it is corrupt: the database of {FILE} is missing");
                return Err(Corruption(why).into());
            }
        }
        file.set_len(FILE_BYTES as u64)?;
        let generation = Generation { salt, number: 0 };
        let mut journal = Self { file, generation, end: 0, changes: Changes::default() };
        while journal.end < FILE_SECTORS {
            journal.write_record(&[])?;
        }
        journal.file.sync_data()?;
        Ok(journal)
    }

    /// Reads the records of `generation`.
    pub(super) fn open(file: Box<dyn StorageBackend>, generation: Generation) -> Result<Self> {
        let len = file.len()?;
        if len != FILE_BYTES as u64 {
            let why = format!("{FILE} is missing or corrupt: it has {len} of {FILE_BYTES} bytes");
            return Err(Corruption(why).into());
        }
        let mut content = vec![0; FILE_BYTES];
        file.read(0, &mut content)?;
        let changes = replay(&content, generation)?;
        Ok(Self { file, generation, end: FILE_SECTORS, changes })
    }

    pub(super) fn changes(&self) -> &Changes {
        &self.changes
    }

    fn write_record(&mut self, payload: &[u8]) -> Result<()> {
        let count = record_sectors(payload.len());
        let mut record = Vec::with_capacity(count * SECTOR_BYTES);
        let mut pieces = payload.chunks(DATA_BYTES);
        for index in self.end..self.end + count {
            let sector = Sector {
                generation: self.generation.number,
                first: self.end as u32,
                len: payload.len() as u32,
                data: pieces.next().unwrap_or_default(),
            };
            record.extend_from_slice(&sector.encode(self.generation.salt, index));
        }
        self.file.write((self.end * SECTOR_BYTES) as u64, &record)?;
        self.end += count;
        Ok(())
    }

    /// Writes `changes` as one record and syncs it. Returns false if they do not fit.
    pub(super) fn try_append(&mut self, changes: Changes) -> Result<bool> {
        if self.end + record_sectors(encoded_len(&changes)) > FILE_SECTORS {
            return Ok(false);
        }
        self.write_record(&encode(&changes))?;
        self.file.sync_data()?;
        self.changes.extend(changes);
        Ok(true)
    }

    /// Seals the checkpoint that has just emptied the journal.
    pub(super) fn seal(&mut self) -> Result<()> {
        self.try_append(Changes::default()).map(drop)
    }

    /// Returns the generation that the next checkpoint must store.
    pub(super) fn next_generation(&self) -> Generation {
        Generation { number: self.generation.number + 1, ..self.generation }
    }

    /// Empties the journal after a checkpoint.
    pub(super) fn restart(&mut self) {
        self.generation = self.next_generation();
        self.end = 0;
        self.changes = Changes::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::tests::{entry, indices};
    use redb::backends::InMemoryBackend;

    const SECOND: Generation = Generation { salt: 77, number: 2 };

    /// Returns a journal with four records, and the same after three of the next generation.
    fn contents() -> [Vec<u8>; 2] {
        let mut journal = Journal::create(Box::new(InMemoryBackend::new()), SECOND.salt).unwrap();
        [1..5, 5..8].map(|indices| {
            journal.restart();
            for index in indices {
                let changes = Changes { vote: None, entries: vec![entry(index, 1_000)] };
                assert!(journal.try_append(changes).unwrap());
            }
            let mut content = vec![0; 4 * BLOCK_SECTORS * SECTOR_BYTES];
            journal.file.read(0, &mut content).unwrap();
            content
        })
    }

    #[test]
    fn only_the_current_generation_is_replayed() {
        let [_, content] = contents();
        assert_eq!(indices(&replay(&content, SECOND).unwrap().entries), [5, 6, 7]);
        assert!(replay(&content, Generation { number: 3, ..SECOND }).unwrap().is_empty());
        let error = replay(&content, Generation { number: 1, ..SECOND }).unwrap_err().to_string();
        assert!(error.contains("the database is older"), "{error}");
    }

    #[test]
    fn only_the_last_record_may_be_torn() {
        let [old, new] = contents();
        for sector in 0..3 * BLOCK_SECTORS {
            let range = sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES;
            let mut torn = new.clone();
            torn[range.clone()].copy_from_slice(&old[range]);
            let replayed = replay(&torn, SECOND).ok().map(|changes| indices(&changes.entries));
            assert_eq!(replayed, (sector >= 2 * BLOCK_SECTORS).then(|| vec![5, 6]), "{sector}");
        }
    }

    #[test]
    fn flipped_zeroed_and_foreign_sectors_are_corrupt() {
        let [_, mut content] = contents();
        for byte in (0..content.len()).step_by(37) {
            content[byte] ^= 1;
            let error = replay(&content, SECOND).unwrap_err().to_string();
            assert!(error.ends_with(&format!("at byte {}", byte - byte % SECTOR_BYTES)), "{error}");
            content[byte] ^= 1;
        }
        assert!(replay(&content, Generation { salt: 78, ..SECOND }).is_err());
        content.fill(0);
        assert!(replay(&content, SECOND).is_err());
    }
}
