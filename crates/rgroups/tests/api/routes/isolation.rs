//! A blocked named route leaves credit for the other routes.

use super::member::{Member, group};
use super::outcome::Status;
use super::route::{NAMED, Route, SYNCHRONOUS, TOPIC, payload};
use super::{CAPACITY, CREDITS, SIZE, config, for_each, pair, value};
use crate::simulated::{begin, broadcasts, each, join, ms, secs, simulate_topics, size, until};
use crate::warnings;
use rgroups::rpc::Method;
use rgroups::testing::TestNet;
use rgroups::topic::TopicError;
use rgroups::{Config, Message};
use tokio::time::{sleep, timeout};

const LENGTH: Method<String, usize> = Method::new("length");

/// Blocks `route` with multicasts and unicasts, and then uses other routes, with one message of
/// `large` bytes among the messages.
async fn assert_other_routes_work(net: &TestNet, config: Config, route: Route, large: usize) {
    let builder = |name| {
        let builder = net.host(name).builder_with(route.configure(config.clone()));
        builder.serve(LENGTH, |_, text: String| async move { Ok(text.len()) })
    };
    let b = Member::join(builder("B"), route).await;
    let a = Member::join(builder("A"), route).await;
    until(|| size(&b.channel) == 2).await;
    b.stall();
    let mut blocked = Vec::new();
    for to in [None, Some(b.address())] {
        a.send_until_blocked(to, 0).await;
        blocked.push(begin(route.send(&a.channel, to, payload(0, SIZE))).await);
    }

    let mut subscription = b.channel.topic::<String>("free").subscribe().await;
    tokio::spawn(async move { while subscription.next().await.is_some() {} });
    let topic = a.channel.topic::<String>("free");
    let text = payload(0, SIZE);
    let began = net.elapsed();
    for _ in 0..CAPACITY {
        topic.publish(&text).await.expect("published");
        a.channel.send(Message::multicast(text.clone())).await.expect("sent");
        assert_eq!(a.channel.call(b.address(), LENGTH, &text).await, Ok(SIZE));
    }
    assert_eq!(a.channel.call_all(LENGTH, &text).await.expect("sent").ok().count(), 2);
    assert!(net.elapsed() - began < secs(4), "a send waited for max_block_time");
    for len in [SIZE, large] {
        let text = payload(0, len);
        let outcome = topic.publish_and_wait(&text).await.expect("published");
        assert_eq!(outcome.acknowledged, [b.address()], "{len} bytes: {outcome:?}");
        assert_eq!(a.channel.call(b.address(), LENGTH, &text).await, Ok(len));
    }
    for sending in blocked {
        assert!(timeout(ms(10), sending).await.is_err());
    }
}

#[test]
fn blocked_route_does_not_block_the_others() {
    for_each(NAMED, async |net, route| {
        assert_other_routes_work(&net, config(), route, 10_000).await;
    });
}

#[test]
fn blocked_route_does_not_block_the_others_with_total_order() {
    for_each(NAMED, async |net, route| {
        assert_other_routes_work(&net, config().with_total_order().unwrap(), route, 10_000).await;
    });
}

#[test]
fn blocked_topic_does_not_block_a_message_of_5_mb() {
    simulate_topics(async |net| {
        // As in the presets, a fragment fits into the credit that a blocked route leaves.
        let config = config().set("FRAG2", "frag_size", "20000").unwrap();
        assert_other_routes_work(&net, config, TOPIC, 5_000_000).await;
    });
}

#[test]
fn failure_on_one_topic_is_not_reported_on_another() {
    simulate_topics(async |net| {
        let [a, b] = group(&net, TOPIC).await;
        b.behaviour().fails_at = Some(0);
        a.send(0..1).await;
        let mut subscription = b.channel.topic::<u8>("other").subscribe().await;
        tokio::spawn(async move { while subscription.next().await.is_some() {} });
        let outcome = a.channel.topic::<u8>("other").publish_and_wait(&1).await.unwrap();
        assert_eq!(outcome.acknowledged, [b.address()]);
        assert_eq!(a.send_and_wait(1).await.of(b.address()), Status::Failed);
    });
}

