//! The lifetime of a subscription, and the point at which it consumes or fails a message.

use super::{pair, value};
use crate::simulated::{begin, each, join, ms, secs, simulate_topics, size, start, until, voter};
use rgroups::{AckOptions, Config, Event, Message, SendError};
use std::time::Instant;
use tokio::time::{sleep, timeout};

#[test]
fn message_is_consumed_by_the_next_poll_or_an_ack() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let topic = a.topic::<u8>("t");
        for action in ["poll", "ack"] {
            let mut subscription = b.topic::<u8>("t").subscribe().await;
            let publishing = begin(topic.publish_and_wait(&1)).await;
            assert_eq!(value(subscription.try_next()), Ok(1));
            let publishing = begin(publishing).await;
            match action {
                "poll" => assert!(subscription.try_next().is_none()),
                _ => subscription.ack(),
            }
            assert_eq!(publishing.await.unwrap().acknowledged, [b.address()], "{action}");
        }
    });
}

#[test]
fn all_subscriptions_are_awaited_and_an_unread_message_fails_on_drop() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let topic = a.topic::<u8>("t");
        let mut active = b.topic::<u8>("t").subscribe().await;
        let unread = b.topic::<u8>("t").subscribe().await;
        tokio::spawn(async move { while active.next().await.is_some() {} });
        let publishing = begin(topic.publish_and_wait(&1)).await;
        drop(unread);
        let outcome = publishing.await.unwrap();
        assert_eq!(outcome.failed, [b.address()]);
        let error = Err(SendError::Unacknowledged { by: vec![b.address()] });
        assert_eq!(outcome.clone().require_all(), error);
        assert_eq!(outcome.require_survivors(), error);
        assert!(topic.publish_and_wait(&2).await.unwrap().require_all().is_ok());
    });
}

#[test]
fn require_all_rejects_missing_unsent_and_departed_members() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let by = vec![b.address()];
        let unacknowledged = Err(SendError::Unacknowledged { by: by.clone() });
        let _unread = each(["t", "u"].map(|name| b.topic::<String>(name).subscribe())).await;
        let text = "x".repeat(45_000);
        let topic = a.topic::<String>("t");
        assert_eq!(topic.publish_and_wait(&text).await.unwrap().require_all(), unacknowledged);
        let unsent = topic.publish_and_wait(&text).await.unwrap();
        assert_eq!(unsent.require_all(), Err(SendError::SlowMember { by }));

        b.kill();
        let options = AckOptions::default().with_timeout(None);
        let topic = a.topic::<String>("u");
        let outcome = topic.publish_and_wait_with(&String::new(), options).await.unwrap();
        assert_eq!(outcome.clone().require_all(), unacknowledged);
        assert!(outcome.require_survivors().is_ok());
    });
}

#[test]
fn member_is_not_subscribed_after_its_subscriber_panicked() {
    simulate_topics(async |net| {
        net.allow_panics();
        let [a, b] = pair(&net, |builder| builder).await;
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        tokio::spawn(async move { assert!(subscription.next().await.is_none(), "deliberate") });
        let topic = a.topic::<u8>("t");
        assert_eq!(topic.publish_and_wait(&1).await.unwrap().failed, [b.address()]);
        let outcome = topic.publish_and_wait(&2).await.unwrap();
        assert!(outcome.not_subscribed.contains(&b.address()), "{outcome:?}");
    });
}

#[test]
fn publisher_awaits_its_own_subscription_unless_echo_is_off() {
    simulate_topics(async |net| {
        let [a, _b] = pair(&net, |builder| builder).await;
        let topic = a.topic::<u8>("t");
        assert_eq!(topic.publish_and_wait(&1).await.unwrap().not_subscribed.len(), 2);
        let mut own = topic.subscribe().await;
        let outcome = topic.clone().with_echo(false).publish_and_wait(&2).await.unwrap();
        assert_eq!(outcome.not_subscribed.len(), 2);

        let publishing = begin(topic.publish_and_wait(&3)).await;
        assert_eq!(value(own.next().await), Ok(3));
        own.ack();
        assert_eq!(publishing.await.unwrap().acknowledged, [a.address()]);
    });
}

#[test]
fn batch_is_limited_and_fails_as_a_whole() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let topic = a.topic::<u8>("t");
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        let first = begin(topic.publish_and_wait(&1)).await;
        let second = begin(topic.publish_and_wait(&2)).await;
        topic.publish(&3).await.unwrap();
        sleep(ms(100)).await;
        let mut batch = Vec::new();
        assert_eq!(subscription.next_batch(&mut batch, 2).await, 2);
        assert_eq!(Vec::from_iter(batch.into_iter().map(Some).map(value)), [Ok(1), Ok(2)]);
        subscription.fail();
        assert_eq!(first.await.unwrap().failed, [b.address()]);
        assert_eq!(second.await.unwrap().failed, [b.address()]);
        assert_eq!(value(subscription.next().await), Ok(3));
    });
}

