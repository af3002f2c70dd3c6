//! A web shop whose instances share one channel: prices with a local cache that a topic invalidates,
//! sessions in a replicated map, an RPC for statistics, and a job that only the leader runs.
//!
//! Start three or more instances with `SHOP_HTTP=127.0.0.1:8081 cargo run --example shop` (and
//! 8082, 8083), then try `curl -X PUT 127.0.0.1:8081/prices/tea/3` and
//! `curl 127.0.0.1:8082/prices/tea`. The data survives a restart of all instances if `SHOP_DATA_DIR`
//! gives each its own directory. With `SHOP_VOTERS=1`, one instance is enough.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use rgroups::rpc::Method;
use rgroups::topic::{Item, Subscription, Topic};
use rgroups::{AckOptions, Channel, ChannelBuilder, Config, Map};
use serde::{Deserialize, Serialize};
use tokio::sync::OnceCell;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Returns how many of these calls an instance has served.
const STATS: Method<(), u64> = Method::new("stats");

#[derive(Default, Serialize, Deserialize)]
struct Session {
    visits: u64,
}

/// Evicting a price also detaches a load that is in progress, so it cannot store an old value.
type Cache = BTreeMap<String, Arc<OnceCell<Option<u64>>>>;

#[derive(Clone)]
struct Shop {
    channel: Channel,
    prices: Map<String, u64>,
    sessions: Map<String, Session>,
    invalidations: Topic<String>,
    cache: Arc<Mutex<Cache>>,
    served: Arc<AtomicU64>,
}

impl Shop {
    /// Joins the cluster, and starts the background tasks. The leader calls `report` with its term.
    async fn start(
        mut builder: ChannelBuilder,
        report: impl Fn(u64) + Clone + Send + 'static,
    ) -> Result<Self> {
        let invalidations = builder.subscribe("invalidate");
        let shop = Self::join(builder).await?;
        tokio::spawn(shop.clone().evict_invalidated(invalidations));
        shop.channel.election("report").while_leader(move |term| {
            let report = report.clone();
            async move {
                loop {
                    report(term);
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        })?;
        Ok(shop)
    }

    async fn join(builder: ChannelBuilder) -> Result<Self> {
        let served = Arc::<AtomicU64>::default();
        let count = Arc::clone(&served);
        let channel = builder
            .serve(STATS, move |_caller, ()| {
                std::future::ready(Ok(count.fetch_add(1, Relaxed) + 1))
            })
            .join("shop")
            .await?;
        Ok(Self {
            prices: channel.map("prices"),
            sessions: channel.map("sessions").with_ttl(Duration::from_secs(3_600)),
            invalidations: channel.topic("invalidate").with_echo(false),
            cache: Arc::default(),
            served,
            channel,
        })
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A gap follows a partition, and the crash of a writer that may not have published yet.
    async fn evict_invalidated(self, mut invalidations: Subscription<String>) {
        while let Some(item) = invalidations.next().await {
            match item {
                Item::Message(message) => drop(self.cache().remove(&message.value)),
                Item::Gap(_) => self.cache().clear(),
                Item::StateRequest(_) => {}
            }
        }
    }

    async fn price(&self, product: String) -> Result<Option<u64>> {
        let cached = Arc::clone(self.cache().entry(product.clone()).or_default());
        Ok(*cached.get_or_try_init(|| self.prices.get(&product)).await?)
    }

    async fn set_price(&self, product: String, price: u64) -> Result<()> {
        let written = self.prices.put(product.clone(), price).await;
        if written.is_err() {
            // The write may still be applied. A read is ordered behind it, so it awaits the outcome.
            let _ = self.prices.get(&product).await;
        }
        self.cache().remove(&product);
        // An instance that has missed earlier invalidations gets a gap, and clears its cache.
        let options = AckOptions::default().ignore_earlier();
        self.invalidations.publish_and_wait_with(&product, options).await?.require_survivors()?;
        Ok(written.map(drop)?)
    }

    async fn visit(&self, id: String) -> Result<u64> {
        Ok(self.sessions.upsert(id, |session| session.visits += 1).await?.visits)
    }

    /// Asks every instance for its statistics. The keys are the instances' HTTP addresses.
    async fn stats(&self) -> Result<Vec<(String, std::result::Result<u64, String>)>> {
        let responses = self.channel.call_all(STATS, &()).await?.into_iter();
        let name = |member| self.channel.name_of(member).unwrap_or_else(|| member.to_string());
        Ok(responses.map(|(member, n)| (name(member), n.map_err(|e| e.to_string()))).collect())
    }

    fn router(self) -> Router {
        fn reply<T>(result: Result<T>) -> std::result::Result<Json<T>, (StatusCode, String)> {
            result.map(Json).map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
        }
        let price =
            async |State(shop): State<Shop>, Path(product)| reply(shop.price(product).await);
        let set_price = async |State(shop): State<Shop>, Path((product, price))| {
            reply(shop.set_price(product, price).await)
        };
        let visit = async |State(shop): State<Shop>, Path(id)| reply(shop.visit(id).await);
        Router::new()
            .route("/prices/{product}", get(price))
            .route("/prices/{product}/{price}", put(set_price))
            .route("/sessions/{id}", post(visit))
            .route("/stats", get(async |State(shop): State<Shop>| reply(shop.stats().await)))
            .merge(self.channel.monitor().router())
            .with_state(self)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let setting = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let listener = tokio::net::TcpListener::bind(setting("SHOP_HTTP", "127.0.0.1:8081")).await?;
    let http = listener.local_addr()?.to_string();
    let mut builder = Channel::builder(Config::default())
        .seeds(setting("SHOP_SEEDS", "127.0.0.1:7800").split(','))
        .bind_port(setting("SHOP_PORT", "7800").parse()?)
        .voters(setting("SHOP_VOTERS", "3").parse()?)
        .metadata("http", &http)
        .name(&http);
    if let Some(directory) = std::env::var_os("SHOP_DATA_DIR") {
        builder = builder.data_dir(directory);
    }
    let shop = Shop::start(builder, |term| println!("report in term {term}")).await?;
    let stop = stop_signal()?;
    println!("listening on {http}");
    axum::serve(listener, shop.clone().router()).with_graceful_shutdown(stop).await?;
    shop.channel.shutdown(Duration::from_secs(10)).await?;
    println!("stopped after {} RPCs", shop.served.load(Relaxed));
    Ok(())
}

/// Returns a future that completes on Ctrl-C.
#[cfg(windows)]
fn stop_signal() -> Result<impl Future<Output = ()>> {
    let mut ctrl_c = tokio::signal::windows::ctrl_c()?;
    Ok(async move { _ = ctrl_c.recv().await })
}

/// Returns a future that completes on SIGTERM or SIGINT.
#[cfg(unix)]
fn stop_signal() -> Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
    })
}