#[test]
fn blocked_routes_together_hold_at_most_the_credit() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let names = ["one", "two", "three"];
        let _unread = each(names.map(|name| b.topic::<String>(name).subscribe())).await;
        // A direct topic also has a reserve of an eighth.
        let limit = if broadcasts() { CAPACITY } else { CAPACITY + names.len() * CAPACITY / 8 };
        let mut sent = 0;
        for name in names {
            let topic = a.topic::<String>(name);
            while let Ok(result) = timeout(secs(6), topic.publish(&payload(0, SIZE))).await {
                result.unwrap();
                sent += 1;
                assert!(sent <= limit);
            }
        }
        assert!(sent > CAPACITY * 9 / 10, "{sent}");
    });
}

#[test]
fn try_publish_names_the_full_topic_and_its_slow_member() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut subscription = b.topic::<String>("full").subscribe().await;
        let topic = a.topic::<String>("full");
        let mut sent = 0;
        while topic.try_publish(&payload(sent, SIZE)).is_ok() {
            sent += 1;
            assert!(sent <= CAPACITY * 3 / 4);
            sleep(ms(5)).await;
        }
        let full = TopicError::Full { topic: "full".into(), blocked_on: Some(b.address()) };
        assert_eq!(topic.try_publish(&payload(sent, SIZE)), Err(full));
        assert_eq!(a.topic::<u8>("free").try_publish(&1), Ok(()));

        for number in 0..sent {
            assert_eq!(value(subscription.next().await), Ok(payload(number, SIZE)));
        }
        assert!(timeout(secs(1), subscription.next()).await.is_err());
        assert_eq!(topic.try_publish(&payload(sent, SIZE)), Ok(()));
    });
}

#[test]
fn publisher_logs_the_member_that_blocks_its_topic() {
    warnings::start_recording();
    simulate_topics(async |net| {
        let builder = |name| net.host(name).builder_with(config());
        let b = Member::join(builder("stalled-subscriber"), TOPIC).await;
        let a = Member::join(builder("blocked-publisher"), TOPIC).await;
        b.stall();
        let _sending = begin(a.send(0..CAPACITY)).await;
        let warning = warnings::repeated("blocked-publisher", "RG0410").await;
        assert!(warning.contains("stalled-subscriber"), "{warning}");
    });
}

#[test]
fn publisher_that_its_own_subscription_blocks_logs_the_topic() {
    warnings::start_recording();
    simulate_topics(async |net| {
        let a = Member::join(net.host("self-blocked").builder_with(config()), TOPIC).await;
        a.stall();
        let _sending = begin(a.send(0..CAPACITY)).await;
        let warning = warnings::repeated("self-blocked", "RG0410").await;
        assert!(warning.contains("\"news\""), "{warning}");
    });
}

#[test]
fn joiners_do_not_enlarge_the_share_of_a_blocked_ordered_topic() {
    simulate_topics(async |net| {
        let builder = |name| net.host(name).builder_with(config().with_total_order().unwrap());
        let a = join(builder("A")).await;
        let _unread = a.topic::<String>("blocked").subscribe().await;
        let mut members = vec![a.clone()];
        for name in ["B", "C", "D", "E"] {
            let topic = members.last().unwrap().topic::<String>("blocked");
            while timeout(secs(1), topic.publish(&"x".repeat(1_000))).await.is_ok() {}
            members.push(join(builder(name)).await);
        }
        let outcome = a.topic::<String>("other").publish_and_wait(&"x".repeat(5_000)).await;
        assert!(outcome.unwrap().is_success());
    });
}

#[test]
fn send_that_waits_for_acknowledgements_leaves_the_window_open() {
    for_each(SYNCHRONOUS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        let _waiting = begin(a.send_and_wait(0)).await;
        assert_eq!(a.channel.topic::<u8>("other").try_publish(&1), Ok(()));
        assert!(a.channel.try_send(Message::multicast(payload(1, SIZE))).is_ok());
    });
}

/// Receivers return credit only once the sender has little left, which a refused message never causes.
#[test]
fn large_messages_are_not_refused_in_an_idle_group() {
    for percent in [30, 45, 55, 70] {
        simulate_topics(async |net| {
            let [a, b] = pair(&net, |builder| builder).await;
            let text = payload(0, CREDITS * percent / 100);
            a.send(Message::unicast(b.address(), "first")).await.unwrap();
            for _ in 0..10 {
                assert_eq!(a.topic::<String>("t").try_publish(&text), Ok(()), "{percent} %");
                assert!(a.try_send(Message::unicast(b.address(), text.clone())).is_ok());
                sleep(secs(1)).await;
            }
        });
    }
}
