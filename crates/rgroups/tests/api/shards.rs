//! Shards and calls by key.

/// Compiling the module outside its crate shows that it uses only the public API.
#[allow(dead_code, unreachable_pub, unused_imports, reason = "it is only compiled")]
#[path = "../../src/shards/mod.rs"]
mod source;

use crate::simulated::{LEASE, begin, is_leader, join, ms, secs, simulate, until};
use crate::warnings;
use futures_util::future::join_all;
use rgroups::rpc::{Method, RoutedOptions, RpcError};
use rgroups::shards::{KeyCallError, Shard, ShardClient, ShardError, ShardReport, Shards};
use rgroups::testing::{Host, TestNet};
use rgroups::{Channel, ChannelBuilder, Config, ConnectError, Diagnose, Map};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const COUNTERS: Shards<u32> = Shards::new("counters", 32);
/// Increments the key's counter after this many milliseconds, and returns the new value.
const ADD: Method<u64, u64> = Method::new("add").limit(50);

type Counters = BTreeMap<u32, u64>;

/// The application's database, and a record of its use.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    saved: BTreeMap<u32, Counters>,
    /// The member that has last loaded each shard.
    owners: BTreeMap<u32, String>,
    loads: usize,
    saves: usize,
    load_fault: Option<Fault>,
    save_fault: Option<Fault>,
    started: usize,
}

#[derive(Clone, Copy)]
enum Fault {
    Error,
    Panic,
    Hang,
}

async fn inject(fault: Option<Fault>) -> Result<(), &'static str> {
    sleep(ms(5)).await;
    match fault {
        None => Ok(()),
        Some(Fault::Error) => Err("the database is down"),
        Some(Fault::Panic) => std::panic::resume_unwind(Box::new("injected")),
        Some(Fault::Hang) => std::future::pending().await,
    }
}

impl Database {
    fn lock(&self) -> MutexGuard<'_, Records> {
        self.0.lock().expect("not poisoned")
    }

    fn add_host(&self, shards: Shards<u32>, builder: ChannelBuilder) -> ChannelBuilder {
        let [loader, saver, recorder] = [(); 3].map(|()| self.clone());
        let load = move |shard: Shard| {
            let database = loader.clone();
            async move {
                let fault = database.lock().load_fault;
                inject(fault).await?;
                let mut records = database.lock();
                records.loads += 1;
                records.owners.insert(shard.index(), shard.channel().name().to_owned());
                Ok(Mutex::new(records.saved.get(&shard.index()).cloned().unwrap_or_default()))
            }
        };
        let host = shards.host(load, move |shard, counters: Arc<Mutex<Counters>>| {
            let database = saver.clone();
            async move {
                let fault = database.lock().save_fault;
                inject(fault).await?;
                let mut records = database.lock();
                records.saves += 1;
                records.saved.insert(shard.index(), counters.lock().expect("not poisoned").clone());
                Ok(())
            }
        });
        let host = host.transfer_timeout(secs(1)).serve(ADD, move |counters, _, key, millis| {
            recorder.lock().started += 1;
            async move {
                // Two handlers of one key would lose an update here.
                let value = counters.lock().expect("not poisoned").get(&key).unwrap_or(&0) + 1;
                sleep(ms(millis)).await;
                counters.lock().expect("not poisoned").insert(key, value);
                Ok(value)
            }
        });
        host.add_to(builder)
    }

    /// Starts a host that is a client of the store.
    async fn start(&self, host: &Host) -> Channel {
        join(self.add_host(COUNTERS, builder(host).store_client())).await
    }
}

fn builder(host: &Host) -> ChannelBuilder {
    host.builder_with(Config::tcp([]))
}

/// Starts the only voter, which also makes the calls.
async fn start_caller(net: &TestNet) -> (Channel, ShardClient<u32>) {
    let channel = join(builder(&net.host("caller")).voters(1)).await;
    sleep(LEASE * 2).await;
    let client = COUNTERS.client(&channel);
    (channel, client)
}

fn within(time: Duration) -> RoutedOptions {
    RoutedOptions::default().with_timeout(time)
}

