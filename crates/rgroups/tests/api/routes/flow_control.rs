//! The flow-control requirements.

use super::member::{Member, group, group_on};
use super::route::{ALL, Route, STREAMS, SYNCHRONOUS, UNICAST, payload};
use super::{
    CAPACITY, CREDITS, SIZE, config, for_each, set_flow_control, value, without_flow_control,
};
use crate::common::{self, Kind, TIMEOUT};
use crate::simulated::{begin, join, ms, secs, size, until};
use futures_util::future::join_all;
use rgroups::topic::Gap;
use rgroups::{Channel, Config, SendError};
use tokio::time::{sleep, timeout};

/// Sends `count` messages, and checks that the sender never runs ahead of `slow` by more than its
/// credit.
async fn send_within_credit(sender: &Member, slow: &Member, count: usize) {
    for number in 0..count {
        sender.send_sized(number, SIZE).await;
        let lead = number.saturating_sub(slow.consumed().len());
        assert!(lead <= CAPACITY, "{lead} messages ahead");
    }
    slow.expect_consumed(0..count).await;
}

/// Returns the number of messages whose credit a stalled reader returns: that of a running RPC handler.
fn uncharged_messages(route: Route) -> usize {
    usize::from(matches!(route, Route::Rpc(_)))
}

/// Returns the bytes of multicasts that `member` retains for retransmission.
async fn retained(member: &Member) -> usize {
    let windows = member.channel.inspect().await.expect("open").windows;
    windows.iter().filter(|w| w.kind == "multicast").map(|w| w.bytes as usize).sum()
}

/// Requirements: S0-1, S0-16
#[test]
fn sender_runs_at_the_pace_of_the_slowest_reader() {
    for_each(ALL, async |net, route| {
        let [a, b, c] = group(&net, route).await;
        c.behaviour().delay = ms(50);
        let began = net.elapsed();
        send_within_credit(&a, &c, 200).await;
        let took = net.elapsed() - began;
        assert!((ms(10_000)..=ms(10_500)).contains(&took), "{took:?}");
        b.expect_consumed(0..200).await;
    });
}

/// Requirements: S0-15, S0-18
#[tokio::test]
async fn socket_buffers_do_not_let_a_tcp_sender_run_ahead() {
    for &route in ALL {
        println!("route: {route:?}");
        let config = route.configure(common::config(Kind::Tcp));
        let config = set_flow_control(config, "max_credits", &CREDITS.to_string());
        let a = Member::join(Channel::builder(config.clone()), route).await;
        let b = Member::join(Channel::builder(config), route).await;
        until(|| size(&a.channel) == 2).await;
        b.behaviour().delay = ms(1);
        timeout(TIMEOUT, send_within_credit(&a, &b, 4 * CAPACITY)).await.unwrap();
        b.channel.close().await.unwrap();
        a.channel.close().await.unwrap();
    }
}

/// Requirements: S0-2, S0-3
#[test]
fn both_sides_charge_the_size_of_a_message_or_the_minimum_cost() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        if route.is_direct_topic() {
            for (len, charged) in [(8, 128..=128), (5_000, 5_128..=5_192)] {
                a.send_sized(0, len).await;
                sleep(secs(1)).await;
                let outstanding = super::routes_metric(&a.channel, "outstanding_bytes").await;
                assert!(charged.contains(&outstanding), "{outstanding}");
                assert_eq!(super::routes_metric(&b.channel, "unconsumed_bytes").await, outstanding);
            }
            return;
        }
        assert_eq!(a.credit(&b).await.balance, CREDITS as u64);
        a.send_sized(0, 8).await;
        sleep(ms(100)).await;
        assert_eq!(a.credit(&b).await.balance, CREDITS as u64 - 128);

        a.send_sized(1, 5_000).await;
        sleep(ms(100)).await;
        let balance = a.credit(&b).await.balance;
        let charged = CREDITS as u64 - balance;
        let max_framing = if route == Route::Raw { 0 } else { 64 };
        assert!((5_128..=5_128 + max_framing).contains(&charged), "{charged}");
        assert_eq!(a.credit(&a).await.balance, balance);
        let returned = 128 * uncharged_messages(route) as u64;
        assert_eq!(b.credit(&a).await.unconsumed, charged - returned);
    });
}

