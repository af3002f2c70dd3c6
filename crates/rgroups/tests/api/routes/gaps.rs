//! A subscription reports a gap, in order, whenever it may have missed messages.

use super::route::payload;
use super::{CAPACITY, SIZE, pair, value, without_flow_control};
use crate::simulated::{
    broadcasts, join, ms, secs, simulate, simulate_broadcast_topics, simulate_topics, size, start,
    until,
};
use rgroups::protocol::{Batch, Cx, Interests, Protocol, ProtocolConfig, Spec, Traffic};
use rgroups::topic::{Gap, Overflow};
use rgroups::{AckOptions, Config, Message};
use tokio::time::{sleep, timeout};

#[test]
fn messages_missed_in_a_pause_or_a_partition_are_preceded_by_a_gap() {
    for is_paused in [true, false] {
        simulate_topics(async |net| {
            let (hosts, [a, _b, c]) = start(&net, |builder| builder).await;
            let mut subscription = c.topic::<u32>("t").subscribe().await;
            tokio::spawn(async move {
                for n in 0..u32::MAX {
                    a.topic::<u32>("t").publish(&n).await.unwrap();
                    sleep(ms(250)).await;
                }
            });
            sleep(secs(2)).await;
            if is_paused {
                hosts[2].pause(secs(25));
            }
            // A paused host would otherwise find all multicasts in its socket buffer.
            net.partition(&hosts[..2], [&hosts[2]]);
            sleep(secs(25)).await;
            net.heal();

            let mut expected = 0;
            let mut gaps = Vec::new();
            loop {
                match value(subscription.next().await) {
                    Ok(n) if n == expected => {
                        expected += 1;
                        gaps.clear();
                    }
                    Ok(_) => break,
                    Err(gap) => gaps.push(gap),
                }
            }
            assert!(gaps.contains(&Gap::Separated), "before message {expected}: {gaps:?}");
        });
    }
}

#[test]
fn crash_is_a_gap_but_a_join_or_a_graceful_leave_is_not() {
    simulate_topics(async |net| {
        let builder = |name| net.host(name).builder_with(Config::udp().on_top("FORK").unwrap());
        let coordinator = join(builder("A")).await;
        let b = join(builder("B")).await;
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        let mut forked = b.fork("s", "c").unwrap().subscribe();
        let c = join(builder("C")).await;
        join(builder("D")).await.close().await.unwrap();
        coordinator.close().await.unwrap();
        until(|| size(&b) == 2).await;
        c.topic::<u8>("t").publish(&1).await.unwrap();
        sleep(secs(1)).await;
        c.kill();
        let lost = Gap::MemberLost { member: c.address() };
        assert_eq!(forked.next().await, Some(Err(lost.clone())));
        assert_eq!(value(subscription.next().await), Ok(1));
        assert_eq!(value(subscription.next().await), Err(lost));
    });
}

#[test]
fn graceful_leave_is_no_gap_for_a_member_that_misses_its_announcement() {
    simulate_topics(async |net| {
        let (hosts, [_a, b, c]) = start(&net, |builder| builder).await;
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        net.block(&hosts[0], &hosts[1]);
        c.close().await.unwrap();
        sleep(ms(100)).await;
        net.heal();
        until(|| size(&b) == 2).await;
        assert_eq!(subscription.try_next().map(|item| value(Some(item))), None);
    });
}

#[test]
fn decode_error_fails_a_synchronous_publish_and_a_flush() {
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder).await;
        let mut subscription = b.topic::<u8>("t").subscribe().await;
        tokio::spawn(async move { while subscription.next().await.is_some() {} });
        let topic = a.topic::<i32>("t");
        assert_eq!(topic.publish_and_wait(&-1).await.unwrap().failed, [b.address()]);
        topic.publish(&-2).await.unwrap();
        assert_eq!(a.flush(None).await.unwrap().failed, [b.address()]);
    });
}

#[test]
fn drop_oldest_keeps_no_more_bytes_than_the_inbound_limit() {
    const COUNT: usize = 1_000;
    // Messages that arrive together are dropped together, so the limit must exceed one batch.
    const KEPT: usize = 200;
    simulate_topics(async |net| {
        let [a, b] = pair(&net, |builder| builder.inbound_limit(KEPT * SIZE)).await;
        let subscription = b.topic::<String>("t").subscribe().await;
        let mut subscription = subscription.with_overflow(Overflow::DropOldest(COUNT));
        let topic = a.topic::<String>("t");
        for number in 0..COUNT {
            topic.publish(&payload(number, SIZE)).await.unwrap();
        }
        sleep(secs(1)).await;
        let Err(Gap::Overflow { count }) = value(subscription.next().await) else {
            panic!("the first item is not an overflow");
        };
        let kept = count as usize..COUNT;
        assert!((1..=KEPT).contains(&kept.len()), "{kept:?}");
        for number in kept {
            assert_eq!(value(subscription.next().await), Ok(payload(number, SIZE)));
        }
        subscription.ack();
        assert_eq!(a.flush(None).await.unwrap().failed, [b.address()]);
    });
}

