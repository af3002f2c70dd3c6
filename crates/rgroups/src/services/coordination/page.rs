//! The pages of a listing, and the positions between them.

use bytes::Bytes;
use rgroups_store::{self as store, PageRequest};

use super::CoordinationErrorKind as Kind;

/// A part of a listing. Returned by [`Map::list_page`](super::Map::list_page) and
/// [`StoreObjects::list_page`](super::StoreObjects::list_page).
///
/// # Consistency
/// Each page is one linearizable read, but the store can change between two pages. An item that
/// exists throughout the listing appears exactly once, and one that is added or removed meanwhile at
/// most once. Pages with the same revision show the same state.
///
/// To arrive at a consistent state of a map, also apply the [changes](super::Map::changes_after) after
/// the first page's revision, at least up to that of the last page.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Page<T> {
    /// The [revision](super::Listing::revision) at which this page was read.
    pub revision: u64,
    /// The items, in the order of their encoded keys or their names. A page ends before its limit once
    /// it has reached 128 KB, so only `next` tells whether the listing is complete.
    pub items: Vec<T>,
    /// The position from which the listing continues, or `None` if this is the last page.
    pub next: Option<PageCursor>,
}

/// A position in a listing; see [`Page::next`].
///
/// It contains the preceding key or name. The voters keep nothing for it, so it never expires, and
/// any member can use it, also after that item has been removed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PageCursor(pub(super) Bytes);

impl PageCursor {
    /// Returns the cursor's encoding, for example to pass it to another process.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Creates a cursor from the result of [`PageCursor::as_bytes`]. Other bytes select an arbitrary
    /// position, but never items outside the listing's prefix.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }

    /// Returns the position after `page`, unless it is the last one.
    pub(super) fn after<K: AsRef<[u8]>, V>(page: &store::Page<(K, V)>) -> Option<Self> {
        let (key, _) = page.items.last()?;
        page.has_more.then(|| Self::from_bytes(key.as_ref()))
    }
}

pub(super) fn page_request(
    prefix: &Bytes,
    limit: usize,
    after: Option<&PageCursor>,
) -> Result<PageRequest, Kind> {
    if limit == 0 {
        return Err(Kind::InvalidArgument("the limit is 0: expected at least 1".to_owned()));
    }
    Ok(PageRequest {
        prefix: prefix.clone(),
        after: after.map(|cursor| cursor.0.clone()),
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
    })
}
