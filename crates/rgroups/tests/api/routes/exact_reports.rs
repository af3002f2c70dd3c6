//! Failures and gaps are reported only where messages are missing.

use super::route::payload;
use super::{CAPACITY, SIZE, config, value};
use crate::simulated::{broadcasts, join, ms, secs, simulate, simulate_topics, size, start, until};
use rgroups::protocol::{Batch, Cx, Interests, Protocol, ProtocolConfig, Spec, Traffic};
use rgroups::testing::{Host, TestNet};
use rgroups::topic::{Gap, Subscription};
use rgroups::{AckOptions, Channel, CloseError, Config, Event, Flags, Message};
use rgroups_core::Rng;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The payload of the raw messages that [`join_and_fail_poison`] fails.
const POISON: &str = "poison";

async fn join_and_fail_poison(host: &Host, config: Config) -> Channel {
    let (channel, mut events) = host.builder_with(config).connect("test").await.expect("joins");
    tokio::spawn(async move {
        while let Some(event) = events.next().await {
            if matches!(event, Event::Message(message) if message.text() == Some(POISON)) {
                events.fail();
            }
        }
    });
    channel
}

/// Sends rounds of messages with random flags, of which one fails. Half of them are lost at first, so
/// that later ones overtake them.
async fn check_failures_of_reordered_messages(net: TestNet, config: Config, is_unicast: bool) {
    const PER_ROUND: u64 = 6;
    let hosts = net.hosts(["sequencer", "sender", "receiver"]);
    let _sequencer = join(hosts[0].builder_with(config.clone())).await;
    let sender = join(hosts[1].builder_with(config.clone())).await;
    let receiver = join_and_fail_poison(&hosts[2], config).await.address();
    until(|| size(&sender) == 3).await;
    let message = |text: &str| match is_unicast {
        true => Message::unicast(receiver, text.to_owned()),
        false => Message::multicast(text.to_owned()),
    };
    let mut rng = Rng::new(7);
    for round in 0..60 {
        let poisoned = rng.below(PER_ROUND);
        let mut handles = Vec::from_iter((0..PER_ROUND).map(|_| sender.clone()));
        let mut sends = Vec::new();
        for index in 0..PER_ROUND {
            if rng.chance(0.5) {
                net.block(&hosts[1], &hosts[2]);
            }
            let flags = [Flags::OOB, Flags::OOB, Flags::NO_TOTAL_ORDER, Flags::empty()];
            let message = message(if index == poisoned { POISON } else { "fine" })
                .with_flags(flags[rng.below(4) as usize]);
            if rng.chance(0.7) {
                let handle = handles.pop().expect("one for each message");
                sends.push(tokio::spawn(async move {
                    let outcome = handle.send_and_wait(message, AckOptions::default()).await;
                    (index, outcome.expect("sent"), handle)
                }));
            } else {
                sender.send(message).await.expect("sent");
            }
            sleep(ms(5)).await;
            net.heal();
        }
        for send in sends {
            let (index, outcome, handle) = send.await.expect("no panic");
            let context = format!("round {round}, message {index}, {poisoned} fails: {outcome:?}");
            assert!(outcome.is_complete(), "{context}");
            assert_eq!(outcome.failed_own.contains(&receiver), index == poisoned, "{context}");
            assert_eq!(outcome.failed_earlier.contains(&receiver), index > poisoned, "{context}");
            // A handle that has reported the failure does not repeat it.
            let next = handle.send_and_wait(message("fine"), AckOptions::default()).await;
            assert_eq!(next.expect("sent").is_success(), index >= poisoned, "{context}");
        }
        let last = sender.send_and_wait(message("fine"), AckOptions::default()).await;
        assert_eq!(last.expect("sent").failed_earlier, [receiver], "round {round}");
        sleep(secs(1)).await;
    }
}

#[test]
fn reordered_multicasts_do_not_share_their_failures() {
    simulate(async |net| check_failures_of_reordered_messages(net, Config::udp(), false).await);
}

#[test]
fn reordered_unicasts_do_not_share_their_failures() {
    simulate(async |net| check_failures_of_reordered_messages(net, Config::udp(), true).await);
}

