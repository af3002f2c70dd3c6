//! The worker processes of `store`, and the load that both rgroups and etcd receive.

use super::load::{Instruction, Measurements, Report, StoreRound, histogram, recorded};
use super::member::builder;
use super::process::{instructions, send_report};
use crate::args::BenchMemberArgs;
use bytes::Bytes;
use rgroups::{Availability, Channel, Map};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// The number of voters. They have the lowest indices, and the next worker is the client.
pub(super) const VOTERS: u8 = 3;
/// The number of concurrent callers in the throughput workloads.
pub(super) const CALLERS: u16 = 64;
/// The size of each value, in bytes.
pub(super) const VALUE_SIZE: usize = 256;

/// A client of a key-value store with linearizable operations.
pub(super) trait Client: Clone + Send + Sync + 'static {
    fn write(&self, key: Bytes, value: Bytes) -> impl Future<Output = Result<(), String>> + Send;
    fn read(&self, key: Bytes) -> impl Future<Output = Result<Option<Bytes>, String>> + Send;
}

impl Client for Map<Bytes, Bytes> {
    async fn write(&self, key: Bytes, value: Bytes) -> Result<(), String> {
        self.put(key, value).await.map(drop).map_err(|e| e.to_string())
    }

    async fn read(&self, key: Bytes) -> Result<Option<Bytes>, String> {
        self.get(&key).await.map_err(|e| e.to_string())
    }
}

/// Returns the parent of the data directories of the benchmark that uses `cluster`.
pub(super) fn directory(cluster: &str) -> PathBuf {
    std::env::temp_dir().join(format!("rgroups-{cluster}"))
}

/// Runs the worker until its parent exits.
pub(super) async fn run(a: &BenchMemberArgs) -> Result<(), String> {
    let mut instructions = instructions();
    let builder = if a.index < usize::from(VOTERS) {
        let data_dir = directory(&a.cluster).join(format!("voter-{}", a.index));
        builder(a)?.voters(VOTERS.into()).data_dir(data_dir)
    } else {
        builder(a)?.store_client()
    };
    let joined = builder.join(&a.cluster).await;
    let ch = joined.map_err(|e| format!("cannot join the benchmark cluster: {e}"))?;
    await_voters(&ch).await?;
    let map = ch.map::<Bytes, Bytes>("bench");
    send_report(&Report::Ready);
    while let Some(instruction) = instructions.recv().await {
        let Instruction::StoreRound(params) = instruction else { continue };
        send_report(&Report::Done(run_round(&map, params).await?));
    }
    Ok(())
}

/// Waits until the store is available and has all of its voters.
async fn await_voters(ch: &Channel) -> Result<(), String> {
    let mut statuses = ch.store_statuses().map_err(|e| format!("cannot watch the store: {e}"))?;
    while let Some(status) = statuses.next().await {
        let is_complete = status.voters.len() == usize::from(VOTERS);
        if is_complete && status.availability == Availability::Available {
            return Ok(());
        }
    }
    Err("cannot wait for the store: the channel closed".to_owned())
}

/// Runs one workload. Each caller has its own key, which must be written before it is read.
pub(super) async fn run_round(
    client: &impl Client,
    params: StoreRound,
) -> Result<Measurements, String> {
    let mut all = histogram().ok_or("cannot allocate the latency histogram")?;
    let began = Instant::now();
    let end = began + Duration::from_millis(params.for_ms);
    let mut callers = JoinSet::new();
    for number in 0..params.callers {
        let key = Bytes::from(format!("key-{number:04}"));
        callers.spawn(call_until(client.clone(), key, params.is_read, end));
    }
    while let Some(outcome) = callers.join_next().await {
        let latencies = outcome.map_err(|e| format!("a caller's task failed: {e}"))??;
        for latency in latencies {
            all.saturating_record(latency.as_nanos() as u64);
        }
    }
    Ok(Measurements {
        delivered: all.len(),
        wall_us: began.elapsed().as_micros() as u64,
        latency: recorded(&all),
        ..Measurements::default()
    })
}

/// Makes at least one call, and further ones until `end`. Returns their latencies.
async fn call_until(
    client: impl Client,
    key: Bytes,
    is_read: bool,
    end: Instant,
) -> Result<Vec<Duration>, String> {
    let mut random = fastrand::Rng::new();
    let mut latencies = Vec::new();
    loop {
        let began = Instant::now();
        if is_read {
            let value = client.read(key.clone()).await.map_err(|e| format!("a get failed: {e}"))?;
            if value.is_none_or(|value| value.len() != VALUE_SIZE) {
                return Err("a get did not return the value that was written".to_owned());
            }
        } else {
            let mut value = vec![0; VALUE_SIZE];
            random.fill(&mut value);
            let written = client.write(key.clone(), value.into()).await;
            written.map_err(|e| format!("a put failed: {e}"))?;
        }
        latencies.push(began.elapsed());
        if Instant::now() >= end {
            return Ok(latencies);
        }
    }
}
