//! A disk for simulated hosts, on which redb and the journal run unchanged.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redb::{BackendError, StorageBackend};
use rgroups_wire::Uuid;
use tokio::sync::mpsc;

use super::database::{Database, attempt, open_redb};
use super::{Job, MAX_BATCH, Stored, SyncTimer, acknowledge, is_close, quarantine};
use crate::{lock, runtime};

/// The unit in which writes are atomic, in bytes.
const SECTOR: usize = 512;
/// The longest time that a sync takes, in milliseconds.
const MAX_SYNC_MS: u64 = 8;
/// The interval at which a hung operation checks whether it can continue.
const HANG_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of writes to a file that count as recent.
const RECENT_WRITES: usize = 32;

/// One data directory on a simulated disk. Clones refer to the same directory.
#[derive(Clone, Debug, Default)]
pub struct SimulatedDisk {
    database: Arc<Mutex<Inode>>,
    journal: Arc<Mutex<Inode>>,
    /// The number of requested syncs, which orders those of different files.
    syncs: Arc<AtomicU64>,
    is_quarantined: Arc<AtomicBool>,
    latency: Arc<Mutex<Latency>>,
    /// Whether a member holds the [`SimulatedLock`].
    is_locked: Arc<AtomicBool>,
    /// The content of the lock file.
    holders: Arc<Mutex<Vec<Uuid>>>,
}

/// The [`DirectoryLock`](super::DirectoryLock) of a simulated disk.
#[derive(Debug)]
pub(crate) struct SimulatedLock {
    is_locked: Arc<AtomicBool>,
    holders: Arc<Mutex<Vec<Uuid>>>,
    is_held: AtomicBool,
}

impl SimulatedLock {
    pub(super) fn try_acquire(&self) -> bool {
        if !self.is_locked.swap(true, Ordering::Relaxed) {
            self.is_held.store(true, Ordering::Relaxed);
        }
        self.is_held.load(Ordering::Relaxed)
    }

    pub(super) fn holders(&self) -> MutexGuard<'_, Vec<Uuid>> {
        lock(&self.holders)
    }
}

impl Drop for SimulatedLock {
    fn drop(&mut self) {
        if *self.is_held.get_mut() {
            self.is_locked.store(false, Ordering::Relaxed);
        }
    }
}

/// The faults that make syncs take longer.
#[derive(Debug, Default)]
struct Latency {
    is_hanging: bool,
    delay: Duration,
}

/// The content and state of one file.
#[derive(Default)]
struct Inode {
    /// What reads return.
    cached: Vec<u8>,
    /// What survives a power cut.
    durable: Vec<u8>,
    /// The number and the changes of each sync that has not completed.
    syncing: VecDeque<(u64, Vec<Change>)>,
    /// The changes since the last sync was requested.
    unsynced: Vec<Change>,
    /// The bytes of the latest writes, newest first.
    recent: VecDeque<Range<usize>>,
    /// Increases with each power cut, which invalidates the open file.
    boot: u64,
    is_open: bool,
    is_failing: bool,
    ignores_syncs: bool,
}

enum Change {
    Write(usize, Vec<u8>),
    Resize(usize),
}

impl Change {
    fn apply(&self, image: &mut Vec<u8>, mut keeps_sector: impl FnMut() -> bool) {
        match self {
            Self::Resize(len) => image.resize(*len, 0),
            Self::Write(offset, bytes) => {
                image.resize(image.len().max(offset + bytes.len()), 0);
                for (old, new) in image[*offset..].chunks_mut(SECTOR).zip(bytes.chunks(SECTOR)) {
                    if keeps_sector() {
                        old[..new.len()].copy_from_slice(new);
                    }
                }
            }
        }
    }
}

impl Inode {
    /// Completes the syncs whose numbers are below `end`.
    fn persist(&mut self, end: u64) {
        let count = self.syncing.partition_point(|(number, _)| *number < end);
        for change in self.syncing.drain(..count).flat_map(|(_, changes)| changes) {
            change.apply(&mut self.durable, || true);
        }
    }

    /// Cuts the power during the sync with the number `interrupted`.
    fn cut_power(&mut self, interrupted: u64, rng: &mut SmallRng) {
        self.persist(interrupted);
        let survival = [0.0, 0.5, 0.95, 1.0][rng.random_range(0..4usize)];
        if let Some((number, changes)) = std::mem::take(&mut self.syncing).pop_front()
            && number == interrupted
        {
            for change in changes {
                change.apply(&mut self.durable, || rng.random_bool(survival));
            }
        }
        self.cached.clone_from(&self.durable);
        self.boot += 1;
        self.is_open = false;
    }

