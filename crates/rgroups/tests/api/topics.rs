//! Typed topics: delivery, ordering and backpressure.

use crate::simulated::{
    begin, broadcasts, each, join, ms, secs, simulate_topics, size, start, until,
};
use crate::warnings;
use futures_util::{SinkExt, StreamExt, stream};
use rgroups::rpc::Method;
use rgroups::testing::TestNet;
use rgroups::topic::{Gap, Item, Subscription, Topic, TopicError};
use rgroups::{Channel, Config, Event, Message};
use rgroups_core::plan::StackPlan;
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

/// A number and its padding.
type Padded = (usize, String);

/// This many messages of 50 kB exceed the credit of the default stack.
const BEYOND_CREDIT: usize = 300;

async fn next<T: DeserializeOwned>(subscription: &mut Subscription<T>) -> T {
    subscription.next().await.expect("open").into_message().expect("a message").value
}

async fn is_silent<T: DeserializeOwned>(subscription: &mut Subscription<T>) -> bool {
    timeout(secs(5), subscription.next()).await.is_err()
}

async fn publish(topic: Topic<Padded>, count: usize, len: usize) {
    for n in 0..count {
        topic.publish(&(n, "x".repeat(len))).await.expect("published");
    }
}

async fn receive(subscription: &mut Subscription<Padded>, count: usize, len: usize) {
    for n in 0..count {
        assert!(next(subscription).await == (n, "x".repeat(len)), "message {n} differs");
    }
}

async fn start_with<const N: usize>(net: &TestNet, config: &Config) -> [Channel; N] {
    let mut channels = Vec::new();
    for n in 0..N {
        channels.push(join(net.host(&n.to_string()).builder_with(config.clone())).await);
    }
    until(|| channels.iter().all(|channel| size(channel) == N)).await;
    channels.try_into().expect("N channels")
}

#[test]
fn topics_are_separate_from_each_other_and_from_raw_messages() {
    simulate_topics(async |net| {
        let (_, [a]) = start(&net, |builder| builder).await;
        let (b, mut events) = net.host("B").builder().connect("test").await.unwrap();
        a.topic("words").publish(&"too early").await.unwrap();
        sleep(secs(1)).await;
        let mut words = each([(); 2].map(|()| b.topic::<String>("words").subscribe())).await;
        let mut numbers = b.topic::<u32>("numbers").subscribe().await;
        a.topic("numbers").publish(&7).await.unwrap();
        a.topic("words").publish(&"seven").await.unwrap();
        a.send(Message::multicast("raw")).await.unwrap();

        for subscription in &mut words {
            let message = subscription.next().await.unwrap().into_message().unwrap();
            assert_eq!((message.source, &*message.value), (a.address(), "seven"));
            assert!(is_silent(subscription).await);
        }
        assert_eq!(next(&mut numbers).await, 7);
        let raw = std::iter::from_fn(|| events.try_next()).filter_map(|event| match event {
            Event::Message(message) => Some(message.text().map(str::to_owned)),
            _ => None,
        });
        assert_eq!(raw.collect::<Vec<_>>(), [Some("raw".into())]);
    });
}

#[test]
fn publisher_chooses_whether_it_receives_its_own_messages() {
    let total_order = Config::udp().with_total_order().unwrap();
    // The setting for raw messages does not apply to topics.
    for (config, discard) in [(Config::udp(), false), (Config::udp(), true), (total_order, true)] {
        simulate_topics(async |net| {
            let builder =
                |name| net.host(name).builder_with(config.clone()).discard_own_messages(discard);
            let (a, b) = (join(builder("A")).await, join(builder("B")).await);
            let topic = b.topic::<u32>("t");
            let (mut own, mut other) =
                (topic.subscribe().await, a.topic::<u32>("t").subscribe().await);
            topic.clone().with_echo(false).publish(&1).await.unwrap();
            topic.publish(&2).await.unwrap();
            assert_eq!([next(&mut other).await, next(&mut other).await], [1, 2]);
            assert_eq!(next(&mut own).await, 2);
            assert!(is_silent(&mut own).await);
        });
    }
}

