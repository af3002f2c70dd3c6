//! The Raft log. All retained entries are in memory, and every change also goes to the storage.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex};

use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, RaftLogReader};

use super::audit::Audit;
use super::types::{Entry, LogId, Types, Vote};
use crate::storage::{Storage, Write};
use crate::{lock, runtime};

/// The size at which an append request ends, in bytes.
const APPEND_BYTES: u64 = 1_000_000;
/// About the memory that an entry needs besides its payload, in bytes.
const ENTRY_OVERHEAD: u64 = 200;

#[derive(Clone, Debug)]
pub(super) struct Log {
    content: Arc<Mutex<Content>>,
    storage: Storage,
    pub(super) audit: Audit,
}

#[derive(Debug, Default)]
struct Content {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: BTreeMap<u64, Entry>,
    bytes: u64,
}

pub(super) fn size(entry: &Entry) -> u64 {
    match &entry.payload {
        EntryPayload::Normal(payload) => payload.0.len() as u64 + ENTRY_OVERHEAD,
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_OVERHEAD,
    }
}

impl Content {
    fn insert(&mut self, entry: Entry) {
        self.bytes += size(&entry);
        self.bytes -= self.entries.insert(entry.log_id.index, entry).as_ref().map_or(0, size);
    }

    fn last(&self) -> Option<LogId> {
        self.entries.values().next_back().map(|entry| entry.log_id).or(self.purged)
    }
}

impl Log {
    pub(super) fn new(
        storage: Storage,
        vote: Option<Vote>,
        purged: Option<LogId>,
        entries: Vec<Entry>,
    ) -> Self {
        let audit = Audit::default();
        audit.note_appended(&entries);
        let mut content = Content { vote, purged, ..Content::default() };
        entries.into_iter().for_each(|entry| content.insert(entry));
        Self { content: Arc::new(Mutex::new(content)), storage, audit }
    }

    pub(super) fn last(&self) -> Option<LogId> {
        lock(&self.content).last()
    }

    pub(super) fn bytes(&self) -> u64 {
        lock(&self.content).bytes
    }

    /// Returns whether a leader has ever sent this log a command.
    pub(super) fn has_commands(&self) -> bool {
        let content = lock(&self.content);
        let is_command = |entry: &Entry| matches!(entry.payload, EntryPayload::Normal(_));
        content.purged.is_some() || content.entries.values().any(is_command)
    }

    /// Returns the entries in `range`. Fails if one is damaged.
    pub(super) fn entries(&self, range: impl RangeBounds<u64>) -> io::Result<Vec<Entry>> {
        let content = lock(&self.content);
        self.audit.verify(content.entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    /// Returns the last entry that is followed by at least `bytes` of others.
    pub(super) fn index_before_tail(&self, bytes: u64) -> Option<u64> {
        let mut tail = 0;
        for (index, entry) in lock(&self.content).entries.iter().rev() {
            if tail >= bytes {
                return Some(*index);
            }
            tail += size(entry);
        }
        None
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        self.entries(range)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (_, entry) in lock(&self.content).entries.range(start..end.max(start)) {
            entries.push(entry.clone());
            bytes += size(entry);
            if bytes >= APPEND_BYTES {
                break;
            }
        }
        self.audit.verify(entries)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(lock(&self.content).vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let content = lock(&self.content);
        Ok(LogState { last_purged_log_id: content.purged, last_log_id: content.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.storage.write(vec![Write::Vote(*vote)]).await?;
        lock(&self.content).vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        self.audit.note_appended(&entries);
        let mut content = lock(&self.content);
        entries.iter().for_each(|entry| content.insert(entry.clone()));
        // The leader replicates the entries while it syncs them.
        let synced = self.storage.write(vec![Write::Append(entries)]);
        runtime::spawn(async move { flushed.io_completed(synced.await) });
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index + 1);
        {
            let mut content = lock(&self.content);
            let removed = content.entries.split_off(&from);
            content.bytes -= removed.values().map(size).sum::<u64>();
        }
        self.storage.write(vec![Write::Truncate(from)]).await
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        let mut content = lock(&self.content);
        let kept = content.entries.split_off(&(last.index + 1));
        let removed = std::mem::replace(&mut content.entries, kept);
        content.bytes -= removed.values().map(size).sum::<u64>();
        content.purged = Some(last);
        // Later writes follow this one, and fail if it does.
        drop(self.storage.write(vec![Write::Purge(last)]));
        Ok(())
    }
}
