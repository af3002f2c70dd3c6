//! Queries the cluster on behalf of all HTTP clients, and only while there are any.

use crate::status::Snapshot;
use rgroups::{Channel, Config, ObserveError, Observer};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

/// The minimum time between two queries.
const INTERVAL: Duration = Duration::from_millis(800);
/// The time that a query waits for the first response.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without clients after which the observer is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time after which an observer is replaced, to forget the addresses of former members.
const OBSERVER_LIFETIME: Duration = Duration::from_secs(600);

/// A source of snapshots in JSON.
#[derive(Clone, Debug)]
pub(super) struct Feed {
    latest: watch::Sender<String>,
    subscribed: Arc<Notify>,
}

#[derive(Debug)]
pub(super) struct Subscription(watch::Receiver<String>);

impl Subscription {
    /// Waits for the next snapshot. A slow client skips snapshots.
    pub(super) async fn next(&mut self) -> Option<String> {
        self.0.changed().await.ok()?;
        Some(self.0.borrow_and_update().clone())
    }
}

impl Feed {
    pub(super) fn start(cluster: &str, config: Config) -> Self {
        let feed = Self { latest: watch::Sender::default(), subscribed: Arc::default() };
        tokio::spawn(feed.clone().run(cluster.to_owned(), config));
        feed
    }

    pub(super) fn subscribe(&self) -> Subscription {
        let subscription = Subscription(self.latest.subscribe());
        self.subscribed.notify_one();
        subscription
    }

    async fn await_client(&self) {
        while self.latest.is_closed() {
            self.subscribed.notified().await;
        }
    }

    async fn run(self, cluster: String, config: Config) {
        loop {
            self.await_client().await;
            match Channel::builder(config.clone()).name("observer").observe(&cluster) {
                Ok(observer) => self.poll(&cluster, observer).await,
                Err(e) => {
                    self.publish(&Snapshot::unavailable(&cluster, e.to_string()));
                    tokio::time::sleep(INTERVAL).await;
                }
            }
        }
    }

    async fn poll(&self, cluster: &str, mut observer: Observer) {
        let (end, mut earlier) = (Instant::now() + OBSERVER_LIFETIME, Vec::new());
        while Instant::now() < end && timeout(IDLE_TIMEOUT, self.await_client()).await.is_ok() {
            let next = Instant::now() + INTERVAL;
            match observer.reports(QUERY_TIMEOUT).await {
                Ok(views) => {
                    self.publish(&Snapshot::new(cluster, &views, &earlier));
                    earlier = views;
                }
                Err(ObserveError::Closed) => return sleep_until(next).await,
                Err(e) => self.publish(&Snapshot::unavailable(cluster, e.to_string())),
            }
            sleep_until(next).await;
        }
    }

    fn publish(&self, snapshot: &Snapshot) {
        self.latest.send_replace(serde_json::to_string(snapshot).unwrap_or_default());
    }
}
