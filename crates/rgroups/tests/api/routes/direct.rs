//! A direct topic costs only its subscribers, and delays no other topic.

use super::value;
use crate::simulated::{join, ms, secs, simulate, size, until};
use bytes::Bytes;
use rgroups::codec::Raw;
use rgroups::testing::{Host, TestNet};
use rgroups::topic::{Gap, Item, Subscription, Topic, TopicError};
use rgroups::{Channel, Config};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::time::{sleep, timeout};

/// Runs `test` with three members, on UDP and on TCP.
fn on_both_transports(test: impl AsyncFn(TestNet, [Host; 3], [Channel; 3])) {
    for (transport, preset) in [("UDP", Config::udp()), ("TCP", Config::tcp([]))] {
        println!("{transport}");
        simulate(async |net| {
            net.enable_checks();
            net.set_mtu(1_500);
            let hosts = net.hosts(["A", "B", "C"]);
            let mut channels = Vec::new();
            for host in &hosts {
                channels.push(join(host.builder_with(preset.clone())).await);
            }
            until(|| channels.iter().all(|channel| size(channel) == 3)).await;
            sleep(ms(100)).await;
            test(net, hosts, channels.try_into().expect("three members")).await;
        });
    }
}

fn topic(channel: &Channel, name: &str) -> Topic<Bytes, Raw> {
    channel.topic(name).with_codec()
}

async fn subscribe(channel: &Channel, name: &str) -> Subscription<Bytes, Raw> {
    topic(channel, name).subscribe().await
}

/// Reads a topic in a task, and counts its bytes.
async fn count_bytes(channel: &Channel, name: &str) -> Arc<AtomicUsize> {
    let (mut subscription, total) = (subscribe(channel, name).await, Arc::<AtomicUsize>::default());
    let counter = Arc::clone(&total);
    tokio::spawn(async move {
        while let Some(Item::Message(message)) = subscription.next().await {
            counter.fetch_add(message.value.len(), Relaxed);
        }
    });
    total
}

fn filled(len: usize) -> Bytes {
    vec![7; len].into()
}

#[test]
fn frozen_non_subscriber_gets_nothing_and_delays_nothing() {
    on_both_transports(async |net, hosts, [a, b, c]| {
        let received = count_bytes(&b, "orders").await;
        let before = c.stats().bytes_received;
        let began = net.elapsed();
        hosts[2].pause(secs(4));
        let orders = topic(&a, "orders");
        for _ in 0..1_000 {
            orders.publish(&filled(10_000)).await.unwrap();
        }
        until(|| received.load(Relaxed) == 10_000_000).await;
        assert!(net.elapsed() - began < secs(2), "{:?}", net.elapsed() - began);
        sleep(secs(5)).await;
        assert!(c.stats().bytes_received - before < 20_000);
    });
}

#[test]
fn stuck_topics_are_bounded_and_block_only_themselves() {
    on_both_transports(async |_, _, [a, b, _c]| {
        let mut stuck = Vec::new();
        for number in 0..50 {
            let name = format!("room/{number}");
            stuck.push(subscribe(&b, &name).await);
            let room = topic(&a, &name);
            while timeout(ms(100), room.publish(&filled(4_000))).await.is_ok() {}
            assert!(matches!(room.try_publish(&filled(4_000)), Err(TopicError::Full { .. })));
        }
        assert!(b.gauges().unconsumed_bytes <= 4_000_000 + 50 * 16_000, "{:?}", b.gauges());

        let received = count_bytes(&b, "healthy").await;
        let healthy = topic(&a, "healthy");
        for _ in 0..1_000 {
            timeout(ms(100), healthy.publish(&filled(1_000))).await.unwrap().unwrap();
        }
        until(|| received.load(Relaxed) == 1_000_000).await;

        drop(stuck);
        sleep(ms(100)).await;
        topic(&a, "room/0").try_publish(&filled(4_000)).unwrap();
    });
}

#[test]
fn small_topic_overtakes_a_large_message_on_a_slow_link() {
    const LARGE: usize = 20_000_000;
    on_both_transports(async |net, _, [a, b, _c]| {
        net.set_link_rate(Some(100_000_000));
        let large = count_bytes(&b, "large").await;
        let mut small = subscribe(&b, "small").await;
        let began = net.elapsed();
        topic(&a, "large").publish(&filled(LARGE)).await.unwrap();
        let mut delays = Vec::new();
        while large.load(Relaxed) == 0 {
            let sent = net.elapsed();
            topic(&a, "small").publish(&filled(10)).await.unwrap();
            assert_eq!(value(small.next().await), Ok(filled(10)));
            delays.push(net.elapsed() - sent);
            sleep(ms(20)).await;
        }
        assert_eq!(large.load(Relaxed), LARGE);
        delays.sort();
        assert!(delays[delays.len() / 2] < ms(25), "{delays:?}");
        // UDP's slow start briefly fills the queue of the link.
        assert!(delays[delays.len() - 1] < ms(100), "{delays:?}");
        // The link needs 1.6 s.
        assert!(net.elapsed() - began < ms(2_000), "{:?}", net.elapsed() - began);
    });
}

#[test]
fn publishers_keep_their_order_and_a_close_waits_for_their_messages() {
    on_both_transports(async |net, _, [a, b, _c]| {
        let mut own = a.topic::<(u8, u32)>("numbers").subscribe().await;
        let mut subscription = b.topic::<(u8, u32)>("numbers").subscribe().await;
        net.set_loss(0.02);
        let reader = tokio::spawn(async move {
            let mut next = [0; 2];
            while next != [20_000; 2] {
                let (task, number) = value(subscription.next().await).unwrap();
                assert_eq!(number, next[usize::from(task)]);
                next[usize::from(task)] += 1;
            }
        });
        let publish = async |task| {
            let numbers = a.topic::<(u8, u32)>("numbers").echo(false);
            for number in 0..20_000 {
                numbers.publish(&(task, number)).await.unwrap();
            }
        };
        tokio::join!(publish(0), publish(1));
        assert!(own.try_next().is_none());
        a.close().await.unwrap();
        reader.await.unwrap();
    });
}

#[test]
fn join_waits_for_the_subscriptions_of_its_builder() {
    simulate(async |net| {
        let config = Config::udp();
        let a = join(net.host("A").builder_with(config.clone())).await;
        let b = join(net.host("B").builder_with(config.clone())).await;
        let mut builder = net.host("C").builder_with(config);
        let mut subscription = builder.subscribe::<u8>("t");
        let _c = join(builder).await;
        for publisher in [a, b] {
            publisher.topic::<u8>("t").try_publish(&1).unwrap();
            assert_eq!(value(subscription.next().await), Ok(1));
        }
    });
}

#[test]
fn silent_publisher_delays_one_subscribe_which_then_gets_a_gap() {
    on_both_transports(async |net, hosts, [a, b, _c]| {
        let began = net.elapsed();
        hosts[0].pause(secs(3));
        let mut subscriptions = [subscribe(&b, "first").await, subscribe(&b, "second").await];
        assert!((secs(1)..ms(1_100)).contains(&(net.elapsed() - began)));
        for subscription in &mut subscriptions {
            assert_eq!(
                value(subscription.next().await),
                Err(Gap::MemberLost { member: a.address() })
            );
        }
        assert!(net.elapsed() - began >= secs(3));
        topic(&a, "first").publish(&filled(1)).await.unwrap();
        assert_eq!(value(subscriptions[0].next().await), Ok(filled(1)));
    });
}
