//! Calls by key and to any worker, under random partitions, pauses, crashes, restarts and failing transfers.
//!
//! `RGROUPS_SEED` selects the first seed, and `RGROUPS_SEEDS` their number. The oracles use only what the
//! application's own functions observe.

use crate::random_network::Network;
use crate::simulated::{ms, secs};
use rgroups::rpc::{Method, RoutedOptions};
use rgroups::shards::{Shard, ShardClient, Shards, TransferError};
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, LockGuard};
use rgroups_test_support::SeedRange;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;

const SHARD_COUNT: u32 = 8;
const SHARDS: Shards<u32> = Shards::new("random", SHARD_COUNT);
/// The handlers of these keys sometimes call as many further ones.
const KEYS: u32 = 20;
/// Both take the id of the request, and the milliseconds for which its handler runs.
const BY_KEY: Method<(u64, u64), ()> = Method::new("by key");
const ANY: Method<(u64, u64), ()> = Method::new("any").limit(1);
const VOTERS: usize = 3;

/// The situations that must occur in every [`SEEDS_PER_FLOOR`] seeds.
const FLOORS: [&str; 9] = [
    "handover",
    "takeover without a save",
    "failed load",
    "failed save",
    "repeated request",
    "nested call",
    "error that has not run",
    "error that may have run",
    "calm run",
];
const SEEDS_PER_FLOOR: u64 = 20;

#[derive(Clone, Default)]
struct World(Arc<Mutex<Observed>>);

#[derive(Default)]
struct Observed {
    random: u64,
    /// Whether `load` and `save` sometimes fail.
    fails_transfers: bool,
    is_stopping: bool,
    shards: BTreeMap<u32, ShardRecord>,
    requests: Vec<Request>,
    /// The members whose host has not crashed.
    channels: BTreeMap<String, Channel>,
    situations: BTreeMap<&'static str, u64>,
    violations: Vec<String>,
}

#[derive(Default)]
struct ShardRecord {
    /// The token of the latest `load`.
    token: u64,
    /// Whether that owner has begun to save, and whether it has succeeded.
    is_saving: bool,
    is_saved: bool,
    /// The requests that the saved state includes.
    saved: BTreeSet<u64>,
    /// The keys whose handler runs at that owner.
    running: BTreeSet<u32>,
}

struct Request {
    key: Option<u32>,
    is_idempotent: bool,
    runs: u32,
    /// The error, and whether it says that the request may have run.
    result: Option<Result<(), (String, bool)>>,
}

/// The state of a shard at one owner.
struct State {
    index: u32,
    token: u64,
    applied: Mutex<BTreeSet<u64>>,
    client: ShardClient<u32>,
    /// A lock under the same lease as the shard's. It shows a loss even before a successor has appeared.
    witness: LockGuard,
}

/// Marks a key as running until its handler ends or is cancelled.
struct RunningKey<'a>(&'a World, &'a State, u32);

impl Drop for RunningKey<'_> {
    fn drop(&mut self) {
        let Self(world, state, key) = self;
        let mut observed = world.lock();
        let record = observed.shards.entry(state.index).or_default();
        if record.token == state.token {
            record.running.remove(key);
        }
    }
}

impl Observed {
    fn require(&mut self, holds: bool, violation: impl FnOnce() -> String) {
        if !holds {
            self.violations.push(violation());
        }
    }

    fn count(&mut self, situation: &'static str) {
        *self.situations.entry(situation).or_default() += 1;
    }
}

