//! The requirements of synchronous sends. An RPC's response counts as its acknowledgement.

use super::member::{group, group_on};
use super::outcome::Status;
use super::route::{SYNCHRONOUS, WITH_LEVELS};
use super::{config, for_each};
use crate::simulated::{begin, join, ms, secs, size, until};
use futures_util::future::join_all;
use rgroups::{AckOptions, SyncEnd, SyncLevel};
use std::time::Duration;
use tokio::time::{sleep, timeout};

fn at_level(level: SyncLevel) -> AckOptions {
    AckOptions::default().with_level(level)
}

fn within(timeout: Duration) -> AckOptions {
    AckOptions::default().with_timeout(timeout)
}

/// Requirements: S1-5, S1-6, S4-2, S4-8
#[test]
fn acknowledgement_covers_earlier_messages_despite_loss() {
    for config in [config(), config().with_total_order().unwrap()] {
        for_each(SYNCHRONOUS, async |net, route| {
            let [a, b, c] = group_on(&net.hosts(["A", "B", "C"]), config.clone(), route).await;
            net.set_loss(0.2);
            for last in (3..32).step_by(4) {
                b.send(last - 3..last).await;
                b.send_and_wait(last).await.assert_acknowledged_by(3);
                assert_eq!(a.consumed(), Vec::from_iter(0..=last));
                assert_eq!(c.consumed(), Vec::from_iter(0..=last));
            }
        });
    }
}

/// Requirements: S1-3, S4-6, S4-7
#[test]
fn lost_last_message_is_repaired_without_a_stability_round() {
    for_each(SYNCHRONOUS, async |net, route| {
        let hosts = net.hosts(["A", "B"]);
        let [a, b] = group_on(&hosts, config(), route).await;
        net.block(&hosts[0], &hosts[1]);
        let sending = begin(a.send_and_wait(0)).await;
        net.heal();
        timeout(secs(3), sending).await.unwrap().assert_acknowledged_by(2);
        assert_eq!(b.consumed(), [0]);
    });
}

/// Requirements: S1-7, S4-1
#[test]
fn crashed_member_is_reported_as_left_and_a_paused_one_is_awaited() {
    for_each(SYNCHRONOUS, async |net, route| {
        let hosts = net.hosts(["A", "B", "C"]);
        let [a, b, c] = group_on(&hosts, config(), route).await;
        hosts[2].pause(secs(2));
        begin(a.send_and_wait(0)).await.await.assert_acknowledged_by(3);
        hosts[2].crash();
        let outcome = a.send_and_wait(1).await;
        assert_eq!(outcome.end, SyncEnd::Complete);
        assert_eq!(outcome.of(b.address()), Status::Acknowledged);
        assert_eq!(outcome.of(c.address()), Status::Left);
    });
}

/// Requirements: S1-8, S4-1
#[test]
fn closing_the_channel_ends_the_wait() {
    for_each(WITH_LEVELS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        let sending = begin(a.send_and_wait(0)).await;
        let (outcome, _) = tokio::join!(sending, a.channel.clone().close());
        assert_eq!(outcome.end, SyncEnd::Closed);
        assert_eq!(outcome.of(b.address()), Status::Missing);
    });
}

/// Requirements: S1-9, S4-5
#[test]
fn each_concurrent_send_completes_when_its_own_message_is_consumed() {
    for_each(SYNCHRONOUS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().delay = ms(100);
        let send = async |number: usize| {
            a.send_and_wait(number).await.assert_acknowledged_by(2);
            assert_eq!(b.consumed().last(), Some(&number));
        };
        join_all((0..20).map(send)).await;
    });
}

/// Requirements: S1-10, S4-1, S4-9
#[test]
fn each_send_has_its_own_timeout_or_none() {
    for_each(SYNCHRONOUS, async |net, route| {
        let [a, b, c] = group(&net, route).await;
        c.stall();
        let mut unbounded = begin(a.send_and_wait(0)).await;
        let began = net.elapsed();
        let outcome = a.send_and_wait_with(1, within(ms(200))).await;
        assert!((ms(200)..=ms(205)).contains(&(net.elapsed() - began)));
        assert_eq!(outcome.end, SyncEnd::TimedOut);
        assert_eq!(outcome.of(b.address()), Status::Acknowledged);
        assert_eq!(outcome.of(c.address()), Status::Missing);

        assert!(timeout(secs(90), &mut unbounded).await.is_err());
        c.resume();
        unbounded.await.assert_acknowledged_by(3);
    });
}