/// Requirements: S0-4
#[test]
fn only_consumed_messages_return_credit() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        let sent = a.send_until_blocked(None, 0).await;
        let window = if route == Route::Raw { CAPACITY } else { CAPACITY * 3 / 4 };
        let window = window + uncharged_messages(route);
        assert!((window - 2..=window).contains(&sent), "{sent} of {window}");
        b.allow(32);
        let total = a.send_until_blocked(None, sent).await;
        assert!((sent + 1..=window + 32).contains(&total), "{sent}, then {total}");
        b.resume();
        b.expect_consumed(0..total).await;
    });
}

/// Requirements: S0-5, S0-9, S0-10
#[test]
fn credit_is_replenished_at_the_threshold() {
    // Unlike the preset's MFC, a new one has no `min_threshold`.
    let absolute = Config::from_plan(config().plan().clone().without("MFC"))
        .insert_above("UFC", "MFC")
        .and_then(|config| config.set("MFC", "max_credits", "100000"))
        .and_then(|config| config.set("MFC", "min_credits", "55000"))
        .unwrap();
    let overridden = absolute.clone().set("MFC", "min_threshold", "0.25").unwrap();
    for (config, count) in [(absolute, 5), (overridden, 8)] {
        for_each(ALL, async |net, route| {
            let [a, b] = group_on(&net.hosts(["A", "B"]), config.clone(), route).await;
            // A direct topic returns its credit at half of its reserve, whatever MFC's threshold is.
            if route.is_direct_topic() {
                for number in 1..=4 {
                    a.send_sized(number, SIZE).await;
                    sleep(ms(50)).await;
                    assert_eq!(
                        super::routes_metric(&a.channel, "outstanding_bytes").await == 0,
                        number == 4
                    );
                }
                return;
            }
            for number in 1..=count {
                a.send_sized(number, 10_000).await;
                sleep(ms(50)).await;
                let balance = a.credit(&b).await.balance;
                assert_eq!(balance > 95_000, number == count, "{balance} after {number}");
            }
        });
    }
}

/// Requirements: S0-6, S0-12, S0-13, S0-25
#[test]
fn blocked_sender_names_the_stalled_readers_and_waits_for_all_of_them() {
    for_each(ALL, async |net, route| {
        let [a, b, c] = group(&net, route).await;
        b.stall();
        c.stall();
        let mut sending = begin(a.send(0..2 * CAPACITY)).await;
        assert!(timeout(secs(3), &mut sending).await.is_err());
        b.resume();
        // Credit is requested twice in this time.
        assert!(timeout(secs(12), &mut sending).await.is_err());
        assert_eq!(a.channel.gauges().blocked_on, [c.address()]);
        assert!(b.consumed().len() <= CAPACITY);
        assert!(c.credit(&a).await.unconsumed <= CREDITS as u64);
        c.resume();
        timeout(ms(500), sending).await.unwrap();
        c.expect_consumed(0..2 * CAPACITY).await;
    });
}

/// Requirements: S0-6
#[test]
fn messages_above_the_remaining_or_the_maximum_credit_are_delivered() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        let began = net.elapsed();
        let sizes = [55_000, 50_000, 10, 74_990, 10, 3 * CREDITS, 3 * CREDITS, 10];
        for (number, len) in sizes.into_iter().enumerate() {
            a.send_sized(number, len).await;
        }
        b.expect_consumed(0..sizes.len()).await;
        assert!(net.elapsed() - began < secs(4), "a send waited for max_block_time");
    });
}

/// Requirements: S0-8
#[test]
fn credit_above_the_32_bit_range_is_usable() {
    for_each(ALL, async |net, route| {
        let config = set_flow_control(config(), "max_credits", "6000000000");
        let [a, b] = group_on(&net.hosts(["A", "B"]), config, route).await;
        b.stall();
        a.send(0..2 * CAPACITY).await;
        assert!(a.credit(&b).await.balance > 5_999_000_000);
        b.resume();
        b.expect_consumed(0..2 * CAPACITY).await;
    });
}

