//! A confirmation reports the failures and separations that its handle has not seen yet.

use super::route::payload;
use crate::simulated::{broadcasts, join, ms, secs, simulate_topics, size, start, until};
use futures_util::SinkExt;
use futures_util::future::join_all;
use rgroups::codec::Cbor;
use rgroups::testing::{Host, TestNet};
use rgroups::topic::{Item, Topic};
use rgroups::{AckOptions, Channel, Headers, Message, SyncEnd, SyncLevel, SyncOutcome};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The message that [`subscribe`] fails.
const POISON: u32 = u32::MAX;

/// Reads `topic` in a task that takes `delay` per message.
async fn subscribe(channel: &Channel, topic: &str, delay: Duration) {
    let mut subscription = channel.topic::<u32>(topic).subscribe().await;
    tokio::spawn(async move {
        while let Some(item) = subscription.next().await {
            if !delay.is_zero() {
                sleep(delay).await;
            }
            if matches!(item, Item::Message(message) if message.value == POISON) {
                subscription.fail();
            }
        }
    });
}

async fn confirm(topic: &Topic<u32>) -> SyncOutcome {
    topic.publish_and_wait(&0).await.expect("the message is sent")
}

async fn flush(channel: &Channel) -> SyncOutcome {
    channel.flush(Some(secs(10))).await.expect("the flush starts")
}

#[track_caller]
fn assert_success(outcome: SyncOutcome) {
    assert!(outcome.is_success(), "{outcome:?}");
}

#[track_caller]
fn assert_failed_earlier(outcome: SyncOutcome, member: &Channel) {
    assert_eq!(outcome.failed, [member.address()], "{outcome:?}");
    assert_eq!(outcome.failed_earlier, [member.address()]);
    assert_eq!(outcome.failed_own, []);
    assert!(!outcome.acknowledged.contains(&member.address()));
}

/// Cuts the last host off, and waits until the first member has excluded it.
async fn isolate_last(net: &TestNet, hosts: &[Host], first: &Channel) {
    let (last, others) = hosts.split_last().expect("there is a host");
    net.partition(others, [last]);
    until(|| size(first) == others.len()).await;
}

async fn reunite(net: &TestNet, channels: &[&Channel]) {
    net.heal();
    until(|| channels.iter().all(|channel| size(channel) == channels.len())).await;
}

#[test]
fn every_existing_handle_reports_a_failure_once() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let (batch, other) = (a.topic::<u32>("orders"), a.topic::<u32>("orders"));
        for _ in 0..3 {
            batch.publish(&POISON).await.unwrap();
            assert_failed_earlier(confirm(&other).await, &b);
            assert_success(confirm(&other).await);
            assert_failed_earlier(confirm(&batch).await, &b);
            assert_success(confirm(&batch).await);
        }
    });
}

#[test]
fn new_handle_reports_only_what_no_confirmation_has_reported() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        a.topic::<u32>("orders").publish(&POISON).await.unwrap();
        sleep(secs(1)).await;
        assert_failed_earlier(confirm(&a.topic("orders")).await, &b);
        assert_success(confirm(&a.topic("orders")).await);
    });
}

#[test]
fn send_that_ignores_earlier_messages_leaves_their_failure_for_the_next() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let orders = a.topic::<u32>("orders");
        let alone = || AckOptions::default().ignore_earlier();
        let outcome = orders.publish_and_wait_with(&POISON, alone()).await.unwrap();
        assert_eq!(outcome.failed_own, [b.address()]);
        assert_success(orders.publish_and_wait_with(&0, alone()).await.unwrap());
        assert_failed_earlier(confirm(&orders).await, &b);
    });
}

#[test]
fn clone_copies_the_cursor() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let original = a.topic::<u32>("orders");
        let early = original.clone();
        original.publish(&POISON).await.unwrap();
        assert_failed_earlier(confirm(&early).await, &b);
        drop(early);
        assert_failed_earlier(confirm(&original.clone()).await, &b);
        assert_failed_earlier(confirm(&original).await, &b);
        assert_success(confirm(&original.clone()).await);
    });
}

