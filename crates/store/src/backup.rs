//! Reads a backup without a running store.

use std::io::{self, Read};

use crate::state::{Decoder, Snapshot, SnapshotError};
use crate::{Object, ObjectKind, StoreId};

/// The number of bytes that are decoded at a time.
const READ_BYTES: u64 = 500_000;

/// The verified content of a backup.
#[derive(Clone, Debug)]
pub struct Backup(Snapshot);

impl Backup {
    /// Reads `input` to its end, with the checks of a restore.
    ///
    /// # Errors
    /// Returns the errors of `input`, and [`io::ErrorKind::InvalidData`] for an invalid backup.
    pub fn read(input: &mut dyn Read) -> io::Result<Self> {
        let invalid = |error: SnapshotError| {
            io::Error::new(io::ErrorKind::InvalidData, format!("the backup is invalid: {error}"))
        };
        let mut decoder = Decoder::default();
        let mut chunk = Vec::new();
        while (&mut *input).take(READ_BYTES).read_to_end(&mut chunk)? > 0 {
            decoder.push(&chunk).map_err(invalid)?;
            chunk.clear();
        }
        decoder.finish().map(Self).map_err(invalid)
    }

    /// Returns the store from which the backup was taken.
    pub fn store(&self) -> StoreId {
        self.0.identity.id
    }

    /// Returns the revision, which is also a time in microseconds since 1970.
    pub fn revision(&self) -> u64 {
        self.0.state.time
    }

    /// Returns the size that counts against the quota, in bytes.
    pub fn bytes(&self) -> u64 {
        self.0.state.bytes()
    }

    /// Returns the objects of one kind, ordered by name.
    pub fn objects(&self, kind: ObjectKind) -> impl Iterator<Item = (String, Object)> + '_ {
        self.0.state.objects(kind, String::new(), self.revision())
    }
}