#[test]
fn deferred_message_is_consumed_by_its_receipt_and_fails_if_that_is_dropped() {
    simulate_topics(async |net| {
        let config = Config::udp().on_top("FORK").unwrap();
        let builder = |name| net.host(name).builder_with(config.clone());
        let (b, mut events) = builder("B").connect("test").await.unwrap();
        let a = join(builder("A")).await;
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        let mut forked = b.fork("s", "c").unwrap().subscribe();
        for dropped in [None, Some(0), Some(1), Some(2)] {
            a.send(Message::multicast("x")).await.unwrap();
            a.topic::<u8>("t").publish(&1).await.unwrap();
            a.fork("s", "c").unwrap().send(Message::multicast("x")).await.unwrap();
            while !matches!(events.next().await.unwrap(), Event::Message(_)) {}
            assert_eq!(value(subscription.next().await), Ok(1));
            forked.next().await.unwrap().unwrap();
            let receipts = [events.defer(), subscription.defer(), forked.defer()];
            // Neither polling nor acknowledging the stream affects a deferred message.
            assert!(subscription.try_next().is_none());
            events.ack();
            forked.ack();

            let flushing = begin(a.flush(None)).await;
            for (index, receipt) in receipts.into_iter().enumerate() {
                if dropped != Some(index) {
                    receipt.ack();
                }
            }
            let outcome = flushing.await.unwrap();
            let list = if dropped.is_some() { &outcome.failed } else { &outcome.acknowledged };
            assert!(list.contains(&b.address()), "{dropped:?}: {outcome:?}");
        }
    });
}

#[test]
fn acknowledgement_waits_for_an_earlier_deferred_message() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let topic = a.topic::<u8>("t");
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        topic.publish(&1).await.unwrap();
        assert_eq!(value(subscription.next().await), Ok(1));
        let receipt = subscription.defer();
        tokio::spawn(async move { while subscription.next().await.is_some() {} });
        let publishing = begin(topic.publish_and_wait(&2)).await;
        receipt.ack();
        assert_eq!(publishing.await.unwrap().acknowledged, [b.address()]);
    });
}

#[test]
fn subscription_of_a_builder_receives_the_messages_of_the_first_view() {
    simulate_topics(async |net| {
        let (_, [a, _b]) = start(&net, voter).await;
        let mut views = a.views();
        tokio::spawn(async move {
            while let Some(view) = views.next().await {
                if view.members().len() == 3 {
                    for n in 0..5 {
                        a.topic::<u8>("welcome").publish(&n).await.unwrap();
                    }
                }
            }
        });
        for name in ["C", "D", "E"] {
            sleep(secs(1)).await;
            let mut builder = voter(net.host(name).builder());
            let mut subscription = builder.subscribe::<u8>("welcome");
            let joiner = join(builder).await;
            for n in 0..5 {
                assert_eq!(value(timeout(secs(1), subscription.next()).await.unwrap()), Ok(n));
            }
            joiner.close().await.unwrap();
            assert!(subscription.next().await.is_none());
        }
    });
}

#[test]
fn subscription_keeps_its_member_in_the_group() {
    for is_before_join in [false, true] {
        simulate_topics(async |net| {
            let a = join(net.host("A").builder()).await;
            let mut builder = net.host("B").builder();
            let mut subscription = if is_before_join {
                let subscription = builder.subscribe::<u8>("t");
                drop(join(builder).await);
                subscription
            } else {
                join(builder).await.topic::<u8>("t").subscribe().await
            };
            sleep(secs(10)).await;
            a.topic::<u8>("t").publish(&1).await.unwrap();
            assert_eq!(value(subscription.next().await), Ok(1));
            drop(subscription);
            until(|| size(&a) == 1).await;
        });
    }
}

#[test]
fn dropping_50_000_subscriptions_takes_about_as_long_as_creating_them() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let topic = b.topic::<u8>("t");
        let began = Instant::now();
        let mut subscriptions = Vec::new();
        for subscribe in Vec::from_iter((0..50_000).map(|_| topic.subscribe())) {
            subscriptions.push(subscribe.await);
        }
        let creating = began.elapsed();
        a.topic::<u8>("t").publish(&1).await.unwrap();
        for subscription in &mut subscriptions {
            assert_eq!(value(subscription.next().await), Ok(1));
            subscription.ack();
        }
        let began = Instant::now();
        drop(subscriptions);
        let dropping = began.elapsed();
        assert!(dropping < 10 * creating + secs(2), "{creating:?}, then {dropping:?}");
        assert!(a.flush(None).await.unwrap().acknowledged.contains(&b.address()));
    });
}