#[test]
fn clones_per_request_do_not_repeat_a_failure_forever() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let template = a.topic::<u32>("orders");
        template.publish(&POISON).await.unwrap();
        assert_failed_earlier(confirm(&template.clone().clone()).await, &b);
        assert_success(confirm(&template.clone().clone()).await);
        template.publish(&1).await.unwrap();
        assert_success(confirm(&template.clone()).await);
        assert_failed_earlier(confirm(&template).await, &b);
    });
}

#[test]
fn handle_with_headers_reports_what_its_original_would() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let topic = a.topic::<u32>("orders");
        let headers = || Headers::new().with("batch", "end");
        topic.publish(&POISON).await.unwrap();
        assert_failed_earlier(confirm(&topic.clone()).await, &b);
        assert_failed_earlier(confirm(&topic.with_headers(headers())).await, &b);
        assert_success(confirm(&topic.with_headers(headers())).await);

        topic.publish(&POISON).await.unwrap();
        let request = || topic.clone().with_headers(headers());
        assert_failed_earlier(confirm(&request()).await, &b);
        assert_success(confirm(&request()).await);
        assert_failed_earlier(confirm(&topic.with_codec::<Cbor>()).await, &b);
    });
}

#[test]
fn publish_follows_the_message_that_the_sink_holds() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let mut topic = a.topic::<u32>("orders");
        topic.feed(POISON).await.unwrap();
        assert_failed_earlier(confirm(&topic).await, &b);

        let mut subscription = b.topic::<u32>("orders").subscribe().await;
        topic.feed(1).await.unwrap();
        topic.publish(&2).await.unwrap();
        topic.feed(3).await.unwrap();
        topic.try_publish(&4).unwrap();
        topic.flush().await.unwrap();
        for expected in 1..=4 {
            assert_eq!(super::value(subscription.next().await), Ok(expected));
        }
    });
}

#[test]
fn cancelled_and_expired_waits_leave_the_failure_on_its_topic() {
    for is_cancelled in [true, false] {
        simulate_topics(async |net| {
            let (_, [a, b, c]) = start(&net, |builder| builder).await;
            subscribe(&b, "orders", ms(0)).await;
            subscribe(&b, "prices", ms(0)).await;
            // B reports its failure during the wait, which C keeps open.
            let mut slow = c.topic::<u32>("orders").subscribe().await;
            let (orders, prices) = (a.topic::<u32>("orders"), a.topic::<u32>("prices"));
            orders.publish(&POISON).await.unwrap();
            if is_cancelled {
                assert!(timeout(secs(1), confirm(&orders)).await.is_err());
            } else {
                let options = AckOptions::default().with_timeout(secs(1));
                let outcome = orders.publish_and_wait_with(&0, options).await.unwrap();
                assert_eq!(outcome.end, SyncEnd::TimedOut);
            }
            tokio::spawn(async move { while slow.next().await.is_some() {} });
            assert_success(confirm(&prices).await);
            assert_failed_earlier(confirm(&orders).await, &b);
            assert_success(confirm(&orders).await);
        });
    }
}

#[test]
fn failure_after_the_wait_has_ended_stays_on_its_topic() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", secs(1)).await;
        subscribe(&b, "prices", ms(0)).await;
        let orders = a.topic::<u32>("orders");
        assert!(timeout(ms(500), orders.publish_and_wait(&POISON)).await.is_err());
        sleep(secs(3)).await;
        assert_success(confirm(&a.topic("prices")).await);
        assert_failed_earlier(confirm(&orders).await, &b);
    });
}

#[test]
fn only_the_failed_messages_of_concurrent_callers_are_their_own_failures() {
    const CALLERS: u32 = 6_000;
    const FAILING: [u32; 2] = [77, 5_555];
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        let mut subscription = b.topic::<u32>("orders").subscribe().await;
        tokio::spawn(async move {
            sleep(secs(1)).await;
            while let Some(item) = subscription.next().await {
                if matches!(item, Item::Message(message) if FAILING.contains(&message.value)) {
                    subscription.fail();
                }
            }
        });
        let orders = a.topic::<u32>("orders");
        let outcomes = join_all((0..CALLERS).map(|n| orders.publish_and_wait(&n))).await;
        let mut failed = Vec::new();
        for (n, outcome) in (0..).zip(outcomes) {
            let outcome = outcome.unwrap();
            assert!(outcome.is_complete());
            assert!(n >= FAILING[0] || outcome.is_success(), "{n} reports a later failure");
            failed.extend(outcome.failed_own.first().map(|_| n));
        }
        assert_eq!(failed, FAILING);
    });
}