#[test]
fn scaling_and_a_rolling_restart_fail_no_call_and_lose_no_update() {
    simulate(async |net| {
        let database = Database::default();
        let hosts = net.hosts(["A", "B", "C", "D", "E"]);
        let start = async |host| {
            join(database.add_host(COUNTERS, builder(host).voters(3).data_dir("d"))).await
        };
        let mut members = Vec::new();
        for host in &hosts[..3] {
            members.push(start(host).await);
        }
        let client = COUNTERS.client(&join(builder(&net.host("caller")).store_client()).await);
        sleep(LEASE * 2).await;
        let count = async |key| {
            for expected in 1.. {
                assert_eq!(client.call_with(&key, ADD, &30, within(secs(3))).await, Ok(expected));
                sleep(ms(50)).await;
            }
        };
        let change = async {
            for host in &hosts[3..] {
                members.push(start(host).await);
            }
            for host in &hosts {
                assert_eq!(members.remove(0).shutdown(secs(20)).await, Ok(()));
                members.push(start(host).await);
                sleep(secs(1)).await;
            }
            for member in members.drain(..2) {
                assert_eq!(member.shutdown(secs(20)).await, Ok(()));
            }
            sleep(secs(1)).await;
        };
        tokio::select! {
            biased;
            _ = join_all((0..40).map(count)) => unreachable!(),
            () = change => {}
        }
        assert!(database.lock().saves > 40);
    });
}

#[test]
fn join_moves_shards_only_to_the_joiner_and_a_leave_only_from_the_leaver() {
    simulate(async |net| {
        let (_caller, database) = (start_caller(&net).await, Database::default());
        for host in &net.hosts(["A", "B", "C"]) {
            database.start(host).await;
        }
        sleep(secs(2)).await;
        let (before, loads) = {
            let records = database.lock();
            (records.owners.clone(), records.loads)
        };
        assert_eq!(before.len(), 32);
        let joiner = database.start(&net.host("D")).await;
        sleep(secs(2)).await;
        let moved = database.lock().owners.values().filter(|owner| *owner == "D").count();
        assert!(moved > 0);
        assert_eq!(database.lock().loads, loads + moved);
        joiner.close().await.unwrap();
        sleep(secs(2)).await;
        let records = database.lock();
        assert_eq!((&records.owners, records.loads), (&before, loads + 2 * moved));
    });
}

#[test]
fn shards_move_at_the_start_of_a_long_drain() {
    simulate(async |net| {
        let ((_caller, client), database) = (start_caller(&net).await, Database::default());
        let (a, _b) = (database.start(&net.host("A")).await, database.start(&net.host("B")).await);
        sleep(secs(2)).await;
        let _unrelated_job = a.delay_shutdown();
        let _shutdown = begin(a.shutdown(secs(60))).await;
        let calls = join_all(
            (0..100).map(async |key| client.call_with(&key, ADD, &0, within(ms(500))).await),
        );
        assert!(calls.await.iter().all(Result::is_ok));
    });
}

#[test]
fn keys_return_within_a_lease_and_two_seconds_of_losing_any_voter() {
    for loses_leader in [false, true] {
        simulate(async |net| {
            let (database, mut members) = (Database::default(), Vec::new());
            let hosts = net.hosts(["A", "B", "C"]);
            for host in &hosts {
                let builder = builder(host).voters(3).failure_timeout(secs(2));
                members.push(join(database.add_host(COUNTERS, builder)).await);
            }
            let client = COUNTERS.client(&join(builder(&net.host("caller")).store_client()).await);
            sleep(LEASE * 2).await;
            let victim = members.iter().position(|member| is_leader(member) == loses_leader);
            hosts[victim.unwrap()].crash();
            let began = net.elapsed();
            let calls = (0..100).map(async |key| client.call(&key, ADD.idempotent(), &0).await);
            let results = timeout(LEASE + secs(2), join_all(calls)).await.expect("served in time");
            assert!(results.iter().all(Result::is_ok), "{results:?}");
            assert!(net.elapsed() - began > LEASE / 2, "the victim had no shard");
        });
    }
}