#[test]
fn ordered_and_unordered_multicasts_do_not_share_their_failures() {
    let config = Config::udp().with_total_order().unwrap();
    simulate(async |net| check_failures_of_reordered_messages(net, config, false).await);
}

/// The byte that makes [`MarkFilter`] drop a fragment.
const MARK: u8 = b'!';

/// Drops the received messages that have a row of [`MARK`]s.
#[derive(Debug)]
struct MarkFilter;

impl Protocol for MarkFilter {
    fn spec(&self) -> Spec {
        let interests = Interests { up: Traffic::Multicast, ..Interests::default() };
        Spec { interests, ..Spec::new("MARK_FILTER") }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        cx.retain(batch, |message, _| {
            let bytes = message.body.as_bytes().map_or(&[][..], |bytes| bytes);
            !bytes.windows(8).any(|window| window == [MARK; 8])
        });
    }
}

#[test]
fn dropped_fragment_concerns_only_its_message() {
    const LEN: usize = 200_000;
    for config in [Config::udp(), Config::udp().with_total_order().unwrap()] {
        simulate(async |net| {
            net.enable_checks();
            let mut plan = config.plan().clone();
            let gms = plan.protocols.iter().position(|p| p.name().ends_with("GMS")).unwrap();
            plan.protocols.insert(gms + 1, ProtocolConfig::custom("MARK_FILTER", || MarkFilter));
            let b = join(net.host("B").builder_with(Config::from_plan(plan)).broadcast("")).await;
            let a = join(net.host("A").builder_with(config.clone()).broadcast("")).await;
            let mut at_healthy = b.topic::<String>("healthy").subscribe().await;
            let mut at_affected = b.topic::<String>("affected").subscribe().await;
            let (healthy, affected) = (a.topic::<String>("healthy"), a.topic::<String>("affected"));

            for marked_at in [&[100][..], &[LEN / 2], &[LEN - 100], &[100, LEN / 2, LEN - 100]] {
                let mut bytes = vec![b'x'; LEN];
                marked_at.iter().for_each(|at| bytes[*at..][..16].fill(MARK));
                let text = String::from_utf8(bytes).unwrap();
                healthy.publish(&payload(0, 10)).await.unwrap();
                let outcome = affected.publish_and_wait(&text).await.unwrap();
                assert_eq!(outcome.failed_own, [b.address()], "{marked_at:?}: {outcome:?}");
                assert_eq!(value(at_affected.try_next()), Err(Gap::Dropped { from: a.address() }));
                assert!(at_affected.try_next().is_none(), "{marked_at:?}");

                let read = async {
                    for number in 0..2 {
                        assert_eq!(value(at_healthy.next().await), Ok(payload(number, 10)));
                    }
                    at_healthy.ack();
                };
                let (outcome, ()) = tokio::join!(healthy.publish_and_wait(&payload(1, 10)), read);
                assert!(outcome.unwrap().is_success(), "{marked_at:?}");
            }
            net.check_at_rest().await;
        });
    }
}

fn read_in_task(mut subscription: Subscription<u8>) {
    tokio::spawn(async move { while subscription.next().await.is_some() {} });
}

#[test]
fn late_subscribe_fails_no_flush_unless_its_messages_went_elsewhere() {
    for is_prefix in [false, true] {
        simulate(async |net| {
            let (hosts, [a, b, c]) = start(&net, |builder| builder).await;
            read_in_task(b.topic("shop/known").subscribe().await);
            net.partition([&hosts[0]], [&hosts[1]]);
            read_in_task(match is_prefix {
                true => b.subscribe_prefix("shop/").await,
                false => b.topic("shop/orders").subscribe().await,
            });
            let topics = ["other", "shop/known"].map(|name| a.topic::<u8>(name));
            for topic in &topics {
                topic.publish(&1).await.unwrap();
            }
            sleep(ms(500)).await;
            net.heal();
            sleep(secs(3)).await;

            for topic in &topics {
                assert!(topic.publish_and_wait(&2).await.unwrap().is_success(), "{topic:?}");
            }
            for member in [&a, &b, &c] {
                let outcome = member.flush(Some(secs(5))).await.unwrap();
                assert!(outcome.is_success(), "{outcome:?}");
            }
        });
    }
}