#[test]
fn slow_member_does_not_make_a_confirmation_report_a_later_failure() {
    simulate_topics(async |net| {
        let (_, [a, b, c]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let mut slow = c.topic::<u32>("orders").subscribe().await;
        let (first, second) = (a.topic::<u32>("orders"), a.topic::<u32>("orders"));
        let first = tokio::spawn(async move { confirm(&first).await });
        sleep(ms(100)).await;
        let second = tokio::spawn(async move { second.publish_and_wait(&POISON).await });
        sleep(secs(1)).await;
        tokio::spawn(async move { while slow.next().await.is_some() {} });
        assert_success(first.await.unwrap());
        assert_eq!(second.await.unwrap().unwrap().failed, [b.address()]);
    });
}

#[test]
fn outage_in_a_batch_is_reported_on_the_topics_that_it_affected() {
    simulate_topics(async |net| {
        let (hosts, [a, b]) = start(&net, |builder| builder).await;
        let [orders, prices, unread] = ["orders", "prices", "unread"].map(|name| a.topic(name));
        subscribe(&b, "orders", ms(0)).await;
        subscribe(&b, "prices", ms(0)).await;
        assert_success(confirm(&prices).await);
        let during_outage = a.topic::<u32>("orders");
        orders.publish(&1).await.unwrap();
        isolate_last(&net, &hosts, &a).await;
        orders.publish(&2).await.unwrap();
        unread.publish(&2).await.unwrap();
        assert_eq!(confirm(&during_outage).await.left, [b.address()]);
        reunite(&net, &[&a, &b]).await;

        for topic in [&orders, &during_outage] {
            let outcome = confirm(topic).await;
            assert_eq!(outcome.failed, [b.address()]);
            assert_eq!(outcome.separated, [b.address()]);
            assert!(outcome.require_survivors().is_err());
            assert_success(confirm(topic).await);
        }
        assert_success(confirm(&prices).await);
        assert_success(confirm(&unread).await);
        assert!(flush(&a).await.failed.contains(&b.address()));
        assert_success(flush(&a).await);
    });
}

#[test]
fn member_that_leaves_during_a_batch_is_listed_unless_it_had_confirmed_everything() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        let names = ["open", "confirmed", "flushed", "arrived"];
        for name in names {
            subscribe(&b, name, Duration::ZERO).await;
        }
        let [open, confirmed, flushed, arrived] = names.map(|name| a.topic::<u32>(name));
        let unwanted = a.topic::<u32>("unwanted");
        let on_arrival = || AckOptions::default().with_level(SyncLevel::OnContiguous);
        flushed.publish(&1).await.unwrap();
        assert_success(flush(&a).await);
        assert_success(confirm(&confirmed).await);
        assert_success(arrived.publish_and_wait_with(&1, on_arrival()).await.unwrap());
        open.publish(&1).await.unwrap();
        unwanted.publish(&1).await.unwrap();
        b.clone().close().await.unwrap();
        until(|| size(&a) == 1).await;

        assert_eq!(confirm(&open).await.require_survivors().unwrap().left, [b.address()]);
        assert_eq!(confirm(&unwanted).await.left.contains(&b.address()), broadcasts());
        assert_success(confirm(&open).await);
        assert_success(confirm(&confirmed).await);
        assert_success(confirm(&flushed).await);
        assert_success(arrived.publish_and_wait_with(&1, on_arrival()).await.unwrap());
        assert_eq!(confirm(&arrived).await.left, [b.address()]);
        assert_eq!(flush(&a).await.left, [b.address()]);
        assert_success(flush(&a).await);
    });
}

#[test]
fn member_that_leaves_after_its_answer_is_not_listed_although_others_were_slower() {
    simulate_topics(async |net| {
        let (_, [a, slow, leaver]) = start(&net, |builder| builder).await;
        subscribe(&slow, "orders", secs(3)).await;
        subscribe(&leaver, "orders", ms(0)).await;
        let topic = a.topic::<u32>("orders");
        let (outcome, ()) = tokio::join!(confirm(&topic), async {
            sleep(secs(1)).await;
            leaver.close().await.unwrap();
        });
        assert_success(outcome);
        assert_success(confirm(&topic).await);
    });
}

