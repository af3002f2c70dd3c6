//! The store and other control traffic on links that the application fills.

use super::{Load, Node, write};
use crate::simulated::{has_voters, is_leader, join, ms, until};
use bytes::Bytes;
use rgroups::Config;
use rgroups::codec::Raw;
use rgroups::rpc::Method;
use rgroups::testing::TestNet;
use rgroups_test_support::SeedRange;
use tokio::time::{Instant, sleep, timeout};

const FETCH: Method<(), Bytes> = Method::new("fetch");

async fn start(net: &TestNet, name: &str, config: &Config) -> Node {
    let host = net.host(name);
    let builder = host.builder_with(config.clone()).voters(3).broadcast("flood");
    let builder = builder.serve(FETCH, |_, ()| async { Ok(vec![0; 1_000_000].into()) });
    let channel = join(builder).await;
    for name in ["direct flood", "small"] {
        let mut subscription = channel.topic::<Bytes>(name).with_codec::<Raw>().subscribe().await;
        tokio::spawn(async move { while subscription.next().await.is_some() {} });
    }
    Node { channel, host }
}

/// Starts three voters on links of this rate. Returns the leader first.
async fn voters(net: &TestNet, config: &Config, megabits: u64) -> [Node; 3] {
    net.set_link_rate(Some(megabits * 1_000_000));
    let mut nodes = [
        start(net, "A", config).await,
        start(net, "B", config).await,
        start(net, "C", config).await,
    ];
    until(|| nodes.iter().all(|node| has_voters(node, 3))).await;
    nodes.sort_by_key(|node| !is_leader(node));
    nodes
}

/// Publishes to a broadcast topic and to a direct one, as fast as flow control allows.
fn flood(node: &Node) {
    for name in ["flood", "direct flood"] {
        let topic = node.topic::<Bytes>(name);
        let payload = Bytes::from(vec![0; 10_000]);
        tokio::spawn(async move { while topic.publish(&payload).await.is_ok() {} });
    }
}

/// Makes `server` queue replies for `caller`.
fn request_replies(caller: &Node, server: &Node, megabytes: usize) {
    for _ in 0..megabytes {
        let caller = caller.channel.clone();
        let server = server.address();
        tokio::spawn(async move { caller.call(server, FETCH, &()).await.is_ok() });
    }
}

#[test]
fn writes_overtake_a_flood_of_the_leader() {
    for config in [Config::tcp([]), Config::udp()] {
        TestNet::run(1, async |net| {
            let [leader, follower, _other] = voters(&net, &config, 100).await;
            flood(&leader);
            let load = Load::start(&follower);
            sleep(ms(1_000)).await;
            let slowest = load.finish().await;
            assert!(slowest < ms(100), "{slowest:?}");
        });
    }
}

#[test]
fn lock_survives_replies_that_overflow_the_send_queue() {
    for config in [Config::tcp([]), Config::udp()] {
        TestNet::run(1, async |net| {
            let [leader, holder, other] = voters(&net, &config, 10).await;
            let guard = holder.lock("l").lock().await.unwrap();
            request_replies(&leader, &holder, 40);
            request_replies(&other, &holder, 10);
            let load = Load::start(&holder);
            assert!(timeout(ms(7_000), guard.lost()).await.is_err(), "the lock was lost");
            let slowest = load.finish().await;
            assert!(slowest < ms(500), "{slowest:?}");
        });
    }
}

#[test]
fn bulk_transfer_gets_its_share_beside_replies_and_delays_no_write() {
    // On UDP, the seed decides whether the follower is still catching up, and whether its path is
    // still in slow start.
    let on_udp = (1..=4).map(|seed| (Config::udp(), seed));
    for (config, seed) in on_udp.chain([(Config::tcp([]), 1)]) {
        TestNet::run(seed, async |net| {
            let [leader, follower, _other] = voters(&net, &config, 20).await;
            let map = leader.map::<u32, Bytes>("large");
            let revision = map.list().await.unwrap().revision;
            for key in 0..20 {
                map.put(key, Bytes::from(vec![1; 100_000])).await.unwrap();
            }
            write(&follower, 0, 0).await;
            request_replies(&follower, &leader, 10);
            let load = Load::start(&follower);
            let began = Instant::now();
            let mut changes = follower.map::<u32, Bytes>("large").changes_after(revision).unwrap();
            for _ in 0..20 {
                assert!(changes.next().await.is_some());
            }
            // Half of the link carries 2 MB in 1.6 s.
            assert!((ms(1_500)..ms(3_000)).contains(&began.elapsed()), "{:?}", began.elapsed());
            let slowest = load.finish().await;
            // Behind the window of the transfer, a write would take 370 ms per hop.
            assert!(slowest < ms(300), "{slowest:?}");
        });
    }
}