#[test]
fn late_subscribe_that_has_missed_a_message_fails_the_flush_of_every_member() {
    for is_prefix in [false, true] {
        simulate(async |net| {
            let (hosts, [a, b, c]) = start(&net, |builder| builder).await;
            net.partition([&hosts[0]], [&hosts[1]]);
            let mut subscription = match is_prefix {
                true => b.subscribe_prefix::<u8>("shop/").await,
                false => b.topic("shop/orders").subscribe().await,
            };
            a.topic::<u8>("shop/orders").publish(&1).await.unwrap();
            sleep(ms(100)).await;
            net.heal();
            assert!(value(subscription.next().await).is_err());
            // The publisher is yet to tell the subscriber what it has missed.
            net.block(&hosts[0], &hosts[1]);
            let heal = async {
                sleep(ms(300)).await;
                net.heal();
            };
            let (outcome, ()) = tokio::join!(c.flush(Some(secs(10))), heal);
            assert_eq!(outcome.unwrap().failed, [b.address()]);
            for member in [&a, &b] {
                assert_eq!(member.flush(Some(secs(5))).await.unwrap().failed, [b.address()]);
            }
            assert!(c.flush(Some(secs(5))).await.unwrap().is_success());
        });
    }
}

#[test]
fn late_join_is_not_reported_on_other_topics() {
    simulate(async |net| {
        let (hosts, [_coordinator, publisher]) = start(&net, |builder| builder).await;
        let host = net.host("C");
        let mut builder = host.builder();
        read_in_task(builder.subscribe("wanted"));
        net.partition([&hosts[1]], [&host]);
        let _joiner = join(builder).await;
        let topics = ["wanted", "other"].map(|name| publisher.topic::<u8>(name));
        for topic in &topics {
            topic.publish(&1).await.unwrap();
        }
        sleep(ms(100)).await;
        net.heal();
        sleep(secs(3)).await;
        for topic in &topics {
            assert!(topic.publish_and_wait(&2).await.unwrap().is_success(), "{topic:?}");
        }
        assert!(publisher.flush(Some(secs(5))).await.unwrap().is_success());
    });
}

/// Returns the gaps among the items that have arrived.
fn gaps(subscription: &mut Subscription<String>) -> Vec<Gap> {
    let items = std::iter::from_fn(|| subscription.try_next());
    items.filter_map(|item| value(Some(item)).err()).collect()
}

#[test]
fn incomplete_close_is_a_gap_only_on_the_topics_that_it_has_given_up() {
    // The coordinator's own leave is carried out by its successor.
    for leaver in [0, 2] {
        simulate_topics(async |net| {
            let mut members = Vec::new();
            for host in net.hosts(["A", "B", "C", "D"]) {
                members.push(join(host.builder_with(config())).await);
            }
            until(|| members.iter().all(|member| size(member) == 4)).await;
            let (publisher, stuck) = (&members[leaver], &members[1]);
            let mut subscriptions = Vec::new();
            for member in [stuck, &members[3]] {
                subscriptions.push((member.topic("shop/orders").subscribe().await, true));
                subscriptions.push((member.topic("shop/prices").subscribe().await, false));
                subscriptions.push((member.topic("idle").subscribe().await, false));
                subscriptions.push((member.subscribe_prefix("news/").await, false));
            }
            subscriptions.push((members[3].subscribe_prefix("shop/").await, true));
            for name in ["shop/prices", "news/world"] {
                publisher.topic(name).publish(&payload(0, 10)).await.unwrap();
            }
            sleep(ms(100)).await;
            // A reader that replies to itself gets more messages accepted than the receivers have room for.
            let mut own = publisher.topic::<String>("shop/orders").subscribe().await;
            let orders = publisher.topic::<String>("shop/orders");
            orders.publish(&payload(0, SIZE)).await.unwrap();
            own.next().await;
            for number in 0..3 * CAPACITY {
                orders.publish(&payload(number, SIZE)).await.unwrap();
            }
            drop(own);
            let closed = publisher.clone().close().await;
            assert!(matches!(closed, Err(CloseError::Undelivered { .. })), "{closed:?}");
            sleep(secs(5)).await;

            for (index, (subscription, has_missed)) in subscriptions.iter_mut().enumerate() {
                let lost = Gap::MemberLost { member: publisher.address() };
                let expected = Vec::from_iter(has_missed.then_some(lost));
                assert_eq!(gaps(subscription), expected, "subscription {index}");
            }
        });
    }
}

