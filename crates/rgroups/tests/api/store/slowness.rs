//! Slow links, disks and threads make the store slow, but do not stop it.

use super::*;
use crate::simulated::{secs, simulate};

async fn term(channel: &Channel) -> u64 {
    channel
        .monitor()
        .report()
        .await
        .expect("the channel is open")
        .store
        .expect("it has a store")
        .term
}

#[test]
fn sudden_slow_round_trip_keeps_the_leader_and_the_locks() {
    for round_trip in [100, 400, 1000].map(ms) {
        simulate(async |net| {
            let [leader, b, _c] = replicas(&net, durable).await;
            let client = Node::client(&net).await;
            let mut guards = Vec::new();
            for node in [&leader, &b, &client] {
                guards.push(node.lock(node.name()).lock().await.unwrap());
            }
            let first_term = term(&leader).await;
            net.set_latency(round_trip / 2, round_trip / 20);
            // The store is idle at first, because replicated writes would hide late heartbeats.
            sleep(secs(12)).await;
            assert!(guards.iter().all(|guard| guard.loss().is_none()), "{round_trip:?}");
            write(&client, 1, 1).await;
            assert_eq!(read(&b, 1).await, Some(1));
            drop(client.lock("new").try_lock(secs(10)).await.unwrap());
            assert!(guards.iter().all(|guard| guard.loss().is_none()), "{round_trip:?}");
            assert_eq!(term(&leader).await, first_term);
        });
    }
}

#[test]
fn leader_is_elected_over_slow_links() {
    simulate(async |net| {
        let [leader, b, _c] = replicas(&net, durable).await;
        net.set_latency(ms(500), ms(50));
        leader.host.crash();
        b.map("m").with_timeout(secs(20)).put(1, 1).await.unwrap();
    });
}

#[test]
fn timeout_holds_while_the_store_does_not_run() {
    simulate(async |net| {
        let [_a, b, _c] = replicas(&net, volatile).await;
        let client = Node::client(&net).await;
        let map = client.map::<u32, u32>("m").with_timeout(secs(1));
        net.set_latency(ms(10), ms(0));
        let began = net.elapsed();
        let (sent, (unsent, locked)) = tokio::join!(map.put(1, 1), async {
            sleep(ms(5)).await;
            client.host.pause(secs(3));
            let lock = client.lock("l");
            tokio::join!(map.put(2, 2), lock.try_lock(secs(1)))
        });
        assert!(net.elapsed() - began < ms(1100), "{:?}", net.elapsed() - began);
        assert!(sent.unwrap_err().may_have_applied());
        assert!(!unsent.unwrap_err().may_have_applied());
        assert!(!locked.unwrap_err().may_have_applied());
        sleep(secs(4)).await;
        assert_eq!((read(&b, 1).await, read(&b, 2).await), (Some(1), None));
        drop(b.lock("l").try_lock(secs(5)).await.unwrap());
    });
}

#[test]
fn leader_is_elected_with_slow_syncs() {
    for delays in [[800, 800], [2000, 2000], [0, 2000], [2000, 0]] {
        simulate(async |net| {
            let [leader, b, c] = replicas(&net, durable).await;
            b.host.delay_syncs(ms(delays[0]));
            c.host.delay_syncs(ms(delays[1]));
            leader.host.crash();
            let timeout = ms(delays[0].max(delays[1])) * 20;
            assert_eq!(b.map("m").with_timeout(timeout).put(1, 1).await, Ok(None), "{delays:?}");
        });
    }
}

#[test]
fn store_is_founded_with_slow_syncs() {
    simulate(async |net| {
        let mut channels = Vec::new();
        for host in net.hosts(["A", "B", "C"]) {
            host.delay_syncs(secs(1));
            channels.push(join(durable(host.builder())).await);
        }
        channels[0].map("m").with_timeout(secs(30)).put(1, 1).await.unwrap();
    });
}

#[test]
fn leader_without_acknowledgements_steps_down_once() {
    simulate(async |net| {
        let [leader, b, c] = replicas(&net, durable).await;
        let first_term = term(&leader).await;
        write(&leader, 1, 1).await;
        b.host.crash();
        c.host.pause(secs(8));
        // This entry makes the leader's copy the one that its status describes.
        assert!(leader.map("m").with_timeout(secs(7)).put(2, 2).await.is_err());
        assert_eq!(term(&leader).await, first_term + 1);
        leader.map("m").with_timeout(secs(5)).put(3, 3).await.unwrap();
    });
}

#[test]
fn store_works_and_fails_over_at_round_trips_of_seconds() {
    for (seed, round_trip) in (1..).zip([2, 3, 5, 8].map(secs)) {
        TestNet::run(seed, async |net| {
            let [leader, b, c] = replicas(&net, durable).await;
            let client = Node::client(&net).await;
            let put = async |node: &Node, value: u32, round_trips: u32| {
                let result =
                    node.map("m").with_timeout(round_trip * round_trips).put(1, value).await;
                assert!(result.is_ok(), "write {value} at {round_trip:?}: {result:?}");
            };
            put(&client, 0, 1).await;
            net.set_latency(round_trip / 2, round_trip / 50);
            // The sudden change looks like a failure, and may cause an election.
            put(&client, 1, 12).await;
            sleep(round_trip * 4).await;
            let first_term = term(&b).await;
            for value in 2..8 {
                put(&client, value, 4).await;
                assert_eq!(status(&client).availability, Availability::Available);
            }
            assert_eq!(term(&b).await, first_term);
            [&leader, &b, &c].into_iter().find(|node| is_leader(node)).unwrap().host.crash();
            put(&client, 8, 14).await;
        });
    }
}

#[test]
fn store_serves_members_that_rarely_get_the_cpu() {
    TestNet::run(1, async |net| {
        let nodes: [Node; 3] = replicas(&net, volatile).await;
        let client = Node::client(&net).await;
        for (period, node) in [1_300, 1_500, 1_700].map(ms).into_iter().zip(&nodes) {
            let host = node.host.clone();
            tokio::spawn(async move {
                loop {
                    host.pause(period - ms(50));
                    sleep(period).await;
                }
            });
        }
        sleep(secs(30)).await;
        for value in 0..10 {
            write(&client, 1, value).await;
        }
    });
}