/// The excluded host still reaches the store, so neither its entry nor its locks expire.
#[test]
fn host_that_a_failed_link_keeps_out_hands_its_shards_over_until_it_returns() {
    for config in [Config::tcp([]), Config::udp()] {
        simulate(async |net| {
            let database = Database::default();
            let caller = join(net.host("caller").builder_with(config.clone()).voters(1)).await;
            let hosts = net.hosts(["A", "B", "C"]);
            let mut members = Vec::new();
            for host in &hosts {
                let builder = host.builder_with(config.clone()).store_client();
                members.push(join(database.add_host(COUNTERS, builder)).await);
            }
            sleep(LEASE * 2).await;
            let client = COUNTERS.client(&caller);
            let increment_all = async |expected| {
                for result in
                    join_all((0..100).map(async |key| client.call(&key, ADD, &0).await)).await
                {
                    assert_eq!(result, Ok(expected));
                }
            };
            increment_all(1).await;
            let owners = database.lock().owners.clone();

            net.partition([&hosts[1]], [&hosts[2]]);
            until(|| caller.view().members().len() == 3).await;
            // The excluded member needs about this long to install a view of its own.
            sleep(secs(10)).await;
            increment_all(2).await;
            let loads = database.lock().loads;
            sleep(secs(120)).await;
            increment_all(3).await;
            assert_eq!(database.lock().loads, loads, "the shards stay where they are");

            net.heal();
            until(|| database.lock().owners == owners).await;
            increment_all(4).await;
        });
    }
}

#[test]
fn lost_lease_cancels_the_handler_without_a_save() {
    for method in [ADD, ADD.idempotent()] {
        simulate(async |net| {
            let ((_caller, client), database) = (start_caller(&net).await, Database::default());
            let host = net.host("A");
            database.start(&host).await;
            sleep(secs(1)).await;
            let call = begin(client.call_with(&1, method, &1_000, within(secs(30)))).await;
            host.pause(LEASE + ms(500));
            let result = call.await;
            if method.is_idempotent() {
                assert_eq!((result, database.lock().started), (Ok(1), 2));
            } else {
                let error = result.unwrap_err();
                assert!(
                    matches!(error, KeyCallError::Shard(ShardError::OwnershipLost { .. })),
                    "{error}"
                );
                assert!(error.may_have_applied());
                assert_eq!(client.call(&1, ADD, &0).await, Ok(1));
            }
            assert_eq!(database.lock().saves, 0);
        });
    }
}

#[test]
fn failing_load_is_named_to_the_caller_and_is_repeated() {
    warnings::start_recording();
    for (fault, text) in
        [(Fault::Error, "is down"), (Fault::Panic, "panicked"), (Fault::Hang, "shard")]
    {
        simulate(async |net| {
            let ((_caller, client), database) = (start_caller(&net).await, Database::default());
            database.lock().load_fault = Some(fault);
            database.start(&net.host("cannot load")).await;
            let error = client.call(&1, ADD, &0).await.unwrap_err();
            assert!(error.to_string().contains("cannot load does not serve shard"), "{error}");
            assert!(error.to_string().contains(text) && !error.may_have_applied(), "{error}");
            assert!(warnings::find("cannot load", "RG0982").is_some());
            database.lock().load_fault = None;
            assert_eq!(client.call(&1, ADD, &0).await, Ok(1));
        });
    }
}

#[test]
fn report_names_the_reason_why_a_shard_is_not_served() {
    simulate(async |net| {
        let (_caller, database) = (start_caller(&net).await, Database::default());
        database.lock().load_fault = Some(Fault::Error);
        let a = database.start(&net.host("A")).await;
        let mut observer = builder(&net.host("observer")).observe("test").unwrap();
        let mut report = async || {
            let views = observer.reports(secs(3)).await.expect("members respond");
            let annotations = &views[0].report_of(a.address()).expect("a report").annotations;
            let parse = |(key, value): (&String, &String)| ShardReport::from_annotation(key, value);
            annotations.iter().find_map(parse).expect("an annotation")
        };
        sleep(secs(2)).await;
        let failure = "failed to load the shard: the database is down".to_owned();
        assert_eq!(report().await.obstacle, Some((0, failure)));
        database.lock().load_fault = None;
        sleep(secs(6)).await;
        let ShardReport { served, obstacle, .. } = report().await;
        assert_eq!((served, obstacle), (Some((0..32).collect()), None));
    });
}