#[test]
fn incomplete_close_is_a_gap_only_at_the_members_that_lack_a_message() {
    simulate(async |net| {
        let (hosts, [reached, unreached, unconfirmed, publisher]) =
            start(&net, |builder| builder).await;
        let mut subscriptions = Vec::new();
        for member in [&reached, &unreached, &unconfirmed] {
            subscriptions.push(member.topic::<String>("orders").subscribe().await);
        }
        let mut idle = unreached.topic::<String>("idle").subscribe().await;
        let mut all = unreached.subscribe_prefix::<String>("").await;
        net.block(&hosts[3], &hosts[1]);
        net.block(&hosts[2], &hosts[3]);
        publisher.topic("orders").publish(&payload(0, 10)).await.unwrap();
        let lost = Gap::MemberLost { member: publisher.address() };
        assert!(matches!(publisher.close().await, Err(CloseError::Undelivered { .. })));
        timeout(secs(1), until(|| size(&unreached) == 3)).await.unwrap();
        sleep(secs(1)).await;

        let found = Vec::from_iter(subscriptions.iter_mut().map(gaps));
        assert_eq!(found, [vec![], vec![lost.clone()], vec![]]);
        assert_eq!(gaps(&mut all), [lost]);
        assert_eq!(gaps(&mut idle), []);
    });
}

/// Shuts a publisher down within `limit`, while credit still paces its accepted messages. Returns whether the
/// subscriber lacks one of them, and whether it has got a gap.
async fn shut_down_with_backlog(net: &TestNet, config: &Config, limit: Duration) -> (bool, bool) {
    const COUNT: usize = 6 * CAPACITY;
    let hosts = net.hosts(["coordinator", "subscriber", "publisher"]);
    let _coordinator = join(hosts[0].builder_with(config.clone())).await;
    let subscriber = join(hosts[1].builder_with(config.clone())).await;
    let publisher = join(hosts[2].builder_with(config.clone())).await;
    until(|| size(&subscriber) == 3).await;
    let mut subscription = subscriber.topic::<String>("orders").subscribe().await;
    net.set_latency(ms(50), Duration::ZERO);
    let reader = tokio::spawn(async move {
        let mut delivered = 0;
        let mut has_gap = false;
        while let Ok(item) = timeout(secs(5), subscription.next()).await {
            match value(item) {
                Ok(_) => delivered += 1,
                Err(_) => has_gap = true,
            }
        }
        (delivered < COUNT, has_gap)
    });

    // A reader that replies to itself gets more messages accepted than the receivers have room for.
    let orders = publisher.topic::<String>("orders");
    let mut own = orders.subscribe().await;
    orders.publish(&payload(0, SIZE)).await.expect("published");
    own.next().await;
    for number in 1..COUNT {
        orders.publish(&payload(number, SIZE)).await.expect("published");
    }
    drop(own);
    // The result tells only what the publisher knows.
    let _ = publisher.shutdown(limit).await;
    reader.await.expect("no panic")
}

#[test]
fn close_that_gives_up_on_its_last_messages_is_a_gap_only_if_one_is_missing() {
    for config in [config(), config().with_total_order().unwrap()] {
        let outcomes = RefCell::new(BTreeSet::new());
        for limit in (600..1_300).step_by(20).map(ms) {
            simulate_topics(async |net| {
                let (lacks_message, has_gap) = shut_down_with_backlog(&net, &config, limit).await;
                assert_eq!(has_gap, lacks_message, "shutdown within {limit:?}");
                outcomes.borrow_mut().insert((broadcasts(), lacks_message));
            });
        }
        assert_eq!(outcomes.borrow().len(), 4, "the limits span the end of the backlog");
    }
}
