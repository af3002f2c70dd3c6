//! One task that runs a reader and an unrelated publisher concurrently.

use super::route::payload;
use super::{CAPACITY, SIZE, pair, value};
use crate::simulated::{each, ms, secs, simulate_topics};
use rgroups::topic::{Gap, Overflow, Subscription, Topic};
use rgroups::{Channel, separate_task, with_task_id};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::{sleep, timeout};

fn topic(channel: &Channel) -> Topic<String> {
    channel.topic("t").with_echo(false)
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
/// messages. Asserts that no task ends, and that the publishers stay within their credit and
/// `rations` further messages.
async fn assert_backpressure<F: Future<Output = ()> + Send + 'static>(
    members: [Channel; 2],
    rations: usize,
    task: impl Fn(Topic<String>, Subscription<String>, [Arc<AtomicUsize>; 2]) -> F,
) {
    let counters = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
    let mut tasks = Vec::new();
    for (topic, subscription) in subscribe_all(&members).await {
        tasks.push(tokio::spawn(task(topic, subscription, counters.clone())));
    }
    let ended = timeout(secs(60), futures_util::future::select_all(tasks)).await;
    assert!(ended.is_err(), "a task has ended");
    let [published, read] = counters.map(|counter| counter.load(Relaxed));
    assert!(
        read > 0 && published <= read + 3 * CAPACITY + rations,
        "{published} published, {read} read"
    );
}

/// Returns the topic of each member with a subscription, once all are confirmed.
async fn subscribe_all(members: &[Channel; 2]) -> [(Topic<String>, Subscription<String>); 2] {
    each(members.each_ref().map(async |member| (topic(member), topic(member).subscribe().await)))
        .await
}

#[test]
fn publisher_beside_a_slow_reader_waits_without_an_error() {
    for delay in [ms(3), ms(400), secs(7)] {
        println!("delay: {delay:?}");
        simulate_topics(async |net| {
            let members = pair(&net, |builder| builder).await;
            assert_backpressure(members, 0, |topic, subscription, [published, count]| async move {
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
    simulate_topics(async |net| {
        let members = pair(&net, |builder| builder).await;
        assert_backpressure(members, 0, |topic, subscription, [published, count]| async move {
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

/// Polls `future` as the task `id` of another executor.
async fn as_task<F: Future>(id: u64, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|cx| with_task_id(id, || future.as_mut().poll(cx))).await
}

#[test]
fn publisher_with_its_own_task_id_may_start_while_the_reader_pauses() {
    simulate_topics(async |net| {
        let members = pair(&net, |builder| builder).await;
        assert_backpressure(members, 0, |topic, subscription, [published, count]| async move {
            let publishing = async {
                topic.publish(&payload(0, SIZE)).await.expect("published");
                sleep(secs(1)).await;
                publish(topic, published).await;
            };
            tokio::join!(as_task(1, read(subscription, secs(25), count)), as_task(2, publishing));
        })
        .await;
    });
}

#[test]
fn replies_complete_beside_a_publisher_in_the_same_task() {
    const REQUESTS: usize = 8 * CAPACITY;
    simulate_topics(async |net| {
        let members = pair(&net, |builder| builder).await;
        let tasks = subscribe_all(&members).await.map(|(topic, mut subscription)| {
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

#[test]
fn publisher_that_was_never_blocked_before_the_reader_pauses_waits_without_an_error() {
    simulate_topics(async |net| {
        let members = pair(&net, |builder| builder).await;
        net.set_latency(ms(5), ms(0));
        // While its reader pauses, each publisher gets the reserve once per second.
        assert_backpressure(
            members,
            2 * 45,
            |topic, subscription, [published, count]| async move {
                let publishing = async {
                    sleep(ms(1)).await;
                    topic.publish(&payload(0, SIZE)).await.expect("published");
                    sleep(secs(1)).await;
                    publish(topic, published).await;
                };
                tokio::join!(read(subscription, secs(45), count), publishing);
            },
        )
        .await;
    });
}

#[test]
fn replies_to_a_slow_reader_beside_a_publisher_wait_without_an_error() {
    const LARGE: usize = 15 * SIZE;
    const REPLIES: usize = 200;
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let (requests, replies) = (topic(&a), topic(&b));
        let (mut at_a, mut at_b) = (requests.subscribe().await, replies.subscribe().await);
        tokio::spawn(async move {
            let reading = async {
                at_a.next().await;
                sleep(secs(200)).await;
                while at_a.next().await.is_some() {}
            };
            let publishing = async {
                for _ in 0..REPLIES {
                    requests.publish(&payload(0, LARGE)).await.expect("published");
                }
            };
            tokio::join!(reading, publishing);
        });
        // A's reader takes this message during a blocked send, which then completes.
        sleep(secs(1)).await;
        replies.publish(&payload(1, SIZE)).await.expect("published");
        sleep(secs(1)).await;
        for _ in 0..6 {
            at_b.next().await;
        }
        for _ in 0..REPLIES {
            replies.publish(&payload(1, LARGE)).await.expect("published");
        }
    });
}

/// The number of messages that a reply reserve holds at most: twice the credit of both pools and members,
/// and twice the unread messages. On a broadcast topic, the queue of MFC adds 2 MB.
const RESERVE: usize = 2 * (2 * 2 + 1) * CAPACITY + 2_000_000 / SIZE;

#[test]
fn publisher_that_starts_while_the_reader_pauses_waits_without_an_error() {
    const COUNT: usize = 2 * RESERVE;
    simulate_topics(async |net| {
        let members = pair(&net, |builder| builder).await;
        let published = Arc::new(AtomicUsize::new(0));
        let tasks = subscribe_all(&members).await.map(|(topic, mut subscription)| {
            let published = Arc::clone(&published);
            tokio::spawn(async move {
                topic.publish(&payload(0, SIZE)).await.expect("published");
                let reading = async {
                    subscription.next().await;
                    sleep(secs(40)).await;
                    for number in 0..COUNT {
                        assert_eq!(value(subscription.next().await), Ok(payload(number, SIZE)));
                    }
                };
                let publishing = async {
                    sleep(secs(1)).await;
                    for number in 0..COUNT {
                        topic.publish(&payload(number, SIZE)).await.expect("published");
                        published.fetch_add(1, Relaxed);
                    }
                };
                tokio::join!(reading, publishing);
            })
        });
        sleep(secs(39)).await;
        assert!(published.load(Relaxed) <= 2 * (RESERVE + 2 * CAPACITY), "{published:?}");
        for task in tasks {
            task.await.unwrap();
        }
    });
}

#[test]
fn cut_off_ends_a_deadlock() {
    simulate_topics(async |net| {
        let members = pair(&net, |builder| builder).await;
        net.set_latency(ms(5), ms(0));
        let tasks = subscribe_all(&members).await.map(|(topic, subscription)| {
            let mut subscription = subscription.with_overflow(Overflow::CutOff(secs(5)));
            tokio::spawn(async move {
                while timeout(ms(1), subscription.next()).await.is_err() {
                    topic.publish(&payload(0, SIZE)).await.expect("published");
                }
                for _ in 0..3 * RESERVE {
                    topic.publish(&payload(1, SIZE)).await.expect("published");
                }
                value(subscription.next().await)
            })
        });
        let item = futures_util::future::select_all(tasks).await.0.unwrap();
        assert_eq!(item, Err(Gap::CutOff));
    });
}
