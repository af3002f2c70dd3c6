//! Confirmations, and the deadlines of all operations.

use super::production::{ECHO, GRACE_PERIOD, in_production, timed, under_load};
use crate::simulated::{begin, ms, secs};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;
use rgroups::rpc::{CallOptions, RoutedOptions};
use rgroups::topic::{Gap, Item};
use rgroups::{AckOptions, Address, Message};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tokio::time::sleep;

#[test]
fn every_deadline_holds_beside_a_flood_and_a_fault() {
    let deadline = ms(700);
    for fault in ["none", "pause", "partition"] {
        in_production(async |deployment| {
            let voters = deployment.voters().await;
            let client = deployment.client("client").await;
            let _held = voters[0].lock("held").lock().await.unwrap();
            let _unread = voters[1].topic::<Bytes>("flood").subscribe().await;
            let topic = client.topic::<Bytes>("flood");
            let mut own = client.topic::<u8>("state").subscribe().await;
            let payload = Bytes::from(vec![0; 50_000]);
            let (sender, flooded, copy) = (client.channel.clone(), topic.clone(), payload.clone());
            let message = Message::multicast(payload.clone());
            client.host.spawn(async move { while flooded.publish(&copy).await.is_ok() {} });
            client.host.spawn(async move { while sender.send(message.clone()).await.is_ok() {} });
            sleep(ms(500)).await;
            for voter in &voters[1..] {
                match fault {
                    "pause" => voter.host.pause(secs(5)),
                    "partition" => deployment.net.partition([&voter.host], [&client.host]),
                    _ => {}
                }
            }

            let acks = AckOptions::default().with_timeout(deadline);
            let calls = CallOptions::default().with_timeout(deadline);
            let routed = RoutedOptions::default().with_timeout(deadline);
            let (counter, lock) = (client.counter("n").with_timeout(deadline), client.lock("held"));
            let message = Message::multicast(payload.clone());
            let operations = [
                topic.publish_and_wait_with(&payload, acks.clone()).map(drop).boxed_local(),
                client.send_and_wait(message, acks).map(drop).boxed_local(),
                client.flush(Some(deadline)).map(drop).boxed_local(),
                client.call_many(voters[1].address(), ECHO, &0, calls).map(drop).boxed_local(),
                client.call_any_with(ECHO, &0, routed).map(drop).boxed_local(),
                client.fetch_state(None, deadline).map(drop).boxed_local(),
                own.fetch_state::<u8>(deadline).map(drop).boxed_local(),
                counter.increment().map(drop).boxed_local(),
                lock.try_lock(deadline).map(drop).boxed_local(),
            ];
            let mut times = join_all(operations.map(timed)).await;
            times.push(timed(client.shutdown(deadline).map(drop)).await);
            assert!(
                times.iter().all(|((), took)| *took <= deadline + ms(22)),
                "{fault}: {times:?}"
            );
        });
    }
}

/// Two tasks confirm batches on one topic, while its subscribers fail messages, restart and crash.
#[test]
fn confirmations_are_truthful_while_subscribers_fail_restart_and_crash() {
    const BATCH: u32 = 20;
    in_production(async |deployment| {
        let processed = Arc::<Mutex<BTreeSet<(Address, u32)>>>::default();
        let record = Arc::clone(&processed);
        let mut voters = deployment
            .voters_with(move |builder| {
                let record = Arc::clone(&record);
                builder.on_join(move |channel| {
                    let record = Arc::clone(&record);
                    async move {
                        let mut orders = channel.topic::<u32>("orders").subscribe().await;
                        let member = channel.address();
                        channel.spawn(async move {
                            while let Some(item) = orders.next().await {
                                let Item::Message(order) = item else { continue };
                                sleep(ms(2)).await;
                                if order.value % 997 == 500 {
                                    orders.fail();
                                } else {
                                    record.lock().unwrap().insert((member, order.value));
                                }
                            }
                        });
                        Ok(())
                    }
                })
            })
            .await;
        let publisher = deployment.client("publisher").await;
        let (successes, failures) = (Cell::new(0), Cell::new(0));
        let publish = async |first: u32| {
            let orders = publisher.topic::<u32>("orders");
            for start in (first..).step_by(BATCH as usize) {
                let subscribers = orders.subscribers().await;
                let last = start + BATCH - 1;
                for number in start..last {
                    orders.publish(&number).await.unwrap();
                }
                let outcome = orders.publish_and_wait(&last).await.unwrap();
                let processed = processed.lock().unwrap();
                for member in subscribers {
                    let has_all = (start..=last).all(|n| processed.contains(&(member, n)));
                    let is_reported = [&outcome.failed, &outcome.left, &outcome.missing]
                        .iter()
                        .any(|members| members.contains(&member));
                    assert!(has_all || is_reported, "batch {start} at {member}: {outcome:?}");
                    assert!(has_all || !outcome.acknowledged.contains(&member));
                    assert!(!is_reported || !outcome.is_success());
                }
                let count = if outcome.is_success() { &successes } else { &failures };
                count.set(count.get() + 1);
            }
        };
        let changes = async {
            sleep(secs(2)).await;
            deployment.roll_out(&mut voters).await;
            sleep(secs(1)).await;
            voters[0].host.crash();
            deployment.settle().await;
            voters[1].shutdown(GRACE_PERIOD).await.unwrap();
            sleep(secs(1)).await;
        };
        under_load(join_all([0, 1_000_000].map(publish)), changes).await;
        assert!(successes.get() > 20 && failures.get() > 2, "{successes:?} {failures:?}");
    });
}

#[test]
fn publisher_that_crashes_during_a_flush_is_listed_and_its_subscriber_gets_a_gap() {
    in_production(async |deployment| {
        let [caller, subscriber, publisher] = deployment.voters().await;
        let mut reports = subscriber.topic::<Bytes>("reports").subscribe().await;
        let reader = tokio::spawn(async move { reports.next().await });
        // The link needs 0.8 s for this message.
        publisher.topic("reports").publish(&Bytes::from(vec![0; 10_000_000])).await.unwrap();
        let flush = begin(caller.flush(Some(secs(30)))).await;
        publisher.host.crash();

        let outcome = flush.await.unwrap();
        assert_eq!(outcome.left, [publisher.address()], "{outcome:?}");
        assert!(!outcome.is_success());
        let Some(Item::Gap(gap)) = reader.await.unwrap() else { panic!("not a gap") };
        assert_eq!(gap, Gap::MemberLost { member: publisher.address() });
    });
}
