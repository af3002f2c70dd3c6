//! All services on one channel, under random partitions, pauses, loss, crashes, evictions and
//! restarts.
//!
//! Three of the five members are voters with data directories, so nothing may be lost.
//! `RGROUPS_SEEDS` sets the number of seeds (default 2), and `RGROUPS_SEED` the first one (default 1).

use crate::random_network::Network;
use crate::simulated::{check_at_rest_after_crashes, is_available, join, ms, secs, size, until};
use rgroups::rpc::{CallError, CallOptions, Method, RpcError, Targets};
use rgroups::testing::{Host, TestNet};
use rgroups::topic::{Gap, Item};
use rgroups::{Address, Channel, CoordinationErrorKind, LockGuard};
use rgroups_core::Rng;
use rgroups_test_support::SeedRange;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use tokio::time::{sleep, timeout};

const MEMBERS: usize = 5;
const VOTERS: usize = 3;
const FAULTS: usize = 5;
const NEGATE: Method<i64, i64> = Method::new("negate");

/// What all members have observed.
#[derive(Default)]
struct Observations {
    /// Every fault and every successful operation, with its time.
    history: Vec<String>,
    violations: Vec<String>,
    /// The running member of each host, once it has been available.
    ready: [Option<Channel>; MEMBERS],
    guards: Vec<Weak<LockGuard>>,
    highest_token: u64,
    highest_term: u64,
    tickets: BTreeSet<i64>,
    /// The last number that was used for a key, message or call.
    last_number: i64,
    written_keys: BTreeSet<i64>,
    /// The increments of the sum that were acknowledged, and that may have been applied.
    increments: (u32, u32),
    is_stopping: bool,
}

/// The application on one host.
#[derive(Clone)]
struct App {
    net: TestNet,
    network: Network,
    host: Host,
    index: usize,
    observations: Arc<Mutex<Observations>>,
}