    fn complete_syncs(&mut self) {
        if !self.ignores_syncs {
            self.persist(u64::MAX);
        }
    }

    fn request_sync(&mut self, number: u64) {
        self.syncing.push_back((number, std::mem::take(&mut self.unsynced)));
    }

    /// Returns the offset of a random byte, which is usually part of a recent write.
    fn choose_byte(&self, rng: &mut SmallRng) -> Option<usize> {
        let oldest = rng.random_range(0..self.recent.len().max(1));
        let range = match self.recent.get(rng.random_range(0..=oldest)) {
            Some(range) if range.end <= self.cached.len() && rng.random_bool(0.8) => range.clone(),
            _ => 0..self.cached.len(),
        };
        if range.is_empty() {
            return None;
        }
        // A page has its structure at the start, and often only padding at the end.
        let len = range.len().min([64, SECTOR, usize::MAX][rng.random_range(0..3usize)]);
        Some(range.start + rng.random_range(0..len))
    }

    fn flip(&mut self, offset: usize, bit: u8) {
        for image in [&mut self.cached, &mut self.durable] {
            if let Some(byte) = image.get_mut(offset) {
                *byte ^= 1 << bit;
            }
        }
    }
}

impl std::fmt::Debug for Inode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inode").finish_non_exhaustive()
    }
}

impl SimulatedDisk {
    fn inodes(&self) -> impl Iterator<Item = MutexGuard<'_, Inode>> {
        [lock(&self.database), lock(&self.journal)].into_iter()
    }

    pub(super) fn directory_lock(&self) -> SimulatedLock {
        SimulatedLock {
            is_locked: Arc::clone(&self.is_locked),
            holders: Arc::clone(&self.holders),
            is_held: AtomicBool::new(false),
        }
    }

    /// Completes the syncs that have been requested.
    pub(super) fn complete_syncs(&self) {
        self.inodes().for_each(|mut inode| inode.complete_syncs());
    }

    /// Cuts the power. Of the writes whose sync has not completed, a random part survives.
    pub fn cut_power(&self, seed: u64) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let last = self.syncs.fetch_add(1, Ordering::Relaxed);
        self.inodes().for_each(|mut inode| inode.request_sync(last));
        let first = self.inodes().filter_map(|inode| Some(inode.syncing.front()?.0)).min();
        let interrupted = rng.random_range(first.unwrap_or(last)..=last);
        self.inodes().for_each(|mut inode| inode.cut_power(interrupted, &mut rng));
    }

    /// Flips one random bit of a file, usually in a recent write.
    pub fn flip_bit(&self, seed: u64) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut inode = lock(if rng.random_bool(0.7) { &self.database } else { &self.journal });
        if let Some(offset) = inode.choose_byte(&mut rng) {
            inode.flip(offset, rng.random_range(0..8));
        }
    }

    /// Flips a bit in each byte of the database whose offset `choose` returns for its content.
    #[cfg(test)]
    pub(crate) fn flip_database_bits(&self, bit: u8, choose: impl FnOnce(&[u8]) -> Vec<usize>) {
        let mut inode = lock(&self.database);
        for offset in choose(&inode.cached) {
            inode.flip(offset, bit);
        }
    }

    /// Makes writes fail as on a full disk, or succeed again.
    pub fn set_failing(&self, is_failing: bool) {
        self.inodes().for_each(|mut inode| inode.is_failing = is_failing);
    }

    /// Makes syncs return without making anything durable, or work again.
    pub fn set_ignoring_syncs(&self, ignores_syncs: bool) {
        self.inodes().for_each(|mut inode| inode.ignores_syncs = ignores_syncs);
    }

    /// Makes syncs and the opening of the directory wait, or lets them continue.
    pub fn set_hanging(&self, is_hanging: bool) {
        lock(&self.latency).is_hanging = is_hanging;
    }

    /// Makes each later batch of writes take `delay` longer.
    pub fn set_sync_delay(&self, delay: Duration) {
        lock(&self.latency).delay = delay;
    }

    /// Waits while the disk hangs.
    pub(super) async fn responsive(&self) {
        while lock(&self.latency).is_hanging {
            tokio::time::sleep(HANG_POLL_INTERVAL).await;
        }
    }

    pub(super) fn quarantine(&self) {
        self.is_quarantined.store(true, Ordering::Relaxed);
    }

    pub(super) fn open(&self) -> io::Result<(Database, Stored)> {
        const LOCKED: &str = "it is locked by another member";
        let opened = attempt("use", None, || {
            if self.is_quarantined.load(Ordering::Relaxed) {
                return Err(quarantine::refusal().into());
            }
            let file = File::open(&self.database, &self.syncs).ok_or(LOCKED)?;
            let journal = File::open(&self.journal, &self.syncs).ok_or(LOCKED)?;
            Database::load(open_redb(file)?.ok_or(LOCKED)?, Box::new(journal), 0, None)
        })?;
        self.complete_syncs();
        Ok(opened)
    }

    /// Executes `jobs`. A sync takes virtual time, in which the power can be cut.
    pub(super) async fn write(
        self,
        mut database: Database,
        mut jobs: mpsc::UnboundedReceiver<Job>,
        failure: Arc<OnceLock<io::Error>>,
        timer: SyncTimer,
    ) {
        let mut batch = Vec::new();
        while jobs.recv_many(&mut batch, MAX_BATCH).await > 0 {
            let _measurement = timer.start();
            if let Err(why) = database.commit(batch.iter().flat_map(|(writes, _)| writes)) {
                let _ = failure.set(why);
                return;
            }
            let usual = Duration::from_millis(1 + runtime::random() % MAX_SYNC_MS);
            let delay = lock(&self.latency).delay;
            tokio::time::sleep(usual.saturating_add(delay)).await;
            self.responsive().await;
            self.complete_syncs();
            if batch.iter().any(is_close) {
                drop(database);
                return acknowledge(&mut batch);
            }
            acknowledge(&mut batch);
        }
    }
}