#[test]
fn failing_save_is_logged_and_releases_the_shard() {
    warnings::start_recording();
    for fault in [Fault::Error, Fault::Panic, Fault::Hang] {
        simulate(async |net| {
            let ((_caller, client), database) = (start_caller(&net).await, Database::default());
            let a = database.start(&net.host("cannot save")).await;
            assert_eq!(client.call(&1, ADD, &0).await, Ok(1));
            database.lock().save_fault = Some(fault);
            sleep(secs(1)).await;
            let error = a.shutdown(secs(10)).await.unwrap_err();
            assert_eq!(
                error.to_string(),
                "left the cluster, but 32 shards of \"counters\" were not saved"
            );
            assert!(warnings::find("cannot save", "RG0982").unwrap().contains("changes are lost"));
            database.start(&net.host("B")).await;
            assert_eq!(client.call(&1, ADD, &0).await, Ok(1));
        });
    }
}

#[test]
fn overloaded_key_works_at_its_capacity_and_delays_no_other() {
    simulate(async |net| {
        let ((_caller, client), database) = (start_caller(&net).await, Database::default());
        database.start(&net.host("A")).await;
        sleep(secs(1)).await;
        let mut calls = Vec::new();
        for number in 0..2_000 {
            let hot = client.clone();
            calls.push(tokio::spawn(
                async move { hot.call_with(&0, ADD, &50, within(secs(2))).await },
            ));
            sleep(ms(5)).await;
            if number % 100 == 99 {
                timeout(ms(20), client.call(&number, ADD, &0)).await.expect("is prompt").unwrap();
            }
        }
        let results: Vec<_> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
        let succeeded = results.iter().filter(|result| result.is_ok()).count();
        assert!(succeeded >= 190, "{succeeded}");
        let is_refusal = |error: &_| matches!(error, KeyCallError::Rpc(RpcError::Overloaded(_)));
        assert!(results.iter().all(|result| result.as_ref().err().is_none_or(is_refusal)));
        assert_eq!(client.call(&0, ADD, &0).await, Ok(succeeded as u64 + 1));
    });
}

#[test]
fn wait_for_the_shard_does_not_count_as_overload() {
    simulate(async |net| {
        let ((caller, client), database) = (start_caller(&net).await, Database::default());
        let name = format!("rgroups.shards/counters/{}", COUNTERS.shard_of(&1).unwrap());
        let previous_owner = caller.lock(&name).lock().await.unwrap();
        database.start(&net.host("A")).await;
        sleep(secs(1)).await;
        let calls = begin(join_all((0..2).map(|_| client.call(&1, ADD, &1_000)))).await;
        sleep(ms(4_500)).await;
        drop(previous_owner);
        let results = calls.await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
    });
}

#[test]
fn limit_of_a_method_applies_to_all_keys() {
    simulate(async |net| {
        let ((_caller, client), database) = (start_caller(&net).await, Database::default());
        database.start(&net.host("A")).await;
        sleep(secs(1)).await;
        let calls =
            begin(join_all((0..80).map(async |key| client.call(&key, ADD, &500).await))).await;
        assert_eq!(database.lock().started, 50);
        assert!(calls.await.iter().all(Result::is_ok));
    });
}

#[test]
fn members_of_a_cloned_builder_have_their_own_shards() {
    simulate(async |net| {
        let ((_caller, client), database) = (start_caller(&net).await, Database::default());
        let builder = database.add_host(COUNTERS, builder(&net.host("A")).store_client());
        let (first, _second) = (join(builder.clone().name("first")).await, join(builder).await);
        for expected in 1..=2 {
            for key in 0..40 {
                assert_eq!(client.call(&key, ADD, &0).await, Ok(expected));
            }
            first.clone().close().await.unwrap();
        }
    });
}