impl World {
    fn lock(&self) -> MutexGuard<'_, Observed> {
        self.0.lock().expect("not poisoned")
    }

    fn below(&self, bound: u64) -> u64 {
        let mut observed = self.lock();
        observed.random = observed.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (observed.random >> 33) % bound
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Takes some time, and may fail.
    async fn transfer(&self, failure: &'static str) -> Result<(), TransferError> {
        sleep(ms(self.pick(&[0, 5, 50, 200]))).await;
        if !self.lock().fails_transfers {
            return Ok(());
        }
        let fault = self.below(10);
        if fault < 4 {
            self.lock().count(failure);
        }
        match fault {
            0 => std::future::pending().await,
            1 => std::panic::resume_unwind(Box::new(failure)),
            2 | 3 => Err(failure.into()),
            _ => Ok(()),
        }
    }

    /// Requires that the owner of `state` has kept its lease, and that no other has appeared since.
    fn check_owner(&self, state: &State, action: &str) {
        let mut observed = self.lock();
        let latest = observed.shards[&state.index].token;
        observed.require(latest == state.token, || {
            format!("{action} of shard {} with token {}, after {latest}", state.index, state.token)
        });
        let loss = state.witness.loss();
        observed.require(loss.is_none(), || {
            format!("{action} of shard {} after the loss of its lease: {loss:?}", state.index)
        });
    }

    async fn load(self, shard: Shard) -> Result<State, TransferError> {
        let (index, token) = (shard.index(), shard.token());
        let applied = {
            let mut observed = self.lock();
            let record = observed.shards.entry(index).or_default();
            let saved = record.saved.clone();
            let next = ShardRecord { token, saved: saved.clone(), ..ShardRecord::default() };
            let previous = std::mem::replace(record, next);
            observed.require(token > previous.token, || format!("the token of shard {index} fell"));
            if previous.is_saved {
                observed.count("handover");
            } else if previous.token > 0 && !previous.is_saving {
                observed.count("takeover without a save");
            }
            saved
        };
        self.transfer("failed load").await?;
        let witness = shard.channel().lock(&format!("witness/{index}/{token}")).lock().await?;
        let client = SHARDS.client(shard.channel());
        Ok(State { index, token, applied: Mutex::new(applied), client, witness })
    }

    async fn save(self, state: Arc<State>) -> Result<(), TransferError> {
        self.check_owner(&state, "save");
        {
            let mut observed = self.lock();
            let record = observed.shards.entry(state.index).or_default();
            record.is_saving = true;
            let is_quiet = record.running.is_empty();
            observed
                .require(is_quiet, || format!("shard {} is saved beside a handler", state.index));
        }
        self.transfer("failed save").await?;
        self.check_owner(&state, "end of a save");
        let mut observed = self.lock();
        let record = observed.shards.entry(state.index).or_default();
        record.saved = state.applied.lock().expect("not poisoned").clone();
        record.is_saved = true;
        Ok(())
    }

    async fn handle(self, state: Arc<State>, key: u32, id: u64, time: u64) -> Result<(), String> {
        self.check_owner(&state, "start of a request");
        {
            let mut observed = self.lock();
            observed.requests[id as usize].runs += 1;
            let record = observed.shards.entry(state.index).or_default();
            let (is_saving, is_alone) = (record.is_saving, record.running.insert(key));
            observed.require(!is_saving, || format!("request {id} started after a save"));
            observed.require(is_alone, || format!("two requests of key {key} overlap"));
            let is_own = SHARDS.shard_of(&key).ok() == Some(state.index);
            observed.require(is_own, || format!("key {key} is in another shard"));
        }
        let _running = RunningKey(&self, &state, key);
        sleep(ms(time)).await;
        if key < KEYS && self.below(3) == 0 {
            self.call_nested(&state.client, key + KEYS).await;
        }
        self.check_owner(&state, "end of a request");
        state.applied.lock().expect("not poisoned").insert(id);
        Ok(())
    }

    async fn call_nested(&self, client: &ShardClient<u32>, key: u32) {
        self.lock().count("nested call");
        let id = self.add_request(Some(key), false);
        let result = client.call(&key, BY_KEY, &(id as u64, self.pick(&[0, 100]))).await;
        let result = result.map_err(|error| (error.to_string(), error.may_have_applied()));
        self.lock().requests[id].result = Some(result);
    }

    /// Records a request that is about to be made, and returns its id.
    fn add_request(&self, key: Option<u32>, is_idempotent: bool) -> usize {
        let requests = &mut self.lock().requests;
        requests.push(Request { key, is_idempotent, runs: 0, result: None });
        requests.len() - 1
    }

    /// Starts a member that hosts the shards, is a worker, and makes calls.
    fn start(&self, network: Network, host: &Host, is_voter: bool) {
        let [loader, saver, keyed, worker, world] = [(); 5].map(|()| self.clone());
        let shard_host = SHARDS
            .host(
                move |shard| loader.clone().load(shard),
                move |_, state| saver.clone().save(state),
            )
            .transfer_timeout(secs(1))
            .transfer_limit(self.pick(&[1, 128]))
            .serve(BY_KEY, move |state, _, key, (id, time)| {
                keyed.clone().handle(state, key, id, time)
            });
        let builder = host.builder_with(network.preset_for_store());
        let builder =
            if is_voter { builder.voters(3).data_dir("store") } else { builder.store_client() };
        let builder = shard_host.add_to(builder).serve(ANY, move |_, (id, time)| {
            worker.lock().requests[id as usize].runs += 1;
            async move {
                sleep(ms(time)).await;
                Ok(())
            }
        });
        host.spawn(async move {
            let channel = builder.join("test").await.expect("joins");
            world.lock().channels.insert(channel.name().to_owned(), channel.clone());
            tokio::select! {
                biased;
                () = channel.draining() => {}
                () = world.call_forever(&channel) => {}
            }
        });
    }

    async fn call_forever(&self, channel: &Channel) {
        let client = SHARDS.client(channel);
        while !self.lock().is_stopping {
            let key = (self.below(3) > 0).then(|| self.below(KEYS.into()) as u32);
            let (is_idempotent, time) = (self.below(2) == 0, self.pick(&[0, 10, 100, 700]));
            let id = self.add_request(key, is_idempotent);
            let options = RoutedOptions::default().with_timeout(secs(self.pick(&[15, 30])));
            let (world, client, own) = (self.clone(), client.clone(), channel.clone());
            // A shutdown waits for the member's own calls, as that of a web server would.
            let shutdown_guard = channel.delay_shutdown();
            channel.spawn(async move {
                let _shutdown_guard = shutdown_guard;
                let declare =
                    |method: Method<_, _>| if is_idempotent { method.idempotent() } else { method };
                let args = (id as u64, time);
                let result = match key {
                    Some(key) => {
                        let result = client.call_with(&key, declare(BY_KEY), &args, options).await;
                        result.map_err(|error| (error.to_string(), error.may_have_applied()))
                    }
                    None => {
                        let result = own.call_any_with(declare(ANY), &args, options).await;
                        result.map_err(|error| (error.to_string(), error.may_have_applied()))
                    }
                };
                world.lock().requests[id].result = Some(result);
            });
            sleep(ms(self.below(700))).await;
        }
    }
}

