//! What a subscription receives.

use super::production::{CLUSTER, in_production, timed, under_load};
use crate::simulated::{ms, secs};
use bytes::Bytes;
use futures_util::future::join_all;
use rgroups::topic::{Item, Subscription};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use tokio::time::{sleep, timeout};

async fn next_value(subscription: &mut Subscription<u32>) -> u32 {
    match timeout(secs(10), subscription.next()).await {
        Ok(Some(Item::Message(message))) => message.value,
        other => panic!("expected a message, got {other:?}"),
    }
}

#[test]
fn new_subscriptions_get_the_next_message_and_no_earlier_one_during_a_rollout() {
    for is_broadcast in [false, true] {
        in_production(async |deployment| {
            let mut voters = deployment.voters().await;
            let subscriber = deployment.client("subscriber").await;
            let publisher = deployment
                .client_with("publisher", move |builder| {
                    if is_broadcast { builder.broadcast("room/") } else { builder }
                })
                .await;
            let rounds = Cell::new(0);
            let visit_rooms = async |task: u32| {
                for round in 0.. {
                    let name = format!("room/{task}/{round}");
                    let room = publisher.topic::<u32>(&name);
                    room.publish_and_wait(&0).await.unwrap();
                    let mut subscription = subscriber.topic::<u32>(&name).subscribe().await;
                    room.publish(&1).await.unwrap();
                    room.publish(&2).await.unwrap();
                    assert_eq!(next_value(&mut subscription).await, 1);
                    assert_eq!(next_value(&mut subscription).await, 2);
                    subscription.ack();
                    rounds.set(rounds.get() + 1);
                    sleep(ms(20)).await;
                }
            };
            under_load(join_all((0..5).map(visit_rooms)), deployment.roll_out(&mut voters)).await;
            assert!(rounds.get() > 20, "{rounds:?}");
        });
    }
}

#[test]
fn members_that_join_together_get_what_is_published_once_their_joins_have_returned() {
    const JOINERS: u32 = 6;
    in_production(async |deployment| {
        let voters = deployment.voters().await;
        deployment.net.set_latency(ms(1), ms(10));
        deployment.net.set_loss(0.02);
        // The members whose joins have returned.
        let members = RefCell::new(Vec::from_iter(voters.iter().map(|v| v.channel.clone())));
        let join = async |number: u32| {
            let name = format!("joiner {number}");
            let mut builder = deployment.builder(&deployment.net.host(&name));
            let mut subscription = builder.subscribe::<u32>(&name);
            sleep(ms(5) * number).await;
            let joiner = builder.join(CLUSTER).await.unwrap();
            let publishers = members.borrow().clone();
            members.borrow_mut().push(joiner);
            for publisher in &publishers {
                publisher.topic(&name).publish(&number).await.unwrap();
            }
            for _ in publishers {
                assert_eq!(next_value(&mut subscription).await, number);
            }
        };
        join_all((0..JOINERS).map(join)).await;
    });
}

/// Each publisher shuts down while the subscriber is behind, and the link is busy.
#[test]
fn rollout_of_the_publishers_loses_no_message_and_causes_no_gap() {
    const COUNT: u32 = 500;
    in_production(async |deployment| {
        let mut voters = deployment.voters().await;
        let subscriber = deployment.client("subscriber").await;
        let mut orders = subscriber.topic::<(u32, Bytes)>("orders").subscribe().await;
        let read = async {
            let mut next = BTreeMap::new();
            for _ in 0..3 * COUNT {
                let order = match orders.next().await.unwrap() {
                    Item::Message(order) => order,
                    other => panic!("{other:?} after {next:?}"),
                };
                let expected = next.entry(order.source).or_insert(0);
                assert_eq!(order.value.0, *expected);
                *expected += 1;
                sleep(ms(3)).await;
            }
            assert!(timeout(secs(10), orders.next()).await.is_err());
        };
        let publish_and_restart = async {
            for voter in &mut voters {
                let topic = voter.topic::<(u32, Bytes)>("orders");
                for number in 0..COUNT {
                    topic.publish(&(number, vec![0; 10_000].into())).await.unwrap();
                }
                deployment.roll_out(std::slice::from_mut(voter)).await;
            }
        };
        tokio::join!(biased; read, publish_and_restart);
    });
}

#[test]
fn frozen_member_delays_a_thousand_subscribes_by_one_second_in_all() {
    in_production(async |deployment| {
        let [subscriber, _b, frozen] = deployment.voters().await;
        frozen.host.pause(secs(5));
        let subscribe_in_turn = async |task: u32| {
            let mut subscriptions = Vec::new();
            for number in 0..10 {
                let topic = subscriber.topic::<u32>(&format!("room/{task}/{number}"));
                subscriptions.push(topic.subscribe().await);
            }
            subscriptions
        };
        let (subscriptions, took) = timed(join_all((0..100).map(subscribe_in_turn))).await;
        assert!(took < ms(1_200), "{took:?}");
        for mut subscription in subscriptions.into_iter().flatten() {
            assert!(matches!(subscription.next().await, Some(Item::Gap(_))));
        }
    });
}

#[test]
fn stream_yields_its_messages_after_the_shutdown() {
    in_production(async |deployment| {
        let [publisher, subscriber, _c] = deployment.voters().await;
        let mut orders = subscriber.topic::<u32>("orders").subscribe().await;
        for number in 0..5_000 {
            publisher.topic("orders").publish(&number).await.unwrap();
        }
        sleep(secs(1)).await;
        assert_eq!(subscriber.shutdown(secs(30)).await, Ok(()));
        for number in 0..5_000 {
            assert_eq!(next_value(&mut orders).await, number);
        }
        assert!(orders.next().await.is_none());
    });
}