#[test]
fn stopping_all_voters_loses_no_state_that_is_saved_in_the_store() {
    fn saved(shard: &Shard) -> Map<u32, Counters> {
        shard.channel().map("saved").fenced(shard.token())
    }
    async fn start(host: &Host, save_time: Duration) -> Channel {
        let shards = COUNTERS.host(
            async |shard| {
                Ok(Mutex::new(saved(&shard).get(&shard.index()).await?.unwrap_or_default()))
            },
            move |shard, counters: Arc<Mutex<Counters>>| async move {
                sleep(save_time).await;
                let copy = counters.lock().expect("not poisoned").clone();
                Ok(saved(&shard).put(shard.index(), copy).await.map(drop)?)
            },
        );
        let shards = shards.serve(ADD, async |counters, _, key, _| {
            let mut counters = counters.lock().expect("not poisoned");
            Ok(*counters.entry(key).and_modify(|count| *count += 1).or_insert(1))
        });
        join(shards.add_to(builder(host).voters(3).data_dir("store"))).await
    }
    for interval in [ms(0), ms(30), secs(3)] {
        simulate(async |net| {
            let hosts = net.hosts(["A", "B", "C"]);
            for expected in 1..=2 {
                let mut members = Vec::new();
                for (host, save_time) in hosts.iter().zip([0, 0, 300]) {
                    members.push(start(host, ms(save_time)).await);
                }
                sleep(LEASE * 4).await;
                let client = COUNTERS.client(&members[0]);
                for key in 0..100 {
                    assert_eq!(client.call(&key, ADD, &0).await, Ok(expected), "{interval:?}");
                }
                join_all((0..).zip(&members).map(async |(index, member)| {
                    sleep(interval * index).await;
                    assert_eq!(member.shutdown(secs(20)).await, Ok(()));
                }))
                .await;
            }
        });
    }
}

#[test]
fn save_outlasts_a_short_outage_of_the_database() {
    simulate(async |net| {
        let ((_caller, client), database) = (start_caller(&net).await, Database::default());
        let a = database.start(&net.host("A")).await;
        assert_eq!(client.call(&1, ADD, &0).await, Ok(1));
        database.lock().save_fault = Some(Fault::Error);
        let shutdown = begin(a.shutdown(secs(10))).await;
        sleep(secs(2)).await;
        database.lock().save_fault = None;
        assert_eq!(shutdown.await, Ok(()));
        database.start(&net.host("B")).await;
        assert_eq!(client.call(&1, ADD, &0).await, Ok(2));
    });
}

#[test]
fn handlers_that_call_other_keys_of_their_shard_do_not_block_its_handover() {
    /// Calls the key in its argument, if there is one.
    const RELAY: Method<Option<u32>, ()> = Method::new("relay");
    fn neighbour(key: u32) -> u32 {
        (key + 100..)
            .find(|other| COUNTERS.shard_of(other).ok() == COUNTERS.shard_of(&key).ok())
            .expect("a key")
    }
    async fn start(host: &Host) -> Channel {
        let shards =
            COUNTERS.host(async |shard| Ok(COUNTERS.client(shard.channel())), async |_, _| Ok(()));
        let shards = shards.serve(RELAY, async |client: Arc<ShardClient<u32>>, _, _, next| {
            sleep(ms(200)).await;
            let Some(next) = next else { return Ok(()) };
            client.call(&next, RELAY, &None).await.map_err(|error| error.to_string())
        });
        join(shards.add_to(builder(host).store_client())).await
    }
    simulate(async |net| {
        let (_caller, client) = start_caller(&net).await;
        let a = start(&net.host("A")).await;
        let relay = async |key| loop {
            let result =
                client.call_with(&key, RELAY, &Some(neighbour(key)), within(secs(4))).await;
            assert_eq!(result, Ok(()));
        };
        let change = async {
            sleep(ms(1_100)).await;
            let _b = start(&net.host("B")).await;
            sleep(ms(5_100)).await;
            assert_eq!(a.shutdown(secs(6)).await, Ok(()));
            sleep(secs(5)).await;
        };
        tokio::select! {
            biased;
            _ = join_all((0..10).map(relay)) => unreachable!(),
            () = change => {}
        }
    });
}

