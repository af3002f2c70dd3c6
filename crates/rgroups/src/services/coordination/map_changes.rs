//! Change notifications of a map's local replica.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::channel::store::{Change, ChangeQueue};
use crate::codec::{Cbor, Codec, decode};
use crate::watch::{Listener, Watch, stream};

/// An event of the local replica of a [`Map`](super::Map).
#[derive(Clone, Debug, PartialEq)]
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
    },
    /// A key was removed or has expired.
    Removed {
        /// The key.
        key: K,
        /// The removed value.
        before: V,
    },
    /// Acknowledged writes may have been lost: a quorum of voters lost its memory, or a merge after a
    /// split brain discarded this partition's writes. The differences arrive as ordinary events,
    /// before or after this one.
    StateLost,
    /// The reader lagged, and this many events were dropped. The replica contains every change.
    Missed(u64),
    /// A changed entry does not have this map's types.
    Undecodable {
        /// The decoding error.
        why: String,
    },
}

/// A [`Stream`](futures_core::Stream) of a map's events. Created by
/// [`Map::changes`](super::Map::changes).
///
/// It applies no backpressure: up to 4,096 events are buffered, and [`MapEvent::Missed`] replaces
/// older ones. A replica that catches up from a snapshot reports only the net change of each key.
/// The stream ends when the channel is closed and all events have been read.
pub struct MapChanges<K, V, C = Cbor> {
    queue: Arc<Watch<ChangeQueue>>,
    listener: Listener,
    types: PhantomData<fn() -> (K, V)>,
    codec: PhantomData<fn() -> C>,
}

impl<K, V, C> MapChanges<K, V, C> {
    pub(super) fn new(queue: Arc<Watch<ChangeQueue>>) -> Self {
        Self { queue, listener: Listener::default(), types: PhantomData, codec: PhantomData }
    }
}

impl<K: DeserializeOwned, V: DeserializeOwned, C: Codec> MapChanges<K, V, C> {
    fn poll_item(&mut self, cx: &mut Context<'_>) -> Poll<Option<MapEvent<K, V>>> {
        let next = ready!(self.listener.poll(&self.queue, cx, |queue| {
            match std::mem::take(&mut queue.missed) {
                0 => match queue.changes.pop_front() {
                    Some(change) => Some(Some(Ok(change))),
                    None => queue.closed.then_some(None),
                },
                missed => Some(Some(Err(missed))),
            }
        }));
        Poll::Ready(next.map(|next| match next {
            Ok(Change::Key { key, before, after }) => {
                Self::typed(&key, before, after).unwrap_or_else(|why| MapEvent::Undecodable { why })
            }
            Ok(Change::StateLost) => MapEvent::StateLost,
            Err(missed) => MapEvent::Missed(missed),
        }))
    }

    fn typed(
        key: &Bytes,
        before: Option<Bytes>,
        after: Option<Bytes>,
    ) -> Result<MapEvent<K, V>, String> {
        let key = decode::<C, K>(key)?;
        let value = |bytes: Bytes| decode::<C, V>(&bytes);
        Ok(match after {
            Some(after) => {
                MapEvent::Set { key, value: value(after)?, before: before.map(value).transpose()? }
            }
            None => MapEvent::Removed { key, before: value(before.unwrap_or_default())? },
        })
    }
}

stream!([K: DeserializeOwned, V: DeserializeOwned, C: Codec] MapChanges<K, V, C> => MapEvent<K, V>);

impl<K, V, C> fmt::Debug for MapChanges<K, V, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MapChanges").finish_non_exhaustive()
    }
}