/// Requirements: S0-11
#[test]
fn blocked_sender_obtains_credit_below_the_threshold_within_the_block_time() {
    for_each(ALL, async |net, route| {
        let config = set_flow_control(config(), "min_block_time", "2000");
        let [a, b] = group_on(&net.hosts(["A", "B"]), config, route).await;
        b.stall();
        let sent = a.send_until_blocked(None, 0).await;
        b.allow(CAPACITY / 3);
        timeout(ms(2_100), a.send(sent..sent + 1)).await.unwrap();
    });
}

/// Requirements: S0-14
#[test]
fn synchronous_senders_need_no_flow_control() {
    const CALLERS: usize = 4;
    for_each(SYNCHRONOUS, async |net, route| {
        let [a, b] = group_on(&net.hosts(["A", "B"]), without_flow_control(), route).await;
        b.behaviour().delay = ms(10);
        let caller = async || {
            for number in 0..15 {
                a.send_and_wait(number).await.assert_acknowledged_by(2);
                assert!(b.channel.gauges().events_queued <= CALLERS as u64);
            }
        };
        join_all((0..CALLERS).map(|_| caller())).await;
        assert_eq!(b.consumed().len(), 15 * CALLERS);
    });
}

/// Requirements: S0-17
#[test]
fn sender_is_throttled_by_its_own_reader() {
    for_each(ALL, async |net, route| {
        let [a, _b] = group(&net, route).await;
        a.behaviour().delay = ms(5);
        send_within_credit(&a, &a, 3 * CAPACITY).await;
    });
}

/// Requirements: S0-19
#[test]
fn sender_runs_ahead_without_flow_control() {
    for_each(ALL, async |net, route| {
        let [a, b] = group_on(&net.hosts(["A", "B"]), without_flow_control(), route).await;
        b.stall();
        a.send(0..4 * CAPACITY).await;
        until(|| b.channel.gauges().events_queued_bytes > 3 * CREDITS as u64).await;
    });
}

/// Requirements: S0-20
#[test]
fn interrupted_links_lose_neither_messages_nor_credit() {
    for_each(ALL, async |net, route| {
        let hosts = net.hosts(["A", "B"]);
        let [a, b] = group_on(&hosts, config(), route).await;
        b.behaviour().delay = ms(10);
        let interrupt = async {
            for _ in 0..5 {
                net.partition([&hosts[0]], [&hosts[1]]);
                sleep(ms(300)).await;
                net.heal();
                sleep(ms(400)).await;
            }
        };
        tokio::join!(interrupt, send_within_credit(&a, &b, 4 * CAPACITY));
    });
}

/// Requirements: S0-21
#[test]
fn survivors_retransmit_the_messages_of_a_crashed_sender() {
    for_each(ALL, async |net, route| {
        let hosts = net.hosts(["A", "B", "C"]);
        let [a, b, c] = group_on(&hosts, config(), route).await;
        c.send(0..7).await;
        b.expect_consumed(0..7).await;
        let mut observer = b.channel.topic::<String>("news").subscribe().await;
        net.block(&hosts[2], &hosts[1]);
        c.send(7..10).await;
        a.expect_consumed(0..10).await;
        hosts[2].crash();
        if route.is_direct_topic() {
            assert_eq!(value(observer.next().await), Err(Gap::MemberLost { member: c.address() }));
            return b.expect_consumed(0..7).await;
        }
        drop(observer);
        b.expect_consumed(0..10).await;
    });
}

