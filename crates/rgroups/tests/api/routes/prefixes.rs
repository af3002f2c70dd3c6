//! Subscriptions to all topics under a prefix, and interest without a reader.

use super::{CAPACITY, SIZE, pair, value};
use crate::simulated::{begin, join, ms, secs, simulate, simulate_topics, start};
use rgroups::topic::{Subscription, TopicError};
use std::collections::BTreeSet;
use tokio::time::{sleep, timeout};

/// Returns the topics and values of the messages that have arrived, in the order of their topics.
fn arrived(subscription: &mut Subscription<u8>) -> Vec<(String, u8)> {
    let mut messages = Vec::new();
    while let Some(item) = subscription.try_next() {
        let message = item.into_message().expect("no gap");
        messages.push((message.topic.expect("a prefix names the topic").into(), message.value));
    }
    messages.sort();
    messages
}

#[test]
fn prefix_matches_whole_segments_and_names_the_topic() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        let mut rooms = b.subscribe_prefix::<u8>("room/").await;
        let mut all = b.subscribe_prefix::<u8>("").await;
        let mut exact = b.topic::<u8>("room/1").subscribe().await;
        for (number, name) in (0..).zip(["room", "room/1", "room/2/typing", "rooms/1"]) {
            a.topic::<u8>(name).publish(&number).await.unwrap();
        }
        sleep(ms(100)).await;
        assert_eq!(arrived(&mut rooms), [("room/1".into(), 1), ("room/2/typing".into(), 2)]);
        assert_eq!(arrived(&mut all).len(), 4);
        let message = exact.try_next().unwrap().into_message().unwrap();
        assert_eq!((message.topic, message.value), (None, 1));
        assert!(exact.try_next().is_none());
    });
}

#[test]
fn acknowledgement_awaits_both_the_prefix_and_the_exact_subscription() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        let mut rooms = b.subscribe_prefix::<u8>("room/").await;
        let mut exact = b.topic::<u8>("room/1").subscribe().await;
        let topic = a.topic::<u8>("room/1");
        let mut publish = begin(topic.publish_and_wait(&7)).await;
        assert_eq!(value(exact.next().await), Ok(7));
        exact.ack();
        assert!(timeout(secs(1), &mut publish).await.is_err());
        assert_eq!(value(rooms.next().await), Ok(7));
        rooms.fail();
        assert_eq!(publish.await.unwrap().failed_own, [b.address()]);
    });
}

#[test]
fn stuck_prefix_reader_holds_one_window_for_all_its_topics() {
    simulate(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let _stuck = b.subscribe_prefix::<String>("room/").await;
        let mut healthy = b.topic::<String>("healthy").subscribe().await;
        let text = "x".repeat(SIZE);
        let mut accepted = 0;
        loop {
            let room = a.topic::<String>(&format!("room/{accepted}"));
            if timeout(secs(1), room.publish(&text)).await.is_err() {
                assert!(matches!(room.try_publish(&text), Err(TopicError::Full { .. })));
                break;
            }
            accepted += 1;
            sleep(ms(1)).await;
            assert!(accepted <= 3 * CAPACITY, "the publisher is not bounded");
        }
        assert!(b.gauges().unconsumed_bytes <= ((CAPACITY + 10) * SIZE) as u64, "{:?}", b.gauges());
        for _ in 0..10 * CAPACITY {
            timeout(secs(1), a.topic::<String>("healthy").publish(&text)).await.unwrap().unwrap();
            assert_eq!(value(healthy.next().await).as_ref(), Ok(&text));
        }
    });
}

#[test]
fn subscribe_within_an_interest_waits_for_no_member() {
    simulate(async |net| {
        let (hosts, [a, b]) = start(&net, |builder| builder.interest("room/")).await;
        hosts[0].pause(secs(2));
        let began = net.elapsed();
        let mut room = b.topic::<u8>("room/1").subscribe().await;
        assert!(net.elapsed() - began < ms(10), "{:?}", net.elapsed() - began);
        sleep(secs(3)).await;
        a.topic::<u8>("room/1").publish(&1).await.unwrap();
        assert_eq!(value(room.next().await), Ok(1));

        let unread = a.topic::<u8>("room/2").publish_and_wait(&2).await.unwrap();
        assert_eq!(BTreeSet::from_iter(unread.not_subscribed), [a.address(), b.address()].into());
    });
}

#[test]
fn prefix_must_end_with_a_slash() {
    simulate(async |net| {
        let error = net.host("A").builder().interest("room").join("test").await.unwrap_err();
        assert!(error.to_string().contains("must be empty or end with '/'"), "{error}");
        let mut builder = net.host("B").builder();
        let _subscription = builder.subscribe_prefix::<u8>("room");
        assert!(builder.join("test").await.is_err());
        let channel = join(net.host("C").builder()).await;
        assert!(channel.subscribe_prefix::<u8>("room").await.next().await.is_none());
    });
}

#[test]
fn stuck_prefix_reader_blocks_only_its_topic_and_fails_the_liveness_check() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let _stuck = b.subscribe_prefix::<String>("room/").await;
        let mut healthy = b.topic::<String>("healthy").subscribe().await;
        let (room, text) = (a.topic::<String>("room/1"), "x".repeat(SIZE));
        while timeout(secs(1), room.publish(&text)).await.is_ok() {}
        for _ in 0..10 * CAPACITY {
            timeout(secs(1), a.topic::<String>("healthy").publish(&text)).await.unwrap().unwrap();
            assert_eq!(value(healthy.next().await).as_ref(), Ok(&text));
        }
        healthy.ack();
        assert!(timeout(secs(90), room.publish(&text)).await.is_err());
        assert!(!b.monitor().health().await.is_live());
    });
}