/// Changes the membership and, unless the run is calm, injects faults.
async fn disturb(world: &World, net: &TestNet, network: Network, hosts: &[Host], is_calm: bool) {
    for _ in 0..5 {
        sleep(ms(world.below(4_000))).await;
        let index = world.below(hosts.len() as u64) as usize;
        let (host, is_voter) = (&hosts[index], index < VOTERS);
        let duration: Duration = ms(world.pick(&[300, 3_000, 5_500, 9_000, 14_000]));
        match if is_calm { 0 } else { world.below(5) } {
            0 => {
                let Some(channel) = world.lock().channels.remove(host.name()) else { continue };
                let result = channel.shutdown(secs(40)).await;
                world.lock().require(result.is_ok() || !is_calm, || format!("{result:?}"));
                sleep(ms(world.below(1_000))).await;
                world.start(network, host, is_voter);
                sleep(secs(4)).await;
            }
            1 => {
                host.crash();
                world.lock().channels.remove(host.name());
                sleep(duration).await;
                world.start(network, host, is_voter);
            }
            2 => {
                host.pause(duration);
                sleep(duration.mul_f32(world.pick(&[0.5, 1.0]))).await;
            }
            fault => {
                let other = (index + 1) % hosts.len();
                if fault == 3 {
                    let side = [index, world.pick(&[index, other])];
                    let rest = (0..hosts.len()).filter(|i| !side.contains(i)).map(|i| &hosts[i]);
                    net.partition(side.map(|i| &hosts[i]), rest);
                } else {
                    net.block(host, &hosts[other]);
                }
                sleep(duration).await;
                net.heal();
            }
        }
    }
}

