//! Readers that stop for good: the cut-off, the liveness check, and the age of a backlog.

use super::member::group_on;
use super::route::{ALL, Route, TOPIC, payload};
use super::{CAPACITY, SIZE, config, for_each, pair, value};
use crate::simulated::{begin, join, ms, secs, simulate_topics, start, voter};
use futures_util::future::join_all;
use rgroups::topic::{Gap, Overflow, Subscription};
use rgroups::{AckOptions, Channel, NotReady};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Sends on `route` until the task is aborted, with a pause of 20 ms after each message.
fn keep_sending(channel: &Channel, route: Route) -> JoinHandle<()> {
    let channel = channel.clone();
    tokio::spawn(async move {
        while route.send(&channel, None, payload(0, SIZE)).await.is_ok() {
            sleep(ms(20)).await;
        }
    })
}

/// Returns whether the member is live, and why it is not ready.
async fn health(channel: &Channel) -> (bool, Vec<NotReady>) {
    let health = channel.monitor().health().await;
    (health.is_live(), health.not_ready().to_vec())
}

async fn subscribe(channel: &Channel, overflow: Overflow) -> Subscription<String> {
    channel.topic("news").subscribe().await.with_overflow(overflow)
}

#[test]
fn stuck_subscription_is_cut_off_until_it_is_polled() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let topic = a.topic::<String>("news");
        let mut stuck = subscribe(&b, Overflow::CutOff(secs(7))).await;
        for number in 0..10 {
            topic.publish(&payload(number, SIZE)).await.unwrap();
        }
        sleep(ms(100)).await;
        stuck.next().await.unwrap();
        let receipt = stuck.defer();
        stuck.next().await.unwrap();

        let began = net.elapsed();
        for number in 10..4 * CAPACITY {
            topic.publish(&payload(number, SIZE)).await.unwrap();
        }
        let took = net.elapsed() - began;
        assert!((secs(7)..secs(10)).contains(&took), "{took:?}");
        let outcome = topic.publish_and_wait(&"lost".to_owned()).await.unwrap();
        assert_eq!(outcome.failed, [b.address()]);

        assert_eq!(value(stuck.try_next()), Err(Gap::CutOff));
        assert!(stuck.try_next().is_none());
        receipt.ack();
        let publishing = begin(topic.publish_and_wait(&"new".to_owned())).await;
        assert_eq!(value(stuck.try_next()), Ok("new".to_owned()));
        stuck.ack();
        assert_eq!(publishing.await.unwrap().acknowledged, [b.address()]);
        assert_eq!(b.gauges().unconsumed_bytes, 0);
    });
}

#[test]
fn cut_off_spares_the_other_subscriptions_and_a_slow_reader() {
    const COUNT: usize = 2 * CAPACITY;
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let _stuck = subscribe(&b, Overflow::CutOff(secs(3))).await;
        let mut slow = subscribe(&b, Overflow::CutOff(secs(3))).await;
        let publishing = tokio::spawn(async move {
            for number in 0..COUNT {
                a.topic("news").publish(&payload(number, SIZE)).await.unwrap();
            }
        });
        for number in 0..COUNT {
            assert_eq!(value(slow.next().await), Ok(payload(number, SIZE)));
            sleep(ms(2_500)).await;
        }
        publishing.await.unwrap();
    });
}

#[test]
fn reader_that_waits_in_an_operation_is_neither_cut_off_nor_stuck() {
    for overflow in [Overflow::CutOff(secs(2)), Overflow::Backpressure] {
        for waits_for_lock in [false, true] {
            simulate_topics(async |net| {
                let builder = |name| voter(net.host(name).builder_with(config())).data_dir("store");
                let a = join(builder("A")).await;
                let b = join(builder("B").stuck_reader_timeout(Some(secs(4)))).await;
                let guard = a.lock("l").lock().await.unwrap();
                let unread = a.topic::<String>("replies").subscribe().await;
                let mut subscription = subscribe(&b, overflow).await;
                let sending = keep_sending(&a, TOPIC);
                let reader = b.clone();
                let reading = tokio::spawn(async move {
                    subscription.next().await.unwrap();
                    if waits_for_lock {
                        drop(reader.lock("l").lock().await.unwrap());
                    } else {
                        for number in 0..2 * CAPACITY {
                            reader.topic("replies").publish(&payload(number, SIZE)).await.unwrap();
                        }
                    }
                    value(subscription.next().await)
                });
                sleep(secs(30)).await;
                assert_eq!(health(&b).await, (true, vec![]));
                assert!(!reading.is_finished());
                drop((guard, unread));
                assert_eq!(reading.await.unwrap(), Ok(payload(0, SIZE)));
                sending.abort();
            });
        }
    }
}

