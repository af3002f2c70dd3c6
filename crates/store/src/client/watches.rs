//! The client's watches. Each remembers its revision, from which it resumes on a new connection.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::{Record, Update, Watch, WatchId};

pub(crate) type Sink = Box<dyn FnMut(Update) + Send>;

struct Active {
    watch: Watch,
    sink: Sink,
    /// The entries of the next [`Update::Content`].
    pages: Vec<(Bytes, Record)>,
}

#[derive(Default)]
pub(super) struct Watches(BTreeMap<WatchId, Active>);

impl Watches {
    pub(super) fn add(&mut self, id: WatchId, watch: Watch, sink: Sink) {
        self.0.insert(id, Active { watch, sink, pages: Vec::new() });
    }

    pub(super) fn remove(&mut self, id: WatchId) {
        self.0.remove(&id);
    }

    pub(super) fn add_page(&mut self, id: WatchId, entries: Vec<(Bytes, Record)>) {
        if let Some(active) = self.0.get_mut(&id) {
            active.pages.extend(entries);
        }
    }

    pub(super) fn deliver(&mut self, id: WatchId, mut update: Update) {
        let Some(active) = self.0.get_mut(&id) else { return };
        if let Update::Content(entries, _) = &mut update {
            active.pages.append(entries);
            *entries = std::mem::take(&mut active.pages);
        }
        if let Watch::Map { after, .. } = &mut active.watch
            && let Update::Content(_, at) | Update::Changes(_, at) | Update::Missed(at) = update
        {
            *after = Some(at);
        }
        (active.sink)(update);
    }

    /// Handles the move to another store, whose revisions are unrelated.
    pub(super) fn restart(&mut self) {
        for active in self.0.values_mut() {
            if let Watch::Map { after, .. } = &mut active.watch
                && after.take().is_some()
            {
                (active.sink)(Update::StateLost);
            }
        }
    }

    /// Returns the watches to register on a new connection.
    pub(super) fn resume(&mut self) -> Vec<(WatchId, Watch)> {
        self.0.values_mut().for_each(|active| active.pages.clear());
        self.0.iter().map(|(id, active)| (*id, active.watch.clone())).collect()
    }
}