async fn call_every_shard(world: &World, channel: &Channel, when: &str) {
    let client = SHARDS.client(channel);
    for index in 0..SHARD_COUNT {
        let key = (KEYS..).find(|key| SHARDS.shard_of(key).ok() == Some(index));
        let id = world.add_request(key, false) as u64;
        let options = RoutedOptions::default().with_timeout(secs(1));
        let result = client.call_with(&key.expect("a key"), BY_KEY, &(id, 0), options).await;
        world.lock().require(result.is_ok(), || format!("shard {index} {when}: {result:?}"));
    }
}

async fn run(net: TestNet, seed: u64, world: &World) {
    let (network, is_calm) = (Network::of(seed), seed.is_multiple_of(4));
    network.prepare(&net);
    let hosts = net.hosts(["A", "B", "C", "D", "E"]);
    let hosts = &hosts[..VOTERS + (seed % 3) as usize];
    for (index, host) in hosts.iter().enumerate() {
        world.start(network, host, index < VOTERS);
        sleep(ms(if index == 0 { 2_500 } else { 100 })).await;
    }
    sleep(secs(8)).await;
    world.lock().fails_transfers = !is_calm && seed % 2 == 1;
    disturb(world, &net, network, hosts, is_calm).await;
    world.lock().fails_transfers = false;
    world.lock().is_stopping = true;

    // At rest, every shard has an owner, and every member is listed as a host.
    sleep(secs(if is_calm { 5 } else { 45 })).await;
    let channels = std::mem::take(&mut world.lock().channels);
    world.lock().require(channels.len() == hosts.len(), || "a member has not joined".into());
    let channel = channels.values().next().expect("a member");
    let entries = channel.map::<String, u32>("rgroups.shards/random").len().await;
    world
        .lock()
        .require(entries == Ok(hosts.len() + 1), || format!("the directory has {entries:?}"));
    call_every_shard(world, channel, "at rest").await;
    if seed % 4 == 1 {
        net.partition([&hosts[1]], [&hosts[hosts.len() - 1]]);
        sleep(secs(50)).await;
        call_every_shard(world, channel, "beside a failed link").await;
        net.heal();
    }
    for channel in channels.values().rev() {
        let _ = channel.shutdown(secs(30)).await;
    }
    check_requests(&mut world.lock(), is_calm);
}

fn check_requests(observed: &mut Observed, is_calm: bool) {
    if is_calm {
        observed.count("calm run");
    }
    for (id, request) in (0_u64..).zip(std::mem::take(&mut observed.requests)) {
        let Request { key, is_idempotent, runs, result } = request;
        let describe = || format!("request {id} of key {key:?} ran {runs} times, with {result:?}");
        observed.require(runs <= if is_idempotent { 3 } else { 1 }, describe);
        if runs > 1 {
            observed.count("repeated request");
        }
        match &result {
            Some(Ok(())) => observed.require(runs > 0, describe),
            Some(Err((_, false))) => {
                observed.count("error that has not run");
                observed.require(runs == 0, describe);
            }
            Some(Err((_, true))) => observed.count("error that may have run"),
            None => continue,
        }
        if is_calm {
            let is_saved = key.is_none() || observed.shards.values().any(|s| s.saved.contains(&id));
            observed.require(runs == 1 && result == Some(Ok(())) && is_saved, describe);
        }
    }
}

#[test]
fn shards_have_one_owner_and_requests_run_at_most_once() {
    let seeds = SeedRange::from_env(1, 4);
    let total = seeds.total();
    let (mut situations, mut failed) = (BTreeMap::<&str, u64>::new(), Vec::new());
    for seed in seeds {
        let world = World::default();
        world.lock().random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        TestNet::run(seed, async |net| run(net, seed, &world).await);
        let observed = world.lock();
        for (situation, times) in &observed.situations {
            *situations.entry(situation).or_default() += times;
        }
        if !observed.violations.is_empty() {
            println!(
                "seed {seed}: {:#?}",
                &observed.violations[..observed.violations.len().min(4)]
            );
            failed.push(seed);
        }
    }
    println!("{situations:?}");
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
    for situation in FLOORS {
        let times = situations.get(situation).copied().unwrap_or(0);
        assert!(times >= total / SEEDS_PER_FLOOR, "{situation} occurred only {times} times");
    }
}