/// Calls the first key in its argument with the remaining ones, after 200 ms.
const FORWARD: Method<Vec<u32>, ()> = Method::new("forward");
const MIRRORS: Shards<u32> = Shards::new("mirrors", 32);
const FORWARD_MIRROR: Method<Vec<u32>, ()> = Method::new("forward mirror");

type Forwarding = (Shards<u32>, Method<Vec<u32>, ()>);

/// Hosts the shards of `own`, whose handlers call those of `next`.
fn add_forwarder(own: Forwarding, next: Forwarding, builder: ChannelBuilder) -> ChannelBuilder {
    let load = move |shard: Shard| async move { Ok(next.0.client(shard.channel())) };
    let host = own.0.host(load, async |_, _| Ok(()));
    let host = host.serve(own.1, move |client: Arc<ShardClient<u32>>, _, _, path| async move {
        sleep(ms(200)).await;
        let Some((key, rest)) = path.split_first() else { return Ok(()) };
        client.call(key, next.1, &rest.to_vec()).await.map_err(|error| error.to_string())
    });
    host.add_to(builder)
}

/// Returns the `n`th key of the shard `index`.
fn key_in(shards: Shards<u32>, index: u32, n: usize) -> u32 {
    (0..).filter(|key| shards.shard_of(key).ok() == Some(index)).nth(n).expect("a key")
}

#[test]
fn handlers_at_two_hosts_that_call_each_other_do_not_block_their_handovers() {
    const SET: Forwarding = (COUNTERS, FORWARD);
    for has_successor in [true, false] {
        simulate(async |net| {
            let (_caller, client) = start_caller(&net).await;
            let start = async |name| {
                join(add_forwarder(SET, SET, builder(&net.host(name)).store_client())).await
            };
            let leavers = [start("A").await, start("B").await];
            if has_successor {
                start("C").await;
            }
            sleep(secs(2)).await;
            // Shards 0 and 1 call each other, as do 2 and 3, and so on.
            let calls = begin(join_all((0..32).map(async |index| {
                let path = vec![key_in(COUNTERS, index ^ 1, 1)];
                client.call_with(&key_in(COUNTERS, index, 0), FORWARD, &path, within(secs(3))).await
            })))
            .await;
            let shutdowns = join_all(leavers.iter().map(|leaver| leaver.shutdown(secs(8))));
            let (results, shutdowns) = tokio::join!(biased; calls, shutdowns);
            assert_eq!(shutdowns, [Ok(()), Ok(())]);
            assert!(results.iter().all(Result::is_ok), "{results:?}");
        });
    }
}

#[test]
fn handlers_of_two_sets_that_call_each_other_do_not_block_their_handovers() {
    const SETS: [Forwarding; 2] = [(COUNTERS, FORWARD), (MIRRORS, FORWARD_MIRROR)];
    simulate(async |net| {
        let (caller, _client) = start_caller(&net).await;
        let start = async |name| {
            let builder = add_forwarder(SETS[0], SETS[1], builder(&net.host(name)).store_client());
            join(add_forwarder(SETS[1], SETS[0], builder)).await
        };
        let a = start("A").await;
        // Each call goes to the other set and back. The calls overlap, so no shard is ever idle.
        let call_forever = async |number: usize| {
            let ((shards, method), index) = (SETS[number % 2], (number / 2 % 8) as u32);
            let [first, second, third] = [0, 1, 2].map(|n| key_in(shards, index, number * 3 + n));
            let client = shards.client(&caller);
            sleep(ms(number as u64 * 10)).await;
            loop {
                let result =
                    client.call_with(&first, method, &vec![second, third], within(secs(4))).await;
                assert_eq!(result, Ok(()));
            }
        };
        let change = async {
            sleep(secs(2)).await;
            start("B").await;
            sleep(secs(5)).await;
            assert_eq!(a.shutdown(secs(8)).await, Ok(()));
            sleep(secs(5)).await;
        };
        tokio::select! {
            biased;
            _ = join_all((0..48).map(call_forever)) => unreachable!(),
            () = change => {}
        }
    });
}

