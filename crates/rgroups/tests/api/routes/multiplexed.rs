//! One task that runs a reader and an unrelated publisher concurrently.

use super::route::payload;
use super::{CAPACITY, SIZE, pair, value};
use crate::simulated::{ms, secs, simulate};
use rgroups::topic::{Subscription, Topic};
use rgroups::{Channel, separate_task};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{sleep, timeout};

fn topic(channel: &Channel) -> Topic<String> {
    channel.topic("t").echo(false)
}

/// Publishes forever, and counts the messages.
async fn publish(topic: Topic<String>, published: Arc<AtomicUsize>) {
    loop {
        topic.publish(&payload(0, SIZE)).await.expect("published");
        published.fetch_add(1, Relaxed);
    }
}

/// Reads forever, and counts the messages.
async fn read(mut subscription: Subscription<String>, delay: Duration, count: Arc<AtomicUsize>) {
    while subscription.next().await.is_some() {
        sleep(delay).await;
        count.fetch_add(1, Relaxed);
    }
}

/// Runs a task on each member for a minute. It gets the counters of its published and its read
/// messages. Asserts that no task ends, and that the publishers stay within their credit.
async fn assert_backpressure<F: Future<Output = ()> + Send + 'static>(
    members: [Channel; 2],
    task: impl Fn(Topic<String>, Subscription<String>, [Arc<AtomicUsize>; 2]) -> F,
) {
    let counters = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let mut tasks = Vec::new();
    for member in &members {
        tasks.push(tokio::spawn(task(topic(member), topic(member).subscribe(), counters.clone())));
    }
    let ended = timeout(secs(60), futures_util::future::select_all(tasks)).await;
    assert!(ended.is_err(), "a task has ended");
    let [published, read] = counters.map(|counter| counter.load(Relaxed));
    assert!(read > 0 && published <= read + 3 * CAPACITY, "{published} published, {read} read");
}

#[test]
fn publisher_beside_a_slow_reader_waits_without_an_error() {
    for delay in [ms(3), ms(400), secs(7)] {
        println!("delay: {delay:?}");
        simulate(async |net| {
            let members = pair(&net, |builder| builder).await;
            assert_backpressure(members, |topic, subscription, [published, count]| async move {
                tokio::select! {
                    () = read(subscription, delay, count) => {}
                    () = publish(topic, published) => {}
                }
            })
            .await;
        });
    }
}

#[test]
fn separate_publisher_may_start_while_the_reader_pauses() {
    simulate(async |net| {
        let members = pair(&net, |builder| builder).await;
        assert_backpressure(members, |topic, subscription, [published, count]| async move {
            let publishing = async {
                topic.publish(&payload(0, SIZE)).await.expect("published");
                sleep(secs(1)).await;
                publish(topic, published).await;
            };
            tokio::join!(read(subscription, secs(25), count), separate_task(publishing));
        })
        .await;
    });
}

#[test]
fn replies_complete_beside_a_publisher_in_the_same_task() {
    const REQUESTS: usize = 8 * CAPACITY;
    simulate(async |net| {
        let members = pair(&net, |builder| builder).await;
        let tasks = members.each_ref().map(|member| {
            let topic = topic(member);
            let mut subscription = topic.subscribe();
            tokio::spawn(async move {
                let (request, reply) = (payload(0, SIZE), payload(1, SIZE));
                let requesting = async {
                    for _ in 0..REQUESTS {
                        topic.publish(&request).await.expect("published");
                    }
                };
                let replying = async {
                    for _ in 0..2 * REQUESTS {
                        if value(subscription.next().await).expect("no gap") == request {
                            topic.publish(&reply).await.expect("published");
                        }
                    }
                };
                tokio::join!(requesting, replying);
            })
        });
        for task in tasks {
            task.await.unwrap();
        }
    });
}
