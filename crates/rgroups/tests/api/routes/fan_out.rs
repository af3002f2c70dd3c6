//! Many subscriptions of one member, which share a queue per topic.

use super::route::payload;
use super::{CAPACITY, CREDITS, SIZE, config, pair, value};
use crate::simulated::{begin, broadcasts, each, join, ms, secs, simulate_topics};
use crate::warnings;
use futures_util::future::join_all;
use rgroups::topic::{Gap, Overflow, Subscription, Topic};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::time::sleep;

async fn publish(topic: &Topic<usize>, numbers: Range<usize>) {
    for number in numbers {
        topic.publish(&number).await.expect("published");
    }
    sleep(ms(100)).await;
}

fn read_all(subscription: &mut Subscription<usize>) -> Vec<Result<usize, Gap>> {
    std::iter::from_fn(|| subscription.try_next()).map(Some).map(value).collect()
}

fn gap_then(count: u64, numbers: Range<usize>) -> Vec<Result<usize, Gap>> {
    std::iter::once(Err(Gap::Overflow { count })).chain(numbers.map(Ok)).collect()
}

#[test]
fn backlog_is_the_same_for_one_and_for_many_subscriptions() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut backlogs = Vec::new();
        for count in [1, 700] {
            let _unread = join_all((0..count).map(|_| b.topic::<usize>("t").subscribe())).await;
            publish(&a.topic("t"), 0..300).await;
            let gauges = b.gauges();
            backlogs.push((gauges.events_queued, gauges.unconsumed_bytes));
        }
        assert_eq!(backlogs, [(300, 300 * 128); 2]);
    });
}

#[test]
fn each_subscription_keeps_its_own_position_and_policy() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let topic = a.topic("t");
        let subscribe = || b.topic::<usize>("t").subscribe();
        let mut first = subscribe().await;
        publish(&topic, 0..100).await;
        let mut second = subscribe().await;
        let mut newest_3 = subscribe().await.with_overflow(Overflow::DropOldest(3));
        let mut newest_70 = subscribe().await.with_overflow(Overflow::DropOldest(70));
        publish(&topic, 100..170).await;
        assert_eq!(value(newest_70.try_next()), Ok(100));
        publish(&topic, 170..250).await;

        assert_eq!(read_all(&mut newest_3), gap_then(147, 247..250));
        assert_eq!(read_all(&mut second), Vec::from_iter((100..250).map(Ok)));
        assert_eq!(read_all(&mut newest_70), gap_then(79, 180..250));
        assert_eq!(read_all(&mut first), Vec::from_iter((0..250).map(Ok)));
        assert_eq!(b.gauges().unconsumed_bytes, 0);
    });
}

#[test]
fn policy_applies_to_the_messages_that_are_already_queued() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let subscription = b.topic::<usize>("t").subscribe().await;
        publish(&a.topic("t"), 0..90).await;
        let subscription = subscription.with_overflow(Overflow::DropOldest(4));
        let mut subscription = subscription.with_overflow(Overflow::Backpressure);
        publish(&a.topic("t"), 90..100).await;
        assert_eq!(read_all(&mut subscription), gap_then(86, 86..100));
        assert_eq!(a.flush(None).await.unwrap().failed, [b.address()]);
    });
}

#[test]
fn message_fails_only_if_a_subscription_has_dropped_it() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let subscribe = || b.topic::<usize>("t").subscribe();
        let mut waiting = subscribe().await;
        let mut dropping = subscribe().await.with_overflow(Overflow::DropOldest(5));
        for (count, fails) in [(5, false), (6, true), (5, false)] {
            publish(&a.topic("t"), 0..count).await;
            read_all(&mut dropping);
            let flushing = begin(a.flush(None)).await;
            read_all(&mut waiting);
            assert_eq!(flushing.await.unwrap().failed.contains(&b.address()), fails, "{count}");
        }
    });
}

#[test]
fn publisher_waits_only_for_subscriptions_that_apply_backpressure() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let subscribe = || b.topic::<String>("t").subscribe();
        let _dropping = subscribe().await.with_overflow(Overflow::DropOldest(10 * CAPACITY));
        let waiting = subscribe().await;
        let publishing = begin(async {
            for number in 0..3 * CAPACITY {
                a.topic::<String>("t").publish(&payload(number, SIZE)).await.unwrap();
            }
        });
        let publishing = publishing.await;
        drop(waiting);
        publishing.await;
    });
}

#[test]
fn stalled_subscriptions_share_one_warning() {
    const TOPICS: usize = 20;
    warnings::start_recording();
    simulate_topics(async |net| {
        let a = join(net.host("A").builder_with(config())).await;
        let gateway = format!("stalled gateway {}", broadcasts());
        let b = join(net.host(&gateway).builder_with(config())).await;
        let mut unread = Vec::new();
        for topic in 0..TOPICS {
            // No backlog deserves a warning of its own.
            let name = format!("user/{topic}");
            unread.extend(each([(); 3].map(|()| b.topic::<String>(&name).subscribe())).await);
            a.topic(&name).publish(&payload(topic, CREDITS / 2 / TOPICS)).await.unwrap();
        }
        sleep(secs(5)).await;
        let warning = warnings::repeated(&gateway, "RG0437").await;
        assert!(warning.contains("59 other readers"), "{warning}");
        assert_eq!(warnings::all(&gateway, "RG0437").len(), 1);
    });
}

#[test]
fn burst_to_many_subscriptions_lets_other_tasks_run() {
    const SUBSCRIPTIONS: usize = 4_000;
    const MESSAGES: usize = 200;
    simulate_topics(async |net| {
        let a = join(net.host("A").builder()).await;
        let topic = a.topic::<usize>("t");
        let subscriptions = join_all((0..SUBSCRIPTIONS).map(|_| topic.subscribe())).await;
        publish(&topic, 0..MESSAGES).await;
        let reads = Arc::new(AtomicUsize::new(0));
        for mut subscription in subscriptions {
            let reads = Arc::clone(&reads);
            tokio::spawn(async move {
                while subscription.next().await.is_some() {
                    reads.fetch_add(1, Relaxed);
                }
            });
        }
        // A new task runs once every task that is ready has had its turn.
        let reads_before = tokio::spawn(async move { reads.load(Relaxed) }).await.unwrap();
        assert!(reads_before <= 16 * SUBSCRIPTIONS, "a task waited for {reads_before} reads");
    });
}

#[test]
fn many_waiting_subscriptions_are_woken_gradually() {
    const SUBSCRIPTIONS: usize = 4_000;
    simulate_topics(async |net| {
        let a = join(net.host("A").builder()).await;
        let topic = a.topic::<usize>("t");
        let mut first = topic.subscribe().await;
        let reads = Arc::new(AtomicUsize::new(0));
        for _ in 0..SUBSCRIPTIONS {
            let (mut subscription, reads) = (topic.subscribe().await, Arc::clone(&reads));
            tokio::spawn(async move {
                while subscription.next().await.is_some() {
                    reads.fetch_add(1, Relaxed);
                }
            });
        }
        let observer = Arc::clone(&reads);
        let reads_before = tokio::spawn(async move {
            first.next().await;
            tokio::spawn(async move { observer.load(Relaxed) }).await.unwrap()
        });
        sleep(ms(10)).await;
        publish(&topic, 0..1).await;
        let reads_before = reads_before.await.unwrap();
        assert!(reads_before <= 256, "a task waited for {reads_before} reads");
        sleep(ms(10)).await;
        assert_eq!(reads.load(Relaxed), SUBSCRIPTIONS);
    });
}