#[test]
fn drop_oldest_keeps_the_newest_messages_and_never_blocks() {
    const COUNT: usize = 3 * CAPACITY;
    // Kept messages hold no credit, so the limit may exceed it.
    for limit in [5, 2 * CAPACITY] {
        simulate_topics(async |net| {
            let [a, b] = pair(&net, |builder| builder).await;
            let mut subscription =
                b.topic::<String>("t").subscribe().await.with_overflow(Overflow::DropOldest(limit));
            let topic = a.topic::<String>("t");
            for number in 0..COUNT {
                timeout(secs(1), topic.publish(&payload(number, SIZE))).await.unwrap().unwrap();
            }
            sleep(secs(1)).await;
            let Err(Gap::Overflow { count }) = value(subscription.next().await) else {
                panic!("the first item is not an overflow");
            };
            let kept = count as usize..COUNT;
            assert_eq!(kept.len(), limit);
            for number in kept {
                assert_eq!(value(subscription.next().await), Ok(payload(number, SIZE)));
            }
            assert!(subscription.try_next().is_none());
            assert_eq!(a.flush(None).await.unwrap().failed, [b.address()]);
        });
    }
}

#[test]
fn messages_beyond_the_inbound_limit_are_counted_in_a_gap() {
    const COUNT: u64 = 400;
    simulate_broadcast_topics(async |net| {
        let builder = |name| net.host(name).builder_with(without_flow_control());
        let b = join(builder("B").inbound_limit(200_000)).await;
        let a = join(builder("A")).await;
        let mut subscription = b.topic::<String>("t").subscribe().await;
        let text = "x".repeat(50_000);
        for _ in 0..COUNT {
            a.topic::<String>("t").publish(&text).await.unwrap();
        }
        sleep(secs(10)).await;
        let mut received = 0;
        let mut dropped = 0;
        while let Ok(item) = timeout(secs(1), subscription.next()).await {
            match value(item) {
                Ok(_) => received += 1,
                Err(Gap::Overflow { count }) => dropped += count,
                Err(gap) => panic!("{gap}"),
            }
        }
        assert!(dropped > 0);
        assert_eq!(received + dropped, COUNT);
    });
}

/// Drops received messages of [`SIZE`] bytes or more.
#[derive(Debug)]
struct SizeFilter;

impl Protocol for SizeFilter {
    fn spec(&self) -> Spec {
        let interests = Interests { up: Traffic::Both, ..Interests::default() };
        Spec { interests, ..Spec::new("SIZE_FILTER") }
    }

    fn up(&mut self, batch: &mut Batch, cx: &mut Cx<'_>) {
        cx.retain(batch, |message, _| message.length() < SIZE);
    }
}

#[test]
fn message_that_a_layer_drops_is_a_gap_and_returns_its_credit() {
    simulate_topics(async |net| {
        let mut plan = super::config().plan().clone();
        plan.protocols.push(ProtocolConfig::custom("SIZE_FILTER", || SizeFilter));
        let builder = |name| net.host(name).builder_with(Config::from_plan(plan.clone()));
        let b = join(builder("B")).await;
        let a = join(builder("A")).await;
        let mut subscription = b.topic::<String>("t").subscribe().await;
        let topic = a.topic::<String>("t");
        for number in 0..10 {
            topic.publish(&payload(number, 10 * SIZE)).await.unwrap();
            topic.publish(&payload(number, 10)).await.unwrap();
            assert_eq!(value(subscription.next().await), Err(Gap::Dropped { from: a.address() }));
            assert_eq!(value(subscription.next().await), Ok(payload(number, 10)));
            subscription.ack();
        }
    });
}