#[test]
fn message_of_another_type_is_a_gap_and_the_subscription_continues() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        let mut numbers = b.topic::<u64>("t").subscribe().await;
        a.topic("t").publish(&-1).await.unwrap();
        a.topic("t").publish(&100).await.unwrap();
        let Some(Item::Gap(gap)) = numbers.next().await else { panic!("not a gap") };
        assert!(matches!(gap, Gap::Decode { from, .. } if from == a.address()));
        assert!(gap.to_string().contains(" A"), "the sender is not named: {gap}");
        assert_eq!(next(&mut numbers).await, 100);

        let error = a.topic(&"t".repeat(256)).publish(&1).await.unwrap_err();
        assert!(matches!(error, TopicError::Encode { .. }), "{error}");
    });
}

#[test]
fn topic_is_a_sink_and_subscription_is_a_stream() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        let received =
            b.topic::<Padded>("t").subscribe().await.map(|m| m.into_message().unwrap().value.0);
        let mut topic = a.topic::<Padded>("t");
        let mut items = stream::iter(0..BEYOND_CREDIT).map(|n| Ok((n, "x".repeat(50_000))));
        let sending = begin(topic.send_all(&mut items)).await;
        let (sent, received) =
            tokio::join!(sending, received.take(BEYOND_CREDIT).collect::<Vec<_>>());
        assert_eq!((sent, received), (Ok(()), Vec::from_iter(0..BEYOND_CREDIT)));
    });
}

#[test]
fn members_without_a_subscription_apply_no_backpressure() {
    const PING: Method<(), ()> = Method::new("ping");
    simulate_topics(async |net| {
        let (_, [a, b]) =
            start(&net, |builder| builder.serve(PING, |_, ()| async { Ok(()) })).await;
        let _unread = b.topic::<Padded>("other").subscribe().await;
        let (c, events) = net
            .host("C")
            .builder()
            .serve(PING, |_, ()| async { Ok(()) })
            .connect("test")
            .await
            .unwrap();
        publish(a.topic("t"), BEYOND_CREDIT, 50_000).await;
        drop(events);
        for _ in 0..BEYOND_CREDIT {
            a.send(Message::multicast(vec![0; 50_000])).await.unwrap();
        }
        assert_eq!(a.call_all(PING, &()).await.unwrap().ok().count(), size(&c));
    });
}

#[test]
fn stalled_subscription_blocks_the_publisher_and_is_logged_by_its_member() {
    warnings::start_recording();
    // The window of NAKACK4 is 6,000 messages or 16 MB.
    for (config, count, len) in [
        (Config::udp(), BEYOND_CREDIT, 50_000),
        (Config::from_plan(StackPlan::udp_new()), 700, 50_000),
        (Config::from_plan(StackPlan::udp_new()), 7_000, 0),
    ] {
        simulate_topics(async |net| {
            let name = format!("subscriber of {count} messages {}", broadcasts());
            // The window of a direct topic counts only bytes.
            let count = if broadcasts() || len > 0 { count } else { 2 * count };
            let a = join(net.host("publisher").builder_with(config.clone())).await;
            let b = join(net.host(&name).builder_with(config.clone())).await;
            let (stalled, mut active) =
                (b.topic::<Padded>("t").subscribe().await, b.topic("t").subscribe().await);
            let receiving = tokio::spawn(async move { receive(&mut active, count, len).await });
            let publishing = tokio::spawn(publish(a.topic("t"), count, len));
            sleep(secs(10)).await;
            let warning = warnings::repeated(&name, "RG0437").await;
            assert!(warning.contains("subscription to topic \"t\""), "{warning}");
            assert_eq!(warnings::find("publisher", "RG0437"), None);
            assert!(!receiving.is_finished(), "{name}");
            // The publisher's own queue has space for the remaining small messages.
            assert!(!publishing.is_finished() || len == 0, "{name}");

            drop(stalled);
            publishing.await.unwrap();
            receiving.await.unwrap();
        });
    }
}

#[test]
fn subscription_with_a_small_backlog_is_not_logged_as_stalled() {
    warnings::start_recording();
    simulate_topics(async |net| {
        let (_, [a]) = start(&net, |builder| builder).await;
        let b = join(net.host("occasional reader").builder()).await;
        let _unread =
            each(["small", "large"].map(|name| b.topic::<Padded>(name).subscribe())).await;
        publish(a.topic("small"), 2, 50_000).await;
        sleep(secs(10)).await;
        // Warnings are recorded in order, so one about the small backlog would be the first.
        publish(a.topic("large"), 10, 50_000).await;
        let first = warnings::repeated("occasional reader", "RG0437").await;
        assert!(first.contains("topic \"large\""), "{first}");
    });
}