impl App {
    fn observed(&self) -> MutexGuard<'_, Observations> {
        self.observations.lock().expect("not poisoned")
    }

    /// Appends to the history, and records a violation unless `is_correct`.
    fn record(&self, is_correct: bool, event: String) {
        let line = format!("{:?} {}: {event}", self.net.elapsed(), self.host.name());
        let mut observed = self.observed();
        observed.violations.extend((!is_correct).then(|| line.clone()));
        observed.history.push(line);
    }

    fn next_number(&self) -> i64 {
        let mut observed = self.observed();
        observed.last_number += 1;
        observed.last_number
    }

    /// Starts the member and its tasks.
    fn start(&self) {
        let app = self.clone();
        self.host.spawn(async move {
            let config = app.network.preset_for_store().set("MERGE3", "min_interval", "2s");
            let config = config.and_then(|c| c.set("MERGE3", "max_interval", "5s"));
            let builder = app.host.builder_with(config.expect("valid"));
            let builder = if app.index < VOTERS {
                builder.voters(VOTERS as u32).data_dir("store")
            } else {
                builder.store_client()
            };
            let channel = join(builder.serve(NEGATE, |_, n| async move { Ok(-n) })).await;
            app.repeat(&channel, App::hold_lock);
            app.repeat(&channel, App::draw_ticket);
            app.repeat(&channel, App::write_maps);
            app.repeat(&channel, App::publish_and_call);
            app.campaign(&channel);
            app.host.spawn(app.clone().subscribe(channel.clone()));
            while !is_available(&channel) {
                sleep(ms(100)).await;
            }
            app.observed().ready[app.index] = Some(channel);
        });
    }

    fn repeat<F: Future<Output = ()> + Send + 'static>(
        &self,
        channel: &Channel,
        step: fn(App, Channel) -> F,
    ) {
        let (app, channel) = (self.clone(), channel.clone());
        self.host.spawn(async move {
            while channel.is_open() && !app.observed().is_stopping {
                step(app.clone(), channel.clone()).await;
                sleep(ms(2_500 + 70 * app.index as u64)).await;
            }
        });
    }

    async fn hold_lock(self, channel: Channel) {
        let Ok(guard) = channel.lock("l").try_lock(secs(8)).await.map(Arc::new) else { return };
        if guard.loss().is_none() {
            let (is_alone, is_highest) = {
                let mut observed = self.observed();
                observed.guards.retain(|g| g.upgrade().is_some_and(|g| g.loss().is_none()));
                observed.guards.push(Arc::downgrade(&guard));
                let previous = std::mem::replace(&mut observed.highest_token, guard.token());
                (observed.guards.len() == 1, guard.token() > previous)
            };
            self.record(is_alone, "acquired the lock".into());
            self.record(is_highest, format!("token {}", guard.token()));
        }
        // Some holds outlast a fault, so that they end by the loss of the lock.
        let duration = if self.next_number() % 8 == 0 { secs(20) } else { ms(300) };
        let _ = timeout(duration, guard.lost()).await;
    }

    fn campaign(&self, channel: &Channel) {
        let app = self.clone();
        let job = move |term| {
            let app = app.clone();
            async move {
                loop {
                    let previous = std::mem::replace(&mut app.observed().highest_term, term);
                    app.record(term >= previous, format!("leads in term {term}"));
                    sleep(ms(500)).await;
                }
            }
        };
        channel.election("e").while_leader(job).expect("the channel uses the store");
    }

    async fn draw_ticket(self, channel: Channel) {
        let highest = self.observed().tickets.last().copied();
        match channel.counter("tickets").increment().await {
            Ok(ticket) => {
                let is_unique = self.observed().tickets.insert(ticket);
                self.record(is_unique && Some(ticket) > highest, format!("ticket {ticket}"));
            }
            Err(error) => {
                self.record(*error.kind() != CoordinationErrorKind::StateLost, error.to_string())
            }
        }
    }

    async fn write_maps(self, channel: Channel) {
        let (keys, sums) = (channel.map::<i64, ()>("keys"), channel.map::<(), u32>("sums"));
        let (key, known) = (self.next_number(), self.observed().written_keys.last().copied());
        if let Some(known) = known
            && let Ok(value) = keys.get(&known).await
        {
            self.record(value.is_some(), format!("read key {known}"));
        }
        if let Ok(previous) = keys.put(key, ()).await {
            self.observed().written_keys.insert(key);
            self.record(previous.is_none(), format!("wrote key {key}"));
        }
        self.observed().increments.1 += 1;
        match sums.upsert((), |sum| *sum += 1).await {
            Ok(_) => self.observed().increments.0 += 1,
            Err(error) if error.may_have_applied() => {}
            Err(_) => self.observed().increments.1 -= 1,
        }
    }

    async fn publish_and_call(self, channel: Channel) {
        let n = self.next_number();
        let published = channel.topic::<i64>("t").publish(&n).await;
        self.record(published.is_ok() || !channel.is_open(), format!("published: {published:?}"));
        let options = CallOptions::default().with_timeout(secs(2));
        for (_, result) in
            channel.call_many(Targets::All, NEGATE, &n, options).await.into_iter().flatten()
        {
            match result {
                Ok(result) => self.record(result == -n, format!("call returned {result}")),
                Err(CallError::Rpc(
                    RpcError::Timeout { .. } | RpcError::Left(_) | RpcError::ShuttingDown(_),
                )) => {}
                Err(error) => self.record(false, error.to_string()),
            }
        }
    }

    async fn subscribe(self, channel: Channel) {
        let mut subscription = channel.topic::<i64>("t").subscribe().await;
        let mut last = BTreeMap::<Address, i64>::new();
        while let Some(item) = subscription.next().await {
            match item {
                Item::Message(message) => {
                    let previous = last.insert(message.source, message.value);
                    self.record(
                        previous < Some(message.value),
                        format!("received {}", message.value),
                    );
                }
                Item::Gap(Gap::Separated | Gap::MemberLost { .. }) => {
                    self.record(true, "gap".into())
                }
                other => self.record(false, format!("unexpected {other:?}")),
            }
        }
    }

    /// Restarts the member, unless it is still starting.
    async fn restart(&self, fault: &str, other: &App) {
        let channel = self.observed().ready[self.index].take();
        let Some(channel) = channel else { return };
        let evictor = other.observed().ready[other.index].clone();
        if fault == "shutdown" {
            // An earlier fault may prevent the confirmation of the leave.
            let _ = channel.shutdown(secs(5)).await;
        } else if let ("eviction", Some(evictor)) = (fault, evictor) {
            // An earlier fault may separate the two members.
            let _ = evictor.evict(channel.address(), "test").await;
        }
        self.host.crash();
        self.start();
    }
}