#[derive(Debug)]
struct File {
    inode: Arc<Mutex<Inode>>,
    boot: u64,
    syncs: Arc<AtomicU64>,
}

impl File {
    /// Returns `None` if the file is open already.
    fn open(inode: &Arc<Mutex<Inode>>, syncs: &Arc<AtomicU64>) -> Option<Self> {
        let mut state = lock(inode);
        if std::mem::replace(&mut state.is_open, true) {
            return None;
        }
        Some(Self { inode: Arc::clone(inode), boot: state.boot, syncs: Arc::clone(syncs) })
    }

    fn inode(&self) -> io::Result<MutexGuard<'_, Inode>> {
        let inode = lock(&self.inode);
        if inode.boot == self.boot { Ok(inode) } else { Err(io::Error::other("the power was cut")) }
    }

    fn change(&self, change: Change) -> io::Result<()> {
        let inode = &mut *self.inode()?;
        if inode.is_failing {
            return Err(io::ErrorKind::StorageFull.into());
        }
        change.apply(&mut inode.cached, || true);
        if let Change::Write(offset, bytes) = &change {
            inode.recent.push_front(*offset..offset + bytes.len());
            inode.recent.truncate(RECENT_WRITES);
        }
        inode.unsynced.push(change);
        Ok(())
    }
}

impl Drop for File {
    fn drop(&mut self) {
        if let Ok(mut inode) = self.inode() {
            inode.is_open = false;
        }
    }
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.inode()?.cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let inode = self.inode()?;
        let bytes = inode.cached.get(offset as usize..offset as usize + out.len());
        out.copy_from_slice(bytes.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.change(Change::Resize(len as usize))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.inode()?.request_sync(self.syncs.fetch_add(1, Ordering::Relaxed));
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.change(Change::Write(offset as usize, data.to_vec()))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::types::Vote;
    use crate::storage::Write;
    use crate::storage::tests::{entry, reset};

    #[test]
    fn entry_or_vote_takes_one_sync() {
        let disk = SimulatedDisk::default();
        let (mut database, _) = disk.open().unwrap();
        database.commit([reset()].iter()).unwrap();
        for write in [Write::Append(vec![entry(1, 100_000)]), Write::Vote(Vote::new(2, 1))] {
            let before = disk.syncs.load(Ordering::Relaxed);
            database.commit([write].iter()).unwrap();
            assert_eq!(disk.syncs.load(Ordering::Relaxed), before + 1);
        }
    }
}
