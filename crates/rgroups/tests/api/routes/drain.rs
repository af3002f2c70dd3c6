//! At a shutdown, streams consume the messages that had arrived.

use super::member::group;
use super::route::{STREAMS, payload};
use super::{SIZE, for_each, pair, value};
use crate::simulated::{join, ms, secs, simulate_topics};
use crate::warnings;
use rgroups::CloseError;
use tokio::time::sleep;

#[test]
fn shutdown_waits_for_the_backlog_but_not_for_later_messages() {
    for_each(STREAMS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().delay = ms(150);
        a.send(0..30).await;
        sleep(ms(50)).await;
        let sender = a.channel.clone();
        tokio::spawn(async move {
            while route.send(&sender, None, payload(30, SIZE)).await.is_ok() {
                sleep(ms(100)).await;
            }
        });
        let began = net.elapsed();
        assert_eq!(b.channel.shutdown(secs(40)).await, Ok(()));
        assert!(b.consumed().starts_with(&Vec::from_iter(0..30)), "{:?}", b.consumed());
        assert!(net.elapsed() - began < secs(5));
    });
}

#[test]
fn shutdown_reports_what_a_slow_or_stuck_reader_has_left() {
    for_each(STREAMS, async |net, route| {
        let [a, slow, stuck] = group(&net, route).await;
        slow.behaviour().delay = ms(700);
        stuck.stall();
        stuck.allow(3);
        a.send(0..30).await;
        sleep(ms(50)).await;

        // The drain ends after 8 s.
        let result = slow.channel.shutdown(secs(10)).await;
        assert_eq!(result, Err(CloseError::Unconsumed { messages: 30 - 11 }));
        let began = net.elapsed();
        let result = stuck.channel.shutdown(secs(22)).await;
        assert_eq!(result, Err(CloseError::Unconsumed { messages: 30 - 3 }));
        assert!((secs(20)..secs(21)).contains(&(net.elapsed() - began)));
    });
}

#[test]
fn shutdown_waits_for_a_message_that_takes_most_of_the_drain() {
    for_each(STREAMS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().delay = secs(7);
        a.send(0..1).await;
        sleep(ms(50)).await;
        assert_eq!(b.channel.shutdown(secs(10)).await, Ok(()));
        assert_eq!(b.consumed(), [0]);
    });
}

#[test]
fn close_logs_a_subscription_that_nobody_reads_without_waiting_for_it() {
    warnings::start_recording();
    simulate_topics(async |net| {
        let a = join(net.host("A").builder()).await;
        let b = join(net.host("forgetful subscriber").builder()).await;
        let _unread = b.topic::<u8>("t").subscribe().await;
        for number in 0..4 {
            a.topic::<u8>("t").publish(&number).await.unwrap();
        }
        sleep(ms(50)).await;
        let began = net.elapsed();
        assert_eq!(b.close().await, Ok(()));
        assert!(net.elapsed() - began < ms(500));
        let warning = warnings::repeated("forgetful subscriber", "RG0455").await;
        assert!(warning.contains("4 messages") && warning.contains("topic \"t\""), "{warning}");
    });
}

#[test]
fn close_does_not_wait_for_the_stream_of_its_own_task() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        for number in 0..2 {
            a.topic::<u8>("t").publish(&number).await.unwrap();
        }
        sleep(ms(50)).await;
        assert_eq!(value(subscription.next().await), Ok(0));
        let began = net.elapsed();
        assert_eq!(b.close().await, Ok(()));
        assert!(net.elapsed() - began < ms(100));
        assert_eq!(value(subscription.next().await), Ok(1));
    });
}

#[test]
fn shutdown_waits_for_a_deferred_message() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        tokio::spawn(async move {
            while subscription.next().await.is_some() {
                let receipt = subscription.defer();
                tokio::spawn(async move {
                    sleep(secs(2)).await;
                    receipt.ack();
                });
            }
        });
        let topic = a.topic::<u8>("t");
        let shutdown = async {
            sleep(ms(50)).await;
            b.close().await
        };
        let (outcome, closed) = tokio::join!(topic.publish_and_wait(&1), shutdown);
        assert_eq!((outcome.unwrap().acknowledged.len(), closed), (1, Ok(())));
    });
}