async fn inject_fault(net: &TestNet, apps: &[App], rng: &mut Rng) {
    let mut below = |n: usize| (rng.next_u64() % n as u64) as usize;
    let (victim, other) = (&apps[below(MEMBERS)], &apps[below(MEMBERS)]);
    let (fault, duration) = (
        ["partition", "partition", "block", "pause", "loss", "crash", "shutdown", "eviction"]
            [below(8)],
        ms(below(20_000) as u64),
    );
    victim.record(true, format!("fault: {fault} for {duration:?}, with {}", other.host.name()));
    match fault {
        "partition" => {
            let rest = apps.iter().filter(|app| ![victim.index, other.index].contains(&app.index));
            net.partition([&victim.host, &other.host], rest.map(|app| &app.host));
        }
        "block" => net.block(&victim.host, &other.host),
        "pause" => victim.host.pause(duration),
        "loss" => net.set_loss(0.2),
        _ => victim.restart(fault, other).await,
    }
    sleep(duration).await;
    // Otherwise the fault overlaps with the next one.
    if below(3) > 0 {
        net.heal();
        net.set_loss(0.0);
        sleep(ms(below(6_000) as u64)).await;
    }
}

/// Checks, after all faults have ended, that every member has every acknowledged write.
async fn check_final_state(app: &App, channel: &Channel) {
    let keys = channel.map::<i64, ()>("keys");
    let sum = channel.map::<(), u32>("sums").get(&()).await.expect("read");
    let ticket = channel.counter("tickets").get().await.expect("read");
    let stored: BTreeSet<i64> =
        keys.list().await.expect("read").entries.into_iter().map(|e| e.0).collect();
    let observed = app.observed();
    assert!(stored.is_superset(&observed.written_keys), "{} lacks a write", channel.name());
    let (acknowledged, possible) = observed.increments;
    assert!(
        (Some(acknowledged)..=Some(possible)).contains(&sum),
        "{sum:?}: {:?}",
        observed.increments
    );
    assert!(observed.tickets.last() <= Some(&ticket));
    assert_eq!(channel.store_status().map(|status| status.state_losses), Some(0));
}

/// Runs the application with the given seeds, checks it, and returns its history.
fn run(network_seed: u64, fault_seed: u64) -> Vec<String> {
    TestNet::run(network_seed, async |net| {
        let network = Network::of(fault_seed);
        network.prepare(&net);
        let observations = Arc::<Mutex<Observations>>::default();
        let app = |index: usize| App {
            net: net.clone(),
            network,
            host: net.host(&format!("M{index}")),
            index,
            observations: Arc::clone(&observations),
        };
        let (apps, mut rng) = (Vec::from_iter((0..MEMBERS).map(app)), Rng::new(fault_seed));
        let observed = || apps[0].observed();
        apps.iter().for_each(App::start);
        until(|| observed().highest_token > 0).await;
        for _ in 0..FAULTS {
            inject_fault(&net, &apps, &mut rng).await;
        }
        net.heal();
        net.set_loss(0.0);
        let is_whole = |member: &Channel| size(member) == MEMBERS && is_available(member);
        until(|| observed().ready.iter().all(|m| m.as_ref().is_some_and(is_whole))).await;

        // Every service makes progress again.
        let since = observed().history.len();
        for event in ["acquired", "leads", "ticket ", "wrote", "call returned", "received"] {
            until(|| observed().history[since..].iter().any(|line| line.contains(event))).await;
        }
        observed().is_stopping = true;
        sleep(secs(10)).await;
        assert_eq!(observed().violations, [] as [&str; 0]);
        let members = std::mem::take(&mut observed().ready);
        for channel in members.iter().flatten() {
            check_final_state(&apps[0], channel).await;
        }
        check_at_rest_after_crashes(&net).await;
        assert_eq!(observed().violations, [] as [&str; 0]);
        std::mem::take(&mut observed().history)
    })
}

#[test]
fn services_stay_safe_and_recover_under_random_faults() {
    let fails = |seed: &u64| std::panic::catch_unwind(|| run(*seed, *seed)).is_err();
    let failed = Vec::from_iter(SeedRange::from_env(1, 2).filter(fails));
    assert!(failed.is_empty(), "the seeds {failed:?} failed");
}

#[test]
#[ignore = "needs time"]
fn seed_determines_the_history() {
    let history = run(7, 7);
    assert!(history == run(7, 7), "the same seed gave another history");
    assert!(history != run(8, 7), "another seed gave the same history");
}
