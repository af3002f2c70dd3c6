//! Hosts whose workers share a data directory, while workers are recycled and killed, and hosts crash.
//!
//! `RGROUPS_SEEDS` sets the number of seeds (default 2), and `RGROUPS_SEED` the first one (default 1).

use crate::random_network::Network;
use crate::simulated::{has_voters, ms, secs, until};
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, StoreId, StoreRole};
use rgroups_core::Rng;
use rgroups_test_support::SeedRange;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::sleep;

const WORKERS_PER_HOST: usize = 3;
const ROUNDS: usize = 12;

#[derive(Default)]
struct State {
    /// The running workers, each with the index of its host.
    workers: Vec<(usize, Channel)>,
    values: BTreeSet<i64>,
    store: Option<StoreId>,
}

#[derive(Clone)]
struct Cluster {
    hosts: Vec<Host>,
    voters: u32,
    network: Network,
    state: Arc<Mutex<State>>,
}

impl Cluster {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no task panics")
    }

    fn start_worker(&self, index: usize) {
        let (cluster, host) = (self.clone(), &self.hosts[index]);
        let builder = host.builder_with(self.network.preset_for_store());
        let builder = builder.voters(self.voters).shared_data_dir("store");
        host.spawn(async move {
            let channel = builder.join("test").await.expect("joins");
            cluster.state().workers.push((index, channel.clone()));
            while channel.is_open() {
                cluster.increment(&channel).await;
                sleep(ms(300)).await;
            }
        });
    }

    /// Requires that a value exceeds all that were returned before its call, and is returned once.
    async fn increment(&self, channel: &Channel) {
        let floor = self.state().values.last().copied();
        let Ok(value) = channel.counter("c").increment().await else { return };
        let mut state = self.state();
        assert!(Some(value) > floor && state.values.insert(value), "{value} is repeated");
        let Some(status) = channel.store_status() else { return };
        assert_ne!(status.role, StoreRole::Failed, "{status}");
        state.store = state.store.or(status.id);
        assert!(status.id == state.store && status.state_losses == 0, "{status}");
    }

    /// Replaces the workers that `is_chosen` selects.
    fn replace(&self, is_killed: bool, mut is_chosen: impl FnMut(usize, &Channel) -> bool) {
        let mut state = self.state();
        let chosen = state.workers.extract_if(.., |(index, worker)| is_chosen(*index, worker));
        let chosen = Vec::from_iter(chosen);
        drop(state);
        for (index, worker) in chosen {
            if is_killed {
                worker.kill();
            } else {
                self.hosts[index].spawn(worker.close());
            }
            self.start_worker(index);
        }
    }

    fn crash(&self, index: usize) {
        self.hosts[index].crash();
        self.state().workers.retain(|(host, _)| *host != index);
        (0..WORKERS_PER_HOST).for_each(|_| self.start_worker(index));
    }

    fn is_healthy(&self) -> bool {
        let workers = &self.state().workers;
        workers.len() == self.hosts.len() * WORKERS_PER_HOST
            && workers.iter().all(|(_, worker)| has_voters(worker, self.voters as usize))
    }
}

fn runs_replica(worker: &Channel) -> bool {
    worker.store_status().is_some_and(|status| status.role != StoreRole::Client)
}

async fn run(seed: u64, net: TestNet) {
    let network = Network::of(seed);
    network.prepare(&net);
    // The fourth host is a standby.
    let (hosts, voters) = [(1, 1), (3, 3), (4, 3)][seed as usize % 3];
    let hosts = (0..hosts).map(|index| net.host(&format!("H{index}"))).collect();
    let cluster = Cluster { hosts, voters, network, state: Arc::default() };
    for index in 0..cluster.hosts.len() {
        (0..WORKERS_PER_HOST).for_each(|_| cluster.start_worker(index));
    }
    until(|| cluster.is_healthy()).await;
    let mut rng = Rng::new(seed);
    for _ in 0..ROUNDS {
        let host = rng.below(cluster.hosts.len() as u64) as usize;
        let is_killed = rng.below(2) == 0;
        match rng.below(5) {
            0 => cluster.replace(is_killed, |_, worker| runs_replica(worker)),
            1 => cluster.replace(is_killed, |index, worker| index == host && runs_replica(worker)),
            2 => cluster.replace(is_killed, |index, _| index == host),
            3 => cluster.replace(is_killed, |_, _| rng.below(3) == 0),
            _ => cluster.crash(host),
        }
        sleep(ms(rng.below(4_000))).await;
    }
    until(|| cluster.is_healthy()).await;
    let count = cluster.state().values.len();
    sleep(secs(10)).await;
    assert!(cluster.is_healthy() && cluster.state().values.len() > count);
}

#[test]
fn counter_never_repeats_while_workers_come_and_go() {
    for seed in SeedRange::from_env(1, 2) {
        println!("seed {seed}");
        TestNet::run(seed, async |net| run(seed, net).await);
    }
}
