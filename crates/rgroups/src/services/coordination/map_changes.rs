//! Change notifications of a map.

use std::collections::VecDeque;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use rgroups_store::Change;
use serde::de::DeserializeOwned;

use super::map_keys::decode_key;
use super::service::WatchGuard;
use crate::codec::{Cbor, Codec, decode};
use crate::watch::{Listener, Watch, stream};

/// The size of the unread changes beyond which they are dropped, in bytes.
const CAPACITY: usize = 16_000_000;

/// An event of a [`Map`](super::Map).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MapEvent<K, V> {
    /// A key was inserted or updated.
    Set {
        /// The key.
        key: K,
        /// The new value.
        value: V,
        /// The previous value, if there was one.
        before: Option<V>,
        /// The revision of the operation, which all its events share.
        revision: u64,
    },
    /// A key was removed or has expired.
    Removed {
        /// The key.
        key: K,
        /// The removed value.
        before: V,
        /// The revision of the operation, which all its events share.
        revision: u64,
    },
    /// Another store has replaced the previous one, so acknowledged writes may have been lost. This
    /// event is never dropped. The differences follow as ordinary events, or as `Missed`.
    StateLost,
    /// Events were dropped, because the reader lagged or the voters no longer had them. Read the
    /// entries again.
    Missed,
    /// A changed entry does not have this map's types.
    Undecodable {
        /// The decoding error.
        reason: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item {
    Change(Change),
    StateLost,
    Missed,
}

/// The unread items of one subscriber.
#[derive(Debug, Default)]
pub(super) struct ChangeQueue {
    items: VecDeque<Item>,
    bytes: usize,
    pub(super) is_closed: bool,
}

impl Item {
    fn size(&self) -> usize {
        let Self::Change(Change { key, before, after, .. }) = self else { return 0 };
        size_of::<Self>() + before.iter().chain(after).chain([key]).map(Bytes::len).sum::<usize>()
    }
}

impl ChangeQueue {
    /// Appends all of `items`, after dropping the earlier changes if there are too many.
    pub(super) fn extend(&mut self, items: &[Item]) {
        if self.bytes > CAPACITY {
            let was_lost = self.items.contains(&Item::StateLost);
            self.items = was_lost.then_some(Item::StateLost).into_iter().collect();
            self.items.push_back(Item::Missed);
            self.bytes = 0;
        }
        self.bytes += items.iter().map(Item::size).sum::<usize>();
        self.items.extend(items.iter().cloned());
    }
}

/// A [`Stream`](futures_core::Stream) of a map's events. Created by
/// [`Map::changes_after`](super::Map::changes_after) and
/// [`MapReplica::changes`](super::MapReplica::changes).
///
/// It applies no backpressure: about 16 MB of events are buffered, and [`MapEvent::Missed`] replaces
/// them if more arrive. The stream ends when the channel is closed and all events have been read.
pub struct MapChanges<K, V, C = Cbor> {
    queue: Arc<Watch<ChangeQueue>>,
    _watch: Arc<WatchGuard>,
    listener: Listener,
    types: PhantomData<fn() -> (K, V)>,
    codec: PhantomData<fn() -> C>,
}

impl<K, V, C> MapChanges<K, V, C> {
    pub(super) fn new(queue: Arc<Watch<ChangeQueue>>, watch: Arc<WatchGuard>) -> Self {
        let listener = Listener::default();
        Self { queue, _watch: watch, listener, types: PhantomData, codec: PhantomData }
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned, C: Codec> MapChanges<K, V, C> {
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<MapEvent<K, V>>> {
        let next = ready!(self.listener.poll(&self.queue, cx, |queue| {
            let next = queue.items.pop_front();
            queue.bytes -= next.as_ref().map_or(0, Item::size);
            (next.is_some() || queue.is_closed).then_some(next)
        }));
        Poll::Ready(next.map(|item| match item {
            Item::Change(change) => {
                Self::typed(change).unwrap_or_else(|reason| MapEvent::Undecodable { reason })
            }
            Item::StateLost => MapEvent::StateLost,
            Item::Missed => MapEvent::Missed,
        }))
    }

    fn typed(Change { revision, key, before, after }: Change) -> Result<MapEvent<K, V>, String> {
        let key = decode_key::<C, K>(&key)?;
        let value = |bytes: Bytes| decode::<C, V>(&bytes);
        Ok(match after {
            Some(after) => {
                let before = before.map(value).transpose()?;
                MapEvent::Set { key, value: value(after)?, before, revision }
            }
            None => MapEvent::Removed { key, before: value(before.unwrap_or_default())?, revision },
        })
    }
}

stream!([K: DeserializeOwned, V: DeserializeOwned, C: Codec] MapChanges<K, V, C> => MapEvent<K, V>);

impl<K, V, C> fmt::Debug for MapChanges<K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapChanges").finish_non_exhaustive()
    }
}
