//! Finds the host that holds the lock of a shard. The result may be stale, and only directs requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rgroups::{Address, Channel};
use tokio::sync::{Mutex, Semaphore};

use super::Layout;
use super::wait::Watched;

/// The time for which the result of a query is reused.
pub(super) const MAX_AGE: Duration = Duration::from_millis(250);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The most concurrent queries, which must leave the store room for locks and saves.
const MAX_QUERIES: usize = 128;

#[derive(Debug)]
pub(super) struct Holders {
    channel: Channel,
    layout: Layout,
    /// The mutex of a shard is held during its query, so that concurrent requests share one.
    cache: Watched<BTreeMap<u32, Arc<Mutex<Cached>>>>,
    queries: Semaphore,
}

#[derive(Debug, Default)]
struct Cached {
    holder: Option<Address>,
    expires_at: Duration,
}

impl Holders {
    pub(super) fn new(channel: &Channel, layout: Layout) -> Self {
        let queries = Semaphore::new(MAX_QUERIES);
        Self { channel: channel.clone(), layout, cache: Watched::default(), queries }
    }

    /// Returns the holder of a shard's lock. Returns `None` if the lock is free, its holder is not a host in
    /// the view, or the store does not respond.
    pub(super) async fn get(&self, index: u32) -> Option<Address> {
        let entry = Arc::clone(self.cache.lock().entry(index).or_default());
        let mut cached = entry.lock().await;
        if cached.expires_at <= self.channel.uptime() {
            let holder = self.query(index).await;
            *cached = Cached { holder, expires_at: self.channel.uptime() + MAX_AGE };
        }
        cached.holder
    }

    async fn query(&self, index: u32) -> Option<Address> {
        let _permit = self.queries.acquire().await;
        let lock = self.channel.lock(&self.layout.lock_name(index));
        let holder = lock.status(QUERY_TIMEOUT).await.ok()?.holders.first()?.member;
        let is_host = self.channel.view().metadata(holder, &self.layout.metadata_key()).is_some();
        is_host.then_some(holder)
    }
}
