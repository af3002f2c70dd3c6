//! The client's watches. Each remembers its revision, from which it resumes on a new connection.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use crate::{Record, Update, Watch, WatchId, lock};

pub(crate) type Sink = Box<dyn FnMut(Update) + Send>;

struct Active {
    watch: Watch,
    sink: Sink,
    /// The entries of the next [`Update::Content`].
    pages: Vec<(Bytes, Record)>,
}

/// The revision that the watches of the current connection have reached, at least. They share it, so
/// that advancing it costs nothing per watch.
#[derive(Debug, Default)]
pub(crate) struct WatchProgress {
    revision: u64,
    /// The watches of maps that have had an update on this connection.
    watches: BTreeSet<WatchId>,
}

impl WatchProgress {
    pub(crate) fn of(&self, id: WatchId) -> Option<u64> {
        self.watches.contains(&id).then_some(self.revision)
    }
}

pub(super) struct Watches {
    active: BTreeMap<WatchId, Active>,
    progress: Arc<Mutex<WatchProgress>>,
}

impl Watches {
    pub(super) fn new(progress: Arc<Mutex<WatchProgress>>) -> Self {
        Self { active: BTreeMap::new(), progress }
    }

    pub(super) fn close(&mut self) {
        self.active.clear();
    }

    pub(super) fn add(&mut self, id: WatchId, watch: Watch, sink: Sink) {
        self.active.insert(id, Active { watch, sink, pages: Vec::new() });
    }

    pub(super) fn remove(&mut self, id: WatchId) {
        self.active.remove(&id);
        lock(&self.progress).watches.remove(&id);
    }

    pub(super) fn add_page(&mut self, id: WatchId, entries: Vec<(Bytes, Record)>) {
        if let Some(active) = self.active.get_mut(&id) {
            active.pages.extend(entries);
        }
    }

    pub(super) fn deliver(&mut self, id: WatchId, mut update: Update) {
        let Some(active) = self.active.get_mut(&id) else { return };
        if let Update::Content(entries, _) = &mut update {
            active.pages.append(entries);
            *entries = std::mem::take(&mut active.pages);
        }
        let revision = match update {
            Update::Content(_, at) | Update::Changes(_, at) | Update::Missed(at) => Some(at),
            Update::Leader(_) | Update::StateLost => None,
        };
        (active.sink)(update);
        if let Watch::Map { after, .. } = &mut active.watch
            && revision.is_some()
        {
            *after = revision;
            lock(&self.progress).watches.insert(id);
        }
    }

    pub(super) fn advance_to(&self, revision: u64) {
        lock(&self.progress).revision = revision;
    }

    /// Passes the progress of the previous connection to each watch.
    pub(super) fn end_connection(&mut self) {
        for (id, active) in &mut self.active {
            let progress = lock(&self.progress).of(*id);
            if let Some(revision) = progress
                && let Watch::Map { after: Some(after), .. } = &mut active.watch
                && *after < revision
            {
                *after = revision;
                (active.sink)(Update::Changes(Vec::new(), revision));
            }
            active.pages.clear();
        }
        *lock(&self.progress) = WatchProgress::default();
    }

    /// Handles the move to another store, whose revisions are unrelated.
    pub(super) fn restart(&mut self) {
        for active in self.active.values_mut() {
            if let Watch::Map { after, .. } = &mut active.watch
                && after.take().is_some()
            {
                (active.sink)(Update::StateLost);
            }
        }
    }

    /// Returns the watches to register on a new connection.
    pub(super) fn resume(&self) -> Vec<(WatchId, Watch)> {
        self.active.iter().map(|(id, active)| (*id, active.watch.clone())).collect()
    }
}