/// Requirements: S0-22, S0-23, S0-24
#[test]
fn stable_messages_are_purged_by_time_and_by_volume() {
    for (attribute, setting) in [("desired_avg_gossip", "500"), ("max_bytes", "20000")] {
        for_each(ALL, async |net, route| {
            let config = config().set("STABLE", attribute, setting).unwrap();
            let [a, b] = group_on(&net.hosts(["A", "B"]), config, route).await;
            for number in 0..20 {
                a.send_sized(number, 10_000).await;
                sleep(ms(50)).await;
            }
            sleep(secs(4)).await;
            assert!(retained(&a).await < 50_000, "{attribute}");
            assert!(retained(&b).await < 50_000, "{attribute}");
        });
    }
}

/// Requirements: S0-26
#[test]
fn stalled_reader_does_not_block_unicasts_to_other_members() {
    for_each(UNICAST, async |net, route| {
        let [a, b, c] = group(&net, route).await;
        c.stall();
        let sent = a.send_until_blocked(Some(c.address()), 0).await;
        assert!(sent <= CAPACITY, "{sent}");
        let _blocked = begin(route.send(&a.channel, Some(c.address()), payload(sent, SIZE))).await;
        for number in 0..2 * CAPACITY {
            route.send(&a.channel, Some(b.address()), payload(number, SIZE)).await.unwrap();
        }
        b.expect_consumed(0..2 * CAPACITY).await;
    });
}

#[test]
fn blocked_sender_resumes_when_the_stalled_member_crashes() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        let sending = begin(a.send(0..2 * CAPACITY)).await;
        b.channel.kill();
        sending.await;
        a.expect_consumed(0..2 * CAPACITY).await;
    });
}

#[test]
fn joiner_without_a_reader_applies_no_backpressure() {
    for_each(ALL, async |net, route| {
        let [a] = group(&net, route).await;
        a.send(0..CAPACITY).await;
        let _b = join(net.host("B").builder_with(route.configure(config()))).await;
        timeout(secs(2), a.send(CAPACITY..4 * CAPACITY)).await.unwrap();
    });
}

#[test]
fn slow_member_policy_fails_the_send() {
    for_each(ALL, async |net, route| {
        let config = set_flow_control(config(), "slow_member", "fail");
        let config = set_flow_control(config, "slow_member_timeout", "3000");
        let [a, b] = group_on(&net.hosts(["A", "B"]), config, route).await;
        b.stall();
        let sent = a.send_until_blocked(None, 0).await;
        let result = timeout(secs(4), route.send(&a.channel, None, payload(999, SIZE))).await;
        assert_eq!(result.unwrap(), Err(SendError::SlowMember { by: vec![b.address()] }));
        b.resume();
        a.send(sent..sent + 1).await;
        b.expect_consumed(0..sent + 1).await;
    });
}

#[test]
fn slow_member_policy_excludes_the_reader() {
    for_each(ALL, async |net, route| {
        let config = set_flow_control(config(), "slow_member", "exclude");
        let config = set_flow_control(config, "slow_member_timeout", "10000");
        let [a, b] = group_on(&net.hosts(["A", "B"]), config, route).await;
        b.stall();
        tokio::join!(a.send(0..2 * CAPACITY), until(|| size(&a.channel) == 1));
    });
}

#[test]
fn gauges_count_unconsumed_messages() {
    for_each(ALL, async |net, route| {
        let [a, b] = group(&net, route).await;
        b.stall();
        a.send(0..20).await;
        sleep(secs(1)).await;
        // The reader holds one message, which is unconsumed but no longer queued.
        let gauges = b.channel.gauges();
        assert_eq!(gauges.events_queued, 19);
        assert!((38_000..44_000).contains(&gauges.events_queued_bytes), "{gauges:?}");
        let returned = (SIZE * uncharged_messages(route)) as u64;
        assert!((40_000..46_000).contains(&(gauges.unconsumed_bytes + returned)), "{gauges:?}");
        if STREAMS.contains(&route) {
            assert_eq!(b.channel.stats().msgs_received, 20);
        }
        b.resume();
        sleep(secs(1)).await;
        let gauges = b.channel.gauges();
        assert_eq!(gauges.events_queued, 0);
        assert_eq!(gauges.events_queued_bytes, 0);
        assert_eq!(gauges.unconsumed_bytes, 0);
    });
}
