//! A direct topic costs only its subscribers, and delays no other topic.

use super::{routes_metric, value};
use crate::simulated::{begin, join, ms, secs, simulate, size, until};
use crate::warnings;
use bytes::Bytes;
use rgroups::codec::Raw;
use rgroups::security::ClusterKey;
use rgroups::testing::{Host, TestNet};
use rgroups::topic::{Gap, Item, Subscription, Topic, TopicError};
use rgroups::{AckOptions, Channel, ChannelBuilder, CloseError, Config, SyncLevel};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::time::{sleep, timeout};

/// Runs `test` with three members, on UDP and on TCP.
fn on_both_transports(test: impl AsyncFn(TestNet, [Host; 3], [Channel; 3])) {
    on_both_transports_with(|builder| builder, test);
}

/// Like [`on_both_transports`], with customized members.
pub(super) fn on_both_transports_with(
    customize: impl Fn(ChannelBuilder) -> ChannelBuilder,
    test: impl AsyncFn(TestNet, [Host; 3], [Channel; 3]),
) {
    for (transport, preset) in [("UDP", Config::udp()), ("TCP", Config::tcp([]))] {
        println!("{transport}");
        simulate(async |net| {
            net.enable_checks();
            net.set_mtu(1_500);
            let hosts = net.hosts(["A", "B", "C"]);
            let mut channels = Vec::new();
            for host in &hosts {
                channels.push(join(customize(host.builder_with(preset.clone()))).await);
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
        let began = net.elapsed();
        hosts[2].pause(secs(4));
        let orders = topic(&a, "orders");
        for _ in 0..1_000 {
            orders.publish(&filled(10_000)).await.unwrap();
        }
        until(|| received.load(Relaxed) == 10_000_000).await;
        assert!(net.elapsed() - began < secs(2), "{:?}", net.elapsed() - began);
        sleep(secs(5)).await;
        assert_eq!(routes_metric(&b, "delivered_messages").await, 1_000);
        assert_eq!(routes_metric(&c, "delivered_messages").await, 0);
    });
}

/// The joiner has never heard from the frozen member, and gets its subscriptions from another.
#[test]
fn frozen_member_delays_a_joiner_briefly_and_misses_nothing() {
    for preset in [Config::udp(), Config::tcp([])] {
        simulate(async |net| {
            net.enable_checks();
            let config = preset.with_cluster_key(ClusterKey::from_bytes([7; 32]));
            let hosts = net.hosts(["A", "B", "C"]);
            let a = join(hosts[0].builder_with(config.clone())).await;
            let b = join(hosts[1].builder_with(config.clone())).await;
            let received = count_bytes(&a, "orders").await;
            let mut rooms = b.subscribe_prefix::<u8>("room/").await;
            hosts[1].pause(secs(6));
            let c = join(hosts[2].builder_with(config)).await;

            let began = net.elapsed();
            let (orders, room) = (topic(&c, "orders"), c.topic::<u8>("room/1"));
            let room_confirmation = begin(room.publish_and_wait(&1)).await;
            for _ in 0..2 {
                let outcome = orders.publish_and_wait(&filled(0)).await.unwrap();
                assert!(outcome.is_success(), "{outcome:?}");
                assert!(outcome.not_subscribed.contains(&b.address()), "{outcome:?}");
            }
            for _ in 0..1_000 {
                orders.publish(&filled(10_000)).await.unwrap();
            }
            until(|| received.load(Relaxed) == 10_000_000).await;
            assert!(net.elapsed() - began < secs(2), "{:?}", net.elapsed() - began);

            room.publish(&2).await.unwrap();
            assert_eq!(value(rooms.next().await), Ok(1));
            assert_eq!(value(rooms.next().await), Ok(2));
            rooms.ack();
            assert_eq!(room_confirmation.await.unwrap().acknowledged, [b.address()]);
            assert!(c.flush(None).await.unwrap().is_success());
        });
    }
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
            let numbers = a.topic::<(u8, u32)>("numbers").with_echo(false);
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

#[test]
fn dead_non_subscriber_delays_no_acknowledgement() {
    on_both_transports(async |net, hosts, [a, b, c]| {
        let _received = count_bytes(&b, "orders").await;
        hosts[2].pause(secs(60));
        let began = net.elapsed();
        for level in [SyncLevel::OnReceive, SyncLevel::OnContiguous, SyncLevel::OnDeliver] {
            let options = AckOptions::default().with_level(level);
            let orders = topic(&a, "orders");
            let outcome = orders.publish_and_wait_with(&filled(10), options).await.unwrap();
            assert_eq!(outcome.acknowledged, [b.address()], "{level:?}");
            let not_subscribed = BTreeSet::from_iter(outcome.not_subscribed.iter().copied());
            assert_eq!(not_subscribed, [a.address(), c.address()].into(), "{level:?}");
            assert!(outcome.is_success(), "{outcome:?}");
        }
        assert!(net.elapsed() - began < ms(100), "{:?}", net.elapsed() - began);
    });
}

#[test]
fn former_subscriber_is_listed_for_the_messages_that_it_left_unread() {
    on_both_transports(async |_, _, [a, b, _c]| {
        let subscription = subscribe(&b, "orders").await;
        let orders = topic(&a, "orders");
        orders.publish(&filled(10)).await.unwrap();
        sleep(ms(100)).await;
        drop(subscription);
        sleep(secs(3)).await;
        assert_eq!(orders.subscribers().await, []);

        let outcome = orders.publish_and_wait(&filled(10)).await.unwrap();
        assert_eq!(outcome.failed_earlier, [b.address()], "{outcome:?}");
        let outcome = orders.publish_and_wait(&filled(10)).await.unwrap();
        assert!(outcome.is_success() && outcome.not_subscribed.contains(&b.address()));
    });
}

#[test]
fn contiguous_acknowledgement_follows_the_earlier_messages_of_other_topics() {
    const LARGE: usize = 1_000_000;
    on_both_transports(async |net, _, [a, b, _c]| {
        net.set_link_rate(Some(10_000_000));
        let _small = count_bytes(&b, "small").await;
        let mut large = subscribe(&b, "large").await;
        topic(&a, "large").publish(&filled(LARGE)).await.unwrap();
        let confirm = async |level| {
            let options = AckOptions::default().with_level(level);
            let small = topic(&a, "small");
            let outcome = small.publish_and_wait_with(&filled(10), options).await.unwrap();
            assert_eq!(outcome.acknowledged, [b.address()]);
        };
        confirm(SyncLevel::OnDeliver).await;
        assert!(large.try_next().is_none());
        confirm(SyncLevel::OnContiguous).await;
        assert_eq!(value(large.try_next()), Ok(filled(LARGE)));
    });
}

#[test]
fn flush_covers_the_direct_messages_that_another_member_is_still_sending() {
    on_both_transports(async |net, _, [a, b, c]| {
        net.set_link_rate(Some(10_000_000));
        let mut large = subscribe(&b, "large").await;
        topic(&a, "large").publish(&filled(1_000_000)).await.unwrap();
        let mut flush = begin(c.flush(Some(secs(30)))).await;
        assert!(timeout(secs(5), &mut flush).await.is_err());
        assert_eq!(value(large.try_next()), Ok(filled(1_000_000)));
        large.ack();
        assert!(flush.await.unwrap().is_success());
    });
}

#[test]
fn most_specific_declaration_selects_the_carrier() {
    let declare = |builder: ChannelBuilder| {
        builder.broadcast("news/").direct("news/local/").broadcast("news/local/alarm")
    };
    on_both_transports_with(declare, async |_, _, [a, _b, c]| {
        for (name, is_broadcast) in [
            ("news", false),
            ("news/world", true),
            ("news/local/sport", false),
            ("news/local/alarm", true),
            ("news/local/alarms", false),
        ] {
            let before = routes_metric(&c, "delivered_messages").await;
            let mut subscription = subscribe(&c, name).await;
            topic(&a, name).publish(&filled(1)).await.unwrap();
            assert_eq!(value(subscription.next().await), Ok(filled(1)));
            let direct = routes_metric(&c, "delivered_messages").await - before;
            assert_eq!(direct, u64::from(!is_broadcast), "{name}");
        }
    });
}

#[test]
fn topic_lists_the_members_that_subscribe() {
    on_both_transports(async |_, _, [a, b, c]| {
        let room = topic(&a, "room/1");
        assert_eq!(room.subscribers().await, []);
        let _own = subscribe(&a, "room/1").await;
        let _other_topic = subscribe(&b, "room/2").await;
        let by_prefix = c.subscribe_prefix::<()>("room/").await;
        assert_eq!(room.subscribers().await, [a.address(), c.address()]);
        drop(by_prefix);
        sleep(secs(3)).await;
        assert_eq!(room.subscribers().await, [a.address()]);
    });
}

#[test]
fn stuck_topics_with_larger_messages_leave_room_for_another() {
    const LEN: usize = 30_000;
    on_both_transports(async |_, _, [a, b, _c]| {
        let mut stuck = Vec::new();
        for number in 0..25 {
            let name = format!("room/{number}");
            stuck.push(subscribe(&b, &name).await);
            while timeout(ms(100), topic(&a, &name).publish(&filled(LEN))).await.is_ok() {}
        }
        let received = count_bytes(&b, "healthy").await;
        for _ in 0..100 {
            timeout(ms(100), topic(&a, "healthy").publish(&filled(LEN))).await.unwrap().unwrap();
        }
        until(|| received.load(Relaxed) == 100 * LEN).await;
    });
}

#[test]
fn busy_topic_does_not_starve_a_large_message_under_the_same_prefix() {
    on_both_transports(async |_, _, [a, b, _c]| {
        let mut rooms = b.subscribe_prefix::<Bytes>("room/").await.with_codec::<Raw>();
        tokio::spawn(async move {
            while rooms.next().await.is_some() {
                sleep(ms(10)).await;
            }
        });
        let busy = topic(&a, "room/busy");
        tokio::spawn(async move { while busy.publish(&filled(10_000)).await.is_ok() {} });
        sleep(secs(1)).await;
        for len in [100_000, 3_000_000] {
            let outcome = topic(&a, "room/large").publish_and_wait(&filled(len)).await.unwrap();
            assert_eq!(outcome.acknowledged, [b.address()]);
        }
    });
}

#[test]
fn backlog_of_a_stuck_prefix_does_not_close_the_windows_of_other_topics() {
    on_both_transports(async |_, _, [a, b, c]| {
        let _stuck = b.subscribe_prefix::<()>("room/").await;
        let received = count_bytes(&c, "healthy").await;
        let mut accepted = 0;
        for number in (0..600).cycle().take(1_800) {
            let room = topic(&a, &format!("room/{number}"));
            accepted += usize::from(room.try_publish(&filled(10_000)).is_ok());
            sleep(ms(1)).await;
        }
        // The window has 3 MB, and the sender holds up to `max_credits`, which is 4 MB.
        assert!(accepted <= 701, "{accepted} messages were accepted");

        let healthy = topic(&a, "healthy");
        for _ in 0..10 {
            healthy.try_publish(&filled(1)).unwrap();
            sleep(ms(700)).await;
        }
        until(|| received.load(Relaxed) == 10).await;
    });
}

#[test]
fn busy_topic_that_most_members_read_is_reported_if_the_transport_has_multicast() {
    warnings::start_recording();
    let cases = [
        ("copies over TCP", Config::tcp([]), 4),
        ("few copies", Config::udp(), 3),
        ("many copies", Config::udp(), 4),
    ];
    for (name, preset, subscribers) in cases {
        simulate(async |net| {
            let publisher = join(net.host(name).builder_with(preset.clone())).await;
            for number in 0..subscribers {
                let host = net.host(&format!("subscriber {number}"));
                count_bytes(&join(host.builder_with(preset.clone())).await, "prices").await;
            }
            let prices = topic(&publisher, "prices");
            for _ in 0..300 {
                prices.publish(&filled(100_000)).await.unwrap();
            }
            if name == "many copies" {
                let warning = warnings::repeated(name, "RG0456").await;
                assert!(warning.contains(r#"topic "prices""#), "{warning}");
            }
        });
    }
    assert_eq!(warnings::all("many copies", "RG0456").len(), 1);
    assert_eq!(warnings::find("few copies", "RG0456"), None);
    assert_eq!(warnings::find("copies over TCP", "RG0456"), None);
}

#[test]
fn message_that_a_close_gives_up_arrives_or_causes_a_gap() {
    for leaver in [0, 2] {
        on_both_transports(async |net, hosts, channels| {
            let (publisher, subscriber) = (&channels[leaver], &channels[1]);
            let mut subscription = subscribe(subscriber, "orders").await;
            net.partition([&hosts[leaver]], [&hosts[1]]);
            topic(publisher, "orders").publish(&filled(1)).await.unwrap();
            let heal = async {
                sleep(ms(2_500)).await;
                net.heal();
            };
            let (closed, ()) = tokio::join!(publisher.clone().close(), heal);
            assert!(closed.is_err());
            // The message may still arrive after the partition has healed.
            let item = value(timeout(secs(60), subscription.next()).await.unwrap());
            let lost = Gap::MemberLost { member: publisher.address() };
            assert!(item == Ok(filled(1)) || item == Err(lost), "{item:?}");
        });
    }
}

#[test]
fn shutdown_waits_for_a_stalled_subscriber_as_long_as_its_timeout_allows() {
    on_both_transports(async |_net, hosts, [a, b, _c]| {
        let mut subscription = subscribe(&b, "orders").await;
        hosts[1].pause(secs(4));
        topic(&a, "orders").publish(&filled(1)).await.unwrap();
        assert_eq!(a.shutdown(secs(20)).await, Ok(()));
        assert_eq!(value(subscription.next().await), Ok(filled(1)));
        assert!(timeout(secs(30), subscription.next()).await.is_err(), "a gap follows");
    });
}

#[test]
fn shutdown_names_a_stalled_member_within_its_timeout() {
    on_both_transports(async |net, hosts, [a, b, _c]| {
        let _subscription = subscribe(&b, "orders").await;
        hosts[1].pause(secs(6));
        topic(&a, "orders").publish(&filled(1)).await.unwrap();
        let began = net.elapsed();
        let Err(CloseError::Undelivered { blocked_on }) = a.shutdown(secs(4)).await else {
            panic!("the shutdown reports no loss");
        };
        assert_eq!(blocked_on, "B");
        assert!((secs(3)..=ms(4_005)).contains(&(net.elapsed() - began)));
    });
}

#[test]
fn messages_that_a_late_subscribe_has_missed_are_not_confirmed() {
    for is_prefix in [false, true] {
        on_both_transports(async |net, hosts, [a, b, _c]| {
            let (orders, idle) = (topic(&a, "shop/orders"), topic(&a, "shop/idle"));
            let other = topic(&a, "other");
            net.partition([&hosts[0]], [&hosts[1]]);
            let mut subscription = match is_prefix {
                true => b.subscribe_prefix("shop/").await.with_codec(),
                false => subscribe(&b, "shop/orders").await,
            };
            tokio::spawn(async move { while subscription.next().await.is_some() {} });
            count_bytes(&b, "shop/idle").await;
            orders.publish(&filled(1)).await.unwrap();
            other.publish(&filled(1)).await.unwrap();
            sleep(ms(500)).await;
            net.heal();
            while orders.subscribers().await.is_empty() {
                sleep(ms(1)).await;
            }

            let outcome = orders.publish_and_wait(&filled(2)).await.unwrap();
            assert_eq!(outcome.failed_earlier, [b.address()]);
            assert!(orders.publish_and_wait(&filled(3)).await.unwrap().is_success());
            assert!(idle.publish_and_wait(&filled(1)).await.unwrap().is_success());
            assert!(other.publish_and_wait(&filled(2)).await.unwrap().is_success());
            assert_eq!(a.flush(Some(secs(5))).await.unwrap().failed, [b.address()]);
            assert!(a.flush(Some(secs(5))).await.unwrap().is_success());
        });
    }
}
