//! Answers listings. A page costs one search in a tree, and time in proportion to its own size.

use std::ops::Bound;

use bytes::Bytes;
use serde::Serialize;

use super::State;
use crate::message::encoded_len;
use crate::{LockName, Object, ObjectKind, Page, PageRequest, Record};

/// The size at which a page ends before its limit, in bytes. A page shares its stream with the
/// member's other results, which wait behind it.
pub(crate) const LISTING_PAGE_BYTES: usize = 128_000;

impl PageRequest {
    /// Returns the key at which the search starts. No key of the page is lower.
    fn start(&self) -> &Bytes {
        self.after.as_ref().map_or(&self.prefix, |after| after.max(&self.prefix))
    }

    /// Takes the page from the ordered items that begin at [`Self::start`].
    fn select<K: AsRef<[u8]> + Serialize, V: Serialize>(
        &self,
        items: impl Iterator<Item = (K, V)>,
        revision: u64,
    ) -> Page<(K, V)> {
        let mut page = Page { revision, items: Vec::new(), has_more: false };
        let mut bytes = 0;
        for item in items {
            let key = item.0.as_ref();
            if self.after.as_deref() == Some(key) {
                continue;
            }
            if !key.starts_with(&self.prefix) {
                break;
            }
            if page.items.len() >= self.limit as usize || bytes >= LISTING_PAGE_BYTES {
                page.has_more = true;
                break;
            }
            bytes += encoded_len(&item);
            page.items.push(item);
        }
        page
    }
}

impl State {
    pub(super) fn list_entries(&self, map: &str, request: &PageRequest) -> Page<(Bytes, Record)> {
        let entries = self.maps.entries(map);
        let start = Bound::Included(request.start().clone());
        let range = entries.range::<Bytes, _>((start, Bound::Unbounded));
        request.select(range.map(|(key, record)| (key.clone(), record.clone())), self.time)
    }

    pub(super) fn list_objects(
        &self,
        kind: ObjectKind,
        request: &PageRequest,
        now: u64,
    ) -> Page<(String, Object)> {
        let start = String::from_utf8_lossy(request.start()).into_owned();
        request.select(self.objects(kind, start, now), self.time)
    }

    /// Returns the objects of one kind in the order of their names, from the name `start` on.
    pub(crate) fn objects(
        &self,
        kind: ObjectKind,
        start: String,
        now: u64,
    ) -> Box<dyn Iterator<Item = (String, Object)> + Send + '_> {
        match kind {
            ObjectKind::Map => Box::new(self.maps.starting_at(start).map(|(name, entries)| {
                (name.to_owned(), Object::Map { entries: entries.len() as u64 })
            })),
            ObjectKind::Counter => Box::new(self.counters.range(start..).map(|(name, counter)| {
                let super::Counter { value, is_suspect } = *counter;
                (name.clone(), Object::Counter { value, is_suspect })
            })),
            ObjectKind::Lock(kind) => {
                let locks = self.locks.starting_at(LockName { kind, name: start });
                let locks = locks.take_while(move |(lock, _)| lock.kind == kind);
                Box::new(locks.map(move |(lock, permits)| {
                    let status = self.lock_status(lock, now);
                    (lock.name.clone(), Object::Lock { permits, status })
                }))
            }
        }
    }
}