#[test]
fn unread_events_are_logged_by_their_member() {
    warnings::start_recording();
    simulate_topics(async |net| {
        let (_, [a]) = start(&net, |builder| builder).await;
        let (_b, events) = net.host("idle reader").builder().connect("test").await.unwrap();
        let sending = tokio::spawn(async move {
            for _ in 0..BEYOND_CREDIT {
                a.send(Message::multicast(vec![0; 50_000])).await.unwrap();
            }
        });
        let warning = warnings::repeated("idle reader", "RG0437").await;
        assert!(warning.contains("its events"), "{warning}");
        assert!(!sending.is_finished());
        drop(events);
        sending.await.unwrap();
    });
}

#[test]
fn small_and_fragmented_messages_arrive_in_order_on_every_stack() {
    for config in [
        Config::udp(),
        Config::from_plan(StackPlan::udp_new()),
        Config::udp().with_total_order().unwrap(),
    ] {
        simulate_topics(async |net| {
            let [a, b, _without_subscription] = start_with(&net, &config).await;
            net.set_loss(0.01);
            for (count, len) in [(300, 1), (12, 1_000_000)] {
                let (mut at_a, mut at_b) =
                    (a.topic("t").subscribe().await, b.topic("t").subscribe().await);
                tokio::join!(
                    publish(b.topic("t"), count, len),
                    receive(&mut at_a, count, len),
                    receive(&mut at_b, count, len)
                );
            }
        });
    }
}

#[test]
fn total_order_applies_across_publishers() {
    simulate_topics(async |net| {
        let members: [_; 3] = start_with(&net, &Config::udp().with_total_order().unwrap()).await;
        net.set_latency(ms(1), ms(10));
        let subscriptions = each(members.each_ref().map(|m| m.topic::<u32>("t").subscribe())).await;
        for n in 0..90 {
            members[n as usize % 3].topic("t").publish(&n).await.unwrap();
        }
        let mut logs = Vec::new();
        for subscription in subscriptions {
            logs.push(
                subscription
                    .map(|m| m.into_message().unwrap().value)
                    .take(90)
                    .collect::<Vec<_>>()
                    .await,
            );
        }
        assert!(logs.iter().all(|log| *log == logs[0]), "{logs:?}");
    });
}

/// A state replaces the raw messages that it includes, but it never includes topic messages.
#[test]
fn state_transfer_neither_drops_nor_repeats_topic_messages() {
    const COUNT: usize = 500;
    for protocol in ["STATE_TRANSFER", "STATE"] {
        simulate_topics(async |net| {
            let config = Config::udp().with_state_protocol(protocol).unwrap();
            let builder = |name| net.host(name).builder_with(config.clone());
            let (a, mut events) = builder("A").connect("test").await.unwrap();
            tokio::spawn(async move {
                while let Some(event) = events.next().await {
                    if let Event::StateRequested(request) = event {
                        sleep(ms(50)).await;
                        request.send(vec![7; 300_000]).await.unwrap();
                    }
                }
            });
            let (b, _events) = builder("B").connect("test").await.unwrap();
            let mut subscription = b.topic::<usize>("t").subscribe().await;
            net.set_loss(0.05);
            let topic = a.topic("t");
            tokio::spawn(async move {
                for n in 0..COUNT {
                    topic.publish(&n).await.unwrap();
                    sleep(ms(2)).await;
                }
            });
            sleep(ms(100)).await;
            let state = b.fetch_state(None, secs(60)).await.unwrap().unwrap();
            assert_eq!(state.bytes().len(), 300_000);
            for n in 0..COUNT {
                assert_eq!(next(&mut subscription).await, n, "{protocol}");
            }
            assert!(is_silent(&mut subscription).await);
        });
    }
}

#[test]
fn subscription_with_an_overlong_name_ends_at_once() {
    simulate_topics(async |net| {
        let (_, [a]) = start(&net, |builder| builder).await;
        let mut longest = a.topic::<u64>(&"t".repeat(255)).subscribe().await;
        assert!(is_silent(&mut longest).await);
        let mut overlong = a.topic::<u64>(&"t".repeat(256)).subscribe().await;
        assert!(matches!(timeout(secs(5), overlong.next()).await, Ok(None)));
    });
}
