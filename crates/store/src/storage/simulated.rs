//! A disk for simulated hosts, on which redb and the journal run unchanged.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use redb::{BackendError, StorageBackend};
use tokio::sync::mpsc;

use super::database::{Database, builder};
use super::{Job, MAX_BATCH, Stored, SyncTimer, acknowledge, is_close};
use crate::{lock, runtime};

/// The unit in which writes are atomic, in bytes.
const SECTOR: usize = 512;
/// The longest time that a sync takes, in milliseconds.
const MAX_SYNC_MS: u64 = 8;
/// The interval at which a hung operation checks whether it can continue.
const HANG_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One data directory on a simulated disk. Clones refer to the same directory.
#[derive(Clone, Debug, Default)]
pub struct SimulatedDisk {
    database: Arc<Mutex<Inode>>,
    journal: Arc<Mutex<Inode>>,
    latency: Arc<Mutex<Latency>>,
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
    /// The changes that `durable` lacks, in groups that a sync separates.
    pending: Vec<Vec<Change>>,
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
    fn persist(&mut self, groups: usize) {
        for change in self.pending.drain(..groups).flatten() {
            change.apply(&mut self.durable, || true);
        }
    }

    fn cut_power(&mut self, rng: &mut SmallRng) {
        self.persist(rng.random_range(0..self.pending.len().max(1)));
        let survival = [0.0, 0.5, 0.95, 1.0][rng.random_range(0..4usize)];
        for change in std::mem::take(&mut self.pending).into_iter().take(1).flatten() {
            change.apply(&mut self.durable, || rng.random_bool(survival));
        }
        self.cached.clone_from(&self.durable);
        self.boot += 1;
        self.is_open = false;
    }

    fn complete_syncs(&mut self) {
        if !self.ignores_syncs {
            self.persist(self.pending.len().saturating_sub(1));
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

    /// Completes the syncs that have been requested.
    pub(super) fn complete_syncs(&self) {
        self.inodes().for_each(|mut inode| inode.complete_syncs());
    }

    /// Cuts the power. Of the writes whose sync has not completed, a random part survives.
    pub fn cut_power(&self, seed: u64) {
        let mut rng = SmallRng::seed_from_u64(seed);
        self.inodes().for_each(|mut inode| inode.cut_power(&mut rng));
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

    pub(super) fn open(&self) -> Result<(Database, Stored), String> {
        let fail = |why: &dyn std::fmt::Display| format!("cannot use the simulated disk: {why}");
        let open = |inode| File::open(inode).ok_or_else(|| fail(&"it is locked by another member"));
        let file = open(&self.database)?;
        let journal = Box::new(open(&self.journal)?);
        let redb = builder().create_with_backend(file).map_err(|error| fail(&error))?;
        let opened = Database::load(redb, journal, 0, None).map_err(|error| fail(&error))?;
        self.complete_syncs();
        Ok(opened)
    }

    /// Executes `jobs`. A sync takes virtual time, in which the power can be cut.
    pub(super) async fn write(
        self,
        mut database: Database,
        mut jobs: mpsc::UnboundedReceiver<Job>,
        failure: Arc<OnceLock<String>>,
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
}

impl File {
    /// Returns `None` if the file is open already.
    fn open(inode: &Arc<Mutex<Inode>>) -> Option<Self> {
        let mut state = lock(inode);
        if std::mem::replace(&mut state.is_open, true) {
            return None;
        }
        Some(Self { inode: Arc::clone(inode), boot: state.boot })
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
        match inode.pending.last_mut() {
            Some(group) => group.push(change),
            None => inode.pending.push(vec![change]),
        }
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
        self.inode()?.pending.push(Vec::new());
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.change(Change::Write(offset as usize, data.to_vec()))?)
    }
}