/// Requirements: S0-6, S1-10
#[test]
fn send_that_times_out_without_credit_is_never_delivered() {
    for_each(SYNCHRONOUS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        let sent = a.send_until_blocked(None, 0).await;
        let outcome = a.send_and_wait_with(999, within(secs(3))).await;
        assert_eq!(outcome.end, SyncEnd::NotSent);
        assert_eq!(outcome.of(b.address()), Status::Missing);
        b.resume();
        a.send_and_wait(sent).await.assert_acknowledged_by(2);
        b.expect_consumed(0..sent + 1).await;
    });
}

/// Requirements: S1-11, S1-12, S1-13, S4-10
#[test]
fn contiguous_acknowledgement_follows_the_prompt_repair_of_earlier_messages() {
    const ROUND_TRIP: Duration = ms(20);
    for_each(WITH_LEVELS, async |net, route| {
        let hosts = net.hosts(["A", "B"]);
        net.set_latency(ROUND_TRIP / 2, Duration::ZERO);
        let [a, b] = group_on(&hosts, config(), route).await;
        a.send_and_wait(0).await.assert_acknowledged_by(2);
        b.stall();
        net.block(&hosts[0], &hosts[1]);
        a.send(1..3).await;
        sleep(ROUND_TRIP).await;
        net.heal();
        let sending = a.send_and_wait_with(3, at_level(SyncLevel::OnContiguous));
        timeout(5 * ROUND_TRIP, sending).await.unwrap().assert_acknowledged_by(2);
        hosts[0].crash();
        b.resume();
        b.expect_consumed(0..4).await;
    });
}

/// Requirements: S1-14, S1-15
#[test]
fn send_to_one_member_or_a_subset_awaits_only_its_targets() {
    for_each(SYNCHRONOUS, async |net, route| {
        let [a, b, c, d] = group(&net, route).await;
        c.stall();
        b.behaviour().delay = secs(1);
        let to = |members| AckOptions::default().with_receivers(members);
        a.send_and_wait_with(0, to(vec![b.address()])).await.assert_acknowledged_by(1);
        assert_eq!(b.consumed(), [0]);
        let both = to(vec![b.address(), d.address()]);
        a.send_and_wait_with(1, both).await.assert_acknowledged_by(2);
        assert_eq!(b.consumed(), [0, 1]);
        assert_eq!(d.consumed(), [1]);
        c.resume();
        sleep(secs(1)).await;
        assert!(c.consumed().is_empty());
    });
}

/// Requirements: S4-3, S4-4
#[test]
fn only_the_delivery_level_waits_for_the_reader() {
    for_each(WITH_LEVELS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().delay = secs(2);
        a.send(0..1).await;
        for (number, level) in [(1, SyncLevel::OnReceive), (2, SyncLevel::OnContiguous)] {
            let sending = a.send_and_wait_with(number, at_level(level));
            timeout(ms(50), sending).await.unwrap().assert_acknowledged_by(2);
        }
        a.send_and_wait_with(3, at_level(SyncLevel::OnDeliver)).await.assert_acknowledged_by(2);
        assert_eq!(b.consumed(), [0, 1, 2, 3]);
    });
}

/// Requirements: S4-5
#[test]
fn error_or_panic_of_a_reader_is_a_failure() {
    for_each(SYNCHRONOUS, async |net, route| {
        net.allow_panics();
        let [a, b, c] = group(&net, route).await;
        b.behaviour().fails_at = Some(0);
        c.behaviour().panics_at = Some(0);
        let outcome = a.send_and_wait(0).await;
        assert_eq!(outcome.of(a.address()), Status::Acknowledged);
        assert_eq!(outcome.of(b.address()), Status::Failed);
        assert_eq!(outcome.of(c.address()), Status::Failed);
    });
}

/// Requirements: S4-2, S4-5
#[test]
fn failure_of_an_earlier_message_is_reported_once() {
    for_each(WITH_LEVELS, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.behaviour().fails_at = Some(1);
        a.send(0..3).await;
        assert_eq!(a.send_and_wait(3).await.of(b.address()), Status::Failed);
        a.send_and_wait(4).await.assert_acknowledged_by(2);
    });
}

/// Requirements: S4-4, S4-5
#[test]
fn member_without_a_reader_receives_but_is_not_subscribed() {
    for_each(SYNCHRONOUS, async |net, route| {
        let [a] = group(&net, route).await;
        let b = join(net.host("B").builder_with(config())).await;
        until(|| size(&a.channel) == 2).await;
        assert_eq!(a.send_and_wait(0).await.of(b.address()), Status::NotSubscribed);
        if WITH_LEVELS.contains(&route) {
            for level in [SyncLevel::OnReceive, SyncLevel::OnContiguous] {
                let outcome = a.send_and_wait_with(1, at_level(level)).await;
                if route.is_direct_topic() {
                    assert_eq!(outcome.of(b.address()), Status::NotSubscribed);
                } else {
                    outcome.assert_acknowledged_by(2);
                }
            }
        }
    });
}