#[test]
fn member_is_not_live_while_its_stuck_reader_blocks_a_sender() {
    for_each(ALL, async |net, route| {
        let [a, b, c] = group_on(&net.hosts(["A", "B", "C"]), config(), route).await;
        b.stall();
        keep_sending(&a.channel, route);
        sleep(secs(58)).await;
        assert_eq!(health(&b.channel).await, (true, vec![]));
        sleep(secs(5)).await;
        assert_eq!(health(&b.channel).await, (false, vec![NotReady::ReaderStuck]));
        assert!(b.channel.monitor().metrics().await.contains("rgroups_live{group=\"test\"} 0"));
        for other in [&a, &c] {
            assert_eq!(health(&other.channel).await, (true, vec![]));
        }
        b.allow(1);
        sleep(secs(2)).await;
        assert_eq!(health(&b.channel).await, (true, vec![]));
    });
}

#[test]
fn member_is_live_if_no_sender_waits_for_its_reader() {
    simulate_topics(async |net| {
        let builder = |name| net.host(name).builder_with(config());
        let a = join(builder("A")).await;
        let b = join(builder("B").stuck_reader_timeout(Some(secs(5)))).await;
        let c = join(builder("C").stuck_reader_timeout(None)).await;
        let _dropping = subscribe(&b, Overflow::DropOldest(1_000)).await;
        let _quiet = b.topic::<String>("quiet").subscribe().await;
        for number in 0..CAPACITY / 3 {
            a.topic("quiet").publish(&payload(number, SIZE)).await.unwrap();
        }
        let _stuck = subscribe(&c, Overflow::Backpressure).await;
        keep_sending(&a, TOPIC);
        sleep(secs(100)).await;
        assert_eq!(a.gauges().blocked_on, [c.address()]);
        for member in [&b, &c] {
            assert_eq!(health(member).await, (true, vec![]));
        }
    });
}

#[test]
fn voter_without_a_directory_stays_live_with_a_stuck_reader() {
    for has_directory in [false, true] {
        simulate_topics(async |net| {
            let (_, [a, b, _c]) = start(&net, |builder| {
                let builder = voter(builder).stuck_reader_timeout(Some(secs(10)));
                if has_directory { builder.data_dir("store") } else { builder }
            })
            .await;
            let _stuck = subscribe(&b, Overflow::Backpressure).await;
            let large = payload(0, 400_000);
            tokio::spawn(async move { while a.topic("news").publish(&large).await.is_ok() {} });
            sleep(secs(15)).await;
            assert_eq!(health(&b).await, (!has_directory, vec![NotReady::ReaderStuck]));
        });
    }
}

#[test]
fn pause_of_the_process_does_not_count_against_a_reader() {
    simulate_topics(async |net| {
        let host = net.host("A");
        let a = join(host.builder()).await;
        let mut subscription = subscribe(&a, Overflow::CutOff(secs(10))).await;
        a.topic("news").publish(&"kept".to_owned()).await.unwrap();
        sleep(secs(2)).await;
        host.pause(secs(30));
        sleep(secs(32)).await;
        assert_eq!(value(subscription.try_next()), Ok("kept".to_owned()));
    });
}

#[test]
fn report_has_the_age_of_the_worst_topics_and_counts_the_others() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut quiet = b.topic::<u8>("quiet").subscribe().await;
        let names = Vec::from_iter((0..45).map(|number| format!("busy/{number}")));
        let _busy = join_all(names.iter().map(|name| b.topic::<String>(name).subscribe())).await;
        for _ in 0..2 {
            a.topic::<u8>("quiet").publish(&1).await.unwrap();
            sleep(secs(10)).await;
        }
        for name in &names[..40] {
            a.topic(name).publish(&payload(0, 500)).await.unwrap();
        }
        sleep(ms(500)).await;

        let monitor = b.monitor();
        let age = async || monitor.report().await.unwrap().topics["quiet"].oldest_unread.as_secs();
        assert_eq!(age().await, 20);
        // The message that is being handled counts.
        for expected in [20, 10] {
            quiet.next().await.unwrap();
            assert_eq!(age().await, expected);
        }
        let metrics = monitor.metrics().await;
        let value = |name: &str, label: &str| {
            let mut lines = metrics.lines().filter(|line| line.starts_with(name));
            let line = lines.find(|line| line.contains(label)).expect("a series");
            line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64
        };
        assert_eq!(value("rgroups_topic_oldest_unread_seconds{", "quiet"), 10);
        assert_eq!(value("rgroups_topics{", ""), 46);
        assert_eq!(value("rgroups_topics_omitted{", ""), 41 - 32);
        quiet.ack();
        assert!(!monitor.report().await.unwrap().topics.contains_key("quiet"));
    });
}

#[test]
fn operations_of_a_stuck_reader_only_pause_its_time() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut stuck = subscribe(&b, Overflow::CutOff(secs(10))).await;
        let _unread = a.topic::<u8>("unread").subscribe().await;
        keep_sending(&a, Route::Topic("news"));
        stuck.next().await.unwrap();
        let options = || AckOptions::default().with_timeout(secs(2));
        for _ in 0..6 {
            b.topic::<u8>("unread").publish_and_wait_with(&0, options()).await.unwrap();
            sleep(secs(3)).await;
        }
        assert_eq!(value(stuck.try_next()), Err(Gap::CutOff));
    });
}