#[test]
fn steady_calls_from_other_handlers_do_not_postpone_a_handover() {
    const SETS: [Forwarding; 2] = [(COUNTERS, FORWARD), (MIRRORS, FORWARD_MIRROR)];
    simulate(async |net| {
        let (_caller, client) = start_caller(&net).await;
        let start = async |name, own, next| {
            join(add_forwarder(own, next, builder(&net.host(name)).store_client())).await
        };
        start("front", SETS[0], SETS[1]).await;
        let a = start("A", SETS[1], SETS[0]).await;
        let call_forever = async |number: u32| {
            let path = vec![key_in(MIRRORS, 0, number as usize)];
            sleep(ms(u64::from(number) * 50)).await;
            loop {
                assert_eq!(
                    client.call_with(&number, FORWARD, &path, within(secs(2))).await,
                    Ok(())
                );
            }
        };
        let change = async {
            sleep(secs(2)).await;
            // B joins only now, so that the shutdown has to wait for the handover of shard 0.
            let (shutdown, _b) = tokio::join!(biased; timeout(secs(2), a.shutdown(secs(60))), start("B", SETS[1], SETS[0]));
            assert_eq!(shutdown, Ok(Ok(())));
            sleep(secs(3)).await;
        };
        tokio::select! {
            biased;
            _ = join_all((0..8).map(call_forever)) => unreachable!(),
            () = change => {}
        }
    });
}

/// Starts a host that transfers two shards at a time, and takes these times to load and to save one.
async fn start_slow(host: &Host, database: &Database, [load, save]: [Duration; 2]) -> Channel {
    let (loader, saver) = (database.clone(), database.clone());
    let load = move |shard: Shard| {
        let database = loader.clone();
        async move {
            sleep(load).await;
            let mut records = database.lock();
            records.owners.insert(shard.index(), shard.channel().name().to_owned());
            Ok(Mutex::new(records.saved.get(&shard.index()).cloned().unwrap_or_default()))
        }
    };
    let shards = COUNTERS.host(load, move |shard, counters: Arc<Mutex<Counters>>| {
        let database = saver.clone();
        async move {
            sleep(save).await;
            let copy = counters.lock().expect("not poisoned").clone();
            database.lock().saved.insert(shard.index(), copy);
            Ok(())
        }
    });
    let shards = shards.transfer_limit(2).serve(ADD, async |counters, _, key, _| {
        let mut counters = counters.lock().expect("not poisoned");
        Ok(*counters.entry(key).and_modify(|count| *count += 1).or_insert(1))
    });
    join(shards.add_to(builder(host).store_client())).await
}

#[test]
fn shards_are_served_while_they_wait_for_the_transfer_limit() {
    for times in [[ms(0), ms(500)], [ms(500), ms(0)], [ms(400), ms(400)]] {
        simulate(async |net| {
            let ((_caller, client), database) = (start_caller(&net).await, Database::default());
            let a = start_slow(&net.host("A"), &database, times).await;
            sleep(secs(10)).await;
            let count = async |index| {
                let key = key_in(COUNTERS, index, 0);
                for expected in 1.. {
                    let result = client.call_with(&key, ADD, &0, within(ms(1_500))).await;
                    assert_eq!(result, Ok(expected), "{times:?}");
                    sleep(ms(200)).await;
                }
            };
            let moved = || database.lock().owners.values().filter(|owner| *owner == "B").count();
            let change = async {
                start_slow(&net.host("B"), &database, times).await;
                sleep(secs(12)).await;
                assert!((8..=24).contains(&moved()), "{}", moved());
                assert_eq!(a.shutdown(secs(40)).await, Ok(()));
                sleep(secs(2)).await;
                assert_eq!(moved(), 32);
            };
            tokio::select! {
                biased;
                _ = join_all((0..32).map(count)) => unreachable!(),
                () = change => {}
            }
        });
    }
}

