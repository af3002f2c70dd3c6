//! Verifies every page that redb reads.
//!
//! redb checks its own checksums only when it opens a file. Afterwards, it may panic on a damaged
//! page, or copy it and give the copy a valid checksum.

use std::io;
use std::ops::Bound;
use std::sync::{Arc, Mutex, OnceLock};

use redb::{BackendError, StorageBackend};

use crate::lock;

/// The size of redb's smallest page. Except for the header, it reads and writes whole blocks.
const BLOCK_BYTES: usize = 4096;

/// A file whose reads fail if a block has changed since it was last written or first read.
#[derive(Debug)]
pub(super) struct VerifiedFile<F> {
    file: F,
    /// The CRC-32 of each block, if it is known.
    checksums: Mutex<Vec<Option<u32>>>,
    damage: Damage,
}

/// The offset of the first damaged block that was read.
pub(super) type Damage = Arc<OnceLock<u64>>;

impl<F> VerifiedFile<F> {
    pub(super) fn new(file: F, damage: Damage) -> Self {
        Self { file, checksums: Mutex::default(), damage }
    }

    /// Calls `visit` for each block that `bytes` overlap at `offset`, with its offset, its known
    /// checksum, and the checksum of its part of `bytes` if they cover it.
    fn visit_blocks(
        &self,
        mut offset: u64,
        mut bytes: &[u8],
        visit: impl Fn(u64, &mut Option<u32>, Option<u32>),
    ) {
        let mut checksums = lock(&self.checksums);
        while !bytes.is_empty() {
            let index = (offset / BLOCK_BYTES as u64) as usize;
            if index >= checksums.len() {
                checksums.resize(index + 1, None);
            }
            let len = bytes.len().min(BLOCK_BYTES - (offset % BLOCK_BYTES as u64) as usize);
            let actual = (len == BLOCK_BYTES).then(|| crc32fast::hash(&bytes[..len]));
            visit(offset, &mut checksums[index], actual);
            offset += len as u64;
            bytes = &bytes[len..];
        }
    }
}

impl<F: StorageBackend> StorageBackend for VerifiedFile<F> {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)?;
        self.visit_blocks(offset, out, |offset, known, actual| {
            if let Some(actual) = actual
                && *known.get_or_insert(actual) != actual
            {
                let _ = self.damage.set(offset);
            }
        });
        match self.damage.get() {
            Some(_) => Err(io::Error::from(io::ErrorKind::InvalidData).into()),
            None => Ok(()),
        }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let result = self.file.write(offset, data);
        self.visit_blocks(offset, data, |_, known, actual| {
            *known = if result.is_ok() { actual } else { None };
        });
        result
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        lock(&self.checksums).truncate((len / BLOCK_BYTES as u64) as usize);
        self.file.set_len(len)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.try_lock_range(start, end)
    }

    fn try_lock_shared_range(
        &self,
        start: Bound<u64>,
        end: Bound<u64>,
    ) -> Result<bool, BackendError> {
        self.file.try_lock_shared_range(start, end)
    }

    fn lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_range(start, end)
    }

    fn lock_shared_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.lock_shared_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.file.unlock_range(start, end)
    }

    fn query_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.file.query_lock_range(start, end)
    }
}
