//! Backpressure and the bounds on memory.

use super::production::{CLUSTER, ECHO, in_production, timed};
use crate::simulated::{ms, secs, size, until};
use bytes::Bytes;
use futures_util::future::join_all;
use rgroups::topic::Item;
use rgroups::{Channel, Flags, Message};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Reads a topic in a task that takes `delay` per message, and counts the messages. Panics at a gap.
async fn read(channel: &Channel, topic: &str, delay: Duration) -> Arc<AtomicUsize> {
    let mut subscription = channel.topic::<Bytes>(topic).subscribe().await;
    let count = Arc::<AtomicUsize>::default();
    let counter = Arc::clone(&count);
    channel.spawn(async move {
        while let Some(item) = subscription.next().await {
            assert!(matches!(item, Item::Message(_)), "a gap");
            sleep(delay).await;
            counter.fetch_add(1, Relaxed);
        }
    });
    count
}

#[test]
fn slowest_subscriber_sets_the_pace_of_its_topic_and_of_nothing_else() {
    const LEN: usize = 20_000;
    in_production(async |deployment| {
        let [publisher, fast, slow] = deployment.voters().await;
        let at_fast = read(&fast, "orders", ms(0)).await;
        let at_slow = read(&slow, "orders", ms(20)).await;
        read(&slow, "prices", ms(0)).await;
        let credit = deployment.max_credits() / LEN;
        let published = AtomicUsize::new(0);
        let publish = async |_| {
            let orders = publisher.topic::<Bytes>("orders");
            for _ in 0..5 * credit {
                orders.publish(&vec![0; LEN].into()).await.unwrap();
                let lead = published.fetch_add(1, Relaxed) - at_slow.load(Relaxed);
                assert!(lead <= credit, "the publisher is {lead} messages ahead");
            }
        };
        let other_work = async {
            sleep(secs(1)).await;
            while at_slow.load(Relaxed) < 10 * credit {
                let ((), took) = timed(async {
                    let prices = publisher.topic::<Bytes>("prices");
                    assert!(prices.publish_and_wait(&Bytes::new()).await.unwrap().is_success());
                    publisher.call(slow.address(), ECHO, &0).await.unwrap();
                    slow.counter("n").increment().await.unwrap();
                })
                .await;
                assert!(took < ms(200), "{took:?}");
                sleep(ms(500)).await;
            }
        };
        tokio::join!(biased; join_all((0..2).map(publish)), other_work);
        assert_eq!([at_fast.load(Relaxed), at_slow.load(Relaxed)], [10 * credit; 2]);
    });
}

#[test]
fn stuck_topics_hold_at_most_twice_the_credit_and_four_messages() {
    const LEN: usize = 100_000;
    in_production(async |deployment| {
        let [publisher, subscriber, _c] = deployment.voters().await;
        let names = Vec::from_iter((0..300).map(|number| format!("room/{number}")));
        let subscribe = |name: &String| subscriber.topic::<Bytes>(name).subscribe();
        let stuck = join_all(names.iter().map(subscribe)).await;
        let publish = async |(number, name): (usize, &String)| {
            let room = publisher.topic::<Bytes>(name);
            let payload = Bytes::from(vec![0; if number % 10 == 0 { LEN } else { 5_000 }]);
            while timeout(secs(3), room.publish(&payload)).await.is_ok() {}
        };
        join_all(names.iter().enumerate().map(publish)).await;

        let credit = deployment.max_credits() as u64;
        let held = subscriber.gauges().unconsumed_bytes;
        assert!((credit..=2 * credit + 4 * LEN as u64).contains(&held), "{held} bytes");
        drop(stuck);
        until(|| subscriber.gauges().unconsumed_bytes == 0).await;
    });
}

#[test]
fn stuck_reader_bounds_even_no_fc_messages_and_delays_no_view() {
    /// It fits one datagram. A message that waits between its fragments could not be overtaken.
    const LEN: usize = 1_000;
    const ALLOWANCE: usize = 2_000_000;
    /// The bytes that a burst can queue at its sender.
    const QUEUE_LIMIT: usize = 8_000_000;
    in_production(async |deployment| {
        let [sender, _b, _c] = deployment.voters().await;
        let builder = deployment.builder(&deployment.net.host("stuck"));
        let (stuck, _unread) = builder.connect(CLUSTER).await.unwrap();
        until(|| size(&sender) == 4).await;
        let send_until_blocked = async |flags| {
            let message = Message::multicast(vec![0; LEN]).with_flags(flags);
            let mut bytes = 0;
            while timeout(secs(3), sender.send(message.clone())).await.is_ok() {
                bytes += LEN;
                assert!(bytes <= ALLOWANCE + QUEUE_LIMIT + 1_000_000, "the sender does not wait");
            }
            stuck.gauges().unconsumed_bytes as usize
        };
        let regular = send_until_blocked(Flags::empty()).await;
        assert!(regular <= deployment.max_credits() + LEN, "{regular} bytes");
        let bypassing = send_until_blocked(Flags::NO_FC).await - regular;
        assert!((ALLOWANCE / 2..=ALLOWANCE + LEN).contains(&bypassing), "{bypassing} bytes");

        let joiner = deployment.client("joiner").await;
        assert_eq!(joiner.channel.close().await, Ok(()));
        let ((), took) = timed(until(|| size(&sender) == 4)).await;
        assert!(took < ms(100), "{took:?}");
    });
}
