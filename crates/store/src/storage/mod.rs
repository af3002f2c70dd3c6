//! A replica's persistent data. Writes are applied in order, in batches with one sync each, outside
//! the task that runs Raft. Without a data directory they are discarded.

mod database;
mod directory_lock;
mod disk_thread;
mod journal;
mod quarantine;
mod reopening;
#[cfg(feature = "testing")]
mod simulated;
#[cfg(test)]
mod tests;
mod timer;
mod verified;

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use self::database::Database;
pub(crate) use self::directory_lock::DirectoryLock;
pub(crate) use self::quarantine::quarantine;
pub(crate) use self::reopening::check_space;
#[cfg(feature = "testing")]
pub use self::simulated::SimulatedDisk;
pub(crate) use self::timer::SyncTimer;
use crate::Medium;
use crate::corruption::Corruption;
use crate::message::Identity;
use crate::replica::types::{Entry, LogId, NodeId, SnapshotMeta, Vote};
use crate::state::{Snapshot, State};

/// The files of a data directory on which a replica holds locks.
pub const LOCKED_FILES: [&str; 3] = [directory_lock::FILE, database::FILE, journal::FILE];

/// The maximum number of jobs in one transaction.
const MAX_BATCH: usize = 1024;

/// Identifies a replica and its store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Meta {
    pub(crate) cluster: String,
    pub(crate) id: NodeId,
    pub(crate) store: Option<Identity>,
    /// Whether the replica takes part in Raft for `store`, or only knows that it exists.
    pub(crate) has_copy: bool,
}

/// The persistent data at the start.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    pub(crate) meta: Option<Meta>,
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) log: Vec<Entry>,
    pub(crate) snapshot: Option<(SnapshotMeta, State)>,
}

#[derive(Debug)]
pub(crate) enum Write {
    /// Sets the identity, and removes the vote, the log and the snapshot's description.
    Reset(Meta),
    Vote(Vote),
    Append(Vec<Entry>),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to this one.
    Purge(LogId),
    /// Adds the chunk with this index to the next snapshot. Index 0 begins it.
    Chunk(u64, Bytes),
    /// Replaces the snapshot by the next one.
    Snapshot(SnapshotMeta),
    /// Keeps a backup of a store that the replica gives up.
    Retire(Snapshot),
    Close,
    /// Changes nothing, but makes the disk write and sync.
    Probe,
    /// Sets the identity, and keeps everything else.
    Meta(Meta),
}

type Job = (Vec<Write>, oneshot::Sender<()>);

/// A handle to the storage. After one failed write, all fail.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    jobs: Option<mpsc::UnboundedSender<Job>>,
    failure: Arc<OnceLock<io::Error>>,
}

impl Storage {
    /// Opens the storage and reads it. The error says what failed, and where.
    pub(crate) async fn open(medium: &Medium, timer: SyncTimer) -> io::Result<(Self, Stored)> {
        let (sender, jobs) = mpsc::unbounded_channel();
        let storage = Self { jobs: Some(sender), failure: Arc::default() };
        let failure = Arc::clone(&storage.failure);
        match medium {
            Medium::Memory => Ok((Self::default(), Stored::default())),
            Medium::Directory(path) => {
                let path = path.clone();
                let salt = crate::runtime::random() as u32;
                let opening =
                    disk_thread::start(move |result| match Database::open_directory(&path, salt) {
                        Ok((database, stored)) => {
                            let _ = result.send(Ok(stored));
                            write_blocking(database, jobs, &failure, &timer);
                        }
                        Err(why) => drop(result.send(Err(why))),
                    });
                Ok((storage, opening.await?))
            }
            #[cfg(feature = "testing")]
            Medium::Simulated(disk) => {
                disk.responsive().await;
                let (database, stored) = disk.open()?;
                crate::runtime::spawn(disk.clone().write(database, jobs, failure, timer));
                Ok((storage, stored))
            }
        }
    }

    /// Returns why a write has failed.
    pub(crate) fn failure(&self) -> Option<io::Error> {
        self.failure.get().map(duplicate)
    }

    pub(crate) fn is_durable(&self) -> bool {
        self.jobs.is_some()
    }

    /// Queues `writes` as one atomic change. The future tells when they, and all earlier ones, are
    /// durable.
    pub(crate) fn write(&self, writes: Vec<Write>) -> impl Future<Output = io::Result<()>> + use<> {
        let (done, result) = oneshot::channel();
        match &self.jobs {
            Some(jobs) => drop(jobs.send((writes, done))),
            None => drop(done.send(())),
        }
        let failure = Arc::clone(&self.failure);
        async move {
            result.await.map_err(|_| match failure.get() {
                Some(error) => duplicate(error),
                None => io::Error::other("the storage is closed"),
            })
        }
    }
}

fn duplicate(error: &io::Error) -> io::Error {
    Corruption::rephrase(error, error.to_string())
}

fn is_close((writes, _): &Job) -> bool {
    matches!(writes.last(), Some(Write::Close))
}

fn acknowledge(batch: &mut Vec<Job>) {
    batch.drain(..).for_each(|(_, done)| done.send(()).unwrap_or(()));
}

fn write_blocking(
    mut database: Database,
    mut jobs: mpsc::UnboundedReceiver<Job>,
    failure: &OnceLock<io::Error>,
    timer: &SyncTimer,
) {
    let mut batch = Vec::new();
    while jobs.blocking_recv_many(&mut batch, MAX_BATCH) > 0 {
        let _measurement = timer.start();
        if let Err(why) = database.commit(batch.iter().flat_map(|(writes, _)| writes)) {
            let _ = failure.set(why);
            return;
        }
        if batch.iter().any(is_close) {
            drop(database);
            return acknowledge(&mut batch);
        }
        acknowledge(&mut batch);
    }
}