#[test]
fn writes_that_take_long_to_transmit_keep_the_store_available() {
    // An entry takes 8 s or 12 s to reach a follower. Simulated TCP is not paced, and needs the higher rate.
    for (config, megabits) in [(Config::tcp([]), 2), (Config::udp(), 1)] {
        TestNet::run(1, async |net| {
            let [leader, follower, _other] = voters(&net, &config, megabits).await;
            let guard = follower.lock("l").lock().await.unwrap();
            let mut statuses = follower.store_statuses().unwrap();
            let map = leader.map::<u32, Bytes>("large").with_timeout(ms(30_000));
            let writes = async {
                for key in 0..2 {
                    map.put(key, Bytes::from(vec![1; 900_000])).await.unwrap();
                }
            };
            let availability = async {
                while let Some(status) = statuses.next().await {
                    assert!(status.is_ready && status.leader == Some(leader.address()), "{status}");
                }
            };
            tokio::select! {
                biased;
                loss = guard.lost() => panic!("the lock was lost: {loss:?}"),
                () = availability => panic!("the follower has closed"),
                () = writes => {}
            }
        });
    }
}

#[test]
fn large_writes_to_many_replicas_end_no_lease_on_slow_udp_links() {
    TestNet::run(1, async |net| {
        let mut nodes = Vec::from(voters(&net, &Config::udp(), 10).await);
        for name in ["D", "E", "F", "G", "H", "I"] {
            nodes.push(start(&net, name, &Config::udp()).await);
        }
        let mut guards = Vec::new();
        for node in &nodes {
            guards.push(node.lock(node.name()).lock().await.unwrap());
        }
        let mut watches = Vec::new();
        for node in &nodes {
            let map = node.map::<u32, Bytes>("large");
            let revision = map.list().await.unwrap().revision;
            watches.push(map.changes_after(revision).unwrap());
        }
        let map = nodes[1].map::<u32, Bytes>("large").with_timeout(ms(30_000));
        for key in 0..3 {
            map.put(key, Bytes::from(vec![1; 900_000])).await.unwrap();
        }
        for watch in &mut watches {
            for _ in 0..3 {
                assert!(watch.next().await.is_some());
            }
        }
        assert!(guards.iter().all(|guard| guard.loss().is_none()));
    });
}

#[test]
fn store_works_beside_floods_of_all_members_on_slow_udp_links() {
    for seed in SeedRange::from_env(1, 2) {
        TestNet::run(seed, async |net| {
            let mut nodes = Vec::from(voters(&net, &Config::udp(), 2).await);
            for name in ["D", "E", "F"] {
                nodes.push(start(&net, name, &Config::udp()).await);
            }
            let mut guards = Vec::new();
            for node in &nodes {
                guards.push(node.lock(node.name()).lock().await.unwrap());
            }
            let load = Load::start(&nodes[5]);
            nodes.iter().for_each(flood);
            sleep(ms(15_000)).await;
            let slowest_at_start = load.finish().await;
            let load = Load::start(&nodes[4]);
            sleep(ms(10_000)).await;
            let slowest = load.finish().await;
            println!("seed {seed}: the slowest writes took {slowest_at_start:?} and {slowest:?}");
            assert!(guards.iter().all(|guard| guard.loss().is_none()));
            assert!(slowest_at_start < ms(4_000), "{slowest_at_start:?}");
            assert!(slowest < ms(2_500), "{slowest:?}");
        });
    }
}

#[test]
fn acknowledgement_overtakes_the_multicasts_of_its_sender_on_tcp() {
    TestNet::run(1, async |net| {
        let [a, b, _c] = voters(&net, &Config::tcp([]), 100).await;
        flood(&a);
        for number in 0..10u32 {
            sleep(ms(100)).await;
            let began = Instant::now();
            assert!(b.topic("small").publish_and_wait(&number).await.unwrap().is_success());
            assert!(began.elapsed() < ms(100), "{:?}", began.elapsed());
        }
    });
}
