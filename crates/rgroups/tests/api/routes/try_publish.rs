//! `try_publish` on a direct topic refuses a message only if that topic is blocked.

use super::route::payload;
use super::{CAPACITY, CREDITS, SIZE, config, pair, value};
use crate::simulated::{join, ms, secs, simulate, size, until};
use rgroups::Channel;
use tokio::time::sleep;

/// The number of messages of [`SIZE`] bytes, with their frames, that fit the window of a lone topic.
const WINDOW: usize = CAPACITY * 3 / 4 - 1;

/// Publishes until a message is refused, without letting the driver run. Returns the accepted number.
fn burst(channel: &Channel, topic: &str) -> usize {
    let topic = channel.topic::<String>(topic);
    (0..10 * CAPACITY).take_while(|n| topic.try_publish(&payload(*n, SIZE)).is_ok()).count()
}

#[test]
fn idle_topic_takes_a_burst_of_one_window() {
    simulate(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut subscription = b.topic::<String>("t").subscribe().await;
        let topic = a.topic::<String>("t");
        // A burst leaves the window almost full, and a half of it does not.
        for count in [WINDOW, WINDOW, WINDOW / 2, WINDOW] {
            for number in 0..count {
                assert_eq!(topic.try_publish(&payload(number, SIZE)), Ok(()), "{number}/{count}");
            }
            for number in 0..count {
                assert_eq!(value(subscription.next().await), Ok(payload(number, SIZE)));
            }
            subscription.ack();
            // The last few bytes of credit return after half a second.
            sleep(ms(600)).await;
        }
    });
}

#[test]
fn bursts_to_a_stuck_subscriber_add_up_to_one_window() {
    simulate(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let _stuck = b.topic::<String>("t").subscribe().await;
        for number in 0..WINDOW / 2 {
            a.topic("t").publish(&payload(number, SIZE)).await.unwrap();
        }
        let mut accepted = WINDOW / 2;
        for _ in 0..5 {
            sleep(secs(3)).await;
            accepted += burst(&a, "t");
        }
        assert!((WINDOW..=WINDOW + 1).contains(&accepted), "{accepted}");
    });
}

#[test]
fn blocked_topics_are_bounded_and_leave_a_burst_to_the_others() {
    const TOPICS: usize = 300;
    for len in [SIZE, CREDITS] {
        simulate(async |net| {
            let [a, stuck] = pair(&net, |builder| builder).await;
            let healthy = join(net.host("C").builder_with(config())).await;
            until(|| size(&a) == 3).await;
            let mut unread = Vec::new();
            for number in 0..TOPICS {
                unread.push(stuck.topic::<String>(&format!("room {number}")).subscribe().await);
            }
            let mut accepted = 0;
            for number in (0..TOPICS).cycle().take(3 * TOPICS) {
                let room = a.topic::<String>(&format!("room {number}"));
                for _ in 0..3 {
                    accepted += usize::from(room.try_publish(&payload(0, len)).is_ok());
                }
                sleep(ms(5)).await;
            }
            // The receiver has its pool, its reserve and four messages. The sender has `max_credits`, and
            // the messages of the turn in which it exceeded that.
            assert!(accepted * len <= 3 * CREDITS + 7 * len, "{accepted} of {len} bytes");

            for name in ["first", "second"] {
                let mut subscription = healthy.topic::<String>(name).subscribe().await;
                let count = burst(&a, name);
                assert!(count >= WINDOW, "{count}");
                for number in 0..count {
                    assert_eq!(value(subscription.next().await), Ok(payload(number, SIZE)));
                }
                subscription.ack();
                sleep(secs(2)).await;
            }
            drop(unread);
            sleep(secs(2)).await;
            assert!(burst(&a, &format!("room {}", TOPICS - 1)) >= WINDOW);
        });
    }
}
