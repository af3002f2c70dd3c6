//! Inspects a backup without a cluster.

use std::fmt;
use std::io::{self, Read};

use super::{StoreId, StoreObject, StoreObjectKind};

/// The verified content of a [backup](crate::Channel::backup_store). Reading it needs no channel.
///
/// ```no_run
/// use rgroups::{StoreBackup, StoreObjectKind};
///
/// let backup = StoreBackup::read(std::fs::File::open("shop.backup")?)?;
/// for counter in backup.objects(StoreObjectKind::Counter) {
///     println!("{}: {:?}", counter.name, counter.state);
/// }
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone)]
pub struct StoreBackup(rgroups_store::Backup);

impl StoreBackup {
    /// Reads `input` to its end, and verifies all checksums as a restore does. This blocks, and
    /// takes as much memory as a voter needs for the content.
    ///
    /// # Errors
    /// Returns the errors of `input`. Fails with [`io::ErrorKind::InvalidData`] if the backup is
    /// damaged, truncated or of an unsupported version.
    pub fn read(mut input: impl Read) -> io::Result<Self> {
        rgroups_store::Backup::read(&mut input).map(Self)
    }

    /// Returns the store from which the backup was taken.
    pub fn id(&self) -> StoreId {
        self.0.store()
    }

    /// Returns the [revision](super::Listing::revision) of the content. It is approximately the time of
    /// the last change on the store leader's wall clock, in microseconds since 1970.
    pub fn revision(&self) -> u64 {
        self.0.revision()
    }

    /// Returns the size that counts against the [quota](crate::ChannelBuilder::store_quota), in bytes.
    pub fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    /// Returns the objects of one kind, ordered by name, as they were when the backup was taken. A
    /// restore keeps only the counters, and the map entries that are neither ephemeral nor expired.
    pub fn objects(&self, kind: StoreObjectKind) -> impl Iterator<Item = StoreObject> + '_ {
        self.0.objects(kind.to_store()).map(StoreObject::from_store)
    }
}

impl fmt::Debug for StoreBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreBackup")
            .field("id", &self.id())
            .field("revision", &self.revision())
            .finish_non_exhaustive()
    }
}