#[test]
fn slow_successor_does_not_keep_a_leaver_from_saving() {
    simulate(async |net| {
        let (_caller, database) = (start_caller(&net).await, Database::default());
        let a = start_slow(&net.host("A"), &database, [ms(0), ms(200)]).await;
        sleep(secs(1)).await;
        start_slow(&net.host("B"), &database, [secs(20), ms(0)]).await;
        sleep(secs(1)).await;
        assert_eq!(a.shutdown(secs(8)).await, Ok(()));
        assert_eq!(database.lock().saved.len(), 32);
    });
}

fn cause(error: ConnectError) -> ShardError {
    let ConnectError::Hook { source, .. } = error else { panic!("{error:?}") };
    *source.downcast().expect("an error of shards")
}

#[test]
fn different_count_fails_the_join_and_the_call() {
    const OTHER: Shards<u32> = Shards::new("counters", 64);
    let mismatch = ShardError::CountMismatch { name: "counters", own: 64, cluster: 32 };
    assert_eq!(mismatch.code(), "RG0980");
    simulate(async |net| {
        let ((caller, client), database) = (start_caller(&net).await, Database::default());
        let a = database.start(&net.host("A")).await;
        client.call(&1, ADD, &0).await.unwrap();
        assert_eq!(OTHER.client(&caller).call(&1, ADD, &0).await, Err(mismatch.clone().into()));
        // The saved state depends on the count, so it outlasts the hosts.
        a.close().await.unwrap();
        let other = database.add_host(OTHER, builder(&net.host("B")).store_client());
        assert_eq!(cause(other.join("test").await.unwrap_err()), mismatch);
    });
    simulate(async |net| {
        let database = Database::default();
        let _founder = join(database.add_host(COUNTERS, builder(&net.host("A")).voters(3))).await;
        let other = database.add_host(OTHER, builder(&net.host("B")).voters(3));
        assert_eq!(cause(other.join("test").await.unwrap_err()), mismatch);
    });
}

#[test]
fn errors_name_a_missing_store_quorum_or_host() {
    simulate(async |net| {
        let host = Database::default().add_host(COUNTERS, builder(&net.host("A")));
        let error = host.join("test").await.unwrap_err();
        assert!(error.to_string().contains("does not use the store"), "{error}");
        let plain = join(builder(&net.host("plain"))).await;
        let error =
            timeout(ms(50), COUNTERS.client(&plain).call(&1, ADD, &0)).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("does not use the store"), "{error}");

        let early = COUNTERS.client(&join(builder(&net.host("early")).store_client()).await);
        let error = early.call_with(&1, ADD, &0, within(secs(3))).await.unwrap_err();
        assert_eq!(error.code(), "RG0921", "{error}");

        let (caller, client) = start_caller(&net).await;
        for client in [&client, &early] {
            let error = client.call(&1, ADD, &0).await.unwrap_err();
            assert_eq!(
                error.to_string(),
                "the call timed out: no member hosts the shards \"counters\""
            );
        }
        caller.close().await.unwrap();
        assert!(timeout(secs(1), client.call(&1, ADD, &0)).await.unwrap().is_err());
    });
}

#[test]
fn client_finds_a_host_although_its_first_load_of_the_directory_has_timed_out() {
    simulate(async |net| {
        let client = COUNTERS.client(&join(builder(&net.host("early")).store_client()).await);
        sleep(secs(30)).await;
        let _voter = start_caller(&net).await;
        let _host = Database::default().start(&net.host("A")).await;
        assert_eq!(client.call(&1, ADD, &0).await, Ok(1));
    });
}

#[test]
fn dropped_client_lets_its_member_leave() {
    simulate(async |net| {
        let (caller, _client) = start_caller(&net).await;
        let client = COUNTERS.client(&join(builder(&net.host("other")).store_client()).await);
        sleep(secs(1)).await;
        assert_eq!(caller.view().members().len(), 2);
        drop(client);
        until(|| caller.view().members().len() == 1).await;
    });
}