#[test]
fn message_that_a_layer_drops_from_a_batch_is_a_gap_at_its_position() {
    let stacks = [
        Config::udp(),
        Config::udp().with_total_order().unwrap(),
        Config::udp().with_uniform_order().unwrap(),
    ];
    for (config, below_sequencer) in stacks.iter().flat_map(|c| [(c, false), (c, true)]) {
        simulate_topics(async |net| {
            // Below ROUTES, a layer sees only the frames of a session. The next test covers that.
            if below_sequencer && !broadcasts() {
                return;
            }
            let mut plan = config.plan().clone();
            let gms = plan.protocols.iter().position(|p| p.name().ends_with("GMS")).unwrap();
            let index = if below_sequencer { gms + 1 } else { plan.protocols.len() };
            plan.protocols.insert(index, ProtocolConfig::custom("SIZE_FILTER", || SizeFilter));
            let a = join(net.host("A").builder_with(config.clone())).await;
            let b = join(net.host("B").builder_with(Config::from_plan(plan))).await;
            let mut subscription = b.topic::<String>("t").subscribe().await;
            let topic = a.topic::<String>("t");
            for (number, size) in [10, 10, SIZE, 10, 10, SIZE].into_iter().enumerate() {
                topic.publish(&payload(number, size)).await.unwrap();
            }
            sleep(secs(1)).await;
            for number in 6..8 {
                topic.publish(&payload(number, 10)).await.unwrap();
                sleep(secs(1)).await;
            }

            let items = std::iter::from_fn(|| subscription.try_next());
            let items = items.map(|item| value(Some(item))).skip_while(Result::is_err);
            let gap = Gap::Dropped { from: a.address() };
            let expected = (0..8).map(|number| match number {
                2 | 5 => Err(gap.clone()),
                _ => Ok(payload(number, 10)),
            });
            assert_eq!(Vec::from_iter(items), Vec::from_iter(expected));
        });
    }
}

#[test]
fn frame_that_a_layer_drops_is_a_gap_and_fails_its_confirmation() {
    simulate(async |net| {
        let mut plan = super::config().plan().clone();
        let gms = plan.protocols.iter().position(|p| p.name().ends_with("GMS")).unwrap();
        plan.protocols.insert(gms + 1, ProtocolConfig::custom("SIZE_FILTER", || SizeFilter));
        let a = join(net.host("A").builder_with(super::config())).await;
        let b = join(net.host("B").builder_with(Config::from_plan(plan))).await;
        let mut subscription = b.topic::<String>("t").subscribe().await;
        let topic = a.topic::<String>("t");
        let options = AckOptions::default().with_timeout(None);
        let outcome = topic.publish_and_wait_with(&payload(0, SIZE), options).await.unwrap();
        assert_eq!(outcome.failed, [b.address()]);
        topic.publish(&payload(1, 10)).await.unwrap();
        sleep(secs(1)).await;
        let mut items = Vec::from_iter(std::iter::from_fn(|| subscription.try_next()));
        assert_eq!(value(items.pop()), Ok(payload(1, 10)));
        assert!(!items.is_empty() && items.into_iter().all(|gap| value(Some(gap)).is_err()));
        subscription.ack();
        assert!(a.flush(Some(secs(5))).await.unwrap().failed.contains(&b.address()));
    });
}

#[test]
fn dropped_message_concerns_only_its_topic() {
    simulate_topics(async |net| {
        let mut plan = super::config().plan().clone();
        let rsvp = plan.protocols.iter().position(|p| p.name() == "RSVP").unwrap();
        plan.protocols.insert(rsvp, ProtocolConfig::custom("SIZE_FILTER", || SizeFilter));
        let a = join(net.host("A").builder_with(super::config())).await;
        let b = join(net.host("B").builder_with(Config::from_plan(plan))).await;
        let mut healthy = b.topic::<String>("healthy").subscribe().await;
        let mut affected = b.topic::<String>("affected").subscribe().await;
        a.topic::<String>("affected").publish(&payload(0, SIZE)).await.unwrap();
        assert_eq!(value(affected.next().await), Err(Gap::Dropped { from: a.address() }));
        assert!(healthy.try_next().is_none());
        drop((healthy, affected));

        for (topic, failed) in [("healthy", vec![]), ("affected", vec![b.address()])] {
            let outcome = a.topic::<String>(topic).publish_and_wait(&payload(1, 10)).await;
            assert_eq!(outcome.unwrap().failed, failed, "{topic}");
        }
    });
}

#[test]
fn dropped_unicast_is_a_gap_at_its_position() {
    simulate_topics(async |net| {
        let config = Config::udp().on_top("FORK").unwrap();
        let mut plan = config.plan().clone();
        plan.protocols.push(ProtocolConfig::custom("SIZE_FILTER", || SizeFilter));
        let a = join(net.host("A").builder_with(config)).await;
        let b = join(net.host("B").builder_with(Config::from_plan(plan))).await;
        until(|| size(&a) == 2).await;
        let mut messages = b.fork("stack", "channel").unwrap().subscribe();
        let fork = a.fork("stack", "channel").unwrap();
        for sizes in [&[10][..], &[10, 10, SIZE, 10]] {
            for size in sizes {
                fork.send(Message::unicast(b.address(), payload(0, *size))).await.unwrap();
            }
            for size in sizes {
                assert_eq!(messages.next().await.unwrap().is_err(), *size == SIZE);
            }
        }
    });
}