#[test]
fn joiner_that_departs_is_listed_for_a_multicast_that_waited_during_its_join() {
    simulate_topics(async |net| {
        let (_, [a]) = start(&net, |builder| builder).await;
        let (_b, mut events) = net.host("B").builder().connect("test").await.unwrap();
        let earlier = a.topic::<u32>("earlier");
        earlier.publish(&1).await.unwrap();
        let message = || Message::multicast(vec![0; 50_000]);
        let blocked = loop {
            let mut send = Box::pin(a.send(message()));
            if timeout(secs(1), &mut send).await.is_err() {
                break send;
            }
        };

        let host = net.host("C");
        let joiner = join(host.builder()).await;
        until(|| size(&a) == 3).await;
        tokio::spawn(async move { while events.next().await.is_some() {} });
        blocked.await.unwrap();
        host.crash();
        until(|| size(&a) == 2).await;

        let outcome = a.send_and_wait(message(), AckOptions::default()).await.unwrap();
        assert_eq!(outcome.left, [joiner.address()]);
        assert_success(confirm(&earlier).await);
    });
}

#[test]
fn failure_of_a_member_that_has_left_since_is_still_reported() {
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let (batch, other) = (a.topic::<u32>("orders"), a.topic::<u32>("orders"));
        batch.publish(&POISON).await.unwrap();
        assert_failed_earlier(confirm(&other).await, &b);
        b.clone().close().await.unwrap();
        until(|| size(&a) == 1).await;
        assert_failed_earlier(confirm(&batch).await, &b);
    });
}

#[test]
fn flush_has_its_own_cursor_in_each_handle() {
    simulate_topics(async |net| {
        let (_, [a, b, c]) = start(&net, |builder| builder).await;
        subscribe(&b, "orders", ms(0)).await;
        let other = a.clone();
        let orders = a.topic::<u32>("orders");
        orders.publish(&POISON).await.unwrap();
        assert_failed_earlier(confirm(&orders).await, &b);
        for channel in [&other, &a, &c] {
            assert_failed_earlier(flush(channel).await, &b);
            assert_success(flush(channel).await);
        }
    });
}

#[test]
fn raw_failure_is_reported_to_each_clone_for_its_own_destination() {
    simulate_topics(async |net| {
        let a = crate::simulated::join(net.host("A").builder()).await;
        let (b, mut events) = net.host("B").builder().connect("test").await.unwrap();
        until(|| size(&a) == 2).await;
        tokio::spawn(async move {
            while let Some(event) = events.next().await {
                if matches!(event, rgroups::Event::Message(m) if m.bytes().unwrap().len() > 1) {
                    events.fail();
                }
            }
        });
        let other = a.clone();
        let unicast = || Message::unicast(b.address(), "x");
        let confirm = async |channel: &Channel, message| {
            channel.send_and_wait(message, AckOptions::default()).await.unwrap()
        };
        a.send(Message::multicast(payload(0, 10))).await.unwrap();
        assert_success(confirm(&a, unicast()).await);
        for channel in [&other, &a] {
            assert_failed_earlier(confirm(channel, Message::multicast("x")).await, &b);
            assert_success(confirm(channel, Message::multicast("x")).await);
        }
    });
}

#[test]
fn failures_on_many_topics_stay_on_their_topics() {
    const TOPICS: u32 = 6_000;
    simulate_topics(async |net| {
        let (_, [a, b]) = start(&net, |builder| builder).await;
        for n in 0..TOPICS {
            let name = format!("room {n}");
            subscribe(&b, &name, ms(0)).await;
            a.topic::<u32>(&name).publish(&POISON).await.unwrap();
            if n % 100 == 0 {
                sleep(ms(10)).await;
            }
        }
        // The receiver forgets idle topics only while new ones appear.
        for n in 0..2 * TOPICS {
            a.topic::<u32>(&format!("idle {n}")).publish(&0).await.unwrap();
        }
        subscribe(&b, "healthy", ms(0)).await;
        assert_success(confirm(&a.topic("healthy")).await);
        for n in [0, TOPICS / 2, TOPICS - 1] {
            assert_failed_earlier(confirm(&a.topic(&format!("room {n}"))).await, &b);
        }
    });
}
